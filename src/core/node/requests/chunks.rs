//! Replies that are too long for one step. The node that answered the read keeps a view of the reply,
//! and reads a piece of it whenever the client's connection asks for one. So no node holds more of a reply
//! than its client is about to take. A follower that has forwarded the read also forwards these requests.
//!
//! A view keeps the data that later writes replace, so views have a budget. Beyond it, the oldest views of plain
//! reads are given up: their clients can ask again. A view that answers a write, such as `LRANGE` and `LTRIM`
//! in one entry, is the only copy of what that write has removed. It is never given up. Instead the node reports
//! that it [keeps old data](Node::keeps_old_data), and connections stop putting reads into entries.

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
use crate::node::{Action, Actions, Garbage, LinkId, Node, RequestId};
use crate::replica::{Outcome, Refused, Request, StateMachine, Tag, View};

/// A piece has about this many bytes.
const CHUNK: usize = 128 << 10;

/// The most pieces that one step reads, for all clients together.
const CHUNKS_PER_STEP: usize = 2;

/// The long replies that have begun.
#[derive(Debug, Default)]
pub(in crate::node) struct LongReplies {
    views: BTreeMap<Reader, Kept>,
    /// Whether the views of writes alone exceeded the budget when they were last compared with it.
    keeps_old_data: bool,
    /// The turnover at which the views are next compared with their budget.
    checked_at: u64,
    /// The readers that wait for a piece, in the order in which they asked.
    asked: VecDeque<Reader>,
    /// Forwarded reads whose views are at the other end of a link, with their ids there.
    at_peers: BTreeMap<RequestId, (LinkId, u64)>,
}

/// The rest of a long reply.
#[derive(Debug)]
struct Kept {
    view: Box<dyn View>,
    /// The [turnover](Node::turnover) at which it was taken.
    taken_at: u64,
    /// Whether it answers an entry of the log, so that its client cannot ask for it again.
    is_of_write: bool,
}

/// The read that a view answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reader {
    Client(RequestId),
    Peer(LinkId, u64),
}

impl LongReplies {
    /// The number of requests that wait for a piece of this node.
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

    fn discard<S: StateMachine>(&mut self, readers: RangeInclusive<Reader>, out: &mut Actions<S>) {
        while let Some((&reader, _)) = self.views.range(readers.clone()).next()
            && let Some(Kept { view, .. }) = self.views.remove(&reader)
        {
            discard(view, out);
            // The views that are left may fit into the budget.
            self.checked_at = if self.keeps_old_data { 0 } else { self.checked_at };
        }
    }
}

/// A view may be the last owner of much data.
fn discard<S: StateMachine>(view: Box<dyn View>, out: &mut Actions<S>) {
    out.push(Action::Discard(Garbage::Leftovers(Box::new(view))));
}

impl<S: StateMachine> Node<S> {
    /// The replica has answered a request with a view.
    #[cold]
    pub(in crate::node) fn begin_chunks(&mut self, tag: Tag, view: Box<dyn View>, out: &mut Actions<S>) {
        let turnover = self.turnover();
        let Requests { delegated, reads, writes, long, .. } = &mut self.requests;
        let peer = delegated.get(tag).filter(|it| self.links.peer_of(it.link).is_some());
        if peer.is_some_and(Delegated::is_write) {
            // The sender then takes the reply from its own log, where no failover can cut it short.
            discard(view, out);
            return self.finish(tag, Outcome::Undetermined, out);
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
            discard(view, out);
        }
        self.finish(tag, Outcome::Piece(Bytes::new()), out);
    }

    /// About how many bytes of the state were written or copied so far. A nanosecond of work copies at most two.
    fn turnover(&self) -> u64 {
        let Some(replica) = self.replica() else { return 0 };
        let [applying, _] = replica.work();
        applying.total.saturating_mul(2).saturating_add(self.counters.log_bytes + (replica.switches() << 40))
    }

    /// Whether long replies to writes keep more old data than their budget allows.
    #[doc(hidden)]
    #[inline]
    pub fn keeps_old_data(&self) -> bool {
        self.requests.long.keeps_old_data && !self.requests.long.views.is_empty()
    }

