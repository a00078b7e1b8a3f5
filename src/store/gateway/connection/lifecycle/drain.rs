//! Closes a connection so that its client moves to another node. Libraries connect again after a closed connection,
//! and many workers exit after an error.
//!
//! A library may send a whole pipeline again if the end cuts it. One that does not retry fails if the end overtakes
//! its next command. So a [draining](crate::gateway::Process::draining) connection holds its replies back until the
//! client has been quiet for a moment. That client waits for them, and gets them together with the end.

use alloc::boxed::Box;

use crate::gateway::connection::step::Phase;
use crate::gateway::connection::{Connection, Event, Step};
use crate::replica::Outcome;
use crate::time::Micros;

/// A client that has sent nothing for so long is not within a pipeline.
const QUIET: Micros = 100_000;

/// The longest that replies are held back from a client that is never quiet.
const MOST_HELD: Micros = 500_000;

/// A connection that waits for no reply is closed after so much silence.
const IDLE: Micros = 1_000_000;

#[derive(Debug)]
pub(in crate::gateway::connection) struct Drain {
    /// When the last input came.
    heard_at: Micros,
    /// Since when the output is held back.
    held_since: Option<Micros>,
}

impl Connection {
    #[inline]
    pub(in crate::gateway::connection) fn is_output_held(&self) -> bool {
        self.drain.as_ref().is_some_and(|drain| drain.held_since.is_some())
    }

    /// Handles an event at a node that is draining, is cut off, or belongs to a retired shard.
    #[cold]
    pub(in crate::gateway::connection) fn on_event_while_leaving(
        &mut self,
        event: Event,
        step: &mut Step<'_>,
    ) {
        let (now, process) = (step.now.mono, step.context.process);
        let is_reply = matches!(event, Event::Reply { .. });
        let has_failed =
            matches!(event, Event::Reply { outcome: Outcome::Refused(_) | Outcome::Undetermined, .. });
        if process.draining {
            let heard_at = self.client.last_activity;
            let drain = self.drain.get_or_insert_with(|| Box::new(Drain { heard_at, held_since: None }));
            drain.heard_at = if matches!(event, Event::Input) { now } else { drain.heard_at };
        }
        self.on_event(event, step);
        self.hold_output(is_reply, now);
        // An operator's connection asks only about the node, and one after READONLY can still read.
        let is_stuck =
            has_failed || self.is_waiting() || (self.queue.is_empty() && !self.reads_locally(step));
        // These clients would wait for messages, elements or invalidations that only reach other groups.
        let listens = self.subscriber.is_some() || self.is_waiting() || self.tracking.is_some();
        let ends = (process.cut_off && self.uses_data && is_stuck)
            || (process.sharding.is_retired && listens)
            || self.drained_at().is_some_and(|at| at <= now);
        if ends && self.phase == Phase::Open {
            self.on_event(Event::Kill, step);
            self.hold_output(false, now);
        }
    }

    /// Holds the output back from a reply of the node on, unless the connection cannot end behind that.
    fn hold_output(&mut self, is_reply: bool, now: Micros) {
        let may_end = self.uses_data && self.subscriber.is_none() && !self.is_midway();
        let may_hold =
            may_end && (1..self.output_limit).contains(&self.output.len()) && self.phase != Phase::Closed;
        if let Some(Drain { held_since, .. }) = self.drain.as_deref_mut() {
            *held_since =
                held_since.or(is_reply.then_some(now)).filter(|since| may_hold && now < since + MOST_HELD);
        }
    }

    /// Whether the client has begun something that another connection could not continue.
    fn is_midway(&self) -> bool {
        self.transaction.is_some() || !self.watched.is_empty() || self.long.is_some() || self.is_waiting()
    }

    /// When a draining connection closes, unless more input comes.
    fn drained_at(&self) -> Option<Micros> {
        let drain = self.drain.as_ref()?;
        let has_input = !self.inbound.input.filled().is_empty() || self.inbound.parser.is_in_array();
        let is_settled = self.queue.is_empty() && self.held.is_none() && !has_input && !self.is_midway();
        let silence = if drain.held_since.is_some() { QUIET } else { IDLE };
        (is_settled && self.phase == Phase::Open).then(|| drain.heard_at.saturating_add(silence))
    }

    #[cold]
    pub(in crate::gateway::connection) fn wake_for_drain(&self) -> Option<Micros> {
        let release = self.drain.as_ref()?.held_since.map(|since| since + MOST_HELD);
        [self.deadline(), self.drained_at(), release].into_iter().flatten().min()
    }
}
