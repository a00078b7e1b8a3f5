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
fn tests_detect_planted_bugs_in_raft_safety_rules() {
    assert_each_fails! {
        "vote-leaves-before-sync":
            t::trap_01_vote_reply_is_sent_only_after_the_vote_is_persisted
            t::trap_01_vote_requests_wait_for_the_fsync_of_the_candidates_own_vote
            t::trap_01_follower_acknowledges_an_append_only_after_persisting_the_new_term;
        "own-disk-is-not-awaited": t::trap_01_single_node_becomes_leader_and_commits_only_after_its_fsync;
        "learner-refuses-its-vote": t::trap_02_learner_grants_votes_but_never_campaigns;
        "pre-vote-takes-its-term": t::trap_03_a_pre_vote_changes_no_term_and_is_refused_explicitly;
        "pre-vote-is-refused-by-silence": t::trap_03_a_pre_vote_changes_no_term_and_is_refused_explicitly;
        "stale-leader-is-unanswered": t::trap_04_stale_leader_is_answered_and_steps_down;
        "installing-node-campaigns": t::trap_05_node_does_not_campaign_while_installing_a_snapshot;
        "progress-outlives-a-restart": r::what_was_acknowledged_before_a_restart_is_asked_anew;
        "restart-forgets-loyalty": t::trap_06_restarted_node_grants_no_votes_for_one_election_timeout;
        "cut-off-leader-stays": t::trap_07_leader_without_a_majority_steps_down;
        "election-timeout-is-drawn-once": t::trap_08_election_timeout_is_randomized_again_for_each_campaign;
        "campaign-overtakes-its-own-vote":
            s::single_node_becomes_leader_even_if_fsync_exceeds_the_election_timeout
            s::cluster_elects_a_leader_even_if_fsync_takes_an_election_timeout;
        "earlier-term-is-counted": t::trap_09_leader_commits_by_counting_replicas_only_in_its_current_term;
        "append-commits-past-its-end": t::trap_10_follower_commits_only_matched_entries;
        "heartbeat-commits-too-far": t::trap_10_heartbeat_commit_is_capped_by_the_match_index;
        "append-always-truncates": t::trap_11_only_conflicting_entries_are_truncated;
        "conflict-has-a-say-on-time": t::trap_11_conflicting_append_is_rejected_regardless_of_its_timestamps;
        "committed-conflict-is-cut": t::trap_11_follower_halts_if_an_append_conflicts_with_a_committed_entry;
        "stale-rejection-is-minded": t::trap_12_stale_rejection_is_ignored;
        "overtaken-write-counts": t::trap_13_follower_acknowledges_overwritten_entries_only_after_a_new_fsync;
        "recovered-commit-lags-the-snapshot": t::trap_14_recovered_commit_index_is_clamped_between_snapshot_and_log_end;
        "change-before-an-own-entry": m::trap_15_leader_refuses_membership_changes_until_it_commits_in_its_term;
        "changes-overlap": m::trap_15_leader_allows_only_one_membership_change_at_a_time;
        "cut-configuration-stays": t::trap_16_log_truncation_restores_the_previous_configuration;
        "joint-is-not-left": m::trap_17_new_leader_completes_an_inherited_joint_configuration_change;
        "switch-counts-nothing-anew": m::trap_18_new_configuration_recomputes_the_commit_index;
        "removed-node-never-campaigns": m::trap_19_removed_node_still_campaigns_while_its_removal_is_uncommitted;
        "silence-is-dismissal": m::trap_19_lagging_node_does_not_treat_its_removal_as_final;
        "hopeless-change-is-made": m::trap_20_membership_change_that_loses_the_quorum_is_refused_unless_forced;
        "read-before-the-no-op": t::trap_21_leader_serves_no_reads_before_its_first_commit;
        "read-outlives-its-leader": t::trap_21_reads_pending_at_a_role_change_are_aborted;
        "stale-round": t::trap_21_reply_to_a_heartbeat_from_an_earlier_term_confirms_no_read;
        "query-of-another-life-is-answered": m::trap_21_follower_ignores_a_read_index_reply_from_before_its_restart;
        "snapshot-sets-state-back": t::trap_22_installing_a_snapshot_keeps_the_matching_entries_after_it;
        "install-drops-the-suffix": t::trap_22_installing_a_snapshot_keeps_the_matching_entries_after_it;
        "snapshot-acked-before-sync": t::trap_22_installed_snapshot_replaces_a_conflicting_log;
        "fresh-disk-inherits-a-vote": m::trap_25_node_does_not_inherit_voting_rights_from_its_old_disk;
        "lease-outlasts-a-timeout": l::lease_reads_are_not_stale_if_peers_have_shorter_election_timeouts;
        "lease-outlives-a-transfer": l::leadership_transfer_revokes_the_lease_even_if_the_transfer_fails;
        "vote-forgets-the-time": c::vote_reply_reports_the_last_timestamp_heard_from_a_leader;
        "first-entries-tell-no-time": c::follower_learns_the_time_from_a_new_leaders_first_entries;
        "time-stands-still-without-a-leader":
            c::new_leader_resumes_the_log_clock_from_its_voters_latest_time
            c::log_clock_includes_the_downtime_after_a_full_cluster_restart;
        "read-overlooks-a-longer-life":
            c::uncommitted_ttl_extension_holds_back_read_timestamps;
        "read-time-without-its-index":
            c::read_index_is_chosen_when_the_heartbeat_round_is_sent
            c::read_is_timestamped_when_its_heartbeat_round_is_sent;
        "hung-leader-stays":
            a::leader_with_a_stalled_disk_transfers_leadership_to_a_faster_node
            a::leader_with_a_full_disk_transfers_leadership_once_followers_catch_up;
        "any-disk-takes-over": a::node_with_a_full_disk_ignores_a_leadership_transfer;
        "successor-lacks-entries": m::leader_sends_timeout_now_only_once_the_target_has_the_whole_log;
    }
}
