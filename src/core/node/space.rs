//! Whether the log has space for new writes.
//!
//! There are two reasons why it may not. If the disk is full, clients get an error (`storage_rows`
//! 7). If the log fills faster than its next segment is created, writes wait for that segment, as
//! for any slow disk.
//!
//! Writes also wait while a node is behind with what earlier ones have caused: its snapshot, or the messages for its
//! subscribers. A follower takes no entries then. So neither its directory nor its memory grows without a bound.

use alloc::vec::Vec;

use super::requests::{write_bytes, write_of};
use super::{Actions, Node};
use crate::budget;
use crate::raft::{Entries, Message, Role};
use crate::replica::{self, Outcome, Refused, StateMachine};

/// The log counts as full if it has no space for this many bytes of entries.
const MIN_SPACE: usize = 64 << 10;

/// What is known about the log's space, and the writes that wait for it.
pub(super) struct Space<S: StateMachine> {
    /// Writes that wait for the next log segment.
    pub(super) waiting: Vec<replica::Event<S>>,
    /// Whether they wait because this node is behind.
    is_held: bool,
    /// Whether writes in the inbox have waited. Earlier ones may have been refused meanwhile.
    pub(super) have_waited: bool,
    /// Whether the driver waits for disk space.
    is_driver_waiting: bool,
    /// Whether the replica was last notified that the log is full.
    pub(super) is_full: bool,
}

impl<S: StateMachine> Space<S> {
    pub(super) fn new() -> Self {
        Self {
            waiting: Vec::new(),
            is_held: false,
            have_waited: false,
            is_driver_waiting: false,
            is_full: false,
        }
    }
}

impl<S: StateMachine> Node<S> {
    /// Notifies the replica whether the log has space for the writes in its inbox, or sets them
    /// aside until that is known.
    pub(super) fn check_space(&mut self, out: &mut Actions<S>) {
        let Some(member) = &self.member else { return };
        let bytes = write_bytes(&self.inbox, &self.config.raft);
        if bytes == 0 {
            return;
        }
        let may_wait = !self.space.is_driver_waiting && self.role == Role::Leader;
        self.space.is_held |= may_wait && self.is_behind();
        let has_room =
            self.space.waiting.is_empty() && member.log.has_room(bytes) && !self.space.is_driver_waiting;
        if !(may_wait && (self.space.is_held || (!has_room && member.log.makes_room()))) {
            return self.set_log_full(!has_room);
        }
        self.space.waiting.extend(self.inbox.extract_if(.., |event| write_of(event).is_some()));
        self.bound_waiting_writes(out);
    }

    /// Whether an event is a write that the replica would take, and that the log has no space for.
    pub(super) fn needs_space(&self, event: &replica::Event<S>) -> bool {
        let bytes = write_bytes(core::slice::from_ref(event), &self.config.raft);
        bytes > 0 && !self.space.is_full && self.member.as_ref().is_some_and(|it| !it.log.has_room(bytes))
    }

    #[inline]
    fn is_behind(&self) -> bool {
        let is_behind = self.subscriptions.undelivered.bytes() > budget::MESSAGES_BEHIND
            || self.replica().is_some_and(|it| it.is_snapshot_behind(self.config.segment_bytes));
        is_behind && !planted!("writers-never-wait")
    }

    /// Lets the writes go on that have waited for this node to catch up.
    #[inline]
    pub(super) fn release_writes(&mut self) {
        if self.space.is_held && !self.is_behind() {
            self.space.is_held = false;
            self.retry_waiting_writes();
        }
    }

    /// Returns the waiting writes to the inbox. A disk job has ended, so the log may have space, or
    /// the disk has turned out to be full.
    pub(super) fn retry_waiting_writes(&mut self) {
        self.timers.replica_woken |= self.replica().is_some_and(|replica| replica.awaits_log_space());
        self.space.have_waited |= !self.space.waiting.is_empty();
        self.inbox.splice(0..0, self.space.waiting.drain(..));
    }

