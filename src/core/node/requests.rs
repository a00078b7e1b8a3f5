//! Tracks each client request from its arrival to its single reply.
//!
//! A new request is checked and put into the write queue or the read queue. At the end of the batch,
//! `dispatch` passes the queued requests to this node's replica or forwards them to the leader. Each attempt
//! gets a new *tag*, a number that only increases, and its outcome comes back under that tag. `finish` finds
//! the owner of the tag, and `answer` emits the reply.
//!
//! # Forwarded writes
//!
//! Only the leader can append to the log, so a follower forwards its clients' writes to the leader and relays
//! the replies. Suppose that the leader crashes before it has replied to `INCR visits`. The follower does not
//! know whether the entry has reached another node. If the follower sends the write to the next leader, the
//! counter may grow by two. If it does not, the increment may be lost. It could return an error, but the
//! client would then face the same choice.
//!
//! The solution is that the follower reads the answer from the log. The entry of a forwarded write names its
//! *origin*: a number that identifies the follower's process, and the write's tag. The follower applies every
//! committed entry anyway, so one of two things happens:
//!
//! * The follower applies an entry with the write's origin. The write has run, and the follower's own state
//!   machine has just computed the reply.
//! * The follower applies an entry which proves that the write can never be committed. It is then safe to
//!   send the write again.
//!
//! # A failover, step by step
//!
//! Node 1 leads in term 4, and all three nodes have applied the log up to index 100. Clients A, B and C are
//! connected to node 2.
//!
//! 1. A sends `INCR a`, and B sends `INCR b`. Node 2 gives the writes the tags 71 and 72, and forwards them
//!    to node 1 with the condition "only in term 4".
//! 2. Node 1 appends them as entries 101 and 102. Entry 101 reaches node 3. Then node 1 crashes, and has
//!    replied to neither write.
//! 3. C sends `SET c 1`. Node 2 keeps this write in its queue, because it has no leader.
//! 4. Node 3 wins term 5, and appends the empty entry with which every leader begins, at index 102. Node 2
//!    knows the new leader, but sends no write yet: the outcome of tags 71 and 72 is unknown.
//! 5. Node 3 replicates and commits both entries. Node 2 applies entry 101, finds its own tag 71 in it, and
//!    gives A the reply from its own state machine.
//! 6. Node 2 applies entry 102, which has term 5. Terms never decrease along a log, so no entry of term 4 can
//!    be committed after it. Node 2 has not seen tag 72, so that write has not run and never will.
//! 7. Node 2 sends B's write again under tag 73, and then C's write under tag 74, both for term 5. They
//!    become entries 103 and 104.
//!
//! When node 1 returns, node 3 overwrites its entry 102. The logs after step 7:
//!
//! ```text
//! index    101               102               103               104
//! node 1   term 4, tag 71    term 4, tag 72                                       (crashed)
//! node 2   term 4, tag 71    term 5, empty     term 5, tag 73    term 5, tag 74
//! node 3   term 4, tag 71    term 5, empty     term 5, tag 73    term 5, tag 74   (leader)
//!          INCR a                              INCR b            SET c 1
//! ```
//!
//! The three clients have seen a slow reply, and no error.
//!
//! # A broken connection without a failover
//!
//! If only the link (the connection between two nodes) breaks, the term stays the same, so no entry of a
//! later term settles the question. The follower then sends a *marker* on the new link: a write that does
//! nothing, and whose entry names its origin like any other.
//!
//! For example, node 2 forwards tag 80 to node 3, and the link breaks. Node 2 connects again, and sends a
//! marker with tag 81, which becomes entry 120. If node 3 had received tag 80, that entry comes before 120,
//! and node 2 finds the reply. Otherwise node 2 applies entry 120 without having seen tag 80, and sends the
//! write again.
//!
//! # The rules
//!
//! A write is *queued* until it is sent, *open* while it may have run or may still run, and *undone* once it
//! is certain never to run under its tag. Its *route* is the term and the link on which it was sent. It is
//! *traced* if its entry names its origin.
//!
//! Parentheses name the other files that enforce or test a rule, and the planted bugs that remove it.
//!
//! **1. A leader refuses a write that was sent for another term.** A frame may arrive late, when the same
//! node leads again in a later term. The follower may have sent the write again by then, so the late copy
//! would run a second time, after newer writes of the client. (`delegated.rs`;
//! `forward-of-an-earlier-term-is-taken`)
//!
//! **2. A write that waits at a leader ends with the leader's term.** A leader may hold a write outside the
//! log, for example behind a script or until the next log file exists. If it appended the write in a later
//! term, it would bypass rule 1. (`replica/queue.rs`, `node/step.rs`; `waiting-write-outlives-its-term`)
//!
//! **3. A follower sends an open write again only after it has applied an entry of a later term.** By rules 1
//! and 2, the write's entry can only have the old term, so it would have been applied before. To hear of a
//! new leader is not enough: in step 4 above, entry 101 was still going to be committed. (`writes.rs`;
//! `write-is-sent-again-before-the-new-term`)
//!
//! **4. After a link has broken within a term, a follower sends an open write again only after it has applied
//! its marker.** The leader may have received the write just before the link broke. The marker's entry comes
//! after that write's entry. (`writes.rs`; `write-is-sent-again-without-a-marker`)
//!
//! **5. A leader drops a write if it has already received a higher tag from the same process.** An old link
//! can still deliver a frame after the new link has delivered the marker. That write would enter the log
//! behind the marker, where the follower no longer expects it. For the same reason, a leader never reorders
//! its queue while a marker waits in it. (`delegated.rs`, `replica/queue/turns.rs`;
//! `overtaken-write-is-taken`)
//!
//! **6. All open writes have the same route, and undone writes are sent again before queued ones.** New
//! writes wait until no write of the old route is open. Otherwise the second write of a pipeline could
//! overtake the first. (`writes.rs`; `later-writes-do-not-wait`)
//!
//! **7. A write whose entry may be inside a snapshot is never sent again.** A follower that installs a
//! snapshot skips the entries that the snapshot covers, so not having seen a tag proves nothing. Unless the
//! leader's reply arrives, the client gets `UNDETERMINED`. The snapshot may also contain the marker, so the
//! follower sends a new marker. (`writes.rs`; `covered-write-is-sent-again`, `covered-marker-is-awaited`)
//!
//! **8. After a refused write, the later writes of the same pipeline are refused too.** If `SET balance 0`
//! has failed, the following `SET paid yes` must not run. A refusal for a passing reason, such as a busy
//! leader or a leadership transfer, does not reach the client at first: the follower sends the writes again,
//! in order, until their deadline. (`refusals.rs`; `pipeline-goes-on-after-a-refusal`)
//!
//! The writes of a leader's own clients need no origin, because the leader knows the index and term of their
//! entries. If a deposed leader applies another entry at that index, or an entry of a later term before it,
//! the write has not run, and the node forwards it to the new leader (`replica/pending.rs`).
//!
//! # What remains undetermined
//!
//! A client gets `UNDETERMINED`, which means that the write has run once or not at all, in the cases of rules
//! 7 and 8, when the request timeout ends before the log has shown the outcome, and when its own node stops.
//! If its own node crashes, the client loses the connection and has the same uncertainty. Only a session
//! solves those cases, because only the client can repeat the write then.
//!
//! # The rejected alternative: a replicated table of requests
//!
//! The usual solution is a table in the replicated state that remembers each request's number and reply
//! (section 6.3 of [Ongaro's dissertation](https://github.com/ongardie/dissertation)). A follower could then
//! send a write again at once, and the state machine would drop the duplicate.
//!
//! Quorate has such a table for sessions, and they show its cost: every node stores the replies, snapshots
//! contain them, and they need acknowledgements, limits and expiry. A follower needs none of that. Unlike a
//! client, it receives the whole log, so the log already tells it what the table would.
//!
//! # Files
//!
//! | file | purpose |
//! | --- | --- |
//! | `requests.rs` | routes the replica's outcomes to their owners |
//! | `admission.rs` | checks and queues new requests |
//! | `writes.rs`, `writes/` | sends and retries the writes of this node's clients, so that none runs twice |
//! | `redis/blocked.rs` | blocking commands, which wait at the leader until they are ready or cancelled |
//! | `reads.rs` | sends reads and admin requests, and retries reads after a failover |
//! | `read_gate.rs` | holds a leader's reads behind a new cluster's upgrade, and behind a restarted peer's writes |
//! | `held.rs` | the writes that a leader holds back from its replica |
//! | `queue.rs` | the queues in which reads and writes wait to be sent |
//! | `forward.rs` | the frames that carry requests to the leader and replies back |
//! | `delegated.rs` | the leader's handling of requests that peers have forwarded |
//! | `runs.rs` | the outcomes of calls that travel together as one request |
//! | `receipts.rs` | flow control for large replies to a follower |
//! | `refusals.rs` | refuses the rest of a pipeline after a refused write |
//! | `uploads.rs` | uploads a command that is too large for one frame to the leader |
//! | `pauses.rs` | extends deadlines while a slow command blocks other commands |
//! | `chunks.rs` | streams replies that are too large for one step |

