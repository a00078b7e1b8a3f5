//! Tests of the defragmenter's decisions, on a model of an allocator.

use alloc::collections::BTreeSet;

use super::*;
use crate::rng::Rng;

const BLOCK: usize = 4096;

/// A state of equal blocks, on an allocator that always returns the lowest free address.
struct Heap {
    blocks: Vec<usize>,
    free: BTreeSet<usize>,
    is_shared: bool,
    moves: usize,
    slices: usize,
}

impl Heap {
    /// Returns a heap of 8,000 addresses, of which `percent` % hold a block. With `has_holes`, the other addresses
    /// are free. Otherwise they belong to other data, and so does every second address after them.
    fn new(percent: u64, has_holes: bool) -> Self {
        let mut rng = Rng::new(percent);
        let (mut blocks, holes): (Vec<_>, Vec<_>) =
            (0..8_000).map(|at| at * BLOCK).partition(|_| rng.chance(percent, 100));
        blocks.sort_by_cached_key(|_| rng.next_u64());
        let mut free: BTreeSet<_> =
            (8_000..40_000).step_by(if has_holes { 1 } else { 2 }).map(|at| at * BLOCK).collect();
        free.extend(holes.into_iter().filter(|_| has_holes));
        Self { blocks, free, is_shared: false, moves: 0, slices: 0 }
    }

    fn pages(&self) -> usize {
        self.blocks.iter().map(|address| address / PAGE).collect::<BTreeSet<_>>().len()
    }

    fn walk(&mut self, pass: &mut Pass) -> Walk {
        let before = self.moves;
        self.slices += 1;
        while let Some(block) = self.blocks.get_mut(pass.cursor as usize).filter(|_| !self.is_shared) {
            if pass.is_spent() {
                assert!((self.moves - before) * BLOCK <= 512 << 10, "a slice is short");
                return Walk::Paused;
            }
            let copy = |old: &mut usize| {
                let new = self.free.pop_first().expect("memory");
                self.free.insert(*old);
                self.moves += 1;
                new
            };
            pass.offer(block, |address| (*address, BLOCK), copy);
            pass.cursor += 1;
        }
        if self.is_shared { Walk::Shared } else { Walk::Finished }
    }

    /// Runs `it` for a minute, and returns the number of slices.
    fn run(&mut self, it: &mut Defragmenter, applied: u64) -> usize {
        let (end, before) = (it.due + 60_000_000, self.slices);
        while it.due < end {
            it.work(it.due, applied, Load::Idle, |pass| self.walk(pass));
        }
        self.slices - before
    }
}

#[test]
fn defragmenter_empties_sparse_pages_and_then_rests_until_the_next_write() {
    let (mut heap, mut it) = (Heap::new(50, true), Defragmenter::default());
    let least = heap.blocks.len().div_ceil(PAGE / BLOCK);
    assert!(heap.pages() > least * 19 / 10);
    heap.run(&mut it, 1);
    assert!(heap.pages() <= least + MIN_WASTE / PAGE, "{} pages for {least}", heap.pages());
    assert_eq!((it.wake_at(), heap.run(&mut it, 1)), (None, 0));

    let moves = heap.moves;
    assert!(heap.run(&mut it, 2) > 0, "a write leads to a new count");
    assert_eq!(heap.moves, moves);
}

#[test]
fn defragmenter_moves_nothing_in_a_dense_heap() {
    let mut heap = Heap::new(97, true);
    assert!(heap.run(&mut Defragmenter::default(), 1) > 0);
    assert_eq!(heap.moves, 0);
}

#[test]
fn defragmenter_gives_up_when_moving_gains_nothing() {
    let (mut heap, mut it) = (Heap::new(50, false), Defragmenter::default());
    heap.run(&mut it, 1);
    assert!((1..=2 * heap.blocks.len()).contains(&heap.moves), "{}", heap.moves);
    let moves = heap.moves;
    (2..10).for_each(|applied| _ = heap.run(&mut it, applied));
    assert_eq!(heap.moves, moves);
}

