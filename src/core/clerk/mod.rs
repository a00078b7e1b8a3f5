//! The client's side of exactly-once, for any state machine: it finds the leader, retries, and runs each
//! write once.
//!
//! When a reply does not arrive, a client cannot know whether its write has run. Giving up may lose the
//! write, and sending it again may run it twice. A [`Clerk`] therefore opens a *session*, and numbers its
//! writes within it. The cluster keeps the reply to each number, and answers a repeated number with the kept
//! reply (section 6.3 of [Ongaro's dissertation](https://github.com/ongardie/dissertation)).
//!
//! ```text
//!  clerk                           cluster
//!    │ ── write 7: append "b" ──►  runs it, and keeps the reply
//!    │        ✕ ◄── reply ───────  the leader crashes
//!    │ ── write 7: append "b" ──►  the next leader finds the kept reply
//!    │ ◄───────── reply ─────────  "b" was appended once
//! ```
//!
//! A clerk is a pure state machine like a node. A *call* is what the caller wants done, and each time that
//! the clerk sends it is an *attempt*. The driver carries attempts to nodes and outcomes back, by any means
//! that delivers each attempt at most once. `quorate-tokio` and the [test
//! cluster](crate::node::testing::Cluster) have clerks built in. [`client::Clerk`](crate::client::Clerk) does
//! the same for the Redis protocol.
//!
//! ```
//! use quorate_core::clerk::{Action, Call, Clerk, Config, Event};
//! use quorate_core::raft::NodeId;
//! use quorate_core::replica::{Outcome, Request};
//!
//! // A real driver draws the nonce at random.
//! let mut clerk = Clerk::new(Config::new([NodeId(1), NodeId(2)], 42));
//! let actions = clerk.step(0, Event::Call { tag: "mine", call: Call::Write("append b".into()) });
//! assert!(matches!(actions[0], Action::Send { attempt: 1, request: Request::OpenSession { .. }, .. }));
//!
//! let once = Request::Once { session: 9, seq: 1, ack: 1, command: "append b".into() };
//! let actions = clerk.step(0, Event::Answer { attempt: 1, outcome: Outcome::SessionOpened(9) });
//! assert_eq!(actions, [Action::Send { to: NodeId(1), attempt: 2, timeout: 2_000_000, request: once.clone() }]);
//!
//! // The connection breaks, so the other node gets the same number.
//! let actions = clerk.step(0, Event::Lost { attempt: 2 });
//! assert_eq!(actions, [Action::Send { to: NodeId(2), attempt: 3, timeout: 2_000_000, request: once }]);
//!
//! let actions = clerk.step(0, Event::Answer { attempt: 3, outcome: Outcome::Reply("ab".into()) });
//! assert_eq!(actions, [Action::Done { tag: "mine", result: Ok(Outcome::Reply("ab".into())) }]);
//! ```
//!
//! Calls that are in progress together may run in any order. To order two calls, wait for the first.
//!
//! # The files
//!
//! `call.rs` has what a caller asks for and how that can fail, `session.rs` the numbers of writes, and
//! `retry.rs` what follows from each outcome. This file has the queues and the timers.

mod call;
mod retry;
mod session;
#[cfg(test)]
mod tests;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::mem;

pub use call::{Call, CallError};

use self::session::{Number, Session};
use crate::raft::NodeId;
use crate::replica::{Outcome, Refused, Request};
use crate::time::Micros;

/// How long the clerk waits for an answer beyond the timeout of its attempt. A node that honours the
/// timeout can then still say that the request was not done.
const GRACE: Micros = 100_000;

/// Identifies one attempt. A clerk counts them from 1.
pub type AttemptId = u64;

/// The settings of a [`Clerk`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Config {
    /// The nodes that the driver can reach. The clerk begins with the first.
    pub nodes: Vec<NodeId>,
    /// Names the clerk's session. **Draw it at random for each clerk.** Two clerks with one nonce would share
    /// their numbers, so that the writes of one would get the replies of the other and never run.
    pub nonce: u128,
    /// How long a call is retried, in microseconds. 10 s by default.
    pub call_timeout: Micros,
    /// How long one node may take before the next is asked, in microseconds. 2 s by default.
    pub attempt_timeout: Micros,
    /// The most calls in progress, 65,536 by default. Further calls are refused as [`Refused::Busy`].
    pub max_calls: usize,
    /// The most bytes of their commands and queries, 256 MiB by default.
    pub max_bytes: usize,
}

