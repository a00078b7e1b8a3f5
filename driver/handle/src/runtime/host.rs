//! The part of a node, a door or a client that a runtime steps.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::io::{self, Read, Write};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use std::{fmt, mem};

use quorate_core::internal::methods::*;
use quorate_core::node::LinkId;
use quorate_core::raft::NodeId;
use quorate_core::remote::Endpoint;
use quorate_core::time::Micros;

use super::Threads;
use super::bell::Bell;
use super::watchdog::Watchdog;
use crate::blocking::handle::{block_at_most, without_blocking_calls};
use crate::connection::Remote;
use crate::driver::{self, Driver, Guest};
use crate::host::Clocks;
use crate::open_streams::OpenStreams;
use crate::remote::{ClientHost, DoorHost};

/// The longest wait, in microseconds. A runtime's timers may stand still while the machine is suspended.
const MAX_WAIT: Micros = 500_000;

/// The wait in which callers that were just answered can call again, and so join the next batch.
const GATHERING_WAIT: Micros = 10;

/// The most streams that wait while a node reads its directory.
const MAX_EARLY_STREAMS: usize = 64;

/// A node, a door or a remote client, together with its open streams of the type `S`.
///
/// A runtime repeats these things:
///
/// 1. It calls [`step`](Self::step), and begins to open a stream for each [`Dial`] that it gets.
/// 2. It calls [`wait`](Self::wait) or [`wait_async`](Self::wait_async). Whatever makes a stream ready, or brings a new
///    stream, wakes the host's [`waker`](Self::waker) and so ends that wait. A step that comes early does no harm.
/// 3. It passes each new stream to [`accept`](Self::accept) or [`connected`](Self::connected).
///
/// **A stream must never block.** Its `read` and `write` return `WouldBlock` if they cannot go on, and its `read` returns 0
/// at the end. The bytes must arrive whole and in order, or else the stream must fail. The host needs no timeout of yours,
/// and closes a stream by dropping it.
///
/// Only a step runs the timeouts of calls, so the host logs a warning if it gets no step for six seconds.
/// Your state's code runs within a step, so a deep recursion there needs a thread with a large stack. Dropping the host of
/// a running node ends that node like a crash, and its handles get [`Failure::Cancelled`](crate::Failure::Cancelled).
#[must_use = "nothing happens until the host is stepped"]
pub struct Host<S> {
    links: Links<S>,
    machine: Machine,
    clocks: Clocks,
    bell: Arc<Bell>,
    /// Whether the runtime has brought a stream since the last step.
    has_news: bool,
    /// `None` once the host has ended.
    watchdog: Option<Watchdog>,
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
    /// The links without a waker of their own, which each step tries.
    polled: BTreeSet<LinkId>,
    /// The streams that have come before the node listens. Their peers would take a dropped stream for a refusal.
    early: Vec<S>,
    is_listening: bool,
}

impl<S: Read + Write> Host<S> {
    pub(super) fn new(
        machine: Machine,
        streams: OpenStreams<S>,
        clocks: Clocks,
        bell: Arc<Bell>,
        span: tracing::Span,
    ) -> io::Result<Self> {
        let (dialling, new_dials, polled, early) = Default::default();
        let links = Links { streams, dialling, new_dials, polled, early, is_listening: false };
        // The first wait ends at once, because the runtime may not have given the waker to its listener yet.
        bell.ring(None);
        let mut host = Self { links, machine, clocks, bell, has_news: true, watchdog: None, span };
        host.watchdog = Some(Watchdog::start(host.span.clone())?);
        Ok(host)
    }

    /// Reads the streams, handles all that has happened, and writes the streams. Returns the streams to open, or `None` once
    /// the host has ended and has dropped its streams. A node's [handle](super::Handle::ended) tells why.
    ///
    /// A step waits for no disk. It tries every stream, except for those that have [their own
    /// wakers](Self::accept_with_waker).
    #[must_use]
    pub fn step(&mut self) -> Option<Vec<Dial>> {
        let (watchdog, _entered) = (self.watchdog.as_ref()?, self.span.enter());
        let (links, clocks) = (&mut self.links, &self.clocks);
        watchdog.tick();
        self.has_news = false;
        for &link in self.bell.take_ready().iter().chain(&links.polled) {
            links.streams.note_ready(link);
        }
        let is_running = match &mut self.machine {
            Machine::Node(node) => {
                without_blocking_calls(|| node.turn(|node| links.step_node(node, clocks))).is_some()
            }
            Machine::Door(door) => links.step_guest(&mut **door, clocks),
            Machine::Client(client) => links.step_guest(&mut **client, clocks),
            Machine::Ended => false,
        };
        watchdog.tick();
        if !is_running {
            links.early.clear();
            links.streams.clear();
            self.machine.release();
            self.watchdog = None;
            return None;
        }
        Some(mem::take(&mut links.new_dials))
    }

