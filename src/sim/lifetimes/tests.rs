//! Runs the expiry test for a few seeds, with and without planted bugs.

use super::*;
use crate::sim::planted::{find, with};

#[test]
fn keys_expire_on_time_despite_clock_jumps_and_failovers() {
    for seed in 0..6 {
        if let Err(broken) = run(seed) {
            panic!("{broken}");
        }
    }
}

/// More planted bugs in log time are covered by the core's tests in `raft/tests/log_time.rs`.
#[test]
fn expiry_test_detects_planted_log_time_bugs() {
    for name in
        ["time-stands-still-without-a-leader", "read-overlooks-a-longer-life", "read-time-without-its-index"]
    {
        let bug = find(name).expect("is planted");
        assert!((0..3).any(|seed| with(bug, || run(seed)).0.is_err()), "{name} survived");
    }
}

/// Regression test for a false alarm: the checker allowed only 100 ms for a commit, even if the only node was
/// suspended for seconds during that commit.
#[test]
fn expiry_check_tolerates_delays_caused_by_a_suspended_leader() {
    run(262).unwrap();
}
