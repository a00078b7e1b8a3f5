//! Checks that the simulator finds every planted bug, without searching from the first seed each time.
//!
//! `recorded.txt` has a line for each bug: its name, and the scenario and seed at which its search begins.
//! The first run usually exposes the bug, but a change of the code can alter what a seed generates. The test
//! then searches on, first in the recorded scenario and then in all others, and fails only if the bug survives.
//! To record the seeds that it finds, run:
//!
//! ```sh
//! QUORATE_UPDATE=1 .ci/release planted
//! ```

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;
use std::{env, fs, thread};

use super::tests::source_root;
use super::{Bug, Found, Profile, all, grounds, hunt};
use crate::sim::exhaustive::Bounds;

const FILE: &str = "sim/planted/recorded.txt";

/// The scenario and the seed of each bug, by the bug's name.
type Records = BTreeMap<String, (String, u64)>;

fn read() -> Records {
    let record = |line: &str| match line.split(' ').collect::<Vec<_>>()[..] {
        [bug, scenario, seed] => (bug.into(), (scenario.into(), seed.parse().expect("a seed"))),
        _ => panic!("not a bug, a scenario and a seed: {line}"),
    };
    let text = fs::read_to_string(source_root().join(FILE)).expect("the file exists");
    text.lines().map(record).collect()
}

fn write(records: &Records) {
    let lines = records.iter().map(|(bug, (scenario, seed))| format!("{bug} {scenario} {seed}\n"));
    fs::write(source_root().join(FILE), lines.collect::<String>()).expect("the file can be written");
}

fn scenario(bug: &Bug, name: &str) -> Option<&'static Profile<'static>> {
    grounds(Some(bug)).iter().find(|ground| ground.name == name)
}

fn search_in(bug: &'static Bug, scenarios: &[&Profile<'_>], seeds: Range<u64>) -> Option<Found> {
    let mut runs = seeds.flat_map(|seed| scenarios.iter().map(move |scenario| (seed, scenario)));
    runs.find_map(|(seed, scenario)| {
        let one = Profile { name: scenario.name, run: &|_| (scenario.run)(seed) };
        Some(Found { seed, ..hunt(bug, &[one], 1, || true).found? })
    })
}

/// Searches the cheapest places first. A few random runs find most bugs, and an exhaustive search takes as long
/// as many of them.
fn search(bug: &'static Bug, record: Option<&(String, u64)>) -> Option<Found> {
    let (exhaustive, random): (Vec<_>, Vec<_>) =
        grounds(Some(bug)).iter().partition(|ground| ground.name == "exhaustive");
    record
        .and_then(|(name, seed)| search_in(bug, &[scenario(bug, name)?], *seed..seed + 300))
        .or_else(|| search_in(bug, &random, 0..10))
        .or_else(|| search_in(bug, &exhaustive, 0..Bounds::suite().len() as u64))
        .or_else(|| search_in(bug, &random, 10..1_000))
}

#[test]
fn every_planted_bug_has_a_recorded_scenario() {
    let mut records = read();
    for bug in all() {
        let known = records.remove(bug.name).and_then(|(name, _)| scenario(bug, &name));
        assert!(known.is_some(), "{} has no record: run QUORATE_UPDATE=1 .ci/release planted", bug.name);
    }
    assert!(records.is_empty(), "remove the lines of bugs that do not exist from src/{FILE}: {records:?}");
}

#[test]
#[ignore = "slow; see .ci/release planted"]
fn simulator_finds_every_planted_bug() {
    let recorded = read();
    let (bugs, updated) = (Mutex::new(all().iter()), Mutex::new(recorded.clone()));
    let next = || bugs.lock().unwrap().next();
    let survives = |bug: &&'static Bug| {
        let record = recorded.get(bug.name);
        let Some(found) = search(bug, record) else { return true };
        let place = (found.profile.clone(), found.seed);
        let remark = if record == Some(&place) { "" } else { " (not the recorded seed)" };
        println!("{}: {}, seed {} of {}{remark}", bug.name, found.checker(), found.seed, found.profile);
        // Writing after each bug lets an interrupted search resume.
        if env::var_os("QUORATE_UPDATE").is_some() {
            let mut updated = updated.lock().unwrap();
            updated.insert(bug.name.into(), place);
            write(&updated);
        }
        false
    };
    let survivors: Vec<_> = thread::scope(|scope| {
        let work = || core::iter::from_fn(next).filter(survives).map(|bug| bug.name).collect::<Vec<_>>();
        let threads = thread::available_parallelism().map_or(1, usize::from);
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("no panic")).collect()
    });
    assert!(survivors.is_empty(), "these bugs survived: {survivors:?}");
}
