//! The leader's *fork*: a copy-on-write copy of the state that has applied the whole log, including uncommitted
//! entries.
//!
//! Scripts and blocked writes are evaluated before their entry is appended, so they must see the state that
//! this entry will find. The fork is created on demand, and catches up with the log within the step's work
//! budget. `mod.rs` explains why this is safe, and when the fork must be dropped.

use alloc::boxed::Box;

use crate::defrag::{Pass, Walk};
use crate::raft::{LogId, LogIndex};
use crate::replica::apply::Machine;
use crate::replica::{Action, Actions, Garbage, Refused, Replica, StateMachine};

/// The number of entries that the real state may apply after a fork was created, before that fork is replaced.
/// Each write reduces the memory that the two share, so an old fork wastes memory.
const MAX_AGE: u64 = 2048;

/// The accumulated work, roughly in nanoseconds, above which a fork is too expensive to drop within a step. The
/// driver then drops it in the background.
const MAX_INLINE_DROP: u64 = 1_000_000;

/// The estimated nanoseconds for copying the copy-on-write memory that one entry changes in the fork.
const COPY_WORK: u64 = 2_000;

/// The leader's fork: a copy of the state that also applies the uncommitted entries of its log.
pub(in crate::replica) struct Ahead<S> {
    pub(in crate::replica) machine: Machine<S>,
    /// The applied index at which the fork was created. `work` is the estimated nanoseconds spent on the fork
    /// since then.
    origin: LogIndex,
    pub(in crate::replica) work: u64,
}

impl<S: StateMachine> Replica<S> {
    /// Applies all log entries before `next` to the fork, and creates the fork first if there is none. Returns
    /// `Ok(true)` once the fork has caught up.
    ///
    /// Returns `Ok(false)` if the step's work budget runs out, in which case a later step continues. Also
    /// returns `Ok(false)` at an entry that is too heavy for a step, or whose copies might not fit into memory.
    /// The fork is then dropped, and the write queue waits until the real state has applied that entry.
    ///
    /// Returns an error if the state machine does not support forks, or if an entry causes a fault.
    pub(in crate::replica) fn follow_log(
        &mut self,
        next: LogId,
        out: &mut Actions<S>,
    ) -> Result<bool, Refused> {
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
            if (self.heavy.defers(entry, work) && !planted!("fork-runs-a-heavy-entry"))
                || self.policy.lacks_memory_for_fork(ahead.work.saturating_add(work))
            {
                heavy = Some(entry.id);
                break;
            }
            let work = work.saturating_add(COPY_WORK);
            (ahead.work, self.done.scripting) =
                (ahead.work.saturating_add(work), self.done.scripting.saturating_add(work));
            // A fault needs no handling here: the real state will hit the same fault at this entry, and halt
            // the node.
            ahead.machine.apply(entry, &mut self.scripts.unread).map_err(|_| Refused::Busy)?;
            self.scripts.unread.clear();
            let evicting = ahead.machine.state.hooks_mut().evictor().map_or(0, |it| it.take_work());
            self.done.scripting = self.done.scripting.saturating_add(evicting);
        }
        if let Some(heavy) = heavy {
            self.queue.awaits_entry = heavy;
            self.drop_fork(out);
            return Ok(false);
        }
        if let Some(leftovers) = ahead.machine.state.take_garbage() {
            out.push(Action::Discard(Garbage::Leftovers(leftovers)));
        }
        Ok(true)
    }

    /// Drops the fork if it is stale, too old or too large. Called at the end of each step.
    ///
    /// The fork is stale if this node has stopped leading in the term of the fork's last entry, because another
    /// leader may replace the uncommitted entries. It is useless once the real state has caught up with it.
    #[inline]
    pub(in crate::replica) fn tend_fork(&mut self, out: &mut Actions<S>) {
        let Some(ahead) = &self.scripts.ahead else { return };
        let (end, applied) = (ahead.machine.applied, self.machine.applied.index);
        let mut is_continued =
            applied < end.index && self.raft.next_entry().is_some_and(|(next, _)| next.term == end.term);
        planted!("fork-outlives-its-log" => is_continued = true);
        if !is_continued || applied >= ahead.origin + MAX_AGE || self.policy.lacks_memory_for_fork(ahead.work)
        {
            self.drop_fork(out);
        }
    }

    pub(in crate::replica) const fn has_fork(&self) -> bool {
        self.scripts.ahead.is_some()
    }

    /// Continues a defragmentation pass over the state. The pass pauses while the state is lent, and while a fork
    /// shares its memory, because neither lasts long.
    pub(crate) fn defragment(&mut self, pass: &mut Pass) -> Walk {
        if self.has_fork() || self.is_state_lent() {
            return Walk::Paused;
        }
        self.machine.state.hooks_mut().defragment(pass)
    }

    /// Drops the fork, if there is one. A fork that would be slow to free is passed to the driver as garbage
    /// instead.
    pub(in crate::replica) fn drop_fork(&mut self, out: &mut Actions<S>) {
        let Some(mut ahead) = self.scripts.ahead.take() else { return };
        self.scripts.unread.shrink_to(64 << 10);
        let leftovers = ahead.machine.state.take_garbage();
        if ahead.work > MAX_INLINE_DROP || leftovers.is_some() {
            out.push(Action::Discard(Garbage::Leftovers(Box::new((ahead, leftovers)))));
        }
    }
}
