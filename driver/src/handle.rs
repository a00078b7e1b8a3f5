//! Calls to a node from other threads of its process.
//!
//! A call is a request of the node like that of a client, on a connection of its own: it waits for no
//! other, and a refusal of another one does not concern it.

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use quorate::codec::resp::Value;
use quorate::gateway::{Commands, Process};
use quorate::kv;
use quorate::node::{Event, RequestId, Status};
use quorate::replica::{Outcome, Refused, Request, StateMachine};
use quorate::time::{Micros, Millis};

use crate::clients;
use crate::os::process;
use crate::os::wakeup::Wakeup;

/// How the store answers an operation above its level.
const UNKNOWN_OPCODE: &[u8] = b"-ERR no command of this version has the opcode";

/// Connections of calls have numbers from here on. Those of clients are far lower.
const FIRST: u64 = 1 << 63;

/// How long to wait before a call that found no leader is tried again. Microseconds.
const PAUSE: Micros = 20_000;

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
        let words: Vec<Bytes> = command.iter().map(|word| Bytes::copy_from_slice(word.as_ref())).collect();
        let draw = || process::random_u128().unwrap_or_default() as u64;
        let parse_at = |level| {
            self.commands.parse_at(level, &words, draw).map(|call| match call {
                kv::Call::Write(command) => Request::Write(command),
                kv::Call::Read(query) => Request::Read(query),
            })
        };
        let (slot, pending) = pending(value);
        match parse_at(u64::MAX) {
            Ok(request) => {
                let name = words.first().map_or(&[][..], |name| name);
                let level = self.commands.find(name).map_or(0, |info| info.level());
                let old_form = self.commands.has_old_encoding(name).then(|| parse_at(0));
                self.inbox.push(Order::Request { request, level, old_form, slot });
            }
            Err(error) => slot.fill(Answer::Impossible(error.to_string())),
        }
        pending
    }

    /// Sends a request as it is: a command in the service's own encoding, a command of a session, which
    /// runs exactly once, or a change of the membership.
    pub fn request(&self, request: Request) -> Pending<Outcome> {
        let (slot, pending) = pending(outcome);
        self.inbox.push(Order::Request { request, level: 0, old_form: None, slot });
        pending
    }

    /// What the node and its process know of themselves, for metrics and tests.
    pub fn status(&self) -> Pending<Facts> {
        let (slot, pending) = pending(facts);
        self.inbox.push(Order::Status(slot));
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
        Answer::Lost | Answer::Outcome(_) | Answer::Pieces(_) | Answer::Facts(_) => CallError::NotKnown,
    })
}

fn outcome(answer: Answer) -> Result<Outcome, CallError> {
    match answer {
        Answer::Outcome(outcome) => Ok(outcome),
        Answer::Pieces(pieces) => Ok(Outcome::Reply(pieces.concat().into())),
        other => none(other),
    }
}

fn facts(answer: Answer) -> Result<Facts, CallError> {
    match answer {
        Answer::Facts(facts) => Ok(*facts),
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
enum Order {
    /// For a cluster that was raised to this level.
    Request {
        request: Request,
        level: u64,
        old_form: OldForm,
        slot: Sender,
    },
    Status(Sender),
}

/// Orders from other threads that the event loop has not taken.
#[derive(Default)]
pub(crate) struct Inbox {
    orders: Mutex<Orders>,
}

#[derive(Default)]
struct Orders {
    waiting: Vec<Order>,
    /// None once the loop has ended.
    wakeup: Option<Arc<Wakeup>>,
}

impl Inbox {
    fn orders(&self) -> MutexGuard<'_, Orders> {
        self.orders.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, order: Order) {
        let mut orders = self.orders();
        // After the loop has ended, the order is dropped, which fails its call.
        let Some(wakeup) = orders.wakeup.clone() else { return };
        // Probes give up while the loop is busy, and their questions must not pile up.
        if matches!(order, Order::Status(_)) {
            orders
                .waiting
                .retain(|old| !matches!(old, Order::Status(to) if Arc::strong_count(&to.slot) == 1));
        }
        orders.waiting.push(order);
        drop(orders);
        wakeup.notify();
    }
}

/// The event loop's side: calls in progress.
pub(crate) struct Calls {
    inbox: Arc<Inbox>,
    next: u64,
    under_way: BTreeMap<u64, Call>,
    /// To be tried again.
    again: Vec<u64>,
    again_at: Option<Micros>,
}

/// What is sent instead if the store does not know a command's opcode, or why nothing can be. The log decides
/// that, because this node may lag behind the cluster's level.
type OldForm = Option<Result<Request, kv::CommandError>>;

struct Call {
    request: Request,
    /// The level that the cluster must have.
    level: u64,
    old_form: OldForm,
    /// Until when it may be tried again.
    until: Micros,
    /// What has arrived of a long reply.
    pieces: Vec<Bytes>,
    slot: Sender,
}

impl fmt::Debug for Calls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Calls").field("under_way", &self.under_way.len()).finish_non_exhaustive()
    }
}

