//! Applies backpressure to writes when the log has no space for them, or when the node has fallen behind.
//!
//! The log can lack space for two reasons. If the disk is full, writes are refused with an error (disk fault
//! test `storage_rows` 7). If the log merely fills faster than its next segment is created, writes wait for
//! that segment, as they would for any slow disk.
//!
//! A leader's writes also wait while it is behind with work that earlier writes have caused: saving a snapshot,
//! or delivering messages to subscribers. A follower in that state accepts no entries. This keeps both the data
//! directory and the memory of a node bounded.

use alloc::vec::Vec;

use crate::budget;
use crate::node::requests::{write_bytes, write_of};
use crate::node::{Actions, Node};
use crate::raft::{Entries, Message, Role};
use crate::replica::{self, Outcome, Refused, StateMachine};

/// If no new segment can be created, the log counts as full once it has less than this many bytes free.
const MIN_SPACE: usize = 64 << 10;

/// Tracks whether the log has free space, and holds the writes that are waiting for space.
pub(in crate::node) struct Space<S: StateMachine> {
    /// The writes that are held back from the replica until the next log segment exists or this node has caught
    /// up, oldest first.
    pub(in crate::node) waiting: Vec<replica::Event<S>>,
    /// Whether writes are held back because this node is behind with a snapshot or with delivering pub/sub
    /// messages, or because the voters are asked about a command (`guards/builds/readers.rs`).
    pub(in crate::node) is_held: bool,
    /// Whether the replica's inbox contains writes that were held back. An earlier write of their pipeline may
    /// have been refused meanwhile, so they must be checked again.
    pub(in crate::node) have_waited: bool,
    /// Whether the driver has reported a full disk and is waiting for free space to finish a log write.
    is_driver_waiting: bool,
    pub(in crate::node) lacks_descriptors: bool,
    /// Whether the data directory is gone. Writes to its open files would succeed, and a restart would lose them.
    pub(in crate::node) lacks_directory: bool,
    /// Whether files were deleted from the directory, and have not been written again yet.
    pub(in crate::node) is_refilling: bool,
    /// Whether the files of the database are gone.
    pub(in crate::node) lacks_database: bool,
    /// Whether the replica was last told that the log is full.
    pub(in crate::node) is_full: bool,
}

impl<S: StateMachine> Space<S> {
    pub(in crate::node) fn new() -> Self {
        Self {
            waiting: Vec::new(),
            is_held: false,
            have_waited: false,
            is_driver_waiting: false,
            lacks_descriptors: false,
            lacks_directory: false,
            is_refilling: false,
            lacks_database: false,
            is_full: false,
        }
    }

    const fn is_blocked(&self) -> bool {
        self.is_driver_waiting | self.lacks_descriptors | self.is_only_in_memory()
    }

    /// Returns whether a restart would not find the node's data.
    pub(in crate::node) const fn is_only_in_memory(&self) -> bool {
        self.lacks_directory | self.is_refilling | self.lacks_database
    }
}

impl<S: StateMachine> Node<S> {
    /// Checks whether the log has space for the writes in the replica's inbox, before the replica is stepped.
    ///
    /// A leader moves the writes to the waiting list if it is behind, or if it lacks space only because the
    /// next segment is still being created. In all other cases the writes stay in the inbox, and the replica is
    /// told whether the log is full, so that it accepts or refuses them.
    pub(in crate::node) fn check_space(&mut self, out: &mut Actions<S>) {
        let Some(member) = &self.member else { return };
        let bytes = write_bytes(&self.inbox, &self.config.raft);
        if bytes == 0 {
            return;
        }
        let may_wait = !self.space.is_blocked() && self.role == Role::Leader;
        self.space.is_held |= may_wait && self.is_behind();
        let has_room =
            self.space.waiting.is_empty() && member.log.has_room(bytes) && !self.space.is_blocked();
        if !(may_wait && (self.space.is_held || (!has_room && member.log.makes_room()))) {
            return self.set_log_full(!has_room);
        }
        self.space.waiting.extend(self.inbox.extract_if(.., |event| write_of(event).is_some()));
        self.bound_waiting_writes(out);
    }

    /// Returns whether `event` is a write that does not fit into the log, and that the replica would accept
    /// because it has not been told that the log is full.
    pub(in crate::node) fn needs_space(&self, event: &replica::Event<S>) -> bool {
        let bytes = write_bytes(core::slice::from_ref(event), &self.config.raft);
        bytes > 0 && !self.space.is_full && self.member.as_ref().is_some_and(|it| !it.log.has_room(bytes))
    }

    /// Returns whether this node must stop taking entries until it has caught up: too many pub/sub messages are
    /// undelivered, the log has grown too much while a snapshot is being saved, too many entries wait for the
    /// state, or this leader lacks the upgrade to the floor.
    #[inline]
    fn is_behind(&self) -> bool {
        let is_behind = self.subscriptions.undelivered.bytes() > budget::MESSAGES_BEHIND
            || self
                .replica()
                .is_some_and(|it| it.is_snapshot_behind(self.config.segment_bytes) || it.is_state_behind());
        (is_behind && !planted!("writers-never-wait")) || self.floor.holds_requests
    }

    /// Releases the writes that were held back while this node was behind, once it has caught up.
    #[inline]
    pub(in crate::node) fn release_writes(&mut self) {
        if self.space.is_held && !self.is_behind() && !self.builds.readers.is_holding {
            self.space.is_held = false;
            self.retry_waiting_writes();
        }
    }

