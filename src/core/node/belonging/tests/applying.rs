//! Tests of where a node sends its application, what it does with the answer, and what it logs meanwhile.

use super::super::Lack;
use super::*;
use crate::codec::letter::Content;
use crate::codec::peer::Severity;
use crate::node::tests::rig::never_founding;
use crate::node::{Event, Fault};
use crate::replica::Refused;

/// Returns a named node with an empty directory that dials the nodes 2 and 3.
fn joining() -> Rig {
    Rig::empty(3, never_founding)
}

/// Returns a follower of node 2 that wants to leave.
fn leaving() -> Rig {
    let mut rig = Rig::following(plain);
    rig.node.belonging.standing.set_leaving(true);
    apply(&mut rig);
    rig
}

/// Returns a follower of node 2 that was restarted at another address.
fn moved() -> Rig {
    let mut rig = Rig::leading(plain).restart(move_away, plain);
    rig.call(&rig.member(2));
    rig.follow(2);
    rig
}

fn apply(rig: &mut Rig) {
    rig.with(|node| {
        let sequel = node.belonging.tend_application(&mut talks!(node));
        node.follow(sequel);
    });
}

/// Lets a follower notice that its leader is silent.
fn lose_leader(rig: &mut Rig) {
    rig.pass_until(|node| node.situation.leader.is_none());
}

fn answer(rig: &mut Rig, from: u64, decision: Decision) {
    let card = rig.member(from).card;
    rig.receive_letter(rig.link(from), Content::Decision { decision, members: Vec::new(), card });
}

#[test]
fn empty_node_dials_the_leader_that_a_member_of_its_chosen_cluster_names() {
    let mut rig = joining();
    assert_says(&rig.node.belonging.obstacle(&rig.node.situation), "not all listed peers have answered");
    rig.refuse(&rig.member(2), Severity::Stranger(9), None);
    rig.refuse(&rig.member(3), Severity::Stranger(9), None);
    assert_says(&rig.node.belonging.obstacle(&rig.node.situation), "its peers have data, but no leader");
    let mut peer = rig.member(2);
    peer.card.leader = Some((NodeId(5), "n5".into()));
    let link = rig.call(&peer);
    assert_says(
        &rig.node.belonging.obstacle(&rig.node.situation),
        "no leader has answered yet; if all listed peers",
    );
    assert_eq!(rig.dials.last(), Some(&(5, "n5".into())));
    assert_eq!(rig.take_letters(link), [], "an empty node applies only in handshakes");
}

#[test]
fn answer_of_a_follower_outdates_its_own_earlier_answer_but_not_that_of_another_node() {
    let mut rig = leaving();
    answer(&mut rig, 2, Decision::Wait("it is busy".into()));
    answer(&mut rig, 3, Decision::Refused(Refused::NotLeader(NodeId(2))));
    assert_eq!(rig.node.belonging.obstacle(&rig.node.situation), "asked node 2: it is busy");
    answer(&mut rig, 2, Decision::Refused(Refused::NotLeader(NodeId(3))));
    assert_eq!(rig.node.belonging.obstacle(&rig.node.situation), "no leader has answered yet");
}

#[test]
fn member_applies_to_its_leader_and_without_a_leader_to_all_peers() {
    let mut rig = leaving();
    let applications = |rig: &mut Rig| [2, 3].map(|id| rig.take_letters(rig.link(id)).len());
    assert_eq!(applications(&mut rig), [1, 0]);
    lose_leader(&mut rig);
    applications(&mut rig);
    apply(&mut rig);
    assert_eq!(applications(&mut rig), [1, 1]);
}

#[test]
fn member_dials_its_listed_peers_only_when_it_has_long_had_no_leader() {
    let mut rig = leaving();
    lose_leader(&mut rig);
    assert_eq!(rig.node.belonging.helpers(&mut talks!(rig.node)), []);
    rig.skip(rig.node.situation.config.request_timeout);
    assert_eq!(
        rig.node.belonging.helpers(&mut talks!(rig.node)),
        [1, 2, 3].map(|id| (NodeId(id), addresses(id).peer))
    );
}

