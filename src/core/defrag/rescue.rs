//! Decides when a node must pause for the defragmenter.
//!
//! Even a write that only removes data can make a process grow. A leaf that loses an element moves to a smaller block,
//! which needs a new page, while the other blocks keep the old page in use. Removing a fifth of a large set at random
//! thus takes about a fifth more memory. A full node cannot refuse such writes, because they are the way out, and they
//! waste memory faster than defragmentation in the background regains it.
//!
//! A node whose memory is [exhausted](MemoryBudget::is_exhausted) therefore runs a *rescue*. It pauses all reads and
//! writes, aborts a running backup, and drops the streamed replies to reads. Then it runs one counting pass and one
//! moving pass at full speed. The node still votes and sends heartbeats.
//!
//! If the memory was not wasted but in use, the rescue has only cost time, and the next one is not due
//! until the process has grown further.

use crate::budget::MemoryBudget;
use crate::time::Micros;

/// The longest pause in which the defragmenter does not get the state to itself, in microseconds. A snapshot or a
/// heavy read that has begun before the pause may share the state for any time.
pub(super) const PATIENCE: Micros = 10_000_000;

/// The schedule of one node's rescues.
#[derive(Debug, Default)]
pub(super) struct Rescue {
    /// While a rescue runs, the time at which it ends if it is still waiting for the state.
    gives_up_at: Option<Micros>,
    /// The least memory that the process has used since the last rescue, in bytes.
    least_used: u64,
}

impl Rescue {
    /// Takes a new measurement, and returns whether a rescue begins.
    pub(super) fn begins(&mut self, now: Micros, budget: &MemoryBudget) -> bool {
        self.least_used = self.least_used.min(budget.used());
        let begins = !self.is_on() && budget.needs_rescue(self.least_used);
        if begins {
            self.gives_up_at = Some(now + PATIENCE);
        }
        begins
    }

    pub(super) const fn is_on(&self) -> bool {
        self.gives_up_at.is_some()
    }

    /// Records a slice that could not have the state, and ends a rescue that has waited for too long.
    pub(super) fn wait(&mut self, now: Micros) {
        if self.gives_up_at.is_some_and(|at| now >= at) {
            self.end();
        }
    }

    /// Ends the rescue. The next one is measured from the memory that the process uses afterwards.
    pub(super) const fn end(&mut self) {
        (self.gives_up_at, self.least_used) = (None, u64::MAX);
    }
}
