//! Refuses commands that add data while the store is above `maxmemory`.

use alloc::vec::Vec;

use super::store::KvStore;
use super::{reply, table, transaction};

impl KvStore {
    /// Whether a command is [served](Self::serves) and fits. If not, its reply is appended. As in Redis, the size before the command
    /// counts, so the last write exceeds the limit.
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
