//! The simulated clients of a cluster. As in production, they are clerks (the client library) that speak RESP
//! with the nodes' gateways. Connections split the byte stream at arbitrary points, and break when the node's
//! process ends.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::gateways::Gateway;
use super::pipeline::{Ask, Ended, Pipeline};
use super::settings::addresses;
use super::{Cluster, Happening};
use crate::redis::client::{self, CallId, CallKind, Clerk, ClerkError};
use crate::redis::resp::Value;

use crate::raft::NodeId;
use crate::replica::{SessionId, StateMachine};
use crate::sim::census::met;
use crate::time::Micros;

/// The number of bytes that a slow client reads at a time, by default.
const SLOW_BYTES: usize = 100;

/// Identifies a simulated client of a cluster.
pub type ClerkId = usize;

/// A scheduled event on a connection between a client (clerk) and a node's gateway.
#[derive(Debug)]
pub(super) enum Wire {
    /// A client's connection attempt reaches the node at `endpoint`.
    Connects { clerk: ClerkId, link: client::LinkId, endpoint: String },
    /// Bytes from a client arrive at the gateway.
    Asks { connection: u64 },
    /// A slow client reads its next chunk of output.
    Reads { connection: u64 },
    /// The gateway learns that the client has closed the connection.
    Ends { connection: u64 },
    /// An event is delivered to a client.
    Clerk { clerk: ClerkId, event: client::Event },
    /// A gateway's wake-up timer may be due.
    GatewayWakes { connection: u64 },
    /// The runnable connections of a node get a turn.
    Turn { node: NodeId },
}

/// A simulated client, with its connections and the results of its calls.
#[derive(Debug)]
pub(super) struct Client {
    caller: Caller,
    pub(super) links: BTreeMap<client::LinkId, u64>,
    /// The connections that broke. Replies that are still in transit on them are dropped.
    broken: BTreeSet<client::LinkId>,
    /// The nodes that the client can connect to, or `None` for all nodes.
    pub(super) reach: Option<BTreeSet<NodeId>>,
    /// The number of bytes that a slow client reads at a time. `None` if the client is not slow.
    pub(super) pace: Option<usize>,
    /// Whether a running server deliberately closed a connection of this client, as opposed to crashing.
    pub(super) was_closed: bool,
    /// The unfinished calls, each with its session and sequence number once these are assigned.
    open: BTreeMap<CallId, Option<(SessionId, u64)>>,
    done: BTreeMap<CallId, Result<Value, ClerkError>>,
}

/// The kind of client that sends the calls.
#[derive(Debug)]
enum Caller {
    Clerk(Box<Clerk>),
    Pipeline(Box<Pipeline>),
    /// A raw socket: the test scenario itself reads and writes the bytes of a single connection.
    Socket,
}

/// A completed client call, with its result and what is known about its order.
#[derive(Debug, Clone, PartialEq)]
pub struct Finished {
    /// The client that made the call.
    pub clerk: ClerkId,
    /// The id of the call.
    pub call: CallId,
    /// The session and sequence number that identify the call in the log, if it has them.
    pub name: Option<(SessionId, u64)>,
    /// The reply or error with which the call ended.
    pub result: Result<Value, ClerkError>,
    /// The earlier call on the same connection that must have executed before this call, if the client knows of
    /// any.
    pub behind: Option<CallId>,
    /// Earlier calls on the same connection whose outcome is unknown. They either took effect before this call,
    /// or never will.
    pub settles: Vec<CallId>,
    /// A description of a violation by the server that the client detected, if any.
    pub broken: Option<&'static str>,
}

impl Client {
    fn new(caller: Caller) -> Self {
        Self {
            caller,
            links: BTreeMap::new(),
            broken: BTreeSet::new(),
            reach: None,
            pace: None,
            was_closed: false,
            open: BTreeMap::new(),
            done: BTreeMap::new(),
        }
    }

    /// Updates the session and sequence number of each unfinished call. A call gets them when it is sent, and
    /// gets new values if it is resent in another session.
    fn learn_names(&mut self) {
        if let Caller::Clerk(clerk) = &self.caller {
            for (call, name) in &mut self.open {
                *name = clerk.name_of(*call).or(*name);
            }
        }
    }
}

