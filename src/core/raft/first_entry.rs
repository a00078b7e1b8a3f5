//! Lets a leader send a snapshot to every follower with an empty log, even though its own log is complete.

use super::Raft;

impl Raft {
    /// Stops sending the entry at index 1, which must be applied and durable. The entry stays on disk, and a later
    /// `set_stored_log` offers it again.
    pub(crate) fn withhold_first_entry(&mut self) {
        if self.log.base().index == 0 {
            drop(self.log.compact(1, 0));
            self.membership.compact(self.log.base().index);
        }
        self.stored.iter_mut().for_each(|stored| stored.first = stored.first.max(2));
    }
}
