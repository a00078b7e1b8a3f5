//! Compares digests, which are hashes of the whole state, and halts a node that a majority contradicts.
//!
//! A node records a *sample*, its applied index and digest, after each step that applied entries. Followers
//! apply up to the commit indexes that the leader sends, so they have samples for the same indexes as the leader.
//!
//! A state without a digest reports 0, and such a claim is *blank*. While a rolling upgrade adds a digest, some
//! claims are blank and others are not, although all nodes have the right data. So a blank claim causes a warning,
//! but does not count for a verdict on either side.

use alloc::collections::VecDeque;

use super::{Claims, Divergence, Kind};
use crate::codec::peer::PeerMessage;
use crate::node::context::Context;
use crate::raft::{LogIndex, NodeId};
use crate::replica::StateMachine;
use crate::storage::FileName;

/// The number of recent digests that this node keeps of its own state. The history must be long enough to still
/// hold the index that a peer announces.
const SAMPLES: usize = 256;

/// The leader announces a digest after this many applied entries, and otherwise once a second.
const ANNOUNCE_INTERVAL: LogIndex = 4096;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Sample {
    pub(super) index: LogIndex,
    pub(super) digest: u128,
    /// The value of a blank claim at this index. It is not 0, because a claim also covers the catalog.
    pub(super) blank: u128,
}

#[derive(Debug, Default)]
pub(super) struct Digests {
    samples: VecDeque<Sample>,
    claims: Claims<LogIndex>,
    /// The newest sample that this node has announced.
    announced: Option<Sample>,
}

impl Digests {
    fn sample(&mut self, sample: Sample) {
        // The applied index never decreases, not even when a snapshot is installed. A lower index means a
        // restart, so drop the old samples.
        if self.last_index() > sample.index {
            self.samples.clear();
        }
        if self.samples.len() == SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
    }

    /// Returns the log index of the newest sample, or 0 if there is none.
    pub(super) fn last_index(&self) -> LogIndex {
        self.samples.back().map_or(0, |it| it.index)
    }

    pub(super) fn forget(&mut self, peer: NodeId) {
        self.claims.0.values_mut().for_each(|claims| _ = claims.remove(&peer));
    }

    fn at(&self, index: LogIndex) -> Option<Sample> {
        self.samples.iter().rev().chain(&self.announced).find(|it| it.index == index).copied()
    }

    /// Returns the newest sample, if at least `entries` entries have been applied since the last announcement.
    fn due(&self, entries: LogIndex) -> Option<Sample> {
        let passed = self.last_index().saturating_sub(self.announced.map_or(0, |it| it.index));
        self.samples.back().copied().filter(|_| passed >= entries)
    }

    /// Returns the digest on which a majority of `voters` agree at `index`, if there is any.
    fn of_majority(&self, index: LogIndex, voters: &[NodeId]) -> Option<u128> {
        let claims = || voters.iter().filter_map(|id| self.claims.of(index, *id));
        claims().find(|digest| 2 * claims().filter(|it| it == digest).count() > voters.len())
    }
}

impl Divergence {
    /// Records `sample`, and announces it if a peer has announced the same index or the leader's interval has passed.
    pub(super) fn sample_digest<S: StateMachine>(&mut self, sample: Sample, cx: &mut Context<'_, S>) {
        let digests = &mut self.digests;
        digests.sample(sample);
        if digests.claims.awaits(sample.index, cx.node.id())
            || (cx.node.leads() && digests.due(ANNOUNCE_INTERVAL).is_some())
        {
            self.announce_digest(sample, cx);
        }
    }

