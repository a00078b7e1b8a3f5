//! Remembers refused writes, so that a pipeline is never applied with a gap.
//!
//! If a client pipelines the writes A, B and C, and B is refused, C must not run. So after a write is refused,
//! every later write of the same connection and *epoch* is refused as well. The connection starts a new epoch
//! once it has handled the refusal, and can then write again.

use alloc::collections::BTreeMap;

use super::queue::Asked;

/// The maximum number of connections whose refusals are remembered. The oldest connection is dropped first: by
/// the time this many others have had a refusal, its pipeline has long been answered.
const MAX_CONNECTIONS: usize = 16 << 10;

/// For each connection: the latest epoch in which a write was refused, and the lowest request number that was
/// refused in that epoch.
#[derive(Debug, Default)]
pub(super) struct Refusals(BTreeMap<u64, (u32, u64)>);

impl Refusals {
    /// Records that the write with the given connection, epoch and request number was refused.
    pub(super) fn note(&mut self, connection: u64, epoch: u32, number: u64) {
        let refused = self.0.entry(connection).or_insert((epoch, number));
        if epoch > refused.0 || (epoch == refused.0 && number < refused.1) {
            *refused = (epoch, number);
        }
        if self.0.len() > MAX_CONNECTIONS {
            self.0.pop_first();
        }
    }

    /// Returns whether the given write must be refused, because an earlier write of the same connection and
    /// epoch was refused.
    ///
    /// A write from an epoch before the recorded epoch is refused too. It is stale, because all requests of an
    /// epoch are answered before the next epoch begins.
    pub(super) fn contain(&self, connection: u64, epoch: u32, number: u64) -> bool {
        let covers = |&(refused, first): &(u32, u64)| {
            epoch < refused
                || (epoch == refused && number >= first && !planted!("pipeline-goes-on-after-a-refusal"))
        };
        !self.0.is_empty() && self.0.get(&connection).is_some_and(covers)
    }

    /// Returns whether a local client's `write` must be refused, because an earlier write of its pipeline was
    /// refused.
    #[inline]
    pub(super) fn covers(&self, write: &Asked) -> bool {
        self.contain(write.id.connection, write.epoch, write.id.number)
    }

    /// Forgets the refusals of a connection that has closed.
    pub(super) fn forget(&mut self, connection: u64) {
        self.0.remove(&connection);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_write_blocks_only_later_writes_of_the_same_pipeline() {
        let mut refusals = Refusals::default();
        assert!(!refusals.contain(1, 0, 6));
        refusals.note(1, 0, 5);
        assert!(refusals.contain(1, 0, 6) && !refusals.contain(1, 1, 6) && !refusals.contain(2, 0, 6));
        refusals.note(1, 3, 9);
        refusals.note(1, 2, 7);
        assert!(refusals.contain(1, 3, 10));
        refusals.forget(1);
        assert!(!refusals.contain(1, 3, 10));
    }

    /// A full queue refuses its newest writes first, so refusals can be recorded in descending order. The
    /// earlier writes of the pipeline must still run.
    #[test]
    fn refused_write_does_not_block_earlier_writes_of_its_pipeline() {
        let mut refusals = Refusals::default();
        [9, 8].into_iter().for_each(|number| refusals.note(1, 0, number));
        assert_eq!([7, 8, 10].map(|number| refusals.contain(1, 0, number)), [false, true, true]);
    }

    #[test]
    fn table_of_refused_writes_does_not_grow_beyond_its_limit() {
        let mut refusals = Refusals::default();
        (0..MAX_CONNECTIONS as u64 * 2).for_each(|connection| refusals.note(connection, 0, 0));
        assert_eq!(refusals.0.len(), MAX_CONNECTIONS);
        assert!(refusals.contain(MAX_CONNECTIONS as u64 * 2 - 1, 0, 1));
    }

    #[test]
    fn further_refusal_does_not_free_the_writes_between_the_two() {
        let mut refusals = Refusals::default();
        [5, 9].into_iter().for_each(|number| refusals.note(1, 0, number));
        assert!(refusals.contain(1, 0, 7));
    }
}
