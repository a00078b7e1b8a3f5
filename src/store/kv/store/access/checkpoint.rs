//! Takes back what the commands of a transaction have done.

use alloc::vec::Vec;
use core::mem;

use super::database::Database;
use crate::kv::store::KvStore;
use crate::kv::store::expiry::tombstones::Tombstones;

/// All that a command of the table can change. It shares its memory with the store, so writes copy while it lives.
pub(in crate::kv) struct Checkpoint {
    databases: Vec<Database>,
    tombstones: Tombstones,
    flushes: Vec<(u64, &'static str)>,
    /// The numbers of messages and of invalidated keys.
    messages: usize,
    invalidated: usize,
}

impl KvStore {
    pub(in crate::kv) fn checkpoint(&self) -> Checkpoint {
        Checkpoint {
            databases: self.databases.clone(),
            tombstones: self.tombstones.clone(),
            flushes: self.flushes.clone(),
            messages: self.events.messages.len(),
            invalidated: self.events.invalidated.as_ref().map_or(0, Vec::len),
        }
    }

    /// Returns to a checkpoint of the same entry.
    #[cold]
    pub(in crate::kv) fn roll_back(&mut self, to: Checkpoint) {
        for spoilt in mem::replace(&mut self.databases, to.databases) {
            self.garbage.add_database(spoilt);
        }
        (self.tombstones, self.flushes) = (to.tombstones, to.flushes);
        self.events.messages.truncate(to.messages);
        self.events.invalidated.iter_mut().for_each(|keys| keys.truncate(to.invalidated));
    }
}
