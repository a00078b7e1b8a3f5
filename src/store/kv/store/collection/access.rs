//! The typed accessors through which commands read and edit collections.
//!
//! A missing key is treated as an empty collection, and a key of another type fails with WRONGTYPE. After an
//! edit, this file updates the key's version, the digest and the indexes, so that the individual types do not
//! have to.

use alloc::vec::Vec;
use core::mem;

use smallvec::SmallVec;

use super::editor::Editor;
use super::*;
use crate::command::CommandError;
use crate::kv::store::KvStore;
use crate::kv::store::access::database::{Database, Db};
use crate::kv::store::access::writing::DbMut;
use crate::kv::store::local::events::Classes;
use crate::kv::store::record::Record;
use crate::kv::store::tree::Slot;
use crate::kv::store::value::{Entry, Value};

/// The maximum capacity in bytes that a reusable buffer keeps after an edit. A buffer that a long element has
/// grown beyond this size is freed.
const KEPT_BUFFER: usize = 64 << 10;

impl Kind {
    const fn class(self) -> Classes {
        match self {
            Self::List => Classes::LIST,
            Self::Set => Classes::SET,
            Self::SortedSet => Classes::SORTED_SET,
            Self::Hash => Classes::HASH,
            Self::Stream => Classes::STREAM,
        }
    }
}

#[inline]
fn typed(entry: Option<Entry<'_>>, kind: Kind) -> Result<Collection<'_>, CommandError> {
    let Some(entry) = entry else { return Ok(Collection::new(kind, Stored::Small(&EMPTY))) };
    entry.typed(|value| value.as_collection().filter(|it| it.kind == kind))
}

/// Defines the collection getters for both `Db` and `DbMut`. This is a macro because the two handles return
/// borrows with different lifetimes.
macro_rules! readers {
    ($lifetime:lifetime) => {
        #[inline]
        pub(crate) fn collection(
            &self,
            key: &[u8],
            kind: Kind,
        ) -> Result<Collection<$lifetime>, CommandError> {
            Ok(typed(self.get(key), kind)?.at(self.time()))
        }

        pub(crate) fn list(&self, key: &[u8]) -> Result<ListRef<$lifetime>, CommandError> {
            self.collection(key, Kind::List).map(ListRef)
        }

        pub(crate) fn set(&self, key: &[u8]) -> Result<SetRef<$lifetime>, CommandError> {
            Ok(SetRef(self.collection(key, Kind::Set)?, &self.store.hasher))
        }

        pub(crate) fn sorted_set(&self, key: &[u8]) -> Result<SortedSetRef<$lifetime>, CommandError> {
            Ok(SortedSetRef(self.collection(key, Kind::SortedSet)?, &self.store.hasher))
        }

        pub(crate) fn hash(&self, key: &[u8]) -> Result<HashRef<$lifetime>, CommandError> {
            Ok(HashRef(self.collection(key, Kind::Hash)?, &self.store.hasher))
        }
    };
}

impl<'a> Db<'a> {
    readers!('a);

    /// Runs one iteration of SSCAN, HSCAN or ZSCAN: visits about `count` elements from `cursor` on. Returns the
    /// next cursor, or 0 at the end.
    pub(crate) fn scan(
        self,
        of: Collection<'a>,
        cursor: u64,
        count: usize,
        visit: &mut dyn FnMut(Element<'a>),
    ) -> u64 {
        let hasher = &self.store.hasher;
        if of.kind == Kind::SortedSet {
            return SortedSetRef(of, hasher).scan(cursor, count, visit);
        }
        let expired = of.expired();
        let visit_live = |it| _ = (!expired.is_some_and(|expired| expired.has(it))).then(|| visit(it));
        of.leaves().scan(cursor, count, |it| hasher.name(it.name), visit_live)
    }

    /// Like [`sorted_set`](Self::sorted_set), but does not count a hit or a miss.
    pub(crate) fn peek_sorted_set(self, key: &[u8]) -> Result<SortedSetRef<'a>, CommandError> {
        Ok(SortedSetRef(typed(self.peek(key), Kind::SortedSet)?, &self.store.hasher))
    }

    pub(crate) fn stream(self, key: &[u8]) -> Result<StreamRef<'a>, CommandError> {
        self.collection(key, Kind::Stream).map(StreamRef)
    }

    /// Returns the list at `key` without counting a hit or a miss. Returns `None` if the key has another type.
    pub(crate) fn peek_list(self, key: &[u8]) -> Option<ListRef<'a>> {
        typed(self.peek(key), Kind::List).ok().map(ListRef)
    }

    /// Like `peek_list`, for a set.
    pub(crate) fn peek_set(self, key: &[u8]) -> Option<SetRef<'a>> {
        Some(SetRef(typed(self.peek(key), Kind::Set).ok()?, &self.store.hasher))
    }

    /// Like [`stream`](Self::stream), but does not count a hit or a miss.
    pub(crate) fn peek_stream(self, key: &[u8]) -> Result<StreamRef<'a>, CommandError> {
        typed(self.peek(key), Kind::Stream).map(StreamRef)
    }
}

