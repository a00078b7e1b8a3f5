//! Streams replies that are too large to produce in one step.
//!
//! The node that answered the read keeps a *view*: a frozen, copy-on-write image of the data for the reply.
//! It reads one chunk from the view whenever the client's connection asks for more, so no node buffers more
//! of a reply than its client is about to take. A follower that forwarded the read to the leader also
//! forwards the requests for chunks.
//!
//! The store answers a listing above 48 KiB in this way. A chunk has 128 KiB, and a step produces at most
//! two. The reply to a transaction is an exception. Every node builds it, because a reply that is too long
//! makes the transaction fail, and all nodes must agree on that. The client's connection then converts it to
//! the client's protocol a little at a time.
//!
//! A view keeps data alive that later writes have replaced, so views have a memory budget. Beyond the budget,
//! the oldest views of plain reads are dropped, because their clients can repeat the read.
//!
//! A view that answers a write is never dropped. For example, if `LRANGE` and `LTRIM` share one log entry,
//! the view is the only copy of the elements that were removed. Instead the node reports that it [keeps old
//! data](Requests::keeps_old_data), and connections stop putting reads into log entries.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use alloc::{format, vec};
use core::cmp::Reverse;
use core::ops::RangeInclusive;

use bytes::Bytes;

use super::Requests;
use super::delegated::Delegated;
use super::queue::Asked;
use super::reads::Sent;
use crate::budget::LONG_REPLIES;
use crate::codec::forward::Forwarded;
use crate::node::context::Context;
use crate::node::outbox::Outbox;
use crate::node::{Action, Garbage, LinkId, RequestId};
use crate::replica::{Outcome, Refused, Request, StateMachine, Tag, View};

/// The approximate size of one chunk of a streamed reply, in bytes.
const CHUNK: usize = 128 << 10;

/// The maximum number of reply chunks that one step produces, for all clients together.
const CHUNKS_PER_STEP: usize = 2;

/// The state of all replies that are being streamed in chunks.
#[derive(Debug, Default)]
pub(in crate::node) struct LongReplies {
    views: BTreeMap<Reader, Kept>,
    /// Whether, at the last budget check, the views that answer writes exceeded the memory budget on their own.
    /// Such views cannot be dropped.
    keeps_old_data: bool,
    /// The value of `Requests::turnover` (roughly, the bytes written so far) at which the memory of the views is
    /// next checked against the budget.
    checked_at: u64,
    /// The readers that are waiting for their next chunk, in the order in which they asked.
    asked: VecDeque<Reader>,
    /// The forwarded reads whose replies a peer is streaming. Maps the client's request id to the link and to
    /// the id by which the peer knows the read.
    at_peers: BTreeMap<RequestId, (LinkId, u64)>,
}

/// The unread remainder of a streamed reply, held as a frozen view of the data.
#[derive(Debug)]
struct Kept {
    view: Box<dyn View>,
    /// The node's [turnover](Requests::turnover) (roughly, the bytes written so far) when the view was created. The
    /// difference to the current value is the view's age.
    taken_at: u64,
    /// Whether the view is the reply to a write. The client cannot repeat a write to get the reply again, so
    /// such a view is never dropped to save memory.
    is_of_write: bool,
}

/// Identifies the request that a streamed reply answers: a request of a local client, or a request that a peer
/// has forwarded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reader {
    Client(RequestId),
    Peer(LinkId, u64),
}

impl LongReplies {
    /// Returns the number of requests that are waiting for this node to produce a chunk.
    #[inline]
    pub(in crate::node) fn asked(&self) -> usize {
        self.asked.len()
    }

    #[inline]
    pub(in crate::node) fn is_in_use(&self) -> bool {
        !self.views.is_empty() || !self.asked.is_empty()
    }

    #[inline]
    pub(in crate::node) fn is_any_at_peers(&self) -> bool {
        !self.at_peers.is_empty()
    }

    fn discard<S: StateMachine>(&mut self, readers: RangeInclusive<Reader>, out: &mut Outbox<S>) {
        while let Some((&reader, _)) = self.views.range(readers.clone()).next()
            && let Some(Kept { view, .. }) = self.views.remove(&reader)
        {
            discard(view, out);
            // If the views were over budget, check again at once, because the remaining views may fit.
            self.checked_at = if self.keeps_old_data { 0 } else { self.checked_at };
        }
    }
}

