//! The server side of each simulated client connection. This module does the driver's work between a socket and
//! its [`Connection`]: it feeds in input, writes output, and performs the connection's actions.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;

use super::clients::{ClerkId, Wire};
use super::settings::addresses;
use super::{Cluster, Happening};
use crate::gateway::{self, Connection, DriverRequest, Push};
use crate::node::{Event, Node, RequestId};
use crate::raft::NodeId;
use crate::redis::client;
use crate::redis::pubsub::Delivery;
use crate::redis::resp::write;
use crate::replica::{Outcome, SessionError, StateMachine, View};
use crate::time::Micros;

/// A small limit in bytes for batching pipelined commands into one log entry. It fits two or three short
/// commands.
const SHORT_JOINED: usize = 64;

/// The delay in microseconds between two reads of a slow client. The client reads a fixed number of bytes each
/// time, and its gateway accepts no commands while that many bytes of output are waiting.
const SLOW_STALL: Micros = 10_000;

/// The memory budget in bytes for all client connections of one server.
pub(super) const CLIENT_BYTES: usize = 8 << 20;

/// The server side of a client connection.
#[derive(Debug)]
pub(super) struct Gateway {
    pub(super) node: NodeId,
    pub(super) connection: Connection,
    pub(super) clerk: ClerkId,
    pub(super) link: client::LinkId,
    /// The chunks that the client has sent and the gateway has not read yet, in order. They wait here while the
    /// process is suspended.
    pub(super) pipe: VecDeque<Bytes>,
    /// The number of chunks in `pipe` that arrived while the connection was not accepting input.
    unread: usize,
    /// The arrival time of the latest bytes from the client. `answered` is the same for the bytes to the
    /// client. Later bytes never arrive earlier, so each direction stays in order.
    pub(super) asked: Micros,
    pub(super) answered: Micros,
    /// The time of the most recently scheduled wake-up.
    wakes_at: Micros,
    /// The time of the last wake-up, and the number of repeated wake-ups at that same time. Used to detect busy
    /// loops.
    woke: (Micros, u32),
    /// The time of a slow client's next read. `None` if the client is not slow.
    reads_at: Option<Micros>,
    /// Whether the connection is closed as soon as its remaining output is written.
    is_closing: bool,
}

