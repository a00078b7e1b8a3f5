//! `Host`, through which any task or thread uses the groups of a running host.

use std::fmt;
use std::io::{self, Read, Seek};
use std::marker::PhantomData;
use std::panic::RefUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use quorate_core::clerk::CallError;
use quorate_core::groups::{
    Directory, GroupAccess, GroupRef, GroupSet, MemberId, Order, Overview, Placement,
};
use quorate_core::internal::Advice;
use quorate_core::internal::methods::*;
use quorate_core::node::embedded::Health;
use quorate_core::raft::NodeId;
use quorate_core::replica::{Refused, StateMachine};
use quorate_core::typed::calls::Interface;
use quorate_core::typed::{Database, OnDisk};
use quorate_core::{Model, Typed};
use quorate_files::Files;

use super::folders::Folders;
use super::mailbox::{Mailbox, Message};
use super::{Kinds, Runner};
use crate::blocking::Threads;
use crate::board::Board;
use crate::driver::{Channel, Driver, Machine, on_thread};
use crate::exposure::Exposure;
use crate::handle::refuse;
use crate::remote::Route;
use crate::remote::client_host::Request;
use crate::remote::door_host::OTHER_PROGRAM;
use crate::{Client, Failure, Handle};

const STOPPING: CallError = CallError::Refused(Refused::Stopping);

/// A handle to a running host. Clones are cheap. The host stops when the last clone and the last [`Client`] that it has given
/// out are dropped.
///
/// The methods that change the groups work at any host, need a majority of the hosts, and can be repeated, except for
/// [`restore`](Self::restore). If a change makes no progress for [`call_timeout`](crate::Config::call_timeout), its method
/// fails with [`CallError::Unfinished`], and the hosts go on with the change. After [`CallError::NotChanged`] nothing has
/// happened.
#[must_use = "the host stops when its last handle is dropped"]
pub struct Host<D>(pub(super) Arc<Owner>, pub(super) PhantomData<fn() -> D>);

/// Dropping this stops the host.
pub(super) struct Owner(pub(super) Arc<Shared>);

/// What a host and its handles share.
pub(super) struct Shared {
    pub(super) mailbox: Arc<Mailbox>,
    pub(super) board: Board,
    pub(super) kinds: Kinds,
    pub(super) folders: Folders,
    pub(super) directory: Handle<Typed<Directory>, Threads>,
    /// Whether the host's door has an administrator.
    pub(super) has_admin: AtomicBool,
}

/// Programs use handles within `catch_unwind`. The kinds hide the types of their functions, which a panic leaves as they are.
impl RefUnwindSafe for Shared {}

/// The way from a [`Client`] to its group.
struct GroupRoute(Arc<Owner>, Arc<GroupRef>);

impl Route for GroupRoute {
    fn offer(&self, channel: Channel, request: Request) -> Result<(), Refused> {
        self.0.0.mailbox.send(&self.1, Message::Call(channel, request))
    }

    fn abandon_write(&self) {
        let _ = self.0.0.mailbox.send(&self.1, Message::Abandon);
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.0.mailbox.tell(|runner| runner.machine.stop());
    }
}

impl<D> Clone for Host<D> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0), PhantomData)
    }
}

impl<D> fmt::Debug for Host<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host").field("id", &self.0.0.directory.id()).finish_non_exhaustive()
    }
}

/// Methods for using groups. `I` is a model, or a type whose `#[calls]` use SQLite.
impl<D: Driver> Host<D> {
    /// Returns the client of the group `name`, without asking whether that exists. This is cheap enough for each request.
    ///
    /// The calls work at any host, also while the members move. They fail with [`CallError::NoGroup`] if there is no such
    /// group of the kind `I`. All clients of one group at one host share a session.
    pub fn group<I: Interface>(&self, name: impl Into<String>) -> Client<I> {
        let kind = self.0.0.kinds.pure.name_of::<I>().unwrap_or_default().into();
        Client::hosted(GroupRoute(Arc::clone(&self.0), Arc::new(GroupRef { name: name.into(), kind })))
    }

