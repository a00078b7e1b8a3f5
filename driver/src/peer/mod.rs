//! The I/O for links, the connections between nodes: dials and accepts them, reads complete frames from them,
//! and writes the queued frames with one vectored write per turn of the event loop.
//!
//! The node decides whom to dial and what to send. This module reports the results as events such as
//! `LinkOpened`, `LinkFrame` and `LinkClosed`.
//!
//! | file | purpose |
//! | --- | --- |
//! | `connect` | accepting, dialling, TLS handshakes, and the migration from plaintext to TLS |
//! | `link` | the reads and writes of a single link |
//! | `resolver` | resolves host names on a separate thread |
//! | `tests` | tests on loopback sockets |

mod connect;
mod link;
mod resolver;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use mio::event::Event as Readiness;
use mio::net::TcpListener;
use mio::{Registry, Token};
use quorate::codec::frame::Frame;
use quorate::node::{Event, LinkId};
use quorate::raft::NodeId;
use quorate::replica::StateMachine;
use quorate::time::Micros;

use self::link::{End, Link, Stage};
use self::resolver::Resolver;
use crate::net::listener::{Listener, prepare};
use crate::net::slots::Slots;
use crate::net::work_list::WorkList;
use crate::os::wakeup::Wakeup;
use crate::tls::Handshakes;

/// The limits of connections between nodes.
#[derive(Debug, Clone)]
pub struct PeerLimits {
    /// The maximum length of a received frame, in bytes.
    pub max_frame: usize,
    /// The maximum number of connections, counting both incoming and outgoing connections.
    pub max_links: usize,
    /// The maximum number of bytes queued for sending on one connection. A connection that exceeds this is
    /// closed.
    pub max_output: usize,
    /// How long connecting may take, in microseconds.
    pub dial_timeout: Micros,
    /// How long a new connection may take to deliver its first complete frame, in microseconds.
    pub greeting_timeout: Micros,
    /// How long a closing connection may take to write its output, in microseconds.
    pub closing_timeout: Micros,
}

impl PeerLimits {
    /// Returns the default limits for a node that sends and accepts frames of at most `max_frame` bytes.
    pub fn new(max_frame: usize) -> Self {
        Self {
            max_frame,
            max_links: 256,
            max_output: max_frame.saturating_mul(2).saturating_add(64 << 20),
            dial_timeout: 1_000_000,
            greeting_timeout: 5_000_000,
            closing_timeout: 1_000_000,
        }
    }
}

/// All connections between this node and its peers.
#[derive(Debug)]
pub(crate) struct Peers {
    registry: Registry,
    limits: PeerLimits,
    first_token: usize,
    listener: Option<Listener>,
    links: Slots<Link>,
    resolver: Resolver,
    handshakes: Handshakes,
    /// The address at which each peer was last dialled. The peer's TLS certificate must be valid for that host.
    addresses: BTreeMap<NodeId, String>,
    /// The addresses that have accepted a dial whose TLS handshake has begun. The event loop takes them.
    pub(crate) reached: Vec<String>,
    /// The time at which the next plaintext link is closed. Set only while TLS is required and plaintext links
    /// may remain.
    retire_at: Option<Micros>,
    ready: WorkList,
    dirty: WorkList,
    /// A lower bound on the earliest timeout of any link, so that `expire` need not scan the links before that
    /// time.
    deadline: Option<Micros>,
}

impl Peers {
    /// Creates an empty set of links. The link in slot `index` gets the poll token `first_token + 2 * index`.
    pub(crate) fn new(
        registry: Registry,
        limits: PeerLimits,
        first_token: usize,
        wakeup: Arc<Wakeup>,
        handshakes: Handshakes,
    ) -> Self {
        Self {
            registry,
            limits,
            first_token,
            listener: None,
            links: Slots::new(),
            resolver: Resolver::new(wakeup),
            handshakes,
            addresses: BTreeMap::new(),
            reached: Vec::new(),
            retire_at: None,
            ready: WorkList::default(),
            dirty: WorkList::default(),
            deadline: None,
        }
    }

    pub(crate) fn listen(&mut self, socket: TcpListener, token: Token) -> io::Result<()> {
        self.listener =
            Some(Listener::new(crate::net::listener::Socket::Tcp(socket), &self.registry, token)?);
        Ok(())
    }

    /// Stops accepting connections.
    pub(crate) fn close_listener(&mut self) {
        self.listener = None;
    }

    pub(crate) fn listener_ready(&mut self) {
        if let Some(listener) = &mut self.listener {
            listener.set_ready();
        }
    }

    /// Handles a readiness event of the link at `index`.
    pub(crate) fn on_ready(&mut self, index: usize, readiness: &Readiness) {
        let Some(key) = self.links.key_at(index) else { return };
        let Some(link) = self.links.get_mut(key) else { return };
        link.writable |= readiness.is_writable() || readiness.is_error() || readiness.is_write_closed();
        link.ending |= readiness.is_read_closed() || readiness.is_error();
        let news = readiness.is_readable() || link.ending || link.stage == Stage::Dialling;
        if news && !link.in_ready {
            link.in_ready = true;
            self.ready.push(key);
        }
        if link.writable && !link.output.is_empty() && !link.in_dirty {
            link.in_dirty = true;
            self.dirty.push(key);
        }
    }

    /// Returns whether work is pending that the poll will not report, so the event loop must not sleep.
    pub(crate) fn has_work(&self) -> bool {
        !self.ready.is_empty() || self.listener.as_ref().is_some_and(Listener::is_ready)
    }

