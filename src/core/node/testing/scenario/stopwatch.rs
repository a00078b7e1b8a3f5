//! Makes up the time that the state's code takes, so that a run reaches what only slow code causes under a driver: a
//! step that ends amid a batch, and a state that is lent to a task while messages arrive.
//!
//! The stopwatch is started by a move. A script therefore has its seed, the shrinker drops it if a failure does not
//! need it, and a script without that move runs in lockstep, as it did when it was printed.

use super::host;
use crate::replica::Supervisor;
use crate::rng::Rng;

const MILLISECOND: u64 = 1_000_000;

pub(super) const SUPERVISOR: Supervisor = Supervisor::UNGUARDED
    .stopwatch(|| host::referee().stopwatch.borrow_mut().as_mut().map_or(0, Stopwatch::read));

pub(super) struct Stopwatch {
    rng: Rng,
    /// One in this many laps is slow. A slow lap turns dozens of later commands into tasks, so some runs need few.
    rarity: u64,
    nanos: u64,
}

impl Stopwatch {
    pub(super) fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        Self { rarity: 2 << rng.below(6), rng, nanos: 0 }
    }

    fn read(&mut self) -> u64 {
        self.nanos += if self.rng.chance(1, self.rarity) {
            // From just slow enough for a task, to longer than an election timeout.
            (11 * MILLISECOND) << self.rng.below(6).min(self.rng.below(6))
        } else {
            // A few such laps use up the budget of a step.
            self.rng.below(MILLISECOND)
        };
        self.nanos
    }
}