#[test]
fn defragmenter_waits_until_a_snapshot_has_released_the_state() {
    let (mut heap, mut it) = (Heap::new(50, true), Defragmenter::default());
    let pages = heap.pages();
    heap.is_shared = true;
    assert_eq!(heap.run(&mut it, 1) as u64, 60_000_000 / CHECK_PERIOD);
    heap.is_shared = false;
    heap.run(&mut it, 1);
    assert!(heap.pages() < pages * 6 / 10);
}

#[test]
fn busy_node_pauses_longer_between_slices() {
    for (load, pause) in [
        (Load::Idle, IDLE_PERIOD),
        (Load::ShortOfMemory, IDLE_PERIOD),
        (Load::Strained, STRAINED_PERIOD),
        (Load::Busy, BUSY_PERIOD),
    ] {
        let (mut heap, mut it) = (Heap::new(50, true), Defragmenter::default());
        it.work(7, 1, load, |pass| heap.walk(pass));
        assert_eq!(it.wake_at(), Some(7 + pause));
    }
}

#[test]
fn load_counts_only_other_work_over_a_whole_period() {
    let mut meter = LoadMeter::default();
    assert_eq!(meter.load(1_000, 1_000, false), Load::Idle, "the period is too short");
    assert_eq!(meter.load(100_000, 13_000, false), Load::Busy);
    assert_eq!(meter.load(100_001, 13_000, true), Load::Strained);
    meter.discount(50_000);
    assert_eq!(meter.load(200_000, 13_000 + 50_000 + 12_000, false), Load::Idle);
    assert_eq!(meter.load(300_000, 75_000 + 13_000, false), Load::Busy, "a slice is discounted once");
}

#[test]
fn size_classes_have_four_steps_for_each_doubling() {
    let classes = [1, 16, 17, 128, 129, 2048, 2049, 3073, 4096, 4097].map(size_class);
    assert_eq!(classes, [16, 16, 32, 128, 160, 2048, 2560, 3584, 4096, 5120]);
}

#[test]
fn small_holes_wait_until_a_busy_node_is_idle() {
    let (mut heap, mut it) = (Heap::new(85, true), Defragmenter::default());
    while it.due < 60_000_000 {
        it.work(it.due, 1, Load::Busy, |pass| heap.walk(pass));
    }
    assert_eq!(heap.moves, 0);
    let pages = heap.pages();
    heap.run(&mut it, 1);
    assert!(heap.pages() < pages * 19 / 20, "{} of {pages}", heap.pages());
}

/// Runs the defragmenter on 8,000 blocks in full pages, every second of which could shrink to half its size. Returns
/// the most pages that were in use, and the pages at the end.
fn shrink_half_of_the_blocks(load: Load) -> (usize, usize) {
    let mut blocks: Vec<_> = (0..8_000).map(|at| (at * BLOCK, BLOCK, BLOCK >> (at % 2))).collect();
    let mut rng = Rng::new(1);
    blocks.sort_by_cached_key(|_| rng.next_u64());
    // The allocator has separate pages for each size, and returns the lowest free address.
    let addresses =
        |first: usize, size: usize| (0..8_000).map(|at| first + at * size).collect::<BTreeSet<_>>();
    let mut free = [addresses(8_000 * BLOCK, BLOCK), addresses(1 << 30, BLOCK / 2)];
    let (mut it, mut most, mut pages) = (Defragmenter::default(), 0, 0);
    while it.due < 60_000_000 {
        it.work(it.due, 1, load, |pass| {
            for (address, len, needed) in &mut blocks {
                if let Some(new_len) = pass.visit(*address, *len, *needed) {
                    let new = free[usize::from(new_len < BLOCK)].pop_first().expect("memory");
                    free[usize::from(*len < BLOCK)].insert(*address);
                    (*address, *len) = (new, new_len);
                    pass.add(new, new_len);
                }
            }
            Walk::Finished
        });
        pages = blocks.iter().map(|(address, ..)| address / PAGE).collect::<BTreeSet<_>>().len();
        most = most.max(pages);
    }
    (most, pages)
}

