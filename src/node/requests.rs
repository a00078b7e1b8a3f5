//! Requests from their arrival to their single answer.
//!
//! A client's request is in one of three places: in the queue (`queue.rs`), in this node's replica,
//! or at the leader (`forward.rs`). This file admits requests, records where each one is, and ends
//! them. `pieces.rs` continues the replies that are too long for one step.

mod pieces;
mod queue;
mod reads;
mod refusals;
mod tags;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;

use self::pieces::LongReplies;
use self::queue::Queue;
use self::reads::LocalRead;
use self::refusals::Refusals;
use self::tags::Tagged;
use super::{Action, Actions, LinkId, Node, Phase, RequestId};
use crate::codec::forward::{Answered, payload};
use crate::raft::{self, Term};
use crate::replica::{self, ENTRY_OVERHEAD, MAX_NONCE, Outcome, Refused, Request, StateMachine, Tag};
use crate::time::Micros;

/// All requests in progress.
#[derive(Debug, Default)]
pub(super) struct Requests {
    next: Tag,
    /// Requests in this node's replica.
    local: Tagged<Origin>,
    /// The reads in `local` that wait for a read index from another node. If it does not come, the
    /// next leader is asked.
    local_reads: BTreeMap<Tag, LocalRead>,
    /// Until this time, reads are forwarded to the leader.
    forward_reads_until: Option<Micros>,
    queue: Queue,
    /// Forwarded requests, by the tag that the leader echoes.
    pub(super) sent: BTreeMap<Tag, Sent>,
    /// Replies to the requests that peers forwarded. They leave in one frame for each peer.
    pub(super) answers: BTreeMap<LinkId, Vec<Answered>>,
    pub(super) long: LongReplies,
    refusals: Refusals,
    peer_refusals: BTreeMap<LinkId, Refusals>,
    /// For each connection, the number of its writes that were in the replica when this node lost
    /// its leadership. Later requests must not overtake them at another leader.
    unsettled: BTreeMap<u64, usize>,
    /// Bytes of the writes in this node's replica.
    write_bytes: usize,
    /// A write up to this tag was answered as undetermined. The core may still count its bytes.
    undetermined_up_to: Option<Tag>,
    /// No later than the first deadline of a request that is queued, forwarded or waits for space.
    expires: Option<Micros>,
}

/// Where a request came from, and so where its reply goes.
#[derive(Debug, Clone, Copy)]
struct Origin {
    from: From,
    epoch: u32,
    /// The bytes of a write, including the overhead of its entry. 0 for a read.
    write: usize,
}

#[derive(Debug, Clone, Copy)]
enum From {
    Client(RequestId),
    Peer { link: LinkId, connection: u64, id: u64 },
}

impl From {
    /// A number for the client's connection. Connections at different nodes may happen to share
    /// one.
    const fn client(&self) -> u64 {
        match *self {
            Self::Client(id) => id.connection,
            Self::Peer { link, connection, .. } => link.rotate_right(16) ^ connection,
        }
    }
}

/// A request that was forwarded to the leader.
#[derive(Debug)]
pub(super) struct Sent {
    pub(super) id: RequestId,
    pub(super) epoch: u32,
    pub(super) deadline: Micros,
    pub(super) link: LinkId,
    pub(super) term: Term,
    /// The request itself if it is a read, which may be retried.
    pub(super) read: Option<Request>,
}

pub(super) fn is_write(request: &Request) -> bool {
    match request {
        Request::Write(_)
        | Request::Once { .. }
        | Request::OpenSession { .. }
        | Request::CloseSession { .. }
        | Request::Owned(_)
        | Request::Amend(_) => true,
        Request::Read(_)
        | Request::Barrier
        | Request::ReadIndex
        | Request::NextPiece
        | Request::DropPieces
        | Request::ReadLocal(_)
        | Request::Reconfigure(_)
        | Request::Transfer(_)
        | Request::Raise(_) => false,
    }
}

