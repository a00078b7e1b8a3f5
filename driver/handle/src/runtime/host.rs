//! The part of a node, a door or a client that a runtime steps.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::time::Duration;
use std::{fmt, mem};

use quorate_core::internal::methods::*;
use quorate_core::node::LinkId;
use quorate_core::raft::NodeId;
use quorate_core::remote::Endpoint;
use quorate_core::time::Micros;

use crate::blocking::without_blocking_calls;
use crate::connection::{Remote, Security};
use crate::driver::{self, Guest};
use crate::host::Clocks;
use crate::open_streams::OpenStreams;
use crate::remote::{ClientHost, DoorHost};

/// The longest wait, in microseconds. A runtime's timers may stand still while the machine is suspended.
const MAX_WAIT: Micros = 500_000;

/// The wait in which callers that were just answered can call again, and so join the next batch.
const GATHERING_WAIT: Micros = 10;

/// A node, a door or a remote client, together with its open streams of the type `S`.
///
/// A runtime repeats these things:
///
/// 1. It calls [`step`](Self::step), and begins to open a stream for each [`Dial`] that it gets.
/// 2. It waits until the host's waker is woken, a stream is ready, a new stream has come, or the
///    [`timeout`](Self::timeout) has passed. A step that comes early does no harm.
/// 3. It passes each new stream to [`accept`](Self::accept) or [`connected`](Self::connected).
///
/// **A stream must never block.** Its `read` and `write` return `WouldBlock` if they cannot go on, and its `read` returns 0
/// at the end. The bytes must arrive whole and in order, or else the stream must fail. The host needs no timeout of yours,
/// and closes a stream by dropping it.
///
/// Your state's code runs within a step, so a deep recursion there needs a thread with a large stack. Dropping the host of
/// a running node ends that node like a crash, and its handles get [`Failure::Cancelled`](crate::Failure::Cancelled).
#[must_use = "nothing happens until the host is stepped"]
pub struct Host<S> {
    links: Links<S>,
    machine: Machine,
    clocks: Clocks,
    /// Whether the last step has not seen everything, for example a new stream.
    has_news: bool,
    span: tracing::Span,
}

pub(super) enum Machine {
    Node(Box<crate::host::Host>),
    Door(Box<DoorHost>),
    Client(Box<ClientHost>),
    Ended,
}

/// A request to open a stream. Answer it with [`Host::connected`], as soon as the other side has accepted or has refused.
///
/// Do not wait for that in the host's loop. If an attempt takes long, the host asks for another one beside it.
#[derive(Debug)]
pub struct Dial {
    link: LinkId,
    address: String,
}

impl Dial {
    /// Returns the address to connect to, as the settings or the cluster's membership have it.
    ///
    /// If it is a name with several IP addresses, begin each attempt at another of them, so that a silent address does not
    /// hide the others.
    pub fn address(&self) -> &str {
        &self.address
    }
}

struct Links<S> {
    streams: OpenStreams<S>,
    /// The attempts to connect that the machine still wants, and those of them that the runtime has yet to get.
    dialling: BTreeSet<LinkId>,
    new_dials: Vec<Dial>,
}

