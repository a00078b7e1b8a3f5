//! Predicts whether a command or a query will be slow, from earlier ones of the same kind.

use super::Kind;

/// The nanoseconds of slow work that one quick task makes up for. After a query of 50 ms, the next 50 queries of its
/// kind run as tasks. If the 50 ms were only a pause of the process, those tasks cost about a tenth of that time.
const FORGIVEN: u64 = 1_000_000;

/// The most tasks that one slow run causes.
const LONGEST_PROBATION: u64 = 2_000;

/// For each kind, the number of quick runs that it needs before it may run in a step.
pub(super) struct Costs {
    /// The nanoseconds from which work is slow.
    threshold: u64,
    probation: [u16; Kind::COUNT],
}

impl Costs {
    pub(super) const fn new(threshold: u64) -> Self {
        Self { threshold, probation: [1; Kind::COUNT] }
    }

    #[inline]
    pub(super) fn is_slow(&self, kind: Kind, estimate: u64) -> bool {
        self.probation.get(kind.index()) != Some(&0) || estimate > self.threshold
    }

    pub(super) fn note(&mut self, kind: Kind, nanos: u64) {
        let earned = if nanos > self.threshold { (nanos / FORGIVEN).clamp(1, LONGEST_PROBATION) } else { 0 };
        if let Some(left) = self.probation.get_mut(kind.index()) {
            *left = left.saturating_sub(1).max(earned as u16);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kind_is_slow_until_quick_runs_have_made_up_for_its_slow_run() {
        let (mut costs, kind) = (Costs::new(10_000_000), Kind::of_command(b"q"));
        assert!(costs.is_slow(kind, 0), "it has never run");
        costs.note(kind, 50_000_000);
        for _ in 0..50 {
            assert!(costs.is_slow(kind, 0));
            costs.note(kind, 1_000);
        }
        assert!(!costs.is_slow(kind, 0) && costs.is_slow(kind, 11_000_000));
    }

    #[test]
    fn work_is_slow_only_above_the_threshold() {
        let (mut costs, kind) = (Costs::new(10), Kind::of_command(b"q"));
        costs.note(kind, 10);
        assert_eq!([10, 11].map(|estimate| costs.is_slow(kind, estimate)), [false, true]);
        costs.note(kind, 11);
        assert!(costs.is_slow(kind, 0));
    }
}
