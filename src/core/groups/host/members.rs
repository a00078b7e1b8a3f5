//! The members of a host. The directory says which there should be, and this file starts them a few at a time, and deletes
//! the folders that the directory has given up.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::member::{Member, Stage, Start};
use super::schedule::{Actor, Schedule};
use super::{Action, Purpose, Survey, Tag};
use crate::groups::MemberId;
use crate::groups::directory::{Command, Directory};
use crate::raft::NodeId;
use crate::time::Micros;

/// The most members that start at a time, the most duties in progress, and the most folders that are being deleted.
const STARTS: usize = 64;
const DUTIES: usize = 48;
const DELETIONS: usize = 8;

/// The pause after a folder could not be deleted.
const DELETION_PAUSE: Micros = 10_000_000;

/// The delay of a busy member's rounds for each busy member of the host, and the longest delay. A round takes about 2 ms with
/// its fsyncs, so the rounds get about 5 % of one thread.
const DELAY_PER_MEMBER: Micros = 40_000;
const LONGEST_DELAY: Micros = 9_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Deleting {
    InProgress,
    /// The deletion has failed, and is repeated at this time.
    Due(Micros),
    /// The directory has yet to hear of the deletion.
    Done,
}

pub(super) struct Members<T> {
    pub(super) all: BTreeMap<MemberId, Member<T>>,
    /// The member of each group, by the group's number.
    by_number: BTreeMap<u64, MemberId>,
    /// The folders on this host's disk.
    pub(super) folders: BTreeSet<MemberId>,
    deleting: BTreeMap<MemberId, Deleting>,
    is_reporting_deletions: bool,
    /// Whether a member waits because the others use all descriptors.
    pub(super) lacks_descriptors: bool,
}

impl<T: Tag> Members<T> {
    pub(super) fn new(folders: BTreeSet<MemberId>) -> Self {
        let (all, by_number, deleting) = Default::default();
        Self { all, by_number, folders, deleting, is_reporting_deletions: false, lacks_descriptors: false }
    }

    pub(super) fn of_group(&mut self, number: u64) -> Option<&mut Member<T>> {
        self.all.get_mut(self.by_number.get(&number)?)
    }

    /// Takes note of the members that a new `directory` has at `host`.
    pub(super) fn follow(&mut self, directory: &Directory, host: NodeId) {
        self.all.values_mut().for_each(|it| it.is_listed = false);
        self.by_number.clear();
        for (name, group) in &directory.groups {
            let Some(seat) = group.seat_at(host) else { continue };
            let member = self.all.entry(seat.member).or_insert_with(|| Member::new(seat.member, name, group));
            (member.is_listed, member.needs_review) = (true, true);
            self.by_number.insert(group.number, seat.member);
        }
        self.deleting.retain(|id, it| *it == Deleting::InProgress || directory.deletions.contains_key(id));
    }

    /// Returns the members that run although the directory no longer has them.
    pub(super) fn unlisted(&self) -> Vec<MemberId> {
        self.all.iter().filter(|(_, it)| !it.is_listed && it.running().is_some()).map(|it| *it.0).collect()
    }

    /// Returns the time by which the rounds of a member with writes are put off.
    pub(super) fn round_delay(&self) -> Micros {
        let busy = self.all.values().filter(|it| it.running().is_some() && !it.is_idle).count() as u64;
        (busy * DELAY_PER_MEMBER).saturating_sub(1_000_000).min(LONGEST_DELAY)
    }

