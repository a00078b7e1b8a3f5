//! Converts the outcome of a request into a RESP reply. The error code tells the client whether to retry:
//!
//! | outcome | error | what the client does |
//! | --- | --- | --- |
//! | not executed | `MOVED`, `CLUSTERDOWN`, `TRYAGAIN` | retries automatically |
//! | not executed, and a retry does not help until someone fixes the cause | `ERR`, `MISCONF` | reports the error |
//! | unknown | `UNDETERMINED` | reports the error. The connection stays open, because clients resend commands after a lost connection |
//! | refused by the session | `SESSIONEXPIRED`, `STALESEQ`, `SESSIONWINDOW`, `SESSIONFULL`, `SESSIONLIMIT` | leaves it to its session code (the clerk) |

use alloc::vec::Vec;

use bytes::Bytes;

use super::topology::Look;
use crate::address::split_address;
use crate::command::CommandError;
use crate::raft::ChangeRefused;
use crate::redis::resp::{ProtocolError, downgrade, write};
use crate::replica::{Outcome, Refused, SessionError};

/// The protocol version of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Resp2,
    Resp3,
}

impl Protocol {
    pub(super) fn number(self) -> u8 {
        match self {
            Self::Resp2 => 2,
            Self::Resp3 => 3,
        }
    }
}

/// A reply to a command. Replies are encoded as RESP3, and converted for RESP2 clients when they are written.
#[derive(Debug)]
pub(super) enum Reply {
    /// The bytes that the state machine returned.
    Canonical(Bytes),
    /// A reply that the gateway built itself.
    Own(Vec<u8>),
    /// Bytes that are already in the client's protocol version, such as pub/sub messages. They are written
    /// without conversion.
    Encoded(Bytes),
    /// A placeholder for a long reply, which is fetched from the node chunk by chunk.
    InChunks,
}

impl Reply {
    /// Creates a reply with the bytes that `write` appends.
    pub(super) fn of(write: impl FnOnce(&mut Vec<u8>)) -> Self {
        let mut out = Vec::new();
        write(&mut out);
        Self::Own(out)
    }

    /// Creates an error reply. `text` begins with the error code.
    pub(super) fn error(text: &str) -> Self {
        Self::of(|out| write::error(out, text))
    }

    /// Creates an error reply that quotes the first 256 bytes of a client's argument between `before` and
    /// `after`.
    pub(super) fn quoting(before: &str, argument: &[u8], after: &str) -> Self {
        Self::quoting_all(before, argument.get(..256).unwrap_or(argument), after)
    }

    /// Creates an error reply that quotes a client's argument without a length limit, for errors where Redis
    /// does so.
    pub(super) fn quoting_all(before: &str, argument: &[u8], after: &str) -> Self {
        Self::of(|out| write::error_bytes(out, &[before.as_bytes(), c_string(argument), after.as_bytes()]))
    }

    pub(super) fn into_outcome(self) -> Outcome {
        Outcome::Reply(Bytes::copy_from_slice(self.bytes()))
    }

    /// Creates the reply `+OK`.
    pub(super) fn ok() -> Self {
        Self::of(|out| write::simple(out, "OK"))
    }

    /// Creates an integer reply.
    pub(super) fn number(value: u64) -> Self {
        Self::of(|out| number(out, value))
    }

    /// Creates a bulk string reply.
    pub(super) fn bulk(text: &[u8]) -> Self {
        Self::of(|out| write::bulk(out, text))
    }

    /// Creates a reply that is an array of bulk strings.
    pub(super) fn list(items: impl IntoIterator<Item: AsRef<[u8]>>) -> Self {
        let items: Vec<_> = items.into_iter().collect();
        Self::of(|out| write::request(out, &items))
    }

    pub(super) fn bytes(&self) -> &[u8] {
        match self {
            Self::Canonical(bytes) | Self::Encoded(bytes) => bytes,
            Self::Own(bytes) => bytes,
            Self::InChunks => &[],
        }
    }

    pub(super) fn len(&self) -> usize {
        self.bytes().len()
    }

    /// Returns whether this is an error reply.
    pub(super) fn is_error(&self) -> bool {
        self.bytes().first() == Some(&b'-')
    }

    /// Returns the text of an error reply, starting with its code. The text ends early if it quotes client
    /// bytes that are not valid UTF-8.
    pub(super) fn error_text(&self) -> &str {
        let bytes = self.bytes().get(1..).unwrap_or_default();
        bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid().trim_end())
    }

    /// Appends the reply to `out`, converting it to RESP2 if `protocol` requires that.
    pub(super) fn render(&self, protocol: Protocol, out: &mut Vec<u8>) {
        match protocol {
            Protocol::Resp3 => out.extend_from_slice(self.bytes()),
            Protocol::Resp2 => {
                if downgrade(self.bytes(), out).is_err() {
                    write::error(
                        out,
                        "ERR the command ran, and the state machine's reply to it is not RESP3",
                    );
                }
            }
        }
    }
}

