//! What a [host of groups](crate::groups) asks of its members, and tells them.

use alloc::string::String;
use alloc::vec::Vec;

use super::Embedded;
use crate::node::LinkId;
use crate::raft::NodeId;
use crate::replica::StateMachine;
use crate::time::Micros;

/// The committed membership, as a leader sees it.
#[derive(Debug)]
pub(crate) struct Membership {
    /// The voters and the learners.
    pub(crate) all: Vec<NodeId>,
    /// The voters that are connected, and those of them whose last report says that they are ready. The leader is in both.
    pub(crate) connected: Vec<NodeId>,
    pub(crate) ready: Vec<NodeId>,
}

impl<S: StateMachine, T> Embedded<S, T> {
    /// Returns the membership if this node leads, and no change is in progress.
    pub(crate) fn led_membership(&self) -> Option<Membership> {
        let node = &self.node;
        let raft = node.replica().filter(|_| node.belonging.is_settled_leader(node.scene()))?.raft();
        let is_own = |id: &NodeId| *id == node.situation.id();
        let voters = raft.configuration().voters.iter().copied();
        let connected =
            Vec::from_iter(voters.filter(|id| is_own(id) || node.network.links.link_of(*id).is_some()));
        let is_ready =
            |id: &NodeId| is_own(id) || node.reports().current(*id).is_some_and(|it| !it.is_unready);
        Some(Membership {
            all: raft.configuration().members.keys().copied().collect(),
            ready: connected.iter().copied().filter(is_ready).collect(),
            connected,
        })
    }

    pub(crate) fn is_only_voter(&self) -> bool {
        planted!("old-founder-takes-calls" => return false);
        let Some((replica, identity)) = self.node.replica().zip(self.node.situation.identity) else {
            return false;
        };
        // A repaired node may be replaying the entries in which its lost disk was the only voter.
        let members = replica.raft().configuration();
        members.voters[..] == [identity.node] && members.names(identity.node, identity.disk)
    }

    /// Returns the state with its index, unless it is missing, lent or doubted.
    pub(crate) fn trusted_state(&self) -> Option<(&S, u64)> {
        let replica = self.node.replica()?;
        let is_whole = !replica.is_state_lent() && !replica.is_state_lost() && !replica.is_doubted();
        (is_whole && self.applied() > 0).then(|| (replica.state(), self.applied()))
    }

    /// Returns the warnings of this node that do not concern the presence of its peers.
    pub(crate) fn own_warnings(&self) -> impl Iterator<Item = String> {
        self.node.warnings().into_iter().chain(self.migrating.warning()).chain(self.key_warning())
    }

    /// Tells the peers at the next step whether this node is ready, because its next report may be far away.
    pub(crate) const fn report_readiness(&mut self) {
        self.pulse.hasten();
    }

    /// Returns whether the group has had no entry and no other change for some rounds.
    pub(crate) fn is_idle(&self) -> bool {
        self.node.timers.cadence.is_idle(|| self.node.sight())
    }

    /// Sets the time by which the rounds are put off while the group has writes.
    pub(crate) const fn delay_rounds(&mut self, delay: Micros) {
        self.node.timers.cadence.busy_delay = delay;
    }

    /// Lets this member gather calls as any node does, because the program calls it without a client.
    #[doc(hidden)]
    pub const fn expect_own_callers(&mut self) {
        self.node.situation.options.gathering = crate::node::options::GATHERING;
    }

    /// Fails the attempt `link` to reach `peer`, whose host is silent. The next attempt waits for [`resume_dials`](Self::resume_dials).
    pub(crate) fn suspend_dials(&mut self, link: LinkId, peer: NodeId) {
        self.node.network.links.suspend_dials(peer);
        self.closed(link, "its host is silent");
    }

    /// Lets this node dial `peer` again. Returns whether it needs a step for that.
    pub(crate) fn resume_dials(&mut self, peer: NodeId, now: Micros) -> bool {
        let is_resumed = self.node.network.links.resume_dials(peer, now);
        if is_resumed {
            self.events.push(crate::node::Event::Wake);
        }
        is_resumed
    }
}
