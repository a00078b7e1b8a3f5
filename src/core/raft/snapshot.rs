//! Snapshots and log compaction (§7; dissertation §5). The embedder stores the snapshot files, and the core
//! only handles their metadata.
//!
//! A node compacts its log after the embedder has saved a snapshot. A follower that needs compacted entries
//! receives the leader's snapshot in chunks:
//!
//! | the follower emits | the embedder answers | the follower tells the leader |
//! | --- | --- | --- |
//! | `WriteSnapshotChunk`, for each chunk | `SnapshotChunkWritten` | `Written`, with the next offset |
//! | `InstallSnapshot` | `SnapshotInstalled` | nothing yet |
//! | `SwitchSnapshot` and `Persist` | `Persisted` | `Installed` |
//!
//! The follower keeps handling other messages throughout. Its log may catch up in the meantime, so it checks
//! again whether the snapshot is still needed before it switches.
//!
//! A snapshot's id contains the checksum of its file. Two nodes may store the same state in different bytes.
//! An interrupted transfer can therefore resume only within the same file, and the checksum identifies that
//! file.
//!
//! Many implementations reject a snapshot whose configuration does not contain the receiving node. Quorate
//! installs it. If one change both adds a node and makes it a voter, the change may need that node's
//! acknowledgement to be committed, and no snapshot names the node before then. Rejecting the snapshot would
//! block the change.
//!
//! Installing it is safe, because a snapshot contains only committed entries. Until the entry that names the
//! node arrives, the node votes when asked, and does not campaign.

use alloc::boxed::Box;

use super::checkpoint::sendable;
use super::progress::{Progress, Sending};
use super::role::{Incoming, State};
use super::stored_log::StoredLog;
use super::{
    Action, Actions, Discarded, Entries, Fault, LogId, LogIndex, Message, NodeId, Raft, SnapshotId,
    SnapshotMeta, SnapshotPoint, SnapshotProgress, SnapshotSwitch,
};

/// The maximum number of compacted entries that are freed within a step. Freeing more could delay a heartbeat,
/// so larger amounts are handed to the embedder.
const DROPPED_AT_ONCE: u64 = 1024;

/// For a slow follower, the leader keeps additional log in memory, up to this multiple of the usual amount.
const SLOW_FOLLOWER_FACTOR: usize = 3;

/// The maximum additional bytes of log that the leader keeps in memory for a slow follower.
const SLOW_FOLLOWER_BYTES: usize = 192 << 20;

impl Raft {
    /// Handles a snapshot that the embedder has saved: compacts the log in memory, and records the snapshot in
    /// the next disk write.
    ///
    /// A snapshot that is not newer than the current snapshot is ignored, unless it replaces an unreadable file
    /// at the same position. Returns a fault if the snapshot is empty, or does not correspond to an applied
    /// entry.
    pub(super) fn on_snapshotted(&mut self, meta: &SnapshotMeta, out: &mut Actions) -> Result<(), Fault> {
        let last = meta.id.last;
        let present = self.snapshot.as_ref().map(|s| s.id);
        let replaces = present.is_some_and(|id| id.last == last && self.unreadable == Some(id));
        if !replaces && (present.is_some_and(|id| id.last.index >= last.index) || last.index == 0) {
            return Ok(());
        }
        self.check_saved_position(last)?;
        if meta.len == 0 {
            return Err(Fault::Contract("a snapshot was saved without a byte"));
        }
        let unreadable = self.unreadable.take();
        // A snapshot that replaces an unreadable file usually has the same bytes, and so the same id. The log
        // on disk then already refers to it, and needs no new record.
        if present != Some(meta.id) {
            self.stage_switch(meta.clone(), true, out);
        }
        self.renew_transfers(unreadable);
        Ok(())
    }

    /// Returns a fault unless `last`, the position of a new snapshot or checkpoint, is an applied entry.
    pub(super) fn check_saved_position(&self, last: LogId) -> Result<(), Fault> {
        if last.index > self.applied {
            return Err(Fault::Contract("a snapshot was saved past what is applied"));
        }
        // A position that has already been dropped from memory cannot be checked. Only applied entries are
        // dropped, so accept such a position.
        if last.index >= self.log.base().index && !self.log.holds(last) {
            return Err(Fault::Contract("a snapshot was saved at a position that the log does not have"));
        }
        Ok(())
    }

