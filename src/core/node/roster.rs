//! Keeps the table of peers and the [`Roster`] in step with the membership.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::{Action, Actions, Node, Roster};
use crate::codec::peer::Facts;
use crate::raft::NodeId;
use crate::replica::StateMachine;

/// The most nodes that are remembered as waiting to be added.
const MAX_APPLICANTS: usize = 16;

impl<S: StateMachine> Node<S> {
    /// The membership has changed. Drops the state kept for former peers, and closes connections
    /// whose disk is not the member's. Such a peer was accepted when this node knew no disks or an
    /// older one. It is checked again when it reconnects.
    pub(super) fn configuration_changed(&mut self, out: &mut Actions<S>) {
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
        let peers: BTreeSet<NodeId> = self.links.peers().collect();
        self.unpin_former_peers(&peers);
        self.rejections.retain(&peers);
        self.check_removed();
    }

    /// Updates the table of peers from the configurations in force, or from the founders before
    /// there is one.
    pub(super) fn update_peers(&mut self, out: &mut Actions<S>) {
        self.update_roster();
        let members = self.member.as_ref().map(|member| member.replica.raft().acquaintances());
        let now = self.now.mono;
        let gone = match members.filter(|members| !members.is_empty()) {
            Some(members) => {
                let peers = members.iter().map(|(id, member)| (*id, member.peer_address.as_str()));
                self.links.set_peers(peers, self.leader, now)
            }
            None => {
                let peers = self.config.founders.iter().map(|(id, at)| (*id, at.peer.as_str()));
                self.links.set_peers(peers, self.leader, now)
            }
        };
        for link in gone {
            out.push(Action::CloseLink { link });
            self.forwards_lost(link, out);
        }
    }

    /// Copies the current configuration into the roster, and drops applicants that have become
    /// members.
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

    /// Forgets that node `id` waits to be added. If it still runs, it connects again within about two seconds.
    ///
    /// The [roster](Roster::applicants) keeps the last disk that a node has announced, even after that node has
    /// ended. Call this before you add a node, to be sure that the disk is its current one.
    pub fn forget_applicant(&mut self, id: NodeId) {
        Arc::make_mut(&mut self.roster).applicants.remove(&id);
    }

    /// Records a node whose disk belongs to no cluster and that greets a formed one: it can be
    /// added.
    pub(super) fn note_applicant(&mut self, facts: &Facts) {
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
