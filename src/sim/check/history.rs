//! What clients requested, when, and what the outcome was.
//!
//! A history is recorded while a run takes place: [`ask`](History::ask) just before a request
//! leaves a client, and [`replied`](History::replied) just after its reply arrives. The order of
//! these calls is the real-time order that the checks use: an operation comes before another if its
//! reply was recorded before the other was requested. Timestamps are for people and for the
//! comparison with the log. Two events in the same microsecond still have an order, so a client
//! that sends its next request at once is held to its own order.
//!
//! An operation without a recorded reply has an unknown outcome: it may take effect once, at any
//! time after its request, or never. A lost reply, a broken connection and `UNDETERMINED` all mean
//! that, so they need no call.

use super::model::Model;
use crate::replica::SessionId;
use crate::time::Micros;

/// Identifies an operation of one history: its position in the order of requests.
pub type OpId = usize;

/// The operations and replies of a model.
pub type HistoryOf<M> = History<<M as Model>::Op, <M as Model>::Reply>;

/// A moment of a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Moment {
    /// Its time.
    pub at: Micros,
    /// Its position among all moments of the history.
    pub order: u64,
}

/// How an operation ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End<R> {
    /// Unknown: it may take effect once, at any time after the request, or never.
    Unknown,
    /// Not done, and it never will be.
    NotDone,
    /// Done.
    Replied {
        /// When the reply reached the client.
        when: Moment,
        /// What it said.
        reply: R,
    },
}

/// One operation of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation<O, R> {
    /// The client. Several operations of one client may be in flight.
    pub client: u64,
    /// When it was asked.
    pub asked: Moment,
    /// What was asked.
    pub op: O,
    /// How it ended.
    pub end: End<R>,
    /// The session and number that identify it in the log, if known.
    pub name: Option<(SessionId, u64)>,
    /// An answered operation that this one certainly followed, although it was requested before
    /// that reply arrived.
    pub behind: Option<OpId>,
    /// A write that was done after this one on the same connection. If this one was not done by
    /// then, it never will be.
    pub settled_by: Option<OpId>,
}

impl<O, R> Operation<O, R> {
    /// When the reply arrived, and the reply.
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
    /// A history of nothing yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// Records a request of `client` at the time `at`.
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

    /// Records that the operation is sent as number `seq` of a session.
    pub fn name(&mut self, id: OpId, session: SessionId, seq: u64) {
        self.operations[id].name = Some((session, seq));
    }

    /// Records that an operation followed `before` on one connection. Replies arrive in order
    /// there, and reads and writes wait for each other. `before` was answered earlier. Real time
    /// alone would allow the operation to see the state before it.
    pub fn behind(&mut self, id: OpId, before: OpId) {
        self.operations[id].behind = Some(before);
    }

    /// Records that the outcome of an operation was unknown when `write`, which follows it on the
    /// same connection, was done. If the operation is not done by then, it never will be, and a
    /// client may rely on that.
    pub fn settled(&mut self, id: OpId, write: OpId) {
        self.operations[id].settled_by = Some(write);
    }

    /// Records the operation's reply, which arrives at the time `at`.
    pub fn replied(&mut self, id: OpId, at: Micros, reply: R) {
        let when = self.moment(at);
        self.operations[id].end = End::Replied { when, reply };
    }

    /// Records that the client was told that the operation was not done.
    pub fn not_done(&mut self, id: OpId) {
        self.operations[id].end = End::NotDone;
    }

    /// Replaces the request by a more precise one than the client could see.
    pub fn learn_op(&mut self, id: OpId, op: O) {
        self.operations[id].op = op;
    }

    /// Replaces the reply by a more precise one than the client could see. Its time stays, and an
    /// operation without a reply stays without one.
    pub fn learn_reply(&mut self, id: OpId, reply: R) {
        if let End::Replied { reply: known, .. } = &mut self.operations[id].end {
            *known = reply;
        }
    }

    /// All operations. The position of each is its id.
    pub fn operations(&self) -> &[Operation<O, R>] {
        &self.operations
    }

    fn moment(&mut self, at: Micros) -> Moment {
        self.moments += 1;
        Moment { at, order: self.moments }
    }
}
