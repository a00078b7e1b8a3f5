//! Which clients may connect, and which may stay.

use std::io::{self, Write};
use std::mem;
use std::net::SocketAddr;
use std::time::Duration;

use mio::{Interest, Token};
use quorate::gateway::{Connection, Context, Event, Process, Victims};
use quorate::node;
use quorate::replica::StateMachine;
use quorate::time::{Micros, Now};

use super::{Client, Clients};
use crate::net::listener::Accepted;
use crate::net::read_size::Appetite;
use crate::os::clock::micros;
use crate::os::stderr::LogLevel;
use crate::tls::{Passage, Port, Stream};

/// So many connections above the limit are kept for administrators, if there are users to tell them by.
const RESERVE: usize = 8;

/// What a client above the limit is told.
const FULL: &[u8] = b"-ERR max number of clients reached\r\n";

/// So many clients above the limit may be in their handshakes, to be told that afterwards.
const TO_BE_REFUSED: usize = 32;

/// Encryption alone would let anybody in.
const DENIED: &[u8] = b"-DENIED no password is set for the user 'default', so only this machine may connect: log in \
    from here and run CONFIG SET requirepass, or give an aclfile, or show a certificate, or start with --insecure\r\n";

/// The same while the node may have yet to read the password.
const LOADING: &[u8] = b"-LOADING this node is loading its data; nothing was done\r\n";

/// How often people are told that clients are refused for want of room. Microseconds.
const TOLD_FULL: Micros = 60_000_000;

/// Connections that were refused since the start.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Refused {
    pub(crate) full: u64,
    pub(crate) denied: u64,
}

impl Clients {
    /// Takes new connections. An error is one that people should know about.
    pub(crate) fn accept(&mut self, now: Now, process: &Process) -> io::Result<()> {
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
                Accepted::Stream(socket, from) => self.add(now, Stream::plain(socket), from, process)?,
            }
        }
    }

    /// Takes the connections whose handshakes are done. An error is one that people should know about.
    pub(crate) fn take_from_doorway(&mut self, now: Now, process: &Process) -> io::Result<()> {
        let mut result = Ok(());
        while let Some(Passage { stream, address, .. }) = self.doorway.try_next() {
            if let Some(stream) = stream {
                result = result.and(self.add(now, stream, address, process));
            }
        }
        result
    }

    /// Changes what the port speaks. If it requires TLS, clients of plain text get their pending replies
    /// and are closed.
    pub(crate) fn enforce(&mut self, port: Port, is_protected: bool) {
        for name in self.names(|client| port.requires_tls && !client.stream.is_tls()) {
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
    fn add(&mut self, now: Now, mut stream: Stream, from: SocketAddr, process: &Process) -> io::Result<()> {
        self.received += 1;
        let is_stranger =
            self.is_protected && !stream.has_certificate() && !from.ip().to_canonical().is_loopback();
        if is_stranger && process.access.is_open() {
            self.refuse(now.mono, stream, if process.loading { LOADING } else { DENIED });
            if !process.loading {
                self.refused.denied += 1;
                self.doorway.log(&format!(
                    "denied a client at {}: it showed no certificate, and the user 'default' has no password",
                    from.ip()
                ));
            }
            return Ok(());
        }
        let is_full = self.clients.len() - self.reserve.len() >= self.max_clients;
        if is_full && !(process.access.has_users() && self.make_room_in_reserve(now.mono)) {
            self.refused.full += 1;
            self.refuse(now.mono, stream, FULL);
            return self.tell_that_it_is_full(now.mono);
        }
        self.doorway.stderr().log(LogLevel::Debug, format_args!("a client connected from {from}"));
        let (registry, first) = (&self.registry, self.first_token);
        let (settings, commands) = (&self.settings, self.commands);
        let ready = &mut self.ready;
        self.clients.insert_with(|name, place| {
            let interest = Interest::READABLE | Interest::WRITABLE;
            registry.register(&mut stream.socket, Token(first + 2 * place), interest).ok()?;
            // A client that has just connected has mostly sent its first command already.
            ready.push(name);
            // Its first step starts the time for the login, even if it stays silent.
            self.touched.push(name);
            let mut connection = Connection::serving(name, &from.to_string(), now, settings, commands);
            connection.set_idle_timeout(self.timeout);
            if is_full {
                connection.reserve_for_admins();
                self.reserve.insert(name);
            }
            Some(Client {
                stream,
                connection,
                readable: true,
                writable: true,
                appetite: Appetite::default(),
                ending: false,
                ended: false,
                fresh: true,
                closing: false,
                in_ready: true,
                in_touched: true,
                in_answered: false,
                in_dirty: false,
                timer: None,
                close_by: None,
            })
        });
        if is_full { self.tell_that_it_is_full(now.mono) } else { Ok(()) }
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
            self.max_clients
        )))
    }

    /// Frees a place in the reserve, if need be that of the oldest connection that has not logged in.
    fn make_room_in_reserve(&mut self, now: Micros) -> bool {
        if self.reserve.len() < RESERVE {
            return true;
        }
        let waits =
            |name: &u64| self.clients.get_mut(*name).is_some_and(|client| !client.connection.is_logged_in());
        let Some(mut oldest) = self.reserve.iter().copied().find(waits).and_then(|name| self.forget(name))
        else {
            return false;
        };
        let _ = self.registry.deregister(&mut oldest.stream.socket);
        self.refuse(now, oldest.stream, FULL);
        true
    }

    pub(crate) fn configure(
        &mut self,
        max_clients: usize,
        timeout: Option<Duration>,
        keepalive: Option<Duration>,
    ) {
        (self.max_clients, self.timeout) = (max_clients, timeout.map(micros));
        if let Some(listener) = &mut self.listener {
            listener.keepalive = keepalive;
        }
        for name in self.names(|_| true) {
            let Some(client) = self.clients.get_mut(name) else { continue };
            client.connection.set_idle_timeout(self.timeout);
            client.arm(name, &mut self.timers);
        }
    }

    /// Closes connections after their pending replies, and returns their number.
    pub(crate) fn kill<S: StateMachine>(
        &mut self,
        now: Now,
        victims: &Victims,
        context: &Context<'_>,
        events: &mut Vec<node::Event<S>>,
    ) -> usize {
        let local =
            |client: &Client| client.stream.socket.local_addr().map(|it| it.to_string()).unwrap_or_default();
        let names =
            self.names(|client| !client.closing && victims.include(&client.connection, || local(client)));
        names.iter().for_each(|name| self.notify(now, *name, Event::Kill, context, events));
        names.len()
    }

    /// Wakes all connections, so that those of deleted users close.
    pub(crate) fn review<S: StateMachine>(
        &mut self,
        now: Now,
        context: &Context<'_>,
        events: &mut Vec<node::Event<S>>,
    ) {
        self.names(|client| !client.in_touched)
            .into_iter()
            .for_each(|name| self.notify(now, name, Event::Wake, context, events));
    }

    pub(crate) fn notify<S: StateMachine>(
        &mut self,
        now: Now,
        name: u64,
        event: Event,
        context: &Context<'_>,
        events: &mut Vec<node::Event<S>>,
    ) {
        if let Some(client) = self.clients.get_mut(name) {
            client.connection.step(now, event, context, &mut self.actions);
            self.after_step(now, name, context, events);
        }
    }

    fn names(&self, wanted: impl Fn(&Client) -> bool) -> Vec<u64> {
        self.clients.iter().filter(|(_, client)| wanted(client)).map(|(name, _)| name).collect()
    }
}
