//! A global allocator that counts allocations and allocated bytes.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// Wraps the system allocator and counts its allocations. The benchmark has only one thread, so the counters
/// use a plain load and store: an atomic add would distort the timings.
pub struct Counting;

static ALLOCATIONS: AtomicU64 = AtomicU64::new(0);
static BYTES: AtomicU64 = AtomicU64::new(0);
static FREED: AtomicU64 = AtomicU64::new(0);

/// Returns the number of allocations and the number of bytes allocated so far. A `realloc` counts as another
/// allocation, with its new size.
pub fn allocated() -> (u64, u64) {
    (ALLOCATIONS.load(Relaxed), BYTES.load(Relaxed))
}

/// Returns the number of bytes that are allocated at the moment.
pub fn live() -> u64 {
    BYTES.load(Relaxed) - FREED.load(Relaxed)
}

fn count_freed(bytes: usize) {
    FREED.store(FREED.load(Relaxed) + bytes as u64, Relaxed);
}

fn count(bytes: usize) {
    ALLOCATIONS.store(ALLOCATIONS.load(Relaxed) + 1, Relaxed);
    BYTES.store(BYTES.load(Relaxed) + bytes as u64, Relaxed);
}

// SAFETY: every call is forwarded to the system allocator with its arguments unchanged.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size());
        unsafe { System.alloc(layout) }
    }

    unsafe fn realloc(&self, old: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(size);
        count_freed(layout.size());
        unsafe { System.realloc(old, layout, size) }
    }

    unsafe fn dealloc(&self, old: *mut u8, layout: Layout) {
        count_freed(layout.size());
        unsafe { System.dealloc(old, layout) }
    }
}
