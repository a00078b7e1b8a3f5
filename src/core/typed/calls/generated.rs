//! What the code that `#[calls]` generates refers to, and what a handle or a client implements for that code.

use super::Interface;
use crate::clerk::CallError;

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
}

/// Whatever can make the commands of the interface `M` too.
pub trait Writer<M: Interface>: Caller<M> {
    /// Runs `command` exactly once. `until_known` has the meaning of [`Call::WriteUntilKnown`](crate::clerk::Call).
    fn call_command<T: 'static>(
        self,
        command: M::Command,
        until_known: bool,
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
