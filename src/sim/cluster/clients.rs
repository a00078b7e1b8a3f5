//! Clients of a cluster as in production: clerks that speak RESP with the gateways of the nodes.
//! Connections split the bytes arbitrarily and break when the node's process ends.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::gateways::Gateway;
use super::pipeline::{Ask, Ended, Pipeline};
use super::settings::addresses;
use super::{Cluster, Happening};
use crate::client::{self, CallId, CallKind, Clerk, ClerkError};
use crate::codec::resp::Value;

use crate::raft::NodeId;
use crate::replica::{SessionId, StateMachine};
use crate::sim::census::met;
use crate::time::Micros;

/// The usual slow client reads so many bytes at a time.
const SLOW_BYTES: usize = 100;

/// Names a clerk of a cluster.
pub type ClerkId = usize;

/// What happens between a clerk and a gateway.
#[derive(Debug)]
pub(super) enum Wire {
    /// A clerk's connection is established.
    Connects { clerk: ClerkId, link: client::LinkId, endpoint: String },
    /// Bytes of a clerk arrive at the gateway.
    Asks { connection: u64 },
    /// A slow client reads again.
    Reads { connection: u64 },
    /// A clerk has closed its end.
    Ends { connection: u64 },
    /// Something reaches a clerk.
    Clerk { clerk: ClerkId, event: client::Event },
    /// A gateway may have to wake up.
    GatewayWakes { connection: u64 },
}

/// One clerk, its connections and what its calls came to.
#[derive(Debug)]
pub(super) struct Client {
    caller: Caller,
    pub(super) links: BTreeMap<client::LinkId, u64>,
    /// Connections that broke: what is still on its way to the clerk is lost.
    broken: BTreeSet<client::LinkId>,
    /// The only nodes that it reaches; `None` for all.
    pub(super) reach: Option<BTreeSet<NodeId>>,
    /// For a slow client: how many bytes it reads at a time.
    pub(super) pace: Option<usize>,
    /// Whether a server that was running has decided to close its connection.
    pub(super) was_closed: bool,
    /// Calls that have not ended, with their names in the log once they have one.
    open: BTreeMap<CallId, Option<(SessionId, u64)>>,
    done: BTreeMap<CallId, Result<Value, ClerkError>>,
}

/// Who carries a client's calls.
#[derive(Debug)]
enum Caller {
    Clerk(Box<Clerk>),
    Pipeline(Box<Pipeline>),
    /// A scenario reads and writes the bytes of its one connection.
    Socket,
}

/// A call that has ended.
#[derive(Debug, Clone, PartialEq)]
pub struct Finished {
    /// Whose.
    pub clerk: ClerkId,
    /// Which one.
    pub call: CallId,
    /// The session and number that identify it in the log, if it is there.
    pub name: Option<(SessionId, u64)>,
    /// How it ended.
    pub result: Result<Value, ClerkError>,
    /// The call of the same connection that this one certainly followed, if the client knows it.
    pub behind: Option<CallId>,
    /// Calls of the same connection whose outcome was unknown. If they are not done yet, they never
    /// will be.
    pub settles: Vec<CallId>,
    /// A server error that the client noticed.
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

    /// A call gets its name when it is sent, and another one if it is sent in another session.
    fn learn_names(&mut self) {
        if let Caller::Clerk(clerk) = &self.caller {
            for (call, name) in &mut self.open {
                *name = clerk.name_of(*call).or(*name);
            }
        }
    }
}

impl<S: StateMachine> Cluster<S> {
    /// Adds a clerk that knows all nodes.
    pub fn clerk(&mut self) -> ClerkId {
        let config = self.clerk_config();
        self.clerk_with(config)
    }

    /// Adds a clerk with these settings.
    pub fn clerk_with(&mut self, config: client::Config) -> ClerkId {
        self.clients.push(Client::new(Caller::Clerk(Box::new(Clerk::new(config)))));
        self.clients.len() - 1
    }

    /// Adds a client without a clerk. It sends batches of commands on one connection, and never
    /// again, as most Redis libraries do.
    pub fn pipeline(&mut self) -> ClerkId {
        let config = self.clerk_config();
        let pipeline = Pipeline::new(config.endpoints, config.seed as u64);
        self.clients.push(Client::new(Caller::Pipeline(Box::new(pipeline))));
        self.clients.len() - 1
    }

    /// Opens a connection to `node`, whose bytes the caller writes and reads.
    #[doc(hidden)]
    pub fn open_socket(&mut self, node: NodeId, is_slow: bool) -> ClerkId {
        self.open_paced_socket(node, is_slow.then_some(SLOW_BYTES))
    }

    /// The same for a client that reads at most `pace` bytes in 10 ms.
    pub(in crate::sim) fn open_paced_socket(&mut self, node: NodeId, pace: Option<usize>) -> ClerkId {
        self.clients.push(Client { pace, ..Client::new(Caller::Socket) });
        let socket = self.clients.len() - 1;
        self.accept(socket, 0, &addresses(node).client);
        socket
    }

    /// Whether the server has closed a socket's connection by its own decision, and not by a crash.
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

    /// What has arrived at sockets since the last call. `None` is the end of a connection.
    #[doc(hidden)]
    pub fn read_sockets(&mut self) -> Vec<(ClerkId, Option<Bytes>)> {
        core::mem::take(&mut self.received)
    }

    /// The settings of a clerk that knows all nodes.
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

    /// Restricts a clerk to these nodes, or lifts the restriction. Its connections to other nodes
    /// break.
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

    /// Whether there are any.
    pub fn has_finished(&self) -> bool {
        !self.finished.is_empty()
    }

    /// The session and number of a call in the log, once it was sent.
    pub fn name_of(&self, clerk: ClerkId, call: CallId) -> Option<(SessionId, u64)> {
        self.clients[clerk].open.get(&call).copied().flatten()
    }

    /// Starts a call of a command by a clerk.
    pub fn call(&mut self, clerk: ClerkId, kind: CallKind, arguments: &[&[u8]]) -> CallId {
        let argv = arguments.iter().map(|word| Bytes::copy_from_slice(word)).collect();
        self.call_all(clerk, &[Ask::Command(kind, argv)])[0]
    }

    /// Starts a call of each command, in order. A pipeline sends them in one piece. A clerk does
    /// not support MULTI, because other callers share its connection.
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

    /// The result of a call, once it has ended.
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
        }
    }

    /// Sends bytes to the clerk, in one piece or two.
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

    /// What was on its way is lost, and the connection with it: the clerk hears of that when it would have arrived.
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
