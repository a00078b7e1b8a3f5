//! Estimates how long commands take. The estimates identify heavy commands, and enforce the limit on the work
//! of a transaction.
//!
//! Costs are in nanoseconds, and were measured for release 0.1.0 with a million keys. Every node must compute
//! the same cost, because a transaction that one node refuses must not run on another. Like the opcodes, these
//! numbers have therefore been frozen since cluster version 1 and must not change.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::argument::{Argument, Blob, Key};
use super::{Footprint, Keys, Pairs, TtlChange};
use crate::kv::limits::{CommandLimits, MAX_LISTED_KEYS, MAX_VALUE};
use crate::kv::store::{Collection, Db, DbIndex, Entry, ListRef, PAGED_FROM, SortedSetRef, StreamRef, Value};

/// The maximum number of list elements that a cost estimate searches, to find out whether a search will end
/// early.
const PROBED: usize = 1024;

/// The most elements or bytes that are recorded for one key. Some commands double them each time, and sums of costs
/// must not overflow. Any limit on work is far lower.
const MOST_WRITTEN: usize = if usize::BITS < 64 { usize::MAX } else { usize::MAX >> 24 };

/// The cost of looking up a key, in nanoseconds.
pub(crate) const FIND: u64 = 500;

/// The cost of looking up a key and writing it, in nanoseconds.
pub(crate) const STORE: u64 = 1_000;

/// The cost of advancing to the next key during an iteration, in nanoseconds.
pub(crate) const NEXT: u64 = 150;

/// Returns the cost, in nanoseconds, of copying `len` bytes into newly allocated memory.
pub(crate) const fn copying(len: usize) -> u64 {
    len as u64 / 2
}

/// Returns the cost, in nanoseconds, of reading `len` bytes.
pub(crate) const fn reading(len: usize) -> u64 {
    len as u64 / 4
}

/// Returns the cost, in nanoseconds, of looking up a collection and accessing `count` elements at arbitrary
/// positions.
pub(crate) const fn touching(count: usize) -> u64 {
    STORE.saturating_add((count as u64).saturating_mul(500))
}

/// Returns the cost, in nanoseconds, of looking up a collection and reading `count` consecutive elements.
pub(crate) const fn walking(count: usize) -> u64 {
    FIND.saturating_add((count as u64).saturating_mul(20))
}

/// Returns the cost, in nanoseconds, of a union, intersection or similar operation over `count` elements.
pub(crate) const fn combining(count: usize) -> u64 {
    STORE.saturating_add((count as u64).saturating_mul(200))
}

/// Returns the cost, in nanoseconds, of matching `keys` keys against a glob pattern. The cost is capped,
/// because the matcher gives up after a fixed number of steps.
pub(crate) fn matching(keys: usize, pattern: Option<Blob<'_>>) -> u64 {
    let each = NEXT + 4 * pattern.map_or(0, |pattern| pattern.0.len()) as u64;
    (keys as u64).saturating_mul(each).min(keys as u64 * NEXT + (1 << 24))
}

/// Provides upper bounds on the size of the data that a command will find, from which `Operation::cost`
/// computes its estimate.
pub(crate) struct Meter<'a> {
    /// The database in which sizes are looked up. With `None`, every size is assumed to be the largest
    /// possible.
    db: Option<Db<'a>>,
    /// What the earlier commands of a transaction may have written to each key, in any database. `None` outside
    /// a transaction.
    written: Option<BTreeMap<&'a [u8], Written>>,
    /// Maps each database index to the database that held its keys before the transaction began. `None` until
    /// the transaction contains a SWAPDB.
    origins: Option<Vec<DbIndex>>,
    /// The maximum number of list elements that the estimate of a search, such as LPOS, may read.
    depth: usize,
    /// The length in bytes that the string of the last [`patching`](Self::patching) had before it.
    before_patch: usize,
}

#[derive(Clone, Copy, Default)]
struct Written {
    /// The length in bytes of the longest string that may have been written to the key.
    len: usize,
    /// The number of elements that may have been added to the collection. `bytes` is their total size.
    elements: usize,
    bytes: usize,
}

