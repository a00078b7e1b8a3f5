//! The program's changes of the groups. Each is one command to the directory, and then a wait until the hosts have followed it.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use bytes::Bytes;

use super::{Action, GroupRef, Purpose, Survey};
use crate::clerk::CallError;
use crate::groups::directory::planner::Presence;
use crate::groups::directory::{Command, Directory, Phase};
use crate::groups::names::{MAX_SET, check_name, family_of};
use crate::groups::{GroupSet, MemberId};
use crate::raft::NodeId;
use crate::replica::{Outcome, Refused};
use crate::time::Micros;

/// The most orders in progress at one host.
const MAX_ORDERS: usize = 1 << 15;

/// A change of the groups. Each can be repeated, except for a restore.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Order {
    /// Creates a group unless it exists, and ends when it takes calls.
    Create(GroupRef),
    /// The same for all groups of a set, with the name of their kind.
    CreateSet(GroupSet, String),
    /// Deletes the group or the set with this name, and ends when it can take no more calls.
    Delete(String),
    /// Replaces or creates a group. The driver has restored a backup into the folder of this member, for this host's id and
    /// [address](super::Placement::address_of).
    Restore(GroupRef, MemberId),
    /// Moves all members away from a host, and ends when it has none.
    Drain(NodeId),
    /// Lets a drained host have members again.
    Undrain(NodeId),
    /// Upgrades all groups to the newest version that all hosts support.
    Upgrade,
}

impl Order {
    fn command(&self, survey: &Survey<'_>) -> Result<Command, String> {
        let replicas = survey.replicas;
        Ok(match self.clone() {
            Self::Create(GroupRef { name, kind }) => {
                check_name(&name)?;
                Command::Create { names: [name].into(), kind, replicas }
            }
            Self::CreateSet(set, kind) => {
                check_name(set.name())?;
                if !(1..=MAX_SET as usize).contains(&set.groups().len()) {
                    return Err(format!("a set has 1 to {MAX_SET} groups"));
                }
                Command::Create { names: set.groups().collect(), kind, replicas }
            }
            Self::Delete(name) => check_name(&name).map(|()| Command::Delete { name })?,
            Self::Restore(GroupRef { name, kind }, member) => {
                check_name(family_of(&name))?;
                Command::Adopt { name, kind, replicas, host: survey.host, member }
            }
            Self::Drain(host) => Command::Drain { host, is_drained: true },
            Self::Undrain(host) => Command::Drain { host, is_drained: false },
            Self::Upgrade => Command::Upgrade,
        })
    }

    /// Returns the number of groups for which this recorded order is not finished.
    fn left(&self, directory: &Directory) -> usize {
        let groups = directory.groups.values();
        match self {
            Self::Create(GroupRef { name, .. }) | Self::Restore(GroupRef { name, .. }, _) => {
                usize::from(directory.groups.get(name).is_some_and(|it| !it.takes_calls()))
            }
            Self::CreateSet(set, _) => directory.family(set.name()).filter(|it| !it.1.takes_calls()).count(),
            Self::Delete(name) => directory.survivors(|it| family_of(it) == name).len(),
            Self::Drain(host) => groups.filter(|it| it.seat_at(*host).is_some()).count(),
            Self::Undrain(_) => 0,
            Self::Upgrade => groups
                .filter(|it| {
                    directory.kinds.get(&it.kind).is_some_and(|kind| !it.version.covers(&kind.version))
                })
                .count(),
        }
    }

    /// Says what is missing, and what may be the reason.
    fn explain(&self, survey: &Survey<'_>) -> String {
        let (directory, list) = (&survey.view.directory, |hosts: Vec<NodeId>| {
            Vec::from_iter(hosts.iter().map(ToString::to_string)).join(", ")
        });
        let family = match self {
            Self::Create(GroupRef { name, .. })
            | Self::Restore(GroupRef { name, .. }, _)
            | Self::Delete(name) => family_of(name),
            Self::CreateSet(set, _) => set.name(),
            Self::Drain(_) | Self::Undrain(_) | Self::Upgrade => "",
        };
        let survivors = directory.survivors(|it| family_of(it) == family);
        if !survivors.is_empty() {
            return format!(
                "the earlier group {family:?} may still run at host {}; start those hosts, or drain and remove each that is gone for good",
                list(survivors)
            );
        }
        let silent = Vec::from_iter(
            directory
                .hosts
                .keys()
                .copied()
                .filter(|it| survey.peers.presence(*it, survey.now) == Presence::Silent),
        );
        let hint = match self {
            _ if !silent.is_empty() => format!("host {} is silent", list(silent)),
            Self::Drain(_) => {
                "a member moves only to a host that has room and none of the group's other members".into()
            }
            _ => "the health of the hosts shows members that are in trouble".into(),
        };
        format!("{} groups are left, and {hint}", self.left(directory))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The command waits until all hosts that answer have said what they can run.
    Due,
    Sent,
    /// The directory has recorded the command at this time.
    Recorded(Micros),
}

struct OpenOrder<C> {
    tag: C,
    order: Order,
    stage: Stage,
    /// The amount of work that was left at the last look, and the time since which it has not shrunk.
    progress: Option<(usize, Micros)>,
}

pub(super) struct Orders<C> {
    open: BTreeMap<u64, OpenOrder<C>>,
    last_id: u64,
    ended: Vec<(C, Result<(), CallError>)>,
}

impl<C> Orders<C> {
    pub(super) const fn new() -> Self {
        Self { open: BTreeMap::new(), last_id: 0, ended: Vec::new() }
    }

