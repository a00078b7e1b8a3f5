//! Keeps the table of peers and the [`Roster`] in line with the Raft membership, and records the *applicants*:
//! empty nodes that have connected and are waiting to be added.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;

use super::Network;
use crate::codec::peer::Facts;
use crate::node::context::Situation;
use crate::node::{LinkId, Roster};
use crate::raft::{Configuration, NodeId, Raft};

/// The maximum number of nodes that are remembered as waiting to be added to the cluster.
const MAX_APPLICANTS: usize = 16;

impl Network {
    #[inline]
    pub(in crate::node) const fn roster(&self) -> &Arc<Roster> {
        &self.roster
    }

    #[cfg(test)]
    pub(in crate::node) fn roster_mut(&mut self) -> &mut Roster {
        Arc::make_mut(&mut self.roster)
    }

    /// Replaces the nodes that are dialled although they are no members.
    pub(in crate::node) fn set_contacts(
        &mut self,
        contacts: BTreeMap<NodeId, String>,
        node: &Situation,
        raft: Option<&Raft>,
    ) {
        if self.contacts != contacts {
            self.contacts = contacts;
            self.update_peers(node, raft);
        }
    }

    #[inline]
    pub(in crate::node) const fn has_dropped(&self) -> bool {
        !self.dropped.is_empty()
    }

    /// Returns the connections of nodes that are not peers any more. The caller must close them.
    pub(in crate::node) fn take_dropped(&mut self) -> Vec<LinkId> {
        mem::take(&mut self.dropped)
    }

    /// Returns each connection whose peer has another disk id than the configuration lists. Such a peer was accepted when
    /// this node knew no disk id for it, or an older disk id. It is checked again when it reconnects.
    pub(in crate::node) fn links_to_other_disks(&self) -> Vec<LinkId> {
        let is_other = |peer: &NodeId| {
            let disk = self.links.incarnation(*peer).map(|incarnation| incarnation.disk);
            self.roster.configuration.members.get(peer).is_some_and(|member| disk != Some(member.disk))
        };
        self.links.open().filter(|(peer, _)| is_other(peer)).map(|(_, link)| link).collect()
    }

    /// Rebuilds the table of peers from the committed and all later configurations, or from the founders if
    /// there is no configuration yet. The connections of former peers are [dropped](Self::take_dropped).
    pub(in crate::node) fn update_peers(&mut self, node: &Situation, raft: Option<&Raft>) {
        if let Some(raft) = raft {
            self.update_roster(raft.configuration().clone());
        }
        let members = raft.map(Raft::acquaintances);
        let now = node.now.mono;
        let gone = match members.filter(|members| !members.is_empty()) {
            Some(members) => {
                let peers = members.iter().map(|(id, member)| (*id, member.peer_address.as_str()));
                self.links.set_peers(peers, &self.contacts, node.leader, now)
            }
            None => {
                let peers = node.config.founders.iter().map(|(id, at)| (*id, at.peer.as_str()));
                self.links.set_peers(peers, &self.contacts, node.leader, now)
            }
        };
        self.dropped.extend(gone);
    }

    /// Copies the current configuration into the roster, and removes the nodes that have become members from
    /// the list of nodes waiting to be added.
    fn update_roster(&mut self, configuration: Configuration) {
        let waits = |id: &NodeId, disk: &crate::raft::DiskId| {
            configuration.members.get(id).is_none_or(|member| member.disk != *disk)
        };
        let mut applicants = self.roster.applicants.clone();
        applicants.retain(|id, disk| waits(id, disk));
        self.roster = Arc::new(Roster { configuration, applicants });
    }

    /// Records the sender of a handshake as waiting to be added, if its disk belongs to no cluster.
    /// Adding a member needs the disk id that is recorded here.
    pub(in crate::node) fn note_applicant(&mut self, facts: &Facts) {
        if facts.cluster.is_some() {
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
