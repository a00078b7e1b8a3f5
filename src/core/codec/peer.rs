//! Messages between nodes, one for each frame.
//!
//! ```text
//! payload = [version, kind, [field, …]]   CBOR, a header of a few dozen bytes
//!           packed bytes …                entries, a piece of a snapshot or forwarded requests, which are not copied
//! ```
//!
//! The version comes first, so that a frame of another version gets a clear error. The header
//! contains the number of packed bytes, and a frame with another length is rejected.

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

/// The version of the frames between nodes that this build supports.
pub const PEER_VERSION: u16 = 1;

/// The most bytes of a payload without its packed part. This is enough for the largest
/// configuration that a log entry can contain.
pub const MAX_HEADER: usize = 256 << 10;

/// The longest text of a refusal, in bytes.
pub const MAX_TEXT: usize = 1024;

/// The identity of the sender, which both sides send first on a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    /// The id of the node.
    pub node: NodeId,
    /// Its disk.
    pub disk: DiskId,
    /// The cluster that its disk belongs to, or `None` before the cluster is formed.
    pub cluster: Option<u128>,
    /// How many times a process has started with this disk.
    pub boots: u64,
    /// The last log index on its disk.
    pub last: LogIndex,
    /// A hash of the founding members' ids and addresses in its settings.
    pub founders: u128,
    /// Whether it knows that the disks of all founding members belong to the cluster.
    pub complete: bool,
}

/// What a refusal means for the node that receives it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Severity {
    /// The reason may be temporary. The node tries again.
    Retry,
    /// Like `Retry`. In addition: according to the configuration that is committed at this index,
    /// the receiver is not a member. If it was one before, it has been removed.
    Stranger(LogIndex),
    /// A member of a formed cluster rejects the receiver's identity. The sender may know only an
    /// old configuration, so that a majority has to agree.
    Identity,
    /// According to the configuration that is committed at this index, the receiver's id belongs to
    /// another disk. This is proof, unless the receiver knows a newer configuration.
    Replaced(LogIndex),
    /// The sender remembers data that the receiver's disk has lost. This is proof.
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
    /// Sent instead of a `Welcome`, or in reply to one. The sender then closes the connection.
    Refuse {
        /// The reason, and what an operator can do. At most [`MAX_TEXT`] bytes.
        text: String,
        /// What the receiver concludes from it.
        severity: Severity,
    },
    /// The sender's disk now belongs to a cluster.
    Formed {
        /// The cluster.
        cluster: u128,
    },
    /// A Raft message.
    Raft(Message),
    /// Client requests for the leader, in order.
    Forward {
        /// The term in which the sender believes the receiver to be the leader. The receiver
        /// refuses requests of an older term, so that they cannot overtake requests that were sent
        /// to another leader meanwhile.
        term: u64,
        /// The requests.
        requests: Vec<Forwarded>,
    },
    /// Writes for the leader whose entries name their origin, from cluster version 6 on. Otherwise like
    /// [`Forward`](Self::Forward).
    Submit {
        /// The term in which the sender believes the receiver to be the leader.
        term: u64,
        /// A number that no other process of any node has.
        process: u64,
        /// The writes. The receiver drops one if it has had a higher id from this process.
        requests: Vec<Forwarded>,
    },
    /// Requests have waited at this leader for so many microseconds behind heavy work. From cluster version 7 on.
    Paused(u64),
    /// The sender has no leader, and asks for a [`Sighting`](Self::Sighting).
    Seeking,
    /// The reply to [`Seeking`](Self::Seeking).
    Sighting {
        /// Whether the sender leads, or hears a leader.
        has_leader: bool,
    },
    /// The outcomes of forwarded requests.
    ForwardReply(Vec<Answered>),
    /// The digest of the sender's state machine at an applied index, to detect differences.
    Digest {
        /// The index.
        index: LogIndex,
        /// The digest.
        digest: u128,
    },
    /// What a disk has promised, as far as the sender knows. It is the disk of the sender or of the
    /// receiver.
    Promised {
        /// The disk.
        disk: DiskId,
        /// The promise.
        promise: Promise,
    },
    /// Checks whether the receiver's process is alive. It returns the number with
    /// [`Pong`](Self::Pong).
    Ping(u64),
    /// The reply to a [`Ping`](Self::Ping), with its number.
    Pong(u64),
    /// The clocks in the entry before the next entries. If two entries have the same position but
    /// different clocks, two leaders of the same term have appended them.
    Stamped {
        /// The position of the entry.
        at: LogId,
        /// The clocks of the entry.
        stamp: Stamp,
    },
    /// How many subscribers these topics have at the sender. It holds while the connection lasts.
    Subscribers(Vec<(crate::pubsub::Topic, u32)>),
    /// What the sender's clients [have read](crate::replica::Evictor::take_reads). Packed in little-endian order.
    Reads(Vec<u32>),
    /// How the sender is.
    Vitals(alloc::boxed::Box<super::vitals::Vitals>),
}