    /// Returns the position, timestamps and configuration for a snapshot at `index`, or `None` if `index` is
    /// not applied or has been compacted.
    pub(super) fn point_at(&self, index: LogIndex) -> Option<SnapshotPoint> {
        if index == 0 || index > self.applied {
            return None;
        }
        Some(SnapshotPoint {
            last: LogId::new(self.log.term(index)?, index),
            stamp: self.log.stamp(index)?,
            configuration: self.membership.at(index)?.clone(),
        })
    }

    /// Makes `meta` the current snapshot, and schedules its record for the next disk write.
    ///
    /// With `keeps_suffix`, the log is compacted: entries after the snapshot stay, and so do some earlier
    /// entries in memory for lagging followers. Without it, the whole log is discarded, because it conflicts
    /// with the snapshot or ends before it.
    pub(super) fn stage_switch(&mut self, meta: SnapshotMeta, keeps_suffix: bool, out: &mut Actions) {
        // A `Persist` stores its snapshot record before its entries. Flush any unwritten entries or earlier
        // snapshot record first, so that the disk sees the changes in the order in which they happened.
        if self.switch.is_some() || self.writes.submitted() < self.log.last().index {
            self.write(out);
        }
        let last = meta.id.last;
        let gone;
        if keeps_suffix {
            let kept = self.kept_bytes(&meta);
            gone = self.log.compact(last.index, kept);
            self.membership.compact(self.log.base().index);
        } else {
            self.writes.replace(last.index, self.commit);
            gone = self.log.reset(last, meta.stamp);
            self.membership.reset(last.index, meta.configuration.clone());
            // Forget all clock offsets. The embedder supplies the snapshot's offset through `settle_offset`.
            self.offsets.truncate(0);
        }
        if !keeps_suffix {
            // The snapshot may predate this node's addition. Reset `was_member`, so that a snapshot without
            // this node is not mistaken for its removal.
            self.was_member = meta.configuration.names(self.config.id, self.disk);
        }
        (self.snapshot, self.unreadable) = (Some(meta.clone()), None);
        self.switch = Some(Box::new(SnapshotSwitch { snapshot: meta, keeps_suffix }));
        discard(gone, out);
    }

    /// Returns how many bytes of the entries covered by `snapshot` to keep in memory:
    /// [`Config::trailing_bytes`](super::Config::trailing_bytes), or more while a peer is catching up from an
    /// earlier snapshot.
    fn kept_bytes(&self, snapshot: &SnapshotMeta) -> usize {
        self.config.trailing_bytes.max(self.kept_for_peers(snapshot, snapshot.id.last.index))
    }

    /// Returns how many bytes of entries up to index `last` must stay in memory for peers that are receiving a
    /// snapshot or catching up after it. A peer is ignored if it needs more than both the size of `snapshot`
    /// and `max_uncommitted_bytes`. Nothing must stay if the entries can be read from the disk.
    fn kept_for_peers(&self, snapshot: &SnapshotMeta, last: LogIndex) -> usize {
        let (State::Leader(lead), None) = (&self.state, self.stored) else { return 0 };
        let len = usize::try_from(snapshot.len).unwrap_or(usize::MAX);
        let most = len.max(self.config.max_uncommitted_bytes);
        let base = self.log.base().index;
        let needs =
            lead.peers.iter().filter_map(|(_, peer)| peer.needs_log_after(self.now.mono, &self.config));
        let bytes = needs.filter(|after| *after >= base).map(|after| self.log.bytes_between(after + 1, last));
        planted!("log-behind-a-transfer-goes" => return 0);
        bytes.filter(|bytes| *bytes <= most).max().unwrap_or(0)
    }

