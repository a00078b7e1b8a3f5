//! *Visits* are closures that look at the state: the inspections of a program, and backups.
//!
//! Visits wait in one queue until the state is available. A quick visit runs at the end of a step, a slow visit in a task
//! (`supervised/`), and a visit to a state on disk in the next batch (`durable/jobs.rs`).

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::fmt;

use super::apply::Machine;
use super::{Exported, Kind, Phase, Refused, Replica, ReplicaView, StateMachine};
use crate::raft::{LogIndex, SnapshotPoint};
use crate::time::Micros;

/// The maximum number of quick visits in one batch of a state on disk.
const BATCH_VISITS: usize = 32;

/// A closure that gets the state and its index, or the reason why it cannot.
pub(crate) type Look<S> = Box<dyn FnOnce(Result<(&S, LogIndex), Refused>) + Send>;

/// A closure that gets a frozen copy of the state with its position and its digest, or the reason why it cannot.
pub(crate) type Freeze<S> = Box<dyn FnOnce(Result<(SnapshotPoint, u128, Frozen<S>), Refused>) + Send>;

/// The replicated state at one position of the log.
pub(crate) enum Frozen<S: StateMachine> {
    View(ReplicaView<S>),
    Export(Exported),
}

/// A closure that waits for its turn at the state.
pub(crate) enum Visit<S: StateMachine> {
    Look(Kind, Look<S>),
    Freeze(Freeze<S>),
    /// Like `Freeze`, but also admitted to a doubted state.
    Rescue(Freeze<S>),
}

impl<S: StateMachine> Visit<S> {
    const fn kind(&self) -> Kind {
        match self {
            Self::Look(kind, _) => *kind,
            Self::Freeze(_) | Self::Rescue(_) => Kind::VIEW,
        }
    }

    pub(crate) fn refuse(self, why: Refused) {
        match self {
            Self::Look(_, look) => look(Err(why)),
            Self::Freeze(freeze) | Self::Rescue(freeze) => freeze(Err(why)),
        }
    }
}

/// A visit that needs nothing but the machine, and can therefore run on any thread.
pub(super) type PreparedVisit<S> = Box<dyn FnOnce(&Machine<S>) + Send>;

pub(super) struct Visits<S: StateMachine> {
    /// The waiting visits, each with its deadline.
    waiting: VecDeque<(Micros, Visit<S>)>,
    /// The average nanoseconds of the recent looks, since none was waiting.
    look_cost: u64,
}

impl<S: StateMachine> Visits<S> {
    pub(super) const fn new() -> Self {
        Self { waiting: VecDeque::new(), look_cost: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn next_kind(&self) -> Option<Kind> {
        self.waiting.front().map(|(_, visit)| visit.kind())
    }

    pub(super) fn refuse_all(&mut self, why: Refused) {
        self.waiting.drain(..).for_each(|(_, visit)| visit.refuse(why));
    }

    pub(super) fn note_look(&mut self, nanos: u64) {
        self.look_cost = if self.is_empty() { 0 } else { self.look_cost - self.look_cost / 8 + nanos / 8 };
    }
}

impl<S: StateMachine> fmt::Debug for Visits<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Visits").field(&self.waiting.len()).finish()
    }
}

impl<S: StateMachine> Replica<S> {
    /// Queues `visit`. It is refused at once if it would wait for half of its time, and else at its `deadline`.
    pub(crate) fn visit(&mut self, deadline: Micros, visit: Visit<S>) {
        if self.is_doubted() && !matches!(visit, Visit::Rescue(_)) {
            return visit.refuse(Refused::Doubted);
        }
        let Visits { waiting, look_cost } = &mut self.visits;
        let wait = look_cost.saturating_mul(waiting.len() as u64) / 1_000;
        if waiting.len() < self.config.max_pending && wait <= deadline.saturating_sub(self.mono) / 2 {
            waiting.push_back((deadline, visit));
        } else {
            visit.refuse(Refused::Busy);
        }
    }

    /// Returns the time at which the waiting visits need a step.
    #[inline]
    pub(super) fn wake_for_visits(&self) -> Option<Micros> {
        let (deadline, _) = self.visits.waiting.front()?;
        Some(if self.is_state_lent() || self.rehearsals.is_open() { *deadline } else { self.mono })
    }

    /// Runs the quick visits, and refuses those that cannot wait any longer.
    #[cold]
    pub(super) fn run_visits(&mut self) {
        while let Some((deadline, visit)) = self.visits.waiting.front() {
            let (kind, is_late) = (visit.kind(), *deadline <= self.mono);
            let is_possible = self.on_disk.is_none() && !self.is_state_lent() && !self.is_slow(kind, 0);
            if is_possible && !is_late && self.done.visiting < self.config.step_work {
                let run = |it: &mut Self| it.take_visit().map(|run| run(&it.machine));
                let (_, nanos) = self.measure(Some(kind), &mut None, run);
                self.done.visiting = self.done.visiting.saturating_add(nanos);
            } else if (is_late || self.phase != Phase::Running)
                && let Some((_, visit)) = self.visits.waiting.pop_front()
            {
                visit.refuse(if is_late { Refused::TimedOut } else { Refused::Stopping });
            } else {
                return;
            }
        }
    }

    /// Removes the next visit, and prepares it for the current state. Returns `None` if nothing is left to do.
    pub(super) fn take_visit(&mut self) -> Option<PreparedVisit<S>> {
        let freeze = match self.visits.waiting.pop_front()?.1 {
            Visit::Look(_, look) => return Some(Box::new(|it| look(Ok((&it.state, it.applied.index))))),
            Visit::Freeze(freeze) | Visit::Rescue(freeze) => freeze,
        };
        let Some(point) = self.applied_point() else {
            freeze(Err(Refused::NoLeader));
            return None;
        };
        Some(match self.exporter() {
            Some(export) => Box::new(|it| freeze(Ok((point, it.digest(), Frozen::Export(export(it)))))),
            None => Box::new(|it| freeze(Ok((point, it.digest(), Frozen::View(it.view()))))),
        })
    }

    /// Returns the visits for the next batch of a state on disk. Only the last of them can be of a slow kind.
    pub(super) fn take_visits(&mut self) -> Vec<(Kind, PreparedVisit<S>)> {
        let mut visits = Vec::new();
        while visits.len() < BATCH_VISITS
            && let Some(kind) = self.visits.next_kind()
        {
            visits.extend(self.take_visit().map(|run| (kind, run)));
            if self.is_slow(kind, 0) {
                break;
            }
        }
        visits
    }
}
