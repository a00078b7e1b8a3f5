//! The messages between cores. Any of them may be lost, duplicated, delayed or reordered.

use alloc::boxed::Box;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Configuration, Entries, LogId, LogIndex, Stamp, Term};
use crate::time::{Micros, Millis};

/// Numbers the rounds of heartbeats in a leader's term, starting at 1.
pub type Round = u64;

/// Identifies a question of a node to its leader. Never reused on one disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct QueryId {
    /// The incarnation of the asking node: [`Recovered::life`](super::Recovered::life).
    pub life: u64,
    /// Grows with each question of that incarnation.
    pub number: u64,
}

/// A message between two members.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Message {
    /// Asks whether the sender would win an election, before any term changes (dissertation §9.6).
    PreVote {
        /// The term in which the sender would campaign: one above its own.
        term: Term,
        /// The last position of the sender's log.
        last: LogId,
    },
    /// The answer to a [`PreVote`](Self::PreVote).
    PreVoteReply {
        /// The term of the request if granted, otherwise the responder's own term.
        term: Term,
        /// Whether the sender would get this vote.
        granted: bool,
    },
    /// RequestVote (§5.2). Sent only when the candidate's own term and vote are durable.
    Vote {
        /// The candidate's term.
        term: Term,
        /// The last position of the candidate's log.
        last: LogId,
        /// Whether the leader transferred its leadership to this candidate. Then followers vote
        /// although they hear that leader (dissertation §4.2.3).
        transfer: bool,
    },
    /// The answer to a [`Vote`](Self::Vote). A granted vote is sent only when it is durable.
    VoteReply {
        /// The responder's term.
        term: Term,
        /// Whether the candidate gets the vote.
        granted: bool,
        /// The responder's wall clock. So a new leader knows the clocks of a majority from its
        /// first entry on.
        wall: Millis,
    },
    /// The receiver gets the vote of the sender, which has heard a log time. Used from cluster
    /// version 3 on.
    VoteGranted {
        /// The responder's term.
        term: Term,
        /// The responder's wall clock.
        wall: Millis,
        /// The last log time that it has heard from a leader, in milliseconds.
        time: Millis,
        /// How long ago that was, in microseconds.
        age: Micros,
    },
    /// AppendEntries (§5.3). Without entries it is a probe.
    Append {
        /// The leader's term.
        term: Term,
        /// The position before the first of `entries`.
        previous: LogId,
        /// The entries that follow it.
        entries: Entries,
        /// The leader's commit index.
        commit: LogIndex,
    },
    /// The follower's durable log agrees with the leader's up to `matched`.
    AppendAccepted {
        /// The follower's term.
        term: Term,
        /// The last such index.
        matched: LogIndex,
    },
    /// The follower's log does not have the entry before those of an append.
    AppendRejected {
        /// The follower's term.
        term: Term,
        /// `previous.index` of the rejected append.
        probed: LogIndex,
        /// The last position of the follower's log that could agree with the leader's. The leader
        /// continues there.
        hint: LogId,
    },
    /// The leader is alive, sends its commit index, and asks for confirmation of its leadership
    /// (§8, dissertation §6.4).
    Heartbeat {
        /// The leader's term.
        term: Term,
        /// The number of this round; 0 if no answer is needed.
        round: Round,
        /// The commit index, limited to what the receiver has acknowledged.
        commit: LogIndex,
    },
    /// A [`Heartbeat`](Self::Heartbeat) with the log time. Used from cluster version 3 on.
    TimedHeartbeat {
        /// The leader's term.
        term: Term,
        /// The number of this round.
        round: Round,
        /// The commit index, limited to what the receiver has acknowledged.
        commit: LogIndex,
        /// Log time when this message was sent, in milliseconds.
        time: Millis,
        /// A state that has applied `commit` may be read as of this log time. 0 if none is known.
        read: Millis,
    },
    /// The answer to a [`Heartbeat`](Self::Heartbeat) or a [`TimedHeartbeat`](Self::TimedHeartbeat).
    HeartbeatReply {
        /// The responder's term.
        term: Term,
        /// The round; 0 if it was one of an earlier term.
        round: Round,
        /// The responder's wall clock. The leader keeps log time near the clocks of the majority.
        wall: Millis,
    },
    /// Asks the receiver to elect nobody else for a while, so that the leader may answer reads
    /// without asking again (dissertation §6.4.1). Follows the heartbeat of its round.
    Lease {
        /// The leader's term.
        term: Term,
        /// The round of heartbeats that it belongs to.
        round: Round,
        /// The length of the lease in microseconds.
        length: Micros,
    },
    /// The sender elects nobody else for the requested time, counted from the arrival of the
    /// [`Lease`](Self::Lease). A node whose [`election_timeout`](super::Config::election_timeout)
    /// is not longer does not answer.
    LeaseGranted {
        /// The follower's term.
        term: Term,
        /// The round.
        round: Round,
    },
    /// The leader transfers its leadership to the receiver, which has the whole log: campaign
    /// immediately (dissertation §3.10).
    TimeoutNow {
        /// The leader's term.
        term: Term,
    },
    /// Asks the leader from which index on a state can serve a linearizable read (dissertation
    /// §6.4).
    ReadIndex {
        /// The sender's term.
        term: Term,
        /// Identifies the question.
        query: QueryId,
    },
    /// The answer to a [`ReadIndex`](Self::ReadIndex).
    ReadIndexReply {
        /// The leader's term.
        term: Term,
        /// The question.
        query: QueryId,
        /// The index that must be applied first.
        index: LogIndex,
    },
    /// A [`ReadIndexReply`](Self::ReadIndexReply) with the log time by which the read is judged. Used
    /// from cluster version 3 on.
    TimedReadIndexReply {
        /// The leader's term.
        term: Term,
        /// The question.
        query: QueryId,
        /// The index that must be applied first.
        index: LogIndex,
        /// The log time in milliseconds.
        time: Millis,
    },
    /// A chunk of a snapshot (§7).
    SnapshotChunk {
        /// The leader's term.
        term: Term,
        /// The snapshot, and what it covers.
        snapshot: Box<SnapshotMeta>,
        /// The offset of `data` in the file.
        offset: u64,
        /// The bytes.
        data: Bytes,
    },
    /// How much of a snapshot has arrived. The leader continues from there.
    SnapshotReply {
        /// The responder's term.
        term: Term,
        /// The snapshot.
        snapshot: SnapshotId,
        /// The receiver's progress.
        progress: SnapshotProgress,
    },
}

