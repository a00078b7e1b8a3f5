//! The store's part of [sharding](crate::shard).
//!
//! Each group of a sharded cluster keeps a shard table in its replicated state, which says which group holds
//! each slot. This file has that state, and the outbox of published messages that the leader relays to other
//! groups.
//!
//! * `commands`: the writes and queries of SHARD, which change or read the table.
//! * `arrival`: how the target of a slot migration receives keys.
//! * `serving`: the refusal of commands whose keys this group does not serve.

mod arrival;
pub(super) mod commands;
pub(super) mod serving;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::KvStore;
use crate::internal::checksum;
use crate::raft::LogIndex;
use crate::replica::Context;
use crate::shard_table::news::{self, Position, Relayed};
use crate::shard_table::{GroupId, Table};
use crate::time::Millis;

/// The maximum total size of the published messages that wait to be relayed to other groups, in bytes.
const OUTBOX_BYTES: usize = 16 << 20;

/// The maximum time for which a published message waits to be relayed to other groups, in milliseconds.
const OUTBOX_MS: Millis = 10_000;

/// The additional replicated state of a store that is a group of a sharded cluster.
#[derive(Clone)]
pub(super) struct Sharding {
    table: Arc<Table>,
    digest_of_table: u128,
    /// For each other group, its generation and the position of its last relayed message that was published
    /// here. This prevents publishing a message twice.
    heard: Arc<BTreeMap<GroupId, (u64, Position)>>,
}

impl Sharding {
    fn new(table: Table, heard: Arc<BTreeMap<GroupId, (u64, Position)>>) -> Self {
        Self { digest_of_table: checksum::wide(&table.encode(), 0), table: table.into(), heard }
    }

    /// Returns whether this group holds the slot of `key`. This is false for a key that is still migrating in,
    /// and for a key that a migration has left behind.
    pub(super) fn holds(&self, key: &[u8]) -> bool {
        self.table.holder(crate::slot::of_key(key)) == self.table.own
    }

    pub(super) fn keeps_any(&self) -> bool {
        !self.table.kept().is_empty()
    }

    /// Returns whether `key` is in a slot that a repair has taken away from this group, and whose keys the
    /// group still keeps.
    pub(super) fn keeps(&self, key: &[u8]) -> bool {
        crate::shard_table::contains(self.table.kept(), crate::slot::of_key(key))
    }

    pub(super) fn digest(&self) -> u128 {
        self.heard.iter().fold(self.digest_of_table, |sum, (&group, &(generation, (index, number)))| {
            sum ^ checksum::wide(
                [generation, index, number].map(u64::to_le_bytes).as_flattened(),
                group.into(),
            )
        })
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend(news::encode(&(&*self.table, &*self.heard)));
    }

    pub(super) fn decode(from: &mut &[u8]) -> Option<Self> {
        let (table, heard): (Table, _) = ciborium::from_reader(from).ok()?;
        table.is_valid().then(|| Self::new(table, Arc::new(heard)))
    }
}

/// The messages that were recently published in this group, for relaying to other groups. The outbox is not
/// replicated state, but every node fills it from the log, so a new leader can continue relaying.
#[derive(Default)]
pub(super) struct Outbox {
    messages: VecDeque<(Millis, Relayed)>,
    bytes: usize,
    /// The position of the last message that was dropped because the outbox was full.
    displaced: Position,
    /// The position of the last message that was dropped for any reason.
    dropped: Position,
    /// The index of the last entry by which another group has said that this group has missed messages.
    gap: LogIndex,
}

impl KvStore {
    /// Returns the shard table, or `None` if the store is not a group of a sharded cluster.
    pub fn shard_table(&self) -> Option<&Arc<Table>> {
        self.sharding.as_ref().map(|it| &it.table)
    }

    pub(crate) fn level(&self) -> u64 {
        self.level
    }

    /// Returns the tree position of the first key that this group should remove: a key that a migration has
    /// left behind, or that an operator has dropped.
    pub(crate) fn first_foreign_key(&self) -> Option<u64> {
        self.shard_table()?.foreign().into_iter().find_map(|it| self.first_key_in(it))
    }

    /// Queues a published message for relaying to the other groups. Drops the oldest messages if they are too
    /// old or the outbox is full.
    pub(super) fn relay(&mut self, at: Context, channel: &[u8], payload: &[u8]) {
        let Outbox { messages, bytes, displaced, dropped, .. } = &mut self.outbox;
        let number = messages
            .back()
            .map(|(_, it)| it.0)
            .filter(|last| last.0 == at.index)
            .map_or(0, |last| last.1 + 1);
        while let Some((time, first)) = messages.front()
            && (*bytes > OUTBOX_BYTES + first.size() || time + OUTBOX_MS < at.unix_ms)
        {
            if time + OUTBOX_MS >= at.unix_ms {
                *displaced = first.0;
            }
            *dropped = first.0;
            *bytes -= first.size();
            messages.pop_front();
        }
        let message = Relayed((at.index, number), channel.into(), payload.into());
        *bytes += message.size();
        messages.push_back((at.unix_ms, message));
    }

    pub(crate) fn last_displaced_message(&self) -> Position {
        self.outbox.displaced
    }

    /// Returns the position of the last message that can no longer be relayed.
    pub(crate) fn last_lost_message(&self) -> Position {
        let all = &self.outbox.messages;
        let too_old = all.partition_point(|(time, _)| time + OUTBOX_MS < self.time.log_ms);
        all.range(..too_old).next_back().map_or(self.outbox.dropped, |(_, it)| it.0)
    }

    /// Returns the index of the last entry that has reported missed messages of another group, or 0.
    pub(crate) fn last_gap(&self) -> LogIndex {
        self.outbox.gap
    }

    pub(crate) fn relayed_after(&self, last: Position) -> impl DoubleEndedIterator<Item = &Relayed> {
        let all = &self.outbox.messages;
        all.range(all.partition_point(|(time, it)| it.0 <= last || time + OUTBOX_MS < self.time.log_ms)..)
            .map(|(_, it)| it)
    }
}
