//! The in-memory log, organized so that entries can be handed out without copying them.
//!
//! The same range of entries usually goes to the disk, to each peer and to the state machine. The log therefore
//! stores entries in *runs*: immutable, reference-counted slices. Handing out a whole run costs one reference
//! count, however many entries it has.
//!
//! ```text
//!  base | chunks[0] | chunks[1] | … | tail
//!         run         run             entries appended one at a time
//! ```
//!
//! * `base` is the position just before the first entry. Everything up to it has been compacted.
//! * The entries of one append message stay together as one run.
//! * A leader appends single entries to `tail`. The tail becomes a run when a range is first handed out, so the
//!   proposals of one batch normally form one run.
//! * A range that is not exactly one run is copied. The last few copies are cached, because the next peer
//!   probably needs the same range.
//! * Truncation and compaction do not modify a run's slice. They only narrow the range of indexes that is in
//!   use.
//!
//! Each run also records the cumulative encoded size of the log up to its end, so the size of a range can be
//! computed without visiting all of its entries.

use alloc::vec::Vec;
use core::{iter, mem};

use super::{Discarded, Entries, Entry, LogId, LogIndex, Stamp, Term};

/// The number of copied ranges that are cached for reuse. Four are enough for the appends to several peers and
/// the commits of the last few steps.
const CACHE_SIZE: usize = 4;

/// The number of most recent runs that a lookup scans linearly before it falls back to binary search.
const RECENT: usize = 3;

/// The maximum number of entries in `tail` before they are turned into a run. The limit bounds the time of a
/// linear scan within a run.
const MAX_TAIL: usize = 1024;

/// The log entries in memory, with the consecutive indexes `base.index + 1 ..= last().index`.
#[derive(Debug, Clone)]
pub(super) struct Log {
    base: LogId,
    base_stamp: Stamp,
    chunks: Vec<LogRun>,
    /// The newest entries, which were appended one at a time and are not yet part of a run in `chunks`.
    tail: Vec<Entry>,
    /// The position of the last entry, or `base` if the log is empty. Cached because every step needs it
    /// several times.
    last: LogId,
    last_stamp: Stamp,
    /// The position just before the most recently appended group of entries, or `base` if that is unknown.
    /// Cached because the leader's next append usually needs the term at this position.
    previous: LogId,
    /// The cumulative encoded size, in bytes, of the entries that have been compacted. `LogRun::end` and
    /// `end_offset` include this amount.
    start_offset: u64,
    /// The cumulative encoded size, in bytes, of all entries up to and including the last entry.
    end_offset: u64,
    /// Recently requested ranges that had to be copied because they were not exactly one run. Kept in case the
    /// same range is requested again.
    cache: Vec<Run>,
    /// The index of the slot in `cache` that is overwritten next.
    next_slot: usize,
}

/// A run of consecutive entries, together with its byte offset in the log.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct LogRun {
    run: Run,
    /// The cumulative encoded size of the log, in bytes, up to the end of this run.
    end: u64,
}

/// The entries `from ..= to` of a shared slice. Storing the indexes here lets a search avoid dereferencing the
/// slice.
#[derive(Debug, Clone, PartialEq)]
struct Run {
    from: LogIndex,
    to: LogIndex,
    /// The encoded size of the entries `from ..= to`, in bytes.
    bytes: usize,
    /// The shared slice. It may also hold entries outside `from ..= to`, which are not part of the log.
    entries: Entries,
}

impl Run {
    fn is(&self, from: LogIndex, to: LogIndex) -> bool {
        self.from == from && self.to == to
    }

    /// Returns whether `from ..= to` covers the whole shared slice.
    fn is_whole(&self) -> bool {
        self.entries.len() as u64 == self.to - self.from + 1
    }

    fn last(&self) -> Option<&Entry> {
        self.part(self.to, self.to).first()
    }

    /// Returns the entries of this run whose indexes are in `from ..= to`.
    fn part(&self, from: LogIndex, to: LogIndex) -> &[Entry] {
        part(&self.entries, from.max(self.from), to.min(self.to))
    }
}

impl Discarded {
    /// Returns the number of discarded entries.
    pub(super) fn len(&self) -> u64 {
        let ends = self.0.first().zip(self.0.last());
        ends.map_or(0, |(first, last)| last.run.to + 1 - first.run.from)
    }
}

