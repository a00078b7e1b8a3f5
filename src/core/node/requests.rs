//! Requests from their arrival to their single answer.
//!
//! | file | job |
//! | --- | --- |
//! | this one | admits requests, and ends those that the replica has answered |
//! | `writes` | sends the writes of this node's clients until each has run exactly once |
//! | `blocked` | lets some of those wait at the leader, until they are ready or withdrawn |
//! | `reads` | sends their other requests, and asks again after a failover |
//! | `queue` | where both wait |
//! | `forward` | the frames between a follower and the leader |
//! | `delegated` | what a leader does with the requests of its peers |
//! | `receipts` | bounds the long replies that wait for a follower |
//! | `refusals` | keeps a pipeline free of gaps |
//! | `uploads` | brings a command that is too long for a frame to the leader |
//! | `pauses` | moves deadlines while heavy work runs |
//! | `chunks` | continues the replies that are too long for one step |

mod blocked;
mod chunks;
mod delegated;
mod forward;
mod pauses;
mod queue;
mod reads;
mod receipts;
mod refusals;
mod tags;
mod uploads;
mod writes;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;

use self::blocked::Blocked;
use self::chunks::LongReplies;
use self::delegated::{Delegated, Senders};
pub(super) use self::forward::{BATCH_BYTES, batches};
use self::queue::Asked;
use self::reads::Reads;
use self::refusals::Refusals;
use self::tags::Tagged;
use self::writes::Writes;
use super::{Action, Actions, LinkId, Node, Phase, RequestId};
use crate::codec::forward::Answered;
use crate::raft::{self, NodeId, Role, Term};
use crate::replica::{self, ENTRY_OVERHEAD, MAX_NONCE, Outcome, Refused, Request, StateMachine, Tag};
use crate::time::Micros;

/// All requests in progress.
#[derive(Debug, Default)]
pub(super) struct Requests {
    next: Tag,
    writes: Writes,
    blocked: Blocked,
    pub(super) reads: Reads,
    /// The requests of peers in this node's replica.
    delegated: Tagged<Delegated>,
    /// Bytes of the writes among them.
    delegated_bytes: usize,
    senders: Senders,
    uploads: uploads::Uploads,
    /// Replies to the requests that peers forwarded. They leave in one frame for each peer.
    answers: BTreeMap<LinkId, Vec<Answered>>,
    receipts: receipts::Receipts,
    pub(super) long: LongReplies,
    /// The refusals that this node's clients were told.
    refusals: Refusals,
    /// No later than the first time at which a request that is not in the replica needs attention.
    expires: Option<Micros>,
}

/// Where requests go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Destination {
    /// To this node's replica, which leads.
    Here,
    /// To the leader at the other end.
    Link(LinkId),
    /// This other node leads, and forwarding is off.
    Elsewhere(NodeId),
}

/// The bytes of a write, including the overhead of its entry. 0 for other requests, and for one that blocks.
#[inline]
fn write_len(request: &Request) -> usize {
    if request.is_write() && !request.is_block() { request.payload().len() + ENTRY_OVERHEAD } else { 0 }
}

/// The request of an event, if that is a write that does not block.
pub(super) fn write_of<S: StateMachine>(event: &replica::Event<S>) -> Option<&Request> {
    match event {
        replica::Event::Request { request, .. } if request.is_write() && !request.is_block() => Some(request),
        _ => None,
    }
}

/// Bytes of the writes among these events. The replica finds the space for a long one by itself, part by part.
pub(super) fn write_bytes<S: StateMachine>(events: &[replica::Event<S>], limits: &raft::Config) -> usize {
    events
        .iter()
        .filter_map(write_of)
        .map(write_len)
        .map(|len| if len > limits.max_entry_bytes { ENTRY_OVERHEAD } else { len })
        .sum()
}

impl Requests {
    /// Without those that are blocked at the leader.
    pub(super) fn in_progress(&self) -> usize {
        let delegated = self.delegated.len() - self.blocked.of_peers.len();
        self.writes.len() + self.reads.len() + delegated + self.long.asked()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.in_progress() == 0 && self.blocked.is_empty()
    }

    pub(super) fn expires_at(&self) -> Option<Micros> {
        self.expires
    }

    /// Forgets a client connection that was closed.
    pub(super) fn forget(&mut self, connection: u64) {
        // Its writes that are still here must not run behind a refused one.
        if self.writes.len() == 0 {
            self.refusals.forget(connection);
        }
    }

