//! The node's end of each client connection: the driver's part between a socket and its
//! [`Connection`].

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;

use super::clients::{ClerkId, Wire};
use super::settings::addresses;
use super::{Cluster, Happening};
use crate::client;
use crate::codec::resp::write;
use crate::gateway::{self, Connection, Order, Push};
use crate::node::{Event, Node, RequestId};
use crate::pubsub::Delivery;
use crate::raft::NodeId;
use crate::replica::{Outcome, SessionError, StateMachine, View};
use crate::time::Micros;

/// The bytes of two or three short commands.
const SHORT_JOINED: usize = 64;

/// A slow client reads some bytes at a time, with such pauses. Its gateway takes no commands while
/// that much output waits.
const SLOW_STALL: Micros = 10_000;

/// The budget for all connections of a whole server.
pub(super) const CLIENT_BYTES: usize = 8 << 20;

/// The node's end of a connection.
#[derive(Debug)]
pub(super) struct Gateway {
    pub(super) node: NodeId,
    pub(super) connection: Connection,
    pub(super) clerk: ClerkId,
    pub(super) link: client::LinkId,
    /// What the clerk has written and the gateway has not read, in order: a stopped process reads it later.
    pub(super) pipe: VecDeque<Bytes>,
    /// How many of these have arrived while the connection wanted no input.
    unread: usize,
    /// When the last bytes arrive, in each direction: later ones come later.
    pub(super) asked: Micros,
    pub(super) answered: Micros,
    /// When it was last planned to wake.
    wakes_at: Micros,
    /// When it last woke, and how often at that very time.
    woke: (Micros, u32),
    /// For a slow client: when it reads again.
    reads_at: Option<Micros>,
    /// Whether it ends once its output is written.
    is_closing: bool,
}

impl<S: StateMachine> Cluster<S> {
    /// Makes whole servers of the nodes that are started from now on: their connections know users, take
    /// orders and get messages. `equip` is done to each node before its first step.
    #[doc(hidden)]
    pub fn serve_all(&mut self, equip: fn(&mut Node<S>)) {
        self.equip = Some(equip);
    }

    pub(super) fn accept(&mut self, clerk: ClerkId, link: client::LinkId, endpoint: &str) {
        let client = &self.clients[clerk];
        let found = self.machines.iter().find(|(id, machine)| {
            machine.process.as_ref().is_some_and(|it| !it.shared.draining)
                && addresses(**id).client == endpoint
                && client.reach.as_ref().is_none_or(|nodes| nodes.contains(id))
        });
        let Some((&node, machine)) = found else {
            self.tell_clerk(self.now, clerk, client::Event::Disconnected { link });
            return;
        };
        self.last_request += 1;
        let (id, now, defaults) = (self.last_request, self.now, gateway::Settings::default());
        let settings = gateway::Settings {
            // As in the command: a node that does not forward redirects.
            redirect: !machine.config.forward,
            // What is one entry on one connection is several on the next, and many on the third.
            max_joined: [defaults.max_joined, SHORT_JOINED, 0][(id % 3) as usize],
            output_soft_limit: client.pace.unwrap_or(defaults.output_soft_limit),
            ..defaults
        };
        let mut gateway = Gateway {
            node,
            connection: Connection::new(id, "clerk:1", machine.clock.read(now), &settings),
            clerk,
            link,
            pipe: VecDeque::new(),
            unread: 0,
            asked: now,
            answered: now,
            wakes_at: 0,
            woke: (0, 0),
            reads_at: client.pace.map(|_| now),
            is_closing: false,
        };
        if self.equip.is_some()
            && let Some(process) = &mut self.machine(node).process
        {
            process.client_memory.manage(&mut gateway.connection);
        }
        self.clients[clerk].links.insert(link, id);
        self.gateways.insert(id, gateway);
        self.tell_clerk(now, clerk, client::Event::Connected { link });
    }

