//! The life of one member at its host: it waits, claims a founding, opens its files, runs, and is started again after a fault.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use super::duties::{Duty, Leader, Progress};
use super::running::Running;
use super::view::View;
use super::{End, Party, Placement, Survey, Tag};
use crate::clerk::Call;
use crate::groups::MemberId;
use crate::groups::directory::{Command, Group, Phase};
use crate::groups::multiplexer::Target;
use crate::node::Fault;
use crate::node::embedded::Embedded;
use crate::raft::{Change, MemberChange, NodeId};
use crate::replica::Request;
use crate::replica::erased::Erased;
use crate::time::Micros;

/// The pause after a member's first failure, which doubles with each further one, and the longest pause.
const FIRST_PAUSE: Micros = 500_000;
const LONGEST_PAUSE: Micros = 256_000_000;

/// The time for which a member that joins or is repaired counts against the host's limit on starts.
const JOINING: Micros = 2_000_000;

/// The time after which a member that is not ready starts again if its group has other hosts than at its start.
const OUTDATED_START: Micros = 10_000_000;

/// The numbers of the host's calls at a member.
const FOUNDING: u64 = 0;
const DUTY: u64 = 1;

pub(super) enum Stage<T> {
    /// The member starts at this time or later.
    Waiting(Micros),
    /// A command is on its way that claims the founding, or asks for a new folder.
    Asking,
    Opening,
    Running(Box<Running<T>>),
    /// The driver has yet to release the files. The member then waits until this time.
    Releasing(Micros),
}

pub(super) struct Member<T> {
    id: MemberId,
    pub(super) group: String,
    pub(super) number: u64,
    pub(super) kind: String,
    pub(super) stage: Stage<T>,
    /// Whether the directory still has this member.
    pub(super) is_listed: bool,
    /// Whether this process has claimed the founding, and has not begun it.
    may_found: bool,
    /// Whether the group has removed this member, so that its files can never serve again.
    is_removed: bool,
    /// Whether its files are from an old copy of the volume, and the node cannot repair itself, unless its group has no peers.
    is_outdated: bool,
    /// The hosts that the node was given at its start, the time of that start, and whether its folder was new.
    started_with: Vec<NodeId>,
    pub(super) started_at: Micros,
    is_new: bool,
    /// The reason for the last failure, until the member is ready again, and the number of failures in a row.
    pub(super) failure: Option<String>,
    failures: u32,
    /// Whether the node or its record may have changed since the last review.
    pub(super) needs_review: bool,
    pub(super) is_ready: bool,
    pub(super) has_been_ready: bool,
    pub(super) is_idle: bool,
    /// Whether the record of the group was settled at the last review.
    is_settled: bool,
    progress: Progress,
}

impl<T: Tag> Member<T> {
    pub(super) fn new(id: MemberId, name: &str, group: &Group) -> Self {
        Self {
            id,
            group: name.into(),
            number: group.number,
            kind: group.kind.clone(),
            stage: Stage::Waiting(0),
            is_listed: true,
            may_found: false,
            is_removed: false,
            is_outdated: false,
            started_with: Vec::new(),
            started_at: 0,
            is_new: false,
            failure: None,
            failures: 0,
            needs_review: true,
            is_ready: false,
            has_been_ready: false,
            is_idle: false,
            is_settled: false,
            progress: Progress::Resting(0),
        }
    }

    pub(super) fn running(&self) -> Option<&Running<T>> {
        if let Stage::Running(running) = &self.stage { Some(running) } else { None }
    }

    pub(super) fn running_mut(&mut self) -> Option<&mut Running<T>> {
        if let Stage::Running(running) = &mut self.stage { Some(running) } else { None }
    }

    /// Returns whether this member counts against the limit on starts.
    pub(super) fn is_starting(&self, now: Micros) -> bool {
        match &self.stage {
            Stage::Asking | Stage::Opening => true,
            Stage::Running(_) if self.has_been_ready => false,
            Stage::Running(it) => {
                it.machine.node().is_recovering() || (self.is_new && now - self.started_at < JOINING)
            }
            Stage::Waiting(_) | Stage::Releasing(_) => false,
        }
    }

    /// Returns whether this member has started with a new folder, and has not been ready since.
    pub(super) const fn is_joining(&self) -> bool {
        self.is_new && !self.has_been_ready
    }

