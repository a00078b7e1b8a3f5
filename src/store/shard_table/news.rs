//! What enters a group's log for its shards: `opcode · kind u8 · CBOR`. As a query, a change is only checked.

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

/// The word of SHARD SIZES that asks for the bytes of all keys without an expiry time.
pub(crate) const LASTING: &str = "lasting";

/// The code of the error for a group that was restored elsewhere.
pub(crate) const REPLACED: &str = "REPLACED";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// An order, a [`Report`], [`News`], an [`Offer`], and a [`Piece`] with its bytes behind it.
    Order,
    Report,
    Learn,
    Offer,
    Piece,
    /// Queries: for the table; for a slot and `None` its number of keys, and otherwise so many of them.
    Table,
    Keys,
    /// A query for the bytes of slots, from a place on.
    Sizes,
    /// [`Scripts`], from level 3 of the store on.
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

/// The receiver, and the era of the sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Address {
    pub(crate) id: u128,
    pub(crate) group: GroupId,
    pub(crate) era: Epoch,
}

/// Asks the target before slots pause.
#[derive(Serialize, Deserialize)]
pub(crate) struct Offer {
    pub(crate) to: Address,
    pub(crate) bytes: u64,
    /// The source's level of the store, and the digests of its row.
    pub(crate) level: u64,
    pub(crate) digests: [u64; 3],
    /// From level 3 on: the slots, and the source's bytes of all keys and of those without an expiry time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) details: Option<(Slots, [u64; 2])>,
}

/// Texts of scripts for the target of a move, each with the number of its shelf.
#[derive(Serialize, Deserialize)]
pub(crate) struct Scripts {
    pub(crate) to: Address,
    pub(crate) texts: Vec<Text>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Text(pub(crate) u8, #[serde(with = "serde_bytes")] pub(crate) Vec<u8>);

/// A part of a parcel of keys.
#[derive(Serialize, Deserialize)]
pub(crate) struct Piece {
    pub(crate) to: Address,
    pub(crate) from: GroupId,
    pub(crate) of: Move,
    pub(crate) cursor: Cursor,
    /// In the last piece: the last place that the parcel covers.
    pub(crate) last: Option<u64>,
    /// The source's log time, and its offset of Unix time.
    pub(crate) time: (Millis, i64),
}

/// From a leader to its own group.
#[derive(Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) row: Group,
    pub(crate) unreached: BTreeMap<GroupId, String>,
    pub(crate) stall: Option<String>,
    pub(crate) is_replaced: bool,
}

/// From a leader to another group.
#[derive(Serialize, Deserialize)]
pub(crate) struct News {
    pub(crate) from: GroupId,
    pub(crate) to: Address,
    pub(crate) slots: Vec<(Slots, Epoch)>,
    pub(crate) row: Group,
    pub(crate) messages: Vec<Relayed>,
    /// For [`Sender`].
    #[serde(skip_deserializing)]
    pub(crate) keys: Option<u64>,
}

/// What a node notes of [`News`] before the store sees them. Only the node reads the number of keys, so that field
/// is no part of the format of the log.
#[derive(Deserialize)]
pub(crate) struct Sender {
    pub(crate) from: GroupId,
    pub(crate) to: Address,
    pub(crate) row: Group,
    #[serde(default)]
    pub(crate) keys: Option<u64>,
}

/// The entry that has published a message, and its number within that.
pub(crate) type Position = (LogIndex, u64);

/// A message of PUBLISH: its position, its channel and its payload.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Relayed(
    pub(crate) Position,
    #[serde(with = "serde_bytes")] pub(crate) Vec<u8>,
    #[serde(with = "serde_bytes")] pub(crate) Vec<u8>,
);

impl Relayed {
    /// About the bytes that it takes.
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
