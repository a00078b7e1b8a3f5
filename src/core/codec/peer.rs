//! The messages that nodes exchange, and their encoding. Each frame carries one message:
//!
//! ```text
//! payload = [version, kind, [field, …]]   CBOR, a header of a few dozen bytes
//!           packed bytes …                entries, a snapshot chunk or forwarded requests, which are not copied
//! ```
//!
//! The version comes first, so that a frame of an unsupported version gets a clear error. Bulk data follows the
//! header as raw *packed* bytes. The header states their length, and a frame whose packed part has a different
//! length is rejected.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};
use serde::Serialize;

use super::forward::{Answered, Forwarded};
use super::frame::{FRAME_HEADER, Frame, FrameError};
use super::numbers;
use super::wire::{Halves, Wire, kind};
use crate::raft::{
    DiskId, Entries, LogId, LogIndex, Message, NodeId, Packed, Promise, SnapshotProgress, Stamp,
};

/// The version of the node-to-node frame format that this build supports.
pub const PEER_VERSION: u16 = 1;

/// The maximum size of a message's CBOR header (the payload without its packed bulk data), in bytes. This is
/// enough for the largest cluster configuration that a log entry can contain.
pub const MAX_HEADER: usize = 256 << 10;

/// The maximum length of the text in a `Refuse` message, in bytes.
pub const MAX_TEXT: usize = 1024;

/// The identity of a node, which each side sends in the handshake at the start of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    /// The sender's node id.
    pub node: NodeId,
    /// The random id of the sender's data directory.
    pub disk: DiskId,
    /// The id of the cluster that the sender's disk belongs to, or `None` before the cluster is formed.
    pub cluster: Option<u128>,
    /// How many times a process has started on the sender's disk.
    pub boots: u64,
    /// The index of the last log entry on the sender's disk.
    pub last: LogIndex,
    /// A hash of the ids and addresses of the founding members, as listed in the sender's settings.
    pub founders: u128,
    /// Whether the sender knows that the disks of all founding members have joined the cluster.
    pub complete: bool,
}

/// What a node should conclude when a peer refuses its handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Severity {
    /// The reason may be temporary, so the refused node should try again.
    Retry,
    /// The receiver is not a member in the configuration that is committed at this index. If it was a member
    /// before that index, it has been removed. Otherwise it tries again, as for `Retry`.
    Stranger(LogIndex),
    /// The sender rejects the receiver's identity. The sender's configuration may be outdated, so the receiver
    /// accepts this verdict only once a majority of its peers agree.
    Identity,
    /// In the configuration that is committed at this index, the receiver's node id belongs to a different
    /// disk. This verdict is final, unless the receiver knows a newer configuration.
    Replaced(LogIndex),
    /// The sender remembers data that the receiver's disk has since lost. One such refusal is conclusive, and
    /// needs no confirmation from other nodes.
    Proof,
}

impl Severity {
    const fn wire(self) -> (u8, LogIndex) {
        match self {
            Self::Retry => (0, 0),
            Self::Identity => (1, 0),
            Self::Proof => (2, 0),
            Self::Replaced(index) => (3, index),
            Self::Stranger(index) => (4, index),
        }
    }

    pub(super) const fn from_wire(severity: u8, index: LogIndex) -> Option<Self> {
        Some(match severity {
            0 => Self::Retry,
            1 => Self::Identity,
            2 => Self::Proof,
            3 => Self::Replaced(index),
            4 => Self::Stranger(index),
            _ => return None,
        })
    }
}

