//! XXH3 of bytes that may be long: frames, log records, snapshots and values.
//!
//! `xxhash-rust` is the faster crate for short input, but it chooses its vector instructions when it
//! is compiled. With the feature `simd`, long input goes to `twox-hash`, which asks the processor and
//! takes half the time with AVX2. Both compute the same function.

use bytes::Bytes;
use xxhash_rust::xxh3;

/// From this many bytes on, wider vectors pay for choosing them.
#[cfg(feature = "simd")]
const LONG: usize = 1024;

/// 64 bits.
#[inline]
pub(crate) fn of(bytes: &[u8], seed: u64) -> u64 {
    #[cfg(feature = "simd")]
    if bytes.len() >= LONG {
        return twox_hash::XxHash3_64::oneshot_with_seed(seed, bytes);
    }
    xxh3::xxh3_64_with_seed(bytes, seed)
}

/// 128 bits.
#[inline]
pub fn wide(bytes: &[u8], seed: u64) -> u128 {
    #[cfg(feature = "simd")]
    if bytes.len() >= LONG {
        return twox_hash::XxHash3_128::oneshot_with_seed(seed, bytes);
    }
    xxh3::xxh3_128_with_seed(bytes, seed)
}

/// 64 bits of `first`, followed by `rest`.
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

/// 64 bits of bytes that arrive in pieces.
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

    /// The checksum of the bytes so far.
    pub(crate) fn digest(&self) -> u64 {
        core::hash::Hasher::finish(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    #[test]
    fn every_length_and_division_has_the_checksum_of_the_first_release() {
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