    /// Frees memory by dropping durable entries up to `applied`, while keeping at least the last `keep` bytes
    /// of the log. A leader keeps more for followers that are slow or catching up.
    ///
    /// The dropped entries stay on disk until a snapshot covers them. A follower that needs them gets them
    /// [from there](Self::set_stored_log), or else gets a snapshot that is [taken for
    /// it](Self::is_snapshot_awaited). Returns the dropped entries if there are too many to free within the
    /// step.
    pub(crate) fn shorten_log(&mut self, applied: LogIndex, keep: usize) -> Option<Discarded> {
        let held = self.log.bytes();
        // Compact only when the log exceeds `keep` by an eighth, so that the cost of compaction is not paid for
        // every entry.
        if held <= keep.saturating_add(keep / 8) {
            return None;
        }
        let up_to = applied.min(self.writes.persisted());
        let behind = self.log.bytes_between(up_to + 1, self.log.last().index);
        let kept = self.snapshot.as_ref().map_or(0, |newest| self.kept_for_peers(newest, up_to));
        let kept = kept.max(self.kept_for_the_slow(
            up_to,
            keep + keep.saturating_mul(SLOW_FOLLOWER_FACTOR).min(SLOW_FOLLOWER_BYTES),
        ));
        let gone = self.log.compact(up_to, keep.saturating_sub(behind).max(kept));
        self.membership.compact(self.log.base().index);
        (gone.len() > DROPPED_AT_ONCE).then_some(gone)
    }

    /// Returns the index up to which all peers have the log. Only a leader knows
    /// its peers, so any other node returns the highest index.
    pub(crate) fn least_matched(&self) -> LogIndex {
        let State::Leader(lead) = &self.state else { return LogIndex::MAX };
        lead.peers.iter().map(|(_, peer)| peer.matched).min().unwrap_or(LogIndex::MAX)
    }

    /// Returns how many bytes of entries up to index `last` to keep for reachable followers that are lagging.
    /// Followers that need more than `most` bytes are ignored. For the others, sending the entries is cheaper
    /// than sending a snapshot.
    fn kept_for_the_slow(&self, last: LogIndex, most: usize) -> usize {
        let State::Leader(lead) = &self.state else { return 0 };
        let base = self.log.base().index;
        let needs = lead.peers.iter().filter(|(_, peer)| {
            peer.matched >= base && !matches!(peer.sending, Sending::Snapshot(_)) && self.is_there(peer)
        });
        let bytes = needs.map(|(_, peer)| self.log.bytes_between(peer.matched + 1, last));
        bytes.filter(|bytes| *bytes <= most).max().unwrap_or(0)
    }

    /// Returns whether the leader has heard from `peer` within the last election timeout.
    fn is_there(&self, peer: &Progress) -> bool {
        peer.is_there(self.now.mono, &self.config)
    }

    /// Returns whether a follower is waiting for a new snapshot to be taken. This happens when the follower
    /// needs entries that are neither in memory nor readable from the disk, and no snapshot file covers all of
    /// them. After a [checkpoint](super::Event::Checkpointed), answer with
    /// [`offer_snapshot`](Self::offer_snapshot).
    #[inline]
    pub fn is_snapshot_awaited(&self) -> bool {
        let (base, saved) = (self.log.base().index, sendable(None, self.snapshot.as_ref()));
        (base > saved.map_or(0, |it| it.id.last.index) && self.has_follower_before(base))
            || self.overwrite_awaits_snapshot()
            || self.request_awaits_snapshot()
    }

    #[inline(never)]
    fn has_follower_before(&self, base: LogIndex) -> bool {
        let State::Leader(lead) = &self.state else { return false };
        let newest = self.snapshot.as_ref();
        let waits = |peer: &Progress| {
            peer.next <= base
                && !matches!(peer.sending, Sending::Snapshot(_))
                && self.is_there(peer)
                && !self.stored.is_some_and(|stored| stored.serves(peer, newest))
                && !sendable(self.offered.as_deref(), newest)
                    .is_some_and(|it| is_followed(it, base, self.stored))
        };
        lead.peers.iter().any(|(_, peer)| waits(peer))
    }

