//! A cache for numbers that reads compute from values, namely the cardinalities of HyperLogLogs. The cache is
//! not replicated state.
//!
//! A number is looked up by the digest of its record. A write changes the digest, so it never has to invalidate
//! the cache.
//!
//! The cache needs no lock. A slot stores the number four times, each copy XORed with a different quarter of
//! the digest. A reader undoes the XOR, and accepts the number only if all four copies agree. They agree only
//! for the same digest, and only if no other thread was writing the slot.

use alloc::boxed::Box;
use alloc::sync::Arc;
use core::sync::atomic::{AtomicU32, Ordering::Relaxed};

use once_cell::race::OnceBox;

use crate::kv::store::{Db, Entry};

const SLOTS: usize = 4096;

/// The cache of computed HyperLogLog cardinalities. It is allocated on first use, and shared with the forks of
/// the store.
#[derive(Clone, Default)]
pub(in crate::kv::store) struct Memo(Arc<OnceBox<Box<[[AtomicU32; 4]]>>>);

impl Db<'_> {
    /// Returns the cached result of `count` for `entry`, or calls `count` and caches its result. The result
    /// must depend only on the value of `entry`.
    pub(crate) fn remembered<E>(
        self,
        entry: Entry<'_>,
        count: impl FnOnce() -> Result<i64, E>,
    ) -> Result<i64, E> {
        let digest =
            entry.0.cached_digest().unwrap_or_else(|| entry.0.digest(self.store.hasher.digest_seed, 0));
        let slots =
            self.store.memo.0.get_or_init(|| Box::new((0..SLOTS).map(|_| Default::default()).collect()));
        let (slot, mask) = (&slots[digest as usize % SLOTS], |at: usize| (digest >> (32 * at)) as u32);
        let found: [u32; 4] = core::array::from_fn(|at| slot[at].load(Relaxed) ^ mask(at));
        if found == [found[0]; 4] {
            return Ok(found[0].into());
        }
        let count = count()?;
        if let Ok(count) = u32::try_from(count) {
            (0..4).for_each(|at| slot[at].store(count ^ mask(at), Relaxed));
        }
        Ok(count)
    }
}
