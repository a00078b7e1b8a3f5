//! The writes of this node's clients. Each runs exactly once and gets its real reply, whatever happens to the
//! leader.
//!
//! [`State`] lists the states of a write, and what moves it from one to the next.
//!
//! The entry of a forwarded write names its origin. This node applies every entry, so it finds the reply even if
//! the leader is gone. Six rules make it safe to send a write again, and each is a planted bug:
//!
//! 1. A leader refuses a write that was sent for another term (`delegated.rs`).
//! 2. A write that waits at a leader ends with the term (`space.rs`, `replica/scripts.rs`).
//! 3. So an open write never runs once this node has applied an entry of a later term.
//! 4. After a link has broken within a term, a *marker* goes through the log. An open write never runs once
//!    this node has applied the marker.
//! 5. That holds because a leader drops a write that a later one of its origin has overtaken (`delegated.rs`).
//! 6. All open writes have taken the same route. Later ones wait until none is open, and follow the undone.
//!    Only blocked ones can be left behind, as [`strays`].
//!
//! Before cluster version 6 entries name no origin, and a forwarded write that loses its leader is undetermined.

mod state;
mod strays;

use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;
use core::mem;

pub(super) use self::state::State;
use self::strays::Stray;
use super::queue::{Asked, Queue};
use super::refusals::Refusals;
use super::tags::Tagged;
use super::{Destination, write_len};
use crate::codec::forward::Forwarded;
use crate::node::{Actions, LinkId, Node, Phase};
use crate::raft::Term;
use crate::replica::{self, Origin, Outcome, Refused, Request, StateMachine, Tag};
use crate::time::Micros;

/// The most open writes. Those of several nodes must fit into the leader's replica.
const MAX_OPEN: usize = 8 << 10;

/// The open writes of a leader's own clients may take half of its limit of uncommitted bytes.
const LEADER_SHARE: usize = 2;

/// The open writes of each follower may take an eighth of that limit.
const FOLLOWER_SHARE: usize = 8;

/// The way of a write into the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Route {
    term: Term,
    to: Destination,
    /// Whether the entry names this node as its origin.
    is_traced: bool,
}

/// The writes that have no answer yet.
#[derive(Debug, Default)]
pub(super) struct Writes {
    pub(super) queue: Queue,
    /// Those under way, whose fate is open.
    open: Tagged<Asked>,
    open_bytes: usize,
    /// How many of them are blocked at the leader. Nothing waits for these, unless the route changes.
    blocked: usize,
    /// The route of the open ones, or of the last one.
    route: Option<Route>,
    /// When that route was lost, and when another one was found.
    lost_at: Option<Micros>,
    replaced_at: Option<(Route, Micros)>,
    strays: BTreeMap<Tag, Stray>,
    /// Those that were sent and will never run, by their last tags.
    undone: BTreeMap<Tag, Asked>,
    /// Added to the epochs of forwarded writes, so that a leader's refusal does not cover their next sending.
    round: u32,
    /// The marker under way, and its link.
    marker: Option<(Tag, LinkId)>,
    /// What was refused is not sent on the same route again before this time.
    rests_until: Micros,
    /// A snapshot may have covered the entries of the open writes up to this tag.
    covered_up_to: Tag,
}

impl super::Requests {
    /// The connection of a write that is under way.
    pub(in crate::node) fn writer(&self, tag: Tag) -> Option<u64> {
        self.writes.open.get(tag).map(|asked| asked.id.connection)
    }
}

