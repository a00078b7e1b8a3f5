//! Runs a few seeds of the random simulation that `quorate sim` runs by the thousand, and compares their trace
//! hashes with `tests/runs.txt`. Every build, process and machine must produce exactly the same traces.
//!
//! After an intended change of behaviour, `QUORATE_UPDATE=1 cargo test-rest --test simulated runs::`
//! writes the new hashes.

use std::fmt::Write;
use std::{env, fs};

use quorate::sim::{KvWorkload, Plan, run, run_recorded};

/// The path of the expected hashes. They are kept in a file so that `.ci/release` can check the release build
/// of `quorate sim` against them too.
const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../runs.txt");

const SECONDS: u64 = 20;

#[test]
fn seeded_simulations_reproduce_their_recorded_trace_hashes() {
    let mut lines = String::new();
    for seed in 1..=12 {
        let report = run(&Plan::draw(seed, None, None, SECONDS), KvWorkload::draw(seed));
        assert_eq!(report.violation, None, "to replay: quorate sim --seed {seed} --seconds {SECONDS}");
        writeln!(lines, "seed {seed}: hash {:016x} of {} events", report.hash, report.events)
            .expect("a string");
    }
    if env::var_os("QUORATE_UPDATE").is_some() {
        fs::write(GOLDEN, &lines).expect("the golden file can be written");
    }
    let golden = fs::read_to_string(GOLDEN).expect("the golden file is there");
    assert_eq!(lines, golden, "QUORATE_UPDATE=1 writes the new hashes");
}

#[test]
fn recording_the_trace_does_not_change_a_simulation_run() {
    let plan = Plan::draw(3, None, None, 5);
    let (plain, recorded) = (run(&plan, KvWorkload::draw(3)), run_recorded(&plan, KvWorkload::draw(3)));
    assert_eq!((plain.hash, plain.events), (recorded.hash, recorded.events));
    assert!(plain.trace.is_empty() && !recorded.trace.is_empty());
}