impl Config {
    /// The defaults, with these [`nodes`](Self::nodes) and this random [`nonce`](Self::nonce).
    pub fn new(nodes: impl IntoIterator<Item = NodeId>, nonce: u128) -> Self {
        Self {
            nodes: nodes.into_iter().collect(),
            nonce,
            call_timeout: 10_000_000,
            attempt_timeout: 2_000_000,
            max_calls: 1 << 16,
            max_bytes: 256 << 20,
        }
    }
}

/// Something that happened to a clerk. Events about an attempt that has timed out are ignored.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event<T> {
    /// A new call. It gets exactly one [`Action::Done`].
    Call {
        /// Comes back with the result: an id, or the channel on which the caller waits.
        tag: T,
        /// What to do.
        call: Call,
    },
    /// A node has answered an attempt.
    Answer {
        /// The attempt.
        attempt: AttemptId,
        /// The outcome of the node's [`Reply`](crate::node::Action::Reply).
        outcome: Outcome,
    },
    /// The attempt has certainly not reached its node, for example because the connection was refused.
    Unsent {
        /// The attempt.
        attempt: AttemptId,
    },
    /// No answer will come, and the attempt may have reached its node. Without this event, the clerk waits for
    /// the timeout.
    Lost {
        /// The attempt.
        attempt: AttemptId,
    },
    /// Take no more calls and retry nothing. The session is closed once no write is under way. A session that
    /// is never closed expires after an hour by default.
    Close,
    /// The time of the last [`Action::WakeAt`] has come.
    Wake,
}

/// What the driver of a clerk has to do.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Action<T> {
    /// Carry a request to a node, and step [`Event::Answer`] with its outcome.
    Send {
        /// The node.
        to: NodeId,
        /// The attempt.
        attempt: AttemptId,
        /// How long the node may take, in microseconds. Use it for the deadline of the node's request.
        timeout: Micros,
        /// The request.
        request: Request,
    },
    /// A call has ended.
    Done {
        /// The tag of its [`Event::Call`].
        tag: T,
        /// An outcome that says *done*, such as [`Outcome::Reply`], or the error.
        result: Result<Outcome, CallError>,
    },
    /// Step [`Event::Wake`] at this time. Replaces every earlier `WakeAt`.
    WakeAt(Micros),
}

/// A call in progress. It is in exactly one of the clerk's four queues.
#[derive(Debug)]
struct Pending<T> {
    /// `None` for the requests by which the clerk opens and closes its session.
    tag: Option<T>,
    call: Call,
    /// No attempt begins after this time.
    deadline: Micros,
    /// When its attempt times out, or its pause ends.
    due: Micros,
    /// The node of its last attempt.
    node: NodeId,
    attempts: u32,
    /// The number of a write, from its first attempt on.
    number: Option<Number>,
    /// How many lower numbers its last attempt has left unacknowledged.
    unacknowledged: usize,
    /// Whether an earlier attempt may have run, or may still run.
    is_in_doubt: bool,
    /// Why the last attempt has failed.
    error: CallError,
}

/// Retries calls until they are done, and runs each write exactly once. See [the module](self).
///
/// `T` is the type of the tags by which the driver recognises its calls.
#[derive(Debug)]
pub struct Clerk<T = u64> {
    config: Config,
    now: Micros,
    /// The position in `config.nodes` of the node that gets the next attempt.
    target: usize,
    session: Session,
    /// Writes that wait for a session, or for a number within its window.
    unnumbered: VecDeque<Pending<T>>,
    /// Calls whose answer is awaited.
    sent: BTreeMap<AttemptId, Pending<T>>,
    /// Calls that wait before their next attempt.
    backing_off: Vec<Pending<T>>,
    /// Writes in doubt that a full session has refused, by ascending number. Each waits until its number is the
    /// lowest: if a higher number ran first, its reply could fill the session and lock the lower one out.
    held: VecDeque<Pending<T>>,
    last_attempt: AttemptId,
    /// The bytes of all calls in progress.
    bytes: usize,
    /// No later than the first time at which a call needs attention.
    due: Option<Micros>,
    /// The time of the last `WakeAt`, until it has come.
    wake_at: Option<Micros>,
    is_closed: bool,
}

impl<T> Clerk<T> {
    /// A clerk without calls. It opens its session with the first write.
    pub fn new(config: Config) -> Self {
        Self {
            session: Session::new(config.nonce),
            config,
            now: 0,
            target: 0,
            unnumbered: VecDeque::new(),
            sent: BTreeMap::new(),
            backing_off: Vec::new(),
            held: VecDeque::new(),
            last_attempt: 0,
            bytes: 0,
            due: None,
            wake_at: None,
            is_closed: false,
        }
    }

