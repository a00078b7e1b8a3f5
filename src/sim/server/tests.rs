//! A few seeds, with and without mistakes in the code.

use super::*;
use crate::sim::planted::{find, with};

#[test]
fn the_whole_server_keeps_its_promises() {
    let mut tally = Tally::default();
    (0..12).for_each(|seed| tally.merge(&run(seed).unwrap()));
    assert!(tally.of("writes: acknowledged") > 1_000 && tally.iter().count() == 30, "{tally:?}");
}

/// Each bug is found by its checker, in a run that passes without it. The search begins at the first seed
/// that found it, which saves time until a change gives seeds another meaning.
fn are_found(expected: &[(&str, &str, u64)]) {
    for &(name, checker, first) in expected {
        let (found, _) = with(find(name).unwrap(), || (first..first + 500).find_map(|seed| run(seed).err()));
        let found = found.unwrap_or_else(|| panic!("{name} is not found"));
        std::println!("{name}: {found}");
        assert_eq!((found.checker(), run(found.seed).err()), (checker, None), "{name}: {found}");
    }
}

#[test]
fn each_rule_of_scripts_is_needed() {
    are_found(&[
        ("script-overlooks-its-step", "model", 0),
        ("fork-keeps-a-refused-script", "model", 0),
        ("fork-keeps-an-aborted-script", "model", 0),
        ("fork-outlives-its-log", "model", 3),
        ("fork-repeats-a-script", "model", 0),
        ("script-evicts-at-its-first-write", "model", 0),
        ("effects-need-no-space", "space", 12),
        ("only-requests-count-as-uncommitted", "writes", 158),
    ]);
}

#[test]
fn each_rule_of_users_and_subscribers_is_needed() {
    are_found(&[
        ("subscriber-outlives-a-gap", "messages", 3),
        ("subscription-begins-at-own-commit", "messages", 1),
        ("namesake-inherits-logins", "rights", 5),
        ("owner-has-16-bits", "sessions", 0),
        ("own-refusal-leaves-a-gap", "writes", 0),
    ]);
}

#[test]
fn each_rule_of_pauses_and_second_lives_is_needed() {
    are_found(&[
        ("latest-heartbeat-tells-the-time", "lifetimes", 2),
        ("amendment-of-another-cluster-is-awaited", "liveness", 16),
        ("idle-mark-lacks-the-commit", "backup", 0),
        ("refused-witness-is-not-heard", "set back", 0),
        ("outgrown-promise-is-kept", "set back", 0),
        ("sole-voter-stops-its-witnesses", "halted", 43),
    ]);
}
