//! Compares the replies that nodes have given to the same entries. The leader chooses the ranges of entries.

use alloc::vec::Vec;

use super::{Claims, Kind};
use crate::codec::peer::PeerMessage;
use crate::node::{Actions, Node};
use crate::raft::{LogIndex, NodeId, Role};
use crate::replica::StateMachine;

/// The leader announces a range once it has this many entries. A replica keeps the hashes of four times as many.
const RANGE_LEN: LogIndex = 2048;

/// The last index of a range of entries, and the index before its first.
type Range = (LogIndex, LogIndex);

#[derive(Debug, Default)]
pub(super) struct Ranges {
    claims: Claims<Range>,
    /// The end of the newest range that this node has announced or answered.
    announced: LogIndex,
}

impl<S: StateMachine> Node<S> {
    /// Answers the claims for the ranges that this node has applied by now. A leader also announces the next range if
    /// that is long enough, or if `is_due` is set.
    pub(super) fn announce_replies(&mut self, is_due: bool, out: &mut Actions<S>) {
        let (own, Ranges { claims, announced }) = (self.config.raft.id, &self.divergence.replies);
        let Some((replica, hashes)) = self.replica().and_then(|it| Some((it, it.reply_hashes()?))) else {
            return;
        };
        let (last, after) = (replica.context().index, hashes.first().max(*announced));
        let is_next_due = self.role == Role::Leader && last > after && (is_due || last - after >= RANGE_LEN);
        let hash = |range @ (last, after): Range| Some((range, hashes.between(after, last)?));
        let awaited = claims.0.keys().filter(|range| claims.awaits(**range, own)).copied().filter_map(hash);
        let next = is_next_due.then_some((last, after)).and_then(hash).filter(|(_, hash)| *hash != 0);
        for ((last, after), hash) in awaited.chain(next).collect::<Vec<_>>() {
            let ranges = &mut self.divergence.replies;
            ranges.announced = ranges.announced.max(last);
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
        self.announce_replies(false, out);
        self.compare_replies((last, after), out);
    }

    fn compare_replies(&mut self, range: Range, out: &mut Actions<S>) {
        for (peer, agrees) in self.divergence.replies.claims.compare(range, self.config.raft.id) {
            if !agrees {
                self.note_difference(Kind::Replies, peer, range.0, out);
            }
        }
    }
}
