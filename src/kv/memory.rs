//! `maxmemory`: counts the size of the data, and refuses writes or evicts keys above the limit.
//!
//! Every node decides by itself, from the state alone. So the formula and the order of evictions are
//! frozen with cluster version 4. There is no LRU: reads are not in the log.

use alloc::vec::Vec;

use super::store::KvStore;
use super::store::record::{HEADER, Record};
use super::{reply, table, transaction};

/// What a key counts besides its name and value, in bytes: header, allocator and tree take 72 to 130.
pub(super) const PER_KEY: u64 = 96;

pub(crate) const OOM: &str = "OOM command not allowed when used memory > 'maxmemory'.";

/// The most keys that are removed before one command.
const MAX_EVICTIONS: usize = 64;

/// The bytes that a record counts.
pub(super) fn counted(record: &Record) -> u64 {
    record.len() as u64 + (PER_KEY - HEADER as u64)
}

impl KvStore {
    /// Whether a command may run. If not, its reply is appended. As in Redis, the size before the command
    /// counts, so the last write exceeds the limit.
    #[inline]
    pub(super) fn has_room_for(&mut self, command: &[u8], out: &mut Vec<u8>) -> bool {
        self.bytes <= self.max_bytes || self.make_room_for(command, out)
    }

    #[cold]
    fn make_room_for(&mut self, command: &[u8], out: &mut Vec<u8>) -> bool {
        let grows = table::grows(command, self.level) || transaction::grows(command, self.level);
        let may_run = !grows || self.make_room();
        if !may_run {
            reply::error(out, OOM.as_bytes());
        }
        may_run
    }

    /// Removes keys that have expired or may be evicted. Returns whether that was enough.
    pub(super) fn make_room(&mut self) -> bool {
        for _ in 0..MAX_EVICTIONS {
            if !self.remove_soonest(self.evicts) {
                break;
            }
            if self.bytes <= self.max_bytes {
                return true;
            }
        }
        false
    }
}
