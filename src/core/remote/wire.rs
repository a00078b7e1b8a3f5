//! The messages between a client and a door. Each is the payload of one frame, and begins with a byte for its kind.
//! `src/docs/reference/client_protocol.md` has the layout, and `golden.txt` holds it to its bytes.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::{Buf, BufMut, Bytes};

use super::OrderError;
use crate::clerk::CallError;
use crate::codec::forward::{refused, refused_code, session_code, session_error};
use crate::raft::NodeId;
use crate::replica::{Outcome, SessionId};
use crate::time::Micros;

/// The highest version of the protocol that this build speaks. It also speaks all lower ones.
pub(crate) const VERSION: u16 = 2;

/// The first version in which a door sends [`Notice::Doors`].
pub(crate) const HAS_DOORS: u16 = 2;

/// The most members in a [`DoorList`], and the most addresses of each.
pub(crate) const MAX_LISTED: usize = 32;
const MAX_ADDRESSES: usize = 2;

const MAGIC: &[u8; 7] = b"quorate";

/// The longest token, in bytes.
pub(crate) const MAX_TOKEN: usize = 8 << 10;

/// The longest first frame of either side, in bytes.
pub(crate) const MAX_GREETING: usize = 12 << 10;

/// The most bytes of a message apart from its command, its query or its reply.
pub(crate) const MAX_HEAD: usize = 64;

/// The longest reply, in bytes.
pub(crate) const MAX_REPLY: usize = 1 << 30;

/// The most characters that are shown of the other side's text.
const MAX_TEXT: usize = 1000;

/// What to tell a user whose greeting gets no answer of a door.
pub(crate) const NO_DOOR: &str =
    "it does not speak the protocol for clients; is this the port that the node serves to them?";

/// A message that can be sent.
pub(crate) trait Message {
    /// Appends the fixed fields to `head`, and returns the bytes that follow them.
    fn encode(self, head: &mut Vec<u8>) -> Bytes;
}

/// The first message of a client. It has no `Debug`, because of the token.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Greeting {
    pub(crate) version: u16,
    pub(crate) cluster: String,
    pub(crate) token: String,
    /// Whether the connection is for [orders](super::Order).
    pub(crate) is_admin: bool,
}

/// Each later message of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Question {
    pub(crate) id: u64,
    pub(crate) ask: Ask,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Ask {
    Open {
        nonce: Bytes,
    },
    Close {
        session: SessionId,
    },
    Write {
        session: SessionId,
        seq: u64,
        ack: u64,
        command: Bytes,
    },
    Read {
        query: Bytes,
    },
    /// A read that waits, for at most `wait`, until the hash of its reply is not `seen`.
    Watch {
        seen: u128,
        wait: Micros,
        query: Bytes,
    },
    /// The CBOR of an [`Order`](super::Order).
    Order(Bytes),
}

/// A message of a door.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Notice {
    Welcome {
        version: u16,
        cluster: u128,
        max_command: u32,
    },
    /// The door reads nothing further from this connection, and answers nothing further.
    Farewell(Reason, String),
    /// The door is still working for this connection.
    Pulse,
    Answer(u64, Answer),
    Doors(DoorList),
}

/// The doors of all members that correspond to the door that sends this list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DoorList {
    pub(crate) has_tls: bool,
    /// The port at which the sender listens.
    pub(crate) port: u16,
    /// A member has no address if the sender knows no such door of it.
    pub(crate) members: Vec<(NodeId, Vec<String>)>,
}

impl DoorList {
    fn encode(&self, head: &mut Vec<u8>) {
        head.put_slice(&[14, self.has_tls.into()]);
        head.put_u16_le(self.port);
        for (id, addresses) in &self.members {
            head.put_u64_le(id.0);
            head.put_u8(addresses.len() as u8);
            for address in addresses {
                // The configuration limits the length of a host.
                head.put_u16_le(address.len() as u16);
                head.put_slice(address.as_bytes());
            }
        }
    }