    /// The next bytes of a client have arrived.
    pub(super) fn read_gateway(&mut self, connection: u64) {
        let Some(gateway) = self.gateways.get_mut(&connection) else { return };
        if !gateway.connection.wants_input() {
            gateway.unread += 1;
        } else if let Some(bytes) = gateway.pipe.pop_front() {
            gateway.connection.space(bytes.len())[..bytes.len()].copy_from_slice(&bytes);
            gateway.connection.advance(bytes.len());
            self.step_gateway(connection, gateway::Event::Input);
        }
    }

    /// Fails if a connection asks for step after step while no time passes. A real driver would spin.
    pub(super) fn check_wake_ups(&self, connection: u64) -> crate::sim::Checked<()> {
        match self.gateways.get(&connection).filter(|it| it.woke.1 > 10_000) {
            Some(it) => Err(self.violation(it.node, "silence: a connection wakes without end".into())),
            None => Ok(()),
        }
    }

    pub(super) fn wake_gateway(&mut self, connection: u64) {
        let Some(gateway) = self.gateways.get_mut(&connection) else { return };
        let clock = self.machines.get(&gateway.node).map(|machine| machine.clock);
        let local = clock.unwrap_or_default().read(self.now).mono;
        if gateway.connection.wake_at().is_some_and(|at| at <= local) {
            gateway.woke = (self.now, if gateway.woke.0 == self.now { gateway.woke.1 + 1 } else { 0 });
            self.step_gateway(connection, gateway::Event::Wake);
        } else if gateway.wakes_at == self.now {
            // Its clock has become slower since then.
            self.write_gateway(connection);
        }
    }

    /// The node's answer to a request of a gateway's; `false` when it is not a gateway's.
    ///
    /// # Errors
    ///
    /// When the clerk at the other end still waits for what this answer says that it has acknowledged.
    pub(super) fn answer_gateway(&mut self, request: RequestId, outcome: &Outcome) -> Result<bool, String> {
        let known = self.gateways.contains_key(&request.connection);
        if let (Some(gateway), Outcome::Session(SessionError::Stale)) =
            (self.gateways.get(&request.connection), outcome)
            && self.clients[gateway.clerk].links.contains_key(&gateway.link)
        {
            return Err("sessions: a reply that the client waits for counts as acknowledged".into());
        }
        if known {
            let (number, outcome) = (request.number, outcome.clone());
            self.step_gateway(request.connection, gateway::Event::Reply { number, outcome });
        }
        Ok(known || self.ended_gateways.contains(&request.connection))
    }

    /// Lets the connections of a whole server see its last step, before its actions are performed.
    pub(super) fn follow_node(&mut self, node: NodeId) {
        let is_whole = self.equip.is_some();
        let Some(process) = self.machine(node).process.as_mut().filter(|_| is_whole) else { return };

        (process.shared.takes_orders, process.shared.delivers) = (true, true);
        process.shared.relays = true;
        let was_cut_off = process.shared.cut_off;
        process.shared.follow(&process.node);
        let state = process
            .node
            .replica()
            .filter(|it| !it.is_state_lent())
            .map(|it| it.state() as &dyn core::any::Any);
        let wakes = state
            .and_then(|it| it.downcast_ref())
            .is_some_and(|it| process.shared.follow_shards(&process.node, it));
        let users = process.shared.access.generation();
        if core::mem::replace(&mut process.users_seen, users) != users
            || process.shared.cut_off != was_cut_off
            || wakes
        {
            self.gateways_of(node).into_iter().for_each(|id| self.step_gateway(id, gateway::Event::Wake));
        }
    }

