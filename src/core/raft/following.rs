//! The follower's side of log replication (§5.3): handles appends and heartbeats from the leader.
//!
//! The handlers change only the log in memory, and record which replies are owed. `persist.rs` writes the new
//! entries at the end of the batch, and acknowledges them once they are durable.

use alloc::vec::Vec;

use super::log_time::offset_of;
use super::{
    Actions, Configuration, Entries, Entry, EntryKind, Fault, LogId, LogIndex, Message, NodeId, Raft, Round,
    Stamp, Version,
};

/// A configuration, version or clock entry, which Raft itself must act on. A configuration entry comes with its
/// decoded configuration.
type Rare = (Entry, Option<Configuration>);

impl Raft {
    /// Handles an AppendEntries request (§5.3), in these stages:
    ///
    /// 1. Ignore the request if the sender is not the leader, if too many entries are waiting for the disk, or
    ///    if the entries are malformed.
    /// 2. Reject the request if the log does not contain `previous`.
    /// 3. Truncate the log at the first entry that conflicts with the leader's. Matching entries stay, so a
    ///    delayed or duplicated request cannot remove entries that were already acknowledged.
    /// 4. Append the new entries, put their configurations into effect, and advance the commit index.
    ///
    /// The acknowledgement is not sent here. `send_pending_replies` sends it once the entries are durable.
    pub(super) fn on_append(
        &mut self,
        from: NodeId,
        previous: LogId,
        entries: Entries,
        commit: LogIndex,
        out: &mut Actions,
    ) -> Result<(), Fault> {
        if !self.hear_leader(from, out) || !self.has_room_for(&entries) {
            return Ok(());
        }
        let before = self.log.stamp(previous.index).unwrap_or_default();
        let Some(rare) = self.check_run(previous, before, &entries) else {
            return self.look_again(from, previous, &entries, out);
        };
        let mut differs = self.log.term(previous.index).is_some_and(|term| term != previous.term);
        planted!("previous-is-not-compared" => differs = false);
        if previous.index > self.log.last().index || differs {
            return self.reject(from, previous, out);
        }
        // Only the received entries whose index the log already contains can conflict.
        let held = self.log.last().index - previous.index;
        let overlap = usize::try_from(held).unwrap_or(usize::MAX);
        // `term` returns `None` for compacted entries, which therefore never conflict. That is correct, because
        // compacted entries are committed, and every leader has them.
        let conflicts = |id: &LogId| {
            planted!("append-always-truncates" => if id.index > self.commit { return true });
            self.log.term(id.index).is_some_and(|term| term != id.term)
        };
        let mut conflict = entries.iter().take(overlap).map(|e| e.id).find(conflicts);
        planted!("conflict-is-kept" => conflict = None);
        if let Some(theirs) = conflict {
            self.cut(from, theirs)?;
        }
        let next = self.log.last().index + 1;
        let reach = previous.index + entries.len() as u64;
        let before = self.log.bytes();
        self.log.extend(entries);
        self.staged_bytes += self.log.bytes() - before;
        if !rare.is_empty() {
            self.follow_rare(rare.into_iter().filter(|entry| entry.0.id.index >= next));
        }
        if self.offsets.are_kept() {
            self.hear_time_of_entries();
        }
        // Commit no further than the last entry of this append. The local log may have stale entries after
        // `reach` that the leader does not have (trap 10).
        let mut known = reach;
        planted!("append-commits-past-its-end" => known = self.log.last().index);
        self.commit_to(commit.min(known));
        if reach == previous.index && commit <= self.commit {
            // An empty append without an outstanding commit is the last message that a leader sends to a
            // removed node (see `dismiss`). If this node is in no current configuration, its removal is
            // confirmed.
            self.is_dismissed = self.is_outside();
        }
        self.replies.agreed = self.replies.agreed.max(reach).max(self.commit);
        planted!("append-agrees-past-its-end" => self.replies.agreed = self.log.last().index);
        // Suppress an immediate acknowledgement for the part that is already durable. One acknowledgement is
        // due when the last of these entries is durable, and until then each completed write that makes
        // progress is acknowledged.
        self.replies.acknowledged =
            self.replies.acknowledged.max(self.replies.agreed.min(self.writes.persisted()));
        self.replies.ack_is_due = true;
        Ok(())
    }

