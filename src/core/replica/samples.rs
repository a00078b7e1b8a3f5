//! Takes a view of the state at an exact index, from which a job computes a fingerprint.
//!
//! The replica applies nothing beyond that index until it has the view. Like the view for a snapshot, it is taken on
//! another thread if the driver supervises the state. A database gives its view at the end of a batch.

use alloc::boxed::Box;

use super::heavy::Input;
use super::hooks::view_to_compare;
use super::{Actions, Fingerprint, Kind, Phase, Recheck, Replica, StateMachine, View};
use crate::raft::LogIndex;

/// A view on its way to a fingerprint.
#[derive(Debug)]
pub(crate) struct Sample {
    pub(crate) index: LogIndex,
    /// The nanoseconds for which the view has kept calls waiting, if they were measured.
    pub(crate) pause: u64,
    view: Option<Box<dyn View>>,
    pub(crate) fingerprint: Option<Fingerprint>,
}

impl Sample {
    /// Computes the fingerprint, and frees the view. This takes long for a large state.
    pub(crate) fn run(&mut self) {
        if let Some(view) = self.view.take() {
            self.fingerprint = view.fingerprint();
        }
    }
}

/// A state that is costly to copy is hashed at once, and gives the result as its sample.
impl View for Fingerprint {
    fn read(&mut self, _: usize, _: &mut alloc::vec::Vec<u8>) -> bool {
        false
    }

    fn fingerprint(&self) -> Option<Fingerprint> {
        Some(self.clone())
    }
}

#[derive(Debug, Default)]
pub(super) struct Samples {
    /// The index at which the next view is due.
    pub(super) due_at: Option<LogIndex>,
    /// Whether a view exists. No other is taken meanwhile, which bounds the memory.
    is_busy: bool,
    /// Whether a task is taking that view.
    is_being_taken: bool,
    taken: Option<Sample>,
}

impl Samples {
    /// Forgets the view that a task is taking, because the task's result will be discarded.
    pub(super) fn write_off(&mut self) {
        self.is_busy &= !core::mem::take(&mut self.is_being_taken);
    }

    /// Keeps the view that a batch has taken of a database.
    pub(super) fn keep_frozen(&mut self, index: LogIndex, view: Option<Box<dyn View>>) {
        self.due_at = None;
        self.is_busy = true;
        self.keep(index, view, 0);
    }

    pub(super) fn keep(&mut self, index: LogIndex, view: Option<Box<dyn View>>, pause: u64) {
        self.is_being_taken = false;
        self.taken = Some(Sample { index, pause, view, fingerprint: None });
    }
}

impl<S: StateMachine> Replica<S> {
    /// Goes on with the check of a replay. Call this before the first step.
    pub(crate) fn set_recheck(&mut self, recheck: Recheck) {
        self.samples.due_at = recheck.awaited_state();
        self.raft.recall_passed(recheck.awaited_state().unwrap_or(0));
        self.recheck = recheck;
        self.follow_doubt();
    }

    /// Takes the current state as right, whatever its replay has changed.
    pub(crate) fn accept_state(&mut self) {
        self.recheck.start_at(self.machine.applied.index);
        self.follow_doubt();
    }

    /// Returns whether a sample is known to hold up no write for long.
    pub(crate) fn is_quick_to_compare(&self) -> bool {
        self.on_disk.is_some() || !(self.is_state_lent() || self.machine.state.hooks().is_slow_to_compare())
    }

    /// Asks for a sample at `index`. The request is dropped if that index has passed, or if an earlier request is open.
    pub(crate) fn ask_for_sample(&mut self, index: LogIndex) {
        if index >= self.machine.applied.index && self.recheck.awaited_state().is_none() {
            self.samples.due_at = Some(self.samples.due_at.map_or(index, |it| it.min(index)));
        }
    }

    /// Returns whether a sample or a snapshot holds a copy of the state, or may be taking one.
    pub(crate) fn has_copy(&self) -> bool {
        self.samples.is_busy || !self.policy.is_free()
    }

    /// Returns the index at which a database's batch must end for a view.
    pub(super) fn next_sample(&self) -> Option<LogIndex> {
        self.samples.due_at.filter(|at| *at >= self.machine.applied.index && !self.samples.is_busy)
    }

    /// Takes the view if it is due. Called at the end of a step.
    pub(super) fn tend_samples(&mut self, out: &mut Actions<S>) {
        let applied = self.machine.applied.index;
        if self.on_disk.is_some() {
            self.samples.due_at = self.next_sample();
            return;
        }
        if self.is_state_lent()
            || self.samples.due_at.take_if(|at| *at <= applied) != Some(applied)
            || self.samples.is_busy
            || self.phase != Phase::Running
        {
            return;
        }
        self.samples.is_busy = true;
        if self.is_paced() {
            self.samples.is_being_taken = true;
            self.start_loan(Some(Kind::VIEW), Input::Sample(None), 0, out);
        } else {
            self.samples.keep(applied, Some(view_to_compare(&self.machine.state)), 0);
        }
    }

    /// Returns a new sample, which the caller runs and passes to [`sample_done`](Self::sample_done).
    #[inline]
    pub(crate) fn take_sample(&mut self) -> Option<Sample> {
        self.samples.taken.take()
    }

    pub(crate) fn sample_done(&mut self, sample: &Sample) {
        self.samples.is_busy = false;
        // A database replays nothing that it has committed.
        if self.on_disk.is_none() {
            self.recheck.add_state(sample.index, sample.fingerprint.clone().unwrap_or_default());
            self.follow_doubt();
        }
    }
}