/// Appends an integer reply. RESP integers are signed, so values above `i64::MAX` are clamped.
pub(super) fn number(out: &mut Vec<u8>, number: u64) {
    write::integer(out, i64::try_from(number).unwrap_or(i64::MAX));
}

/// Appends the given key-value pairs as bulk strings, for use inside a map reply.
pub(super) fn fields<'a>(out: &mut Vec<u8>, pairs: impl IntoIterator<Item = (&'a str, &'a str)>) {
    for (key, value) in pairs {
        write::bulk(out, key.as_bytes());
        write::bulk(out, value.as_bytes());
    }
}

/// Returns the reply for a request that ended with `outcome`. `slot` is the hash slot of the request's first
/// key, which a `MOVED` error needs.
#[deny(clippy::wildcard_enum_match_arm)]
pub(super) fn of_outcome(outcome: Outcome, slot: u16, redirect: bool, node: &Look<'_>) -> Reply {
    match outcome {
        Outcome::Reply(bytes) => Reply::Canonical(bytes),
        Outcome::Piece(_) => Reply::InChunks,
        Outcome::SessionOpened(session) => Reply::number(session),
        Outcome::SessionClosed | Outcome::Transferred => Reply::ok(),
        Outcome::Reconfigured(index) | Outcome::Applied(index) | Outcome::ReadIndex(index) => {
            Reply::number(index)
        }
        Outcome::Raised(version) => Reply::number(version.cluster.into()),
        Outcome::Session(error) => Reply::error(session_error(error)),
        Outcome::Refused(Refused::NotLeader(leader)) => match node.members.get(&leader) {
            Some(member) if redirect => moved(slot, &member.client),
            _ => Reply::of(|out| {
                let text =
                    alloc::format!("TRYAGAIN node {leader} leads and the command could not be sent on to it");
                write::error(out, &text);
            }),
        },
        Outcome::Refused(Refused::Change(reason)) => refused_because(change_code(&reason), &reason),
        Outcome::Refused(Refused::Transfer(reason)) => refused_because("ERR", &reason),
        Outcome::Refused(Refused::Raise(reason)) => refused_because("ERR", &reason),
        Outcome::Unreadable(why) => refused_because("ERR", &alloc::string::String::from_utf8_lossy(&why)),
        Outcome::Refused(refused) => Reply::error(refusal(refused)),
        Outcome::Undetermined if planted!("undetermined-is-try-again") => {
            Reply::error(refusal(Refused::Busy))
        }
        Outcome::Undetermined => Reply::error(
            "UNDETERMINED the command may have been done or not: its time was up, or this node lost track of it",
        ),
        _ => Reply::error("UNDETERMINED the node has given an unknown answer"),
    }
}

/// Returns a `MOVED` error that redirects the client to the leader at `address`.
pub(super) fn moved(slot: u16, address: &str) -> Reply {
    // Use Redis's format: an IPv6 host has no brackets, and the port follows the last colon.
    let (host, port) = split_address(address);
    Reply::of(|out| write::error(out, &alloc::format!("MOVED {slot} {host}:{port}")))
}

fn refused_because(code: &str, reason: &impl core::fmt::Display) -> Reply {
    Reply::of(|out| write::error(out, &alloc::format!("{code} {reason}; nothing was done")))
}

/// Returns the error code for a refused membership change. The code tells the client whether a retry can help.
fn change_code(reason: &ChangeRefused) -> &'static str {
    match reason {
        ChangeRefused::UnderWay { .. } | ChangeRefused::TooEarly => "TRYAGAIN",
        ChangeRefused::NotCaughtUp { .. } => "BEHIND",
        ChangeRefused::Unreachable(_) | ChangeRefused::CouldNotCommit { .. } => "UNREACHABLE",
        _ => "ERR",
    }
}

/// The error for a command that needs a feature which the driver lacks, such as driver requests or pub/sub
/// delivery.
pub(super) const NO_DRIVER: &str = "ERR the driver of this server does not support the command";

/// The error for a command that is not allowed between MULTI and EXEC.
pub(super) const NOT_IN_TRANSACTION: &str = "ERR Command not allowed inside a transaction";

/// The error of a node that is still loading its data from disk. Clients recognize Redis's code `LOADING`, and
/// retry.
pub(super) const LOADING: &str = "LOADING this node is loading its data; nothing was done";

