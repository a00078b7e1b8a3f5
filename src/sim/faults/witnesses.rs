//! Computes the minimum that each node must know about its peers' disks, which decides whether a disk rollback
//! is detectable.
//!
//! Once a second, peers tell each other their acknowledged state (term, vote and committed entries), and store
//! what they hear ([the list of disk faults](crate::storage#disk-faults), case 19). This module does not inspect
//! what a node really knows, because a node that wrongly forgot something would then excuse its own bug. It
//! only considers which nodes were in undisturbed contact, and for how long.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::raft::{DiskId, LogIndex, NodeId, Recovered, Status, Term};
use crate::replica::StateMachine;
use crate::sim::cluster::Cluster;
use crate::time::Micros;

/// The contact time after which a node must have learned, in memory, what its peer had acknowledged.
const HEARD: Micros = 2_000_000;

/// The contact time after which a node must have stored on disk what its peer had acknowledged.
const WRITTEN: Micros = 4_000_000;

/// A term, vote and log index: either what a node's disk has acknowledged, or what it actually holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Word {
    pub(super) term: Term,
    pub(super) vote: Option<NodeId>,
    /// The last log index on the disk. For acknowledged state, only committed entries count.
    pub(super) held: LogIndex,
}

impl Word {
    /// A placeholder for a disk with unknown contents. It satisfies any acknowledged state, so no peer is
    /// required to reject it.
    pub(super) const UNKNOWN: Self = Self { term: Term::MAX, vote: None, held: LogIndex::MAX };

    /// Returns the acknowledged state of a running node: its term, its vote, and the last index that is both
    /// durable and committed.
    fn given_by(status: &Status) -> Self {
        Self { term: status.term, vote: status.vote, held: status.persisted.min(status.commit) }
    }

    /// Returns the term, vote and last durable log index of a running node.
    pub(super) fn held_by(status: &Status) -> Self {
        Self { held: status.persisted, ..Self::given_by(status) }
    }

    /// Returns the term, vote and last log index that recovery found in a data directory.
    pub(super) fn found_on(disk: &Recovered) -> Self {
        let snapshot = disk.snapshot.as_ref().map_or(0, |snapshot| snapshot.id.last.index);
        let last = disk.entries.last_id().map_or(0, |last| last.index);
        Self { term: disk.vote.term, vote: disk.vote.vote, held: last.max(snapshot) }
    }

    /// Merges two acknowledged states, keeping the later term with its vote and the higher log index.
    pub(super) fn with(self, other: Self) -> Self {
        let (held, later) = (self.held.max(other.held), if self.term > other.term { self } else { other });
        let vote = if self.term == other.term { self.vote.or(other.vote) } else { later.vote };
        Self { term: later.term, vote, held }
    }

    /// Returns whether `disk` contains at least this acknowledged state: the same vote or a later term, and a
    /// log at least as long.
    pub(super) fn is_kept_by(&self, disk: &Self) -> bool {
        let vote = disk.term > self.term
            || (disk.term == self.term && (self.vote.is_none() || self.vote == disk.vote));
        vote && self.held <= disk.held
    }
}

/// The minimum that one node must know about a peer's acknowledged state.
#[derive(Debug, Clone, Copy, Default)]
struct Knowledge {
    /// The incarnation of the observing node. When it changes, the node has restarted and knows only `on_disk`.
    life: u64,
    /// The time since which the two nodes have been in undisturbed contact, or `None` if they are not in
    /// contact.
    since: Option<Micros>,
    in_memory: Word,
    on_disk: Word,
}

/// Tracks the minimum that every node must know about each peer's acknowledged state.
#[derive(Debug, Default)]
pub(super) struct Witnesses {
    /// The recent history of each node's acknowledged state, oldest first.
    given: BTreeMap<NodeId, VecDeque<(Micros, Word)>>,
    /// The required knowledge, keyed by the observing node and the observed peer.
    knowledge: BTreeMap<(NodeId, NodeId), Knowledge>,
    /// The current disk id of each node. When a node gets a new disk, the knowledge about its old disk is
    /// discarded.
    disks: BTreeMap<NodeId, DiskId>,
    /// The nodes whose disks were rolled back. Peers are not required to know anything that these nodes
    /// acknowledge after the rollback.
    doubted: BTreeSet<NodeId>,
}