impl<'a> Meter<'a> {
    /// Creates a meter that assumes the worst case and reads no data.
    pub(crate) const fn worst() -> Self {
        Self { db: None, written: None, origins: None, depth: 0, before_patch: 0 }
    }

    /// Creates a meter for a single command that is about to run on `db`.
    pub(crate) const fn of(db: Db<'a>) -> Self {
        Self { db: Some(db), written: None, origins: None, depth: PROBED, before_patch: 0 }
    }

    /// Creates a meter that follows a list search to its end. The estimate is more accurate than with `of`, but
    /// may take as long as the command itself.
    pub(crate) const fn exactly(db: Db<'a>) -> Self {
        Self { db: Some(db), written: None, origins: None, depth: usize::MAX, before_patch: 0 }
    }

    /// Creates a meter for the commands of a transaction. The meter accounts for what each command may write
    /// when it estimates the later commands.
    pub(crate) const fn of_transaction(db: Db<'a>) -> Self {
        Self { db: Some(db), written: Some(BTreeMap::new()), origins: None, depth: 0, before_patch: 0 }
    }

    pub(crate) fn command_limits(&self) -> CommandLimits {
        self.db.map_or(CommandLimits::OLD, Db::command_limits)
    }

    /// Returns the list at `key`, and the maximum number of its elements that an estimate may read.
    pub(crate) fn list_to_probe(&self, key: &[u8]) -> Option<(ListRef<'a>, usize)> {
        Some((self.db?.peek_list(key)?, self.depth))
    }

    /// Returns the number of bytes to charge for a command that accesses only part of the string at `key`.
    /// `part` maps the string's length to the length of that part. Below feature level 2, the whole string is
    /// charged.
    pub(crate) fn part(&self, key: &[u8], part: impl Fn(usize) -> usize) -> usize {
        let len = self.len(key);
        // In a transaction `len` is only an upper bound, because earlier commands may have shortened the
        // string. The part cannot be computed from it, so charge the whole string.
        if self.command_limits().is_old || self.written.is_some() { len } else { part(len) }
    }

    /// Returns the cost of changing the expiry time of `key`, which may require copying its value.
    pub(crate) fn retiming(&self, key: &[u8]) -> u64 {
        STORE + copying(self.part(key, |len| len.min(PAGED_FROM)))
    }

    /// Switches to the database `index` for the next command, taking earlier SWAPDB commands of the transaction
    /// into account.
    pub(crate) fn select(&mut self, index: DbIndex) {
        let origin = self.origins.as_ref().map_or(index, |origins| origins[index.get()]);
        self.db = self.db.map(|db| db.select(origin));
    }

    /// Records that a SWAPDB exchanges two databases, so that later estimates read the right data.
    pub(crate) fn swaps(&mut self, one: DbIndex, other: DbIndex) {
        self.origins.get_or_insert_with(|| DbIndex::all().collect()).swap(one.get(), other.get());
    }

    fn written(&self, key: &[u8]) -> Written {
        self.written.as_ref().and_then(|written| written.get(key)).copied().unwrap_or_default()
    }

    /// Returns an upper bound on the bytes that copying the value of `key` must duplicate. The elements of a
    /// large collection do not count, because a copy shares them.
    pub(crate) fn len(&self, key: &[u8]) -> usize {
        let stored = |db: Db<'_>| db.peek(key).map_or(0, Entry::payload_len);
        self.db.map_or(MAX_VALUE, stored).max(self.written(key).len)
    }

    /// Returns an upper bound on the number of elements in the collection at `key`.
    pub(crate) fn elements(&self, key: &[u8]) -> usize {
        self.collection(key, Collection::slots).saturating_add(self.written(key).elements)
    }

