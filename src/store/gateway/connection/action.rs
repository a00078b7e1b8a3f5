//! The actions that a connection asks its driver to perform.
//!
//! A connection does no I/O, and cannot reach the node or other connections. It queues an `Action` instead, and
//! the driver passes any result back as an `Event`.
//!
//! A command that needs other connections, files or random numbers becomes a request to the driver.
//! Connections also send each other messages, which the driver only carries: redirected invalidations, the
//! lines of `MONITOR`, and the end of a `CLIENT PAUSE`.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::batching::pipeline::Batch;
use super::inspection::filter::Filter;
use super::{Connection, Continuation, Kind, Step};
use crate::gateway::reply::{NO_DRIVER, Reply, number};
use crate::node::RequestId;
use crate::redis::resp::write;
use crate::replica::Request;

/// An action that a connection asks its driver to perform.
#[derive(Debug)]
#[non_exhaustive]
pub enum Action {
    /// Submit a request to the node, by stepping `node::Event::Request` with these values.
    Request {
        /// The id of the request.
        id: RequestId,
        /// The connection's epoch. After refusing a write, the node refuses the connection's later requests
        /// with the same epoch, so that the rest of the pipeline does not run.
        epoch: u32,
        /// The request to submit.
        request: Request,
    },
    /// Call [`Connection::describe`](super::Connection::describe) on all connections, and pass the collected
    /// lines to this connection as `Event::Clients`.
    ListClients,
    /// Make the node take a snapshot, by stepping `node::Event::TakeSnapshot`.
    TakeSnapshot,
    /// Close the socket once the connection's remaining output is written.
    Close,
    /// Perform a driver request, then step `Event::Reply` with the client's reply, in RESP3, as
    /// [`Outcome::Reply`](crate::replica::Outcome::Reply). Emitted only if
    /// [`Process::takes_orders`](crate::gateway::Process::takes_orders) is set.
    Order {
        /// The id of the connection, and the request number to use in `Event::Reply`.
        id: RequestId,
        /// The request that the driver must perform.
        order: Box<DriverRequest>,
    },
    /// Subscribe or unsubscribe this connection at the node, by stepping `node::Event::Listen`. Emitted only if
    /// [`Process::delivers`](crate::gateway::Process::delivers) is set.
    Listen {
        /// The channel, pattern or shard channel.
        topic: crate::redis::pubsub::Topic,
        /// `true` to subscribe, `false` to unsubscribe.
        listens: bool,
    },
    /// Tell the node which keys or topics this connection is interested in, by stepping `node::Event::Observe`.
    /// Emitted only if [`Process::relays`](crate::gateway::Process::relays) is set.
    Observe(crate::redis::pubsub::Interest),
    /// Deliver a message to another connection, by stepping `Event::Notice` on it. If that connection does not
    /// exist, step `Event::Missing` on the sender instead. Emitted only if
    /// [`Process::relays`](crate::gateway::Process::relays) is set.
    Tell {
        /// The id of the receiving connection.
        to: u64,
        /// The message to pass in `Event::Notice`.
        notice: super::Notice,
    },
    /// Write a line to the audit log, for a denied login or an administrative command. Emitted only if
    /// [`Process::takes_orders`](crate::gateway::Process::takes_orders) is set.
    Audit {
        /// The log line, with the user, the client address and the command. It is printable ASCII and contains
        /// no passwords.
        line: String,
        /// Whether the command was allowed and changes nothing, like the commands that monitoring tools send.
        is_routine: bool,
    },
}

/// The work that [`Action::Order`] asks the driver to do. Each variant also describes the reply that the driver
/// must return.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum DriverRequest {
    /// CLIENT KILL: step `Event::Kill` on each matching connection. The reply comes from [`Victims::reply`].
    Kill(Victims),
    /// CLIENT UNBLOCK: step `Event::Unblock` on a connection if it is [waiting](Connection::is_waiting) in a
    /// blocking command. The reply is `:1` if it was waiting, and `:0` otherwise.
    Unblock {
        /// The id of the connection to unblock.
        connection: u64,
        /// The value to pass in `Event::Unblock`: whether the blocked command ends with an error.
        is_error: bool,
    },
    /// ACL LOAD: reload the `aclfile`. The reply is `+OK`.
    LoadUsers,
    /// ACL GENPASS: reply with a string of this many cryptographically random hexadecimal digits.
    RandomDigits(usize),
    /// CONFIG SET: change the given entries of [`Process::settings`](crate::gateway::Process::settings)
    /// atomically. The reply is `+OK`.
    Configure(Vec<(&'static str, String)>),
    /// SNAPSHOT OPEN: begin a [backup](crate::node::Node::backup). The reply is a map with `id`, `index`,
    /// `term` and `digest`.
    OpenBackup,
    /// SNAPSHOT READ: reply with the next chunk of a backup as a string. An empty string marks the end of the
    /// backup.
    ReadBackup {
        /// The id that SNAPSHOT OPEN returned.
        id: u64,
        /// The byte offset to read from: the end of the previous chunk, or its start if the client did not
        /// receive it.
        offset: u64,
        /// The maximum number of bytes to return, at least 1.
        count: u64,
    },
    /// SNAPSHOT CLOSE: release the backup with this id. The reply is `+OK`.
    CloseBackup(u64),
    /// CLIENT TRACKING with REDIRECT: reply `:1` if a connection with this id exists, and `:0` otherwise.
    Find(u64),
    /// SYNC: begin to dump the store as an RDB file. The outcome is an empty first chunk
    /// ([`Piece`](crate::replica::Outcome::Piece)).
    OpenDump {
        /// Whether the dump includes the keys. Otherwise it contains only the function libraries.
        has_keys: bool,
    },
    /// Return the next chunk of this client's RDB dump as `Outcome::Piece`, or the last chunk as
    /// `Outcome::Reply`.
    ReadDump,
    /// SHUTDOWN: stop the node gracefully. The reply is empty.
    Stop,
    /// [Run](super::Encoding::run) this encoding job on another thread, and reply with the outcome that it
    /// returns. Requested only if the node [defers heavy work](crate::node::Options::heavy_work).
    Encode(super::Encoding),
    /// SCRUB: [start a scrub](crate::node::Node::start_scrub), and reply with the integer that this returns.
    Scrub,
    /// FOUND: call [`Node::found`](crate::node::Node::found). Reply with 1 if the cluster exists, with 0 if its founding
    /// has begun, and otherwise with the reason as `TRYAGAIN` or `ERR`.
    Found,
    /// SNAPSHOT DEFER: do not count the open backup with this id as made until it is confirmed. The reply is `+OK`.
    DeferBackup(u64),
    /// SNAPSHOT CONFIRM: count the deferred backup with this digest as made. The reply is `:1`, or `:0` if the node
    /// has served no such backup.
    ConfirmBackup(u128),
}

/// Selects the connections that a CLIENT KILL closes: those that match all of its filters.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Victims {
    pub(in crate::gateway) filter: Filter,
    pub(in crate::gateway) now: crate::time::Micros,
    /// Whether the command has the old form `CLIENT KILL address`, which replies with `+OK` or an error instead
    /// of a count.
    pub(in crate::gateway) is_old_form: bool,
}

