//! Packs and unpacks the keys that migrate to another group.
//!
//! Keys migrate in *batches*. A batch is encoded as the snapshot of a store that contains only those keys, and
//! a long batch is sent in several chunks.
//!
//! The target keeps the chunks of an incomplete batch as keys in database 1, which the clients of a sharded
//! cluster cannot select. The chunks are therefore included in forks, snapshots and the digest like any other
//! key.

use alloc::vec::Vec;
use core::mem;
use core::ops::RangeInclusive;

use super::record::{Pages, Record, RecordRef};
use super::tree::Builder;
use super::{DbIndex, KvRestorer, KvStore, KvView, Time, Value};
use crate::raft::LogIndex;
use crate::replica::{Restorer, View};
use crate::shard_table::{GroupId, Sizes, Slots, slot_at};
use crate::time::Millis;

#[derive(Debug)]
pub(crate) struct KeyBatch {
    view: KvView,
    /// The last tree position (key hash) that this batch covers.
    pub(crate) last: u64,
}

impl KeyBatch {
    /// Returns the next chunk of the encoded batch, with about `len` bytes. Returns an empty vector at the end.
    pub(crate) fn read(&mut self, len: usize) -> Vec<u8> {
        let mut chunk = Vec::new();
        self.view.read(len, &mut chunk);
        chunk
    }
}

/// The result of joining the chunks of a migrating batch of keys.
pub(in crate::kv) enum Assembled {
    Keys(alloc::boxed::Box<KvStore>),
    /// The eviction policy has removed one of the chunks, so the keys of the batch count as evicted.
    Evicted,
    /// The chunks do not fit together, because two leaders of the source group have sent chunks of different
    /// batches.
    Torn,
}

fn name_of_chunk(from: GroupId, number: u32) -> [u8; 8] {
    (u64::from(from) << 32 | u64::from(number)).to_le_bytes()
}

impl KvStore {
    /// Returns the log time and the offset of Unix time from log time, both in milliseconds.
    pub(crate) fn clock(&self) -> (Millis, i64) {
        (self.time.log_ms, self.time.offset)
    }

    pub(super) fn records(&self, places: RangeInclusive<u64>) -> impl Iterator<Item = (u64, RecordRef<'_>)> {
        self.databases[0].tree.range(*places.start()).take_while(move |(place, _)| places.contains(place))
    }

