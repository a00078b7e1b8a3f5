//! Classifies a frame between nodes by its first bytes, so that the simulated network can count each message
//! type and give it its own delays and fault rates.

use super::Care;
use crate::internal::peer::PEER_VERSION;

/// The message type of a frame between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Kind {
    /// The first frame of the node that opened the connection.
    Hello,
    /// The first frame of the node that accepted the connection.
    Welcome,
    /// The last frame of a node that refuses the connection.
    Refuse,
    /// An announcement that the sender's disk has been initialized for a cluster.
    Formed,
    /// Client requests that a follower forwards to the leader.
    Forward,
    /// The outcomes of forwarded client requests.
    ForwardReply,
    /// A hash of a node's state, used to detect divergence.
    Digest,
    /// A report of what a disk has acknowledged (term, vote and committed entries), used to detect rollbacks.
    Promised,
    /// A check whether a peer is alive.
    Ping,
    /// The reply to a `Ping`.
    Pong,
    /// The timestamps of the log entry that precedes the leader's next append.
    Stamped,
    /// A request for a pre-vote.
    PreVote,
    /// The reply to a pre-vote request.
    PreVoteReply,
    /// A request for a vote.
    Vote,
    /// The reply to a vote request.
    VoteReply,
    /// An AppendEntries request, with entries or as an empty probe.
    Append,
    /// A follower's acknowledgement of an append.
    AppendAccepted,
    /// A follower's rejection of an append.
    AppendRejected,
    /// A leader's heartbeat.
    Heartbeat,
    /// A follower's reply to a heartbeat.
    HeartbeatReply,
    /// A chunk of a snapshot.
    SnapshotChunk,
    /// A follower's report of its progress in receiving a snapshot.
    SnapshotReply,
    /// A leader tells its successor to campaign.
    TimeoutNow,
    /// A follower's request for the index at which it may serve a linearizable read.
    ReadIndex,
    /// The leader's reply to a `ReadIndex` request.
    ReadIndexReply,
    /// A leader's request for a read lease.
    Lease,
    /// A follower's grant of a read lease.
    LeaseGranted,
    /// An unrecognized frame, for example a damaged frame or a frame of another protocol version.
    Unknown,
}

impl Kind {
    /// All variants of `Kind`, in declaration order.
    pub const ALL: [Self; 28] = [
        Self::Hello,
        Self::Welcome,
        Self::Refuse,
        Self::Formed,
        Self::Forward,
        Self::ForwardReply,
        Self::Digest,
        Self::Promised,
        Self::Ping,
        Self::Pong,
        Self::Stamped,
        Self::PreVote,
        Self::PreVoteReply,
        Self::Vote,
        Self::VoteReply,
        Self::Append,
        Self::AppendAccepted,
        Self::AppendRejected,
        Self::Heartbeat,
        Self::HeartbeatReply,
        Self::SnapshotChunk,
        Self::SnapshotReply,
        Self::TimeoutNow,
        Self::ReadIndex,
        Self::ReadIndexReply,
        Self::Lease,
        Self::LeaseGranted,
        Self::Unknown,
    ];

    /// Returns the kind of the frame with this `payload`.
    pub fn of(payload: &[u8]) -> Self {
        // The payload is a CBOR array of three elements (0x83) that starts with the protocol version and the
        // kind. CBOR encodes kinds from 24 on in two bytes.
        let kind = match payload {
            [0x83, version, kind, ..] if u16::from(*version) == PEER_VERSION && *kind < 0x18 => *kind,
            [0x83, version, 0x18, kind, ..] if u16::from(*version) == PEER_VERSION => *kind,
            _ => return Self::Unknown,
        };
        match kind {
            1..=11 => Self::ALL[usize::from(kind) - 1],
            16..=31 => Self::ALL[usize::from(kind) - 16 + 11],
            // `Submit` is a forwarded write that also records which process sent it.
            13 => Self::Forward,
            // `Seeking` and `Sighting` are a ping and a pong that ask about contact with a leader.
            14 => Self::Ping,
            15 => Self::Pong,
            // Kinds 32 to 34 are variants of these three messages that also carry a log time.
            32 => Self::VoteReply,
            33 => Self::Heartbeat,
            34 => Self::ReadIndexReply,
            _ => Self::Unknown,
        }
    }

    /// Returns the delivery guarantee that this kind of frame needs. Raft messages may be lost, duplicated and
    /// reordered, as the core's contract allows. All other frames rely on ordered delivery by their connection.
    pub const fn care(self) -> Care {
        if Kinds::CORE.contains(self) { Care::Loose } else { Care::Ordered }
    }
}

/// A set of frame kinds, stored as a bit mask.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Kinds(u32);

impl Kinds {
    /// The set of all frame kinds.
    pub const ALL: Self = Self::of(&Kind::ALL);
    /// The Raft messages that are requests, such as vote requests and appends.
    pub const CORE_REQUESTS: Self = Self::of(&[
        Kind::PreVote,
        Kind::Vote,
        Kind::Append,
        Kind::Heartbeat,
        Kind::SnapshotChunk,
        Kind::TimeoutNow,
        Kind::ReadIndex,
        Kind::Lease,
    ]);
    /// The Raft messages that are replies to `CORE_REQUESTS`.
    pub const CORE_REPLIES: Self = Self::of(&[
        Kind::PreVoteReply,
        Kind::VoteReply,
        Kind::AppendAccepted,
        Kind::AppendRejected,
        Kind::HeartbeatReply,
        Kind::SnapshotReply,
        Kind::ReadIndexReply,
        Kind::LeaseGranted,
    ]);
    /// All Raft messages, both requests and replies.
    pub const CORE: Self = Self(Self::CORE_REQUESTS.0 | Self::CORE_REPLIES.0);

