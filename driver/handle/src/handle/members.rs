//! Changes the members, the leader and the version of a cluster.

use quorate_core::clerk::{Call, CallError};
use quorate_core::internal::methods::EmbeddedMethods;
#[cfg(doc)]
use quorate_core::raft::ChangeRefused;
use quorate_core::raft::{CLUSTER_VERSION, Change, MemberChange, NodeId, Version};
use quorate_core::replica::{Outcome, RaiseRefused, Refused, Request, StateMachine};

use super::Handle;
use crate::driver::Driver;

/// Methods for changing the cluster's membership, leader and version.
///
/// Any member takes these calls. They fail with [`Refused::NotLeader`] only if
/// forwarding is turned off. After [`CallError::Undetermined`], check the [`status`](Self::status) to see whether the
/// change was made. A node takes 1,024 such calls at once, and refuses further calls with [`Refused::Busy`].
impl<S: StateMachine, D: Driver> Handle<S, D> {
    /// Founds a new cluster of the peers in this node's `Config`. Start all of them, and then make this call once, at any
    /// of them. At a node that belongs to a cluster, it succeeds and changes nothing. Nodes on loopback
    /// [make the call themselves](crate::Config::may_found).
    ///
    /// **Do not call this at each start.** If all nodes ever start without their volumes, they would then serve an empty
    /// cluster. Let a person or an installation decide, for example through a subcommand or an administrator's request.
    ///
    /// # Errors
    ///
    /// [`CallError::NotFounded`] if a listed peer has a cluster already, or does not connect within the timeout. Nothing
    /// happens later because of such a call. After [`CallError::Undetermined`], call again.
    pub async fn found(&self) -> Result<(), CallError> {
        self.order(|machine, caller| machine.found(caller)).await?.into_result().map(drop)
    }

    /// Removes this node from its cluster, stops it, and waits until its port and its directory are released. Other calls
    /// are refused meanwhile, and those in progress get two election timeouts to finish.
    ///
    /// After a crash or an error, call this again. It also succeeds if the node has left or was removed before. The old
    /// directory never joins again, but a node with the same id and an empty directory can.
    ///
    /// # Errors
    ///
    /// This is the last voter, the others would have no majority, or no leader was reached within the timeout.
    /// The node goes on serving after an error.
    pub async fn leave(&self) -> Result<(), CallError> {
        let result =
            self.order(|machine, caller| machine.leave(caller)).await.and_then(|it| it.into_result());
        let board = &self.0.node.board;
        if result.is_err() && !board.wait_for(|it| Some(it.is_removed)).await {
            return result.map(drop);
        }
        board.wait_for(|it| it.is_released.then_some(Ok(()))).await
    }

    /// Adds a learner: a member that receives the log but does not vote. Use [`promote`](Self::promote) to make
    /// it a voter.
    ///
    /// A node [joins by itself](crate::Config::cluster), so only an id that was [removed](Self::remove) needs this call.
    /// Start the node first, with an empty directory. `address` is
    /// where the other nodes' transports can reach it.
    ///
    /// # Errors
    ///
    /// The id is already a member, or the new node does not answer the leader at `address` within the timeout.
    pub async fn add_learner(&self, id: impl Into<NodeId>, address: impl ToString) -> Result<(), CallError> {
        let (id, address) = (id.into(), address.to_string());
        self.order(move |machine, caller| machine.add_learner(caller, id, address))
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
    /// Its id does not join by itself again, even with an empty directory, but can be [added](Self::add_learner).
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

    /// Transfers leadership to the voter `to`, or to the most up-to-date voter if `to` is `None`. Succeeds at once if `to`
    /// leads already.
    ///
    /// # Errors
    ///
    /// The target is not a voter, or did not take over in time. The leader then stays.
    pub async fn transfer_leadership(&self, to: Option<NodeId>) -> Result<(), CallError> {
        self.call(Call::Other(Request::Transfer(to))).await.map(drop)
    }

    /// Says where the leader should be. A leader hands over to a voter with a higher `priority`, once that voter has kept
    /// up for twenty election timeouts. The default is 1. The cluster stores the priority.
    ///
    /// # Errors
    ///
    /// The node is not a member.
    pub async fn set_priority(&self, id: impl Into<NodeId>, priority: u8) -> Result<(), CallError> {
        let id = id.into();
        self.order(move |machine, caller| machine.set_priority(caller, id, priority))
            .await?
            .into_result()
            .map(drop)
    }

    /// Sets the cluster's time back to that of the voters' clocks. Call this at any member if [health](Self::health) says that
    /// the time is ahead, and the clocks are right again.
    ///
    /// **[`Context::unix_ms`](quorate_core::Context::unix_ms) then decreases once.** The times that your state has stored stay
    /// as they are. So a deadline from before the call comes later by the difference, unless a command sets it again.
    ///
    /// # Errors
    ///
    /// The cluster still has the version of release 0.2, so [`upgrade`](Self::upgrade) must come first. The call can be repeated.
    pub async fn align_time(&self) -> Result<(), CallError> {
        self.order(|machine, caller| machine.align_time(caller)).await?.into_result().map(drop)
    }

    /// Upgrades the cluster version, which enables the commands of this build's feature level
    /// ([`LEVEL`](quorate_core::Model::LEVEL)) and this library's newest formats. Call this after all members
    /// have been restarted with the new build. Older builds cannot join afterwards.
    ///
    /// With a database, the call succeeds only once every member has applied the upgrade, even if an earlier call has put
    /// it into the log. Deploy no further build until then.
    ///
    /// # Errors
    ///
    /// A member is not connected, or runs an older build. It is not an error if the cluster is already up to
    /// date. After [`CallError::UpgradeUnfinished`], which names the members that lag, call this again.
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

    /// Returns whether [`upgrade`](Self::upgrade) waits until all members have applied the upgrade.
    pub(crate) async fn awaits_upgrades(&self) -> Result<bool, CallError> {
        self.ask(|machine, sender| _ = sender.send(machine.awaits_upgrades())).await
    }
}
