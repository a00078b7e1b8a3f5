//! The blocking handle. Each of its calls waits for the future of the same name.

use std::cell::Cell;
use std::fmt;
use std::io::{self, Write};
use std::pin::pin;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use crate::driver::{Driver, OnRole, Work};
use crate::host::Started;
use quorate_core::clerk::{Call, CallError};
use quorate_core::internal::calls::{Caller, Manner, Pick, Unwrapped, Writer, picked};
use quorate_core::node::Status;
use quorate_core::raft::{Change, LogIndex, NodeId, RoleChange};
use quorate_core::replica::{Outcome, SessionId, StateMachine};
use quorate_core::typed::{Typed, TypedMachine};

use super::{Applied, AsyncWatch, Failure, Freshness, Health, Interface, WatchError};

/// A handle to a node of the model `M`, as `start` returns it.
pub type Node<M> = Handle<Typed<M>>;

/// A handle whose calls are futures. Any executor can await them, because they need no timer and no socket.
pub type AsyncHandle<S> = crate::Handle<S, Threads>;

/// Marks the [`AsyncHandle`] of a node whose slow code runs on plain threads: a node on mio, or on a runtime of your own.
#[derive(Debug)]
pub struct Threads(pub(crate) ());

impl Driver for Threads {
    type Role = RoleChange;

    fn attach(_: RoleChange) -> (Self, Option<OnRole>) {
        (Self(()), None)
    }

    fn role(&self, current: RoleChange) -> RoleChange {
        current
    }

    fn offload(work: Work) -> Option<Work> {
        Some(Box::new(|| {
            forbid_blocking_calls();
            work();
        }))
    }
}

thread_local! {
    static SERVES_A_NODE: Cell<bool> = const { Cell::new(false) };
}

/// Makes each blocking call on this thread panic, because the thread serves a node.
#[inline]
pub fn forbid_blocking_calls() {
    SERVES_A_NODE.set(true);
}

/// Runs a read or a step, which the node's writes may be waiting for.
#[inline]
pub(crate) fn without_blocking_calls<T>(read: impl FnOnce() -> T) -> T {
    struct Allow;

    impl Drop for Allow {
        #[inline]
        fn drop(&mut self) {
            SERVES_A_NODE.set(false);
        }
    }

    forbid_blocking_calls();
    let _afterwards = Allow;
    read()
}

pub(crate) fn wait<T>(call: impl Future<Output = T>) -> T {
    check_thread();
    pollster::block_on(call)
}

/// Like `wait`, but drops `call` after `timeout`.
pub(crate) fn wait_at_most<T>(timeout: Duration, call: impl Future<Output = T>) -> Option<T> {
    check_thread();
    block_at_most(timeout, call)
}

pub(crate) fn block_at_most<T>(timeout: Duration, call: impl Future<Output = T>) -> Option<T> {
    let (began, (bell, rung)) = (Instant::now(), channel());
    let (waker, mut call) = (Waker::from(Arc::new(Bell(bell))), pin!(call));
    let mut is_late = false;
    loop {
        match call.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(result) => return Some(result),
            Poll::Pending if is_late => return None,
            Poll::Pending => is_late = rung.recv_timeout(timeout.saturating_sub(began.elapsed())).is_err(),
        }
    }
}

#[inline]
pub(crate) fn check_thread() {
    assert!(
        !SERVES_A_NODE.get(),
        "a blocking call within `apply`, `query`, `inspect` or a read would wait for itself; make it from another thread"
    );
}

/// A handle to a running node, whose calls block their thread. Clones are cheap and refer to the same node. The node
/// stops when its last handle is dropped.
///
/// Calls from many threads share their log writes. In async code, use [`as_async`](Self::as_async). The
/// [async handle](crate::Handle) also documents the limits and the errors of each call.
///
/// # Panics
///
/// A call panics if it is made from within a node's `apply`, `query` or `inspect`, or within a read of a
/// [`ModelReader`](super::ModelReader).
#[must_use = "the node stops when its last handle is dropped"]
pub struct Handle<S: StateMachine>(pub(crate) AsyncHandle<S>);

impl<S: StateMachine> Clone for Handle<S> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<S: StateMachine> fmt::Debug for Handle<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<S: StateMachine> From<AsyncHandle<S>> for Handle<S> {
    fn from(handle: AsyncHandle<S>) -> Self {
        Self(handle)
    }
}

