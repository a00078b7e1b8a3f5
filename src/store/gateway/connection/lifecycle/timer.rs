//! When a connection must be woken, and the silence that closes it.

use crate::gateway::connection::Connection;
use crate::gateway::connection::replies::queue::Stamp;
use crate::gateway::connection::step::{Held, Phase};
use crate::gateway::reply::Reply;
use crate::gateway::settings::Deadlines;
use crate::time::{Micros, Now};

impl Connection {
    pub(in crate::gateway::connection) fn deadline(&self) -> Option<Micros> {
        match self.phase {
            Phase::Closed => return None,
            _ if self.redirect_due.is_some() => return self.redirect_due,
            _ if self.long.is_some() => return self.wake_for_chunk(),
            // A connection that was told to close between two steps has yet to end its wait.
            Phase::Closing if self.is_finished() || self.is_waiting() => return Some(0),
            // No timeout applies any more. The refusal of a ONCE may still wait for the output.
            Phase::Closing => return (self.held.is_some() && self.is_runnable()).then_some(0),
            // Input that waited for the output is parsed at once.
            Phase::Open if self.is_runnable() => return Some(0),
            Phase::Open => {}
        }
        if let Some(Held::Paused(until, ..)) = self.held {
            return Some(until);
        }
        if !self.queue.pending().is_empty() {
            return self.blocking()?.due();
        }
        if self.held.is_some() && !self.stopped_by_output {
            // The client is not idle: its write waits for memory.
            return None;
        }
        let silence = self.timeout().map(|timeout| self.client.last_activity.saturating_add(timeout));
        self.login.deadline.map_or(silence, |login| Some(silence.map_or(login, |at| at.min(login))))
    }

    /// Whether input is waiting that can be parsed, after the output that stopped it was written.
    fn is_runnable(&self) -> bool {
        self.stopped_by_output && !self.has_much_output()
    }

    fn timeout(&self) -> Option<Micros> {
        let Deadlines { first_command, stalled_command, idle } = self.deadlines;
        let first = first_command.filter(|_| !self.inbound.has_sent_command);
        let next = if self.inbound.parser.is_midway(&self.inbound.input) {
            stalled_command
        } else {
            idle.filter(|_| self.subscriber.is_none() && !self.modes.is_monitor)
        };
        if self.inbound.has_sent_command { next } else { first.into_iter().chain(next).min() }
    }

    pub(in crate::gateway::connection) fn on_wake(&mut self, now: Now) {
        let late =
            self.queue.pending().is_empty() && self.deadline().is_some_and(|at| at > 0 && at <= now.mono);
        let waits_for_node = self.held.is_some() && !self.stopped_by_output;
        if late && self.redirect_due.is_none() && !waits_for_node && self.phase == Phase::Open {
            self.current = Stamp::default();
            if self.login.is_in_reserve && self.login.user().is_none() {
                let error = self.close_over_limit();
                self.answer_now(Reply::error(error));
            } else if self.inbound.parser.is_midway(&self.inbound.input) {
                self.answer_now(Reply::error("ERR half a command came, and nothing more for a long time"));
            }
            self.close_after_replies();
        }
        self.inbound.input.release();
    }
}
