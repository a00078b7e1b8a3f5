//! Tests of how a node with an empty directory chooses its cluster.

use super::super::choice::{Choice, EVIDENCE_LASTS};
use super::*;
use crate::codec::peer::Severity;

/// Returns a node that has dialled the nodes 2 and 3. `None` stands for a dial without an answer.
fn after_dials(clusters: [Option<u128>; 2]) -> Standing {
    let mut standing = seeking(settings(3));
    dial(&mut standing, clusters, |_| {});
    standing
}

fn dial(standing: &mut Standing, clusters: [Option<u128>; 2], change: fn(&mut Card)) {
    for (id, cluster) in (2..).zip(clusters) {
        let address = addresses(id).peer;
        let Some(cluster) = cluster else {
            standing.miss(&address, 0);
            continue;
        };
        let mut card = card(standing, id, cluster);
        change(&mut card);
        standing.hear(&card, Some(&address), 0);
    }
}

/// Lets node 9 of `cluster` call.
fn call(standing: &mut Standing, cluster: u128, has_leader: bool) {
    let mut card = card(standing, 9, cluster);
    card.leader.take_if(|_| !has_leader);
    standing.hear(&card, None, 0);
}

fn joins(cluster: u128) -> Option<Choice> {
    Some(Choice::Join(cluster))
}

#[test]
fn node_joins_only_the_one_cluster_that_answers_at_its_listed_addresses() {
    assert_eq!(after_dials([Some(OURS), Some(OURS)]).choice(), joins(OURS));
    assert_eq!(after_dials([None, Some(OURS)]).choice(), joins(OURS));
    assert_says(&after_dials([Some(OURS), Some(THEIRS)]).choice(), "belong to different clusters");
    assert_says(&after_dials([None, None]).choice(), "no member has answered");
}

#[test]
fn answer_with_another_id_than_the_listed_one_counts_as_silence() {
    let mut standing = after_dials([Some(OURS), None]);
    standing.hear(&Card { name: "bank".into(), ..card(&standing, 9, THEIRS) }, Some("n2"), 0);
    assert_says(&standing.choice(), "no member has answered");
}

#[test]
fn call_of_a_listed_peer_replaces_its_answer_only_if_the_settings_identify_its_cluster() {
    let mut standing = seeking(settings(2));
    let card = card(&standing, 2, OURS);
    standing.hear(&Card { name: "bank".into(), ..card.clone() }, None, 0);
    assert_eq!(standing.choice(), Some(Choice::Ask));
    standing.hear(&card, None, 0);
    assert_eq!(standing.choice(), joins(OURS));
}

#[test]
fn call_counts_for_ten_seconds() {
    let mut standing = after_dials([None, None]);
    call(&mut standing, OURS, false);
    standing.elapse(EVIDENCE_LASTS - 1);
    assert_eq!(standing.choice(), joins(OURS));
    standing.elapse(EVIDENCE_LASTS);
    assert_says(&standing.choice(), "no member has answered");
}

#[test]
fn later_call_counts_unless_only_the_earlier_caller_has_a_leader() {
    for (earlier, later, chosen) in
        [(true, false, OURS), (true, true, THEIRS), (false, true, THEIRS), (false, false, THEIRS)]
    {
        let mut standing = after_dials([None, None]);
        call(&mut standing, OURS, earlier);
        call(&mut standing, THEIRS, later);
        assert_eq!(standing.choice(), joins(chosen), "{earlier} {later}");
    }
}

#[test]
fn only_a_caller_with_a_leader_casts_doubt_on_an_answer() {
    let mut standing = after_dials([Some(OURS), None]);
    call(&mut standing, THEIRS, false);
    assert_eq!(standing.choice(), joins(OURS));
    call(&mut standing, THEIRS, true);
    assert_says(&standing.choice(), "node 9, which calls this node belong to different clusters");
}