    pub(super) fn deliver_message(&mut self, node: NodeId, to: &BTreeSet<u64>, delivery: Delivery) {
        let (now, push) = (self.machines[&node].clock.read(self.now), Push::new(delivery));
        for &connection in to {
            match self.gateways.get_mut(&connection).map(|gateway| gateway.connection.deliver(now, &push)) {
                Some(true) => self.write_gateway(connection),
                Some(false) => self.close_gateway(connection),
                None => {}
            }
        }
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    pub(super) fn step_gateway(&mut self, connection: u64, event: gateway::Event) {
        let Some(gateway) = self.gateways.get_mut(&connection) else { return };
        let node = gateway.node;
        let Some(machine) = self.machines.get_mut(&node) else { return };
        let (now, life) = (machine.clock.read(self.now), machine.lives);
        let Some(running) = &mut machine.process else { return };
        let ((status, process), mut out) = (running.context(), gateway::Actions::new());
        gateway.connection.step(now, event, &gateway::Context { node: &status, process }, &mut out);
        self.write_gateway(connection);
        while let Some(action) = out.pop().filter(|_| self.gateways.contains_key(&connection)) {
            match action {
                gateway::Action::Request { id, epoch, request } => {
                    self.deliver(node, life, Event::Request { id, epoch, deadline: None, request });
                }
                gateway::Action::ListClients => {
                    self.step_gateway(connection, gateway::Event::Clients(Vec::new()));
                }
                gateway::Action::TakeSnapshot => self.deliver(node, life, Event::TakeSnapshot),
                gateway::Action::Listen { topic, listens } => {
                    self.deliver(node, life, Event::Listen { connection, topic, listens });
                }
                gateway::Action::Order { id, order } => {
                    let outcome = Outcome::Reply(self.perform_order(node, &order).into());
                    self.step_gateway(connection, gateway::Event::Reply { number: id.number, outcome });
                }
                gateway::Action::Observe(interest) => {
                    self.deliver(node, life, Event::Observe { connection, interest })
                }
                gateway::Action::Tell { to, notice } => {
                    match self.gateways.get(&to).filter(|it| it.node == node) {
                        Some(_) => self.step_gateway(to, gateway::Event::Notice(notice)),
                        None => self.step_gateway(connection, gateway::Event::Missing(to)),
                    }
                }
                gateway::Action::Audit { .. } => {}
                gateway::Action::Close => {
                    self.gateways.entry(connection).and_modify(|gateway| gateway.is_closing = true);
                    self.write_gateway(connection);
                }
                _ => unreachable!(),
            }
        }
    }

    /// A backup is the reply to SNAPSHOT OPEN itself: its pieces are the driver's business.
    fn perform_order(&self, node: NodeId, order: &Order) -> Vec<u8> {
        let (mut reply, mut bytes) = (Vec::new(), Vec::new());
        let running = self.machines[&node].node().filter(|_| *order == Order::OpenBackup);
        match running.and_then(Node::backup) {
            Some(mut backup) => {
                while backup.read(64 << 10, &mut bytes) {}
                write::bulk(&mut reply, &bytes);
            }
            None => write::error(&mut reply, "ERR the simulated driver cannot do that"),
        }
        reply
    }

    /// Writes as much output as the client takes now, and plans what follows from that.
    pub(super) fn write_gateway(&mut self, connection: u64) {
        let Some(gateway) = self.gateways.get_mut(&connection) else { return };
        let written = match gateway.reads_at {
            None => gateway.connection.take_output(),
            Some(at) if at > self.now || gateway.connection.output().is_empty() => Vec::new(),
            Some(_) => {
                let (output, pace) = (gateway.connection.output(), self.clients[gateway.clerk].pace);
                let chunk = output[..output.len().min(pace.unwrap_or(usize::MAX))].to_vec();
                gateway.connection.written(chunk.len());
                gateway.connection.note_progress(self.machines[&gateway.node].clock.read(self.now));
                gateway.reads_at = Some(self.now + SLOW_STALL);
                self.queue.push(self.now + SLOW_STALL, Happening::Wire(Wire::Reads { connection }));
                chunk
            }
        };
        self.answer_clerk(connection, written.into());
        let Some(gateway) = self.gateways.get_mut(&connection) else { return };
        if gateway.is_closing && gateway.connection.output().is_empty() {
            return self.close_gateway(connection);
        }
        if gateway.unread > 0 && gateway.connection.wants_input() {
            gateway.unread -= 1;
            self.queue.push(self.now, Happening::Wire(Wire::Asks { connection }));
        }
        let node = gateway.node;
        self.count_gateway(connection);
        self.keep_client_budget(node);
    }

    /// Counts the memory of a connection, and plans its next wake-up.
    fn count_gateway(&mut self, connection: u64) {
        let Some(gateway) = self.gateways.get_mut(&connection) else { return };
        let Some(machine) = self.machines.get_mut(&gateway.node) else { return };
        if let Some(process) = machine.process.as_mut().filter(|_| self.equip.is_some()) {
            process.client_memory.count(&mut gateway.connection);
        }
        if let Some(at) = gateway.connection.wake_at() {
            gateway.wakes_at = machine.clock.when(at).max(self.now);
            self.queue.push(gateway.wakes_at, Happening::Wire(Wire::GatewayWakes { connection }));
        }
    }

    /// Does what the budget of a node's connections asks of a driver.
    pub(super) fn keep_client_budget(&mut self, node: NodeId) {
        let Some(machine) = self.machines.get_mut(&node) else { return };
        let now = machine.clock.read(self.now);
        let Some(memory) = machine.process.as_mut().map(|it| &mut it.client_memory) else { return };
        let (mut victims, mut stalled) = (Vec::new(), Vec::new());
        if memory.may_be_exceeded() {
            victims =
                memory.victims(self.gateways.values().filter(|it| it.node == node).map(|it| &it.connection));
        }
        if memory.is_search_due(now) {
            let all = self.gateways.values_mut().filter(|it| it.node == node);
            stalled = memory.stalled(now, all.map(|it| &mut it.connection));
        }
        for victim in victims {
            match self.gateways.get_mut(&victim).is_some_and(|it| it.connection.evict()) {
                true => self.close_gateway(victim),
                false => self.count_gateway(victim),
            }
        }
        stalled.into_iter().for_each(|connection| self.close_gateway(connection));
        while let Some(next) =
            self.machine(node).process.as_ref().and_then(|it| it.client_memory.next_in_line())
        {
            self.count_gateway(next);
        }
    }

    /// What the connections of a node hold beyond 16 KiB each, counted again: all, and those that owe no reply.
    pub(super) fn client_bytes(&self, node: NodeId) -> [usize; 2] {
        let all = self.gateways.values().filter(|it| it.node == node).map(|it| &it.connection);
        let bytes = |it: &Connection| it.memory().saturating_sub(16 << 10);
        [all.clone().map(bytes).sum(), all.filter(|it| !it.owes_reply()).map(bytes).sum()]
    }

    pub(super) fn gateways_of(&self, node: NodeId) -> Vec<u64> {
        self.gateways.iter().filter(|(_, gateway)| gateway.node == node).map(|(&id, _)| id).collect()
    }

    /// The server ends a connection by its own decision.
    pub(super) fn close_gateway(&mut self, connection: u64) {
        if let Some(gateway) = self.gateways.get(&connection) {
            self.clients[gateway.clerk].was_closed = true;
        }
        self.end_gateway(connection);
    }

    /// The process of `node` ended, and its connections with it.
    pub(super) fn gateways_lost(&mut self, node: NodeId) {
        self.gateways_of(node).into_iter().for_each(|connection| self.end_gateway(connection));
    }

    /// The gateway's end is gone; its node, if it still runs, and the clerk hear of it.
    pub(super) fn end_gateway(&mut self, connection: u64) {
        let Some(mut gateway) = self.gateways.remove(&connection) else { return };
        if let Some(process) = &mut self.machine(gateway.node).process {
            process.client_memory.forget(&mut gateway.connection);
        }
        self.ended_gateways.insert(connection);
        let life = self.machines.get(&gateway.node).map_or(0, |machine| machine.lives);
        self.deliver(gateway.node, life, Event::ConnectionClosed { connection });
        self.tell_clerk(gateway.answered, gateway.clerk, client::Event::Disconnected { link: gateway.link });
    }
}
