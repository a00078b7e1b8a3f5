//! The hashes of a cluster. They are keyed by its seed, so that clients can choose neither keys that
//! collide nor states whose digests do.

use siphasher::sip::SipHasher13;
use xxhash_rust::xxh3::xxh3_64_with_secret;

use crate::rng::Rng;

#[derive(Clone)]
pub(crate) struct KeyHasher {
    pub(crate) seed: u128,
    /// Whether keys are ordered by their hash slot first, so that a range of slots is a range of the tree.
    pub(crate) by_slot: bool,
    order: SipHasher13,
    pub(super) digest_seed: u64,
    /// For the digests of leaves. With a seed, XXH3 would derive it for each of them.
    secret: [u8; 192],
    /// Tests clear bits of the hash to make collisions.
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

    /// The *place* of a key: the hash by which all keys are ordered.
    #[inline]
    pub(crate) fn place(&self, key: &[u8]) -> u64 {
        let hash = self.order.hash(key);
        let hash = if self.by_slot { u64::from(crate::slot::of_key(key)) << 50 | hash >> 14 } else { hash };
        #[cfg(test)]
        let hash = hash & self.mask;
        hash
    }

    /// The hash by which the members and fields of a collection are ordered. It is also their cursor, and with
    /// 53 bits that survives clients that keep it in a float.
    #[inline]
    pub(crate) fn name(&self, name: &[u8]) -> u64 {
        let hash = self.order.hash(name);
        #[cfg(test)]
        let hash = hash & self.mask;
        hash >> 11
    }

    /// The digest of a leaf of a collection.
    pub(super) fn leaf(&self, bound: u64, bytes: &[u8]) -> u64 {
        Rng::stream(xxh3_64_with_secret(bytes, &self.secret), bound).next_u64()
    }
}

/// The cached place of a key, which is identified by its address and length. Valid only while that
/// key is borrowed.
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
