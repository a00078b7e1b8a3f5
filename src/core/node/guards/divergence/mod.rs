//! Notices nodes whose states differ (disk fault test `storage_rows` 21). Nodes that have applied the same entries
//! must have the same state, but a state machine that is not deterministic breaks that rule.
//!
//! Nodes compare three kinds of hashes. The leader announces a hash from time to time, and each node that can
//! compute the same hash answers with its own, to all its peers. An announced hash is called a *claim*.
//!
//! | hash | if it differs from a peer's | if it differs from that of a majority |
//! | --- | --- | --- |
//! | the digest of the whole state (`digests.rs`) | a warning, and a comparison of states | if there can be no such comparison, the node halts for good (`verdict.rs`) |
//! | the replies to a range of entries (`replies.rs`) | a comparison of states, or a line in the log if there can be none | the same |
//! | the fingerprint of a user's state (`states.rs`) | a warning, which is stored | the node's state is doubted, or the writes stop |
//!
//! `comparison.rs` and `trust.rs` decide which states are doubted and whether writes stop, `doubts.rs` acts on that, and
//! `overwriting.rs` repairs states. `results.rs` keeps the evidence across restarts.

mod comparison;
mod digests;
mod doubts;
mod overwriting;
mod replies;
pub(crate) mod results;
mod states;
mod trust;

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use crate::codec::letter::Content;
use crate::node::context::{Context, Scene, Situation};
use crate::raft::{LogIndex, MAX_MEMBERS, NodeId};
use crate::replica::StateMachine;

/// The number of positions in the log for which claims are kept.
const POSITIONS: usize = 8;

/// The hashes that nodes have announced, for the newest positions of type `P`.
#[derive(Debug, Default)]
struct Claims<P>(BTreeMap<P, BTreeMap<NodeId, u128>>);

impl<P: Ord + Copy> Claims<P> {
    /// Records that `node`, which may be this node, has announced `hash` for `position`. If the table is full, the
    /// oldest position is forgotten, which may be this one.
    fn record(&mut self, position: P, node: NodeId, hash: u128) {
        self.0.entry(position).or_default().insert(node, hash);
        if self.0.len() > POSITIONS {
            self.0.pop_first();
        }
    }

    fn of(&self, position: P, node: NodeId) -> Option<u128> {
        self.0.get(&position)?.get(&node).copied()
    }

    /// Returns whether another node has made a claim for `position`, and node `own` has not answered it yet. A
    /// forgotten position needs no answer, or the nodes would answer each other endlessly.
    fn awaits(&self, position: P, own: NodeId) -> bool {
        self.0.get(&position).is_some_and(|claims| !claims.contains_key(&own))
    }

    /// Returns each other node that has made a claim for `position`, and whether it agrees with node `own`.
    fn compare(&self, position: P, own: NodeId) -> Vec<(NodeId, bool)> {
        let Some((ours, claims)) = self.of(position, own).zip(self.0.get(&position)) else {
            return Vec::new();
        };
        claims.iter().filter(|(id, _)| **id != own).map(|(id, hash)| (*id, *hash == ours)).collect()
    }
}

/// The kind of hash in which two nodes differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Digest,
    State,
}

/// What a node knows of its own hashes and those of its peers.
#[derive(Debug, Default)]
pub(in crate::node) struct Divergence {
    digests: digests::Digests,
    replies: replies::Ranges,
    states: states::States,
    trust: trust::Trust,
    stored: results::Stored,
    overwriting: overwriting::Overwriting,
    /// The number of snapshots that have replaced the state, and the index of the last.
    switches: u64,
    replaced_at: LogIndex,
    /// Whether the replay had given other results as of the last step.
    had_changed: bool,
    /// The index at which all members had last taken the leader's state.
    aligned: LogIndex,
    /// The peers from which this node differs, each with the newest index at which that was seen.
    differences: BTreeMap<(Kind, NodeId), LogIndex>,
}