/// A message between two nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum PeerMessage {
    /// The first message of the node that opened the connection.
    Hello(Facts),
    /// The first message of the node that accepted the connection.
    Welcome(Facts),
    /// Rejects the handshake. Sent instead of a `Welcome`, or in reply to a `Welcome`. The sender then closes
    /// the connection.
    Refuse {
        /// A message for the operator with the reason and the remedy. At most [`MAX_TEXT`] bytes long.
        text: String,
        /// What the receiver should conclude from the refusal.
        severity: Severity,
    },
    /// Announces that the sender's disk has been initialized for a cluster.
    Formed {
        /// The id of the cluster that the sender's disk belongs to.
        cluster: u128,
    },
    /// A Raft message.
    Raft(Message),
    /// Client requests other than writes that a node forwards to the leader, in order.
    Forward {
        /// The term in which the sender believes the receiver to be the leader. The receiver
        /// refuses requests of an older term, so that they cannot overtake requests that were sent
        /// to another leader meanwhile.
        term: u64,
        /// The forwarded requests, in order.
        requests: Vec<Forwarded>,
    },
    /// Like [`Forward`](Self::Forward), but only for writes whose log entries record the forwarding process and
    /// its request id. The forwarding node can then find its writes in the log.
    Submit {
        /// The term in which the sender believes the receiver to be the leader.
        term: u64,
        /// The id of the sending process, which is unique among all processes of all nodes.
        process: u64,
        /// The forwarded writes. The receiver drops a write if it has already seen a higher request id from the
        /// same process.
        requests: Vec<Forwarded>,
    },
    /// Reports that a heavy (long-running) command has delayed requests at the sending leader by this number of
    /// microseconds. Followers extend their request deadlines accordingly.
    Paused(u64),
    /// Asks whether the receiver is in contact with a leader, because the sender is not. The reply is a
    /// [`Sighting`](Self::Sighting).
    Seeking,
    /// The reply to [`Seeking`](Self::Seeking), which tells whether the sender is in contact with a leader.
    Sighting {
        /// Whether the sender is the leader, or is receiving messages from a leader.
        has_leader: bool,
    },
    /// The outcomes of forwarded requests.
    ForwardReply(Vec<Answered>),
    /// A hash of the sender's state machine at an applied index. Nodes compare these digests to detect diverged
    /// state.
    Digest {
        /// The applied index at which the digest was computed.
        index: LogIndex,
        /// The hash of the state machine at that index.
        digest: u128,
    },
    /// Reports what a disk has acknowledged (its term, vote and committed entries), as far as the sender knows.
    /// The disk is either the sender's or the receiver's. Nodes use this to detect a disk that was rolled back.
    Promised {
        /// The id of the disk that the report is about.
        disk: DiskId,
        /// The term, vote and last committed entry that the disk has acknowledged.
        promise: Promise,
    },
    /// Checks whether the receiver's process is alive. The receiver echoes the number in a
    /// [`Pong`](Self::Pong).
    Ping(u64),
    /// The reply to a [`Ping`](Self::Ping), which echoes the ping's number.
    Pong(u64),
    /// The timestamps of the log entry that precedes the leader's next append. If the receiver has an entry
    /// with the same term and index but different timestamps, that term has had two leaders.
    Stamped {
        /// The term and index of the entry.
        at: LogId,
        /// The timestamps of the entry in the sender's log.
        stamp: Stamp,
    },
    /// The number of pub/sub subscribers that each of these topics has at the sender. The counts are valid only
    /// while this connection stays open.
    Subscribers(Vec<(crate::redis::pubsub::Topic, u32)>),
    /// Hashes of the keys that the sender's clients [have read](crate::replica::redis::Evictor::take_reads), which
    /// eviction takes into account. Encoded as little-endian integers.
    Reads(Vec<u32>),
    /// The sender's periodic health report.
    Vitals(alloc::boxed::Box<super::vitals::Vitals>),
    /// A hash of the sender's replies to a range of log entries. Nodes warn if their hashes differ.
    Replies {
        /// The index before the first entry of the range.
        after: LogIndex,
        /// The index of the last entry of the range.
        last: LogIndex,
        /// The hash of the replies.
        hash: u64,
    },
    /// A message about the management of the cluster.
    Letter(alloc::boxed::Box<super::letter::Letter>),
    /// Asks whether the receiver's build can read a command. A letter answers.
    CanRead {
        /// The number that the answer repeats.
        id: u64,
        /// The version by whose rules the command would be applied.
        cluster_version: u16,
        /// The command, which the receiver must not apply.
        command: Bytes,
    },
}

