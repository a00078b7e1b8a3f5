//! Calls to a running node, from any task.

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
use crate::request::TaskRequest;

/// The error of a call to a node that has ended.
const ENDED: CallError = CallError::Refused(Refused::Stopping);

/// How often [`Handle::add_learner`] looks whether the new node has connected.
const APPLICANT_POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) struct Shared<S: StateMachine> {
    pub(crate) id: NodeId,
    pub(crate) call_timeout: Duration,
    pub(crate) requests: mpsc::UnboundedSender<TaskRequest<S>>,
    pub(crate) roles: watch::Receiver<RoleChange>,
    pub(crate) ended: watch::Receiver<Option<Result<(), Failure>>>,
    /// The level to which the log that this node has applied has raised the state machine.
    pub(crate) level: Arc<AtomicU64>,
}

/// A running node. Clones are cheap, and call the same node. The node stops when the last one is dropped.
///
/// Calls wait through a failover, for up to [`Config::call_timeout`](crate::Config::call_timeout). Calls that
/// are in progress together may run in any order. Dropping the future of a call does not cancel it: a write may
/// still run, but at most once.
///
/// A node takes 65,536 calls with 256 MiB at a time, and refuses more as [`Refused::Busy`]. One command may
/// have [`max_entry_bytes`](quorate_core::raft::Config::max_entry_bytes), 16 MiB by default.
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

/// Typed commands and queries.
impl<S: TypedMachine> Handle<S> {
    /// Runs a command exactly once, and returns its reply. By then the command is synced on a majority of disks.
    /// A follower forwards the command to the leader.
    ///
    /// # Errors
    ///
    /// Most often, no majority was reached within the timeout. [`CallError::may_have_run`] says whether the
    /// command may still take effect. If not, it is safe to call again.
    pub async fn write(&self, command: S::Command) -> Result<S::Reply, CallError> {
        let (level, command) = (S::level(&command), typed::encode_checked(&command)?);
        self.require(level).await?;
        typed::decode_reply(self.call(Call::Write(command)).await?)
    }

    /// Answers a query from a state that has every write that was acknowledged before, by any node. The query
    /// is not written to the log, and costs one round trip to a majority.
    ///
    /// # Errors
    ///
    /// No majority was reached within the timeout.
    pub async fn read(&self, query: S::Query) -> Result<S::Reply, CallError> {
        let query = typed::encode_checked(&query)?;
        typed::decode_reply(self.call(Call::Read(query)).await?)
    }

    /// Runs a command exactly once on behalf of a remote client, however often and through whichever nodes the
    /// client sends it.
    ///
    /// [`write`](Self::write) survives the failure of any node but this one. If this process dies, its remote
    /// client does not know whether the write has run. Such a client [opens a session](Self::open_session), and
    /// numbers its writes 1, 2, 3 and so on. It repeats a number until it has the reply, and only then sends the
    /// next. A repeated number gets the first reply again, whatever command comes with it.
    ///
    /// # Errors
    ///
    /// As for `write`, but an error speaks only of this call: an earlier call with the same number may have run.
    /// So after any error, the client repeats the same number. Only [`CallError::Session`] is final: the session
    /// has expired, or the client has already sent a higher number.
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

    /// Fails unless all members understand the commands of level `needed`.
    async fn require(&self, needed: u64) -> Result<(), CallError> {
        let level = || self.0.level.load(Ordering::Acquire);
        if needed > level() {
            // This node may not have applied the upgrade yet.
            self.call(Call::Other(Request::Barrier)).await?;
        }
        match level() {
            cluster if needed > cluster => Err(CallError::NotUpgraded { needed, cluster }),
            _ => Ok(()),
        }
    }
}

/// Calls for any state machine.
impl<S: StateMachine> Handle<S> {
    pub(crate) fn new(shared: Shared<S>) -> Self {
        Self(Arc::new(shared))
    }

    /// Makes a call with bytes. Prefer the typed methods where they apply: a node halts at a command that its
    /// state machine does not [understand](StateMachine::understands).
    ///
    /// # Errors
    ///
    /// The call was not done, or it is unknown whether it was.
    pub async fn call(&self, call: Call) -> Result<Outcome, CallError> {
        let (caller, result) = oneshot::channel();
        self.0.requests.send(TaskRequest::Call(call, caller)).map_err(|_| ENDED)?;
        result.await.unwrap_or(Err(CallError::Undetermined))
    }

