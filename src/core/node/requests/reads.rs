//! Handles all client requests that are not writes: reads, barriers and admin requests.
//!
//! A follower normally answers reads from its own replica, which asks the leader for a read index. It forwards
//! reads to the leader only while its own replica is too slow. A read changes nothing, so a read whose leader
//! is lost is simply retried.
//!
//! A replica counts as too slow once a read has waited for half an election timeout, for example because the
//! disk is full or the node lags far behind.
//!
//! If the reads of one connection were answered partly here and partly at the leader, a later read could see an
//! older state than an earlier read. So whenever one read is retried, all reads that wait at the same node are
//! retried with it.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem;

use super::forward::is_foreign_reply;
use super::queue::{Asked, Queue};
use super::{Destination, Requests};
use crate::codec::peer::PeerMessage;
use crate::node::context::{Context, Scene, Situation};
use crate::node::outbox::Outbox;
use crate::node::{LinkId, Phase, belonging};
use crate::raft::{ChangeRefused, MemberChange, Term};
use crate::replica::{self, Outcome, Refused, Request, StateMachine, Tag};
use crate::tags::Tagged;
use crate::time::Micros;

/// The number of election timeouts for which a follower forwards all reads to the leader, after it has failed
/// to answer a read within half an election timeout. Typical causes are a full or hanging disk, or catching up
/// on the log.
const SLOW_TIMEOUTS: u64 = 8;

/// The number of recently read keys at which a follower reports them to the leader. A cache needs these reports
/// to choose which keys to evict.
const REPORT_KEYS: usize = 1024;

/// The maximum time for which a follower collects recently read keys before it reports them to the leader.
const REPORT_INTERVAL: Micros = 10_000;

/// The unanswered reads and admin requests of this node's clients.
#[derive(Debug, Default)]
pub(in crate::node) struct Reads {
    pub(super) queue: Queue,
    /// The requests that are in this node's own replica, by tag.
    pub(super) local: Tagged<Asked>,
    /// The requests that were forwarded to the leader, by the tag that the leader's answer carries.
    pub(super) sent: BTreeMap<Tag, Sent>,
    /// The time until which reads are forwarded to the leader, because this node has been too slow to answer
    /// them.
    forwards_until: Option<Micros>,
    /// The time before which no read is forwarded for being slow, because a recent query or its reply was too
    /// large for a frame, or the leader's build could not answer it.
    stays_until: Micros,
    reported_at: Micros,
}

/// A read, or a request for the next chunk of its reply, that was forwarded on `link` in `term`.
#[derive(Debug)]
pub(in crate::node) struct Sent {
    pub(super) asked: Asked,
    pub(super) link: LinkId,
    pub(super) term: Term,
}

impl Reads {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.queue.len() + self.local.len() + self.sent.len()
    }

    pub(super) fn all(&mut self) -> impl Iterator<Item = &mut Asked> {
        self.queue
            .iter_mut()
            .chain(self.local.values_mut())
            .chain(self.sent.values_mut().map(|it| &mut it.asked))
    }

    /// Stops forwarding reads until the time `until`, however slow this node is. The queries that are already
    /// forwarded are queued again, to be answered locally.
    #[cold]
    fn keep_here(&mut self, until: Micros) {
        (self.stays_until, self.forwards_until) = (until, None);
        self.retry_sent();
    }

    /// Moves all queries that wait in the local replica back to the queue. If the replica still answers them
    /// under their old tags, those answers are ignored.
    fn retry_local(&mut self) {
        let tags: Vec<Tag> = self.local.iter().filter(|(_, it)| is_query(it)).map(|(tag, _)| tag).collect();
        self.queue.put_back(tags.into_iter().filter_map(|tag| self.local.remove(tag)));
    }

    /// Removes and returns the forwarded requests for which `which` returns `true`.
    fn take_sent(&mut self, which: impl Fn(&Sent) -> bool) -> Vec<Asked> {
        let taken: BTreeMap<_, _>;
        (taken, self.sent) = mem::take(&mut self.sent).into_iter().partition(|(_, sent)| which(sent));
        taken.into_values().map(|sent| sent.asked).collect()
    }

    /// Moves all forwarded queries back to the queue. If the leader still answers them, those answers are
    /// ignored.
    fn retry_sent(&mut self) {
        let queries = self.take_sent(|sent| is_query(&sent.asked));
        self.queue.put_back(queries);
    }
}

/// Returns whether the request is a linearizable query, which any node can answer. In contrast, a barrier
/// concerns this particular node, and a request for a reply chunk needs the node that holds the reply.
fn is_query(asked: &Asked) -> bool {
    matches!(asked.request, Request::Read(_))
}

