//! How links begin: accepting, dialling, TLS handshakes, and the change from plain text to TLS.

use std::collections::VecDeque;
use std::io;

use mio::net::TcpStream;
use mio::{Interest, Token};
use quorate::codec::frame::Decoder;
use quorate::node::{Event, LinkId};
use quorate::raft::NodeId;
use quorate::replica::StateMachine;
use quorate::time::Micros;

use super::Peers;
use super::link::{End, Link, Stage};
use crate::net::listener::{Accepted, prepare};
use crate::net::read_size::ReadSize;
use crate::tls::{Finished, Port, Stream};

/// Most accepted connections that are in their TLS handshakes.
const MAX_HANDSHAKES: usize = 64;

/// Links of plain text are closed at this interval, so that a leader keeps its majority. Microseconds.
const RETIRE: Micros = 1_000_000;

/// A connection is dead if sent data stays unacknowledged for this long. Milliseconds.
#[cfg(any(target_os = "linux", target_os = "android"))]
pub(super) const USER_TIMEOUT_MS: u32 = 5_000;

impl Peers {
    /// Accepts new connections. The caller logs an error as a warning.
    pub(crate) fn accept<S: StateMachine>(
        &mut self,
        now: Micros,
        events: &mut Vec<Event<S>>,
    ) -> io::Result<()> {
        let Some(listener) = &mut self.listener else { return Ok(()) };
        listener.turn(now);
        loop {
            let Some(listener) = &mut self.listener else { return Ok(()) };
            match listener.accept(now) {
                Accepted::Enough => return Ok(()),
                Accepted::Failed(error) => return Err(error),
                Accepted::Stream(socket, from) if self.handshakes.port.accept.is_some() => {
                    self.handshakes.accept(socket, from, MAX_HANDSHAKES)?;
                }
                Accepted::Stream(socket, _) => self.open(now, Some(Stream::plain(socket)), None, events),
            }
        }
    }

    /// Reports a new link to the node, or a failed dial.
    #[cold]
    fn open<S: StateMachine>(
        &mut self,
        now: Micros,
        stream: Option<Stream>,
        dialled: Option<NodeId>,
        events: &mut Vec<Event<S>>,
    ) {
        let deadline = now.saturating_add(self.limits.greeting_timeout);
        let Some(key) = stream.and_then(|stream| self.add(stream, dialled, Stage::Greeting, deadline)) else {
            return events.extend(dialled.map(|peer| Event::DialFailed { peer }));
        };
        events.push(Event::LinkOpened { link: key, dialled });
        // The greeting may have been read with the end of the handshake.
        if let Some(link) = self.links.get_mut(key).filter(|link| link.stream.has_more()) {
            link.in_ready = true;
            self.ready.push(key);
        }
    }

    /// Hands a dialled connection to the thread for handshakes.
    #[cold]
    pub(super) fn secure<S: StateMachine>(&mut self, key: LinkId, events: &mut Vec<Event<S>>) {
        let Some(Link { mut stream, dialled: Some(peer), .. }) = self.links.remove(key) else { return };
        prepare(&stream.socket);
        let host = self.addresses.get(&peer).map_or("", |address| crate::address::host(address));
        let left = self.registry.deregister(&mut stream.socket);
        if let Err(why) = left.and_then(|()| self.handshakes.dial(stream, peer, host)) {
            self.handshakes.log(&format!("no TLS connection to node {peer}: {why}"));
            events.push(Event::DialFailed { peer });
        }
    }

    /// Changes what node `own` speaks on new connections. If it requires TLS, it begins to close the others.
    pub(crate) fn enforce(&mut self, now: Micros, own: NodeId, port: Port) {
        // Nodes that are reloaded together take turns.
        let turn = now + own.0 % 5 * RETIRE / 5;
        let begins = !self.handshakes.port.requires_tls && self.listener.is_some();
        self.retire_at = self.retire_at.or(begins.then_some(turn)).filter(|_| port.requires_tls);
        self.handshakes.port = port;
    }

