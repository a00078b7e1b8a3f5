//! What enters a group's log for its shards: `opcode · kind u8 · CBOR`. As a query, a change is only checked.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{Group, GroupId};
use crate::command::Call;
use crate::raft::LogIndex;

pub(crate) const WRITE: u8 = 0x48;
pub(crate) const READ: u8 = 0xca;

/// The code of the error for a group that was restored elsewhere.
pub(crate) const REPLACED: &str = "REPLACED";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A whole table, a [`Report`], and [`News`].
    Setup,
    Report,
    Learn,
    /// Queries: for the table; for a slot and `None` its number of keys, and otherwise so many of them.
    Table,
    Keys,
}

impl Kind {
    pub(crate) fn call(self, body: &[u8], writes: bool) -> Call {
        crate::kv::scripted::call_of([&[if writes { WRITE } else { READ }, self as u8], body].concat().into())
    }

    pub(crate) fn split(packed: &[u8]) -> Option<(Self, &[u8])> {
        let (kind, body) = packed.split_first()?;
        Some((
            *[Self::Setup, Self::Report, Self::Learn, Self::Table, Self::Keys].get(usize::from(*kind))?,
            body,
        ))
    }
}

/// From a leader to its own group.
#[derive(Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) row: Group,
    pub(crate) unreached: BTreeMap<GroupId, String>,
    pub(crate) is_replaced: bool,
}

/// From a leader to another group.
#[derive(Serialize, Deserialize)]
pub(crate) struct News {
    pub(crate) id: u128,
    pub(crate) from: GroupId,
    pub(crate) to: GroupId,
    pub(crate) row: Group,
    pub(crate) messages: Vec<Relayed>,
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
