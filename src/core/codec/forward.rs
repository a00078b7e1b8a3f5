//! The wire format of client requests that a node forwards to the leader, and of the leader's replies. Like a
//! log entry, each is encoded as a fixed little-endian header followed by its payload. One frame can carry many
//! requests or replies.

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::frame::FrameError;
use crate::raft::NodeId;
use crate::replica::run::Run;
use crate::replica::{Outcome, Refused, Request, SessionError, Signed};
use crate::time::Micros;

/// A client request, forwarded by the node that the client is connected to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Forwarded {
    /// The id that the forwarding node gave the request. A process never reuses an id, except that requests for
    /// further chunks of a streamed reply carry the id of the original read. The ids after that of a run belong to its calls.
    pub id: u64,
    /// The id of the client's connection to the forwarding node. Requests from the same connection keep their
    /// order.
    pub connection: u64,
    /// The pipeline epoch of the client's connection, as in
    /// [`node::Event::Request`](crate::node::Event::Request). After a write is refused, all later writes with
    /// the same epoch are refused too.
    pub epoch: u32,
    /// The time left until the request times out, in microseconds. This is a duration and not a deadline,
    /// because the clocks of two nodes are unrelated.
    pub budget: Micros,
    /// The client's request.
    pub request: Request,
}

/// The outcome of a forwarded request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answered {
    /// The [`Forwarded::id`] of the request that is answered.
    pub id: u64,
    /// The outcome of the request at the leader.
    pub outcome: Outcome,
}

/// Size of the header of an encoded [`Forwarded`], in bytes.
pub const FORWARDED_HEADER: usize = 60;

/// Size of the header of an encoded [`Answered`], in bytes.
pub const ANSWERED_HEADER: usize = 28;

/// A flag in the header's `kind` field: the payload starts with the id of the session's owner.
const OWNED: u32 = 0x100;
/// The size of an encoded owner id (a `u128`), in bytes.
const OWNER: usize = 16;

const MALFORMED: FrameError = FrameError::Malformed("a forwarded request ends early or has an unknown kind");
const MALFORMED_REPLY: FrameError =
    FrameError::Malformed("a forwarded reply ends early or has an unknown kind");

impl Forwarded {
    /// Returns the number of bytes that [`pack`](Self::pack) appends.
    pub fn packed_len(&self) -> usize {
        FORWARDED_HEADER + self.request.owner().map_or(0, |_| OWNER) + payload(&self.request).len()
    }

    /// Appends the encoded request to `out`.
    pub fn pack(&self, out: &mut BytesMut) {
        let (kind, session, seq, ack) = match self.request.bare() {
            Request::Write(_) => (0, 0, 0, 0),
            Request::Once { session, seq, ack, .. } => (1, *session, *seq, *ack),
            Request::OpenSession { .. } => (2, 0, 0, 0),
            Request::CloseSession { session } => (3, *session, 0, 0),
            Request::Read(_) => (4, 0, 0, 0),
            // Kind 6 is sent only from cluster version 4 on, when every member can decode it.
            Request::Amend(_) => (6, 0, 0, 0),
            // Kinds 7 and 8 are sent only to a leader that has already sent a chunk of a streamed reply, and so
            // can decode them.
            Request::NextPiece => (7, 0, 0, 0),
            Request::DropPieces => (8, 0, 0, 0),
            Request::Block { is_query, waited, .. } => (9, u64::from(*is_query), *waited, 0),
            Request::Unblock => (10, 0, 0, 0),
            Request::Part { offset, len, .. } => (11, *offset, *len, 0),
            // Kind 12 is sent only from cluster version 12 on.
            Request::Run(run) if run.has_writes() => (12, 0, 0, 0),
            // The remaining requests are never forwarded. They map to kind 5, which `unpack` rejects.
            Request::ReadLocal(_)
            | Request::Reconfigure(_)
            | Request::Transfer(_)
            | Request::Raise(_)
            | Request::Barrier
            | Request::ReadIndex
            | Request::Signed(_)
            | Request::Run(_)
            | Request::Wrapped(_) => (5, 0, 0, 0),
        };
        let (owner, len) = (self.request.owner(), self.packed_len());
        out.reserve(len);
        out.put_u64_le(self.id);
        out.put_u64_le(self.connection);
        out.put_u32_le(self.epoch);
        out.put_u32_le(kind | owner.map_or(0, |_| OWNED));
        out.put_u64_le(self.budget);
        out.put_u64_le(session);
        out.put_u64_le(seq);
        out.put_u64_le(ack);
        // The cast cannot truncate: requests are limited to far less than 4 GiB before they are forwarded.
        out.put_u32_le((len - FORWARDED_HEADER) as u32);
        if let Some(owner) = owner {
            out.put_u128_le(owner);
        }
        out.put_slice(payload(&self.request));
    }

