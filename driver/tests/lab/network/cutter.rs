//! Splits a connection's byte stream into whole messages, so that the proxy can delay or drop each message
//! without changing its bytes.

use bytes::{Bytes, BytesMut};
use quorate::codec::frame::Decoder;
use quorate::input::Input;
use quorate::internal::peer::PeerMessage;
use quorate::redis::resp::{ReplyParser, RequestLimits, RequestParser};

use super::fate::Class;

/// The maximum size of a frame or reply, in bytes. These tests send nothing larger.
const MAX: usize = 64 << 20;

/// The number of bytes that the parsers' input buffers allocate at a time.
const CHUNK: usize = 64 << 10;

/// A complete message, with its original bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Message {
    pub(crate) bytes: Bytes,
    pub(crate) class: Class,
    /// The id of the sending node, if this message is the `Hello` frame that opens a connection between nodes.
    pub(crate) speaker: Option<u64>,
}

/// Splits one direction of a connection into messages.
#[derive(Debug)]
pub(crate) struct Cutter {
    language: Language,
    /// The received bytes that do not form a complete message yet.
    raw: BytesMut,
}

#[derive(Debug)]
enum Language {
    Frames(Decoder),
    Requests(RequestParser, Input, Vec<Bytes>),
    Replies(ReplyParser, Input),
}

impl Cutter {
    /// Creates a cutter for the frames that nodes send to each other.
    pub(crate) fn of_frames() -> Self {
        Self::new(Language::Frames(Decoder::new(MAX)))
    }

    /// Creates a cutter for the RESP requests that a client sends.
    pub(crate) fn of_requests() -> Self {
        let parser = RequestParser::new(RequestLimits::default());
        Self::new(Language::Requests(parser, Input::new(CHUNK), Vec::new()))
    }

    /// Creates a cutter for the RESP replies that a client receives.
    pub(crate) fn of_replies() -> Self {
        Self::new(Language::Replies(ReplyParser::new(MAX), Input::new(CHUNK)))
    }

    fn new(language: Language) -> Self {
        Self { language, raw: BytesMut::new() }
    }

    /// Consumes newly received `bytes`, and returns the messages that they complete.
    ///
    /// # Errors
    ///
    /// Returns the parser's error message if the bytes are not valid in this connection's protocol.
    pub(crate) fn cut(&mut self, mut bytes: &[u8]) -> Result<Vec<Message>, String> {
        self.raw.extend_from_slice(bytes);
        let mut messages = Vec::new();
        while !bytes.is_empty() {
            let n = self.language.fill(bytes);
            let later = bytes.len() - n;
            bytes = &bytes[n..];
            while let Some((class, speaker, left)) = self.language.next()? {
                let bytes = self.raw.split_to(self.raw.len() - left - later).freeze();
                messages.push(Message { bytes, class, speaker });
            }
        }
        Ok(messages)
    }
}

impl Language {
    /// Copies as many of `bytes` as fit into the parser's buffer, and returns the number copied.
    fn fill(&mut self, bytes: &[u8]) -> usize {
        let space = match self {
            Self::Frames(decoder) => decoder.space(1),
            Self::Requests(parser, input, _) => input.space(1, parser.needed()),
            Self::Replies(parser, input) => input.space(1, parser.needed()),
        };
        let n = space.len().min(bytes.len());
        space[..n].copy_from_slice(&bytes[..n]);
        match self {
            Self::Frames(decoder) => decoder.advance(n),
            Self::Requests(_, input, _) | Self::Replies(_, input) => input.advance(n),
        }
        n
    }

    /// Parses the next complete message, if any. Returns its class, the sender's id if it is a `Hello`, and the
    /// number of buffered bytes that follow it.
    fn next(&mut self) -> Result<Option<(Class, Option<u64>, usize)>, String> {
        match self {
            Self::Frames(decoder) => {
                let Some(payload) = decoder.next_frame().map_err(|error| error.to_string())? else {
                    return Ok(None);
                };
                Ok(Some((class_of(&payload), speaker_of(&payload), decoder.unfinished())))
            }
            Self::Requests(parser, input, arguments) => {
                let whole = parser.parse(input, arguments).map_err(|error| error.to_string())?;
                Ok(whole.then(|| {
                    arguments.clear();
                    (Class::Call, None, input.filled().len())
                }))
            }
            Self::Replies(parser, input) => {
                let reply = parser.next_reply(input).map_err(|error| error.to_string())?;
                Ok(reply.map(|_| (Class::Return, None, input.filled().len())))
            }
        }
    }
}

/// Classifies a frame between nodes by its first bytes: the CBOR header of a three-element array, the version,
/// and the message kind.
fn class_of(payload: &[u8]) -> Class {
    match payload {
        // The Raft requests: pre-vote, vote, append, heartbeat, snapshot chunk, `TimeoutNow` and `ReadIndex`.
        // The next arm has their replies.
        [0x83, 0x01, 16 | 18 | 20 | 23, ..] | [0x83, 0x01, 0x18, 25 | 27 | 28, ..] => Class::Request,
        [0x83, 0x01, 17 | 19 | 21 | 22, ..] | [0x83, 0x01, 0x18, 24 | 26 | 29, ..] => Class::Reply,
        // `Hello`, forwarded requests and pings expect a reply. All other frames are replies or one-way
        // messages.
        [0x83, 0x01, 1 | 5 | 9, ..] => Class::Ordered(true),
        _ => Class::Ordered(false),
    }
}

