//! The health of a host as a whole, and the list of hosts and groups.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::member::Member;
use super::{Host, Life, Tag};
use crate::groups::MemberId;
use crate::groups::directory::Phase;
use crate::groups::directory::planner::Presence;
use crate::node::embedded::{Embedded, Health};
use crate::node::metrics::Page;
use crate::raft::NodeId;
use crate::replica::erased::Erased;
use crate::time::Micros;

/// The time after which a member that is not ready only causes a warning. One group in trouble must not keep its host from
/// serving all others.
const STARTING_TIME: Micros = 30_000_000;

/// The most members that the warnings name.
const MAX_NAMED: usize = 8;

/// The most members whose metrics carry the name of their group.
const MAX_LABELLED: usize = 1_000;

/// The hosts and the groups, as one host knows them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Overview {
    /// The hosts, in the order of their ids.
    pub hosts: Vec<HostStatus>,
    /// The groups, in the order of their names.
    pub groups: Vec<GroupStatus>,
}

/// One host of an [`Overview`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HostStatus {
    /// The host's id.
    pub id: NodeId,
    /// Whether the host that has made the overview hears from this one.
    pub is_reachable: bool,
    /// Whether an operator has drained the host.
    pub is_drained: bool,
    /// The number of its members, including those that are moving in or out.
    pub members: usize,
    /// The number of groups that it should lead.
    pub leaders: usize,
}

/// One group of an [`Overview`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GroupStatus {
    /// The group's name.
    pub name: String,
    /// The name of its kind.
    pub kind: String,
    /// `creating`, `restoring`, `moving` or `serving`. A group that moves serves too.
    pub stage: String,
    /// The hosts on which the members belong, each with the id that names its folder. The first should lead.
    pub members: Vec<(NodeId, MemberId)>,
    /// The hosts whose members are about to leave.
    pub leaving: Vec<NodeId>,
    /// The feature level that the group has last reported.
    pub level: u64,
}

impl<T: Tag> Member<T> {
    fn leads(&self) -> bool {
        self.running().is_some_and(|it| it.machine.node().leads())
    }

    /// Returns what is wrong with this member, apart from silent hosts, which the directory's node reports once for all.
    fn trouble(&self) -> Option<String> {
        let Some(running) = self.running() else { return self.failure.clone() };
        let machine = &running.machine;
        machine
            .why_not_ready()
            .map(|why| format!("it is not ready: {why}"))
            .or_else(|| machine.own_warnings().next())
    }
}

impl<T: Tag, C> Host<T, C> {
    /// Returns the condition of the host as of its last step, or `None` if its member of the directory has ended.
    ///
    /// A host is ready when its member of the directory is, and its other members have started. It can stop if the directory and
    /// each of its groups keep their majorities without it.
    pub fn health(&self) -> Option<Health> {
        let mut health = self.member(MemberId::DIRECTORY)?.health();
        let (directory, own) = (&self.view.directory, self.config.id);
        let serves = |it: &&Member<T>| {
            directory.groups.get(&it.group).is_some_and(|group| it.is_listed && group.phase == Phase::Serving)
        };
        let is_moving =
            |it: &Member<T>| directory.groups.get(&it.group).is_some_and(|group| !group.is_settled);
        let is_starting = |it: &Member<T>| {
            !it.has_been_ready
                && it.failure.is_none()
                && (it.running().is_none() || self.now - it.started_at < STARTING_TIME)
        };
        let members = || self.members.all.values().filter(serves);
        let starting = members().filter(|it| is_starting(it) && !is_moving(it)).count();
        health.not_ready = health.not_ready.or_else(|| {
            if self.life != Life::Serving {
                Some("it stops".into())
            } else if self.members.lacks_descriptors {
                Some(
                    "it has too few file descriptors for its members; raise `ulimit -n`, and restart it"
                        .into(),
                )
            } else if !self.view.is_confirmed() || !directory.hosts.contains_key(&own) {
                Some("it has not caught up with the directory".into())
            } else {
                (starting > 0).then(|| format!("{starting} of its members have not caught up yet"))
            }
        });
        health.needed = health.needed.or_else(|| {
            members().find_map(|it| {
                Some(format!("in the group {:?}, {}", it.group, it.running()?.machine.health().needed?))
            })
        });
        let mut troubles =
            members().filter(|it| !is_starting(it)).filter_map(|it| Some((&it.group, it.trouble()?)));
        health.warnings.extend(
            troubles
                .by_ref()
                .take(MAX_NAMED)
                .map(|(group, why)| format!("the member of the group {group:?}: {why}")),
        );
        health.warnings.extend(
            Some(troubles.count())
                .filter(|it| *it > 0)
                .map(|it| format!("{it} further members are in trouble")),
        );
        health.warnings.extend(self.warnings_of_directory());
        Some(health)
    }

