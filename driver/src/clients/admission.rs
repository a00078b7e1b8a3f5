//! Admission control: accepts new clients, refuses them above `max_clients` or in protected mode, and closes or
//! unblocks existing connections when an operator asks for it.

use std::io::{self, Write};
use std::net::SocketAddr;
use std::time::Duration;

use mio::{Interest, Token};
use quorate::gateway::{Connection, Context, Event, Process, Victims};
use quorate::node;
use quorate::replica::StateMachine;
use quorate::time::{Micros, Now};

use super::{Client, Clients, lingering_close};
use crate::net::listener::{Accepted, LOCAL, canonical};
use crate::net::read_size::ReadSize;
use crate::os::clock::micros;
use crate::os::stderr::LogLevel;
use crate::tls::{Finished, Port, Stream};

/// The number of extra connections above `max_clients` that are reserved for administrators. The reserve is
/// used only if ACL users are defined.
const RESERVE: usize = 8;

/// The error sent to a client that connects when `max_clients` is reached.
const FULL: &[u8] = b"-ERR max number of clients reached\r\n";

/// The maximum number of clients above `max_clients` that may complete a TLS handshake, only to receive the
/// `FULL` error.
const TO_BE_REFUSED: usize = 32;

/// The error sent to a remote client without a certificate while no password is set. TLS encryption alone does
/// not authenticate clients.
const DENIED: &[u8] = b"-DENIED no password is set for the user 'default', so only this machine may connect: log in \
    from here and run CONFIG SET requirepass, or give an aclfile, or show a certificate, or start with --insecure\r\n";

/// The error sent instead of `DENIED` while the node is loading, because the node may not have read the
/// password from disk yet.
const LOADING: &[u8] = b"-LOADING this node is loading its data; nothing was done\r\n";

/// The minimum time between two warnings that `max_clients` is reached, in microseconds.
const WARNING_INTERVAL: Micros = 60_000_000;

/// The numbers of connections refused since startup: because of `max_clients` (`full`), and because of
/// protected mode (`denied`).
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Refused {
    pub(crate) full: u64,
    pub(crate) denied: u64,
}

impl Clients {
    /// Accepts new connections. The caller logs an error as a warning.
    pub(crate) fn accept(&mut self, now: Now, process: &Process) -> io::Result<()> {
        (0..self.listeners.len()).try_for_each(|at| self.accept_at(at, now, process))
    }

    fn accept_at(&mut self, at: usize, now: Now, process: &Process) -> io::Result<()> {
        self.listeners[at].turn(now.mono);
        loop {
            match self.listeners[at].accept(now.mono) {
                Accepted::Enough => return Ok(()),
                Accepted::Failed(error) => return Err(error),
                Accepted::Stream(socket, from) if self.handshakes.port.accept.is_some() && from != LOCAL => {
                    let room = self.max_clients.saturating_sub(self.clients.len()) + TO_BE_REFUSED;
                    self.handshakes.accept(socket, from, room)?;
                }
                Accepted::Stream(socket, from) => self.add(now, Stream::plain(socket), from, process)?,
            }
        }
    }

    /// Adds the connections whose TLS handshakes have finished. The caller logs a returned error as a warning.
    pub(crate) fn add_after_handshakes(&mut self, now: Now, process: &Process) -> io::Result<()> {
        let mut result = Ok(());
        while let Some(Finished { stream, address, .. }) = self.handshakes.try_next() {
            if let Some(stream) = stream {
                result = result.and(self.add(now, stream, address, process));
            }
        }
        result
    }

    /// Applies a new TLS policy to the client port. If the policy requires TLS, existing plaintext clients
    /// receive their pending replies and are then closed.
    pub(crate) fn enforce(&mut self, port: Port, is_protected: bool) {
        // A Unix socket has no IP address, and needs no TLS.
        let is_plain = |client: &Client| !client.stream.is_tls() && client.stream.socket.local_addr().is_ok();
        for key in self.keys(|client| port.requires_tls && is_plain(client)) {
            let Some(client) = self.clients.get_mut(key) else { continue };
            client.ended = true;
            self.runs.push_input(&mut client.connection);
        }
        (self.handshakes.port, self.is_protected) = (port, is_protected);
    }

    fn refuse(&mut self, now: Micros, mut stream: Stream, reply: &[u8]) {
        // The socket is new and its send buffer is empty, so this write does not block. Nothing can be done if
        // it fails.
        let _ = stream.write(reply);
        self.lingering.add(now, stream.finish(), lingering_close::LONG, false);
    }