fn write_len(request: &Request) -> usize {
    if is_write(request) { payload(request).len() + ENTRY_OVERHEAD } else { 0 }
}

impl Requests {
    pub(super) fn in_progress(&self) -> usize {
        self.local.len() + self.queue.len() + self.sent.len() + self.long.asked()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.in_progress() == 0
    }

    pub(super) fn expires_at(&self) -> Option<Micros> {
        self.expires
    }

    /// Forgets a client connection that was closed.
    pub(super) fn forget(&mut self, connection: u64) {
        self.refusals.forget(connection);
        self.unsettled.remove(&connection);
    }

    pub(super) fn tag(&mut self) -> Tag {
        self.next += 1;
        self.next
    }

    /// Makes sure that there is a wake-up at `at`.
    pub(super) fn wake_by(&mut self, at: Micros) {
        self.expires = Some(self.expires.map_or(at, |earlier| earlier.min(at)));
    }

    /// This node has lost its leadership. A write that is still in the replica may yet be answered
    /// as not done, even after a later one was done elsewhere. So its connection waits.
    pub(super) fn leadership_lost(&mut self) {
        // Count from zero: some writes may be left from an earlier leadership.
        self.unsettled.clear();
        for origin in self.local.values().filter(|origin| origin.write > 0) {
            if let From::Client(id) = origin.from {
                *self.unsettled.entry(id.connection).or_default() += 1;
            }
        }
        self.undetermined_up_to = None;
    }

    fn settle(&mut self, connection: u64) {
        if let Some(left) = self.unsettled.get_mut(&connection) {
            *left = left.saturating_sub(1);
            if *left == 0 {
                self.unsettled.remove(&connection);
            }
        }
    }

    /// Bytes of the writes among these events.
    pub(super) fn write_bytes<S: StateMachine>(&self, events: &[replica::Event<S>]) -> usize {
        let bytes = |event: &replica::Event<S>| match event {
            replica::Event::Request { request, .. } => write_len(request),
            _ => 0,
        };
        events.iter().map(bytes).sum()
    }

    /// Whether the core might accept a later write of a batch after it refused an earlier one. Then
    /// the batch is stepped one event at a time.
    ///
    /// That can happen near the core's limit of uncommitted or unwritten bytes (`held` is the
    /// larger of the two), and near the replica's limit of pending requests.
    pub(super) fn needs_single_steps<S: StateMachine>(
        &self,
        events: &[replica::Event<S>],
        limits: &raft::Config,
        max_pending: usize,
        held: usize,
    ) -> bool {
        let writes = events
            .iter()
            .filter(|event| matches!(event, replica::Event::Request { request, .. } if is_write(request)));
        if writes.count() < 2 {
            return false;
        }
        self.undetermined_up_to.is_some()
            || self.write_bytes.saturating_add(held) > limits.max_uncommitted_bytes / 2
            || self.local.len() > max_pending
    }

    fn refuses(&self, origin: &Origin) -> bool {
        let refusals = match origin.from {
            From::Client(_) => Some(&self.refusals),
            From::Peer { link, .. } => self.peer_refusals.get(&link),
        };
        let connection = origin.connection();
        origin.write > 0 && refusals.is_some_and(|refusals| refusals.contain(connection, origin.epoch))
    }

    fn note_refusal(&mut self, from: From, epoch: u32) {
        match from {
            From::Client(id) => self.refusals.note(id.connection, epoch),
            From::Peer { link, connection, .. } => {
                self.peer_refusals.entry(link).or_default().note(connection, epoch);
            }
        }
    }

    pub(super) fn forget_link(&mut self, link: LinkId) {
        self.peer_refusals.remove(&link);
        self.answers.remove(&link);
    }
}

impl Origin {
    fn connection(&self) -> u64 {
        match self.from {
            From::Client(id) => id.connection,
            From::Peer { connection, .. } => connection,
        }
    }
}