impl Calls {
    pub(crate) fn new(wakeup: Arc<Wakeup>) -> Self {
        let inbox = Inbox { orders: Mutex::new(Orders { waiting: Vec::new(), wakeup: Some(wakeup) }) };
        let (next, under_way) = (FIRST, BTreeMap::new());
        Self { inbox: Arc::new(inbox), next, under_way, again: Vec::new(), again_at: None }
    }

    pub(crate) fn inbox(&self) -> Arc<Inbox> {
        Arc::clone(&self.inbox)
    }

    /// Whether a request is one of these.
    pub(crate) const fn have(request: RequestId) -> bool {
        request.connection >= FIRST
    }

    /// When [`retry`](Self::retry) has something to do.
    pub(crate) fn wake_at(&self) -> Option<Micros> {
        self.again_at
    }

    /// Takes new orders. `level` is that to which the cluster was raised, and calls may wait for `patience`.
    pub(crate) fn take<S: StateMachine>(
        &mut self,
        now: Micros,
        level: u64,
        patience: Micros,
        mut facts: impl FnMut() -> Facts,
        events: &mut Vec<Event<S>>,
    ) {
        let orders = std::mem::take(&mut self.inbox.orders().waiting);
        for order in orders {
            match order {
                Order::Status(slot) => slot.fill(Answer::Facts(Box::new(facts()))),
                Order::Request { request, level: needs, old_form, slot } => {
                    let until = now.saturating_add(patience);
                    self.send(
                        now,
                        level,
                        Call { request, level: needs, old_form, until, pieces: Vec::new(), slot },
                        events,
                    );
                }
            }
        }
    }

    /// Sends a call to the node. One that needs a higher `level` waits instead: a node that has just started
    /// may not have applied the raise yet.
    fn send<S: StateMachine>(&mut self, now: Micros, level: u64, mut call: Call, events: &mut Vec<Event<S>>) {
        self.next += 1;
        if matches!(call.request, Request::Unblock) {
            return call
                .slot
                .fill(Answer::Impossible("only the connection that is blocked can unblock".into()));
        }
        if call.level <= level {
            call.slot.otherwise = Answer::Lost;
            let id = RequestId { connection: self.next, number: 0 };
            let (request, deadline) = (call.request.clone(), Some(call.until));
            events.push(Event::Request { id, epoch: 0, deadline, request });
        } else if now < call.until {
            self.again.push(self.next);
            self.again_at.get_or_insert(now.saturating_add(PAUSE));
        } else {
            let text = "the command is new: start this build on all nodes, then send UPGRADE";
            return call.slot.fill(Answer::Impossible(text.into()));
        }
        self.under_way.insert(self.next, call);
    }

    /// Handles the outcome of a request.
    pub(crate) fn answer<S: StateMachine>(
        &mut self,
        now: Micros,
        request: RequestId,
        outcome: Outcome,
        events: &mut Vec<Event<S>>,
    ) {
        let connection = request.connection;
        if let (Outcome::Piece(piece), Some(call)) = (&outcome, self.under_way.get_mut(&connection)) {
            call.pieces.push(piece.clone());
            return events.push(Event::Request {
                id: request,
                epoch: 0,
                deadline: None,
                request: Request::NextPiece,
            });
        }
        events.push(Event::ConnectionClosed { connection });
        let Some(call) = self.under_way.get_mut(&connection) else { return };
        let is_over = now.saturating_add(PAUSE) >= call.until;
        let is_unknown = matches!(&outcome, Outcome::Reply(reply) if reply.starts_with(UNKNOWN_OPCODE));
        let (has_old_form, outcome) = match call.old_form.take_if(|_| is_unknown) {
            Some(Ok(request)) => {
                call.request = request;
                (true, outcome)
            }
            Some(Err(error)) => (false, Outcome::Reply(format!("-{error}\r\n").into())),
            None => (false, outcome),
        };
        if has_old_form || (may_help(&call.request, &outcome) && !is_over && call.pieces.is_empty()) {
            // It was certainly not done.
            call.slot.otherwise = Answer::Gone;
            self.again.push(connection);
            self.again_at.get_or_insert(now.saturating_add(PAUSE));
        } else if let Some(Call { mut pieces, slot, .. }) = self.under_way.remove(&connection) {
            slot.fill(match outcome {
                Outcome::Reply(last) if !pieces.is_empty() => {
                    pieces.push(last);
                    Answer::Pieces(pieces)
                }
                outcome => Answer::Outcome(outcome),
            });
        }
    }