    /// Returns whether the node, which is its only voter, must end before it says a word. Every group begins with one voter. An old copy of that member
    /// would elect itself, acknowledge writes, and tell the other members that they were removed. So a node may be the only
    /// voter only while a recent directory says that its group has never had more.
    pub(super) fn may_be_old_founder(&mut self, view: &View) -> bool {
        let is_suspect =
            !view.is_confirmed() || view.directory.groups.get(&self.group).is_some_and(|it| it.has_peers);
        self.is_outdated |= is_suspect;
        is_suspect
    }

    pub(super) const fn has_duty(&self) -> bool {
        !matches!(self.progress, Progress::Resting(_))
    }

    /// Returns whether somebody waits for this member's progress, so that a review should follow its steps at once.
    pub(super) const fn is_awaited(&self) -> bool {
        !self.is_settled || !self.has_been_ready || self.has_duty()
    }

    /// Begins the start of a member that has waited, if its `group` is far enough.
    pub(super) fn start(&mut self, group: &Group, has_folder: bool, survey: &Survey<'_>) -> Option<Start> {
        let (own, name) = (survey.host, self.group.clone());
        let is_first = group.hosts().next() == Some(own);
        let is_wanted = group.hosts().any(|it| it == own);
        if self.is_outdated && !survey.view.is_confirmed() {
            return None;
        }
        self.is_outdated &= group.has_peers;
        let is_spent = self.is_removed || self.is_outdated;
        if is_spent || (is_first && group.phase == Phase::Placed && !self.may_found) {
            is_wanted.then_some(())?;
            self.stage = Stage::Asking;
            return Some(Start::Ask(if is_spent {
                Command::Renew { name, member: self.id, is_outdated: !self.is_removed }
            } else {
                Command::Claim { name, epoch: group.epoch }
            }));
        }
        // By an outdated directory, a wiped host would join the groups that it has left.
        let may_join = is_wanted && survey.view.is_confirmed() && group.phase != Phase::Placed;
        planted!("group-is-founded-without-a-claim" => self.may_found |= is_first && may_join && !has_folder);
        (has_folder || may_join || self.may_found).then_some(())?;
        let Some(kind) = survey.kinds.get(&self.kind) else {
            self.fail(
                format!("this host's build lacks the kind {:?}; start a build that has it", self.kind),
                survey.now,
            );
            return None;
        };
        let is_alone = self.may_found || (is_first && group.phase == Phase::Restoring);
        self.started_with =
            if is_alone { [own].into() } else { group.all_seats().map(|it| it.host).collect() };
        (self.stage, self.started_at, self.is_new) = (Stage::Opening, survey.now, !has_folder);
        Some(Start::Open(Placement {
            member: self.id,
            group: name,
            kind: self.kind.clone(),
            is_database: kind.is_database,
            number: self.number,
            hosts: self.started_with.clone(),
            first_version: survey.view.directory.kinds.get(&self.kind).map_or(group.version, |it| it.version),
            open: kind.open.clone(),
        }))
    }

    /// Takes the result of this member's command to the directory.
    pub(super) fn end_command(&mut self, is_done: bool, now: Micros) {
        self.needs_review = true;
        match (&self.stage, self.progress) {
            (Stage::Asking, _) => {
                self.may_found = is_done && !self.is_removed && !self.is_outdated;
                self.stage = Stage::Waiting(if self.may_found { now } else { now + FIRST_PAUSE });
            }
            // The pause lets the host's copy of the directory get the report.
            (_, Progress::Acting(duty)) => self.progress = Progress::Resting(now + duty.pause()),
            _ => {}
        }
    }

    pub(super) fn run(&mut self, mut machine: Box<Embedded<Erased, T>>) {
        if mem::take(&mut self.may_found) {
            machine.found(T::of_host(Party::Host, FOUNDING));
        }
        self.stage = Stage::Running(Box::new(Running::new(self.id, Target::Member(self.number), machine)));
        (self.has_been_ready, self.needs_review) = (false, true);
    }

    /// Lets the member wait, because it has failed for the reason `why`.
    pub(super) fn fail(&mut self, why: String, now: Micros) {
        self.stage = Stage::Waiting(now + (FIRST_PAUSE << self.failures.min(16)).min(LONGEST_PAUSE));
        (self.failure, self.failures) = (Some(why), self.failures + 1);
    }

