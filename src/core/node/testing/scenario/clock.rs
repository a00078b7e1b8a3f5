//! The time that the state sees, which stands still until a move lets it jump.
//!
//! Simulating a lease of five minutes would take 6,000 heartbeats, and moving the nodes' clocks would cause elections
//! that blur the moment of the expiry. So the state has a time of its own: every entry from a certain timestamp on
//! reaches it with the target of the jump. That is a function of the log, and therefore the same at all nodes and after
//! any restart. Deleting a fault from a script leaves the times of its commands as they were.

use alloc::vec::Vec;

use super::script::Line;
use crate::node::testing::cluster::wall;
use crate::replica::Context;
use crate::time::{Micros, Millis};

/// The state's time at the start of a run. A full second would hide mistakes in rounding.
const START: Millis = wall(500_000);

/// A deadline that is more than a century away stands for "never".
const END: Millis = START + 100 * 365 * 86_400_000;

#[derive(Debug)]
struct Jump {
    made_at: Micros,
    /// The first timestamp of an entry that sees the jump.
    from: Millis,
    target: Millis,
}

#[derive(Debug, Default)]
pub(super) struct Clock {
    jumps: Vec<Jump>,
    /// The latest timestamp that a state has been given. A jump must not change the past.
    seen: Millis,
}

impl Clock {
    fn after(&self, has_happened: impl Fn(&&Jump) -> bool) -> Millis {
        self.jumps.iter().rfind(has_happened).map_or(START, |it| it.target)
    }

    pub(super) fn now(&self) -> Millis {
        self.after(|_| true)
    }

    /// Returns the state's time at the cluster's monotonic `time`.
    pub(super) fn at(&self, time: Micros) -> Millis {
        self.after(|it| it.made_at < time)
    }

    /// Returns the context that the state gets in place of the node's `context`.
    pub(super) fn context(&mut self, context: Context) -> Context {
        self.seen = self.seen.max(context.unix_ms);
        Context { term: context.term, ..Context::at(context.index, self.time_of(context.unix_ms)) }
    }

    /// Returns the state's time at an entry with this `timestamp`.
    pub(super) fn time_of(&self, timestamp: Millis) -> Millis {
        self.after(|it| it.from <= timestamp)
    }

    /// Returns the timestamp from which entries reach the state's `deadline`, unless that needs another jump.
    pub(super) fn timestamp_of(&self, deadline: Millis) -> Option<Millis> {
        let first = || self.jumps.get(self.jumps.partition_point(|it| it.target < deadline));
        (deadline <= START).then_some(0).or_else(|| first().map(|it| it.from))
    }

    /// Makes the jump of `line` at the cluster's time `now`. Returns `false` if the jump has no target.
    pub(super) fn jump(&mut self, line: &Line, deadline: Option<Millis>, now: Micros) -> bool {
        let target = match line {
            Line::Skip(time) => self.now().checked_add(*time),
            Line::BeforeDeadline => deadline.and_then(|it| it.checked_sub(1)),
            _ => deadline,
        };
        let Some(target) = target.filter(|it| *it < END) else { return false };
        self.jumps.push(Jump { made_at: now, from: self.seen + 1, target: target.max(self.now()) });
        true
    }
}
