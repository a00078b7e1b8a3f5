//! Knows where the members serve remote clients, so that a door can tell its clients of the others.
//!
//! Each node puts the ports of its doors into its health report. That needs no entry in the log and no cluster version,
//! and a node of release 0.2.0 skips the field. Unlike the report, the ports are kept when their node disconnects: a
//! node that is cut off from all others is just the node whose clients need them.

use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::IpAddr;

use crate::address::{self, names_loopback};
use crate::codec::vitals::DoorPort;
use crate::node::Roster;
use crate::raft::NodeId;

/// The most doors that a node publishes.
const MAX_DOORS: usize = 16;

/// The last known doors of each node.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct DoorPorts(Arc<BTreeMap<NodeId, Vec<DoorPort>>>);

impl DoorPorts {
    pub(in crate::node) fn of(&self, id: NodeId) -> &[DoorPort] {
        self.0.get(&id).map_or(&[], Vec::as_slice)
    }

    pub(in crate::node) fn set(&mut self, id: NodeId, ports: &[DoorPort]) {
        let ports = &ports[..ports.len().min(MAX_DOORS)];
        if self.of(id) != ports {
            Arc::make_mut(&mut self.0).insert(id, ports.into());
        }
    }

    pub(super) fn retain(&mut self, stays: impl Fn(NodeId) -> bool) {
        if !self.0.keys().all(|id| stays(*id)) {
            Arc::make_mut(&mut self.0).retain(|id, _| stays(*id));
        }
    }
}

/// The members and their doors, as one node knows them at one time.
#[derive(Debug, Clone)]
pub struct DoorDirectory {
    own: NodeId,
    roster: Arc<Roster>,
    ports: DoorPorts,
}

impl DoorDirectory {
    /// Returns the directory of the node `own`, unless that is the `known` directory.
    pub(in crate::node) fn if_new(
        own: NodeId,
        (roster, ports): (&Arc<Roster>, &DoorPorts),
        known: Option<&Self>,
    ) -> Option<Self> {
        let is_known =
            known.is_some_and(|it| Arc::ptr_eq(&it.roster, roster) && Arc::ptr_eq(&it.ports.0, &ports.0));
        (!is_known).then(|| Self { own, roster: Arc::clone(roster), ports: ports.clone() })
    }

    /// Returns each member with the addresses of its door that corresponds to this node's `door`.
    ///
    /// A program may open doors with different rules, such as one for all and one for its operators. A client must stay
    /// with its rules. So the second door with TLS and only queries corresponds to the second such door of each member,
    /// and so on.
    pub(crate) fn siblings(&self, door: DoorPort) -> Vec<(NodeId, Vec<String>)> {
        let alike =
            |id| self.ports.of(id).iter().filter(|it| (it.has_tls, it.allows) == (door.has_tls, door.allows));
        let Some(place) = alike(self.own).position(|it| *it == door) else { return Vec::new() };
        let sibling =
            |id, peer: &str| alike(id).nth(place).map(|it| addresses_of(*it, peer)).unwrap_or_default();
        self.roster
            .configuration
            .members
            .iter()
            .map(|(id, it)| (*id, sibling(*id, &it.peer_address)))
            .collect()
    }
}

/// Returns the addresses at which a client may reach `door`, if the other nodes reach its member at `peer`. There are
/// at most two.
fn addresses_of(door: DoorPort, peer: &str) -> Vec<String> {
    let (ip, Some((host, _))) = (door.address.ip().to_canonical(), address::split(peer)) else {
        return Vec::new();
    };
    let is_local = ip.is_loopback() || (ip.is_unspecified() && names_loopback(peer));
    if is_local && !names_loopback(peer) {
        // The member is on another machine, and its loopback is not the client's.
        return Vec::new();
    }
    let mut hosts = Vec::from([if ip.is_unspecified() { host.into() } else { ip.to_string() }]);
    // A certificate more often has a name than an IP address.
    let name = if is_local { "localhost" } else { host };
    if door.has_tls && name.parse::<IpAddr>().is_err() && hosts[0] != name {
        hosts.insert(0, name.into());
    }
    hosts.iter().map(|host| address::join(host, door.address.port())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::{DiskId, Member};

    impl DoorDirectory {
        /// Returns the directory of node 1, if the `members` from that id on have these addresses for peers and these
        /// doors.
        pub(crate) fn of(members: &[(&str, &[DoorPort])]) -> Self {
            let (mut roster, mut ports) = (Roster::default(), DoorPorts::default());
            for (id, (peer, doors)) in (1..).map(NodeId).zip(members) {
                let member =
                    Member { disk: DiskId(0), peer_address: (*peer).into(), client_address: String::new() };
                roster.configuration.members.insert(id, member);
                ports.set(id, doors);
            }
            Self { own: NodeId(1), roster: roster.into(), ports }
        }
    }

    #[test]
    fn door_is_published_under_a_host_that_a_client_can_dial_and_verify() {
        for (bound, has_tls, peer, addresses) in [
            ("0.0.0.0:9", false, "a.example:1", "a.example:9"),
            ("0.0.0.0:9", true, "a.example:1", "a.example:9"),
            ("[::]:9", true, "[fd00::1]:1", "[fd00::1]:9"),
            ("0.0.0.0:9", true, "127.0.0.2:1", "localhost:9 127.0.0.2:9"),
            ("10.0.0.1:9", false, "a.example:1", "10.0.0.1:9"),
            ("10.0.0.1:9", true, "a.example:1", "a.example:9 10.0.0.1:9"),
            ("10.0.0.1:9", true, "10.1.0.1:1", "10.0.0.1:9"),
            ("127.0.0.1:9", false, "localhost:1", "127.0.0.1:9"),
            ("127.0.0.1:9", false, "a.example:1", ""),
            ("0.0.0.0:9", false, "/run/node", ""),
        ] {
            let door = DoorPort { address: bound.parse().unwrap(), has_tls, allows: (true, true) };
            assert_eq!(addresses_of(door, peer).join(" "), addresses, "{bound} at {peer}");
        }
    }
}
