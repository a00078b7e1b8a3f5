//! Snapshots (§7; dissertation §5). A node compacts its log after its own snapshots. A follower
//! that needs compacted entries receives a snapshot in chunks. The embedder has the bytes.

use alloc::boxed::Box;

use super::progress::{Progress, Sending};
use super::role::{Incoming, State};
use super::{
    Action, Actions, Discarded, Entries, Fault, LogId, LogIndex, Message, NodeId, Raft, SnapshotId,
    SnapshotMeta, SnapshotPoint, SnapshotProgress, SnapshotSwitch,
};

/// The most entries that a compaction drops within the step. Dropping more could delay a heartbeat.
const DROPPED_AT_ONCE: u64 = 1024;

/// For a slow follower, the leader keeps up to this multiple of the usual trailing log in addition.
const SLOW_FOLLOWER_FACTOR: usize = 3;

/// The most additional bytes of the log that the leader keeps in memory for a slow follower.
const SLOW_FOLLOWER_BYTES: usize = 192 << 20;

impl Raft {
    /// The embedder saved a snapshot of its state, so the log up to there can go, in memory and on
    /// disk.
    pub(super) fn on_snapshotted(&mut self, meta: &SnapshotMeta, out: &mut Actions) -> Result<(), Fault> {
        let last = meta.id.last;
        let present = self.snapshot.as_ref().map(|s| s.id);
        let replaces = present.is_some_and(|id| id.last == last && self.unreadable == Some(id));
        if !replaces && (present.is_some_and(|id| id.last.index >= last.index) || last.index == 0) {
            return Ok(());
        }
        if last.index > self.applied {
            return Err(Fault::Contract("a snapshot was saved past what is applied"));
        }
        // What memory has let go of was applied, so the position was the log's.
        if last.index >= self.log.base().index && !self.log.holds(last) {
            return Err(Fault::Contract("a snapshot was saved at a position that the log does not have"));
        }
        if meta.len == 0 {
            return Err(Fault::Contract("a snapshot was saved without a byte"));
        }
        let unreadable = self.unreadable.take();
        // The same state usually gives the same bytes. Then the log already names this file.
        if present != Some(meta.id) {
            self.stage_switch(meta.clone(), true, out);
        }
        self.renew_transfers(unreadable);
        Ok(())
    }

    /// What a snapshot of the state at `index` contains.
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

