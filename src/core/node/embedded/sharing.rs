//! Serves the readers that run on their own threads, through the gate of `replica/sharing.rs`.
//!
//! A reader first works out the least index that it may see. It gets that from a shared barrier (`barriers.rs`), from its
//! [`Freshness`], or from the node's last [`Confirmation`]. If the gate is open on such a state, the node never hears of
//! the read. Otherwise the reader waits for an *admission*, which is a local read without a query (`local.rs`), and tries
//! again.

use alloc::sync::Arc;

use super::{Embedded, Freshness, Stage};
use crate::raft::LogIndex;
use crate::replica::{Context, Gate, StateMachine};
use crate::time::Micros;

/// The wait from which a reader that was turned away gets a recess.
const STARVED: Micros = 2_000;

/// The longest recess.
const LONGEST_RECESS: Micros = 50_000;

/// The fact that a state at `index` has every write that was acknowledged before the time `at`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Confirmation {
    /// The index that a barrier has given.
    pub index: LogIndex,
    /// The beginning of that barrier.
    pub at: Micros,
}

impl Freshness {
    /// Returns the least index of a state that is fresh enough, or `None` if the reader must ask for an admission.
    /// `confirmed` gives the index of the last [`Confirmation`], and its age.
    #[inline]
    pub(crate) fn least_index(
        self,
        confirmed: impl FnOnce() -> Option<(LogIndex, Micros)>,
    ) -> Option<LogIndex> {
        match self {
            Self::Any => Some(0),
            Self::MinIndex(index) => Some(index),
            // An admission renews the confirmation from half of the age on, so that steady readers never wait.
            Self::MaxAge(limit) => confirmed()
                .filter(|(_, age)| {
                    u128::from(*age) < limit.as_micros() / 2 || planted!("reader-ignores-the-age")
                })
                .map(|(index, _)| index),
        }
    }
}

/// Returns the recess for a reader that has `waited` since the gate first turned it away. The recess grows with the wait,
/// because the reader's thread may be slow to wake up.
pub(super) fn recess(waited: Micros) -> Option<Micros> {
    (waited >= STARVED).then(|| (waited / 4).min(LONGEST_RECESS))
}

impl<S: StateMachine, T> Embedded<S, T> {
    /// Shows the state to other threads through `gate`, from the next step on.
    pub(crate) fn share(&mut self, gate: Arc<dyn Gate<S>>) {
        self.gate = Some(gate);
        self.is_stirred = true;
    }

    /// Returns the context of the last entry, if other threads may read the node's shared database. Such a database needs
    /// no gate, because each read has a transaction of its own.
    pub(crate) fn readable_database(&self) -> Option<Context> {
        let (node, replica) =
            (&self.node, self.node.replica().filter(|_| self.node.situation.has_shared_database)?);
        let is_barred = node.scene().is_doubted()
            || node.floor.is_below()
            || node.out.is_condemned()
            || node.promises.is_halting()
            || replica.is_database_outdated()
            || self.migrating.obstacle().is_some();
        (self.stage == Stage::Serving && !is_barred).then(|| replica.context())
    }

    /// Returns the newest proof of the state's age.
    pub(crate) const fn confirmation(&self) -> Option<Confirmation> {
        self.local.confirmation
    }

    /// Gives the gate to a new replica, and closes it on a state that must not be served. Runs after the node's step.
    #[inline]
    pub(super) fn tend_gate(&mut self) {
        let Some(gate) = &self.gate else { return };
        let is_condemned = self.node.out.is_condemned() || self.node.promises.is_halting();
        match &mut self.node.member {
            Some(member) if is_condemned => member.replica.close_gate(),
            Some(member) => member.replica.share(gate),
            None => gate.close(),
        }
    }
}
