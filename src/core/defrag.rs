//! Decides when to defragment the memory of a state machine, and which allocations to move.
//!
//! A write during a snapshot copies a node of a copy-on-write tree, and the snapshot later frees the original. The
//! allocator is then left with pages that are partly empty, which it cannot return to the system. Copying the
//! remaining blocks of such a page to new allocations fills other pages, and empties this one.
//!
//! A *pass* walks over all allocations of the state, in slices of about half a millisecond. A first pass only
//! counts the bytes in each page, by the addresses of the allocations. If enough is wasted, a second pass moves the
//! blocks of sparse pages. This needs nothing from the allocator, and no unsafe code.
//!
//! The store moves the leaves of its keys and of its large collections, its index of expiry times and its values
//! of up to 8 KiB out of sparse pages. The count assumes mimalloc's pages of 64 KiB, so it may gain less with
//! another allocator.
//!
//! A busy node moves blocks only if the waste is at least a quarter of the memory in use. A node that is idle
//! or short of memory moves them from a sixteenth on, and from half of that if it is both. A pass stops at the
//! first leaf of the key tree that a snapshot, a backup or a long reply shares, because moving that leaf would
//! free nothing. Passes are repeated until one gains too little.
//!
//! An idle node also moves blocks with spare capacity into smaller ones. Those need new pages, while the old pages
//! are only emptied by the next pass. So each pass does this for a quarter of the pages, which keeps the memory from
//! growing by more than about a tenth in between. A node that is short of memory needs that gain most, but has less
//! room, so it takes one page in 32.
//!
//! A node that has no memory left pauses for the defragmenter (`defrag/rescue.rs`).
//!
//! Addresses differ between runs, so defragmentation is no part of a step, and must change nothing but addresses.

mod rescue;
#[cfg(test)]
mod tests;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use self::rescue::{PATIENCE, Rescue};
use crate::budget::MemoryBudget;
use crate::time::Micros;

/// The size of the pages in which mimalloc keeps small blocks, in bytes. Each page holds blocks of one size.
const PAGE: usize = 64 << 10;

/// The size of the largest block that is counted and moved, in bytes. Larger blocks lie in larger pages.
const MAX_BLOCK: usize = 8 << 10;

/// A page is sparse if it would have at most this many bytes in use even with one more block.
const SPARSE: usize = 58 << 10;

/// The least waste in bytes that is worth a moving pass, however small the state is.
const MIN_WASTE: usize = 2 << 20;

/// The estimated work of one slice, and of looking at one block, in nanoseconds. Moving a block also costs a
/// nanosecond for each byte, because its new page may have to be faulted in.
const SLICE_WORK: u64 = 400_000;
const BLOCK_WORK: u64 = 400;

/// The time between the starts of two slices, in microseconds. A busy node thus spends about 2 % of its time on
/// defragmentation, or 10 % if it is short of memory.
const IDLE_PERIOD: Micros = 1_000;
const STRAINED_PERIOD: Micros = 5_000;
const BUSY_PERIOD: Micros = 25_000;

/// How often the defragmenter considers a new pass, in microseconds.
const CHECK_PERIOD: Micros = 2_000_000;

/// After a count that has found little waste, the defragmenter rests this many times as long as the count has taken.
const REST: u64 = 200;

/// The same after a pass that a snapshot has stopped. It is shorter, because a snapshot leaves much waste.
const SHARED_REST: u64 = 50;

/// The shortest time over which a node's load is measured, in microseconds. Over a shorter time, one heartbeat would
/// make an idle node look busy.
const LOAD_PERIOD: Micros = 100_000;

/// The number of moving passes that take turns to shrink the blocks of all pages, on an idle node and on a node
/// that is short of memory.
const TURNS: usize = 4;
const CAREFUL_TURNS: usize = 32;

/// Returns the size of the block in which an allocator keeps `bytes`. Like mimalloc and jemalloc, this assumes four
/// sizes for each doubling, such as 2048, 2560, 3072 and 3584.
#[inline]
pub const fn size_class(bytes: usize) -> usize {
    let step = if bytes <= 128 { 16 } else { 1 << ((bytes - 1).ilog2() - 2) };
    (bytes + step - 1) & !(step - 1)
}

/// What a node is doing besides defragmentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Load {
    /// The node has time to spare.
    Idle,
    /// The node has had much other work lately.
    Busy,
    /// The node has time to spare, and so little memory that it must hardly grow, even briefly.
    ShortOfMemory,
    /// The node is both busy and short of memory.
    Strained,
}

