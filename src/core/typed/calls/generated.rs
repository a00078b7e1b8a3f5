//! What the code that `#[calls]` generates refers to, and what a handle or a client implements for that code.

use bytes::Bytes;

use super::Interface;
use crate::clerk::Freshness;
use crate::clerk::{Call, CallError};
use crate::replica::Key;

/// Takes the result of one call out of the reply that all calls of `M` share. Returns `None` for another call's reply.
pub type Pick<M, T> = fn(<M as Interface>::Reply) -> Option<T>;

/// Applies `pick` to a `reply`. Another call's reply can only come from a build with other calls.
pub fn picked<R, T>(reply: Result<R, CallError>, pick: fn(R) -> Option<T>) -> Result<T, CallError> {
    pick(reply?).ok_or_else(|| CallError::UnreadableReply("it belongs to another call".into()))
}

/// Whatever can make the queries of the interface `M`.
pub trait Caller<M: Interface>: Sized {
    /// What a call returns whose method returns `T`: a `Result<T, CallError>`, or a future of that.
    type Output<T: 'static>;

    /// Makes a linearizable read.
    fn call_query<T: 'static>(self, query: M::Query, pick: Pick<M, T>) -> Self::Output<T>;

    /// Makes a read with the given `freshness`. A caller that has no state of its own makes a linearizable read.
    fn call_local<T: 'static>(
        self,
        query: M::Query,
        freshness: Freshness,
        pick: Pick<M, T>,
    ) -> Self::Output<T> {
        let _ = freshness;
        self.call_query(query, pick)
    }
}

/// How a command is sent.
#[derive(Debug, Clone, Copy)]
pub enum Manner {
    /// As a [`Call::Write`].
    Plain,
    /// As a [`Call::WriteUntilKnown`].
    UntilKnown,
    /// Under an idempotency key.
    Keyed(Key),
}

impl Manner {
    /// Returns the call that sends the encoded `command` in this manner.
    pub fn call(self, command: Bytes) -> Call {
        match self {
            Self::Plain => Call::Write(command),
            Self::UntilKnown => Call::WriteUntilKnown(command),
            Self::Keyed(key) => Call::Other(key.request(command)),
        }
    }
}

/// A handle, a client or a test cluster without a wrapper. A command has only one manner, so wrappers do not nest.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is no reference to a node, a client or a test cluster",
    note = "wrap `&node`, `&client` or `&mut cluster`; `Keyed` and `UntilKnown` cannot wrap each other"
)]
pub trait Unwrapped {
    /// The types of its calls.
    type Calls: Interface;
}

/// Whatever can make the commands of the interface `M` too.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot make commands",
    note = "make a command on `&node` or `&client`; `Local` and `Watching` take only queries"
)]
pub trait Writer<M: Interface>: Caller<M> {
    /// Runs `command` exactly once.
    fn call_command<T: 'static>(
        self,
        command: M::Command,
        manner: Manner,
        pick: Pick<M, T>,
    ) -> Self::Output<T>;
}

/// Whatever can watch the queries of the interface `M`.
pub trait Watcher<M: Interface> {
    /// A watch whose values have the type `T`.
    type Watch<T: 'static>;

    /// Begins to watch `query`.
    fn watch_query<T: 'static>(self, query: M::Query, pick: Pick<M, T>) -> Self::Watch<T>;
}

/// What generated code needs, whichever crates its user has.
pub mod support {
    pub use alloc::borrow::ToOwned;
    pub use alloc::string::String;
    pub use alloc::vec::Vec;

    #[cfg(feature = "testing")]
    pub use arbitrary;
    pub use serde;
}
