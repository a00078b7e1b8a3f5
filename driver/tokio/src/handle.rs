//! `Handle`, the API through which any task sends writes, reads and membership changes to a running node. Each
//! call is passed over a channel to the task that owns the node.

use std::fmt;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_core::bytes::Bytes;
use quorate_core::clerk::{Call, CallError};
use quorate_core::node::{Node, Status};
use quorate_core::raft::{
    CLUSTER_VERSION, Change, ChangeRefused, Member, MemberChange, NodeId, RoleChange, Version,
};
use quorate_core::replica::{Outcome, RaiseRefused, Refused, Request, SessionId, StateMachine};
use quorate_core::typed::{self, TypedMachine};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep};

use crate::Failure;
use crate::random::random;
use crate::request::{Look, TaskRequest};

/// The error returned by a call to a node that has already stopped.
const ENDED: CallError = CallError::Refused(Refused::Stopping);

/// How often [`Handle::add_learner`] checks whether the new node has connected.
const APPLICANT_POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) struct Shared<S: StateMachine> {
    pub(crate) id: NodeId,
    pub(crate) call_timeout: Duration,
    pub(crate) requests: mpsc::UnboundedSender<TaskRequest<S>>,
    pub(crate) roles: watch::Receiver<RoleChange>,
    pub(crate) ended: watch::Receiver<Option<Result<(), Failure>>>,
    /// The state machine's feature level, as of the last entry that this node has applied.
    pub(crate) level: Arc<AtomicU64>,
}

/// A handle to a running node. Clones are cheap and refer to the same node. The node stops when the last clone
/// is dropped.
///
/// Calls wait through a failover, for up to [`Config::call_timeout`](crate::Config::call_timeout). Concurrent
/// calls may run in any order. Dropping the future of a call does not cancel it: a write may still run, but at
/// most once.
///
/// A node accepts up to 65,536 concurrent calls with a total size of 256 MiB, and rejects further calls with
/// [`Refused::Busy`]. A single command may be as large as
/// [`max_entry_bytes`](quorate_core::raft::Config::max_entry_bytes), which is 16 MiB by default.
#[must_use = "the node stops when its last handle is dropped"]
pub struct Handle<S: StateMachine>(Arc<Shared<S>>);

impl<S: StateMachine> Clone for Handle<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<S: StateMachine> fmt::Debug for Handle<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handle").field("id", &self.0.id).finish_non_exhaustive()
    }
}

/// Methods for typed commands and queries.
impl<S: TypedMachine> Handle<S> {
    /// Runs a command exactly once, and returns its reply once the command is fsynced on a majority of the
    /// nodes. A follower forwards the command to the leader.
    ///
    /// # Errors
    ///
    /// The most common error is that no majority was reached within the timeout. [`CallError::may_have_run`]
    /// tells whether the command may still take effect. If it returns false, the call is safe to retry.
    pub async fn write(&self, command: S::Command) -> Result<S::Reply, CallError> {
        let (level, command) = (S::level(&command), typed::encode_checked(&command)?);
        self.require(level).await?;
        typed::decode_reply(self.call(Call::Write(command)).await?)
    }

    /// Runs a linearizable query: the result reflects every write that any node acknowledged before this call.
    /// The query is not written to the log, and costs one round trip to a majority.
    ///
    /// # Errors
    ///
    /// No majority was reached within the timeout.
    pub async fn read(&self, query: S::Query) -> Result<S::Reply, CallError> {
        let query = typed::encode_checked(&query)?;
        typed::decode_reply(self.call(Call::Read(query)).await?)
    }

    /// Runs a command exactly once on behalf of a remote client, even if the client retries it, and even
    /// through different nodes.
    ///
    /// [`write`](Self::write) survives the failure of any node except this one. If this process dies, its
    /// remote client cannot tell whether the write has run. To retry safely, the client [opens a
    /// session](Self::open_session) and numbers its writes 1, 2, 3 and so on. The client resends a number until
    /// it gets the reply, and only then sends the next. A repeated number returns the original reply,
    /// regardless of the command that comes with it.
    ///
    /// # Errors
    ///
    /// The errors are those of `write`, but they describe only this call: an earlier call with the same number
    /// may have run. After an error, the client should therefore retry with the same number. Only
    /// [`CallError::Session`] is final. It means that the session has expired, or that the client has already
    /// sent a higher number.
    pub async fn write_once(
        &self,
        session: SessionId,
        seq: u64,
        command: S::Command,
    ) -> Result<S::Reply, CallError> {
        let (level, command) = (S::level(&command), typed::encode_checked(&command)?);
        self.require(level).await?;
        typed::decode_reply(self.call(Call::Other(Request::Once { session, seq, ack: seq, command })).await?)
    }