    /// Compacts the log down to `trailing_bytes` once no peer needs the extra entries that the leader kept for
    /// catching up after a snapshot.
    pub(super) fn let_go_of_the_log(&mut self, out: &mut Actions) {
        let Some(meta) = &self.snapshot else { return };
        let (base, last, least) = (self.log.base().index, meta.id.last.index, self.config.trailing_bytes);
        if let (State::Leader(lead), None) = (&mut self.state, self.stored) {
            lead.peers.iter_mut().for_each(|(_, peer)| peer.catches_up &= peer.matched < last);
        }
        if base == last || self.log.bytes_between(base + 1, last) <= least || self.kept_bytes(meta) > least {
            return;
        }
        let gone = self.log.compact(last, least);
        self.membership.compact(self.log.base().index);
        discard(gone, out);
    }

    // --- Sending snapshots (leader) ---

    /// Sends the newest snapshot to `follower`, although the log may still have the entries that it lacks. Returns
    /// `false` if that snapshot would not help the follower.
    pub(crate) fn send_snapshot(&mut self, follower: NodeId) -> bool {
        let State::Leader(lead) = &mut self.state else { return false };
        let newest = sendable(None, self.snapshot.as_ref());
        let Some((peer, newest)) = lead.peers.get_mut(follower).zip(newest) else { return false };
        let helps =
            newest.id.last.index > peer.matched && is_followed(newest, self.log.base().index, self.stored);
        if helps && !matches!(peer.sending, Sending::Snapshot(_)) {
            peer.snapshot(newest.clone(), self.now.mono, &self.config);
        }
        helps
    }

    /// Restarts the transfers of the `unreadable` snapshot, now that a new snapshot has been saved.
    ///
    /// All other transfers continue with their old snapshot. If they restarted too, and snapshots were taken
    /// faster than they can be sent, no transfer would ever finish.
    fn renew_transfers(&mut self, unreadable: Option<SnapshotId>) {
        let now = self.now.mono;
        let State::Leader(lead) = &mut self.state else { return };
        let Some(newest) = &self.snapshot else { return };
        for (_, peer) in lead.peers.iter_mut() {
            let Sending::Snapshot(transfer) = &mut peer.sending else { continue };
            let mut is_over = unreadable == Some(transfer.meta.id);
            planted!("newer-snapshot-ends-a-transfer" => is_over = true);
            if is_over {
                transfer.start_over(newest.clone(), now, &self.config);
            }
        }
    }

    /// Handles the report that a snapshot file is missing or damaged. If it is an older or an offered snapshot,
    /// its transfers restart.
    pub(super) fn on_snapshot_unreadable(&mut self, snapshot: SnapshotId) {
        self.offered.take_if(|it| it.id == snapshot);
        if sendable(None, self.snapshot.as_ref()).is_some_and(|newest| newest.id == snapshot) {
            // There is no newer snapshot to send, so transfers of this snapshot wait until the embedder saves a
            // new snapshot.
            self.unreadable = Some(snapshot);
            return;
        }
        self.restart_transfers(snapshot);
    }

    /// Restarts the transfers of the snapshot `gone` with the newest snapshot. If there is none, the followers
    /// wait for the next snapshot.
    pub(super) fn restart_transfers(&mut self, gone: SnapshotId) {
        let newest = sendable(self.offered.as_deref(), self.snapshot.as_ref());
        let State::Leader(lead) = &mut self.state else { return };
        for (_, peer) in lead.peers.iter_mut() {
            if let Sending::Snapshot(transfer) = &mut peer.sending
                && transfer.meta.id == gone
            {
                match newest {
                    Some(newest) => transfer.start_over(newest.clone(), self.now.mono, &self.config),
                    None => peer.probe(peer.next),
                }
            }
        }
    }

