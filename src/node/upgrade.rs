//! Raises the version of the cluster on command, if all members support a higher one. A new cluster
//! begins with the newest version.

use alloc::format;
use alloc::string::String;

use super::Node;
use crate::codec::announcement::Announcement;
use crate::codec::peer::Facts;
use crate::raft::{CLUSTER_VERSION, NodeId, Version};
use crate::replica::{self, RaiseRefused, Refused, Request, StateMachine};

impl<S: StateMachine> Node<S> {
    /// The version to which the applied log has raised the cluster.
    pub fn version(&self) -> Version {
        self.member.as_ref().map_or(Version::FIRST, |member| member.replica.version())
    }

    /// The newest version that this build supports, including its state machine.
    pub const fn can_do(&self) -> Version {
        Version::new(CLUSTER_VERSION, S::LEVEL)
    }

    /// To what a leader may raise the log: what every member can do, learners included, by the handshake of the connection that is
    /// open to it, with its disk. What was said on an earlier connection does not count: the node may run an older build by now.
    pub(super) fn next_version(&self, wanted: Version) -> Result<Version, RaiseRefused> {
        let current = self.version();
        let mut next = self.can_do().common(wanted);
        let mut least: Option<(NodeId, Version)> = None;
        let members = self.member.as_ref().map(|member| &member.replica.raft().configuration().members);
        for (&id, member) in members.into_iter().flatten().filter(|(id, _)| **id != self.config.raft.id) {
            let speaker = self.links.link_of(id).and_then(|_| self.links.speaker(id));
            let speaker =
                speaker.filter(|speaker| speaker.disk == member.disk).ok_or(RaiseRefused::Absent(id))?;
            let common = next.common(speaker.said.can_do);
            if common != next {
                least = Some((id, speaker.said.can_do));
            }
            next = common;
        }
        match least {
            _ if next != current && next.covers(&current) => Ok(next),
            Some((id, version)) => Err(RaiseRefused::Outdated(id, version)),
            None => Err(RaiseRefused::Newest(current)),
        }
    }

    /// A request as the replica is to have it: to what the log is raised is for the leader's node to say.
    #[inline]
    pub(super) fn decided(&self, request: Request) -> Result<Request, Refused> {
        match request {
            Request::Raise(wanted) => self.next_version(wanted).map(Request::Raise).map_err(Refused::Raise),
            other => Ok(other),
        }
    }

    /// A cluster that this process has founded begins with the newest version: nobody has a reason yet to go back to an older build.
    /// It is raised right after its first commit, because its first commands are often those that set users and limits.
    pub(super) fn begin_with_newest(&mut self) {
        let Some(asked) = self.founded else { return };
        if self.version() != Version::FIRST {
            self.founded = None;
            return;
        }
        // Once a term: what a former leader has appended may have been cut off.
        let raft = self.member.as_ref().map(|member| member.replica.raft());
        if !self.leads() || asked == self.term || raft.is_none_or(|raft| raft.status().commit <= 1) {
            return;
        }
        match self.next_version(self.can_do()) {
            Ok(version) => {
                self.founded = Some(self.term);
                let (tag, request) = (self.requests.tag(), Request::Raise(version));
                let deadline = self.now.mono.saturating_add(self.config.request_timeout);
                self.inbox.push(replica::Event::Request { tag, client: 0, deadline, request });
            }
            Err(RaiseRefused::Absent(_)) => {}
            Err(_) => self.founded = None,
        }
    }

    /// Why a node cannot belong to this cluster any more: its build is older than what the log holds.
    pub(super) fn is_too_old(&self, facts: &Facts, said: &Announcement) -> Option<String> {
        let version = self.version();
        let is_ours =
            facts.cluster.is_none() || facts.cluster == self.identity.and_then(|identity| identity.cluster);
        (is_ours && !said.can_do.covers(&version)).then(|| {
            format!(
                "this cluster is at version {version}, but node {} supports only {}; start it with \
                 a newer build",
                facts.node, said.can_do
            )
        })
    }
}
