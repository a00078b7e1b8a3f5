//! Reads old entries from the log on disk for a lagging follower, and keeps the segments that such a follower
//! needs. The Raft core decides what to send (`raft/stored_log.rs`).
//!
//! A snapshot normally frees the segments that it covers. While a follower receives a snapshot or catches up,
//! the leader keeps the segments after that follower's position, within a limit. Writes never wait for the
//! follower: if the limit is reached or the disk runs short, the segments go, and the follower gets a newer
//! snapshot.
//!
//! A snapshot of a state on disk is much more costly, because it must be made first and may be larger than memory.
//! Every such node therefore keeps `Config::snapshot_log_bytes` of the log before its checkpoint, and a leader
//! always prefers the log to a snapshot.

use super::Files;
use super::database::Copies;
use super::disk::DiskWork;
use super::job::Work;
use crate::node::context::Context;
use crate::node::{Config, Member};
use crate::raft::{LogIndex, NodeId, Raft};
use crate::replica::{self, StateMachine};
use crate::storage::{Damage, FileName, LogWriter, ReadEntries};

/// The limit for the log that is kept behind the latest snapshot, as a multiple of
/// [`Config::snapshot_log_bytes`]. The default is then 512 MiB, which takes the writes of about ten seconds at
/// full speed.
const KEPT_LOGS: u64 = 8;

/// The same limit as a multiple of the snapshot's length, if that is more. A large snapshot takes longer to
/// send, so more is written meanwhile.
const KEPT_SNAPSHOTS: u64 = 2;

/// Returns the lowest index whose segment `log` must keep for a follower, if there is any. `free_bytes` is the
/// free space on the disk, and `copies` is given if the state is on disk.
#[cold]
pub(super) fn needed_index(
    log: &LogWriter,
    raft: &Raft,
    config: &Config,
    free_bytes: u64,
    copies: Option<&Copies>,
) -> Option<LogIndex> {
    let snapshots = log.snapshot_len().saturating_mul(KEPT_SNAPSHOTS);
    // Leave space for the next snapshot, which may be longer than the last, and for the log's spare segments.
    let is_short =
        log.is_starved() || free_bytes < snapshots.saturating_add(config.segment_bytes.saturating_mul(2));
    let copied = copies.map_or(0, |it| it.len).saturating_mul(KEPT_SNAPSHOTS);
    let mut most =
        snapshots.max(copied).max(config.snapshot_log_bytes.unwrap_or(0).saturating_mul(KEPT_LOGS));
    planted!("kept-log-has-no-limit" => most = u64::MAX);
    planted!("log-behind-a-snapshot-is-removed" => return None);
    if is_short && !planted!("kept-log-fills-the-disk") {
        return None;
    }
    let offered = copies.and_then(|it| it.offered).map(|it| it.last.index + 1);
    let needed = raft.needed_entries().chain(offered);
    let needed = needed.filter(|index| log.covered_bytes(*index).is_some_and(|bytes| bytes <= most));
    // The length of a copy is unknown until it is finished, so no limit applies to the entries after it yet.
    let making = copies.and_then(|it| it.making).filter(|_| !planted!("log-behind-a-copy-is-removed"));
    let kept = copies.map(|it| it.kept_from).filter(|_| !planted!("checkpoint-frees-the-whole-log"));
    needed.chain(making.map(|index| index + 1)).chain(kept).min()
}

impl DiskWork {
    /// Tells the replica which entries can be read from the disk. Called whenever segments are given up, or
    /// the log switches to another snapshot.
    #[cold]
    pub(super) fn offer_stored_log<S: StateMachine>(
        &mut self,
        member: &mut Member<S>,
        config: &Config,
        options: &crate::node::Options,
    ) {
        let Member { replica, log } = member;
        let mut snapshot_len = log.snapshot_len();
        if let Some(copies) = &mut self.copies {
            (_, copies.kept_from) = log.stored(config.snapshot_log_bytes.unwrap_or(0));
            snapshot_len = u64::MAX;
        }
        let (first, shorter_from) = log.stored(if options.prefers_snapshots { 0 } else { snapshot_len });
        if !planted!("log-on-disk-is-not-sent") {
            replica.set_stored_log(first, shorter_from);
        }
    }
}

impl<S: StateMachine> Files<S> {
    /// Starts a job that reads about `max_bytes` of the entries `from..=last` for the follower `to`.
    #[cold]
    pub(in crate::node) fn read_entries(
        &mut self,
        to: NodeId,
        (from, last): (LogIndex, LogIndex),
        max_bytes: usize,
        cx: &mut Context<'_, S>,
    ) {
        let Some(member) = &cx.member else { return };
        let read = member.log.read_entries(from, last, max_bytes);
        cx.out.start(Work::ReadEntries { to, from, read });
    }

    /// Passes the entries that a job has read to the replica.
    ///
    /// If a segment could not be read, followers get a snapshot in place of that segment and all older ones.
    /// The segment may just have been removed. If it is still there, it is damaged.
    pub(in crate::node) fn entries_read(
        &mut self,
        to: NodeId,
        from: LogIndex,
        read: ReadEntries,
        cx: &mut Context<'_, S>,
    ) {
        let Some(member) = &mut cx.member else { return };
        let (entries, unreadable) = read.take();
        cx.out.counters.entries_read += entries.len() as u64;
        cx.out.inbox.push(replica::Event::EntriesRead { to, from, entries });
        if let Some(segment) = unreadable.filter(|segment| member.log.stop_reading(*segment)) {
            self.disk.offer_stored_log(member, &cx.node.config, &cx.node.options);
            if member.log.needs_segment(segment) {
                self.damage_found(
                    &Damage::unreadable(FileName::Segment(segment), "a record cannot be read"),
                    cx,
                );
            }
        }
    }
}
