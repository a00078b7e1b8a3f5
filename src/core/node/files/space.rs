//! Knows whether the log has space, and whatever else keeps a node from storing writes.
//!
//! The log can lack space for two reasons. If the disk is full, writes are refused with an error (disk fault
//! test `storage_rows` 7). If the log merely fills faster than its next segment is created, writes wait for
//! that segment, as they would for any slow disk (`requests/held.rs`).

use alloc::format;
use alloc::string::String;

use super::Files;
use crate::budget;
use crate::node::context::{Context, Scene};
use crate::node::health::Ailment;
use crate::node::outbox::Outbox;
use crate::node::requests::write_bytes;
use crate::raft::{DiskTrouble, Entries, Message};
use crate::replica::{self, StateMachine};

/// If no new segment can be created, the log counts as full once it has less than this many bytes free.
const MIN_SPACE: usize = 64 << 10;

/// What keeps a node from storing writes.
#[derive(Debug, Default)]
pub(super) struct Space {
    /// Whether the driver has reported a full disk and is waiting for free space to finish a log write.
    is_driver_waiting: bool,
    pub(super) lacks_descriptors: bool,
    /// Whether the data directory is gone. Writes to its open files would succeed, and a restart would lose them.
    pub(super) lacks_directory: bool,
    /// Whether files were deleted from the directory, and have not been written again yet.
    pub(super) is_refilling: bool,
    /// Whether the files of the database are gone.
    pub(super) lacks_database: bool,
    /// Whether the replica was last told that the log is full.
    pub(super) is_full: bool,
}

impl Space {
    const fn is_blocked(&self) -> bool {
        self.is_driver_waiting | self.lacks_descriptors | self.is_only_in_memory()
    }

    /// Returns whether a restart would not find the node's data.
    pub(super) const fn is_only_in_memory(&self) -> bool {
        self.lacks_directory | self.is_refilling | self.lacks_database
    }
}

impl<S: StateMachine> Files<S> {
    /// Returns whether `event` is a write that does not fit into the log, and that the replica would accept
    /// because it has not been told that the log is full.
    pub(in crate::node) fn needs_space(&self, event: &replica::Event<S>, scene: Scene<'_, S>) -> bool {
        let bytes = write_bytes(core::slice::from_ref(event), &scene.node.config.raft);
        bytes > 0 && !self.space.is_full && scene.member.as_ref().is_some_and(|it| !it.log.has_room(bytes))
    }

    /// Re-evaluates whether the log is full, and tells the replica if that has changed. This also runs on idle
    /// nodes, because a node with a full log declines leadership transfers and must notice when it has space
    /// again.
    pub(in crate::node) fn refresh_space(&mut self, cx: &mut Context<'_, S>) {
        if cx.member.is_some() {
            self.set_log_full(self.is_starved(cx.scene()) || self.space.is_blocked(), cx.out);
        }
    }

    /// Returns whether the disk was too full to create the next segment, and less than `MIN_SPACE` is left in
    /// the log.
    fn is_starved(&self, scene: Scene<'_, S>) -> bool {
        scene.member.as_ref().is_some_and(|it| it.log.is_starved() && !it.log.has_room(MIN_SPACE))
    }

    /// Returns whether to report the disk as full to operators. Unlike `is_disk_full`, this stays true when a
    /// small write happens to fit into the nearly full log.
    pub(in crate::node) fn looks_full(&self, scene: Scene<'_, S>) -> bool {
        self.space.is_full || self.is_starved(scene)
    }

    /// Returns whether the disk only [looks full](Self::looks_full), because the node cannot open its files.
    pub(in crate::node) const fn lacks_files(&self) -> bool {
        self.space.lacks_descriptors || self.space.is_only_in_memory()
    }

    /// Returns whether the last attempt to create a log segment found the disk full. Writes may still fit into
    /// the existing segments.
    pub(in crate::node) fn lacks_segment(&self, scene: Scene<'_, S>) -> bool {
        scene.member.as_ref().is_some_and(|it| it.log.is_starved())
    }

    /// Handles the driver's report that the disk is full, or has free space again.
    #[cold]
    pub(in crate::node) fn disk_room(&mut self, has_room: bool, cx: &mut Context<'_, S>) {
        self.space.is_driver_waiting = !has_room;
        planted!("disk-stays-full" => self.space.is_driver_waiting = true);
        self.refresh_space(cx);
    }

    /// Passes the driver's report of free disk bytes to the replica. A node without a replica can ignore the
    /// report, because another report arrives before its log takes more space.
    #[cold]
    pub(in crate::node) fn disk_free(&mut self, bytes: u64, cx: &mut Context<'_, S>) {
        self.disk.free_bytes = Some(bytes);
        if let Some(copies) = &mut self.disk.copies {
            copies.reserve.publish(bytes);
            if copies.making.is_none() {
                copies.reserve.discount_others(bytes);
            }
        }
        if let Some(member) = &mut cx.member {
            member.replica.set_free_disk_bytes(bytes);
        }
    }

