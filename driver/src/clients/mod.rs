//! Client connections: moves bytes between sockets and [`gateway::Connection`]s, and requests and
//! replies between those and the node.

mod admission;
mod batch_io;
mod client;
mod lingering_close;
mod ring;

use std::collections::BTreeSet;
use std::io;
use std::mem;

use bytes::BytesMut;
use mio::event::Event as Readiness;
use mio::net::TcpListener;
use mio::{Registry, Token};
use quorate::gateway::{self, Commands, Context, Order, Process};
use quorate::node;
use quorate::replica::{Outcome, Request, StateMachine};
use quorate::time::{Micros, Now};

pub(crate) use self::admission::Refused;
use self::client::{Client, READ_SPACE_MOST};
use self::lingering_close::Farewells;
use self::ring::Ring;
use crate::net::listener::Listener;
use crate::net::slots::Slots;
use crate::net::work_list::WorkList;
use crate::os::stderr::LogLevel;
use crate::tls::{self, Doorway};

/// Once the commands of a turn have so many bytes, further clients wait for the next one: what has to be copied and sent for them
/// would keep heartbeats waiting.
const COMMANDS_PER_TURN: usize = 4 << 20;

/// Most buffers that wait for a client to read from: connections have them only while they have something to read. A turn
/// that reads from more clients makes new ones, which costs more than the rest of a small request.
const MAX_SPARES: usize = 1024;

/// How long a connection that is being closed may take to write what waits. Microseconds.
const CLOSING: Micros = 2_000_000;

/// All connections of clients.
#[derive(Debug)]
pub(crate) struct Clients {
    registry: Registry,
    settings: gateway::Settings,
    commands: &'static Commands,
    max_clients: usize,
    first_token: usize,
    listener: Option<Listener>,
    doorway: Doorway,
    /// Whether clients of other machines need a certificate.
    is_protected: bool,
    clients: Slots<Client>,
    farewells: Farewells,
    /// When it was last told that there is no room for more.
    told_full_at: Option<Micros>,
    /// To be read from.
    ready: WorkList,
    /// To be told what was read.
    touched: WorkList,
    /// Have had replies in this turn.
    answered: WorkList,
    /// To be written to.
    dirty: WorkList,
    timers: BTreeSet<(Micros, u64)>,
    /// Empty between steps; kept for its space.
    actions: gateway::Actions,
    /// Buffers to read into.
    spares: Vec<BytesMut>,
    ring: Option<Ring>,
    /// The clients of the ring's last use; kept for its space.
    chosen: Vec<u64>,
    /// What connections have asked of the event loop.
    orders: Vec<(node::RequestId, Order)>,
    /// The connections above `max_clients`, oldest first.
    reserve: BTreeSet<u64>,
    /// How long a client may be idle.
    timeout: Option<Micros>,
    received: u64,
    pub(crate) refused: Refused,
    slow_subscribers: u64,
    bytes_in: u64,
    bytes_out: u64,
}

impl Clients {
    /// Tokens of clients are `first_token + 2 * place`.
    pub(crate) fn new(
        registry: Registry,
        settings: gateway::Settings,
        commands: &'static Commands,
        max_clients: usize,
        first_token: usize,
        doorway: Doorway,
    ) -> Self {
        Self {
            registry,
            settings,
            commands,
            max_clients,
            first_token,
            listener: None,
            doorway,
            is_protected: false,
            clients: Slots::new(),
            farewells: Farewells::default(),
            told_full_at: None,
            ready: WorkList::default(),
            touched: WorkList::default(),
            answered: WorkList::default(),
            dirty: WorkList::default(),
            timers: BTreeSet::new(),
            actions: gateway::Actions::new(),
            spares: Vec::new(),
            ring: Ring::new(),
            chosen: Vec::new(),
            orders: Vec::new(),
            reserve: BTreeSet::new(),
            timeout: None,
            received: 0,
            refused: Refused::default(),
            slow_subscribers: 0,
            bytes_in: 0,
            bytes_out: 0,
        }
    }

    pub(crate) fn listen(&mut self, socket: TcpListener, token: Token) -> io::Result<()> {
        self.listener = Some(Listener::new(socket, &self.registry, token)?);
        Ok(())
    }

    /// Takes no more connections.
    pub(crate) fn close_listener(&mut self) {
        self.listener = None;
    }