/// Hands a view to the driver to be dropped off the hot path, because it may be the last owner of a lot of
/// data.
fn discard<S: StateMachine>(view: Box<dyn View>, out: &mut Outbox<S>) {
    out.push(Action::Discard(Garbage::Leftovers(Box::new(view))));
}

impl Requests {
    /// Starts to stream a reply that the replica has returned as a view. Stores the view, and answers the
    /// request with an empty first chunk, which tells the requester to ask for more.
    #[cold]
    pub(in crate::node) fn begin_chunks<S: StateMachine>(
        &mut self,
        tag: Tag,
        view: Box<dyn View>,
        cx: &mut Context<'_, S>,
    ) {
        let turnover = self.turnover(cx);
        let Requests { delegated, reads, writes, long, .. } = &mut *self;
        let peer = delegated.get(tag).filter(|it| cx.links.peer_of(it.link).is_some());
        if peer.is_some_and(Delegated::is_write) {
            // Do not stream the reply to a forwarded write. On `Undetermined`, the forwarding node produces the
            // reply when it applies the entry itself, and no failover can interrupt that.
            discard(view, cx.out);
            self.finish(tag, Outcome::Undetermined, cx);
            return;
        }
        let writer = writes.get_mut(tag).map(|write| write.id);
        let client = reads.local.get(tag).map(|read| read.id).or(writer);
        let is_of_write = writer.is_some() && !planted!("view-of-a-write-is-given-up");
        let unused = match client.map(Reader::Client).or(peer.map(|it| Reader::Peer(it.link, it.id))) {
            Some(reader) => {
                long.views.insert(reader, Kept { view, taken_at: turnover, is_of_write }).map(|it| it.view)
            }
            None => Some(view),
        };
        if let Some(view) = unused {
            discard(view, cx.out);
        }
        self.finish(tag, Outcome::Piece(Bytes::new()), cx);
    }

    /// Returns an estimate of how many bytes of the state have been written or copied so far. The estimate
    /// measures the age of views, since a view only costs memory when the state changes.
    ///
    /// One nanosecond of work on commands copies at most two bytes. Installing a snapshot replaces the whole
    /// state, and so counts as a huge amount.
    fn turnover<S: StateMachine>(&self, cx: &mut Context<'_, S>) -> u64 {
        let Some(replica) = cx.replica() else { return 0 };
        let [applying, _] = replica.work();
        applying
            .total
            .saturating_mul(2)
            .saturating_add(cx.out.counters.log_bytes + (replica.switches() << 40))
    }

    /// Returns whether the streamed replies to writes keep more replaced data alive than their memory budget
    /// allows.
    #[inline]
    pub(in crate::node) fn keeps_old_data(&self) -> bool {
        self.long.keeps_old_data && !self.long.views.is_empty()
    }

