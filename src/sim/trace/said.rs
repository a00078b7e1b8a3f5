//! Summarizes messages between nodes for a trace, without their bulk data. Log entries are reduced to short
//! hashes, and snapshot chunks to their length.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use crate::internal::peer::{Facts, PeerMessage};
use crate::raft::{Entry, EntryKind, LogId, Message, NodeId, QueryId, SnapshotProgress, Term};
use crate::sim::network::Kind;

/// A compact summary of a log entry, which identifies it by a hash of its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntryMark {
    /// The term of the entry.
    pub term: Term,
    /// The kind of the entry, such as a command or a no-op.
    pub kind: EntryKind,
    /// The low 32 bits of the hash of the entry's data.
    pub hash: u32,
}

impl EntryMark {
    /// Returns the summary of `entry`.
    pub fn of(entry: &Entry) -> Self {
        Self { term: entry.id.term, kind: entry.kind, hash: xxh3_64(&entry.data) as u32 }
    }
}

/// A summary of a message between nodes: its kind and its named fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Said {
    /// The kind of the message.
    pub kind: Kind,
    /// The message's fields as name and value pairs, with the most informative field first.
    pub fields: Vec<(&'static str, Value)>,
}

/// The value of one field in a message summary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// An integer, such as a term, an index or a count.
    Number(u64),
    /// A boolean, such as whether a vote was granted.
    Flag(bool),
    /// The term and index of a log entry.
    Position(LogId),
    /// A string, such as the reason for a refusal.
    Text(String),
    /// The summaries of the log entries in an append message.
    Entries(Vec<EntryMark>),
}

/// Generates the function `names` from the list of all message kinds.
macro_rules! names {
    ($($kind:ident)*) => {
        /// Returns the event names for sending and for receiving a message of this kind, such as
        /// `("SendVote", "ReceiveVote")`.
        pub(super) const fn names(kind: Kind) -> (&'static str, &'static str) {
            match kind {
                $(Kind::$kind => (concat!("Send", stringify!($kind)), concat!("Receive", stringify!($kind))),)*
            }
        }
    };
}

names! {
    Hello Welcome Refuse Formed Forward ForwardReply Digest Promised Ping Pong Stamped
    PreVote PreVoteReply Vote VoteReply Append AppendAccepted AppendRejected Heartbeat HeartbeatReply
    SnapshotChunk SnapshotReply TimeoutNow ReadIndex ReadIndexReply Lease LeaseGranted Unknown
}

impl Said {
    /// Parses the payload of a frame into a summary. A payload that cannot be parsed yields `Kind::Unknown`,
    /// with the error as a field.
    pub fn read(payload: &Bytes) -> Self {
        match PeerMessage::open(payload) {
            Ok((message, _)) => Self::of(&message),
            Err(error) => {
                Self { kind: Kind::Unknown, fields: vec![("error", Value::Text(format!("{error}")))] }
            }
        }
    }

    /// Returns the summary of `message`.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub fn of(message: &PeerMessage) -> Self {
        let (kind, fields) = match message {
            PeerMessage::Raft(message) => of_core(message),
            PeerMessage::Hello(facts) => (Kind::Hello, of_facts(facts)),
            PeerMessage::Welcome(facts) => (Kind::Welcome, of_facts(facts)),
            PeerMessage::Refuse { text, .. } => (Kind::Refuse, vec![("reason", Value::Text(text.clone()))]),
            PeerMessage::Formed { .. } => (Kind::Formed, Vec::new()),
            PeerMessage::Forward { term, requests } | PeerMessage::Submit { term, requests, .. } => {
                (Kind::Forward, vec![number("term", *term), number("requests", requests.len() as u64)])
            }
            PeerMessage::ForwardReply(answers) => {
                (Kind::ForwardReply, vec![number("answers", answers.len() as u64)])
            }
            PeerMessage::Digest { index, digest } => {
                let digest = Value::Text(format!("{digest:032x}"));
                (Kind::Digest, vec![number("index", *index), ("digest", digest)])
            }
            PeerMessage::Promised { promise, .. } => {
                let vote = number("vote", promise.vote.map_or(0, |id| id.0));
                (Kind::Promised, vec![number("term", promise.term), vote, number("held", promise.held)])
            }
            PeerMessage::Ping(asked) => (Kind::Ping, vec![number("number", *asked)]),
            PeerMessage::Pong(asked) => (Kind::Pong, vec![number("number", *asked)]),
            PeerMessage::Paused(time) => (Kind::Ping, vec![number("paused", *time)]),
            PeerMessage::Seeking => (Kind::Ping, Vec::new()),
            PeerMessage::Sighting { has_leader } => {
                (Kind::Pong, vec![number("leader", u64::from(*has_leader))])
            }
            PeerMessage::Replies { .. }
            | PeerMessage::CanRead { .. }
            | PeerMessage::Letter(_)
            | PeerMessage::Subscribers(_)
            | PeerMessage::Reads(_)
            | PeerMessage::Vitals(_) => (Kind::Unknown, Vec::new()),
            PeerMessage::Stamped { at, .. } => (Kind::Stamped, vec![position("at", *at)]),
            _ => unreachable!(),
        };
        Self { kind, fields }
    }
}