impl<S: StateMachine> Cluster<S> {
    /// Adds a clerk (a client that retries with sessions) that knows the addresses of all nodes.
    pub fn clerk(&mut self) -> ClerkId {
        let config = self.clerk_config();
        self.clerk_with(config)
    }

    /// Adds a clerk (a client that retries with sessions) with the settings in `config`.
    pub fn clerk_with(&mut self, config: client::Config) -> ClerkId {
        self.clients.push(Client::new(Caller::Clerk(Box::new(Clerk::new(config)))));
        self.clients.len() - 1
    }

    /// Adds a plain pipelining client. Like most Redis libraries, it sends batches of commands on one
    /// connection, and never retries a command.
    pub fn pipeline(&mut self) -> ClerkId {
        let config = self.clerk_config();
        let pipeline = Pipeline::new(config.endpoints, config.seed as u64);
        self.clients.push(Client::new(Caller::Pipeline(Box::new(pipeline))));
        self.clients.len() - 1
    }

    /// Opens a raw connection to `node`. The caller writes and reads its bytes with `write_socket` and
    /// `read_sockets`.
    #[doc(hidden)]
    pub fn open_socket(&mut self, node: NodeId, is_slow: bool) -> ClerkId {
        self.open_paced_socket(node, is_slow.then_some(SLOW_BYTES))
    }

    /// Opens a raw connection to `node`. If `pace` is set, the client reads at most that many bytes every 10
    /// ms.
    pub(in crate::sim) fn open_paced_socket(&mut self, node: NodeId, pace: Option<usize>) -> ClerkId {
        self.clients.push(Client { pace, ..Client::new(Caller::Socket) });
        let socket = self.clients.len() - 1;
        self.accept(socket, 0, &addresses(node).client);
        socket
    }

    /// Returns whether the server deliberately closed the connection of `socket`. A crash of the server does
    /// not count.
    pub(in crate::sim) fn has_server_closed(&self, socket: ClerkId) -> bool {
        self.clients[socket].was_closed
    }

    #[doc(hidden)]
    pub fn write_socket(&mut self, socket: ClerkId, bytes: Bytes) {
        self.ask_gateway(socket, 0, bytes);
    }

    #[doc(hidden)]
    pub fn close_socket(&mut self, socket: ClerkId) {
        self.perform_for_clerk(socket, vec![client::Action::Close { link: 0 }]);
    }

    /// Returns the data that has arrived at raw sockets since the last call. `None` marks the end of a
    /// connection.
    #[doc(hidden)]
    pub fn read_sockets(&mut self) -> Vec<(ClerkId, Option<Bytes>)> {
        core::mem::take(&mut self.received)
    }

    /// Returns clerk settings with the addresses of all nodes and a new random seed.
    pub fn clerk_config(&mut self) -> client::Config {
        let endpoints = self.machines().into_iter().map(|id| addresses(id).client).collect();
        client::Config::new(endpoints, self.rng.next_u64().into())
    }

    /// Breaks a random client connection. Both ends notice, and bytes in transit are lost. Returns
    /// `false` if there is no connection.
    pub fn break_a_connection(&mut self) -> bool {
        let count = self.gateways.len() as u64;
        let chosen = self.rng.below(count) as usize;
        let Some((&connection, _)) = self.gateways.iter().nth(chosen) else { return false };
        self.break_connection(connection);
        true
    }

    /// Restricts `clerk` to connecting to `nodes`, and breaks its connections to other nodes. `None` lifts the
    /// restriction.
    pub fn confine(&mut self, clerk: ClerkId, nodes: Option<BTreeSet<NodeId>>) {
        let outside = |gateway: &Gateway| nodes.as_ref().is_some_and(|nodes| !nodes.contains(&gateway.node));
        let lost = self.gateways.iter().filter(|(_, gateway)| gateway.clerk == clerk && outside(gateway));
        let lost: Vec<u64> = lost.map(|(&connection, _)| connection).collect();
        self.clients[clerk].reach = nodes;
        lost.into_iter().for_each(|connection| self.break_connection(connection));
    }