    /// Looks at the members that have changed, and starts those whose time has come. Returns the commands for the directory.
    pub(super) fn review<C>(
        &mut self,
        survey: &Survey<'_>,
        schedule: &mut Schedule,
        out: &mut Vec<Action<T, C>>,
    ) -> Vec<(Purpose, Command)> {
        self.all.retain(|_, it| it.is_listed || !matches!(it.stage, Stage::Waiting(_)));
        let (now, mut commands) = (survey.now, Vec::new());
        let mut starts = self.all.values().filter(|it| it.is_starting(now)).count();
        let mut duties = self.all.values().filter(|it| it.has_duty()).count();
        let mut descriptors = None;
        self.lacks_descriptors = false;
        let is_due = |it: &Member<T>| match it.stage {
            Stage::Waiting(until) => until <= now,
            Stage::Running(_) => it.needs_review,
            Stage::Asking | Stage::Opening | Stage::Releasing(_) => false,
        };
        for id in Vec::from_iter(self.all.iter().filter(|it| it.1.is_listed && is_due(it.1)).map(|it| *it.0))
        {
            let is_waiting = self.all[&id].running().is_none();
            if is_waiting && starts >= STARTS {
                continue;
            } else if is_waiting {
                let used = descriptors.get_or_insert_with(|| self.used_descriptors(survey));
                if *used + survey.descriptors_of(&self.all[&id].kind) > survey.descriptors {
                    self.lacks_descriptors = true;
                    continue;
                }
            }
            let Some(member) = self.all.get_mut(&id) else { continue };
            let Some(group) = survey.view.directory.groups.get(&member.group) else { continue };
            if !is_waiting {
                let had_duty = member.has_duty();
                commands.extend(
                    member.review(group, duties < DUTIES, survey).map(|it| (Purpose::Member(id), it)),
                );
                duties += usize::from(member.has_duty() && !had_duty);
                if member.running().and_then(|it| it.machine.deadline()).is_some_and(|at| at <= now) {
                    schedule.wake(Actor::Member(id));
                }
                continue;
            }
            match member.start(group, self.folders.contains(&id), survey) {
                Some(Start::Ask(command)) => commands.push((Purpose::Member(id), command)),
                Some(Start::Open(placement)) => {
                    descriptors = descriptors.map(|it| it + survey.descriptors_of(&member.kind));
                    out.push(Action::Open(Box::new(placement)));
                }
                None => continue,
            }
            starts += 1;
        }
        commands.extend(self.delete_folders(survey, out).map(|it| (Purpose::Deletions, it)));
        commands
    }

    fn used_descriptors(&self, survey: &Survey<'_>) -> u64 {
        let open = self.all.values().filter(|it| !matches!(it.stage, Stage::Waiting(_) | Stage::Asking));
        open.map(|it| survey.descriptors_of(&it.kind)).sum()
    }

    /// Deletes the folders whose deletions are recorded, and returns the command that reports those that are gone.
    fn delete_folders<C>(&mut self, survey: &Survey<'_>, out: &mut Vec<Action<T, C>>) -> Option<Command> {
        let recorded =
            survey.view.directory.deletions.iter().filter(|it| it.1.host == survey.host).map(|it| *it.0);
        let unlisted = self.folders.iter().copied().filter(|_| planted!("unlisted-folder-is-deleted"));
        let is_due = |id: &MemberId| {
            !self.all.contains_key(id)
                && self.deleting.get(id).is_none_or(|it| matches!(it, Deleting::Due(at) if *at <= survey.now))
        };
        let free = DELETIONS
            .saturating_sub(self.deleting.values().filter(|it| **it == Deleting::InProgress).count());
        for id in Vec::from_iter(recorded.chain(unlisted).filter(is_due).take(free)) {
            self.deleting.insert(id, Deleting::InProgress);
            out.push(Action::Delete(id));
        }
        let members =
            Vec::from_iter(self.deleting.iter().filter(|it| *it.1 == Deleting::Done).map(|it| *it.0));
        let is_due = !members.is_empty() && !self.is_reporting_deletions;
        self.is_reporting_deletions |= is_due;
        is_due.then_some(Command::Deleted { members })
    }

    /// Takes the result of a deletion, and returns a warning if it has failed.
    pub(super) fn deleted(
        &mut self,
        id: MemberId,
        result: Result<(), String>,
        now: Micros,
    ) -> Option<String> {
        self.deleting
            .insert(id, if result.is_ok() { Deleting::Done } else { Deleting::Due(now + DELETION_PAUSE) });
        self.folders.retain(|it| *it != id || result.is_err());
        result
            .err()
            .map(|why| format!("cannot delete the folder of the former member {id}; trying again: {why}"))
    }

    pub(super) const fn end_report_of_deletions(&mut self) {
        self.is_reporting_deletions = false;
    }

    /// Returns whether the driver has no work in progress for any member.
    pub(super) fn are_released(&self) -> bool {
        self.all.values().all(|it| matches!(it.stage, Stage::Waiting(_) | Stage::Asking))
            && self.deleting.values().all(|it| *it != Deleting::InProgress)
    }
}