impl<S: StateMachine> Node<S> {
    /// Refuses a client's request, or queues it. At the end of the batch it goes to the leader.
    pub(super) fn client_request(
        &mut self,
        id: RequestId,
        epoch: u32,
        deadline: Option<Micros>,
        request: Request,
        out: &mut Actions<S>,
    ) {
        let now = self.now.mono;
        let deadline = deadline.unwrap_or_else(|| now.saturating_add(self.config.request_timeout));
        let write = is_write(&request);
        let after = write && self.requests.refusals.contain(id.connection, epoch);
        let refused = self.check_request(&request).or(after.then_some(Refused::AfterRefusal));
        if let Some(refused) = refused {
            return self.answer(id, epoch, write, Outcome::Refused(refused), out);
        }
        match request {
            Request::ReadLocal(_) => {
                let origin = Origin { from: From::Client(id), epoch, write: 0 };
                self.step_request(origin, deadline, request);
            }
            Request::NextPiece => self.ask_for_piece(id, epoch, deadline, out),
            Request::DropPieces => {
                self.drop_pieces(id..=id, out);
                self.answer(id, epoch, false, Outcome::Reply(Bytes::new()), out);
            }
            request => self.enqueue(id, epoch, deadline, request),
        }
    }

    fn check_request(&self, request: &Request) -> Option<Refused> {
        let long = payload(request).len() + ENTRY_OVERHEAD > self.config.raft.max_entry_bytes;
        match request {
            _ if self.phase == Phase::Stopping => Some(Refused::Stopping),
            Request::ReadLocal(_) => self.member.is_none().then_some(Refused::NoLeader),
            Request::OpenSession { nonce } if nonce.len() > MAX_NONCE => Some(Refused::TooLarge),
            Request::Amend(_) if !self.version().has_catalog() => Some(Refused::NotRaised),
            _ => long.then_some(Refused::TooLarge),
        }
    }

    /// Handles a request that a peer has forwarded to this leader.
    pub(super) fn peer_request(
        &mut self,
        (link, connection, id): (LinkId, u64, u64),
        epoch: u32,
        deadline: Micros,
        request: Request,
    ) {
        let origin = Origin { from: From::Peer { link, connection, id }, epoch, write: write_len(&request) };
        match self.check_request(&request) {
            // The sender has applied the raise, and this leader will soon.
            Some(Refused::NotRaised) => self.peer_refused(origin, Refused::Busy),
            Some(refused) => self.peer_refused(origin, refused),
            None if self.requests.refuses(&origin) => self.peer_refused(origin, Refused::AfterRefusal),
            None => {
                self.step_request(origin, deadline, request);
            }
        }
    }

    fn peer_refused(&mut self, origin: Origin, refused: Refused) {
        let From::Peer { link, id, .. } = origin.from else { return };
        if origin.write > 0 {
            self.requests.note_refusal(origin.from, origin.epoch);
        }
        let answer = Answered { id, outcome: Outcome::Refused(refused) };
        self.requests.answers.entry(link).or_default().push(answer);
    }

    /// Puts a request into the replica's inbox, to be stepped with the rest of the batch.
    fn step_request(&mut self, origin: Origin, deadline: Micros, request: Request) -> Tag {
        let tag = self.requests.tag();
        self.requests.write_bytes += origin.write;
        self.requests.local.insert(tag, origin);
        let client = origin.from.client();
        self.inbox.push(replica::Event::Request { tag, client, deadline, request });
        tag
    }

    /// Refuses a write if an earlier one of its connection was refused since it entered the inbox.
    /// Returns whether it did.
    pub(super) fn refuse_after_refusal(&mut self, event: &replica::Event<S>, out: &mut Actions<S>) -> bool {
        let replica::Event::Request { tag, .. } = event else { return false };
        let Some(origin) = self.requests.local.get(*tag) else { return false };
        let refused = self.requests.refuses(origin);
        if refused {
            self.finish(*tag, Outcome::Refused(Refused::AfterRefusal), out);
        }
        refused
    }