    /// Creates the group `name` unless it exists, and returns its client once it takes calls. A name has 1 to 128 bytes,
    /// without `/` and without control characters.
    ///
    /// # Errors
    ///
    /// The name is invalid or has another kind, the hosts have too few file descriptors, or too few of them are up.
    pub async fn create<I: Interface>(&self, name: impl Into<String>) -> Result<Client<I>, CallError> {
        let name = name.into();
        self.0.0.order(Order::Create(GroupRef { name: name.clone(), kind: self.kind::<I>()? })).await?;
        Ok(self.group(name))
    }

    /// Like [`create`](Self::create), for all groups of a `set`. Call them with `host.group(set.group_of(key))`.
    ///
    /// # Errors
    ///
    /// The set exists with another number of groups, or as for `create`.
    pub async fn create_set<I: Interface>(&self, set: &GroupSet) -> Result<(), CallError> {
        self.0.0.order(Order::CreateSet(set.clone(), self.kind::<I>()?)).await
    }

    /// **Deletes the group or the set `name` with all its data.** Succeeds if there is none.
    ///
    /// # Errors
    ///
    /// Too few hosts are up.
    pub async fn delete(&self, name: impl Into<String>) -> Result<(), CallError> {
        self.0.0.order(Order::Delete(name.into())).await
    }

    /// Creates the group `name` from a [`backup`](Handle::backup) of a group or of a single cluster. **A group with that name is
    /// deleted first.** The other groups serve meanwhile.
    ///
    /// # Errors
    ///
    /// If the backup is damaged or has another kind of state, nothing is changed. After [`CallError::Unfinished`], wait with
    /// [`create`](Self::create), because another restore would begin again.
    pub async fn restore<I: Interface>(
        &self,
        name: impl Into<String>,
        backup: impl Read + Seek + Send + 'static,
    ) -> Result<Client<I>, CallError> {
        let name = name.into();
        self.0.0.restore(GroupRef { name: name.clone(), kind: self.kind::<I>()? }, backup).await?;
        Ok(self.group(name))
    }

    /// Returns the node that is this host's member of the group `name`, if it has such a member of the kind `M`.
    ///
    /// The node has what a client lacks, such as [`inspect`](Handle::inspect), [`reader`](Handle::reader) and
    /// [`backup`](Handle::backup). It [ends](Handle::ended) when the member moves or starts again.
    pub async fn local<M: Model>(&self, name: impl Into<String>) -> Option<Handle<Typed<M>, D>> {
        self.local_of::<M, _>(name.into()).await
    }

    /// Like [`local`](Self::local), for a database such as `Sqlite<YourApp>`.
    pub async fn local_on_disk<B: Database>(&self, name: impl Into<String>) -> Option<Handle<OnDisk<B>, D>> {
        self.local_of::<OnDisk<B>, _>(name.into()).await
    }

    async fn local_of<I: Interface, S: StateMachine>(&self, name: String) -> Option<Handle<S, D>> {
        // Another type with the same calls would make the node's state unreadable.
        let kind = self.0.0.kinds.pure.name_of_type::<I>()?.into();
        self.0.0.ask(move |runner| runner.local(&GroupRef { name, kind })).await.ok()
    }

    fn kind<I: Interface>(&self) -> Result<String, CallError> {
        self.0.0.kinds.pure.name_of::<I>().map(String::from).map_err(CallError::NotChanged)
    }
}

/// Methods for operating the hosts.
impl<D: Driver> Host<D> {
    /// Returns the id of this host.
    pub fn id(&self) -> NodeId {
        self.0.0.directory.id()
    }

    /// Founds a new cluster of the hosts in this host's `Config`. This is their only founding, and it follows the rules of
    /// [`Handle::found`].
    ///
    /// # Errors
    ///
    /// As for `Handle::found`.
    pub async fn found(&self) -> Result<(), CallError> {
        self.0.0.directory.found().await
    }