mod admission;
mod chunks;
mod delegated;
mod forward;
pub(super) mod held;
mod pauses;
mod queue;
mod read_gate;
mod reads;
mod receipts;
mod redis;
mod refusals;
mod runs;
#[cfg(test)]
mod tests;
mod uploads;
mod writes;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;

use self::chunks::LongReplies;
use self::delegated::{Delegated, Senders};
use self::queue::Asked;
use self::reads::Reads;
use self::redis::blocked::Blocked;
use self::refusals::Refusals;
use self::writes::Writes;
use super::context::{Context, Scene};
use super::outbox::Outbox;
use super::{Action, LinkId, RequestId};
use crate::codec::forward::Answered;
use crate::raft::{self, NodeId, Term};
use crate::replica::{self, ENTRY_OVERHEAD, Outcome, Refused, Request, StateMachine, Tag};
use crate::tags::Tagged;
use crate::time::Micros;

pub(super) use self::forward::{BATCH_BYTES, batches};

/// All requests that are in progress at this node, from its own clients and from peers.
#[derive(Debug, Default)]
pub(super) struct Requests {
    /// The outcomes that the clerk of an embedded node has not taken yet, by attempt.
    for_clerk: Vec<(u64, Outcome)>,
    writes: Writes,
    blocked: Blocked,
    reads: Reads,
    /// The requests that peers have forwarded to this node and that are in its replica, by tag.
    delegated: Tagged<Delegated>,
    /// The total size in bytes of the writes in `delegated`.
    delegated_bytes: usize,
    senders: Senders,
    gate: read_gate::ReadGate,
    uploads: uploads::Uploads,
    /// The replies to forwarded requests that have not been sent yet, by link. They are batched into frames at
    /// the end of the step.
    answers: BTreeMap<LinkId, Vec<Answered>>,
    receipts: receipts::Receipts,
    long: LongReplies,
    /// The refused writes of this node's own clients, which are remembered in order to refuse the rest of their
    /// pipelines.
    refusals: Refusals,
    /// The time at which to check the requests outside the replica for timeouts and retries. It may be earlier
    /// than necessary, but never later.
    expires: Option<Micros>,
}