    fn break_connection(&mut self, connection: u64) {
        let Some(gateway) = self.gateways.get(&connection) else { return };
        let (clerk, link) = (gateway.clerk, gateway.link);
        let client = &mut self.clients[clerk];
        client.links.remove(&link);
        client.broken.insert(link);
        self.tally.add(met::CONNECTION_BROKEN);
        self.end_gateway(connection);
    }

    /// Returns the calls that have ended since the last call of this function.
    pub fn take_finished(&mut self) -> Vec<Finished> {
        core::mem::take(&mut self.finished)
    }

    /// Returns whether `take_finished` would return any calls.
    pub fn has_finished(&self) -> bool {
        !self.finished.is_empty()
    }

    /// Returns the session and sequence number of an unfinished call, or `None` if the call has none yet.
    pub fn name_of(&self, clerk: ClerkId, call: CallId) -> Option<(SessionId, u64)> {
        self.clients[clerk].open.get(&call).copied().flatten()
    }

    /// Makes `clerk` send the command in `arguments`, and returns the id of the call.
    pub fn call(&mut self, clerk: ClerkId, kind: CallKind, arguments: &[&[u8]]) -> CallId {
        let argv = arguments.iter().map(|word| Bytes::copy_from_slice(word)).collect();
        self.call_all(clerk, &[Ask::Command(kind, argv)])[0]
    }

    /// Makes `clerk` send `asks` in order, and returns the ids of the calls. A pipelining client sends them in
    /// a single write. A clerk does not support MULTI, because other callers share its connection.
    pub fn call_all(&mut self, clerk: ClerkId, asks: &[Ask]) -> Vec<CallId> {
        let mut out = Vec::new();
        let now = self.now;
        let calls: Vec<CallId> = match &mut self.clients[clerk].caller {
            Caller::Pipeline(pipeline) => pipeline.send(now, asks, &mut out),
            Caller::Socket => Vec::new(),
            Caller::Clerk(caller) => {
                let call = |ask: &Ask| {
                    let Ask::Command(kind, argv) = ask else { panic!("a clerk has no MULTI: {ask:?}") };
                    let argv: Vec<&[u8]> = argv.iter().map(|word| &word[..]).collect();
                    caller.call(now, *kind, &argv, &mut out)
                };
                asks.iter().map(call).collect()
            }
        };
        for (&call, ask) in calls.iter().zip(asks) {
            self.clients[clerk].open.insert(call, None);
            self.observe_call(clerk, call, ask);
        }
        self.perform_for_clerk(clerk, out);
        calls
    }

