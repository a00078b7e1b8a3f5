//! The directory: the replicated record of which groups exist, and on which hosts their members belong.
//!
//! Every host is a member of the directory's own cluster, so it has a copy even while it reaches no majority. The
//! directory only records. `planner.rs` decides, so that a release can place groups differently and still replay the log.
//! Each command that rests on a decision names the `epoch` of the record that its sender has seen.
//!
//! ```text
//!  Create ─► Unplaced ─ Assign ─► Placed ─ Claim ─► Founding ─ Settle ─► Serving ◄─ Settle ─ Restoring ◄─ Adopt
//!                                    ▲                  │
//!                                    └───── Assign ─────┘   with a new number
//! ```
//!
//! # The rules
//!
//! 1. **A number is founded at most once.** Only the process that has won the `Claim` founds, and only once. If it fails, the
//!    group gets a new number. So empty volumes never replace a group's data.
//! 2. **A group takes calls only while it is `Serving`.** An attempt that is given up has therefore acknowledged nothing.
//! 3. **Files are deleted only on a recorded deletion,** and never because a record is missing. Each member has a folder with a
//!    number of its own, so an old copy of a volume holds no folder that a later member would take for its own.
//! 4. **A name passes to another group only when the earlier group has lost its majority.** Otherwise a host that has not heard
//!    of the change could acknowledge a write that is about to be deleted.

pub(super) mod planner;
#[cfg(test)]
mod tests;

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Bound;

use serde::{Deserialize, Serialize};

use super::MemberId;
use super::names::family_of;
use crate::raft::{NodeId, Version};
use crate::replica::Context;
use crate::typed::Model;

/// The number of members of a group, if the cluster has as many hosts.
pub(super) const REPLICAS: usize = 3;

/// The most groups in a cluster.
const MAX_GROUPS: usize = 16_384;

/// The state of the directory. It is public only as the type of a driver's handle.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Directory {
    pub(super) hosts: BTreeMap<NodeId, HostRecord>,
    pub(super) kinds: BTreeMap<String, KindRecord>,
    pub(super) groups: BTreeMap<String, Group>,
    pub(super) deletions: BTreeMap<MemberId, Deletion>,
    last_number: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HostRecord {
    pub(super) offer: Offer,
    pub(super) is_drained: bool,
}

/// What a host can run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// The file descriptors that its members may use together.
    pub(super) descriptors: u64,
    /// The kinds of its build, each with its newest version and the descriptors that a member needs.
    pub(super) kinds: BTreeMap<String, (Version, u64)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KindRecord {
    /// The version with which new groups begin, and to which the others are upgraded.
    pub(super) version: Version,
    pub(super) descriptors: u64,
    pub(super) groups: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Phase {
    Unplaced,
    Placed,
    Founding,
    /// The first member begins with the state of a backup.
    Restoring,
    Serving,
}

/// The place of one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Seat {
    pub(super) host: NodeId,
    pub(super) member: MemberId,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Group {
    pub(super) kind: String,
    /// The number that tells this group from all others that have had its name.
    pub(super) number: u64,
    pub(super) phase: Phase,
    /// A number that changes with the seats.
    pub(super) epoch: u64,
    /// The members that the group should have. The first founds the group, and should lead it.
    pub(super) seats: Vec<Seat>,
    /// The members that go once all others have their votes.
    pub(super) leaving: Vec<Seat>,
    /// Whether the group's leader has reported that its voters are those of `seats`.
    pub(super) is_settled: bool,
    /// Whether such a report has ever had several voters. A member that is the only voter of this group comes from an old copy of
    /// a volume, and would acknowledge writes that the others never see.
    pub(super) has_peers: bool,
    /// The version of the last report.
    pub(super) version: Version,
}

impl Group {
    fn new(kind: &str, epoch: u64) -> Self {
        let (seats, leaving, version) = (Vec::new(), Vec::new(), Version::FIRST);
        Self {
            kind: kind.into(),
            number: 0,
            phase: Phase::Unplaced,
            epoch,
            seats,
            leaving,
            is_settled: false,
            has_peers: false,
            version,
        }
    }

    pub(super) fn hosts(&self) -> impl Iterator<Item = NodeId> + Clone {
        self.seats.iter().map(|it| it.host)
    }

    pub(super) fn all_seats(&self) -> impl Iterator<Item = Seat> {
        self.seats.iter().chain(&self.leaving).copied()
    }

    pub(super) fn seat_at(&self, host: NodeId) -> Option<Seat> {
        self.all_seats().find(|it| it.host == host)
    }

    pub(super) fn takes_calls(&self) -> bool {
        self.phase == Phase::Serving
            || (self.phase == Phase::Founding && planted!("unfinished-group-takes-calls"))
    }
}

/// The order to delete a member's files, until its host has done so.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Deletion {
    pub(super) host: NodeId,
    /// If the whole group ends: its name, and the number of its members that are no majority.
    pub(super) ends: Option<(String, usize)>,
}