#[test]
fn idle_node_shrinks_blocks_without_growing_much_in_between_and_a_full_node_hardly_grows() {
    let (most, end) = shrink_half_of_the_blocks(Load::Idle);
    assert!(most <= 550 && end <= 375 + MIN_WASTE / PAGE, "{most} and {end} of 500 pages");
    for load in [Load::ShortOfMemory, Load::Strained] {
        let (most, end) = shrink_half_of_the_blocks(load);
        assert!(most <= 507 && end <= 375 + MIN_WASTE / PAGE, "{most} and {end} of 500 pages");
    }
    assert_eq!(shrink_half_of_the_blocks(Load::Busy), (500, 500));
}

/// Returns the budget of a process that uses `used` of 256 MiB.
fn using(used: u64) -> MemoryBudget {
    let mut budget = MemoryBudget::default();
    budget.limit = Some(256 << 20);
    budget.measure(used << 20, 0);
    budget
}

/// Reports that the process uses `used` MiB, and runs the rescue if one begins. Returns whether the node has paused.
fn rescue(heap: &mut Heap, it: &mut Defragmenter, used: u64) -> bool {
    it.watch(it.due, &using(used));
    let (now, has_paused) = (it.due, it.pauses_node());
    while it.pauses_node() {
        assert!(it.is_due(now), "one slice follows the other");
        it.work(now, 1, Load::Strained, |pass| heap.walk(pass));
    }
    has_paused
}

#[test]
fn exhausted_node_pauses_until_the_sparse_pages_are_empty() {
    let (mut heap, mut it) = (Heap::new(80, true), Defragmenter::default());
    assert!(!rescue(&mut heap, &mut it, 240));
    let pages = heap.pages();
    assert!(rescue(&mut heap, &mut it, 241));
    assert!(heap.pages() < pages * 7 / 8, "{} of {pages}", heap.pages());
}

#[test]
fn rescue_that_frees_nothing_is_repeated_only_after_the_process_has_grown() {
    let (mut heap, mut it) = (Heap::new(100, true), Defragmenter::default());
    let mut rescues_at = |sizes: &[u64]| -> Vec<u64> {
        let is_rescued =
            |used: &u64| [0; 3].map(|_| rescue(&mut heap, &mut it, *used)) == [true, false, false];
        sizes.iter().copied().filter(is_rescued).collect()
    };
    assert_eq!(rescues_at(&[241, 248, 249, 252, 253, 300, 301, 302]), [241, 249, 253, 300, 302]);
    assert_eq!(rescues_at(&[224, 240, 241]), [241], "the process has shrunk since");
}

#[test]
fn rescue_waits_until_a_snapshot_or_a_read_has_released_the_state() {
    let (mut heap, mut it) = (Heap::new(80, true), Defragmenter::default());
    let pages = heap.pages();
    it.watch(0, &using(241));
    while it.pauses_node() {
        heap.is_shared = it.due < PATIENCE / 2;
        it.work(it.due, 1, Load::Strained, |pass| heap.walk(pass));
    }
    assert!(heap.pages() < pages * 7 / 8, "{} of {pages}", heap.pages());
}

#[test]
fn node_goes_on_if_a_rescue_does_not_get_the_state() {
    for walk in [Walk::Paused, Walk::Shared] {
        let mut it = Defragmenter::default();
        it.watch(0, &using(241));
        let pauses = [0, PATIENCE - 1, PATIENCE].map(|now| {
            it.work(now, 1, Load::Strained, |_| walk);
            it.pauses_node()
        });
        assert_eq!(pauses, [true, true, false], "{walk:?}");
    }
}

#[test]
fn state_that_is_being_replayed_is_defragmented_only_when_the_memory_is_exhausted() {
    let (mut heap, mut it) = (Heap::new(80, true), Defragmenter::default());
    let pages = heap.pages();
    it.watch_and_finish(&using(240), |pass| heap.walk(pass));
    assert_eq!(heap.slices, 0);
    it.watch_and_finish(&using(241), |pass| heap.walk(pass));
    assert!(heap.pages() < pages * 7 / 8, "{} of {pages}", heap.pages());
    it.watch_and_finish(&using(224), |_| unreachable!("the memory suffices"));
    it.watch_and_finish(&using(241), |_| Walk::Shared);
    assert!(!it.pauses_node());
}