impl Divergence {
    /// Starts to compare all recent replies again, because a peer has connected and may have replayed its log.
    ///
    /// If the peer `is_new_process`, it may run another build, so the states are compared soon.
    pub(in crate::node) fn peer_connected(&mut self, is_new_process: bool) {
        self.replies = replies::Ranges::default();
        self.states.is_urgent |= is_new_process;
    }

    /// Forgets the digests of `peer`, which has disconnected. A node that has halted must not help to halt another.
    pub(in crate::node) fn peer_lost(&mut self, peer: NodeId) {
        self.digests.forget(peer);
        self.states.forget(peer);
        self.trust.note_lost(peer);
    }

    /// Makes the node behave like a database that has given up its fingerprints.
    #[cfg(test)]
    pub(in crate::node) const fn give_up_fingerprints(&mut self) {
        self.states.retry_at = crate::time::Micros::MAX;
    }

    /// Returns whether the cluster takes no writes, because states differ and no vote may decide between them.
    #[inline]
    pub(in crate::node) const fn is_split(&self) -> bool {
        self.trust.split().is_some()
    }

    /// Returns the differences that a restart must not forget.
    pub(in crate::node) fn lasting(&self) -> Vec<(NodeId, LogIndex)> {
        let states = self.differences.iter().filter(|((kind, _), _)| *kind == Kind::State);
        states.map(|(&(_, peer), &index)| (peer, index)).take(MAX_MEMBERS).collect()
    }

    /// Takes over the [lasting](Self::lasting) differences of an earlier process.
    pub(in crate::node) fn recall(&mut self, lasting: &[(NodeId, LogIndex)]) {
        planted!("restart-forgets-a-difference" => return);
        self.differences.extend(lasting.iter().map(|&(peer, index)| ((Kind::State, peer), index)));
    }
}

/// Describes a difference from `peer`, as the rest of a sentence that begins with a node.
fn describe(kind: Kind, peer: NodeId, index: LogIndex, states: &states::States, node: &Situation) -> String {
    let aligning = node.options.advice.aligning();
    let field = states.differing_field(index, node.id(), peer).map(|it| format!(", in the field `{it}`"));
    let field = field.unwrap_or_default();
    match kind {
        Kind::State => format!(
            "differs from node {peer} in its state at index {index}{field}: a new build has changed a command, or the program \
             is not deterministic, if only in the order of a list that it serializes; run one correct build on all nodes. \
             If this warning stays, {aligning}"
        ),
        Kind::Digest => format!(
            "differs from node {peer} in the digest of its state at index {index}: unless an upgrade is adding the \
             digest, the state machine is not deterministic; fix it, and replace the nodes whose data is wrong"
        ),
    }
}