    /// Retries the snapshot transfers that have timed out without progress. Called on every heartbeat tick.
    ///
    /// Each retry also sends an empty append at the snapshot's position. If the peer has installed the snapshot
    /// but its reply was lost, the peer accepts that append, which ends the transfer.
    pub(super) fn retry_snapshots(&mut self, out: &mut Actions) {
        let (now, base) = (self.now.mono, self.log.base().index);
        let newest = sendable(self.offered.as_deref(), self.snapshot.as_ref());
        let is_checkpointed = self.snapshot.as_ref().is_some_and(SnapshotMeta::is_checkpoint);
        let State::Leader(lead) = &mut self.state else { return };
        for (to, peer) in lead.peers.iter_mut() {
            let silent = now.saturating_sub(peer.contact) > self.config.election_timeout;
            let is_slow = peer.is_on_slow_link(now);
            let Sending::Snapshot(transfer) = &mut peer.sending else { continue };
            // Do not retry for an unreachable peer, because reading the chunks from disk would be wasted work.
            if silent || is_slow || now < transfer.deadline {
                continue;
            }
            // Switch a stalled transfer to the newest snapshot. The embedder may have deleted the older file
            // while the peer was disconnected, or the entries that follow that snapshot.
            let is_in_vain = self.stored.is_some()
                && transfer.written < transfer.meta.len
                && !is_followed(&transfer.meta, base, self.stored);
            if (transfer.may_give_way() || is_in_vain)
                && let Some(newest) = newest.filter(|newest| newest.id != transfer.meta.id)
            {
                transfer.give_way(newest.clone());
            } else if is_in_vain && is_checkpointed {
                // No newer snapshot will come by itself. A follower that is not in a transfer asks for one.
                peer.probe(peer.next);
                continue;
            }
            if self.unreadable == Some(transfer.meta.id) {
                // The file is unreadable and has not been replaced yet. Ask the embedder to check it again,
                // which gives the embedder another chance to save a new snapshot.
                transfer.refused(now, &self.config);
                let snapshot = Box::new(transfer.meta.clone());
                out.push(Action::CheckSnapshot { refused_by: to, snapshot });
                continue;
            }
            transfer.retry(now, &self.config);
            let message = Message::Append {
                term: self.hard.term,
                previous: transfer.meta.id.last,
                entries: Entries::empty(),
                commit: self.commit,
            };
            out.push(Action::Send { to, message });
        }
    }

    /// Handles a follower's progress report for a snapshot transfer. `Installed` counts as an acknowledgement
    /// of the log up to the reported index.
    pub(super) fn on_snapshot_reply(
        &mut self,
        from: NodeId,
        snapshot: SnapshotId,
        progress: SnapshotProgress,
        out: &mut Actions,
    ) -> Result<(), Fault> {
        let now = self.now.mono;
        let State::Leader(lead) = &mut self.state else { return Ok(()) };
        let Some(peer) = lead.peers.get_mut(from) else { return Ok(()) };
        peer.contact = now;
        if let SnapshotProgress::Installed(matched) = progress {
            lead.snapshot_requests.forget(from);
            return self.on_append_accepted(from, matched);
        }
        let Sending::Snapshot(transfer) = &mut peer.sending else { return Ok(()) };
        if transfer.meta.id != snapshot {
            return Ok(());
        }
        match progress {
            SnapshotProgress::Written(offset) => transfer.wrote(offset, now, &self.config),
            SnapshotProgress::Corrupt => {
                transfer.refused(now, &self.config);
                let snapshot = Box::new(transfer.meta.clone());
                out.push(Action::CheckSnapshot { refused_by: from, snapshot });
            }
            SnapshotProgress::Installed(_) => {}
        }
        Ok(())
    }

    // --- Receiving snapshots (follower) ---

