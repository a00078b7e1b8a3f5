//! Runs a few seeds of the server simulation, and checks that the simulation detects each planted bug.

use super::*;
use crate::sim::planted::{find, with};

#[test]
fn server_simulation_passes() {
    run(0).unwrap();
}

/// The leader refuses a write during a transfer that times out in the same step. A script of that pipeline follows.
#[test]
fn script_does_not_overtake_a_write_that_was_refused_during_a_transfer() {
    play(371, false).unwrap();
}

#[test]
#[ignore = "slow; see .ci/release rules"]
fn server_simulation_passes_with_the_expected_coverage() {
    let mut tally = Tally::default();
    (0..14).for_each(|seed| tally.merge(&run(seed).unwrap()));
    // This seed covers blocked workers that disconnect, and pushes that are heavy entries.
    tally.merge(&play_large(11).unwrap());
    assert!(tally.of("writes: acknowledged") > 1_000 && tally.iter().count() == 48, "{tally:?}");
}

/// Asserts that `checker` detects the planted bug `name`, in a run that passes without the bug.
///
/// The search starts at `first`, a seed that is known to expose the bug. This saves time until a code change
/// alters what the seeds generate. A run ends at its first violation, so the search passes over seeds in which
/// another checker is faster.
fn is_found<T>(run: fn(u64) -> Checked<T>, name: &str, checker: &str, first: u64) {
    let search =
        || (first..first + 500).filter_map(|seed| run(seed).err()).find(|it| it.checker() == checker);
    let (found, _) = with(find(name).unwrap(), search);
    let found = found.unwrap_or_else(|| panic!("{name} is not found by the checker {checker}"));
    println!("{name}: from seed {first} to {}: {found}", found.seed);
    assert_eq!(run(found.seed).err(), None, "{name}: {found}");
}

fn are_found(expected: &[(&str, &str, u64)]) {
    expected
        .iter()
        .for_each(|&(name, checker, first)| is_found(|seed| play(seed, false), name, checker, first));
}

#[test]
#[ignore = "slow; see .ci/release rules"]
fn simulator_detects_planted_bugs_in_scripts() {
    are_found(&[
        ("script-overlooks-its-step", "model", 0),
        ("fork-keeps-a-refused-script", "model", 0),
        ("fork-keeps-an-aborted-script", "model", 17),
        ("fork-outlives-its-log", "model", 126),
        ("fork-repeats-a-script", "model", 1),
        ("script-evicts-at-its-first-write", "model", 0),
        ("effects-need-no-space", "space", 134),
    ]);
}

#[test]
#[ignore = "slow; see .ci/release rules"]
fn simulator_detects_planted_bugs_in_failovers() {
    are_found(&[
        ("forward-of-an-earlier-term-is-taken", "exactly once", 26),
        ("waiting-write-outlives-its-term", "exactly once", 8),
        ("write-is-sent-again-before-the-new-term", "exactly once", 1),
        ("write-is-sent-again-without-a-marker", "exactly once", 27),
        ("overtaken-write-is-taken", "exactly once", 634),
        ("later-writes-do-not-wait", "order", 1),
        ("covered-write-is-sent-again", "exactly once", 82),
    ]);
}

#[test]
#[ignore = "slow; see .ci/release rules"]
fn simulator_detects_planted_bugs_in_blocking_commands() {
    for (name, checker, first) in [
        ("timeout-does-not-await-the-leader", "jobs", 1),
        ("blocked-command-outlives-its-term", "jobs", 2),
        ("closed-link-is-served", "jobs", 0),
        ("silent-node-is-served", "jobs", 1),
        ("change-wakes-nobody", "liveness", 0),
        ("blocked-command-overlooks-the-log", "commits", 0),
    ] {
        is_found(|seed| Run::new(seed)?.queues(), name, checker, first);
    }
}

#[test]
#[ignore = "slow; see .ci/release rules"]
fn simulator_detects_planted_bugs_in_command_limits_and_job_queues() {
    for (name, checker) in [
        ("limit-strikes-midway", "limits"),
        ("script-goes-on-after-a-limit", "limits"),
        ("command-beyond-a-limit-is-queued", "limits"),
        ("transaction-grows-without-a-ceiling", "limits"),
        ("script-grows-without-a-ceiling", "limits"),
        ("watch-overlooks-a-removed-key", "jobs"),
        ("writers-overtake-a-waiter", "waiters"),
        ("reader-sees-a-later-state", "waiters"),
        ("waiter-holds-back-its-node", "waiters"),
        ("waiter-keeps-its-rights", "permissions"),
    ] {
        is_found(play_pressure, name, checker, 0);
    }
}

