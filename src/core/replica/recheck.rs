//! Checks that the replay after a crash gives the results that the same entries gave before.
//!
//! A node keeps the newest fingerprint of its state, and hashes of the replies that it has given since. It stores them
//! about once a second. The next process, which may run another build, compares them as it passes the same entries.
//!
//! Once a replay has differed, the stored results stay as they are. So the earlier build can be started again, and then
//! passes the check.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::Fingerprint;
use crate::raft::LogIndex;

/// The most ranges of replies that are kept. The oldest are merged.
const MAX_RANGES: usize = 32;

/// The entries after the index `after`, up to `last`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Range {
    pub(crate) after: LogIndex,
    pub(crate) last: LogIndex,
}

/// What a process leaves for the next. It is stored with the names of its fields, which must stay.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Results {
    state: Option<(LogIndex, Fingerprint)>,
    /// Consecutive ranges, each with the sum of the hashes of its replies.
    replies: Vec<(Range, u64)>,
    /// The entries whose replay has given other results.
    changed: Option<Range>,
}

#[derive(Debug, Default)]
pub(crate) struct Recheck {
    results: Results,
    /// The index of the state with which this process began.
    start: LogIndex,
    is_state_unchecked: bool,
    /// The number of ranges of replies that this process has passed.
    passed: usize,
    /// The sum for the entries after the index `since`.
    sum: u64,
    since: LogIndex,
}

impl Recheck {
    /// Starts to check those of the `results` that a replay of the entries `log` reaches.
    pub(crate) fn new(mut results: Results, log: Range) -> Self {
        results.state.take_if(|(index, _)| *index <= log.after || *index > log.last);
        results.replies.retain(|(it, _)| it.after >= log.after && it.last <= log.last);
        // The same build will find this change again. A change that a snapshot covers is there to stay.
        results.changed.take_if(|it| it.after >= log.after);
        let is_state_unchecked = results.state.is_some();
        Self { results, start: log.after, is_state_unchecked, passed: 0, sum: 0, since: log.after }
    }

    /// Forgets all results, because the state at `index` counts as right.
    pub(crate) fn start_at(&mut self, index: LogIndex) {
        *self = Self { start: index, since: index, ..Self::default() };
    }

    pub(crate) const fn results(&self) -> &Results {
        &self.results
    }

    pub(super) const fn start(&self) -> LogIndex {
        self.start
    }

    pub(super) const fn has_results(&self) -> bool {
        self.results.state.is_some() || !self.results.replies.is_empty()
    }

    pub(crate) const fn changed(&self) -> Option<Range> {
        self.results.changed
    }

    /// Returns the index at which the replay must be fingerprinted.
    pub(crate) fn awaited_state(&self) -> Option<LogIndex> {
        self.results.state.as_ref().filter(|_| self.is_state_unchecked).map(|(index, _)| *index)
    }

    /// Returns whether the replay has repeated all stored results.
    pub(crate) fn has_passed(&self) -> bool {
        !self.is_state_unchecked
            && self.passed == self.results.replies.len()
            && self.results.changed.is_none()
    }

    /// Takes the `hash` of the reply to the next entry.
    #[inline]
    pub(super) fn add_reply(&mut self, index: LogIndex, hash: u64) {
        self.sum = self.sum.wrapping_add(hash);
        let Some(&(range, sum)) = self.results.replies.get(self.passed) else { return };
        if index == range.last {
            self.passed += 1;
            if sum != self.sum {
                self.results.changed.get_or_insert(range);
            }
        }
        if index <= range.after || index == range.last {
            self.sum = 0;
            self.since = index;
        }
    }

    /// Takes the fingerprint of the state at `index`.
    pub(crate) fn add_state(&mut self, index: LogIndex, fingerprint: Fingerprint) {
        if let Some((_, before)) = self.results.state.as_ref().filter(|_| self.awaited_state() == Some(index))
        {
            self.is_state_unchecked = false;
            if !before.agrees_with(&fingerprint) && !planted!("replay-is-not-checked") {
                self.results.changed = Some(Range { after: self.start, last: index });
            }
        } else if self.has_passed() && index >= self.start {
            self.results.state = Some((index, fingerprint));
            self.forget_replies_before(index);
        }
    }