impl Started {
    /// Returns the first handle of the node, whose state must have the type `S`.
    pub fn into_blocking_handle<S: StateMachine>(self) -> Handle<S> {
        Handle(self.into_handle(Threads(())))
    }
}

/// Defines blocking methods. Their generic parameters stand in square brackets.
macro_rules! blocking {
    ($($(#[$doc:meta])* fn $name:ident$([$($generic:tt)*])?($($argument:ident: $type:ty),*) -> $result:ty;)*) => {$(
        $(#[$doc])*
        #[doc = concat!("See [the details and errors](crate::Handle::", stringify!($name), ").")]
        pub fn $name$(<$($generic)*>)?(&self, $($argument: $type),*) -> $result {
            wait(self.0.$name($($argument),*))
        }
    )*};
}

impl<S: TypedMachine> Handle<S> {
    blocking! {
        /// Runs a command exactly once, and returns its reply once the command is fsynced on a majority.
        fn write(command: S::Command) -> Result<S::Reply, CallError>;
        /// Like `write`, but goes on waiting where that would report an unknown outcome.
        fn write_until_known(command: S::Command) -> Result<S::Reply, CallError>;
        /// Runs a linearizable query.
        fn read(query: S::Query) -> Result<S::Reply, CallError>;
        /// Runs a query on this node's own state, once that is fresh enough.
        fn read_local(query: S::Query, freshness: Freshness) -> Result<S::Reply, CallError>;
        /// Runs a command exactly once for a remote client, which may retry it through any node.
        fn write_once(session: SessionId, seq: u64, command: S::Command) -> Result<S::Reply, CallError>;
    }
}

impl<M: Interface, S: TypedMachine<Command = M::Command, Query = M::Query, Reply = M::Reply>> Caller<M>
    for &Handle<S>
{
    type Output<T: 'static> = Result<T, CallError>;

    fn call_query<T: 'static>(self, query: M::Query, pick: Pick<M, T>) -> Result<T, CallError> {
        picked(self.read(query), pick)
    }

    fn call_local<T: 'static>(
        self,
        query: M::Query,
        freshness: Freshness,
        pick: Pick<M, T>,
    ) -> Result<T, CallError> {
        picked(self.read_local(query, freshness), pick)
    }
}

impl<M: Interface, S: TypedMachine<Command = M::Command, Query = M::Query, Reply = M::Reply>> Writer<M>
    for &Handle<S>
{
    fn call_command<T: 'static>(
        self,
        command: M::Command,
        manner: Manner,
        pick: Pick<M, T>,
    ) -> Result<T, CallError> {
        picked(wait(AsyncHandle::write_as(&self.0, command, manner)), pick)
    }
}

impl<S: TypedMachine> Unwrapped for &Handle<S> {
    type Calls = (S::Command, S::Query, S::Reply);
}

impl<S: StateMachine> Handle<S> {
    /// Returns the same node with calls that are futures. Clone the result to move it into a task.
    pub const fn as_async(&self) -> &AsyncHandle<S> {
        &self.0
    }

    /// Returns the id of this node.
    pub fn id(&self) -> NodeId {
        self.0.id()
    }

    /// Returns this node's role, its term and the leader that it knows. See [the
    /// details](crate::Handle::role).
    pub fn role(&self) -> RoleChange {
        self.0.role()
    }

