//! The I/O for client connections: moves bytes between sockets and [`gateway::Connection`]s, and moves requests
//! and replies between the connections and the node.
//!
//! In each turn (iteration) of the event loop, `Clients` reads from the ready sockets, lets the [`RunQueue`]
//! start commands, hands the node's replies to the connections, and flushes their output. Each phase has a
//! work list, so idle clients cost nothing. Each phase also limits its work per turn, so that clients cannot
//! delay heartbeats.
//!
//! | file | purpose |
//! | --- | --- |
//! | `admission` | accepts or refuses connections; `CLIENT KILL` and `CLIENT UNBLOCK` |
//! | `client` | the state of one client, and the reads and writes on its socket |
//! | `actions` | performs the actions of a connection's step |
//! | `timers` | the order in which connections are woken |
//! | `batch_io` | reads from or writes to many clients at once, using `ring` |
//! | `ring` | the wrapper around `io_uring` |
//! | `memory` | enforces `maxmemory-clients` |
//! | `closing` | closes sockets without losing the replies to writes |
//! | `lingering_close` | keeps a closed connection's socket open until the last reply has arrived |
//! | `denials` | rate-limits the audit log lines about denied logins and commands |

mod actions;
mod admission;
mod batch_io;
mod client;
mod closing;
mod denials;
mod lingering_close;
mod memory;
mod ring;
mod timers;

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::mem;

use bytes::BytesMut;
use mio::event::Event as Readiness;
use mio::{Registry, Token};
use quorate::gateway::{self, ClientMemory, Commands, Connection, Context, DriverRequest, Process, RunQueue};
use quorate::node;
use quorate::replica::{Outcome, StateMachine};
use quorate::time::{Micros, Now};

pub(crate) use self::admission::Refused;
use self::client::{Client, MAX_READ_SPACE};
use self::denials::Denials;
use self::lingering_close::Lingering;
use self::memory::Uploads;
use self::ring::Ring;
use self::timers::Timers;
use crate::net::listener::{Listener, Socket};
use crate::net::slots::Slots;
use crate::net::work_list::WorkList;
use crate::tls::{self, Handshakes};

/// The maximum size of the pool of spare read buffers. A connection holds a buffer only while it has input. If
/// one turn of the event loop reads from more clients than this, it must allocate buffers, which costs more
/// than all the other work for a small request.
const MAX_SPARES: usize = 1024;

/// All client connections of a node, with their listeners.
#[derive(Debug)]
pub(crate) struct Clients {
    registry: Registry,
    settings: gateway::Settings,
    commands: &'static Commands,
    max_clients: usize,
    first_token: usize,
    /// The listeners for the client port and, if configured, the Unix socket and the Sentinel port. All share
    /// one poll token.
    listeners: Vec<Listener>,
    /// The address of the listener that serves the Redis Sentinel protocol, if there is one.
    pub(crate) sentinel: Option<std::net::SocketAddr>,
    /// Undelivered messages between connections, as `(sender, receiver, message)`.
    notices: Vec<(u64, u64, gateway::Notice)>,
    handshakes: Handshakes,
    /// Whether clients on other machines are denied unless they present a certificate or the default user has a
    /// password.
    is_protected: bool,
    clients: Slots<Client>,
    lingering: Lingering,
    memory: ClientMemory,
    uploads: Uploads,
    denials: Denials,
    /// The clients that are waiting for the reply to `CLIENT LIST`.
    listing: VecDeque<u64>,
    /// When the last warning about `max_clients` was logged.
    warned_full_at: Option<Micros>,
    /// Clients whose sockets may have input.
    ready: WorkList,
    /// Clients with commands to run.
    runs: RunQueue,
    /// Closed connections that take too long to free on the event loop.
    pub(crate) garbage: Vec<Connection>,
    /// Clients that received replies from the node in this turn of the event loop.
    answered: WorkList,
    /// Clients with output to write.
    dirty: WorkList,
    timers: Timers,
    /// A reusable buffer for the actions of a connection's step, kept to avoid allocations. Empty between
    /// steps.
    actions: gateway::Actions,
    /// The pool of spare read buffers, which are lent to connections while they have input.
    spares: Vec<BytesMut>,
    ring: Option<Ring>,
    /// A reusable buffer for the keys of the clients in an `io_uring` batch, kept to avoid allocations.
    chosen: Vec<u64>,
    /// Driver requests from connections, such as `CLIENT KILL` or `CONFIG SET`, which the event loop has yet to
    /// perform.
    orders: Vec<(node::RequestId, DriverRequest)>,
    /// The connections that were admitted above `max_clients` so that administrators can still log in, oldest
    /// first.
    reserve: BTreeSet<u64>,
    /// The idle timeout of clients. `None` disables it.
    timeout: Option<Micros>,
    received: u64,
    pub(crate) refused: Refused,
    slow_subscribers: u64,
    evicted: u64,
    bytes_in: u64,
    bytes_out: u64,
}

