//! Detects state machines that have diverged, by comparing digests (hashes of the whole state). Nodes that have
//! applied the same entries must have the same digest (disk fault test `storage_rows` 21).
//!
//! A node records a *sample*, its applied index and digest, after each step that applied entries. Followers
//! apply up to the commit indexes that the leader sends, so they have samples for the same indexes as the
//! leader. From time to time the leader broadcasts one of its samples. Each node that has a sample for that
//! index broadcasts its own digest in reply. An announced digest is called a *claim*. A node halts if a
//! majority of the voters agree on a digest that differs from its own.

use alloc::collections::{BTreeMap, VecDeque};

use super::{Actions, Fault, Node};
use crate::codec::peer::PeerMessage;
use crate::raft::{Configuration, LogIndex, NodeId, Role};
use crate::replica::StateMachine;

/// The number of recent digests that this node keeps of its own state. The history must be long enough to still
/// hold the index that a peer announces.
const SAMPLES: usize = 256;

/// The number of log indexes for which announced digests are kept.
const CLAIMS: usize = 8;

/// The leader announces a digest after this many applied entries.
const ANNOUNCE_INTERVAL: LogIndex = 4096;

/// The recent digests of this node's own state (`samples`), and the digests that nodes have announced for each
/// log index (`claims`).
#[derive(Debug, Default)]
pub(super) struct Digests {
    samples: VecDeque<(LogIndex, u128)>,
    claims: BTreeMap<LogIndex, BTreeMap<NodeId, u128>>,
    announced: LogIndex,
    /// The applied index at the last once-a-second housekeeping. If it is unchanged at the next round, the node
    /// is idle.
    applied: LogIndex,
}

impl Digests {
    /// Records this node's digest after applying the log up to `index`. If another node has already announced a
    /// digest for that index, returns the sample so that the caller announces it too.
    fn sample(&mut self, index: LogIndex, digest: u128) -> Option<(LogIndex, u128)> {
        match self.samples.back() {
            Some((last, _)) if *last == index => return None,
            // The applied index never decreases, not even when a snapshot is installed. A lower index means a
            // restart, so drop the old samples.
            Some((last, _)) if *last > index => self.samples.clear(),
            _ => {}
        }
        self.samples.push_back((index, digest));
        if self.samples.len() > SAMPLES {
            self.samples.pop_front();
        }
        (!self.claims.is_empty() && self.claims.contains_key(&index)).then_some((index, digest))
    }

    /// Returns the log index of the newest recorded digest, or 0 if there is none.
    fn last_index(&self) -> LogIndex {
        self.samples.back().map_or(0, |(index, _)| *index)
    }

    /// Returns the digest that a leader should announce now, if any. An announcement is due
    /// [`ANNOUNCE_INTERVAL`] entries after the previous announcement, or earlier if the node is idle (`quiet`)
    /// and has applied anything since.
    fn due(&mut self, quiet: bool) -> Option<(LogIndex, u128)> {
        let (index, digest) = *self.samples.back()?;
        let passed = index.saturating_sub(self.announced);
        let due = passed >= ANNOUNCE_INTERVAL || (quiet && passed > 0);
        due.then(|| {
            self.announced = index;
            (index, digest)
        })
    }

    /// Records that `node`, which may be this node, has announced `digest` at `index`.
    ///
    /// If this is the first announcement for `index`, returns this node's own digest at that index, which the
    /// caller broadcasts in reply. When the table is full, an index older than all kept indexes is ignored.
    /// Otherwise it would be evicted at once and look new every time, and the nodes would answer each other
    /// endlessly.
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

    /// Returns whether a majority of the voters have announced the same digest at `index`, and node `own` has
    /// announced a different digest.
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
    /// Records the digest of the state if this step has applied entries, and announces it if a peer has
    /// announced the same index or the leader's interval has passed (disk fault test `storage_rows` 21).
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

    /// Runs once a second. A leader that has been idle since the last call announces its newest digest, so that
    /// states are also compared in a cluster with few writes.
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

    /// Broadcasts this node's digest at `index`, and compares it with the digests that peers have announced.
    fn announce(&mut self, index: LogIndex, digest: u128, out: &mut Actions<S>) {
        self.digests.claim(self.config.raft.id, index, digest);
        self.broadcast(&PeerMessage::Digest { index, digest }, out);
        self.compare(index);
    }

    /// Handles a digest that a peer has announced: replies with this node's own digest if the index is new, and
    /// compares the digests.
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

    /// Halts this node if a majority of the voters agree on a different digest at `index`.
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
    fn row_21_node_detects_that_its_state_hash_differs_from_the_majority() {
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
    fn node_answers_a_state_hash_only_after_applying_the_same_index() {
        let mut digests = Digests::default();
        digests.sample(9, 1);
        assert_eq!(digests.claim(NodeId(1), 10, 5), None);
        assert_eq!(digests.sample(10, 5), Some((10, 5)));
        assert_eq!(digests.sample(10, 5), None);
    }

    #[test]
    fn leader_broadcasts_its_state_hash_periodically_and_when_idle() {
        let mut digests = Digests::default();
        digests.sample(5, 1);
        assert_eq!(digests.due(false), None);
        assert_eq!(digests.due(true), Some((5, 1)));
        assert_eq!(digests.due(true), None);
        digests.sample(5 + ANNOUNCE_INTERVAL, 2);
        assert_eq!(digests.due(false), Some((5 + ANNOUNCE_INTERVAL, 2)));
    }

    /// Regression test. A digest for an index older than all kept indexes was evicted as soon as it was
    /// recorded. Every such digest then looked like the first for its index and triggered a broadcast, which
    /// the peers answered in turn. Three restarted nodes sent nothing but digests.
    #[test]
    fn outdated_state_hash_from_a_peer_triggers_no_broadcast() {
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
    fn table_size_stays_at_its_limit_after_many_inserts() {
        let mut digests = Digests::default();
        for index in 1..2_000 {
            digests.sample(index, 0);
            digests.claim(NodeId(2), index, 0);
        }
        assert_eq!((digests.samples.len(), digests.claims.len()), (SAMPLES, CLAIMS));
    }
}