    /// Returns an upper bound on the number of members in a range of the sorted set at `key`. `count` counts
    /// the stored members in the range, and any members that the transaction may add come on top.
    pub(crate) fn members(&self, key: &[u8], count: impl Fn(SortedSetRef<'_>) -> usize) -> usize {
        let stored = self.db.map_or(1 << 30, |db| db.peek_sorted_set(key).map_or(0, count));
        stored.saturating_add(self.written(key).elements)
    }

    /// Returns an upper bound on a number of items in the stream at `key`, such as entries, consumers or
    /// pending entries. `count` counts the stored items, and any entries that the transaction may add come on
    /// top.
    pub(crate) fn in_stream(&self, key: &[u8], count: impl Fn(StreamRef<'_>) -> usize) -> usize {
        let stored = self.db.map_or(1 << 30, |db| db.peek_stream(key).map_or(0, count));
        stored.saturating_add(self.written(key).elements)
    }

    /// Returns an upper bound on the size in bytes of the collection at `key`.
    pub(crate) fn size(&self, key: &[u8]) -> usize {
        self.collection(key, Collection::size).saturating_add(self.written(key).bytes)
    }

    fn collection(&self, key: &[u8], measure: impl Fn(Collection<'a>) -> usize) -> usize {
        let stored =
            |db: Db<'a>| db.peek(key).and_then(|entry| entry.value().as_collection()).map_or(0, measure);
        self.db.map_or(1 << 30, stored)
    }

    /// Records that a command of a transaction may add `elements` elements, with `bytes` bytes in total, to
    /// `key`.
    pub(crate) fn adds(&mut self, key: &'a [u8], elements: usize, bytes: usize) {
        let is_old = self.command_limits().is_old;
        if let Some(written) = &mut self.written {
            // Below feature level 2 these sums decide whether a transaction runs, so they must stay as released.
            let most = if is_old { usize::MAX } else { MOST_WRITTEN };
            let written = written.entry(key).or_default();
            written.elements = written.elements.saturating_add(elements).min(most);
            written.bytes = written.bytes.saturating_add(bytes).min(most);
        }
    }

    /// Returns an upper bound on the number of keys in the database.
    pub(crate) fn keys(&self) -> usize {
        let written = self.written.as_ref().map_or(0, BTreeMap::len);
        self.db.map_or(MAX_LISTED_KEYS, |db| db.len().saturating_add(written))
    }

    /// Returns whether more than half of the keys might have expired, judging by how many keys have an expiry
    /// time.
    pub(crate) fn may_be_mostly_expired(&self) -> bool {
        let written = self.written.as_ref().map_or(0, BTreeMap::len);
        self.db.is_none_or(|db| 2 * db.expiring().saturating_add(written) > db.len())
    }

    /// Records that a command of a transaction may write a string of `len` bytes to `key`.
    pub(crate) fn writes(&mut self, key: &'a [u8], len: usize) {
        if let Some(written) = &mut self.written {
            let longest = &mut written.entry(key).or_default().len;
            *longest = len.max(*longest);
        }
    }

    /// Returns the cost of writing the key-value `pairs`, and records the writes for later commands of a
    /// transaction.
    pub(crate) fn storing(&mut self, pairs: Pairs<'a>) -> u64 {
        if self.written.is_some() {
            pairs.for_each(|(Key(key), Blob(value))| self.writes(key, value.len()));
        }
        pairs.len() as u64 * STORE + copying(pairs.room())
    }

    /// Returns the cost of overwriting `part` bytes at offset `at` of the string at `key`, and records the new
    /// length. Below feature level 2, the cost includes a copy of the whole string.
    pub(crate) fn patching(&mut self, key: &'a [u8], at: u64, part: usize) -> u64 {
        let (CommandLimits { value: longest, is_old, .. }, old) = (self.command_limits(), self.len(key));
        let len = usize::try_from(at).unwrap_or(longest).saturating_add(part).min(longest).max(old);
        self.writes(key, len);
        self.before_patch = old;
        // In a transaction, an earlier command may have deleted the string, so all `len` bytes may need to be
        // written.
        STORE + copying(if is_old || self.written.is_some() { len } else { (len - old).max(part) })
    }
}

/// What the estimates of [memory](Footprint) need to know. Unlike costs, these may change between releases.
impl<'a> Meter<'a> {
    pub(crate) const fn db(&self) -> Option<Db<'a>> {
        self.db
    }

    /// Returns a meter that sees the data as it is before the transaction.
    pub(crate) const fn without_writes(&self) -> Self {
        Self { db: self.db, written: None, origins: None, depth: PROBED, before_patch: 0 }
    }

    /// Returns the database, unless earlier commands of a transaction may have changed it.
    pub(crate) fn unchanged_db(&self) -> Option<Db<'a>> {
        self.db.filter(|_| self.written.is_none())
    }

    /// Estimates how many of `count` keys are `wanted`, and their length in bytes, from the first `sample` keys. Keys are
    /// ordered by hash, so that is a fair sample.
    pub(crate) fn listed_keys(
        &self,
        count: usize,
        sample: usize,
        mut wanted: impl FnMut(&[u8]) -> bool,
    ) -> (usize, usize) {
        let (mut seen, mut found, mut bytes) = (0, 0_usize, 0_usize);
        for (_, entry) in self.db.into_iter().flat_map(|db| db.entries_from(0)).take(sample) {
            seen += 1;
            if wanted(entry.key()) {
                (found, bytes) = (found + 1, bytes + entry.key().len());
            }
        }
        let scale = count.min(self.keys()).div_ceil(seen.max(1));
        (found.saturating_mul(scale), bytes.saturating_mul(scale))
    }

    /// Returns the bytes that it takes to see the string at `key` as one allocation.
    pub(crate) fn flattening(&self, key: &[u8]) -> usize {
        self.len(key).saturating_sub(self.flat_len(key))
    }

    /// Returns the length in bytes of the string that the current command patches, before it does.
    pub(crate) const fn len_before_patch(&self) -> usize {
        self.before_patch
    }

    /// Returns `key` as it is before the transaction, if it exists.
    pub(crate) fn peek(&self, key: &[u8]) -> Option<Entry<'a>> {
        self.db?.peek(key)
    }

