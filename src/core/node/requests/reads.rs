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

use super::Destination;
use super::queue::{Asked, Queue};
use crate::codec::peer::PeerMessage;
use crate::node::{Actions, LinkId, Node, Phase};
use crate::raft::{ChangeRefused, MemberChange, Role, Term};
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
    pub(in crate::node) sent: BTreeMap<Tag, Sent>,
    /// The time until which reads are forwarded to the leader, because this node has been too slow to answer
    /// them.
    forwards_until: Option<Micros>,
    /// The time before which no read is forwarded for being slow, because a recent query or its reply was too
    /// large for a frame.
    stays_until: Micros,
    reported_at: Micros,
}

/// A read, or a request for the next chunk of its reply, that was forwarded on `link` in `term`.
#[derive(Debug)]
pub(in crate::node) struct Sent {
    pub(in crate::node) asked: Asked,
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

impl<S: StateMachine> Node<S> {
    /// Reports the keys that this follower's clients have read to the leader, so that the leader does not
    /// choose them for eviction. Reports are batched by `REPORT_KEYS` and `REPORT_INTERVAL`.
    #[inline]
    pub(in crate::node) fn report_reads(&mut self, out: &mut Actions<S>) {
        let Some(reads) = self.member.as_mut().map(|member| member.replica.unreported_reads()) else {
            return;
        };
        if !reads.is_empty()
            && (reads.len() >= REPORT_KEYS
                || self.now.mono - self.requests.reads.reported_at >= REPORT_INTERVAL)
            && let Some(leader) = self.leader.filter(|_| !planted!("reads-are-not-reported"))
        {
            let report = PeerMessage::Reads(mem::take(reads));
            self.requests.reads.reported_at = self.now.mono;
            self.send(leader, &report, out);
        }
    }

    /// Sends all queued reads and admin requests to the local replica or to the leader.
    ///
    /// A leader handles all of them itself. A follower refuses admin requests, and refuses reads if forwarding
    /// is disabled. Otherwise it gives reads and barriers to its own replica. It forwards a read only while it
    /// is too slow, or if the read kills a script that is not running on this node.
    pub(super) fn dispatch_reads(&mut self, to: Destination, out: &mut Actions<S>) {
        let now = self.now.mono;
        if self.requests.reads.queue.is_empty() {
            return;
        }
        if self
            .requests
            .reads
            .forwards_until
            .take_if(|until| *until <= now || to == Destination::Here)
            .is_some()
        {
            self.requests.reads.retry_sent();
        }
        let (mut forwards, mut held) = (Vec::new(), Vec::new());
        while let Some(mut asked) = self.requests.reads.queue.pop() {
            match (to, &asked.request) {
                (Destination::Here, &Request::Raise(wanted)) => match self.next_version(wanted) {
                    Ok(version) => self.ask_replica(Asked { request: Request::Raise(version), ..asked }),
                    Err(refused) => self.refuse(&asked, Refused::Raise(refused), out),
                },
                (Destination::Here, Request::Reconfigure(change)) => match self.holds_back(change) {
                    Ok(true) => held.push(asked),
                    Ok(false) => self.ask_replica(asked),
                    Err(why) => self.end_change(asked, Outcome::Refused(why), out),
                },
                (Destination::Here, _) => self.ask_replica(asked),
                (Destination::Link(_), Request::Read(_))
                    if self.requests.reads.forwards_until.is_some() && self.is_long(&asked.request) =>
                {
                    self.requests.reads.queue.push_front(asked);
                    self.requests.reads.keep_here(now.saturating_add(self.config.request_timeout));
                }
                (Destination::Link(link), Request::Read(query))
                    if self.requests.reads.forwards_until.is_some()
                        || (S::is_script(query)
                            && self.replica().is_some_and(|it| it.is_kill_for_leader(query))) =>
                {
                    let tag = self.requests.tag();
                    forwards.push(self.forward(tag, &asked));
                    self.counters.forwarded += 1;
                    self.requests.reads.sent.insert(tag, Sent { asked, link, term: self.term });
                }
                (Destination::Link(_), Request::Read(_)) => {
                    asked.since = now;
                    self.requests.wake_by(now.saturating_add(self.slow_read_timeout()));
                    self.ask_replica(asked);
                }
                // This node's disk is full and its reads are already too slow, so it cannot catch up with the
                // log. A barrier cannot be forwarded, so fail it now.
                (_, Request::Barrier)
                    if self.space.is_full && self.requests.reads.forwards_until.is_some() =>
                {
                    self.refuse(&asked, Refused::TimedOut, out);
                }
                (_, Request::Barrier | Request::ReadIndex) => self.ask_replica(asked),
                // Admin requests are never forwarded, so they only work at the leader. Reads also end up here
                // if forwarding is disabled.
                _ => self.refuse(&asked, self.leader.map_or(Refused::NoLeader, Refused::NotLeader), out),
            }
        }
        if !held.is_empty() {
            self.requests.reads.queue.put_back(held);
        }
        if let Destination::Link(link) = to {
            self.send_forwards(link, false, forwards, out);
        }
    }