    /// Replaces [`Config::nodes`], after a change of the membership.
    pub fn set_nodes(&mut self, nodes: impl IntoIterator<Item = NodeId>) {
        let target = self.config.nodes.get(self.target).copied();
        self.config.nodes = nodes.into_iter().collect();
        self.target = self.config.nodes.iter().position(|&node| Some(node) == target).unwrap_or(0);
    }

    /// The number of calls in progress, including the clerk's own request for a session.
    pub fn pending(&self) -> usize {
        self.unnumbered.len() + self.sent.len() + self.backing_off.len() + self.held.len()
    }

    /// Steps one event, and returns its actions. `now` is a monotonic clock in microseconds.
    pub fn step(&mut self, now: Micros, event: Event<T>) -> Vec<Action<T>> {
        let mut out = Vec::new();
        self.step_into(now, [event], &mut out);
        out
    }

    /// Steps a batch of events, and adds the actions to `out`.
    pub fn step_into(
        &mut self,
        now: Micros,
        events: impl IntoIterator<Item = Event<T>>,
        out: &mut Vec<Action<T>>,
    ) {
        self.now = self.now.max(now);
        for event in events {
            match event {
                Event::Call { tag, call } => self.admit(tag, call, out),
                Event::Answer { attempt, outcome } => self.end_attempt(attempt, Some(outcome), out),
                Event::Lost { attempt } => self.end_attempt(attempt, Some(Outcome::Undetermined), out),
                Event::Unsent { attempt } => self.end_attempt(attempt, None, out),
                Event::Close => self.close(out),
                Event::Wake => self.wake(out),
            }
        }
        self.number_writes(out);
        if let Some(due) = self.due.filter(|&due| self.wake_at.is_none_or(|at| due < at)) {
            self.wake_at = Some(due);
            out.push(Action::WakeAt(due));
        }
    }

    fn admit(&mut self, tag: T, call: Call, out: &mut Vec<Action<T>>) {
        let refused = if self.is_closed {
            Refused::Stopping
        } else if call.len() > self.config.max_bytes {
            Refused::TooLarge
        } else if self.pending() >= self.config.max_calls || call.len() > self.config.max_bytes - self.bytes {
            Refused::Busy
        } else {
            return self.begin(Some(tag), call, out);
        };
        out.push(Action::Done { tag, result: Err(CallError::Refused(refused)) });
    }

    fn begin(&mut self, tag: Option<T>, call: Call, out: &mut Vec<Action<T>>) {
        if tag.is_some() {
            self.bytes += call.len();
        }
        let deadline = self.now.saturating_add(self.config.call_timeout);
        let pending = Pending {
            tag,
            call,
            deadline,
            due: deadline,
            node: NodeId(0),
            attempts: 0,
            number: None,
            unacknowledged: 0,
            is_in_doubt: false,
            error: CallError::TimedOut,
        };
        self.send(pending, out);
    }

    /// Makes the next attempt. A write that has no number in the current session waits for one.
    fn send(&mut self, mut pending: Pending<T>, out: &mut Vec<Action<T>>) {
        let request = match (&pending.call, pending.number) {
            (Call::Read(query), _) => Request::Read(query.clone()),
            (Call::Other(request), _) => request.clone(),
            (Call::Write(command), Some(number)) if self.session.has(number) => {
                pending.unacknowledged = self.session.unacknowledged_below(number);
                self.session.request(number, command.clone())
            }
            // The session has expired, and its kept replies are gone. The write may have run in it.
            (Call::Write(_), Some(_))
                if pending.is_in_doubt && !planted!("clerk-repeats-in-a-new-session") =>
            {
                return self.fail(pending, out);
            }
            (Call::Write(_), _) => {
                pending.number = None;
                self.wake_by(pending.deadline);
                return self.unnumbered.push_back(pending);
            }
        };
        let Some(&to) = self.config.nodes.get(self.target) else { return self.fail(pending, out) };
        let timeout = self.config.attempt_timeout.min(pending.deadline.saturating_sub(self.now));
        pending.due = self.now.saturating_add(timeout).saturating_add(GRACE);
        pending.node = to;
        pending.attempts += 1;
        self.wake_by(pending.due);
        self.last_attempt += 1;
        self.sent.insert(self.last_attempt, pending);
        out.push(Action::Send { to, attempt: self.last_attempt, timeout, request });
    }