impl Clients {
    /// Creates an empty set of clients. The client in slot `index` gets the poll token
    /// `first_token + 2 * index`.
    pub(crate) fn new(
        registry: Registry,
        settings: gateway::Settings,
        commands: &'static Commands,
        max_clients: usize,
        first_token: usize,
        handshakes: Handshakes,
        io_uring: bool,
    ) -> Self {
        Self {
            registry,
            settings,
            commands,
            max_clients,
            first_token,
            listeners: Vec::new(),
            sentinel: None,
            notices: Vec::new(),
            handshakes,
            is_protected: false,
            clients: Slots::new(),
            lingering: Lingering::default(),
            memory: ClientMemory::new(quorate::budget::CLIENTS),
            uploads: Uploads::default(),
            denials: Denials::default(),
            listing: VecDeque::new(),
            warned_full_at: None,
            ready: WorkList::default(),
            runs: RunQueue::default(),
            garbage: Vec::new(),
            answered: WorkList::default(),
            dirty: WorkList::default(),
            timers: Timers::default(),
            actions: gateway::Actions::new(),
            spares: Vec::new(),
            ring: io_uring.then(Ring::new).flatten(),
            chosen: Vec::new(),
            orders: Vec::new(),
            reserve: BTreeSet::new(),
            timeout: None,
            received: 0,
            refused: Refused::default(),
            slow_subscribers: 0,
            evicted: 0,
            bytes_in: 0,
            bytes_out: 0,
        }
    }

    pub(crate) fn listen(&mut self, socket: Socket, token: Token) -> io::Result<()> {
        self.listeners.push(Listener::new(socket, &self.registry, token)?);
        Ok(())
    }

    /// Stops accepting connections. Accepts the connections in the kernel's backlog first, because closing the
    /// listener would reset them.
    pub(crate) fn close_listener(&mut self, now: Now, process: &Process) {
        self.listener_ready();
        let _ = self.accept(now, process);
        self.listeners.clear();
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.clients.len() == 0
    }

    /// Returns whether any socket is in a lingering close, waiting for its client to close the other end.
    pub(crate) fn are_lingering(&self) -> bool {
        self.lingering.wake_at().is_some()
    }

    pub(crate) fn listener_ready(&mut self) {
        self.listeners.iter_mut().for_each(Listener::set_ready);
    }

    /// Copies the client statistics into `process`, for `INFO` and the metrics.
    pub(crate) fn count(&self, process: &mut Process) {
        (process.clients, process.connections_received) = (self.clients.len() as u64, self.received);
        (process.bytes_in, process.bytes_out) = (self.bytes_in, self.bytes_out);
        process.slow_subscribers = self.slow_subscribers;
        (process.client_bytes, process.evicted_clients) = (self.memory.used(), self.evicted);
        process.io_uring = self.ring.as_ref().is_some_and(Ring::works) && !self.handshakes.port.requires_tls;
        process.connections_refused = self.refused.full + self.refused.denied;
    }