    /// Handles a snapshot chunk from the leader.
    ///
    /// The snapshot is declined if the local log already has the entries that it covers. Otherwise chunks are
    /// accepted strictly in order, and only while few enough bytes are waiting for the embedder. Any other
    /// chunk of the snapshot being received is answered with the number of bytes written, so that the leader
    /// can resume from there.
    pub(super) fn on_snapshot_chunk(
        &mut self,
        from: NodeId,
        meta: &SnapshotMeta,
        offset: u64,
        data: bytes::Bytes,
        out: &mut Actions,
    ) {
        if !self.hear_leader(from, out) {
            return;
        }
        // Ignore invalid metadata, but do not require the configuration to contain this node. The snapshot may
        // predate the entry that adds this node, and the node does not campaign until that entry arrives.
        if meta.configuration.validate().is_err()
            || meta.id.last.term > self.hard.term
            || meta.id.last.index > LogIndex::MAX / 2
        {
            return;
        }
        let mut is_held = self.log.holds(meta.id.last);
        planted!("snapshot-matches-by-index" => is_held |= self.log.last().index >= meta.id.last.index);
        if is_held {
            // The log contains the snapshot's last entry. A snapshot covers only committed entries, so commit
            // up to there instead of downloading it.
            self.commit_to(meta.id.last.index);
        }
        if !self.can_use_snapshot(meta.id.last.index) {
            return self.decline(from, meta.id, out);
        }
        self.expect(meta, out);
        let Some(incoming) = &mut self.incoming else { return };
        let end = offset.saturating_add(data.len() as u64);
        let ahead = incoming.received - incoming.written;
        let room = self.config.snapshot_chunk_bytes.saturating_mul(self.config.max_inflight_chunks as u64);
        let takes = incoming.meta == *meta
            && offset == incoming.received
            && !data.is_empty()
            && end <= meta.len
            && (ahead == 0 || ahead + data.len() as u64 <= room);
        if takes {
            incoming.received = end;
            out.push(Action::WriteSnapshotChunk { snapshot: Box::new(meta.clone()), offset, data });
        } else if incoming.meta.id == meta.id {
            let progress = SnapshotProgress::Written(incoming.written);
            let reply = Message::SnapshotReply { term: self.hard.term, snapshot: meta.id, progress };
            self.send(from, reply, out);
        }
    }

    /// Prepares to receive the snapshot `meta`, abandoning any other incomplete snapshot. Does nothing if a
    /// snapshot is being installed, or if the same or a later snapshot is already being received.
    fn expect(&mut self, meta: &SnapshotMeta, out: &mut Actions) {
        match &self.incoming {
            Some(current) if current.meta.id == meta.id || current.installing => return,
            // Delayed chunks of an older snapshot must not abort the download of a newer snapshot. Only the
            // leader of a new term may switch to an older snapshot.
            Some(current) if meta.id.last <= current.meta.id.last && self.incoming_term == self.hard.term => {
                return;
            }
            Some(_) => self.forget_incoming(out),
            None => {}
        }
        self.incoming_term = self.hard.term;
        self.incoming = Some(Incoming { meta: meta.clone(), received: 0, written: 0, installing: false });
    }

    /// Tells the leader that its snapshot is not needed, by reporting the last committed index that is durable
    /// here. Sends nothing until the current term is durable.
    fn decline(&mut self, leader: NodeId, snapshot: SnapshotId, out: &mut Actions) {
        if self.is_vote_durable() {
            let progress = SnapshotProgress::Installed(self.commit.min(self.writes.persisted()));
            self.send(leader, Message::SnapshotReply { term: self.hard.term, snapshot, progress }, out);
        }
    }

    /// Abandons the incoming snapshot if the commit index has reached the snapshot's last index in the
    /// meantime.
    #[inline]
    pub(super) fn forget_overtaken(&mut self, out: &mut Actions) {
        if self.incoming.as_ref().is_some_and(|i| !self.can_use_snapshot(i.meta.id.last.index)) {
            self.forget_incoming(out);
        }
    }

    /// Abandons the incoming snapshot, and tells the embedder to delete it. A snapshot that is already being
    /// installed is left alone, and `on_snapshot_installed` decides whether to drop it.
    pub(super) fn forget_incoming(&mut self, out: &mut Actions) {
        if let Some(incoming) = self.incoming.take_if(|i| !i.installing) {
            out.push(Action::DropSnapshot { snapshot: incoming.meta.id });
        }
    }

    /// Handles the completion of a chunk write, and reports the progress to the leader. After the last chunk,
    /// asks the embedder to install the snapshot.
    pub(super) fn on_chunk_written(&mut self, snapshot: SnapshotId, written: u64, out: &mut Actions) {
        let Some(incoming) = self.incoming.as_mut().filter(|i| i.meta.id == snapshot) else { return };
        // Ignore duplicate completions, and completions for more bytes than were passed to the embedder. The
        // latter belong to an earlier attempt to receive this snapshot.
        if written > incoming.received || written <= incoming.written {
            return;
        }
        incoming.written = written;
        if written == incoming.meta.len {
            incoming.installing = true;
            out.push(Action::InstallSnapshot { snapshot: Box::new(incoming.meta.clone()) });
        }
        self.report_incoming(snapshot, SnapshotProgress::Written(written), out);
    }

