//! Sends a lagging follower the entries that have left the leader's memory, by reading them from the leader's
//! disk.
//!
//! Memory holds only the end of the log. Without the disk, a follower that needs an older entry needs a
//! snapshot, and then the entries after that snapshot. Under steady writes those have left memory too by the
//! time that the snapshot is installed, so the follower would install one snapshot after the other.
//!
//! An embedder opts in with [`Raft::set_stored_log`]. The leader then asks for old entries with
//! [`Action::ReadEntries`], keeps the result until the follower's window has taken it, and asks for the next
//! entries. The follower sees ordinary appends. Only committed entries leave memory, so a result is valid
//! however late it arrives.
//!
//! The leader sends a snapshot only if its log does not reach back far enough, or if the snapshot is shorter
//! than the entries that it would replace. The snapshot need not be new, because the entries after it are on
//! the disk too. Writes never wait for a follower that catches up.
//!
//! Three rules make one snapshot enough:
//!
//! 1. The leader chooses between the log and a snapshot only while the follower answers. A snapshot that was
//!    chosen for an absent follower would be outdated by its return.
//! 2. A follower that has begun to catch up stays with the log, even if a newer snapshot is shorter. It gains
//!    on the leader as long as it takes entries faster than they are written, whereas each further snapshot
//!    would leave the same gap again.
//! 3. The embedder keeps the entries that these followers need ([`Raft::needed_entries`]).

use super::progress::{Progress, Sending};
use super::replication::Source;
use super::role::State;
use super::{
    Action, Actions, Config, Entries, Entry, LogId, LogIndex, Message, NodeId, Raft, SnapshotMeta, Stamp,
};
use crate::time::Micros;

/// The part of the log that the embedder can read from its disk. See [`Raft::set_stored_log`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct StoredLog {
    pub(super) first: LogIndex,
    shorter_from: LogIndex,
}

/// What a leader has read from its disk for one follower.
#[derive(Debug, Clone, Default, Hash)]
pub(super) struct Reading {
    /// The result of the last read.
    entries: Entries,
    /// The position just before `entries`, if the previous read ended there.
    before: Option<LogId>,
    /// The entry after which the follower last began to take entries: the end of its snapshot, or the previous
    /// entry of the last probe.
    anchor: Option<(LogId, Stamp)>,
    /// The first index of the read that is in progress.
    asked: Option<LogIndex>,
    /// The number of entries by which the last rejected probe went back.
    stride: u64,
}

impl Reading {
    /// Returns the entries from `index` on, if the last read has returned that index.
    fn starting_at(&self, index: LogIndex) -> Option<&[Entry]> {
        let place = index.checked_sub(self.entries.first()?.id.index)?;
        self.entries.get(usize::try_from(place).ok()?..).filter(|rest| !rest.is_empty())
    }

    /// Returns the term and index of the entry at `index`, if they are known without a further read.
    fn position(&self, index: LogIndex) -> Option<LogId> {
        let read = self.starting_at(index).and_then(<[Entry]>::first).map(|entry| entry.id);
        let known = [read, self.before, self.anchor.map(|(id, _)| id)];
        known.into_iter().flatten().find(|id| id.index == index)
    }
}

impl Progress {
    /// Returns whether the peer has been heard from within the last election timeout.
    pub(super) fn is_there(&self, now: Micros, config: &Config) -> bool {
        now.saturating_sub(self.contact) <= config.election_timeout
    }

    /// Records that the peer has installed the snapshot `meta`, and goes on with the entries after it.
    pub(super) fn continue_after(&mut self, meta: &SnapshotMeta) {
        self.catches_up = true;
        self.reading.get_or_insert_default().anchor = Some((meta.id.last, meta.stamp));
    }

    /// Returns the previous index for the next probe, after the peer has rejected a probe that followed
    /// `probed`, an index that has left the leader's memory. `hint` is the highest index that could match.
    ///
    /// The leader does not know the terms of these entries, so it cannot skip a whole term as it does in
    /// memory. Instead it doubles its stride with each rejection. Going back too far only sends the follower
    /// some entries that it has already.
    pub(super) fn step_back(&mut self, probed: LogIndex, hint: LogIndex, stored: StoredLog) -> LogIndex {
        let stride = &mut self.reading.get_or_insert_default().stride;
        *stride = stride.saturating_mul(2).max(1);
        planted!("probe-of-the-disk-steps-back-singly" => *stride = 1);
        hint.min(probed.saturating_sub(*stride).max(stored.first))
    }
}