    /// Shows the state to a closure, once this node has applied every write that was acknowledged before. This
    /// is a linearizable read without a query type and without serialization.
    ///
    /// `look` runs in the node's task, so it must be quick. If it panics, the caller does, and the node goes on.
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

    /// Like [`inspect`](Self::inspect), but asks no other node. It works without a majority, and the state may be
    /// of any age.
    ///
    /// # Errors
    ///
    /// The node has ended, or has no state yet because it still reads its disk or waits for the founders.
    pub async fn inspect_local<T: Send + 'static>(
        &self,
        look: impl FnOnce(&S) -> T + Send + 'static,
    ) -> Result<T, CallError> {
        let seen = self.look(|node| node.replica().map(|replica| look(replica.state()))).await?;
        seen.ok_or(CallError::Refused(Refused::NoLeader))
    }

    async fn look<T: Send + 'static>(
        &self,
        look: impl FnOnce(&mut Node<S>) -> T + Send + 'static,
    ) -> Result<T, CallError> {
        let (sender, seen) = oneshot::channel();
        let look =
            move |node: &mut Node<S>| drop(sender.send(panic::catch_unwind(AssertUnwindSafe(|| look(node)))));
        self.0.requests.send(TaskRequest::Look(Box::new(look))).map_err(|_| ENDED)?;
        Ok(seen.await.map_err(|_| ENDED)?.unwrap_or_else(|cause| panic::resume_unwind(cause)))
    }

    /// Opens a session for [`write_once`](Self::write_once). Every node accepts its id.
    ///
    /// A session expires after an hour without a write, and a cluster has at most 16,384. Both are settings of
    /// [`Config::node`](crate::Config::node). Ids are easy to guess, so check that a client uses only its own.
    ///
    /// # Errors
    ///
    /// All sessions are in use, or no majority was reached. It is always safe to call again.
    pub async fn open_session(&self) -> Result<SessionId, CallError> {
        // Without a nonce the clerk does not repeat the request after a failover, which is the only loss.
        let nonce = random().map(|it| Bytes::copy_from_slice(&it.to_le_bytes())).unwrap_or_default();
        match self.call(Call::Other(Request::OpenSession { nonce })).await? {
            Outcome::SessionOpened(session) => Ok(session),
            _ => Err(CallError::Undetermined),
        }
    }

    /// Closes a session, and frees its kept reply. Closing one that does not exist is no error.
    ///
    /// # Errors
    ///
    /// No majority was reached. It is always safe to call again.
    pub async fn close_session(&self, session: SessionId) -> Result<(), CallError> {
        self.call(Call::Other(Request::CloseSession { session })).await.map(drop)
    }
}

/// Watching and stopping the node.
impl<S: StateMachine> Handle<S> {
    /// The id of this node.
    pub fn id(&self) -> NodeId {
        self.0.id
    }

    /// Watches this node's role, its term and the leader that it knows. A node that ends becomes a follower
    /// without a leader, and the channel then closes.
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
    /// A leader that is cut off learns of that only after an election timeout, so two nodes may believe for a
    /// moment that they lead. Give the term to outside systems as a fencing token.
    pub fn role(&self) -> watch::Receiver<RoleChange> {
        let mut roles = self.0.roles.clone();
        roles.mark_unchanged();
        roles
    }

    /// The members, the positions of their logs, and counters for metrics.
    ///
    /// # Errors
    ///
    /// The node has ended.
    pub async fn status(&self) -> Result<Status, CallError> {
        self.look(|node| node.status()).await
    }

    /// Waits until the node has ended. A server should wait for this beside its listener, and exit with it.
    ///
    /// # Errors
    ///
    /// The node has not ended by [`shutdown`](Self::shutdown): it has halted or panicked.
    pub async fn ended(&self) -> Result<(), Failure> {
        let mut ended = self.0.ended.clone();
        let outcome = ended.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
        outcome.unwrap_or(Err(Failure::Cancelled))
    }