/// Returns the subslice of the consecutive `entries` whose log indexes are in `from ..= to`.
fn part(entries: &[Entry], from: LogIndex, to: LogIndex) -> &[Entry] {
    let Some(first) = entries.first().map(|e| e.id.index) else { return &[] };
    let place = |index: LogIndex| usize::try_from(index.saturating_sub(first)).unwrap_or(usize::MAX);
    let end = place(to.saturating_add(1)).min(entries.len());
    entries.get(place(from)..end).unwrap_or_default()
}

fn total_len(entries: &[Entry]) -> usize {
    entries.iter().map(Entry::packed_len).sum()
}

impl Log {
    /// Creates an empty log whose first entry will follow the position `base`.
    pub(super) fn new(base: LogId, base_stamp: Stamp) -> Self {
        Self {
            base,
            base_stamp,
            chunks: Vec::new(),
            tail: Vec::new(),
            last: base,
            last_stamp: base_stamp,
            previous: base,
            start_offset: 0,
            end_offset: 0,
            cache: Vec::new(),
            next_slot: 0,
        }
    }

    /// Returns the position just before the first entry in memory.
    pub(super) fn base(&self) -> LogId {
        self.base
    }

    /// Returns the position of the last entry, or `base` if the log is empty.
    pub(super) fn last(&self) -> LogId {
        self.last
    }

    /// Returns the timestamps of the last entry, or those of `base` if the log is empty.
    pub(super) fn last_stamp(&self) -> Stamp {
        self.last_stamp
    }

    /// Returns the encoded size of all entries in memory, in bytes.
    pub(super) fn bytes(&self) -> usize {
        (self.end_offset - self.start_offset) as usize
    }

    /// Returns the entry at `index`, if it is in memory.
    #[inline(never)]
    pub(super) fn entry(&self, index: LogIndex) -> Option<&Entry> {
        let entries = match self.chunks.get(self.chunk_index(index)) {
            Some(chunk) if index < chunk.run.from => return None,
            Some(chunk) => &chunk.run.entries[..],
            None => &self.tail[..],
        };
        let place = index.checked_sub(entries.first()?.id.index)?;
        entries.get(usize::try_from(place).ok()?)
    }

    /// Returns the term of the entry at `index`. Also works for `base`, the position just before the first
    /// entry.
    #[inline]
    pub(super) fn term(&self, index: LogIndex) -> Option<Term> {
        match index {
            _ if index == self.last.index => Some(self.last.term),
            _ if index == self.base.index => Some(self.base.term),
            _ if index == self.previous.index => Some(self.previous.term),
            _ => self.entry(index).map(|e| e.id.term),
        }
    }

    /// Returns the timestamps of the entry at `index`. Also works for `base`, the position just before the
    /// first entry.
    #[inline]
    pub(super) fn stamp(&self, index: LogIndex) -> Option<Stamp> {
        match index {
            _ if index == self.last.index => Some(self.last_stamp),
            _ if index == self.base.index => Some(self.base_stamp),
            _ => self.entry(index).map(|e| e.stamp),
        }
    }

    /// Returns whether the log has an entry with the index and term of `id`. The `base` position counts as an
    /// entry.
    pub(super) fn holds(&self, id: LogId) -> bool {
        self.term(id.index) == Some(id.term)
    }

    /// Returns the highest index at which this log could match another log that ends at `id` (§5.3). This is
    /// the last index that is at most `id.index` and whose term is at most `id.term`.
    ///
    /// For example, if the entries 11 to 14 have the terms 3, 3, 5 and 5, then the result for index 14 and term
    /// 4 is 12. If all entries have later terms, the result is the index of `base`. If `id` is before `base`,
    /// the result is `id.index`.
    pub(super) fn agreement(&self, id: LogId) -> LogIndex {
        // Terms never decrease along the log, so a binary search works.
        let not_later = |e: &Entry| e.id.term <= id.term;
        let place = self.chunks.partition_point(|chunk| chunk.run.last().is_none_or(not_later));
        let before = place.checked_sub(1).and_then(|before| self.chunks.get(before));
        let before = before.map_or(self.base.index, |chunk| chunk.run.to);
        let part = self.chunks.get(place).map_or(&self.tail[..], |chunk| chunk.run.part(0, LogIndex::MAX));
        id.index.min(before + part.partition_point(not_later) as u64)
    }

    /// Returns the encoded size, in bytes, of the entries in `from ..= to`.
    #[inline]
    pub(super) fn bytes_between(&self, from: LogIndex, to: LogIndex) -> usize {
        self.shared(from, to).map_or_else(|| self.count_bytes(from, to), |run| run.bytes)
    }

