//! The types of a state's calls, and wrappers that change how a method of [`#[calls]`](crate::calls) is called.
//!
//! The generated methods reach a node, a remote client or a test cluster through hidden traits, which may change.

pub(crate) mod generated;

use core::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) use self::generated::{Caller, Manner, Pick, Unwrapped, Watcher, Writer};
use super::{Database, Model, OnDisk};
#[cfg(doc)]
use crate::clerk::CallError;
use crate::clerk::Freshness;
use crate::replica::Key;
#[cfg(doc)]
use crate::replica::SessionError;

/// The three types that a remote client needs. It is implemented for each [`Model`], for [`OnDisk`] of each [`Database`],
/// and for a tuple `(Command, Query, Reply)`, with which a client needs no code of the state.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is no state whose calls a client could make",
    note = "for a value in memory, put #[calls] on its `impl` block; for SQLite, name `quorate::sqlite::State<{Self}>`"
)]
pub trait Interface: 'static {
    /// See [`Model::Command`].
    type Command: Serialize + DeserializeOwned;
    /// See [`Model::Query`].
    type Query: Serialize + DeserializeOwned;
    /// See [`Model::Reply`].
    type Reply: Serialize + DeserializeOwned;

    /// See [`Model::level`]. A tuple knows no levels, and returns 0.
    fn level_of(command: &Self::Command) -> u64 {
        let _ = command;
        0
    }
}

#[diagnostic::do_not_recommend]
impl<M: Model> Interface for M {
    type Command = M::Command;
    type Query = M::Query;
    type Reply = M::Reply;

    fn level_of(command: &M::Command) -> u64 {
        <M as Model>::level(command)
    }
}

impl<D: Database> Interface for OnDisk<D> {
    type Command = D::Command;
    type Query = D::Query;
    type Reply = D::Reply;

    fn level_of(command: &D::Command) -> u64 {
        <D as Database>::level(command)
    }
}

impl<C, Q, R> Interface for (C, Q, R)
where
    C: Serialize + DeserializeOwned + 'static,
    Q: Serialize + DeserializeOwned + 'static,
    R: Serialize + DeserializeOwned + 'static,
{
    type Command = C;
    type Query = Q;
    type Reply = R;
}

/// Makes a write go on waiting where it would fail as [undetermined](CallError::Undetermined), as `write_until_known`
/// does. For example, `UntilKnown(&node).append(key, tail)`.
#[derive(Debug, Clone, Copy)]
pub struct UntilKnown<C>(pub C);

impl<M: Interface, C: Caller<M>> Caller<M> for UntilKnown<C> {
    type Output<T: 'static> = C::Output<T>;

    fn call_query<T: 'static>(self, query: M::Query, pick: Pick<M, T>) -> C::Output<T> {
        self.0.call_query(query, pick)
    }
}

impl<M: Interface, C: Writer<M> + Unwrapped> Writer<M> for UntilKnown<C> {
    fn call_command<T: 'static>(self, command: M::Command, _: Manner, pick: Pick<M, T>) -> C::Output<T> {
        self.0.call_command(command, Manner::UntilKnown, pick)
    }
}

/// Gives a command an *idempotency key*, as in `Keyed::new(&client, request_id).pay(account, 100)`. The command runs once,
/// and any process of the same user that repeats it under that key gets the first reply. The cluster keeps the key for an hour
/// from that first run, unless you give [another time](Self::kept_for).
///
/// A user is a name that the door's `Access` gives. The nodes' own callers together count as one further user.
///
/// # Errors
///
/// An error describes only its own call, because another call with the key may have run. Repeating a call with its key is
/// always safe, and is the way to learn an [unknown outcome](CallError::Undetermined).
///
/// * [`SessionError::KeyReused`]: the key was used for another command. Commands are compared by their encodings, apart
///   from fields that have their defaults. If a command has a salt, a `HashMap` or the time of the attempt, use
///   [`matching`](Self::matching).
/// * [`SessionError::KeysFull`]: the keys have reached [their limit](crate::node::embedded::Config::max_key_bytes). By default,
///   one user has room for 1,000 keys a second with replies of 300 bytes.
#[derive(Debug, Clone, Copy)]
pub struct Keyed<C>(C, Key);

