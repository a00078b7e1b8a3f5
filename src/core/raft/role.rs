//! The Raft roles, and the state that exists only in each role. Leader state is created when a node wins an
//! election and dropped when it steps down, so it never carries over into another term.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;

use super::disk_health::Relief;
use super::lease::Lease;
use super::log_time::{Heard, Prolonging, ReadTime};
use super::peers::Peers;
use super::quorum::{self, Verdict};
use super::reads::PendingReads;
use super::stamp::{self, Clock, Report};
use super::thrift::Thrift;
use super::transfer::Handover;
use super::{
    Config, Configuration, LogIndex, NodeId, PersistId, Role, Round, SnapshotId, SnapshotMeta, Stamp,
};
use crate::time::{Micros, Millis, Now};

/// The role of a node, with the state that only this role has.
#[derive(Debug, Clone)]
pub(super) enum State {
    Follower,
    PreCandidate(Box<Asking>),
    Candidate(Box<Votes>),
    Leader(Box<Leading>),
}

impl State {
    pub(super) fn role(&self) -> Role {
        match self {
            Self::Follower => Role::Follower,
            Self::PreCandidate(_) => Role::PreCandidate,
            Self::Candidate(_) => Role::Candidate,
            Self::Leader(_) => Role::Leader,
        }
    }
}

/// The state of a pre-candidate.
#[derive(Debug, Clone)]
pub(super) struct Asking {
    /// The pre-votes for the next term.
    pub(super) votes: Votes,
    /// The votes of this node's undecided election in the current term, if any. Late votes can still win that
    /// election, which matters if a voter's disk write takes longer than an election timeout.
    pub(super) campaign: Option<Box<Votes>>,
}

/// The votes received in one election or pre-vote, and the clock readings that came with them.
#[derive(Debug, Clone, Default)]
pub(super) struct Votes {
    /// The time at which the election started.
    pub(super) since: Micros,
    pub(super) given: BTreeMap<NodeId, bool>,
    pub(super) clocks: BTreeMap<NodeId, Report>,
    /// The [best](Heard::better) observation of the previous leader's log time that any voter has reported.
    pub(super) heard: Option<Heard>,
    /// Whether this election was started by a leadership transfer.
    pub(super) by_transfer: bool,
}

impl Votes {
    /// Records the vote of `from`. Only the first reply of each voter counts.
    pub(super) fn take(&mut self, from: NodeId, granted: bool) {
        self.given.entry(from).or_insert(granted);
    }

    pub(super) fn verdict(&self, configuration: &Configuration) -> Verdict {
        quorum::verdict(configuration, |id| self.given.get(&id).copied())
    }

    pub(super) fn has(&self, id: NodeId) -> bool {
        self.given.contains_key(&id)
    }
}

/// The state of a leader.
#[derive(Debug, Clone)]
pub(super) struct Leading {
    /// The replication state of all other members, including removed members until their removal is committed.
    pub(super) peers: Peers,
    /// The last round of heartbeats that was sent.
    pub(super) round: Round,
    /// When the next heartbeat is due.
    pub(super) beat_at: Micros,
    /// The time at which to send the commit index in a separate message, unless an append carries it first.
    pub(super) tell_at: Option<Micros>,
    /// The time at which to send heartbeats to all peers, if the nearest majority has not confirmed the pending
    /// reads by then.
    pub(super) widen_at: Option<Micros>,
    /// The state of thrifty replication, which delays entries to the peers outside the fastest majority.
    pub(super) thrift: Thrift,
    /// The clock that provides the timestamps for new entries.
    pub(super) clock: Clock,
    /// The cached timestamps for entries appended at the given time. Cleared when a peer reports its wall clock
    /// or the configuration changes.
    pub(super) stamp: Option<(Now, Stamp)>,
    /// The timestamps reserved for a proposal that the embedder is still computing. See `reserve_stamp`.
    pub(super) reserved: Option<Stamp>,
    /// The time of the next comparison between the cluster's Unix time and the voters' wall clocks.
    pub(super) clocks_at: Micros,
    /// The time since which the cluster's Unix time has been outside the tolerance. `None` while it is
    /// accurate.
    pub(super) wrong_since: Option<Micros>,
    /// The index of this leader's last clock correction entry. `corrected_at` is the time at which that entry
    /// was appended.
    pub(super) corrected: LogIndex,
    pub(super) corrected_at: Option<Micros>,
    /// The uncommitted entries that might extend a TTL, and that therefore cap the timestamp of reads.
    pub(super) prolonging: Prolonging,
    /// The encoded size of the uncommitted entries, in bytes.
    pub(super) uncommitted: usize,
    /// The reads that are waiting for a majority to confirm this node's leadership.
    pub(super) reads: PendingReads,
    /// A periodic round of heartbeats that a majority has not answered yet, with the read timestamp that
    /// becomes valid once a majority has. Used from cluster version 3 on.
    pub(super) timed_round: Option<(Round, ReadTime)>,
    /// The time at which `timed_round` was sent. `round_trip` is how long a majority took to answer the one
    /// before.
    pub(super) timed_at: Micros,
    pub(super) round_trip: Micros,
    /// The index of the entry that starts this term. Until that entry is committed, the leader's commit
    /// index may be out of date (§8).
    pub(super) first: LogIndex,
    /// The last index of this term that a majority has stored.
    pub(super) agreed: LogIndex,
    /// The last index that is committed without a trial, because no inherited command comes before it (`trial.rs`).
    pub(super) exempt: LogIndex,
    pub(super) snapshot_requests: super::snapshot_requests::SnapshotRequests,
    /// The index of the last committed configuration that `tend_membership` has already processed.
    pub(super) settled: Option<LogIndex>,
    /// A leadership transfer in progress.
    pub(super) handover: Option<Handover>,
    /// The lease that lets this leader answer reads without contacting its peers.
    pub(super) lease: Lease,
    /// The retry state for transferring leadership because the leader's own disk is failing.
    pub(super) relief: Relief,
    /// The source of `cluster_ms` in place of `clock`, once the embedder reports its waits.
    pub(super) service: Option<super::outage::ServiceClock>,
    /// The follower that gets a snapshot in place of further entries.
    pub(super) overwrite: Option<super::overwrite::Overwrite>,
}