    pub(super) fn begin(&mut self, tag: C, order: Order) {
        if self.open.len() >= MAX_ORDERS {
            return self.ended.push((tag, Err(CallError::Refused(Refused::Busy))));
        }
        self.last_id += 1;
        self.open.insert(self.last_id, OpenOrder { tag, order, stage: Stage::Due, progress: None });
    }

    pub(super) fn end_command(&mut self, id: u64, result: Result<(), CallError>, now: Micros) {
        match result {
            Ok(()) => {
                _ = self
                    .open
                    .entry(id)
                    .and_modify(|it| (it.stage, it.progress) = (Stage::Recorded(now), None))
            }
            Err(error) => self.ended.extend(self.open.remove(&id).map(|it| (it.tag, Err(error)))),
        }
    }

    /// Ends all orders, because the host stops.
    pub(super) fn abort<T>(&mut self, out: &mut Vec<Action<T, C>>) {
        for OpenOrder { tag, stage, .. } in core::mem::take(&mut self.open).into_values() {
            let error = if stage == Stage::Due {
                CallError::Refused(Refused::Stopping)
            } else {
                CallError::Undetermined
            };
            self.ended.push((tag, Err(error)));
        }
        self.pass_on(out);
    }

    fn pass_on<T>(&mut self, out: &mut Vec<Action<T, C>>) {
        let done = |(tag, result): (C, Result<(), CallError>)| Action::Done {
            tag,
            result: result.map(|()| Outcome::Reply(Bytes::new())),
        };
        out.extend(self.ended.drain(..).map(done));
    }

    /// Ends the orders that are finished, or have made no progress for `timeout`. Returns the commands that are due.
    pub(super) fn review<T>(
        &mut self,
        survey: &Survey<'_>,
        timeout: Micros,
        out: &mut Vec<Action<T, C>>,
    ) -> Vec<(Purpose, Command)> {
        let (directory, now, mut commands) = (&survey.view.directory, survey.now, Vec::new());
        let has_all_hosts = survey.view.is_confirmed()
            && survey.peers.reachable().all(|it| directory.hosts.contains_key(&it));
        // A new group may wait for its turn behind many others.
        let mut backlog = None;
        for id in Vec::from_iter(self.open.keys().copied()) {
            let Some(open) = self.open.get_mut(&id) else { continue };
            let left = match (open.stage, &open.order) {
                (Stage::Due | Stage::Sent, _) => 0,
                (_, Order::Create(_) | Order::CreateSet(..)) => {
                    *backlog.get_or_insert_with(|| {
                        directory.groups.values().filter(|it| it.phase == Phase::Unplaced).count()
                    }) + open.order.left(directory)
                }
                (_, Order::Delete(_)) => directory.deletions.len(),
                (_, order) => order.left(directory),
            };
            let since = open.progress.filter(|it| it.0 <= left).map_or(now, |it| it.1);
            open.progress = Some((left, since));
            let is_late = now - since >= timeout;
            let end = match open.stage {
                Stage::Due if has_all_hosts || (is_late && survey.view.is_confirmed()) => {
                    open.stage = Stage::Sent;
                    let command =
                        open.order.command(survey).map(|it| commands.push((Purpose::Order(id), it)));
                    command.err().map(|why| Err(CallError::NotChanged(why)))
                }
                Stage::Due => is_late.then_some(Err(CallError::TimedOut)),
                Stage::Sent => None,
                Stage::Recorded(at)
                    if survey.view.is_confirmed_since(at) && open.order.left(directory) == 0 =>
                {
                    Some(Ok(()))
                }
                Stage::Recorded(_) => is_late.then(|| Err(CallError::Unfinished(open.order.explain(survey)))),
            };
            if let Some(result) = end {
                self.ended.extend(self.open.remove(&id).map(|it| (it.tag, result)));
            }
        }
        self.pass_on(out);
        commands
    }
}