impl StoredLog {
    /// Returns whether the entries that follow `snapshot` are on the disk.
    pub(super) fn follows(self, snapshot: &SnapshotMeta) -> bool {
        snapshot.id.last.index.saturating_add(1) >= self.first
    }

    /// Returns whether `peer` gets its next entry from the disk, as opposed to a snapshot. `newest` is the
    /// leader's latest snapshot.
    pub(super) fn serves(self, peer: &Progress, newest: Option<&SnapshotMeta>) -> bool {
        // An append names the term of the previous entry, so that entry must be known or readable too.
        let reaches = peer.next > self.first || (peer.next == self.first && previous(peer, newest).is_some());
        let stays = peer.catches_up && !planted!("newer-snapshot-ends-a-catch-up");
        reaches && (stays || peer.next >= self.shorter_from || planted!("longer-log-is-sent"))
    }
}

/// Returns the position of the entry before the next entry of `peer`, if it is known without a read.
fn previous(peer: &Progress, newest: Option<&SnapshotMeta>) -> Option<LogId> {
    let index = peer.next - 1;
    let known = [Some(LogId::ZERO), newest.map(|it| it.id.last)];
    let read = peer.reading.as_ref().and_then(|reading| reading.position(index));
    read.or_else(|| known.into_iter().flatten().find(|id| id.index == index))
}

impl Raft {
    /// Returns whether the driver can read old entries from its disk.
    #[inline]
    pub(crate) fn has_stored_log(&self) -> bool {
        self.stored.is_some()
    }

    /// Declares that the embedder can read the durable entries from index `first` on, and will answer
    /// [`Action::ReadEntries`]. A leader then sends those entries to a follower that needs them after they
    /// have left memory. Without this call, such a follower gets a snapshot.
    ///
    /// `shorter_from` is the lowest index from which the entries up to the latest snapshot are shorter than
    /// that snapshot. A follower that returns and needs an earlier entry gets the snapshot. Pass `first` if
    /// the sizes are unknown.
    ///
    /// Call this again when either index changes, for example before old entries are deleted.
    /// [`needed_entries`](Self::needed_entries) says which entries are worth keeping.
    pub fn set_stored_log(&mut self, first: LogIndex, shorter_from: LogIndex) {
        self.stored = Some(StoredLog { first: first.max(1), shorter_from });
    }

    /// Returns, for each follower that may need entries before the latest snapshot, the lowest such index. The iterator
    /// is empty unless this node is the leader.
    ///
    /// An embedder that [reads its log from disk](Self::set_stored_log) should keep those entries even if a
    /// snapshot covers them, up to a size of its choice. A follower whose entries are deleted needs another
    /// snapshot.
    pub fn needed_entries(&self) -> impl Iterator<Item = LogIndex> + '_ {
        let peers = if let State::Leader(lead) = &self.state { Some(&lead.peers) } else { None };
        let covered = self.snapshot.as_ref().map_or(0, |it| it.id.last.index);
        let lagging =
            peers.into_iter().flat_map(|peers| peers.iter()).filter(move |it| it.1.matched < covered);
        lagging.filter_map(|(_, peer)| {
            let is_there = peer.is_there(self.now.mono, &self.config);
            planted!("silence-ends-a-catch-up" => if !is_there { return None });
            match &peer.sending {
                Sending::Snapshot(transfer) => Some(transfer.meta.id.last.index + 1),
                // The entry at `matched` is needed for its term, if appends are lost and must be repeated.
                Sending::Replicate(_) | Sending::Probe { .. } if peer.matched > 0 => {
                    (is_there || peer.catches_up).then_some(peer.matched)
                }
                Sending::Replicate(_) | Sending::Probe { .. } => {
                    (is_there && peer.reading.is_some()).then(|| peer.next - 1)
                }
            }
        })
    }

    /// Handles the entries that the embedder has read for the follower `to`, starting at index `from`.
    pub(super) fn on_entries_read(&mut self, to: NodeId, from: LogIndex, entries: Entries) {
        let is_in_order = entries.iter().zip(from..).all(|(entry, index)| entry.id.index == index);
        let is_usable = is_in_order && !entries.is_empty();
        if !is_usable && let Some(stored) = &mut self.stored {
            stored.first = stored.first.max(from.saturating_add(1)).max(self.log.base().index + 1);
        }
        let State::Leader(lead) = &mut self.state else { return };
        let Some(reading) = lead.peers.get_mut(to).and_then(|peer| peer.reading.as_mut()) else { return };
        if reading.asked.take_if(|asked| *asked == from).is_some() && is_usable {
            reading.before = from.checked_sub(1).and_then(|index| reading.position(index));
            reading.entries = entries;
        }
    }

    /// Ends the catching up of the followers whose next entries are in memory and after the latest snapshot, and
    /// frees what was read for them. Called on every heartbeat tick.
    pub(super) fn end_catch_ups(&mut self) {
        let reached = self.log.base().index.max(self.snapshot.as_ref().map_or(0, |it| it.id.last.index));
        let State::Leader(lead) = &mut self.state else { return };
        for (_, peer) in lead.peers.iter_mut().filter(|(_, peer)| peer.matched >= reached) {
            (peer.catches_up, peer.reading) = (false, None);
        }
    }

    /// Returns the timestamps of the entry at `at`, if a follower has begun to take entries from the disk there.
    pub(super) fn anchor_stamp(&self, at: LogId) -> Option<Stamp> {
        let State::Leader(lead) = &self.state else { return None };
        let mut anchors = lead.peers.iter().filter_map(|(_, peer)| peer.reading.as_ref()?.anchor);
        anchors.find(|(id, _)| *id == at).map(|(_, stamp)| stamp)
    }
}

