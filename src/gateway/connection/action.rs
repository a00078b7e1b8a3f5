//! What a connection asks of its driver.

use alloc::collections::VecDeque;

use bytes::{Bytes, BytesMut};

use super::order::Order;
use super::pipeline::Batch;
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
        order: alloc::boxed::Box<Order>,
    },
    /// Step `node::Event::Listen` for this connection. Only if [`Process::delivers`](crate::gateway::Process::delivers)
    /// is set.
    Listen {
        /// The topic.
        topic: crate::pubsub::Topic,
        /// Whether it subscribes.
        listens: bool,
    },
    /// Log a refused login or an administrative command. Only if
    /// [`Process::takes_orders`](crate::gateway::Process::takes_orders) is set.
    Audit {
        /// Who, from where, and what. Printable ASCII without passwords.
        line: alloc::string::String,
        /// Whether it is an allowed command that changes nothing, such as those of monitoring.
        is_routine: bool,
    },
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