impl Witnesses {
    /// Samples which nodes are in contact, and updates what each must know. Call this several times per
    /// simulated second.
    pub(super) fn look<S: StateMachine>(&mut self, cluster: &Cluster<S>) {
        let now = cluster.now();
        let mut contacts: BTreeMap<NodeId, BTreeSet<NodeId>> = BTreeMap::new();
        for node in cluster.nodes() {
            let disk = cluster.disk_of(node);
            if disk.is_some_and(|disk| self.disks.insert(node, disk).is_some_and(|before| before != disk)) {
                self.replaced(node);
            }
            let Some(status) = cluster.status(node) else { continue };
            let Some(raft) = status.raft else { continue };
            let given = self.given.entry(node).or_default();
            given.push_back((now, Word::given_by(&raft)));
            while given.get(1).is_some_and(|(at, _)| at + WRITTEN <= now) {
                given.pop_front();
            }
            if cluster.is_undisturbed(node) {
                contacts.insert(node, status.connected);
            }
        }
        let nodes = cluster.nodes();
        for (&who, &whom) in nodes.iter().flat_map(|who| nodes.iter().map(move |whom| (who, whom))) {
            if who == whom {
                continue;
            }
            let knowledge = self.knowledge.entry((who, whom)).or_default();
            let life = cluster.life(who);
            if knowledge.life != life {
                *knowledge = Knowledge { life, since: None, in_memory: knowledge.on_disk, ..*knowledge };
            }
            let hears = |one: NodeId, other: NodeId| {
                contacts.get(&one).is_some_and(|known| known.contains(&other))
                    && cluster.network.is_flowing(one, other, now)
            };
            if !hears(who, whom) || !hears(whom, who) {
                knowledge.since = None;
                continue;
            }
            let lasts = now - *knowledge.since.get_or_insert(now);
            if self.doubted.contains(&whom) {
                continue;
            }
            let given = self.given.get(&whom);
            let before = |age: Micros| {
                let known = given.into_iter().flatten().take_while(|(at, _)| lasts >= age && at + age <= now);
                known.last().map_or_else(Word::default, |(_, word)| *word)
            };
            knowledge.in_memory = knowledge.in_memory.with(before(HEARD));
            knowledge.on_disk = knowledge.on_disk.with(before(WRITTEN));
        }
    }

    /// Returns the most recently sampled acknowledged state of `node`.
    pub(super) fn given_by(&self, node: NodeId) -> Word {
        self.given.get(&node).and_then(|given| given.back()).map_or_else(Word::default, |(_, word)| *word)
    }

    /// Records that `node`'s disk was rolled back. The node forgets what it knew about its peers, but they keep
    /// what they know about it.
    pub(super) fn set_back(&mut self, node: NodeId) {
        self.given.remove(&node);
        self.knowledge.retain(|(who, _), _| *who != node);
        self.doubted.insert(node);
    }

    /// Records that a rolled-back node is not under suspicion any more.
    pub(super) fn cleared(&mut self, node: NodeId) {
        self.doubted.remove(&node);
        self.given.remove(&node);
    }

    /// Records that `node` has a new disk, and discards all knowledge by it and about it.
    pub(super) fn replaced(&mut self, node: NodeId) {
        self.cleared(node);
        self.knowledge.retain(|(who, whom), _| *who != node && *whom != node);
    }

    /// Returns the peers that must know that `node` acknowledged more than its `disk` holds.
    pub(super) fn accusers<'a>(&'a self, node: NodeId, disk: &'a Word) -> impl Iterator<Item = NodeId> + 'a {
        let broken = self
            .knowledge
            .iter()
            .filter(move |((_, whom), knowledge)| *whom == node && !knowledge.in_memory.is_kept_by(disk));
        broken.map(|((who, _), _)| *who)
    }

    /// Returns whether `node` has been in undisturbed contact with all of `others` for at least the duration
    /// `lasts`.
    pub(super) fn is_with_all(&self, node: NodeId, others: &[NodeId], now: Micros, lasts: Micros) -> bool {
        others.iter().filter(|other| **other != node).all(|other| {
            let since = self.knowledge.get(&(*other, node)).and_then(|knowledge| knowledge.since);
            since.is_some_and(|since| since + lasts <= now)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Option<NodeId> = Some(NodeId(1));
    const B: Option<NodeId> = Some(NodeId(2));

    #[test]
    fn checker_detects_a_node_that_forgets_its_term_vote_or_entries() {
        let promise = Word { term: 5, vote: A, held: 90 };
        let keeps = |term, vote, held| promise.is_kept_by(&Word { term, vote, held });
        assert!(keeps(5, A, 90) && keeps(6, None, 91));
        assert!(!keeps(4, A, 90) && !keeps(5, B, 90) && !keeps(5, None, 90) && !keeps(6, B, 89));
        assert!(Word { vote: None, ..promise }.is_kept_by(&Word { vote: B, ..promise }));
    }

    #[test]
    fn merging_acknowledged_states_keeps_the_highest_term_and_index() {
        let (early, late) = (Word { term: 3, vote: A, held: 9 }, Word { term: 4, vote: None, held: 7 });
        let both = Word { term: 4, vote: None, held: 9 };
        assert_eq!((early.with(late), late.with(early)), (both, both));
        let voted = Word { vote: B, ..late };
        assert_eq!((late.with(voted), voted.with(late)), (voted, voted));
    }
}
