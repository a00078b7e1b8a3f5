//! The history of a run: what clients requested, when, and what the outcome was.
//!
//! A history is recorded during a run. Call [`ask`](History::ask) just before a client sends a request, and
//! [`replied`](History::replied) just after the reply arrives. The order of these calls is the real-time order
//! that the checks use: one operation precedes another if its reply was recorded before the other's request.
//! Timestamps serve only for error messages and for the comparison with the log. Two events in the same
//! microsecond still have an order, so a request that a client sends immediately after a reply is ordered after
//! that reply.
//!
//! An operation without a recorded reply has an unknown outcome: it may take effect once, at any time after its
//! request, or never. A lost reply, a broken connection and `UNDETERMINED` all mean exactly that, so nothing
//! needs to be recorded for them.

use super::model::Model;
use crate::replica::SessionId;
use crate::time::Micros;

/// Identifies an operation within a history. Operations are numbered from 0 in the order of their requests.
pub type OpId = usize;

/// A `History` with the operation and reply types of the model `M`.
pub type HistoryOf<M> = History<<M as Model>::Op, <M as Model>::Reply>;

/// The point in a history at which a request was sent or a reply arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Moment {
    /// The timestamp of the event, in microseconds.
    pub at: Micros,
    /// The sequence number of the event among all requests and replies. It orders events with equal timestamps.
    pub order: u64,
}

/// The outcome of an operation, as its client knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End<R> {
    /// The outcome is unknown: the operation may take effect once, at any time after the request, or never.
    Unknown,
    /// The operation did not take effect, and never will.
    NotDone,
    /// The operation was executed, and the client received its reply.
    Replied {
        /// When the reply reached the client.
        when: Moment,
        /// The reply that the client received.
        reply: R,
    },
}

/// A client's operation, with its request time and its outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation<O, R> {
    /// The id of the client that sent the operation. A client may have several operations in flight.
    pub client: u64,
    /// When the client sent the request.
    pub asked: Moment,
    /// The operation that the client requested.
    pub op: O,
    /// The outcome of the operation.
    pub end: End<R>,
    /// The session id and sequence number that identify the operation in the log, if known.
    pub name: Option<(SessionId, u64)>,
    /// An answered operation that must have executed before this operation, even though the two overlap in
    /// time. An example is an earlier request that was pipelined on the same connection.
    pub behind: Option<OpId>,
    /// A later write on the same connection that was acknowledged. This operation must take effect before that
    /// write, or not at all.
    pub settled_by: Option<OpId>,
}

impl<O, R> Operation<O, R> {
    /// Returns the reply and the moment at which it arrived, or `None` if the operation has no reply.
    pub fn reply(&self) -> Option<(Moment, &R)> {
        match &self.end {
            End::Replied { when, reply } => Some((*when, reply)),
            End::Unknown | End::NotDone => None,
        }
    }
}

/// All operations of a run, in the order of their requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct History<O, R> {
    operations: Vec<Operation<O, R>>,
    moments: u64,
}

impl<O, R> Default for History<O, R> {
    fn default() -> Self {
        Self { operations: Vec::new(), moments: 0 }
    }
}

impl<O, R> History<O, R> {
    /// Creates an empty history.
    pub fn new() -> Self {
        Self::default()
    }

    /// Records that `client` sends `op` at the time `at`, and returns the id of the new operation.
    pub fn ask(&mut self, client: u64, at: Micros, op: O) -> OpId {
        let asked = self.moment(at);
        self.operations.push(Operation {
            client,
            asked,
            op,
            end: End::Unknown,
            name: None,
            behind: None,
            settled_by: None,
        });
        self.operations.len() - 1
    }

    /// Records that the operation `id` is sent in `session` with the sequence number `seq`.
    pub fn name(&mut self, id: OpId, session: SessionId, seq: u64) {
        self.operations[id].name = Some((session, seq));
    }

    /// Records that the operation `id` was pipelined after the operation `before` on the same connection, and
    /// that `before` was answered first.
    ///
    /// A connection executes its reads and writes in order, so `id` must see the effect of `before`. The
    /// real-time order alone does not require that, because the two operations overlap.
    pub fn behind(&mut self, id: OpId, before: OpId) {
        self.operations[id].behind = Some(before);
    }

    /// Records that the outcome of the operation `id` was still unknown when `write`, a later write on the same
    /// connection, was acknowledged. Clients may rely on `id` taking effect either before `write` or never.
    pub fn settled(&mut self, id: OpId, write: OpId) {
        self.operations[id].settled_by = Some(write);
    }

    /// Records the operation's reply, which arrives at the time `at`.
    pub fn replied(&mut self, id: OpId, at: Micros, reply: R) {
        let when = self.moment(at);
        self.operations[id].end = End::Replied { when, reply };
    }

    /// Records that the client was told that the operation `id` was not executed.
    pub fn not_done(&mut self, id: OpId) {
        self.operations[id].end = End::NotDone;
    }

    /// Replaces the recorded request with a version that has details the client could not see, such as the key
    /// versions that an EXEC compared.
    pub fn learn_op(&mut self, id: OpId, op: O) {
        self.operations[id].op = op;
    }

    /// Replaces the recorded reply with a version that has details the client could not see, such as the key
    /// versions that a WATCH read. Keeps the time of the reply. Does nothing if the operation has no reply.
    pub fn learn_reply(&mut self, id: OpId, reply: R) {
        if let End::Replied { reply: known, .. } = &mut self.operations[id].end {
            *known = reply;
        }
    }

    /// Returns all operations, indexed by their `OpId`.
    pub fn operations(&self) -> &[Operation<O, R>] {
        &self.operations
    }

    fn moment(&mut self, at: Micros) -> Moment {
        self.moments += 1;
        Moment { at, order: self.moments }
    }
}
