//! A stream with its groups, as exports read it.

use core::fmt;

use crate::kv::store::collection::{ConsumerGroup, StreamEntry, StreamId, StreamRef};
use crate::time::Millis;

/// The value of a key that is a stream.
#[derive(Clone, Copy)]
pub struct StoredStream<'a>(pub(super) StreamRef<'a>);

impl<'a> StoredStream<'a> {
    /// The id above which the next entry must be.
    pub fn last_id(self) -> StreamId {
        self.0.head().last
    }

    /// The highest id that XDEL has removed, or 0-0.
    pub fn max_deleted_id(self) -> StreamId {
        self.0.head().max_deleted
    }

    /// How many entries were ever added.
    pub fn entries_added(self) -> u64 {
        self.0.head().added
    }

    /// Its entries, by id.
    pub fn entries(self) -> impl Iterator<Item = StreamEntry<'a>> {
        self.0.walk(0..usize::MAX)
    }

    /// Its groups, by name.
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
    /// Its name.
    pub const fn name(self) -> &'a [u8] {
        self.name
    }

    /// The last id that it has delivered.
    pub const fn last_id(self) -> StreamId {
        self.group.last
    }

    /// The `entries-read` of XINFO GROUPS, if that is known.
    pub fn entries_read(self) -> Option<u64> {
        self.group.read?.try_into().ok()
    }

    /// Its consumers, by name.
    pub fn consumers(self) -> impl Iterator<Item = StoredConsumer<'a>> {
        let all = self.stream.0.consumers(self.group).1;
        all.map(move |(name, it)| StoredConsumer { of: self, name, number: it.number, seen_at: it.seen })
    }
}

/// A consumer of a group.
#[derive(Debug, Clone, Copy)]
pub struct StoredConsumer<'a> {
    of: StoredGroup<'a>,
    name: &'a [u8],
    number: u64,
    seen_at: Millis,
}

impl<'a> StoredConsumer<'a> {
    /// Its name.
    pub const fn name(self) -> &'a [u8] {
        self.name
    }

    /// When it has last read or claimed, in milliseconds of Unix time.
    pub const fn seen_at(self) -> Millis {
        self.seen_at
    }

    /// Its pending entries by id, each with the Unix time of its last delivery and the number of deliveries.
    /// The stream may have lost them.
    pub fn pending(self) -> impl Iterator<Item = (StreamId, Millis, u64)> + use<'a> {
        let all = self.of.stream.0.all_pending(self.of.group, Some(self.number));
        all.walk().map(|it| (it.id, it.delivered, it.deliveries))
    }
}
