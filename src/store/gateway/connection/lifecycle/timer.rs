//! Computes when a connection must be woken next, and closes a connection whose client has been silent for too
//! long.

use crate::gateway::connection::Connection;
use crate::gateway::connection::replies::queue::Stamp;
use crate::gateway::connection::step::{Held, Phase};
use crate::gateway::reply::Reply;
use crate::gateway::settings::Deadlines;
use crate::time::{Micros, Now};

impl Connection {
    /// Returns when the connection needs its next `Event::Wake`, or `None` if it needs none. `Some(0)` means
    /// immediately.
    ///
    /// The cases are checked in order of priority. The login and idle timeouts apply only if the connection is
    /// not itself waiting for something, such as the node, a slot migration or the end of CLIENT PAUSE.
    pub(in crate::gateway::connection) fn deadline(&self) -> Option<Micros> {
        match self.phase {
            Phase::Closed => return None,
            _ if self.redirect_due.is_some() => return self.redirect_due,
            _ if self.long.is_some() => return self.wake_for_chunk(),
            // The connection may have started closing outside a step, for example by eviction. It needs a step
            // to emit `Action::Close`, or to end its blocking command.
            Phase::Closing if self.is_finished() || self.is_waiting() => return Some(0),
            // No timeout applies to a closing connection. It may still hold the request that refuses an
            // overlong `ONCE`, which can be sent once the output has drained.
            Phase::Closing => return (self.held.is_some() && self.has_drained()).then_some(0),
            // The output has drained, so the commands that were waiting for it can run immediately.
            Phase::Open if self.has_drained() => return Some(0),
            Phase::Open => {}
        }
        if self.slice.is_queued && self.queue.pending().is_empty() {
            // The client is not silent while its input waits for a slice.
            return self.login.deadline;
        }
        if let Some(Held::Paused(until, ..)) = self.held {
            return Some(until);
        }
        if !self.queue.pending().is_empty() {
            return self.blocking()?.due();
        }
        if self.held.is_some() && !self.stopped_by_output {
            // The idle timeout does not apply, because the client's write is waiting for a memory reservation.
            return None;
        }
        let silence = self.timeout().map(|timeout| self.client.last_activity.saturating_add(timeout));
        self.login.deadline.map_or(silence, |login| Some(silence.map_or(login, |at| at.min(login))))
    }

    /// Returns whether commands were stopped by a full output buffer, and that buffer has room again.
    fn has_drained(&self) -> bool {
        self.stopped_by_output && !self.has_much_output()
    }

    /// Returns the silence timeout that currently applies, depending on whether the client has sent a command
    /// yet and whether a command is incomplete. Subscribers and monitors have no idle timeout.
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

    /// Handles `Event::Wake`: starts closing the connection if its login or silence timeout has expired. The
    /// client gets an error if it exceeded the maximum number of clients or left a command incomplete.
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
