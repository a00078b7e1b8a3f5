//! Estimates how much memory a command takes, so that a node can refuse a command that would not fit.
//!
//! The estimates are not replicated, and may change between releases. They assume that the elements of a
//! collection have about the same length. `tests/bulk/footprints.rs` compares them with the real allocations of
//! every command.
//!
//! A write that moves something counts as adding it, with no credit for what it removes. Its insertion splits full
//! leaves, while the leaves that it thins out stay until they can be merged.

use super::meter::Meter;
use crate::budget::SPARE;
use crate::kv::store::{Kind, PAGED_FROM};

/// The most bytes that a write copies for each nanosecond of its cost. Touching one element costs 500 ns, and
/// copies a leaf of 1 KiB with its parent in up to two trees.
const COPIED_PER_NANOSECOND: u64 = 8;

/// The cost in nanoseconds for which a write stores one byte of overhead, which makes about 60 bytes for a key
/// and 30 for an element.
const NANOSECONDS_PER_BYTE: u64 = 16;

/// The bytes that a reply has for each value besides the value itself, such as its length.
const FRAMING: usize = 16;

/// How many further bytes each byte of a reply takes while it is written in parts, because its buffer keeps
/// doubling.
const DOUBLING: u64 = 2;

/// How often a long element exists besides its final place, while the leaf that takes it is rewritten and
/// split.
const COPIES_OF_ELEMENT: usize = 3;

/// The bytes of a page of a long string.
const PAGE: usize = 8 << 10;

/// The estimated work in nanoseconds from which a command or a transaction is certainly heavy.
pub(crate) const CERTAINLY_HEAVY: u64 = 8_000_000;

/// Returns `work`, or the work of a heavy read if the `peak` of its memory exceeds [`SPARE`]. A node weighs only heavy
/// reads, and has room for that much at any time.
pub(crate) fn heavy_if_large(work: u64, peak: impl FnOnce() -> u64) -> u64 {
    if work < CERTAINLY_HEAVY && peak() > SPARE { CERTAINLY_HEAVY } else { work }
}

/// The memory that a command takes, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Footprint {
    /// What stays in use after the write.
    pub(crate) added: u64,
    /// The pages of a long string that the write may fill. They stay too, but all writes to a string together
    /// fill at most its length.
    pub(crate) filled: u64,
    /// The reply, which a transaction holds until its last command has run.
    pub(crate) reply: u64,
    /// What the write allocates and frees again.
    pub(crate) working: u64,
    /// The parts of its values that the write must copy if a checkpoint or a fork shares them.
    pub(crate) copied: u64,
}

impl Footprint {
    /// The bytes that an entry of the expiry index or of a stream's pending entries takes.
    pub(crate) const INDEX_ENTRY: usize = 64;

    /// The most bytes that one key takes in the key tree. A longer record is stored apart, and is not copied with
    /// its leaf.
    pub(crate) const KEY_IN_TREE: usize = 700;

    /// The bytes of a score, a coordinate or another number in a reply.
    pub(crate) const NUMBER: usize = 16;

    /// Returns the footprint of a reply of `count` numbers.
    pub(crate) fn of_numbers(count: usize) -> Self {
        Self::default().replying(count, count.saturating_mul(Self::NUMBER))
    }

    /// Returns the footprint of a write that stores at most what it carries, and replies briefly. `len` is its
    /// encoded length in bytes, and `cost` is in nanoseconds.
    pub(crate) fn usual(len: usize, cost: u64, grows: bool) -> Self {
        let touched = Self { copied: cost.saturating_mul(COPIED_PER_NANOSECOND), ..Self::default() };
        if !grows {
            return touched;
        }
        let stored = Self { added: cost / NANOSECONDS_PER_BYTE, ..touched };
        stored.adding(len + len / 8).working(COPIES_OF_ELEMENT * len)
    }

    /// Returns this footprint for a write that stores whole strings, which go straight to their place.
    pub(crate) const fn of_strings(self) -> Self {
        Self { working: 0, ..self }
    }

