//! Mutation tests for the Raft core. `docs/internals/raft.md` lists known Raft pitfalls (traps). For each, a
//! planted bug disables the code that avoids it, and the trap's tests must then fail.

use super::{
    disk_health as a, leases as l, log_time as c, membership as m, restarts as r, slow_disks as s, traps as t,
};

/// For each planted bug, asserts that every test listed after its name fails while the bug is enabled.
macro_rules! assert_each_fails {
    ($($bug:literal: $($module:ident::$test:ident)+;)*) => {
        $($(crate::planted::assert_fails($bug, $module::$test);)+)*
    };
}

#[test]
fn raft_safety_tests_fail_when_their_planted_bugs_are_enabled() {
    assert_each_fails! {
        "vote-leaves-before-sync":
            t::trap_01_a_vote_leaves_only_when_it_is_on_disk
            t::trap_01_earlier_write_does_not_release_the_vote
            t::trap_01_an_acknowledgement_waits_for_the_term_too;
        "own-disk-is-not-awaited": t::trap_01_a_single_node_leads_and_commits_only_after_its_own_disk;
        "learner-refuses-its-vote": t::trap_02_a_learner_votes_when_asked_and_never_asks;
        "pre-vote-takes-its-term": t::trap_03_a_pre_vote_changes_no_term_and_is_refused_explicitly;
        "pre-vote-is-refused-by-silence": t::trap_03_a_pre_vote_changes_no_term_and_is_refused_explicitly;
        "stale-leader-is-unanswered": t::trap_04_stale_leader_is_answered_and_steps_down;
        "installing-node-campaigns": t::trap_05_no_campaign_while_a_snapshot_is_being_installed;
        "progress-outlives-a-restart": r::what_was_acknowledged_before_a_restart_is_asked_anew;
        "restart-forgets-loyalty": t::trap_06_stickiness_survives_a_restart;
        "cut-off-leader-stays": t::trap_07_leader_without_a_majority_steps_down;
        "election-timeout-is-drawn-once": t::trap_08_the_election_timeout_is_drawn_anew_for_each_campaign;
        "campaign-overtakes-its-own-vote":
            s::a_single_node_whose_disk_is_slower_than_an_election_timeout_leads
            s::nodes_whose_disks_take_an_election_timeout_elect;
        "earlier-term-is-counted": t::trap_09_only_an_entry_of_the_own_term_commits_by_counting;
        "append-commits-past-its-end": t::trap_10_follower_commits_only_matched_entries;
        "heartbeat-commits-too-far": t::trap_10_heartbeat_commit_is_capped_by_the_match_index;
        "append-always-truncates": t::trap_11_only_conflicting_entries_are_truncated;
        "conflict-has-a-say-on-time": t::trap_11_a_conflict_is_refused_whatever_its_clock;
        "committed-conflict-is-cut": t::trap_11_a_conflict_with_what_is_committed_is_a_fault;
        "stale-rejection-is-minded": t::trap_12_stale_rejection_is_ignored;
        "overtaken-write-counts": t::trap_13_a_write_that_a_truncation_overtook_acknowledges_nothing_past_it;
        "recovered-commit-lags-the-snapshot": t::trap_14_a_lagging_commit_index_is_tolerated;
        "change-before-an-own-entry": m::trap_15_no_change_before_an_entry_of_the_own_term_is_committed;
        "changes-overlap": m::trap_15_one_change_at_a_time;
        "cut-configuration-stays": t::trap_16_a_cut_restores_the_earlier_configuration;
        "joint-is-not-left": m::trap_17_a_new_leader_leaves_the_joint_configuration_that_it_finds;
        "switch-counts-nothing-anew": m::trap_18_new_configuration_recomputes_the_commit_index;
        "removed-node-never-campaigns": m::trap_19_a_removed_node_campaigns_while_its_removal_may_be_undone;
        "silence-is-dismissal": m::trap_19_a_node_that_was_added_again_is_not_removed_because_its_leader_died;
        "hopeless-change-is-made": m::trap_20_a_change_that_could_never_commit_is_refused_unless_forced;
        "read-before-the-no-op": t::trap_21_no_read_before_the_first_commit_of_the_term;
        "read-outlives-its-leader": t::trap_21_reads_pending_at_a_role_change_are_aborted;
        "stale-round": t::trap_21_an_answer_to_a_heartbeat_of_an_earlier_term_confirms_no_round_of_this_one;
        "query-of-another-life-is-answered": m::trap_21_reply_for_an_earlier_incarnation_is_ignored;
        "snapshot-sets-state-back": t::trap_22_a_log_that_caught_up_meanwhile_keeps_its_suffix;
        "install-drops-the-suffix": t::trap_22_a_log_that_caught_up_meanwhile_keeps_its_suffix;
        "snapshot-acked-before-sync": t::trap_22_a_snapshot_replaces_a_log_that_lacks_it;
        "fresh-disk-inherits-a-vote": m::trap_25_a_fresh_disk_has_no_vote_of_its_predecessors;
        "lease-outlasts-a-timeout": l::a_lease_is_safe_whatever_timeouts_the_others_have;
        "lease-outlives-a-transfer": l::a_lease_is_lost_when_a_transfer_begins_and_does_not_come_back;
        "vote-forgets-the-time": c::vote_carries_the_last_log_time_and_its_age;
        "first-entries-tell-no-time": c::the_first_entries_of_a_leader_tell_its_time;
        "time-stands-still-without-a-leader":
            c::a_new_leader_goes_on_from_the_latest_time_that_was_heard
            c::wall_clocks_measure_the_downtime_of_a_full_restart;
        "read-overlooks-a-longer-life":
            c::pending_prolongation_bounds_the_read_time;
        "read-time-without-its-index":
            c::the_time_of_a_read_belongs_to_the_commit_index_of_its_round
            c::a_read_is_judged_by_the_time_of_its_round;
        "hung-leader-stays":
            a::a_leader_whose_disk_hangs_hands_over_to_one_that_has_more_on_disk
            a::a_leader_whose_disk_is_full_hands_over_when_the_others_have_all;
        "any-disk-takes-over": a::a_node_whose_disk_is_full_does_not_take_over;
        "successor-lacks-entries": m::leadership_is_handed_over_when_the_successor_has_the_whole_log;
    }
}
