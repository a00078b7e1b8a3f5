//! The store's part of [shards](crate::shard): its table, and the messages that pass between groups.

mod arrival;
pub(super) mod commands;
pub(super) mod serving;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::KvStore;
use crate::checksum;
use crate::replica::Context;
use crate::shard_table::news::{self, Position, Relayed};
use crate::shard_table::{GroupId, Table};
use crate::time::Millis;

/// The most bytes of published messages that wait to be relayed to other groups.
const OUTBOX_BYTES: usize = 16 << 20;

/// The longest time for which such a message waits.
const OUTBOX_MS: Millis = 10_000;

/// What a sharded store has in its state.
#[derive(Clone)]
pub(super) struct Sharding {
    table: Arc<Table>,
    digest_of_table: u128,
    /// The generation of each other group, and its last message that was published here.
    heard: Arc<BTreeMap<GroupId, (u64, Position)>>,
}

impl Sharding {
    fn new(table: Table, heard: Arc<BTreeMap<GroupId, (u64, Position)>>) -> Self {
        Self { digest_of_table: checksum::wide(&table.encode(), 0), table: table.into(), heard }
    }

    /// Whether a key belongs to this group, and is not arriving or left behind.
    pub(super) fn holds(&self, key: &[u8]) -> bool {
        self.table.holder(crate::slot::of_key(key)) == self.table.own
    }

    pub(super) fn keeps_any(&self) -> bool {
        !self.table.kept().is_empty()
    }

    /// Whether a key is among those that a repair has taken away from this group.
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

/// The last messages of this group. They are no state, but every node has them, so a new leader goes on with them.
#[derive(Default)]
pub(super) struct Outbox {
    messages: VecDeque<(Millis, Relayed)>,
    bytes: usize,
    /// The last message that had to make room for later ones.
    displaced: Position,
}

impl KvStore {
    /// Its table, if it is a group of a sharded cluster.
    pub fn shard_table(&self) -> Option<&Arc<Table>> {
        self.sharding.as_ref().map(|it| &it.table)
    }

    pub(crate) fn level(&self) -> u64 {
        self.level
    }

    /// The place of the first key that a move has left behind, or that an operator has dropped.
    pub(crate) fn first_foreign_key(&self) -> Option<u64> {
        self.shard_table()?.foreign().into_iter().find_map(|it| self.first_key_in(it))
    }

    /// Keeps a message for the other groups.
    pub(super) fn relay(&mut self, at: Context, channel: &[u8], payload: &[u8]) {
        let Outbox { messages, bytes, displaced } = &mut self.outbox;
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

    pub(crate) fn relayed_after(&self, last: Position) -> impl DoubleEndedIterator<Item = &Relayed> {
        let all = &self.outbox.messages;
        all.range(all.partition_point(|(time, it)| it.0 <= last || time + OUTBOX_MS < self.time.log_ms)..)
            .map(|(_, it)| it)
    }
}