    pub(super) fn tag(&mut self) -> Tag {
        self.next += 1;
        self.next
    }

    /// Makes sure that there is a wake-up at `at`.
    pub(super) fn wake_by(&mut self, at: Micros) {
        self.expires = Some(self.expires.map_or(at, |earlier| earlier.min(at)));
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
        let bytes = self.writes.open_bytes() + self.delegated_bytes;
        (bytes.saturating_add(held) > limits.max_uncommitted_bytes / 2 || self.in_progress() > max_pending)
            && events.iter().filter_map(write_of).nth(1).is_some()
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
        let since = self.now.mono;
        let deadline = deadline.unwrap_or_else(|| since.saturating_add(self.config.request_timeout));
        let asked = Asked { id, epoch, deadline, since, request };
        if matches!(asked.request, Request::Unblock) {
            return self.withdraw(id..=id, out);
        }
        if let Some(refused) = self.check_request(&asked.request) {
            return self.refuse(&asked, refused, out);
        }
        match asked.request {
            Request::ReadLocal(_) => self.ask_replica(asked),
            Request::NextPiece => self.ask_for_chunk(asked, out),
            Request::DropPieces => {
                self.drop_chunks(id..=id, out);
                self.answer(&asked, Outcome::Reply(Bytes::new()), out);
            }
            _ if !asked.request.is_write() => self.requests.reads.queue.push(asked),
            _ if self.requests.refusals.covers(&asked) => {
                self.refuse(&asked, Refused::AfterRefusal, out);
            }
            Request::Block { .. } => {
                self.requests.blocked.add(id);
                self.requests.writes.enter(writes::State::Queued, asked);
            }
            _ => self.requests.writes.enter(writes::State::Queued, asked),
        }
    }

    fn check_request(&self, request: &Request) -> Option<Refused> {
        let long = self.is_long(request);
        match request {
            _ if self.phase == Phase::Stopping => Some(Refused::Stopping),
            Request::ReadLocal(_) => self.member.is_none().then_some(Refused::NoLeader),
            Request::OpenSession { nonce } if nonce.len() > MAX_NONCE => Some(Refused::TooLarge),
            Request::Amend(_) if !self.version().has_catalog() => Some(Refused::NotRaised),
            Request::Block { .. } if !self.version().has_origins() => Some(Refused::NotRaised),
            Request::Part { .. } => Some(Refused::TooLarge),
            _ if long => self.check_long(request),
            _ => None,
        }
    }

    /// Whether it fits into no entry and no frame.
    #[inline]
    fn is_long(&self, request: &Request) -> bool {
        replica::parts::is_long(request.payload().len(), &self.config.raft)
    }

    #[cold]
    fn check_long(&self, request: &Request) -> Option<Refused> {
        let has_parts = request.command().is_some() || matches!(request, Request::Read(_));
        if !has_parts || request.payload().len() > replica::MAX_REQUEST || !self.defers_heavy_work() {
            return Some(Refused::TooLarge);
        }
        let knows_version = |it: &replica::Replica<S>| {
            self.leader.is_some()
                && it.applied().term == self.term
                && it.applied().index >= it.status().commit
        };
        match self.replica() {
            Some(replica) if replica.takes_long_requests() => None,
            Some(replica) if knows_version(replica) => Some(Refused::TooLarge),
            // It may be about to apply the raise.
            _ => Some(Refused::Busy),
        }
    }

    /// `None` while no leader can be reached, or this one transfers its leadership.
    fn destination(&self) -> Option<Destination> {
        let replica = self.replica()?;
        if self.role == Role::Leader {
            return replica.raft().transferring().is_none().then_some(Destination::Here);
        }
        let leader = self.leader.filter(|leader| *leader != self.config.raft.id)?;
        if !self.config.forward {
            return Some(Destination::Elsewhere(leader));
        }
        self.links.link_of(leader).map(Destination::Link)
    }

    /// Passes the queued requests to the leader in order, if it can be reached.
    #[inline]
    pub(super) fn dispatch(&mut self, out: &mut Actions<S>) {
        if self.requests.writes.has_work() || !self.requests.reads.queue.is_empty() {
            self.dispatch_queued(out);
        }
    }