/// The location of the leader, to which requests are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Destination {
    /// This node is the leader, so requests go to its own replica.
    Here,
    /// Another node is the leader, and requests are forwarded on this link.
    Link(LinkId),
    /// The given node is the leader, but forwarding is disabled, so requests are refused with its id.
    Elsewhere(NodeId),
}

/// Returns the size of a write in bytes, including the overhead of its log entry. Returns 0 for a blocking
/// command and for any request that is not a write.
#[inline]
fn write_len(request: &Request) -> usize {
    match request {
        _ if !request.is_write() || request.is_block() => 0,
        Request::Run(run) => run.log_bytes(),
        _ => request.payload().len() + ENTRY_OVERHEAD,
    }
}

/// Returns the request in `event` if it is a write other than a blocking command.
pub(super) fn write_of<S: StateMachine>(event: &replica::Event<S>) -> Option<&Request> {
    match event {
        replica::Event::Request { request, .. } if request.is_write() && !request.is_block() => Some(request),
        _ => None,
    }
}

/// Returns the log space in bytes that the writes among `events` need. A write that is larger than an entry
/// counts only with its overhead, because the replica checks the space for each of its fragments.
pub(super) fn write_bytes<S: StateMachine>(events: &[replica::Event<S>], limits: &raft::Config) -> usize {
    events
        .iter()
        .filter_map(write_of)
        .map(write_len)
        .map(|len| if len > limits.max_entry_bytes { ENTRY_OVERHEAD } else { len })
        .sum()
}