    /// Calls `look` with a state that has every acknowledged write, and returns all later changes too. See [the details
    /// and errors](crate::Handle::watch).
    pub fn watch<T: Send + 'static>(
        &self,
        look: impl FnOnce(&S) -> T + Send + 'static,
    ) -> Result<(T, Watch<S>), CallError> {
        wait(self.0.watch(look)).map(|(seen, watch)| (seen, Watch(watch)))
    }

    blocking! {
        /// Makes a call whose command or query is bytes.
        fn call(call: Call) -> Result<Outcome, CallError>;
        /// Calls `look` with a state that has every acknowledged write.
        fn inspect[T: Send + 'static](look: impl FnOnce(&S) -> T + Send + 'static) -> Result<T, CallError>;
        /// Calls `look` with this node's state, however stale that is.
        fn inspect_local[T: Send + 'static](look: impl FnOnce(&S) -> T + Send + 'static) -> Result<T, CallError>;
        /// Writes a backup that has every acknowledged write.
        fn backup[W: Write + Send + 'static](out: W) -> io::Result<W>;
        /// Writes a backup of this node's state, even without a majority.
        fn backup_local[W: Write + Send + 'static](out: W) -> io::Result<W>;
        /// Saves a snapshot of this node's state.
        fn snapshot() -> Result<(), CallError>;
        /// Replaces the state of every other member by that of this node, which must lead.
        fn align_states() -> Result<(), CallError>;
        /// Takes back the command at `index`, which has panicked and stops all writes. This node must lead.
        fn skip_command(index: u64) -> Result<(), CallError>;
        /// Opens a session for `write_once`.
        fn open_session() -> Result<SessionId, CallError>;
        /// Closes a session.
        fn close_session(session: SessionId) -> Result<(), CallError>;
        /// Waits for a role other than `seen`, and returns `None` once the node has stopped.
        fn next_role(seen: RoleChange) -> Option<RoleChange>;
        /// Returns the members, the positions of their logs, and counters.
        fn status() -> Result<Status, CallError>;
        /// Returns whether this node is ready and why not, and how stale it is.
        fn health() -> Result<Health, CallError>;
        /// Returns the node's metrics in the text format of Prometheus.
        fn metrics() -> Result<String, CallError>;
        /// Returns a sentence for each lasting problem that needs an operator.
        fn warnings() -> Result<Vec<String>, CallError>;
        /// Waits until the node has stopped or failed.
        fn ended() -> Result<(), Failure>;
        /// Stops the node, and waits until its port and its data directory are released.
        fn shutdown() -> Result<(), Failure>;
        /// Founds a new cluster of the listed peers. Call this once, and not at each start.
        fn found() -> Result<(), CallError>;
        /// Removes this node from its cluster, and stops it.
        fn leave() -> Result<(), CallError>;
        /// Adds a member that receives the log but does not vote.
        fn add_learner(id: impl Into<NodeId>, address: impl ToString) -> Result<(), CallError>;
        /// Makes a learner a voter.
        fn promote(id: impl Into<NodeId>) -> Result<(), CallError>;
        /// Removes a member.
        fn remove(id: impl Into<NodeId>) -> Result<(), CallError>;
        /// Makes any change of the membership.
        fn change_members(change: Change) -> Result<(), CallError>;
        /// Makes another voter the leader.
        fn transfer_leadership(to: Option<NodeId>) -> Result<(), CallError>;
        /// Says where the leader should be.
        fn set_priority(id: impl Into<NodeId>, priority: u8) -> Result<(), CallError>;
        /// Sets the cluster's time back to that of the voters' clocks.
        fn align_time() -> Result<(), CallError>;
        /// Raises the cluster to the feature level and the formats of this build.
        fn upgrade() -> Result<(), CallError>;
    }
}

/// The changes that a node applies, for a thread that blocks. [`AsyncWatch`] has the details.
#[derive(Debug)]
pub struct Watch<S>(AsyncWatch<S>);

impl<S: TypedMachine> Watch<S> {
    /// Waits for the next change.
    ///
    /// # Errors
    ///
    /// The watch has ended. Every later call returns the same error.
    pub fn recv(&mut self) -> Result<Applied<S::Command, S::Reply>, WatchError> {
        wait(self.0.recv())
    }

    /// Like [`recv`](Self::recv), but returns `None` if no change comes within `timeout`, which may be zero.
    ///
    /// # Errors
    ///
    /// As for `recv`.
    #[allow(clippy::type_complexity, reason = "an alias would hide the result from the reader")]
    pub fn recv_timeout(
        &mut self,
        timeout: Duration,
    ) -> Result<Option<Applied<S::Command, S::Reply>>, WatchError> {
        wait_at_most(timeout, self.0.recv()).transpose()
    }

    /// Returns the index of the last change that was received, or else that of the state with which the watch began.
    pub const fn index(&self) -> LogIndex {
        self.0.index()
    }
}

/// Waits for each change, and ends after the first error.
impl<S: TypedMachine> Iterator for Watch<S> {
    type Item = Result<Applied<S::Command, S::Reply>, WatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        wait(std::future::poll_fn(|cx| futures_core::Stream::poll_next(std::pin::Pin::new(&mut self.0), cx)))
    }
}

struct Bell(Sender<()>);

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        let _ = self.0.send(());
    }
}
