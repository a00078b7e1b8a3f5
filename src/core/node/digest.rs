//! Compares state machines (`storage_rows` 21): nodes that applied the same entries must have the
//! same digest.
//!
//! A node records its digest after each step that applied something. Followers apply up to the
//! commit indexes that the leader sends, so they have digests for the same indexes as the leader.
//! From time to time the leader sends one of its digests. Nodes with a digest for the same index
//! answer with theirs. A node that differs from a majority halts.

use alloc::collections::{BTreeMap, VecDeque};

use super::{Actions, Fault, Node};
use crate::codec::peer::PeerMessage;
use crate::raft::{Configuration, LogIndex, NodeId, Role};
use crate::replica::StateMachine;

/// The number of this node's samples that are kept: enough for an announcement to find its index.
const SAMPLES: usize = 256;

/// The number of indexes for which announcements are kept.
const CLAIMS: usize = 8;

/// The leader announces a digest after this many applied entries.
const ANNOUNCE_INTERVAL: LogIndex = 4096;

/// This node's samples, and the digests that nodes have announced.
#[derive(Debug, Default)]
pub(super) struct Digests {
    samples: VecDeque<(LogIndex, u128)>,
    claims: BTreeMap<LogIndex, BTreeMap<NodeId, u128>>,
    announced: LogIndex,
    /// The applied index at the last housekeeping. It stays the same on an idle node.
    applied: LogIndex,
}

impl Digests {
    /// Records the digest at `index`, which was just applied. Returns it for announcement if
    /// another node has announced this index.
    fn sample(&mut self, index: LogIndex, digest: u128) -> Option<(LogIndex, u128)> {
        match self.samples.back() {
            Some((last, _)) if *last == index => return None,
            // A snapshot only moves the state forwards. A lower index means a restart.
            Some((last, _)) if *last > index => self.samples.clear(),
            _ => {}
        }
        self.samples.push_back((index, digest));
        if self.samples.len() > SAMPLES {
            self.samples.pop_front();
        }
        (!self.claims.is_empty() && self.claims.contains_key(&index)).then_some((index, digest))
    }

    /// The index of the last sample.
    fn last_index(&self) -> LogIndex {
        self.samples.back().map_or(0, |(index, _)| *index)
    }

    /// A leader's next announcement, if one is due: [`ANNOUNCE_INTERVAL`] entries after the last
    /// one, or when the node is idle (`quiet`).
    fn due(&mut self, quiet: bool) -> Option<(LogIndex, u128)> {
        let (index, digest) = *self.samples.back()?;
        let passed = index.saturating_sub(self.announced);
        let due = passed >= ANNOUNCE_INTERVAL || (quiet && passed > 0);
        due.then(|| {
            self.announced = index;
            (index, digest)
        })
    }

    /// Records that `node`, which may be this one, has `digest` at `index`. For the first claim of
    /// an index, returns this node's own digest there for announcement. Ignores an index before
    /// those that are kept.
    fn claim(&mut self, node: NodeId, index: LogIndex, digest: u128) -> Option<(LogIndex, u128)> {
        let first = !self.claims.contains_key(&index);
        let oldest = self.claims.first_key_value().map(|(&oldest, _)| oldest);
        if first && self.claims.len() >= CLAIMS && oldest.is_some_and(|oldest| index < oldest) {
            return None;
        }
        self.claims.entry(index).or_default().insert(node, digest);
        if self.claims.len() > CLAIMS {
            self.claims.pop_first();
        }
        let own = self.samples.iter().rev().find(|(at, _)| *at == index)?;
        first.then_some(*own)
    }

    /// Whether a majority of the voters agree on another digest at `index` than `own` announced there.
    fn diverged(&self, own: NodeId, index: LogIndex, configuration: &Configuration) -> bool {
        let Some(claims) = self.claims.get(&index) else { return false };
        let Some(ours) = claims.get(&own) else { return false };
        let voters = &configuration.voters;
        let others = voters.iter().filter_map(|id| claims.get(id)).filter(|digest| *digest != ours);
        others.clone().any(|digest| {
            let agree = voters.iter().filter(|id| claims.get(id) == Some(digest)).count();
            2 * agree > voters.len()
        })
    }
}

impl<S: StateMachine> Node<S> {
    /// Records the digest of the state if the step applied something (`storage_rows` 21).
    pub(super) fn sample_digest(&mut self, out: &mut Actions<S>) {
        let Some(member) = &self.member else { return };
        let index = member.replica.context().index;
        if index == self.digests.last_index() {
            return;
        }
        let asked = self.digests.sample(index, member.replica.digest());
        if let Some((index, digest)) = asked {
            self.announce(index, digest, out);
        } else if self.role == Role::Leader
            && let Some((index, digest)) = self.digests.due(false)
        {
            self.announce(index, digest, out);
        }
    }

