//! For tests: recomputes from the records what the store maintains incrementally.

use super::KvStore;
use super::deadlines::Deadlines;

impl KvStore {
    pub(in crate::kv) fn digest_from_scratch(&self) -> u128 {
        let records = self.databases.iter().flat_map(|database| database.tree.range(0));
        let digests = records.map(|(place, record)| record.digest(self.hasher.digest_seed, place));
        digests.fold(0, u128::wrapping_add)
    }

    pub(in crate::kv) fn key_of_rank(&self, rank: usize) -> Option<&[u8]> {
        let [database] = &self.databases;
        database.tree.nth(rank).map(|record| record.key())
    }

    /// The index of deadlines.
    pub(in crate::kv) fn deadlines(&self) -> &Deadlines {
        let [database] = &self.databases;
        &database.deadlines
    }

    pub(in crate::kv) fn deadlines_from_scratch(&self) -> Deadlines {
        let [database] = &self.databases;
        let records = database.tree.range(0).map(|(place, record)| (record.meta().deadline, place));
        Deadlines::of(records.filter(|(deadline, _)| *deadline != 0).collect())
    }
}