    pub(crate) fn listener_ready(&mut self) {
        if let Some(listener) = &mut self.listener {
            listener.set_ready();
        }
    }

    /// Adds the figures about clients.
    pub(crate) fn count(&self, process: &mut Process) {
        (process.clients, process.connections_received) = (self.clients.len() as u64, self.received);
        (process.bytes_in, process.bytes_out) = (self.bytes_in, self.bytes_out);
        process.slow_subscribers = self.slow_subscribers;
        process.connections_refused = self.refused.full + self.refused.denied;
    }

    pub(crate) fn failed_handshakes(&self) -> u64 {
        self.doorway.failures
    }

    pub(crate) fn has(&self, name: u64) -> bool {
        self.clients.iter().any(|(other, _)| other == name)
    }

    pub(crate) fn has_orders(&self) -> bool {
        !self.orders.is_empty()
    }

    pub(crate) fn take_orders(&mut self) -> Vec<(node::RequestId, Order)> {
        mem::take(&mut self.orders)
    }

    /// Whether bytes wait to be written.
    pub(crate) fn has_output(&self) -> bool {
        self.clients.iter().any(|(_, client)| !client.connection.output().is_empty())
    }

    /// Whether [`step`](Self::step) or [`wake`](Self::wake) has a connection to step.
    pub(crate) fn is_due(&self, now: Now) -> bool {
        let timer = self.timers.first().map(|(at, _)| *at).into_iter().chain(self.farewells.wake_at()).min();
        !self.touched.is_empty() || timer.is_some_and(|at| at <= now.mono)
    }

    /// Whether the next turn has work that the poll will not tell of.
    pub(crate) fn has_work(&self) -> bool {
        !self.ready.is_empty()
            || !self.touched.is_empty()
            || !self.dirty.is_empty()
            || self.has_orders()
            || self.listener.as_ref().is_some_and(Listener::is_ready)
    }

    /// The next time at which [`wake`](Self::wake) or the listener has work.
    pub(crate) fn wake_at(&self) -> Option<Micros> {
        let pause = self.listener.as_ref().and_then(Listener::wake_at);
        self.timers.first().map(|(at, _)| *at).into_iter().chain(pause).chain(self.farewells.wake_at()).min()
    }

    /// The poll has something to say about the client at `place`.
    pub(crate) fn on_ready(&mut self, place: usize, readiness: &Readiness) {
        let Some(name) = self.clients.name_at(place) else { return };
        let Some(client) = self.clients.get_mut(name) else { return };
        client.ending |= readiness.is_read_closed() || readiness.is_error();
        client.readable |= readiness.is_readable() || client.ending;
        if readiness.is_writable() || readiness.is_error() || readiness.is_write_closed() {
            client.writable = true;
        }
        client.queue(name, &mut self.ready, &mut self.dirty);
    }

    /// Reads what has come, a bounded number of bytes from each client that wants input. Those that are
    /// left when it `is_late` follow in the next turn.
    pub(crate) fn read<S: StateMachine>(
        &mut self,
        events: &mut Vec<node::Event<S>>,
        is_late: impl Fn() -> bool,
    ) {
        let mut ready = self.ready.take();
        self.read_together(&ready, events);
        let mut ends = false;
        for name in ready.drain(..) {
            if ends {
                self.ready.push(name);
                continue;
            }
            let Some(client) = self.clients.get_mut(name) else { continue };
            client.in_ready = false;
            if !client.readable || !client.wants_input() {
                continue;
            }
            client.connection.lend(&mut self.spares);
            let read = client.read(&mut self.bytes_in);
            // Only who reads much needs to look at the clock.
            ends = client.appetite.get() >= READ_SPACE_MOST && is_late();
            self.after_read(name, read, events);
        }
        self.ready.give_back(ready);
    }

    /// Queues a client that has new input for its step, and removes one whose read has failed.
    fn after_read<S: StateMachine>(
        &mut self,
        name: u64,
        read: io::Result<()>,
        events: &mut Vec<node::Event<S>>,
    ) {
        let Some(client) = self.clients.get_mut(name) else { return };
        match read {
            Ok(()) if client.fresh || client.ended => {
                if !mem::replace(&mut client.in_touched, true) {
                    self.touched.push(name);
                }
            }
            Ok(()) => client.connection.give_back(&mut self.spares, MAX_SPARES),
            Err(why) => {
                if tls::is_refusal(&why) {
                    self.doorway.log(&format!("closed a client's connection: {why}"));
                }
                self.remove(name, events);
            }
        }
    }

