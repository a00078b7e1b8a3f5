//! What an embedder can read from a [`Raft`] between two steps: its status, its log and its configuration.

use super::peers::Peers;
use super::progress::Sending;
use super::role::State;
use super::{
    Configuration, DiskId, Entry, EntryKind, LogId, LogIndex, NodeId, Raft, Role, SnapshotId, Stamp, Term,
    Version,
};
use crate::time::{Micros, Now};

/// The Raft metadata that must be stored with a snapshot of the state at an applied index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotPoint {
    /// The last entry that the snapshot covers.
    pub last: LogId,
    /// The timestamps of the entry at `last`.
    pub stamp: Stamp,
    /// The configuration in effect at `last`.
    pub configuration: Configuration,
}

/// A summary of a Raft node's state, cheap enough to fetch after every step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Status {
    /// The id of this node.
    pub id: NodeId,
    /// The current role of this node.
    pub role: Role,
    /// The current term of this node.
    pub term: Term,
    /// The candidate that this node voted for in the current term. The vote may not be durable yet.
    pub vote: Option<NodeId>,
    /// The leader, if known.
    pub leader: Option<NodeId>,
    /// The index of the first entry that is still in memory.
    pub first_index: LogIndex,
    /// The term and index of the last entry in the log.
    pub last: LogId,
    /// The highest index known to be committed.
    pub commit: LogIndex,
    /// The last index that was passed to the embedder in an `Apply`, or covered by a snapshot.
    pub applied: LogIndex,
    /// The last index that is durable on this node's own disk.
    pub persisted: LogIndex,
    /// The id of the latest snapshot, if any.
    pub snapshot: Option<SnapshotId>,
    /// The encoded size, in bytes, of the entries in memory.
    pub log_bytes: usize,
}

impl Raft {
    /// Returns the metadata to store with a snapshot of the state at `index`. Returns `None` unless `index` is
    /// applied and is either still in the log or the position just before the log's first entry.
    pub fn snapshot_point(&self, index: LogIndex) -> Option<SnapshotPoint> {
        self.point_at(index)
    }

    /// Returns whether the embedder should save a new snapshot, because it has reported the file of the latest
    /// snapshot with [`Event::SnapshotUnreadable`](super::Event::SnapshotUnreadable).
    pub fn needs_snapshot(&self) -> bool {
        self.unreadable.is_some()
    }

    /// Returns the configuration in effect, which is the latest configuration in the log, whether committed or
    /// not.
    pub fn configuration(&self) -> &Configuration {
        self.membership.latest()
    }

    /// Returns the version in the last upgrade entry in memory, whether committed or not. May scan the whole
    /// log.
    pub(crate) fn raised(&self) -> Option<Version> {
        let raise =
            self.log.between(0, LogIndex::MAX).rev().find(|entry| entry.kind == EntryKind::Version)?;
        Version::from_cbor(&raise.data)
    }

    /// Returns whether the log in memory has the entry `id`.
    pub(crate) fn holds(&self, id: super::LogId) -> bool {
        self.log.holds(id)
    }

    /// Returns the id of this node's disk.
    pub fn disk(&self) -> DiskId {
        self.disk
    }

    /// Returns the configuration in effect at `index`, followed by all later configurations in the log, oldest
    /// first.
    pub(crate) fn configurations(&self, index: LogIndex) -> impl DoubleEndedIterator<Item = &Configuration> {
        self.membership.since(index)
    }

    /// Returns a counter that increases whenever [`configuration`](Self::configuration) may have changed.
    /// Checking the counter after every step is cheaper than comparing configurations.
    pub(crate) fn configuration_changes(&self) -> u64 {
        self.membership.changes()
    }

    /// Returns the entries with indexes in `from..=to` that are in memory, in ascending order.
    pub fn entries(&self, from: LogIndex, to: LogIndex) -> impl DoubleEndedIterator<Item = &Entry> {
        self.log.between(from, to)
    }

    /// Returns the timestamps of the entry at `at`, if the log in memory has an entry with that index and term,
    /// or if a follower has begun to take entries from the disk there.
    pub(crate) fn stamp_of(&self, at: LogId) -> Option<Stamp> {
        self.log.stamp(at.index).filter(|_| self.log.holds(at)).or_else(|| self.anchor_stamp(at))
    }

    /// Returns the encoded size, in bytes, of the entries that are not yet durable on this node. The node stops
    /// accepting entries when the size reaches [`max_uncommitted_bytes`](super::Config::max_uncommitted_bytes).
    pub(crate) fn unwritten_bytes(&self) -> usize {
        self.writes.bytes().saturating_add(self.staged_bytes)
    }

    /// Returns the encoded size, in bytes, of the entries that the next [`Persist`](super::Persist) will contain.
    pub(crate) fn staged_bytes(&self) -> usize {
        self.staged_bytes
    }

