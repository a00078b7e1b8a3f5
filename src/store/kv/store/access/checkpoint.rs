//! Checkpoints, which roll back a transaction that exceeds a command limit. A checkpoint is a copy-on-write
//! clone of the databases, so taking it copies no keys.

use alloc::vec::Vec;
use core::mem;

use super::database::Database;
use crate::kv::store::KvStore;
use crate::kv::store::expiry::tombstones::Tombstones;
use crate::kv::store::local::events::Tally;

/// A saved copy of everything that an ordinary command can change. It shares its memory with the store, so
/// while it exists, each write copies the data that it changes.
pub(in crate::kv) struct Checkpoint {
    databases: Vec<Database>,
    tombstones: Tombstones,
    flushes: Vec<(u64, &'static str)>,
    /// The number of published messages at the checkpoint. `invalidated` is the number of invalidated keys. A
    /// rollback truncates both lists to these lengths.
    messages: usize,
    invalidated: usize,
    tally: Tally,
}

impl KvStore {
    pub(in crate::kv) fn checkpoint(&self) -> Checkpoint {
        Checkpoint {
            databases: self.databases.clone(),
            tombstones: self.tombstones.clone(),
            flushes: self.flushes.clone(),
            messages: self.events.messages.len(),
            invalidated: self.events.invalidated.as_ref().map_or(0, Vec::len),
            tally: self.events.tally,
        }
    }

    /// Restores the state that the checkpoint `to` has saved. The checkpoint must have been taken during the
    /// current log entry.
    #[cold]
    pub(in crate::kv) fn roll_back(&mut self, to: Checkpoint) {
        for spoilt in mem::replace(&mut self.databases, to.databases) {
            self.garbage.add_database(spoilt);
        }
        (self.tombstones, self.flushes) = (to.tombstones, to.flushes);
        self.events.messages.truncate(to.messages);
        self.events.tally = to.tally;
        self.events.invalidated.iter_mut().for_each(|keys| keys.truncate(to.invalidated));
    }
}
