//! Workloads, which define the operations that clients send during a simulator run and the model against which
//! the replies are checked.
//!
//! This file has the `Workload` trait and `Requests`, a workload for any state machine. `kv.rs` is the workload
//! for the key-value store, and `commands.rs` has its command templates.

mod commands;
mod kv;

use bytes::Bytes;

use super::check::{Committed, HistoryOf, Itself, Model, Replayed};
use crate::redis::client::CallKind;
use crate::redis::resp::Value;
use crate::replica::{Request, StateMachine};
use crate::rng::Rng;
pub use kv::KvWorkload;

/// How a client sends an operation to the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Travel {
    /// A raw request that the client sends directly to a node.
    Request(Request),
    /// A command that a clerk (the retrying client) sends over RESP through a gateway.
    Command(CallKind, Vec<Bytes>),
    /// A transaction. A client with its own connection sends the commands between MULTI and EXEC; any other
    /// client sends the raw request.
    Transaction(CallKind, Vec<Vec<Bytes>>, Request),
}

/// A reply as a client received it.
#[derive(Debug, Clone, PartialEq)]
pub enum Heard {
    /// The raw bytes of the state machine's reply.
    Bytes(Bytes),
    /// The parsed RESP reply that a clerk received.
    Value(Value),
}

/// Generates the operations that clients send to a state machine, and provides the model that defines the
/// correct replies.
pub trait Workload {
    /// The replicated state machine under test.
    type Machine: StateMachine;
    /// The reference model that specifies the state machine's correct behaviour.
    type Model: Model;

    /// Returns the model in its initial state.
    fn model(&self) -> Self::Model;

    /// Returns the next operation of the client with the number `client`. Must be deterministic: the same
    /// random numbers must give the same operations.
    fn next(&mut self, client: u64, rng: &mut Rng) -> <Self::Model as Model>::Op;

    /// Expands `op` for a client that has its own connection, and returns the operations to send together as
    /// one pipelined batch. The default returns only `op`.
    fn on_a_connection(&self, op: <Self::Model as Model>::Op) -> Vec<<Self::Model as Model>::Op> {
        vec![op]
    }

    /// Returns how `op` is sent to the cluster.
    fn travel(&self, op: &<Self::Model as Model>::Op) -> Travel;

    /// Converts a received reply into the model's reply type.
    fn reply(&self, heard: Heard) -> <Self::Model as Model>::Reply;

    /// Called when `client` receives the reply to `op`, so that its later operations can depend on that reply.
    fn replied(
        &mut self,
        client: u64,
        op: &<Self::Model as Model>::Op,
        reply: &<Self::Model as Model>::Reply,
    ) {
        let _ = (client, op, reply);
    }

    /// Called before the history is checked, to fill in details that clients could not observe but the
    /// committed `log` reveals.
    fn complete(&self, history: &mut HistoryOf<Self::Model>, log: &[Committed]) {
        let _ = (history, log);
    }

    /// Runs an additional check on the whole history, after the log has been replayed on the model. May return
    /// the name of a coverage counter to increment.
    ///
    /// # Errors
    ///
    /// Returns the violation, in the form `checker name: description`.
    fn judge(
        &self,
        history: &HistoryOf<Self::Model>,
        replayed: &Replayed,
    ) -> Result<Option<&'static str>, String> {
        let _ = (history, replayed);
        Ok(None)
    }
}

/// A workload for your own state machine: a function generates the requests, and a model checks the replies.
#[derive(Debug, Clone)]
pub struct Requests<S, M, F> {
    model: fn() -> M,
    draw: F,
    machine: core::marker::PhantomData<fn() -> S>,
}

impl<S, M, F> Requests<S, M, F> {
    /// Creates a workload. `model` creates the model's initial state. `draw` receives a client's number and
    /// returns its next request, which is a [`Request::Write`] or a [`Request::Read`].
    pub const fn new(model: fn() -> M, draw: F) -> Self {
        Self { model, draw, machine: core::marker::PhantomData }
    }
}

impl<S: StateMachine, F> Requests<S, Itself<S>, F> {
    /// Creates a workload that uses the state machine as its own model. This tests only the replication, not
    /// the state machine's logic.
    pub fn of_itself(draw: F) -> Self {
        Self::new(|| Itself::new(0), draw)
    }
}

impl<S, M, F> Workload for Requests<S, M, F>
where
    S: StateMachine,
    M: Model<Op = Request, Reply = Bytes>,
    F: FnMut(u64, &mut Rng) -> Request,
{
    type Machine = S;
    type Model = M;

    fn model(&self) -> M {
        (self.model)()
    }

    fn next(&mut self, client: u64, rng: &mut Rng) -> Request {
        (self.draw)(client, rng)
    }

    fn travel(&self, op: &Request) -> Travel {
        Travel::Request(op.clone())
    }

    fn reply(&self, heard: Heard) -> Bytes {
        match heard {
            Heard::Bytes(bytes) => bytes,
            Heard::Value(value) => format!("{value:?}").into(),
        }
    }
}