/// A command of the directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    Register {
        host: NodeId,
        offer: Offer,
    },
    Drain {
        host: NodeId,
        is_drained: bool,
    },
    /// Gives up the deletions at a drained host that has left the cluster, and then its record once it has no seat.
    Forget {
        host: NodeId,
    },
    /// Creates one group, or all groups of a set. `replicas` is the number of members that each gets.
    Create {
        names: Vec<String>,
        kind: String,
        replicas: usize,
    },
    /// Deletes the group or the set with this name.
    Delete {
        name: String,
    },
    /// Replaces the group `name`, if it exists, by one whose first member has been restored from a backup.
    Adopt {
        name: String,
        kind: String,
        replicas: usize,
        host: NodeId,
        member: MemberId,
    },
    Assign {
        name: String,
        epoch: u64,
        hosts: Vec<NodeId>,
    },
    Claim {
        name: String,
        epoch: u64,
    },
    /// Lets the group take calls. If the report `is_complete`, the leaving members are gone too.
    Settle {
        name: String,
        epoch: u64,
        version: Version,
        is_complete: bool,
    },
    /// Gives a new folder to a member that can never serve again. The old folder stays if the member `is_outdated`, and is
    /// deleted if its group has removed it.
    Renew {
        name: String,
        member: MemberId,
        is_outdated: bool,
    },
    Deleted {
        members: Vec<MemberId>,
    },
    /// Raises each kind to the version of the hosts' build, if they all have the same.
    Upgrade,
}

/// `Err` has the reason why a command has changed nothing.
pub(super) type Reply = Result<(), String>;

const OUTDATED: &str = "the group has changed meanwhile";

impl Model for Directory {
    type Command = Command;
    type Query = ();
    type Reply = Reply;

    fn apply(&mut self, context: Context, command: Command) -> Reply {
        // Numbers follow the clock, so that a directory that is restored or founded again repeats none.
        self.last_number = self.last_number.max(context.unix_ms.saturating_mul(1_000));
        match command {
            Command::Register { host, offer } => self.register(host, offer),
            Command::Drain { host, is_drained } => {
                self.hosts.get_mut(&host).ok_or_else(|| format!("there is no host {host}"))?.is_drained =
                    is_drained;
            }
            Command::Forget { host } => {
                self.hosts.get(&host).filter(|it| it.is_drained).ok_or("the host is not drained")?;
                self.deletions.retain(|_, it| it.host != host);
                if self.groups.values().all(|it| it.seat_at(host).is_none()) {
                    self.hosts.remove(&host);
                }
            }
            Command::Create { names, kind, replicas } => return self.create(&names, &kind, replicas),
            Command::Delete { name } => {
                Vec::from_iter(self.family(&name).map(|it| it.0.clone()))
                    .iter()
                    .for_each(|it| self.delete(it));
            }
            Command::Adopt { name, kind, replicas, host, member } => {
                return self.adopt(name, &kind, replicas, Seat { host, member });
            }
            Command::Assign { name, epoch, hosts } => return self.assign(name, epoch, &hosts),
            Command::Claim { name, epoch } => {
                let group =
                    self.groups.get_mut(&name).filter(|it| (it.epoch, it.phase) == (epoch, Phase::Placed));
                group.ok_or(OUTDATED)?.phase = Phase::Founding;
            }
            Command::Settle { name, epoch, version, is_complete } => {
                return self.settle(&name, epoch, version, is_complete);
            }
            Command::Renew { name, member, is_outdated } => return self.renew(&name, member, is_outdated),
            Command::Deleted { members } => members.iter().for_each(|it| _ = self.deletions.remove(it)),
            Command::Upgrade => return self.upgrade(),
        }
        Ok(())
    }

    fn query(&self, _: Context, (): ()) -> Reply {
        Ok(())
    }
}

/// Returns the newest version of `kind` that all hosts with that kind support.
fn common_version(hosts: &BTreeMap<NodeId, HostRecord>, kind: &str) -> Option<Version> {
    hosts.values().filter_map(|it| Some(it.offer.kinds.get(kind)?.0)).reduce(Version::common)
}

