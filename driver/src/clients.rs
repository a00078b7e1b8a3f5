//! Client connections: moves bytes between sockets and [`gateway::Connection`]s, and requests and
//! replies between those and the node.

mod client;

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::mem;
use std::net::SocketAddr;

use bytes::BytesMut;
use mio::event::Event as Readiness;
use mio::net::TcpListener;
use mio::{Interest, Registry, Token};
use quorate::gateway::{self, Commands, Connection, Context};
use quorate::node;
use quorate::replica::{Outcome, Request, StateMachine};
use quorate::time::{Micros, Now};

use self::client::{Client, READ_SPACE_MOST};
use crate::appetite::Appetite;
use crate::farewells::Farewells;
use crate::listener::{Accepted, Listener};
use crate::slots::Slots;
use crate::tls::{self, Doorway, Passage, Port, Stream};
use crate::work_list::WorkList;

/// Once the commands of a turn have so many bytes, further clients wait for the next one: what has to be copied and sent for them
/// would keep heartbeats waiting.
const COMMANDS_PER_TURN: usize = 4 << 20;

/// Most buffers that wait for a client to read from: connections have them only while they have something to read. A turn
/// that reads from more clients makes new ones, which costs more than the rest of a small request.
const MAX_SPARES: usize = 1024;

/// How long a connection that is being closed may take to write what waits. Microseconds.
const CLOSING: Micros = 2_000_000;

/// What a client above the limit is told.
const FULL: &[u8] = b"-ERR max number of clients reached\r\n";

/// So many clients above the limit may be in their handshakes, to be told that afterwards.
const TO_BE_REFUSED: usize = 32;

/// Encryption alone would let anybody in.
const DENIED: &[u8] = b"-DENIED clients of other machines need a certificate: show one of the server's \
    --tls-ca-cert-file, or start the server with --insecure\r\n";