    /// Returns an error unless the cluster has been upgraded to at least the feature level `needed`, so that
    /// all members understand the command.
    async fn require(&self, needed: u64) -> Result<(), CallError> {
        let level = || self.0.level.load(Ordering::Acquire);
        if needed > level() {
            // This node may lag behind and not have applied the upgrade entry yet. Catch up with a read barrier
            // before rejecting the command.
            self.call(Call::Other(Request::Barrier)).await?;
        }
        match level() {
            cluster if needed > cluster => Err(CallError::NotUpgraded { needed, cluster }),
            _ => Ok(()),
        }
    }
}

/// Methods that work with any state machine, typed or not.
impl<S: StateMachine> Handle<S> {
    pub(crate) fn new(shared: Shared<S>) -> Self {
        Self(Arc::new(shared))
    }

    /// Sends a call whose command or query is already encoded as bytes. Prefer the typed methods where
    /// possible, because a node halts when it has to apply a command that its state machine does not
    /// [understand](StateMachine::understands).
    ///
    /// # Errors
    ///
    /// The call was not executed, or its outcome is unknown.
    pub async fn call(&self, call: Call) -> Result<Outcome, CallError> {
        let (caller, result) = oneshot::channel();
        self.0.requests.send(TaskRequest::Call(call, caller)).map_err(|_| ENDED)?;
        result.await.unwrap_or(Err(CallError::Undetermined))
    }

    /// Calls `look` with the state, once this node has applied every write that was acknowledged before this
    /// call. This is a linearizable read that needs neither a query type nor serialization.
    ///
    /// `look` runs in the node's task, so it must return quickly. If it panics, the panic is propagated to the
    /// caller, and the node keeps running. A state on disk is shown between two of its batches. Use
    /// [`read`](Self::read) for anything that waits for the disk.
    ///
    /// # Errors
    ///
    /// No majority was reached within the timeout.
    pub async fn inspect<T: Send + 'static>(
        &self,
        look: impl FnOnce(&S) -> T + Send + 'static,
    ) -> Result<T, CallError> {
        self.call(Call::Other(Request::Barrier)).await?;
        self.inspect_local(look).await
    }

    /// Like [`inspect`](Self::inspect), but does not contact other nodes. This works without a majority, but
    /// the state may be arbitrarily stale.
    ///
    /// # Errors
    ///
    /// The node has stopped, or has no state yet because it is still reading its disk or waiting for the other
    /// founding members. For a state on disk, also if its current batch or import outlasts the timeout.
    pub async fn inspect_local<T: Send + 'static>(
        &self,
        look: impl FnOnce(&S) -> T + Send + 'static,
    ) -> Result<T, CallError> {
        self.look_at_state(|node| node.replica().map(|replica| look(replica.state()))).await
    }

    /// Calls `look` when no job has the state. `look` returns `None` if the node has no state yet.
    pub(crate) async fn look_at_state<T: Send + 'static>(
        &self,
        look: impl FnOnce(&mut Node<S>) -> Option<T> + Send + 'static,
    ) -> Result<T, CallError> {
        self.ask(TaskRequest::LookAtState, look).await?.ok_or(CallError::Refused(Refused::NoLeader))
    }

    async fn look<T: Send + 'static>(
        &self,
        look: impl FnOnce(&mut Node<S>) -> T + Send + 'static,
    ) -> Result<T, CallError> {
        self.ask(TaskRequest::Look, look).await
    }

    /// Sends `look` to the node's task as the given kind of `request`, and waits for its result.
    async fn ask<T: Send + 'static>(
        &self,
        request: fn(Look<S>) -> TaskRequest<S>,
        look: impl FnOnce(&mut Node<S>) -> T + Send + 'static,
    ) -> Result<T, CallError> {
        let (sender, seen) = oneshot::channel();
        let look =
            move |node: &mut Node<S>| drop(sender.send(panic::catch_unwind(AssertUnwindSafe(|| look(node)))));
        self.0.requests.send(request(Box::new(look))).map_err(|_| ENDED)?;
        let dropped =
            |_| if self.0.requests.is_closed() { ENDED } else { CallError::Refused(Refused::TimedOut) };
        Ok(seen.await.map_err(dropped)?.unwrap_or_else(|cause| panic::resume_unwind(cause)))
    }

    /// Opens a session for [`write_once`](Self::write_once). The returned id is valid on every node.
    ///
    /// By default, a session expires after an hour without a write, and a cluster holds at most 16,384
    /// sessions. Both limits are set in [`Config::node`](crate::Config::node). Session ids are easy to guess,
    /// so check that each client uses only its own.
    ///
    /// # Errors
    ///
    /// The session limit is reached, or no majority was reached. Retrying is always safe.
    pub async fn open_session(&self) -> Result<SessionId, CallError> {
        // If no random number is available, use an empty nonce. The only consequence is that the request is not
        // retried automatically after a failover.
        let nonce = random().map(|it| Bytes::copy_from_slice(&it.to_le_bytes())).unwrap_or_default();
        match self.call(Call::Other(Request::OpenSession { nonce })).await? {
            Outcome::SessionOpened(session) => Ok(session),
            _ => Err(CallError::Undetermined),
        }
    }

    /// Closes a session and frees its stored reply. Closing a session that does not exist is not an error.
    ///
    /// # Errors
    ///
    /// No majority was reached. Retrying is always safe.
    pub async fn close_session(&self, session: SessionId) -> Result<(), CallError> {
        self.call(Call::Other(Request::CloseSession { session })).await.map(drop)
    }
}

