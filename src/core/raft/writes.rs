//! Writes in progress, and what is on the disk.
//!
//! A write is identified by its id, never by term and index, which may return after a truncation.
//! Counterexample (trap 13): write 1 contains entry 7 of term 2. A new leader replaces it by entry
//! 7 of term 3, in write 2. When write 1 completes, entry 7 is not durable yet. So a truncation
//! limits what earlier writes confirm.

use alloc::collections::VecDeque;

use super::{LogIndex, PersistId};
use crate::time::Micros;

/// One write in progress.
#[derive(Debug, Clone, Copy)]
pub(super) struct Write {
    pub(super) id: PersistId,
    /// The log is durable up to this index when the write is.
    pub(super) last: LogIndex,
    pub(super) bytes: usize,
    /// When the write was issued.
    pub(super) since: Micros,
}

/// The writes of one incarnation.
#[derive(Debug, Clone)]
pub(super) struct Writes {
    issued: PersistId,
    done: PersistId,
    submitted: LogIndex,
    persisted: LogIndex,
    pub(super) under_way: VecDeque<Write>,
    bytes: usize,
}

impl Writes {
    /// The writes to a disk that has the log up to `last`.
    pub(super) fn new(last: LogIndex) -> Self {
        Self { issued: 0, done: 0, submitted: last, persisted: last, under_way: VecDeque::new(), bytes: 0 }
    }

    /// The id of the last write.
    pub(super) fn issued(&self) -> PersistId {
        self.issued
    }

    /// All writes up to this one are durable.
    pub(super) fn done(&self) -> PersistId {
        self.done
    }

    /// The last index that any write contains.
    pub(super) fn submitted(&self) -> LogIndex {
        self.submitted
    }

    /// The last durable index of the current log.
    pub(super) fn persisted(&self) -> LogIndex {
        self.persisted
    }

    /// Packed bytes of entries in progress.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// When the oldest write in progress was issued.
    pub(super) fn oldest_since(&self) -> Option<Micros> {
        self.under_way.front().map(|write| write.since)
    }

    /// Issues a write with `bytes` bytes of entries, after which the log on disk ends at `last`.
    /// Returns its id.
    pub(super) fn issue(&mut self, last: LogIndex, bytes: usize, since: Micros) -> PersistId {
        self.issued += 1;
        self.submitted = last;
        self.bytes += bytes;
        self.under_way.push_back(Write { id: self.issued, last, bytes, since });
        self.issued
    }

    /// The log was cut or replaced. Only entries up to `index` are still those that were written.
    pub(super) fn clamp(&mut self, index: LogIndex) {
        self.submitted = self.submitted.min(index);
        self.persisted = self.persisted.min(index);
        planted!("overtaken-write-counts" => return);
        for write in &mut self.under_way {
            write.last = write.last.min(index);
        }
    }

    /// The log in memory begins after `index`, and the next write contains the snapshot that
    /// replaces earlier entries.
    pub(super) fn replace(&mut self, index: LogIndex, committed: LogIndex) {
        self.clamp(committed);
        self.submitted = index;
    }

    /// Writes up to `id` are durable. Returns false if there was no such write.
    pub(super) fn complete(&mut self, id: PersistId) -> bool {
        if id > self.issued {
            return false;
        }
        self.done = self.done.max(id);
        while let Some(write) = self.under_way.front().copied().filter(|w| w.id <= id) {
            self.persisted = self.persisted.max(write.last);
            self.bytes -= write.bytes;
            self.under_way.pop_front();
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn completions_are_cumulative_and_repeats_are_harmless() {
        let mut writes = Writes::new(3);
        assert_eq!([writes.issue(4, 10, 0), writes.issue(6, 20, 0), writes.issue(6, 0, 0)], [1, 2, 3]);
        assert!(writes.complete(2) && writes.complete(1) && writes.complete(0));
        assert_eq!((writes.persisted(), writes.done(), writes.bytes()), (6, 2, 0));
        assert!(!writes.complete(4));
    }

    #[test]
    fn trap_13_a_write_overtaken_by_a_truncation_confirms_nothing_past_it() {
        let mut writes = Writes::new(5);
        let old = writes.issue(9, 1, 0);
        writes.clamp(6);
        let new = writes.issue(9, 1, 0);
        writes.complete(old);
        assert_eq!(writes.persisted(), 6);
        writes.complete(new);
        assert_eq!(writes.persisted(), 9);
    }

    #[test]
    fn trap_13_truncation_lowers_the_durable_index() {
        let mut writes = Writes::new(5);
        writes.clamp(3);
        assert_eq!((writes.persisted(), writes.submitted()), (3, 3));
    }

    #[test]
    fn a_replaced_log_is_durable_with_the_write_that_names_its_snapshot() {
        let mut writes = Writes::new(5);
        let old = writes.issue(9, 1, 0);
        writes.replace(100, 4);
        assert_eq!(writes.submitted(), 100);
        writes.complete(old);
        assert_eq!(writes.persisted(), 4);
        let switch = writes.issue(100, 0, 0);
        writes.complete(switch);
        assert_eq!(writes.persisted(), 100);
    }
}
