//! The model checker's set of visited states: an open-addressing hash table that stores a 128-bit fingerprint
//! per state.
//!
//! Two different states with the same fingerprint would be treated as one. With 10⁸ states, the probability of
//! such a collision is below 10⁻²².

/// A hash set of state fingerprints. It offers no iteration, so its internal order cannot affect a result.
#[derive(Debug)]
pub(super) struct Seen {
    /// The slots of the table. Their number is a power of two, and the value 0 marks an empty slot.
    places: Vec<u128>,
    len: usize,
}

impl Seen {
    pub(super) fn new() -> Self {
        Self { places: vec![0; 1024], len: 0 }
    }

    /// Inserts a fingerprint. Returns `false` if it was already present.
    pub(super) fn insert(&mut self, fingerprint: u128) -> bool {
        // The value 0 marks an empty slot, so store the fingerprint 0 as 1.
        let fingerprint = fingerprint.max(1);
        if self.len >= self.places.len() / 4 * 3 {
            self.grow();
        }
        let added = put(&mut self.places, fingerprint);
        self.len += usize::from(added);
        added
    }

    fn grow(&mut self) {
        let mut larger = vec![0; self.places.len() * 2];
        for &fingerprint in self.places.iter().filter(|&&place| place != 0) {
            put(&mut larger, fingerprint);
        }
        self.places = larger;
    }
}

fn put(places: &mut [u128], fingerprint: u128) -> bool {
    let mask = places.len() - 1;
    let mut at = fingerprint as usize & mask;
    while places[at] != 0 {
        if places[at] == fingerprint {
            return false;
        }
        at = (at + 1) & mask;
    }
    places[at] = fingerprint;
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    #[test]
    fn set_of_visited_states_recognizes_repeated_fingerprints() {
        let mut seen = Seen::new();
        let mut rng = Rng::new(1);
        // All fingerprints in this test hash to the first 64 slots, which exercises linear probing.
        let prints: Vec<u128> =
            (0..5000).map(|_| (u128::from(rng.next_u64()) << 64) | u128::from(rng.below(64))).collect();
        assert!(prints.iter().all(|&print| seen.insert(print)));
        assert!(!prints.iter().any(|&print| seen.insert(print)));
        assert!(seen.insert(0) && !seen.insert(1));
    }
}
