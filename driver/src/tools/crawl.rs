//! Asks some nodes, and all members that they name, at the same time. So one that hangs delays no other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};
use std::{io, thread};

use super::blocking_client::{BlockingConnection, Connector};
use super::node_info::{NodeInfo, text};

/// The most addresses that one crawl dials.
const MAX_NODES: usize = 64;

/// How long connections that are no longer needed may go on. A node would warn of a handshake that breaks off.
pub(crate) const GRACE: Duration = Duration::from_millis(100);

/// A node that has answered, or why it has not.
#[derive(Debug)]
pub(crate) struct Visit {
    pub(crate) address: String,
    /// Its id, by its own word or by that of the others.
    pub(crate) id: Option<u64>,
    pub(crate) answer: io::Result<(NodeInfo, BlockingConnection)>,
}

/// Client addresses, each with the id of its member.
type Members = Vec<(String, Option<u64>)>;

/// Yields each node as soon as it answers, and at the end the addresses that have failed. It leaves out the address
/// of a member that has answered at another one, as behind a mapped port.
#[derive(Debug)]
pub(crate) struct Crawl {
    connector: Connector,
    patience: Duration,
    /// All dialled addresses, each with the member that is said to be there.
    dialled: BTreeMap<String, Option<u64>>,
    pending: BTreeMap<String, Instant>,
    failed: BTreeMap<String, io::Error>,
    answered: BTreeSet<u64>,
    clusters: BTreeSet<u128>,
    sender: Sender<(Visit, Members)>,
    results: Receiver<(Visit, Members)>,
}

impl Crawl {
    /// Each node has the time of `patience`, which includes resolving its name.
    pub(crate) fn new(connector: &Connector, addresses: &[String], patience: Duration) -> Self {
        let ((sender, results), (dialled, pending, failed, answered)) = (channel(), Default::default());
        let mut crawl = Self {
            connector: connector.clone(),
            patience,
            dialled,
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

    /// All addresses that were given or named so far.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.dialled.keys().cloned().collect()
    }

    /// Whether the answers so far came from more than one cluster. The visits may hide that, because each node id is
    /// yielded once.
    pub(crate) fn met_several_clusters(&self) -> bool {
        self.clusters.len() > 1
    }

    fn dial(&mut self, address: String, id: Option<u64>) {
        if self.dialled.len() == MAX_NODES
            || self.dialled.insert(address.clone(), id).is_some()
            || self.has_answered(&address)
        {
            return;
        }
        let (connector, sender, until) =
            (self.connector.clone(), self.sender.clone(), Instant::now() + self.patience);
        self.pending.insert(address.clone(), until);
        // Without a thread, the address times out.
        let _ = thread::Builder::new().spawn(move || drop(sender.send(visit(&connector, address, until))));
    }

    fn has_answered(&self, address: &str) -> bool {
        self.dialled[address].is_some_and(|id| self.answered.contains(&id))
    }
}

impl Iterator for Crawl {
    type Item = Visit;

    fn next(&mut self) -> Option<Visit> {
        while let Some(until) =
            self.pending.iter().filter(|(at, _)| !self.has_answered(at)).map(|(_, until)| *until).max()
        {
            // The thread's own error says more, so it gets a moment for that.
            let left = until.saturating_duration_since(Instant::now()) + Duration::from_millis(50);
            let Ok((visit, members)) = self.results.recv_timeout(left) else { break };
            self.pending.remove(&visit.address);
            self.clusters.extend(visit.answer.iter().filter_map(|(info, _)| info.cluster()));
            if let Err(error) = visit.answer {
                self.failed.insert(visit.address, error);
            } else if visit.id.is_none_or(|id| self.answered.insert(id)) {
                members.into_iter().for_each(|(address, id)| self.dial(address, id));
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
                return Some(Visit { id: self.dialled[&address], address, answer: Err(error) });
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
        members = match info.text("member_addresses") {
            Some(all) => all
                .split(',')
                .filter_map(|it| it.split_once('='))
                .map(|(id, at)| (at.into(), id.parse().ok()))
                .collect(),
            // The INFO of an older build counts even if it may not list its members.
            None => members_in(&text(&connection.ask(&["CLUSTER", "NODES"], until)?).unwrap_or_default()),
        };
        Ok((info, connection))
    });
    (Visit { address, id, answer }, members)
}

fn members_in(lines: &str) -> Members {
    // <id in hexadecimal> <ip>:<port>@<bus port>[,<host>] <flags> …
    let member = |line: &str| {
        let (name, address) = line.split_once('@')?.0.split_once(' ')?;
        (!address.starts_with(':')).then(|| (address.into(), u64::from_str_radix(name, 16).ok()))
    };
    lines.lines().filter_map(member).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crawl_asks_each_node_once_and_not_more_than_its_bound() {
        let addresses: Vec<_> = (100..200).flat_map(|port| vec![format!("127.0.0.1:{port}"); 2]).collect();
        // The time is up before anybody is asked.
        let asked: Vec<_> =
            Crawl::new(&Connector::default(), &addresses, Duration::ZERO).map(|it| it.address).collect();
        assert_eq!(
            asked,
            (100..).take(MAX_NODES).map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>()
        );
    }
}