/// Returns the error for a command that followed a refused write in the same pipeline.
pub(super) fn after_refusal() -> Reply {
    Reply::error(refusal(Refused::AfterRefusal))
}

#[deny(clippy::wildcard_enum_match_arm)]
fn refusal(refused: Refused) -> &'static str {
    match refused {
        Refused::NotLeader(_) => "TRYAGAIN another node leads",
        Refused::NoLeader => "CLUSTERDOWN no leader is known; nothing was done",
        Refused::Busy => "TRYAGAIN too many commands wait already; nothing was done",
        Refused::TooLarge => "ERR the command is longer than a log entry may be; nothing was done",
        Refused::DiskFull => {
            "MISCONF the disk has no room for the log, or cannot be used: see writes_refused in INFO, then write again; nothing was done, and reads go on"
        }
        Refused::AfterRefusal => {
            "TRYAGAIN an earlier command of this pipeline was refused; this one was not done"
        }
        Refused::Stopping => "CLUSTERDOWN this node is stopping; nothing was done",
        Refused::TimedOut => "TRYAGAIN the read did not get its answer in time",
        Refused::Transferring => "TRYAGAIN the leader is handing over; nothing was done",
        Refused::NotRaised => {
            "ERR the command needs a newer cluster version: upgrade every node, then run 'quorate upgrade'"
        }
        Refused::TooManyBlocked => {
            "TRYAGAIN too many commands are blocked, or they wait for too many keys; nothing was done"
        }
        Refused::Doubted => {
            "CLUSTERDOWN the state of this node may be wrong; nothing was done, so use another node"
        }
        Refused::Split => {
            "ERR the states of the nodes differ, so the cluster takes no writes; nothing was done. The warnings of the \
             leader say which nodes differ, and what to do"
        }
        Refused::EntryPanics => {
            "ERR an entry of the log panics, so the cluster takes no writes; nothing was done. The warnings of the leader \
             say which entry, and what to do"
        }
        Refused::Change(_) => "ERR the membership cannot be changed like this; nothing was done",
        Refused::Transfer(_) => "ERR leadership cannot be handed over; nothing was done",
        Refused::Raise(_) => "ERR the cluster's version cannot be raised now; nothing was done",
        _ => "ERR the command was refused; nothing was done",
    }
}

#[deny(clippy::wildcard_enum_match_arm)]
fn session_error(error: SessionError) -> &'static str {
    match error {
        SessionError::Expired => {
            "SESSIONEXPIRED no such session: it was never opened, was closed, or was idle for too long; this time the \
             command was not done"
        }
        SessionError::Stale => {
            "STALESEQ the client has acknowledged the reply to this number; this time the command was not done"
        }
        SessionError::BeyondWindow => {
            "SESSIONWINDOW the number is too far above the acknowledged ones; the command was not done"
        }
        SessionError::RepliesFull => {
            "SESSIONFULL the replies kept for the session take all its space: acknowledge some; the command was not done"
        }
        SessionError::TooMany => "SESSIONLIMIT all sessions are taken; no session was opened",
        SessionError::ReplyDropped => {
            "STALESEQ the command has run, and its reply was dropped because sessions keep too much; it did not run again"
        }
        SessionError::KeyReused | SessionError::KeysFull | _ => "ERR the session does not admit the command",
    }
}

/// Returns the error reply for input that violates the protocol or exceeds its size limits.
pub(super) fn of_protocol_error(error: ProtocolError, is_logged_in: bool) -> Reply {
    Reply::of(|out| match error {
        ProtocolError::MultibulkLength if !is_logged_in => {
            write::error(out, "ERR Protocol error: unauthenticated multibulk length")
        }
        ProtocolError::BulkLength | ProtocolError::TooBigRequest if !is_logged_in => {
            write::error(out, "ERR Protocol error: unauthenticated bulk length")
        }
        // Redis quotes the unexpected byte verbatim, even if it is not valid UTF-8.
        ProtocolError::ExpectedDollar(got) => {
            write::error_bytes(out, &[b"ERR Protocol error: expected '$', got '", &[got], b"'"]);
        }
        other => write::error(out, &alloc::format!("ERR {other}")),
    })
}

/// Returns `text` up to the first NUL byte, to match Redis, which formats errors as C strings.
fn c_string(text: &[u8]) -> &[u8] {
    text.split(|&byte| byte == 0).next().unwrap_or_default()
}

impl From<CommandError> for Reply {
    fn from(error: CommandError) -> Self {
        Self::of(|out| error.reply(out))
    }
}
