//! Upgrades of the cluster version, which determines what the log may contain.
//!
//! On an operator's command, the leader proposes the highest version that the builds of all members support. A
//! newly founded cluster upgrades itself to the newest version at once. After an upgrade, peers with an older
//! build are rejected in the handshake.

use alloc::format;
use alloc::string::String;

use crate::codec::announcement::Announcement;
use crate::codec::peer::Facts;
use crate::node::Node;
use crate::raft::{CLUSTER_VERSION, EntryKind, LogIndex, NodeId, Recovered, Term, Version};
use crate::replica::{self, Exported, RaiseRefused, Request, StateMachine};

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
        match least {
            _ if next != current && next.covers(&current) => Ok(next),
            Some((id, version)) => Err(RaiseRefused::Outdated(id, version)),
            None => Err(RaiseRefused::Newest(current)),
        }
    }

    /// Returns whether the `recovered` log, which ends at `last`, is that of a cluster before its first upgrade.
    ///
    /// No leader has reached a log of one entry. Empty entries after that may come from an idle server of release 0.1.0,
    /// but an embedded node has them only if it has stopped just after its first election. A cluster that was founded
    /// from an export is new too.
    pub(super) fn is_new_cluster(&self, recovered: &Recovered, last: LogIndex) -> bool {
        let Some(snapshot) = &recovered.snapshot else {
            let empty = recovered.entries.iter().filter(|it| self.is_embedded && it.kind == EntryKind::NoOp);
            return last == 1 + empty.count() as u64;
        };
        self.has_database()
            && snapshot.id.last == Exported::FOUNDING
            && !planted!("cluster-from-an-export-is-not-raised")
    }

    /// Returns whether the `recovered` log is that of a cluster that was restored or recovered, and has done nothing yet.
    ///
    /// Below cluster version 10, such a cluster would give out the session ids of its predecessor's clients again. So it
    /// gets the newest cluster version, but keeps its feature level. The backup remains for a return to an older build.
    ///
    /// A crash during the first start leaves a vote, and perhaps Raft's own entries. It leaves no command, because even
    /// ticks and evictions wait for the upgrade. A snapshot from the term of the vote is the cluster's own, and shows that
    /// an older build has served.
    pub(super) fn is_new_successor(&self, recovered: &Recovered) -> bool {
        let Recovered { vote, snapshot: Some(snapshot), entries, .. } = recovered else { return false };
        self.identity.and_then(|it| it.cluster).is_some_and(|it| crate::storage::session_base(it) != 0)
            && snapshot.configuration.members.keys().eq([&self.config.raft.id])
            && (vote.vote.is_none() || vote.term > snapshot.id.last.term)
            && entries.iter().all(|it| !matches!(it.kind, EntryKind::Command | EntryKind::Configuration))
    }

    /// Upgrades a new cluster to the newest version, because it has no older build to downgrade to.
    ///
    /// Raft takes the upgrade after the leader's first commit. If the state has a feature level or is on disk, requests
    /// wait until the upgrade is applied, since the first commands often migrate a schema. They do not wait for an absent founder.
    #[inline]
    pub(in crate::node) fn raise_new_cluster(&mut self) {
        if let Some(asked) = self.startup.raised_in_term {
            self.startup.awaits_raise = self.advance_first_raise(asked)
                && (self.feature_level > 0 || self.has_database() || self.startup.is_successor)
                && !planted!("call-overtakes-the-first-upgrade");
        }
    }

    /// Returns whether this node, which has last proposed the upgrade in the term `asked`, is about to complete it.
    #[cold]
    fn advance_first_raise(&mut self, asked: Term) -> bool {
        let (current, is_successor) = (self.version(), self.startup.is_successor);
        if current.has_unique_sessions() || (current != Version::FIRST && !is_successor) {
            self.startup.raised_in_term = None;
            return false;
        }
        // Propose the upgrade once in each term, because the entry from an earlier term may have been truncated.
        if !self.leads() || asked == self.term {
            return self.leads() && self.startup.raise.is_some();
        }
        let level = if is_successor { current.machine } else { self.feature_level };
        let version = match self.next_version(Version::new(CLUSTER_VERSION, level)) {
            Ok(version) => version,
            Err(RaiseRefused::Absent(_)) => return false,
            Err(_) => {
                self.startup.raised_in_term = None;
                return false;
            }
        };
        if self.replica().is_some_and(|it| it.raft().has_committed_own_entry()) {
            let (tag, request) = (self.requests.tag(), Request::Raise(version));
            self.startup.raised_in_term = Some(self.term);
            self.startup.raise = Some(tag);
            let deadline = self.now.mono.saturating_add(self.config.request_timeout);
            self.inbox.push(replica::Event::Request { tag, client: 0, deadline, request });
        }
        true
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