    /// Returns the length in bytes of the string at `key` if it is one allocation, and otherwise 0.
    pub(crate) fn flat_len(&self, key: &[u8]) -> usize {
        match self.peek(key).map(Entry::value) {
            Some(Value::String(bytes)) => bytes.len(),
            Some(Value::Paged(_) | Value::Collection(_)) => 0,
            None => self.written(key).len,
        }
    }

    /// Estimates the bytes of `count` elements of the collection at `key`, from their average length.
    pub(crate) fn bytes_of_elements(&self, key: &[u8], count: usize) -> usize {
        let (size, elements) = (self.size(key), self.elements(key));
        let longest = self.db.filter(|db| count > 0 && db.has_long_elements());
        let longest = longest.map_or(0, |_| self.collection(key, Collection::long_element));
        size.div_ceil(elements.max(1)).saturating_mul(count).saturating_add(longest).min(size)
    }

    /// Returns the first of `keys` that has elements, from which a pop such as LMPOP takes them.
    pub(crate) fn first_filled<'k>(&self, keys: Keys<'k>) -> &'k [u8] {
        keys.map(|Key(key)| key).find(|key| self.elements(key) > 0).unwrap_or_default()
    }

    /// Returns the bytes that creating `key` takes, or 0 if it exists.
    pub(crate) fn new_key(&self, key: &[u8]) -> usize {
        if self.peek(key).is_some() { 0 } else { key.len() + Footprint::INDEX_ENTRY }
    }

    /// Returns the bytes that moving the key `from` to the name `to`, or to another database, adds. The key counts like a
    /// new one, because the leaves that it leaves keep their size.
    pub(crate) fn moved_key(&self, from: &[u8], to: &[u8]) -> usize {
        let in_tree = self.len(from).min(Footprint::KEY_IN_TREE);
        if self.may_exist(from) { to.len() + in_tree + 2 * Footprint::INDEX_ENTRY } else { 0 }
    }

    fn may_exist(&self, key: &[u8]) -> bool {
        self.db.is_none_or(|db| db.peek(key).is_some())
    }

    /// Returns the bytes that `change` adds to the expiry index for `key`. A renewed TTL counts like a first one,
    /// because its entry moves to another leaf, and the old leaf keeps its memory until it is merged.
    pub(crate) fn new_ttl(&self, key: &[u8], change: TtlChange) -> usize {
        if change.keeps_for_a_time() && self.may_exist(key) { Footprint::INDEX_ENTRY } else { 0 }
    }
}
