//! The requests of this node's clients that are no writes.
//!
//! A follower answers reads from its own replica, which asks the leader for a read index. It forwards them only
//! while it is too slow. A read changes nothing, so one that has lost its leader is simply asked again.
//!
//! If the reads of a connection were answered at two places, a later one could see an older state than the one
//! before it. So whenever one read is asked again, all that wait at the same place are.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem;

use super::Destination;
use super::queue::{Asked, Queue};
use super::tags::Tagged;
use crate::codec::peer::PeerMessage;
use crate::node::{Actions, LinkId, Node, Phase};
use crate::raft::{Role, Term};
use crate::replica::{self, Outcome, Refused, Request, StateMachine, Tag};
use crate::time::Micros;

/// If a node has not answered a read after half an election timeout, it sends all reads to the
/// leader for this many timeouts: its disk is full or hangs, or it is being caught up.
const SLOW_TIMEOUTS: u64 = 8;

/// In a cache, a follower tells the leader which keys were read once it has collected this many.
const REPORT_KEYS: usize = 1024;

/// The longest time for which a follower collects such keys.
const REPORT_INTERVAL: Micros = 10_000;

/// The reads that have no answer yet, and the requests of administrators.
#[derive(Debug, Default)]
pub(in crate::node) struct Reads {
    pub(super) queue: Queue,
    /// Those in this node's replica.
    pub(super) local: Tagged<Asked>,
    /// Those at the leader, by the tag that it echoes.
    pub(in crate::node) sent: BTreeMap<Tag, Sent>,
    /// Until this time, reads are forwarded.
    forwards_until: Option<Micros>,
    /// Until this time none is, because one or its reply is too long for a frame.
    stays_until: Micros,
    reported_at: Micros,
}

/// A read, or a request for a piece of its reply, that was forwarded.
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

    /// Lets this node answer all queries up to this time, however slow it is.
    #[cold]
    fn keep_here(&mut self, until: Micros) {
        (self.stays_until, self.forwards_until) = (until, None);
        self.retry_sent();
    }

    /// Queues all queries again that wait in the replica. Its late answers are ignored.
    fn retry_local(&mut self) {
        let tags: Vec<Tag> = self.local.iter().filter(|(_, it)| is_query(it)).map(|(tag, _)| tag).collect();
        self.queue.put_back(tags.into_iter().filter_map(|tag| self.local.remove(tag)));
    }

    /// Removes the forwarded requests that `which` selects.
    fn take_sent(&mut self, which: impl Fn(&Sent) -> bool) -> Vec<Asked> {
        let taken: BTreeMap<_, _>;
        (taken, self.sent) = mem::take(&mut self.sent).into_iter().partition(|(_, sent)| which(sent));
        taken.into_values().map(|sent| sent.asked).collect()
    }

    /// Queues all forwarded queries again. Late answers to them are ignored.
    fn retry_sent(&mut self) {
        let queries = self.take_sent(|sent| is_query(&sent.asked));
        self.queue.put_back(queries);
    }
}

/// Whether any node can answer it. A barrier is about this one, and a piece about the one with the view.
fn is_query(asked: &Asked) -> bool {
    matches!(asked.request, Request::Read(_))
}

impl<S: StateMachine> Node<S> {
    /// Reports to the leader which keys are in use, so that it does not evict them.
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

    /// Passes all queued reads on.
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
        let mut forwards = Vec::new();
        while let Some(mut asked) = self.requests.reads.queue.pop() {
            match (to, &asked.request) {
                (Destination::Here, &Request::Raise(wanted)) => match self.next_version(wanted) {
                    Ok(version) => self.ask_replica(Asked { request: Request::Raise(version), ..asked }),
                    Err(refused) => self.refuse(&asked, Refused::Raise(refused), out),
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
                // This node cannot apply the log, and no other node can pass a barrier for it.
                (_, Request::Barrier)
                    if self.space.is_full && self.requests.reads.forwards_until.is_some() =>
                {
                    self.refuse(&asked, Refused::TimedOut, out);
                }
                (_, Request::Barrier | Request::ReadIndex) => self.ask_replica(asked),
                // Only the leader's own clients may administer it.
                _ => self.refuse(&asked, self.leader.map_or(Refused::NoLeader, Refused::NotLeader), out),
            }
        }
        if let Destination::Link(link) = to {
            self.send_forwards(link, false, forwards, out);
        }
    }

