//! The messages that Raft nodes exchange. Any message may be lost, duplicated, delayed or reordered.

use alloc::boxed::Box;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Configuration, Entries, LogId, LogIndex, Stamp, Term};
use crate::time::{Micros, Millis};

/// The sequence number of a round of heartbeats. Numbering starts at 1 in each term.
pub type Round = u64;

/// The id of a `ReadIndex` request from a follower to its leader. A node never reuses an id, even across
/// restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct QueryId {
    /// The number that identifies the current run of the requesting node's process. See
    /// [`Recovered::life`](super::Recovered::life).
    pub life: u64,
    /// The sequence number of the request since the node started.
    pub number: u64,
}

/// A message between two members.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Message {
    /// Asks whether the sender would win an election, before any term changes (dissertation §9.6).
    PreVote {
        /// The term in which the sender would campaign, which is its current term plus one.
        term: Term,
        /// The last position of the sender's log.
        last: LogId,
    },
    /// The answer to a [`PreVote`](Self::PreVote).
    PreVoteReply {
        /// The term of the request if granted, otherwise the responder's own term.
        term: Term,
        /// Whether the responder would vote for the pre-candidate.
        granted: bool,
    },
    /// RequestVote (§5.2). Sent only when the candidate's own term and vote are durable.
    Vote {
        /// The candidate's term.
        term: Term,
        /// The last position of the candidate's log.
        last: LogId,
        /// Whether the leader has asked this candidate to take over. If so, followers vote even though they
        /// have recently heard from that leader (dissertation §4.2.3).
        transfer: bool,
    },
    /// The answer to a [`Vote`](Self::Vote). A granted vote is sent only when it is durable.
    VoteReply {
        /// The responder's term.
        term: Term,
        /// Whether the candidate gets the vote.
        granted: bool,
        /// The responder's wall clock, which lets a new leader use the clocks of a majority from its first
        /// entry on.
        wall: Millis,
    },
    /// Grants a vote, and reports the last log time that the voter has received from a leader. The new leader
    /// continues its clock from that time. Used from cluster version 3 on.
    VoteGranted {
        /// The responder's term.
        term: Term,
        /// The responder's wall clock.
        wall: Millis,
        /// The last log time that the voter has received from a leader, in milliseconds.
        time: Millis,
        /// How long ago the voter received `time`, in microseconds.
        age: Micros,
    },
    /// AppendEntries (§5.3). An append without entries probes whether the follower's log contains `previous`.
    Append {
        /// The leader's term.
        term: Term,
        /// The term and index of the entry just before `entries`.
        previous: LogId,
        /// The entries to append after `previous`.
        entries: Entries,
        /// The leader's commit index.
        commit: LogIndex,
    },
    /// Acknowledges an append: the follower's durable log matches the leader's log up to `matched`.
    AppendAccepted {
        /// The follower's term.
        term: Term,
        /// The last index that is durable on the follower and known to match the leader's log. The value 0 is
        /// only a sign of life, sent while a large message is still arriving.
        matched: LogIndex,
    },
    /// Rejects an append, because the follower's log does not contain the append's `previous` entry.
    ///
    /// In a group that [sleeps](super::Raft::sleep_after), the term 0 gives this message another meaning: the
    /// receiver is no member at the committed position `hint`. Builds that do not know this meaning ignore it.
    AppendRejected {
        /// The follower's term.
        term: Term,
        /// `previous.index` of the rejected append.
        probed: LogIndex,
        /// The last position in the follower's log that could match the leader's log. The leader probes from
        /// there next.
        hint: LogId,
    },
    /// Tells a follower that the leader is alive, and carries the commit index. The reply confirms the sender's
    /// leadership for pending reads (§8, dissertation §6.4).
    Heartbeat {
        /// The leader's term.
        term: Term,
        /// The sequence number of this round of heartbeats, or 0 if no reply is needed.
        round: Round,
        /// The commit index, limited to what the receiver has acknowledged.
        commit: LogIndex,
    },
    /// A [`Heartbeat`](Self::Heartbeat) with the log time. Used from cluster version 3 on.
    TimedHeartbeat {
        /// The leader's term.
        term: Term,
        /// The sequence number of this round of heartbeats.
        round: Round,
        /// The commit index, limited to what the receiver has acknowledged.
        commit: LogIndex,
        /// The leader's log time when it sent this message, in milliseconds.
        time: Millis,
        /// The log time against which the follower may check key expiry once it has applied `commit`. 0 if no
        /// such time is known.
        read: Millis,
    },
    /// The answer to a [`Heartbeat`](Self::Heartbeat) or a [`TimedHeartbeat`](Self::TimedHeartbeat).
    HeartbeatReply {
        /// The responder's term.
        term: Term,
        /// The round of the heartbeat being answered, or 0 if that heartbeat came from an earlier term.
        round: Round,
        /// The responder's wall clock. The leader keeps the cluster's Unix time close to the median of these
        /// clocks.
        wall: Millis,
    },
    /// Asks the receiver not to elect another leader for `length`, so that the leader can answer reads locally
    /// (dissertation §6.4.1). Sent right after the heartbeat of the same round.
    Lease {
        /// The leader's term.
        term: Term,
        /// The round of heartbeats that this request accompanies.
        round: Round,
        /// The length of the lease in microseconds.
        length: Micros,
    },
    /// Grants a [`Lease`](Self::Lease): the sender will not elect another leader for the requested time,
    /// counted from the arrival of the request. A node does not reply unless its
    /// [`election_timeout`](super::Config::election_timeout) is longer than the lease.
    LeaseGranted {
        /// The follower's term.
        term: Term,
        /// The round of the lease request being granted.
        round: Round,
    },
    /// Tells the receiver to start an election immediately, as the last step of a leadership transfer
    /// (dissertation §3.10). Sent only when the receiver has the leader's whole log.
    TimeoutNow {
        /// The leader's term.
        term: Term,
    },
    /// Asks the leader for a read index: the index that the sender must apply before it can serve a
    /// linearizable read (dissertation §6.4).
    ReadIndex {
        /// The sender's term.
        term: Term,
        /// The id of this request, which the reply echoes.
        query: QueryId,
    },
    /// The answer to a [`ReadIndex`](Self::ReadIndex).
    ReadIndexReply {
        /// The leader's term.
        term: Term,
        /// The id of the request being answered.
        query: QueryId,
        /// The index that the follower must apply before it serves the read.
        index: LogIndex,
    },
    /// A [`ReadIndexReply`](Self::ReadIndexReply) that also carries a timestamp for the read. Used from cluster
    /// version 3 on.
    TimedReadIndexReply {
        /// The leader's term.
        term: Term,
        /// The id of the request being answered.
        query: QueryId,
        /// The index that the follower must apply before it serves the read.
        index: LogIndex,
        /// The log time against which the read checks key expiry, in milliseconds.
        time: Millis,
    },
    /// A chunk of a snapshot (§7).
    SnapshotChunk {
        /// The leader's term.
        term: Term,
        /// The metadata of the snapshot that the chunk belongs to.
        snapshot: Box<SnapshotMeta>,
        /// The offset of `data` in the file.
        offset: u64,
        /// The contents of the chunk.
        data: Bytes,
    },
    /// Reports how much of a snapshot the follower has received, so that the leader can continue from there.
    SnapshotReply {
        /// The responder's term.
        term: Term,
        /// The id of the snapshot being received.
        snapshot: SnapshotId,
        /// The receiver's progress.
        progress: SnapshotProgress,
    },
    /// A heartbeat that asks the receiver to [sleep](super::Raft::sleep_after), if its log ends at `last` too.
    Sleep {
        /// The leader's term.
        term: Term,
        /// The sequence number of this round of heartbeats.
        round: Round,
        /// The last entry of the leader's log, which is committed.
        last: LogId,
        /// The leader's log time in milliseconds, or 0 before cluster version 3.
        time: Millis,
    },
    /// The answer of a follower that has obeyed a [`Sleep`](Self::Sleep). Any other follower sends a
    /// [`HeartbeatReply`](Self::HeartbeatReply).
    Asleep {
        /// The follower's term.
        term: Term,
        /// The round of the order being answered.
        round: Round,
        /// The follower's wall clock.
        wall: Millis,
    },
    /// Asks the leader to transfer its leadership to the sender, which was asked to
    /// [campaign](super::Event::Campaign).
    Takeover {
        /// The sender's term.
        term: Term,
    },
    /// Tells the leader that the sender is about to stop, and ignores [`TimeoutNow`](Self::TimeoutNow) in this term.
    /// Only a whole [`Node`](crate::node::Node) sends this message.
    Retiring {
        /// The sender's term.
        term: Term,
    },
    /// Asks whether an earlier leader has run a command that has panicked at the sender. Only the leader of an embedded
    /// node sends this message.
    Inquiry {
        /// The leader's term.
        term: Term,
        /// The term of that earlier leader.
        about: Term,
    },
    /// The answer to an [`Inquiry`](Self::Inquiry).
    InquiryReply {
        /// The sender's term.
        term: Term,
        /// The term in question, if the sender has led it and runs no uncommitted entry any more. Otherwise 0.
        cleared: Term,
        /// The last index that the sender knows to be committed.
        commit: LogIndex,
    },
    /// Asks the leader for a snapshot, because a committed command has panicked at the sender. Only an embedded node sends
    /// this message.
    SnapshotRequest {
        /// The sender's term.
        term: Term,
        /// The index that the snapshot must reach.
        index: LogIndex,
    },
}

