//! The wire format of the headers of the [messages between nodes](super::peer): the number of each kind of
//! message, the order of its fields, and the decoder.

use alloc::boxed::Box;
use alloc::string::String;
use core::fmt;

use bytes::Bytes;
use serde::de::{DeserializeOwned, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use super::forward::{Answered, Forwarded};
use super::frame::FrameError;
use super::numbers;
use super::peer::{Facts, MAX_TEXT, PEER_VERSION, PeerMessage, Severity};
use crate::raft::{
    DiskId, Entries, LogId, LogIndex, Message, NodeId, Promise, QueryId, SnapshotId, SnapshotMeta,
    SnapshotProgress, Stamp, UnpackError,
};

/// The maximum nesting depth of a CBOR header. The deepest valid header, a snapshot's metadata with its
/// members, needs 7 levels.
const MAX_DEPTH: usize = 16;

/// The numbers that identify each kind of message on the wire.
pub(super) mod kind {
    pub(in crate::codec) const HELLO: u8 = 1;
    pub(in crate::codec) const WELCOME: u8 = 2;
    pub(in crate::codec) const REFUSE: u8 = 3;
    pub(in crate::codec) const FORMED: u8 = 4;
    pub(in crate::codec) const FORWARD: u8 = 5;
    pub(in crate::codec) const FORWARD_REPLY: u8 = 6;
    pub(in crate::codec) const DIGEST: u8 = 7;
    pub(in crate::codec) const PROMISED: u8 = 8;
    pub(in crate::codec) const PING: u8 = 9;
    pub(in crate::codec) const PONG: u8 = 10;
    pub(in crate::codec) const STAMPED: u8 = 11;
    pub(in crate::codec) const SUBSCRIBERS: u8 = 12;
    pub(in crate::codec) const SUBMIT: u8 = 13;
    pub(in crate::codec) const SEEKING: u8 = 14;
    pub(in crate::codec) const SIGHTING: u8 = 15;
    pub(in crate::codec) const PRE_VOTE: u8 = 16;
    pub(in crate::codec) const PRE_VOTE_REPLY: u8 = 17;
    pub(in crate::codec) const VOTE: u8 = 18;
    pub(in crate::codec) const VOTE_REPLY: u8 = 19;
    pub(in crate::codec) const APPEND: u8 = 20;
    pub(in crate::codec) const APPEND_ACCEPTED: u8 = 21;
    pub(in crate::codec) const APPEND_REJECTED: u8 = 22;
    pub(in crate::codec) const HEARTBEAT: u8 = 23;
    pub(in crate::codec) const HEARTBEAT_REPLY: u8 = 24;
    pub(in crate::codec) const SNAPSHOT_CHUNK: u8 = 25;
    pub(in crate::codec) const SNAPSHOT_REPLY: u8 = 26;
    pub(in crate::codec) const TIMEOUT_NOW: u8 = 27;
    pub(in crate::codec) const READ_INDEX: u8 = 28;
    pub(in crate::codec) const READ_INDEX_REPLY: u8 = 29;
    pub(in crate::codec) const LEASE: u8 = 30;
    pub(in crate::codec) const LEASE_GRANTED: u8 = 31;
    pub(in crate::codec) const VOTE_GRANTED: u8 = 32;
    pub(in crate::codec) const TIMED_HEARTBEAT: u8 = 33;
    pub(in crate::codec) const TIMED_READ_INDEX_REPLY: u8 = 34;
    pub(in crate::codec) const READS: u8 = 35;
    pub(in crate::codec) const VITALS: u8 = 36;
    pub(in crate::codec) const PAUSED: u8 = 37;
    pub(in crate::codec) const SLEEP: u8 = 38;
    pub(in crate::codec) const ASLEEP: u8 = 39;
    pub(in crate::codec) const TAKEOVER: u8 = 40;
    pub(in crate::codec) const REPLIES: u8 = 41;
    // Release 0.1.8 has used the kind 42.
    pub(in crate::codec) const LETTER: u8 = 43;
    pub(in crate::codec) const RETIRING: u8 = 44;
    pub(in crate::codec) const CAN_READ: u8 = 45;
    pub(in crate::codec) const INQUIRY: u8 = 46;
    pub(in crate::codec) const INQUIRY_REPLY: u8 = 47;
    pub(in crate::codec) const SNAPSHOT_REQUEST: u8 = 48;
}

/// A `u128` encoded as its high and low `u64`. This is shorter than a CBOR bignum, and has only one possible
/// encoding.
#[derive(Serialize, Deserialize, Clone, Copy)]
#[cfg_attr(test, derive(Debug, PartialEq))]
pub(super) struct Halves(u64, u64);

impl From<u128> for Halves {
    fn from(whole: u128) -> Self {
        Self((whole >> 64) as u64, whole as u64)
    }
}

impl Halves {
    fn whole(self) -> u128 {
        (u128::from(self.0) << 64) | u128::from(self.1)
    }
}

pub(super) type FactsFields = (u64, Halves, Option<Halves>, u64, u64, Halves, bool);

impl Facts {
    pub(super) fn wire(&self) -> FactsFields {
        let Self { node, disk, cluster, boots, last, founders, complete } = self;
        let cluster = cluster.map(Halves::from);
        (node.0, disk.0.into(), cluster, *boots, *last, (*founders).into(), *complete)
    }

    fn from_wire(
        (node, disk, cluster, boots, last, founders, complete): FactsFields,
    ) -> Result<Self, FrameError> {
        if node == 0 {
            return Err(FrameError::Malformed("node 0 is nobody"));
        }
        let (node, disk) = (NodeId(node), DiskId(disk.whole()));
        let (cluster, founders) = (cluster.map(Halves::whole), founders.whole());
        Ok(Self { node, disk, cluster, boots, last, founders, complete })
    }
}

/// A decoded message header: one variant per kind of message, with its fields in wire order.
#[cfg_attr(test, derive(Debug, PartialEq))]
pub(super) enum Wire {
    Hello(FactsFields),
    Welcome(FactsFields),
    Refuse((String, u8, LogIndex)),
    Formed((Halves,)),
    Forward((u64, u64)),
    ForwardReply((u64,)),
    Submit((u64, u64, u64)),
    Paused((u64,)),
    Seeking([u64; 0]),
    Sighting((bool,)),
    Subscribers((u64,)),
    Reads((u64,)),
    CanRead((u64, u16, u64)),
    Vitals((alloc::boxed::Box<super::vitals::Vitals>,)),
    Digest((u64, Halves)),
    Replies((u64, u64, u64)),
    Letter((Box<super::letter::Letter>,)),
    Promised((Halves, u64, u64, u64)),
    Ping((u64,)),
    Pong((u64,)),
    Stamped((u64, u64, u64, u64)),
    PreVote((u64, u64, u64)),
    PreVoteReply((u64, bool)),
    Vote((u64, u64, u64, bool)),
    VoteReply((u64, bool, u64)),
    Append((u64, u64, u64, u64, u64)),
    AppendAccepted((u64, u64)),
    AppendRejected((u64, u64, u64, u64)),
    Heartbeat((u64, u64, u64)),
    HeartbeatReply((u64, u64, u64)),
    Lease((u64, u64, u64)),
    LeaseGranted((u64, u64)),
    TimeoutNow((u64,)),
    ReadIndex((u64, u64, u64)),
    ReadIndexReply((u64, u64, u64, u64)),
    VoteGranted((u64, u64, u64, u64)),
    TimedHeartbeat((u64, u64, u64, u64, u64)),
    TimedReadIndexReply((u64, u64, u64, u64, u64)),
    Sleep((u64, u64, u64, u64, u64)),
    Asleep((u64, u64, u64)),
    Takeover((u64,)),
    Retiring((u64,)),
    Inquiry((u64, u64)),
    InquiryReply((u64, u64, u64)),
    SnapshotRequest((u64, u64)),
    SnapshotChunk((u64, SnapshotMeta, u64, u64)),
    SnapshotReply((u64, (u64, u64, u64), u8, u64)),
}

impl Wire {
    /// Fast path: decodes a header from the front of `from` if it is one of the frequent messages whose fields
    /// are all integers. Otherwise returns `None` and consumes nothing, and the caller falls back to ciborium.
    pub(super) fn of_numbers(from: &mut &[u8]) -> Option<Self> {
        let mut rest = *from;
        if numbers::take_list(&mut rest)? != 3 || numbers::take(&mut rest)? != PEER_VERSION.into() {
            return None;
        }
        let wire = match u8::try_from(numbers::take(&mut rest)?).ok()? {
            kind::SUBMIT => Self::Submit(numbers::take_all(&mut rest)?.into()),
            kind::APPEND => Self::Append(numbers::take_all(&mut rest)?.into()),
            kind::APPEND_ACCEPTED => Self::AppendAccepted(numbers::take_all(&mut rest)?.into()),
            kind::APPEND_REJECTED => Self::AppendRejected(numbers::take_all(&mut rest)?.into()),
            kind::HEARTBEAT => Self::Heartbeat(numbers::take_all(&mut rest)?.into()),
            kind::HEARTBEAT_REPLY => Self::HeartbeatReply(numbers::take_all(&mut rest)?.into()),
            kind::LEASE => Self::Lease(numbers::take_all(&mut rest)?.into()),
            kind::LEASE_GRANTED => Self::LeaseGranted(numbers::take_all(&mut rest)?.into()),
            kind::TIMEOUT_NOW => Self::TimeoutNow(numbers::take_all(&mut rest)?.into()),
            kind::READ_INDEX => Self::ReadIndex(numbers::take_all(&mut rest)?.into()),
            kind::READ_INDEX_REPLY => Self::ReadIndexReply(numbers::take_all(&mut rest)?.into()),
            kind::VOTE_GRANTED => Self::VoteGranted(numbers::take_all(&mut rest)?.into()),
            kind::TIMED_HEARTBEAT => Self::TimedHeartbeat(numbers::take_all(&mut rest)?.into()),
            kind::TIMED_READ_INDEX_REPLY => Self::TimedReadIndexReply(numbers::take_all(&mut rest)?.into()),
            _ => return None,
        };
        *from = rest;
        Some(wire)
    }

    /// Decodes the header of any kind of message from the front of `from`, using ciborium.
    #[cold]
    pub(super) fn of_any(from: &mut &[u8]) -> Result<Self, FrameError> {
        let Envelope(wire) = ciborium::de::from_reader_with_recursion_limit(from, MAX_DEPTH)
            .map_err(|_| FrameError::Malformed("the header is not what this version writes"))?;
        wire
    }

    pub(super) fn packed_len(&self) -> u64 {
        match self {
            Self::Forward((_, len))
            | Self::Submit((_, _, len))
            | Self::ForwardReply((len,))
            | Self::Subscribers((len,))
            | Self::Reads((len,))
            | Self::CanRead((_, _, len))
            | Self::Append((_, _, _, _, len))
            | Self::SnapshotChunk((_, _, _, len)) => *len,
            _ => 0,
        }
    }

    pub(super) fn message(self, packed: &Bytes) -> Result<PeerMessage, FrameError> {
        Ok(PeerMessage::Raft(match self {
            Self::Hello(fields) => return Ok(PeerMessage::Hello(Facts::from_wire(fields)?)),
            Self::Welcome(fields) => return Ok(PeerMessage::Welcome(Facts::from_wire(fields)?)),
            Self::Refuse((text, ..)) if text.len() > MAX_TEXT => {
                return Err(FrameError::Malformed("a refusal's text exceeds its limit"));
            }
            Self::Refuse((text, severity, index)) => {
                let severity = Severity::from_wire(severity, index);
                let severity = severity.ok_or(FrameError::Malformed("a refusal has an unknown kind"))?;
                return Ok(PeerMessage::Refuse { text, severity });
            }
            Self::Formed((cluster,)) => return Ok(PeerMessage::Formed { cluster: cluster.whole() }),
            Self::Digest((index, digest)) => {
                return Ok(PeerMessage::Digest { index, digest: digest.whole() });
            }
            Self::Replies((after, last, hash)) => return Ok(PeerMessage::Replies { after, last, hash }),
            Self::Promised((disk, term, vote, held)) => {
                let vote = Some(NodeId(vote)).filter(|id| id.0 > 0);
                let promise = Promise { term, vote, held };
                return Ok(PeerMessage::Promised { disk: DiskId(disk.whole()), promise });
            }
            Self::Letter((letter,)) => return Ok(PeerMessage::Letter(letter)),
            Self::Ping((number,)) => return Ok(PeerMessage::Ping(number)),
            Self::Pong((number,)) => return Ok(PeerMessage::Pong(number)),
            Self::Stamped((term, index, unix_ms, cluster_ms)) => {
                let (at, stamp) = (LogId::new(term, index), Stamp { unix_ms, cluster_ms });
                return Ok(PeerMessage::Stamped { at, stamp });
            }
            Self::Forward((term, _)) => {
                return Ok(PeerMessage::Forward { term, requests: Forwarded::unpack(packed)? });
            }
            Self::Submit((term, process, _)) => {
                return Ok(PeerMessage::Submit { term, process, requests: Forwarded::unpack(packed)? });
            }
            Self::Paused((time,)) => return Ok(PeerMessage::Paused(time)),
            Self::Seeking([]) => return Ok(PeerMessage::Seeking),
            Self::Sighting((has_leader,)) => return Ok(PeerMessage::Sighting { has_leader }),
            Self::ForwardReply(_) => return Ok(PeerMessage::ForwardReply(Answered::unpack(packed)?)),
            Self::Vitals((vitals,)) => {
                let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".+-".contains(&byte);
                let is_name = vitals.build.len() <= 64 && vitals.build.bytes().all(is_plain);
                return is_name
                    .then_some(PeerMessage::Vitals(vitals))
                    .ok_or(FrameError::Malformed("the name of a build"));
            }
            Self::CanRead((id, cluster_version, _)) => {
                return Ok(PeerMessage::CanRead { id, cluster_version, command: packed.clone() });
            }
            Self::Reads(_) => {
                let (hashes, []) = packed.as_chunks() else {
                    return Err(FrameError::Malformed("a list of reads"));
                };
                return Ok(PeerMessage::Reads(hashes.iter().copied().map(u32::from_le_bytes).collect()));
            }
            Self::Subscribers(_) => {
                let counts = crate::redis::subscribers::unpack(packed)
                    .ok_or(FrameError::Malformed("a list of subscribers"))?;
                return Ok(PeerMessage::Subscribers(counts));
            }
            Self::PreVote((term, t, i)) => Message::PreVote { term, last: LogId::new(t, i) },
            Self::PreVoteReply((term, granted)) => Message::PreVoteReply { term, granted },
            Self::Vote((term, t, i, transfer)) => Message::Vote { term, last: LogId::new(t, i), transfer },
            Self::VoteReply((term, granted, wall)) => Message::VoteReply { term, granted, wall },
            Self::Append((term, t, i, commit, _)) => {
                let first =
                    i.checked_add(1).ok_or(FrameError::Malformed("an index passes the number range"))?;
                let entries = Entries::unpack(first, packed).map_err(|error| match error {
                    UnpackError::Kind(kind) => FrameError::EntryKind(kind),
                    _ => FrameError::Malformed("the packed entries are damaged"),
                })?;
                Message::Append { term, previous: LogId::new(t, i), entries, commit }
            }
            Self::AppendAccepted((term, matched)) => Message::AppendAccepted { term, matched },
            Self::AppendRejected((term, probed, t, i)) => {
                Message::AppendRejected { term, probed, hint: LogId::new(t, i) }
            }
            Self::Heartbeat((term, round, commit)) => Message::Heartbeat { term, round, commit },
            Self::HeartbeatReply((term, round, wall)) => Message::HeartbeatReply { term, round, wall },
            Self::Lease((term, round, length)) => Message::Lease { term, round, length },
            Self::LeaseGranted((term, round)) => Message::LeaseGranted { term, round },
            Self::Sleep((term, round, t, i, time)) => {
                Message::Sleep { term, round, last: LogId::new(t, i), time }
            }
            Self::Asleep((term, round, wall)) => Message::Asleep { term, round, wall },
            Self::Takeover((term,)) => Message::Takeover { term },
            Self::Retiring((term,)) => Message::Retiring { term },
            Self::Inquiry((term, about)) => Message::Inquiry { term, about },
            Self::InquiryReply((term, cleared, commit)) => Message::InquiryReply { term, cleared, commit },
            Self::SnapshotRequest((term, index)) => Message::SnapshotRequest { term, index },
            Self::TimeoutNow((term,)) => Message::TimeoutNow { term },
            Self::ReadIndex((term, life, number)) => {
                Message::ReadIndex { term, query: QueryId { life, number } }
            }
            Self::ReadIndexReply((term, life, number, index)) => {
                Message::ReadIndexReply { term, query: QueryId { life, number }, index }
            }
            Self::VoteGranted((term, wall, time, age)) => Message::VoteGranted { term, wall, time, age },
            Self::TimedHeartbeat((term, round, commit, time, read)) => {
                Message::TimedHeartbeat { term, round, commit, time, read }
            }
            Self::TimedReadIndexReply((term, life, number, index, time)) => {
                Message::TimedReadIndexReply { term, query: QueryId { life, number }, index, time }
            }
            Self::SnapshotChunk((term, snapshot, offset, _)) => {
                Message::SnapshotChunk { term, snapshot: Box::new(snapshot), offset, data: packed.clone() }
            }
            Self::SnapshotReply((term, (t, i, checksum), state, value)) => {
                let progress = match state {
                    0 => SnapshotProgress::Written(value),
                    1 => SnapshotProgress::Installed(value),
                    2 => SnapshotProgress::Corrupt,
                    _ => return Err(FrameError::Malformed("a snapshot's progress has an unknown kind")),
                };
                let snapshot = SnapshotId { last: LogId::new(t, i), checksum };
                Message::SnapshotReply { term, snapshot, progress }
            }
        }))
    }
}

/// Deserializes the `[version, kind, fields]` array of a header. Decoding stops with an error at an unknown
/// version or kind, because the fields that follow could have any shape.
struct Envelope(Result<Wire, FrameError>);

impl<'de> Deserialize<'de> for Envelope {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_tuple(3, EnvelopeVisitor)
    }
}