    /// Moves all members away from the host `id`, which may be down, and waits until it has none. The host still takes calls.
    ///
    /// # Errors
    ///
    /// There is no such host, or fewer than three other hosts have room for the members.
    pub async fn drain(&self, id: impl Into<NodeId>) -> Result<(), CallError> {
        self.0.0.order(Order::Drain(id.into())).await
    }

    /// Lets a drained host have members again.
    ///
    /// # Errors
    ///
    /// There is no such host.
    pub async fn undrain(&self, id: impl Into<NodeId>) -> Result<(), CallError> {
        self.0.0.order(Order::Undrain(id.into())).await
    }

    /// [Drains](Self::drain) the host `id`, and then [removes](Handle::remove) it from the cluster for good.
    ///
    /// # Errors
    ///
    /// As for those two methods.
    pub async fn remove(&self, id: impl Into<NodeId>) -> Result<(), CallError> {
        let id = id.into();
        self.0.0.drain_for_removal(id).await?;
        self.0.0.directory.remove(id).await
    }

    /// [Upgrades](Handle::upgrade) all groups to the feature levels and the formats of this build. Call this after all hosts have
    /// been restarted with it. Until then, new groups also keep the way back to the earlier build open.
    ///
    /// # Errors
    ///
    /// A host is down, or runs an older build.
    pub async fn upgrade(&self) -> Result<(), CallError> {
        self.0.0.directory.upgrade().await?;
        self.0.0.order(Order::Upgrade).await
    }

    /// Returns all hosts and groups, as this host knows them. This asks no other host.
    ///
    /// # Errors
    ///
    /// The host has stopped.
    pub async fn overview(&self) -> Result<Overview, CallError> {
        self.0.0.overview().await
    }

    /// Returns the health of this host with all its members. It is ready once they have started, and
    /// [can stop](Health::can_stop) if each of its groups keeps a majority without it. A single group in trouble only causes a
    /// warning.
    ///
    /// # Errors
    ///
    /// The host has stopped.
    pub async fn health(&self) -> Result<Health, CallError> {
        self.0.0.health().await
    }

    /// Returns the host's metrics in the text format of Prometheus. The first 1,000 of its members have series with the label
    /// `group`.
    ///
    /// # Errors
    ///
    /// The host has stopped.
    pub async fn metrics(&self) -> Result<String, CallError> {
        self.0.0.ask(|runner| runner.machine.metrics()).await
    }

    /// Waits until the host has stopped. A member that fails does not stop its host, which starts it again after a pause.
    ///
    /// # Errors
    ///
    /// The host was removed, or its member of the directory has halted.
    pub async fn ended(&self) -> Result<(), Failure> {
        self.0.0.board.wait_for(|it| it.end.clone()).await
    }

    /// [Shuts down](Handle::shutdown) all members, and waits until the ports and the data directory are released.
    ///
    /// # Errors
    ///
    /// The host had already failed.
    pub async fn shutdown(&self) -> Result<(), Failure> {
        self.0.0.mailbox.tell(|runner| runner.machine.stop());
        self.0.0.board.wait_for(|it| it.end.clone().filter(|_| it.is_released && it.doors == 0)).await
    }
}

impl Shared {
    pub(super) fn span(&self) -> tracing::Span {
        Handle::shared(&self.directory).span()
    }

    /// Returns the means with which the reader of a warning can act.
    pub(super) fn advice(&self) -> Advice {
        match quorate_files::internal::advice() {
            Advice::Methods if self.has_admin.load(Relaxed) => OTHER_PROGRAM,
            advice => advice,
        }
    }

    /// Counts a new door, or fails with the reason against it.
    pub(super) fn prepare_door(&self, access: &GroupAccess, port: Exposure) -> Result<(), String> {
        let directory = Handle::shared(&self.directory);
        access.check(&self.kinds.pure)?;
        let is_exposed = directory.permit.check_door(port, access.takes_tokens())?;
        let mut is_first = false;
        self.board.post(|it| (is_first, it.doors) = (it.doors == 0, 1));
        if !is_first {
            return Err("a host has one port for clients, and this host has that already".into());
        } else if is_exposed {
            directory.mailbox.tell(Machine::await_founding_call);
        }
        self.has_admin.store(access.has_admin(), Relaxed);
        let advice = self.advice();
        directory.mailbox.tell(move |machine| machine.advise(advice));
        Ok(())
    }

