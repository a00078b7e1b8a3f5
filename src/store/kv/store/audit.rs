//! Test helpers that recompute the digest, the sizes and the expiry indexes from the records, in order to check
//! the values that the store maintains incrementally.

use alloc::vec::Vec;

use super::KvStore;
use super::expiry::deadlines::Deadlines;
use super::record::RecordRef;
use crate::time::Millis;

impl KvStore {
    /// Recomputes the digest of all keys from their records. Also asserts that the maintained sizes and the
    /// index of field expiry times match the records.
    pub(in crate::kv) fn digest_from_scratch(&self) -> u128 {
        let mut fork = self.fork();
        for (number, database) in fork.databases.iter_mut().enumerate() {
            let records = || database.tree.range(0);
            let digests = records().map(|(place, record)| record.digest(self.hasher.digest_seed, place));
            database.digest = digests.fold(0, u128::wrapping_add);
            let sizes = records().map(|(_, record)| record.value().counted(record.key()));
            assert_eq!(database.bytes, sizes.sum::<u64>());
            assert_eq!(database.trees, records().filter(|(_, it)| it.large().is_some()).count() as u64);
            let expected = self.index_of(number, |it| it.field_deadlines());
            assert_eq!(database.field_deadlines, expected);
        }
        fork.digest_of_keys()
    }

    #[cfg(test)]
    pub(in crate::kv) fn key_of_rank(&self, rank: usize) -> Option<&[u8]> {
        self.databases[0].tree.nth(rank).map(|record| record.key())
    }

    /// Returns the expiry index of database 0.
    #[cfg(test)]
    pub(in crate::kv) fn deadlines(&self) -> &Deadlines {
        &self.databases[0].deadlines
    }

    #[cfg(test)]
    pub(in crate::kv) fn deadlines_from_scratch(&self) -> Deadlines {
        self.index_of(0, |record| [record.meta().deadline, 0])
    }

    fn index_of(&self, database: usize, deadlines: impl Fn(RecordRef<'_>) -> [Millis; 2]) -> Deadlines {
        let records = self.databases[database].tree.range(0);
        Deadlines::of(records.flat_map(|(place, it)| deadlines(it).map(|at| (at, place))).collect::<Vec<_>>())
    }
}
