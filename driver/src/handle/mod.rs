//! Lets other threads of the same process send commands to a node, without a socket.
//!
//! A `Handle` puts each call into a shared inbox and wakes the event loop. The loop turns the call into a
//! request to the node, like a client's request, and the caller waits for the result through a `Pending`. Each
//! call gets its own connection id, so it never waits for another call, and is not affected when another call
//! is refused.
//!
//! This file has the caller's side. `calls.rs` has the event loop's side.

mod calls;

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use quorate::gateway::{Commands, Process};
use quorate::kv;
use quorate::node::Status;
use quorate::raft::RoleChange;
use quorate::redis::resp::Value;
use quorate::replica::{Outcome, Request};
use quorate::time::Millis;

pub(crate) use self::calls::Calls;
use crate::clients;
use crate::os::process;
use crate::os::wakeup::Wakeup;

/// A handle for sending commands to a node in the same process. Clones of a handle refer to the same node.
#[derive(Clone)]
pub struct Handle {
    inbox: Arc<Inbox>,
    commands: &'static Commands,
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handle").finish_non_exhaustive()
    }
}

/// The reason why a call returned no value.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum CallError {
    /// The command was not executed. The message gives the reason.
    NotDone(String),
    /// The service executed the command and replied with this error, such as `ERR no such queue`.
    Refused(String),
    /// The command may or may not have been executed, because the leader was lost or the request timed out.
    NotKnown,
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotDone(why) => write!(f, "not done: {why}"),
            Self::Refused(text) => f.write_str(text),
            Self::NotKnown => f.write_str("it is unknown whether the command was done"),
        }
    }
}

impl std::error::Error for CallError {}

/// A snapshot of the status of a node and of its process.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Facts {
    /// The status of the node.
    pub node: Status,
    /// The statistics and state of the process.
    pub process: Process,
    pub(crate) gauges: Gauges,
    pub(crate) lacks_files: bool,
    pub(crate) not_ready: Option<String>,
}

/// Values from the event loop that are needed only for monitoring.
#[derive(Debug, Clone)]
pub(crate) struct Gauges {
    /// The Unix time in milliseconds at which the node started. `last_backup` has the same unit.
    pub(crate) started: Millis,
    pub(crate) last_backup: Millis,
    pub(crate) refused: clients::Refused,
    /// The numbers of failed TLS handshakes, as `[clients, peers]`.
    pub(crate) failed_handshakes: [u64; 2],
    /// The health reports of the recent past, one set per second, oldest first.
    pub(crate) past: std::collections::VecDeque<Arc<quorate::node::Reports>>,
}

impl Handle {
    pub(crate) fn new(inbox: Arc<Inbox>, commands: &'static Commands) -> Self {
        Self { inbox, commands }
    }

    /// Returns a handle that is not connected to any node. Its calls fail as if the node had stopped.
    pub(crate) fn of_nobody() -> Self {
        Self { inbox: Arc::default(), commands: &Commands::KEY_VALUE }
    }

    /// Runs a command of the service, given as its name followed by its arguments. Server commands such as
    /// `INFO` are available only to network clients.
    ///
    /// A write is never sent twice. While there is no leader, the call waits for an election, up to the request
    /// timeout.
    pub fn call<A: AsRef<[u8]>>(&self, command: &[A]) -> Pending<Value> {
        let argv: Vec<Bytes> = command.iter().map(|word| Bytes::copy_from_slice(word.as_ref())).collect();
        let draw = || process::random_u128().unwrap_or_default() as u64;
        let (slot, pending) = pending(value);
        match self.commands.parse(&argv, draw) {
            Ok(call) => {
                let request = match call {
                    kv::Call::Write(command) => Request::Write(command),
                    kv::Call::Read(query) => Request::Read(query),
                };
                let name = argv.first().map_or(&[][..], |name| name);
                let level = self.commands.find(name).map_or(0, |info| info.level());
                self.inbox.push(LoopRequest::Request { request, level, slot });
            }
            Err(error) => slot.fill(Answer::Impossible(error.to_string())),
        }
        pending
    }

