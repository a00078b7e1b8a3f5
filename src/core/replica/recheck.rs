//! Checks that the replay after a crash leads to the state that the same entries gave before.
//!
//! A node stores the newest fingerprint of its state. The next process, which may run another build, compares its own
//! state with that fingerprint as it passes the same entry. The entries after that index are not checked. Their replies
//! would prove nothing, because a new build may reword a reply, and a `HashSet` has another order in each process.
//!
//! Once a replay has differed, the stored fingerprint stays as it is. So the earlier build can be started again, and then
//! passes the check.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::Fingerprint;
use crate::raft::LogIndex;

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
    /// Always empty. Release 0.2.0 has kept hashes of replies here, and after a rollback reads no file without the field.
    #[serde(skip_deserializing)]
    replies: Vec<()>,
    /// The entries whose replay has led to another state.
    changed: Option<Range>,
}

#[derive(Debug, Default)]
pub(crate) struct Recheck {
    results: Results,
    /// The index of the state with which this process began.
    start: LogIndex,
    is_state_unchecked: bool,
}

impl Recheck {
    /// Starts to check the `results`, if a replay of the entries `log` reaches them.
    pub(crate) fn new(mut results: Results, log: Range) -> Self {
        results.state.take_if(|(index, _)| *index <= log.after || *index > log.last);
        // The same build will find this change again. A change that a snapshot covers is there to stay.
        results.changed.take_if(|it| it.after >= log.after);
        let is_state_unchecked = results.state.is_some();
        Self { results, start: log.after, is_state_unchecked }
    }

    /// Forgets all results, because the state at `index` counts as right.
    pub(crate) fn start_at(&mut self, index: LogIndex) {
        *self = Self { start: index, ..Self::default() };
    }

    pub(crate) const fn results(&self) -> &Results {
        &self.results
    }

    pub(super) const fn start(&self) -> LogIndex {
        self.start
    }

    pub(super) const fn has_results(&self) -> bool {
        self.results.state.is_some()
    }

    pub(crate) const fn changed(&self) -> Option<Range> {
        self.results.changed
    }

    /// Returns the index at which the replay must be fingerprinted.
    pub(crate) fn awaited_state(&self) -> Option<LogIndex> {
        self.results.state.as_ref().filter(|_| self.is_state_unchecked).map(|(index, _)| *index)
    }

    /// Returns whether the replay has repeated the stored state.
    pub(crate) const fn has_passed(&self) -> bool {
        !self.is_state_unchecked && self.results.changed.is_none()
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
        }
    }

    /// Forgets the fingerprint of this process, so that the next build need not repeat a state that may be wrong.
    pub(super) fn forget_state(&mut self) {
        if self.has_passed() {
            self.results.state = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(content: u64) -> Fingerprint {
        Fingerprint::of_content(content, 0)
    }

    /// Returns the results of a process that has had the state 1 at the index 7.
    fn stored() -> Results {
        let mut first = Recheck::default();
        first.add_state(7, state(1));
        first.results
    }

    /// Replays the entries after `start`, and comes to the state `content` at the index 7.
    fn replay(results: Results, start: LogIndex, content: u64) -> Recheck {
        let mut recheck = Recheck::new(results, Range { after: start, last: 9 });
        recheck.add_state(7, state(content));
        recheck
    }

    #[test]
    fn earlier_build_passes_again_unless_a_snapshot_has_kept_the_change() {
        let changed = replay(stored(), 2, 2).results;
        assert_eq!(changed.changed, Some(Range { after: 2, last: 7 }));
        assert!(replay(changed.clone(), 2, 1).has_passed());
        assert!(!replay(changed.clone(), 2, 2).has_passed());
        assert!(!replay(changed, 8, 1).has_passed());
    }

    #[test]
    fn state_is_awaited_only_if_the_log_reaches_it() {
        let awaited = |after, last| Recheck::new(stored(), Range { after, last }).awaited_state();
        assert_eq!([awaited(6, 7), awaited(7, 9), awaited(0, 6)], [Some(7), None, None]);
        assert!(!Recheck::new(stored(), Range { after: 6, last: 7 }).has_passed());
    }

    #[test]
    fn fingerprint_is_stored_only_from_the_start_on_and_not_after_a_change() {
        let mut changed = replay(stored(), 0, 2);
        changed.add_state(9, state(3));
        assert_eq!(changed.results.state, stored().state);
        for (index, is_stored) in [(4, false), (5, true)] {
            changed.start_at(5);
            changed.add_state(index, state(3));
            assert_eq!(changed.has_results(), is_stored);
        }
    }

    #[test]
    fn fingerprint_of_an_earlier_process_is_forgotten_only_once_the_replay_has_repeated_it() {
        let unchecked = Recheck::new(stored(), Range { after: 0, last: 9 });
        let is_kept = [unchecked, replay(stored(), 0, 2), replay(stored(), 0, 1)].map(|mut it| {
            it.forget_state();
            it.has_results()
        });
        assert_eq!(is_kept, [true, true, false]);
    }

    /// The results as release 0.2.0 writes and reads them.
    #[derive(Serialize, Deserialize)]
    struct Released {
        state: Option<(LogIndex, Fingerprint)>,
        replies: Vec<(Range, u64)>,
        changed: Option<Range>,
    }

    fn convert<T: serde::de::DeserializeOwned>(value: &impl Serialize) -> T {
        let mut bytes = Vec::new();
        ciborium::into_writer(value, &mut bytes).unwrap();
        ciborium::from_reader(&*bytes).unwrap()
    }

    #[test]
    fn results_pass_to_and_from_release_0_2_0_whose_changed_replies_do_not_count() {
        let range = Range { after: 7, last: 9 };
        let released = Released { state: stored().state, replies: vec![(range, 5)], changed: Some(range) };
        assert!(replay(convert(&released), 0, 1).has_passed());
        assert!(!replay(convert(&released), 0, 2).has_passed());
        assert_eq!(convert::<Released>(&stored()).state, stored().state);
    }
}
