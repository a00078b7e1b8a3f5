//! What a connection asks of its driver.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::batching::pipeline::Batch;
use super::inspection::filter::Filter;
use super::{Connection, Continuation, Kind, Step};
use crate::codec::resp::write;
use crate::gateway::reply::{NO_DRIVER, Reply, number};
use crate::node::RequestId;
use crate::replica::Request;

/// A request of a connection to its driver.
#[derive(Debug)]
#[non_exhaustive]
pub enum Action {
    /// Step `node::Event::Request` with these values.
    Request {
        /// The id of the request.
        id: RequestId,
        /// The epoch of the connection.
        epoch: u32,
        /// The request.
        request: Request,
    },
    /// Collect [`Connection::describe`](super::Connection::describe) of all connections, and step
    /// `Event::Clients` with it.
    ListClients,
    /// Step `node::Event::TakeSnapshot`.
    TakeSnapshot,
    /// Close the connection once its output is written.
    Close,
    /// Perform the order, and step `Event::Reply` with the client's reply in RESP3 as
    /// [`Outcome::Reply`](crate::replica::Outcome::Reply). Only if
    /// [`Process::takes_orders`](crate::gateway::Process::takes_orders) is set.
    Order {
        /// The connection, and the number for the reply.
        id: RequestId,
        /// What to do.
        order: Box<DriverRequest>,
    },
    /// Step `node::Event::Listen` for this connection. Only if [`Process::delivers`](crate::gateway::Process::delivers)
    /// is set.
    Listen {
        /// The topic.
        topic: crate::pubsub::Topic,
        /// Whether it subscribes.
        listens: bool,
    },
    /// Step `node::Event::Observe` for this connection. Only if [`Process::relays`](crate::gateway::Process::relays) is
    /// set.
    Observe(crate::pubsub::Interest),
    /// Step `Event::Notice` on another connection, or else `Event::Missing` on this one. Only if
    /// [`Process::relays`](crate::gateway::Process::relays) is set.
    Tell {
        /// The other connection.
        to: u64,
        /// For the event.
        notice: super::Notice,
    },
    /// Log a refused login or an administrative command. Only if
    /// [`Process::takes_orders`](crate::gateway::Process::takes_orders) is set.
    Audit {
        /// Who, from where, and what. Printable ASCII without passwords.
        line: String,
        /// Whether it is an allowed command that changes nothing, such as those of monitoring.
        is_routine: bool,
    },
}

/// What [`Action::Order`] asks for, and the reply that the client expects.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum DriverRequest {
    /// CLIENT KILL: step `Event::Kill` on the victims. The reply is [`Victims::reply`].
    Kill(Victims),
    /// CLIENT UNBLOCK: step `Event::Unblock` on a connection if it [waits](Connection::is_waiting). `:1` if it
    /// does, and `:0` otherwise.
    Unblock {
        /// The connection.
        connection: u64,
        /// For the event.
        is_error: bool,
    },
    /// ACL LOAD: read the file of users again. `+OK`.
    LoadUsers,
    /// ACL GENPASS: a string of so many hexadecimal digits that cannot be guessed.
    RandomDigits(usize),
    /// CONFIG SET: change these of [`Process::settings`](crate::gateway::Process::settings), all or none. `+OK`.
    Configure(Vec<(&'static str, String)>),
    /// SNAPSHOT OPEN: begin a [backup](crate::node::Node::backup). A map with `id`, `index`, `term` and `digest`.
    OpenBackup,
    /// SNAPSHOT READ: a string with bytes of a backup, which is empty at its end.
    ReadBackup {
        /// The backup.
        id: u64,
        /// Where the last piece ended, or where it began if it was lost.
        offset: u64,
        /// The most bytes, at least 1.
        count: u64,
    },
    /// SNAPSHOT CLOSE: release the backup with this id. `+OK`.
    CloseBackup(u64),
    /// CLIENT TRACKING with REDIRECT: `:1` if there is a connection with this id, and `:0` otherwise.
    Find(u64),
    /// SYNC: begin an RDB file of the store. The outcome is an empty [`Piece`](crate::replica::Outcome::Piece).
    OpenDump {
        /// Whether it has the keys too, and not only the functions.
        has_keys: bool,
    },
    /// The next bytes for that client as a `Piece`, or the last ones as a `Reply`.
    ReadDump,
    /// SHUTDOWN: stop the node cleanly. The reply is empty.
    Stop,
    /// [Run](super::Encoding::run) this on another thread, which gives the outcome. Only if the node
    /// [defers heavy work](crate::node::Node::defer_heavy_work).
    Encode(super::Encoding),
}

/// The connections that CLIENT KILL names: those that match all of its filters.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Victims {
    pub(in crate::gateway) filter: Filter,
    pub(in crate::gateway) now: crate::time::Micros,
    /// `CLIENT KILL address`, which has other replies.
    pub(in crate::gateway) is_old_form: bool,
}

impl Victims {
    /// Whether `connection` is one. `local_address` returns the server's end of its socket, as `host:port`.
    pub fn include(&self, connection: &Connection, local_address: impl FnOnce() -> String) -> bool {
        // The first field of a name counts.
        let mut line = if connection.client.local.is_empty() {
            alloc::format!("laddr={} ", local_address()).into()
        } else {
            Vec::new()
        };
        connection.describe(crate::time::Now { mono: self.now, wall: 0 }, &mut line);
        self.filter.selects(&line)
    }

    /// The reply after so many connections were killed.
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
    /// Gives an order to the driver. No later command runs before its reply.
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

/// Commands of at most this many bytes share an allocation.
const SHORT: usize = 2 << 10;

/// The most bytes that the encoding adds to an argument.
const EACH: usize = 10;

/// The size of a shared allocation. A small command that waits keeps at most this much memory in
/// use.
const BLOCK: usize = 16 << 10;

/// The actions of connections, in order, and the memory for their commands. If many connections are
/// stepped with the same `Actions`, one allocation serves many commands.
#[derive(Debug, Default)]
pub struct Actions {
    list: VecDeque<Action>,
    /// Empty between steps.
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

    /// Memory for a short command with these arguments, shared with others. `None` for a long one,
    /// or one with very many arguments.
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