impl<S: Read + Write> Host<S> {
    pub(super) fn new(
        machine: Machine,
        clocks: Clocks,
        (security, lacks_tls): (Security, &'static str),
        span: tracing::Span,
    ) -> Self {
        let streams = OpenStreams::new(security, lacks_tls);
        let links = Links { streams, dialling: BTreeSet::new(), new_dials: Vec::new() };
        Self { links, machine, clocks, has_news: true, span }
    }

    /// Reads the streams, handles all that has happened, and writes the streams. Returns the streams to open, or `None` once
    /// the host has ended and has dropped its streams. A node's [handle](super::Handle::ended) tells why.
    ///
    /// A step waits for no disk. It tries every stream, so a runtime with thousands of them should remember which are
    /// ready, and answer `WouldBlock` for the others without a system call.
    #[must_use]
    pub fn step(&mut self) -> Option<Vec<Dial>> {
        let _entered = self.span.enter();
        let (links, clocks) = (&mut self.links, &self.clocks);
        self.has_news = false;
        links.streams.note_all_ready();
        let is_running = match &mut self.machine {
            Machine::Node(node) => {
                without_blocking_calls(|| node.turn(|node| links.step_node(node, clocks))).is_some()
            }
            Machine::Door(door) => links.step_guest(&mut **door, clocks),
            Machine::Client(client) => links.step_guest(&mut **client, clocks),
            Machine::Ended => false,
        };
        // An error of a stream shows again at its next read or write.
        links.streams.iter_mut().for_each(|stream| _ = stream.flush());
        if !is_running {
            links.streams.clear();
            self.machine.release();
            return None;
        }
        Some(mem::take(&mut links.new_dials))
    }

    /// Returns the longest time for which the runtime may wait before the next step. That is at most half a second. If it is
    /// zero, an async runtime should still let its other tasks run.
    pub fn timeout(&self) -> Duration {
        let (is_gathering, deadline) = match &self.machine {
            _ if self.has_news => return Duration::ZERO,
            Machine::Node(node) => (node.machine.is_gathering_writes(), node.machine.deadline()),
            Machine::Door(door) => (door.is_gathering(), door.deadline()),
            Machine::Client(client) => (client.is_gathering(), client.deadline()),
            Machine::Ended => return Duration::ZERO,
        };
        let left = deadline.map_or(MAX_WAIT, |at| at.saturating_sub(self.clocks.mono()).min(MAX_WAIT));
        Duration::from_micros(if is_gathering { GATHERING_WAIT } else { left })
    }

    /// Takes a stream that the other side has opened. The host drops the stream at once if it has too many, if its node still
    /// reads its directory, or if it runs a client.
    pub fn accept(&mut self, stream: S) {
        self.has_news = true;
        match &mut self.machine {
            Machine::Node(node) => self.links.accept(stream, &mut node.machine),
            Machine::Door(door) => self.links.accept(stream, door.machine()),
            Machine::Client(_) | Machine::Ended => {}
        }
    }

    /// Takes the `stream` that the runtime has opened for `dial`, or the reason why it could not. The host drops a stream that
    /// it no longer wants.
    pub fn connected(&mut self, dial: Dial, stream: io::Result<S>) {
        self.has_news = true;
        match &mut self.machine {
            Machine::Node(node) => self.links.add_dialled(dial, stream, &mut node.machine),
            Machine::Client(client) => self.links.add_dialled(dial, stream, client.machine()),
            Machine::Door(_) | Machine::Ended => {}
        }
    }

    /// Returns the open streams, for example to give one of them the datagram that has arrived for it.
    pub fn streams(&mut self) -> impl Iterator<Item = &mut S> {
        self.links.streams.iter_mut()
    }
}

impl<S> fmt::Debug for Host<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.machine {
            Machine::Node(node) => f.debug_tuple("Host").field(node).finish(),
            Machine::Door(door) => f.debug_tuple("Host").field(door).finish(),
            Machine::Client(client) => f.debug_tuple("Host").field(client).finish(),
            Machine::Ended => f.write_str("Host(ended)"),
        }
    }
}

impl Machine {
    /// Ends the machine without waiting for a disk, which may hang.
    fn release(&mut self) {
        if let Self::Node(node) = mem::replace(self, Self::Ended) {
            node.release_in_background();
        }
    }
}

impl<S> Drop for Host<S> {
    fn drop(&mut self) {
        self.machine.release();
    }
}

impl<S: Read + Write> Links<S> {
    fn step_node(&mut self, node: &mut crate::host::Host, clocks: &Clocks) {
        self.streams.read(&mut node.machine);
        node.machine.wake();
        node.step(&mut || clocks.now(), self);
        self.streams.write(&mut node.machine);
    }

    /// Returns whether the door or the client still runs.
    fn step_guest(&mut self, guest: &mut impl Guest, clocks: &Clocks) -> bool {
        self.streams.read(guest.machine());
        let is_running = guest.step(clocks.mono(), self);
        self.streams.write(guest.machine());
        is_running
    }

    fn accept(&mut self, stream: S, machine: &mut impl Endpoint) {
        if let Some(link) = machine.accept() {
            self.streams.add(link, Ok(stream), Remote::Accepted(None), machine);
        }
    }

    fn add_dialled(&mut self, dial: Dial, stream: io::Result<S>, machine: &mut impl Endpoint) {
        if self.dialling.remove(&dial.link) {
            self.streams.add(dial.link, stream, Remote::Dialled(dial.address), machine);
        }
    }
}

impl<S: Read + Write> driver::Sockets for Links<S> {
    fn listen(&mut self) {}

    fn connect(&mut self, link: LinkId, _: NodeId, address: String) {
        self.dialling.insert(link);
        self.new_dials.push(Dial { link, address });
    }

    fn flush(&mut self, link: LinkId) {
        self.streams.note_output(link);
    }

    fn close(&mut self, link: LinkId) {
        self.dialling.remove(&link);
        self.streams.remove(link);
    }
}