    /// Removes and returns the result of `call`, or returns `None` if the call has not finished.
    pub fn take_result(&mut self, clerk: ClerkId, call: CallId) -> Option<Result<Value, ClerkError>> {
        self.clients[clerk].done.remove(&call)
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    pub(super) fn wire(&mut self, wire: Wire) {
        match wire {
            Wire::Connects { clerk, link, endpoint } => self.accept(clerk, link, &endpoint),
            Wire::Asks { connection } => self.read_gateway(connection),
            Wire::Reads { connection } => self.write_gateway(connection),
            Wire::Ends { connection } => {
                self.end_gateway(connection);
            }
            Wire::Clerk { clerk, event: client::Event::Received { link, .. } }
                if self.clients[clerk].broken.contains(&link) =>
            {
                self.tally.add(met::REPLY_LOST);
            }
            Wire::Clerk { clerk, event } => {
                let mut out = Vec::new();
                match &mut self.clients[clerk].caller {
                    Caller::Clerk(caller) => caller.step(self.now, event, &mut out),
                    Caller::Socket => match event {
                        client::Event::Received { bytes, .. } => self.received.push((clerk, Some(bytes))),
                        client::Event::Disconnected { .. } => self.received.push((clerk, None)),
                        client::Event::Connected { .. } | client::Event::Wake => {}
                        _ => unreachable!(),
                    },
                    Caller::Pipeline(pipeline) => {
                        for ended in pipeline.step(self.now, event, &mut out) {
                            self.call_ended(clerk, ended);
                        }
                    }
                }
                self.perform_for_clerk(clerk, out);
            }
            Wire::GatewayWakes { connection } => self.wake_gateway(connection),
            Wire::Turn { node } => self.run_gateways(node),
        }
    }

    /// Sends reply bytes to the client of `connection`, sometimes split into several chunks. The network may
    /// instead lose the bytes and break the connection.
    pub(super) fn answer_clerk(&mut self, connection: u64, mut bytes: Bytes) {
        if bytes.is_empty() {
            return;
        }
        self.network.count_reply(bytes.len());
        if self.network.loses_reply() {
            let at = self.now + self.network.reply_delay();
            return self.lose_with_connection(connection, at);
        }
        while !bytes.is_empty() {
            let chunk = if self.rng.chance(1, 4) {
                self.rng.below(bytes.len() as u64) + 1
            } else {
                bytes.len() as u64
            };
            let chunk = bytes.split_to(chunk as usize);
            let at = self.now + self.network.reply_delay();
            let Some(gateway) = self.gateways.get_mut(&connection) else { return };
            gateway.answered = gateway.answered.max(at);
            let (at, clerk, link) = (gateway.answered, gateway.clerk, gateway.link);
            self.tell_clerk(at, clerk, client::Event::Received { link, bytes: chunk });
        }
    }

    /// Breaks `connection` because data in transit was lost. The client learns of the break at `at`, when the
    /// data would have arrived.
    fn lose_with_connection(&mut self, connection: u64, at: Micros) {
        if let Some(gateway) = self.gateways.get_mut(&connection) {
            gateway.answered = gateway.answered.max(at);
        }
        self.break_connection(connection);
    }

    pub(super) fn tell_clerk(&mut self, at: Micros, clerk: ClerkId, event: client::Event) {
        self.queue.push(at.max(self.now), Happening::Wire(Wire::Clerk { clerk, event }));
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    fn perform_for_clerk(&mut self, clerk: ClerkId, actions: Vec<client::Action>) {
        self.clients[clerk].learn_names();
        for action in actions {
            match action {
                client::Action::Connect { link, endpoint } => {
                    let at = self.now + 50 + self.rng.below(200);
                    self.queue.push(at, Happening::Wire(Wire::Connects { clerk, link, endpoint }));
                }
                client::Action::Send { link, bytes } => self.ask_gateway(clerk, link, bytes),
                client::Action::Close { link } => {
                    let connection = self.clients[clerk].links.remove(&link);
                    let asked = connection.and_then(|id| self.gateways.get(&id)).map(|gateway| gateway.asked);
                    if let (Some(connection), Some(asked)) = (connection, asked) {
                        self.queue.push(asked.max(self.now), Happening::Wire(Wire::Ends { connection }));
                    }
                }
                client::Action::Done { call, result } => {
                    self.call_ended(clerk, Ended::alone(call, result));
                }
                client::Action::WakeAt(at) => self.tell_clerk(at, clerk, client::Event::Wake),
                _ => unreachable!(),
            }
        }
    }

    fn call_ended(&mut self, clerk: ClerkId, ended: Ended) {
        let Ended { call, result, behind, settles, broken, met } = ended;
        met.into_iter().for_each(|what| self.tally.add(what));
        self.observe_result(clerk, call, &result);
        let client = &mut self.clients[clerk];
        let name = client.open.remove(&call).flatten();
        client.done.insert(call, result.clone());
        self.finished.push(Finished { clerk, call, name, result, behind, settles, broken });
    }

    fn ask_gateway(&mut self, clerk: ClerkId, link: client::LinkId, bytes: Bytes) {
        let Some(&connection) = self.clients[clerk].links.get(&link) else { return };
        self.network.count_request(bytes.len());
        let at = self.now + self.network.request_delay();
        if self.network.loses_request() {
            return self.lose_with_connection(connection, at);
        }
        let Some(gateway) = self.gateways.get_mut(&connection) else { return };
        gateway.asked = gateway.asked.max(at);
        let at = gateway.asked;
        gateway.pipe.push_back(bytes);
        self.queue.push(at, Happening::Wire(Wire::Asks { connection }));
    }
}