impl PeerMessage {
    /// Encodes this message as a frame. The callback `pack` encodes the message's log entries. It may return
    /// cached bytes, because the same encoded entries go to all peers and to the disk.
    pub fn seal(&self, pack: impl FnOnce(&Entries) -> Bytes) -> Frame {
        self.seal_chunks(|entries| pack(entries).into())
    }

    /// Like [`seal`](Self::seal), but `pack` returns the encoded entries as several chunks.
    pub(crate) fn seal_chunks(&self, pack: impl FnOnce(&Entries) -> Packed) -> Frame {
        match self {
            Self::Hello(facts) => header(kind::HELLO, &facts.wire()),
            Self::Welcome(facts) => header(kind::WELCOME, &facts.wire()),
            Self::Refuse { text, severity } => {
                let (severity, index) = severity.wire();
                header(kind::REFUSE, &(text, severity, index))
            }
            Self::Formed { cluster } => header(kind::FORMED, &(Halves::from(*cluster),)),
            Self::Digest { index, digest } => header(kind::DIGEST, &(index, Halves::from(*digest))),
            Self::Replies { after, last, hash } => numbers(kind::REPLIES, [*after, *last, *hash]),
            Self::Promised { disk, promise } => {
                let Promise { term, vote, held } = *promise;
                header(kind::PROMISED, &(Halves::from(disk.0), term, vote.map_or(0, |id| id.0), held))
            }
            Self::Ping(number) => numbers(kind::PING, [*number]),
            Self::Pong(number) => numbers(kind::PONG, [*number]),
            Self::Stamped { at, stamp } => {
                numbers(kind::STAMPED, [at.term, at.index, stamp.unix_ms, stamp.cluster_ms])
            }
            Self::Raft(message) => seal_raft(message, pack),
            Self::Forward { term, requests } => {
                let packed = pack_requests(requests);
                with_packed(kind::FORWARD, &(term, packed.len()), packed)
            }
            Self::Submit { term, process, requests } => {
                let packed = pack_requests(requests);
                let head = put_numbers(FRAME_HEADER, kind::SUBMIT, [*term, *process, packed.len() as u64]);
                Frame::seal_in_place(head, packed.into())
            }
            Self::Paused(time) => numbers(kind::PAUSED, [*time]),
            Self::Seeking => numbers(kind::SEEKING, []),
            Self::Sighting { has_leader } => header(kind::SIGHTING, &(has_leader,)),
            Self::Letter(letter) => header(kind::LETTER, &(letter,)),
            Self::CanRead { id, cluster_version, command } => {
                with_packed(kind::CAN_READ, &(id, cluster_version, command.len()), command.clone())
            }
            Self::Vitals(vitals) => header(kind::VITALS, &(vitals,)),
            Self::Reads(reads) => {
                let packed: Bytes = reads.iter().flat_map(|hash| hash.to_le_bytes()).collect();
                with_packed(kind::READS, &(packed.len(),), packed)
            }
            Self::Subscribers(counts) => {
                let packed = crate::redis::subscribers::pack(counts);
                with_packed(kind::SUBSCRIBERS, &(packed.len(),), packed)
            }
            Self::ForwardReply(answers) => {
                let mut packed = BytesMut::with_capacity(answers.iter().map(Answered::packed_len).sum());
                answers.iter().for_each(|answer| answer.pack(&mut packed));
                with_packed(kind::FORWARD_REPLY, &(packed.len(),), packed.freeze())
            }
        }
    }

