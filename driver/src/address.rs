//! Parses and validates network addresses (`host:port`) and the list of a cluster's members.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;

pub(crate) use quorate::internal::address::host;
use quorate::node::Addresses;
use quorate::raft::NodeId;
pub(crate) use quorate_cli::internal::flags::{connect, host_port, reachable};
use quorate_tls::internal::port;

use crate::flags::Usage;

/// A node's id, data directory and listen addresses, together with the member list that it was started with.
#[derive(Debug, Clone)]
pub(crate) struct Site {
    pub(crate) id: NodeId,
    pub(crate) directory: PathBuf,
    /// The directory of a state on disk.
    pub(crate) database: Option<PathBuf>,
    /// The founding members of the cluster. For a node that joins an existing cluster, some of the current
    /// members.
    pub(crate) members: BTreeMap<NodeId, Addresses>,
    pub(crate) listen_client: SocketAddr,
    pub(crate) listen_peer: SocketAddr,
}

impl Site {
    /// Returns a warning if this node's host name leads to a loopback address, where other machines cannot reach it.
    pub(crate) fn hidden_by_name(&self) -> Option<String> {
        let own = self.members.get(&self.id)?;
        let (peer, client) = (self.listen_peer.port(), self.listen_client.port());
        let cure = format!("--listen-peer 0.0.0.0:{peer} and --listen-client 0.0.0.0:{client}");
        [(&own.peer, self.listen_peer), (&own.client, self.listen_client)].into_iter().find_map(
            |(own, bound)| {
                port::hidden_by_name(own, bound, self.members.values().map(|it| &it.peer[..]), &cure)
            },
        )
    }
}

/// The maximum number of members in a member list on the command line.
const MAX_MEMBERS: usize = 31;

/// Resolves `host:port` to the socket address to listen on. If a name has several addresses, returns the first.
pub(crate) fn listen(flag: &str, text: &str) -> Result<SocketAddr, Usage> {
    host_port(flag, text)?;
    let found = text
        .to_socket_addrs()
        .map_err(|error| Usage::flag(flag, format_args!("'{text}' cannot be resolved: {error}")))?
        .next();
    found.ok_or_else(|| Usage::flag(flag, format_args!("'{text}' has no address")))
}

/// Parses a member list of the form `1=peer/client,2=peer/client,…`, where each address is `host:port`.
pub(crate) fn cluster(flag: &str, text: &str) -> Result<BTreeMap<NodeId, Addresses>, Usage> {
    let mut members = BTreeMap::new();
    let mut addresses = BTreeSet::new();
    for member in text.split(',') {
        let bad = |why: &str| {
            Usage::flag(
                flag,
                format_args!(
                    "'{member}' {why}; write ID=PEER/CLIENT, such as 1=127.0.0.1:7201/127.0.0.1:7101"
                ),
            )
        };
        let (id, pair) = member.split_once('=').ok_or_else(|| bad("has no '='"))?;
        let id = id
            .parse()
            .ok()
            .filter(|id| *id != 0)
            .ok_or_else(|| bad("does not begin with a node id (1 or more)"))?;
        let (peer, client) =
            pair.split_once('/').ok_or_else(|| bad("has no '/' between its two addresses"))?;
        for address in [peer, client] {
            reachable(flag, address)?;
            if !addresses.insert(address.to_owned()) {
                return Err(Usage::flag(
                    flag,
                    format_args!("{address} is listed twice; every address must be different"),
                ));
            }
        }
        let value = Addresses { peer: peer.into(), client: client.into() };
        if members.insert(NodeId(id), value).is_some() {
            return Err(Usage::flag(flag, format_args!("node {id} is listed twice")));
        }
    }
    if members.len() > MAX_MEMBERS {
        return Err(Usage::flag(flag, format_args!("has more than {MAX_MEMBERS} members")));
    }
    Ok(members)
}

#[cfg(test)]
mod tests {
    use quorate::raft::MAX_ADDRESS;

    use super::*;

    #[test]
    fn member_list_parses_into_node_ids_and_addresses() {
        let members = cluster("cluster", "2=b:1/b:2,1=127.0.0.1:3/[::1]:4").unwrap();
        let ids: Vec<_> = members.keys().map(|id| id.0).collect();
        assert_eq!(ids, [1, 2]);
        assert_eq!(members[&NodeId(1)].client, "[::1]:4");
    }

    #[test]
    fn invalid_member_list_gives_a_one_line_error_naming_the_problem() {
        let table = [
            ("", "has no '='"),
            ("1", "has no '='"),
            ("x=a:1/a:2", "does not begin with a node id"),
            ("0=a:1/a:2", "does not begin with a node id"),
            ("1=a:1", "has no '/'"),
            ("1=a:1/a:0", "has port 0"),
            ("1=a:1/a", "has no port"),
            ("1=a:1/a:99999", "has no port from"),
            ("1=:1/a:2", "has no host"),
            ("1=::1:1/a:2", "has no host"),
            ("1=a b:1/a:2", "is not a host name"),
            ("1=0.0.0.0:1/a:2", "cannot be reached by others"),
            ("1=a:1/a:1", "is listed twice"),
            ("1=a:1/a:2,1=b:1/b:2", "node 1 is listed twice"),
        ];
        for (text, expected) in table {
            let Usage(said) = cluster("cluster", text).unwrap_err();
            assert!(said.contains(expected), "{text}: {said}");
            assert!(said.starts_with("--cluster: "), "{said}");
            assert!(!said.contains('\n'));
        }
    }

    #[test]
    fn address_longer_than_255_bytes_is_rejected() {
        let host = "h".repeat(MAX_ADDRESS - 5);
        assert!(reachable("peer", &format!("{host}:7201")).is_ok());
        let Usage(said) = reachable("peer", &format!("{host}:17201")).unwrap_err();
        assert!(said.contains("longer than 255 bytes"), "{said}");
    }
}