/// Derives the [`Load`] of a node from the time that its event loop spends on other work than defragmentation.
#[derive(Debug, Default)]
pub struct LoadMeter {
    /// The time at which the current period began.
    since: Micros,
    /// The loop's busy time until `since`, plus the time of all later slices.
    discounted: Micros,
    /// Whether the loop was busy for more than an eighth of the last period.
    is_busy: bool,
}

impl LoadMeter {
    /// Returns the load at the time `now`. `busy` is the time that the loop has worked since its start, including
    /// all slices.
    pub fn load(&mut self, now: Micros, busy: Micros, is_short_of_memory: bool) -> Load {
        if now >= self.since + LOAD_PERIOD {
            let is_busy = busy.saturating_sub(self.discounted) > (now - self.since) / 8;
            *self = Self { since: now, discounted: busy, is_busy };
        }
        match (is_short_of_memory, self.is_busy) {
            (true, true) => Load::Strained,
            (true, false) => Load::ShortOfMemory,
            (false, true) => Load::Busy,
            (false, false) => Load::Idle,
        }
    }

    /// Records that a slice has taken the time `slice`. Otherwise defragmentation would make an idle node look busy.
    pub fn discount(&mut self, slice: Micros) {
        self.discounted += slice;
    }
}

/// How a slice of a pass has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Walk {
    /// The slice [is spent](Pass::is_spent), or the state is not available. The pass continues at its cursor.
    Paused,
    /// The pass has seen the whole state.
    Finished,
    /// The state shares its memory, for example with a snapshot. Moving a block would then free nothing.
    Shared,
}

/// One walk over the allocations of a state.
#[derive(Debug, Default)]
pub struct Pass {
    /// Where the state continues its walk: the number of one of its parts, a position in that part, and a position
    /// within the large values there. The meaning is up to the state, and a new pass begins at 0.
    pub part: usize,
    pub cursor: u128,
    pub within: usize,
    /// The bytes in use in each page, by the page's number. Has no empty pages.
    pages: BTreeMap<usize, usize>,
    /// The sum of all values of `pages`.
    used: usize,
    /// The part of `used` that smaller allocations would save.
    spare: usize,
    /// In a moving pass, the waste that the counting pass has found. `None` while counting.
    counted_waste: Option<usize>,
    /// Whether every block moves, however full its page is. Only tests set this.
    moves_all: bool,
    /// Blocks shrink in one page out of this many. `None` if no block shrinks.
    turns: Option<usize>,
    /// The number of earlier moving passes, which selects those pages.
    turn: usize,
    /// The bytes that this pass has saved by shrinking blocks.
    shrunk: usize,
    /// Whether the node was busy during a slice, so that its writes may have spoilt the result.
    was_disturbed: bool,
    /// The work of the current slice, in nanoseconds.
    work: u64,
    /// The number of blocks that the pass has looked at.
    visits: u64,
}

impl Pass {
    /// Returns a pass that moves every block, for tests of a state.
    pub fn moving_all() -> Self {
        Self { counted_waste: Some(0), moves_all: true, turns: Some(1), ..Self::default() }
    }

    /// Starts the next slice.
    pub fn resume(&mut self) {
        self.work = 0;
    }

    /// Returns whether the current slice has used up its time, so that the state should pause its walk.
    pub fn is_spent(&self) -> bool {
        self.work >= SLICE_WORK
    }

    /// Counts the time for looking at an allocation that cannot be moved.
    pub fn skip(&mut self) {
        self.work += BLOCK_WORK;
    }

    /// Shows one allocation to the pass. `block` returns the address and the length in bytes of the allocation that
    /// `owner` holds. If that is in a sparse page, `owner` is replaced by the result of `copy`.
    #[inline]
    pub fn offer<T>(
        &mut self,
        owner: &mut T,
        block: impl Fn(&T) -> (usize, usize),
        copy: impl FnOnce(&mut T) -> T,
    ) {
        let (address, len) = block(owner);
        if self.visit(address, len, len).is_some() {
            *owner = copy(owner);
            self.add(block(owner).0, len);
        }
    }

