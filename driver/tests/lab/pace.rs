//! The durations and timeouts of the tests: either the MIT lab's original values, or shorter values for
//! everyday runs.

use std::time::Duration;

/// The durations and timeouts that a test uses.
#[derive(Debug)]
pub(crate) struct Pace {
    /// How long the clients run in one iteration, in milliseconds.
    pub(crate) run_ms: u64,
    /// How long a test sleeps before the first partition, after healing the network, and while all servers are
    /// down, in milliseconds.
    pub(crate) pause_ms: u64,
    /// The minimum duration of a partition, in milliseconds.
    pub(crate) partition_ms: u64,
    /// The maximum random time added to `partition_ms`, in milliseconds.
    pub(crate) partition_more_ms: u64,
    /// The servers' election timeout, in milliseconds.
    pub(crate) election_ms: u64,
    /// The servers' heartbeat interval, in milliseconds.
    pub(crate) heartbeat_ms: u64,
}

/// The original durations of the MIT lab.
const FULL: Pace = Pace {
    run_ms: 5000,
    pause_ms: 1000,
    partition_ms: 1000,
    partition_more_ms: 199,
    election_ms: 300,
    heartbeat_ms: 100,
};

/// Shortened durations. The election timeout is shortened too, so that an election still fits into one
/// partition.
const SHORT: Pace = Pace {
    run_ms: 900,
    pause_ms: 250,
    partition_ms: 350,
    partition_more_ms: 69,
    election_ms: 120,
    heartbeat_ms: 40,
};

impl Pace {
    /// Returns the MIT lab's original durations if `QUORATE_LAB=full` is set, and the shortened durations
    /// otherwise.
    pub(crate) fn chosen() -> &'static Self {
        if Self::is_full() { &FULL } else { &SHORT }
    }

    pub(crate) fn is_full() -> bool {
        std::env::var("QUORATE_LAB").is_ok_and(|pace| pace == "full")
    }

    pub(crate) fn run(&self) -> Duration {
        Duration::from_millis(self.run_ms)
    }

    pub(crate) fn pause(&self) -> Duration {
        Duration::from_millis(self.pause_ms)
    }
}
