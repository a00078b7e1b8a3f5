//! The keys of the connections that have work in the next turn.

use std::mem;

/// A double-buffered list: keys that are pushed during a pass wait for the next pass. It allocates only to
/// grow.
#[derive(Debug, Default)]
pub(crate) struct WorkList {
    keys: Vec<u64>,
    spare: Vec<u64>,
}

impl WorkList {
    pub(crate) fn push(&mut self, key: u64) {
        self.keys.push(key);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Takes all keys. [`give_back`](Self::give_back) returns the buffer after the pass.
    pub(crate) fn take(&mut self) -> Vec<u64> {
        mem::replace(&mut self.keys, mem::take(&mut self.spare))
    }

    /// Keeps the memory of a list that was taken.
    pub(crate) fn give_back(&mut self, mut taken: Vec<u64>) {
        taken.clear();
        self.spare = taken;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_pushed_during_a_pass_wait_for_the_next_and_buffers_are_reused() {
        let mut list = WorkList::default();
        let mut memory = std::collections::BTreeSet::new();
        for turn in 0..10 {
            list.push(turn);
            let taken = list.take();
            memory.insert(taken.as_ptr());
            list.push(100);
            assert_eq!(taken.first(), Some(&(if turn == 0 { 0 } else { 100 })));
            assert_eq!(taken.last(), Some(&turn));
            list.give_back(taken);
        }
        assert!(!list.is_empty());
        assert!(memory.len() <= 2, "{memory:?}");
    }
}
