//! A replicated state with typed commands: write a [`Model`], and serde does the rest.
//!
//! A [`StateMachine`] takes commands as bytes and writes its own snapshots. That suits a large state, but
//! most programs have an ordinary Rust value and an enum of commands. [`Typed`] turns such a [`Model`] into
//! a state machine. Commands, queries, replies and snapshots are all encoded as CBOR.
//!
//! ```
//! use quorate_core::node::testing::Cluster;
//! use quorate_core::{Context, Model, Typed};
//!
//! /// Hands out each number once.
//! #[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
//! struct Tickets(u64);
//!
//! impl Model for Tickets {
//!     type Command = u64;
//!     type Query = ();
//!     type Reply = u64;
//!
//!     fn apply(&mut self, _: Context, count: u64) -> u64 {
//!         self.0 = self.0.saturating_add(count);
//!         self.0
//!     }
//!     fn query(&self, _: Context, (): ()) -> u64 {
//!         self.0
//!     }
//! }
//!
//! let mut cluster = Cluster::<Typed<Tickets>>::of(3);
//! assert_eq!(cluster.write(10), Ok(10));
//! assert_eq!(cluster.read(()), Ok(10));
//! ```
//!
//! # Changing the types
//!
//! The log keeps commands, and a restart applies them again. So every later build must decode every command
//! that was ever written, and do the same with it. Never rename or remove a variant or a field of a command.
//! You may add variants, and fields with `#[serde(default)]`.
//!
//! A node that meets a command with an unknown variant or field halts before that command, and says that it
//! needs a newer build. Skipping the command would make its state differ from the others' for ever. To
//! upgrade one node at a time without that halt, give the new command a [level](Model::level).
//!
//! The same holds for the state: a build loads no snapshot with a field that it does not know. So never remove
//! a field of the state. Give a new one `#[serde(default, skip_serializing_if = "…")]`, so that old builds can
//! load snapshots until the field is first used.
//!
//! # The files
//!
//! `cbor.rs` encodes and decodes values, and `snapshot.rs` whole states. `ambiguity.rs` finds the values that
//! CBOR would change.

mod ambiguity;
mod cbor;
#[doc(hidden)]
pub mod snapshot;
#[cfg(test)]
pub(crate) mod tests;

use alloc::vec::Vec;
use core::cell::Cell;
use core::fmt;
use core::marker::PhantomData;
use core::ops::Deref;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_64;

pub use self::cbor::{decode, encode};
use self::snapshot::Rules;
use crate::clerk::CallError;
use crate::replica::{Context, Outcome, RestoreError, Restorer, StateMachine, View};
use crate::time::Millis;