    /// Visits the keys in the range `places` until their total size reaches `enough` bytes. Keys with the same
    /// hash are never separated. Returns the position of the first unvisited key, if there is one.
    fn visit_page(
        &self,
        places: RangeInclusive<u64>,
        enough: u64,
        mut visit: impl FnMut(u64, RecordRef<'_>),
    ) -> Option<u64> {
        let (mut bytes, mut last) = (0, None);
        for (place, record) in self.records(places) {
            if last.replace(place).is_some_and(|last| last < place && bytes >= enough) {
                return Some(place);
            }
            bytes += self.counted(record);
            visit(place, record);
        }
        None
    }

    /// Measures about `enough` bytes of keys from the start of the range `places`. Returns their sizes by slot,
    /// and the position at which the next call should continue.
    pub(crate) fn sizes(&self, places: RangeInclusive<u64>, enough: u64) -> (Sizes, Option<u64>) {
        let mut sizes = Sizes::new();
        let next = self.visit_page(places, enough, |place, it| {
            *sizes.entry(slot_at(place)).or_default() += self.counted(it)
        });
        (sizes, next)
    }

    pub(in crate::kv) fn first_key_in(&self, slots: Slots) -> Option<u64> {
        self.records(slots.places()).next().map(|(place, _)| place)
    }

    /// Builds a batch of about `enough` bytes from the first keys in the range `places`. The batch shares the
    /// memory of long values with the store.
    pub(crate) fn pack(&self, mut places: RangeInclusive<u64>, enough: u64) -> KeyBatch {
        // End the batch before a large key, so that the large key starts a batch of its own. If a full target
        // evicts one of its chunks, the keys before it are then not lost with it.
        let (mut first, mut large) = (None, None);
        self.visit_page(places.clone(), enough, |place, record| {
            let is_later = *first.get_or_insert(place) < place;
            large = large.or((is_later && self.counted(record) > enough / 2).then_some(place));
        });
        if let Some(large) = large {
            places = *places.start()..=large - 1;
        }
        let (mut keys, mut builder, end) = (Self::new(0), Builder::new(), *places.end());
        (keys.hasher, keys.has_scripts, keys.level) =
            (self.hasher.clone(), true, crate::kv::level::DATABASES);
        let database = &mut keys.databases[0];
        let next = self.visit_page(places, enough, |place, record| {
            let digest =
                record.cached_digest().unwrap_or_else(|| record.digest(self.hasher.digest_seed, place));
            database.digest = database.digest.wrapping_add(digest);
            builder.push(place, record.to_record());
        });
        database.tree = builder.finish();
        KeyBatch { view: KvView::new(&keys), last: next.map_or(end, |place| place - 1) }
    }

    pub(in crate::kv) fn keep_chunk(&mut self, index: LogIndex, from: GroupId, number: u32, bytes: &[u8]) {
        // The gaps of a sparse string take no memory in the source group, so they must take none on the way.
        let pages = Pages::of_sparse(bytes);
        let value = pages.as_ref().map_or(Value::String(bytes), Value::Paged);
        self.db_mut(DbIndex::TRANSIT, index)
            .without_events(|db| db.put(&name_of_chunk(from, number), value, 0));
    }

    /// Removes the first `count` stored chunks from the group `from`, and yields them. The removal is lazy, so
    /// that each chunk can be freed as soon as it has been read.
    fn take_chunks(&mut self, from: GroupId, count: u32) -> impl Iterator<Item = Option<Record>> {
        (0..count).map(move |number| self.db_mut(DbIndex::TRANSIT, 0).remove(&name_of_chunk(from, number)))
    }

    pub(in crate::kv) fn discard_chunks(&mut self, from: GroupId, count: u32) {
        self.take_chunks(from, count).for_each(drop);
    }

    pub(in crate::kv) fn bytes_of_chunks(&self) -> u64 {
        self.databases.get(DbIndex::TRANSIT.get()).map_or(0, |it| it.bytes)
    }

    /// Decodes a batch of keys from the `count` stored chunks from the group `from`, followed by the `last`
    /// chunk.
    pub(in crate::kv) fn assemble(&mut self, from: GroupId, count: u32, last: &[u8]) -> Assembled {
        let mut restorer = KvRestorer::new();
        // Errors of `push` can be ignored here: the restorer remembers its first error, and returns it again
        // below.
        let push = |chunk: Record| {
            let text = chunk.as_ref().value().as_text().unwrap_or_default();
            text.chunks(0..text.len()).try_for_each(|part| restorer.push(part))
        };
        let found = self.take_chunks(from, count).flatten().map(push).count();
        match restorer.push(last).and_then(|()| restorer.finish()) {
            _ if found < count as usize => Assembled::Evicted,
            Ok(keys) if (keys.hasher.seed, keys.hasher.by_slot) == (self.hasher.seed, true) => {
                Assembled::Keys(keys.into())
            }
            _ => Assembled::Torn,
        }
    }

    /// Inserts the migrated `keys` in the range `places`, as if the log entry `index` had written them. `clock`
    /// is the log time and the Unix offset of the source group. It is used to convert TTLs to this group's log
    /// time.
    pub(in crate::kv) fn unpack(
        &mut self,
        index: LogIndex,
        mut keys: Self,
        places: RangeInclusive<u64>,
        clock: (Millis, i64),
    ) {
        keys.time = Time { log_ms: clock.0, offset: clock.1 };
        // Remove the keys that have expired by the source's clock. An absolute expiry time that has passed
        // there may still be in the future here, and the key would come back.
        if !planted!("dead-keys-move-along") {
            keys.remove_expired(usize::MAX);
        }
        let shift = if planted!("lifetimes-move-unshifted") {
            0
        } else {
            self.time.log_ms.wrapping_sub(clock.0).cast_signed()
        };
        let events = mem::take(&mut self.events);
        for (place, record) in keys.records(places) {
            let meta = record.meta();
            let is_ttl = meta.deadline != 0 && super::expiry::deadlines::as_date(meta.deadline).is_none();
            let deadline = if is_ttl {
                meta.deadline.saturating_add_signed(shift).clamp(1, i64::MAX as u64)
            } else {
                meta.deadline
            };
            let shifted = record
                .large()
                .map(|it| Record::of_large(meta, record.tag(), record.key(), it.shifted(shift)));
            self.placed = super::Placed::new(record.key(), place);
            let version = if planted!("moved-key-keeps-its-version") { meta.version } else { index };
            self.db_mut(DbIndex::DEFAULT, version).put(
                record.key(),
                shifted.as_ref().map_or(record, Record::as_ref).value(),
                deadline,
            );
        }
        (self.events, self.placed) = (events, Default::default());
        self.has_long_elements |= keys.has_long_elements;
    }

    /// Records that `slots` have arrived at the log entry `index`. This invalidates each WATCH of a missing key
    /// in those slots, because the key may have been created and deleted in another group.
    pub(in crate::kv) fn note_arrival(&mut self, index: LogIndex, slots: Slots) {
        slots.iter().for_each(|slot| self.tombstones.add(DbIndex::TRANSIT, slot.into(), index));
    }

    /// Removes at most `most` keys of `slots`, without publishing keyspace events.
    pub(in crate::kv) fn sweep(&mut self, slots: &[Slots], most: usize) {
        let records = slots.iter().flat_map(|it| self.records(it.places())).take(most);
        for (place, record) in records.map(|(place, it)| (place, it.to_record())).collect::<Vec<_>>() {
            let record = record.as_ref();
            self.placed = super::Placed::new(record.key(), place);
            self.db_mut(DbIndex::DEFAULT, 0).remove(record.key());
        }
        self.placed = Default::default();
    }
}