/// Returns the sender's node id if `payload` is a `Hello` frame.
fn speaker_of(payload: &Bytes) -> Option<u64> {
    if !payload.starts_with(&[0x83, 0x01, 1]) {
        return None;
    }
    match PeerMessage::open(payload) {
        Ok((PeerMessage::Hello(facts), _)) => Some(facts.node.0),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate::internal::peer::{Facts, Severity};
    use quorate::raft::{
        DiskId, Entries, LogId, Message as Core, NodeId, QueryId, SnapshotId, SnapshotProgress,
    };
    use quorate::redis::resp::write;

    fn wire(message: &PeerMessage) -> Vec<u8> {
        message.seal(|_: &Entries| Bytes::new()).0.concat()
    }

    fn hello(node: u64) -> PeerMessage {
        let (disk, cluster) = (DiskId(u128::MAX), Some(7));
        PeerMessage::Hello(Facts {
            node: NodeId(node),
            disk,
            cluster,
            boots: 1,
            last: 2,
            founders: 3,
            complete: true,
        })
    }

    /// Feeds `bytes` to `cutter` in chunks of `step` bytes, and returns all messages.
    fn cut(mut cutter: Cutter, bytes: &[u8], step: usize) -> Vec<Message> {
        bytes.chunks(step).flat_map(|chunk| cutter.cut(chunk).unwrap()).collect()
    }

    #[test]
    fn peer_frames_are_classified_as_raft_request_raft_reply_or_ordered() {
        let (term, last) = (1, LogId::ZERO);
        let snapshot = SnapshotId { last, checksum: 0 };
        let core = |message| PeerMessage::Raft(message);
        let refusal = PeerMessage::Refuse { text: "no".into(), severity: Severity::Retry };
        let (empty, query) = (Entries::empty(), QueryId { life: 1, number: 1 });
        for (message, class) in [
            (core(Core::PreVote { term, last }), Class::Request),
            (core(Core::Vote { term, last, transfer: false }), Class::Request),
            (core(Core::Append { term, previous: last, entries: empty, commit: 0 }), Class::Request),
            (core(Core::Heartbeat { term, round: 1, commit: 0 }), Class::Request),
            (core(Core::TimeoutNow { term }), Class::Request),
            (core(Core::ReadIndex { term, query }), Class::Request),
            (core(Core::ReadIndexReply { term, query, index: 1 }), Class::Reply),
            (core(Core::PreVoteReply { term, granted: true }), Class::Reply),
            (core(Core::VoteReply { term, granted: true, wall: 0 }), Class::Reply),
            (core(Core::AppendAccepted { term, matched: 1 }), Class::Reply),
            (core(Core::AppendRejected { term, probed: 1, hint: last }), Class::Reply),
            (core(Core::HeartbeatReply { term, round: 1, wall: 0 }), Class::Reply),
            (core(Core::SnapshotReply { term, snapshot, progress: SnapshotProgress::Corrupt }), Class::Reply),
            (hello(3), Class::Ordered(true)),
            (PeerMessage::Forward { term, requests: vec![] }, Class::Ordered(true)),
            (PeerMessage::ForwardReply(vec![]), Class::Ordered(false)),
            (PeerMessage::Formed { cluster: 1 }, Class::Ordered(false)),
            (PeerMessage::Digest { index: 1, digest: 1 }, Class::Ordered(false)),
            (refusal, Class::Ordered(false)),
        ] {
            let cut = cut(Cutter::of_frames(), &wire(&message), 1000);
            assert_eq!(cut.len(), 1);
            assert_eq!(cut[0].class, class, "{message:?}");
        }
    }

    #[test]
    fn only_the_hello_frame_identifies_the_sending_node() {
        let bytes = [wire(&hello(5)), wire(&PeerMessage::Formed { cluster: 1 })].concat();
        let speakers: Vec<_> = cut(Cutter::of_frames(), &bytes, 7).iter().map(|m| m.speaker).collect();
        assert_eq!(speakers, [Some(5), None]);
    }

    #[test]
    fn messages_are_reassembled_unchanged_for_any_chunk_size() {
        let frames: Vec<_> = (1..5).map(|node| wire(&hello(node))).collect();
        let mut requests = vec![b"PING inline\r\n".to_vec()];
        let mut request = Vec::new();
        write::request(&mut request, &[&b"SET"[..], b"k", &[b'v'; 100]]);
        requests.push(request);
        let replies = [&b"+OK\r\n"[..], b"$3\r\na\r\n\r\n", b"*2\r\n:1\r\n$-1\r\n"].map(<[u8]>::to_vec);
        for step in [1, 2, 5, 16, 1000] {
            for (cutter, messages) in [
                (Cutter::of_frames(), &frames[..]),
                (Cutter::of_requests(), &requests[..]),
                (Cutter::of_replies(), &replies[..]),
            ] {
                let cut = cut(cutter, &messages.concat(), step);
                let cut: Vec<_> = cut.iter().map(|message| message.bytes.to_vec()).collect();
                assert_eq!(cut, messages, "in chunks of {step}");
            }
        }
    }

    #[test]
    fn malformed_frames_requests_and_replies_are_errors() {
        assert!(Cutter::of_frames().cut(&[0; 16]).is_err());
        assert!(Cutter::of_replies().cut(b"hello\r\n").is_err());
        assert!(Cutter::of_requests().cut(b"*1\r\nhello\r\n").is_err());
    }
}
