//! The typed accessors of collections. A missing key is an empty collection, and another type is WRONGTYPE.

use alloc::vec::Vec;
use core::mem;

use smallvec::SmallVec;

use super::editor::Editor;
use super::*;
use crate::command::CommandError;
use crate::kv::store::KvStore;
use crate::kv::store::access::database::Db;
use crate::kv::store::access::writing::DbMut;
use crate::kv::store::local::events::Classes;
use crate::kv::store::record::Record;
use crate::kv::store::value::{Entry, Value};

/// A buffer that a long element has grown beyond this is freed.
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

/// The accessors of both handles, which differ in how long they lend.
macro_rules! readers {
    ($ttl_change:lifetime) => {
        #[inline]
        pub(crate) fn collection(
            &self,
            key: &[u8],
            kind: Kind,
        ) -> Result<Collection<$ttl_change>, CommandError> {
            Ok(typed(self.get(key), kind)?.at(self.time()))
        }

        pub(crate) fn list(&self, key: &[u8]) -> Result<ListRef<$ttl_change>, CommandError> {
            self.collection(key, Kind::List).map(ListRef)
        }

        pub(crate) fn set(&self, key: &[u8]) -> Result<SetRef<$ttl_change>, CommandError> {
            Ok(SetRef(self.collection(key, Kind::Set)?, &self.store.hasher))
        }

        pub(crate) fn sorted_set(&self, key: &[u8]) -> Result<SortedSetRef<$ttl_change>, CommandError> {
            Ok(SortedSetRef(self.collection(key, Kind::SortedSet)?, &self.store.hasher))
        }

        pub(crate) fn hash(&self, key: &[u8]) -> Result<HashRef<$ttl_change>, CommandError> {
            Ok(HashRef(self.collection(key, Kind::Hash)?, &self.store.hasher))
        }
    };
}

impl<'a> Db<'a> {
    readers!('a);

    /// Visits about `count` elements from `cursor` on. Returns the next cursor, or 0 at the end.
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

    /// Like [`sorted_set`](Self::sorted_set), but counts no hit or miss.
    pub(crate) fn peek_sorted_set(self, key: &[u8]) -> Result<SortedSetRef<'a>, CommandError> {
        Ok(SortedSetRef(typed(self.peek(key), Kind::SortedSet)?, &self.store.hasher))
    }

    pub(crate) fn stream(self, key: &[u8]) -> Result<StreamRef<'a>, CommandError> {
        self.collection(key, Kind::Stream).map(StreamRef)
    }

    /// The list at `key`, without counting a hit or a miss.
    pub(crate) fn peek_list(self, key: &[u8]) -> Option<ListRef<'a>> {
        typed(self.peek(key), Kind::List).ok().map(ListRef)
    }

    /// Like [`stream`](Self::stream), but counts no hit or miss.
    pub(crate) fn peek_stream(self, key: &[u8]) -> Result<StreamRef<'a>, CommandError> {
        typed(self.peek(key), Kind::Stream).map(StreamRef)
    }
}

/// An editor is empty if its key is missing. Afterwards the key is created, or removed if it is empty, and the
/// queued events are published. If nothing was changed, the key keeps its version.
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

    /// An emptied stream keeps its key.
    #[inline]
    pub(crate) fn edit_stream<R>(
        &mut self,
        key: &[u8],
        edit: impl FnOnce(&mut StreamMut<'_, '_>) -> R,
    ) -> Result<R, CommandError> {
        // Consumers change no version, and a cache must not take their stream for idle.
        if self.store.recency.is_on() {
            self.store.note_read(key);
        }
        self.edit_as(key, Kind::Stream, |editor| edit(&mut StreamMut(editor)))
    }

    /// Builds a collection, much faster than by insertions. The names must be distinct, except in a list, which
    /// keeps their order. The parts of an element that the type lacks must be empty.
    pub(crate) fn build(&self, kind: Kind, elements: Vec<Element<'_>>) -> Built {
        Built::of(kind, elements, &self.store.hasher)
    }

    /// Replaces `key` and its deadline, and publishes `event`. An empty collection deletes the key.
    pub(crate) fn store(&mut self, key: &[u8], built: Built, event: &str) {
        if built.len() == 0 {
            self.delete(key);
        } else {
            self.put(key, Value::Collection(built.collection()), 0);
            self.notify(built.kind.class(), event, key);
        }
    }

    /// Keeps [`edit_collection`](Self::edit_collection) from being compiled for each command.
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

    fn edit_collection(
        &mut self,
        key: &[u8],
        kind: Kind,
        edit: &mut dyn FnMut(&mut Editor<'_>),
    ) -> Result<(), CommandError> {
        let place = self.store.place(key);
        let KvStore { hasher, databases, scratch, payload, garbage, time, .. } = &mut *self.store;
        let (database, time, seed) = (&mut databases[self.index.get()], *time, hasher.digest_seed);
        let mut record = database.tree.get_mut(place, key).filter(|record| record.is_live(time));
        let old = typed(record.as_deref().map(Entry), kind)?;
        let (old_size, old_deadlines) = (old.size(), old.field_deadlines());
        payload.clear();
        if let Stored::Small(old) = old.stored {
            payload.extend_from_slice(old);
        }
        // A small collection stays in its record during the edit, and is hashed only if it has changed.
        let mut old_digest =
            record.as_deref().filter(|it| it.large().is_some()).map_or(0, |it| it.digest(seed, place));
        let body = record.as_deref_mut().and_then(Record::take_large);
        let body = body.map_or_else(|| Body::Small(mem::take(payload)), Body::Large);
        let was_large = matches!(body, Body::Large(_));

        let (built, dropped, events) = (Built { kind, body }, &mut garbage.nodes, SmallVec::new());
        let keeps_version = kind == Kind::Stream;
        let mut editor =
            Editor { built, hasher, time, scratch, dropped, is_changed: false, keeps_version, events };
        edit(&mut editor);
        editor.shrink();
        let new = editor.collection();
        let (size, deadlines, is_empty) = (new.size(), new.field_deadlines(), !new.is_alive());
        let Editor { built, is_changed, keeps_version, events, .. } = editor;

        let Some(record) = record else {
            if !is_empty {
                self.put(key, Value::Collection(built.collection()), 0);
            }
            self.finish_edit(key, kind, &events, false);
            return Ok(());
        };
        if is_changed && !was_large {
            old_digest = record.digest(seed, place);
        }
        // The removal of expired fields has no version, and changes nothing that clients see.
        let mut meta = record.meta();
        meta.version = meta.version.max(if is_changed && !keeps_version { self.version } else { 0 });
        match built.body {
            Body::Large(large) if was_large => record.return_large(meta, large),
            _ => {
                if is_changed {
                    Value::Collection(built.collection()).copy_into(record, meta, scratch);
                }
                if let Body::Small(buffer) = built.body {
                    *payload = buffer;
                }
            }
        }
        database.trees = database.trees + u64::from(record.large().is_some()) - u64::from(was_large);
        if is_changed {
            database.digest =
                database.digest.wrapping_sub(old_digest).wrapping_add(record.digest(seed, place));
            database.bytes = database.bytes + size as u64 - old_size as u64;
            database.move_field_deadlines(place, old_deadlines, deadlines);
        }
        self.finish_edit(key, kind, &events, is_empty);
        Ok(())
    }

    /// Publishes the events of an editor, and removes a key that it has emptied.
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