    /// Decodes a sequence of requests that [`pack`](Self::pack) has written. The decoded commands are slices of
    /// `packed`, not copies.
    pub fn unpack(packed: &Bytes) -> Result<Vec<Self>, FrameError> {
        let mut rest = packed.clone();
        let mut all = Vec::new();
        while !rest.is_empty() {
            if rest.len() < FORWARDED_HEADER {
                return Err(MALFORMED);
            }
            let (id, connection) = (rest.get_u64_le(), rest.get_u64_le());
            let (epoch, kind) = (rest.get_u32_le(), rest.get_u32_le());
            let budget = rest.get_u64_le();
            let (session, seq, ack) = (rest.get_u64_le(), rest.get_u64_le(), rest.get_u64_le());
            let len = rest.get_u32_le() as usize;
            if rest.len() < len {
                return Err(MALFORMED);
            }
            let mut data = rest.split_to(len);
            let is_owned = (kind == OWNED | 1 || kind == OWNED | 3) && len >= OWNER;
            let (kind, owner) =
                if is_owned { (kind & !OWNED, Some(data.get_u128_le())) } else { (kind, None) };
            let mut request = match kind {
                0 => Request::Write(data),
                1 => Request::Once { session, seq, ack, command: data },
                2 => Request::OpenSession { nonce: data },
                3 if data.is_empty() => Request::CloseSession { session },
                4 => Request::Read(data),
                6 => Request::Amend(data),
                7 if data.is_empty() => Request::NextPiece,
                8 if data.is_empty() => Request::DropPieces,
                9 if session <= 1 => Request::Block { command: data, is_query: session == 1, waited: seq },
                10 if data.is_empty() => Request::Unblock,
                11 => Request::Part { offset: session, len: seq, bytes: data },
                12 => Request::Run(Run::of_peer(id, data).ok_or(MALFORMED)?),
                _ => return Err(MALFORMED),
            };
            if owner.is_some() {
                request = Request::Signed(Box::new(Signed { owner, origin: None, request }));
            }
            all.push(Self { id, connection, epoch, budget, request });
        }
        Ok(all)
    }
}

/// Returns the bytes of the command or query in `request`.
pub fn payload(request: &Request) -> &[u8] {
    request.payload()
}

impl Answered {
    /// Returns the number of bytes that [`pack`](Self::pack) appends.
    pub fn packed_len(&self) -> usize {
        ANSWERED_HEADER + reply(&self.outcome).len()
    }

    /// Appends the encoded outcome to `out`.
    pub fn pack(&self, out: &mut BytesMut) {
        let (kind, value) = match &self.outcome {
            Outcome::Reply(_) => (0, 0),
            Outcome::Piece(_) => (8, 0),
            Outcome::Unreadable(_) => (9, 0),
            Outcome::SessionOpened(session) => (1, *session),
            Outcome::SessionClosed => (2, 0),
            Outcome::Session(error) => (3, session_code(*error)),
            Outcome::Refused(Refused::NotLeader(leader)) => (5, leader.0),
            // Outcomes of requests that are never forwarded map to kind 7, which `unpack` rejects.
            Outcome::Reconfigured(_)
            | Outcome::Transferred
            | Outcome::Raised(_)
            | Outcome::Applied(_)
            | Outcome::ReadIndex(_)
            | Outcome::Refused(Refused::Change(_) | Refused::Transfer(_) | Refused::Raise(_)) => (7, 0),
            Outcome::Refused(refused) => (4, refused_code(*refused)),
            Outcome::Undetermined => (6, 0),
        };
        let data = reply(&self.outcome);
        out.reserve(ANSWERED_HEADER + data.len());
        out.put_u64_le(self.id);
        out.put_u64_le(kind);
        out.put_u64_le(value);
        // The cast cannot truncate: the state machine's limits and the frame size limit keep replies far below
        // 4 GiB.
        out.put_u32_le(data.len() as u32);
        out.put_slice(data);
    }