    /// Drops the oldest views of plain reads if all views together keep too much memory alive.
    ///
    /// Only old views count, because a young view still shares nearly all its data with the live state. The
    /// budget is `LONG_REPLIES` or the size of the state, whichever is larger. The views of writes are counted
    /// first and are never dropped. The views of reads then fill the rest of the budget, youngest first, and at
    /// least one old view is kept. But a node that pauses for the defragmenter keeps no view of a read.
    pub(in crate::node) fn bound_views<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let turnover = self.turnover(cx);
        let is_paused = cx.node.memory_budget.is_paused;
        if turnover < self.long.checked_at && !is_paused {
            return;
        }
        let size = cx.replica().and_then(|it| it.usage().bytes).unwrap_or(0);
        let (long, least) = (&mut self.long, cx.node.memory_budget.hard(LONG_REPLIES as usize) as u64);
        long.checked_at = turnover.saturating_add(least / 16);
        let is_old = |it: &Kept| {
            turnover.saturating_sub(it.taken_at) > least.max(size / 4) || (is_paused && !it.is_of_write)
        };
        let (of_writes, of_reads): (Vec<_>, Vec<_>) =
            long.views.iter().filter(|(_, it)| is_old(it)).partition(|(_, it)| it.is_of_write);
        let mut kept: u64 = of_writes.iter().map(|(_, it)| it.view.retained_bytes()).sum();
        let mut youngest_first: Vec<_> = of_reads
            .iter()
            .map(|(reader, it)| (Reverse(it.taken_at), **reader, it.view.retained_bytes()))
            .collect();
        youngest_first.sort_unstable();
        let (most, count) = (least.max(size), long.views.len());
        long.keeps_old_data = kept > most;
        for (_, reader, bytes) in youngest_first {
            if !is_paused && (kept == 0 || bytes.saturating_add(kept) <= most) {
                kept += bytes;
            } else {
                // The client's connection finds the view gone when it asks for the next chunk, and closes.
                long.discard(reader..=reader, cx.out);
            }
        }
        if let dropped @ 1.. = count - long.views.len() {
            cx.out.warn(format!(
                "gave up {dropped} long replies: their clients read too slowly for the data to be kept"
            ));
        }
    }

    /// Handles a local client's request for the next chunk of a reply. The request is queued here, or forwarded
    /// to the peer that holds the view.
    #[cold]
    pub(super) fn ask_for_chunk<S: StateMachine>(&mut self, asked: Asked, cx: &mut Context<'_, S>) {
        let Some(&(link, theirs)) = self.long.at_peers.get(&asked.id) else {
            return self.long.asked.push_back(Reader::Client(asked.id));
        };
        let request = self.forward(theirs, &asked, cx.node);
        self.reads.sent.insert(theirs, Sent { asked, link, term: cx.node.term });
        self.send_forwards(link, false, vec![request], cx);
    }

    /// Handles a peer's request to get the next chunk of a streamed reply, or to drop the rest of the reply.
    #[cold]
    pub(super) fn continue_for_peer<S: StateMachine>(
        &mut self,
        link: LinkId,
        id: u64,
        request: &Request,
        out: &mut Outbox<S>,
    ) {
        let reader = Reader::Peer(link, id);
        match request {
            Request::NextPiece => self.long.asked.push_back(reader),
            _ => self.long.discard(reader..=reader, out),
        }
    }

    /// Produces up to `CHUNKS_PER_STEP` chunks for waiting readers, and asks for an immediate wake-up if more
    /// readers wait. A reader whose view was dropped gets `Undetermined`.
    #[cold]
    pub(in crate::node) fn read_chunks<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        for _ in 0..CHUNKS_PER_STEP {
            let long = &mut self.long;
            let Some(reader) = long.asked.pop_front() else { return };
            let mut chunk = Vec::new();
            let outcome = match long.views.get_mut(&reader).map(|it| it.view.read(CHUNK, &mut chunk)) {
                Some(true) => Outcome::Piece(chunk.into()),
                Some(false) => {
                    long.discard(reader..=reader, cx.out);
                    Outcome::Reply(chunk.into())
                }
                None => Outcome::Undetermined,
            };
            self.give_chunk(reader, outcome, cx.out);
        }
        if self.long.asked() > 0 {
            self.wake_by(cx.node.now.mono);
        }
    }

    fn give_chunk<S: StateMachine>(&mut self, reader: Reader, outcome: Outcome, out: &mut Outbox<S>) {
        match reader {
            Reader::Client(request) => out.push(Action::Reply { request, outcome }),
            Reader::Peer(link, id) => self.answer_peer(link, id, outcome),
        }
    }

    /// Refuses all waiting requests for reply chunks, because this node is stopping.
    pub(super) fn refuse_chunks<S: StateMachine>(&mut self, out: &mut Outbox<S>) {
        while let Some(reader) = self.long.asked.pop_front() {
            self.give_chunk(reader, Outcome::Refused(Refused::Stopping), out);
        }
    }

    /// Tracks which peer is streaming a reply, from the peer's answer to the forwarded request with the id
    /// `theirs`.
    ///
    /// A chunk means that the peer holds a view, so requests for further chunks must go to `link`. A final
    /// reply ends the stream. If no client is waiting for the chunk, or this node does not stream replies, the
    /// peer is told to drop its view and `outcome` becomes `Undetermined`.
    #[cold]
    pub(super) fn follow_chunks<S: StateMachine>(
        &mut self,
        link: LinkId,
        theirs: u64,
        outcome: &mut Outcome,
        cx: &mut Context<'_, S>,
    ) {
        let waiting = self.reads.sent.get(&theirs).filter(|sent| sent.link == link).map(|sent| sent.asked.id);
        let long = &mut self.long;
        match (&outcome, waiting) {
            (Outcome::Piece(_), Some(id)) if cx.node.options.replies_in_chunks => {
                _ = long.at_peers.insert(id, (link, theirs))
            }
            (Outcome::Piece(_), _) => {
                *outcome = Outcome::Undetermined;
                self.drop_at_peer(link, theirs, cx);
            }
            (Outcome::Reply(_), Some(id)) => _ = long.at_peers.remove(&id),
            _ => {}
        }
    }

    /// Drops the streamed replies to the client requests in `ids`, whether their views are held here or at a
    /// peer.
    pub(in crate::node) fn drop_chunks<S: StateMachine>(
        &mut self,
        ids: RangeInclusive<RequestId>,
        cx: &mut Context<'_, S>,
    ) {
        self.long.discard(Reader::Client(*ids.start())..=Reader::Client(*ids.end()), cx.out);
        while let Some((&id, &(link, theirs))) = self.long.at_peers.range(ids.clone()).next() {
            self.long.at_peers.remove(&id);
            self.drop_at_peer(link, theirs, cx);
        }
    }

    fn drop_at_peer<S: StateMachine>(&mut self, link: LinkId, id: u64, cx: &mut Context<'_, S>) {
        let request = Forwarded { id, connection: 0, epoch: 0, budget: 0, request: Request::DropPieces };
        self.send_forwards(link, false, vec![request], cx);
    }

    /// Drops the replies that were being streamed over the lost connection `link`, in either direction.
    pub(super) fn drop_chunks_of_link<S: StateMachine>(&mut self, link: LinkId, out: &mut Outbox<S>) {
        self.long.discard(Reader::Peer(link, 0)..=Reader::Peer(link, u64::MAX), out);
        self.long.at_peers.retain(|_, (other, _)| *other != link);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::Node;
    use crate::node::tests::lone::Lone;
    use crate::replica::testing::Tape;

    #[test]
    fn end_of_a_view_brings_the_next_check_forward_only_if_the_views_were_over_budget() {
        for (keeps_old_data, checked_at) in [(true, 0), (false, 99)] {
            let mut long = LongReplies { keeps_old_data, checked_at: 99, ..LongReplies::default() };
            let reader = Reader::Peer(1, 1);
            long.views.insert(reader, Kept { view: Box::new(Vec::new()), taken_at: 0, is_of_write: true });
            long.discard::<Tape>(reader..=reader, &mut Outbox::new());
            assert_eq!((long.checked_at, long.is_in_use()), (checked_at, false));
        }
    }

    /// A view without data that claims to keep this many bytes alive.
    struct Retaining(u64);

    impl View for Retaining {
        fn read(&mut self, _: usize, _: &mut Vec<u8>) -> bool {
            true
        }

        fn retained_bytes(&self) -> u64 {
            self.0
        }
    }

    const OLD: u64 = LONG_REPLIES + 1;
    const HALF: u64 = LONG_REPLIES / 2;

    /// The age of a view, the bytes that it keeps alive, and whether it answers a write.
    type Row = (u64, u64, bool);

    fn set_views(node: &mut Node<Tape>, views: &[Row]) {
        node.requests.long.views.clear();
        for (id, &(age, bytes, is_of_write)) in (0..).zip(views) {
            let kept = Kept {
                view: Box::new(Retaining(bytes)),
                taken_at: node.requests.turnover(&mut lend!(node)) - age,
                is_of_write,
            };
            node.requests.long.views.insert(Reader::Peer(1, id), kept);
        }
    }

    #[test]
    fn oldest_views_of_reads_are_dropped_beyond_the_budget_and_views_of_writes_never() {
        let cases: [(&[Row], &[u64], bool); 6] = [
            (&[(OLD + 1, HALF, false), (OLD, HALF, false)], &[0, 1], false),
            (&[(OLD + 1, HALF + 1, false), (OLD, HALF, false)], &[1], false),
            (&[(OLD, u64::MAX, false)], &[0], false),
            (&[(OLD, LONG_REPLIES, true), (OLD - 1, u64::MAX, false)], &[0, 1], false),
            (&[(OLD + 1, LONG_REPLIES, true), (OLD, 1, false)], &[0], false),
            (&[(OLD, HALF, true), (OLD, HALF + 1, true)], &[0, 1], true),
        ];
        let mut only = Lone::only();
        for (views, kept, keeps_old_data) in cases {
            only.node.out.counters.log_bytes += 2 * OLD;
            set_views(&mut only.node, views);
            let output = only.call(|node| node.requests.bound_views(&mut lend!(node)));
            let expected = kept.iter().map(|id| Reader::Peer(1, *id));
            assert!(only.node.requests.long.views.keys().copied().eq(expected), "{views:?}");
            assert_eq!(only.node.requests.keeps_old_data(), keeps_old_data);
            let warnings = views.len() - kept.len();
            assert_eq!((output.notes.len(), output.count_notes("gave up 1 long")), (warnings, warnings));
        }
        only.call(|node| node.requests.drop_chunks_of_link(1, &mut node.out));
        assert!(!only.node.requests.keeps_old_data());
    }

    #[test]
    fn node_that_pauses_for_the_defragmenter_keeps_only_the_views_of_writes() {
        let mut only = Lone::only();
        only.call(|node| node.requests.bound_views(&mut lend!(node)));
        set_views(&mut only.node, &[(0, 1, false), (0, 1, true)]);
        only.node.situation.memory_budget.is_paused = true;
        only.call(|node| node.requests.bound_views(&mut lend!(node)));
        assert!(only.node.requests.long.views.keys().eq(&[Reader::Peer(1, 1)]));
        assert!(!only.node.is_congested());
        only.node.situation.memory_budget.pressure = crate::budget::Pressure::Critical;
        assert!(only.node.is_congested(), "long commands stay in their sockets");
    }

    #[test]
    fn views_are_checked_again_after_a_sixteenth_of_the_budget_is_written() {
        let mut only = Lone::only();
        only.node.out.counters.log_bytes += OLD;
        only.call(|node| node.requests.bound_views(&mut lend!(node)));
        set_views(&mut only.node, &[(OLD, u64::MAX, true)]);
        for (written, is_noticed) in [(LONG_REPLIES / 16 - 1, false), (1, true)] {
            only.node.out.counters.log_bytes += written;
            only.call(|node| node.requests.bound_views(&mut lend!(node)));
            assert_eq!(only.node.requests.keeps_old_data(), is_noticed);
        }
    }

    #[test]
    fn node_wakes_at_once_only_if_readers_are_left_after_a_step() {
        for readers in [CHUNKS_PER_STEP, CHUNKS_PER_STEP + 1] {
            let mut only = Lone::only();
            only.node.requests.long.asked.extend(vec![Reader::Peer(1, 1); readers]);
            only.call(|node| node.requests.read_chunks(&mut lend!(node)));
            assert_eq!(only.node.requests.expires_at() == Some(only.now()), readers > CHUNKS_PER_STEP);
        }
    }

    #[test]
    fn large_state_raises_the_budget_of_views_and_the_age_at_which_they_count() {
        const SIZE: u64 = 1 << 30;
        let mut only = Lone::only();
        only.ask(1, Request::Write("take 1024".into()));
        only.settle();
        for (age, bytes, keeps_old_data) in
            [(SIZE / 4, SIZE + 1, false), (SIZE / 4 + 1, SIZE, false), (SIZE / 4 + 1, SIZE + 1, true)]
        {
            only.node.out.counters.log_bytes += SIZE;
            set_views(&mut only.node, &[(age, bytes, true)]);
            only.steps(Vec::new());
            assert_eq!(only.node.requests.keeps_old_data(), keeps_old_data);
        }
    }
}