/// A state that a cluster replicates, with the types of its commands, queries and replies.
///
/// [`Default`] is the state of a new cluster. For a snapshot, the node clones the state between two steps
/// and serializes the clone on another thread. Heartbeats wait for that clone, so keep large parts behind
/// an `Arc` or in a persistent collection. Beyond some hundred megabytes, implement [`StateMachine`]
/// instead, which writes a snapshot in chunks.
///
/// # The rules
///
/// * **Be deterministic.** The same commands must lead to the same state and the same replies on every
///   node. Read no clock: [`Context`] has the time. Draw no random numbers: put them into the command. Let
///   nothing depend on the order of a `HashMap` or `HashSet`, and put neither into a reply.
/// * **Do not panic.** The command is in the log by then, so it would end every node, and again at each
///   restart. Return an error as the reply.
/// * **Use no `Some(None)` and no `Some(())`.** CBOR cannot tell them from `None`, so use an enum or a `bool`.
///   Such a command or reply makes its call fail, and such a state ends the node at its next snapshot.
pub trait Model: Default + Clone + Serialize + DeserializeOwned + Send + 'static {
    /// What changes the state. Commands are written to the log.
    type Command: Serialize + DeserializeOwned + Send;
    /// What reads the state. Queries are not written to the log.
    type Query: Serialize + DeserializeOwned;
    /// The result of a command or a query.
    type Reply: Serialize + DeserializeOwned;

    /// The highest [level](Self::level) among the commands of this build.
    const LEVEL: u64 = 0;

    /// Applies a committed command. Every node calls this, with the same commands in the same order.
    fn apply(&mut self, context: Context, command: Self::Command) -> Self::Reply;

    /// Answers a query. Only one node calls this.
    fn query(&self, context: Context, query: Self::Query) -> Self::Reply;

    /// The first [`LEVEL`](Self::LEVEL) whose builds know `command`.
    ///
    /// For example, a release adds `Command::Rename`. It sets `LEVEL` to 1, and returns 1 for that command.
    /// Callers then get [`CallError::NotUpgraded`] for it, until all members run the new build and the cluster
    /// [was raised](crate::replica::Request::Raise). A new cluster begins at the level of its founders.
    fn level(command: &Self::Command) -> u64 {
        let _ = command;
        0
    }

    /// When the state has to change without a command, such as at the end of a lease. Milliseconds of Unix
    /// time, or `None` for never. This is called often, so it must be cheap.
    fn next_deadline(&self) -> Option<Millis> {
        None
    }

    /// Does all that is due at [`Context::unix_ms`]. Every node calls this at the same entry of the log, once
    /// the [deadline](Self::next_deadline) has come.
    fn expire(&mut self, context: Context) {
        let _ = context;
    }

    /// A hash of the state, by which a node that differs from the majority notices that and halts. This is
    /// called after each step, so keep a running hash in the state. By default no node is compared.
    fn digest(&self) -> u128 {
        0
    }
}

/// A [`StateMachine`] whose commands, queries and replies are these types in CBOR.
///
/// The typed methods of the [test cluster](crate::node::testing::Cluster) and of `quorate-tokio` work with any
/// such machine. [`Typed`] is one. Implement this trait yourself if your state writes its own snapshots, and
/// use [`decode`] and [`encode`] in its methods.
pub trait TypedMachine: StateMachine {
    /// See [`Model::Command`].
    type Command: Serialize + DeserializeOwned;
    /// See [`Model::Query`].
    type Query: Serialize + DeserializeOwned;
    /// See [`Model::Reply`].
    type Reply: Serialize + DeserializeOwned;

    /// See [`Model::level`].
    fn level(command: &Self::Command) -> u64 {
        let _ = command;
        0
    }
}

/// Encodes a command or a query for a [`Call`](crate::clerk::Call).
///
/// The bytes are decoded once as a check. A command that no node can decode would halt the whole cluster
/// after it was committed, so it must not reach the log.
///
/// # Errors
///
/// [`CallError::Encoding`] if the value cannot be serialized, or cannot be read back. Common causes are
/// `#[serde(skip_serializing_if)]` without a default, and more than 256 levels of nesting.
pub fn encode_checked<T: Serialize + DeserializeOwned>(value: &T) -> Result<Bytes, CallError> {
    let mut bytes = Vec::with_capacity(256);
    encode(value, &mut bytes).and_then(|()| decode::<T>(&bytes)).map_err(CallError::Encoding)?;
    Ok(bytes.into())
}

/// Decodes the reply of a call. Fields that this build does not know are ignored.
///
/// # Errors
///
/// [`CallError::UnreadableReply`] if the node's build has other types than this one.
pub fn decode_reply<T: DeserializeOwned>(outcome: Outcome) -> Result<T, CallError> {
    let reply = match outcome {
        Outcome::Reply(reply) if !reply.is_empty() => reply,
        _ => {
            let text = "the node could not decode the query, or could not encode its reply";
            return Err(CallError::UnreadableReply(text.into()));
        }
    };
    cbor::decode_leniently(&reply).map_err(CallError::UnreadableReply)
}

/// A [`Model`] as a [`StateMachine`]. It dereferences to the model.
pub struct Typed<M: Model> {
    model: M,
    /// The command that [`understands`](StateMachine::understands) has just decoded, with the hash of its bytes.
    /// It is applied next, and decoding is the largest part of a simple command's cost.
    decoded: Cell<Option<(u64, M::Command)>>,
}