    /// Returns the waker that ends a [wait](Self::wait). Wake it when a stream has become ready, or a new stream has come.
    /// The handles and the disk wake it too.
    pub fn waker(&self) -> Waker {
        self.bell.waker()
    }

    /// Blocks until the [`waker`](Self::waker) has been woken since the last wait, or the [`timeout`](Self::timeout) has passed.
    pub fn wait(&self) {
        block_at_most(self.timeout(), poll_fn(|cx| self.poll_woken(cx)));
    }

    /// Like [`wait`](Self::wait), for an async runtime. `sleep` is your runtime's timer, such as `smol::Timer::after`. The
    /// runtime's other tasks get a turn even if the host has work left.
    pub fn wait_async<F: Future, T: FnOnce(Duration) -> F>(
        &self,
        sleep: T,
    ) -> impl Future<Output = ()> + use<S, F, T> {
        let (bell, timeout) = (Arc::clone(&self.bell), self.timeout());
        async move {
            Threads::yield_now().await;
            if !timeout.is_zero() {
                let mut timer = pin!(sleep(timeout));
                poll_fn(|cx| {
                    if bell.poll(cx).is_ready() { Poll::Ready(()) } else { timer.as_mut().poll(cx).map(drop) }
                })
                .await;
            }
        }
    }

    /// Returns `Ready` if the [`waker`](Self::waker) has been woken since the last wait or poll, and wakes `cx` at its next
    /// wake-up. With [`timeout`](Self::timeout), this serves a runtime that waits in its own way, for example in `epoll`.
    pub fn poll_woken(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.bell.poll(cx)
    }

    /// Returns the longest time for which the runtime may wait before the next step. That is at most half a second.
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

    /// Takes a stream that the other side has opened. The host drops the stream at once if it has too many, or if it runs a
    /// client.
    pub fn accept(&mut self, stream: S) {
        self.has_news = true;
        let links = &mut self.links;
        match &mut self.machine {
            Machine::Node(node) if links.is_listening => links.accept(stream, &mut node.machine),
            Machine::Node(_) if links.early.len() < MAX_EARLY_STREAMS => links.early.push(stream),
            Machine::Door(door) => links.accept(stream, door.machine()),
            Machine::Node(_) | Machine::Client(_) | Machine::Ended => {}
        }
    }

    /// Like [`accept`](Self::accept), but `make` gets a waker for this stream alone. Once the stream has answered `WouldBlock`, a
    /// door tries it again only after that waker was woken. So thousands of idle clients cost a step nothing.
    pub fn accept_with_waker(&mut self, make: impl FnOnce(Waker) -> S) {
        let Machine::Door(door) = &mut self.machine else { return self.accept(make(self.waker())) };
        self.has_news = true;
        if let Some(link) = door.machine().accept() {
            let stream = make(self.bell.waker_of(link));
            self.links.streams.add(link, Ok(stream), Remote::Accepted(None), door.machine());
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
        self.links.streams.iter_mut().chain(&mut self.links.early)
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
        if self.is_listening {
            for stream in mem::take(&mut self.early) {
                self.accept(stream, &mut node.machine);
            }
        }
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
            self.polled.insert(link);
            self.streams.add(link, Ok(stream), Remote::Accepted(None), machine);
        }
    }

    fn add_dialled(&mut self, dial: Dial, stream: io::Result<S>, machine: &mut impl Endpoint) {
        if self.dialling.remove(&dial.link) {
            self.polled.insert(dial.link);
            self.streams.add(dial.link, stream, Remote::Dialled(dial.address), machine);
        }
    }
}

impl<S: Read + Write> driver::Sockets for Links<S> {
    fn listen(&mut self) {
        self.is_listening = true;
    }

    fn connect(&mut self, link: LinkId, _: NodeId, address: String) {
        self.dialling.insert(link);
        self.new_dials.push(Dial { link, address });
    }

    fn flush(&mut self, link: LinkId) {
        self.streams.note_output(link);
    }

    fn close(&mut self, link: LinkId) {
        self.dialling.remove(&link);
        self.polled.remove(&link);
        self.streams.remove(link);
    }
}
