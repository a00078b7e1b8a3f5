//! Discovers the nodes of a cluster: queries the given addresses, and then every member that those nodes name.
//! All nodes are queried concurrently, so a node that hangs does not delay the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};
use std::{io, thread};

use super::blocking_client::{BlockingConnection, Connector};
use super::node_info::NodeInfo;

/// The maximum number of addresses that one crawl connects to.
const MAX_NODES: usize = 64;

/// How long to wait for connection attempts that are no longer needed. Aborting a TLS handshake would make the
/// node log a warning.
pub(crate) const GRACE: Duration = Duration::from_millis(100);

const FOREIGN: &str = "a node of another cluster answers there";

/// The result of querying one address: the node's `INFO` and the open connection, or an error.
#[derive(Debug)]
pub(crate) struct Visit {
    pub(crate) address: String,
    /// The node's id, as the node itself reported it or, if it did not answer, as other members did.
    pub(crate) id: Option<u64>,
    pub(crate) answer: io::Result<(NodeInfo, BlockingConnection)>,
}

/// A list of client addresses, each with the id of the member at that address, if known.
type Members = Vec<(String, Option<u64>)>;

/// A node's identity: the id of its cluster, if it has one, and its node id.
type Identity = (Option<u128>, u64);

/// Returns whether two nodes may belong to the same cluster. The comparison is needed because different
/// clusters use the same node ids. A node with an empty directory has no cluster id yet, and matches any
/// cluster.
fn is_same_cluster(one: Option<u128>, other: Option<u128>) -> bool {
    one.zip(other).is_none_or(|(one, other)| one == other)
}

/// An iterator over the nodes of a cluster. Yields each node as soon as it answers, and finally the addresses
/// that have failed. Omits a member's address if that member has already answered at another address, for
/// example through a mapped port.
///
/// A node of another cluster may have taken over a member's address, for example after `recover`. Such an
/// address counts as failed, so that a search for the leader cannot end up in a cluster that the operator did
/// not name.
#[derive(Debug)]
pub(crate) struct Crawl {
    connector: Connector,
    patience: Duration,
    /// All addresses dialled so far, each with the member that other nodes reported for it.
    dialled: BTreeMap<String, Option<Identity>>,
    /// The addresses that the caller supplied. A node of any cluster is accepted at these addresses.
    given: BTreeSet<String>,
    yields_other_clusters: bool,
    pending: BTreeMap<String, Instant>,
    failed: BTreeMap<String, io::Error>,
    answered: BTreeSet<Identity>,
    clusters: BTreeSet<u128>,
    sender: Sender<(Visit, Members)>,
    results: Receiver<(Visit, Members)>,
}

impl Crawl {
    /// Starts to query `addresses`. Each node must answer within `patience`, which includes the time for
    /// resolving its name.
    pub(crate) fn new(connector: &Connector, addresses: &[String], patience: Duration) -> Self {
        let ((sender, results), (dialled, pending, failed, answered)) = (channel(), Default::default());
        let mut crawl = Self {
            connector: connector.clone(),
            patience,
            dialled,
            given: addresses.iter().cloned().collect(),
            yields_other_clusters: false,
            pending,
            failed,
            answered,
            clusters: BTreeSet::new(),
            sender,
            results,
        };
        addresses.iter().for_each(|address| crawl.dial(address.clone(), None));
        crawl
    }

    /// Makes the crawl also yield a node of another cluster that answers at a member's address, and query the
    /// members that this node names.
    pub(crate) fn with_other_clusters(mut self) -> Self {
        self.yields_other_clusters = true;
        self
    }

    /// Returns all addresses that the caller has supplied or that nodes have named so far.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.dialled.keys().cloned().collect()
    }

    /// Returns whether the answers so far have come from more than one cluster. The yielded visits may not show
    /// this, because nodes of other clusters are reported as failures.
    pub(crate) fn met_several_clusters(&self) -> bool {
        self.clusters.len() > 1
    }

    fn dial(&mut self, address: String, id: Option<Identity>) {
        if self.dialled.len() == MAX_NODES
            || self.dialled.insert(address.clone(), id).is_some()
            || self.has_answered(&address)
        {
            return;
        }
        let (connector, sender, until) =
            (self.connector.clone(), self.sender.clone(), Instant::now() + self.patience);
        self.pending.insert(address.clone(), until);
        // If the thread cannot be spawned, the address is reported as timed out.
        let _ = thread::Builder::new().spawn(move || drop(sender.send(visit(&connector, address, until))));
    }

    fn has_answered(&self, address: &str) -> bool {
        self.dialled[address].is_some_and(|member| self.knows(member))
    }

    fn knows(&self, (cluster, id): Identity) -> bool {
        self.answered
            .iter()
            .any(|&(its_cluster, its_id)| its_id == id && is_same_cluster(its_cluster, cluster))
    }

    /// Returns whether the node that answered at `address` must be rejected, because it belongs to `cluster`
    /// while the address was named for a member of a different cluster.
    fn is_foreign(&self, address: &str, cluster: Option<u128>) -> bool {
        let expected = self.dialled[address].and_then(|(cluster, _)| cluster);
        !self.yields_other_clusters && !self.given.contains(address) && !is_same_cluster(expected, cluster)
    }
}