    /// Takes the node out, because it has come to this `end`.
    pub(super) fn end(&mut self, end: &End, now: Micros) -> Option<Box<Running<T>>> {
        self.is_removed |= self.running()?.machine.is_removed();
        self.is_outdated |= matches!(end, End::Halted(Fault::Fenced(_)));
        let Stage::Running(running) = mem::replace(&mut self.stage, Stage::Waiting(now)) else { return None };
        match end {
            // The directory usually says soon that the member has moved.
            End::Halted(_) if self.is_removed => self.stage = Stage::Waiting(now + 4 * FIRST_PAUSE),
            End::Halted(fault) => self.fail(format!("it has halted: {fault}"), now),
            End::Panicked(message) => self.fail(format!("it has panicked: {message}"), now),
            End::Stopped => {}
        }
        if let Stage::Waiting(until) = self.stage {
            self.stage = Stage::Releasing(until);
        }
        (self.is_ready, self.is_idle, self.progress) = (false, false, Progress::Resting(now));
        Some(running)
    }

    /// Looks at a running node whose record is `group`. A duty begins only if the host `has_time`.
    pub(super) fn review(&mut self, group: &Group, has_time: bool, survey: &Survey<'_>) -> Option<Command> {
        let Stage::Running(running) = &mut self.stage else { return None };
        let (machine, now) = (&mut running.machine, survey.now);
        let is_ready = machine.why_not_ready().is_none();
        if mem::replace(&mut self.is_ready, is_ready) != is_ready {
            machine.report_readiness();
        }
        if is_ready {
            (self.has_been_ready, self.failure) = (true, None);
            self.failures = if now - self.started_at > LONGEST_PAUSE { 0 } else { self.failures };
        } else if now - self.started_at >= OUTDATED_START
            && machine.node().replica().is_none()
            && !machine.node().is_recovering()
            && group.phase == Phase::Serving
            && !group.all_seats().all(|it| self.started_with.contains(&it.host))
        {
            machine.stop();
        }
        machine.delay_rounds(survey.round_delay);
        (self.is_idle, self.is_settled, self.needs_review) = (machine.is_idle(), group.is_settled, false);
        for (_, result) in running.results.drain(..).filter(|it| it.0 == DUTY) {
            self.progress = match (self.progress, result.is_ok()) {
                (Progress::Confirming { duty, epoch, since, .. }, true) => {
                    Progress::Confirming { duty, epoch, since, has_led: true }
                }
                (Progress::Confirming { duty, .. } | Progress::Acting(duty), false) => {
                    Progress::Resting(now + duty.pause())
                }
                (Progress::Acting(_) | Progress::Resting(_), _) => Progress::Resting(now),
            };
        }
        self.do_duty(group, has_time, survey)
    }

    fn do_duty(&mut self, group: &Group, has_time: bool, survey: &Survey<'_>) -> Option<Command> {
        let Stage::Running(running) = &mut self.stage else { return None };
        let (machine, now) = (&mut running.machine, survey.now);
        let version = machine.node().version();
        let due = machine.led_membership().and_then(|membership| {
            let wanted_version = survey.view.directory.kinds.get(&self.kind)?.version;
            let leader = Leader {
                host: survey.host,
                membership: &membership,
                version,
                wanted_version,
                replicas: survey.replicas,
                reachable: survey.peers.reachable().count(),
            };
            leader.duty(group, |host| survey.peers.presence(host, now))
        });
        self.needs_review = due.is_some() || matches!(self.progress, Progress::Confirming { .. });
        let mut ask = |request| machine.call(T::of_host(Party::Host, DUTY), Call::Other(request));
        let duty = match self.progress {
            Progress::Resting(until) if until <= now && has_time => due?,
            Progress::Confirming { duty, epoch, since, has_led: true }
                if survey.view.is_confirmed_since(since) =>
            {
                if due != Some(duty) || epoch != group.epoch {
                    self.progress = Progress::Resting(now);
                    return None;
                }
                duty
            }
            Progress::Resting(_) | Progress::Confirming { .. } | Progress::Acting(_) => return None,
        };
        if duty.needs_confirmation() && matches!(self.progress, Progress::Resting(_)) {
            self.progress = Progress::Confirming { duty, epoch: group.epoch, since: now, has_led: false };
            ask(Request::Barrier);
            return None;
        }
        self.progress = Progress::Acting(duty);
        ask(match duty {
            Duty::Transfer(to) => Request::Transfer(Some(to)),
            Duty::Raise(version) => Request::Raise(version),
            Duty::Remove(host) => Request::Reconfigure(Change::one(MemberChange::Remove(host))),
            Duty::Settle { is_complete } => {
                return Some(Command::Settle {
                    name: self.group.clone(),
                    epoch: group.epoch,
                    version,
                    is_complete,
                });
            }
        });
        None
    }
}

/// The next step of a member's start.
pub(super) enum Start {
    Ask(Command),
    Open(Placement),
}