    pub(crate) fn failed_handshakes(&self) -> u64 {
        self.handshakes.failures
    }

    pub(crate) fn has(&self, key: u64) -> bool {
        self.clients.get(key).is_some()
    }

    pub(crate) fn has_orders(&self) -> bool {
        !self.orders.is_empty()
    }

    pub(crate) fn take_orders(&mut self) -> Vec<(node::RequestId, DriverRequest)> {
        mem::take(&mut self.orders)
    }

    /// Returns whether any connection has unwritten output.
    pub(crate) fn has_output(&self) -> bool {
        self.clients.iter().any(|(_, client)| !client.connection.output().is_empty())
    }

    /// Returns whether [`step`](Self::step) or [`wake`](Self::wake) has any work to do at `now`.
    pub(crate) fn is_due(&self, now: Now) -> bool {
        let timer = self.timers.first().into_iter().chain(self.lingering.wake_at()).min();
        !self.runs.is_empty() || !self.listing.is_empty() || timer.is_some_and(|at| at <= now.mono)
    }

    /// Returns whether work is pending that the poll will not report, so the event loop must not sleep.
    pub(crate) fn has_work(&self) -> bool {
        !self.ready.is_empty()
            || !self.runs.is_empty()
            || !self.dirty.is_empty()
            || !self.listing.is_empty()
            || self.has_orders()
            || !self.notices.is_empty()
            || self.listeners.iter().any(Listener::is_ready)
    }

    /// Returns the next time at which [`wake`](Self::wake) or a listener has work.
    pub(crate) fn wake_at(&self) -> Option<Micros> {
        let pause = self.listeners.iter().filter_map(Listener::wake_at).min();
        self.timers.first().into_iter().chain(pause).chain(self.lingering.wake_at()).min()
    }

    /// Handles a readiness event of the client at `index`.
    pub(crate) fn on_ready(&mut self, index: usize, readiness: &Readiness) {
        let Some(key) = self.clients.key_at(index) else { return };
        let Some(client) = self.clients.get_mut(key) else { return };
        client.ending |= readiness.is_read_closed() || readiness.is_error();
        client.readable |= readiness.is_readable() || client.ending;
        if readiness.is_writable() || readiness.is_error() || readiness.is_write_closed() {
            client.writable = true;
        }
        client.queue(key, &mut self.ready, &mut self.dirty);
    }

    /// Reads a bounded number of bytes from each client that wants input. Once `is_late` reports that the time
    /// for reading is used up, the remaining clients wait for the next turn of the event loop.
    ///
    /// The number of clients per turn is deliberately not limited further: that was measured to gain 10 % of
    /// throughput with pipelining, but to lose 14 % with 256 connections.
    pub(crate) fn read<S: StateMachine>(
        &mut self,
        events: &mut Vec<node::Event<S>>,
        is_late: impl Fn() -> bool,
    ) {
        let mut ready = self.ready.take();
        self.read_batch(&ready, events);
        let mut ends = false;
        for key in ready.drain(..) {
            if ends {
                self.ready.push(key);
                continue;
            }
            let is_rationed = self.is_rationed(key);
            if is_rationed {
                self.line_up(key);
            }
            let Some(client) = self.clients.get_mut(key) else { continue };
            client.in_ready = false;
            if !client.readable || !client.wants_input() {
                continue;
            }
            client.connection.lend(&mut self.spares);
            let read = client.read(is_rationed, &mut self.bytes_in);
            // Check the time budget only after large reads. For small reads, reading the clock is not worth its
            // cost.
            if client.read_size.get() >= MAX_READ_SPACE {
                self.memory.count(&mut client.connection);
                ends = is_late();
            }
            self.after_read(key, read, events);
        }
        self.ready.give_back(ready);
    }