struct EnvelopeVisitor;

impl<'de> Visitor<'de> for EnvelopeVisitor {
    type Value = Envelope;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("version, kind and fields")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Envelope, A::Error> {
        let version: u16 = next(&mut seq)?;
        if version != PEER_VERSION {
            return Ok(Envelope(Err(FrameError::Version(version))));
        }
        let kind: u8 = next(&mut seq)?;
        let wire = match kind {
            kind::HELLO => Wire::Hello(next(&mut seq)?),
            kind::WELCOME => Wire::Welcome(next(&mut seq)?),
            kind::REFUSE => Wire::Refuse(next(&mut seq)?),
            kind::FORMED => Wire::Formed(next(&mut seq)?),
            kind::FORWARD => Wire::Forward(next(&mut seq)?),
            kind::FORWARD_REPLY => Wire::ForwardReply(next(&mut seq)?),
            kind::VITALS => Wire::Vitals(next(&mut seq)?),
            kind::CAN_READ => Wire::CanRead(next(&mut seq)?),
            kind::READS => Wire::Reads(next(&mut seq)?),
            kind::SUBSCRIBERS => Wire::Subscribers(next(&mut seq)?),
            kind::SUBMIT => Wire::Submit(next(&mut seq)?),
            kind::PAUSED => Wire::Paused(next(&mut seq)?),
            kind::SEEKING => Wire::Seeking(next(&mut seq)?),
            kind::SIGHTING => Wire::Sighting(next(&mut seq)?),
            kind::DIGEST => Wire::Digest(next(&mut seq)?),
            kind::REPLIES => Wire::Replies(next(&mut seq)?),
            kind::LETTER => Wire::Letter(next(&mut seq)?),
            kind::PROMISED => Wire::Promised(next(&mut seq)?),
            kind::PING => Wire::Ping(next(&mut seq)?),
            kind::PONG => Wire::Pong(next(&mut seq)?),
            kind::STAMPED => Wire::Stamped(next(&mut seq)?),
            kind::PRE_VOTE => Wire::PreVote(next(&mut seq)?),
            kind::PRE_VOTE_REPLY => Wire::PreVoteReply(next(&mut seq)?),
            kind::VOTE => Wire::Vote(next(&mut seq)?),
            kind::VOTE_REPLY => Wire::VoteReply(next(&mut seq)?),
            kind::APPEND => Wire::Append(next(&mut seq)?),
            kind::APPEND_ACCEPTED => Wire::AppendAccepted(next(&mut seq)?),
            kind::APPEND_REJECTED => Wire::AppendRejected(next(&mut seq)?),
            kind::HEARTBEAT => Wire::Heartbeat(next(&mut seq)?),
            kind::HEARTBEAT_REPLY => Wire::HeartbeatReply(next(&mut seq)?),
            kind::LEASE => Wire::Lease(next(&mut seq)?),
            kind::LEASE_GRANTED => Wire::LeaseGranted(next(&mut seq)?),
            kind::TIMEOUT_NOW => Wire::TimeoutNow(next(&mut seq)?),
            kind::READ_INDEX => Wire::ReadIndex(next(&mut seq)?),
            kind::READ_INDEX_REPLY => Wire::ReadIndexReply(next(&mut seq)?),
            kind::VOTE_GRANTED => Wire::VoteGranted(next(&mut seq)?),
            kind::TIMED_HEARTBEAT => Wire::TimedHeartbeat(next(&mut seq)?),
            kind::TIMED_READ_INDEX_REPLY => Wire::TimedReadIndexReply(next(&mut seq)?),
            kind::SLEEP => Wire::Sleep(next(&mut seq)?),
            kind::ASLEEP => Wire::Asleep(next(&mut seq)?),
            kind::TAKEOVER => Wire::Takeover(next(&mut seq)?),
            kind::RETIRING => Wire::Retiring(next(&mut seq)?),
            kind::INQUIRY => Wire::Inquiry(next(&mut seq)?),
            kind::INQUIRY_REPLY => Wire::InquiryReply(next(&mut seq)?),
            kind::SNAPSHOT_REQUEST => Wire::SnapshotRequest(next(&mut seq)?),
            kind::SNAPSHOT_CHUNK => Wire::SnapshotChunk(next(&mut seq)?),
            kind::SNAPSHOT_REPLY => Wire::SnapshotReply(next(&mut seq)?),
            _ => return Ok(Envelope(Err(FrameError::Malformed("a message has an unknown kind")))),
        };
        Ok(Envelope(Ok(wire)))
    }
}

fn next<'de, A: SeqAccess<'de>, T: DeserializeOwned>(seq: &mut A) -> Result<T, A::Error> {
    seq.next_element()?.ok_or_else(|| serde::de::Error::custom("a field is missing"))
}