impl<C: Unwrapped> Keyed<C> {
    /// Wraps a reference to a node, a client or a test cluster. `key` may have any length.
    pub fn new(caller: C, key: impl AsRef<[u8]>) -> Self {
        Self(caller, Key::new(key.as_ref()))
    }

    /// Sets how long the cluster keeps the key at least. That is at most a week, and a longer `time` counts as a week. The
    /// first call with a key decides. The call's timeout is added, so that no retry outlasts the key.
    #[must_use]
    pub fn kept_for(self, time: Duration) -> Self {
        Self(self.0, self.1.kept_for(time))
    }

    /// Says what identifies the request, such as the body of an HTTP request. A repetition with the same `request` gets the first
    /// reply even if its command differs, for example by a fresh salt. With another `request`, it fails with
    /// [`SessionError::KeyReused`].
    ///
    /// The cluster stores a quick hash of `request`, so leave passwords out of it. The hash has 24 bits, so one reuse in 16
    /// million is taken for a repetition. The commands are still compared if only one of two calls has a `request`, or if the
    /// first call ran below cluster version 12.
    #[must_use]
    pub fn matching(self, request: impl AsRef<[u8]>) -> Self {
        Self(self.0, self.1.matching(request.as_ref()))
    }

    /// Runs a `command` of a state that has no [`#[calls]`](crate::calls), and returns what the caller's own `write` returns.
    pub fn write(self, command: <C::Calls as Interface>::Command) -> C::Output<<C::Calls as Interface>::Reply>
    where
        C: Writer<C::Calls>,
    {
        self.0.call_command(command, Manner::Keyed(self.1), Some)
    }
}

impl<M: Interface, C: Caller<M>> Caller<M> for Keyed<C> {
    type Output<T: 'static> = C::Output<T>;

    fn call_query<T: 'static>(self, query: M::Query, pick: Pick<M, T>) -> C::Output<T> {
        self.0.call_query(query, pick)
    }
}

impl<M: Interface, C: Writer<M>> Writer<M> for Keyed<C> {
    fn call_command<T: 'static>(self, command: M::Command, _: Manner, pick: Pick<M, T>) -> C::Output<T> {
        self.0.call_command(command, Manner::Keyed(self.1), pick)
    }
}

/// Lets a node answer a query from its own state, as soon as that has the given [`Freshness`]. For example,
/// `Local(&node, Freshness::MaxAge(second)).session(token)` needs no other node while the cluster is healthy.
///
/// A remote client and a test cluster make a linearizable read instead, which has every freshness.
#[derive(Debug, Clone, Copy)]
pub struct Local<C>(pub C, pub Freshness);

impl<M: Interface, C: Caller<M> + Unwrapped> Caller<M> for Local<C> {
    type Output<T: 'static> = C::Output<T>;

    fn call_query<T: 'static>(self, query: M::Query, pick: Pick<M, T>) -> C::Output<T> {
        self.0.call_local(query, self.1, pick)
    }
}

/// Turns a read at a node or a remote client into a watch of its result. For example, `Watching(&client).get(key)` returns a
/// `QueryWatch<Option<String>>`.
#[derive(Debug, Clone, Copy)]
pub struct Watching<C>(pub C);

impl<M: Interface, C: Watcher<M>> Caller<M> for Watching<C> {
    type Output<T: 'static> = C::Watch<T>;

    fn call_query<T: 'static>(self, query: M::Query, pick: Pick<M, T>) -> C::Watch<T> {
        self.0.watch_query(query, pick)
    }
}

/// Keeps its items only if this crate has the feature `testing`, which a procedural macro cannot know.
#[cfg(feature = "testing")]
#[doc(hidden)]
#[macro_export]
macro_rules! if_testing {
    ($($item:item)*) => { $($item)* };
}

#[cfg(not(feature = "testing"))]
#[doc(hidden)]
#[macro_export]
macro_rules! if_testing {
    ($($item:item)*) => {};
}