    /// Decodes the complete payload of a frame. Returns the message, and the raw packed bytes that follow its
    /// header.
    pub fn open(payload: &Bytes) -> Result<(Self, Bytes), FrameError> {
        let mut rest: &[u8] = payload;
        let wire = match Wire::of_numbers(&mut rest) {
            Some(wire) => wire,
            None => Wire::of_any(&mut rest)?,
        };
        let read = payload.len().saturating_sub(rest.len());
        if read > MAX_HEADER {
            return Err(FrameError::Malformed("the header exceeds its limit"));
        }
        let packed = payload.slice(read..);
        if packed.len() as u64 != wire.packed_len() {
            return Err(FrameError::Malformed("the packed bytes are not as many as the header says"));
        }
        Ok((wire.message(&packed)?, packed))
    }
}

impl Message {
    /// Encodes this message, for programs that use the bare Raft core with their own transport. The format is
    /// that of a frame between nodes, without the length and the checksum. Log entries are copied.
    pub fn to_bytes(&self) -> Bytes {
        let chunks = seal_raft(self, Packed::of).0;
        let mut out = Vec::with_capacity(chunks.iter().map(Bytes::len).sum());
        chunks.iter().for_each(|chunk| out.extend_from_slice(chunk));
        Bytes::from(out).slice(FRAME_HEADER..)
    }

    /// Decodes a message. The decoded log entries are slices of `bytes`, not copies.
    ///
    /// # Errors
    ///
    /// The bytes are not a Raft message, or have a version that this build does not support. Treat such a
    /// message as lost.
    pub fn from_bytes(bytes: &Bytes) -> Result<Self, FrameError> {
        match PeerMessage::open(bytes)? {
            (PeerMessage::Raft(message), _) => Ok(message),
            _ => Err(FrameError::Malformed("the bytes are not a Raft message")),
        }
    }
}

fn pack_requests(requests: &[Forwarded]) -> Bytes {
    let mut packed = BytesMut::with_capacity(requests.iter().map(Forwarded::packed_len).sum());
    requests.iter().for_each(|request| request.pack(&mut packed));
    packed.freeze()
}

fn seal_raft(message: &Message, pack: impl FnOnce(&Entries) -> Packed) -> Frame {
    match message {
        Message::PreVote { term, last } => header(kind::PRE_VOTE, &(term, last.term, last.index)),
        Message::PreVoteReply { term, granted } => header(kind::PRE_VOTE_REPLY, &(term, granted)),
        Message::Vote { term, last, transfer } => {
            header(kind::VOTE, &(term, last.term, last.index, transfer))
        }
        Message::VoteReply { term, granted, wall } => header(kind::VOTE_REPLY, &(term, granted, wall)),
        Message::Append { term, previous, entries, commit } => {
            let packed = if entries.is_empty() { Packed::default() } else { pack(entries) };
            let fields = [*term, previous.term, previous.index, *commit, packed.len() as u64];
            Frame::seal_in_place(put_numbers(FRAME_HEADER, kind::APPEND, fields), packed)
        }
        Message::AppendAccepted { term, matched } => numbers(kind::APPEND_ACCEPTED, [*term, *matched]),
        Message::AppendRejected { term, probed, hint } => {
            numbers(kind::APPEND_REJECTED, [*term, *probed, hint.term, hint.index])
        }
        Message::Heartbeat { term, round, commit } => numbers(kind::HEARTBEAT, [*term, *round, *commit]),
        Message::HeartbeatReply { term, round, wall } => {
            numbers(kind::HEARTBEAT_REPLY, [*term, *round, *wall])
        }
        Message::Lease { term, round, length } => numbers(kind::LEASE, [*term, *round, *length]),
        Message::LeaseGranted { term, round } => numbers(kind::LEASE_GRANTED, [*term, *round]),
        Message::Sleep { term, round, last, time } => {
            header(kind::SLEEP, &(term, round, last.term, last.index, time))
        }
        Message::Asleep { term, round, wall } => header(kind::ASLEEP, &(term, round, wall)),
        Message::Takeover { term } => header(kind::TAKEOVER, &(term,)),
        Message::Retiring { term } => header(kind::RETIRING, &(term,)),
        Message::Inquiry { term, about } => header(kind::INQUIRY, &(term, about)),
        Message::InquiryReply { term, cleared, commit } => {
            header(kind::INQUIRY_REPLY, &(term, cleared, commit))
        }
        Message::SnapshotRequest { term, index } => header(kind::SNAPSHOT_REQUEST, &(term, index)),
        Message::TimeoutNow { term } => numbers(kind::TIMEOUT_NOW, [*term]),
        Message::ReadIndex { term, query } => numbers(kind::READ_INDEX, [*term, query.life, query.number]),
        Message::ReadIndexReply { term, query, index } => {
            numbers(kind::READ_INDEX_REPLY, [*term, query.life, query.number, *index])
        }
        Message::VoteGranted { term, wall, time, age } => {
            numbers(kind::VOTE_GRANTED, [*term, *wall, *time, *age])
        }
        Message::TimedHeartbeat { term, round, commit, time, read } => {
            numbers(kind::TIMED_HEARTBEAT, [*term, *round, *commit, *time, *read])
        }
        Message::TimedReadIndexReply { term, query, index, time } => {
            numbers(kind::TIMED_READ_INDEX_REPLY, [*term, query.life, query.number, *index, *time])
        }
        Message::SnapshotChunk { term, snapshot, offset, data } => {
            with_packed(kind::SNAPSHOT_CHUNK, &(term, snapshot, offset, data.len()), data.clone())
        }
        Message::SnapshotReply { term, snapshot, progress } => {
            let (state, value) = match progress {
                SnapshotProgress::Written(offset) => (0u8, *offset),
                SnapshotProgress::Installed(index) => (1, *index),
                SnapshotProgress::Corrupt => (2, 0),
            };
            let id = (snapshot.last.term, snapshot.last.index, snapshot.checksum);
            header(kind::SNAPSHOT_REPLY, &(term, id, state, value))
        }
    }
}