    /// As a leader, announces a digest if one is due. An idle leader announces its last one.
    pub(super) fn housekeep_digests(&mut self, out: &mut Actions<S>) {
        if self.role != Role::Leader {
            return;
        }
        let applied = self.member.as_ref().map_or(0, |member| member.replica.context().index);
        let quiet = core::mem::replace(&mut self.digests.applied, applied) == applied;
        if let Some((index, digest)) = self.digests.due(quiet) {
            self.announce(index, digest, out);
        }
    }

    fn announce(&mut self, index: LogIndex, digest: u128, out: &mut Actions<S>) {
        self.digests.claim(self.config.raft.id, index, digest);
        self.broadcast(&PeerMessage::Digest { index, digest }, out);
        self.compare(index);
    }

    /// A peer announces its digest.
    pub(super) fn digest_claimed(
        &mut self,
        peer: NodeId,
        index: LogIndex,
        digest: u128,
        out: &mut Actions<S>,
    ) {
        match self.digests.claim(peer, index, digest) {
            Some((index, digest)) => self.announce(index, digest, out),
            None => self.compare(index),
        }
    }

    fn compare(&mut self, index: LogIndex) {
        let Some(member) = &self.member else { return };
        if self.digests.diverged(self.config.raft.id, index, member.replica.raft().configuration()) {
            self.fault = Some(Fault::Diverged { index });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn three() -> Configuration {
        let voters = vec![NodeId(1), NodeId(2), NodeId(3)];
        Configuration { voters, ..Configuration::default() }
    }

    #[test]
    fn row_21_a_node_that_differs_from_a_majority_has_diverged() {
        let mut digests = Digests::default();
        digests.sample(10, 7);
        assert_eq!(digests.claim(NodeId(1), 10, 8), Some((10, 7)));
        digests.claim(NodeId(3), 10, 7);
        assert!(!digests.diverged(NodeId(3), 10, &three()), "one against one");
        digests.claim(NodeId(2), 10, 8);
        assert!(digests.diverged(NodeId(3), 10, &three()));
        assert!(!digests.diverged(NodeId(1), 10, &three()));
    }

    #[test]
    fn a_claim_waits_until_its_index_is_reached() {
        let mut digests = Digests::default();
        digests.sample(9, 1);
        assert_eq!(digests.claim(NodeId(1), 10, 5), None);
        assert_eq!(digests.sample(10, 5), Some((10, 5)));
        assert_eq!(digests.sample(10, 5), None);
    }

    #[test]
    fn the_leader_announces_now_and_then_and_at_rest() {
        let mut digests = Digests::default();
        digests.sample(5, 1);
        assert_eq!(digests.due(false), None);
        assert_eq!(digests.due(true), Some((5, 1)));
        assert_eq!(digests.due(true), None);
        digests.sample(5 + ANNOUNCE_INTERVAL, 2);
        assert_eq!(digests.due(false), Some((5 + ANNOUNCE_INTERVAL, 2)));
    }

    /// Counterexample: such a claim was dropped as soon as it was recorded. So each one seemed to
    /// be the first of its index and was answered by a broadcast, which the peers answered in turn.
    /// Three restarted nodes sent nothing else.
    #[test]
    fn digest_of_a_forgotten_index_is_not_answered() {
        let mut digests = Digests::default();
        for index in 1..=1 + CLAIMS as LogIndex {
            digests.sample(index, 7);
        }
        for index in 2..=1 + CLAIMS as LogIndex {
            assert_eq!(digests.claim(NodeId(1), index, 7), Some((index, 7)));
        }
        assert_eq!(digests.claim(NodeId(1), 1, 7), None);
        assert_eq!(digests.claim(NodeId(2), 2, 7), None, "it was announced");
        digests.sample(99, 7);
        assert_eq!(
            digests.claim(NodeId(1), 99, 7),
            Some((99, 7)),
            "a later one takes the place of the oldest"
        );
        assert_eq!(digests.claim(NodeId(2), 2, 7), None, "which is not answered again");
    }

    #[test]
    fn memory_is_bounded() {
        let mut digests = Digests::default();
        for index in 1..2_000 {
            digests.sample(index, 0);
            digests.claim(NodeId(2), index, 0);
        }
        assert_eq!((digests.samples.len(), digests.claims.len()), (SAMPLES, CLAIMS));
    }
}
