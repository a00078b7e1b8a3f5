//! The simulator's queue of future events, ordered by time. Events with equal times keep their insertion order.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use slab::Slab;

use crate::time::Micros;

/// A priority queue of timed events. Events with equal times are popped in insertion order, so a run depends
/// only on its seed.
#[derive(Debug)]
pub struct Queue<T> {
    /// A min-heap with the time, sequence number and slab index of each event. The events are large, so they
    /// stay in `events` and are not moved when the heap is reordered.
    order: BinaryHeap<Reverse<(Micros, u64, usize)>>,
    events: Slab<T>,
    sequence: u64,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self { order: BinaryHeap::new(), events: Slab::new(), sequence: 0 }
    }
}

impl<T> Queue<T> {
    /// Schedules `event` for the time `at`.
    pub fn push(&mut self, at: Micros, event: T) {
        self.order.push(Reverse((at, self.sequence, self.events.insert(event))));
        self.sequence += 1;
    }

    /// Removes the earliest event, and returns it with its time.
    pub fn pop(&mut self) -> Option<(Micros, T)> {
        let Reverse((at, _, place)) = self.order.pop()?;
        Some((at, self.events.try_remove(place)?))
    }

    /// Returns the time of the earliest event.
    pub fn next_at(&self) -> Option<Micros> {
        self.order.peek().map(|Reverse((at, ..))| *at)
    }

    /// Returns the number of queued events.
    pub fn len(&self) -> usize {
        self.order.len()
    }

    /// Returns whether the queue is empty.
    pub fn is_empty(&self) -> bool {
        self.order.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_pops_earliest_event_first_and_breaks_ties_by_insertion_order() {
        let mut queue = Queue::default();
        for (at, event) in [(5, 'c'), (1, 'a'), (5, 'd'), (2, 'b')] {
            queue.push(at, event);
        }
        assert_eq!((queue.len(), queue.next_at()), (4, Some(1)));
        let order: Vec<_> = core::iter::from_fn(|| queue.pop()).collect();
        assert_eq!(order, [(1, 'a'), (2, 'b'), (5, 'c'), (5, 'd')]);
        assert!(queue.is_empty());
    }
}