impl Writes {
    /// Their number, without the blocked ones.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.queue.len() + self.running() + self.undone.len()
    }

    /// The number of open writes that are not blocked.
    #[inline]
    fn running(&self) -> usize {
        self.open.len() - self.blocked
    }

    /// Where the open writes are.
    pub(super) fn destination(&self) -> Option<Destination> {
        self.route.map(|route| route.to)
    }

    pub(super) fn get_mut(&mut self, tag: Tag) -> Option<&mut Asked> {
        self.open.get_mut(tag)
    }

    pub(super) fn all(&mut self) -> impl Iterator<Item = &mut Asked> {
        let aside = self.undone.values_mut().chain(self.strays.values_mut().map(|it| &mut it.asked));
        self.queue.iter_mut().chain(self.open.values_mut()).chain(aside)
    }

    /// The epoch under which a write is forwarded.
    #[inline]
    pub(super) fn epoch_of(&self, write: &Asked) -> u32 {
        write.epoch.wrapping_add(self.round)
    }

    #[inline]
    pub(super) fn open_bytes(&self) -> usize {
        self.open_bytes
    }

    /// Whether there may be something to send: a write, or a marker.
    #[inline]
    pub(super) fn has_work(&self) -> bool {
        !self.queue.is_empty() || !self.undone.is_empty() || self.traced().is_some()
    }

    /// The route of the open writes, if this node looks for them in the log.
    #[inline]
    fn traced(&self) -> Option<Route> {
        self.route.filter(|route| route.is_traced && self.open.len() > 0)
    }

    /// The link and the term in which the open writes were forwarded.
    fn forwarded(&self) -> Option<(LinkId, Term)> {
        match self.route? {
            Route { to: Destination::Link(link), term, .. } => Some((link, term)),
            _ => None,
        }
    }

    /// Removes an open write.
    #[inline]
    pub(super) fn close(&mut self, tag: Tag) -> Option<Asked> {
        let write = self.open.remove(tag)?;
        self.open_bytes -= write_len(&write.request);
        self.blocked -= usize::from(matches!(write.request, Request::Block { .. }));
        Some(write)
    }

    /// Removes the open writes that `which` selects, in order.
    fn close_all(&mut self, which: impl Fn(Tag, &Asked) -> bool) -> Vec<(Tag, Asked)> {
        let tags: Vec<Tag> =
            self.open.iter().filter(|(tag, it)| which(*tag, it)).map(|(tag, _)| tag).collect();
        tags.into_iter().filter_map(|tag| Some((tag, self.close(tag)?))).collect()
    }

    pub(super) fn take_undone(&mut self) -> impl DoubleEndedIterator<Item = Asked> + use<> {
        mem::take(&mut self.undone).into_values()
    }

    /// Puts the undone writes before all that are queued, and returns their number.
    fn requeue(&mut self) -> u64 {
        let count = self.undone.len() as u64;
        planted!("later-writes-do-not-wait" => self.take_undone().for_each(|write| self.queue.push(write)));
        self.take_undone().rev().for_each(|write| self.queue.push_front(write));
        count
    }

    /// Whether `tag` is an open write that must not run, because an earlier one has not.
    pub(super) fn follows_refusal(&self, tag: Tag, refusals: &Refusals) -> bool {
        self.open.get(tag).is_some_and(|write| {
            let is_behind = self.undone.first_key_value().is_some_and(|(first, _)| *first < tag);
            is_behind || refusals.covers(write)
        })
    }
}

impl<S: StateMachine> Node<S> {
    /// Lets a leader's new writes wait up to `time` while its disk syncs earlier ones that are not committed. No disk
    /// could take them sooner, and they then share their messages. Microseconds; 0, the default, for never.
    pub fn gather_writes(&mut self, time: crate::time::Micros) {
        self.gathering = time;
    }

    /// It needs no timer: the end of the sync is an event, and so is the commit.
    fn is_gathering(&self) -> bool {
        let writes = &self.requests.writes;
        writes.queue.front().is_some_and(|it| self.now.mono.saturating_sub(it.since) < self.gathering)
            && writes.running() > 0
            && self.replica().is_some_and(|it| it.raft().unwritten_bytes() > 0)
    }