/// Methods for monitoring and stopping the node.
impl<S: StateMachine> Handle<S> {
    /// Returns the id of this node.
    pub fn id(&self) -> NodeId {
        self.0.id
    }

    /// Returns a channel for watching this node's role, its term and the leader that it knows of. When the node
    /// stops, the channel reports a follower without a leader, and then closes.
    ///
    /// ```
    /// # async fn example(node: quorate_tokio::Handle<quorate_core::replica::testing::Tape>) {
    /// let mut role = node.role();
    /// if role.wait_for(|it| it.leader.is_some()).await.is_ok() {
    ///     println!("the cluster has a leader");
    /// }
    /// if role.wait_for(|it| it.role == quorate_tokio::Role::Leader).await.is_ok() {
    ///     println!("this node leads, and may begin its background work");
    /// }
    /// # }
    /// ```
    ///
    /// A partitioned leader only steps down after an election timeout, so two nodes may briefly both believe
    /// that they are the leader. Pass the term to external systems as a fencing token.
    pub fn role(&self) -> watch::Receiver<RoleChange> {
        let mut roles = self.0.roles.clone();
        roles.mark_unchanged();
        roles
    }

    /// Returns the node's status: the members, the positions of their logs, and counters for metrics.
    ///
    /// # Errors
    ///
    /// The node has stopped.
    pub async fn status(&self) -> Result<Status, CallError> {
        self.look(|node| node.status()).await
    }

    /// Returns a sentence for each lasting problem of this node that needs an operator: a state that cannot be saved,
    /// a peer whose state or replies differ, and settings that could found a second cluster. Show them wherever your
    /// program shows its [`status`](Self::status).
    ///
    /// # Errors
    ///
    /// The node has stopped.
    pub async fn warnings(&self) -> Result<Vec<String>, CallError> {
        self.look(|node| node.warnings()).await
    }

    /// Waits until the node has stopped. A server should await this alongside its listener, and exit when it
    /// returns.
    ///
    /// # Errors
    ///
    /// The node halted or panicked, instead of being stopped by [`shutdown`](Self::shutdown).
    pub async fn ended(&self) -> Result<(), Failure> {
        let mut ended = self.0.ended.clone();
        let outcome = ended.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
        outcome.unwrap_or(Err(Failure::Cancelled))
    }

    /// Stops the node, and waits until its port and its data directory are released.
    ///
    /// A leader first transfers its leadership, so the cluster does not have to wait for an election timeout.
    /// New calls are rejected, and calls in progress get two election timeouts to finish. A snapshot that is
    /// being written is completed first, and a state on disk is synced and dropped. If the disk hangs, this method waits for as long as it hangs.
    ///
    /// # Errors
    ///
    /// The node had already halted or panicked. The port and the directory are released in that case too.
    pub async fn shutdown(&self) -> Result<(), Failure> {
        let _ = self.0.requests.send(TaskRequest::Stop);
        let mut ended = self.0.ended.clone();
        while ended.changed().await.is_ok() {}
        self.ended().await
    }
}