    /// The log begins after `meta` from now on: in memory, where some older entries stay for
    /// followers that are a little behind, and on disk with the next write.
    fn stage_switch(&mut self, meta: SnapshotMeta, keeps_suffix: bool, out: &mut Actions) {
        // Within one write, the switch comes before the entries. Entries that belong before the
        // switch need a write of their own.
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
            // The embedder knows the offset in the snapshot.
            self.offsets.truncate(0);
        }
        if !keeps_suffix {
            // A snapshot without this node does not mean that the node was removed.
            self.was_member = meta.configuration.names(self.config.id, self.disk);
        }
        (self.snapshot, self.unreadable) = (Some(meta.clone()), None);
        self.switch = Some(Box::new(SnapshotSwitch { snapshot: meta, keeps_suffix }));
        discard(gone, out);
    }

    /// Packed bytes of entries to keep before `snapshot`: the configured number, or more while a
    /// peer catches up. [`Config::trailing_bytes`](super::Config::trailing_bytes) has the limit.
    fn kept_bytes(&self, snapshot: &SnapshotMeta) -> usize {
        self.config.trailing_bytes.max(self.kept_for_peers(snapshot, snapshot.id.last.index))
    }

    /// Packed bytes before `last` that a peer needs which catches up with `snapshot`.
    fn kept_for_peers(&self, snapshot: &SnapshotMeta, last: LogIndex) -> usize {
        let State::Leader(lead) = &self.state else { return 0 };
        let len = usize::try_from(snapshot.len).unwrap_or(usize::MAX);
        let most = len.max(self.config.max_uncommitted_bytes);
        let base = self.log.base().index;
        let needs =
            lead.peers.iter().filter_map(|(_, peer)| peer.needs_log_after(self.now.mono, &self.config));
        let bytes = needs.filter(|after| *after >= base).map(|after| self.log.bytes_between(after + 1, last));
        planted!("log-behind-a-transfer-goes" => return 0);
        bytes.filter(|bytes| *bytes <= most).max().unwrap_or(0)
    }

    /// Lets memory go of entries up to `applied`, but of none of the last `keep` bytes. They stay on
    /// disk until a snapshot covers them. A follower that needs them gets a snapshot that is
    /// [taken for it](Self::is_snapshot_awaited). Returns what takes long to drop.
    #[doc(hidden)]
    pub fn shorten_log(&mut self, applied: LogIndex, keep: usize) -> Option<Discarded> {
        let held = self.log.bytes();
        // Not for every entry: each time has a price.
        if held <= keep + keep / 8 {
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

    /// Packed bytes before `last` that followers need which are only slow, up to `most`: sending them
    /// takes less than a snapshot.
    fn kept_for_the_slow(&self, last: LogIndex, most: usize) -> usize {
        let State::Leader(lead) = &self.state else { return 0 };
        let base = self.log.base().index;
        let needs = lead.peers.iter().filter(|(_, peer)| {
            peer.matched >= base && !matches!(peer.sending, Sending::Snapshot(_)) && self.is_there(peer)
        });
        let bytes = needs.map(|(_, peer)| self.log.bytes_between(peer.matched + 1, last));
        bytes.filter(|bytes| *bytes <= most).max().unwrap_or(0)
    }

    /// Whether a peer was heard not long ago.
    fn is_there(&self, peer: &Progress) -> bool {
        self.now.mono.saturating_sub(peer.contact) <= self.config.election_timeout
    }

    /// Whether a follower waits for a snapshot that is to be taken: memory does not have the entries that
    /// it needs next, nor those after the last snapshot.
    #[inline]
    pub(crate) fn is_snapshot_awaited(&self) -> bool {
        let base = self.log.base().index;
        base > self.snapshot.as_ref().map_or(0, |s| s.id.last.index) && self.has_follower_before(base)
    }

    #[inline(never)]
    fn has_follower_before(&self, base: LogIndex) -> bool {
        let State::Leader(lead) = &self.state else { return false };
        let waits = |peer: &Progress| {
            peer.next <= base && !matches!(peer.sending, Sending::Snapshot(_)) && self.is_there(peer)
        };
        lead.peers.iter().any(|(_, peer)| waits(peer))
    }

    /// Removes entries that a leader kept for peers that were catching up, when nobody needs them.
    pub(super) fn let_go_of_the_log(&mut self, out: &mut Actions) {
        let Some(meta) = &self.snapshot else { return };
        let (base, last, least) = (self.log.base().index, meta.id.last.index, self.config.trailing_bytes);
        if let State::Leader(lead) = &mut self.state {
            lead.peers.iter_mut().for_each(|(_, peer)| peer.catches_up &= peer.matched < last);
        }
        if base == last || self.log.bytes_between(base + 1, last) <= least || self.kept_bytes(meta) > least {
            return;
        }
        let gone = self.log.compact(last, least);
        self.membership.compact(self.log.base().index);
        discard(gone, out);
    }

    // --- sending ---

    /// There is a newer snapshot. Transfers continue with the old one: if each of them started
    /// again, and snapshots were taken more often than one can be sent, no transfer would ever
    /// finish. Only transfers of the `unreadable` snapshot start again.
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

    /// The file of a snapshot that this node saved or installed is missing or damaged.
    pub(super) fn on_snapshot_unreadable(&mut self, snapshot: SnapshotId) {
        let Some(newest) = &self.snapshot else { return };
        if newest.id == snapshot {
            // Peers that were receiving it wait for the next snapshot.
            self.unreadable = Some(snapshot);
            return;
        }
        let State::Leader(lead) = &mut self.state else { return };
        for (_, peer) in lead.peers.iter_mut() {
            if let Sending::Snapshot(transfer) = &mut peer.sending
                && transfer.meta.id == snapshot
            {
                transfer.start_over(newest.clone(), self.now.mono, &self.config);
            }
        }
    }

    /// Continues transfers without progress, and probes whether the peer has what it needs by now.
    pub(super) fn retry_snapshots(&mut self, out: &mut Actions) {
        let now = self.now.mono;
        let State::Leader(lead) = &mut self.state else { return };
        for (to, peer) in lead.peers.iter_mut() {
            let silent = now.saturating_sub(peer.contact) > self.config.election_timeout;
            let Sending::Snapshot(transfer) = &mut peer.sending else { continue };
            // Sending a chunk to an unreachable peer would only read the disk.
            if silent || now < transfer.deadline {
                continue;
            }
            // The file of the older snapshot may be gone, because nobody kept it for a peer that
            // was not connected.
            if transfer.may_give_way()
                && let Some(newest) = self.snapshot.as_ref().filter(|newest| newest.id != transfer.meta.id)
            {
                transfer.give_way(newest.clone());
            }
            if self.unreadable == Some(transfer.meta.id) {
                // There is no new snapshot. Checking the file once more gives another chance to
                // save one.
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

    /// A receiver reports its progress.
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

    // --- receiving ---

    /// A chunk of the leader's snapshot.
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
        // The snapshot may be older than the addition of this node, and not contain it. The entry
        // that adds it follows. Until then this node does not campaign.
        if meta.configuration.validate().is_err()
            || meta.id.last.term > self.hard.term
            || meta.id.last.index > LogIndex::MAX / 2
        {
            return;
        }
        let mut is_held = self.log.holds(meta.id.last);
        planted!("snapshot-matches-by-index" => is_held |= self.log.last().index >= meta.id.last.index);
        if is_held {
            // A snapshot contains only committed entries, and this log has all of them.
            self.commit_to(meta.id.last.index);
        }
        if meta.id.last.index <= self.commit {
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

    /// Starts to receive `meta`, unless another snapshot is being installed, or a later one is
    /// being received.
    fn expect(&mut self, meta: &SnapshotMeta, out: &mut Actions) {
        match &self.incoming {
            Some(current) if current.meta.id == meta.id || current.installing => return,
            // Late chunks of an earlier snapshot must not replace a later one. Only a new leader
            // may begin with an older one.
            Some(current) if meta.id.last <= current.meta.id.last && self.incoming_term == self.hard.term => {
                return;
            }
            Some(_) => self.forget_incoming(out),
            None => {}
        }
        self.incoming_term = self.hard.term;
        self.incoming = Some(Incoming { meta: meta.clone(), received: 0, written: 0, installing: false });
    }

    /// Tells the leader that its snapshot is not needed, once the log that makes it unnecessary is
    /// durable.
    fn decline(&mut self, leader: NodeId, snapshot: SnapshotId, out: &mut Actions) {
        if self.is_vote_durable() {
            let progress = SnapshotProgress::Installed(self.commit.min(self.writes.persisted()));
            self.send(leader, Message::SnapshotReply { term: self.hard.term, snapshot, progress }, out);
        }
    }

    /// Stops receiving a snapshot that the log has caught up with.
    #[inline]
    pub(super) fn forget_overtaken(&mut self, out: &mut Actions) {
        if self.incoming.as_ref().is_some_and(|i| i.meta.id.last.index <= self.commit) {
            self.forget_incoming(out);
        }
    }

    /// The snapshot that is being received is not needed any more. If it is being installed, it is
    /// dropped afterwards.
    pub(super) fn forget_incoming(&mut self, out: &mut Actions) {
        if let Some(incoming) = self.incoming.take_if(|i| !i.installing) {
            out.push(Action::DropSnapshot { snapshot: incoming.meta.id });
        }
    }

    /// The embedder wrote bytes of the snapshot that is being received.
    pub(super) fn on_chunk_written(&mut self, snapshot: SnapshotId, written: u64, out: &mut Actions) {
        let Some(incoming) = self.incoming.as_mut().filter(|i| i.meta.id == snapshot) else { return };
        // More bytes than were passed on: they belong to an earlier attempt to receive this
        // snapshot.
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

    /// The snapshot is loaded beside the running state. Switch to it if it is still ahead.
    pub(super) fn on_snapshot_installed(&mut self, snapshot: SnapshotId, out: &mut Actions) {
        let Some(incoming) = self.incoming.take_if(|i| i.meta.id == snapshot && i.installing) else {
            return out.push(Action::DropSnapshot { snapshot });
        };
        let meta = incoming.meta;
        let mut is_ahead = meta.id.last.index > self.commit;
        planted!("snapshot-sets-state-back" => is_ahead = true);
        if !is_ahead || matches!(self.state, State::Leader(_)) {
            return out.push(Action::DropSnapshot { snapshot });
        }
        // If the log has the snapshot's last entry, later entries may be the leader's too, and
        // acknowledged. They stay (trap 22).
        let mut keeps_suffix = self.log.holds(meta.id.last);
        planted!("install-drops-the-suffix" => keeps_suffix = false);
        if keeps_suffix && !planted!("installation-commits-in-silence") {
            // The entries up to there are committed, and with them changes of the membership.
            self.commit_to(meta.id.last.index);
        }
        self.stage_switch(meta.clone(), keeps_suffix, out);
        self.commit = meta.id.last.index;
        self.applied = self.commit;
        // The next write contains the snapshot. Nothing is acknowledged before it is durable.
        let mut write = self.writes.issued() + 1;
        planted!("snapshot-acked-before-sync" => write -= 1);
        self.replies.installed = Some((write, snapshot));
        out.push(Action::SwitchSnapshot { snapshot: Box::new(meta) });
    }

    /// The snapshot did not verify, or a chunk could not be written. In the latter case the chunk
    /// is accepted when it comes again.
    pub(super) fn on_snapshot_failed(&mut self, snapshot: SnapshotId, out: &mut Actions) {
        if let Some(incoming) = self.incoming.as_mut().filter(|i| i.meta.id == snapshot && !i.installing) {
            incoming.received = incoming.written;
            return;
        }
        if self.incoming.take_if(|i| i.meta.id == snapshot && i.installing).is_some() {
            self.report_incoming(snapshot, SnapshotProgress::Corrupt, out);
        }
    }

    /// The written bytes may be lost although they can be read, so the snapshot is received again
    /// from its start. The leader asks after a while, when there may be space.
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

/// Drops removed entries, or lets the embedder do it if that takes long.
fn discard(gone: Discarded, out: &mut Actions) {
    if gone.len() > DROPPED_AT_ONCE {
        out.push(Action::Discard(gone));
    }
}