    /// Returns the next time at which [`expire`](Self::expire) or the listener has work.
    pub(crate) fn wake_at(&self) -> Option<Micros> {
        let pause = self.listener.as_ref().and_then(Listener::wake_at);
        self.deadline.into_iter().chain(pause).chain(self.retire_at).min()
    }

    pub(crate) fn failed_handshakes(&self) -> u64 {
        self.handshakes.failures
    }

    /// Reads a bounded number of bytes from each ready link.
    pub(crate) fn read<S: StateMachine>(&mut self, now: Micros, events: &mut Vec<Event<S>>) {
        let mut ready = self.ready.take();
        for key in ready.drain(..) {
            let Some(link) = self.links.get_mut(key) else { continue };
            link.in_ready = false;
            if link.stage == Stage::Dialling {
                match connect::is_connected(&link.stream.socket) {
                    Ok(false) => continue,
                    Ok(true) if self.handshakes.port.dial.is_some() => {
                        self.secure(key, events);
                        continue;
                    }
                    Ok(true) => {
                        prepare(&link.stream.socket);
                        link.stage = Stage::Greeting;
                        link.deadline = Some(now.saturating_add(self.limits.greeting_timeout));
                        events.push(Event::LinkOpened { link: key, dialled: link.dialled });
                    }
                    Err(_) => {
                        events.extend(link.dialled.map(|peer| Event::DialFailed { peer }));
                        self.links.remove(key);
                        continue;
                    }
                }
            }
            match link.read(key, events) {
                Ok(false) => {}
                Ok(true) => {
                    link.in_ready = true;
                    self.ready.push(key);
                }
                Err(end) => {
                    if let End::Tls(why) = &end {
                        let whom =
                            link.dialled.map_or_else(|| "a node".into(), |peer| format!("node {peer}"));
                        self.handshakes.log(&format!("no TLS connection to {whom}: {why}"));
                    }
                    self.end(key, end, events);
                }
            }
        }
        self.ready.give_back(ready);
    }

    /// Queues a frame for sending on link `key`. Nothing is written until [`flush`](Self::flush) is called.
    pub(crate) fn send<S: StateMachine>(&mut self, key: LinkId, frame: Frame, events: &mut Vec<Event<S>>) {
        let Some(link) = self.links.get_mut(key) else { return };
        if link.stage == Stage::Closing {
            return;
        }
        for chunk in frame.0 {
            if !chunk.is_empty() {
                link.output_bytes += chunk.len();
                link.output.push_back(chunk);
            }
        }
        if link.output_bytes > self.limits.max_output {
            return self.end(key, End::Gone, events);
        }
        if link.writable && !link.in_dirty {
            link.in_dirty = true;
            self.dirty.push(key);
        }
    }

    /// Closes a link once its queued output has been written, or after `closing_timeout` at the latest.
    pub(crate) fn close<S: StateMachine>(&mut self, now: Micros, key: LinkId, events: &mut Vec<Event<S>>) {
        let by = now.saturating_add(self.limits.closing_timeout);
        let Some(link) = self.links.get_mut(key) else { return };
        if link.output.is_empty() {
            return self.end(key, End::Gone, events);
        }
        link.stage = Stage::Closing;
        link.deadline = Some(by);
        self.due_by(by);
    }

    /// Writes the pending output of all links. A link needs only one vectored write if its socket accepts all
    /// the bytes.
    pub(crate) fn flush<S: StateMachine>(&mut self, events: &mut Vec<Event<S>>) {
        let mut dirty = self.dirty.take();
        // Write to the links with the least output first. Those lead to the up-to-date followers, whose
        // responses the next commit is waiting for.
        dirty.sort_by_key(|key| self.links.get_mut(*key).map(|link| link.output_bytes));
        for key in dirty.drain(..) {
            let Some(link) = self.links.get_mut(key) else { continue };
            link.in_dirty = false;
            let written = link.write();
            let closed = link.stage == Stage::Closing && link.output.is_empty();
            if written.is_err() || closed {
                self.end(key, End::Gone, events);
            }
        }
        self.dirty.give_back(dirty);
    }

    /// Preallocates read buffers for links that are likely to receive a large frame. Called when the event loop
    /// is idle.
    pub(crate) fn prepare(&mut self) {
        self.links.values_mut().for_each(Link::prepare);
    }

    /// Closes the links that have timed out while connecting or closing, and the next plaintext link if that is
    /// due.
    pub(crate) fn expire<S: StateMachine>(&mut self, now: Micros, events: &mut Vec<Event<S>>) {
        if self.retire_at.is_some_and(|at| at <= now) {
            self.retire(now, events);
        }
        if self.deadline.is_none_or(|at| at > now) {
            return;
        }
        let due = |link: &Link| link.deadline.is_some_and(|by| by <= now);
        let late: Vec<_> = self.links.iter().filter(|(_, link)| due(link)).map(|(key, _)| key).collect();
        for key in late {
            self.end(key, End::Gone, events);
        }
        self.deadline = self.links.iter().filter_map(|(_, link)| link.deadline).min();
    }

    fn due_by(&mut self, by: Micros) {
        self.deadline = Some(self.deadline.map_or(by, |at| at.min(by)));
    }

    #[cold]
    fn end<S: StateMachine>(&mut self, key: LinkId, end: End, events: &mut Vec<Event<S>>) {
        let Some(link) = self.links.remove(key) else { return };
        let error = match end {
            End::Gone | End::Tls(_) => None,
            End::Refused(error) => Some(error),
        };
        match (link.stage, link.dialled) {
            (Stage::Dialling, Some(peer)) => events.push(Event::DialFailed { peer }),
            _ => events.push(Event::LinkClosed { link: key, error }),
        }
    }
}