    /// Moves the held-back writes to the front of the replica's inbox, where the space check runs again. Called
    /// when the reason to wait may be gone: a disk job has created a segment or found the disk full, the node
    /// has caught up, or it has lost its leadership.
    pub(in crate::node) fn retry_waiting_writes(&mut self) {
        self.timers.replica_woken |= self.replica().is_some_and(|replica| replica.awaits_log_space());
        self.space.have_waited |= !self.space.waiting.is_empty();
        self.inbox.splice(0..0, self.space.waiting.drain(..));
    }

    /// Refuses held-back writes with `Busy` if their deadline has passed. If the remaining writes exceed the
    /// byte limit, also refuses the newest of them.
    pub(in crate::node) fn bound_waiting_writes(&mut self, out: &mut Actions<S>) {
        if self.space.waiting.is_empty() {
            return;
        }
        let now = self.now.mono;
        let late = |event: &mut replica::Event<S>| matches!(event, replica::Event::Request { deadline, .. } if *deadline <= now);
        let mut refused: Vec<_> = self.space.waiting.extract_if(.., late).collect();
        // Holding back more would be pointless, because the Raft core accepts at most this many uncommitted
        // bytes.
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

    /// Re-evaluates whether the log is full, and tells the replica if that has changed. This also runs on idle
    /// nodes, because a node with a full log declines leadership transfers and must notice when it has space
    /// again.
    pub(in crate::node) fn refresh_space(&mut self) {
        if self.member.is_some() {
            self.set_log_full(self.is_starved() || self.space.is_blocked());
        }
    }

    /// Returns whether the disk was too full to create the next segment, and less than `MIN_SPACE` is left in
    /// the log.
    fn is_starved(&self) -> bool {
        self.member.as_ref().is_some_and(|it| it.log.is_starved() && !it.log.has_room(MIN_SPACE))
    }

    /// Returns whether to report the disk as full to operators. Unlike `is_disk_full`, this stays true when a
    /// small write happens to fit into the nearly full log.
    #[doc(hidden)]
    pub fn looks_full(&self) -> bool {
        self.space.is_full || self.is_starved()
    }

    /// Returns whether the disk only [looks full](Self::looks_full), because the node cannot open its files.
    #[doc(hidden)]
    pub const fn lacks_files(&self) -> bool {
        self.space.lacks_descriptors || self.space.is_only_in_memory()
    }

    /// Returns whether the last attempt to create a log segment found the disk full. Writes may still fit into
    /// the existing segments.
    #[doc(hidden)]
    pub fn lacks_segment(&self) -> bool {
        self.member.as_ref().is_some_and(|it| it.log.is_starved())
    }

    /// Handles the driver's report that the disk is full, or has free space again.
    #[cold]
    pub(in crate::node) fn disk_room(&mut self, has_room: bool) {
        self.space.is_driver_waiting = !has_room;
        planted!("disk-stays-full" => self.space.is_driver_waiting = true);
        self.refresh_space();
    }

    /// Passes the driver's report of free disk bytes to the replica. A node without a replica can ignore the
    /// report, because another report arrives before its log takes more space.
    #[cold]
    pub(in crate::node) fn disk_free(&mut self, bytes: u64) {
        self.disk.free_bytes = Some(bytes);
        if let Some(copies) = &mut self.disk.copies {
            copies.reserve.publish(bytes);
            if copies.making.is_none() {
                copies.reserve.discount_others(bytes);
            }
        }
        if let Some(member) = &mut self.member {
            member.replica.set_free_disk_bytes(bytes);
        }
    }

    /// Tells the replica if the log has become full or has space again. The event goes to the front of the
    /// inbox, so that it applies to the writes of this batch.
    fn set_log_full(&mut self, full: bool) {
        if full != self.space.is_full {
            self.space.is_full = full;
            // The new event goes to the front of the inbox. Remove any older `DiskRoom` event, which would
            // otherwise be handled later and override it.
            self.inbox.retain(|it| {
                !matches!(it, replica::Event::DiskRoom(_)) || planted!("full-disk-overtakes-its-end")
            });
            self.inbox.insert(0, replica::Event::DiskRoom(!full));
        }
    }

    /// Returns whether the committed entries that wait to be applied exceed their budget.
    ///
    /// A leader appends nothing while a heavy entry runs. A follower that catches up, however, receives the later
    /// entries at the speed of the network while it runs the same entry, and must keep them all in memory.
    fn has_too_much_to_apply(&self) -> bool {
        let most = self.memory_budget.soft(budget::UNAPPLIED);
        self.replica().is_some_and(|it| it.raft().committed_bytes_after(it.applied().index) > most)
    }

    /// Returns whether a follower must drop an append with `entries`: the node is behind, or the disk is full
    /// and the entries do not fit after the appends that are already in the inbox.
    ///
    /// Dropping the append keeps a full disk from causing a failed log write, which would halt the node (disk
    /// fault test `storage_rows` 7).
    pub(in crate::node) fn lacks_space_for(&self, entries: &Entries) -> bool {
        // A node that writes its files again takes entries, because its snapshot may have to wait for their commit.
        if self.is_behind()
            || self.has_too_much_to_apply()
            || self.space.lacks_directory
            || self.space.lacks_database
        {
            return !entries.is_empty();
        }
        // Even reads wait for the upgrade to the floor, so that entry may use the reserve of a full log.
        if self.floor.is_below()
            && entries.len() == 1
            && entries.iter().all(|it| it.kind == crate::raft::EntryKind::Version)
        {
            return false;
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
