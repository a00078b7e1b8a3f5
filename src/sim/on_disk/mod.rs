//! Scenarios for a state on disk, and the proof that they find the planted bug of each rule.
//!
//! Each node has a simulated database beside its simulated disk. A power cut takes a random part of the unsynced
//! writes from each of the two. Clients write with and without sessions, repeat requests, and read. The checks of
//! [`Cluster`](super::Cluster) run after every step, and compare the digests of the databases at equal indexes.
//!
//! `QUORATE_SEEDS=200 cargo test-rest --test simulated sim::on_disk` runs more seeds of each
//! scenario.
//!
//! | file | contents |
//! | --- | --- |
//! | `clients.rs` | the clients, and the checks of their replies |
//! | `world.rs` | the cluster, its restarts, and the final checks |
//! | `crashes.rs` | scenarios with crashes, errors, slow commits and an operator's mistakes |
//! | `copies.rs` | scenarios in which a database is exported and imported |
//! | `space.rs` | scenarios in which a copy does not fit on a disk |
//! | `delays.rs` | scenarios with a stalled database, and with readers |

mod clients;
mod copies;
mod crashes;
mod delays;
mod space;
mod world;

use quorate_core::internal::sim_parts::journal;

use super::{Checked, planted};

/// Runs `scenario` with the seeds below `seeds`, and checks that it finds each of `bugs`.
fn check(scenario: fn(u64) -> Checked<()>, seeds: u64, bugs: &[&str]) {
    let wanted =
        std::env::var("QUORATE_SEEDS").map_or(seeds, |it| it.parse().expect("QUORATE_SEEDS is a number"));
    let violations: Vec<String> =
        (0..wanted).filter_map(|seed| Some(scenario(seed).err()?.to_string())).take(4).collect();
    assert!(violations.is_empty(), "{}", violations.join("\n"));

    let run = |seed| planted::Outcome { violation: scenario(seed).err().map(|it| it.what), simulated: 0 };
    let survives = |bug: &&&str| {
        let bug = planted::find(bug).expect("the bug is in the catalogue");
        let hunt =
            planted::hunt(bug, &[planted::Profile { name: "on disk", run: &run }], 4 * seeds.max(3), || true);
        println!("{hunt} {:?}", hunt.found.as_ref().map(|it| &it.violation));
        hunt.found.is_none()
    };
    assert_eq!(bugs.iter().filter(survives).collect::<Vec<_>>(), [""; 0].each_ref());
}

macro_rules! tests {
    ($($test:ident: $scenario:path, $seeds:literal, [$($bug:literal),*];)+) => {
        $(#[test]
        fn $test() {
            check($scenario, $seeds, &[$($bug),*]);
        })+

        #[test]
        fn every_planted_bug_of_a_state_on_disk_has_a_scenario() {
            let hunted = [$($($bug,)*)+];
            let bugs = quorate_core::internal::planted::guards().iter().filter(|bug| bug.expects == "on disk");
            assert_eq!(bugs.filter(|bug| !hunted.contains(&bug.name)).count(), 0);
        }
    };
}

tests! {
    commands_run_once_among_power_cuts_errors_and_partitions: crashes::storm, 4,
        ["records-have-their-own-transaction", "replies-are-not-stored", "closed-session-stays-stored",
         "catalog-is-not-stored", "log-is-cut-before-the-state-syncs"];
    restart_applies_nothing_twice_and_copies_nothing: crashes::short_absence, 2,
        ["checkpoint-copies-the-database", "checkpoint-frees-the-whole-log"];
    database_waits_for_a_slow_log: crashes::slow_log, 2, ["database-runs-ahead-of-the-log"];
    error_of_the_database_halts_its_node: crashes::database_error, 10,
        ["failed-command-is-skipped", "failed-query-is-answered", "failed-commit-is-acknowledged"];
    slow_database_causes_no_election_and_has_a_bounded_backlog: crashes::slow_database, 2,
        ["slow-database-takes-any-backlog"];
    slow_queries_run_singly_and_only_at_their_own_node: crashes::slow_queries, 1,
        ["slow-queries-share-a-batch", "slow-query-runs-at-the-leader-too"];
    follower_of_a_busy_leader_gathers_longer_batches: crashes::busy_cluster, 1, [];
    batch_of_three_terms_answers_each_write_truly: crashes::three_terms, 1, ["batch-refuses-its-own-writes"];
    node_refuses_a_database_that_does_not_fit_its_log: crashes::wrong_database, 5,
        ["database-of-another-node-is-used", "used-database-founds-a-cluster", "database-beside-the-log-is-imported"];
    node_rebuilds_a_deleted_database_from_a_complete_log: crashes::deleted_database, 1, [];
    new_node_joins_with_one_copy_while_clients_write: copies::new_node, 2,
        ["log-behind-a-copy-is-removed", "copy-is-kept-for-ever"];
    leader_repeats_a_failed_export: copies::failed_export, 3, ["failed-export-is-sent"];
    node_comes_back_after_a_power_cut_at_any_step_of_an_import: copies::interrupted_import, 27,
        ["import-precedes-the-switch", "interrupted-import-is-not-repeated", "exported-records-halt-the-node",
         "records-overtake-an-import", "old-records-outlive-an-import", "import-is-not-synced"];
    copy_that_does_not_fit_waits_for_space: space::copy_does_not_fit, 3,
        ["copy-begins-without-space", "copy-fills-the-disk", "received-copy-fills-the-disk"];
    kept_copy_and_backup_give_way_to_commits: space::disk_runs_low, 1,
        ["kept-copy-fills-the-disk", "backup-fills-the-disk"];
    stalled_leader_hands_over_unless_all_databases_are_slow: delays::stalled_leader, 2,
        ["stalled-database-leads", "slow-database-takes-over"];
    slow_query_on_a_reader_holds_up_nothing: delays::readers, 4,
        ["queries-hold-up-writes", "quick-queries-wait-for-a-slow-one", "outdated-reader-answers"];
    snapshot_overtakes_a_running_batch: copies::snapshot_during_a_batch, 2, ["batch-outlives-a-snapshot"];
}