    /// Gives up the oldest views of reads if all keep too much. A young one still shares nearly all with the state.
    pub(in crate::node) fn bound_views(&mut self, out: &mut Actions<S>) {
        let turnover = self.turnover();
        if turnover < self.requests.long.checked_at {
            return;
        }
        let size = self.replica().and_then(|it| it.usage().bytes).unwrap_or(0);
        let (long, least) = (&mut self.requests.long, self.memory_budget.hard(LONG_REPLIES as usize) as u64);
        long.checked_at = turnover.saturating_add(least / 16);
        let is_old = |it: &Kept| turnover.saturating_sub(it.taken_at) > least.max(size / 4);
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
            if kept == 0 || bytes.saturating_add(kept) <= most {
                kept += bytes;
            } else {
                // Its connection closes when it asks for the next piece.
                long.discard(reader..=reader, out);
            }
        }
        if let dropped @ 1.. = count - long.views.len() {
            out.warn(format!(
                "gave up {dropped} long replies: their clients read too slowly for the data to be kept"
            ));
        }
    }

    /// A client asks for the next piece.
    #[cold]
    pub(super) fn ask_for_chunk(&mut self, asked: Asked, out: &mut Actions<S>) {
        let Some(&(link, theirs)) = self.requests.long.at_peers.get(&asked.id) else {
            return self.requests.long.asked.push_back(Reader::Client(asked.id));
        };
        let request = self.forward(theirs, &asked);
        self.requests.reads.sent.insert(theirs, Sent { asked, link, term: self.term });
        self.send_forwards(link, false, vec![request], out);
    }

    /// A peer asks for the next piece, or gives the reply up.
    #[cold]
    pub(super) fn continue_for_peer(
        &mut self,
        link: LinkId,
        id: u64,
        request: &Request,
        out: &mut Actions<S>,
    ) {
        let reader = Reader::Peer(link, id);
        match request {
            Request::NextPiece => self.requests.long.asked.push_back(reader),
            _ => self.requests.long.discard(reader..=reader, out),
        }
    }

    /// Reads this step's share of pieces. The others follow with the next wake-up.
    #[cold]
    pub(in crate::node) fn read_chunks(&mut self, out: &mut Actions<S>) {
        for _ in 0..CHUNKS_PER_STEP {
            let long = &mut self.requests.long;
            let Some(reader) = long.asked.pop_front() else { return };
            let mut chunk = Vec::new();
            let outcome = match long.views.get_mut(&reader).map(|it| it.view.read(CHUNK, &mut chunk)) {
                Some(true) => Outcome::Piece(chunk.into()),
                Some(false) => {
                    long.discard(reader..=reader, out);
                    Outcome::Reply(chunk.into())
                }
                None => Outcome::Undetermined,
            };
            self.give_chunk(reader, outcome, out);
        }
        if self.requests.long.asked() > 0 {
            self.requests.wake_by(self.now.mono);
        }
    }

    fn give_chunk(&mut self, reader: Reader, outcome: Outcome, out: &mut Actions<S>) {
        match reader {
            Reader::Client(request) => out.push(Action::Reply { request, outcome }),
            Reader::Peer(link, id) => self.answer_peer(link, id, outcome),
        }
    }

    /// Refuses all requests for pieces, because this node stops.
    pub(super) fn refuse_chunks(&mut self, out: &mut Actions<S>) {
        while let Some(reader) = self.requests.long.asked.pop_front() {
            self.give_chunk(reader, Outcome::Refused(Refused::Stopping), out);
        }
    }

    /// Notes where a view is, from a peer's answer to the forwarded request `theirs`.
    #[cold]
    pub(super) fn follow_chunks(
        &mut self,
        link: LinkId,
        theirs: u64,
        outcome: &mut Outcome,
        out: &mut Actions<S>,
    ) {
        let waiting =
            self.requests.reads.sent.get(&theirs).filter(|sent| sent.link == link).map(|sent| sent.asked.id);
        let long = &mut self.requests.long;
        match (&outcome, waiting) {
            (Outcome::Piece(_), Some(id)) if self.startup.replies_in_chunks => {
                _ = long.at_peers.insert(id, (link, theirs))
            }
            (Outcome::Piece(_), _) => {
                *outcome = Outcome::Undetermined;
                self.drop_at_peer(link, theirs, out);
            }
            (Outcome::Reply(_), Some(id)) => _ = long.at_peers.remove(&id),
            _ => {}
        }
    }

    /// Gives up the long replies to these reads of a client.
    pub(in crate::node) fn drop_chunks(&mut self, ids: RangeInclusive<RequestId>, out: &mut Actions<S>) {
        self.requests.long.discard(Reader::Client(*ids.start())..=Reader::Client(*ids.end()), out);
        while let Some((&id, &(link, theirs))) = self.requests.long.at_peers.range(ids.clone()).next() {
            self.requests.long.at_peers.remove(&id);
            self.drop_at_peer(link, theirs, out);
        }
    }

    fn drop_at_peer(&mut self, link: LinkId, id: u64, out: &mut Actions<S>) {
        let request = Forwarded { id, connection: 0, epoch: 0, budget: 0, request: Request::DropPieces };
        self.send_forwards(link, false, vec![request], out);
    }

    /// Gives up the long replies that travel on a lost link, in either direction.
    pub(super) fn drop_chunks_of_link(&mut self, link: LinkId, out: &mut Actions<S>) {
        self.requests.long.discard(Reader::Peer(link, 0)..=Reader::Peer(link, u64::MAX), out);
        self.requests.long.at_peers.retain(|_, (other, _)| *other != link);
    }
}
