//! The client side of a test cluster. A clerk is the client that retries requests and finds the leader. This
//! file holds the clerks, and the `Cluster` methods that send writes and reads through them.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::network::{Network, Route};
use super::{Cluster, Effect, Flight, Message, Party};
use crate::clerk::{self, AttemptId, Call, CallError, Clerk};
use crate::node::{Event, RequestId};
use crate::raft::{LogIndex, NodeId};
use crate::replica::{Outcome, StateMachine};
use crate::time::Micros;
use crate::typed::calls::Interface;
use crate::typed::calls::generated::{Caller, Manner, Pick, Unwrapped, Writer, picked};
use crate::typed::{self, TypedMachine};

/// The first connection id that is used for the requests of clerks. The id is far above any that a test would
/// choose for its own requests, so the two kinds can be told apart.
const FIRST_CONNECTION: u64 = 1 << 62;

pub(super) type CallId = u64;

/// A handle to a call that has been started. [`Cluster::finish`] waits for the call's result, of type `T`.
#[derive(Debug)]
pub struct Ticket<T> {
    /// The error is that of a call that could not begin.
    id: Result<CallId, CallError>,
    decode: fn(Outcome) -> Result<T, CallError>,
}

impl Ticket<()> {
    pub(super) const fn without_reply(id: CallId) -> Self {
        Self { id: Ok(id), decode: |_| Ok(()) }
    }
}

/// A call that the test has made.
#[derive(Debug)]
pub(super) struct Made {
    pub(super) node: NodeId,
    pub(super) call: Call,
    pub(super) began: Micros,
    pub(super) end: Option<(Micros, Result<Outcome, CallError>)>,
}

#[derive(Debug, Default)]
pub(super) struct Callers {
    /// Each clerk and the time of its next timer, keyed by the node that the clerk contacts first.
    clerks: BTreeMap<NodeId, (Clerk<CallId>, Option<Micros>)>,
    /// The key of the clerk that makes the next call. `None` selects the clerk of node 1.
    pub(super) current: Option<NodeId>,
    /// Whether calls are made within the node `current`, and not by its clerk on the network.
    is_within: bool,
    nodes: Vec<NodeId>,
    pub(super) made: BTreeMap<CallId, Made>,
    /// The calls in progress. Each is stored with the highest log index that any caller had seen acknowledged
    /// when the call began, which the linearizability check needs.
    pub(super) open: BTreeMap<CallId, LogIndex>,
    last_request: u64,
    /// The clerk requests that a node has received but not yet answered, each with its sender and attempt id.
    received: BTreeMap<RequestId, (Party, AttemptId)>,
}

impl Callers {
    pub(super) fn set_nodes(&mut self, nodes: impl Iterator<Item = NodeId>) {
        self.nodes = nodes.collect();
        self.clerks.values_mut().for_each(|(clerk, _)| clerk.set_nodes(self.nodes.iter().copied()));
    }

    pub(super) fn timers(&self) -> impl Iterator<Item = (Micros, Party)> {
        self.clerks.iter().filter_map(|(&id, (_, at))| Some(((*at)?, Party::Clerk(id))))
    }

    /// Sends a node's answer to the clerk that made the request. Returns `false` if the request did not come
    /// from a clerk, but was passed to the node directly by the test.
    pub(super) fn send_answer(
        &mut self,
        node: NodeId,
        request: RequestId,
        outcome: &Outcome,
        network: &mut Network,
    ) -> bool {
        if request.connection < FIRST_CONNECTION {
            return false;
        }
        let Some((clerk, attempt)) = self.received.remove(&request) else {
            panic!("exactly once: node {node} answers a request twice, now with {outcome:?}");
        };
        network.push(Party::Node(node), clerk, Message::Reply(outcome.clone()), Route::Attempt(attempt, 0));
        true
    }
}

/// Calls whose commands and replies are raw bytes. These methods work with any state machine.
impl<S: StateMachine> Cluster<S> {
    /// Makes a call through a [clerk], and runs the cluster until the call has completed.
    ///
    /// # Errors
    ///
    /// Returns the error that the clerk reports. For example, a call fails after ten simulated seconds if no
    /// majority of the nodes is up.
    pub fn call(&mut self, call: Call) -> Result<Outcome, CallError> {
        let ticket = self.begin(call);
        self.finish(ticket)
    }

    /// Begins a call, but does not run the cluster. Any number of calls may be in progress.
    pub fn begin(&mut self, call: Call) -> Ticket<Outcome> {
        Ticket { id: Ok(self.begin_call(call)), decode: Ok }
    }

