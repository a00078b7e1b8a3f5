//! Records the writes and the deletions of a run, and compares them with what the groups hold.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::clerk::CallError;

/// The number that a write appends is its position in the history.
struct Write {
    group: String,
    began: Duration,
    /// The time of the end, and the position in the list or the error.
    end: Option<(Duration, Result<u64, CallError>)>,
}

struct Deletion {
    group: String,
    began: Duration,
    /// The time at which the deletion was confirmed. Without that, it may take effect at any later time.
    confirmed: Option<Duration>,
}

#[derive(Default)]
pub struct History {
    writes: Vec<Write>,
    deletions: Vec<Deletion>,
}

impl History {
    pub fn begin_write(&mut self, group: &str, now: Duration) -> u64 {
        self.writes.push(Write { group: group.into(), began: now, end: None });
        self.writes.len() as u64 - 1
    }

    pub fn end_write(&mut self, number: u64, result: Result<u64, CallError>, now: Duration) {
        self.writes[number as usize].end = Some((now, result));
    }

    pub fn begin_deletion(&mut self, group: &str, now: Duration) -> usize {
        self.deletions.push(Deletion { group: group.into(), began: now, confirmed: None });
        self.deletions.len() - 1
    }

    pub fn confirm_deletion(&mut self, number: usize, now: Duration) {
        self.deletions[number].confirmed = Some(now);
    }

    pub fn acknowledged(&self) -> usize {
        self.writes.iter().filter(|it| matches!(it.end, Some((_, Ok(_))))).count()
    }

    /// Checks the `list` that a read of `group` has returned. The read has begun at `began`. A missing group has an empty list.
    pub fn check(&self, group: &str, list: &[u64], began: Duration) {
        let deletions = || self.deletions.iter().filter(|it| it.group == group);
        let mut positions = BTreeMap::new();
        for (&number, position) in list.iter().zip(1..) {
            let write = &self.writes[number as usize];
            assert_eq!(write.group, group, "the write {number} has run in the wrong group");
            assert_eq!(
                positions.insert(number, position),
                None,
                "the write {number} has run twice in {group}"
            );
            match &write.end {
                Some((_, Err(error))) => {
                    assert!(error.may_have_run(), "the write {number} has run despite {error:?}")
                }
                Some((ended, Ok(_))) => {
                    let is_deleted =
                        |it: &Deletion| it.began > *ended && it.confirmed.is_some_and(|at| at < began);
                    assert!(
                        !deletions().any(is_deleted),
                        "the write {number} has outlived the deletion of {group}"
                    );
                }
                None => {}
            }
        }
        for (write, number) in self.writes.iter().zip(0..).filter(|it| it.0.group == group) {
            if let Some((ended, Ok(position))) = write.end
                && ended < began
                && deletions().all(|it| it.confirmed.is_some_and(|at| at < write.began))
            {
                assert_eq!(positions.get(&number), Some(&position), "the write {number} is lost in {group}");
            }
        }
    }
}
