//! The handle through which a write changes the record of one key.

use super::leaf::Leaf;
use crate::kv::store::record::{Draft, Meta, Record, RecordRef, overwrite_meta};

/// The place of one key in its leaf, which may or may not hold a record yet. The methods choose whether the record
/// is packed into the leaf, and copy a shared leaf before its first change.
pub(in crate::kv::store) struct Slot<'a> {
    pub(super) leaf: &'a mut Leaf,
    pub(super) hash: u64,
    /// The index of the key's record, or the index at which it belongs.
    pub(super) at: usize,
    pub(super) is_occupied: bool,
}

impl Slot<'_> {
    /// Returns the key's record, if it has one.
    #[inline]
    pub(in crate::kv::store) fn get(&self) -> Option<RecordRef<'_>> {
        self.is_occupied.then(|| self.leaf.record(self.at))
    }

    /// Returns the key's record for modification, if it has an allocation of its own. Long records always have.
    #[inline]
    pub(in crate::kv::store) fn apart_mut(&mut self) -> Option<&mut Record> {
        if self.is_occupied { self.leaf.apart_mut(self.at) } else { None }
    }

    #[inline]
    fn occupy(&mut self) {
        if !self.is_occupied {
            self.leaf.insert_slot(self.at, self.hash);
            self.is_occupied = true;
        }
    }

    /// Inserts or replaces the key's record. `draft` must have the key of this slot.
    pub(in crate::kv::store) fn write(&mut self, draft: Draft<'_>) {
        let packed = draft.short_len().and_then(|len| match self.is_occupied {
            true => self.leaf.pack(self.at, len),
            false => self.leaf.insert_packed(self.at, self.hash, len),
        });
        if let Some(packed) = packed {
            self.is_occupied = true;
            return draft.write_short(packed);
        }
        self.occupy();
        match self.leaf.apart_mut(self.at) {
            Some(old) if old.as_ref().tag() == draft.tag => old.set_payload(draft.meta, draft.payload),
            Some(_) | None => self.leaf.set(self.at, Record::new(draft)),
        }
    }

    /// Inserts or replaces the key's record. `record` must have the key of this slot.
    pub(in crate::kv::store) fn set(&mut self, record: Record) {
        self.occupy();
        self.leaf.set(self.at, record);
    }

    /// Changes the key's record, if it has one. `change` must keep the key.
    pub(in crate::kv::store) fn update(&mut self, change: impl FnOnce(&mut Record)) {
        if let Some(record) = self.apart_mut() {
            change(record);
        } else if let Some(mut record) = self.get().map(RecordRef::to_record) {
            change(&mut record);
            self.set(record);
        }
    }

    /// Replaces the version and the expiry time of the key's record, if it has one.
    pub(in crate::kv::store) fn set_meta(&mut self, meta: Meta) {
        if self.is_occupied && !self.leaf.packed_mut(self.at).is_some_and(|bytes| overwrite_meta(bytes, meta))
        {
            self.update(|record| record.set_meta(meta));
        }
    }

    /// Caches the whole digest of the key's record, if the record is long.
    #[inline]
    pub(in crate::kv::store) fn cache_digest(&mut self, digest: u128) {
        if let Some(record) = self.apart_mut() {
            record.cache_digest(digest);
        }
    }

    /// Removes and returns the key's record, if it has one.
    pub(in crate::kv::store) fn remove(&mut self) -> Option<Record> {
        core::mem::take(&mut self.is_occupied).then(|| self.leaf.remove(self.at))
    }
}