impl Iterator for Crawl {
    type Item = Visit;

    fn next(&mut self) -> Option<Visit> {
        while let Some(until) =
            self.pending.iter().filter(|(at, _)| !self.has_answered(at)).map(|(_, until)| *until).max()
        {
            // Wait slightly beyond the deadline, because the thread's own error is more informative than a
            // generic timeout.
            let left = until.saturating_duration_since(Instant::now()) + Duration::from_millis(50);
            let Ok((visit, members)) = self.results.recv_timeout(left) else { break };
            self.pending.remove(&visit.address);
            let cluster = visit.answer.as_ref().ok().and_then(|(info, _)| info.cluster());
            self.clusters.extend(cluster);
            if let Err(error) = visit.answer {
                self.failed.insert(visit.address, error);
            } else if self.is_foreign(&visit.address, cluster) {
                self.failed.insert(visit.address, io::Error::new(io::ErrorKind::InvalidData, FOREIGN));
            } else if visit.id.is_none_or(|id| !self.knows((cluster, id))) {
                self.answered.extend(visit.id.map(|id| (cluster, id)));
                members.into_iter().for_each(|(address, id)| self.dial(address, id.map(|id| (cluster, id))));
                return Some(visit);
            }
        }
        if self.pending.keys().all(|at| self.has_answered(at)) && self.failed.is_empty() {
            return None;
        }
        self.failed.extend(
            std::mem::take(&mut self.pending).into_keys().map(|at| (at, io::ErrorKind::TimedOut.into())),
        );
        loop {
            let (address, error) = self.failed.pop_first()?;
            if !self.has_answered(&address) {
                let id = self.dialled[&address].map(|(_, id)| id);
                return Some(Visit { id, address, answer: Err(error) });
            }
        }
    }
}

impl Drop for Crawl {
    fn drop(&mut self) {
        while self.pending.pop_first().is_some() && self.results.recv_timeout(GRACE).is_ok() {}
    }
}

fn visit(connector: &Connector, address: String, until: Instant) -> (Visit, Members) {
    let (mut id, mut members) = (None, Members::new());
    let answer = BlockingConnection::connect_with(connector, &address, until).and_then(|mut connection| {
        let info = NodeInfo::ask(&mut connection, until)?;
        id = info.number("node_id");
        let all =
            info.text("member_addresses").unwrap_or_default().split(',').filter_map(|it| it.split_once('='));
        members = all.map(|(id, at)| (at.into(), id.parse().ok())).collect();
        Ok((info, connection))
    });
    (Visit { address, id, answer }, members)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts a fake server that answers one `INFO` as node `id` of `cluster`. Returns its address.
    fn node(cluster: &str, id: u64, members: &str) -> String {
        use std::io::{Read, Write};
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let info = format!("node_id:{id}\r\ncluster_id:{cluster}\r\nmember_addresses:{members}\r\n");
        thread::spawn(move || {
            let (mut socket, _) = listener.accept().unwrap();
            write!(socket, "${}\r\n{info}\r\n", info.len()).unwrap();
            let _ = socket.read_to_end(&mut Vec::new());
        });
        address
    }

    fn crawl(addresses: &[String]) -> Crawl {
        Crawl::new(&Connector::default(), addresses, Duration::from_secs(60))
    }

    fn clusters(crawl: Crawl) -> BTreeSet<u128> {
        crawl.filter_map(|it| it.answer.ok()?.0.cluster()).collect()
    }

    #[test]
    fn node_discovery_distinguishes_equal_ids_in_different_clusters() {
        assert_eq!(clusters(crawl(&[node("a", 1, ""), node("b", 1, "")])), [0xa, 0xb].into());
        assert_eq!(crawl(&[node("a", 1, ""), node("a", 1, "")]).count(), 1, "one node at two addresses");
    }

    #[test]
    fn node_discovery_skips_nodes_of_other_clusters_by_default() {
        let old = || [node("a", 1, &format!("3={}", node("b", 3, "")))];
        assert_eq!(clusters(crawl(&old())), [0xa].into());
        assert_eq!(clusters(crawl(&old()).with_other_clusters()), [0xa, 0xb].into());
    }

    #[test]
    fn node_discovery_skips_duplicate_addresses_and_stops_at_its_limit() {
        let addresses: Vec<_> = (100..200).flat_map(|port| vec![format!("127.0.0.1:{port}"); 2]).collect();
        // With a timeout of zero, every address fails before a connection is attempted.
        let asked: Vec<_> =
            Crawl::new(&Connector::default(), &addresses, Duration::ZERO).map(|it| it.address).collect();
        assert_eq!(
            asked,
            (100..).take(MAX_NODES).map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>()
        );
    }
}