    /// Sends as many queued writes as this node's share of the leader allows.
    pub(super) fn dispatch_writes(&mut self, to: Destination, out: &mut Actions<S>) {
        let is_traced = matches!(to, Destination::Link(_)) && self.version().has_origins();
        let route = Route { term: self.term, to, is_traced };
        let writes = &self.requests.writes;
        if (writes.route != Some(route) || !writes.undone.is_empty()) && !self.begin_round(route, out) {
            return;
        }
        if to == Destination::Here && self.is_gathering() {
            return;
        }
        let share = self.memory_budget.soft(self.config.raft.max_uncommitted_bytes)
            / if to == Destination::Here { LEADER_SHARE } else { FOLLOWER_SHARE };
        let mut forwards = Vec::new();
        while let writes = &mut self.requests.writes
            && let Some(bytes) = writes.queue.front().map(|write| write_len(&write.request))
            && let is_long = bytes > self.config.raft.max_entry_bytes
            && (writes.running() == 0
                || (writes.running() < MAX_OPEN && writes.open_bytes + bytes <= share && !is_long))
            && !matches!(to, Destination::Link(link) if is_long && !self.upload(link, out))
            && let Some(mut write) = self.requests.writes.queue.pop()
        {
            if self.requests.refusals.covers(&write) {
                self.refuse(&write, Refused::AfterRefusal, out);
                continue;
            }
            let tag = self.requests.tag();
            match to {
                Destination::Here | Destination::Link(_) if bytes == 0 => {
                    self.send_blocked(write, to, &mut forwards, out);
                    continue;
                }
                Destination::Here => {
                    let request =
                        if is_long { write.request.clone() } else { replica::share::<S>(&mut write.request) };
                    let (client, deadline) = (write.id.connection, write.deadline);
                    self.inbox.push(replica::Event::Request { tag, client, deadline, request });
                }
                Destination::Link(link) => {
                    let epoch = self.requests.writes.epoch_of(&write);
                    let mut forward = Forwarded { epoch, ..self.forward(tag, &write) };
                    if is_long {
                        // The claim must share a frame with its write.
                        self.send_forwards(link, is_traced, mem::take(&mut forwards), out);
                        forwards.extend(self.claim_upload(&mut forward));
                    }
                    forwards.push(forward);
                    self.counters.forwarded += 1;
                }
                Destination::Elsewhere(leader) => {
                    self.refuse(&write, Refused::NotLeader(leader), out);
                    continue;
                }
            }
            self.requests.writes.enter(State::Open(tag), write);
        }
        if let Destination::Link(link) = to {
            self.send_forwards(link, is_traced, forwards, out);
        }
    }

    /// The route has changed, or writes are undone. Returns whether writes may be sent: the undone ones first.
    #[cold]
    fn begin_round(&mut self, route: Route, out: &mut Actions<S>) -> bool {
        let writes = &self.requests.writes;
        let is_resting = self.now.mono < writes.rests_until;
        if is_resting {
            self.requests.wake_by(writes.rests_until);
        }
        let writes = &self.requests.writes;
        if let Some(old) = writes.traced()
            && let Destination::Link(link) = route.to
            && (old.term == route.term && old.to != route.to)
            && (writes.marker.is_none_or(|(_, other)| other != link) && !is_resting)
        {
            self.send_marker(link, out);
        }
        if self.requests.writes.route != Some(route) {
            self.set_strays_aside(route, out);
        }
        let writes = &mut self.requests.writes;
        let must_wait = if writes.route == Some(route) {
            writes.running() > 0 || is_resting
        } else {
            writes.open.len() > 0
        };
        if must_wait {
            return false;
        }
        (writes.route, writes.marker, writes.rests_until) = (Some(route), None, 0);
        (writes.lost_at, writes.replaced_at) = (None, None);
        writes.round = writes.round.wrapping_add(1);
        self.counters.resent += writes.requeue();
        true
    }

    fn send_marker(&mut self, link: LinkId, out: &mut Actions<S>) {
        let id = self.requests.tag();
        let writes = &mut self.requests.writes;
        (writes.marker, writes.round) = (Some((id, link)), writes.round.wrapping_add(1));
        planted!("write-is-sent-again-without-a-marker" => return self.marker_applied(id, out));
        let (epoch, budget) = (writes.round, self.config.request_timeout);
        let marker = Forwarded { id, connection: u64::MAX, epoch, budget, request: Request::MARKER };
        self.send_forwards(link, true, vec![marker], out);
    }

    /// This node has applied the entry of `tag`, which is not that of an open write.
    #[cold]
    pub(super) fn marker_applied(&mut self, tag: Tag, out: &mut Actions<S>) {
        self.undo_strays(|it| it.marker == Some(tag), out);
        if self.requests.writes.marker.take_if(|(marker, _)| *marker == tag).is_some() {
            self.undo_open_writes(out);
        }
    }