    fn warnings_of_directory(&self) -> Vec<String> {
        let (directory, mut warnings) = (&self.view.directory, Vec::new());
        if !self.view.is_confirmed() {
            return warnings;
        }
        for (id, _) in directory
            .hosts
            .iter()
            .filter(|(id, it)| !it.is_drained && self.peers.members().all(|it| it != **id))
        {
            warnings.push(format!("host {id} is no member of the cluster; if it is gone for good, drain it, so that its members are replaced"));
        }
        if directory.can_upgrade() {
            warnings.push("all hosts support a newer version of a kind; once you need no way back to the earlier build, upgrade".into());
        }
        let is_unknown =
            |id: &&MemberId| !self.members.all.contains_key(id) && !directory.deletions.contains_key(id);
        if let Some(id) = self.members.folders.iter().find(is_unknown) {
            warnings.push(format!(
                "the directory has no record of {} folders, such as {id}; they are from an old copy of the volume or from a \
                 restore that has failed, and stay until you delete them",
                self.members.folders.iter().filter(is_unknown).count()
            ));
        }
        warnings
    }

    /// Returns the host's metrics in the text format of Prometheus, or `None` if its member of the directory has ended. A node's
    /// usual metrics describe that member, except for the readiness, which is the host's. The first 1,000 members, by the names
    /// of their groups, also have a few series with the label `group`.
    pub fn metrics(&self) -> Option<String> {
        let mut page = Page::default();
        page.text = self.member(MemberId::DIRECTORY)?.metrics(&self.health()?);
        let mut members = Vec::from_iter(self.members.all.values().filter(|it| it.is_listed));
        let count = |is_counted: fn(&Member<T>) -> bool| members.iter().filter(|it| is_counted(it)).count();
        page.one("quorate_groups", "The number of groups in the cluster.", self.view.directory.groups.len());
        page.one("quorate_host_members", "The number of members that belong on this host.", members.len());
        page.one(
            "quorate_host_ready_members",
            "The number of those that are ready.",
            count(|it| it.is_ready),
        );
        page.one("quorate_host_leaders", "The number of those that lead.", count(Member::leads));
        members.sort_unstable_by_key(|it| &it.group);
        members.truncate(MAX_LABELLED);
        let mut by_group = |name, help, value: fn(&Member<T>) -> u64| {
            page.by(name, help, "group", members.iter().map(|it| (&it.group, value(it))));
        };
        by_group("quorate_group_ready", "1 if this host's member is ready.", |it| it.is_ready.into());
        by_group("quorate_group_leader", "1 if this host's member leads.", |it| it.leads().into());
        by_group(
            "quorate_group_applied_index",
            "The last entry that this host's member has applied.",
            |it| it.running().map_or(0, |it| it.machine.node().replica().map_or(0, |it| it.applied().index)),
        );
        by_group(
            "quorate_group_data_bytes",
            "The size of the state or the database, or of its last snapshot.",
            |it| it.running().map_or(0, |it| it.machine.data_bytes()),
        );
        Some(page.text)
    }

    /// Returns the running members of groups, each with the name of its group.
    pub fn members(&self) -> impl Iterator<Item = (MemberId, &str, &Embedded<Erased, T>)> {
        self.members.all.iter().filter_map(|(id, it)| Some((*id, it.group.as_str(), &*it.running()?.machine)))
    }

    /// Returns the hosts and the groups in this host's copy of the directory.
    pub fn overview(&self) -> Overview {
        let directory = &self.view.directory;
        let hosts = directory.hosts.iter().map(|(&id, host)| HostStatus {
            id,
            is_reachable: self.peers.presence(id, self.now) != Presence::Silent,
            is_drained: host.is_drained,
            members: directory.groups.values().filter(|it| it.seat_at(id).is_some()).count(),
            leaders: directory.groups.values().filter(|it| it.hosts().next() == Some(id)).count(),
        });
        let groups = directory.groups.iter().map(|(name, group)| GroupStatus {
            name: name.clone(),
            kind: group.kind.clone(),
            stage: String::from(match group.phase {
                Phase::Unplaced | Phase::Placed | Phase::Founding => "creating",
                Phase::Restoring => "restoring",
                Phase::Serving if group.is_settled => "serving",
                Phase::Serving => "moving",
            }),
            members: group.seats.iter().map(|it| (it.host, it.member)).collect(),
            leaving: group.leaving.iter().map(|it| it.host).collect(),
            level: group.version.machine,
        });
        Overview { hosts: hosts.collect(), groups: groups.collect() }
    }

    /// Returns whether this host's copy of the directory records the deletion of `member`.
    #[cfg(feature = "testing")]
    pub(in crate::groups) fn records_deletion(&self, member: MemberId) -> bool {
        self.view.directory.deletions.contains_key(&member)
    }
}