    /// Handles the result of a read: queues the client for parsing if it has new input, or removes the client
    /// if the read failed.
    fn after_read<S: StateMachine>(
        &mut self,
        key: u64,
        read: io::Result<()>,
        events: &mut Vec<node::Event<S>>,
    ) {
        let Some(client) = self.clients.get_mut(key) else { return };
        match read {
            Ok(()) if mem::take(&mut client.fresh) || client.ended => {
                self.runs.push_input(&mut client.connection)
            }
            Ok(()) => client.connection.give_back(&mut self.spares, MAX_SPARES),
            Err(why) => {
                if tls::is_refusal(&why) {
                    self.handshakes.log(&format!("closed a client's connection: {why}"));
                }
                self.remove(key, events);
            }
        }
    }

    /// Turns backpressure on or off. While the node `is_congested`, `step` does not parse the input of clients
    /// that send large commands. When the congestion ends, those clients are served first.
    #[inline]
    pub(crate) fn hold_long_input(&mut self, is_congested: bool) {
        self.runs.set_congested(is_congested);
    }

    /// Lets the runnable connections start commands for one turn, and hands their requests to the node.
    pub(crate) fn step<S: StateMachine>(
        &mut self,
        now: Now,
        context: &Context<'_>,
        events: &mut Vec<node::Event<S>>,
    ) {
        self.runs.begin_turn();
        while let Some(key) = self.runs.pop() {
            let Some(client) = self.clients.get_mut(key) else { continue };
            self.runs.run(&mut client.connection, now, context, &mut self.actions);
            if client.ended && !mem::replace(&mut client.has_told_end, true) {
                client.connection.step(now, gateway::Event::InputEnded, context, &mut self.actions);
            }
            self.after_step(now, key, events);
        }
        // Building a `CLIENT LIST` reply visits every client, so build at most one per turn of the event loop.
        if let Some(key) = self.listing.pop_front() {
            let mut lines = Vec::new();
            self.clients.iter().for_each(|(_, client)| client.connection.describe(now, &mut lines));
            self.notify(now, key, gateway::Event::Clients(lines), context, events);
        }
    }

    /// Passes a reply from the node to the connection that sent the request, if the connection still exists.
    pub(crate) fn reply<S: StateMachine>(
        &mut self,
        now: Now,
        request: node::RequestId,
        outcome: Outcome,
        context: &Context<'_>,
        events: &mut Vec<node::Event<S>>,
    ) {
        let key = request.connection;
        let Some(client) = self.clients.get_mut(key) else {
            if matches!(outcome, Outcome::Piece(_)) {
                // The node started this streamed reply after the connection had closed. Report the close again,
                // so that the node releases the reply's view of the state.
                events.push(node::Event::ConnectionClosed { connection: key });
            }
            return;
        };
        let event = gateway::Event::Reply { number: request.number, outcome };
        client.connection.step(now, event, context, &mut self.actions);
        if !self.actions.is_empty() {
            self.after_step(now, key, events);
        } else if !client.in_answered {
            client.in_answered = true;
            self.answered.push(key);
        }
    }

    /// Delivers a pub/sub message to the subscribers in `to`, and disconnects subscribers that read too slowly.
    pub(crate) fn deliver<S: StateMachine>(
        &mut self,
        now: Now,
        to: &BTreeSet<u64>,
        push: &gateway::Push,
        events: &mut Vec<node::Event<S>>,
    ) {
        for &key in to {
            let Some(client) = self.clients.get_mut(key) else { continue };
            let was_open = client.connection.is_open();
            let stays = client.connection.deliver(now, push);
            if stays && client.connection.is_open() == was_open {
                // Update the memory accounting of a client whose socket is full. Writable clients are accounted
                // for after their next write.
                if !client.writable {
                    self.memory.count(&mut client.connection);
                }
                client.queue(key, &mut self.ready, &mut self.dirty);
                continue;
            }
            self.slow_subscribers += 1;
            self.handshakes
                .log(&format!("closed the connection of client {key}: it reads its messages too slowly"));
            if stays { self.after_step(now, key, events) } else { self.cut(now.mono, key, events) }
        }
    }