    /// Closes one link of plain text. It is dialled again, with TLS.
    #[cold]
    pub(super) fn retire<S: StateMachine>(&mut self, now: Micros, events: &mut Vec<Event<S>>) {
        let is_plain = |link: &Link| !link.stream.is_tls() && link.stage != Stage::Dialling;
        let next = self.links.iter().find(|(_, link)| is_plain(link)).map(|(key, _)| key);
        self.retire_at = next.map(|_| now + RETIRE);
        match next {
            Some(key) => self.end(key, End::Gone, events),
            None => self.handshakes.stderr().note("all connections to other nodes use TLS"),
        }
    }

    /// Connects to a peer. `LinkOpened` or `DialFailed` follows.
    #[cold]
    pub(crate) fn dial<S: StateMachine>(
        &mut self,
        now: Micros,
        peer: NodeId,
        address: String,
        events: &mut Vec<Event<S>>,
    ) {
        self.addresses.insert(peer, address.clone());
        if let Some(address) = self.resolver.resolve(peer, address) {
            self.connect(now, peer, Ok(address), events);
        }
    }

    /// Continues the dials whose names are resolved, and the connections whose handshakes have ended.
    pub(crate) fn take_from_threads<S: StateMachine>(&mut self, now: Micros, events: &mut Vec<Event<S>>) {
        while let Some(Finished { stream, dialled, .. }) = self.handshakes.try_next() {
            self.open(now, stream, dialled, events);
        }
        while let Some((peer, address)) = self.resolver.try_next() {
            self.connect(now, peer, address, events);
        }
    }

    #[cold]
    fn connect<S: StateMachine>(
        &mut self,
        now: Micros,
        peer: NodeId,
        address: io::Result<std::net::SocketAddr>,
        events: &mut Vec<Event<S>>,
    ) {
        let deadline = now.saturating_add(self.limits.dial_timeout);
        let stream = address.and_then(TcpStream::connect).ok();
        let link = stream.and_then(|s| self.add(Stream::plain(s), Some(peer), Stage::Dialling, deadline));
        if link.is_none() {
            events.push(Event::DialFailed { peer });
        }
    }

    #[cold]
    fn add(&mut self, stream: Stream, dialled: Option<NodeId>, stage: Stage, by: Micros) -> Option<LinkId> {
        if self.links.len() >= self.limits.max_links {
            return None;
        }
        let (registry, first, max_frame) = (&self.registry, self.first_token, self.limits.max_frame);
        let mut stream = stream;
        set_user_timeout(&stream.socket);
        let link = self.links.insert_with(|_, index| {
            let interest = Interest::READABLE | Interest::WRITABLE;
            registry.register(&mut stream.socket, Token(first + 2 * index), interest).ok()?;
            Some(Link {
                stream,
                dialled,
                stage,
                deadline: Some(by),
                decoder: Decoder::new(max_frame),
                output: VecDeque::new(),
                output_bytes: 0,
                in_ready: false,
                in_dirty: false,
                writable: true,
                read_size: ReadSize::default(),
                ending: false,
            })
        })?;
        self.due_by(by);
        Some(link)
    }
}

/// Sets `TCP_USER_TIMEOUT`. By default the kernel retransmits for a quarter of an hour, at growing intervals.
/// After a partition of one minute, the leader's messages would then wait for up to another minute.
fn set_user_timeout(stream: &TcpStream) {
    // The connection works without this option, so an error is ignored.
    #[cfg(any(target_os = "linux", target_os = "android"))]
    let _ = rustix::net::sockopt::set_tcp_user_timeout(stream, USER_TIMEOUT_MS);
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    let _ = stream;
}

/// Whether a dial has succeeded. `false` while it is in progress.
pub(super) fn is_connected(stream: &TcpStream) -> io::Result<bool> {
    if let Some(error) = stream.take_error()? {
        return Err(error);
    }
    match stream.peer_addr() {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotConnected => Ok(false),
        Err(error) => Err(error),
    }
}
