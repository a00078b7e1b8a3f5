//! The calls and the orders at hosts in memory.

use alloc::string::String;
use core::marker::PhantomData;

use super::{Hosts, PATIENCE};
use crate::clerk::{Call, CallError};
use crate::groups::{GroupRef, GroupSet, Host, Order};
use crate::raft::NodeId;
use crate::replica::{Outcome, Refused};
use crate::typed::calls::{Caller, Interface, Manner, Pick, Unwrapped, Writer, generated::picked};
use crate::typed::{decode_reply, encode_checked};

/// A call that has begun. [`Hosts::finish`] waits for its result, of the type `T`.
#[derive(Debug)]
#[must_use = "the result of the call is kept until the ticket is finished"]
pub struct Ticket<T> {
    /// The error is that of a call that could not begin.
    id: Result<u64, CallError>,
    decode: fn(Outcome) -> Result<T, CallError>,
}

/// A group whose kind has the calls of `I`. It has the methods of [`#[calls]`](crate::calls), each of which runs the hosts until its
/// call has ended.
#[derive(Debug)]
pub struct Group<'a, I> {
    hosts: &'a mut Hosts,
    group: Result<GroupRef, String>,
    interface: PhantomData<fn() -> I>,
}

impl Hosts {
    /// Makes later calls and orders at the host `id`. By default they are made at host 1.
    pub fn at(&mut self, id: u64) -> &mut Self {
        self.machine(id);
        self.current = NodeId(id);
        self
    }

    /// Returns the group `name`, without asking whether it exists.
    pub fn group<I: Interface>(&mut self, name: impl Into<String>) -> Group<'_, I> {
        let group = self.kinds.name_of::<I>().map(|kind| GroupRef { name: name.into(), kind: kind.into() });
        Group { hosts: self, group, interface: PhantomData }
    }

    /// Creates the group `name` unless it exists, and returns it once it takes calls.
    ///
    /// # Errors
    ///
    /// The name is invalid or has another kind, or too few hosts are up.
    pub fn create<I: Interface>(&mut self, name: &str) -> Result<Group<'_, I>, CallError> {
        let group = self.group::<I>(name).group.map_err(CallError::NotChanged)?;
        self.order(Order::Create(group))?;
        Ok(self.group(name))
    }

    /// Like [`create`](Self::create), for all groups of a `set`.
    ///
    /// # Errors
    ///
    /// As for `create`.
    pub fn create_set<I: Interface>(&mut self, set: &GroupSet) -> Result<(), CallError> {
        let kind = self.kinds.name_of::<I>().map_err(CallError::NotChanged)?.into();
        self.order(Order::CreateSet(set.clone(), kind))
    }

    /// Deletes the group or the set `name`.
    ///
    /// # Errors
    ///
    /// Too few hosts are up.
    pub fn delete(&mut self, name: &str) -> Result<(), CallError> {
        self.order(Order::Delete(name.into()))
    }

    /// Gives any `order`, and runs the hosts until it has ended.
    ///
    /// # Errors
    ///
    /// The order was refused, or has made no progress for ten simulated seconds.
    pub fn order(&mut self, order: Order) -> Result<(), CallError> {
        let ticket = self.begin_order(order);
        self.finish(ticket)
    }

    /// Begins an [`order`](Self::order), but does not run the hosts.
    pub fn begin_order(&mut self, order: Order) -> Ticket<()> {
        let id = self.begin(|host, tag| {
            host.order(tag, order);
            Some(())
        });
        Ticket { id, decode: |_| Ok(()) }
    }

    fn begin(
        &mut self,
        begin: impl FnOnce(&mut Host<super::machine::Caller, u64>, u64) -> Option<()>,
    ) -> Result<u64, CallError> {
        self.last_call += 1;
        let (id, at) = (self.last_call, self.current);
        self.machine(at.0)
            .host
            .as_mut()
            .and_then(|host| begin(host, id))
            .ok_or(CallError::Refused(Refused::Stopping))?;
        self.open.insert(id, at);
        Ok(id)
    }

    /// Returns whether the call of `ticket` has ended.
    pub fn is_finished<T>(&self, ticket: &Ticket<T>) -> bool {
        !ticket.id.as_ref().is_ok_and(|id| self.open.contains_key(id))
    }

    /// Runs the hosts until the call of `ticket` has ended, and returns its result.
    ///
    /// # Errors
    ///
    /// The call has failed. For example, it fails after ten simulated seconds if its group has no majority.
    ///
    /// # Panics
    ///
    /// The call has not ended within two simulated minutes, as can happen to one that waits until its outcome is known.
    pub fn finish<T>(&mut self, ticket: Ticket<T>) -> Result<T, CallError> {
        let until = self.now + PATIENCE;
        while !self.is_finished(&ticket) {
            assert!(self.advance(until), "the call has not ended within two minutes");
        }
        self.results.remove(&ticket.id?).expect("the ticket is one of these hosts").and_then(ticket.decode)
    }
}

impl<I: Interface> Group<'_, I> {
    /// Begins a write, but does not run the hosts.
    pub fn begin_write(&mut self, command: &I::Command) -> Ticket<I::Reply> {
        self.begin(encode_checked(command).map(Call::Write))
    }

    /// Begins a linearizable read, but does not run the hosts.
    pub fn begin_read(&mut self, query: &I::Query) -> Ticket<I::Reply> {
        self.begin(encode_checked(query).map(Call::Read))
    }

    /// Runs a command exactly once, and returns its reply.
    ///
    /// # Errors
    ///
    /// As for [`Hosts::finish`].
    pub fn write(mut self, command: I::Command) -> Result<I::Reply, CallError> {
        let ticket = self.begin_write(&{ command });
        self.hosts.finish(ticket)
    }

    /// Runs a linearizable query, and returns its reply.
    ///
    /// # Errors
    ///
    /// As for [`Hosts::finish`].
    pub fn read(mut self, query: I::Query) -> Result<I::Reply, CallError> {
        let ticket = self.begin_read(&{ query });
        self.hosts.finish(ticket)
    }

    fn begin(&mut self, call: Result<Call, CallError>) -> Ticket<I::Reply> {
        let id = call.and_then(|call| {
            let group = self.group.as_ref().map_err(|why| CallError::NoGroup(why.clone()))?;
            self.hosts.begin(|host, tag| host.client(group).map(|it| it.call(tag, call)))
        });
        Ticket { id, decode: decode_reply }
    }
}

impl<M: Interface, I: Interface<Command = M::Command, Query = M::Query, Reply = M::Reply>> Caller<M>
    for Group<'_, I>
{
    type Output<T: 'static> = Result<T, CallError>;

    fn call_query<T: 'static>(self, query: M::Query, pick: Pick<M, T>) -> Result<T, CallError> {
        picked(self.read(query), pick)
    }
}

impl<M: Interface, I: Interface<Command = M::Command, Query = M::Query, Reply = M::Reply>> Writer<M>
    for Group<'_, I>
{
    fn call_command<T: 'static>(
        mut self,
        command: M::Command,
        manner: Manner,
        pick: Pick<M, T>,
    ) -> Result<T, CallError> {
        let ticket = self.begin(encode_checked(&command).map(|it| manner.call(it)));
        picked(self.hosts.finish(ticket), pick)
    }
}

impl<I: Interface> Unwrapped for Group<'_, I> {
    type Calls = I;
}