fn encode(kind: u8, fields: &impl Serialize) -> Bytes {
    let mut out = Vec::with_capacity(64);
    // Serializing numbers, strings and lists into a `Vec` cannot fail. If a bug did truncate the header, the
    // receiver would reject the frame, so the error can be ignored.
    let _ = ciborium::into_writer(&(PEER_VERSION, kind, fields), &mut out);
    Bytes::from(out)
}

/// Returns the encoded payload of a message that has no packed part, such as a handshake message.
pub(super) fn sealed(message: &PeerMessage) -> Bytes {
    let frame = message.seal(|_| Bytes::new());
    let bytes: Vec<u8> = frame.0.iter().flatten().copied().skip(FRAME_HEADER).collect();
    bytes.into()
}

fn header(kind: u8, fields: &impl Serialize) -> Frame {
    Frame::seal([encode(kind, fields)])
}

fn with_packed(kind: u8, fields: &impl Serialize, packed: Bytes) -> Frame {
    behind(encode(kind, fields), packed)
}

fn numbers<const N: usize>(kind: u8, fields: [u64; N]) -> Frame {
    Frame::seal_in_place(put_numbers(FRAME_HEADER, kind, fields), Packed::default())
}

/// Fast path for [`encode`] when all fields are integers. Returns `space` zero bytes (reserved for the frame
/// header) followed by the same CBOR, in an allocation of exactly that size.
fn put_numbers<const N: usize>(space: usize, kind: u8, fields: [u64; N]) -> Vec<u8> {
    let head = [3, PEER_VERSION.into(), kind.into(), N as u64];
    let len: usize = head.iter().chain(&fields).map(|&number| numbers::len(number)).sum();
    let mut out = Vec::with_capacity(space + len);
    out.resize(space, 0);
    numbers::put_list(&mut out, 3);
    numbers::put(&mut out, PEER_VERSION.into());
    numbers::put(&mut out, kind.into());
    numbers::put_list(&mut out, N);
    fields.into_iter().for_each(|field| numbers::put(&mut out, field));
    out
}

