//! `Client`, through which any task or thread of a process calls a cluster of which it is no member.

use std::marker::PhantomData;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::{fmt, io};

#[cfg(doc)]
use quorate_core::Model;
use quorate_core::bytes::Bytes;
use quorate_core::clerk::{Call, CallError};
use quorate_core::internal::calls::{Caller, Manner, Pick, Unwrapped, Watcher, Writer, picked};
use quorate_core::internal::methods::*;
use quorate_core::internal::read_reply;
use quorate_core::remote;
use quorate_core::replica::{Outcome, Refused};
use quorate_core::typed::calls::Interface;
use quorate_core::typed::{self};

use super::ClientHost;
use super::client_host::{Mailbox, Request};
use crate::QueryWatch;
use crate::driver::Channel;
use crate::handle::refuse;
use crate::reply::CallFuture;

/// A client of a cluster, in a process that is no member. `I` is the cluster's [`Model`], or any other [`Interface`]. Clones
/// are cheap, and share their connection and their session, so one client serves a whole process.
///
/// Its calls have the guarantees of a node's [`Handle`](crate::Handle), and also survive the loss of the node that it talks
/// to. Its retries end with its own process. It takes 65,536 concurrent calls with 256 MiB, and refuses further calls as
/// [busy](quorate_core::replica::Refused::Busy).
///
/// The first write opens a session, of which a cluster has 16,384 by default. Dropping the last clone closes it, but only if
/// the process lives for another moment. So [`close`](Self::close) a client before its process exits. Otherwise the session
/// stays for an hour, or for a minute if other clients need its place.
pub struct Client<I>(pub(super) Arc<Owner>, PhantomData<fn() -> I>);

/// What the clones of a client share. Dropping it closes a remote client.
pub(super) enum Owner {
    Remote(Arc<Mailbox>),
    /// The calls to a group go through the client that its host keeps for all callers.
    Hosted(Box<dyn Route>),
}

/// The way from a client to a group of its own host.
pub(crate) trait Route: Send + Sync + UnwindSafe + RefUnwindSafe + 'static {
    fn offer(&self, channel: Channel, request: Request) -> Result<(), Refused>;

    fn abandon_write(&self);
}

impl Drop for Owner {
    fn drop(&mut self) {
        drop(self.close());
    }
}

/// Reports a write whose caller has dropped it before its result has come.
struct Abandon<'a>(Option<&'a Owner>);

impl Drop for Abandon<'_> {
    fn drop(&mut self) {
        match self.0 {
            Some(Owner::Remote(mailbox)) => mailbox.abandon_write(),
            Some(Owner::Hosted(route)) => route.abandon_write(),
            None => {}
        }
    }
}

impl Owner {
    /// Makes a call, and returns the bytes of its reply.
    async fn ask(&self, request: Request) -> Result<Bytes, CallError> {
        let is_write = matches!(&request, Request::Call(call) if call.is_command());
        let (channel, result) = crate::channel();
        let offered = match self {
            Self::Remote(mailbox) => mailbox.offer(channel, request),
            Self::Hosted(route) => route.offer(channel, request),
        };
        if let Err(why) = offered {
            return Err(refuse(why).await);
        }
        let mut abandon = Abandon(is_write.then_some(self));
        let result = result.await;
        abandon.0 = None;
        match result.or(Err(CallError::Undetermined))?.into_result()? {
            Outcome::Reply(reply) => Ok(reply),
            _ => Err(CallError::Undetermined),
        }
    }

    fn close(&self) -> Option<crate::Receiver<()>> {
        if let Self::Remote(mailbox) = self { Some(mailbox.close()) } else { None }
    }

    fn reconfigure(&self, change: impl FnOnce(&mut remote::Config)) -> io::Result<()> {
        match self {
            Self::Remote(mailbox) => mailbox.reconfigure(change),
            Self::Hosted(_) => Err(super::invalid("the client of a host has no addresses and no token")),
        }
    }

    /// Returns the function by which a `QueryWatch` asks this client.
    fn source(self: Arc<Self>) -> impl Fn(Bytes, Option<Bytes>) -> CallFuture<'static, Bytes> {
        move |query, last| {
            let client = Arc::clone(&self);
            let request = match last {
                Some(last) => Request::Watch(query, last),
                None => Request::Call(Call::Read(query)),
            };
            Box::pin(async move { client.ask(request).await })
        }
    }
}

impl<I> Clone for Client<I> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0), PhantomData)
    }
}

impl<I> fmt::Debug for Client<I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}

impl<I: Interface> Client<I> {
    #[doc(hidden)]
    pub fn of(host: &ClientHost) -> Self {
        Self(Arc::new(Owner::Remote(Arc::clone(&host.mailbox))), PhantomData)
    }

    pub(crate) fn hosted(route: impl Route) -> Self {
        Self(Arc::new(Owner::Hosted(Box::new(route))), PhantomData)
    }

    /// Returns whether `client` has a session of its own, and no other clone and no watch of it exists.
    pub(crate) fn must_close(client: &Self) -> bool {
        matches!(*client.0, Owner::Remote(_)) && Arc::strong_count(&client.0) == 1
    }

