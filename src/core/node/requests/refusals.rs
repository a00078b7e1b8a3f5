//! After a refused write, every later write of the same connection and epoch is refused as well. So
//! a pipeline is never applied with a gap.

use alloc::collections::BTreeMap;

use super::queue::Asked;

/// The most connections that are remembered. The oldest is dropped first: by the time so many
/// others were refused, its pipeline has long been answered.
const MAX_CONNECTIONS: usize = 16 << 10;

/// By connection: the last epoch in which a write was refused, and the lowest number of such a write.
#[derive(Debug, Default)]
pub(super) struct Refusals(BTreeMap<u64, (u32, u64)>);

impl Refusals {
    /// This write was refused.
    pub(super) fn note(&mut self, connection: u64, epoch: u32, number: u64) {
        let refused = self.0.entry(connection).or_insert((epoch, number));
        if epoch > refused.0 || (epoch == refused.0 && number < refused.1) {
            *refused = (epoch, number);
        }
        if self.0.len() > MAX_CONNECTIONS {
            self.0.pop_first();
        }
    }

    /// Whether an earlier write of this connection and epoch was refused. All requests of an older
    /// epoch were answered before the newer one began.
    pub(super) fn contain(&self, connection: u64, epoch: u32, number: u64) -> bool {
        let covers = |&(refused, first): &(u32, u64)| {
            epoch < refused
                || (epoch == refused && number >= first && !planted!("pipeline-goes-on-after-a-refusal"))
        };
        !self.0.is_empty() && self.0.get(&connection).is_some_and(covers)
    }

    /// The same for a write of this node's clients.
    #[inline]
    pub(super) fn covers(&self, write: &Asked) -> bool {
        self.contain(write.id.connection, write.epoch, write.id.number)
    }

    /// The connection is gone.
    pub(super) fn forget(&mut self, connection: u64) {
        self.0.remove(&connection);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_holds_for_its_epoch_and_not_for_the_next() {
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

    /// A full queue refuses its newest writes first.
    #[test]
    fn a_refusal_spares_the_earlier_writes_of_its_pipeline() {
        let mut refusals = Refusals::default();
        [9, 8].into_iter().for_each(|number| refusals.note(1, 0, number));
        assert_eq!([7, 8, 10].map(|number| refusals.contain(1, 0, number)), [false, true, true]);
    }

    #[test]
    fn memory_is_bounded() {
        let mut refusals = Refusals::default();
        (0..MAX_CONNECTIONS as u64 * 2).for_each(|connection| refusals.note(connection, 0, 0));
        assert_eq!(refusals.0.len(), MAX_CONNECTIONS);
        assert!(refusals.contain(MAX_CONNECTIONS as u64 * 2 - 1, 0, 1));
    }
}
