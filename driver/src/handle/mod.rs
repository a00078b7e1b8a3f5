//! Calls to a node from other threads of its process.
//!
//! A call is a request of the node like that of a client, on a connection of its own: it waits for no
//! other, and a refusal of another one does not concern it.

mod calls;

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use quorate::codec::resp::Value;
use quorate::gateway::{Commands, Process};
use quorate::kv;
use quorate::node::Status;
use quorate::raft::RoleChange;
use quorate::replica::{Outcome, Request};
use quorate::time::Millis;

pub(crate) use self::calls::Calls;
use crate::clients;
use crate::os::process;
use crate::os::wakeup::Wakeup;

/// Calls a node of the same process. Clones call the same node.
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

/// Why a call has no value.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum CallError {
    /// The command was not done. The text says why.
    NotDone(String),
    /// The command was done, and the service has refused it with this error, such as `ERR no such queue`.
    Refused(String),
    /// It is unknown whether the command was done: the leader or the time was lost meanwhile.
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

/// What a node and its process know of themselves.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Facts {
    /// The node.
    pub node: Status,
    /// The process.
    pub process: Process,
    pub(crate) gauges: Gauges,
}

/// What the event loop knows for the metrics alone.
#[derive(Debug, Clone)]
pub(crate) struct Gauges {
    /// Unix times in milliseconds.
    pub(crate) started: Millis,
    pub(crate) last_backup: Millis,
    pub(crate) refused: clients::Refused,
    /// With clients, and with peers.
    pub(crate) failed_handshakes: [u64; 2],
    /// The reports of the last seconds, the oldest first.
    pub(crate) past: std::collections::VecDeque<Arc<quorate::node::Reports>>,
}

impl Handle {
    pub(crate) fn new(inbox: Arc<Inbox>, commands: &'static Commands) -> Self {
        Self { inbox, commands }
    }

    /// To a node that has ended.
    pub(crate) fn of_nobody() -> Self {
        Self { inbox: Arc::default(), commands: &Commands::KEY_VALUE }
    }

    /// Runs a command of the service: its name and its arguments. Commands of the server, such as `INFO`,
    /// are for clients only.
    ///
    /// A write is never sent twice. While there is no leader, the call waits for one, for the request
    /// timeout at most.
    pub fn call<A: AsRef<[u8]>>(&self, command: &[A]) -> Pending<Value> {
        let argv: Vec<Bytes> = command.iter().map(|word| Bytes::copy_from_slice(word.as_ref())).collect();
        let draw = || process::random_u128().unwrap_or_default() as u64;
        let parse_at = |level| {
            self.commands.parse_at(level, &argv, draw).map(|call| match call {
                kv::Call::Write(command) => Request::Write(command),
                kv::Call::Read(query) => Request::Read(query),
            })
        };
        let (slot, pending) = pending(value);
        match parse_at(u64::MAX) {
            Ok(request) => {
                let name = argv.first().map_or(&[][..], |name| name);
                let level = self.commands.find(name).map_or(0, |info| info.level());
                let old_form = self.commands.has_old_encoding(name).then(|| parse_at(0));
                self.inbox.push(LoopRequest::Request { request, level, old_form, slot });
            }
            Err(error) => slot.fill(Answer::Impossible(error.to_string())),
        }
        pending
    }

    /// Sends a request as it is: a command in the service's own encoding, a command of a session, which
    /// runs exactly once, or a change of the membership.
    pub fn request(&self, request: Request) -> Pending<Outcome> {
        let (slot, pending) = pending(outcome);
        self.inbox.push(LoopRequest::Request { request, level: 0, old_form: None, slot });
        pending
    }

    /// What the node and its process know of themselves, for metrics and tests.
    pub fn status(&self) -> Pending<Facts> {
        let (slot, pending) = pending(facts);
        self.inbox.push(LoopRequest::Status(slot));
        pending
    }

    /// The node's role, its term and the leader that it knows, as soon as they differ from `known`. With `None`,
    /// the result comes at once. The wait has no timeout, and fails when the node ends.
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
    /// A leader that is cut off learns of that only after an election timeout, so two nodes may believe for a
    /// moment that they lead. Give the term to outside systems as a fencing token.
    pub fn next_role(&self, known: Option<RoleChange>) -> Pending<RoleChange> {
        let (slot, pending) = pending(role);
        self.inbox.push(LoopRequest::Role(known, slot));
        pending
    }
}

/// The result of a call that may still be in progress: a [`Future`], and [`wait`](Self::wait) for threads.
/// If it is dropped, the call goes on.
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
    /// The value, unless the call fails or takes longer than `patience`.
    pub(crate) fn wait_at_most(self, patience: std::time::Duration) -> Option<T> {
        let waited =
            self.slot.filled.wait_timeout_while(self.slot.state(), patience, |state| state.answer.is_none());
        (self.convert)(waited.unwrap_or_else(PoisonError::into_inner).0.answer.take()?).ok()
    }

    /// Waits for the result. It comes after the request timeout at the latest, but a long reply takes
    /// as long as its pieces do.
    ///
    /// # Errors
    ///
    /// The command was not done, was refused, or has an unknown outcome.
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

/// Where the answer to a call is put.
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

/// What comes of an order.
enum Answer {
    Outcome(Outcome),
    /// A long reply. The caller's thread joins it.
    Pieces(Vec<Bytes>),
    Facts(Box<Facts>),
    Role(RoleChange),
    /// The command cannot be sent, for this reason.
    Impossible(String),
    /// The node ended before it took the order.
    Gone,
    /// The node ended while the request was in progress.
    Lost,
}

impl Slot {
    fn state(&self) -> MutexGuard<'_, State> {
        // Each critical section leaves it whole, whatever panicked elsewhere.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The node's end of a call, which answers even if it is forgotten.
struct Sender {
    slot: Arc<Slot>,
    /// What to say then.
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

/// An order for the event loop.
enum LoopRequest {
    /// For a cluster that was raised to this level.
    Request {
        request: Request,
        level: u64,
        old_form: OldForm,
        slot: Sender,
    },
    Status(Sender),
    Role(Option<RoleChange>, Sender),
}

/// Orders from other threads that the event loop has not taken.
#[derive(Default)]
pub(crate) struct Inbox {
    orders: Mutex<Orders>,
}

#[derive(Default)]
struct Orders {
    waiting: Vec<LoopRequest>,
    /// None once the loop has ended.
    wakeup: Option<Arc<Wakeup>>,
}

impl Inbox {
    fn orders(&self) -> MutexGuard<'_, Orders> {
        self.orders.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, order: LoopRequest) {
        let mut orders = self.orders();
        // After the loop has ended, the order is dropped, which fails its call.
        let Some(wakeup) = orders.wakeup.clone() else { return };
        // Probes give up while the loop is busy, and their questions must not pile up.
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

/// What is sent instead if the store does not know a command's opcode, or why nothing can be. The log decides
/// that, because this node may lag behind the cluster's level.
type OldForm = Option<Result<Request, kv::CommandError>>;