    /// Admits a new connection as a client, or refuses it with an error reply.
    ///
    /// A remote client is denied in protected mode if it has no certificate and the default user has no
    /// password. Above `max_clients`, a client is admitted only into the administrators' reserve, where it must
    /// log in quickly. A returned error is a warning for the caller to log.
    #[cold]
    fn add(&mut self, now: Now, mut stream: Stream, from: SocketAddr, process: &Process) -> io::Result<()> {
        self.received += 1;
        let is_unverified =
            self.is_protected && !stream.has_certificate() && !from.ip().to_canonical().is_loopback();
        if is_unverified && process.access.is_open() {
            self.refuse(now.mono, stream, if process.loading { LOADING } else { DENIED });
            if !process.loading {
                self.refused.denied += 1;
                self.handshakes.log(&format!(
                    "denied a client at {}: it showed no certificate, and the user 'default' has no password",
                    from.ip()
                ));
            }
            return Ok(());
        }
        let is_full = self.clients.len() - self.reserve.len() + self.lingering.excess() >= self.max_clients;
        if is_full && !(process.access.has_users() && self.make_room_in_reserve(now.mono)) {
            self.refused.full += 1;
            self.refuse(now.mono, stream, FULL);
            return self.warn_of_limit(now.mono);
        }
        self.handshakes.stderr().log(LogLevel::Debug, format_args!("a client connected from {from}"));
        let (registry, first) = (&self.registry, self.first_token);
        let (settings, commands) = (&self.settings, self.commands);
        let ready = &mut self.ready;
        self.clients.insert_with(|key, index| {
            let interest = Interest::READABLE | Interest::WRITABLE;
            registry.register(&mut stream.socket, Token(first + 2 * index), interest).ok()?;
            // Read immediately: a new client has usually sent its first command already.
            ready.push(key);
            // Step the connection even if the client sends nothing, because the first step starts the login
            // timeout.
            let shown = |address: std::net::SocketAddr| {
                let path = self.listeners.iter().filter(|_| from == LOCAL).find_map(|it| it.unix_address());
                path.unwrap_or_else(|| address.to_string())
            };
            let mut connection = Connection::serving(key, &shown(from), now, settings, commands);
            connection.set_idle_timeout(self.timeout);
            connection.write_in_pieces();
            self.memory.manage(&mut connection);
            self.runs.manage(&mut connection);
            let local = stream.socket.local_addr().map_or(LOCAL, canonical);
            connection.set_local_address(&shown(local));
            if self.sentinel.is_some_and(|at| {
                at.port() == local.port()
                    && (at.ip().is_unspecified() || at.ip().to_canonical() == local.ip())
            }) {
                connection.serve_as_sentinel();
            }
            if is_full {
                connection.reserve_for_admins();
                self.reserve.insert(key);
            }
            Some(Client {
                stream,
                connection,
                readable: true,
                writable: true,
                read_size: ReadSize::default(),
                ending: false,
                ended: false,
                has_told_end: false,
                fresh: false,
                closing: false,
                awaits_turn: false,
                in_ready: true,
                in_answered: false,
                in_dirty: false,
                timer: None,
                close_by: None,
            })
        });
        if is_full { self.warn_of_limit(now.mono) } else { Ok(()) }
    }

    /// Returns the `max_clients` warning as an error, at most once a minute, because refused clients keep
    /// retrying.
    fn warn_of_limit(&mut self, now: Micros) -> io::Result<()> {
        if self.warned_full_at.is_some_and(|at| now < at.saturating_add(WARNING_INTERVAL)) {
            return Ok(());
        }
        self.warned_full_at = Some(now);
        Err(io::Error::other(format!(
            "{} clients are connected, which is the maximum (--max-clients, or the limit of open \
             files); others are refused",
            self.max_clients
        )))
    }

    /// Returns whether the administrators' reserve can take another connection. If the reserve is full, tries
    /// to free a slot by dropping its oldest connection that has not logged in.
    fn make_room_in_reserve(&mut self, now: Micros) -> bool {
        if self.reserve.len() < RESERVE {
            return true;
        }
        let waits =
            |key: &u64| self.clients.get_mut(*key).is_some_and(|client| !client.connection.is_logged_in());
        let Some(mut oldest) = self.reserve.iter().copied().find(waits).and_then(|key| self.forget(key))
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
        self.listeners.iter_mut().for_each(|listener| listener.keepalive = keepalive);
        for key in self.keys(|_| true) {
            let Some(client) = self.clients.get_mut(key) else { continue };
            client.connection.set_idle_timeout(self.timeout);
            client.arm(key, &mut self.timers);
        }
    }

    /// Implements `CLIENT KILL`: closes the connections that match `victims` after their pending replies.
    /// Returns the number of matching connections.
    pub(crate) fn kill<S: StateMachine>(
        &mut self,
        now: Now,
        victims: &Victims,
        context: &Context<'_>,
        events: &mut Vec<node::Event<S>>,
    ) -> usize {
        let local = |client: &Client| {
            client.stream.socket.local_addr().map(|it| canonical(it).to_string()).unwrap_or_default()
        };
        let keys =
            self.keys(|client| !client.closing && victims.include(&client.connection, || local(client)));
        keys.iter().for_each(|key| self.notify(now, *key, Event::Kill, context, events));
        keys.len()
    }

    /// Implements `CLIENT UNBLOCK`: ends the blocking command of connection `key`. Returns whether the
    /// connection was blocked.
    pub(crate) fn unblock<S: StateMachine>(
        &mut self,
        now: Now,
        key: u64,
        is_error: bool,
        context: &Context<'_>,
        events: &mut Vec<node::Event<S>>,
    ) -> bool {
        // The id in `key` comes from a client, so it may not belong to any connection.
        let waits = self.clients.iter().any(|(other, client)| other == key && client.connection.is_waiting());
        if waits {
            self.notify(now, key, Event::Unblock { is_error }, context, events);
        }
        waits
    }

    /// Sends `event` to every connection. `Event::Wake` is skipped for connections that are already queued for
    /// a step because they have new input.
    pub(crate) fn notify_all<S: StateMachine>(
        &mut self,
        now: Now,
        event: fn() -> Event,
        context: &Context<'_>,
        events: &mut Vec<node::Event<S>>,
    ) {
        self.keys(|_| true).into_iter().for_each(|key| self.notify(now, key, event(), context, events));
    }

    pub(crate) fn notify<S: StateMachine>(
        &mut self,
        now: Now,
        key: u64,
        event: Event,
        context: &Context<'_>,
        events: &mut Vec<node::Event<S>>,
    ) {
        if let Some(client) = self.clients.get_mut(key) {
            client.connection.step(now, event, context, &mut self.actions);
            self.after_step(now, key, events);
        }
    }

    pub(super) fn keys(&self, wanted: impl Fn(&Client) -> bool) -> Vec<u64> {
        self.clients.iter().filter(|(_, client)| wanted(client)).map(|(key, _)| key).collect()
    }
}