impl PeerMessage {
    /// The lowest [link level](super::announcement::LINK_LEVEL) that includes this message. It is
    /// not sent to a node with a lower level, because a node closes the connection when it receives
    /// an unknown kind. New kinds of messages get the level of the release that adds them.
    #[inline]
    pub const fn level(&self) -> u16 {
        match self {
            Self::Raft(message) => message.level(),
            Self::Promised { .. } | Self::Ping(_) | Self::Pong(_) | Self::Stamped { .. } => 1,
            Self::Subscribers(_) => 3,
            Self::Submit { .. }
            | Self::Paused(_)
            | Self::Seeking
            | Self::Sighting { .. }
            | Self::Reads(_)
            | Self::Vitals(_) => 4,
            Self::Hello(_)
            | Self::Welcome(_)
            | Self::Refuse { .. }
            | Self::Formed { .. }
            | Self::Forward { .. }
            | Self::ForwardReply(_)
            | Self::Digest { .. } => 0,
        }
    }

    /// Encodes this message. `pack` encodes its entries. It can return bytes that were encoded
    /// before, because the same bytes go to all peers and to the disk.
    pub fn seal(&self, pack: impl FnOnce(&Entries) -> Bytes) -> Frame {
        self.seal_chunks(|entries| pack(entries).into())
    }

    /// Like [`seal`](Self::seal), for entries that are packed in pieces.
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
            Self::Vitals(vitals) => header(kind::VITALS, &(vitals,)),
            Self::Reads(reads) => {
                let packed: Bytes = reads.iter().flat_map(|hash| hash.to_le_bytes()).collect();
                with_packed(kind::READS, &(packed.len(),), packed)
            }
            Self::Subscribers(counts) => {
                let packed = super::subscribers::pack(counts);
                with_packed(kind::SUBSCRIBERS, &(packed.len(),), packed)
            }
            Self::ForwardReply(answers) => {
                let mut packed = BytesMut::with_capacity(answers.iter().map(Answered::packed_len).sum());
                answers.iter().for_each(|answer| answer.pack(&mut packed));
                with_packed(kind::FORWARD_REPLY, &(packed.len(),), packed.freeze())
            }
        }
    }

    /// Decodes a complete payload. The second value contains its packed bytes.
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
    /// Encodes this message, for embedders of the bare core that have a transport of their own. The
    /// form is that of the frames between nodes, without length and checksum. Entries are copied.
    pub fn to_bytes(&self) -> Bytes {
        let chunks = seal_raft(self, Packed::of).0;
        let mut out = Vec::with_capacity(chunks.iter().map(Bytes::len).sum());
        chunks.iter().for_each(|chunk| out.extend_from_slice(chunk));
        Bytes::from(out).slice(FRAME_HEADER..)
    }

    /// Decodes a message. Its entries share the memory of `bytes`.
    ///
    /// # Errors
    ///
    /// The bytes are not a message, or one of a version that this build does not know. Treat it as
    /// lost.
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
    // Writing numbers, strings and lists into memory cannot fail; a frame cut short by a defect here would be refused by
    // its reader, which is the right end for it.
    let _ = ciborium::into_writer(&(PEER_VERSION, kind, fields), &mut out);
    Bytes::from(out)
}

/// The payload of a message that is all header, as those of a handshake are.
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

/// What [`encode`] gives for fields that are all numbers, behind `space` zeros, in exactly as much memory as it takes.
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
    use crate::raft::{Configuration, Entry, EntryKind, Member, QueryId, SnapshotId, SnapshotMeta};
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
                crate::pubsub::Scope::ALL.map(|it| (crate::pubsub::Topic::new(it, b"news"), 7)).into(),
            ),
            PeerMessage::Stamped { at: last, stamp: Stamp { unix_ms: 1 << 40, cluster_ms: 5 } },
        ];
        all.extend(raft.map(PeerMessage::Raft));
        all
    }

    #[test]
    fn every_message_comes_back() {
        for message in all() {
            let opened = PeerMessage::open(&payload(&message)).map(|(message, _)| message);
            assert_eq!(opened, Ok(message));
        }
    }

    #[test]
    fn a_raft_message_has_bytes_of_its_own_and_no_other_passes_for_one() {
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

    /// The header as ciborium alone reads it.
    fn slowly(payload: &Bytes) -> Option<Wire> {
        let mut rest: &[u8] = payload;
        Wire::of_any(&mut rest).ok()
    }

    #[test]
    fn headers_of_numbers_are_written_and_read_as_ciborium_does() {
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
    fn entries_are_slices_of_the_frame() {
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
    fn one_byte_more_or_less_is_refused() {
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
    fn row_22_an_unknown_version_is_refused_by_name() {
        let mut out = Vec::new();
        ciborium::into_writer(&(9u16, "whatever comes", 3), &mut out).expect("it fits");
        assert_eq!(PeerMessage::open(&Bytes::from(out)), Err(FrameError::Version(9)));
    }

    #[test]
    fn deep_nesting_and_wild_lengths_are_refused() {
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
                // What is taken for a message can be said again.
                let _ = payload(&message);
            }
        }
    }
}
