//! Counts the work of a step.

/// Accumulates the estimated CPU time of one kind of work, roughly in nanoseconds. Once a step has spent its
/// budget, it starts no further task.
#[derive(Debug, Clone, Copy, Default)]
pub struct Work {
    /// The work done since the counter was created. The value may wrap around.
    pub(crate) total: u64,
    /// The value of `total` at the start of the current step. `task` is the value at the start of the last
    /// task.
    step: u64,
    task: u64,
}

impl Work {
    /// Starts counting for a new step, and charges `spent` to that step up front.
    #[inline]
    pub(crate) fn begin_step(&mut self, spent: u64) {
        self.step = self.total.wrapping_sub(spent);
    }

    #[inline]
    pub(crate) fn begin_task(&mut self) {
        self.task = self.total;
    }

    #[inline]
    pub(crate) fn add(&mut self, work: u64) {
        self.total = self.total.wrapping_add(work.min(1 << 48));
    }

    #[inline]
    pub(crate) fn spent(&self) -> u64 {
        self.total.wrapping_sub(self.step)
    }

    /// Returns the work done between the `earlier` copy of this counter and the start of the last task.
    #[cfg(feature = "sim")]
    pub fn before_last_task(&self, earlier: &Self) -> u64 {
        self.task.saturating_sub(earlier.total)
    }
}
