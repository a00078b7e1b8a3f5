//! Upgrades of the cluster version, which determines what the log may contain.
//!
//! On an operator's command, the leader proposes the highest version that the builds of all members support. After an
//! upgrade, peers with an older build are rejected in the handshake. `floor.rs` has the upgrades that need no command.

use alloc::format;
use alloc::string::String;

use crate::codec::announcement::Announcement;
use crate::codec::peer::Facts;
use crate::node::Node;
use crate::raft::{CLUSTER_VERSION, NodeId, Version};
use crate::replica::{RaiseRefused, StateMachine};

impl<S: StateMachine> Node<S> {
    /// Returns the cluster version according to the entries that this node has applied.
    pub fn version(&self) -> Version {
        self.member.as_ref().map_or(Version::FIRST, |member| member.replica.version())
    }

    /// Returns the newest cluster version that this build supports, including the feature level of its state
    /// machine.
    pub const fn can_do(&self) -> Version {
        Version::new(CLUSTER_VERSION, self.feature_level)
    }

    /// Returns the version to which this leader may upgrade the cluster: the highest version up to `wanted`
    /// that all members support, including learners.
    ///
    /// Every member must be connected, with the disk id that the configuration lists. A handshake from an
    /// earlier connection does not count, because the member may have been restarted with an older build since.
    pub(in crate::node) fn next_version(&self, wanted: Version) -> Result<Version, RaiseRefused> {
        let current = self.version();
        let mut next = self.can_do().common(wanted);
        let mut least: Option<(NodeId, Version)> = None;
        let members = self.member.as_ref().map(|member| &member.replica.raft().configuration().members);
        for (&id, member) in members.into_iter().flatten().filter(|(id, _)| **id != self.config.raft.id) {
            let incarnation = self.links.link_of(id).and_then(|_| self.links.incarnation(id));
            let incarnation = incarnation
                .filter(|incarnation| incarnation.disk == member.disk)
                .ok_or(RaiseRefused::Absent(id))?;
            planted!("upgrade-overlooks-an-old-build" => continue);
            let common = next.common(incarnation.announcement.can_do);
            if common != next {
                least = Some((id, incarnation.announcement.can_do));
            }
            next = common;
        }
        // From then on the cluster would stop serving from some of these states, and overwrite them.
        let begins_doubts = next.doubts_states() && !current.doubts_states() && !self.floor.is_below();
        if let Some(&(peer, _)) = self.divergence.lasting().first().filter(|_| begins_doubts) {
            return Err(RaiseRefused::Diverged(peer));
        }
        match least {
            _ if next != current && next.covers(&current) => Ok(next),
            Some((id, version)) => Err(RaiseRefused::Outdated(id, version)),
            None => Err(RaiseRefused::Newest(current)),
        }
    }

    /// Returns the version that all members support, if that is above the cluster's.
    pub(in crate::node) fn due_upgrade(&self) -> Option<Version> {
        // A node that lags may not have applied an upgrade yet.
        let is_current =
            self.replica().is_some_and(|it| it.applied().term == self.term) && self.leader.is_some();
        self.next_version(self.can_do()).ok().filter(|_| is_current && !self.floor.is_below())
    }

    /// Returns a rejection message if the peer's build does not support this cluster's version. Returns `None`
    /// if it does, or if the peer belongs to another cluster.
    pub(in crate::node) fn is_too_old(&self, facts: &Facts, announcement: &Announcement) -> Option<String> {
        let version = self.version();
        let is_ours =
            facts.cluster.is_none() || facts.cluster == self.identity.and_then(|identity| identity.cluster);
        (is_ours && !announcement.can_do.covers(&version)).then(|| {
            format!(
                "this cluster is at version {version}, but node {} supports only {}; start it with \
                 a newer build",
                facts.node, announcement.can_do
            )
        })
    }
}