#[test]
fn node_with_old_files_joins_no_other_cluster_and_halts_only_for_a_database_among_foreign_leaders() {
    let choice = |is_in_database, clusters, change: fn(&mut Card)| {
        let mut standing = seeking(settings(3));
        standing.remember(Some(OURS as u64), is_in_database);
        dial(&mut standing, clusters, change);
        standing.choice()
    };
    let foreign = [Some(THEIRS); 2];
    assert_eq!(choice(true, [Some(THEIRS), Some(OURS)], |_| {}), joins(OURS));
    assert_eq!(choice(true, foreign, |_| {}), Some(Choice::Halt(NodeId(2))));
    assert_says(&choice(false, foreign, |_| {}), "old files belong to another cluster");
    assert_says(&choice(true, [Some(THEIRS), None], |_| {}), "old files belong to another cluster");
    assert_says(&choice(true, foreign, |it| it.leader = None), "no member of the cluster");
    assert_says(&choice(true, foreign, |it| it.name = "bank".into()), "no member of the cluster");
}

#[test]
fn cluster_of_the_database_outranks_that_of_old_folders() {
    for (home, is_in_database, choice) in [
        (Some(THEIRS as u64), true, Some(Choice::Ask)),
        (Some(THEIRS as u64), false, joins(OURS)),
        (None, true, joins(OURS)),
    ] {
        let mut standing = seeking(settings(3));
        standing.remember(Some(OURS as u64), false);
        standing.remember(home, is_in_database);
        call(&mut standing, OURS, true);
        assert_eq!(standing.choice(), choice, "{home:?} {is_in_database}");
    }
}

#[test]
fn operator_may_add_a_node_to_another_cluster_unless_that_overwrites_a_database() {
    for (home, is_in_database, tolerates_others) in
        [(Some(OURS as u64), true, false), (Some(OURS as u64), false, true), (None, true, true)]
    {
        let mut standing = seeking(settings(3));
        standing.remember(home, is_in_database);
        let is_accepted = |cluster| standing.check_card(&card(&standing, 2, cluster), false).is_ok();
        assert_eq!([OURS, THEIRS].map(is_accepted), [true, tolerates_others], "{home:?} {is_in_database}");
    }
}

#[test]
fn member_rejects_any_other_name_without_halting_its_sender() {
    let standing = formed(settings(3));
    let check = |name: &str, cluster| {
        let card = Card { name: name.into(), ..card(&standing, 2, cluster) };
        standing.check_card(&card, true).map_err(|it| it.severity)
    };
    assert_eq!(check("shop", OURS), Ok(()));
    assert_eq!(check("bank", OURS), Err(Severity::Retry));
    assert_eq!(check("bank", THEIRS), Err(Severity::Retry));
    assert_eq!(check("shop", THEIRS), Err(Severity::Identity));
    let twin = standing.check_card(&card(&standing, 1, THEIRS), true);
    assert_eq!(twin.map_err(|it| it.severity), Err(Severity::Retry));
}

#[test]
fn old_files_do_not_lead_a_node_to_a_cluster_with_another_name() {
    let mut standing = seeking(settings(3));
    standing.remember(Some(OURS as u64), false);
    dial(&mut standing, [Some(OURS); 2], |it| it.name = "bank".into());
    assert_says(&standing.choice(), "no member of the cluster");
}

#[test]
fn peer_that_names_no_cluster_does_not_help_to_halt_a_node_with_a_database() {
    let mut standing = seeking(settings(3));
    standing.remember(Some(OURS as u64), true);
    dial(&mut standing, [Some(THEIRS), None], |_| {});
    standing.hear(&Card::blank(NodeId(3)), Some("n3"), 0);
    assert_says(&standing.choice(), "old files belong to another cluster");
}

#[test]
fn call_of_an_empty_listed_peer_replaces_its_answer_and_names_no_cluster() {
    let mut standing = seeking(settings(2));
    standing.hear(&Card { cluster: None, ..card(&standing, 2, OURS) }, None, 0);
    assert_says(&standing.choice(), "no member has answered");
}

#[test]
fn empty_node_that_seeks_another_cluster_is_only_told_to_retry() {
    let standing = formed(settings(3));
    let seeker = Card { cluster: None, seeks: Some(THEIRS), ..card(&standing, 2, THEIRS) };
    assert_eq!(standing.check_card(&seeker, true).map_err(|it| it.severity), Err(Severity::Retry));
}