    fn dispatch_queued(&mut self, out: &mut Actions<S>) {
        match self.destination() {
            _ if self.awaits_catalog() => self.refuse_queued(Refused::NoLeader, out),
            Some(destination) => {
                self.dispatch_writes(destination, out);
                self.dispatch_reads(destination, out);
            }
            None if self.is_outsider() || self.is_stranded() => self.refuse_queued(Refused::NoLeader, out),
            None => {}
        }
        self.bound_queues(out);
    }

    /// Refuses a write if an earlier one of its connection was refused since it entered the inbox.
    /// Returns whether it did.
    pub(super) fn refuse_after_refusal(&mut self, event: &replica::Event<S>, out: &mut Actions<S>) -> bool {
        let replica::Event::Request { tag, .. } = *event else { return false };
        let Requests { writes, refusals, delegated, senders, .. } = &self.requests;
        let refused = writes.follows_refusal(tag, refusals)
            || delegated.get(tag).is_some_and(|delegated| senders.refuse(delegated));
        if refused {
            self.finish(tag, Outcome::Refused(Refused::AfterRefusal), out);
        }
        refused
    }

    /// The replica has ended a request.
    #[inline]
    pub(super) fn finish(&mut self, tag: Tag, outcome: Outcome, out: &mut Actions<S>) {
        if let Some(write) = self.requests.writes.close(tag) {
            self.end_write(tag, write, outcome, out);
        } else if let Some(read) = self.requests.reads.local.remove(tag) {
            self.end_local_read(read, outcome, out);
        } else if let Some(delegated) = self.requests.delegated.remove(tag) {
            self.end_delegated(delegated, outcome);
        } else if !self.end_stop_transfer(tag) && !self.end_stray(tag, outcome, out) {
            self.marker_applied(tag, out);
        }
    }

    /// Emits the single reply to a client's request.
    #[inline]
    fn answer(&mut self, asked: &Asked, mut outcome: Outcome, out: &mut Actions<S>) {
        match outcome {
            Outcome::Refused(_) if asked.request.is_write() => {
                self.requests.refusals.note(asked.id.connection, asked.epoch, asked.id.number);
            }
            // A query has no effect that could be in doubt. After an empty reply, its client reads again.
            Outcome::Undetermined if matches!(asked.request, Request::Block { is_query: true, .. }) => {
                outcome = Outcome::Reply(Bytes::new());
            }
            Outcome::Undetermined => self.counters.undetermined += 1,
            _ => {}
        }
        if matches!(asked.request, Request::Block { .. }) {
            self.requests.blocked.remove(asked.id);
        }
        out.push(Action::Reply { request: asked.id, outcome });
    }

    #[cold]
    fn refuse(&mut self, asked: &Asked, refused: Refused, out: &mut Actions<S>) {
        self.answer(asked, Outcome::Refused(refused), out);
    }

    /// A connection is lost, and with it the requests and replies on it.
    #[cold]
    pub(super) fn forwards_lost(&mut self, link: LinkId, out: &mut Actions<S>) {
        self.requests.answers.remove(&link);
        self.requests.receipts.remove(&link);
        self.requests.uploads.received.remove(&link);
        if !planted!("closed-link-is-served") {
            self.unblock_peer(link, 0..=u64::MAX);
        }
        self.drop_chunks_of_link(link, out);
        self.subscriptions.forget_link(link);
        self.give_up_forwards(|other, _| other == link, out);
    }

    /// The leader or its term has changed. No request that was forwarded before can take effect after a later
    /// one: it is either in the new leader's log already, or never will be.
    #[cold]
    pub(super) fn leader_changed(&mut self, leader: NodeId, term: Term, out: &mut Actions<S>) {
        let link = self.links.link_of(leader);
        self.give_up_forwards(|other, then| Some(other) != link || then != term, out);
    }

    /// Stops waiting for the answers to what was sent on a link in a term.
    fn give_up_forwards(&mut self, which: impl Fn(LinkId, Term) -> bool, out: &mut Actions<S>) {
        self.give_up_writes(&which, out);
        self.give_up_reads(&which, out);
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
        self.expire_writes(out);
        self.expire_reads(out);
        self.expire_queued(out);
    }

    /// Ends all queued and forwarded requests. With `replica_too` it also ends those in the
    /// replica, which cannot answer them any more.
    pub(super) fn end_requests(&mut self, replica_too: bool, out: &mut Actions<S>) {
        self.refuse_queued(Refused::Stopping, out);
        self.end_writes(replica_too, out);
        self.end_reads(replica_too, out);
        self.refuse_chunks(out);
        if replica_too {
            self.end_all_delegated();
        }
    }
}