    /// Handles a received snapshot that the embedder has verified and loaded.
    ///
    /// Loading takes time, and the node may have caught up or become the leader meanwhile. In that case the
    /// snapshot is dropped, because switching would move the state backwards or replace a leader's log.
    /// Otherwise the node switches to the snapshot, and acknowledges it once its record is durable.
    pub(super) fn on_snapshot_installed(&mut self, snapshot: SnapshotId, out: &mut Actions) {
        let Some(incoming) = self.incoming.take_if(|i| i.meta.id == snapshot && i.installing) else {
            return out.push(Action::DropSnapshot { snapshot });
        };
        let meta = incoming.meta;
        let mut is_ahead = self.can_use_snapshot(meta.id.last.index);
        planted!("snapshot-sets-state-back" => is_ahead = true);
        if !is_ahead || matches!(self.state, State::Leader(_)) {
            return out.push(Action::DropSnapshot { snapshot });
        }
        // If the log contains the snapshot's last entry, keep the entries after it. They may match the leader's
        // log, and may already have been acknowledged (trap 22).
        let mut keeps_suffix = self.log.holds(meta.id.last);
        planted!("install-drops-the-suffix" => keeps_suffix = false);
        if keeps_suffix && !planted!("installation-commits-in-silence") {
            // Go through `commit_to`, so that membership changes among these entries are noted as committed.
            self.commit_to(meta.id.last.index);
        }
        self.stage_switch(meta.clone(), keeps_suffix, out);
        self.applied = meta.id.last.index;
        self.commit = self.applied.max(if self.requested.take().is_some() { self.commit } else { 0 });
        self.forget_failure(0);
        // The next write will contain the snapshot record. Acknowledge the snapshot only when that write is
        // durable.
        let mut write = self.writes.issued() + 1;
        planted!("snapshot-acked-before-sync" => write -= 1);
        self.replies.installed = Some((write, snapshot));
        out.push(Action::SwitchSnapshot { snapshot: Box::new(meta) });
    }

    /// Handles a failure to store or install the incoming snapshot. After a failed chunk write, the node waits
    /// for the leader to resend that chunk. After a failed installation, it reports the snapshot as corrupt.
    pub(super) fn on_snapshot_failed(&mut self, snapshot: SnapshotId, out: &mut Actions) {
        if let Some(incoming) = self.incoming.as_mut().filter(|i| i.meta.id == snapshot && !i.installing) {
            incoming.received = incoming.written;
            return;
        }
        if self.incoming.take_if(|i| i.meta.id == snapshot).is_some() {
            self.report_incoming(snapshot, SnapshotProgress::Corrupt, out);
        }
    }

    /// Restarts the incoming snapshot from offset 0, because its written bytes may be lost even if they can
    /// still be read. No reply is sent: the leader retries after a timeout, when the disk may have space again.
    pub(super) fn on_snapshot_lost(&mut self, snapshot: SnapshotId) {
        if let Some(incoming) = self.incoming.as_mut().filter(|i| i.meta.id == snapshot && !i.installing) {
            (incoming.received, incoming.written) = (0, 0);
        }
    }

    fn report_incoming(&self, snapshot: SnapshotId, progress: SnapshotProgress, out: &mut Actions) {
        if let (State::Follower, Some(leader)) = (&self.state, self.leader) {
            self.send(leader, Message::SnapshotReply { term: self.hard.term, snapshot, progress }, out);
        }
    }
}

/// Returns whether a leader can send the entries that follow `snapshot`, from its disk or from its memory, which
/// starts after the index `base`.
pub(super) fn is_followed(snapshot: &SnapshotMeta, base: LogIndex, stored: Option<StoredLog>) -> bool {
    snapshot.id.last.index >= base || stored.is_some_and(|stored| stored.follows(snapshot))
}

/// Frees the removed entries, or hands them to the embedder if there are too many to free within the step.
fn discard(gone: Discarded, out: &mut Actions) {
    if gone.len() > DROPPED_AT_ONCE {
        out.push(Action::Discard(gone));
    }
}