impl Victims {
    /// Returns whether `connection` is to be killed. `local_address` returns the local address of its socket as
    /// `host:port`, and is called only if the connection does not know that address.
    pub fn include(&self, connection: &Connection, local_address: impl FnOnce() -> String) -> bool {
        // The filter uses the first field with a given name, so this `laddr` overrides the empty field that
        // `describe` appends.
        let mut line = if connection.client.local.is_empty() {
            alloc::format!("laddr={} ", local_address()).into()
        } else {
            Vec::new()
        };
        connection.describe(crate::time::Now { mono: self.now, wall: 0 }, &mut line);
        self.filter.selects(&line)
    }

    /// Returns the reply to CLIENT KILL, given the number of connections that were killed.
    pub fn reply(&self, killed: usize) -> Vec<u8> {
        let mut out = Vec::new();
        match (self.is_old_form, killed) {
            (true, 0) => write::error(&mut out, "ERR No such client"),
            (true, _) => write::simple(&mut out, "OK"),
            (false, _) => number(&mut out, killed as u64),
        }
        out
    }
}

impl Connection {
    /// Sends a request to the driver, and blocks later commands until its reply arrives. `then` says how to
    /// handle that reply.
    pub(super) fn order(&mut self, order: DriverRequest, then: Continuation, step: &mut Step<'_>) {
        if !step.context.process.takes_orders {
            return self.answer_now(Reply::error(NO_DRIVER));
        }
        self.send_batch(step);
        let number = self.queue.wait(Kind::Read, self.protocol, self.current, 0, 0);
        self.continuations.insert(number, then);
        self.is_blocked = true;
        self.send_order(number, order, step);
    }

    pub(super) fn send_order(&self, number: u64, order: DriverRequest, step: &mut Step<'_>) {
        step.out
            .push(Action::Order { id: RequestId { connection: self.id, number }, order: Box::new(order) });
    }
}

/// Commands that encode to at most this many bytes are written into a shared buffer, to save allocations.
const SHORT: usize = 2 << 10;

/// The maximum overhead of the encoding per argument, in bytes.
const EACH: usize = 10;

/// The size of a shared buffer for encoded commands, in bytes. A pending short command keeps its whole buffer
/// alive, so this bounds the memory that it can pin.
const BLOCK: usize = 16 << 10;

/// A queue of the actions that connections have emitted, together with a buffer for encoding their commands.
/// Stepping many connections with the same `Actions` lets one allocation serve many commands.
#[derive(Debug, Default)]
pub struct Actions {
    list: VecDeque<Action>,
    /// The short commands collected during the current step, to be sent as one request. Empty between steps.
    pub(in crate::gateway) batch: Batch,
    pub(in crate::gateway) space: BytesMut,
}

impl Actions {
    /// Creates an empty queue.
    pub fn new() -> Self {
        Self::default()
    }

    /// Removes and returns the first action.
    pub fn pop(&mut self) -> Option<Action> {
        self.list.pop_front()
    }

    /// Whether there are no actions.
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    pub(in crate::gateway) fn push(&mut self, action: Action) {
        self.list.push_back(action);
    }

    /// Returns the shared buffer in which to encode a short command. Returns `None` if the command is too long
    /// or has too many arguments, and so needs its own allocation.
    pub(super) fn space_for(&mut self, arguments: &[Bytes]) -> Option<&mut BytesMut> {
        if arguments.iter().map(|argument| argument.len() + EACH).sum::<usize>() > SHORT {
            return None;
        }
        if self.space.capacity() < SHORT {
            self.space.reserve(BLOCK);
        }
        Some(&mut self.space)
    }
}