impl<M: Model> From<M> for Typed<M> {
    fn from(model: M) -> Self {
        Self { model, decoded: Cell::new(None) }
    }
}

impl<M: Model> Deref for Typed<M> {
    type Target = M;

    fn deref(&self) -> &M {
        &self.model
    }
}

impl<M: Model + fmt::Debug> fmt::Debug for Typed<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Typed").field(&self.model).finish()
    }
}

impl<M: Model> TypedMachine for Typed<M> {
    type Command = M::Command;
    type Query = M::Query;
    type Reply = M::Reply;

    fn level(command: &M::Command) -> u64 {
        M::level(command)
    }
}

/// The format of a snapshot: this number and the model, as a CBOR array.
const SNAPSHOT_FORMAT: u32 = 1;

// A command or query that cannot be decoded gets an empty reply, and so does a reply that cannot be encoded.
// No CBOR value is empty, so `decode_reply` can tell.
impl<M: Model> StateMachine for Typed<M> {
    type View = TypedView<M>;
    type Restorer = TypedRestorer<M>;

    const LEVEL: u64 = M::LEVEL;

    fn empty(_seed: u128) -> Self {
        M::default().into()
    }

    fn understands(&self, command: &[u8]) -> bool {
        let decoded = decode(command).ok().map(|decoded| (xxh3_64(command), decoded));
        let is_understood = decoded.is_some();
        self.decoded.set(decoded);
        is_understood
    }

    fn apply(&mut self, context: Context, command: &[u8], out: &mut Vec<u8>) {
        let decoded = self.decoded.take().filter(|(hash, _)| *hash == xxh3_64(command));
        if let Some(command) = decoded.map(|(_, it)| it).or_else(|| decode(command).ok()) {
            let _ = encode(&self.model.apply(context, command), out);
        }
    }

    fn query(&self, context: Context, query: &[u8], out: &mut Vec<u8>) {
        if let Ok(query) = decode(query) {
            let _ = encode(&self.model.query(context, query), out);
        }
    }

    fn next_deadline(&self) -> Option<Millis> {
        self.model.next_deadline()
    }

    fn expire(&mut self, context: Context, most: usize) {
        if most > 0 && self.model.next_deadline().is_some_and(|at| at <= context.unix_ms) {
            self.model.expire(context);
        }
    }

    fn view(&self) -> TypedView<M> {
        TypedView(snapshot::Writer::new((SNAPSHOT_FORMAT, self.model.clone()), Rules::Strict))
    }

    fn restorer() -> TypedRestorer<M> {
        TypedRestorer { bytes: Vec::new(), model: PhantomData }
    }

    fn digest(&self) -> u128 {
        self.model.digest()
    }
}

/// A clone of a [`Model`], which is serialized on the thread that writes the snapshot.
pub struct TypedView<M>(snapshot::Writer<(u32, M)>);

impl<M: Model> View for TypedView<M> {
    fn read(&mut self, target: usize, out: &mut Vec<u8>) -> bool {
        self.0.read(target, out)
    }
}

impl<M> fmt::Debug for TypedView<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TypedView").finish_non_exhaustive()
    }
}

/// Restores a [`Model`] from the bytes of its [view](TypedView).
pub struct TypedRestorer<M> {
    bytes: Vec<u8>,
    model: PhantomData<fn() -> M>,
}

impl<M: Model> Restorer for TypedRestorer<M> {
    type State = Typed<M>;

    fn push(&mut self, chunk: &[u8]) -> Result<(), RestoreError> {
        self.bytes.extend_from_slice(chunk);
        Ok(())
    }

    fn finish(self) -> Result<Typed<M>, RestoreError> {
        match snapshot::restore::<(u32, M)>(&self.bytes, Rules::Strict)? {
            (SNAPSHOT_FORMAT, model) => Ok(Typed::<M>::from(model)),
            (format, _) => Err(RestoreError::Version(format)),
        }
    }
}

impl<M> fmt::Debug for TypedRestorer<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TypedRestorer").field("bytes", &self.bytes.len()).finish_non_exhaustive()
    }
}
