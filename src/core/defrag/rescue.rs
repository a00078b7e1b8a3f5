//! Decides when writes must wait for the defragmenter.
//!
//! Even a write that only removes data can make a process grow. A leaf that loses an element moves to a smaller block,
//! which needs a new page, while the other blocks keep the old page in use. Removing a fifth of a large set at random
//! thus takes about a fifth more memory. A full node cannot refuse such writes, because they are the way out, and they
//! waste memory faster than defragmentation in the background regains it.
//!
//! So a node that has [exhausted](MemoryBudget::is_exhausted) its memory stops taking and applying entries, and gives
//! all its time to one counting and one moving pass. It still votes, sends heartbeats and answers reads of what it has
//! applied. If the memory was not wasted but in use, the rescue has only delayed the writes, and the next one is not
//! due until the process has grown further.

use super::BUSY_PERIOD;
use crate::budget::MemoryBudget;
use crate::time::Micros;

/// The time for which writes wait for a pass that makes no progress, in microseconds. A pass needs the state, which
/// heavy reads may keep for any time.
pub(super) const PATIENCE: Micros = 2_000_000;

/// The schedule of one node's rescues.
#[derive(Debug, Default)]
pub(super) struct Rescue {
    stage: Stage,
    /// The least memory that the process has used since the last rescue, in bytes.
    least_used: u64,
    /// The time before which no rescue begins.
    retry_at: Micros,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Stage {
    #[default]
    Off,
    /// The first slice has yet to show whether the state can be defragmented now. Writes do not wait.
    Due,
    /// Writes wait. A slice has last made progress at this time.
    Running(Micros),
}

impl Rescue {
    /// Takes a new measurement, and returns whether a rescue begins.
    pub(super) fn begins(&mut self, now: Micros, budget: &MemoryBudget) -> bool {
        self.least_used = self.least_used.min(budget.used());
        let begins = !self.is_on() && now >= self.retry_at && budget.needs_rescue(self.least_used);
        if begins {
            self.stage = Stage::Due;
        }
        begins
    }

    pub(super) fn is_on(&self) -> bool {
        self.stage != Stage::Off
    }

    pub(super) const fn holds_writes(&self) -> bool {
        matches!(self.stage, Stage::Running(_))
    }

    /// Records a slice after which the rescue has more to do.
    pub(super) fn proceed(&mut self, now: Micros, has_progressed: bool) {
        match self.stage {
            Stage::Off => {}
            Stage::Running(since) if !has_progressed && now >= since + PATIENCE => self.end(),
            Stage::Running(_) if !has_progressed => {}
            Stage::Due | Stage::Running(_) => self.stage = Stage::Running(now),
        }
    }

    /// Ends the rescue without a result, because a snapshot shares the state. Another attempt follows soon.
    pub(super) fn postpone(&mut self, now: Micros) {
        (self.stage, self.retry_at) = (Stage::Off, now + BUSY_PERIOD);
    }

    /// Ends the rescue. The next one is measured from the memory that the process uses afterwards.
    pub(super) fn end(&mut self) {
        (self.stage, self.least_used) = (Stage::Off, u64::MAX);
    }
}