/// Each `edit_*` method calls a closure with an editor for the collection at `key`, which is empty if the key
/// is missing. Afterwards the method creates the key, or removes it if the collection is empty, and publishes
/// the queued keyspace events. If the closure changed nothing, the key keeps its version.
impl DbMut<'_> {
    readers!('_);

    #[inline]
    pub(crate) fn edit_list<R>(
        &mut self,
        key: &[u8],
        edit: impl FnOnce(&mut ListMut<'_, '_>) -> R,
    ) -> Result<R, CommandError> {
        self.edit_as(key, Kind::List, |editor| edit(&mut ListMut(editor)))
    }

    #[inline]
    pub(crate) fn edit_set<R>(
        &mut self,
        key: &[u8],
        edit: impl FnOnce(&mut SetMut<'_, '_>) -> R,
    ) -> Result<R, CommandError> {
        self.edit_as(key, Kind::Set, |editor| edit(&mut SetMut(editor)))
    }

    #[inline]
    pub(crate) fn edit_sorted_set<R>(
        &mut self,
        key: &[u8],
        edit: impl FnOnce(&mut SortedSetMut<'_, '_>) -> R,
    ) -> Result<R, CommandError> {
        self.edit_as(key, Kind::SortedSet, |editor| edit(&mut SortedSetMut(editor)))
    }

    #[inline]
    pub(crate) fn edit_hash<R>(
        &mut self,
        key: &[u8],
        edit: impl FnOnce(&mut HashMut<'_, '_>) -> R,
    ) -> Result<R, CommandError> {
        self.edit_as(key, Kind::Hash, |editor| edit(&mut HashMut(editor)))
    }

    /// Edits the stream at `key`. Unlike other collections, a stream keeps its key when it becomes empty.
    #[inline]
    pub(crate) fn edit_stream<R>(
        &mut self,
        key: &[u8],
        edit: impl FnOnce(&mut StreamMut<'_, '_>) -> R,
    ) -> Result<R, CommandError> {
        // Record an access for eviction. Consumer group commands do not change the key's version, so the stream
        // would otherwise look idle.
        if self.store.recency.is_on() {
            self.store.note_read(key);
        }
        self.edit_as(key, Kind::Stream, |editor| edit(&mut StreamMut(editor)))
    }

    /// Builds a collection from `elements`, which is much faster than inserting them one by one.
    ///
    /// The names must be distinct, except in a list, which keeps the given order. The parts of an `Element`
    /// that the type does not use, such as the score in a set, must be empty.
    pub(crate) fn build(&self, kind: Kind, elements: Vec<Element<'_>>) -> Built {
        Built::of(kind, elements, &self.store.hasher)
    }

    /// Stores `built` under `key` without an expiry time, replacing any old value, and publishes the keyspace
    /// event `event`. An empty collection deletes the key instead.
    pub(crate) fn store(&mut self, key: &[u8], built: Built, event: &str) {
        if built.len() == 0 {
            self.delete(key);
        } else {
            self.put(key, Value::Collection(built.collection()), 0);
            self.notify(built.kind.class(), event, key);
        }
    }

    /// A thin generic wrapper that passes `edit` on as a trait object, so that
    /// [`edit_collection`](Self::edit_collection) is compiled only once instead of once for each command.
    #[inline]
    fn edit_as<R>(
        &mut self,
        key: &[u8],
        kind: Kind,
        edit: impl FnOnce(&mut Editor<'_>) -> R,
    ) -> Result<R, CommandError> {
        let (mut edit, mut result) = (Some(edit), None);
        self.edit_collection(key, kind, &mut |editor| result = edit.take().map(|edit| edit(editor)))?;
        Ok(result.expect("the editor is called unless there is an error"))
    }

    /// Runs `edit` on the collection at `key`, and writes the result back.
    ///
    /// A large collection is moved out of its record for the edit, and a small collection is copied into a
    /// reusable buffer. Afterwards the version, the digest, the size for `maxmemory` and the index of expiring
    /// fields are updated. Fails with WRONGTYPE, without calling `edit`, if the key has another type than
    /// `kind`.
    fn edit_collection(
        &mut self,
        key: &[u8],
        kind: Kind,
        edit: &mut dyn FnMut(&mut Editor<'_>),
    ) -> Result<(), CommandError> {
        let place = self.store.place(key);
        let KvStore { hasher, databases, scratch, payload, garbage, time, .. } = &mut *self.store;
        let (database, time, seed) = (&mut databases[self.index.get()], *time, hasher.digest_seed);
        let Database { tree, digest, bytes, trees, .. } = database;
        let (version, mut events, mut created, mut moved_deadlines) =
            (self.version, SmallVec::new(), None, None);
        let is_emptied = tree.edit(place, key, |slot| {
            let record = slot.get().filter(|record| record.is_live(time));
            let old = typed(record.map(Entry), kind)?;
            let (old_meta, old_size, old_deadlines) =
                (record.map(|it| it.meta()), old.size(), old.field_deadlines());
            // Compute the old digest of a large collection here, before it is moved out of its record. A small
            // collection is edited in a copy, so its record is hashed later, and only if the edit changed
            // something.
            let digest_of = |slot: &Slot<'_>| slot.get().map_or(0, |it| it.digest(seed, place));
            let (body, large_digest) = match old.stored {
                Stored::Small(old) => {
                    payload.clear();
                    payload.extend_from_slice(old);
                    (Body::Small(mem::take(payload)), None)
                }
                Stored::Large(_) => {
                    let digest = digest_of(slot);
                    let large = slot.apart_mut().and_then(Record::take_large);
                    (Body::Large(large.expect("a large collection is stored apart")), Some(digest))
                }
            };

            let (built, dropped, keeps_version) =
                (Built { kind, body }, &mut garbage.nodes, kind == Kind::Stream);
            let (is_changed, queued) = (false, SmallVec::new());
            let mut editor =
                Editor { built, hasher, time, scratch, dropped, is_changed, keeps_version, events: queued };
            edit(&mut editor);
            editor.shrink();
            let new = editor.collection();
            let (size, deadlines, is_empty) = (new.size(), new.field_deadlines(), !new.is_alive());
            let Editor { built, is_changed, keeps_version, events: queued, .. } = editor;
            events = queued;

            let Some(mut meta) = old_meta else {
                created = (!is_empty).then_some(built);
                return Ok(false);
            };
            let (was_large, is_large) = (large_digest.is_some(), matches!(built.body, Body::Large(_)));
            let old_digest = is_changed.then(|| large_digest.unwrap_or_else(|| digest_of(slot)));
            // Never lower the version. The removal of expired fields runs with version 0, and must keep the key's
            // version, because it changes nothing that clients can see.
            meta.version = meta.version.max(if is_changed && !keeps_version { version } else { 0 });
            match built.body {
                Body::Large(large) if was_large => slot.update(|record| record.return_large(meta, large)),
                _ => {
                    if is_changed {
                        Value::Collection(built.collection()).write(slot, meta, key);
                        *trees = *trees + u64::from(is_large) - u64::from(was_large);
                    }
                    if let Body::Small(buffer) = built.body {
                        *payload = buffer;
                    }
                }
            }
            if let Some(old_digest) = old_digest {
                *digest = digest.wrapping_sub(old_digest).wrapping_add(digest_of(slot));
                *bytes = *bytes + size as u64 - old_size as u64;
                moved_deadlines = Some((old_deadlines, deadlines));
            }
            Ok::<_, CommandError>(is_empty)
        })?;
        if let Some((from, to)) = moved_deadlines {
            database.move_field_deadlines(place, from, to);
        }
        if let Some(built) = created {
            self.put(key, Value::Collection(built.collection()), 0);
        }
        self.finish_edit(key, kind, &events, is_emptied);
        Ok(())
    }

    /// Publishes the keyspace events that an edit has queued, and removes the key if the edit has emptied the
    /// collection.
    #[inline]
    fn finish_edit(&mut self, key: &[u8], kind: Kind, events: &[&str], is_emptied: bool) {
        for buffer in [&mut self.store.scratch, &mut self.store.payload] {
            if buffer.capacity() > KEPT_BUFFER {
                *buffer = Vec::new();
            }
        }
        events.iter().for_each(|event| self.notify(kind.class(), event, key));
        if is_emptied {
            self.remove(key);
            self.notify(Classes::GENERIC, "del", key);
        }
    }
}