    /// Decodes a sequence of outcomes that [`pack`](Self::pack) has written. The decoded replies are slices of
    /// `packed`, not copies.
    pub fn unpack(packed: &Bytes) -> Result<Vec<Self>, FrameError> {
        let mut rest = packed.clone();
        let mut all = Vec::new();
        while !rest.is_empty() {
            if rest.len() < ANSWERED_HEADER {
                return Err(MALFORMED_REPLY);
            }
            let (id, kind, value) = (rest.get_u64_le(), rest.get_u64_le(), rest.get_u64_le());
            let len = rest.get_u32_le() as usize;
            if rest.len() < len || (!matches!(kind, 0 | 8 | 9) && len != 0) {
                return Err(MALFORMED_REPLY);
            }
            let data = rest.split_to(len);
            let outcome = match kind {
                0 => Outcome::Reply(data),
                1 => Outcome::SessionOpened(value),
                2 => Outcome::SessionClosed,
                3 => Outcome::Session(session_error(value).ok_or(MALFORMED_REPLY)?),
                4 => Outcome::Refused(refused(value).ok_or(MALFORMED_REPLY)?),
                5 => Outcome::Refused(Refused::NotLeader(NodeId(value))),
                6 => Outcome::Undetermined,
                8 => Outcome::Piece(data),
                9 => Outcome::Unreadable(data),
                _ => return Err(MALFORMED_REPLY),
            };
            all.push(Self { id, outcome });
        }
        Ok(all)
    }
}

fn reply(outcome: &Outcome) -> &[u8] {
    match outcome {
        Outcome::Reply(data) | Outcome::Piece(data) | Outcome::Unreadable(data) => data,
        _ => &[],
    }
}

/// The protocol of remote clients has the same codes for errors of sessions and for refusals.
pub(crate) const fn session_code(error: SessionError) -> u64 {
    match error {
        SessionError::Expired => 0,
        SessionError::Stale => 1,
        SessionError::BeyondWindow => 2,
        SessionError::RepliesFull => 3,
        SessionError::TooMany => 4,
        SessionError::ReplyDropped => 5,
        // These occur from cluster version 11 on.
        SessionError::KeyReused => 6,
        SessionError::KeysFull => 7,
    }
}

pub(crate) const fn session_error(code: u64) -> Option<SessionError> {
    Some(match code {
        0 => SessionError::Expired,
        1 => SessionError::Stale,
        2 => SessionError::BeyondWindow,
        3 => SessionError::RepliesFull,
        4 => SessionError::TooMany,
        5 => SessionError::ReplyDropped,
        6 => SessionError::KeyReused,
        7 => SessionError::KeysFull,
        _ => return None,
    })
}

pub(crate) const fn refused_code(refused: Refused) -> u64 {
    match refused {
        // `NotLeader` never gets here: `Answered::pack` encodes it as kind 5, together with the leader's id.
        // A remote client tries another node after either of the other two.
        Refused::NotLeader(_) | Refused::NoLeader | Refused::Doubted => 0,
        Refused::Busy => 1,
        Refused::TooLarge => 2,
        Refused::DiskFull => 3,
        Refused::AfterRefusal => 4,
        Refused::Stopping => 5,
        Refused::TimedOut => 6,
        Refused::Transferring => 7,
        // Only scripts get this refusal, and every build that forwards scripts knows code 8.
        Refused::NotRaised => 8,
        // Only blocking commands get this refusal, and every build that forwards them knows code 9.
        Refused::TooManyBlocked => 9,
        // This occurs from cluster version 11 on.
        Refused::Split => 10,
        // This occurs from cluster version 12 on.
        Refused::EntryPanics => 11,
        // Unreachable in practice: `Answered::pack` encodes these three refusals as kind 7.
        Refused::Change(_) | Refused::Transfer(_) | Refused::Raise(_) => u64::MAX,
    }
}