/// Methods for changing the cluster's membership, leader and version.
///
/// Only the leader accepts these calls. On any other node they fail with [`Refused::NotLeader`], which names
/// the leader. After [`CallError::Undetermined`], check the [`status`](Self::status) to see whether the change
/// was made.
impl<S: StateMachine> Handle<S> {
    /// Adds a learner: a member that receives the log but does not vote. Use [`promote`](Self::promote) to make
    /// it a voter.
    ///
    /// Start the new node first, with an empty directory: see [`Config::new`](crate::Config::new). `address` is
    /// where the other nodes' transports can reach it.
    ///
    /// # Errors
    ///
    /// The id is already a member, the new node has not connected to this node within the timeout, or nothing
    /// answers at `address`.
    pub async fn add_learner(&self, id: impl Into<NodeId>, address: impl ToString) -> Result<(), CallError> {
        let (id, peer_address, began) = (id.into(), address.to_string(), Instant::now());
        let refused = |why| Err(CallError::Refused(why));
        // A membership entry includes the member's disk id, which the new node announces when it connects.
        // Forget any earlier announcement, because a previous process with the same node id may have had a
        // different disk.
        self.look(move |node| node.forget_applicant(id)).await?;
        let disk = loop {
            let (roster, leader) = (self.status().await?.roster, self.0.roles.borrow().leader);
            if let Some(leader) = leader.filter(|&leader| leader != self.0.id) {
                return refused(Refused::NotLeader(leader));
            } else if roster.configuration.members.contains_key(&id) {
                return refused(Refused::Change(ChangeRefused::AlreadyMember(id)));
            } else if let Some(&disk) = roster.applicants.get(&id) {
                break disk;
            } else if began.elapsed() >= self.0.call_timeout {
                return refused(Refused::Change(ChangeRefused::Unreachable(id)));
            }
            sleep(APPLICANT_POLL_INTERVAL).await;
        };
        // Check that `address` is reachable. So far the new node has only connected to us, so a wrong address
        // would otherwise go unnoticed until a later failure.
        let (caller, is_reached) = oneshot::channel();
        self.0.requests.send(TaskRequest::Probe(id, peer_address.clone(), caller)).map_err(|_| ENDED)?;
        if !is_reached.await.map_err(|_| ENDED)? {
            return refused(Refused::Change(ChangeRefused::Unreachable(id)));
        }
        let member = Member { disk, peer_address, client_address: String::new() };
        self.change_members(Change::one(MemberChange::AddLearner { id, member })).await
    }

    /// Promotes a learner to a voter, as soon as it has caught up with the log.
    ///
    /// # Errors
    ///
    /// The node is not a learner, or has not caught up within the timeout. With a large state, catching up can
    /// take longer, so call this again.
    pub async fn promote(&self, id: impl Into<NodeId>) -> Result<(), CallError> {
        self.change_members(Change::one(MemberChange::Promote(id.into()))).await
    }

    /// Removes a member, which may be the leader itself. The removed node halts when it learns of its removal.
    ///
    /// # Errors
    ///
    /// The node is not a member, or the reachable voters would not form a majority without it.
    pub async fn remove(&self, id: impl Into<NodeId>) -> Result<(), CallError> {
        self.change_members(Change::one(MemberChange::Remove(id.into()))).await
    }

    /// Makes an arbitrary membership change, such as updating an address, or several changes at once through
    /// joint consensus.
    ///
    /// # Errors
    ///
    /// The change is not possible, for the reason given in [`ChangeRefused`].
    pub async fn change_members(&self, change: Change) -> Result<(), CallError> {
        self.call(Call::Other(Request::Reconfigure(change))).await.map(drop)
    }

    /// Transfers leadership to the voter `to`, or to the most up-to-date voter if `to` is `None`.
    ///
    /// # Errors
    ///
    /// The target is not a voter, or did not take over in time. This node then remains the leader.
    pub async fn transfer_leadership(&self, to: Option<NodeId>) -> Result<(), CallError> {
        self.call(Call::Other(Request::Transfer(to))).await.map(drop)
    }

    /// Upgrades the cluster version, which enables the commands of this build's feature level
    /// ([`LEVEL`](quorate_core::Model::LEVEL)) and this library's newest formats. Call this after all members
    /// have been restarted with the new build. Older builds cannot join afterwards.
    ///
    /// # Errors
    ///
    /// A member is not connected, or runs an older build. It is not an error if the cluster is already up to
    /// date.
    pub async fn upgrade(&self) -> Result<(), CallError> {
        let newest = Version::new(CLUSTER_VERSION, S::LEVEL);
        // If a member runs an older build, the upgrade may succeed only up to that member's version. Try again
        // in that case, so that the second attempt fails with an error that names the member.
        loop {
            match self.call(Call::Other(Request::Raise(newest))).await {
                Ok(Outcome::Raised(version)) if version != newest => {}
                Ok(_) | Err(CallError::Refused(Refused::Raise(RaiseRefused::Newest(_)))) => return Ok(()),
                Err(error) => return Err(error),
            }
        }
    }
}
