//! The leader's fork of its state, which has applied the whole log, committed or not. `scripts.rs` has its rules.

use alloc::boxed::Box;

use super::apply::Machine;
use super::{Action, Actions, Garbage, Refused, Replica, StateMachine};
use crate::raft::{LogId, LogIndex};

/// A fork is replaced when the state is this many entries past its origin. The two share less with
/// each write.
const MAX_AGE: u64 = 2048;

/// A fork with more work than this is dropped by the embedder, where that delays nothing. Roughly
/// nanoseconds.
const MAX_INLINE_DROP: u64 = 1_000_000;

/// The work of copying the shared memory that one entry changes.
const COPY_WORK: u64 = 2_000;

/// The state as of the end of the leader's log.
pub(super) struct Ahead<S> {
    pub(super) machine: Machine<S>,
    /// The index at which it was forked, and the work on it since.
    origin: LogIndex,
    pub(super) work: u64,
}

impl<S: StateMachine> Replica<S> {
    /// Brings the fork to the entry before `next`. Returns `false` if this step has no time for that, or a heavy entry
    /// has to be applied first.
    pub(super) fn follow_log(&mut self, next: LogId, out: &mut Actions<S>) -> Result<bool, Refused> {
        let ahead = match &mut self.scripts.ahead {
            Some(ahead) => ahead,
            none => {
                let machine = self.machine.fork().ok_or(Refused::NotRaised)?;
                none.insert(Box::new(Ahead { origin: machine.applied.index, machine, work: 0 }))
            }
        };
        let mut heavy = None;
        for entry in self.raft.entries(ahead.machine.applied.index + 1, next.index - 1) {
            if self.done.scripting >= self.config.step_work {
                return Ok(false);
            }
            let work = ahead.machine.work(entry);
            if self.heavy.defers(entry, work) && !planted!("fork-runs-a-heavy-entry") {
                heavy = Some(entry.id);
                break;
            }
            let work = work.saturating_add(COPY_WORK);
            (ahead.work, self.done.scripting) =
                (ahead.work.saturating_add(work), self.done.scripting.saturating_add(work));
            // The real state meets the same fault, and halts.
            ahead.machine.apply(entry, &mut self.scripts.unread).map_err(|_| Refused::Busy)?;
            self.scripts.unread.clear();
            let evicting = ahead.machine.state.evictor().map_or(0, |it| it.take_work());
            self.done.scripting = self.done.scripting.saturating_add(evicting);
        }
        if let Some(heavy) = heavy {
            self.scripts.awaits_entry = heavy;
            self.drop_fork(out);
            return Ok(false);
        }
        if let Some(leftovers) = ahead.machine.state.take_garbage() {
            out.push(Action::Discard(Garbage::Leftovers(leftovers)));
        }
        Ok(true)
    }

    /// Drops a fork that the log does not continue, or that is old. Called after each step.
    #[inline]
    pub(super) fn tend_fork(&mut self, out: &mut Actions<S>) {
        let Some(ahead) = &self.scripts.ahead else { return };
        let (end, applied) = (ahead.machine.applied, self.machine.applied.index);
        let mut is_continued =
            applied < end.index && self.raft.next_entry().is_some_and(|(next, _)| next.term == end.term);
        planted!("fork-outlives-its-log" => is_continued = true);
        if !is_continued || applied >= ahead.origin + MAX_AGE {
            self.drop_fork(out);
        }
    }

    pub(super) fn drop_fork(&mut self, out: &mut Actions<S>) {
        let Some(mut ahead) = self.scripts.ahead.take() else { return };
        self.scripts.unread.shrink_to(64 << 10);
        let leftovers = ahead.machine.state.take_garbage();
        if ahead.work > MAX_INLINE_DROP || leftovers.is_some() {
            out.push(Action::Discard(Garbage::Leftovers(Box::new((ahead, leftovers)))));
        }
    }
}