    /// Shows the buffer of `items` to the pass, which may move it into a buffer for `kept` items.
    pub fn offer_vec<T>(&mut self, items: &mut Vec<T>, kept: usize) {
        let bytes = |len: usize| len * size_of::<T>();
        if let Some(len) = self.visit(items.as_ptr().addr(), bytes(items.capacity()), bytes(kept)) {
            let mut moved = Vec::with_capacity(size_class(len) / size_of::<T>());
            moved.append(items);
            *items = moved;
            if items.capacity() > 0 {
                self.add(items.as_ptr().addr(), bytes(items.capacity()));
            }
        }
    }

    /// Like [`offer`](Self::offer), for an allocation of `len` bytes that could shrink to `needed` bytes. If this
    /// returns a length, the caller must move the block to an allocation of that length, and [`add`](Self::add) it.
    pub fn visit(&mut self, address: usize, len: usize, needed: usize) -> Option<usize> {
        if len == 0 {
            return None;
        }
        (self.work, self.visits) = (self.work + BLOCK_WORK, self.visits + 1);
        if len > MAX_BLOCK {
            return None;
        }
        let (page, size) = (address / PAGE, size_class(len));
        let spare = self.turns.map_or(0, |_| size - size_class(needed));
        if self.counted_waste.is_none() {
            self.add(address, len);
            self.spare += spare;
            return None;
        }
        // A write may have allocated the block after the count, so its page can be unknown.
        let used = self.pages.get(&page).copied().unwrap_or(0);
        let saved = if self.turns.is_some_and(|turns| page % turns == self.turn % turns) { spare } else { 0 };
        if used + size > SPARSE && saved == 0 && !self.moves_all {
            return None;
        }
        match used.saturating_sub(size) {
            0 => self.pages.remove(&page),
            left => self.pages.insert(page, left),
        };
        self.used -= size.min(used);
        (self.spare, self.shrunk) = (self.spare.saturating_sub(saved), self.shrunk + saved);
        self.work += 2 * BLOCK_WORK + size as u64;
        Some(if saved > 0 { needed } else { len })
    }

    /// Counts an allocation of `len` bytes.
    pub fn add(&mut self, address: usize, len: usize) {
        *self.pages.entry(address / PAGE).or_default() += size_class(len);
        self.used += size_class(len);
    }

    /// Turns a pass that has finished its count into a moving pass.
    fn begin_moving(&mut self) {
        (self.part, self.cursor, self.counted_waste) = (0, 0, Some(self.waste()));
    }

    /// Returns the bytes in the counted pages that the state does not need. Some may belong to other data.
    fn waste(&self) -> usize {
        self.pages.len().saturating_mul(PAGE).saturating_sub(self.used) + self.spare
    }
}

/// The schedule of the passes over one node's state.
#[derive(Debug, Default)]
pub struct Defragmenter {
    pass: Option<Pass>,
    due: Micros,
    /// The applied index at which the last count began. While no entry is applied, another count would find nothing
    /// new.
    counted_at: Option<u64>,
    /// The time before which no count begins, unless the node was busy at the last count and is idle now.
    rests_until: Micros,
    was_busy: bool,
    /// The number of moving passes so far.
    turns: usize,
    /// The waste in bytes that moving could not remove, because other data shares the pages.
    stubborn_waste: usize,
    rescue: Rescue,
}

impl Defragmenter {
    /// Takes a new measurement of the process. If its memory is about to run out, a rescue begins.
    pub fn watch(&mut self, now: Micros, budget: &MemoryBudget) {
        if self.rescue.begins(now, budget) {
            self.restart(now);
        }
    }

    /// Replaces the current pass by a new count for a rescue. It begins after a moment, in which other threads can free
    /// the views that the node has given up.
    fn restart(&mut self, now: Micros) {
        (self.pass, self.due) = (Some(Pass::default()), now + BUSY_PERIOD);
    }

    /// Returns whether reads and writes must wait for the current pass. This is for [`MemoryBudget::is_paused`].
    pub fn pauses_node(&self) -> bool {
        self.rescue.is_on()
    }

    /// Returns whether [`work`](Self::work) should be called at the time `now`.
    #[inline]
    pub fn is_due(&self, now: Micros) -> bool {
        now >= self.due
    }

    /// Returns the time of the next slice, if a pass is in progress.
    #[inline]
    pub fn wake_at(&self) -> Option<Micros> {
        self.pass.as_ref().map(|_| self.due)
    }