    pub(crate) fn has_notices(&self) -> bool {
        !self.notices.is_empty()
    }

    /// Delivers the queued messages between connections. If a receiver has disconnected, notifies the sender
    /// instead.
    pub(crate) fn relay<S: StateMachine>(
        &mut self,
        now: Now,
        context: &Context<'_>,
        events: &mut Vec<node::Event<S>>,
    ) {
        for (from, to, notice) in mem::take(&mut self.notices) {
            match self.clients.get(to) {
                Some(_) => self.notify(now, to, gateway::Event::Notice(notice), context, events),
                None => self.notify(now, from, gateway::Event::Missing(to), context, events),
            }
        }
    }

    /// Runs `after_step` once for each connection that received replies in this turn of the event loop. Running
    /// it after every reply would be wasteful for pipelines.
    pub(crate) fn after_replies<S: StateMachine>(&mut self, now: Now, events: &mut Vec<node::Event<S>>) {
        let mut answered = self.answered.take();
        for key in answered.drain(..) {
            let Some(client) = self.clients.get_mut(key) else { continue };
            client.in_answered = false;
            self.after_step(now, key, events);
        }
        self.answered.give_back(answered);
    }

    /// Wakes the connections whose timers have expired, and drops closing connections whose clients have
    /// stopped reading.
    pub(crate) fn wake<S: StateMachine>(
        &mut self,
        now: Now,
        context: &Context<'_>,
        events: &mut Vec<node::Event<S>>,
    ) {
        self.lingering.turn(now.mono);
        while let Some(key) = self.timers.pop(now.mono) {
            let Some(client) = self.clients.get_mut(key) else { continue };
            client.timer = None;
            let is_overdue = client.close_by.is_some_and(|by| by <= now.mono);
            if is_overdue || !client.connection.is_reading(now, Connection::PATIENCE) {
                match client.has_read_more(now, &mut self.bytes_out) {
                    true if is_overdue => client.extend_closing(now),
                    false if is_overdue => {
                        self.cut(now.mono, key, events);
                        continue;
                    }
                    true | false => {}
                }
            }
            if client.connection.wake_at().is_some_and(|at| at <= now.mono) {
                client.connection.step(now, gateway::Event::Wake, context, &mut self.actions);
            }
            self.after_step(now, key, events);
        }
    }

    /// Writes the pending output of all clients. A client needs only one write if its socket accepts all the
    /// bytes.
    pub(crate) fn flush<S: StateMachine>(&mut self, now: Now, events: &mut Vec<node::Event<S>>) {
        let mut dirty = self.dirty.take();
        self.write_batch(&dirty, events);
        for key in dirty.drain(..) {
            let Some(client) = self.clients.get_mut(key) else { continue };
            client.in_dirty = false;
            let written = client.write(&mut self.bytes_out);
            if written.is_err() {
                self.remove(key, events);
            } else if client.closing && client.connection.output().is_empty() {
                self.close(now.mono, key, events);
            } else {
                // The socket was writable, which shows that the client is still reading.
                client.connection.note_progress(now);
                if client.closing {
                    client.extend_closing(now);
                }
                self.memory.count(&mut client.connection);
                client.queue(key, &mut self.ready, &mut self.dirty);
                // A connection that stopped parsing because it had too much output needs a wake-up once that
                // output is written.
                client.arm(key, &mut self.timers);
            }
        }
        self.dirty.give_back(dirty);
        self.keep_budget(now, events);
        if let Some(line) = self.denials.summary(now.mono) {
            self.handshakes.stderr().audit(line);
        }
    }
}