/// The tick interval, in microseconds, of a leader without peers. Such a leader sends no heartbeats, and wakes
/// up only for periodic checks such as clock correction.
const ALONE: Micros = 500_000;

impl Leading {
    /// Returns the time until the next heartbeat tick, which is longer for a leader without peers.
    pub(super) fn beat_interval(&self, config: &Config) -> Micros {
        let is_alone = self.peers.is_empty() && self.clock.is_steady();
        if is_alone { ALONE.max(config.heartbeat_interval) } else { config.heartbeat_interval }
    }

    /// Returns the timestamps for an entry that is appended at `now`, and advances the clock. The result is
    /// cached for further entries in the same step.
    pub(super) fn stamp(&mut self, me: NodeId, now: Now, configuration: &Configuration) -> Stamp {
        if let Some((_, stamp)) = self.stamp.filter(|(at, _)| *at == now) {
            return stamp;
        }
        let median = if self.clock.is_steady() { None } else { self.median(me, now, configuration) };
        let stamp = self.clock.stamp(now, median);
        let stamp = self.without_outages(stamp);
        self.stamp = Some((now, stamp));
        stamp
    }

    /// Returns the timestamps that an entry appended at `now` would get, without advancing the clock.
    pub(super) fn reading(&self, me: NodeId, now: Now, configuration: &Configuration) -> Stamp {
        let median = if self.clock.is_steady() { None } else { self.median(me, now, configuration) };
        self.without_outages(self.clock.reading(now, median))
    }

    #[inline]
    fn without_outages(&self, stamp: Stamp) -> Stamp {
        self.service.as_ref().map_or(stamp, |it| it.stamp(stamp.unix_ms))
    }

    /// Returns the median of the voters' wall clocks, or `None` unless the clocks of a majority are known.
    pub(super) fn median(&self, me: NodeId, now: Now, configuration: &Configuration) -> Option<Millis> {
        let own = Report { wall: now.wall, at: now.mono };
        let report = |id: NodeId| if id == me { Some(own) } else { self.peers.get(id).and_then(|p| p.clock) };
        if quorum::agreed(configuration, |id| u64::from(report(id).is_some())) == 0 {
            return None;
        }
        // A node that is both an old and a new voter of a joint configuration counts twice, which is accurate
        // enough for a clock.
        let voters = configuration.voters.iter().chain(&configuration.outgoing);
        stamp::median(voters.filter_map(|&id| report(id)), now)
    }
}

/// The replies that are waiting for a disk write to complete. At most one reply of each kind is stored, so a
/// stalled disk cannot make replies accumulate.
#[derive(Debug, Clone, Default)]
pub(super) struct PendingReplies {
    /// The candidate to notify once this node's vote for it is durable.
    pub(super) vote: Option<NodeId>,
    /// The round of the latest heartbeat that has not been answered yet.
    pub(super) beat: Option<Round>,
    /// The id of the write that records an installed snapshot, and the id of that snapshot. The leader is
    /// notified once the write is durable.
    pub(super) installed: Option<(PersistId, SnapshotId)>,
    /// The last index at which this node's log is known to match the leader's log. The entries may not be
    /// durable yet.
    pub(super) agreed: LogIndex,
    /// The highest index that needs no further acknowledgement. An acknowledgement is sent when the durable
    /// matching index exceeds it.
    pub(super) acknowledged: LogIndex,
    /// Whether an accepted append is still unanswered. If so, an acknowledgement is sent even if the matching
    /// index has not grown.
    pub(super) ack_is_due: bool,
}

/// A snapshot that is being received.
#[derive(Debug, Clone)]
pub(super) struct Incoming {
    pub(super) meta: SnapshotMeta,
    /// The number of bytes passed to the embedder in `WriteSnapshotChunk` actions.
    pub(super) received: u64,
    /// The number of bytes that the embedder has reported as written.
    pub(super) written: u64,
    /// Whether all bytes are written, and the embedder is verifying and loading the snapshot.
    pub(super) installing: bool,
}