#[test]
fn obstacle_is_logged_after_three_seconds_and_then_every_thirty() {
    let mut rig = joining();
    for (time, warnings) in [(2_999_999, 0), (1, 1), (29_999_999, 1), (1, 2)] {
        rig.skip(time);
        apply(&mut rig);
        assert_eq!(rig.count_notes("still trying to join its cluster: not all listed peers"), warnings);
    }
}

#[test]
fn warning_says_what_a_member_applies_for() {
    let mut lost = Rig::following(plain);
    lose_leader(&mut lost);
    lost.skip(lost.node.situation.config.request_timeout);
    apply(&mut lost);
    for (mut rig, aim) in [(leaving(), "leave"), (moved(), "store its new address in"), (lost, "reach")] {
        rig.skip(3_000_000);
        apply(&mut rig);
        assert_eq!(rig.count_notes(&format!("still trying to {aim} its cluster")), 1, "{:?}", rig.notes);
    }
}

#[test]
fn final_answer_halts_an_applicant_unless_a_leader_still_counts_it_as_a_member() {
    for (decision, text) in
        [(Decision::Removed, "was removed"), (Decision::Rejected("go\naway".into()), "go?away")]
    {
        let mut rig = leaving();
        answer(&mut rig, 3, decision.clone());
        assert_eq!(rig.halted, None);
        lose_leader(&mut rig);
        answer(&mut rig, 3, decision);
        assert!(matches!(&rig.halted, Some(Fault::Fenced(it)) if it.contains(text)), "{:?}", rig.halted);
    }
}

#[test]
fn member_stops_asking_for_its_address_once_the_leader_has_settled_that() {
    let mut rig = moved();
    assert_eq!(
        (rig.node.belonging.lack(rig.node.scene()), rig.node.belonging.outdated_address(rig.node.scene())),
        (Some(Lack::Address), Some("n1"))
    );
    answer(&mut rig, 2, Decision::Settled);
    assert_eq!(rig.node.belonging.application(&rig.node.promises, rig.node.scene()), None);
}

#[test]
fn new_series_of_applications_forgets_the_last_refusal() {
    let mut rig = leaving();
    answer(&mut rig, 2, Decision::Refused(Refused::DiskFull));
    assert_eq!(rig.node.belonging.last_refusal(), Some(Refused::DiskFull));
    assert_says(&rig.node.belonging.obstacle(&rig.node.situation), "asked node 2");
    rig.node.belonging.apply_anew();
    assert_eq!(rig.node.belonging.applying.due_at, Some(0));
    assert_eq!(rig.node.belonging.last_refusal(), None);
    assert_eq!(rig.node.belonging.obstacle(&rig.node.situation), "no leader has answered yet");
}

#[test]
fn decision_in_a_refusal_counts_only_from_the_chosen_cluster() {
    let mut rig = joining();
    let mut foreign = rig.member(2);
    foreign.card.name = "bank".into();
    rig.refuse(&foreign, Severity::Retry, Some(Decision::Rejected("foreign".into())));
    rig.refuse(&rig.member(3), Severity::Retry, Some(Decision::Rejected("own".into())));
    assert_eq!(rig.halted, Some(Fault::Fenced("own".into())));
}

#[test]
fn node_without_a_cluster_to_apply_to_warns_but_a_member_that_lacks_nothing_does_not() {
    let mut waiting = Rig::empty(3, never_founding);
    for id in [2, 3] {
        waiting.step(Event::DialFailed { peer: NodeId(id) });
    }
    for (mut rig, warnings) in [(waiting, 1), (Rig::following(plain), 0)] {
        rig.skip(3_000_000);
        apply(&mut rig);
        assert_eq!(
            [rig.count_notes("still trying"), rig.count_notes("to join its cluster: no member")],
            [warnings; 2]
        );
    }
}