    /// The replica has ended a request.
    pub(super) fn finish(&mut self, tag: Tag, outcome: Outcome, out: &mut Actions<S>) {
        if self.end_stop_transfer(tag) {
            return;
        }
        let Some(origin) = self.requests.local.remove(tag) else { return };
        let Origin { from, epoch, write } = origin;
        if let Some(LocalRead { deadline, request, .. }) = self.requests.local_reads.remove(&tag)
            && let From::Client(id) = from
            && self.may_retry_read(&outcome)
        {
            self.requests.retry_read(id, epoch, deadline, request);
            return self.retry_local_reads();
        }
        if write > 0 {
            self.requests.write_bytes -= write.min(self.requests.write_bytes);
            match outcome {
                Outcome::Undetermined => self.requests.undetermined_up_to = Some(self.requests.next),
                // A later entry is committed, and so is everything before it.
                Outcome::Reply(_) if self.requests.undetermined_up_to.is_some_and(|last| tag > last) => {
                    self.requests.undetermined_up_to = None;
                }
                _ => {}
            }
        }
        match from {
            From::Client(id) => {
                if write > 0 && !self.requests.unsettled.is_empty() {
                    self.requests.settle(id.connection);
                }
                self.answer(id, epoch, write > 0, outcome, out);
            }
            From::Peer { link, id, .. } => {
                if self.links.peer_of(link).is_none() {
                    return;
                }
                if write > 0 && matches!(outcome, Outcome::Refused(_)) {
                    self.requests.note_refusal(from, epoch);
                }
                self.requests.answers.entry(link).or_default().push(Answered { id, outcome });
            }
        }
    }

    /// Whether a read was not answered because the leader is gone.
    pub(super) fn may_retry_read(&self, outcome: &Outcome) -> bool {
        matches!(outcome, Outcome::Refused(Refused::NoLeader | Refused::NotLeader(_)))
            && self.phase == Phase::Running
    }

    /// Emits the single reply to a client's request.
    pub(super) fn answer(
        &mut self,
        id: RequestId,
        epoch: u32,
        write: bool,
        outcome: Outcome,
        out: &mut Actions<S>,
    ) {
        match outcome {
            Outcome::Refused(_) if write => self.requests.refusals.note(id.connection, epoch),
            Outcome::Undetermined => self.counters.undetermined += 1,
            _ => {}
        }
        out.push(Action::Reply { request: id, outcome });
    }

    /// Ends the requests that have waited for too long.
    pub(super) fn expire_requests(&mut self, out: &mut Actions<S>) {
        let now = self.now.mono;
        if self.requests.expires.is_none_or(|at| at > now) {
            return;
        }
        self.requests.expires = None;
        self.forward_slow_reads();
        self.bound_waiting_writes(out);
        self.expire_queued(out);
        self.expire_forwards(out);
    }

    /// Ends all queued and forwarded requests. With `replica_too` it also ends those in the
    /// replica, which cannot answer them any more.
    pub(super) fn end_requests(&mut self, replica_too: bool, out: &mut Actions<S>) {
        self.refuse_queued(Refused::Stopping, out);
        self.end_forwards(out);
        self.refuse_pieces(out);
        while let Some((tag, origin)) = self.requests.local.first().filter(|_| replica_too) {
            let read = origin.write == 0;
            let outcome = if read { Outcome::Refused(Refused::Stopping) } else { Outcome::Undetermined };
            self.finish(tag, outcome, out);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_that_outlives_two_leaderships_holds_its_connection_once() {
        // Counterexample: leadership was lost, won and lost again before the write was decided. The
        // write was counted twice and settled once, and the connection waited for ever.
        let mut requests = Requests::default();
        let tag = requests.tag();
        let from = From::Client(RequestId { connection: 9, number: 1 });
        requests.local.insert(tag, Origin { from, epoch: 0, write: 100 });
        requests.leadership_lost();
        requests.leadership_lost();
        assert!(requests.unsettled.contains_key(&9));
        requests.local.remove(tag);
        requests.settle(9);
        assert!(!requests.unsettled.contains_key(&9));
    }
}
