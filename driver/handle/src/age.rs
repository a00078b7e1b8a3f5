//! Tells readers on other threads how old the node's state is, without a visit to the node.
//!
//! The node's own clock is out of their reach. So the host converts each confirmation to the system's clock, which goes on
//! while the machine is suspended, and to the runtime's, which a test may advance. The greater age counts.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use quorate_core::internal::Confirmation;
use quorate_core::raft::LogIndex;
use quorate_core::time::Micros;
use quorate_files::Clock;

/// The readings of both clocks, in microseconds.
pub(crate) type Readings = [i64; 2];

pub(crate) struct Age {
    system: Clock,
    runtime: fn() -> Micros,
    confirmed: ArcSwapOption<(LogIndex, Readings)>,
}

impl Age {
    pub(crate) fn new(runtime: fn() -> Micros) -> Self {
        Self { system: Clock::start(), runtime, confirmed: ArcSwapOption::empty() }
    }

    pub(crate) fn read_clocks(&self) -> Readings {
        [self.system.mono(), (self.runtime)()].map(u64::cast_signed)
    }

    /// Publishes `confirmation`. The clocks have given `readings` no later than the node's clock has given `now`.
    pub(crate) fn set(&self, confirmation: Option<Confirmation>, readings: Readings, now: Micros) {
        let convert = |it: Confirmation| {
            let age = now.saturating_sub(it.at).cast_signed();
            Arc::new((it.index, readings.map(|reading| reading - age)))
        };
        self.confirmed.store(confirmation.map(convert));
    }

    /// Returns the index of the last confirmation, and its age.
    pub(crate) fn get(&self) -> Option<(LogIndex, Micros)> {
        let (index, then) = **self.confirmed.load().as_ref()?;
        Some((index, between(then, self.read_clocks())))
    }
}

/// Returns the time from `earlier` to `later`, by the clock that has advanced more.
pub(crate) fn between(earlier: Readings, later: Readings) -> Micros {
    (later[0] - earlier[0]).max(later[1] - earlier[1]).max(0).cast_unsigned()
}
