//! The blocking form of a host's handle.

use std::io::{Read, Seek};

use quorate_core::groups::{GroupSet, Overview};

use crate::blocking::handle::wait;
use crate::blocking::{
    CallError, Client, Database, Failure, Handle, Health, Interface, Model, Node, NodeId, OnDisk, Threads,
};

/// A [`Host`] whose calls are futures. Any executor can await them, because they need no timer and no socket.
pub type AsyncHost = super::Host<Threads>;

/// A handle to a running host, whose calls block their thread. Clones are cheap. The host stops when the last clone and the
/// last [`Client`] that it has given out are dropped.
///
/// The [async handle](super::Host) documents the details and the errors of each call.
#[derive(Debug, Clone)]
#[must_use = "the host stops when its last handle is dropped"]
pub struct Host(AsyncHost);

impl From<AsyncHost> for Host {
    fn from(host: AsyncHost) -> Self {
        Self(host)
    }
}

impl Host {
    /// Returns the same host with calls that are futures.
    pub const fn as_async(&self) -> &AsyncHost {
        &self.0
    }

    /// Returns the id of this host.
    pub fn id(&self) -> NodeId {
        self.0.id()
    }

    /// Returns the client of the group `name`, without asking whether that exists. See [the details](super::Host::group).
    pub fn group<I: Interface>(&self, name: impl Into<String>) -> Client<I> {
        self.0.group(name).into()
    }

    /// Creates the group `name` unless it exists, and returns its client once it takes calls.
    /// See [the details and errors](super::Host::create).
    pub fn create<I: Interface>(&self, name: impl Into<String>) -> Result<Client<I>, CallError> {
        wait(self.0.create(name)).map(Client::from)
    }

    /// Like `create`, for all groups of a `set`.
    /// See [the details and errors](super::Host::create_set).
    pub fn create_set<I: Interface>(&self, set: &GroupSet) -> Result<(), CallError> {
        wait(self.0.create_set::<I>(set))
    }

    /// **Deletes the group or the set `name` with all its data.**
    /// See [the details and errors](super::Host::delete).
    pub fn delete(&self, name: impl Into<String>) -> Result<(), CallError> {
        wait(self.0.delete(name))
    }

    /// Creates the group `name` from a `backup`. **A group with that name is deleted first.**
    /// See [the details and errors](super::Host::restore).
    pub fn restore<I: Interface>(
        &self,
        name: impl Into<String>,
        backup: impl Read + Seek + Send + 'static,
    ) -> Result<Client<I>, CallError> {
        wait(self.0.restore(name, backup)).map(Client::from)
    }

    /// Returns the node that is this host's member of the group `name`, if it has one.
    /// See [the details](super::Host::local).
    pub fn local<M: Model>(&self, name: impl Into<String>) -> Option<Node<M>> {
        wait(self.0.local(name)).map(Handle)
    }

    /// Like `local`, for a database.
    /// See [the details](super::Host::local_on_disk).
    pub fn local_on_disk<B: Database>(&self, name: impl Into<String>) -> Option<Handle<OnDisk<B>>> {
        wait(self.0.local_on_disk(name)).map(Handle)
    }

    /// Founds a new cluster of hosts.
    /// See [the details and errors](super::Host::found).
    pub fn found(&self) -> Result<(), CallError> {
        wait(self.0.found())
    }

    /// Moves all members away from the host `id`.
    /// See [the details and errors](super::Host::drain).
    pub fn drain(&self, id: impl Into<NodeId>) -> Result<(), CallError> {
        wait(self.0.drain(id))
    }

    /// Lets a drained host have members again.
    /// See [the details and errors](super::Host::undrain).
    pub fn undrain(&self, id: impl Into<NodeId>) -> Result<(), CallError> {
        wait(self.0.undrain(id))
    }

    /// Drains the host `id`, and removes it from the cluster.
    /// See [the details and errors](super::Host::remove).
    pub fn remove(&self, id: impl Into<NodeId>) -> Result<(), CallError> {
        wait(self.0.remove(id))
    }

    /// Upgrades all groups to this build.
    /// See [the details and errors](super::Host::upgrade).
    pub fn upgrade(&self) -> Result<(), CallError> {
        wait(self.0.upgrade())
    }

    /// Returns all hosts and groups, as this host knows them.
    /// See [the details and errors](super::Host::overview).
    pub fn overview(&self) -> Result<Overview, CallError> {
        wait(self.0.overview())
    }

    /// Returns the health of this host with all its members.
    /// See [the details and errors](super::Host::health).
    pub fn health(&self) -> Result<Health, CallError> {
        wait(self.0.health())
    }

    /// Returns the host's metrics in the text format of Prometheus.
    /// See [the details and errors](super::Host::metrics).
    pub fn metrics(&self) -> Result<String, CallError> {
        wait(self.0.metrics())
    }

    /// Waits until the host has stopped.
    /// See [the details and errors](super::Host::ended).
    pub fn ended(&self) -> Result<(), Failure> {
        wait(self.0.ended())
    }

    /// Stops the host, and waits until its ports and its data directory are released.
    /// See [the details and errors](super::Host::shutdown).
    pub fn shutdown(&self) -> Result<(), Failure> {
        wait(self.0.shutdown())
    }
}