impl Source<'_> {
    /// Sends `peer` the entries that were read for it, as far as flow control allows, and asks for more when
    /// they are used up. Returns once the peer has to wait, or its next entry is in memory.
    pub(super) fn feed_from_disk(&mut self, to: NodeId, peer: &mut Progress, out: &mut Actions) {
        peer.catches_up |= matches!(peer.sending, Sending::Replicate(_));
        while peer.next <= self.log.base().index {
            if matches!(peer.sending, Sending::Probe { sent: Some(_), .. }) {
                return;
            }
            let previous = previous(peer, self.snapshot);
            let reading = peer.reading.get_or_insert_default();
            let Some((previous, rest)) = previous.zip(reading.starting_at(peer.next)) else {
                let from = peer.next - u64::from(previous.is_none());
                return self.ask_disk(to, reading, from..=peer.next, out);
            };
            let (count, bytes) = fitting(rest, self.config.max_append_bytes);
            let entries = |count| rest.iter().take(count).cloned().collect::<Entries>();
            let entries = match &mut peer.sending {
                Sending::Probe { sent, bare } => {
                    *sent = Some(self.now);
                    let entries = entries(if *bare { 0 } else { count });
                    let read = reading.starting_at(previous.index).and_then(<[Entry]>::first);
                    let snapshot = self.snapshot.filter(|it| it.id.last == previous);
                    let stamp = read.map(|it| it.stamp).or(snapshot.map(|it| it.stamp));
                    reading.anchor = stamp.map(|stamp| (previous, stamp)).or(reading.anchor);
                    entries
                }
                Sending::Replicate(window) if window.admits(bytes, self.config) => {
                    peer.next += count as u64;
                    window.push(peer.next - 1, bytes, self.now);
                    entries(count)
                }
                Sending::Replicate(_) | Sending::Snapshot(_) => return,
            };
            let (term, commit) = (self.term, self.commit);
            peer.told = peer.told.max(commit.min(previous.index + entries.len() as u64));
            out.push(Action::Send { to, message: Message::Append { term, previous, entries, commit } });
        }
    }

    /// Asks the embedder for at least the entries `wanted`, unless a read is in progress or the leader's own
    /// disk does not have them yet.
    fn ask_disk(
        &self,
        to: NodeId,
        reading: &mut Reading,
        wanted: core::ops::RangeInclusive<LogIndex>,
        out: &mut Actions,
    ) {
        let (from, last) = (*wanted.start(), self.log.base().index.min(self.persisted));
        if reading.asked.is_none() && *wanted.end() <= last {
            reading.asked = Some(from);
            // Half a window is read while the other half is in flight.
            out.push(Action::ReadEntries { to, from, last, max_bytes: self.config.max_inflight_bytes / 2 });
        }
    }
}

/// Returns the number and the encoded size of the first `entries` that fit into `max` bytes. The first entry
/// counts even if it is longer.
fn fitting(entries: &[Entry], max: usize) -> (usize, usize) {
    let (mut count, mut bytes) = (0, 0);
    for entry in entries {
        if count > 0 && bytes + entry.packed_len() > max {
            break;
        }
        (count, bytes) = (count + 1, bytes + entry.packed_len());
    }
    (count, bytes)
}