/// A receiver's progress with one snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SnapshotProgress {
    /// All bytes below this offset are written. The next chunk starts here.
    Written(u64),
    /// The snapshot is installed, or is not needed. The receiver's durable log agrees up to this
    /// index.
    Installed(LogIndex),
    /// The bytes did not verify: start again.
    Corrupt,
}

impl Message {
    /// The term that the message carries.
    pub fn term(&self) -> Term {
        match self {
            Self::PreVote { term, .. }
            | Self::PreVoteReply { term, .. }
            | Self::Vote { term, .. }
            | Self::VoteReply { term, .. }
            | Self::VoteGranted { term, .. }
            | Self::Append { term, .. }
            | Self::AppendAccepted { term, .. }
            | Self::AppendRejected { term, .. }
            | Self::Heartbeat { term, .. }
            | Self::TimedHeartbeat { term, .. }
            | Self::HeartbeatReply { term, .. }
            | Self::Lease { term, .. }
            | Self::LeaseGranted { term, .. }
            | Self::TimeoutNow { term }
            | Self::ReadIndex { term, .. }
            | Self::ReadIndexReply { term, .. }
            | Self::TimedReadIndexReply { term, .. }
            | Self::SnapshotChunk { term, .. }
            | Self::SnapshotReply { term, .. } => *term,
        }
    }
}

impl Message {
    /// The lowest link level at which the message is known: see [`PeerMessage::level`](crate::codec::peer::PeerMessage::level).
    #[inline]
    pub(crate) const fn level(&self) -> u16 {
        match self {
            Self::PreVote { .. }
            | Self::PreVoteReply { .. }
            | Self::Vote { .. }
            | Self::VoteReply { .. }
            | Self::Append { .. }
            | Self::AppendAccepted { .. }
            | Self::AppendRejected { .. }
            | Self::Heartbeat { .. }
            | Self::HeartbeatReply { .. }
            | Self::TimeoutNow { .. }
            | Self::ReadIndex { .. }
            | Self::ReadIndexReply { .. }
            | Self::SnapshotChunk { .. }
            | Self::SnapshotReply { .. } => 0,
            Self::Lease { .. } | Self::LeaseGranted { .. } => 1,
            Self::VoteGranted { .. } | Self::TimedHeartbeat { .. } | Self::TimedReadIndexReply { .. } => 2,
        }
    }

    /// Whether this is an answer. An answer counts only from a member with the right disk.
    pub fn is_reply(&self) -> bool {
        match self {
            Self::PreVoteReply { .. }
            | Self::VoteReply { .. }
            | Self::VoteGranted { .. }
            | Self::AppendAccepted { .. }
            | Self::AppendRejected { .. }
            | Self::HeartbeatReply { .. }
            | Self::LeaseGranted { .. }
            | Self::ReadIndexReply { .. }
            | Self::TimedReadIndexReply { .. }
            | Self::SnapshotReply { .. } => true,
            Self::PreVote { .. }
            | Self::Vote { .. }
            | Self::Append { .. }
            | Self::Heartbeat { .. }
            | Self::TimedHeartbeat { .. }
            | Self::Lease { .. }
            | Self::TimeoutNow { .. }
            | Self::ReadIndex { .. }
            | Self::SnapshotChunk { .. } => false,
        }
    }
}

/// Identifies a snapshot file by its contents: files with one id have the same bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SnapshotId {
    /// The last entry that the snapshot covers.
    pub last: LogId,
    /// The checksum of the whole file.
    pub checksum: u64,
}

/// A saved snapshot, and what a log needs to continue from it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SnapshotMeta {
    /// The id of the file.
    pub id: SnapshotId,
    /// The length of the file in bytes.
    pub len: u64,
    /// The clocks of the log at `id.last`.
    pub stamp: Stamp,
    /// The configuration committed at `id.last`.
    pub configuration: Configuration,
}