    /// Sends a raw request to the node: a command in the service's own encoding, a command within a session
    /// (which runs exactly once), or a membership change.
    pub fn request(&self, request: Request) -> Pending<Outcome> {
        let (slot, pending) = pending(outcome);
        self.inbox.push(LoopRequest::Request { request, level: 0, slot });
        pending
    }

    /// Returns the current status of the node and its process, for metrics and tests.
    pub fn status(&self) -> Pending<Facts> {
        let (slot, pending) = pending(facts);
        self.inbox.push(LoopRequest::Status(slot));
        pending
    }

    /// Waits until the node's role, term or known leader differs from `known`, and returns the new values. If
    /// `known` is `None`, returns the current values immediately. The wait has no timeout, and fails when the
    /// node stops.
    ///
    /// ```no_run
    /// # fn example(handle: quorate_driver::Handle) {
    /// let mut known = None;
    /// while let Ok(change) = handle.next_role(known).wait() {
    ///     println!("this node is now {:?} in term {}", change.role, change.term);
    ///     known = Some(change);
    /// }
    /// # }
    /// ```
    ///
    /// A partitioned leader notices the partition only after an election timeout, so two nodes may briefly both
    /// believe that they are the leader. Pass the term to external systems as a fencing token.
    pub fn next_role(&self, known: Option<RoleChange>) -> Pending<RoleChange> {
        let (slot, pending) = pending(role);
        self.inbox.push(LoopRequest::Role(known, slot));
        pending
    }
}

/// The result of a call that may still be in progress. Async code can await it as a [`Future`], and threads can
/// block on [`wait`](Self::wait). Dropping it does not cancel the call.
#[must_use = "a call tells by this whether it was done"]
pub struct Pending<T> {
    slot: Arc<Slot>,
    convert: fn(Answer) -> Result<T, CallError>,
}

impl<T> fmt::Debug for Pending<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pending").finish_non_exhaustive()
    }
}

impl<T> Pending<T> {
    /// Blocks for at most `patience`. Returns `None` if the call fails or times out.
    pub(crate) fn wait_at_most(self, patience: std::time::Duration) -> Option<T> {
        let waited =
            self.slot.filled.wait_timeout_while(self.slot.state(), patience, |state| state.answer.is_none());
        (self.convert)(waited.unwrap_or_else(PoisonError::into_inner).0.answer.take()?).ok()
    }