    /// Stops the node, and waits until its port and its directory are free.
    ///
    /// A leader first hands its leadership over, so the cluster needs no election timeout. New calls are
    /// refused, and those in progress have two election timeouts to end. A snapshot that is being written is
    /// finished, and a disk that hangs delays the return for as long.
    ///
    /// # Errors
    ///
    /// The node has halted or panicked before. Port and directory are free then too.
    pub async fn shutdown(&self) -> Result<(), Failure> {
        let _ = self.0.requests.send(TaskRequest::Stop);
        let mut ended = self.0.ended.clone();
        while ended.changed().await.is_ok() {}
        self.ended().await
    }
}

/// Changing the cluster.
///
/// Only the leader takes these calls. On another node they fail with [`Refused::NotLeader`], which names it.
/// After [`CallError::Undetermined`], look at the [`status`](Self::status) to see whether the change was made.
impl<S: StateMachine> Handle<S> {
    /// Adds a member that receives the log and has no vote. [`promote`](Self::promote) gives it one.
    ///
    /// Start the new node first, with an empty directory: see [`Config::new`](crate::Config::new). `address` is
    /// where the transports of the others reach it.
    ///
    /// # Errors
    ///
    /// The id is a member already, the new node has not connected to this one within the timeout, or nothing
    /// answers at `address`.
    pub async fn add_learner(&self, id: impl Into<NodeId>, address: impl ToString) -> Result<(), CallError> {
        let (id, peer_address, began) = (id.into(), address.to_string(), Instant::now());
        let refused = |why| Err(CallError::Refused(why));
        // A member is bound to its disk, whose name the new node announces when it connects. An earlier
        // process with this id may have announced another one.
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
        // The new node has connected to this one, so a wrong address would show only after a later failure.
        let (caller, is_reached) = oneshot::channel();
        self.0.requests.send(TaskRequest::Probe(id, peer_address.clone(), caller)).map_err(|_| ENDED)?;
        if !is_reached.await.map_err(|_| ENDED)? {
            return refused(Refused::Change(ChangeRefused::Unreachable(id)));
        }
        let member = Member { disk, peer_address, client_address: String::new() };
        self.change_members(Change::one(MemberChange::AddLearner { id, member })).await
    }

    /// Gives a learner a vote, as soon as it has caught up with the log.
    ///
    /// # Errors
    ///
    /// The node is no learner, or has not caught up within the timeout. Call again for a large state.
    pub async fn promote(&self, id: impl Into<NodeId>) -> Result<(), CallError> {
        self.change_members(Change::one(MemberChange::Promote(id.into()))).await
    }

    /// Removes a member, which may be this leader. The removed node halts when it learns of that.
    ///
    /// # Errors
    ///
    /// The node is no member, or the remaining voters that are up would be no majority.
    pub async fn remove(&self, id: impl Into<NodeId>) -> Result<(), CallError> {
        self.change_members(Change::one(MemberChange::Remove(id.into()))).await
    }

    /// Makes any change of the membership, such as a new address, or several steps at once by joint consensus.
    ///
    /// # Errors
    ///
    /// [`ChangeRefused`] says why the change is not possible.
    pub async fn change_members(&self, change: Change) -> Result<(), CallError> {
        self.call(Call::Other(Request::Reconfigure(change))).await.map(drop)
    }

    /// Hands the leadership to a voter, or with `None` to the one that is most up to date.
    ///
    /// # Errors
    ///
    /// That node is no voter, or has not taken over in time. This node then continues to lead.
    pub async fn transfer_leadership(&self, to: Option<NodeId>) -> Result<(), CallError> {
        self.call(Call::Other(Request::Transfer(to))).await.map(drop)
    }

    /// Allows the commands of this build's [`LEVEL`](quorate_core::Model::LEVEL), and the newest formats of this
    /// library. Call it after all members were restarted with the new build. Older builds cannot join afterwards.
    ///
    /// # Errors
    ///
    /// A member is not connected, or runs an older build. A cluster that is up to date is no error.
    pub async fn upgrade(&self) -> Result<(), CallError> {
        let newest = Version::new(CLUSTER_VERSION, S::LEVEL);
        // A member with an older build can limit a raise to a part of the way. The next attempt then names it.
        loop {
            match self.call(Call::Other(Request::Raise(newest))).await {
                Ok(Outcome::Raised(version)) if version != newest => {}
                Ok(_) | Err(CallError::Refused(Refused::Raise(RaiseRefused::Newest(_)))) => return Ok(()),
                Err(error) => return Err(error),
            }
        }
    }
}