    /// Returns the footprint of building a collection of `elements` elements with `bytes` bytes in total. The
    /// value that the collection replaces counts as a copy, because a checkpoint keeps it.
    pub(crate) fn building(kind: Kind, elements: usize, bytes: usize) -> Self {
        // Each element passes through several lists, and a sorted set also builds an index.
        let (stored, passing) = if kind == Kind::SortedSet { (24, 160) } else { (4, 80) };
        let added = elements.saturating_mul(stored).saturating_add(bytes);
        // The longest element is assumed to have twice the average length.
        let copies = (bytes / elements.max(1)).saturating_mul(2 * COPIES_OF_ELEMENT);
        Self::default().adding(added).working(elements.saturating_mul(passing)).working(copies).copying(added)
    }

    /// Returns the footprint of writing `len` bytes in `parts` places of the string at `key`, up to the offset
    /// `end`.
    pub(crate) fn patching(meter: &Meter<'_>, key: &[u8], end: u64, parts: usize, len: usize) -> Self {
        let (old, flat) = (meter.len_before_patch(), meter.peek(key).map_or(0, |_| meter.flat_len(key)));
        let gap = usize::try_from(end).unwrap_or(usize::MAX).saturating_sub(old);
        let created = if old == 0 { meter.new_key(key) } else { 0 };
        let short = Self::default().adding(created).working(flat + gap.min(PAGED_FROM));
        if old.saturating_add(gap) < PAGED_FROM {
            return short.adding(2 * gap).copying(flat);
        }
        // A long string is stored in pages, and a page of zeros takes only a pointer.
        let filled = len + parts.min((end / PAGE as u64) as usize + 1).saturating_mul(PAGE);
        Self { filled: filled as u64, ..short.adding(gap / (PAGE / 32)).copying(filled + flat) }
    }

    /// Adds `bytes` that stay in use.
    pub(crate) fn adding(self, bytes: usize) -> Self {
        Self { added: self.added.saturating_add(bytes as u64), ..self }
    }

    /// Adds `bytes` that are in use only while the write runs.
    pub(crate) fn working(self, bytes: usize) -> Self {
        Self { working: self.working.saturating_add(bytes as u64), ..self }
    }

    /// Replaces the bytes that are copied if the values are shared.
    pub(crate) fn copying(self, bytes: usize) -> Self {
        Self { copied: bytes as u64, ..self }
    }

    /// Adds a list of `count` items of the type `T`, which keeps doubling while it is collected.
    pub(crate) fn collecting<T>(self, count: usize) -> Self {
        self.working(count.saturating_mul(size_of::<T>() * (1 + DOUBLING as usize)))
    }

    /// Adds a reply of `count` values with `bytes` bytes in total.
    pub(crate) fn replying(self, count: usize, bytes: usize) -> Self {
        let len = count.saturating_mul(FRAMING).saturating_add(bytes) as u64;
        let doubling = if count > 1 { len.saturating_mul(DOUBLING) } else { 0 };
        Self { reply: self.reply.saturating_add(len), working: self.working.saturating_add(doubling), ..self }
    }

    /// Adds the footprint of the `next` command of the same entry, apart from its pages and its copies. The
    /// commands run one after the other, and append their replies to one buffer.
    pub(crate) fn and(self, next: Self) -> Self {
        let reply = self.reply.saturating_add(next.reply);
        let doubling = if self.reply > 0 && next.reply > 0 { reply.saturating_mul(DOUBLING) } else { 0 };
        let working = self.working.max(next.working).max(doubling);
        Self { added: self.added.saturating_add(next.added), reply, working, ..self }
    }

    /// Adds a reply of at most `count` elements of the collection at `key`.
    pub(crate) fn returning(self, meter: &Meter<'_>, key: &[u8], count: usize) -> Self {
        let count = count.min(meter.elements(key));
        self.replying(count, meter.bytes_of_elements(key, count))
    }

    /// Like [`returning`](Self::returning), for a reply that also has the score or the value of each element if
    /// `has_pairs` is set.
    pub(crate) fn listing(self, meter: &Meter<'_>, key: &[u8], count: usize, has_pairs: bool) -> Self {
        let seconds = if has_pairs { count.min(meter.elements(key)) } else { 0 };
        self.returning(meter, key, count).replying(seconds, 0)
    }

    /// Returns all bytes that the command takes at once, if nothing shares its values.
    pub(crate) const fn peak(self) -> u64 {
        self.added.saturating_add(self.reply).saturating_add(self.working)
    }
}
