//! The formats of the log entries for sharding, which are also the messages between groups.
//!
//! An entry is encoded as `opcode · kind u8 · CBOR`. If a change is sent with the read opcode, the store only
//! checks it and does not apply it.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{Cursor, Epoch, Group, GroupId, Move, Slots};
use crate::command::Call;
use crate::raft::LogIndex;
use crate::time::Millis;

pub(crate) const WRITE: u8 = 0x48;
pub(crate) const READ: u8 = 0xca;

/// The argument of SHARD SIZES that asks for the total size of all keys without an expiry time.
pub(crate) const LASTING: &str = "lasting";

/// The error code that tells the sender of gossip that its group was restored elsewhere or given up.
pub(crate) const REPLACED: &str = "REPLACED";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The first five kinds are writes. Their bodies are, in order: an admin command, a [`Report`], [`News`],
    /// an [`Offer`], and a [`Piece`] followed by the bytes of its chunk.
    Order,
    Report,
    Learn,
    Offer,
    Piece,
    /// `Table` is a query for the shard table. `Keys` is a query with a slot and an optional limit: it lists up
    /// to that many keys of the slot, or counts them if the limit is `None`.
    Table,
    Keys,
    /// A query for the size in bytes of each slot, starting at a given key position.
    Sizes,
    /// A write whose body is [`Scripts`]. It exists from feature level 3 on.
    Scripts,
}

impl Kind {
    pub(crate) fn call(self, body: &[u8], writes: bool) -> Call {
        let packed = [&[if writes { WRITE } else { READ }, self as u8], body].concat().into();
        if writes { Call::Write(packed) } else { Call::Read(packed) }
    }

    pub(crate) fn split(packed: &[u8]) -> Option<(Self, &[u8])> {
        let (kind, body) = packed.split_first()?;
        Some((
            *[
                Self::Order,
                Self::Report,
                Self::Learn,
                Self::Offer,
                Self::Piece,
                Self::Table,
                Self::Keys,
                Self::Sizes,
                Self::Scripts,
            ]
            .get(usize::from(*kind))?,
            body,
        ))
    }
}

/// The header of a message to a group: the receiver's sharded cluster id and group id, and the sender's era
/// (the epoch of its last repair).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Address {
    pub(crate) id: u128,
    pub(crate) group: GroupId,
    pub(crate) era: Epoch,
}

/// Asks the target of a migration whether it can take the slots, before the source stops serving them.
#[derive(Serialize, Deserialize)]
pub(crate) struct Offer {
    pub(crate) to: Address,
    pub(crate) bytes: u64,
    /// `level` is the source's feature level. `digests` are the checksums of its users, functions and settings.
    pub(crate) level: u64,
    pub(crate) digests: [u64; 3],
    /// The offered slots, and the source's total bytes of all keys and of keys without an expiry time. Sent
    /// from feature level 3 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) details: Option<(Slots, [u64; 2])>,
}

/// Cached scripts that the source of a migration sends to the target. Each script comes with the number of its
/// cache tier (`Shelf`).
#[derive(Serialize, Deserialize)]
pub(crate) struct Scripts {
    pub(crate) to: Address,
    pub(crate) texts: Vec<Text>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Text(pub(crate) u8, #[serde(with = "serde_bytes")] pub(crate) Vec<u8>);

/// The header of one chunk of a batch of migrating keys. The bytes of the chunk follow the header.
#[derive(Serialize, Deserialize)]
pub(crate) struct Piece {
    pub(crate) to: Address,
    pub(crate) from: GroupId,
    pub(crate) of: Move,
    pub(crate) cursor: Cursor,
    /// The last key position that the batch covers. Set only in the last chunk of the batch.
    pub(crate) last: Option<u64>,
    /// The source's log time, and the offset of Unix time from that log time, both in milliseconds. The target
    /// needs them to convert expiry times.
    pub(crate) time: (Millis, i64),
}

/// A status update that a leader writes to its own group's log: the group's description, the unreachable
/// groups, and whether its migration is stuck.
#[derive(Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) row: Group,
    pub(crate) unreached: BTreeMap<GroupId, String>,
    pub(crate) stall: Option<String>,
    pub(crate) is_replaced: bool,
}

/// A gossip message from a leader to another group: the sender's slots, its description, and relayed pub/sub
/// messages.
#[derive(Serialize, Deserialize)]
pub(crate) struct News {
    pub(crate) from: GroupId,
    pub(crate) to: Address,
    pub(crate) slots: Vec<(Slots, Epoch)>,
    pub(crate) row: Group,
    pub(crate) messages: Vec<Relayed>,
    /// Whether the sender has dropped messages for the receiver, whose nodes then close their subscribers. That changes no
    /// replicated state, so a build may ignore this field.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub(crate) has_gap: bool,
    /// The sender's number of keys. Only [`Sender`] decodes this field, and the store ignores it.
    #[serde(skip_deserializing)]
    pub(crate) keys: Option<u64>,
}

/// The fields of [`News`] that the receiving node records before it passes the message to the store. Only the
/// node reads the number of keys, so that field is not part of the log format.
#[derive(Deserialize)]
pub(crate) struct Sender {
    pub(crate) from: GroupId,
    pub(crate) to: Address,
    pub(crate) row: Group,
    #[serde(default)]
    pub(crate) keys: Option<u64>,
}

/// The position of a pub/sub message: the index of the log entry that published it, and its sequence number
/// within that entry.
pub(crate) type Position = (LogIndex, u64);

/// A pub/sub message that is relayed to other groups: its position, its channel and its payload.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Relayed(
    pub(crate) Position,
    #[serde(with = "serde_bytes")] pub(crate) Vec<u8>,
    #[serde(with = "serde_bytes")] pub(crate) Vec<u8>,
);

impl Relayed {
    /// Returns the approximate size of the message in bytes, including overhead.
    pub(crate) fn size(&self) -> usize {
        self.1.len() + self.2.len() + 96
    }
}

pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    let mut out = Vec::new();
    ciborium::into_writer(value, &mut out).expect("memory takes any bytes");
    out
}

pub(crate) fn decode<T: DeserializeOwned>(mut bytes: &[u8]) -> Option<T> {
    ciborium::from_reader(&mut bytes).ok().filter(|_| bytes.is_empty())
}
