//! Raises the version of the cluster on command, if all members support a higher one. A new cluster
//! begins with the newest version.

use alloc::format;
use alloc::string::String;

use super::Node;
use crate::codec::announcement::Announcement;
use crate::codec::peer::Facts;
use crate::raft::{CLUSTER_VERSION, NodeId, Version};
use crate::replica::{self, RaiseRefused, Request, StateMachine};

impl<S: StateMachine> Node<S> {
    /// The version to which the applied log has raised the cluster.
    pub fn version(&self) -> Version {
        self.member.as_ref().map_or(Version::FIRST, |member| member.replica.version())
    }

    /// The newest version that this build supports, including its state machine.
    pub const fn can_do(&self) -> Version {
        Version::new(CLUSTER_VERSION, S::LEVEL)
    }

    /// The version to which a leader may raise the cluster: the highest that all members support,
    /// learners included.
    ///
    /// Only the handshake of an open connection with the member's disk counts. Since an earlier
    /// connection, the node may have been restarted with an older build.
    pub(super) fn next_version(&self, wanted: Version) -> Result<Version, RaiseRefused> {
        let current = self.version();
        let mut next = self.can_do().common(wanted);
        let mut least: Option<(NodeId, Version)> = None;
        let members = self.member.as_ref().map(|member| &member.replica.raft().configuration().members);
        for (&id, member) in members.into_iter().flatten().filter(|(id, _)| **id != self.config.raft.id) {
            let incarnation = self.links.link_of(id).and_then(|_| self.links.incarnation(id));
            let incarnation = incarnation
                .filter(|incarnation| incarnation.disk == member.disk)
                .ok_or(RaiseRefused::Absent(id))?;
            let common = next.common(incarnation.announcement.can_do);
            if common != next {
                least = Some((id, incarnation.announcement.can_do));
            }
            next = common;
        }
        match least {
            _ if next != current && next.covers(&current) => Ok(next),
            Some((id, version)) => Err(RaiseRefused::Outdated(id, version)),
            None => Err(RaiseRefused::Newest(current)),
        }
    }

    /// Raises a cluster that this process has founded to the newest version, because a new cluster
    /// has no older build to return to. This happens right after the first commit, since the first
    /// commands often set users and limits.
    pub(super) fn raise_new_cluster(&mut self) {
        let Some(asked) = self.startup.raised_in_term else { return };
        if self.version() != Version::FIRST {
            self.startup.raised_in_term = None;
            return;
        }
        // Propose once in each term: the entry of a former leader may have been truncated.
        let raft = self.member.as_ref().map(|member| member.replica.raft());
        if !self.leads() || asked == self.term || raft.is_none_or(|raft| raft.status().commit <= 1) {
            return;
        }
        match self.next_version(self.can_do()) {
            Ok(version) => {
                self.startup.raised_in_term = Some(self.term);
                let (tag, request) = (self.requests.tag(), Request::Raise(version));
                let deadline = self.now.mono.saturating_add(self.config.request_timeout);
                self.inbox.push(replica::Event::Request { tag, client: 0, deadline, request });
            }
            Err(RaiseRefused::Absent(_)) => {}
            Err(_) => self.startup.raised_in_term = None,
        }
    }

    /// The text that rejects a peer whose build is older than the cluster version. `None` if it is
    /// new enough.
    pub(super) fn is_too_old(&self, facts: &Facts, announcement: &Announcement) -> Option<String> {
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