impl Requests {
    /// Returns the number of requests in progress, not counting blocking commands that wait at the leader.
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

    /// Drops the record of refused writes for a client connection that has closed.
    pub(super) fn forget(&mut self, connection: u64) {
        // Keep the record while any write is unanswered. That write may belong to this connection, and must not
        // run after an earlier write of its pipeline was refused.
        if self.writes.len() == 0 {
            self.refusals.forget(connection);
        }
    }

    /// Refuses each write of `connection` that would be sent, or sent again, from now on.
    pub(super) fn revoke(&mut self, connection: u64) {
        self.refusals.note(connection, u32::MAX, 0);
    }

    #[cfg(test)]
    pub(in crate::node) fn forwarded_reads(&self) -> impl Iterator<Item = (Tag, RequestId)> {
        self.reads.sent.iter().map(|(tag, it)| (*tag, it.asked.id))
    }

    #[cfg(test)]
    pub(super) fn streams_from_peers(&self) -> bool {
        self.long.is_any_at_peers()
    }

    /// Returns whether a request waits to be sent.
    #[inline]
    pub(super) fn has_queued(&self) -> bool {
        self.writes.has_work() || !self.reads.queue.is_empty()
    }

    /// Returns whether the timers of the requests are due. The caller must then run them.
    #[inline]
    pub(super) fn take_due(&mut self, now: Micros) -> bool {
        self.expires.take_if(|at| *at <= now).is_some()
    }

    /// Returns the outcomes that the clerk of an embedded node has not taken yet, by attempt.
    #[inline]
    pub(super) const fn for_clerk(&mut self) -> &mut Vec<(u64, Outcome)> {
        &mut self.for_clerk
    }

    /// Ensures that the requests are checked for timeouts and retries no later than `at`.
    pub(super) fn wake_by(&mut self, at: Micros) {
        self.expires = Some(self.expires.map_or(at, |earlier| earlier.min(at)));
    }