    /// Has the connections look at what was read, and hands their requests to the node.
    pub(crate) fn step<S: StateMachine>(
        &mut self,
        now: Now,
        context: &Context<'_>,
        events: &mut Vec<node::Event<S>>,
    ) {
        let mut touched = self.touched.take();
        let mut begun = events.len();
        let mut bytes = 0;
        for name in touched.drain(..) {
            bytes += events.get(begun..).unwrap_or_default().iter().map(command_len).sum::<usize>();
            begun = events.len();
            if bytes > COMMANDS_PER_TURN {
                self.touched.push(name);
                continue;
            }
            let Some(client) = self.clients.get_mut(name) else { continue };
            client.in_touched = false;
            if mem::take(&mut client.fresh) {
                client.connection.step(now, gateway::Event::Input, context, &mut self.actions);
            }
            if client.ended {
                client.connection.step(now, gateway::Event::InputEnded, context, &mut self.actions);
            }
            self.after_step(now, name, context, events);
        }
        self.touched.give_back(touched);
    }

    /// Hands a reply of the node to its connection, if that is still there.
    pub(crate) fn reply<S: StateMachine>(
        &mut self,
        now: Now,
        request: node::RequestId,
        outcome: Outcome,
        context: &Context<'_>,
        events: &mut Vec<node::Event<S>>,
    ) {
        let name = request.connection;
        let Some(client) = self.clients.get_mut(name) else { return };
        let event = gateway::Event::Reply { number: request.number, outcome };
        client.connection.step(now, event, context, &mut self.actions);
        if !self.actions.is_empty() {
            self.after_step(now, name, context, events);
        } else if !client.in_answered {
            client.in_answered = true;
            self.answered.push(name);
        }
    }

    /// Gives a message to its subscribers, and drops those that are too slow.
    pub(crate) fn deliver<S: StateMachine>(
        &mut self,
        now: Now,
        to: &BTreeSet<u64>,
        push: &gateway::Push,
        events: &mut Vec<node::Event<S>>,
    ) {
        for &name in to {
            let Some(client) = self.clients.get_mut(name) else { continue };
            if client.connection.deliver(now, push) {
                client.queue(name, &mut self.ready, &mut self.dirty);
            } else {
                self.slow_subscribers += 1;
                self.doorway.log(&format!(
                    "closed the connection of client {name}: it reads its messages too slowly"
                ));
                self.remove(name, events);
            }
        }
    }

    /// Does what follows from a turn's replies, once for each connection: a pipeline gets many of them.
    pub(crate) fn after_replies<S: StateMachine>(
        &mut self,
        now: Now,
        context: &Context<'_>,
        events: &mut Vec<node::Event<S>>,
    ) {
        let mut answered = self.answered.take();
        for name in answered.drain(..) {
            let Some(client) = self.clients.get_mut(name) else { continue };
            client.in_answered = false;
            self.after_step(now, name, context, events);
        }
        self.answered.give_back(answered);
    }

    /// Wakes the connections whose time has come.
    pub(crate) fn wake<S: StateMachine>(
        &mut self,
        now: Now,
        context: &Context<'_>,
        events: &mut Vec<node::Event<S>>,
    ) {
        self.farewells.turn(now.mono);
        while let Some((at, name)) = self.timers.first().copied().filter(|(at, _)| *at <= now.mono) {
            self.timers.remove(&(at, name));
            let Some(client) = self.clients.get_mut(name) else { continue };
            client.timer = None;
            if client.close_by.is_some_and(|by| by <= now.mono) {
                self.remove(name, events);
                continue;
            }
            if client.connection.wake_at().is_some_and(|at| at <= now.mono) {
                client.connection.step(now, gateway::Event::Wake, context, &mut self.actions);
            }
            self.after_step(now, name, context, events);
        }
    }