fn behind(head: Bytes, packed: Bytes) -> Frame {
    if packed.is_empty() { Frame::seal([head]) } else { Frame::seal([head, packed]) }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::codec::letter::{Content, Letter, Order};
    use crate::raft::{
        Change, Configuration, Entry, EntryKind, Member, MemberChange, QueryId, SnapshotId, SnapshotMeta,
    };
    use crate::replica::{Outcome, Request};
    use crate::rng::Rng;

    fn pack(entries: &Entries) -> Bytes {
        let mut out = BytesMut::new();
        entries.pack(&mut out);
        out.freeze()
    }

    fn payload(message: &PeerMessage) -> Bytes {
        let wire: Vec<u8> = message.seal(pack).0.iter().flatten().copied().collect();
        Bytes::from(wire).slice(8..)
    }

    fn entry(term: u64, index: u64, data: &'static [u8]) -> Entry {
        let stamp = Stamp { unix_ms: 5, cluster_ms: 6 };
        Entry { id: LogId::new(term, index), kind: EntryKind::Command, stamp, data: Bytes::from_static(data) }
    }

    fn meta() -> SnapshotMeta {
        let member = |n: u128| Member {
            disk: DiskId(u128::MAX - n),
            peer_address: "127.0.0.1:7201".into(),
            client_address: "127.0.0.1:7101".into(),
        };
        let members = [(NodeId(1), member(1)), (NodeId(2), member(2))].into_iter().collect();
        SnapshotMeta {
            id: SnapshotId { last: LogId::new(3, 900), checksum: u64::MAX },
            len: 77,
            stamp: Stamp { unix_ms: 1, cluster_ms: 2 },
            configuration: Configuration::of_voters(members),
        }
    }

    fn facts(cluster: Option<u128>) -> Facts {
        Facts {
            node: NodeId(3),
            disk: DiskId(u128::MAX / 3),
            cluster,
            boots: 4,
            last: 99,
            founders: 1 << 100,
            complete: true,
        }
    }

    fn all() -> Vec<PeerMessage> {
        let last = LogId::new(2, 10);
        let snapshot = meta();
        let id = snapshot.id;
        let entries: Entries = [entry(1, 11, b"abc"), entry(2, 12, b"")].into_iter().collect();
        let raft = [
            Message::PreVote { term: 3, last },
            Message::PreVoteReply { term: 3, granted: true },
            Message::Vote { term: u64::MAX, last, transfer: false },
            Message::Vote { term: 3, last, transfer: true },
            Message::TimeoutNow { term: 3 },
            Message::Retiring { term: 3 },
            Message::Inquiry { term: 3, about: 2 },
            Message::InquiryReply { term: 3, cleared: 2, commit: 9 },
            Message::SnapshotRequest { term: 3, index: 9 },
            Message::ReadIndex { term: 3, query: QueryId { life: 4, number: 5 } },
            Message::ReadIndexReply { term: 3, query: QueryId { life: 4, number: 5 }, index: 9 },
            Message::VoteReply { term: 3, granted: false, wall: 1_700_000_000_000 },
            Message::VoteGranted { term: 3, wall: 1_700_000_000_000, time: 1_700_000_000_001, age: 5 },
            Message::TimedHeartbeat { term: 3, round: 8, commit: 9, time: 1_700_000_000_000, read: 7 },
            Message::TimedReadIndexReply {
                term: 3,
                query: QueryId { life: 4, number: 5 },
                index: 9,
                time: 7,
            },
            Message::Append { term: 3, previous: last, entries, commit: 9 },
            Message::Append { term: 3, previous: last, entries: Entries::empty(), commit: 9 },
            Message::AppendAccepted { term: 3, matched: 10 },
            Message::AppendRejected { term: 3, probed: 10, hint: last },
            Message::Heartbeat { term: 3, round: 8, commit: 9 },
            Message::HeartbeatReply { term: 3, round: 8, wall: 1_700_000_000_000 },
            Message::Lease { term: 3, round: 8, length: 250_000 },
            Message::LeaseGranted { term: 3, round: 8 },
            Message::SnapshotChunk {
                term: 3,
                snapshot: Box::new(snapshot),
                offset: 5,
                data: Bytes::from_static(b"chunk"),
            },
            Message::SnapshotReply { term: 3, snapshot: id, progress: SnapshotProgress::Written(5) },
            Message::SnapshotReply { term: 3, snapshot: id, progress: SnapshotProgress::Installed(900) },
            Message::SnapshotReply { term: 3, snapshot: id, progress: SnapshotProgress::Corrupt },
        ];
        let request = Request::Write(Bytes::from_static(b"put"));
        let requests = vec![Forwarded { id: 1, connection: 2, epoch: 0, budget: 4, request }];
        let outcome = Outcome::Reply(Bytes::from_static(b"+OK\r\n"));
        let mut all = vec![
            PeerMessage::Hello(facts(None)),
            PeerMessage::Welcome(facts(Some(5))),
            PeerMessage::Refuse { text: "no".into(), severity: Severity::Proof },
            PeerMessage::Refuse { text: "no".into(), severity: Severity::Replaced(7) },
            PeerMessage::Refuse { text: "no".into(), severity: Severity::Stranger(7) },
            PeerMessage::Formed { cluster: u128::MAX - 1 },
            PeerMessage::Forward { term: 7, requests },
            PeerMessage::ForwardReply(vec![Answered { id: 1, outcome }]),
            PeerMessage::Digest { index: 4096, digest: 1 << 127 },
            PeerMessage::Replies { after: 7, last: 4096, hash: u64::MAX },
            PeerMessage::Letter(Box::new(Letter(Content::Order {
                id: 1,
                term: 2,
                timeout: 3,
                order: Order::Change(Change::one(MemberChange::AddLearner {
                    id: NodeId(1),
                    member: meta().configuration.members[&NodeId(1)].clone(),
                })),
            }))),
            PeerMessage::Promised {
                disk: DiskId(1 << 99),
                promise: Promise { term: 3, vote: None, held: 7 },
            },
            PeerMessage::Promised {
                disk: DiskId(0),
                promise: Promise { term: u64::MAX, vote: Some(NodeId(2)), held: 0 },
            },
            PeerMessage::Ping(u64::MAX),
            PeerMessage::Paused(30_000),
            PeerMessage::Pong(0),
            PeerMessage::Reads([1, u32::MAX].into()),
            PeerMessage::Vitals(
                crate::codec::vitals::Vitals { lags: [(NodeId(2), 7)].into(), ..Default::default() }.into(),
            ),
            PeerMessage::Subscribers(
                crate::redis::pubsub::Scope::ALL
                    .map(|it| (crate::redis::pubsub::Topic::new(it, b"news"), 7))
                    .into(),
            ),
            PeerMessage::Stamped { at: last, stamp: Stamp { unix_ms: 1 << 40, cluster_ms: 5 } },
        ];
        all.extend(raft.map(PeerMessage::Raft));
        all
    }

    #[test]
    fn every_peer_message_round_trips() {
        for message in all() {
            let opened = PeerMessage::open(&payload(&message)).map(|(message, _)| message);
            assert_eq!(opened, Ok(message));
        }
    }

    #[test]
    fn raft_message_decoder_accepts_only_raft_messages() {
        for message in all() {
            let image = payload(&message);
            match message {
                PeerMessage::Raft(message) => {
                    assert_eq!(message.to_bytes(), image);
                    assert_eq!(Message::from_bytes(&image), Ok(message));
                }
                _ => assert!(Message::from_bytes(&image).is_err()),
            }
        }
    }

    /// Decodes a header with ciborium only, bypassing the fast path.
    fn slowly(payload: &Bytes) -> Option<Wire> {
        let mut rest: &[u8] = payload;
        Wire::of_any(&mut rest).ok()
    }

    #[test]
    fn fast_path_for_integer_headers_matches_ciborium() {
        let mut rng = Rng::new(7);
        let images: Vec<Bytes> = all().iter().map(payload).collect();
        let mut quick = 0;
        for round in 0..6_000 {
            let mut image = images[round % images.len()].to_vec();
            for _ in 0..rng.below(3) {
                let at = rng.below(image.len().min(16) as u64) as usize;
                image[at] = rng.next_u64() as u8;
            }
            let image = Bytes::from(image);
            let mut rest = &image[..];
            let Some(wire) = Wire::of_numbers(&mut rest) else { continue };
            quick += 1;
            assert_eq!(Some(&wire), slowly(&image).as_ref(), "{image:x?}");
        }
        assert!(quick > 500, "{quick}");
        let fields = [300, 0, u64::MAX, 1 << 40];
        assert_eq!(put_numbers(0, kind::APPEND_REJECTED, fields), encode(kind::APPEND_REJECTED, &fields));
    }

    #[test]
    fn decoded_entries_are_slices_of_the_frame_and_not_copies() {
        let entries_of = |message: PeerMessage| match message {
            PeerMessage::Raft(Message::Append { entries, .. }) => Some(entries).filter(|e| !e.is_empty()),
            _ => None,
        };
        let message = all().into_iter().find(|message| entries_of(message.clone()).is_some());
        let frame = payload(&message.expect("there is an append"));
        let (opened, packed) = PeerMessage::open(&frame).expect("it is whole");
        let entries = entries_of(opened).expect("an append");
        let range = frame.as_ptr_range();
        assert!(range.contains(&entries[0].data.as_ptr()) && range.contains(&packed.as_ptr()));
    }

    #[test]
    fn truncated_message_or_trailing_byte_is_rejected() {
        for message in all() {
            let whole = payload(&message);
            for cut in 0..whole.len() {
                assert!(PeerMessage::open(&whole.slice(..cut)).is_err(), "{message:?} cut at {cut}");
            }
            let longer: Vec<u8> = whole.iter().copied().chain([0]).collect();
            assert!(PeerMessage::open(&Bytes::from(longer)).is_err(), "{message:?} and a byte");
        }
    }

    #[test]
    fn row_22_unknown_format_version_is_rejected_with_a_version_error() {
        let mut out = Vec::new();
        ciborium::into_writer(&(9u16, "whatever comes", 3), &mut out).expect("it fits");
        assert_eq!(PeerMessage::open(&Bytes::from(out)), Err(FrameError::Version(9)));
    }

    #[test]
    fn header_with_deep_nesting_or_huge_lengths_is_rejected() {
        for image in [[0x9b; 4096], [0x81; 4096], [0x7b; 4096], [0xc2; 4096], [0xff; 4096]] {
            assert!(PeerMessage::open(&Bytes::copy_from_slice(&image)).is_err());
        }
        let text: String = core::iter::repeat_n('x', MAX_TEXT + 1).collect();
        let long = payload(&PeerMessage::Refuse { text, severity: Severity::Retry });
        assert!(PeerMessage::open(&long).is_err());
    }

    #[test]
    fn arbitrary_bytes_give_an_error_or_a_message_but_never_a_panic() {
        let mut rng = Rng::new(3);
        let images: Vec<Bytes> = all().iter().map(payload).collect();
        for round in 0..6_000 {
            let mut image = images[round % images.len()].to_vec();
            for _ in 0..=rng.below(3) {
                let at = rng.below(image.len() as u64) as usize;
                image[at] = rng.next_u64() as u8;
            }
            if let Ok((message, _)) = PeerMessage::open(&Bytes::from(image)) {
                // Any message that decodes successfully must also encode again without a panic.
                let _ = payload(&message);
            }
        }
    }
}
