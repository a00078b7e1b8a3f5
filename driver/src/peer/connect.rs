//! Establishes links between nodes: accepts and dials connections, and hands them to the TLS handshake thread.
//! Also replaces plaintext links once TLS becomes required.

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

/// The maximum number of accepted connections whose TLS handshakes are in progress.
const MAX_HANDSHAKES: usize = 64;

/// The interval at which plaintext links are closed once TLS is required, in microseconds. Closing them one at
/// a time lets a leader stay connected to a majority.
const RETIRE: Micros = 1_000_000;

/// The `TCP_USER_TIMEOUT` of links, in milliseconds: the kernel closes a connection whose sent data stays
/// unacknowledged for this long.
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

    /// Adds an established connection as a link, and reports `LinkOpened` to the node. If an outgoing
    /// connection has failed or cannot be added, reports `DialFailed` instead.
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
        // The peer's first frame may already be buffered in the TLS session, having been read with the end of
        // the handshake. The poll would not report it.
        if let Some(link) = self.links.get_mut(key).filter(|link| link.stream.has_more()) {
            link.in_ready = true;
            self.ready.push(key);
        }
    }

    /// Hands an outgoing connection to the handshake thread, which performs the TLS handshake.
    #[cold]
    pub(super) fn secure<S: StateMachine>(&mut self, key: LinkId, events: &mut Vec<Event<S>>) {
        let Some(Link { mut stream, dialled: Some(peer), .. }) = self.links.remove(key) else { return };
        prepare(&stream.socket);
        self.reached.extend(self.addresses.get(&peer).cloned());
        let host = self.addresses.get(&peer).map_or("", |address| crate::address::host(address));
        let left = self.registry.deregister(&mut stream.socket);
        if let Err(why) = left.and_then(|()| self.handshakes.dial(stream, peer, host)) {
            self.handshakes.log(&format!("no TLS connection to node {peer}: {why}"));
            events.push(Event::DialFailed { peer });
        }
    }

    /// Applies a new TLS policy to future connections of this node, whose id is `own`. If the policy starts to
    /// require TLS, schedules the closing of the existing plaintext links.
    pub(crate) fn enforce(&mut self, now: Micros, own: NodeId, port: Port) {
        // Stagger the start by node id, so that nodes which are reloaded together do not close their links at
        // the same time.
        let turn = now + own.0 % 5 * RETIRE / 5;
        let begins = !self.handshakes.port.requires_tls && self.listener.is_some();
        self.retire_at = self.retire_at.or(begins.then_some(turn)).filter(|_| port.requires_tls);
        self.handshakes.port = port;
    }

    /// Closes one plaintext link, which is then dialled again with TLS.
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

    /// Starts to connect to a peer. The result is reported as a `LinkOpened` or `DialFailed` event.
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

    /// Collects the results of the helper threads: opens the links whose TLS handshakes have finished, and
    /// connects to the peers whose names have been resolved.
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

/// Sets `TCP_USER_TIMEOUT`, so that a broken link fails quickly. By default the kernel retransmits for about 15
/// minutes with exponential backoff. After a one-minute partition, the leader's messages could then be delayed
/// for up to another minute.
fn set_user_timeout(stream: &TcpStream) {
    // The connection works without this option, so an error is ignored.
    #[cfg(any(target_os = "linux", target_os = "android"))]
    let _ = rustix::net::sockopt::set_tcp_user_timeout(stream, USER_TIMEOUT_MS);
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    let _ = stream;
}

/// Returns whether a non-blocking connect has succeeded: `Ok(false)` while it is still in progress, and an
/// error if it has failed.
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
