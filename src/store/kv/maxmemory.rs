//! Enforces `maxmemory` before each write. While the store is above the limit, a command that adds data first
//! evicts keys if the policy allows it, and is refused if that does not free enough memory.
//!
//! The state machine enforces `maxmemory` from a size that it counts itself. The memory of the process
//! differs between nodes, so it never decides what an entry does. When a process is near its own memory
//! limit, the gateway refuses commands before they reach the log.

use alloc::vec::Vec;

use super::batches::transaction;
use super::store::KvStore;
use super::{reply, table};

impl KvStore {
    /// Returns whether `command` may run: its keys must be [served](Self::serves) by this group, and
    /// `maxmemory` must allow it. Otherwise appends the error to `out`.
    ///
    /// As in Redis, only the size before the command is checked, so the last accepted write may exceed the
    /// limit.
    #[inline]
    pub(super) fn has_room_for(&mut self, command: &[u8], out: &mut Vec<u8>) -> bool {
        self.serves(command, out) && (self.is_within_limit() || self.make_room_for(command, out))
    }

    #[cold]
    fn make_room_for(&mut self, command: &[u8], out: &mut Vec<u8>) -> bool {
        let grows = table::grows(command, self.level) || transaction::grows(command, self.level);
        let may_run = !grows || self.make_room(command.len());
        if !may_run {
            reply::error(out, reply::OOM.as_bytes());
        }
        may_run
    }
}