    /// Handles an append that failed `check_run`. Halts the node if the append upgrades the cluster to an
    /// unsupported version, rejects the append if it reveals a log conflict, and otherwise ignores it.
    ///
    /// A valid append can fail the check. If the local entry at `previous.index` conflicts with the leader's,
    /// it may have a later timestamp than the new entries, so that time seems to go backwards. Ignoring that
    /// append would hide the conflict from the leader forever. The check is therefore repeated without the
    /// local timestamp.
    #[cold]
    fn look_again(
        &mut self,
        from: NodeId,
        previous: LogId,
        entries: &Entries,
        out: &mut Actions,
    ) -> Result<(), Fault> {
        self.check_raise(entries)?;
        let mut conflicts = self.log.term(previous.index).is_some_and(|term| term != previous.term);
        planted!("conflict-has-a-say-on-time" => conflicts = false);
        if conflicts && self.check_run(previous, Stamp::default(), entries).is_some() {
            return self.reject(from, previous, out);
        }
        Ok(())
    }

    /// Puts newly appended configuration, version and clock entries into effect. A configuration applies as
    /// soon as it is in the log, without waiting for its commit (dissertation §4.1).
    #[cold]
    fn follow_rare(&mut self, came: impl Iterator<Item = Rare>) {
        for (entry, configuration) in came {
            match configuration {
                Some(configuration) => {
                    self.was_member |= configuration.names(self.config.id, self.disk);
                    self.membership.push(entry.id.index, configuration);
                }
                None => self.note_time(&entry),
            }
        }
    }

    /// Handles a heartbeat: resets the election timer, advances the commit index and queues the reply.
    ///
    /// No log matching check is needed, because the leader limits `commit` to what this node has acknowledged.
    /// A `commit` beyond the end of the log therefore proves that the disk has lost data, and halts the node.
    pub(super) fn on_heartbeat(
        &mut self,
        from: NodeId,
        round: Round,
        commit: LogIndex,
        out: &mut Actions,
    ) -> Result<(), Fault> {
        if !self.hear_leader(from, out) {
            return Ok(());
        }
        let last = self.log.last().index;
        if commit > last {
            return Err(Fault::CommitBeyondLog { leader: from, commit, last });
        }
        self.commit_to(commit);
        self.note_heartbeat();
        // Round 0 marks a heartbeat that only carries the commit index, and needs no reply.
        self.replies.beat = self.replies.beat.max(Some(round).filter(|round| *round > 0));
        self.repeat_query(from, out);
        Ok(())
    }

    /// Rejects an append whose `previous` entry is not in the log. Returns a fault instead if the mismatch is
    /// at a committed index.
    ///
    /// The reply's hint is the last local position before `previous` whose term is not later than
    /// `previous.term`. The leader can thus skip all conflicting entries of a term in one round trip.
    fn reject(&mut self, leader: NodeId, previous: LogId, out: &mut Actions) -> Result<(), Fault> {
        if previous.index <= self.commit {
            return Err(self.conflict(leader, previous));
        }
        let before = LogId::new(previous.term, previous.index - 1);
        // The result cannot be in the compacted part of the log, because `previous` is above the commit index,
        // and only committed entries are compacted.
        let index = self.log.agreement(before);
        let hint = LogId::new(self.log.term(index).unwrap_or(0), index);
        let reply = Message::AppendRejected { term: self.hard.term, probed: previous.index, hint };
        self.send(leader, reply, out);
        Ok(())
    }

    /// Truncates the log from `theirs.index`, where the leader has a different entry, and undoes the
    /// configurations and clock offsets of the removed entries. Returns a fault if that index is committed,
    /// because committed entries must never be removed (trap 11).
    fn cut(&mut self, leader: NodeId, theirs: LogId) -> Result<(), Fault> {
        // An entry that is still on trial here may pass yet. Only an operator's order can have cut it.
        let mut is_committed = theirs.index <= self.commit.max(self.applied);
        planted!("committed-conflict-is-cut" => is_committed = false);
        if is_committed {
            return Err(self.conflict(leader, theirs));
        }
        self.truncate(theirs.index);
        Ok(())
    }

