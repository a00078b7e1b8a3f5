//! Closes a connection so that its client moves to another node, when this node is shutting down, is cut off,
//! or belongs to a retired shard. Closing is better than an error: client libraries reconnect after a closed
//! connection, whereas many workers exit after an error.
//!
//! The moment of closing matters. If the connection closes in the middle of a pipeline, a library may send the
//! whole pipeline again. If it closes just as the client sends its next command, a library without retries
//! fails. A [draining](crate::gateway::Process::draining) connection therefore holds its replies back until the
//! client has been quiet for a moment. The client is then waiting for the replies, and receives them together
//! with the end of the stream.

use alloc::boxed::Box;

use crate::gateway::connection::admission::confirmation::BARRIER;
use crate::gateway::connection::step::Phase;
use crate::gateway::connection::{Connection, Event, Step};
use crate::replica::Outcome;
use crate::time::Micros;

/// The silence after which a client is assumed to have finished sending its pipeline.
const QUIET: Micros = 100_000;

/// The maximum time for which replies are held back from a client that keeps sending.
const MOST_HELD: Micros = 500_000;

/// The silence after which a draining connection is closed if its client is not waiting for a reply.
const IDLE: Micros = 1_000_000;

#[derive(Debug)]
pub(in crate::gateway::connection) struct Drain {
    /// The time at which input last arrived.
    heard_at: Micros,
    /// The time since which the output has been held back, or `None` if it is not held back.
    held_since: Option<Micros>,
}

impl Connection {
    #[inline]
    pub(in crate::gateway::connection) fn is_output_held(&self) -> bool {
        self.drain.as_ref().is_some_and(|drain| drain.held_since.is_some())
    }

    /// Handles an event while the node is draining, is cut off from the leader, or belongs to a retired shard.
    /// After the normal step, closes the connection if its client should move to another node.
    #[cold]
    pub(in crate::gateway::connection) fn on_event_while_leaving(
        &mut self,
        event: Event,
        step: &mut Step<'_>,
    ) {
        let (now, process) = (step.now.mono, step.context.process);
        let is_reply = matches!(event, Event::Reply { number, .. } if number != BARRIER);
        let has_failed =
            matches!(event, Event::Reply { outcome: Outcome::Refused(_) | Outcome::Undetermined, .. })
                && is_reply;
        if process.draining {
            let heard_at = self.client.last_activity;
            let drain = self.drain.get_or_insert_with(|| Box::new(Drain { heard_at, held_since: None }));
            drain.heard_at = if matches!(event, Event::Input) { now } else { drain.heard_at };
        }
        self.on_event(event, step);
        self.hold_output(is_reply, now);
        // Decide whether a node that is cut off is useless to this client. A `READONLY` client can still read
        // locally, so it stays until a request fails. Admin connections stay too, because of the `uses_data`
        // check below.
        let is_stuck =
            has_failed || self.is_waiting() || (self.queue.is_empty() && !self.reads_locally(step));
        // In a retired shard, subscribers, blocked clients and caching clients would wait forever for events
        // that reach only the other groups.
        let listens = self.subscriber.is_some() || self.is_waiting() || self.tracking.is_some();
        let ends = (process.cut_off && self.uses_data && is_stuck)
            || (process.sharding.is_retired && listens)
            || self.drained_at().is_some_and(|at| at <= now);
        if ends && self.phase == Phase::Open {
            self.on_event(Event::Kill, step);
            self.hold_output(false, now);
        }
    }

    /// Starts, continues or stops holding back the output of a draining connection.
    ///
    /// Holding starts when a reply arrives from the node, provided that the connection could close after that
    /// reply. It stops after `MOST_HELD`, or when the output buffer is full.
    fn hold_output(&mut self, is_reply: bool, now: Micros) {
        let may_end = self.uses_data && self.subscriber.is_none() && !self.is_midway();
        let may_hold =
            may_end && (1..self.output_limit).contains(&self.output.len()) && self.phase != Phase::Closed;
        if let Some(Drain { held_since, .. }) = self.drain.as_deref_mut() {
            *held_since =
                held_since.or(is_reply.then_some(now)).filter(|since| may_hold && now < since + MOST_HELD);
        }
    }

    /// Returns whether the client is in the middle of something that it could not continue on another
    /// connection: a transaction, a WATCH, a chunked reply or a blocking command.
    fn is_midway(&self) -> bool {
        self.transaction.is_some() || !self.watched.is_empty() || self.long.is_some() || self.is_waiting()
    }

    /// Returns the time at which a draining connection closes unless more input arrives, or `None` if it still
    /// has work in progress.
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