    /// Returns whether the batch `events` must be stepped one event at a time, to keep pipelines free of gaps.
    ///
    /// The Raft core can refuse one write and accept the next write of the same pipeline in the same step. Stepping
    /// singly lets the node see each refusal before it submits the next write. A batch with at least two writes needs that:
    ///
    /// - near a limit, where a smaller write may still fit. The limits are the core's for uncommitted or unwritten bytes
    ///   (`held` is the larger of those two amounts), and the replica's for pending requests.
    /// - if a leadership transfer can fail in between. One that is under way can time out. One that begins in this batch
    ///   fails that soon only if its target says that it retires.
    pub(super) fn needs_single_steps<S: StateMachine>(
        &self,
        events: &[replica::Event<S>],
        limits: &raft::Config,
        max_pending: usize,
        held: usize,
        is_transferring: bool,
    ) -> bool {
        let bytes = (self.writes.open_bytes() + self.delegated_bytes).saturating_add(held);
        let is_near_a_limit = bytes > limits.max_uncommitted_bytes / 2 || self.in_progress() > max_pending;
        let retires = |event: &replica::Event<S>| {
            matches!(event, replica::Event::Receive { message: raft::Message::Retiring { .. }, .. })
        };
        (is_near_a_limit || is_transferring || events.iter().any(retires))
            && events.iter().filter_map(write_of).nth(1).is_some()
    }

    /// Returns where to send requests now. Returns `None` if no leader is reachable, if this node is
    /// transferring its leadership, has not checked its replay yet, or expects the upgrade to the floor.
    pub(super) fn destination<S: StateMachine>(&self, scene: Scene<'_, S>) -> Option<Destination> {
        let replica = scene.replica().filter(|_| !scene.is_unchecked())?;
        if scene.floor.is_below() {
            return scene
                .node
                .leader
                .filter(|_| scene.floor.is_overdue() && !scene.node.leads())
                .map(Destination::Elsewhere);
        }
        if scene.node.leads() {
            return replica.raft().transferring().is_none().then_some(Destination::Here);
        }
        let leader = scene.node.leader.filter(|leader| *leader != scene.node.id())?;
        if !scene.node.config.forward {
            return Some(Destination::Elsewhere(leader));
        }
        scene.links.link_of(leader).map(Destination::Link)
    }

    /// Refuses the write in `event` if an earlier write of the same connection was refused after this write
    /// entered the replica's inbox. Returns whether the write was refused.
    pub(super) fn refuse_after_refusal<S: StateMachine>(
        &mut self,
        event: &replica::Event<S>,
        cx: &mut Context<'_, S>,
    ) -> bool {
        let replica::Event::Request { tag, .. } = *event else { return false };
        let Requests { writes, refusals, delegated, senders, .. } = &*self;
        let refused = writes.follows_refusal(tag, refusals)
            || delegated.get(tag).is_some_and(|delegated| senders.refuse(delegated));
        if refused {
            self.finish(tag, Outcome::Refused(Refused::AfterRefusal), cx);
        }
        refused
    }

    /// Handles the replica's outcome for the request with the given `tag`.
    ///
    /// The tag may belong to a write or a read of a local client, a request that a peer forwarded, a blocking command that
    /// was set aside, or a marker entry. Returns the outcome if the tag may belong to another room instead.
    #[inline(always)]
    pub(super) fn finish<S: StateMachine>(
        &mut self,
        tag: Tag,
        outcome: Outcome,
        cx: &mut Context<'_, S>,
    ) -> Option<Outcome> {
        if let Some(write) = self.writes.close(tag) {
            self.end_write(tag, write, outcome, cx);
        } else if let Some(read) = self.reads.local.remove(tag) {
            self.end_local_read(read, outcome, cx);
        } else if let Some(delegated) = self.delegated.remove(tag) {
            self.end_delegated(delegated, outcome);
        } else if self.writes.runs.has_call(tag) {
            self.end_forwarded_call(tag, outcome, cx);
        } else if !self.end_stray(tag, outcome.clone(), cx.out) {
            self.marker_applied(tag, cx);
            return Some(outcome);
        }
        None
    }

