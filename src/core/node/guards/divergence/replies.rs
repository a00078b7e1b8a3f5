//! Compares the replies that nodes have given to the same entries.
//!
//! The leader chooses the ranges of entries, and the others answer. A node that has restarted or joined has replayed
//! older entries too. So each node announces a range of its own for the entries that no answer has covered.

use alloc::format;
use alloc::vec::Vec;

use super::{Claims, Kind};
use crate::codec::peer::PeerMessage;
use crate::node::{Actions, Node};
use crate::raft::{LogIndex, NodeId, Role};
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

impl<S: StateMachine> Node<S> {
    /// Announces the replies that are still to be compared. Runs once a second.
    pub(super) fn housekeep_replies(&mut self, out: &mut Actions<S>) {
        let applied = self.replica().map_or(0, |it| it.context().index);
        let before = core::mem::replace(&mut self.divergence.replies.applied_before, applied);
        self.announce_replies(Some(if self.role == Role::Leader { applied } else { before }), out);
    }

    /// Answers the claims for the ranges that this node has applied by now. Also announces the next range if that
    /// begins before the index `due`, or if this node leads and the range is long enough.
    pub(super) fn announce_replies(&mut self, due: Option<LogIndex>, out: &mut Actions<S>) {
        let (own, Ranges { claims, announced, .. }) = (self.config.raft.id, &self.divergence.replies);
        let Some((replica, hashes)) = self.replica().and_then(|it| Some((it, it.reply_hashes()?))) else {
            return;
        };
        let last = replica.context().index;
        let oldest =
            hashes.first().max(last.saturating_sub(LOOK_BACK)).max(self.divergence.aligned.min(last));
        let after = oldest.max(*announced);
        let is_next_due =
            Some(after) < due || (self.role == Role::Leader && last.saturating_sub(after) >= RANGE_LEN);
        let hash = |range @ (last, after): Range| Some((range, hashes.between(after, last)?));
        let awaited = claims.0.keys().filter(|range| claims.awaits(**range, own)).copied().filter_map(hash);
        let next = is_next_due.then_some((last, after)).and_then(hash).filter(|(_, hash)| *hash != 0);
        for ((last, after), hash) in awaited.chain(next).collect::<Vec<_>>() {
            let ranges = &mut self.divergence.replies;
            if after <= oldest.max(ranges.announced) {
                ranges.announced = ranges.announced.max(last);
            }
            ranges.claims.record((last, after), own, hash.into());
            self.broadcast(&PeerMessage::Replies { after, last, hash }, out);
            self.compare_replies((last, after), out);
        }
    }

    /// Handles the `hash` that `peer` has announced for its replies to the entries after `after`, up to `last`.
    pub(in crate::node) fn replies_claimed(
        &mut self,
        peer: NodeId,
        (after, last): (LogIndex, LogIndex),
        hash: u64,
        out: &mut Actions<S>,
    ) {
        self.divergence.replies.claims.record((last, after), peer, hash.into());
        self.announce_replies(None, out);
        self.compare_replies((last, after), out);
    }

    fn compare_replies(&mut self, range: Range, out: &mut Actions<S>) {
        // A database without a digest shows its state in its replies, and keeps that state through a restart.
        let is_lasting = S::PROGRAM.is_some()
            && self.has_database()
            && self.replica().is_some_and(|it| it.digest() == it.blank_digest());
        let (kind, (last, after)) = (if is_lasting { Kind::State } else { Kind::Replies }, range);
        for (peer, agrees) in self.divergence.replies.claims.compare(range, self.config.raft.id) {
            if agrees || after < self.divergence.aligned {
                continue;
            }
            if !self.can_compare_states() {
                self.note_difference(kind, peer, last, out);
                continue;
            }
            // A new build may have reworded a reply, so only the states count.
            self.suspect_states(out);
            let text =
                format!("this node has other replies than node {peer}, so the nodes compare their states");
            self.notices.warn_once(text, out);
        }
    }
}