    /// Returns the set that contains exactly the given `kinds`.
    pub const fn of(kinds: &[Kind]) -> Self {
        let (mut set, mut at) = (0, 0);
        while at < kinds.len() {
            set |= 1 << kinds[at] as u32;
            at += 1;
        }
        Self(set)
    }

    /// Returns this set with `kind` added.
    pub const fn with(self, kind: Kind) -> Self {
        Self(self.0 | 1 << kind as u32)
    }

    /// Returns whether `kind` is in this set.
    pub const fn contains(self, kind: Kind) -> bool {
        self.0 & (1 << kind as u32) != 0
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::codec::frame::FRAME_HEADER;
    use crate::internal::peer::{Facts, PeerMessage, Severity};
    use crate::raft::{
        Configuration, DiskId, Entries, LogId, Message, NodeId, Promise, QueryId, SnapshotId, SnapshotMeta,
        SnapshotProgress, Stamp,
    };
    use bytes::Bytes;

    fn core_messages() -> Vec<Message> {
        let (term, last) = (300, LogId::new(2, 70_000));
        let id = SnapshotId { last, checksum: 9 };
        let configuration = Configuration::default();
        let meta = SnapshotMeta { id, len: 3, stamp: Stamp::default(), configuration };
        vec![
            Message::PreVote { term, last },
            Message::PreVoteReply { term, granted: true },
            Message::Vote { term, last, transfer: false },
            Message::VoteReply { term, granted: true, wall: 1 },
            Message::Append { term, previous: last, entries: Entries::empty(), commit: 1 },
            Message::AppendAccepted { term, matched: 1 },
            Message::AppendRejected { term, probed: 1, hint: last },
            Message::Heartbeat { term, round: 1, commit: 1 },
            Message::HeartbeatReply { term, round: 1, wall: 1 },
            Message::SnapshotChunk {
                term,
                snapshot: Box::new(meta),
                offset: 0,
                data: Bytes::from_static(b"abc"),
            },
            Message::SnapshotReply { term, snapshot: id, progress: SnapshotProgress::Corrupt },
            Message::TimeoutNow { term },
            Message::ReadIndex { term, query: QueryId { life: 1, number: 1 } },
            Message::ReadIndexReply { term, query: QueryId { life: 1, number: 1 }, index: 1 },
            Message::Lease { term, round: 1, length: 1 },
            Message::LeaseGranted { term, round: 1 },
        ]
    }

    #[test]
    fn simulated_network_may_reorder_only_raft_messages() {
        let facts = Facts {
            node: NodeId(1),
            disk: DiskId(1),
            cluster: Some(1),
            boots: 1,
            last: 1,
            founders: 1,
            complete: true,
        };
        let mut messages = vec![
            PeerMessage::Hello(facts.clone()),
            PeerMessage::Welcome(facts),
            PeerMessage::Refuse { text: "no".into(), severity: Severity::Retry },
            PeerMessage::Formed { cluster: 1 },
            PeerMessage::Forward { term: 1, requests: vec![] },
            PeerMessage::ForwardReply(vec![]),
            PeerMessage::Digest { index: 1, digest: 1 },
            PeerMessage::Promised { disk: DiskId(1), promise: Promise::default() },
            PeerMessage::Ping(1),
            PeerMessage::Pong(1),
            PeerMessage::Stamped { at: LogId::ZERO, stamp: Stamp::default() },
        ];
        messages.extend(core_messages().into_iter().map(PeerMessage::Raft));
        let kinds = Kind::ALL.into_iter().filter(|&kind| kind != Kind::Unknown);
        for (message, kind) in messages.into_iter().zip(kinds.clone()) {
            let wire = message.seal(|_| Bytes::new()).0.concat();
            assert_eq!(Kind::of(&wire[FRAME_HEADER..]), kind, "{message:?}");
            let care = if matches!(message, PeerMessage::Raft(_)) { Care::Loose } else { Care::Ordered };
            assert_eq!(kind.care(), care, "{kind:?}");
        }
        assert_eq!(kinds.count(), 27);
        let query = QueryId { life: 1, number: 1 };
        for (message, kind) in [
            (Message::VoteGranted { term: 1, wall: 1, time: 1, age: 1 }, Kind::VoteReply),
            (Message::TimedHeartbeat { term: 1, round: 1, commit: 1, time: 1, read: 1 }, Kind::Heartbeat),
            (Message::TimedReadIndexReply { term: 1, query, index: 1, time: 1 }, Kind::ReadIndexReply),
        ] {
            assert_eq!(Kind::of(&message.to_bytes()), kind, "{message:?}");
        }
    }

    #[test]
    fn simulated_network_treats_unrecognized_frames_as_ordered() {
        for payload in
            [&b""[..], b"\x83", b"\x83\x02\x10", b"\x83\x01\x0c", b"\x83\x01\x18\x23", b"\x82\x01\x10"]
        {
            assert_eq!(Kind::of(payload), Kind::Unknown, "{payload:?}");
        }
        assert_eq!(Kind::Unknown.care(), Care::Ordered);
    }
}
