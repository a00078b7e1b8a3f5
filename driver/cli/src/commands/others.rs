//! Reaches the members whose doors the operator has not given, at the addresses that the given doors list.
//!
//! Such an address may be out of reach, or lead to another node. Neither fails a command, or holds it up for long.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use quorate_core::internal::{KnownDoors, Protection};
use quorate_core::raft::NodeId;

use super::doors::{Absence, Doors, Node};

/// The time for a connection to a listed address, and for all reports together, which includes the name server's time.
const CONNECTING: Duration = Duration::from_secs(1);
const PATIENCE: Duration = Duration::from_secs(3);

/// The listed doors. They stay known while a command runs, even if the node that has listed them stops.
pub(super) struct Others<'a> {
    doors: &'a Doors,
    known: Option<KnownDoors>,
    /// The id of the cluster whose doors have been listed.
    cluster: Option<String>,
}

/// What a member has answered at a listed address.
pub(super) struct Other {
    pub(super) id: NodeId,
    pub(super) address: String,
    pub(super) node: Result<Node, Absence>,
}

impl<'a> Others<'a> {
    /// Without a `protection`, no address is ever learned.
    pub(super) fn new(doors: &'a Doors, protection: Option<Protection>) -> Self {
        Self { doors, known: protection.map(KnownDoors::new), cluster: None }
    }

    /// Takes the lists of the `given` nodes, as far as those belong to one cluster.
    pub(super) fn learn(&mut self, given: &[Result<Node, Absence>]) {
        let Some(known) = &mut self.known else { return };
        let mut nodes = Vec::from_iter(given.iter().flatten());
        // The last list decides who is a member.
        nodes.sort_by_key(|it| it.report.applied);
        for node in nodes {
            if let Some(id) = &node.report.cluster_id
                && self.cluster.get_or_insert_with(|| id.clone()) == id
            {
                node.tell_doors(known);
            }
        }
    }

    /// Asks the members that have not answered among the `given` nodes, and returns one result for each.
    pub(super) fn survey(&self, given: &[Result<Node, Absence>]) -> Vec<Other> {
        let has_answered = |id| given.iter().flatten().any(|it| it.report.id == id);
        let is_new = |(id, address): &(NodeId, &str)| {
            !has_answered(*id) && self.doors.addresses.iter().all(|it| it != address)
        };
        let ((sender, answers), mut results) = (mpsc::channel(), BTreeMap::new());
        for (id, address) in self.known.iter().flat_map(|it| it.addresses(true)).filter(is_new) {
            let (doors, sender, address) = (self.doors.clone(), sender.clone(), address.to_owned());
            let silence = Err(Absence::lasting("it does not answer"));
            results.entry(id).or_insert(Other { id, address: address.clone(), node: silence });
            // Nobody waits for this thread, because the lookup of a name has no timeout.
            thread::spawn(move || {
                _ = sender.send(Other { id, node: doors.ask(&address, CONNECTING), address })
            });
        }
        drop(sender);
        let (end, mut missing) = (Instant::now() + PATIENCE, BTreeSet::from_iter(results.keys().copied()));
        while !missing.is_empty()
            && let Ok(Other { id, address, node }) =
                answers.recv_timeout(end.saturating_duration_since(Instant::now()))
        {
            let node = match node {
                Ok(it) if it.report.id == id && it.report.cluster_id == self.cluster => Ok(it),
                Ok(_) => Err(Absence::lasting("another node answers there")),
                Err(absence) => Err(Absence::lasting(absence.text)),
            };
            if missing.contains(&id) {
                missing.retain(|it| *it != id || node.is_err());
                results.insert(id, Other { id, address, node });
            }
        }
        results.into_values().collect()
    }
}
