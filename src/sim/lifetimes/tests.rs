//! A few seeds, with and without mistakes in the code.

use super::*;
use crate::sim::planted::{find, with};

#[test]
fn keys_live_as_long_as_was_asked() {
    for seed in 0..6 {
        if let Err(broken) = run(seed) {
            panic!("{broken}");
        }
    }
}

/// More of them are felt by the tests of the core, in `raft/tests/log_time.rs`.
#[test]
fn mistakes_are_found() {
    for name in
        ["time-stands-still-without-a-leader", "read-overlooks-a-longer-life", "read-time-without-its-index"]
    {
        let bug = find(name).expect("is planted");
        assert!((0..3).any(|seed| with(bug, || run(seed)).0.is_err()), "{name} survived");
    }
}

/// Counterexample: the judge gave a commit 100 ms, also if the only node slept for seconds within it.
#[test]
fn keys_live_on_while_a_suspended_leader_commits_a_persist() {
    run(262).unwrap();
}
