//! Finds the id of a key by the digest of its name.
//!
//! Digests are random, so a tree of millions would miss the processor's cache at each level. A hash table misses it once. But one
//! large table would pause the node when it grows, and a fork would have to copy all of it. So there are 4,096 small tables,
//! and a change copies only the one that it touches.

use hashbrown::HashTable;
use triomphe::Arc;

use crate::replica::SessionId;

/// The number of children at each of the two levels above the tables.
const FANOUT: usize = 64;

type Level<T> = Option<Arc<[T; FANOUT]>>;

/// The lower half of a digest with an id, in 12 bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Slot(u32, [u8; 8]);

impl Slot {
    const fn new(digest: u64, id: SessionId) -> Self {
        Self(digest as u32, id.to_le_bytes())
    }

    /// The table takes bits from both ends of a hash.
    const fn hash(&self) -> u64 {
        (self.0 as u64) << 32 | self.0 as u64
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct NameIndex {
    root: Level<Level<Option<Arc<HashTable<Slot>>>>>,
    len: usize,
}

/// Returns the position of the table for `digest` at each level.
const fn path(digest: u64) -> [usize; 2] {
    [(digest >> 58) as usize, (digest >> 52) as usize % FANOUT]
}

fn child_mut<T: Clone + Default>(level: &mut Level<T>, at: usize) -> &mut T {
    &mut Arc::make_mut(level.get_or_insert_with(|| Arc::new(core::array::from_fn(|_| T::default()))))[at]
}

impl NameIndex {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    /// Returns the ids of all keys whose names have this `digest`, and rarely that of another key.
    pub(super) fn candidates(&self, digest: u64) -> impl Iterator<Item = SessionId> {
        let ([upper, lower], wanted) = (path(digest), Slot::new(digest, 0));
        let table = self.root.as_ref().and_then(|root| root[upper].as_ref()?[lower].as_ref());
        let slots = table.into_iter().flat_map(move |it| it.iter_hash(wanted.hash()));
        slots.filter(move |it| it.0 == wanted.0).map(|it| SessionId::from_le_bytes(it.1))
    }

    fn table_mut(&mut self, digest: u64) -> &mut HashTable<Slot> {
        let [upper, lower] = path(digest);
        Arc::make_mut(child_mut(child_mut(&mut self.root, upper), lower).get_or_insert_default())
    }

    pub(super) fn insert(&mut self, digest: u64, id: SessionId) {
        let slot = Slot::new(digest, id);
        self.table_mut(digest).insert_unique(slot.hash(), slot, Slot::hash);
        self.len += 1;
    }

    pub(super) fn remove(&mut self, digest: u64, id: SessionId) {
        let (slot, table) = (Slot::new(digest, id), self.table_mut(digest));
        let Ok(found) = table.find_entry(slot.hash(), |it| *it == slot) else { return };
        found.remove();
        if table.len() <= table.capacity() / 4 {
            table.shrink_to_fit(Slot::hash);
        }
        self.len -= 1;
    }
}