    /// Does what a connection asked for in its last step.
    fn after_step<S: StateMachine>(
        &mut self,
        now: Now,
        name: u64,
        context: &Context<'_>,
        events: &mut Vec<node::Event<S>>,
    ) {
        // The answer to one action may be the next.
        while let Some(action) = self.actions.pop() {
            self.perform(now, name, action, context, events);
        }
        let Some(client) = self.clients.get_mut(name) else { return };
        if client.closing && client.connection.output().is_empty() {
            return self.part(now.mono, name, events);
        }
        client.connection.give_back(&mut self.spares, MAX_SPARES);
        client.queue(name, &mut self.ready, &mut self.dirty);
        client.arm(name, &mut self.timers);
    }

    fn perform<S: StateMachine>(
        &mut self,
        now: Now,
        name: u64,
        action: gateway::Action,
        context: &Context<'_>,
        events: &mut Vec<node::Event<S>>,
    ) {
        match action {
            gateway::Action::Request { id, epoch, request } => {
                events.push(node::Event::Request { id, epoch, deadline: None, request });
            }
            gateway::Action::ListClients => {
                let mut lines = Vec::new();
                for (_, client) in self.clients.iter() {
                    client.connection.describe(now, &mut lines);
                }
                if let Some(client) = self.clients.get_mut(name) {
                    let event = gateway::Event::Clients(lines);
                    client.connection.step(now, event, context, &mut self.actions);
                }
            }
            gateway::Action::Listen { topic, listens } => {
                events.push(node::Event::Listen { connection: name, topic, listens })
            }
            gateway::Action::Order { id, order } => self.orders.push((id, *order)),
            gateway::Action::Audit { line, is_routine: true } => {
                self.doorway.stderr().log(LogLevel::Debug, line)
            }
            gateway::Action::Audit { line, is_routine: false } => self.doorway.stderr().audit(line),
            gateway::Action::TakeSnapshot => events.push(node::Event::TakeSnapshot),
            gateway::Action::Close => {
                if let Some(client) = self.clients.get_mut(name) {
                    client.closing = true;
                    client.close_by = Some(now.mono.saturating_add(CLOSING));
                }
            }
            // A newer library's wish that this driver does not know cannot be granted; the connection goes on.
            _ => {}
        }
    }

    /// Writes what waits: one write for each client, as long as the socket takes all of it.
    pub(crate) fn flush<S: StateMachine>(&mut self, now: Now, events: &mut Vec<node::Event<S>>) {
        let mut dirty = self.dirty.take();
        self.write_together(&dirty, events);
        for name in dirty.drain(..) {
            let Some(client) = self.clients.get_mut(name) else { continue };
            client.in_dirty = false;
            let written = client.write(&mut self.bytes_out);
            if written.is_err() {
                self.remove(name, events);
            } else if client.closing && client.connection.output().is_empty() {
                self.part(now.mono, name, events);
            } else {
                client.queue(name, &mut self.ready, &mut self.dirty);
                // A connection that had too much output to go on wants to as soon as it is written.
                client.arm(name, &mut self.timers);
            }
        }
        self.dirty.give_back(dirty);
    }

    /// Ends a connection whose last word is written.
    #[cold]
    fn part<S: StateMachine>(&mut self, now: Micros, name: u64, events: &mut Vec<node::Event<S>>) {
        let Some(client) = self.remove(name, events) else { return };
        let mut socket = client.stream.finish();
        if !(client.ended && client.ending) && self.registry.deregister(&mut socket).is_ok() {
            self.farewells.add(now, socket);
        }
    }

    #[cold]
    fn remove<S: StateMachine>(&mut self, name: u64, events: &mut Vec<node::Event<S>>) -> Option<Client> {
        self.forget(name).inspect(|_| events.push(node::Event::ConnectionClosed { connection: name }))
    }

    /// Removes a client without notifying the node.
    fn forget(&mut self, name: u64) -> Option<Client> {
        let client = self.clients.remove(name)?;
        if let Some(at) = client.timer {
            self.timers.remove(&(at, name));
        }
        self.refused.full += u64::from(self.reserve.remove(&name) && !client.connection.is_logged_in());
        Some(client)
    }
}

/// The length of a request's command, in bytes.
fn command_len<S: StateMachine>(event: &node::Event<S>) -> usize {
    match event {
        node::Event::Request {
            request: request @ (Request::Write(_) | Request::Once { .. } | Request::Owned(_)),
            ..
        } => quorate::codec::forward::payload(request).len(),
        _ => 0,
    }
}
