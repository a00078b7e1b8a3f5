//! The types of a state's calls, and wrappers that change how a method of [`#[calls]`](crate::calls) is called.
//!
//! The generated methods reach a node, a remote client or a test cluster through hidden traits, which may change.

pub(crate) mod generated;

use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) use self::generated::{Caller, Pick, Watcher, Writer};
use super::{Database, Model, OnDisk};
#[cfg(doc)]
use crate::clerk::CallError;

/// The three types that a remote client needs. It is implemented for each [`Model`], for [`OnDisk`] of each [`Database`],
/// and for a tuple `(Command, Query, Reply)`, with which a client needs no code of the state.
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

impl<M: Interface, C: Writer<M>> Writer<M> for UntilKnown<C> {
    fn call_command<T: 'static>(self, command: M::Command, _: bool, pick: Pick<M, T>) -> C::Output<T> {
        self.0.call_command(command, true, pick)
    }
}

/// Turns a remote client's read into a watch of its result. For example, `Watching(&client).get(key)` returns a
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
