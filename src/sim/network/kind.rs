//! The kind of a frame between nodes, from its first bytes. Weather may depend on it.

use super::Care;
use crate::codec::peer::PEER_VERSION;

/// The kind of a frame between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Kind {
    /// The first frame of the node that opened the connection.
    Hello,
    /// The first frame of the node that accepted the connection.
    Welcome,
    /// The last frame of a node that refuses the connection.
    Refuse,
    /// "My disk is formed."
    Formed,
    /// Client requests for the leader.
    Forward,
    /// How they ended.
    ForwardReply,
    /// The digest of a state.
    Digest,
    /// What a disk has promised.
    Promised,
    /// "Are you there?"
    Ping,
    /// "I am."
    Pong,
    /// The clock values of the previous entry.
    Stamped,
    /// A request for a pre-vote.
    PreVote,
    /// The answer to it.
    PreVoteReply,
    /// A request for a vote.
    Vote,
    /// The answer to it.
    VoteReply,
    /// Entries, or a probe.
    Append,
    /// An acknowledgement of entries.
    AppendAccepted,
    /// A refusal of entries.
    AppendRejected,
    /// A leader's heartbeat.
    Heartbeat,
    /// The answer to it.
    HeartbeatReply,
    /// A piece of a snapshot.
    SnapshotChunk,
    /// The progress of a snapshot.
    SnapshotReply,
    /// A leader tells its successor to campaign.
    TimeoutNow,
    /// A follower asks at which index it may read.
    ReadIndex,
    /// The answer to it.
    ReadIndexReply,
    /// A leader's request for a lease.
    Lease,
    /// A follower's promise of it.
    LeaseGranted,
    /// None of these: another version, or damaged.
    Unknown,
}

impl Kind {
    /// All of them.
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

    /// The kind of a frame's payload.
    pub fn of(payload: &[u8]) -> Self {
        // An array of three that begins with the version and the kind; kinds from 24 on take two bytes in CBOR.
        let kind = match payload {
            [0x83, version, kind, ..] if u16::from(*version) == PEER_VERSION && *kind < 0x18 => *kind,
            [0x83, version, 0x18, kind, ..] if u16::from(*version) == PEER_VERSION => *kind,
            _ => return Self::Unknown,
        };
        match kind {
            1..=11 => Self::ALL[usize::from(kind) - 1],
            16..=31 => Self::ALL[usize::from(kind) - 16 + 11],
            // The same with an origin.
            13 => Self::Forward,
            // The same about a leader.
            14 => Self::Ping,
            15 => Self::Pong,
            // The same with a log time.
            32 => Self::VoteReply,
            33 => Self::Heartbeat,
            34 => Self::ReadIndexReply,
            _ => Self::Unknown,
        }
    }

    /// Which faults the frame must tolerate. Messages between cores may be lost, duplicated and
    /// reordered, as the core's contract says. All other frames rely on their connection.
    pub const fn care(self) -> Care {
        if Kinds::CORE.contains(self) { Care::Loose } else { Care::Ordered }
    }
}

/// A set of kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Kinds(u32);

impl Kinds {
    /// Every kind.
    pub const ALL: Self = Self::of(&Kind::ALL);
    /// Messages between cores that expect an answer.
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
    /// The answers to it.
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
    /// All messages between cores.
    pub const CORE: Self = Self(Self::CORE_REQUESTS.0 | Self::CORE_REPLIES.0);

    /// These.
    pub const fn of(kinds: &[Kind]) -> Self {
        let (mut set, mut at) = (0, 0);
        while at < kinds.len() {
            set |= 1 << kinds[at] as u32;
            at += 1;
        }
        Self(set)
    }

    /// These and one more.
    pub const fn with(self, kind: Kind) -> Self {
        Self(self.0 | 1 << kind as u32)
    }

    /// Whether this kind is one of them.
    pub const fn contains(self, kind: Kind) -> bool {
        self.0 & (1 << kind as u32) != 0
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::codec::frame::FRAME_HEADER;
    use crate::codec::peer::{Facts, PeerMessage, Severity};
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
    fn every_message_has_its_kind_and_only_those_of_cores_are_loose() {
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
    fn what_is_no_frame_of_this_version_is_unknown_and_ordered() {
        for payload in
            [&b""[..], b"\x83", b"\x83\x02\x10", b"\x83\x01\x0c", b"\x83\x01\x18\x23", b"\x82\x01\x10"]
        {
            assert_eq!(Kind::of(payload), Kind::Unknown, "{payload:?}");
        }
        assert_eq!(Kind::Unknown.care(), Care::Ordered);
    }
}
