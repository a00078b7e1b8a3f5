//! The follower's half of replication (§5.3).

use alloc::vec::Vec;

use super::log_time::offset_of;
use super::{
    Actions, Configuration, Entries, Entry, EntryKind, Fault, LogId, LogIndex, Message, NodeId, Raft, Round,
    Stamp, Version,
};

/// An entry that the core itself follows, with the configuration in it.
type Rare = (Entry, Option<Configuration>);

impl Raft {
    /// Appends the leader's entries after `previous`. The acknowledgement follows when they are
    /// durable; see `send_pending_replies`.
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
        // The log may have this many of the entries already. What lies past its end conflicts with
        // nothing.
        let held = self.log.last().index - previous.index;
        let overlap = usize::try_from(held).unwrap_or(usize::MAX).min(entries.len());
        // Entries before the base of this log are committed, and every leader has those.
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
        // Limited to what this append confirms: this log may have entries after `reach` that the
        // leader does not have (trap 10).
        let mut known = reach;
        planted!("append-commits-past-its-end" => known = self.log.last().index);
        self.commit_to(commit.min(known));
        if reach == previous.index && commit <= self.commit {
            // The last message of a leader to a removed node looks like this (`dismiss`):
            // everything is committed.
            self.is_dismissed = self.is_outside();
        }
        self.replies.agreed = self.replies.agreed.max(reach).max(self.commit);
        planted!("append-agrees-past-its-end" => self.replies.agreed = self.log.last().index);
        // One acknowledgement covers all of these entries, when the last one is durable. Until
        // then, each finished write is acknowledged if it is new.
        self.replies.acknowledged =
            self.replies.acknowledged.max(self.replies.agreed.min(self.writes.persisted()));
        self.replies.ack_is_due = true;
        Ok(())
    }

    /// An append was not accepted, because it raises the cluster too far or its entries do not seem
    /// to follow `previous`. Counterexample: this node's entry there conflicted with the leader's,
    /// and had a later stamp than the new entries. The append was ignored as if the leader were
    /// wrong, and the leader never learned of the conflict.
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

    /// The leader is alive. `commit` is committed, and this node has acknowledged it.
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
        // Round 0 needs no answer.
        self.replies.beat = self.replies.beat.max(Some(round).filter(|round| *round > 0));
        self.repeat_query(from, out);
        Ok(())
    }

    /// Rejects an append whose `previous` is not in the log. The hint is the last position whose
    /// term is not later than that of `previous`, so that one answer skips a whole term.
    fn reject(&mut self, leader: NodeId, previous: LogId, out: &mut Actions) -> Result<(), Fault> {
        if previous.index <= self.commit {
            return Err(self.conflict(leader, previous));
        }
        let before = LogId::new(previous.term, previous.index - 1);
        // Not before the base: `previous` is past the commit index, and so past the base.
        let index = self.log.agreement(before);
        let hint = LogId::new(self.log.term(index).unwrap_or(0), index);
        let reply = Message::AppendRejected { term: self.hard.term, probed: previous.index, hint };
        self.send(leader, reply, out);
        Ok(())
    }

    /// Removes entries from `theirs.index` on, where the leader has a different one. Only there,
    /// and never committed entries (trap 11).
    fn cut(&mut self, leader: NodeId, theirs: LogId) -> Result<(), Fault> {
        let mut is_committed = theirs.index <= self.commit;
        planted!("committed-conflict-is-cut" => is_committed = false);
        if is_committed {
            return Err(self.conflict(leader, theirs));
        }
        self.log.truncate(theirs.index);
        self.membership.truncate(theirs.index);
        self.offsets.truncate(theirs.index);
        self.writes.clamp(theirs.index - 1);
        Ok(())
    }

    fn conflict(&self, leader: NodeId, theirs: LogId) -> Fault {
        let ours = LogId::new(self.log.term(theirs.index).unwrap_or(0), theirs.index);
        Fault::CommittedConflict { leader, ours, theirs }
    }

    /// Checks that `entries` follow `previous`, whose stamp is `stamp`, in order and without terms
    /// later than the leader's. Returns the entries among them that the core itself follows, or `None`
    /// if the peer is wrong: then the message is ignored.
    // Inlined: called for every append.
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

    /// Checks an entry that changes the membership, the version or the clock. `None` if it cannot be
    /// accepted.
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

    /// Checks that no entry raises the cluster to a version that this build does not support.
    /// Nothing of such a run is written, so that a later build can continue with this directory.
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

    /// Where the log has an entry already, its own version is used, not the peer's.
    #[inline(never)]
    fn held_stamp(&self, entry: &Entry) -> Stamp {
        let held = self.log.stamp(entry.id.index).filter(|_| self.log.holds(entry.id));
        held.unwrap_or(entry.stamp)
    }

    /// Whether this node's disk keeps up. The entries that wait for it are limited here too,
    /// whatever the leader's window is. An append that is not accepted counts as lost, and is sent
    /// again.
    fn has_room_for(&self, entries: &Entries) -> bool {
        let waiting = self.unwritten_bytes();
        waiting == 0 || waiting.saturating_add(entries.packed_len()) <= self.config.max_uncommitted_bytes
    }
}
