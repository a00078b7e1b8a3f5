//! Whether the log has space for new writes.
//!
//! There are two reasons why it may not. If the disk is full, clients get an error (`storage_rows`
//! 7). If the log fills faster than its next segment is created, writes wait for that segment, as
//! for any slow disk.

use alloc::vec::Vec;

use super::requests::is_write;
use super::{Actions, Node};
use crate::raft::{Entries, Message, Role};
use crate::replica::{self, Outcome, Refused, StateMachine};

/// A log that has no room for so many bytes of entries is full.
const LITTLE: usize = 64 << 10;

impl<S: StateMachine> Node<S> {
    /// Tells the replica whether the log has room for the writes of its inbox, or lets them wait until that is known.
    pub(super) fn check_room(&mut self, out: &mut Actions<S>) {
        let Some(member) = &self.member else { return };
        let bytes = self.requests.write_bytes(&self.inbox);
        if bytes == 0 {
            return;
        }
        let has_room = self.unroomed.is_empty() && member.log.has_room(bytes) && !self.lane.waits;
        if has_room || !member.log.makes_room() || self.lane.waits || self.role != Role::Leader {
            return self.note_room(!has_room);
        }
        let writes = |event: &mut replica::Event<S>| matches!(event, replica::Event::Request { request, .. } if is_write(request));
        self.unroomed.extend(self.inbox.extract_if(.., writes));
        self.bound_unroomed(out);
    }

    /// The disk has done something that may have given the log room, or has shown that it is full: what waited is looked at again.
    pub(super) fn look_for_room(&mut self) {
        self.timers.replica_woken |= self.replica().is_some_and(|replica| replica.awaits_log_space());
        self.requests.have_waited |= !self.unroomed.is_empty();
        self.inbox.splice(0..0, self.unroomed.drain(..));
    }

    /// Refuses the writes that have waited for too long, and the newest if too much waits.
    pub(super) fn bound_unroomed(&mut self, out: &mut Actions<S>) {
        if self.unroomed.is_empty() {
            return;
        }
        let now = self.now.mono;
        let late = |event: &mut replica::Event<S>| matches!(event, replica::Event::Request { deadline, .. } if *deadline <= now);
        let mut refused: Vec<_> = self.unroomed.extract_if(.., late).collect();
        // The core takes no more at once.
        let most = self.config.raft.max_uncommitted_bytes / 2;
        while self.requests.write_bytes(&self.unroomed) > most {
            refused.extend(self.unroomed.pop());
        }
        for event in refused {
            if let replica::Event::Request { tag, .. } = event {
                self.finish(tag, Outcome::Refused(Refused::Busy), out);
            }
        }
        let deadlines = self.unroomed.iter().filter_map(|event| match event {
            replica::Event::Request { deadline, .. } => Some(*deadline),
            _ => None,
        });
        if let Some(next) = deadlines.min() {
            self.requests.wake_by(next);
        }
    }

    /// Also where nobody writes: who has no room is no successor, and may have room again.
    pub(super) fn look_at_room(&mut self) {
        if let Some(member) = &self.member {
            let full = member.log.is_starved() && !member.log.has_room(LITTLE);
            self.note_room(full || self.lane.waits);
        }
    }

    /// The driver finds that the disk has no room, or has it again.
    #[cold]
    pub(super) fn disk_room(&mut self, has_room: bool) {
        self.lane.waits = !has_room;
        self.look_at_room();
    }

    /// A node without a replica forgets this: a new report comes before its log takes more space.
    #[cold]
    pub(super) fn disk_free(&mut self, bytes: u64) {
        if let Some(member) = &mut self.member {
            member.replica.set_free_disk_bytes(bytes);
        }
    }

    fn note_room(&mut self, full: bool) {
        if full != self.lane.full {
            self.lane.full = full;
            self.inbox.insert(0, replica::Event::DiskRoom(!full));
        }
    }

    /// Whether the log of a follower has no room for the entries that came in this batch and for these (`storage_rows` 7): a full
    /// disk is no failed disk.
    pub(super) fn has_no_room_for(&self, entries: &Entries) -> bool {
        let log = self.member.as_ref().map(|member| &member.log);
        let Some(log) = log.filter(|log| log.is_starved() && !entries.is_empty()) else { return false };
        let bytes = |event: &replica::Event<S>| match event {
            replica::Event::Receive { message: Message::Append { entries, .. }, .. } => entries.packed_len(),
            _ => 0,
        };
        !log.has_room(self.inbox.iter().map(bytes).sum::<usize>() + entries.packed_len())
    }
}