    /// Puts a request into the local replica's inbox under a new tag, and remembers it until the replica
    /// answers.
    #[inline(always)]
    pub(super) fn ask_replica(&mut self, asked: Asked) {
        let (tag, client, deadline) = (self.requests.tag(), asked.id.connection, asked.deadline);
        // Fast path: clone a plain read inline, which avoids a call to the general `Request::clone`.
        let request = if let Request::Read(query) = &asked.request {
            Request::Read(query.clone())
        } else {
            asked.request.clone()
        };
        self.inbox.push(replica::Event::Request { tag, client, deadline, request });
        self.requests.reads.local.insert(tag, asked);
    }

    /// Handles the local replica's outcome for a read or an admin request. If a read or barrier failed because
    /// the leader is gone, it is queued again together with all other local queries, to keep their order.
    /// Otherwise the client is answered.
    #[inline]
    pub(super) fn end_local_read(&mut self, asked: Asked, outcome: Outcome, out: &mut Actions<S>) {
        if self.has_lost_leader(&outcome)
            && matches!(asked.request, Request::Read(_) | Request::Barrier | Request::ReadIndex)
        {
            self.requests.reads.queue.push(asked);
            return self.requests.reads.retry_local();
        }
        if matches!(asked.request, Request::Reconfigure(_)) {
            return self.end_change(asked, outcome, out);
        }
        self.answer(&asked, outcome, out);
    }

    /// Handles the outcome of a membership change. A refusal such as "node 6 is not a member" is a read of the
    /// membership: it waits for a round of heartbeats, and is then checked again. Otherwise a leader that wakes from a
    /// pause could deny a voter that its successor has added, and an operator would wipe that voter.
    #[cold]
    fn end_change(&mut self, asked: Asked, outcome: Outcome, out: &mut Actions<S>) {
        match (outcome, &asked.request) {
            (Outcome::Refused(Refused::Change(why)), _) if why.rests_on_the_membership() => {
                let (tag, client, deadline) = (self.requests.tag(), asked.id.connection, asked.deadline);
                self.inbox.push(replica::Event::Request {
                    tag,
                    client,
                    deadline,
                    request: Request::ReadIndex,
                });
                self.requests.reads.local.insert(tag, asked);
            }
            (Outcome::ReadIndex(_), Request::Reconfigure(change)) => {
                let refusal =
                    match self.replica().filter(|_| self.leads()).map(|it| it.raft().check_change(change)) {
                        // A repair removes its node and adds it again with a new disk. In between, a promotion gets
                        // a temporary refusal, so that the caller retries it.
                        Some(Err(ChangeRefused::NotMember(id)))
                            if self.has_seat(id)
                                && change.steps == [MemberChange::Promote(id)]
                                && !planted!("repair-fails-a-promotion") =>
                        {
                            Refused::Change(ChangeRefused::Unreachable(id))
                        }
                        Some(Err(why)) => Refused::Change(why),
                        // Another change has come in between.
                        Some(Ok(_)) => Refused::Busy,
                        None => self.leader.map_or(Refused::NoLeader, Refused::NotLeader),
                    };
                self.refuse(&asked, refusal, out);
            }
            (outcome, _) => self.answer(&asked, outcome, out),
        }
    }

    /// Handles the leader's answer to a forwarded read. The answer is ignored if the read has been retried or
    /// has timed out, or was sent on another link.
    ///
    /// If the leader is gone or stopping, all forwarded queries are retried. If the reply was too large for a
    /// frame (`Undetermined`) and large requests are enabled, they are retried on this node.
    pub(super) fn read_answered(
        &mut self,
        link: LinkId,
        tag: Tag,
        mut outcome: Outcome,
        out: &mut Actions<S>,
    ) {
        if matches!(outcome, Outcome::Piece(_)) || self.requests.long.is_any_at_peers() {
            self.follow_chunks(link, tag, &mut outcome, out);
        }
        let reads = &self.requests.reads;
        let Some(sent) = reads.sent.get(&tag).filter(|sent| sent.link == link) else { return };
        let is_stopping = outcome == Outcome::Refused(Refused::Stopping) && self.phase == Phase::Running;
        if is_query(&sent.asked) && (is_stopping || self.has_lost_leader(&outcome)) {
            // Stop forwarding, and retry in the local replica. The replica asks the former leader only once and
            // then waits for the next leader, so the retry cannot spin.
            self.requests.reads.forwards_until = None;
            self.requests.reads.retry_sent();
        } else if is_query(&sent.asked) && outcome == Outcome::Undetermined && self.defers_heavy_work() {
            self.requests.reads.keep_here(self.now.mono.saturating_add(self.config.request_timeout));
        } else if let Some(sent) = self.requests.reads.sent.remove(&tag) {
            self.answer(&sent.asked, outcome, out);
        }
    }

