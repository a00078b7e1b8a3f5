//! The blocking form of a remote client.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use quorate_core::internal::calls::{Caller, Manner, Pick, Unwrapped, Watcher, Writer, picked};

use super::handle::{block_at_most, wait};
use super::query_watch::QueryWatch;
use super::{CallError, Interface};

/// A [`Client`] whose calls are futures. Any executor can await them, because they need no timer and no socket.
pub type AsyncClient<I> = crate::Client<I>;

/// A client of a cluster, whose calls block their thread. `connect` returns it. Clones are cheap, and
/// share their connection and their session.
///
/// Dropping the last clone [closes](Self::close) the client, and waits for that. The [async client](crate::Client)
/// documents the limits and the errors of each call.
pub struct Client<I: Interface>(Arc<Closer<I>>);

/// Frees the session even if the process exits right after its last call.
struct Closer<I: Interface>(AsyncClient<I>);

impl<I: Interface> Drop for Closer<I> {
    fn drop(&mut self) {
        if AsyncClient::must_close(&self.0) {
            // A close takes at most a second, unless this is the thread that must step the client's host.
            block_at_most(Duration::from_secs(2), self.0.close());
        }
    }
}

impl<I: Interface> Clone for Client<I> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<I: Interface> fmt::Debug for Client<I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_async().fmt(f)
    }
}

impl<I: Interface> From<AsyncClient<I>> for Client<I> {
    fn from(client: AsyncClient<I>) -> Self {
        Self(Arc::new(Closer(client)))
    }
}

impl<I: Interface> Client<I> {
    /// Returns the same client with calls that are futures. Clone the result to move it into a task.
    pub fn as_async(&self) -> &AsyncClient<I> {
        &self.0.0
    }

    /// Runs a command exactly once, and returns its reply. See [the details and errors](crate::Client::write).
    pub fn write(&self, command: I::Command) -> Result<I::Reply, CallError> {
        wait(self.as_async().write(command))
    }

    /// Like `write`, but goes on waiting where that would report an unknown outcome. See [the details and
    /// errors](crate::Client::write_until_known).
    pub fn write_until_known(&self, command: I::Command) -> Result<I::Reply, CallError> {
        wait(self.as_async().write_until_known(command))
    }

    /// Runs a linearizable query. See [the details and errors](crate::Client::read).
    pub fn read(&self, query: I::Query) -> Result<I::Reply, CallError> {
        wait(self.as_async().read(query))
    }

    /// Returns a watch of the reply to `query`.
    pub fn watch(&self, query: I::Query) -> QueryWatch<I::Reply> {
        QueryWatch(self.as_async().watch(query))
    }

    /// Replaces the addresses of `client`. See [the details and errors](crate::Client::set_addresses).
    pub fn set_addresses(
        client: &Self,
        addresses: impl IntoIterator<Item = impl ToString>,
    ) -> io::Result<()> {
        AsyncClient::set_addresses(client.as_async(), addresses)
    }

    /// Replaces the token of `client`. See [the details and errors](crate::Client::set_token).
    pub fn set_token(client: &Self, token: impl Into<String>) -> io::Result<()> {
        AsyncClient::set_token(client.as_async(), token)
    }

    /// Closes the client with all its clones, and frees its session. This takes at most a second.
    pub fn close(&self) {
        wait(self.as_async().close());
    }
}

impl<M: Interface, I: Interface<Command = M::Command, Query = M::Query, Reply = M::Reply>> Caller<M>
    for &Client<I>
{
    type Output<T: 'static> = Result<T, CallError>;

    fn call_query<T: 'static>(self, query: M::Query, pick: Pick<M, T>) -> Result<T, CallError> {
        picked(self.read(query), pick)
    }
}

impl<M: Interface, I: Interface<Command = M::Command, Query = M::Query, Reply = M::Reply>> Writer<M>
    for &Client<I>
{
    fn call_command<T: 'static>(
        self,
        command: M::Command,
        manner: Manner,
        pick: Pick<M, T>,
    ) -> Result<T, CallError> {
        picked(wait(AsyncClient::write_as(self.as_async(), command, manner)), pick)
    }
}

impl<M: Interface, I: Interface<Command = M::Command, Query = M::Query, Reply = M::Reply>> Watcher<M>
    for &Client<I>
{
    type Watch<T: 'static> = QueryWatch<T>;

    fn watch_query<T: 'static>(self, query: M::Query, pick: Pick<M, T>) -> QueryWatch<T> {
        QueryWatch(Watcher::<M>::watch_query(self.as_async(), query, pick))
    }
}

impl<I: Interface> Unwrapped for &Client<I> {
    type Calls = (I::Command, I::Query, I::Reply);
}