    /// Tells the replica if the log has become full or has space again. The event goes to the front of the
    /// inbox, so that it applies to the writes of this batch.
    pub(in crate::node) fn set_log_full(&mut self, full: bool, out: &mut Outbox<S>) {
        if full != self.space.is_full {
            self.space.is_full = full;
            // The new event goes to the front of the inbox. Remove any older `DiskRoom` event, which would
            // otherwise be handled later and override it.
            out.inbox.retain(|it| {
                !matches!(it, replica::Event::DiskRoom(_)) || planted!("full-disk-overtakes-its-end")
            });
            out.inbox.insert(0, replica::Event::DiskRoom(!full));
        }
    }

    /// Returns whether the committed entries that wait to be applied exceed their budget.
    ///
    /// A leader appends nothing while a heavy entry runs. A follower that catches up, however, receives the later
    /// entries at the speed of the network while it runs the same entry, and must keep them all in memory.
    fn has_too_much_to_apply(&self, scene: Scene<'_, S>) -> bool {
        let most = scene.node.memory_budget.soft(budget::UNAPPLIED);
        scene.replica().is_some_and(|it| it.raft().committed_bytes_after(it.applied().index) > most)
    }

    /// Returns whether a follower must drop an append with `entries`: the node is behind, or the disk is full
    /// and the entries do not fit after the appends that are already in the inbox.
    ///
    /// Dropping the append keeps a full disk from causing a failed log write, which would halt the node (disk
    /// fault test `storage_rows` 7).
    pub(in crate::node) fn lacks_space_for(
        &self,
        entries: &Entries,
        is_behind: bool,
        inbox: &[replica::Event<S>],
        scene: Scene<'_, S>,
    ) -> bool {
        // A node that writes its files again takes entries, because its snapshot may have to wait for their commit.
        if is_behind
            || self.has_too_much_to_apply(scene)
            || self.space.lacks_directory
            || self.space.lacks_database
        {
            return !entries.is_empty();
        }
        // Even reads wait for the upgrade to the floor, so that entry may use the reserve of a full log.
        if scene.floor.is_below()
            && entries.len() == 1
            && entries.iter().all(|it| it.kind == crate::raft::EntryKind::Version)
        {
            return false;
        }
        let log = scene.member.as_ref().map(|member| &member.log);
        let Some(log) = log.filter(|log| log.is_starved() && !entries.is_empty()) else { return false };
        let bytes = |event: &replica::Event<S>| match event {
            replica::Event::Receive { message: Message::Append { entries, .. }, .. } => entries.packed_len(),
            _ => 0,
        };
        !log.has_room(inbox.iter().map(bytes).sum::<usize>() + entries.packed_len())
    }

    pub(in crate::node) fn ailment(&self, scene: Scene<'_, S>) -> Option<Ailment> {
        if self.space.lacks_directory {
            let can_refill = !scene.node.has_database || self.shared_database().is_some();
            return Some(Ailment::NoDirectory { can_refill, advice: scene.node.options.advice });
        }
        if self.space.lacks_database {
            return Some(Ailment::NoDatabase);
        }
        if self.space.is_refilling {
            return Some(Ailment::Refilling);
        }
        if self.space.lacks_descriptors {
            return Some(Ailment::NoDescriptors);
        }
        let replica = scene.replica()?;
        if replica.lags_for_memory() {
            return Some(Ailment::NoMemory);
        }
        if replica.lacks_entry() {
            return Some(Ailment::DatabaseWaits);
        }
        let stalls = if scene.node.has_database { Ailment::DatabaseStalls } else { Ailment::StateStalls };
        replica
            .raft()
            .disk_stall()
            .map(Ailment::DiskHangs)
            .or(replica.stall().or(replica.query_stall()).map(stalls))
    }

    /// Describes why this leader hands over. The Raft core takes every lack of files for a full disk.
    pub(in crate::node) fn describe_trouble(&self, trouble: DiskTrouble, scene: Scene<'_, S>) -> String {
        match self.ailment(scene).filter(|_| trouble == DiskTrouble::Full && self.lacks_files()) {
            Some(ailment) => format!("this node cannot store writes, because {}", ailment.words().0),
            None => format!("{trouble}"),
        }
    }

    /// Returns whether the replica was last told that the log is full.
    #[inline]
    pub(in crate::node) const fn is_full(&self) -> bool {
        self.space.is_full
    }

    /// Returns whether writes cannot be stored at all, so that waiting for the log's next segment would not help.
    #[inline]
    pub(in crate::node) const fn is_blocked(&self) -> bool {
        self.space.is_blocked()
    }

    /// Returns whether a restart would not find the node's data.
    pub(in crate::node) const fn is_only_in_memory(&self) -> bool {
        self.space.is_only_in_memory()
    }

    /// Returns whether deleted files are being written again, into a directory that exists.
    pub(in crate::node) const fn is_refilling(&self) -> bool {
        self.space.is_refilling && !self.space.lacks_directory
    }

    /// Handles the driver's report of whether the process has file descriptors left.
    #[cold]
    pub(in crate::node) fn descriptors(&mut self, are_left: bool, cx: &mut Context<'_, S>) {
        self.space.lacks_descriptors = !are_left;
        self.refresh_space(cx);
    }
}