/// A receiver's progress with one snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SnapshotProgress {
    /// All bytes below this offset are written. The next chunk starts here.
    Written(u64),
    /// The snapshot is installed, or is not needed. The receiver's durable log matches the leader's log up to
    /// this index.
    Installed(LogIndex),
    /// The snapshot failed verification or could not be loaded. The leader must send it again from the start.
    Corrupt,
}

impl Message {
    /// Returns the term that the message carries.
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
            | Self::Sleep { term, .. }
            | Self::Asleep { term, .. }
            | Self::Takeover { term }
            | Self::Retiring { term }
            | Self::Inquiry { term, .. }
            | Self::InquiryReply { term, .. }
            | Self::SnapshotRequest { term, .. }
            | Self::SnapshotReply { term, .. } => *term,
        }
    }
}

impl Message {
    /// Returns whether only nodes that support cluster version 12 can read this message. Raft takes it for lost otherwise.
    pub(crate) const fn is_about_panic(&self) -> bool {
        matches!(self, Self::Inquiry { .. } | Self::InquiryReply { .. } | Self::SnapshotRequest { .. })
    }

    /// Returns whether this message is a reply. A reply must be accepted only from a member whose disk id
    /// matches the configuration.
    pub(crate) fn is_reply(&self) -> bool {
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
            | Self::Asleep { .. }
            | Self::InquiryReply { .. }
            // The request must not overtake the reply to a heartbeat, which it follows.
            | Self::SnapshotRequest { .. }
            | Self::SnapshotReply { .. } => true,
            Self::PreVote { .. }
            | Self::Vote { .. }
            | Self::Append { .. }
            | Self::Heartbeat { .. }
            | Self::TimedHeartbeat { .. }
            | Self::Lease { .. }
            | Self::TimeoutNow { .. }
            | Self::ReadIndex { .. }
            | Self::Sleep { .. }
            | Self::Takeover { .. }
            | Self::Retiring { .. }
            | Self::Inquiry { .. }
            | Self::SnapshotChunk { .. } => false,
        }
    }
}

/// Identifies a snapshot file by its contents: two files with the same id have the same bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SnapshotId {
    /// The last entry that the snapshot covers.
    pub last: LogId,
    /// The checksum of the whole file.
    pub checksum: u64,
}

/// The metadata of a saved snapshot, including everything needed to continue the log after it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SnapshotMeta {
    /// The id of the file.
    pub id: SnapshotId,
    /// The length of the file in bytes.
    pub len: u64,
    /// The timestamps of the last entry that the snapshot covers.
    pub stamp: Stamp,
    /// The configuration committed at `id.last`.
    pub configuration: Configuration,
}