    /// Returns whether `outcome` refuses a read because the leader is gone. Returns `false` if this node is not
    /// running, since it would not retry the read.
    #[inline]
    fn has_lost_leader(&self, outcome: &Outcome) -> bool {
        matches!(outcome, Outcome::Refused(Refused::NoLeader | Refused::NotLeader(_)))
            && self.phase == Phase::Running
    }

    /// Returns how long a read may wait in the local replica before it is forwarded to the leader.
    fn slow_read_timeout(&self) -> Micros {
        self.config.raft.election_timeout / 2
    }

    /// Switches a follower to forwarding its reads to the leader if its oldest local query has waited for too
    /// long. All local queries are then queued again, so that they stay in order.
    pub(super) fn forward_slow_reads(&mut self) {
        if self.role == Role::Leader || !self.config.forward || planted!("slow-reads-stay") {
            return;
        }
        // Ignore reads that wait for a long script of their own connection. The script would run no faster at
        // the leader.
        let is_long = |asked: &Asked| self.replica().is_some_and(|it| it.has_long_read(asked.id.connection));
        let first = self.requests.reads.local.iter().find(|(_, it)| is_query(it) && !is_long(it));
        let Some((_, first)) = first else { return };
        // Do not count time in which the replica was busy with expensive reads. They would run no faster at the
        // leader, and would delay its heartbeats.
        let now = self.now.mono;
        let busy = self.replica().filter(|_| !planted!("busy-follower-forwards-its-reads"));
        let since = first.since.max(busy.map_or(0, |it| it.busy_reading_until(now)));
        let due = since.saturating_add(self.slow_read_timeout()).max(self.requests.reads.stays_until);
        if due > now {
            return self.requests.wake_by(due);
        }
        let timeout = self.config.raft.election_timeout;
        self.requests.reads.forwards_until = Some(now.saturating_add(timeout.saturating_mul(SLOW_TIMEOUTS)));
        self.requests.reads.retry_local();
    }

    /// Stops waiting for the forwarded reads whose link and term match `which`. Queries are queued for a retry.
    /// Requests for reply chunks fail with `Undetermined`, because only that peer had the reply.
    pub(super) fn give_up_reads(&mut self, which: impl Fn(LinkId, Term) -> bool, out: &mut Actions<S>) {
        let lost = self.requests.reads.take_sent(|sent| which(sent.link, sent.term));
        let (queries, chunks): (Vec<_>, Vec<_>) = lost.into_iter().partition(is_query);
        self.requests.reads.queue.put_back(queries);
        chunks.iter().for_each(|asked| self.answer(asked, Outcome::Undetermined, out));
    }

    /// Refuses the forwarded reads that the leader has not answered in time with `TimedOut`, and schedules the
    /// next check.
    pub(super) fn expire_reads(&mut self, out: &mut Actions<S>) {
        let (now, grace) = (self.now.mono, self.grace());
        let end = |sent: &Sent| sent.asked.deadline.saturating_add(grace);
        for asked in self.requests.reads.take_sent(|sent| end(sent) <= now) {
            self.refuse(&asked, Refused::TimedOut, out);
        }
        if let Some(next) = self.requests.reads.sent.values().map(end).min() {
            self.requests.wake_by(next);
        }
    }

    /// Refuses all forwarded reads, because this node is stopping. With `replica_too`, also refuses the reads
    /// in the local replica.
    pub(super) fn end_reads(&mut self, replica_too: bool, out: &mut Actions<S>) {
        for asked in self.requests.reads.take_sent(|_| true) {
            self.refuse(&asked, Refused::Stopping, out);
        }
        while let Some((tag, _)) = self.requests.reads.local.first().filter(|_| replica_too) {
            self.finish(tag, Outcome::Refused(Refused::Stopping), out);
        }
    }
}
