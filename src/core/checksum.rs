//! XXH3 checksums for frames, log records, snapshots and values.
//!
//! `xxhash-rust` is the faster crate for short input, but it selects its vector instructions at compile time.
//! With the feature `simd`, long input goes to `twox-hash`, which detects the CPU's features at run time and
//! takes half the time with AVX2. Both crates compute the same function.

use bytes::Bytes;
use xxhash_rust::xxh3;

/// The input length, in bytes, from which wider SIMD instructions outweigh the cost of selecting them at run
/// time.
#[cfg(feature = "simd")]
const LONG: usize = 1024;

/// Returns the 64-bit XXH3 checksum of `bytes`.
#[inline]
pub(crate) fn of(bytes: &[u8], seed: u64) -> u64 {
    #[cfg(feature = "simd")]
    if bytes.len() >= LONG {
        return twox_hash::XxHash3_64::oneshot_with_seed(seed, bytes);
    }
    xxh3::xxh3_64_with_seed(bytes, seed)
}

/// Returns the 128-bit XXH3 checksum of `bytes`.
#[inline]
pub fn wide(bytes: &[u8], seed: u64) -> u128 {
    #[cfg(feature = "simd")]
    if bytes.len() >= LONG {
        return wide_of_long(bytes, seed);
    }
    xxh3::xxh3_128_with_seed(bytes, seed)
}

/// Not inlined, so that a crate that is built without optimization, such as the store's unit tests, still calls
/// the optimized loop.
#[cfg(feature = "simd")]
#[inline(never)]
fn wide_of_long(bytes: &[u8], seed: u64) -> u128 {
    twox_hash::XxHash3_128::oneshot_with_seed(seed, bytes)
}

/// Returns the 64-bit checksum of the concatenation of `first` and all chunks in `rest`.
pub(crate) fn of_chunks(first: &[u8], rest: &[Bytes], seed: u64) -> u64 {
    match (first, rest) {
        (only, []) => of(only, seed),
        ([], [only]) => of(only, seed),
        _ => {
            let mut running = Running::new(seed);
            running.update(first);
            rest.iter().for_each(|chunk| running.update(chunk));
            running.digest()
        }
    }
}

/// An incremental 64-bit checksum, for input that arrives in chunks.
pub(crate) struct Running(
    #[cfg(feature = "simd")] twox_hash::XxHash3_64,
    #[cfg(not(feature = "simd"))] xxh3::Xxh3,
);

impl Running {
    pub(crate) fn new(seed: u64) -> Self {
        #[cfg(feature = "simd")]
        return Self(twox_hash::XxHash3_64::with_seed(seed));
        #[cfg(not(feature = "simd"))]
        Self(xxh3::Xxh3::with_seed(seed))
    }

    pub(crate) fn update(&mut self, bytes: &[u8]) {
        core::hash::Hasher::write(&mut self.0, bytes);
    }

    /// Returns the checksum of all bytes passed to `update` so far.
    pub(crate) fn digest(&self) -> u64 {
        core::hash::Hasher::finish(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    #[test]
    fn checksums_match_xxhash_rust_for_any_length_and_chunking() {
        let mut rng = Rng::stream(1, 0);
        let all: Bytes = (0..70_000).map(|_| rng.next_u64() as u8).collect();
        for len in (0..2_200).chain([4_096, 65_536, 70_000]) {
            for seed in [0, rng.next_u64()] {
                let expected = xxh3::xxh3_64_with_seed(&all[..len], seed);
                assert_eq!(of(&all[..len], seed), expected, "{len}");
                assert_eq!(wide(&all[..len], seed), xxh3::xxh3_128_with_seed(&all[..len], seed), "{len}");
                let second = rng.below(len as u64 + 1) as usize;
                let first = rng.below(second as u64 + 1) as usize;
                let rest = [all.slice(first..second), all.slice(second..len)];
                assert_eq!(of_chunks(&all[..first], &rest, seed), expected, "{first}, {second}, {len}");
            }
        }
    }
}