impl<S: StateMachine> Cluster<S> {
    /// Makes nodes that start after this call complete servers: their connections support users, driver
    /// requests and pub/sub messages. `equip` is called on each node before its first step.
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
            // As in the real server, a node that does not forward requests redirects clients instead.
            redirect: !machine.config.forward,
            // Vary the batching limit by connection, so that a pipeline becomes one log entry, a few entries,
            // or one entry per command.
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
            process.runs.manage(&mut gateway.connection);
        }
        self.clients[clerk].links.insert(link, id);
        self.gateways.insert(id, gateway);
        self.tell_clerk(now, clerk, client::Event::Connected { link });
    }

    /// Feeds the next chunk from the client to the connection, or leaves it queued if the connection is not
    /// accepting input.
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

    /// Reports a violation if a connection keeps requesting wake-ups while no time passes. A real driver would
    /// busy-loop.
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
            // The machine's clock has slowed down since this wake-up was scheduled, so it came too early.
            // Schedule it again.
            self.write_gateway(connection);
        }
    }

    /// Delivers a node's answer to the client connection that sent `request`. Returns `false` if the request
    /// did not come from a client connection.
    ///
    /// # Errors
    ///
    /// Fails if the node answers that the reply was already acknowledged (`SessionError::Stale`) while the
    /// client is still waiting for it.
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

    /// Updates the state that a complete server's connections share from the node's last step, and wakes the
    /// connections if the change affects them. Called before the step's actions are performed.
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
        self.schedule_turn(node);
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

    /// Gives the runnable connections of `node` one turn.
    pub(super) fn run_gateways(&mut self, node: NodeId) {
        let Some(process) = self.machines.get_mut(&node).and_then(|it| it.process.as_mut()) else { return };
        process.is_turn_due = false;
        process.runs.begin_turn();
        while let Some(connection) = self.machine(node).process.as_mut().and_then(|it| it.runs.pop()) {
            self.step_gateway(connection, gateway::Event::Resume);
        }
        self.schedule_turn(node);
    }

    fn schedule_turn(&mut self, node: NodeId) {
        let Some(machine) = self.machines.get_mut(&node) else { return };
        let Some(process) = &mut machine.process else { return };
        process.runs.set_congested(process.node.is_congested());
        if !process.runs.is_empty() && !core::mem::replace(&mut process.is_turn_due, true) {
            self.queue.push(self.now.max(machine.paused_until), Happening::Wire(Wire::Turn { node }));
        }
    }

    /// Steps a connection, and performs its actions. With `Event::Resume`, the run queue steps it.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub(super) fn step_gateway(&mut self, connection: u64, event: gateway::Event) {
        let Some(gateway) = self.gateways.get_mut(&connection) else { return };
        let node = gateway.node;
        let Some(machine) = self.machines.get_mut(&node) else { return };
        let (now, life) = (machine.clock.read(self.now), machine.lives);
        let Some(running) = &mut machine.process else { return };
        let mut runs = core::mem::take(&mut running.runs);
        let ((status, process), mut out) = (running.context(), gateway::Actions::new());
        let context = gateway::Context { node: &status, process };
        if matches!(event, gateway::Event::Resume) {
            runs.run(&mut gateway.connection, now, &context, &mut out);
        } else {
            gateway.connection.step(now, event, &context, &mut out);
        }
        runs.follow(&mut gateway.connection);
        running.runs = runs;
        self.schedule_turn(node);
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
                    let outcome = self.perform_order(node, *order);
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

    /// Executes a driver request, of which the simulator supports only the encoding of a long command and
    /// SNAPSHOT OPEN. The reply to SNAPSHOT OPEN contains the whole backup, because sending it in chunks is the
    /// job of the real driver.
    fn perform_order(&self, node: NodeId, order: DriverRequest) -> Outcome {
        if let DriverRequest::Encode(encoding) = order {
            return encoding.run();
        }
        let (mut reply, mut bytes) = (Vec::new(), Vec::new());
        let running = self.machines[&node].node().filter(|_| order == DriverRequest::OpenBackup);
        match running.and_then(Node::backup) {
            Some(mut backup) => {
                while backup.read(64 << 10, &mut bytes) {}
                write::bulk(&mut reply, &bytes);
            }
            None => write::error(&mut reply, "ERR the simulated driver cannot do that"),
        }
        Outcome::Reply(reply.into())
    }

    /// Sends as much of a connection's output as the client can read now. Then closes the connection or resumes
    /// its input if that is due, and enforces the client memory budget.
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

    /// Updates the memory accounting of a connection, and schedules its next wake-up.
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

    /// Enforces the client memory budget of `node` as a real driver does: evicts connections if the budget is
    /// exceeded, and closes stalled connections.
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

    /// Recomputes the memory of the connections of `node`, ignoring the first 16 KiB of each. Returns the total
    /// in bytes for all connections, and for the connections that owe their client no reply.
    pub(super) fn client_bytes(&self, node: NodeId) -> [usize; 2] {
        let all = self.gateways.values().filter(|it| it.node == node).map(|it| &it.connection);
        let bytes = |it: &Connection| it.memory().saturating_sub(16 << 10);
        [all.clone().map(bytes).sum(), all.filter(|it| !it.owes_reply()).map(bytes).sum()]
    }

    pub(super) fn gateways_of(&self, node: NodeId) -> Vec<u64> {
        self.gateways.iter().filter(|(_, gateway)| gateway.node == node).map(|(&id, _)| id).collect()
    }

    /// Closes a connection on the server's initiative, and records that for the client.
    pub(super) fn close_gateway(&mut self, connection: u64) {
        if let Some(gateway) = self.gateways.get(&connection) {
            self.clients[gateway.clerk].was_closed = true;
        }
        self.end_gateway(connection);
    }

    /// Ends all client connections of `node`, because its process has ended.
    pub(super) fn gateways_lost(&mut self, node: NodeId) {
        self.gateways_of(node).into_iter().for_each(|connection| self.end_gateway(connection));
    }

    /// Removes the server side of a connection. Notifies the client, and the node if it is still running.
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