    async fn send<T: Send + 'static>(
        &self,
        begin: impl FnOnce(&mut Runner, oneshot::Sender<T>) + Send + 'static,
    ) -> Result<Option<T>, CallError> {
        let (sender, answer) = crate::channel();
        match self.mailbox.offer(|runner| begin(runner, sender)) {
            Ok(()) => Ok(answer.await.ok()),
            Err(why) => Err(refuse(why).await),
        }
    }

    /// Calls `look` on the host's thread.
    async fn ask<T: Send + 'static>(
        &self,
        look: impl FnOnce(&mut Runner) -> Option<T> + Send + 'static,
    ) -> Result<T, CallError> {
        self.send(|runner, sender| drop(sender.send(look(runner)))).await?.flatten().ok_or(STOPPING)
    }

    pub(super) async fn order(&self, order: Order) -> Result<(), CallError> {
        let reply = self.send(|runner, channel| runner.machine.order(channel, order)).await?;
        reply.ok_or(CallError::Undetermined)?.into_result().map(drop)
    }

    pub(super) async fn overview(&self) -> Result<Overview, CallError> {
        self.ask(|runner| Some(runner.machine.overview())).await
    }

    pub(super) async fn health(&self) -> Result<Health, CallError> {
        let mut health = self.ask(|runner| runner.machine.health()).await?;
        if !health.is_ready() {
            health.warnings.extend(Handle::shared(&self.directory).permit.hidden_port().map(String::from));
        }
        Ok(health)
    }

    /// Drains the host `id`, unless the directory has no record of it.
    pub(super) async fn drain_for_removal(&self, id: NodeId) -> Result<(), CallError> {
        match self.order(Order::Drain(id)).await {
            Err(CallError::NotChanged(_)) => Ok(()),
            result => result,
        }
    }

    pub(super) async fn restore(
        &self,
        group: GroupRef,
        mut backup: impl Read + Seek + Send + 'static,
    ) -> Result<(), CallError> {
        let unknown = || CallError::NotChanged(format!("the host's build lacks the kind {:?}", group.kind));
        let check = self.kinds.tools(&group.kind).ok_or_else(unknown)?.check_backup;
        let (folders, id, kind) = (self.folders.clone(), self.directory.id(), group.kind.clone());
        let fill = move || {
            backup.rewind()?;
            check(&mut backup).map_err(|why| {
                io::Error::other(format!("the backup does not suit the kind {kind:?}: it {why}"))
            })?;
            let member = MemberId::restored(crate::random::random()? as u64);
            let files = Files::open(&folders.of(member)).map_err(io::Error::other);
            let filled = files.and_then(|it| crate::restore(backup, &it, id, Placement::address_of(id)));
            filled.map(|()| member).inspect_err(|_| _ = folders.delete(member))
        };
        let member = on_thread::<Threads, _>("quorate-backup", fill).await;
        let member = member.map_err(|why| CallError::NotChanged(why.to_string()))?;
        let has_set = match GroupSet::containing(&group.name) {
            Some(set) => self.order(Order::CreateSet(set, group.kind.clone())).await,
            None => Ok(()),
        };
        let result = match has_set {
            Ok(()) => self.order(Order::Restore(group, member)).await,
            Err(why) => Err(CallError::NotChanged(format!("the group's set is not ready: {why}"))),
        };
        if result.as_ref().is_err_and(|it| !it.may_have_run()) {
            let folders = self.folders.clone();
            if on_thread::<Threads, _>("quorate-backup", move || folders.delete(member)).await.is_ok() {
                self.mailbox.tell(move |runner| runner.machine.deleted(member, Ok(())));
            }
        }
        result
    }
}