    // The slow path is a separate function, to keep the fast path in `bytes_between` small.
    #[inline(never)]
    fn count_bytes(&self, from: LogIndex, to: LogIndex) -> usize {
        let before = self.offset(from.saturating_sub(1));
        self.offset(to).saturating_sub(before) as usize
    }

    /// Finds the longest prefix of `from ..= to` whose encoded size is at most `max` bytes, and returns its
    /// last index and its size. The entry at `from` is always included, even if it exceeds `max`.
    #[inline]
    pub(super) fn fitting(&self, from: LogIndex, to: LogIndex, max: usize) -> (LogIndex, usize) {
        match self.shared(from, to) {
            Some(run) if run.bytes <= max => (to, run.bytes),
            _ => self.count_fitting(from, to, max),
        }
    }

    #[inline(never)]
    fn count_fitting(&self, from: LogIndex, to: LogIndex, max: usize) -> (LogIndex, usize) {
        let (first, to) = (from.max(self.base.index + 1), to.min(self.last.index));
        if first > to {
            return (from, 0);
        }
        let start = self.offset(first - 1);
        let (all, limit) = (self.offset(to), start.saturating_add(max as u64));
        if all <= limit {
            return (to, (all - start) as usize);
        }
        let before = self.chunks.partition_point(|chunk| chunk.end <= limit).checked_sub(1);
        let before = before.and_then(|before| self.chunks.get(before)).filter(|chunk| chunk.run.to >= first);
        let (mut last, mut end) = before.map_or((first - 1, start), |chunk| (chunk.run.to, chunk.end));
        for entry in self.between(last + 1, to) {
            let next = end + entry.packed_len() as u64;
            if next > limit && last >= first {
                break;
            }
            (last, end) = (entry.id.index, next);
        }
        (last, (end - start) as usize)
    }

    /// Returns the entries in `from ..= to` as a shared slice. The entries are copied only if the range is
    /// neither exactly one stored run nor in the cache of recent copies.
    #[inline]
    pub(super) fn run(&mut self, from: LogIndex, to: LogIndex) -> Entries {
        self.seal_tail();
        match self.shared(from, to) {
            Some(run) => run.entries.clone(),
            None => self.copy(from, to),
        }
    }

    /// Returns the longest prefix of `from ..= to` whose encoded size is at most `max` bytes. The entry at
    /// `from` is always included, even if it exceeds `max`.
    #[inline]
    pub(super) fn fitting_run(&mut self, from: LogIndex, to: LogIndex, max: usize) -> Entries {
        match self.shared(from, to) {
            Some(run) if run.bytes <= max => run.entries.clone(),
            _ => {
                let (end, _) = self.count_fitting(from, to, max);
                self.run(from, end)
            }
        }
    }

