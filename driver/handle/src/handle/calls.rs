//! Lets the methods that `#[calls]` generates work on a handle.

use std::future::poll_fn;
use std::pin::Pin;

use quorate_core::bytes::Bytes;
use quorate_core::clerk::{Call, CallError};
use quorate_core::internal::calls::{Caller, Manner, Pick, Unwrapped, Watcher, Writer, picked};
use quorate_core::internal::read_reply;
use quorate_core::node::embedded::Freshness;
use quorate_core::replica::{Outcome, StateMachine};
use quorate_core::typed::calls::Interface;
use quorate_core::typed::{self, TypedMachine};

use super::Handle;
use super::writing::Writing;
use crate::QueryWatch;
use crate::driver::Driver;
use crate::reply::CallFuture;

impl<'a, M, S, D: Driver> Caller<M> for &'a Handle<S, D>
where
    M: Interface<Query: Send>,
    S: TypedMachine<Command = M::Command, Query = M::Query, Reply = M::Reply>,
{
    type Output<T: 'static> = CallFuture<'a, T>;

    fn call_query<T: 'static>(self, query: M::Query, pick: Pick<M, T>) -> CallFuture<'a, T> {
        Box::pin(async move { picked(self.read(query).await, pick) })
    }

    fn call_local<T: 'static>(
        self,
        query: M::Query,
        freshness: Freshness,
        pick: Pick<M, T>,
    ) -> CallFuture<'a, T> {
        Box::pin(async move { picked(self.read_local(query, freshness).await, pick) })
    }
}

impl<'a, M, S, D: Driver> Writer<M> for &'a Handle<S, D>
where
    M: Interface<Command: Send, Query: Send>,
    S: TypedMachine<Command = M::Command, Query = M::Query, Reply = M::Reply>,
{
    fn call_command<T: 'static>(
        self,
        command: M::Command,
        manner: Manner,
        pick: Pick<M, T>,
    ) -> CallFuture<'a, T> {
        let mut writing = Writing::<S>::new(&self.0.node, command, manner);
        Box::pin(poll_fn(move |cx| Pin::new(&mut writing).poll(cx).map(|reply| picked(reply, pick))))
    }
}

impl<S: TypedMachine, D> Unwrapped for &Handle<S, D> {
    type Calls = (S::Command, S::Query, S::Reply);
}

impl<M, S, D: Driver> Watcher<M> for &Handle<S, D>
where
    M: Interface,
    S: TypedMachine<Command = M::Command, Query = M::Query, Reply = M::Reply>,
{
    type Watch<T: 'static> = QueryWatch<T>;

    fn watch_query<T: 'static>(self, query: M::Query, pick: Pick<M, T>) -> QueryWatch<T> {
        let node = self.clone();
        QueryWatch::new(
            move |query, last| Box::pin(next_reply(node.clone(), query, last)),
            typed::encode_checked(&query),
            move |it| picked(read_reply(it), pick),
        )
    }
}

/// Returns the reply to `query` once it differs from `last`, or the empty reply if that takes long.
async fn next_reply<S: StateMachine, D: Driver>(
    node: Handle<S, D>,
    query: Bytes,
    last: Option<Bytes>,
) -> Result<Bytes, CallError> {
    let outcome = match last {
        Some(last) => {
            node.order(move |machine, caller| machine.watch_query(caller, query, &last)).await?.into_result()
        }
        None => node.call(Call::Read(query)).await,
    };
    match outcome? {
        Outcome::Reply(reply) => Ok(reply),
        _ => Err(CallError::TimedOut),
    }
}