    /// Runs the cluster until the call of `ticket` has ended, and returns its result.
    ///
    /// # Errors
    ///
    /// As for [`call`](Self::call).
    pub fn finish<T>(&mut self, ticket: Ticket<T>) -> Result<T, CallError> {
        self.run_until(|cluster| cluster.is_finished(&ticket));
        let end = self.callers.made.get(&ticket.id?).and_then(|it| it.end.clone());
        end.expect("the ticket is one of this cluster").1.and_then(ticket.decode)
    }

    /// Returns whether the call that `ticket` refers to has completed, successfully or not.
    pub fn is_finished<T>(&self, ticket: &Ticket<T>) -> bool {
        !ticket.id.as_ref().is_ok_and(|id| self.callers.open.contains_key(id))
    }

    /// Routes later calls through the clerk of node `id`. By default, calls use the clerk of node 1.
    ///
    /// Each clerk has its own session. A clerk contacts its own node first, and tries the other nodes if that
    /// fails.
    pub fn via(&mut self, id: NodeId) -> &mut Self {
        assert!(self.callers.nodes.contains(&id), "the cluster has no node {id}");
        (self.callers.current, self.callers.is_within) = (Some(id), false);
        self
    }

    /// Makes later calls within the process of node `id`, as a driver's `Handle` does, until the next
    /// [`via`](Self::via). Such a call tries no other node, and ends if its node crashes.
    pub fn at(&mut self, id: NodeId) -> &mut Self {
        self.via(id).callers.is_within = true;
        self
    }

    /// Runs the cluster until a state machine's reply is in flight to a clerk, and drops that message.
    /// Afterwards the command has been executed, but the clerk does not know that.
    ///
    /// # Panics
    ///
    /// If no such reply is sent within a simulated minute.
    #[track_caller]
    pub fn lose_next_reply(&mut self) {
        self.run_until(|cluster| cluster.next_reply().is_some());
        self.next_reply().into_iter().for_each(|position| self.lose(position));
    }

    pub(super) fn next_reply(&self) -> Option<usize> {
        self.flights().iter().position(|flight| matches!(flight.message, Message::Reply(Outcome::Reply(_))))
    }

    pub(super) fn begin_call(&mut self, call: Call) -> CallId {
        match &call {
            Call::Write(command) | Call::WriteUntilKnown(command) => self.checker.note_write(command),
            Call::Other(request) => self.checker.note_request(request),
            Call::Read(_) => {}
        }
        let node = self.callers.current.unwrap_or(NodeId(1));
        let id = self.open_call(node, call.clone());
        if self.callers.is_within {
            self.call_within(node, id, call);
        } else {
            self.step_clerk(node, clerk::Event::Call { tag: id, call });
        }
        id
    }

    /// Records that a call begins.
    pub(super) fn open_call(&mut self, node: NodeId, call: Call) -> CallId {
        let id = self.callers.made.len() as CallId + 1;
        self.callers.made.insert(id, Made { node, call, began: self.now, end: None });
        self.callers.open.insert(id, self.checker.acknowledged);
        id
    }

    pub(super) fn wake_clerk(&mut self, id: NodeId) {
        self.step_clerk(id, clerk::Event::Wake);
    }

    fn step_clerk(&mut self, id: NodeId, event: clerk::Event<CallId>) {
        let Callers { clerks, nodes, .. } = &mut self.callers;
        let (clerk, timer) = clerks.entry(id).or_insert_with(|| {
            let mut clerk = Clerk::new(clerk::Config::new([id], id.0.into()));
            clerk.set_nodes(nodes.iter().copied());
            (clerk, None)
        });
        if event == clerk::Event::Wake {
            *timer = None;
        }
        let mut ended = Vec::new();
        for action in clerk.step(self.now, event) {
            match action {
                clerk::Action::Send { to, attempt, timeout, request } => {
                    let (message, route) = (Message::Request(request), Route::Attempt(attempt, timeout));
                    self.network.push(Party::Clerk(id), Party::Node(to), message, route);
                }
                clerk::Action::Done { tag, result } => ended.push((tag, result)),
                clerk::Action::WakeAt(at) => *timer = Some(at),
            }
        }
        ended.into_iter().for_each(|(call, result)| self.end_call(call, result));
    }

