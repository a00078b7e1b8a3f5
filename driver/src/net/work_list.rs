//! A list of the keys of the connections that have work to do in the next turn of the event loop.

use std::mem;

/// A double-buffered list of connection keys: keys that are pushed during a pass over the list wait for the
/// next pass. The list allocates only when it grows.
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

    /// Takes all keys for one pass. Hand the buffer to [`give_back`](Self::give_back) afterwards, so that it is
    /// reused.
    pub(crate) fn take(&mut self) -> Vec<u64> {
        mem::replace(&mut self.keys, mem::take(&mut self.spare))
    }

    /// Keeps the buffer that `take` returned, to reuse its allocation.
    pub(crate) fn give_back(&mut self, mut taken: Vec<u64>) {
        taken.clear();
        self.spare = taken;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_added_while_a_work_list_is_processed_wait_for_the_next_pass() {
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
