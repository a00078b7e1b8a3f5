//! Shares the time of a turn of the event loop among all connections.
//!
//! One event can release much work: `CLIENT UNPAUSE`, or one `RPUSH`, may free 600 pipelines of 1,000 commands each.
//! Running them at once would delay heartbeats, and cost an election. So an event only marks its connection as
//! *runnable*, and commands start nowhere but in [`RunQueue::run`].
//!
//! Each turn has one budget, which the waiting connections share equally. Work is estimated and not timed, so the
//! simulator makes the same decisions as a server. The unit is roughly a nanosecond.

use alloc::collections::VecDeque;
use core::mem;

use crate::gateway::connection::{Actions, Connection, Context, Event};
use crate::time::Now;

/// The work that all connections together may start in one turn.
const TURN: u64 = 8_000_000;

/// The least share of a turn, about 64 short commands. Shorter slices would need too many log entries.
const LEAST_SHARE: u64 = 24_000;

/// The work for a command, for a byte of its input or of a reply that needs no node, and for a subscription.
const COMMAND: u64 = 300;
const BYTE: u64 = 2;
const SUBSCRIPTION: u64 = 4_000;

/// The bytes of input from which a connection waits while the node is congested.
const LONG_INPUT: usize = 4 << 10;

/// A connection's part of the current turn.
#[derive(Debug)]
pub(in crate::gateway::connection) struct Slice {
    /// The connection starts commands while `spent` is below this. `u64::MAX` unless a [`RunQueue`] manages it.
    allowed: u64,
    spent: u64,
    /// Whether the last step has left a command that might have started.
    pub(in crate::gateway::connection) is_runnable: bool,
    pub(in crate::gateway::connection) is_queued: bool,
    has_new_input: bool,
}

impl Slice {
    pub(in crate::gateway::connection) const UNLIMITED: Self =
        Self { allowed: u64::MAX, spent: 0, is_runnable: false, is_queued: false, has_new_input: false };

    /// Returns whether the next command must wait for another slice, and marks the connection as runnable if so.
    #[inline]
    pub(in crate::gateway::connection) fn must_yield(&mut self) -> bool {
        self.is_runnable = self.spent >= self.allowed;
        self.is_runnable
    }

    /// Counts a command that has `bytes` of input and of its own reply.
    #[inline]
    pub(in crate::gateway::connection) fn add_command(&mut self, bytes: u64) {
        self.spent = self.spent.wrapping_add(COMMAND + BYTE * bytes);
    }

    pub(in crate::gateway::connection) fn add_subscriptions(&mut self, count: usize) {
        self.spent = self.spent.wrapping_add(SUBSCRIPTION * count as u64);
    }
}

/// The connections that have commands to run, and the budget of the current turn of the event loop.
///
/// A driver calls [`manage`](Self::manage) for each new connection, [`push_input`](Self::push_input) in place of
/// stepping [`Event::Input`], and [`follow`](Self::follow) after any step. In each turn it calls
/// [`begin_turn`](Self::begin_turn), and [runs](Self::run) each connection that it can [`pop`](Self::pop).
///
/// A connection that no queue manages runs all the commands that it can in each step.
#[derive(Debug, Default)]
pub struct RunQueue {
    waiting: VecDeque<u64>,
    /// The connections with long input that wait until the node is not congested, oldest first.
    parked: VecDeque<u64>,
    is_congested: bool,
    /// The work and the number of connections that are left for this turn.
    left: u64,
    remaining: usize,
}

impl RunQueue {
    /// Keeps a new connection from starting commands outside of [`run`](Self::run), and queues its first step.
    pub fn manage(&mut self, connection: &mut Connection) {
        connection.slice.allowed = 0;
        self.push_input(connection);
    }

    /// Queues a connection whose input has grown.
    #[inline]
    pub fn push_input(&mut self, connection: &mut Connection) {
        connection.slice.has_new_input = true;
        self.follow(connection);
    }

    /// Queues a connection if its last step has made it runnable.
    #[inline]
    pub fn follow(&mut self, connection: &mut Connection) {
        let slice = &mut connection.slice;
        if (slice.is_runnable || slice.has_new_input) && !mem::replace(&mut slice.is_queued, true) {
            self.waiting.push_back(connection.id);
        }
    }

    /// Returns whether the next turn has nothing to run, so that the driver may sleep.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Says whether the node [is congested](crate::node::Node::is_congested). Meanwhile, connections with long input
    /// wait, because their commands would only use up their timeout in the node's queue. Afterwards they go first.
    #[inline]
    pub fn set_congested(&mut self, is_congested: bool) {
        self.is_congested = is_congested;
        while !is_congested && let Some(id) = self.parked.pop_back() {
            self.waiting.push_front(id);
        }
    }

    /// Returns the last value of [`set_congested`](Self::set_congested).
    pub fn is_congested(&self) -> bool {
        self.is_congested
    }

    /// Starts a turn, in which each connection that waits now runs at most once.
    pub fn begin_turn(&mut self) {
        (self.left, self.remaining) = (TURN, self.waiting.len());
    }

    /// Returns the id of the next connection to run, or `None` if the turn is over. That connection may have closed.
    #[inline]
    pub fn pop(&mut self) -> Option<u64> {
        self.remaining = self.remaining.checked_sub(1).filter(|_| self.left > 0)?;
        self.waiting.pop_front()
    }

    /// Steps the connection that [`pop`](Self::pop) has named, and lets it start commands for its share of the turn.
    pub fn run(&mut self, connection: &mut Connection, now: Now, context: &Context<'_>, out: &mut Actions) {
        if self.is_congested && connection.is_open() && connection.input_bytes() >= LONG_INPUT {
            return self.parked.push_back(connection.id);
        }
        let allowed = (self.left / (self.remaining as u64 + 1)).max(LEAST_SHARE);
        let before = mem::replace(&mut connection.slice, Slice { allowed, ..Slice::UNLIMITED });
        connection.step(now, if before.has_new_input { Event::Input } else { Event::Resume }, context, out);
        connection.slice.allowed = 0;
        self.left = self.left.saturating_sub(COMMAND + connection.slice.spent);
    }
}