    /// Blocks until the result is available. The result arrives within the request timeout, except that a long
    /// reply takes as long as is needed to stream all its chunks.
    ///
    /// # Errors
    ///
    /// Fails if the command was not executed, if the service replied with an error, or if the outcome is
    /// unknown.
    pub fn wait(self) -> Result<T, CallError> {
        let mut state = self.slot.state();
        loop {
            if let Some(answer) = state.answer.take() {
                return (self.convert)(answer);
            }
            state = self.slot.filled.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }
}

impl<T> Future for Pending<T> {
    type Output = Result<T, CallError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut state = self.slot.state();
        match state.answer.take() {
            Some(answer) => Poll::Ready((self.convert)(answer)),
            None => {
                state.waker = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}

/// The shared cell in which the event loop stores the answer to a call.
#[derive(Default)]
struct Slot {
    state: Mutex<State>,
    filled: Condvar,
}

#[derive(Default)]
struct State {
    answer: Option<Answer>,
    waker: Option<Waker>,
}

/// The event loop's answer to a `LoopRequest`.
enum Answer {
    Outcome(Outcome),
    /// The chunks of a long reply. They are concatenated on the caller's thread.
    Pieces(Vec<Bytes>),
    Facts(Box<Facts>),
    Role(RoleChange),
    /// The command could not be sent. The string gives the reason.
    Impossible(String),
    /// The node stopped while the request was not in progress, so the request was not executed.
    Gone,
    /// The node stopped while the request was in progress, so the outcome is unknown.
    Lost,
}

impl Slot {
    fn state(&self) -> MutexGuard<'_, State> {
        // Ignore mutex poisoning: every critical section leaves the state consistent, whatever panicked
        // elsewhere.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The event loop's end of a call. Dropping it answers the call, so a caller never waits forever.
struct Sender {
    slot: Arc<Slot>,
    /// The answer that the caller receives when this sender is dropped.
    otherwise: Answer,
}

impl Sender {
    fn fill(mut self, answer: Answer) {
        self.otherwise = answer;
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        let mut state = self.slot.state();
        state.answer = Some(std::mem::replace(&mut self.otherwise, Answer::Lost));
        let waker = state.waker.take();
        drop(state);
        self.slot.filled.notify_all();
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

fn pending<T>(convert: fn(Answer) -> Result<T, CallError>) -> (Sender, Pending<T>) {
    let slot = Arc::new(Slot::default());
    (Sender { slot: Arc::clone(&slot), otherwise: Answer::Gone }, Pending { slot, convert })
}

fn none<T>(answer: Answer) -> Result<T, CallError> {
    Err(match answer {
        Answer::Impossible(why) => CallError::NotDone(why),
        Answer::Gone => CallError::NotDone("the node has ended".into()),
        Answer::Lost | Answer::Outcome(_) | Answer::Pieces(_) | Answer::Facts(_) | Answer::Role(_) => {
            CallError::NotKnown
        }
    })
}

fn outcome(answer: Answer) -> Result<Outcome, CallError> {
    match answer {
        Answer::Outcome(outcome) => Ok(outcome),
        Answer::Pieces(chunks) => Ok(Outcome::Reply(chunks.concat().into())),
        other => none(other),
    }
}

fn facts(answer: Answer) -> Result<Facts, CallError> {
    match answer {
        Answer::Facts(facts) => Ok(*facts),
        other => none(other),
    }
}

fn role(answer: Answer) -> Result<RoleChange, CallError> {
    match answer {
        Answer::Role(role) => Ok(role),
        other => none(other),
    }
}

fn value(answer: Answer) -> Result<Value, CallError> {
    match outcome(answer)? {
        Outcome::Reply(reply) => match Value::parse(&reply) {
            Ok(Value::Error(text)) => Err(CallError::Refused(String::from_utf8_lossy(&text).into_owned())),
            Ok(value) => Ok(value),
            Err(error) => Err(CallError::Refused(format!("ERR {error}"))),
        },
        Outcome::Refused(refused) => Err(CallError::NotDone(refused.to_string())),
        _ => Err(CallError::NotKnown),
    }
}

/// A request from a `Handle` to the event loop.
enum LoopRequest {
    /// A request for the node, which may be sent only once the cluster has been upgraded to feature level
    /// `level`.
    Request {
        request: Request,
        level: u64,
        slot: Sender,
    },
    Status(Sender),
    Role(Option<RoleChange>, Sender),
}

/// The queue of requests from other threads that the event loop has not picked up yet.
#[derive(Default)]
pub(crate) struct Inbox {
    orders: Mutex<Orders>,
}

#[derive(Default)]
struct Orders {
    waiting: Vec<LoopRequest>,
    /// Wakes the event loop. `None` once the loop has ended.
    wakeup: Option<Arc<Wakeup>>,
}

impl Inbox {
    fn orders(&self) -> MutexGuard<'_, Orders> {
        self.orders.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, order: LoopRequest) {
        let mut orders = self.orders();
        // If the loop has ended, drop the request, which makes its call fail.
        let Some(wakeup) = orders.wakeup.clone() else { return };
        // Health probes time out while the loop is busy. Remove the status requests that they have abandoned,
        // so that these do not pile up.
        if matches!(order, LoopRequest::Status(_)) {
            orders
                .waiting
                .retain(|old| !matches!(old, LoopRequest::Status(to) if Arc::strong_count(&to.slot) == 1));
        }
        orders.waiting.push(order);
        drop(orders);
        wakeup.notify();
    }
}
