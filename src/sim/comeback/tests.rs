//! Runs the scenarios, and checks that they find the planted bugs of their rules.
//!
//! `QUORATE_SEEDS=500` runs more seeds of each scenario.

use super::*;
use crate::sim::planted;

/// Runs the scenario `name` with the seeds below `seeds`.
fn holds(name: &str, seeds: u64) {
    let seeds =
        std::env::var("QUORATE_SEEDS").map_or(seeds, |it| it.parse().expect("QUORATE_SEEDS is a number"));
    let scenario =
        CATCH_UP.iter().chain(REPAIR).find(|it| it.name == name).expect("a scenario has this name");
    let violations: Vec<String> =
        (0..seeds).filter_map(|seed| Some((scenario.run)(seed).err()?.to_string())).take(4).collect();
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

/// Checks that the scenario `name` finds each of `bugs` within `seeds` seeds, or a dozen if that is more.
fn finds(name: &str, seeds: u64, bugs: &[&str]) {
    let scenario =
        CATCH_UP.iter().chain(REPAIR).find(|it| it.name == name).expect("a scenario has this name");
    let run =
        |seed| planted::Outcome { violation: (scenario.run)(seed).err().map(|it| it.what), simulated: 0 };
    let survives = |bug: &&&str| {
        let bug = planted::find(bug).expect("the bug is in the catalogue");
        let hunt = planted::hunt(bug, &[planted::Profile { name, run: &run }], seeds.max(12), || true);
        println!("{hunt} {:?}", hunt.found.as_ref().map(|it| &it.violation));
        hunt.found.is_none()
    };
    assert_eq!(bugs.iter().filter(survives).collect::<Vec<_>>(), [""; 0].each_ref());
}

macro_rules! tests {
    ($($test:ident: $scenario:ident, $seeds:literal, [$($bug:literal),*];)+) => {
        $(#[test]
        fn $test() {
            holds(stringify!($scenario), $seeds);
            finds(stringify!($scenario), 20 * $seeds, &[$($bug),*]);
        })+
    };
}

tests! {
    snapshot_crosses_a_link_on_which_one_chunk_takes_many_election_timeouts: slow_chunks, 2, [];
    follower_catches_up_with_one_snapshot_while_clients_write: long_absence, 4,
        ["log-on-disk-is-not-sent", "log-behind-a-snapshot-is-removed", "silence-ends-a-catch-up", "newer-snapshot-ends-a-catch-up"];
    follower_gets_intact_entries_from_the_disk_of_the_leader: short_absence, 2,
        ["log-on-disk-is-not-sent", "damaged-entries-are-sent"];
    leader_never_sends_overwritten_entries_from_its_disk: overwritten_entries, 2,
        ["overwritten-entries-are-read", "probe-of-the-disk-steps-back-singly"];
    restart_does_not_revive_the_entries_that_a_snapshot_has_replaced: replaced_suffix, 2, ["recovery-keeps-the-suffix"];
    leader_sends_the_snapshot_if_the_log_is_longer: short_snapshot, 2, ["longer-log-is-sent"];
    stuck_follower_never_stops_writes: stuck_follower, 2, ["kept-log-has-no-limit", "kept-log-fills-the-disk"];
    follower_with_little_memory_drops_its_state_before_it_loads_another: small_memory, 4,
        ["two-states-share-a-small-memory", "only-state-is-discarded"];
    failed_snapshot_is_retried_after_growing_pauses: no_space_for_a_snapshot, 2,
        ["failed-snapshot-is-repeated-at-once"];
    leader_repairs_a_file_that_it_cannot_read_for_a_follower: bad_sector_during_a_catch_up, 4, [];
    scrub_of_sound_disks_reports_nothing: sound_disks, 2,
        ["scrub-reads-unsynced-records", "scrub-judges-obsolete-files"];
    all_nodes_start_after_damage_a_scrub_and_a_power_cut: damage_at_all_nodes, 12,
        ["files-are-never-scrubbed", "damaged-segment-stays-open", "damaged-segment-is-recycled", "scrub-overlooks-a-read-error"];
    node_comes_back_after_a_power_cut_while_it_replaces_a_file: power_cut_during_a_rewrite, 96, [];
    node_returns_in_its_old_role_after_each_kind_of_loss: one_loss, 33,
        ["repaired-node-keeps-its-disk-id", "repair-promotes-a-learner"];
    node_comes_back_after_a_power_cut_while_it_moves_its_files: power_cut_during_the_move, 28,
        ["damaged-files-are-deleted", "vote-is-set-aside-last"];
    next_leader_finishes_a_repair_from_any_step: leader_changes, 10, [];
    node_applies_and_keeps_its_files_until_its_addition_is_committed: addition_is_cut, 2,
        ["applicant-stops-once-it-is-added"];
    damaged_majority_founds_no_cluster_and_deletes_no_file: damaged_majority, 3, ["damaged-node-founds-a-cluster"];
    node_keeps_the_files_of_another_cluster: folder_of_another_cluster, 2, [];
    node_replaces_deleted_spares_before_it_closes_a_damaged_segment: deleted_spares, 2, ["damaged-spare-is-used"];
    leader_of_two_voters_does_not_go_on_alone: two_voters, 2, ["removal-precedes-the-record"];
    stray_process_does_not_get_a_member_removed: stray_process, 2, ["any-applicant-is-believed"];
    node_stays_removed_if_an_operator_removes_it_during_its_repair: operator_removes_the_node, 6,
        ["repair-outlives-a-removal"];
    new_leader_does_not_act_on_a_deleted_record: slow_leader_after_a_removal, 2,
        ["repair-acts-on-an-outdated-record"];
    fault_that_proves_no_loss_halts_the_node: mistake_halts, 3, ["every-fault-starts-a-repair"];
    all_voters_come_back_after_losses_among_crashes_and_partitions: storm, 8, [];
    wiped_minority_of_a_grown_cluster_founds_no_second_cluster: wiped_minority, 12,
        ["founder-hears-only-founders", "repairing-founder-does-not-listen"];
    new_cluster_of_wiped_founders_stops_for_good_when_the_old_one_calls: claimed_founders, 12,
        ["claimed-founder-goes-on", "restart-forgets-a-verdict"];
    recovered_node_ignores_its_old_cluster: recovered_founder, 2, [];
}