impl Directory {
    /// Returns the group `name`, or the groups of the set `name`.
    pub(super) fn family<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a String, &'a Group)> {
        let prefix = format!("{name}/");
        let set = self.groups.range::<str, _>((Bound::Included(prefix.as_str()), Bound::Unbounded));
        self.groups.get_key_value(name).into_iter().chain(set.take_while(move |it| family_of(it.0) == name))
    }

    /// Returns the hosts at which an earlier group whose name `is_meant` may still have a majority (rule 4).
    pub(super) fn survivors(&self, is_meant: impl Fn(&str) -> bool) -> Vec<NodeId> {
        let mut groups = BTreeMap::<_, Vec<NodeId>>::new();
        for deletion in self.deletions.values() {
            if let Some(end) = deletion.ends.as_ref().filter(|it| is_meant(&it.0)) {
                groups.entry(end).or_default().push(deletion.host);
            }
        }
        let mut hosts =
            Vec::from_iter(groups.into_iter().filter(|(end, hosts)| hosts.len() > end.1).flat_map(|it| it.1));
        hosts.sort_unstable();
        hosts.dedup();
        hosts
    }

    /// Returns whether all hosts support a newer version of some kind that has groups.
    pub(super) fn can_upgrade(&self) -> bool {
        self.kinds
            .iter()
            .any(|(name, kind)| common_version(&self.hosts, name).is_some_and(|it| !kind.version.covers(&it)))
    }

    const fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn register(&mut self, host: NodeId, offer: Offer) {
        for (name, &(version, descriptors)) in &offer.kinds {
            self.kinds
                .entry(name.clone())
                .or_insert(KindRecord { version, descriptors, groups: 0 })
                .descriptors = descriptors;
        }
        let is_drained = self.hosts.get(&host).is_some_and(|it| it.is_drained);
        self.hosts.insert(host, HostRecord { offer, is_drained });
        // A kind without groups has no earlier build to return to.
        for (name, kind) in self.kinds.iter_mut().filter(|it| it.1.groups == 0) {
            kind.version = common_version(&self.hosts, name).unwrap_or(kind.version);
        }
    }

    fn upgrade(&mut self) -> Reply {
        for name in self.kinds.keys() {
            let builds = || self.hosts.iter().filter_map(|(id, it)| Some((id, it.offer.kinds.get(name)?.0)));
            if let Some((host, build)) = builds().find(|(_, own)| builds().any(|it| !own.covers(&it.1))) {
                return Err(format!(
                    "host {host} supports only version {build} of the kind {name:?}; start it with the build of the other hosts"
                ));
            }
        }
        for (name, kind) in &mut self.kinds {
            kind.version = kind.version.at_least(common_version(&self.hosts, name).unwrap_or(kind.version));
        }
        Ok(())
    }

    /// Fails unless the hosts can take `count` further groups of `kind`.
    fn check_room(&self, kind: &str, count: usize, replicas: usize) -> Reply {
        let able = self.hosts.values().filter(|it| it.offer.kinds.contains_key(kind)).count();
        let Some(record) = self.kinds.get(kind).filter(|_| able >= replicas) else {
            return Err(format!(
                "a group needs {replicas} hosts whose build has the kind {kind:?}, and there are {able}; start that build on more hosts"
            ));
        };
        if self.groups.len() + count > MAX_GROUPS {
            return Err(format!("a cluster has at most {MAX_GROUPS} groups; delete some"));
        }
        // A host has at most one member of each group.
        let of_one_copy = self.kinds.values().map(|it| it.groups * it.descriptors).sum::<u64>()
            + count as u64 * record.descriptors;
        let offered: u64 = self.hosts.values().map(|it| it.offer.descriptors.min(of_one_copy)).sum();
        if offered < of_one_copy.saturating_mul(replicas as u64) {
            return Err(format!(
                "the hosts have too few file descriptors, of which a member of this kind needs {}; raise `ulimit -n` and restart \
                 them one by one, or add a host",
                record.descriptors
            ));
        }
        Ok(())
    }

    fn add(&mut self, name: String, group: Group) {
        self.kinds.entry(group.kind.clone()).and_modify(|it| it.groups += 1);
        self.groups.insert(name, group);
    }

    fn create(&mut self, names: &[String], kind: &str, replicas: usize) -> Reply {
        let family = names.first().map_or("", |it| family_of(it));
        let existing = Vec::from_iter(self.family(family));
        if let Some((name, group)) = existing.first() {
            return if existing.len() != names.len() || !names.contains(name) {
                Err(format!("the name {family:?} is in use for another number of groups, such as {name:?}"))
            } else if group.kind != kind {
                Err(format!("{family:?} exists with the kind {:?}", group.kind))
            } else {
                Ok(())
            };
        }
        self.check_room(kind, names.len(), replicas)?;
        for name in names {
            let group = Group::new(kind, self.next_number());
            self.add(name.clone(), group);
        }
        Ok(())
    }

    fn record_deletions(&mut self, seats: impl Iterator<Item = Seat>, ends: Option<&(String, usize)>) {
        self.deletions.extend(seats.map(|it| (it.member, Deletion { host: it.host, ends: ends.cloned() })));
    }

    fn delete(&mut self, name: &str) {
        let Some(group) = self.groups.remove(name) else { return };
        self.kinds.entry(group.kind.clone()).and_modify(|it| it.groups -= 1);
        // A group that has just grown beyond one host may still have a single voter.
        let harmless =
            usize::from(group.seats.len() >= REPLICAS && (group.is_settled || !group.leaving.is_empty()));
        let ends = (group.phase == Phase::Serving).then(|| (name.into(), harmless));
        self.record_deletions(group.all_seats(), ends.as_ref());
    }

    fn adopt(&mut self, name: String, kind: &str, replicas: usize, seat: Seat) -> Reply {
        match self.groups.get(&name) {
            Some(group) if group.kind != kind => {
                return Err(format!("{name:?} has the kind {:?}", group.kind));
            }
            Some(_) => self.delete(&name),
            None if self.family(family_of(&name)).next().is_some() || name.contains('/') => {
                return Err(format!("the set {:?} has no group {name:?}", family_of(&name)));
            }
            None => self.check_room(kind, 1, replicas)?,
        }
        let number = self.next_number();
        self.add(
            name,
            Group { number, phase: Phase::Restoring, seats: [seat].into(), ..Group::new(kind, number) },
        );
        Ok(())
    }

    fn assign(&mut self, name: String, epoch: u64, hosts: &[NodeId]) -> Reply {
        let mut group = self
            .groups
            .get(&name)
            .filter(|it| it.epoch == epoch && !hosts.is_empty())
            .ok_or(OUTDATED)?
            .clone();
        group.epoch = self.next_number();
        if matches!(group.phase, Phase::Unplaced | Phase::Placed | Phase::Founding) {
            self.record_deletions(group.all_seats(), None);
            group =
                Group { number: group.epoch, phase: Phase::Placed, ..Group::new(&group.kind, group.epoch) };
        }
        let seat = |&host| {
            group.seat_at(host).unwrap_or_else(|| Seat { host, member: MemberId(self.next_number()) })
        };
        let seats = Vec::from_iter(hosts.iter().map(seat));
        group.is_settled &=
            seats.len() == group.seats.len() && seats.iter().all(|it| group.seats.contains(it));
        group.leaving = group.all_seats().filter(|it| !seats.contains(it)).collect();
        group.seats = seats;
        self.groups.insert(name, group);
        Ok(())
    }

    fn settle(&mut self, name: &str, epoch: u64, version: Version, is_complete: bool) -> Reply {
        let is_free = |it: &Group| it.phase == Phase::Serving || self.survivors(|it| it == name).is_empty();
        self.groups.get(name).filter(|it| it.epoch == epoch && is_free(it)).ok_or(OUTDATED)?;
        let group = self.groups.get_mut(name).ok_or(OUTDATED)?;
        (group.phase, group.version) = (Phase::Serving, version);
        group.has_peers |= group.seats.len() > 1;
        if is_complete {
            group.is_settled = true;
            let gone = core::mem::take(&mut group.leaving);
            self.record_deletions(gone.into_iter(), None);
        }
        Ok(())
    }

    fn renew(&mut self, name: &str, member: MemberId, is_outdated: bool) -> Reply {
        let number = self.next_number();
        let group = self.groups.get_mut(name).ok_or(OUTDATED)?;
        let seat = group.seats.iter_mut().find(|it| it.member == member).ok_or(OUTDATED)?;
        let old = core::mem::replace(seat, Seat { member: MemberId(number), ..*seat });
        (group.epoch, group.is_settled) = (number, false);
        self.record_deletions((!is_outdated).then_some(old).into_iter(), None);
        Ok(())
    }
}