    /// Sends those again that found no leader.
    pub(crate) fn retry<S: StateMachine>(&mut self, now: Micros, level: u64, events: &mut Vec<Event<S>>) {
        if self.again_at.is_none_or(|at| at > now) {
            return;
        }
        self.again_at = None;
        for connection in std::mem::take(&mut self.again) {
            if let Some(call) = self.under_way.remove(&connection) {
                self.send(now, level, call, events);
            }
        }
    }
}

impl Drop for Calls {
    fn drop(&mut self) {
        let mut orders = self.inbox.orders();
        orders.wakeup = None;
        let waiting = std::mem::take(&mut orders.waiting);
        drop(orders);
        drop(waiting);
    }
}

/// Whether a request that was refused may succeed soon.
fn may_help(request: &Request, outcome: &Outcome) -> bool {
    let is_command = matches!(request, Request::Write(_) | Request::Read(_) | Request::Once { .. });
    is_command
        && matches!(outcome, Outcome::Refused(Refused::NoLeader | Refused::Busy | Refused::Transferring))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_above_the_level_of_the_cluster_waits_for_the_raise_until_its_timeout() {
        for level_later in [0, 1] {
            let (inbox, under_way) = (Arc::<Inbox>::default(), BTreeMap::new());
            let mut calls = Calls { inbox, next: FIRST, under_way, again: Vec::new(), again_at: None };
            let (slot, call) = pending(outcome);
            let order =
                Order::Request { request: Request::Write("new".into()), level: 1, old_form: None, slot };
            calls.inbox.orders().waiting.push(order);
            let mut events = Vec::<Event<kv::KvStore>>::new();
            calls.take(0, 0, PAUSE, || unreachable!(), &mut events);
            assert!(events.is_empty() && calls.wake_at() == Some(PAUSE));
            calls.retry(PAUSE, level_later, &mut events);
            let is_refused = matches!(call.slot.state().answer, Some(Answer::Impossible(_)));
            assert_eq!((events.len() as u64, is_refused), (level_later, level_later == 0));
        }
    }

    #[test]
    fn flushall_is_sent_as_flushdb_only_to_a_store_that_has_one_database() {
        for level in [0, 1] {
            let (inbox, under_way) = (Arc::<Inbox>::default(), BTreeMap::new());
            let mut calls = Calls { inbox, next: FIRST, under_way, again: Vec::new(), again_at: None };
            let (mut store, mut events) = (kv::KvStore::empty(1), Vec::<Event<kv::KvStore>>::new());
            store.raised(level);
            let words = [Bytes::from("FLUSHALL")];
            let form = |level| match Commands::KEY_VALUE.parse_at(level, &words, || 0) {
                Ok(kv::Call::Write(command)) => Request::Write(command),
                other => panic!("{other:?}"),
            };
            let (slot, call) = pending(value);
            let order = Order::Request { request: form(1), level: 0, old_form: Some(Ok(form(0))), slot };
            calls.inbox.orders().waiting.push(order);
            // This node believes in level 0 either way.
            calls.take(0, 0, 10 * PAUSE, || unreachable!(), &mut events);
            let mut sent = Vec::new();
            while let Some(Event::Request { id, request: Request::Write(command), .. }) = events.pop() {
                let mut reply = Vec::new();
                store.apply(quorate::replica::Context::at(1, 1), &command, &mut reply);
                sent.extend(kv::words(&command));
                calls.answer(0, id, Outcome::Reply(reply.into()), &mut events);
                calls.retry(PAUSE, 0, &mut events);
            }
            assert_eq!(sent, ["FLUSHALL", "FLUSHDB"][..2 - level as usize]);
            assert!(call.wait().is_ok());
        }
    }
}