    /// The origin of the oldest write that this node looks for in the log, and its term.
    #[inline]
    pub(in crate::node) fn awaited_origin(&self) -> Option<(Origin, Term)> {
        let writes = &self.requests.writes;
        let (route, tag) = match writes.strays.first_key_value() {
            Some((tag, stray)) => (stray.route, *tag),
            None => (writes.traced()?, writes.open.first()?.0),
        };
        Some((Origin { process: self.process_number, tag }, route.term))
    }

    /// Called after a step of the replica in which it has looked for writes. `switches` is the number of its
    /// snapshots before.
    pub(in crate::node) fn follow_log(&mut self, switches: u64, out: &mut Actions<S>) {
        let (Some((_, oldest)), Some(replica)) = (self.awaited_origin(), self.replica()) else { return };
        let mut term = replica.applied().term;
        if replica.switches() != switches && term >= oldest && !planted!("covered-write-is-sent-again") {
            self.requests.writes.covered_up_to = self.requests.next;
            // It may have covered the marker too, so another one is sent.
            self.requests.writes.marker.take_if(|_| !planted!("covered-marker-is-awaited"));
            // Blocked ones would stay covered until the next failover, however late that is.
            self.withdraw(.., out);
        }
        planted!("write-is-sent-again-before-the-new-term" => term = self.term);
        if term > oldest {
            self.undo_strays(|it| term > it.route.term, out);
            if self.requests.writes.traced().is_some_and(|route| term > route.term) {
                self.undo_open_writes(out);
            }
        }
    }

    /// No entry that follows the applied one belongs to an open write.
    #[cold]
    fn undo_open_writes(&mut self, out: &mut Actions<S>) {
        for (tag, write) in self.requests.writes.close_all(|_, _| true) {
            let is_covered = tag <= self.requests.writes.covered_up_to;
            let outcome =
                if is_covered { Outcome::Undetermined } else { Outcome::Refused(Refused::NoLeader) };
            self.end_write(tag, write, outcome, out);
        }
    }

    /// Handles the leader's answer if it is for a write, and returns it otherwise.
    #[inline]
    pub(super) fn write_answered(
        &mut self,
        link: LinkId,
        tag: Tag,
        outcome: Outcome,
        out: &mut Actions<S>,
    ) -> Option<Outcome> {
        let writes = &mut self.requests.writes;
        if writes.marker == Some((tag, link)) && outcome != Outcome::SessionClosed {
            writes.marker = None;
            self.rest();
            return None;
        }
        match writes.state_of(tag) {
            Some(State::Open(_)) if writes.forwarded().is_some_and(|(other, _)| other == link) => {
                // If the leader does not know the outcome of a traced write, this node's own log will show it.
                if outcome == Outcome::Undetermined && writes.traced().is_some() && self.await_own_log(tag) {
                    return None;
                }
                let write = self.requests.writes.close(tag)?;
                self.end_write(tag, write, outcome, out);
                None
            }
            Some(State::Stray { route, .. })
                if route.to == Destination::Link(link) && outcome != Outcome::Undetermined =>
            {
                self.end_stray(tag, outcome, out);
                None
            }
            Some(State::Open(_) | State::Stray { .. } | State::Undone(_) | State::Queued) | None => {
                Some(outcome)
            }
        }
    }

    /// The leader cannot tell the outcome of `tag`, for example because the reply fits into no frame. Returns
    /// whether that is an open write whose entry this node will apply. A blocked query has no entry.
    #[cold]
    fn await_own_log(&mut self, tag: Tag) -> bool {
        let (deadline, grace) = (self.now.mono.saturating_add(self.config.request_timeout), self.grace());
        let Some(write) = self.requests.writes.open.get_mut(tag) else { return false };
        planted!("waiter-awaits-the-log-for-ever" => return true);
        if let Request::Block { is_query: true, .. } = write.request {
            return false;
        }
        // A blocked write has no deadline yet, and this node's disk may keep the entry from it for ever.
        write.deadline = if write.request.is_block() { write.deadline.min(deadline) } else { write.deadline };
        let end = write.deadline.saturating_add(grace);
        self.requests.wake_by(end);
        true
    }

