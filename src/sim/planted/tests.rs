//! Checks that the simulator detects planted bugs. These tests use one or two bugs per module, which any good
//! simulation finds within a few seeds. `recorded.rs` checks all bugs.

use super::*;
use quorate_core::internal::planted::{guards, is_any_active};
use quorate_core::planted;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// Returns the folder `src` of the repository. Two packages at different depths compile these tests.
pub(super) fn source_root() -> PathBuf {
    let mut candidates = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().map(|folder| folder.join("src"));
    candidates.find(|folder| folder.join("sim").is_dir()).expect("the sources are there")
}

fn sources(directory: &Path, found: &mut Vec<String>) {
    for entry in fs::read_dir(directory).expect("the sources are there") {
        let path = entry.expect("an entry").path();
        if path.ends_with("sim/planted") {
            continue;
        }
        if path.is_dir() {
            sources(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(fs::read_to_string(path).expect("a source file"));
        }
    }
}

#[test]
fn every_planted_bug_appears_exactly_once_in_the_source() {
    let mut found = Vec::new();
    sources(&source_root(), &mut found);
    sources(&source_root().join("../driver/sqlite/src"), &mut found);
    let places: BTreeMap<&str, usize> = all()
        .iter()
        .chain(guards())
        .map(|bug| {
            let macro_call = format!("planted!(\"{}\"", bug.name);
            (bug.name, found.iter().map(|source| source.matches(&macro_call).count()).sum())
        })
        .collect();
    let odd: Vec<_> = places.iter().filter(|(_, count)| **count != 1).collect();
    assert!(odd.is_empty(), "not at one place: {odd:?}");
    assert_eq!(places.len(), all().len() + guards().len(), "two bugs have one name");
    assert!(all().len() >= 30);
}

#[test]
fn planted_bug_is_enabled_only_inside_its_closure_and_thread() {
    let bug = find("vote-twice").expect("is planted");
    let elsewhere = || std::thread::spawn(|| planted!("vote-twice")).join().expect("no panic");
    assert!(!planted!("vote-twice") && !is_any_active());
    let (seen, reached) = with(bug, || (planted!("vote-twice"), planted!("ack-before-sync"), elsewhere()));
    assert_eq!((seen, reached), ((true, false, false), 1));
    assert!(!planted!("vote-twice") && !is_any_active());
    let panics = || with(bug, || panic!("as a debug assertion does"));
    assert!(std::panic::catch_unwind(panics).is_err() && !is_any_active());
}

/// The maximum number of seeds to try per bug. Each bug needs only a few, so the margin keeps the tests passing
/// when a code change alters what the seeds generate.
const SEEDS: u64 = 40;

/// Returns all scenarios except the exhaustive search, which is slow and has its own test.
fn random() -> &'static [Profile<'static>] {
    let (last, others) = grounds(None).split_last().expect("there are grounds");
    assert_eq!(last.name, "exhaustive");
    others
}

/// Asserts that each named bug is found, and that one of the checkers listed with it reports it.
fn are_found(expected: &[(&str, &[&str])]) {
    for (name, checkers) in expected {
        let bug = find(name).expect("is in the catalogue");
        let hunted = hunt(bug, random(), SEEDS, || true);
        println!("{hunted}");
        let found = hunted.found.unwrap_or_else(|| panic!("{name} survived"));
        assert!(checkers.contains(&found.checker()), "{name}: {}", found.violation);
    }
}

#[test]
fn simulator_finds_planted_bugs_in_raft_votes_and_appends() {
    are_found(&[
        ("vote-twice", &["one vote", "election safety"]),
        ("vote-is-forgotten", &["promise", "persistence"]),
        ("ack-before-sync", &["majority persistence", "persistence", "promise"]),
        ("append-always-truncates", &["majority persistence", "promise", "log matching"]),
    ]);
}

#[test]
fn simulator_finds_planted_bugs_that_skip_an_fsync() {
    let lost: &[&str] = &["persistence", "promise", "durability", "majority persistence"];
    are_found(&[
        ("log-is-not-synced", lost),
        ("directory-is-not-synced", lost),
        ("vote-is-not-synced", lost),
    ]);
}

#[test]
fn simulator_finds_planted_bugs_that_cause_wrong_replies() {
    are_found(&[
        ("mset-stops-half-way", &["replay"]),
        ("reply-of-another", &["replay"]),
        ("number-is-reused", &["replay"]),
        ("snapshot-without-sessions", &["state digest", "replay"]),
        ("exec-runs-after-a-failed-queue", &["transactions", "replay"]),
        ("multi-forgets-a-command", &["replay"]),
    ]);
}

#[test]
fn simulator_finds_a_membership_change_that_overlaps_another() {
    let bug = find("changes-overlap").expect("is in the catalogue");
    let hunted = hunt(bug, grounds(Some(bug)), SEEDS, || true);
    assert_eq!(hunted.found.as_ref().map(Found::checker), Some("membership changes"), "{hunted}");
}

/// Ordinary random runs rarely expose these bugs, so finding them relies on the specialized scenarios.
#[test]
#[ignore = "slow; see .ci/release rules"]
fn specialized_scenarios_detect_rarely_triggered_planted_bugs() {
    are_found(&[
        ("rolled-back-disk-is-welcome", &["rolled back"]),
        ("promises-are-not-given-back", &["rolled back"]),
        ("timeout-is-failure", &["replay"]),
        ("vote-file-is-emptied", &["halted", "refusal"]),
    ]);
}

#[test]
fn rare_planted_bug_is_searched_for_only_in_its_assigned_scenario() {
    for (name, home) in grounds::RARE {
        let names: Vec<_> = grounds(find(name)).iter().map(|ground| ground.name).collect();
        assert_eq!(names, [*home], "{name}");
    }
}

#[test]
#[ignore = "slow; see .ci/release rules"]
fn simulator_reports_no_violation_when_no_bug_is_planted() {
    for ground in random() {
        for seed in 0..2 {
            assert_eq!((ground.run)(seed).violation, None, "seed {seed} of {}", ground.name);
        }
    }
}