#[test]
#[ignore = "slow; see .ci/release rules"]
fn simulator_detects_planted_bugs_in_long_running_commands() {
    for (name, checker) in [
        ("read-overtakes-a-task", "pauses"),
        ("fork-runs-a-heavy-entry", "pauses"),
        ("pause-counts-for-deadlines", "pauses"),
        ("leader-hides-its-pause", "pauses"),
        ("paused-follower-forwards-its-reads", "pauses"),
        ("entry-overtakes-a-task", "liveness"),
        ("task-outlives-a-snapshot", "state digest"),
        ("new-request-continues-old-parts", "pauses"),
    ] {
        is_found(play_pauses, name, checker, 0);
    }
}

#[test]
#[ignore = "slow; see .ci/release rules"]
fn simulator_detects_planted_bugs_in_large_commands_under_faults() {
    for (name, checker, first) in [
        ("snapshot-of-a-lent-state", "state digest", 2),
        ("snapshot-without-parts", "liveness", 0),
        ("joined-request-loses-its-origin", "exactly once", 1),
    ] {
        is_found(play_large, name, checker, first);
    }
}

#[test]
#[ignore = "slow; see .ci/release rules"]
fn simulator_detects_planted_bugs_in_acl_users_and_pubsub() {
    are_found(&[
        ("subscriber-outlives-a-gap", "messages", 0),
        ("subscription-begins-at-own-commit", "messages", 2),
        ("namesake-inherits-logins", "permissions", 9),
        ("owner-has-16-bits", "sessions", 1),
        ("own-refusal-leaves-a-gap", "writes", 2),
    ]);
}

#[test]
#[ignore = "slow; see .ci/release rules"]
fn simulator_detects_planted_bugs_in_expiry_backups_and_rollbacks() {
    are_found(&[
        ("latest-heartbeat-tells-the-time", "lifetimes", 33),
        ("amendment-of-another-cluster-is-awaited", "liveness", 24),
        ("idle-mark-lacks-the-commit", "backup", 15),
        ("refused-witness-is-not-heard", "rolled back", 19),
        ("outgrown-promise-is-kept", "rolled back", 23),
        ("sole-voter-stops-its-witnesses", "halted", 36),
    ]);
}

#[test]
#[ignore = "slow; see .ci/release rules"]
fn simulator_detects_planted_bugs_in_resource_limits_and_eviction() {
    is_found(play_greed, "sessions-keep-all-replies", "bounds", 0);
    is_found(play_greed, "messages-are-delivered-at-once", "bounds", 0);
    is_found(play_greed, "each-part-of-a-step-has-its-own-work", "bounds", 4);
    is_found(play_cache, "reads-are-not-reported", "cache", 0);
    is_found(play_cache, "snapshot-without-victims", "state digest", 0);
}

#[test]
#[ignore = "slow; see .ci/release rules"]
fn simulator_detects_planted_bugs_in_client_side_caching() {
    is_found(play_tracking, "invalidation-overtakes-its-reply", "stale cache", 0);
    is_found(play_tracking, "silent-node-keeps-its-caches", "stale cache", 0);
}

#[test]
#[ignore = "slow; see .ci/release rules"]
fn simulator_detects_planted_bugs_in_replies_retries_and_timeouts() {
    for (name, checker) in [
        ("eviction-drops-owed-replies", "replies"),
        ("kill-drops-owed-replies", "replies"),
        ("stop-does-not-await-readers", "replies"),
        ("view-of-a-write-is-given-up", "replies"),
        ("write-runs-without-memory-for-its-reply", "bounds"),
        ("reservation-outlasts-a-long-reply", "silence"),
        ("guard-answers-a-retry", "retries"),
        ("moved-transaction-is-aborted", "retries"),
        ("refused-once-stays-in-multi", "retries"),
        ("waiter-awaits-the-log-for-ever", "silence"),
        ("stalled-node-keeps-its-subscribers", "silence"),
        ("removed-group-keeps-its-subscribers", "silence"),
        ("readonly-outlives-the-leadership", "stale read"),
        ("readonly-misses-its-own-write", "stale read"),
    ] {
        is_found(client_rules::play, name, checker, 0);
    }
}

/// Regression test: the free space for a batch of writes was checked as if the batch were one log record, but
/// the batch was written as several records.
#[test]
fn free_space_is_checked_for_each_write_of_a_split_batch() {
    play_greed(4).unwrap();
}

/// Regression test: the judge missed a timeout between MULTI and EXEC, after which the server refuses the rest
/// of the pipeline.
#[test]
fn checker_accepts_refused_commands_after_a_transaction_times_out() {
    play(240, false).unwrap();
}
