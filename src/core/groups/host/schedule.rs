//! Decides which part of a host runs next, so that a step costs nothing for the parts that are idle.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

use super::Party;
use crate::groups::{MemberId, StreamId};
use crate::node::LinkId;
use crate::time::Micros;

/// A part of a host that makes steps of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Actor {
    /// A member together with its doors.
    Member(MemberId),
    Client(u64),
    Visitor(StreamId),
}

/// Whoever reads and writes one end of a stream.
#[derive(Debug, Clone, Copy)]
pub(super) enum Owner {
    /// A link of a member's door, or for [`Party::Host`] of the member itself.
    Member(MemberId, Party, LinkId),
    Client(u64, LinkId),
    Visitor(StreamId),
    /// The driver, for a remote client.
    Driver(StreamId),
}

#[derive(Debug, Default)]
struct Entry {
    is_queued: bool,
    timer: Option<Micros>,
}

#[derive(Debug, Default)]
pub(super) struct Schedule {
    entries: BTreeMap<Actor, Entry>,
    queue: VecDeque<Actor>,
    /// The actors that want to go on at once. They wait for the host's next step, so that callers and sockets come between.
    next_step: Vec<Actor>,
    timers: BTreeSet<(Micros, Actor)>,
}

impl Schedule {
    /// Lets `actor` run after those that are waiting.
    pub(super) fn wake(&mut self, actor: Actor) {
        if !core::mem::replace(&mut self.entries.entry(actor).or_default().is_queued, true) {
            self.queue.push_back(actor);
        }
    }

    pub(super) fn begin_step(&mut self, now: Micros) {
        while let Some(actor) = self.next_step.pop() {
            self.wake(actor);
        }
        while let Some(&(_, actor)) = self.timers.first().filter(|it| it.0 <= now) {
            self.timers.pop_first();
            self.entries.entry(actor).or_default().timer = None;
            self.wake(actor);
        }
    }

    pub(super) fn next(&mut self) -> Option<Actor> {
        let actor = self.queue.pop_front()?;
        self.entries.entry(actor).and_modify(|it| it.is_queued = false);
        Some(actor)
    }

    /// Lets `actor` run at its `deadline`. An earlier timer stays, because most deadlines move on with each step, and one
    /// needless step costs less than moving the timer each time.
    pub(super) fn arm(&mut self, actor: Actor, deadline: Option<Micros>, now: Micros) {
        let Some(at) = deadline else { return };
        if at <= now {
            return self.next_step.push(actor);
        }
        let timer = &mut self.entries.entry(actor).or_default().timer;
        if timer.is_none_or(|earlier| at < earlier) {
            timer.replace(at).map(|later| self.timers.remove(&(later, actor)));
            self.timers.insert((at, actor));
        }
    }

    /// Forgets an actor that has ended.
    pub(super) fn remove(&mut self, actor: Actor) {
        if let Some(at) = self.entries.remove(&actor).and_then(|it| it.timer) {
            self.timers.remove(&(at, actor));
        }
    }

    pub(super) fn has_queue(&self) -> bool {
        !self.queue.is_empty()
    }

    pub(super) fn deadline(&self) -> Option<Micros> {
        if self.has_queue() || !self.next_step.is_empty() {
            Some(0)
        } else {
            self.timers.first().map(|it| it.0)
        }
    }
}