type Fields = Vec<(&'static str, Value)>;

fn of_facts(facts: &Facts) -> Fields {
    let NodeId(node) = facts.node;
    vec![
        number("speaker", node),
        number("boots", facts.boots),
        number("last", facts.last),
        flag("formed", facts.cluster.is_some()),
    ]
}

#[deny(clippy::wildcard_enum_match_arm)]
fn of_core(message: &Message) -> (Kind, Fields) {
    let (kind, more) = match message {
        Message::PreVote { last, .. } => (Kind::PreVote, vec![position("last", *last)]),
        Message::PreVoteReply { granted, .. } => (Kind::PreVoteReply, vec![flag("granted", *granted)]),
        Message::Vote { last, transfer, .. } => {
            (Kind::Vote, vec![position("last", *last), flag("transfer", *transfer)])
        }
        Message::VoteReply { granted, .. } => (Kind::VoteReply, vec![flag("granted", *granted)]),
        Message::VoteGranted { time, age, .. } => {
            (Kind::VoteReply, vec![flag("granted", true), number("time", *time), number("age", *age)])
        }
        Message::Append { previous, entries, commit, .. } => {
            let entries = entries.iter().map(EntryMark::of).collect();
            let entries = ("entries", Value::Entries(entries));
            (Kind::Append, vec![position("previous", *previous), entries, number("commit", *commit)])
        }
        Message::AppendAccepted { matched, .. } => (Kind::AppendAccepted, vec![number("matched", *matched)]),
        Message::AppendRejected { probed, hint, .. } => {
            (Kind::AppendRejected, vec![number("probed", *probed), position("hint", *hint)])
        }
        Message::Heartbeat { round, commit, .. } => {
            (Kind::Heartbeat, vec![number("round", *round), number("commit", *commit)])
        }
        Message::TimedHeartbeat { round, commit, time, read, .. } => {
            let [round, commit] = [number("round", *round), number("commit", *commit)];
            (Kind::Heartbeat, vec![round, commit, number("time", *time), number("read", *read)])
        }
        Message::HeartbeatReply { round, .. } => (Kind::HeartbeatReply, vec![number("round", *round)]),
        Message::Lease { round, length, .. } => {
            (Kind::Lease, vec![number("round", *round), number("length", *length)])
        }
        Message::LeaseGranted { round, .. } => (Kind::LeaseGranted, vec![number("round", *round)]),
        // No `Node` sends these messages.
        Message::Sleep { .. } | Message::Asleep { .. } | Message::Takeover { .. } => (Kind::Unknown, vec![]),
        Message::Retiring { .. }
        | Message::Inquiry { .. }
        | Message::InquiryReply { .. }
        | Message::SnapshotRequest { .. } => (Kind::Unknown, vec![]),
        Message::TimeoutNow { .. } => (Kind::TimeoutNow, vec![]),
        Message::ReadIndex { query, .. } => (Kind::ReadIndex, query_fields(*query)),
        Message::ReadIndexReply { query, index, .. } => {
            let mut fields = query_fields(*query);
            fields.push(number("index", *index));
            (Kind::ReadIndexReply, fields)
        }
        Message::TimedReadIndexReply { query, index, time, .. } => {
            let mut fields = query_fields(*query);
            fields.extend([number("index", *index), number("time", *time)]);
            (Kind::ReadIndexReply, fields)
        }
        Message::SnapshotChunk { snapshot, offset, data, .. } => (
            Kind::SnapshotChunk,
            vec![
                position("snapshot", snapshot.id.last),
                number("offset", *offset),
                number("bytes", data.len() as u64),
                number("of", snapshot.len),
            ],
        ),
        Message::SnapshotReply { snapshot, progress, .. } => {
            let progress = match progress {
                SnapshotProgress::Written(offset) => number("written", *offset),
                SnapshotProgress::Installed(index) => number("installed", *index),
                SnapshotProgress::Corrupt => flag("corrupt", true),
                _ => unreachable!(),
            };
            (Kind::SnapshotReply, vec![position("snapshot", snapshot.last), progress])
        }
        _ => unreachable!(),
    };
    let mut fields = vec![number("term", message.term())];
    fields.extend(more);
    (kind, fields)
}

fn query_fields(query: QueryId) -> Fields {
    vec![number("life", query.life), number("query", query.number)]
}

fn number(name: &'static str, value: u64) -> (&'static str, Value) {
    (name, Value::Number(value))
}

fn flag(name: &'static str, value: bool) -> (&'static str, Value) {
    (name, Value::Flag(value))
}

fn position(name: &'static str, value: LogId) -> (&'static str, Value) {
    (name, Value::Position(value))
}
