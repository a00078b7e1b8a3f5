//! The roles, and the state of each.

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

/// The role of a core, with the state that only this role has.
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
    /// The undecided campaign of this term. Its votes still count, because a voter's disk may be
    /// slower than an election timeout.
    pub(super) campaign: Option<Box<Votes>>,
}

/// The votes of one campaign, and the wall clocks that came with them.
#[derive(Debug, Clone, Default)]
pub(super) struct Votes {
    /// When the campaign began.
    pub(super) since: Micros,
    pub(super) given: BTreeMap<NodeId, bool>,
    pub(super) clocks: BTreeMap<NodeId, Report>,
    /// The [best](Heard::better) report of log time that a voter has sent.
    pub(super) heard: Option<Heard>,
    /// Whether a leader transferred its leadership to this candidate.
    pub(super) by_transfer: bool,
}

impl Votes {
    /// Adds a vote. The first answer of each voter counts.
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
    /// All other members, and removed ones until their removal is committed.
    pub(super) peers: Peers,
    /// The last round of heartbeats that was sent.
    pub(super) round: Round,
    /// When the next heartbeat is due.
    pub(super) beat_at: Micros,
    /// When to send the commit index to peers that have all entries, if no append does so first.
    pub(super) tell_at: Option<Micros>,
    /// When to ask all peers to confirm reads, if the nearest ones do not answer first.
    pub(super) widen_at: Option<Micros>,
    /// Entries that only a majority has been sent.
    pub(super) thrift: Thrift,
    /// The source of stamps.
    pub(super) clock: Clock,
    /// The stamp for this time, until a peer's report changes it.
    pub(super) stamp: Option<(Now, Stamp)>,
    /// The stamp that the next proposal is to get, however late it comes.
    pub(super) reserved: Option<Stamp>,
    /// When to compare Unix time with the wall clocks.
    pub(super) clocks_at: Micros,
    /// Since when Unix time has been wrong.
    pub(super) wrong_since: Option<Micros>,
    /// The last entry that corrects it, and when it was appended.
    pub(super) corrected: LogIndex,
    pub(super) corrected_at: Option<Micros>,
    /// Uncommitted entries that limit the time by which reads are judged.
    pub(super) prolonging: Prolonging,
    /// Packed bytes of the uncommitted entries.
    pub(super) uncommitted: usize,
    /// Waiting reads.
    pub(super) reads: PendingReads,
    /// A regular round that no majority has answered yet, and by which time a state may be read when
    /// it has. From cluster version 3 on.
    pub(super) timed_round: Option<(Round, ReadTime)>,
    /// The index of this term's first entry. Before it is committed, the leader does not know the
    /// commit index (§8).
    pub(super) first: LogIndex,
    /// The index of the last configuration that was found to be committed.
    pub(super) settled: Option<LogIndex>,
    /// A leadership transfer in progress.
    pub(super) handover: Option<Handover>,
    /// The read lease.
    pub(super) lease: Lease,
    /// Attempts to transfer leadership because of the leader's own disk.
    pub(super) relief: Relief,
}

/// How often a leader without peers looks at its clocks.
const ALONE: Micros = 500_000;

impl Leading {
    /// The time between two heartbeats.
    pub(super) fn beat_interval(&self, config: &Config) -> Micros {
        let is_alone = self.peers.is_empty() && self.clock.is_steady();
        if is_alone { ALONE.max(config.heartbeat_interval) } else { config.heartbeat_interval }
    }

    /// The stamp of an entry that is appended now.
    pub(super) fn stamp(&mut self, me: NodeId, now: Now, configuration: &Configuration) -> Stamp {
        if let Some((_, stamp)) = self.stamp.filter(|(at, _)| *at == now) {
            return stamp;
        }
        let median = if self.clock.is_steady() { None } else { self.median(me, now, configuration) };
        let stamp = self.clock.stamp(now, median);
        self.stamp = Some((now, stamp));
        stamp
    }

    /// What that stamp would be.
    pub(super) fn reading(&self, me: NodeId, now: Now, configuration: &Configuration) -> Stamp {
        let median = if self.clock.is_steady() { None } else { self.median(me, now, configuration) };
        self.clock.reading(now, median)
    }

    /// The median of the voters' wall clocks, if those of a majority are known.
    pub(super) fn median(&self, me: NodeId, now: Now, configuration: &Configuration) -> Option<Millis> {
        let own = Report { wall: now.wall, at: now.mono };
        let report = |id: NodeId| if id == me { Some(own) } else { self.peers.get(id).and_then(|p| p.clock) };
        if quorum::agreed(configuration, |id| u64::from(report(id).is_some())) == 0 {
            return None;
        }
        // A voter in both halves of a joint configuration counts twice, which is good enough for a
        // clock.
        let voters = configuration.voters.iter().chain(&configuration.outgoing);
        stamp::median(voters.filter_map(|&id| report(id)), now)
    }
}

/// Replies that wait for the disk. There is at most one of each kind, so a stalled disk cannot make
/// them accumulate.
#[derive(Debug, Clone, Default)]
pub(super) struct PendingReplies {
    /// A granted vote, for this candidate.
    pub(super) vote: Option<NodeId>,
    /// The answer to the leader's latest heartbeat.
    pub(super) beat: Option<Round>,
    /// A snapshot that the node switched to, and the write that contains it.
    pub(super) installed: Option<(PersistId, SnapshotId)>,
    /// The log agrees with the leader's up to this index, durable or not.
    pub(super) agreed: LogIndex,
    /// An acknowledgement up to this index would not be new.
    pub(super) acknowledged: LogIndex,
    /// Whether an append needs an acknowledgement even if it is not new.
    pub(super) ack_is_due: bool,
}

/// A snapshot that is being received.
#[derive(Debug, Clone)]
pub(super) struct Incoming {
    pub(super) meta: SnapshotMeta,
    /// Bytes that were passed to the embedder.
    pub(super) received: u64,
    /// Bytes that it has written.
    pub(super) written: u64,
    /// Whether all bytes are written, and the embedder is verifying and loading the snapshot.
    pub(super) installing: bool,
}
