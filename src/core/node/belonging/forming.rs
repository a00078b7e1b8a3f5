//! Tells the node's side what the start has found in the directory, and how far the formation of the cluster is.

use alloc::format;
use core::mem;

use super::founding::Founded;
use super::{Belonging, Talks};
use crate::codec::peer::Facts;
use crate::node::context::Situation;
use crate::node::network::links::Links;
use crate::raft::{Configuration, DiskId, EntryKind, NodeId, Recovered};
use crate::replica::StateMachine;
use crate::storage::{ClusterId, FileName, Identity, home_of, is_successor};

impl Belonging {
    /// Takes note of the `folders` with old files that recovery has found, and of the clusters that they name.
    pub(in crate::node) fn remember_folders(&mut self, folders: &[FileName]) {
        for folder in folders {
            self.standing.remember(home_of(*folder), false);
            if let FileName::Damaged { disk, .. } = *folder {
                self.standing.remember_disk(disk);
            }
        }
    }

    /// Keeps this node from founding a cluster, and from joining any other than `home`, to which its lost `disk` belonged.
    pub(in crate::node) fn remember_database(&mut self, home: Option<ClusterId>, disk: Option<DiskId>) {
        self.standing.remember(home.map(|it| it as u64), true);
        if let Some(disk) = disk {
            self.standing.remember_disk(disk.0 as u64);
        }
    }

    /// Starts with an empty directory, whose id is `disk`.
    pub(in crate::node) fn begin_empty<S: StateMachine>(&mut self, disk: DiskId, cx: &mut Talks<'_, S>) {
        self.standing.begin_empty(disk, cx.node.now.mono);
        if let Some(why) = self.standing.why_unfounded() {
            cx.out.warn(format!("this node waits: {why}"));
        }
    }

    /// Tells the node's side that the directory belongs to a cluster. A founder is on probation if `recovered` is the
    /// log of a new cluster that has no command yet. A restored or recovered cluster starts from a snapshot,
    /// and its only member has not served until it has voted for itself.
    pub(in crate::node) fn begin_membership(&mut self, recovered: &Recovered, node: &Situation) {
        let Some(Identity { node: own, disk, cluster: Some(cluster), .. }) = node.identity else { return };
        self.standing.begin_formed(disk, cluster);
        let is_alone =
            recovered.snapshot.as_ref().is_some_and(|it| it.configuration.members.keys().eq([&own]));
        self.is_restored = is_successor(cluster)
            && is_alone
            && recovered.vote.vote.is_none()
            && recovered.entries.is_empty();
        if self.is_restored {
            self.standing.begin_restored(node.now.mono);
        }
        let count = |kind| recovered.entries.iter().filter(|entry| entry.kind == kind).count();
        if let Some(first) = recovered.entries.iter().next().filter(|it| it.id.index == 1)
            && recovered.snapshot.is_none()
            && (count(EntryKind::Configuration), count(EntryKind::Command)) == (1, 0)
            && let Ok(Configuration { members, .. }) = Configuration::from_cbor(&first.data)
            && members.contains_key(&own)
        {
            let members = members.into_keys().collect();
            self.standing.begin_probation(members, node.has_founded, node.now.mono);
        }
    }

    pub(in crate::node) fn is_founder(&self) -> bool {
        !self.standing.founding.is_joining()
    }

    /// Handles a call to found a cluster.
    pub(in crate::node) fn ask_to_found(&mut self, links: &Links) -> Founded {
        self.apply_now();
        self.standing.found(|peer| links.link_of(peer).is_some())
    }

    pub(in crate::node) fn await_founding_call(&mut self) {
        self.standing.await_founding_call();
    }

    /// Takes note of the `facts` of a peer that has connected before the formation is complete.
    pub(in crate::node) fn meet_founder(&mut self, facts: &Facts) {
        self.standing.founding.learn(facts.node, facts.disk, facts.cluster);
    }

    /// Takes note that the directory of `peer` belongs to `cluster` now.
    pub(in crate::node) fn note_formed(&mut self, peer: NodeId, cluster: ClusterId) {
        self.standing.founding.formed(peer, cluster);
    }

    /// Returns whether every founder is known to have stored the first configuration of `cluster`. A restored node has no
    /// other founders.
    pub(in crate::node) fn have_all_formed(&self, cluster: ClusterId) -> bool {
        self.is_restored || self.standing.founding.all_formed(cluster)
    }

    /// Returns whether another cluster with this node's name keeps the formation from completing.
    pub(in crate::node) fn is_held(&self) -> bool {
        self.standing.rivals.holds_node()
    }

    /// Marks the formation as complete. Returns `false`, and changes nothing, if it is so already or is held.
    pub(in crate::node) fn complete(&mut self) -> bool {
        !self.is_held() && !mem::replace(&mut self.standing.founding.is_complete, true)
    }
}
