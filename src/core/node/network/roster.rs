//! Keeps the table of peers and the [`Roster`] in line with the Raft membership, and records the *applicants*:
//! empty nodes that have connected and are waiting to be added.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::codec::peer::Facts;
use crate::gather::gather;
use crate::node::{Action, Actions, Node, Roster};
use crate::raft::NodeId;
use crate::replica::StateMachine;

/// The maximum number of nodes that are remembered as waiting to be added to the cluster.
const MAX_APPLICANTS: usize = 16;

impl<S: StateMachine> Node<S> {
    /// Handles a membership change: updates the table of peers, drops the state kept for former peers, and
    /// halts if this node was removed.
    ///
    /// Also closes each connection whose peer has another disk id than the new configuration lists. Such a peer
    /// was accepted when this node knew no disk id for it, or an older disk id. It is checked again when it
    /// reconnects.
    pub(in crate::node) fn configuration_changed(&mut self, out: &mut Actions<S>) {
        self.update_peers(out);
        let members = &self.roster.configuration.members;
        let is_other = |peer: &NodeId| {
            let disk = self.links.incarnation(*peer).map(|incarnation| incarnation.disk);
            members.get(peer).is_some_and(|member| disk != Some(member.disk))
        };
        let others: Vec<_> =
            self.links.open().filter(|(peer, _)| is_other(peer)).map(|(_, link)| link).collect();
        for link in others {
            self.close_link(link, out);
        }
        let peers: BTreeSet<NodeId> = gather(self.links.peers());
        self.unpin_former_peers(&peers);
        self.belonging.standing.forget_refusals(|peer| !peers.contains(&peer));
        self.warn_of_settings(out);
        self.review_belonging();
        self.check_removed();
    }

    /// Rebuilds the table of peers from the committed and all later configurations, or from the founders if
    /// there is no configuration yet. Closes the connections of nodes that are not peers any more.
    pub(in crate::node) fn update_peers(&mut self, out: &mut Actions<S>) {
        self.update_roster();
        let members = self.member.as_ref().map(|member| member.replica.raft().acquaintances());
        let now = self.now.mono;
        let gone = match members.filter(|members| !members.is_empty()) {
            Some(members) => {
                let peers = members.iter().map(|(id, member)| (*id, member.peer_address.as_str()));
                self.links.set_peers(peers, &self.belonging.contacts, self.leader, now)
            }
            None => {
                let peers = self.config.founders.iter().map(|(id, at)| (*id, at.peer.as_str()));
                self.links.set_peers(peers, &self.belonging.contacts, self.leader, now)
            }
        };
        for link in gone {
            out.push(Action::CloseLink { link });
            self.forwards_lost(link, out);
        }
    }

    /// Copies the current configuration into the roster, and removes the nodes that have become members from
    /// the list of nodes waiting to be added.
    fn update_roster(&mut self) {
        let Some(member) = &self.member else { return };
        let configuration = member.replica.raft().configuration().clone();
        let waits = |id: &NodeId, disk: &crate::raft::DiskId| {
            configuration.members.get(id).is_none_or(|member| member.disk != *disk)
        };
        let mut applicants = self.roster.applicants.clone();
        applicants.retain(|id, disk| waits(id, disk));
        self.roster = Arc::new(Roster { configuration, applicants });
    }

    /// Forgets that node `id` is waiting to be added. If that node is still running, it reconnects and
    /// reappears within about two seconds.
    ///
    /// The [roster](Roster::applicants) keeps the last disk id that a node has announced, even after the node
    /// has exited. Call this before adding a node, to be sure that the disk id in the roster is current.
    pub fn forget_applicant(&mut self, id: NodeId) {
        Arc::make_mut(&mut self.roster).applicants.remove(&id);
    }

    /// Records the sender of a handshake as waiting to be added, if its disk belongs to no cluster and this
    /// node is a member of a cluster. Adding a member needs the disk id that is recorded here.
    pub(in crate::node) fn note_applicant(&mut self, facts: &Facts) {
        if facts.cluster.is_some() || self.member.is_none() {
            return;
        }
        let is_member = |member: &crate::raft::Member| member.disk == facts.disk;
        let known = self.roster.configuration.members.get(&facts.node).is_some_and(is_member);
        if known || self.roster.applicants.get(&facts.node) == Some(&facts.disk) {
            return;
        }
        let roster = Arc::make_mut(&mut self.roster);
        if roster.applicants.len() >= MAX_APPLICANTS {
            roster.applicants.pop_first();
        }
        roster.applicants.insert(facts.node, facts.disk);
    }
}