    /// Returns a summary of this node's role, term and log positions.
    pub fn status(&self) -> Status {
        Status {
            id: self.config.id,
            role: self.state.role(),
            term: self.hard.term,
            vote: self.hard.vote,
            leader: self.leader,
            first_index: self.log.base().index + 1,
            last: self.log.last(),
            commit: self.commit,
            applied: self.applied.min(self.commit),
            persisted: self.writes.persisted(),
            snapshot: self.snapshot.as_ref().map(|s| s.id),
            log_bytes: self.log.bytes(),
        }
    }

    /// Returns the id and match index of each peer, in ascending order of id. The match index is the last index
    /// at which the peer's durable log is known to match the leader's log. The iterator is empty unless this
    /// node is the leader.
    pub fn matched(&self) -> impl Iterator<Item = (NodeId, LogIndex)> + '_ {
        let peers = match &self.state {
            State::Leader(lead) => Some(&lead.peers),
            State::Follower | State::PreCandidate(_) | State::Candidate(_) => None,
        };
        peers.into_iter().flat_map(Peers::iter).map(|(id, peer)| (id, peer.matched))
    }

    /// Returns whether the peer `id` has answered a heartbeat of this leader, and was heard within the last `time`.
    pub(crate) fn has_answered_within(&self, id: NodeId, time: Micros) -> bool {
        let State::Leader(lead) = &self.state else { return false };
        lead.peers.get(id).is_some_and(|it| it.round > 0 && self.now.mono.saturating_sub(it.contact) < time)
    }

    /// Returns how many percent of a snapshot the peer `id` has written, if this leader is sending it a snapshot.
    pub(crate) fn snapshot_percent(&self, id: NodeId) -> Option<u64> {
        let State::Leader(lead) = &self.state else { return None };
        let Sending::Snapshot(transfer) = &lead.peers.get(id)?.sending else { return None };
        transfer.written.saturating_mul(100).checked_div(transfer.meta.len)
    }

    /// Returns the peers that have left a heartbeat unanswered for at least an election timeout. The iterator
    /// is empty unless this node is the leader.
    pub(crate) fn silent_peers(&self, now: Micros) -> impl Iterator<Item = NodeId> + '_ {
        let peers = if let State::Leader(lead) = &self.state { Some(&lead.peers) } else { None };
        let is_long = move |since| now.saturating_sub(since) >= self.config.election_timeout;
        let peers = peers.into_iter().flat_map(Peers::iter);
        peers.filter(move |(_, peer)| peer.silent_since().is_some_and(is_long)).map(|(id, _)| id)
    }

    /// Returns whether this node has begun to receive a snapshot.
    pub(crate) const fn receives_snapshot(&self) -> bool {
        self.incoming.is_some()
    }

    /// Returns the current term, and the timestamps that an entry appended at `now` would get. Returns `None`
    /// unless this node is the leader.
    pub(crate) fn reading(&self, now: Now) -> Option<(Term, Stamp)> {
        let State::Leader(lead) = &self.state else { return None };
        Some((self.hard.term, lead.reading(self.config.id, now, self.membership.latest())))
    }

    /// Returns the exact position and timestamps that the next proposal in this batch will get. Returns `None`
    /// unless this node is the leader.
    pub(crate) fn next_entry(&self) -> Option<(LogId, Stamp)> {
        let State::Leader(lead) = &self.state else { return None };
        let stamp = match lead.stamp {
            Some((at, stamp)) if at == self.now => stamp,
            _ => lead.reading(self.config.id, self.now, self.membership.latest()),
        };
        Some((LogId::new(self.hard.term, self.log.last().index + 1), stamp))
    }

    /// Returns the encoded size, in bytes, of all uncommitted entries in the leader's log, including those that
    /// no client request has produced. Returns 0 unless this node is the leader.
    pub(crate) fn uncommitted_bytes(&self) -> usize {
        planted!("only-requests-count-as-uncommitted" => return 0);
        if let State::Leader(lead) = &self.state { lead.uncommitted } else { 0 }
    }

    /// Returns the time at which this node has last heard from the leader that it knows. For the leader, that is `now`.
    pub(crate) fn leader_contact(&self, now: Micros) -> Option<Micros> {
        let heard = self.leader.map(|_| self.sticky_until.saturating_sub(self.config.election_timeout));
        if matches!(self.state, State::Leader(_)) { Some(now) } else { heard }
    }

    pub(crate) const fn snapshot(&self) -> Option<&super::SnapshotMeta> {
        self.snapshot.as_ref()
    }

    /// Returns the length of the latest snapshot's file in bytes, or 0.
    pub(crate) fn snapshot_len(&self) -> u64 {
        self.snapshot.as_ref().map_or(0, |it| it.len)
    }

    /// Returns whether this node is the leader, or has heard from its leader within one election timeout before
    /// `now`.
    pub(crate) fn hears_leader(&self, now: Micros) -> bool {
        matches!(self.state, State::Leader(_)) || (self.leader.is_some() && now < self.sticky_until)
    }

    pub(crate) fn last_id(&self) -> LogId {
        self.log.last()
    }
}
