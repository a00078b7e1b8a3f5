//! Tests of how a leader checks the address of an applicant, and takes the applications in handshakes.

use super::*;
use crate::codec::letter::Content;
use crate::codec::peer::{Facts, Severity};
use crate::node::Event;
use crate::node::tests::rig::Peer;

const NOT_REACHED: &str = "has not reached this node";

fn call_back(rig: &mut Rig, application: &Application) -> Decision {
    rig.with(|node| node.belonging.call_back(application, &application.address, &mut talks!(node)))
}

fn callbacks(rig: &Rig) -> Vec<u64> {
    rig.node.belonging.leading.callbacks.keys().map(|id| id.0).collect()
}

#[test]
fn new_node_is_added_once_it_has_answered_a_dial_and_is_then_dialled_as_a_member() {
    let mut rig = Rig::leading(plain);
    let peer = rig.applicant(4);
    let call = rig.call(&peer);
    assert_says(&rig.refusal(call), "Stranger");
    assert_says(&rig.handshake(call).unwrap().1.decision, NOT_REACHED);
    assert!(!rig.node.network.roster().configuration.members.contains_key(&NodeId(4)));
    let proof = rig.welcome(&peer);
    assert!(rig.node.network.roster().configuration.names(NodeId(4), peer.facts.disk));
    assert_eq!(rig.take_letters(proof).len(), 1);
    assert_eq!(rig.closed, [call, proof]);
    assert_eq!(rig.dials, [(4, "n4".into()), (4, "n4".into())]);
    assert_eq!(callbacks(&rig), [0; 0]);
}

#[test]
fn member_moves_only_after_its_own_process_has_answered_at_the_new_address() {
    let mut rig = Rig::leading(plain);
    let mut peer = rig.member(3);
    peer.application.address = "new".into();
    peer.application.terms.client_address = "new client".into();
    let copy = Application { process: 9, ..peer.application.clone() };
    assert_says(&consider(&mut rig, &copy), "a copy of this node's directory");
    rig.receive_letter(rig.link(3), Content::Application(peer.application.clone()));
    assert_eq!(rig.dials, [(3, "new".into())]);
    assert_says(&rig.take_letters(rig.link(3)), NOT_REACHED);
    let link = rig.welcome(&peer);
    assert_eq!(rig.node.belonging.answered_at(&copy, rig.node.scene()), None);
    rig.receive_letter(link, Content::Application(peer.application));
    let moved = Member { peer_address: "new".into(), client_address: "new client".into(), ..member(3) };
    assert_eq!(rig.node.network.roster().configuration.members[&NodeId(3)], moved);
}

#[test]
fn leader_lets_its_followers_check_its_own_new_address_in_turns() {
    let mut rig = Rig::leading(plain);
    let application = Application { address: "new".into(), ..rig.member(1).application };
    for follower in [2, 3] {
        call_back(&mut rig, &application);
        assert_eq!(rig.take_letters(rig.link(follower)), [Content::CallMe("new".into())]);
    }
    assert_eq!(rig.node.belonging.answered_at(&application, rig.node.scene()), None);
    let mut peer = rig.member(2);
    peer.card.dialled = Some((NodeId(1), "new".into()));
    rig.call(&peer);
    assert_eq!(rig.node.belonging.answered_at(&application, rig.node.scene()), Some("new"));
}

#[test]
fn leader_that_no_follower_can_check_believes_its_address() {
    let mut rig = Rig::leading(plain);
    let application = Application { address: "new".into(), ..rig.member(1).application };
    rig.hang_up(2);
    rig.hang_up(3);
    assert_eq!(rig.node.belonging.answered_at(&application, rig.node.scene()), Some("new"));
}

#[test]
fn leader_calls_at_most_sixteen_applicants_at_once() {
    let mut rig = Rig::leading(plain);
    let mut apply = |id| {
        let application = rig.applicant(id).application;
        call_back(&mut rig, &application)
    };
    for id in 10..26 {
        assert_says(&apply(id), NOT_REACHED);
    }
    assert_says(&apply(26), "too many nodes");
    assert_says(&apply(10), NOT_REACHED);
}

#[test]
fn applicant_that_has_answered_keeps_its_place_against_another_disk_with_its_id() {
    let mut rig = Rig::leading(plain);
    let peer = rig.applicant(4);
    let other = Application { disk: disk(66), ..peer.application.clone() };
    rig.call(&peer);
    assert_says(&call_back(&mut rig, &other), NOT_REACHED);
    unsettle(&mut rig);
    let proof = rig.welcome(&peer);
    assert_says(&call_back(&mut rig, &other), "applies too");
    assert_eq!(
        [&peer.application, &other].map(|it| rig.node.belonging.answered_at(it, rig.node.scene())),
        [Some("n4"), None]
    );
    assert_says(&call_back(&mut rig, &peer.application), NOT_REACHED);
    assert!(rig.closed.contains(&proof), "the leader wants another address of this applicant");
}

#[test]
fn leader_stops_calling_five_seconds_after_the_last_application() {
    let mut rig = Rig::leading(plain);
    for peer in [rig.member(3), rig.applicant(4)] {
        call_back(&mut rig, &peer.application);
    }
    rig.step(Event::Wake);
    rig.step(Event::DialFailed { peer: NodeId(4) });
    for (time, left) in [(4_999_999, &[3, 4][..]), (1, &[])] {
        rig.skip(time);
        rig.with(|node| node.belonging.end_callbacks(&mut talks!(node)));
        assert_eq!(callbacks(&rig), left);
    }
    assert!(!rig.node.network.links.is_dialling(NodeId(4)));
}