impl Requests {
    /// Reports the keys that this follower's clients have read to the leader, so that the leader does not
    /// choose them for eviction. Reports are batched by `REPORT_KEYS` and `REPORT_INTERVAL`.
    #[inline]
    pub(in crate::node) fn report_reads<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let Some(reads) = cx.member.as_mut().map(|member| member.replica.unreported_reads()) else {
            return;
        };
        if !reads.is_empty()
            && (reads.len() >= REPORT_KEYS || cx.node.now.mono - self.reads.reported_at >= REPORT_INTERVAL)
            && let Some(leader) = cx.node.leader.filter(|_| !planted!("reads-are-not-reported"))
        {
            let report = PeerMessage::Reads(mem::take(reads));
            self.reads.reported_at = cx.node.now.mono;
            cx.out.send(cx.links, leader, &report);
        }
    }

    /// Sends all queued reads and admin requests to the local replica or to the leader.
    ///
    /// A leader handles all of them itself. A follower refuses admin requests, and refuses reads if forwarding
    /// is disabled. Otherwise it gives reads and barriers to its own replica. It forwards a read only while it
    /// is too slow, or if the read kills a script that is not running on this node.
    ///
    /// A leader stops at an upgrade or a change of the membership, and returns that request. The caller judges it, passes the
    /// verdict to [`admit`](Self::admit), and calls this method again.
    pub(in crate::node) fn dispatch_reads<S: StateMachine>(
        &mut self,
        to: Destination,
        is_disk_full: bool,
        cx: &mut Context<'_, S>,
    ) -> Option<Asked> {
        let now = cx.node.now.mono;
        if self.reads.queue.is_empty() {
            return None;
        }
        if self.reads.forwards_until.take_if(|until| *until <= now || to == Destination::Here).is_some() {
            self.reads.retry_sent();
        }
        let mut forwards = Vec::new();
        while let Some(mut asked) = self.reads.queue.pop() {
            match (to, &asked.request) {
                (Destination::Here, Request::Raise(_) | Request::Reconfigure(_)) => return Some(asked),
                (Destination::Here, _) => self.ask_replica(asked, cx.out),
                (Destination::Link(_), Request::Read(_))
                    if self.reads.forwards_until.is_some() && self.is_long(&asked.request, cx.node) =>
                {
                    self.reads.queue.push_front(asked);
                    self.reads.keep_here(now.saturating_add(cx.node.config.request_timeout));
                }
                (Destination::Link(link), Request::Read(query))
                    if self.reads.forwards_until.is_some()
                        || cx.replica().is_some_and(|it| it.is_kill_for_leader(query)) =>
                {
                    let tag = cx.out.tag();
                    forwards.push(self.forward(tag, &asked, cx.node));
                    cx.out.counters.forwarded += 1;
                    self.reads.sent.insert(tag, Sent { asked, link, term: cx.node.term });
                }
                (Destination::Link(_), Request::Read(_)) => {
                    asked.since = now;
                    self.wake_by(now.saturating_add(self.slow_read_timeout(cx.node)));
                    self.ask_replica(asked, cx.out);
                }
                // This node's disk is full and its reads are already too slow, so it cannot catch up with the
                // log. A barrier cannot be forwarded, so fail it now.
                (_, Request::Barrier) if is_disk_full && self.reads.forwards_until.is_some() => {
                    self.refuse(&asked, Refused::TimedOut, cx.out);
                }
                (_, Request::Barrier | Request::ReadIndex) => self.ask_replica(asked, cx.out),
                // Admin requests are never forwarded, so they only work at the leader. Reads also end up here
                // if forwarding is disabled.
                _ => {
                    self.refuse(&asked, cx.node.leader.map_or(Refused::NoLeader, Refused::NotLeader), cx.out)
                }
            }
        }
        if let Destination::Link(link) = to {
            self.send_forwards(link, false, forwards, cx);
        }
        None
    }

    /// Gives the replica the `request` that the node has made of an operator's, or ends that with the node's refusal.
    #[cold]
    pub(in crate::node) fn admit<S: StateMachine>(
        &mut self,
        asked: Asked,
        request: Result<Request, Refused>,
        cx: &mut Context<'_, S>,
    ) {
        match request {
            Ok(request) => self.ask_replica(Asked { request, ..asked }, cx.out),
            Err(why) => self.end_change(asked, Outcome::Refused(why), cx),
        }
    }

    /// Queues an operator's requests again, because they must wait.
    #[cold]
    pub(in crate::node) fn put_back(&mut self, held: Vec<Asked>) {
        self.reads.queue.put_back(held);
    }

    /// Puts a request into the local replica's inbox under a new tag, and remembers it until the replica
    /// answers.
    #[inline(always)]
    pub(super) fn ask_replica<S: StateMachine>(&mut self, asked: Asked, out: &mut Outbox<S>) {
        let (tag, client, deadline) = (out.tag(), asked.id.connection, asked.deadline);
        // Fast path: clone a plain read inline, which avoids a call to the general `Request::clone`.
        let request = if let Request::Read(query) = &asked.request {
            Request::Read(query.clone())
        } else {
            asked.request.clone()
        };
        out.inbox.push(replica::Event::Request { tag, client, deadline, request });
        self.reads.local.insert(tag, asked);
    }

    /// Handles the local replica's outcome for a read or an admin request. If a read or barrier failed because
    /// the leader is gone, it is queued again together with all other local queries, to keep their order.
    /// Otherwise the client is answered.
    #[inline]
    pub(super) fn end_local_read<S: StateMachine>(
        &mut self,
        asked: Asked,
        outcome: Outcome,
        cx: &mut Context<'_, S>,
    ) {
        if self.has_lost_leader(&outcome, cx.node)
            && matches!(asked.request, Request::Read(_) | Request::Barrier | Request::ReadIndex)
        {
            self.reads.queue.push(asked);
            return self.reads.retry_local();
        }
        if matches!(asked.request, Request::Reconfigure(_)) {
            return self.end_change(asked, outcome, cx);
        }
        self.answer(&asked, outcome, cx.out);
    }

    /// Handles the outcome of a membership change. A refusal such as "node 6 is not a member" is a read of the
    /// membership: it waits for a round of heartbeats, and is then checked again. Otherwise a leader that wakes from a
    /// pause could deny a voter that its successor has added, and an operator would wipe that voter.
    #[cold]
    fn end_change<S: StateMachine>(&mut self, asked: Asked, outcome: Outcome, cx: &mut Context<'_, S>) {
        match (outcome, &asked.request) {
            (Outcome::Refused(Refused::Change(why)), _) if why.rests_on_the_membership() => {
                let (tag, client, deadline) = (cx.out.tag(), asked.id.connection, asked.deadline);
                cx.out.inbox.push(replica::Event::Request {
                    tag,
                    client,
                    deadline,
                    request: Request::ReadIndex,
                });
                self.reads.local.insert(tag, asked);
            }
            (Outcome::ReadIndex(_), Request::Reconfigure(change)) => {
                let refusal =
                    match cx.replica().filter(|_| cx.node.leads()).map(|it| it.raft().check_change(change)) {
                        // A repair removes its node and adds it again with a new disk. In between, a promotion gets
                        // a temporary refusal, so that the caller retries it.
                        Some(Err(ChangeRefused::NotMember(id)))
                            if belonging::has_seat(id, cx.scene())
                                && change.steps == [MemberChange::Promote(id)]
                                && !planted!("repair-fails-a-promotion") =>
                        {
                            Refused::Change(ChangeRefused::Unreachable(id))
                        }
                        Some(Err(why)) => Refused::Change(why),
                        // Another change has come in between.
                        Some(Ok(_)) => Refused::Busy,
                        None => cx.node.leader.map_or(Refused::NoLeader, Refused::NotLeader),
                    };
                self.refuse(&asked, refusal, cx.out);
            }
            (outcome, _) => self.answer(&asked, outcome, cx.out),
        }
    }

    /// Handles the leader's answer to a forwarded read. The answer is ignored if the read has been retried or
    /// has timed out, or was sent on another link.
    ///
    /// If the leader is gone or stopping, all forwarded queries are retried. If the reply was too large for a
    /// frame (`Undetermined`) and large requests are enabled, they are retried on this node.
    pub(super) fn read_answered<S: StateMachine>(
        &mut self,
        link: LinkId,
        tag: Tag,
        mut outcome: Outcome,
        cx: &mut Context<'_, S>,
    ) {
        if matches!(outcome, Outcome::Piece(_)) || self.long.is_any_at_peers() {
            self.follow_chunks(link, tag, &mut outcome, cx);
        }
        let reads = &self.reads;
        let Some(sent) = reads.sent.get(&tag).filter(|sent| sent.link == link) else { return };
        let is_stopping = outcome == Outcome::Refused(Refused::Stopping) && cx.node.phase == Phase::Running;
        if is_query(&sent.asked) && (is_stopping || self.has_lost_leader(&outcome, cx.node)) {
            // Stop forwarding, and retry in the local replica. The replica asks the former leader only once and
            // then waits for the next leader, so the retry cannot spin.
            self.reads.forwards_until = None;
            self.reads.retry_sent();
        } else if is_query(&sent.asked)
            && ((outcome == Outcome::Undetermined && cx.node.defers_heavy_work())
                || is_foreign_reply(&outcome, cx.node))
        {
            self.reads.keep_here(cx.node.now.mono.saturating_add(cx.node.config.request_timeout));
        } else if let Some(sent) = self.reads.sent.remove(&tag) {
            self.answer(&sent.asked, outcome, cx.out);
        }
    }

    /// Returns whether `outcome` refuses a read because the leader is gone. Returns `false` if this node is not
    /// running, since it would not retry the read.
    #[inline]
    fn has_lost_leader(&self, outcome: &Outcome, node: &Situation) -> bool {
        matches!(outcome, Outcome::Refused(Refused::NoLeader | Refused::NotLeader(_)))
            && node.phase == Phase::Running
    }

    /// Returns how long a read may wait in the local replica before it is forwarded to the leader.
    fn slow_read_timeout(&self, node: &Situation) -> Micros {
        node.config.raft.election_timeout / 2
    }

    /// Switches a follower to forwarding its reads to the leader if its oldest local query has waited for too
    /// long. All local queries are then queued again, so that they stay in order.
    pub(in crate::node) fn forward_slow_reads<S: StateMachine>(&mut self, scene: Scene<'_, S>) {
        if scene.node.leads() || !scene.node.config.forward || planted!("slow-reads-stay") {
            return;
        }
        // Ignore reads that wait for a long script of their own connection. The script would run no faster at
        // the leader.
        let is_long = |asked: &Asked| scene.replica().is_some_and(|it| it.has_long_read(asked.id.connection));
        let first = self.reads.local.iter().find(|(_, it)| is_query(it) && !is_long(it));
        let Some((_, first)) = first else { return };
        // Do not count time in which the replica was busy with expensive reads. They would run no faster at the
        // leader, and would delay its heartbeats.
        let now = scene.node.now.mono;
        let busy = scene.replica().filter(|_| !planted!("busy-follower-forwards-its-reads"));
        let since = first.since.max(busy.map_or(0, |it| it.busy_reading_until(now)));
        let due = since.saturating_add(self.slow_read_timeout(scene.node)).max(self.reads.stays_until);
        if due > now {
            return self.wake_by(due);
        }
        let timeout = scene.node.config.raft.election_timeout;
        self.reads.forwards_until = Some(now.saturating_add(timeout.saturating_mul(SLOW_TIMEOUTS)));
        self.reads.retry_local();
    }

    /// Stops waiting for the forwarded reads whose link and term match `which`. Queries are queued for a retry.
    /// Requests for reply chunks fail with `Undetermined`, because only that peer had the reply.
    pub(super) fn give_up_reads<S: StateMachine>(
        &mut self,
        which: impl Fn(LinkId, Term) -> bool,
        out: &mut Outbox<S>,
    ) {
        let lost = self.reads.take_sent(|sent| which(sent.link, sent.term));
        let (queries, chunks): (Vec<_>, Vec<_>) = lost.into_iter().partition(is_query);
        self.reads.queue.put_back(queries);
        chunks.iter().for_each(|asked| self.answer(asked, Outcome::Undetermined, out));
    }

    /// Refuses the forwarded reads that the leader has not answered in time with `TimedOut`, and schedules the
    /// next check.
    pub(super) fn expire_reads<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let (now, grace) = (cx.node.now.mono, self.grace(cx.node));
        let end = |sent: &Sent| sent.asked.deadline.saturating_add(grace);
        for asked in self.reads.take_sent(|sent| end(sent) <= now) {
            self.refuse(&asked, Refused::TimedOut, cx.out);
        }
        if let Some(next) = self.reads.sent.values().map(end).min() {
            self.wake_by(next);
        }
    }

    /// Refuses all forwarded reads, because this node is stopping. With `replica_too`, also refuses the reads
    /// in the local replica.
    pub(super) fn end_reads<S: StateMachine>(&mut self, replica_too: bool, cx: &mut Context<'_, S>) {
        for asked in self.reads.take_sent(|_| true) {
            self.refuse(&asked, Refused::Stopping, cx.out);
        }
        while let Some((tag, _)) = self.reads.local.first().filter(|_| replica_too) {
            self.finish(tag, Outcome::Refused(Refused::Stopping), cx);
        }
    }
}