    #[inline(never)]
    fn copy(&mut self, from: LogIndex, to: LogIndex) -> Entries {
        if from > to.min(self.last.index) {
            return Entries::empty();
        }
        // A known length lets the entries be cloned straight into their allocation.
        let (len, mut all) = (self.between(from, to).count(), self.between(from, to));
        let entries: Entries =
            (0..len).map(move |_| all.next().expect("it has been counted").clone()).collect();
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return Entries::empty() };
        let (from, to) = (first.id.index, last.id.index);
        self.cache_run(Run { from, to, bytes: total_len(&entries), entries: entries.clone() });
        entries
    }

    /// Appends an entry, whose index must directly follow the last index of the log.
    #[inline]
    pub(super) fn push(&mut self, entry: Entry) {
        test_assert!(entry.id.index == self.last.index + 1);
        if self.tail.len() == MAX_TAIL {
            self.seal_tail();
        }
        if self.tail.is_empty() {
            self.previous = self.last;
        }
        (self.last, self.last_stamp) = (entry.id, entry.stamp);
        self.end_offset += entry.packed_len() as u64;
        self.tail.push(entry);
    }

    /// Appends the entries of `run` that the log does not have yet. `run` may overlap the end of the log, but
    /// must not leave a gap.
    pub(super) fn extend(&mut self, run: Entries) {
        self.seal_tail();
        let next = self.last.index + 1;
        test_assert!(run.first().is_none_or(|first| first.id.index <= next));
        let news = part(&run, next, LogIndex::MAX);
        let Some(last) = news.last() else { return };
        let bytes = total_len(news);
        self.previous = self.last;
        (self.last, self.last_stamp) = (last.id, last.stamp);
        self.end_offset += bytes as u64;
        let (to, end) = (self.last.index, self.end_offset);
        // Construct the run directly in the vector, to avoid a copy (see `Actions::add`). `move_tail` does the
        // same.
        let chunk = || LogRun { run: Run { from: next, to, bytes, entries: run }, end };
        self.chunks.extend(iter::once_with(chunk));
    }

    /// Moves the entries in `tail`, if there are any, into a new run at the end of `chunks`.
    #[inline]
    fn seal_tail(&mut self) {
        if !self.tail.is_empty() {
            self.move_tail();
        }
    }

    #[inline(never)]
    fn move_tail(&mut self) {
        let start = self.chunks.last().map_or(self.start_offset, |chunk| chunk.end);
        let (to, bytes) = (self.last.index, (self.end_offset - start) as usize);
        let from = to + 1 - self.tail.len() as u64;
        let end = self.end_offset;
        self.chunks.extend(iter::once_with(|| {
            let entries = match self.tail.pop() {
                Some(only) if self.tail.is_empty() => only.into(),
                last => self.tail.drain(..).chain(last).collect(),
            };
            LogRun { run: Run { from, to, bytes, entries }, end }
        }));
    }

    /// Removes all entries with an index of `from` or higher.
    pub(super) fn truncate(&mut self, from: LogIndex) {
        self.seal_tail();
        self.previous = self.base;
        let from = from.max(self.base.index + 1);
        self.cache.retain(|run| run.to < from);
        let mut gone = self.chunks.split_off(self.chunk_index(from));
        if let Some(chunk) = gone.first().filter(|chunk| chunk.run.from < from).cloned() {
            let LogRun { mut run, end } = chunk;
            let lost = total_len(run.part(from, LogIndex::MAX));
            (run.to, run.bytes) = (from - 1, run.bytes - lost);
            self.chunks.push(LogRun { run, end: end - lost as u64 });
        }
        planted!("cut-run-is-remembered" => gone.drain(..).for_each(|chunk| self.cache_run(chunk.run)));
        (self.last, self.last_stamp, self.end_offset) = (self.base, self.base_stamp, self.start_offset);
        if let Some(LogRun { run, end }) = self.chunks.last()
            && let Some(last) = run.last()
        {
            (self.last, self.last_stamp, self.end_offset) = (last.id, last.stamp, *end);
        }
    }

    /// Removes the entries up to `index`, except for the most recent of them that fit into `trailing` bytes.
    /// Returns the removed entries instead of dropping them, because freeing many entries may take a long time.
    pub(super) fn compact(&mut self, index: LogIndex, trailing: usize) -> Discarded {
        self.seal_tail();
        let end = self.offset(index);
        let is_early = |before: u64| end.saturating_sub(before) > trailing as u64;
        let is_gone = |LogRun { run, end }: &LogRun| {
            run.to <= index && is_early(end - total_len(run.part(run.to, run.to)) as u64)
        };
        let kept = self.chunks.split_off(self.chunks.partition_point(is_gone));
        let mut gone = mem::replace(&mut self.chunks, kept);
        if let Some(LogRun { run, end }) = self.chunks.first_mut() {
            let mut cut = Run { to: run.from - 1, bytes: 0, ..run.clone() };
            let start = *end - run.bytes as u64;
            for entry in run.part(run.from, index) {
                if !is_early(start + cut.bytes as u64) {
                    break;
                }
                (cut.to, cut.bytes) = (entry.id.index, cut.bytes + entry.packed_len());
            }
            (run.from, run.bytes) = (cut.to + 1, run.bytes - cut.bytes);
            if cut.to >= cut.from {
                gone.push(LogRun { end: start + cut.bytes as u64, run: cut });
            }
        }
        if let Some(LogRun { run, end }) = gone.last()
            && let Some(last) = run.last()
        {
            (self.base, self.base_stamp, self.start_offset) = (last.id, last.stamp, *end);
        }
        self.previous = self.base;
        let base = self.base.index;
        self.cache.retain(|run| run.from > base);
        Discarded(gone)
    }

    /// Removes all entries, and restarts the log after the position `base`. Returns the removed entries.
    pub(super) fn reset(&mut self, base: LogId, base_stamp: Stamp) -> Discarded {
        self.seal_tail();
        Discarded(mem::replace(self, Self::new(base, base_stamp)).chunks)
    }

    /// Returns an iterator over the entries in `from ..= to` that are in memory.
    pub(super) fn between(&self, from: LogIndex, to: LogIndex) -> impl DoubleEndedIterator<Item = &Entry> {
        let end = self.chunks.len().min(self.chunk_index(to) + 1);
        let chunks = self.chunks.get(self.chunk_index(from)..end).unwrap_or_default();
        chunks.iter().flat_map(move |chunk| chunk.run.part(from, to)).chain(part(&self.tail, from, to))
    }

    /// Checks the log's internal consistency for `check_invariants`, and describes the first problem found.
    pub(super) fn defect(&self) -> Option<&'static str> {
        let mut last = self.base;
        let mut stamp = self.base_stamp;
        let mut end = self.start_offset;
        for entry in self.between(0, LogIndex::MAX) {
            end += entry.packed_len() as u64;
            if entry.id.index != last.index + 1 {
                return Some("the log has a gap");
            }
            if entry.id.term < last.term {
                return Some("terms fall along the log");
            }
            if entry.stamp.unix_ms < stamp.unix_ms || entry.stamp.cluster_ms < stamp.cluster_ms {
                return Some("log time goes backwards");
            }
            last = entry.id;
            stamp = entry.stamp;
        }
        if (last, stamp) != (self.last, self.last_stamp) {
            return Some("the log's end is misplaced");
        }
        let is_there =
            |id: LogId| id == self.base || self.entry(id.index).is_some_and(|entry| entry.id == id);
        if !is_there(self.previous) {
            return Some("the position before the last run is misplaced");
        }
        let mut counted = self.start_offset;
        let miscounted = |LogRun { run, end }: &LogRun| {
            counted += total_len(run.part(run.from, run.to)) as u64;
            counted != *end || run.last().is_none_or(|last| last.id.index != run.to)
        };
        if end != self.end_offset || self.chunks.iter().any(miscounted) {
            return Some("the log's bytes are miscounted");
        }
        let stale = |run: &Run| {
            let mut held = self.between(run.entries.first().map_or(0, |it| it.id.index), LogIndex::MAX);
            !run.entries.iter().all(|entry| held.next().is_some_and(|held| is_same(held, entry)))
        };
        self.cache.iter().any(stale).then_some("a remembered run is not the log's")
    }

    /// Returns the position in `chunks` of the run that contains `index`, or else of the first run after
    /// `index`. Returns `chunks.len()` if `index` is beyond all runs.
    #[inline]
    fn chunk_index(&self, index: LogIndex) -> usize {
        // Fast path: most lookups are for one of the last few runs.
        for (back, chunk) in self.chunks.iter().rev().take(RECENT).enumerate() {
            if chunk.run.from <= index {
                return self.chunks.len() - back - usize::from(index <= chunk.run.to);
            }
        }
        self.chunks.partition_point(|chunk| chunk.run.to < index)
    }

    /// Returns the cumulative encoded size of the log, in bytes, up to and including the entry at `index`.
    fn offset(&self, index: LogIndex) -> u64 {
        if index >= self.last.index {
            return self.end_offset;
        }
        if index <= self.base.index {
            return self.start_offset;
        }
        match self.chunks.get(self.chunk_index(index)) {
            Some(LogRun { run, end }) if run.to == index => *end,
            Some(chunk) => chunk.end - total_len(chunk.run.part(index + 1, chunk.run.to)) as u64,
            None => self.end_offset - total_len(part(&self.tail, index + 1, LogIndex::MAX)) as u64,
        }
    }

    /// Returns a stored or cached run that consists of exactly the entries `from ..= to`, if there is such a
    /// run.
    #[inline]
    fn shared(&self, from: LogIndex, to: LogIndex) -> Option<&Run> {
        let copy = self.cache.iter().find(|run| run.is(from, to));
        copy.or_else(|| {
            let run = &self.chunks.get(self.chunk_index(from))?.run;
            (run.is(from, to) && run.is_whole()).then_some(run)
        })
    }

    fn cache_run(&mut self, run: Run) {
        if self.cache.len() < CACHE_SIZE {
            return self.cache.push(run);
        }
        if let Some(oldest) = self.cache.get_mut(self.next_slot) {
            *oldest = run;
        }
        self.next_slot = (self.next_slot + 1) % CACHE_SIZE;
    }
}

/// Compares two entries like `==`, but skips the byte comparison if both point to the same data.
fn is_same(one: &Entry, other: &Entry) -> bool {
    let (a, b) = (&one.data, &other.data);
    let shares = a.len() == b.len() && core::ptr::eq(a.as_ptr(), b.as_ptr());
    (one.id, one.kind, one.stamp) == (other.id, other.kind, other.stamp) && (shares || a == b)
}

#[cfg(test)]
mod tests;