    /// Refuses the writes that are past their deadline, and the newest ones if too many bytes wait.
    pub(super) fn bound_waiting_writes(&mut self, out: &mut Actions<S>) {
        if self.space.waiting.is_empty() {
            return;
        }
        let now = self.now.mono;
        let late = |event: &mut replica::Event<S>| matches!(event, replica::Event::Request { deadline, .. } if *deadline <= now);
        let mut refused: Vec<_> = self.space.waiting.extract_if(.., late).collect();
        // The core accepts no more than this at once.
        let most = self.config.raft.max_uncommitted_bytes;
        let mut bytes = write_bytes(&self.space.waiting, &self.config.raft);
        while bytes > most
            && self.space.waiting.len() > 1
            && let Some(newest) = self.space.waiting.pop()
        {
            bytes -= write_bytes(core::slice::from_ref(&newest), &self.config.raft);
            refused.push(newest);
        }
        for event in refused {
            if let replica::Event::Request { tag, .. } = event {
                self.finish(tag, Outcome::Refused(Refused::Busy), out);
            }
        }
        let deadlines = self.space.waiting.iter().filter_map(|event| match event {
            replica::Event::Request { deadline, .. } => Some(*deadline),
            _ => None,
        });
        if let Some(next) = deadlines.min() {
            self.requests.wake_by(next);
        }
    }

    /// Checks whether the log is full. Idle nodes check too: a node with a full log is not a
    /// transfer target, and it may have space again.
    pub(super) fn refresh_space(&mut self) {
        if self.member.is_some() {
            self.set_log_full(self.is_starved() || self.space.is_driver_waiting);
        }
    }

    fn is_starved(&self) -> bool {
        self.member.as_ref().is_some_and(|it| it.log.is_starved() && !it.log.has_room(MIN_SPACE))
    }

    /// Whether operators are told that the disk is full. A short write that still fits does not change that.
    #[doc(hidden)]
    pub fn looks_full(&self) -> bool {
        self.space.is_full || self.is_starved()
    }

    /// Whether the last attempt to create a segment found the disk full. Writes may still fit into the log.
    #[doc(hidden)]
    pub fn lacks_segment(&self) -> bool {
        self.member.as_ref().is_some_and(|it| it.log.is_starved())
    }

    /// The driver reports that the disk is full, or has space again.
    #[cold]
    pub(super) fn disk_room(&mut self, has_room: bool) {
        self.space.is_driver_waiting = !has_room;
        self.refresh_space();
    }

    /// The driver reports the free bytes of the disk. A node without a replica ignores this,
    /// because a new report comes before its log takes more space.
    #[cold]
    pub(super) fn disk_free(&mut self, bytes: u64) {
        if let Some(member) = &mut self.member {
            member.replica.set_free_disk_bytes(bytes);
        }
    }

    fn set_log_full(&mut self, full: bool) {
        if full != self.space.is_full {
            self.space.is_full = full;
            // An earlier change of this batch would stand behind this one, and win.
            self.inbox.retain(|it| {
                !matches!(it, replica::Event::DiskRoom(_)) || planted!("full-disk-overtakes-its-end")
            });
            self.inbox.insert(0, replica::Event::DiskRoom(!full));
        }
    }

    /// Whether a follower's log lacks space for these entries and those that came earlier in this
    /// batch. A full disk is not a failed disk (`storage_rows` 7).
    pub(super) fn lacks_space_for(&self, entries: &Entries) -> bool {
        if self.is_behind() {
            return !entries.is_empty();
        }
        let log = self.member.as_ref().map(|member| &member.log);
        let Some(log) = log.filter(|log| log.is_starved() && !entries.is_empty()) else { return false };
        let bytes = |event: &replica::Event<S>| match event {
            replica::Event::Receive { message: Message::Append { entries, .. }, .. } => entries.packed_len(),
            _ => 0,
        };
        !log.has_room(self.inbox.iter().map(bytes).sum::<usize>() + entries.packed_len())
    }
}