/// How often people are told that clients are refused for want of room. Microseconds.
const TOLD_FULL: Micros = 60_000_000;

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
    received: u64,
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
            received: 0,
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

    /// Connected clients.
    pub(crate) fn count(&self) -> usize {
        self.clients.len()
    }

    /// Connections taken since the start.
    pub(crate) fn received(&self) -> u64 {
        self.received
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

    /// Takes new connections. An error is one that people should know about.
    pub(crate) fn accept(&mut self, now: Now) -> io::Result<()> {
        let Some(listener) = &mut self.listener else { return Ok(()) };
        listener.turn(now.mono);
        loop {
            let Some(listener) = &mut self.listener else { return Ok(()) };
            match listener.accept(now.mono) {
                Accepted::Enough => return Ok(()),
                Accepted::Failed(error) => return Err(error),
                Accepted::Stream(socket, from) if self.doorway.port.accept.is_some() => {
                    let room = self.max_clients.saturating_sub(self.clients.len()) + TO_BE_REFUSED;
                    self.doorway.accept(socket, from, room)?;
                }
                Accepted::Stream(socket, from) => self.add(now, Stream::plain(socket), from)?,
            }
        }
    }

    /// Takes the connections whose handshakes are done. An error is one that people should know about.
    pub(crate) fn take_from_doorway(&mut self, now: Now) -> io::Result<()> {
        let mut result = Ok(());
        while let Some(Passage { stream, address, .. }) = self.doorway.try_next() {
            if let Some(stream) = stream {
                result = result.and(self.add(now, stream, address));
            }
        }
        result
    }

    /// Changes what the port speaks. If it requires TLS, clients of plain text get their pending replies
    /// and are closed.
    pub(crate) fn enforce(&mut self, port: Port, is_protected: bool) {
        let plain = self.clients.iter().filter(|(_, client)| port.requires_tls && !client.stream.is_tls());
        for name in plain.map(|(name, _)| name).collect::<Vec<_>>() {
            let Some(client) = self.clients.get_mut(name) else { continue };
            client.ended = true;
            if !mem::replace(&mut client.in_touched, true) {
                self.touched.push(name);
            }
        }
        (self.doorway.port, self.is_protected) = (port, is_protected);
    }

    fn refuse(&mut self, now: Micros, mut stream: Stream, reply: &[u8]) {
        // The socket is new and its buffer empty: this does not block, and nothing can be done if it fails.
        let _ = stream.write(reply);
        self.farewells.add(now, stream.finish());
    }

    #[cold]
    fn add(&mut self, now: Now, mut stream: Stream, from: SocketAddr) -> io::Result<()> {
        self.received += 1;
        if self.is_protected && !stream.has_certificate() && !from.ip().to_canonical().is_loopback() {
            self.refuse(now.mono, stream, DENIED);
            self.doorway.log(&format!("denied a client at {}: it showed no certificate", from.ip()));
            return Ok(());
        }
        if self.clients.len() >= self.max_clients {
            self.refuse(now.mono, stream, FULL);
            return self.tell_that_it_is_full(now.mono);
        }
        let (registry, first) = (&self.registry, self.first_token);
        let (settings, commands) = (&self.settings, self.commands);
        let ready = &mut self.ready;
        self.clients.insert_with(|name, place| {
            let interest = Interest::READABLE | Interest::WRITABLE;
            registry.register(&mut stream.socket, Token(first + 2 * place), interest).ok()?;
            // A client that has just connected has mostly sent its first command already.
            ready.push(name);
            Some(Client {
                stream,
                connection: Connection::serving(name, &from.to_string(), now, settings, commands),
                readable: true,
                writable: true,
                appetite: Appetite::default(),
                ending: false,
                ended: false,
                fresh: false,
                closing: false,
                in_ready: true,
                in_touched: false,
                in_answered: false,
                in_dirty: false,
                timer: None,
                close_by: None,
            })
        });
        Ok(())
    }

    /// Once a minute: who is refused tries again and again.
    fn tell_that_it_is_full(&mut self, now: Micros) -> io::Result<()> {
        if self.told_full_at.is_some_and(|at| now < at.saturating_add(TOLD_FULL)) {
            return Ok(());
        }
        self.told_full_at = Some(now);
        Err(io::Error::other(format!(
            "{} clients are connected, which is the maximum (--max-clients, or the limit of open \
             files); others are refused",
            self.clients.len()
        )))
    }

    /// Reads what has come, a bounded number of bytes from each client that wants input. Those that are
    /// left when it `is_late` follow in the next turn.
    pub(crate) fn read<S: StateMachine>(
        &mut self,
        events: &mut Vec<node::Event<S>>,
        is_late: impl Fn() -> bool,
    ) {
        let mut ready = self.ready.take();
        let mut ends = false;
        for name in ready.drain(..) {
            if ends {
                self.ready.push(name);
                continue;
            }
            let Some(client) = self.clients.get_mut(name) else { continue };
            client.in_ready = false;
            if !client.wants_input() {
                continue;
            }
            client.connection.lend(&mut self.spares);
            let read = client.read();
            // Only who reads much needs to look at the clock.
            ends = client.appetite.get() >= READ_SPACE_MOST && is_late();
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
        self.ready.give_back(ready);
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
        for name in dirty.drain(..) {
            let Some(client) = self.clients.get_mut(name) else { continue };
            client.in_dirty = false;
            let written = client.write();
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
        let client = self.clients.remove(name)?;
        if let Some(at) = client.timer {
            self.timers.remove(&(at, name));
        }
        events.push(node::Event::ConnectionClosed { connection: name });
        Some(client)
    }
}

/// The length of a request's command, in bytes.
fn command_len<S: StateMachine>(event: &node::Event<S>) -> usize {
    match event {
        node::Event::Request { request: Request::Write(command) | Request::Once { command, .. }, .. } => {
            command.len()
        }
        _ => 0,
    }
}