    /// Announces this node's newest digest, unless it has done so already.
    pub(super) fn announce_newest_digest<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        if let Some(sample) = self.digests.due(1) {
            self.announce_digest(sample, cx);
        }
    }

    fn announce_digest<S: StateMachine>(&mut self, sample: Sample, cx: &mut Context<'_, S>) {
        let (own, digests) = (cx.node.id(), &mut self.digests);
        digests.claims.record(sample.index, own, sample.digest);
        if digests.announced.is_none_or(|it| it.index < sample.index) {
            digests.announced = Some(sample);
        }
        cx.out.broadcast(cx.links, &PeerMessage::Digest { index: sample.index, digest: sample.digest });
        self.compare_digests(sample, cx);
    }

    /// Repeats this node's newest claim to `peer`, which has just connected. In an idle cluster, a node that has
    /// restarted would otherwise not be compared before the next write.
    pub(in crate::node) fn repeat_digest<S: StateMachine>(&mut self, peer: NodeId, cx: &mut Context<'_, S>) {
        let digests = &self.digests;
        if let Some(sample) = digests.announced.filter(|it| it.index == digests.last_index()) {
            cx.out.send(cx.links, peer, &PeerMessage::Digest { index: sample.index, digest: sample.digest });
        }
    }

    /// Handles a digest that a peer has announced: answers with this node's own digest, and compares the digests.
    pub(in crate::node) fn digest_claimed<S: StateMachine>(
        &mut self,
        peer: NodeId,
        index: LogIndex,
        digest: u128,
        cx: &mut Context<'_, S>,
    ) {
        let (own, digests) = (cx.node.id(), &mut self.digests);
        digests.claims.record(index, peer, digest);
        let Some(sample) = digests.at(index) else { return };
        if digests.claims.awaits(index, own) {
            return self.announce_digest(sample, cx);
        }
        self.compare_digests(sample, cx);
    }

    /// Notes which peers differ from this node's `sample`, and halts this node if a majority of the voters do.
    fn compare_digests<S: StateMachine>(&mut self, sample: Sample, cx: &mut Context<'_, S>) {
        let Sample { index, digest, blank } = sample;
        let mut is_contradicted = false;
        for (peer, agrees) in self.digests.claims.compare(index, cx.node.id()) {
            self.note_comparison(Kind::Digest, peer, index, agrees, cx);
            is_contradicted |= !agrees;
        }
        // A comparison of the states themselves can end in a repair.
        if self.can_compare_states(cx.node) {
            if is_contradicted {
                self.suspect_states(cx);
            }
            return;
        }
        let Some(theirs) = self.digests.of_majority(index, &cx.network.roster().configuration.voters) else {
            return;
        };
        if theirs != digest && digest != blank && theirs != blank {
            cx.out.condemn(FileName::Diverged { index });
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::node::Node;
    use crate::raft::Role;

    use super::*;
    use crate::node::{Addresses, Config};
    use crate::raft::DiskId;
    use crate::replica::testing::Tape;
    use crate::time::Now;

    fn sample(index: LogIndex) -> Sample {
        Sample { index, digest: 7, blank: 0 }
    }

    #[test]
    fn row_21_node_detects_that_its_state_hash_differs_from_the_majority() {
        let (mut digests, voters) = (Digests::default(), [1, 2, 3].map(NodeId));
        let mut majority = |(node, digest)| {
            digests.claims.record(10, NodeId(node), digest);
            digests.of_majority(10, &voters)
        };
        assert_eq!(
            [(1, 8), (3, 7), (4, 8), (2, 9), (2, 8)].map(&mut majority),
            [None, None, None, None, Some(8)]
        );
    }

    #[test]
    fn node_answers_a_state_hash_only_after_applying_the_same_index() {
        let mut digests = Digests::default();
        digests.sample(sample(9));
        assert_eq!(digests.at(10), None);
        digests.sample(sample(10));
        assert_eq!(digests.at(10), Some(sample(10)));
    }

    #[test]
    fn leader_broadcasts_its_state_hash_periodically_and_when_idle() {
        let mut digests = Digests::default();
        digests.sample(sample(5));
        assert_eq!((digests.due(ANNOUNCE_INTERVAL), digests.due(1)), (None, Some(sample(5))));
        digests.announced = Some(sample(5));
        assert_eq!(digests.due(1), None);
        digests.sample(sample(5 + ANNOUNCE_INTERVAL));
        assert_eq!(digests.due(ANNOUNCE_INTERVAL), Some(sample(5 + ANNOUNCE_INTERVAL)));
    }

    #[test]
    fn table_size_stays_at_its_limit_after_many_inserts() {
        let mut digests = Digests::default();
        (1..2_000).for_each(|index| digests.sample(sample(index)));
        assert_eq!(digests.samples.len(), SAMPLES);
    }

    #[test]
    fn lower_index_drops_the_samples_of_an_earlier_state() {
        let mut digests = Digests::default();
        digests.sample(sample(9));
        digests.sample(sample(3));
        assert_eq!((digests.at(9), digests.last_index()), (None, 3));
    }

    /// Returns node 1 of four voters.
    fn node() -> Node<Tape> {
        let addresses = Addresses { peer: "a:1".into(), client: "a:2".into() };
        let config = Config::new(NodeId(1), [(NodeId(1), addresses)].into(), DiskId(7), 42);
        let mut node = Node::<Tape>::unstarted(config, Now::new(0, 0));
        node.network.roster_mut().configuration.voters = (1..=4).map(NodeId).collect();
        node
    }

    /// Returns whether the node halts if so many peers claim `digest`.
    fn halts(digest: u128, claims: u64) -> bool {
        let mut node = node();
        for id in 2..2 + claims {
            node.divergence.digests.claims.record(10, NodeId(id), digest);
        }
        node.divergence.compare_digests(sample(10), &mut lend!(node));
        node.out.verdict() == Some(FileName::Diverged { index: 10 })
    }

    #[test]
    fn half_of_the_voters_halt_no_node() {
        assert_eq!([2, 3].map(|claims| halts(8, claims)), [false, true]);
    }

    #[test]
    fn blank_claims_halt_no_node() {
        assert!(!halts(0, 3));
    }

    #[test]
    fn no_majority_halts_a_node_without_a_digest() {
        let mut node = node();
        for id in 2..=4 {
            node.divergence.digests.claims.record(10, NodeId(id), 8);
        }
        node.divergence.compare_digests(Sample { index: 10, digest: 0, blank: 0 }, &mut lend!(node));
        assert_eq!(node.out.verdict(), None);
    }

    #[test]
    fn only_a_leader_announces_its_digest_unasked_and_only_after_the_interval() {
        for (role, index, is_announced) in [
            (Role::Leader, ANNOUNCE_INTERVAL, true),
            (Role::Leader, ANNOUNCE_INTERVAL - 1, false),
            (Role::Follower, ANNOUNCE_INTERVAL, false),
        ] {
            let mut node = node();
            node.situation.role = role;
            node.divergence.sample_digest(sample(index), &mut lend!(node));
            assert_eq!(node.divergence.digests.announced.is_some(), is_announced);
        }
    }
}
