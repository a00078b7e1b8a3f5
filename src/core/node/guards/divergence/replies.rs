//! Compares the replies that nodes have given to the same entries.
//!
//! Other replies are never a difference, because a new build may reword a reply, and a `HashSet` has another order at
//! each node. They only start a comparison of the states. If the states have no fingerprints, the node logs a line.
//!
//! The leader chooses the ranges of entries, and the others answer. A node that has restarted or joined has replayed
//! older entries too. So each node announces a range of its own for the entries that no answer has covered.

use alloc::format;
use alloc::vec::Vec;

use super::{Claims, Divergence};
use crate::codec::peer::PeerMessage;
use crate::node::context::Context;
use crate::raft::{LogIndex, NodeId};
use crate::replica::StateMachine;

/// The leader announces a range once it has this many entries. A replica keeps the hashes of four times as many.
const RANGE_LEN: LogIndex = 2048;

/// The most entries that a node compares again after a peer has connected.
const LOOK_BACK: LogIndex = 2 * RANGE_LEN;

/// The last index of a range of entries, and the index before its first.
type Range = (LogIndex, LogIndex);

#[derive(Debug, Default)]
pub(super) struct Ranges {
    claims: Claims<Range>,
    /// The index up to which this node has announced or answered ranges without a gap.
    announced: LogIndex,
    /// The applied index of a second ago. A follower gives the leader that long to announce an entry.
    applied_before: LogIndex,
}

impl Divergence {
    /// Announces the replies that are still to be compared. Runs once a second.
    pub(super) fn housekeep_replies<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let applied = cx.replica().map_or(0, |it| it.context().index);
        let before = core::mem::replace(&mut self.replies.applied_before, applied);
        self.announce_replies(Some(if cx.node.leads() { applied } else { before }), cx);
    }

    /// Answers the claims for the ranges that this node has applied by now. Also announces the next range if that
    /// begins before the index `due`, or if this node leads and the range is long enough.
    pub(super) fn announce_replies<S: StateMachine>(
        &mut self,
        due: Option<LogIndex>,
        cx: &mut Context<'_, S>,
    ) {
        let (own, Ranges { claims, announced, .. }) = (cx.node.id(), &self.replies);
        let Some((replica, hashes)) = cx.replica().and_then(|it| Some((it, it.reply_hashes()?))) else {
            return;
        };
        let last = replica.context().index;
        let oldest = hashes.first().max(last.saturating_sub(LOOK_BACK)).max(self.aligned.min(last));
        let after = oldest.max(*announced);
        let is_next_due = Some(after) < due || (cx.node.leads() && last.saturating_sub(after) >= RANGE_LEN);
        let hash = |range @ (last, after): Range| Some((range, hashes.between(after, last)?));
        let awaited = claims.0.keys().filter(|range| claims.awaits(**range, own)).copied().filter_map(hash);
        let next = is_next_due.then_some((last, after)).and_then(hash).filter(|(_, hash)| *hash != 0);
        for ((last, after), hash) in awaited.chain(next).collect::<Vec<_>>() {
            let ranges = &mut self.replies;
            if after <= oldest.max(ranges.announced) {
                ranges.announced = ranges.announced.max(last);
            }
            ranges.claims.record((last, after), own, hash.into());
            cx.out.broadcast(cx.links, &PeerMessage::Replies { after, last, hash });
            self.compare_replies((last, after), cx);
        }
    }

    /// Handles the `hash` that `peer` has announced for its replies to the entries after `after`, up to `last`.
    pub(in crate::node) fn replies_claimed<S: StateMachine>(
        &mut self,
        peer: NodeId,
        (after, last): (LogIndex, LogIndex),
        hash: u64,
        cx: &mut Context<'_, S>,
    ) {
        self.replies.claims.record((last, after), peer, hash.into());
        self.announce_replies(None, cx);
        self.compare_replies((last, after), cx);
    }

    fn compare_replies<S: StateMachine>(&mut self, range: Range, cx: &mut Context<'_, S>) {
        let (_, after) = range;
        for (peer, agrees) in self.replies.claims.compare(range, cx.node.id()) {
            if agrees || after < self.aligned {
                continue;
            }
            let consequence = if self.can_compare_states(cx.node) {
                self.suspect_states(cx);
                "so the nodes compare their states"
            } else {
                "and cannot compare their states: unless a new build has reworded a reply, it has changed a command, or \
                 the state machine is not deterministic"
            };
            cx.out.warn_once(format!("this node has other replies than node {peer}, {consequence}"));
        }
    }
}