    /// Runs a command exactly once, and returns its reply once the command is fsynced on a majority of the nodes. Dropping
    /// the future does not cancel the command, and later reads of this client wait for it.
    ///
    /// # Errors
    ///
    /// [`CallError::may_have_run`] tells whether the command may still take effect. If so, the next [`read`](Self::read) of
    /// this client that succeeds shows the final outcome. Beside the errors of a node's own calls, there are
    /// [`Denied`](CallError::Denied), [`Unreachable`](CallError::Unreachable) and [`OtherCluster`](CallError::OtherCluster).
    /// A command above the cluster's level fails as [`NotUpgraded`](CallError::NotUpgraded), and any other command that the
    /// node's build does not know as [`UnreadableCommand`](CallError::UnreadableCommand).
    pub async fn write(&self, command: I::Command) -> Result<I::Reply, CallError> {
        Self::write_as(self, command, Manner::Plain).await
    }

    /// Like [`write`](Self::write), but where that would fail as [undetermined](CallError::Undetermined), this call goes on
    /// until the cluster is back, and returns the reply.
    ///
    /// # Errors
    ///
    /// A command that has certainly not run fails after the usual timeout. The outcome stays unknown only if the client is
    /// closed, if its session expires or is full, or if the nodes stop accepting this client.
    pub async fn write_until_known(&self, command: I::Command) -> Result<I::Reply, CallError> {
        Self::write_as(self, command, Manner::UntilKnown).await
    }

    #[doc(hidden)]
    pub async fn write_as(client: &Self, command: I::Command, manner: Manner) -> Result<I::Reply, CallError> {
        let call = manner.call(typed::encode_checked(&{ command })?);
        read_reply(&client.0.ask(Request::Call(call)).await?)
    }

    /// Runs a linearizable query: the result reflects every write that was acknowledged to anybody before this call.
    ///
    /// # Errors
    ///
    /// As for [`write`](Self::write), or the query has [panicked](CallError::Panicked).
    pub async fn read(&self, query: I::Query) -> Result<I::Reply, CallError> {
        let call = Call::Read(typed::encode_checked(&{ query })?);
        read_reply(&self.0.ask(Request::Call(call)).await?)
    }

    /// Returns a watch of the reply to `query`. Nothing is sent until [`changed`](QueryWatch::changed) is called.
    pub fn watch(&self, query: I::Query) -> QueryWatch<I::Reply> {
        QueryWatch::new(Arc::clone(&self.0).source(), typed::encode_checked(&query), read_reply)
    }

    /// Replaces the addresses of `client` and all its clones, for example after machines were replaced. Calls and watches
    /// go on, and an address that stays keeps its connection.
    ///
    /// This is no method, so that it hides no call of your model. Write `Client::set_addresses(&client, addresses)`.
    ///
    /// # Errors
    ///
    /// The client could not have been started with these addresses. It keeps those that it has.
    pub fn set_addresses(
        client: &Self,
        addresses: impl IntoIterator<Item = impl ToString>,
    ) -> io::Result<()> {
        let addresses = addresses.into_iter().map(|it| it.to_string()).collect();
        client.0.reconfigure(|config| config.addresses = addresses)
    }

    /// Replaces the token of `client` and all its clones. Calls and watches go on. Write `Client::set_token(&client, token)`.
    ///
    /// The token should name the same user, because a session belongs to its user. Otherwise a write in progress may end
    /// as undetermined, and later reads do not wait for it.
    ///
    /// # Errors
    ///
    /// The client could not have been started with this token. It keeps the token that it has.
    pub fn set_token(client: &Self, token: impl Into<String>) -> io::Result<()> {
        let token = token.into();
        client.0.reconfigure(|config| config.token = token)
    }

    /// Closes the client with all its clones, and frees its session. This takes at most a second. Calls in progress get no
    /// further attempt, and later calls are refused as [`Stopping`](quorate_core::replica::Refused::Stopping).
    ///
    /// This does nothing to a client that a [host of groups](crate::groups) has given out, because the host has the session.
    pub async fn close(&self) {
        if let Some(ended) = self.0.close() {
            let _ = ended.await;
        }
    }
}

impl<'a, M, I> Caller<M> for &'a Client<I>
where
    M: Interface<Query: Send>,
    I: Interface<Command = M::Command, Query = M::Query, Reply = M::Reply>,
{
    type Output<T: 'static> = CallFuture<'a, T>;

    fn call_query<T: 'static>(self, query: M::Query, pick: Pick<M, T>) -> CallFuture<'a, T> {
        Box::pin(async move { picked(self.read(query).await, pick) })
    }
}

impl<'a, M, I> Writer<M> for &'a Client<I>
where
    M: Interface<Command: Send, Query: Send>,
    I: Interface<Command = M::Command, Query = M::Query, Reply = M::Reply>,
{
    fn call_command<T: 'static>(
        self,
        command: M::Command,
        manner: Manner,
        pick: Pick<M, T>,
    ) -> CallFuture<'a, T> {
        Box::pin(async move { picked(Client::write_as(self, command, manner).await, pick) })
    }
}

impl<M: Interface, I: Interface<Command = M::Command, Query = M::Query, Reply = M::Reply>> Watcher<M>
    for &Client<I>
{
    type Watch<T: 'static> = QueryWatch<T>;

    fn watch_query<T: 'static>(self, query: M::Query, pick: Pick<M, T>) -> QueryWatch<T> {
        QueryWatch::new(Arc::clone(&self.0).source(), typed::encode_checked(&query), move |it| {
            picked(read_reply(it), pick)
        })
    }
}

impl<I: Interface> Unwrapped for &Client<I> {
    type Calls = (I::Command, I::Query, I::Reply);
}