    /// Runs one slice with `walk`, unless there is nothing to do. `applied` is the index of the state's last entry.
    ///
    /// Returns whether a moving pass has just ended, so that the allocator has empty pages to return to the system.
    pub fn work(
        &mut self,
        now: Micros,
        applied: u64,
        load: Load,
        walk: impl FnOnce(&mut Pass) -> Walk,
    ) -> bool {
        self.due = now + CHECK_PERIOD;
        let is_rescue = self.rescue.is_on();
        let (is_busy, turns, period) = match load {
            _ if is_rescue => (false, None, 0),
            Load::Idle => (false, Some(TURNS), IDLE_PERIOD),
            Load::Busy => (true, None, BUSY_PERIOD),
            Load::ShortOfMemory => (false, Some(CAREFUL_TURNS), IDLE_PERIOD),
            Load::Strained => (true, Some(CAREFUL_TURNS), STRAINED_PERIOD),
        };
        let is_rested = now >= self.rests_until || (self.was_busy && !is_busy);
        let mut pass = match self.pass.take() {
            Some(pass) => pass,
            None if is_rested && self.counted_at.replace(applied) != Some(applied) => {
                Pass { turns, turn: self.turns, ..Pass::default() }
            }
            None => return false,
        };
        pass.resume();
        pass.was_disturbed |= is_busy;
        // If memory has become short since the pass began, the rest of the pass shrinks fewer pages.
        pass.turns = pass.turns.and(pass.turns.max(turns));
        match (walk(&mut pass), pass.counted_waste) {
            (Walk::Shared, _) if is_rescue => {
                self.rescue.wait(now);
                self.restart(now);
                return false;
            }
            (Walk::Shared, _) => {
                // The walk may have got far before it met the shared part, so the next attempt waits as well.
                self.counted_at = None;
                self.rest(now, &pass, SHARED_REST, is_busy);
                return false;
            }
            (Walk::Paused, _) if pass.work == 0 => self.rescue.wait(now),
            (Walk::Paused, _) => {}
            (Walk::Finished, None) if is_rescue => pass.begin_moving(),
            (Walk::Finished, Some(_)) if is_rescue => {
                self.rescue.end();
                return true;
            }
            (Walk::Finished, None) => {
                self.stubborn_waste = self.stubborn_waste.min(pass.waste());
                let gain = pass.waste() - self.stubborn_waste;
                // The writes of a busy node soon fill small holes again, so those wait until the node is idle.
                let share = match load {
                    Load::Busy => 4,
                    Load::Idle | Load::Strained => 16,
                    Load::ShortOfMemory => 32,
                };
                if gain < MIN_WASTE.max(pass.used / share) {
                    self.counted_at = self.counted_at.filter(|_| !is_busy && pass.turns.is_some());
                    self.rest(now, &pass, REST, is_busy);
                    return false;
                }
                pass.begin_moving();
            }
            (Walk::Finished, Some(before)) => {
                self.turns += 1;
                let has_gained = before.saturating_sub(pass.waste()) >= (MIN_WASTE / 2).max(pass.used / 32);
                if has_gained || pass.shrunk * pass.turns.unwrap_or(0) >= (4 * PAGE).max(pass.used / 128) {
                    // Another pass may gain more.
                    (self.counted_at, self.due) = (None, now + BUSY_PERIOD);
                } else if pass.was_disturbed {
                    self.counted_at = None;
                    self.rest(now, &pass, REST, is_busy);
                } else {
                    self.stubborn_waste = pass.waste();
                }
                return true;
            }
        }
        self.due = now + if pass.work == 0 { BUSY_PERIOD } else { period };
        self.pass = Some(pass);
        false
    }

    /// Takes a new measurement like [`watch`](Self::watch), for a state that serves no client yet. If a rescue is due,
    /// runs it and then further passes, until another would gain too little.
    pub fn watch_and_finish(&mut self, budget: &MemoryBudget, mut walk: impl FnMut(&mut Pass) -> Walk) {
        self.watch(0, budget);
        if self.rescue.is_on() {
            (self.counted_at, self.rests_until) = (None, 0);
            // The time makes a rescue give up at once if the state is shared, because nothing could change that.
            while self.work(PATIENCE, 0, Load::ShortOfMemory, &mut walk) || self.pass.is_some() {}
        }
    }

    fn rest(&mut self, now: Micros, pass: &Pass, factor: u64, is_busy: bool) {
        self.rests_until = now + factor * pass.visits * BLOCK_WORK / 1_000;
        self.was_busy = is_busy;
    }
}
