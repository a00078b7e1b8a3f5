//! Lets a leader change the records of the catalog that it tends itself, one at a time.

use super::Embedded;
use crate::replica::{Amendment, StateMachine};
use crate::time::Micros;

/// The pause after a change that has failed.
const PAUSE: Micros = 100_000;

#[derive(Debug, Default)]
pub(super) struct Amending {
    /// The number of the request that changes a record.
    request: Option<u64>,
    pauses_until: Micros,
}

impl Amending {
    /// Returns whether `number` is that of its request, which has ended at `now`.
    pub(super) fn end_request(&mut self, number: u64, has_failed: bool, now: Micros) -> bool {
        let is_own = self.request.take_if(|it| *it == number).is_some();
        if is_own && has_failed {
            self.pauses_until = now.saturating_add(PAUSE);
        }
        is_own
    }
}

impl<S: StateMachine, T> Embedded<S, T> {
    /// Tries to give the record `name` this `value`. Call this in each step until the record has it.
    #[cold]
    pub(super) fn set_record(&mut self, name: &[u8], value: &[u8]) {
        let may_ask = self.amending.request.is_none() && self.amending.pauses_until <= self.now.mono;
        let Some(replica) = self.node.replica().filter(|_| may_ask) else { return };
        let mut amendment = Amendment::default();
        amendment.set(replica.catalog(), name, value);
        let deadline = self.now.mono.saturating_add(self.call_timeout);
        self.amending.request = Some(self.ask_node(amendment.into_request(), deadline));
    }
}