    pub(super) fn truncate(&mut self, from: LogIndex) {
        self.forget_failure(from);
        self.log.truncate(from);
        self.membership.truncate(from);
        self.offsets.truncate(from);
        self.writes.clamp(from - 1);
    }

    fn conflict(&self, leader: NodeId, theirs: LogId) -> Fault {
        let ours = LogId::new(self.log.term(theirs.index).unwrap_or(0), theirs.index);
        Fault::CommittedConflict { leader, ours, theirs }
    }

    /// Validates the entries of an append. Indexes must follow `previous` without gaps, terms and timestamps
    /// must not decrease, and no term may exceed the current term. `stamp` is the timestamp of `previous`.
    ///
    /// Returns the configuration, version and clock entries among `entries`, or `None` if the append is
    /// invalid.
    // Inlined because this check runs for every append.
    #[inline(always)]
    fn check_run(&self, previous: LogId, mut stamp: Stamp, entries: &Entries) -> Option<Vec<Rare>> {
        let mut rare = Vec::new();
        let mut last = previous;
        let end = self.log.last().index;
        for entry in entries.iter() {
            let follows = last.index.checked_add(1) == Some(entry.id.index) && entry.id.term >= last.term;
            let later = entry.stamp.unix_ms >= stamp.unix_ms && entry.stamp.cluster_ms >= stamp.cluster_ms;
            if !follows || !later {
                return None;
            }
            if !matches!(entry.kind, EntryKind::Command | EntryKind::NoOp) {
                rare.push(self.check_rare(entry)?);
            }
            stamp = if entry.id.index <= end { self.held_stamp(entry) } else { entry.stamp };
            last = entry.id;
        }
        (last.term <= self.hard.term && last.index < LogIndex::MAX).then_some(rare)
    }

    /// Decodes and validates a configuration, version or clock entry. Returns `None` if the entry is malformed,
    /// or names a version that this build does not support.
    #[cold]
    fn check_rare(&self, entry: &Entry) -> Option<Rare> {
        let configuration = match entry.kind {
            EntryKind::Configuration => Some(Configuration::from_cbor(&entry.data).ok()?),
            EntryKind::Version => {
                self.can_do.covers(&Version::from_cbor(&entry.data)?).then_some(())?;
                None
            }
            EntryKind::Clock => {
                offset_of(&entry.data)?;
                None
            }
            EntryKind::Command | EntryKind::NoOp => None,
        };
        Some((entry.clone(), configuration))
    }

    /// Returns a fault if one of `entries` upgrades the cluster to a version that this build does not support.
    /// None of the entries is written in that case, so a newer build can take over the data directory.
    fn check_raise(&self, entries: &Entries) -> Result<(), Fault> {
        let raises = entries.iter().filter(|entry| entry.kind == EntryKind::Version);
        match raises
            .filter_map(|entry| Version::from_cbor(&entry.data))
            .find(|version| !self.can_do.covers(version))
        {
            Some(version) => Err(Fault::Outdated { version: Some(version) }),
            None => Ok(()),
        }
    }

    /// Returns the timestamps of the local copy of `entry` if the log already has that entry, and otherwise
    /// those of `entry` itself. The local copy stays in the log, so later entries must not be older than it.
    #[inline(never)]
    fn held_stamp(&self, entry: &Entry) -> Stamp {
        let held = self.log.stamp(entry.id.index).filter(|_| self.log.holds(entry.id));
        held.unwrap_or(entry.stamp)
    }

    /// Returns whether `entries` fit within the limit for entries that are waiting for this node's disk. The
    /// limit bounds the follower's memory regardless of the leader's window size. An append that does not fit
    /// is dropped like a lost message, and the leader sends it again.
    fn has_room_for(&self, entries: &Entries) -> bool {
        let waiting = self.unwritten_bytes();
        waiting == 0 || waiting.saturating_add(entries.packed_len()) <= self.config.max_uncommitted_bytes
    }
}
