//! The hash functions that order keys and compute digests.
//!
//! The functions are keyed by the cluster's random seed, so that clients cannot construct colliding keys, or
//! different states with the same digest.
//!
//! Keys are ordered by hash slot, so a range of slots is a range of the tree. Within a slot they are ordered
//! by SipHash-1-3.

use siphasher::sip::SipHasher13;
use xxhash_rust::xxh3::xxh3_64_with_secret;

use crate::rng::Rng;

#[derive(Clone)]
pub(crate) struct KeyHasher {
    pub(crate) seed: u128,
    /// Whether keys are ordered by their hash slot first, so that a range of slots is a contiguous range of the
    /// tree.
    pub(crate) by_slot: bool,
    order: SipHasher13,
    pub(super) digest_seed: u64,
    /// The XXH3 secret for the digests of collection leaves. It is precomputed, because XXH3 would otherwise
    /// derive it from the seed for every leaf.
    secret: [u8; 192],
    /// A mask for all hashes. Tests clear some of its bits to force collisions.
    #[cfg(test)]
    pub(crate) mask: u64,
}

impl KeyHasher {
    pub(crate) fn new(seed: u128) -> Self {
        let (high, low) = ((seed >> 64) as u64, seed as u64);
        let order = SipHasher13::new_with_keys(high, low);
        let digest_seed = order.hash(b"digest");
        let mut rng = Rng::new(digest_seed);
        Self {
            seed,
            by_slot: false,
            order,
            digest_seed,
            secret: core::array::from_fn(|_| rng.next_u64() as u8),
            #[cfg(test)]
            mask: u64::MAX,
        }
    }

    /// Returns the position of `key` in the tree, which the code calls its *place*: the 64-bit hash by which
    /// all keys are ordered. With `by_slot`, the top 14 bits are the key's hash slot.
    #[inline]
    pub(crate) fn place(&self, key: &[u8]) -> u64 {
        let hash = self.order.hash(key);
        let hash = if self.by_slot { u64::from(crate::slot::of_key(key)) << 50 | hash >> 14 } else { hash };
        #[cfg(test)]
        let hash = hash & self.mask;
        hash
    }

    /// Returns the hash by which the members and fields of a collection are ordered. The hash is also the
    /// cursor of SSCAN, HSCAN and ZSCAN. It has only 53 bits, so that clients can store the cursor in a float
    /// without loss.
    #[inline]
    pub(crate) fn name(&self, name: &[u8]) -> u64 {
        let hash = self.order.hash(name);
        #[cfg(test)]
        let hash = hash & self.mask;
        hash >> 11
    }

    /// Computes the digest of a collection's leaf from its search bound and its bytes.
    pub(super) fn leaf(&self, bound: u64, bytes: &[u8]) -> u64 {
        Rng::stream(xxh3_64_with_secret(bytes, &self.secret), bound).next_u64()
    }
}

/// The cached hash (`place`) of a key, which avoids hashing the key twice. The key is identified by its address
/// and length, so the cache is valid only while that key is borrowed.
#[derive(Clone, Copy, Default)]
pub(crate) struct Placed {
    key: (usize, usize),
    pub(super) place: u64,
}

impl Placed {
    pub(super) fn new(key: &[u8], place: u64) -> Self {
        Self { key: (key.as_ptr().addr(), key.len()), place }
    }

    pub(super) fn is_for(&self, key: &[u8]) -> bool {
        self.key == (key.as_ptr().addr(), key.len())
    }
}
