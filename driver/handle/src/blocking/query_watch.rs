//! The blocking forms of a watch of a query, and of a follower of a feed.

use std::time::Duration;

use quorate_core::internal::PageReply;
use quorate_core::internal::calls::{Pick, Watcher};
use quorate_core::typed::TypedMachine;

use super::handle::{Handle, wait, wait_at_most};
use super::{CallError, Cursor, FollowError, Interface};

/// Follows the reply to a query, for a thread that blocks. The [async watch](crate::QueryWatch) has the details.
#[derive(Debug)]
#[must_use = "a watch does nothing until `changed` is called"]
pub struct QueryWatch<T>(pub(crate) crate::QueryWatch<T>);

impl<T> QueryWatch<T> {
    /// Passes each reply through `convert`.
    pub fn map<U>(self, convert: impl Fn(T) -> U + Send + Sync + 'static) -> QueryWatch<U>
    where
        T: 'static,
    {
        QueryWatch(self.0.map(convert))
    }

    /// Returns the current reply at the first call, and later waits until the reply differs from the last.
    ///
    /// # Errors
    ///
    /// As for a read. The watch stays usable.
    pub fn changed(&mut self) -> Result<T, CallError> {
        wait(self.0.changed())
    }

    /// Like [`changed`](Self::changed), but returns `None` if no change comes within `timeout`.
    ///
    /// # Errors
    ///
    /// As for `changed`.
    pub fn changed_timeout(&mut self, timeout: Duration) -> Result<Option<T>, CallError> {
        wait_at_most(timeout, self.0.changed()).transpose()
    }
}

impl<M: Interface, S: TypedMachine<Command = M::Command, Query = M::Query, Reply = M::Reply>> Watcher<M>
    for &Handle<S>
{
    type Watch<T: 'static> = QueryWatch<T>;

    fn watch_query<T: 'static>(self, query: M::Query, pick: Pick<M, T>) -> QueryWatch<T> {
        QueryWatch(Watcher::<M>::watch_query(self.as_async(), query, pick))
    }
}

/// Returns each change of a state's [`Feed`](super::Feed) once and in order, to a thread that blocks. The [async
/// follower](crate::Follower) has the details.
#[derive(Debug)]
#[must_use = "a follower does nothing until `recv` is called"]
pub struct Follower<'a, T>(crate::Follower<'a, T>);

impl<'a, T> Follower<'a, T> {
    /// Follows from `start` on. `watch` must return a watch of the page after the cursor that it gets, or of its `Result`.
    pub fn new<P: PageReply<Change = T>>(
        start: Cursor,
        mut watch: impl FnMut(Cursor) -> QueryWatch<P> + Send + 'a,
    ) -> Self {
        Self(crate::Follower::new(start, move |after| watch(after).0))
    }

    /// Returns the cursor from which another follower would get exactly the changes that this follower has not returned.
    pub fn cursor(&self) -> Cursor {
        self.0.cursor()
    }

    /// Waits for the next change.
    ///
    /// # Errors
    ///
    /// This follower has fallen too far behind, or a query has failed.
    pub fn recv(&mut self) -> Result<T, FollowError> {
        wait(self.0.recv())
    }

    /// Like [`recv`](Self::recv), but returns `None` if no change comes within `timeout`.
    ///
    /// # Errors
    ///
    /// As for `recv`.
    pub fn recv_timeout(&mut self, timeout: Duration) -> Result<Option<T>, FollowError> {
        wait_at_most(timeout, self.0.recv()).transpose()
    }
}