    /// Ends the current range of replies at the index `applied`. No replay will begin before the index `saved`.
    pub(crate) fn end_range(&mut self, saved: LogIndex, applied: LogIndex) {
        if self.sum == 0 || !self.has_passed() {
            return;
        }
        let replies = &mut self.results.replies;
        replies.push((Range { after: self.since, last: applied }, self.sum));
        if replies.len() > MAX_RANGES {
            let (oldest, sum) = replies.remove(0);
            replies[0].0.after = oldest.after;
            replies[0].1 = replies[0].1.wrapping_add(sum);
        }
        self.sum = 0;
        self.since = applied;
        self.forget_replies_before(saved);
    }

    fn forget_replies_before(&mut self, index: LogIndex) {
        self.results.replies.retain(|(it, _)| it.after >= index);
        self.passed = self.results.replies.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies the entries after `start` up to 100, of which the entry `odd` has another reply. Every second entry ends a
    /// range.
    fn run(results: &Results, start: LogIndex, odd: LogIndex) -> Recheck {
        let mut recheck = Recheck::new(results.clone(), Range { after: start, last: 100 });
        for index in start + 1..=100 {
            recheck.add_reply(index, index + u64::from(index == odd));
            if index % 2 == 0 {
                recheck.end_range(0, index);
            }
        }
        recheck
    }

    #[test]
    fn changed_reply_is_found_from_any_snapshot_before_its_range() {
        let first = run(&Results::default(), 0, 0).results;
        assert_eq!(first.replies.len(), MAX_RANGES);
        for start in [0, 37, 89, 90] {
            assert!(run(&first, start, 0).has_passed());
            assert_eq!(run(&first, start, 91).changed(), Some(Range { after: 90, last: 92 }));
        }
        assert_eq!(run(&first, 0, 3).changed(), Some(Range { after: 0, last: 38 }));
    }

    #[test]
    fn earlier_build_passes_again_unless_a_snapshot_has_kept_the_change() {
        let changed = run(&run(&Results::default(), 0, 0).results, 0, 91).results;
        assert!(run(&changed, 0, 0).has_passed());
        assert!(run(&changed, 0, 91).changed().is_some());
        assert!(run(&changed, 95, 0).changed().is_some());
    }

    #[test]
    fn state_is_awaited_only_if_the_log_reaches_it() {
        let mut first = Recheck::default();
        first.add_state(7, Fingerprint::default());
        let awaited =
            |after, last| Recheck::new(first.results.clone(), Range { after, last }).awaited_state();
        assert_eq!([awaited(6, 7), awaited(7, 9), awaited(0, 6)], [Some(7), None, None]);
        assert!(!Recheck::new(first.results, Range { after: 6, last: 7 }).has_passed());
    }

    #[test]
    fn changed_reply_to_the_last_entry_of_the_log_is_found() {
        let first = run(&Results::default(), 0, 0).results;
        assert_eq!(run(&first, 0, 100).changed(), Some(Range { after: 98, last: 100 }));
    }

    #[test]
    fn change_in_the_first_range_after_a_snapshot_is_checked_again() {
        let changed = run(&run(&Results::default(), 0, 0).results, 0, 91).results;
        assert!(run(&changed, 90, 0).has_passed());
    }

    #[test]
    fn fingerprint_is_stored_only_from_the_start_on_and_not_after_a_change() {
        let mut changed = run(&run(&Results::default(), 0, 0).results, 0, 91);
        changed.add_state(100, Fingerprint::default());
        assert_eq!(changed.results.state, None);
        for (index, is_stored) in [(4, false), (5, true)] {
            changed.start_at(5);
            changed.add_state(index, Fingerprint::default());
            assert_eq!(changed.results.state.is_some(), is_stored);
        }
    }

    #[test]
    fn replies_beyond_the_end_of_the_log_are_not_awaited() {
        let first = run(&Results::default(), 0, 0).results;
        assert!(Recheck::new(first, Range { after: 98, last: 99 }).has_passed());
    }

    #[test]
    fn new_ranges_follow_the_checked_ranges_and_a_fingerprint_replaces_those_before_it() {
        let mut again = run(&run(&Results::default(), 0, 0).results, 0, 0);
        for (index, hash) in [(101, 5), (102, 0)] {
            again.add_reply(index, hash);
            again.end_range(0, index);
        }
        again.add_state(100, Fingerprint::default());
        assert_eq!(again.results.replies, [(Range { after: 100, last: 101 }, 5)]);
    }
}
