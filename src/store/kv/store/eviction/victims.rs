//! The queue of *victims*: the keys that the leader has chosen for eviction, in the order in which it nominated
//! them. The queue is replicated state, so all nodes evict the same keys.
//!
//! ```text
//! victim = database u8 · place u64 · version u64 · bytes u32    (little-endian)
//! ```

use alloc::vec::Vec;

use bytes::{Buf, BufMut};

use crate::internal::cow_map::CowMap;
use crate::kv::store::DbIndex;

/// The maximum number of keys in the eviction queue. Further nominated keys are ignored.
pub(super) const MAX: usize = 32 << 10;

/// A key that the leader has chosen for eviction, identified by its hash (`place`) and by its version at that
/// time.
#[derive(Clone, Copy)]
pub(super) struct Victim {
    pub(super) database: DbIndex,
    pub(super) place: u64,
    pub(super) version: u64,
    pub(super) bytes: u32,
}

impl Victim {
    pub(super) const LEN: usize = 21;

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.put_u8(self.database.get() as u8);
        out.put_u64_le(self.place);
        out.put_u64_le(self.version);
        out.put_u32_le(self.bytes);
    }

    fn decode(mut from: &[u8]) -> Option<Self> {
        Some(Self {
            database: DbIndex::new(from.try_get_u8().ok()?)?,
            place: from.try_get_u64_le().ok()?,
            version: from.try_get_u64_le().ok()?,
            bytes: from.try_get_u32_le().ok()?,
        })
    }
}

/// The queue of keys to evict. It is copy-on-write, so clones share their memory.
#[derive(Clone, Default)]
pub(super) struct Victims {
    by_turn: CowMap<u64, Victim>,
    /// The total size of the queued keys, in bytes.
    pub(super) bytes: u64,
}

impl Victims {
    pub(super) fn len(&self) -> usize {
        self.by_turn.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Victim> {
        self.by_turn.iter().map(|(_, victim)| victim)
    }

    /// Decodes `encoded` and appends the victims to the queue. If one of them is malformed, appends nothing and
    /// returns `None`.
    pub(super) fn extend(&mut self, encoded: &[u8]) -> Option<()> {
        let all: Vec<_> =
            encoded.chunks(Victim::LEN).take(MAX - self.len()).map(Victim::decode).collect::<Option<_>>()?;
        for (turn, victim) in (self.by_turn.last().map_or(0, |(last, _)| last + 1)..).zip(all) {
            self.bytes += u64::from(victim.bytes);
            self.by_turn.insert(turn, victim);
        }
        Some(())
    }

    pub(super) fn pop(&mut self) -> Option<Victim> {
        let &(turn, victim) = self.by_turn.first()?;
        self.bytes -= u64::from(victim.bytes);
        self.by_turn.remove(&turn)
    }
}