    /// Emits the single reply to a client's request. A refused write is recorded, so that the rest of its
    /// pipeline is refused too.
    #[inline(always)]
    fn answer<S: StateMachine>(&mut self, asked: &Asked, mut outcome: Outcome, out: &mut Outbox<S>) {
        match outcome {
            Outcome::Refused(_) if asked.request.is_write() => {
                self.refusals.note(asked.id.connection, asked.epoch, asked.id.number);
            }
            // A blocking query changes nothing, so an unknown outcome is harmless. Send an empty reply instead,
            // which makes the client's connection repeat the read.
            Outcome::Undetermined if matches!(asked.request, Request::Block { is_query: true, .. }) => {
                outcome = Outcome::Reply(Bytes::new());
            }
            Outcome::Undetermined => out.counters.undetermined += 1,
            _ => {}
        }
        if matches!(asked.request, Request::Block { .. }) {
            self.blocked.remove(asked.id);
        }
        out.push(Action::Reply { request: asked.id, outcome });
    }

    #[cold]
    fn refuse<S: StateMachine>(&mut self, asked: &Asked, refused: Refused, out: &mut Outbox<S>) {
        self.answer(asked, Outcome::Refused(refused), out);
    }

    /// Cleans up all state that depended on the lost connection `link`: unsent replies, uploads, streamed
    /// replies, the peer's blocking commands, and the requests that this node forwarded
    /// on it.
    #[cold]
    pub(super) fn forwards_lost<S: StateMachine>(&mut self, link: LinkId, cx: &mut Context<'_, S>) {
        self.answers.remove(&link);
        self.receipts.remove(&link);
        self.uploads.received.remove(&link);
        if !planted!("closed-link-is-served") {
            self.unblock_peer(link, 0..=u64::MAX, cx.out);
        }
        self.drop_chunks_of_link(link, cx.out);

        self.give_up_forwards(|other, _| other == link, cx);
    }

    /// Stops waiting for the answers to requests that were forwarded to another leader or in another term.
    ///
    /// A request that was forwarded earlier cannot take effect after a request that is sent to the new leader:
    /// either it is in the new leader's log already, or it never will be.
    #[cold]
    pub(super) fn leader_changed<S: StateMachine>(
        &mut self,
        leader: NodeId,
        term: Term,
        cx: &mut Context<'_, S>,
    ) {
        let link = cx.links.link_of(leader);
        self.give_up_forwards(|other, then| Some(other) != link || then != term, cx);
    }

    /// Stops waiting for the answers to the forwarded reads and writes whose link and term match `which`.
    fn give_up_forwards<S: StateMachine>(
        &mut self,
        which: impl Fn(LinkId, Term) -> bool,
        cx: &mut Context<'_, S>,
    ) {
        self.give_up_writes(&which, cx.node);
        self.give_up_reads(&which, cx.out);
    }

    /// Fails the requests that have timed out.
    pub(super) fn expire_requests<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        self.expire_writes(cx);
        self.expire_reads(cx);
        self.expire_queued(cx);
    }

    /// Drops what is kept for a client's `connection` that has closed, and cancels its blocking commands.
    pub(super) fn connection_closed<S: StateMachine>(&mut self, connection: u64, cx: &mut Context<'_, S>) {
        self.forget(connection);
        let id = |number| RequestId { connection, number };
        self.drop_chunks(id(0)..=id(u64::MAX), cx);
        self.withdraw(id(0)..=id(u64::MAX), cx);
    }

    /// Produces the chunks and sends the replies that are due at the end of a step.
    #[inline]
    pub(super) fn send_replies<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        if self.long.is_in_use() {
            self.bound_views(cx);
            self.read_chunks(cx);
        }
        self.flush_answers(cx);
    }

    /// Fails all queued and forwarded requests, because the node is stopping. With `replica_too`, also fails
    /// the requests in the replica, which cannot answer them after a halt.
    pub(super) fn end_requests<S: StateMachine>(&mut self, replica_too: bool, cx: &mut Context<'_, S>) {
        self.refuse_queued(Refused::Stopping, cx.out);
        self.end_writes(replica_too, cx.out);
        self.end_reads(replica_too, cx);
        self.refuse_chunks(cx.out);
        if replica_too {
            self.end_all_delegated();
        }
    }
}