    /// Answers a write, unless it was refused for a reason that passes.
    #[inline]
    pub(super) fn end_write(&mut self, tag: Tag, mut write: Asked, outcome: Outcome, out: &mut Actions<S>) {
        match outcome {
            Outcome::Refused(refused) if self.may_send_again(&write, refused) => {
                self.renew_deadline(&mut write);
                self.requests.wake_by(write.deadline);
                self.requests.writes.enter(State::Undone(tag), write);
                self.rest();
            }
            outcome => self.answer(&write, outcome, out),
        }
    }

    #[cold]
    fn may_send_again(&self, write: &Asked, refused: Refused) -> bool {
        use Refused::{AfterRefusal, Busy, NoLeader, NotLeader, Stopping, Transferring};
        matches!(refused, NotLeader(_) | NoLeader | Transferring | Stopping | Busy | AfterRefusal)
            && self.phase == Phase::Running
            && self.now.mono < write.deadline
            && !self.requests.refusals.covers(write)
    }

    fn rest(&mut self) {
        let until = self.now.mono.saturating_add(self.config.raft.heartbeat_interval);
        self.requests.writes.rests_until = until;
        self.requests.wake_by(until);
    }

    /// Stops waiting for the leader's answers, if `which` selects their link and term.
    pub(super) fn give_up_writes(&mut self, which: impl Fn(LinkId, Term) -> bool, out: &mut Actions<S>) {
        let writes = &mut self.requests.writes;
        if !writes.forwarded().is_some_and(|(link, term)| which(link, term)) {
            return;
        }
        if writes.traced().is_some() {
            writes.lost_at.get_or_insert(self.now.mono);
            return;
        }
        for (tag, write) in writes.close_all(|_, _| true) {
            let mut outcome = Outcome::Undetermined;
            planted!("lost-forward-is-sent-again" => outcome = Outcome::Refused(Refused::NoLeader));
            self.end_write(tag, write, outcome, out);
        }
    }

    /// Ends the forwarded and the undone writes whose time is up. The replica does that for those that it has.
    pub(super) fn expire_writes(&mut self, out: &mut Actions<S>) {
        self.expire_strays(out);
        let (now, grace) = (self.now.mono, self.grace());
        let writes = &mut self.requests.writes;
        if writes.running() == 0 && now >= writes.rests_until && !writes.undone.is_empty() {
            // In the queue they are refused if there is no hope for a leader. The next round needs a new number.
            writes.round = writes.round.wrapping_add(1);
            self.counters.resent += writes.requeue();
        }
        let end = |write: &Asked| write.deadline.saturating_add(grace);
        let is_forwarded = writes.forwarded().is_some();
        let late = writes.close_all(|_, write| is_forwarded && end(write) <= now);
        let (refused, undone) =
            mem::take(&mut writes.undone).into_iter().partition(|(_, it)| it.deadline <= now);
        writes.undone = undone;
        let open =
            writes.open.iter().map(|(_, write)| end(write)).filter(|end| is_forwarded && *end < Micros::MAX);
        let rest = Some(writes.rests_until).filter(|until| *until > now);
        if let Some(next) = open.chain(writes.undone.values().map(|write| write.deadline)).chain(rest).min() {
            self.requests.wake_by(next);
        }
        late.iter().for_each(|(_, write)| self.answer(write, Outcome::Undetermined, out));
        BTreeMap::values(&refused).for_each(|write| self.refuse(write, Refused::Busy, out));
    }

    /// Ends the forwarded writes because this node stops, and with `replica_too` those in its replica.
    pub(super) fn end_writes(&mut self, replica_too: bool, out: &mut Actions<S>) {
        self.end_strays(|_, _| Some(Outcome::Undetermined), out);
        let ends = replica_too || self.requests.writes.forwarded().is_some();
        for (_, write) in self.requests.writes.close_all(|_, _| ends) {
            self.answer(&write, Outcome::Undetermined, out);
        }
    }
}