    /// Skips what is beyond the limits, which a later version may raise.
    fn decode(mut from: Bytes) -> Option<Self> {
        let (has_tls, port) = (from.try_get_u8().ok()? != 0, from.try_get_u16_le().ok()?);
        let mut members = Vec::new();
        while !from.is_empty() && members.len() < MAX_LISTED {
            let (id, count) = (NodeId(from.try_get_u64_le().ok()?), from.try_get_u8().ok()?);
            let mut addresses = (0..count).map(|_| take_string(&mut from)).collect::<Option<Vec<_>>>()?;
            addresses.truncate(MAX_ADDRESSES);
            members.push((id, addresses));
        }
        Some(Self { has_tls, port, members })
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Answer {
    /// What the node has said. An empty reply to a watch means that nothing has changed.
    Outcome(Outcome),
    /// The request has not run, and asking again would not help.
    Rejected(CallError),
    /// Like `Rejected`, for a command or a query that the node's build does not know. Has the cluster's feature level.
    Unreadable(u64, String),
    /// An order has failed.
    Failed(OrderError),
}

/// Why a door ends a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reason {
    /// The door cannot serve at present. A client takes an unknown reason for this one.
    Unavailable = 0,
    Malformed = 1,
    OtherCluster = 2,
    Denied = 3,
    /// The door belongs to a host, which has no such group.
    NoGroup = 4,
}

/// Returns the other side's text in a form that cannot end a line of a log.
pub(crate) fn text(bytes: &[u8]) -> String {
    let line = String::from_utf8_lossy(bytes);
    line.chars().take(MAX_TEXT).map(|it| if it.is_control() { '?' } else { it }).collect()
}

fn take_string(from: &mut Bytes) -> Option<String> {
    let len = usize::from(from.try_get_u16_le().ok()?);
    let string = core::str::from_utf8(from.get(..len)?).ok()?.into();
    from.advance(len);
    Some(string)
}

impl Message for Greeting {
    fn encode(self, head: &mut Vec<u8>) -> Bytes {
        head.put_u8(0);
        head.put_slice(MAGIC);
        head.put_u16_le(self.version);
        for string in [self.cluster, self.token] {
            // The client's settings limit both lengths.
            head.put_u16_le(string.len() as u16);
            head.put_slice(string.as_bytes());
        }
        if self.is_admin {
            head.put_u8(1);
        }
        Bytes::new()
    }
}

impl Greeting {
    /// Ignores the bytes after the last field, which a later version may add.
    pub(crate) fn decode(mut from: Bytes) -> Option<Self> {
        from.strip_prefix(&[0])?.strip_prefix(MAGIC)?;
        from.advance(1 + MAGIC.len());
        let version = from.try_get_u16_le().ok().filter(|it| *it > 0)?;
        let (cluster, token) = (take_string(&mut from)?, take_string(&mut from)?);
        Some(Self { version, cluster, token, is_admin: from.first() == Some(&1) })
    }
}

impl Message for Question {
    fn encode(self, head: &mut Vec<u8>) -> Bytes {
        let mut begin = |kind, numbers: &[u64]| {
            head.put_u8(kind);
            head.put_u64_le(self.id);
            numbers.iter().for_each(|number| head.put_u64_le(*number));
        };
        match self.ask {
            Ask::Open { nonce } => {
                begin(1, &[]);
                nonce
            }
            Ask::Close { session } => {
                begin(2, &[session]);
                Bytes::new()
            }
            Ask::Write { session, seq, ack, command } => {
                begin(3, &[session, seq, ack]);
                command
            }
            Ask::Read { query } => {
                begin(4, &[]);
                query
            }
            Ask::Watch { seen, wait, query } => {
                begin(5, &[wait]);
                head.put_u128_le(seen);
                query
            }
            Ask::Order(order) => {
                begin(6, &[]);
                order
            }
        }
    }
}

impl Question {
    pub(crate) fn decode(mut from: Bytes) -> Option<Self> {
        let kind = from.try_get_u8().ok()?;
        let mut number = || from.try_get_u64_le().ok();
        let id = number()?;
        let ask = match kind {
            1 if (16..=64).contains(&from.len()) => Ask::Open { nonce: from },
            2 => Ask::Close { session: from.try_get_u64_le().ok().filter(|_| from.is_empty())? },
            3 => {
                let mut number = || from.try_get_u64_le().ok();
                Ask::Write { session: number()?, seq: number()?, ack: number()?, command: from }
            }
            4 => Ask::Read { query: from },
            5 => Ask::Watch {
                wait: from.try_get_u64_le().ok()?,
                seen: from.try_get_u128_le().ok()?,
                query: from,
            },
            6 => Ask::Order(from),
            _ => return None,
        };
        Some(Self { id, ask })
    }
}

impl Message for Notice {
    fn encode(self, head: &mut Vec<u8>) -> Bytes {
        match self {
            Self::Welcome { version, cluster, max_command } => {
                head.put_u8(0);
                head.put_slice(MAGIC);
                head.put_u16_le(version);
                head.put_u128_le(cluster);
                head.put_u32_le(max_command);
                Bytes::new()
            }
            Self::Farewell(reason, text) => {
                head.put_slice(&[1, reason as u8]);
                text.into()
            }
            Self::Pulse => {
                head.put_u8(2);
                Bytes::new()
            }
            Self::Answer(id, answer) => answer.encode(id, head),
            Self::Doors(list) => {
                list.encode(head);
                Bytes::new()
            }
        }
    }
}

impl Notice {
    pub(crate) fn decode(mut from: Bytes) -> Option<Self> {
        Some(match from.try_get_u8().ok()? {
            0 => {
                let mut from = from.strip_prefix(MAGIC)?;
                Self::Welcome {
                    version: from.try_get_u16_le().ok()?,
                    cluster: from.try_get_u128_le().ok()?,
                    max_command: from.try_get_u32_le().ok()?,
                }
            }
            1 => {
                let code = from.try_get_u8().ok()?;
                let known = [Reason::Malformed, Reason::OtherCluster, Reason::Denied, Reason::NoGroup];
                let reason = known.into_iter().find(|it| *it as u8 == code);
                Self::Farewell(reason.unwrap_or(Reason::Unavailable), text(&from))
            }
            2 => Self::Pulse,
            14 => Self::Doors(DoorList::decode(from)?),
            kind => Self::Answer(from.try_get_u64_le().ok()?, Answer::decode(kind, from)?),
        })
    }
}

impl Answer {
    fn encode(self, id: u64, head: &mut Vec<u8>) -> Bytes {
        let mut message = |kind, numbers: &[u64], rest: Bytes| {
            head.put_u8(kind);
            head.put_u64_le(id);
            numbers.iter().for_each(|number| head.put_u64_le(*number));
            rest
        };
        match self {
            Self::Outcome(Outcome::Reply(reply)) => message(3, &[], reply),
            Self::Outcome(Outcome::SessionOpened(session)) => message(4, &[session], Bytes::new()),
            Self::Outcome(Outcome::SessionClosed) => message(5, &[], Bytes::new()),
            Self::Outcome(Outcome::Session(why)) => message(6, &[session_code(why)], Bytes::new()),
            Self::Outcome(Outcome::Refused(why)) => message(7, &[refused_code(why)], Bytes::new()),
            Self::Rejected(CallError::Denied(why)) => message(9, &[], why.into()),
            Self::Unreadable(level, why) => message(10, &[level], why.into()),
            Self::Rejected(CallError::NotUpgraded { needed, cluster }) => {
                message(11, &[needed, cluster], Bytes::new())
            }
            Self::Rejected(CallError::Panicked(why)) => message(12, &[], why.into()),
            Self::Failed(error) => message(13, &[error.may_have_run.into()], error.text.into()),
            // "Unknown" is never a wrong answer.
            Self::Outcome(_) | Self::Rejected(_) => message(8, &[], Bytes::new()),
        }
    }

    fn decode(kind: u8, mut from: Bytes) -> Option<Self> {
        let mut number = || from.try_get_u64_le().ok();
        Some(match kind {
            4 => Self::Outcome(Outcome::SessionOpened(number()?)),
            5 => Self::Outcome(Outcome::SessionClosed),
            6 => Self::Outcome(Outcome::Session(session_error(number()?)?)),
            7 => Self::Outcome(Outcome::Refused(refused(number()?)?)),
            8 => Self::Outcome(Outcome::Undetermined),
            10 => Self::Unreadable(number()?, text(&from)),
            11 => Self::Rejected(CallError::NotUpgraded { needed: number()?, cluster: number()? }),
            13 => Self::Failed(OrderError { may_have_run: number()? != 0, text: text(&from) }),
            3 => Self::Outcome(Outcome::Reply(from)),
            9 => Self::Rejected(CallError::Denied(text(&from))),
            12 => Self::Rejected(CallError::Panicked(text(&from))),
            _ => return None,
        })
    }
}