#[test]
fn node_that_chooses_its_cluster_dials_at_once_and_applies_only_there() {
    let mut rig = joining();
    let applies = |rig: &mut Rig| {
        let link = rig.call(&rig.member(2));
        rig.handshake(link).unwrap().1.application.is_some()
    };
    assert!(!applies(&mut rig), "node 3 may be of another cluster");
    rig.dials.clear();
    rig.step(Event::DialFailed { peer: NodeId(3) });
    assert_eq!(rig.dials, [(3, "n3".into())]);
    assert!(applies(&mut rig));
}

#[test]
fn decision_does_not_replace_the_fault_that_its_refusal_has_caused() {
    let mut rig = joining();
    rig.refuse(&rig.member(2), Severity::Stranger(9), None);
    rig.refuse(&rig.member(3), Severity::Proof, Some(Decision::Removed));
    assert_eq!(rig.halted, Some(Fault::Fenced("no".into())));
}

#[test]
fn dial_that_is_closed_without_an_answer_counts_as_silence() {
    let mut rig = joining();
    for id in [2, 3] {
        let link = rig.open(Some(id));
        rig.step(Event::LinkClosed { link, error: None });
    }
    assert_says(&rig.node.belonging.obstacle(&rig.node.situation), "no member has answered");
}

#[test]
fn application_says_how_long_its_series_has_lasted_and_is_repeated_after_an_eighth_of_that() {
    let mut rig = leaving();
    let waited = |rig: &Rig| {
        rig.node.belonging.application(&rig.node.promises, rig.node.scene()).unwrap().terms.waited
    };
    answer(&mut rig, 2, Decision::Refused(Refused::DiskFull));
    rig.skip(800_000);
    apply(&mut rig);
    let applying = &rig.node.belonging.applying;
    assert_eq!(
        (waited(&rig), applying.due_at, applying.refusal),
        (800_000, Some(rig.node.situation.now.mono + 100_000), None)
    );
    for is_leaving in [false, true] {
        rig.node.belonging.standing.set_leaving(is_leaving);
        apply(&mut rig);
    }
    assert_eq!(waited(&rig), 0);
}

#[test]
fn follower_whose_log_has_its_removal_believes_the_final_answer() {
    let mut rig = leaving();
    rig.node.network.roster_mut().configuration.members.remove(&NodeId(1));
    answer(&mut rig, 2, Decision::Removed);
    assert_says(&rig.halted, "was removed");
}

#[test]
fn answer_to_an_application_tells_where_the_leader_is() {
    let mut rig = leaving();
    rig.hang_up(2);
    let card = Card { leader: Some((NodeId(2), "new".into())), ..rig.member(3).card };
    let content = Content::Decision { decision: Decision::Settled, members: Vec::new(), card };
    rig.receive_letter(rig.link(3), content);
    assert_eq!(rig.dials, [(2, "new".into())]);
}

#[test]
fn node_halts_if_all_listed_peers_serve_another_cluster_than_its_database() {
    let mut rig = joining();
    rig.node.belonging.standing.remember(Some(THEIRS as u64), true);
    for id in [2, 3] {
        let mut peer = rig.member(id);
        peer.card.leader = Some((NodeId(2), "n2".into()));
        rig.refuse(&peer, Severity::Retry, None);
    }
    assert_says(&rig.halted, "belongs to another cluster than node 2");
}

#[test]
fn applicant_tells_another_empty_node_that_it_applies() {
    let mut rig = joining();
    for id in [2, 3] {
        rig.refuse(&rig.member(id), Severity::Stranger(9), None);
    }
    let mut peer = rig.founder(2);
    peer.facts.founders = rig.node.belonging.founding().hash();
    let link = rig.call(&peer);
    assert!(matches!(rig.handshake(link), Some((_, enclosure)) if enclosure.application.is_some()));
}