pub(crate) const fn refused(code: u64) -> Option<Refused> {
    Some(match code {
        0 => Refused::NoLeader,
        1 => Refused::Busy,
        2 => Refused::TooLarge,
        3 => Refused::DiskFull,
        4 => Refused::AfterRefusal,
        5 => Refused::Stopping,
        6 => Refused::TimedOut,
        7 => Refused::Transferring,
        8 => Refused::NotRaised,
        9 => Refused::TooManyBlocked,
        10 => Refused::Split,
        11 => Refused::EntryPanics,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    fn requests() -> Vec<Forwarded> {
        let all = [
            Request::Write(Bytes::from_static(b"set a 1")),
            Request::Once { session: 7, seq: 9, ack: 8, command: Bytes::from_static(b"incr") },
            Request::Signed(Box::new(Signed {
                origin: None,
                owner: Some(u128::MAX - 1),
                request: Request::CloseSession { session: 7 },
            })),
            Request::OpenSession { nonce: Bytes::from_static(b"nonce") },
            Request::CloseSession { session: 7 },
            Request::Read(Bytes::new()),
        ];
        (1..)
            .zip(all)
            .map(|(id, request)| Forwarded { id, connection: 3, epoch: 2, budget: 5_000_000, request })
            .collect()
    }

    fn answers() -> Vec<Answered> {
        let all = [
            Outcome::Reply(Bytes::from_static(b"+OK\r\n")),
            Outcome::SessionOpened(12),
            Outcome::SessionClosed,
            Outcome::Session(SessionError::Expired),
            Outcome::Session(SessionError::Stale),
            Outcome::Session(SessionError::BeyondWindow),
            Outcome::Session(SessionError::RepliesFull),
            Outcome::Session(SessionError::TooMany),
            Outcome::Session(SessionError::ReplyDropped),
            Outcome::Refused(Refused::NotLeader(NodeId(2))),
            Outcome::Refused(Refused::NoLeader),
            Outcome::Refused(Refused::Busy),
            Outcome::Refused(Refused::TooLarge),
            Outcome::Refused(Refused::DiskFull),
            Outcome::Refused(Refused::AfterRefusal),
            Outcome::Refused(Refused::Stopping),
            Outcome::Refused(Refused::TimedOut),
            Outcome::Refused(Refused::Transferring),
            Outcome::Undetermined,
        ];
        (1..).zip(all).map(|(id, outcome)| Answered { id, outcome }).collect()
    }

    fn packed_requests() -> Bytes {
        let mut out = BytesMut::new();
        requests().iter().for_each(|r| r.pack(&mut out));
        assert_eq!(out.len(), requests().iter().map(Forwarded::packed_len).sum::<usize>());
        out.freeze()
    }

    #[test]
    fn forwarded_requests_and_outcomes_round_trip() {
        assert_eq!(Forwarded::unpack(&packed_requests()), Ok(requests()));
        let mut out = BytesMut::new();
        answers().iter().for_each(|a| a.pack(&mut out));
        assert_eq!(Answered::unpack(&out.freeze()), Ok(answers()));
    }

    #[test]
    fn decoder_rejects_a_forwarded_request_for_a_local_read() {
        let mut all = requests();
        all[0].request = Request::ReadLocal(Bytes::new());
        let mut out = BytesMut::new();
        all[0].pack(&mut out);
        assert_eq!(Forwarded::unpack(&out.freeze()), Err(MALFORMED));
    }

    #[test]
    fn truncated_batch_of_requests_is_rejected_or_decodes_to_a_prefix() {
        let (whole, all) = (packed_requests(), requests());
        for cut in 0..whole.len() {
            if let Ok(prefix) = Forwarded::unpack(&whole.slice(..cut)) {
                assert!(all.starts_with(&prefix) && prefix.len() < all.len());
            }
        }
    }

    #[test]
    fn decoding_arbitrary_bytes_never_panics() {
        let mut rng = Rng::new(11);
        for _ in 0..2_000 {
            let mut image = BytesMut::from(&packed_requests()[..]);
            for _ in 0..=rng.below(4) {
                let at = rng.below(image.len() as u64) as usize;
                image[at] = rng.next_u64() as u8;
            }
            let image = image.freeze();
            let _ = Forwarded::unpack(&image);
            let _ = Answered::unpack(&image);
        }
    }
}
