//! A slab whose keys are never reused.

use slab::Slab;

/// The number of low bits of a key that hold the entry's index. The high bits hold an insertion counter, which
/// makes each key unique.
const INDEX_BITS: u32 = 16;

/// The maximum number of entries at any one time.
pub(crate) const MAX_SLOTS: usize = 1 << INDEX_BITS;

/// A slab whose entries can be looked up by index or by key. Indexes are reused and serve as poll tokens. Keys
/// are never reused, so a stale key finds nothing.
#[derive(Debug)]
pub(crate) struct Slots<T> {
    slab: Slab<(u64, T)>,
    inserted: u64,
}

impl<T> Slots<T> {
    pub(crate) fn new() -> Self {
        Self { slab: Slab::new(), inserted: 0 }
    }

    pub(crate) fn len(&self) -> usize {
        self.slab.len()
    }

    /// Calls `make` with a new key and index, inserts the value that it returns, and returns the key. Returns
    /// `None` if `make` returns `None` or the slab is full.
    pub(crate) fn insert_with(&mut self, make: impl FnOnce(u64, usize) -> Option<T>) -> Option<u64> {
        let entry = self.slab.vacant_entry();
        let index = entry.key();
        if index >= MAX_SLOTS {
            return None;
        }
        let key = (self.inserted + 1) << INDEX_BITS | index as u64;
        entry.insert((key, make(key, index)?));
        self.inserted += 1;
        Some(key)
    }

    pub(crate) fn get(&self, key: u64) -> Option<&T> {
        let (held, value) = self.slab.get(index(key))?;
        (*held == key).then_some(value)
    }

    pub(crate) fn get_mut(&mut self, key: u64) -> Option<&mut T> {
        let (held, value) = self.slab.get_mut(index(key))?;
        (*held == key).then_some(value)
    }

    /// Returns the key of the entry at `index`.
    pub(crate) fn key_at(&self, index: usize) -> Option<u64> {
        self.slab.get(index).map(|(key, _)| *key)
    }

    pub(crate) fn remove(&mut self, key: u64) -> Option<T> {
        let (held, _) = self.slab.get(index(key))?;
        (*held == key).then(|| self.slab.remove(index(key)).1)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, &T)> {
        self.slab.iter().map(|(_, (key, value))| (*key, value))
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.slab.iter_mut().map(|(_, (_, value))| value)
    }
}

fn index(key: u64) -> usize {
    (key & (MAX_SLOTS as u64 - 1)) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slab_gives_a_new_key_to_a_reused_slot() {
        let mut slots = Slots::new();
        let first = slots.insert_with(|_, _| Some('a')).unwrap();
        assert_eq!(slots.remove(first), Some('a'));
        let second = slots.insert_with(|_, _| Some('b')).unwrap();
        assert_eq!(index(first), index(second));
        assert_ne!(first, second);
        assert_eq!(slots.get_mut(first), None);
        assert_eq!(slots.remove(first), None);
        assert_eq!(slots.get_mut(second), Some(&mut 'b'));
        assert_eq!(slots.key_at(index(second)), Some(second));
    }

    #[test]
    fn failed_insert_leaves_the_slab_empty() {
        let mut slots = Slots::<char>::new();
        assert_eq!(slots.insert_with(|_, _| None), None);
        assert_eq!(slots.len(), 0);
    }
}
