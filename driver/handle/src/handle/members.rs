//! Changes the members, the leader and the version of a cluster.

use quorate_core::clerk::{Call, CallError};
#[cfg(doc)]
use quorate_core::raft::ChangeRefused;
use quorate_core::raft::{CLUSTER_VERSION, Change, MemberChange, NodeId, Version};
use quorate_core::replica::{Outcome, RaiseRefused, Refused, Request, StateMachine};

use super::Handle;
use crate::driver::Driver;

/// Methods for changing the cluster's membership, leader and version.
///
/// Only the leader accepts these calls. On any other node they fail with [`Refused::NotLeader`], which names
/// the leader. After [`CallError::Undetermined`], check the [`status`](Self::status) to see whether the change
/// was made.
impl<S: StateMachine, D: Driver> Handle<S, D> {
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
        let (id, address) = (id.into(), address.to_string());
        self.ask(move |machine, caller| machine.add_learner(caller, id, address))
            .await?
            .into_result()
            .map(drop)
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