    /// Puts a request into the replica's inbox, to be stepped with the rest of the batch.
    #[inline(always)]
    pub(super) fn ask_replica(&mut self, asked: Asked) {
        let (tag, client, deadline) = (self.requests.tag(), asked.id.connection, asked.deadline);
        // The usual request is cloned without a call.
        let request = if let Request::Read(query) = &asked.request {
            Request::Read(query.clone())
        } else {
            asked.request.clone()
        };
        self.inbox.push(replica::Event::Request { tag, client, deadline, request });
        self.requests.reads.local.insert(tag, asked);
    }

    /// The replica has ended a request of this file.
    #[inline]
    pub(super) fn end_local_read(&mut self, asked: Asked, outcome: Outcome, out: &mut Actions<S>) {
        if self.has_lost_leader(&outcome)
            && matches!(asked.request, Request::Read(_) | Request::Barrier | Request::ReadIndex)
        {
            self.requests.reads.queue.push(asked);
            return self.requests.reads.retry_local();
        }
        self.answer(&asked, outcome, out);
    }

    /// Handles the leader's answer. It is dropped if its request was given up, or was sent on another link.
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
            // This node's own replica waits for the next leader, and asks the former one only once.
            self.requests.reads.forwards_until = None;
            self.requests.reads.retry_sent();
        } else if is_query(&sent.asked) && outcome == Outcome::Undetermined && self.defers_heavy_work() {
            self.requests.reads.keep_here(self.now.mono.saturating_add(self.config.request_timeout));
        } else if let Some(sent) = self.requests.reads.sent.remove(&tag) {
            self.answer(&sent.asked, outcome, out);
        }
    }

    /// Whether a read was not answered because the leader is gone.
    #[inline]
    fn has_lost_leader(&self, outcome: &Outcome) -> bool {
        matches!(outcome, Outcome::Refused(Refused::NoLeader | Refused::NotLeader(_)))
            && self.phase == Phase::Running
    }

    /// How long a read waits for this node before it is forwarded to the leader.
    fn slow_read_timeout(&self) -> Micros {
        self.config.raft.election_timeout / 2
    }

    /// Sends reads to the leader if this node cannot answer them.
    pub(super) fn forward_slow_reads(&mut self) {
        if self.role == Role::Leader || !self.config.forward || planted!("slow-reads-stay") {
            return;
        }
        // A long script would be no quicker at the leader.
        let is_long = |asked: &Asked| self.replica().is_some_and(|it| it.has_long_read(asked.id.connection));
        let first = self.requests.reads.local.iter().find(|(_, it)| is_query(it) && !is_long(it));
        let Some((_, first)) = first else { return };
        // Neither would heavy reads, and there they would delay the heartbeats.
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

    /// Stops waiting for the answers to what `which` selects by link and term.
    pub(super) fn give_up_reads(&mut self, which: impl Fn(LinkId, Term) -> bool, out: &mut Actions<S>) {
        let lost = self.requests.reads.take_sent(|sent| which(sent.link, sent.term));
        let (queries, chunks): (Vec<_>, Vec<_>) = lost.into_iter().partition(is_query);
        self.requests.reads.queue.put_back(queries);
        chunks.iter().for_each(|asked| self.answer(asked, Outcome::Undetermined, out));
    }

    /// Ends the forwarded requests that the leader has not answered in time.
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

    /// Ends the forwarded requests because this node stops, and with `replica_too` those in its replica.
    pub(super) fn end_reads(&mut self, replica_too: bool, out: &mut Actions<S>) {
        for asked in self.requests.reads.take_sent(|_| true) {
            self.refuse(&asked, Refused::Stopping, out);
        }
        while let Some((tag, _)) = self.requests.reads.local.first().filter(|_| replica_too) {
            self.finish(tag, Outcome::Refused(Refused::Stopping), out);
        }
    }
}