impl Divergence {
    /// Samples and announces the hashes that are due, if this step has applied entries.
    #[inline]
    pub(in crate::node) fn compare_after_step<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        if cx.node.program.is_some() {
            self.follow_answers(cx);
        }
        let Some(member) = &mut cx.member else { return };
        let index = member.replica.context().index;
        if index == self.digests.last_index() || member.replica.is_state_lost() {
            return;
        }
        if cx.node.program.is_some() {
            self.follow_replacement(cx);
        }
        let Some(member) = &mut cx.member else { return };
        let (digest, blank) = (member.replica.digest(), member.replica.blank_digest());
        member.replica.choose_reply_hashing(digest);
        if member.replica.reply_hashes().is_some() {
            self.announce_replies(None, cx);
        }
        self.sample_digest(digests::Sample { index, digest, blank }, cx);
    }

    /// Runs once a second, so that states are also compared in a cluster with few writes.
    pub(in crate::node) fn housekeep_comparisons<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        self.forget_former_members(cx.scene());
        self.housekeep_replies(cx);
        self.begin_repairs(cx);
        if cx.node.leads() {
            self.announce_newest_digest(cx);
        }
    }

    pub(in crate::node) fn forget_former_members<S: StateMachine>(&mut self, scene: Scene<'_, S>) {
        let members = &scene.network.roster().configuration.members;
        self.differences.retain(|(_, peer), _| members.contains_key(peer));
    }

    /// Ends the warnings of all members, because each has taken the state of this leader.
    pub(in crate::node) fn announce_alignment<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let Some(member) = &mut cx.member else { return };
        member.replica.accept_state();
        let index = member.replica.applied().index;
        self.tell_all(Content::Aligned(index), cx);
        self.forget_differences(index, cx);
    }

    /// Forgets what has differed before an alignment at `index`. The states are then compared again.
    pub(in crate::node) fn forget_differences<S: StateMachine>(
        &mut self,
        index: LogIndex,
        cx: &mut Context<'_, S>,
    ) {
        self.aligned = index;
        // States at `index` itself are from after the alignment, and an idle cluster would not compare them again.
        let is_hashed = self.states.claim(index, cx.node.id()).is_some();
        self.differences
            .retain(|(kind, _), seen| *seen > index || (*seen == index && *kind == Kind::State && is_hashed));
        self.states.is_urgent = true;
        self.trust.start_at(index);
        self.follow_trust(cx);
    }

    /// Begins or ends the warning that the state of `peer` differs.
    fn note_comparison<S: StateMachine>(
        &mut self,
        kind: Kind,
        peer: NodeId,
        index: LogIndex,
        agrees: bool,
        cx: &mut Context<'_, S>,
    ) {
        let differences = &mut self.differences;
        if agrees && differences.get(&(kind, peer)).is_some_and(|seen| *seen <= index) {
            differences.remove(&(kind, peer));
        } else if !agrees && index >= self.aligned {
            self.note_difference(kind, peer, index, cx);
        }
    }

    /// Counts that this node differs from the member `peer` at `index`, and logs that unless it is known already.
    #[cold]
    fn note_difference<S: StateMachine>(
        &mut self,
        kind: Kind,
        peer: NodeId,
        index: LogIndex,
        cx: &mut Context<'_, S>,
    ) {
        let known = self.differences.get(&(kind, peer)).copied();
        if known >= Some(index) || !cx.scene().is_known_member(peer) {
            return;
        }
        self.differences.insert((kind, peer), index);
        cx.out.counters.disagreements += 1;
        if known.is_none() {
            cx.out.warn(format!("this node {}", describe(kind, peer, index, &self.states, cx.node)));
        }
    }

    /// Describes each difference from a peer or from this node's own past, as the rest of a sentence that begins with this node.
    pub(in crate::node) fn differences<S: StateMachine>(
        &self,
        scene: Scene<'_, S>,
    ) -> impl Iterator<Item = String> + use<S> {
        let peers = self
            .differences
            .iter()
            .map(|(&(kind, peer), &index)| describe(kind, peer, index, &self.states, scene.node));
        Vec::from_iter(
            self.changed_replay(scene).into_iter().chain(self.describe_split(scene.node)).chain(peers),
        )
        .into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression test. A claim for a position older than all kept positions was evicted as soon as it was
    /// recorded. Every such claim then looked like the first for its position and triggered a broadcast, which
    /// the peers answered in turn. Three restarted nodes sent nothing but digests.
    #[test]
    fn outdated_state_hash_from_a_peer_triggers_no_broadcast() {
        let (mut claims, own, peer) = (Claims::default(), NodeId(1), NodeId(2));
        let mut is_answered = |position: usize| {
            claims.record(position, peer, 7);
            claims.awaits(position, own).then(|| claims.record(position, own, 7)).is_some()
        };
        assert!((2..=1 + POSITIONS).all(&mut is_answered));
        assert_eq!([1, 2, 99, 2].map(is_answered), [false, false, true, false]);
        assert_eq!(claims.0.len(), POSITIONS);
    }
}
