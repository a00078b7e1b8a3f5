//! Lets the methods that `#[calls]` generates work on a handle.

use quorate_core::internal::calls::{Caller, Pick, Writer, picked};
use quorate_core::typed::TypedMachine;
use quorate_core::typed::calls::Interface;

use super::Handle;
use crate::driver::Driver;
use crate::mailbox::Form;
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
}

impl<'a, M, S, D: Driver> Writer<M> for &'a Handle<S, D>
where
    M: Interface<Command: Send, Query: Send>,
    S: TypedMachine<Command = M::Command, Query = M::Query, Reply = M::Reply>,
{
    fn call_command<T: 'static>(
        self,
        command: M::Command,
        until_known: bool,
        pick: Pick<M, T>,
    ) -> CallFuture<'a, T> {
        let form = if until_known { Form::WriteUntilKnown } else { Form::Write };
        Box::pin(async move { picked(self.write_as(command, form).await, pick) })
    }
}