    /// Sends waiting writes as far as the window allows, and opens or closes the session if that is due.
    fn number_writes(&mut self, out: &mut Vec<Action<T>>) {
        while let Some(number) = self.held.front().and_then(|it| it.number)
            && (!self.session.has(number) || self.session.unacknowledged_below(number) == 0)
            && let Some(write) = self.held.pop_front()
        {
            self.send(write, out);
        }
        while self.held.is_empty()
            && !self.unnumbered.is_empty()
            && let Some(number) = self.session.next_number()
            && let Some(mut write) = self.unnumbered.pop_front()
        {
            write.number = Some(number);
            self.send(write, out);
        }
        let own = if self.is_closed {
            self.session.close()
        } else if self.unnumbered.is_empty() {
            None
        } else {
            self.session.open()
        };
        if let Some(request) = own {
            self.begin(None, Call::Other(request), out);
        }
    }

    /// Ends a call with the error of its last attempt, unless any attempt may have run.
    fn fail(&mut self, pending: Pending<T>, out: &mut Vec<Action<T>>) {
        let error = if pending.is_in_doubt { CallError::Undetermined } else { pending.error.clone() };
        self.finish(pending, Err(error), out);
    }

    fn finish(&mut self, pending: Pending<T>, result: Result<Outcome, CallError>, out: &mut Vec<Action<T>>) {
        if let Some(number) = pending.number {
            self.session.release(number);
        }
        let Some(tag) = pending.tag else { return self.end_own_request(pending.deadline, result, out) };
        self.bytes -= pending.call.len();
        out.push(Action::Done { tag, result });
    }

    /// The request that opens or closes the session has ended.
    fn end_own_request(
        &mut self,
        deadline: Micros,
        result: Result<Outcome, CallError>,
        out: &mut Vec<Action<T>>,
    ) {
        if let Ok(Outcome::SessionOpened(id)) = result {
            return self.session.opened(Some(id));
        }
        self.session.opened(None);
        // The writes that were waiting when the request began share its fate, and later ones get a new request.
        // None of them was sent, so none is undetermined.
        let error = result.err().filter(|it| *it != CallError::Undetermined).unwrap_or(CallError::TimedOut);
        self.fail_unnumbered(deadline, &error, out);
    }

    /// Ends the waiting writes whose deadline is not after `until`.
    fn fail_unnumbered(&mut self, until: Micros, error: &CallError, out: &mut Vec<Action<T>>) {
        for write in mem::take(&mut self.unnumbered) {
            if write.deadline > until {
                self.unnumbered.push_back(write);
            } else {
                self.finish(write, Err(error.clone()), out);
            }
        }
    }

    fn close(&mut self, out: &mut Vec<Action<T>>) {
        self.is_closed = true;
        let queues = [
            mem::take(&mut self.unnumbered),
            mem::take(&mut self.backing_off).into(),
            mem::take(&mut self.held),
        ];
        for mut pending in queues.into_iter().flatten() {
            pending.error = CallError::Refused(Refused::Stopping);
            self.fail(pending, out);
        }
    }

    fn wake_by(&mut self, at: Micros) {
        self.due = Some(self.due.map_or(at, |due| due.min(at)));
    }

    fn wake(&mut self, out: &mut Vec<Action<T>>) {
        let now = self.now;
        let late: Vec<_> = self.sent.iter().filter(|(_, it)| it.due <= now).map(|(&id, _)| id).collect();
        for attempt in late {
            self.end_attempt(attempt, Some(Outcome::Undetermined), out);
        }
        let rested: Vec<_> = self.backing_off.extract_if(.., |it| it.due <= now).collect();
        for pending in rested {
            self.send(pending, out);
        }
        for write in mem::take(&mut self.held) {
            if write.deadline > now { self.held.push_back(write) } else { self.fail(write, out) }
        }
        self.fail_unnumbered(now, &self.opening_error().unwrap_or(CallError::TimedOut), out);
        let timers = self.sent.values().chain(&self.backing_off).map(|it| it.due);
        self.due = timers.chain(self.unnumbered.iter().chain(&self.held).map(|it| it.deadline)).min();
        self.wake_at = None;
    }

    /// Why the last attempt to open a session has failed. That is why the waiting writes cannot be sent.
    fn opening_error(&self) -> Option<CallError> {
        self.sent.values().chain(&self.backing_off).find(|it| it.tag.is_none()).map(|it| it.error.clone())
    }
}
