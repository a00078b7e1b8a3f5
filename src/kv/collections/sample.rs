//! Random ranks, for SPOP, SRANDMEMBER and their like.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::kv::encoding::{Argument, Packer, Unpacker, Words};
use crate::rng::Rng;

/// The random number that the sender of a command has drawn. It is the first argument.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Draw(pub(crate) u64);

impl Argument<'_> for Draw {
    const WIDTH: Option<usize> = Some(8);

    fn pack(self, to: Packer<'_>) -> Packer<'_> {
        to.raw(&self.0.to_le_bytes())
    }

    fn unpack(from: &mut Unpacker<'_>) -> Option<Self> {
        from.array().map(u64::from_le_bytes).map(Self)
    }

    fn words(self, words: Words) -> Words {
        words
    }
}

/// `count` different ranks below `len`, or all of them, in random order: the start of a Fisher-Yates shuffle.
pub(crate) fn distinct(Draw(draw): Draw, len: usize, count: usize) -> Vec<usize> {
    let (mut rng, count) = (Rng::new(draw), count.min(len));
    let mut pick = |at: usize| at + rng.below((len - at) as u64) as usize;
    if count > len / 16 {
        let mut all: Vec<usize> = (0..len).collect();
        (0..count).for_each(|at| all.swap(at, pick(at)));
        all.truncate(count);
        return all;
    }
    // Only the positions that the shuffle has changed.
    let mut moved = BTreeMap::new();
    let swap = |at| {
        let (own, other) = (moved.get(&at).copied().unwrap_or(at), pick(at));
        moved.insert(other, own).unwrap_or(other)
    };
    (0..count).map(swap).collect()
}

/// Ranks below `len` without end. Nothing if `len` is 0.
pub(crate) fn repeated(Draw(draw): Draw, len: usize) -> impl Iterator<Item = usize> {
    let mut rng = Rng::new(draw);
    core::iter::from_fn(move || (len > 0).then(|| rng.below(len as u64) as usize))
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;

    use super::*;

    #[test]
    fn distinct_ranks_differ_and_each_has_its_chance() {
        for count in [1, 6, 7, 100, 500] {
            let mut seen = BTreeSet::new();
            for draw in 0..2_000 / count as u64 {
                let ranks: BTreeSet<_> = distinct(Draw(draw), 100, count).into_iter().collect();
                assert_eq!(ranks.len(), count.min(100));
                seen.extend(ranks);
            }
            assert!(seen.into_iter().eq(0..100), "{count}");
        }
    }
}