#[test]
fn deposed_leader_lets_its_applicants_go() {
    let mut rig = Rig::leading(plain);
    let peer = rig.applicant(4);
    rig.call(&peer);
    unsettle(&mut rig);
    let proof = rig.welcome(&peer);
    assert!(!rig.closed.contains(&proof));
    rig.follow(2);
    assert!(rig.closed.contains(&proof));
    assert!(rig.node.network.links.peers().eq([2, 3].map(NodeId)));
}

#[test]
fn empty_node_with_the_id_of_a_member_is_told_to_retry_only_if_its_repair_can_begin() {
    for (is_member_connected, repairs, expected) in [
        (false, true, "Retry, \"node 3 has lost its data"),
        (true, true, "Replaced("),
        (false, false, "Replaced("),
    ] {
        let mut rig = Rig::leading(plain);
        if !is_member_connected {
            rig.hang_up(3);
        }
        let mut peer = rig.applicant(3);
        peer.application.terms.repairs = repairs;
        let link = rig.call(&peer);
        assert_says(&rig.refusal(link), expected);
    }
}

#[test]
fn leader_keeps_no_link_to_a_stranger_that_answers_at_the_address_of_a_member() {
    let mut rig = Rig::leading(plain);
    rig.hang_up(3);
    reserve_seats(&mut rig, &[3]);
    rig.node.network.links.redial_now(0);
    rig.step(Event::Wake);
    let mut peer = rig.applicant(3);
    peer.application.terms.repairs = false;
    let link = rig.welcome(&peer);
    assert!(rig.closed.contains(&link));
    assert_eq!(callbacks(&rig), [0; 0]);
}

#[test]
fn applicant_with_a_longer_log_is_a_guest_unless_a_current_leader_awaits_it() {
    let call = |rig: &mut Rig, id, terms_ahead| {
        let mut peer = Peer { applies: true, ..rig.member(id) };
        peer.facts.last += 9;
        peer.application.term += terms_ahead;
        let link = rig.call(&peer);
        rig.refusal(link)
    };
    let mut rig = Rig::leading(plain);
    reserve_seats(&mut rig, &[4, 5, 6]);
    assert_eq!(
        call(&mut rig, 4, 0),
        Some((Severity::Retry, "node 4 asks to join, and the leader will call it".into()))
    );
    assert_eq!(call(&mut rig, 5, 1), None);
    assert_eq!(call(&mut rig, 7, 0), None);
    rig.follow(2);
    assert_eq!(call(&mut rig, 6, 0), None);
}

#[test]
fn only_the_leader_dials_a_node_that_has_a_seat() {
    let mut rig = Rig::leading(plain);
    reserve_seats(&mut rig, &[4]);
    assert_eq!(rig.node.belonging.expected_nodes(rig.node.scene()), [(NodeId(4), "n4".into())]);
    rig.follow(2);
    assert_eq!(rig.node.belonging.expected_nodes(rig.node.scene()), []);
}

#[test]
fn first_call_back_follows_at_once_on_a_dial_of_the_stored_address() {
    let mut rig = Rig::leading(plain);
    rig.hang_up(3);
    rig.node.network.links.redial_now(0);
    rig.step(Event::Wake);
    let application = Application { address: "new".into(), ..rig.member(3).application };
    call_back(&mut rig, &application);
    rig.step(Event::DialFailed { peer: NodeId(3) });
    assert_eq!(rig.dials, [(3, "n3".into()), (3, "new".into())]);
}

#[test]
fn empty_node_is_told_of_its_repair_if_it_has_a_seat_or_only_a_guest_has_its_id() {
    let mut rig = Rig::leading(plain);
    reserve_seats(&mut rig, &[4]);
    rig.follow(2);
    let mut guest = rig.member(3);
    guest.facts = Facts { disk: disk(66), last: 99, ..guest.facts };
    rig.call(&guest);
    for id in [3, 4] {
        let link = rig.call(&rig.applicant(id));
        assert_says(&rig.refusal(link), "has lost its data, and asks the leader");
    }
}

#[test]
fn applicant_that_answers_with_another_address_gets_no_letter_on_the_closed_link() {
    let mut rig = Rig::leading(plain);
    let mut peer = rig.applicant(4);
    rig.call(&peer);
    peer.application.address = "new".into();
    let link = rig.welcome(&peer);
    assert!(rig.closed.contains(&link));
    assert_eq!(rig.take_letters(link), []);
}

#[test]
fn applicant_that_has_answered_is_added_as_soon_as_the_leader_is_free() {
    let mut rig = Rig::leading(plain);
    let peer = rig.applicant(4);
    rig.call(&peer);
    // For a while, the leader has applied no entry of its term.
    rig.node.situation.term += 1;
    rig.welcome(&peer);
    rig.pass(50_000);
    assert_eq!(rig.node.network.roster().configuration.members.len(), 3);
    rig.node.situation.term -= 1;
    rig.pass(super::super::PAUSE);
    assert!(rig.node.network.roster().configuration.names(NodeId(4), peer.facts.disk));
}