    pub(super) fn end_call(&mut self, id: CallId, result: Result<Outcome, CallError>) {
        let floor = self.callers.open.remove(&id).expect("a clerk ends each call once");
        let made = self.callers.made.get_mut(&id).expect("an open call has been made");
        match (&made.call, &result) {
            (Call::Write(command) | Call::WriteUntilKnown(command), Ok(Outcome::Reply(reply))) => {
                self.checker.check_write(command, reply, floor)
            }
            (Call::Write(command) | Call::WriteUntilKnown(command), Err(error)) if !error.may_have_run() => {
                self.checker.check_refused_write(command)
            }
            (Call::Read(query), Ok(Outcome::Reply(reply))) => self.checker.check_read(query, reply, floor),
            _ => {}
        }
        made.end = Some((self.now, result));
    }

    /// Delivers a message between a clerk and a node.
    pub(super) fn arrive_for_call(&mut self, flight: Flight) -> Vec<Effect> {
        let Route::Attempt(attempt, timeout) = flight.route else { return Vec::new() };
        match (flight.from, flight.to, flight.message) {
            (clerk, Party::Node(node), Message::Request(request)) if self.has(node) && self.is_up(node) => {
                self.callers.last_request += 1;
                let id = RequestId { connection: FIRST_CONNECTION + self.callers.last_request, number: 1 };
                self.callers.received.insert(id, (clerk, attempt));
                let deadline = Some(self.now.saturating_add(timeout));
                return self.step_events(node, [Event::Request { id, epoch: 0, deadline, request }].into());
            }
            (Party::Clerk(clerk), ..) => self.step_clerk(clerk, clerk::Event::Unsent { attempt }),
            (_, Party::Clerk(clerk), Message::Reply(outcome)) => {
                self.step_clerk(clerk, clerk::Event::Answer { attempt, outcome });
            }
            _ => {}
        }
        Vec::new()
    }
}

/// Calls with typed commands, queries and replies, for state machines that implement `TypedMachine`.
impl<S: TypedMachine> Cluster<S> {
    /// Runs a command exactly once, and returns its reply.
    ///
    /// # Errors
    ///
    /// Fails like [`call`](Self::call), and also if the command cannot be serialized and deserialized again.
    pub fn write(&mut self, command: S::Command) -> Result<S::Reply, CallError> {
        let ticket = self.begin_write(command);
        self.finish(ticket)
    }

    /// Runs a linearizable query, which sees every write that has been acknowledged, and returns its reply.
    ///
    /// # Errors
    ///
    /// As for [`write`](Self::write).
    pub fn read(&mut self, query: S::Query) -> Result<S::Reply, CallError> {
        let ticket = self.begin_read(query);
        self.finish(ticket)
    }

    /// Begins a [`write`](Self::write), but does not run the cluster.
    pub fn begin_write(&mut self, command: S::Command) -> Ticket<S::Reply> {
        self.begin_write_as(command, Manner::Plain)
    }

    fn begin_write_as(&mut self, command: S::Command, manner: Manner) -> Ticket<S::Reply> {
        self.trial_bytes.get_or_insert(0);
        // The cluster's feature level is always `S::LEVEL`: all nodes of a test cluster run the same build, and
        // a new cluster starts at the level of that build.
        let call = match S::level(&command) {
            needed if needed > S::LEVEL => Err(CallError::NotUpgraded { needed, cluster: S::LEVEL }),
            _ => typed::encode_checked(&command).map(|it| manner.call(it)),
        };
        self.begin_typed(call)
    }

    /// Begins a [`read`](Self::read), but does not run the cluster.
    pub fn begin_read(&mut self, query: S::Query) -> Ticket<S::Reply> {
        self.begin_typed(typed::encode_checked(&query).map(Call::Read))
    }

    fn begin_typed(&mut self, call: Result<Call, CallError>) -> Ticket<S::Reply> {
        self.checker.is_typed = true;
        Ticket { id: call.map(|it| self.begin_call(it)), decode: typed::decode_reply }
    }
}

impl<M: Interface, S: TypedMachine<Command = M::Command, Query = M::Query, Reply = M::Reply>> Caller<M>
    for &mut Cluster<S>
{
    type Output<T: 'static> = Result<T, CallError>;

    fn call_query<T: 'static>(self, query: M::Query, pick: Pick<M, T>) -> Result<T, CallError> {
        picked(self.read(query), pick)
    }
}

impl<M: Interface, S: TypedMachine<Command = M::Command, Query = M::Query, Reply = M::Reply>> Writer<M>
    for &mut Cluster<S>
{
    fn call_command<T: 'static>(
        self,
        command: M::Command,
        manner: Manner,
        pick: Pick<M, T>,
    ) -> Result<T, CallError> {
        let ticket = self.begin_write_as(command, manner);
        picked(self.finish(ticket), pick)
    }
}

impl<S: TypedMachine> Unwrapped for &mut Cluster<S> {
    type Calls = (S::Command, S::Query, S::Reply);
}
