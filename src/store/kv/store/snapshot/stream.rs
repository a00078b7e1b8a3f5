//! Read-only views of a stream, its consumer groups and their consumers, for exports.

use core::fmt;

use crate::kv::store::collection::{ConsumerGroup, StreamEntry, StreamId, StreamRef};
use crate::time::Millis;

/// A read-only view of the stream that is stored under a key.
#[derive(Clone, Copy)]
pub struct StoredStream<'a>(pub(super) StreamRef<'a>);

impl<'a> StoredStream<'a> {
    /// Returns the stream's last id. The id of the next entry must be greater.
    pub fn last_id(self) -> StreamId {
        self.0.head().last
    }

    /// Returns the highest id that XDEL has removed, or 0-0 if there is none.
    pub fn max_deleted_id(self) -> StreamId {
        self.0.head().max_deleted
    }

    /// Returns the number of entries that were ever added to the stream.
    pub fn entries_added(self) -> u64 {
        self.0.head().added
    }

    /// Iterates over the stream's entries in the order of their ids.
    pub fn entries(self) -> impl Iterator<Item = StreamEntry<'a>> {
        self.0.walk(0..usize::MAX)
    }

    /// Iterates over the stream's consumer groups in the order of their names.
    pub fn groups(self) -> impl Iterator<Item = StoredGroup<'a>> {
        self.0.groups().1.map(move |(name, group)| StoredGroup { stream: self, name, group })
    }
}

impl fmt::Debug for StoredStream<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredStream").field("entries", &self.0.len()).finish_non_exhaustive()
    }
}

/// A consumer group of a stream.
#[derive(Debug, Clone, Copy)]
pub struct StoredGroup<'a> {
    stream: StoredStream<'a>,
    name: &'a [u8],
    group: ConsumerGroup,
}

impl<'a> StoredGroup<'a> {
    /// Returns the name of the group.
    pub const fn name(self) -> &'a [u8] {
        self.name
    }

    /// Returns the id of the last entry that was delivered to the group.
    pub const fn last_id(self) -> StreamId {
        self.group.last
    }

    /// Returns the `entries-read` counter that XINFO GROUPS reports, or `None` if it is unknown.
    pub fn entries_read(self) -> Option<u64> {
        self.group.read?.try_into().ok()
    }

    /// Iterates over the group's consumers in the order of their names.
    pub fn consumers(self) -> impl Iterator<Item = StoredConsumer<'a>> {
        let all = self.stream.0.consumers(self.group).1;
        all.map(move |(name, it)| StoredConsumer { of: self, name, number: it.number, seen_at: it.seen })
    }
}

/// A consumer in a stream's consumer group.
#[derive(Debug, Clone, Copy)]
pub struct StoredConsumer<'a> {
    of: StoredGroup<'a>,
    name: &'a [u8],
    number: u64,
    seen_at: Millis,
}

impl<'a> StoredConsumer<'a> {
    /// Returns the name of the consumer.
    pub const fn name(self) -> &'a [u8] {
        self.name
    }

    /// Returns when the consumer last tried to read or claim entries, in milliseconds of Unix time.
    pub const fn seen_at(self) -> Millis {
        self.seen_at
    }

    /// Iterates over the consumer's pending entries in the order of their ids. Each item is the id, the Unix
    /// time of the last delivery, and the number of deliveries. The entries themselves may have been deleted
    /// from the stream.
    pub fn pending(self) -> impl Iterator<Item = (StreamId, Millis, u64)> + use<'a> {
        let all = self.of.stream.0.all_pending(self.of.group, Some(self.number));
        all.walk().map(|it| (it.id, it.delivered, it.deliveries))
    }
}
