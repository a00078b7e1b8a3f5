//! Tests of a leader's steps for the nodes that apply, and for the changes of an operator.

use super::*;
use crate::codec::letter::{Content, Wish};
use crate::node::belonging::admission::RIVALRY;
use crate::node::belonging::records::{BARS, Bars};
use crate::node::belonging::{PAUSE, has_seat};
use crate::node::tests::rig::Peer;
use crate::node::{Event, Node, Phase};
use crate::raft::MemberChange::{self, AddLearner, Demote, Promote, Remove};
use crate::raft::{Change, ChangeRefused, DiskId, MAX_MEMBERS, Version};
use crate::replica::{self, Refused, Request};

const UNDER_WAY: &str = "the leader changes the membership";

fn leaving(peer: Peer) -> Application {
    Application { is_leaving: true, ..peer.application }
}

/// Returns the application of a second node with the id `id`, which has waited for long enough to be barred.
fn twin(rig: &Rig, id: u64) -> Application {
    let mut peer = rig.applicant(id);
    peer.application.terms.waited = RIVALRY;
    Application { address: "elsewhere".into(), ..peer.application }
}

fn add_learner(id: u64) -> MemberChange {
    AddLearner { id: NodeId(id), member: member(id) }
}

fn has_bars(rig: &Rig) -> bool {
    !rig.node.replica().unwrap().catalog().get(BARS).is_empty()
}

/// Returns a leader that has not heard from node 3 for an election timeout.
fn without_node_3() -> Rig {
    let mut rig = Rig::leading(plain);
    rig.hang_up(3);
    rig.pass(rig.node.situation.config.raft.election_timeout);
    rig
}

#[test]
fn leader_takes_no_step_for_another_cluster_a_later_term_or_an_older_build() {
    let mut rig = Rig::leading(plain);
    let mut decide = |change: fn(&mut Peer)| {
        let mut peer = rig.member(3);
        change(&mut peer);
        consider(&mut rig, &peer.application)
    };
    assert_eq!(decide(|_| {}), Decision::Settled);
    assert_says(&decide(|it| it.application.terms.seeks = Some(THEIRS)), "not a member of the cluster");
    assert_says(&decide(|it| it.application.terms.name = "bank".into()), "not a member of the cluster");
    assert_eq!(decide(|it| it.application.term += 1), Decision::Refused(Refused::NoLeader));
    assert_says(&decide(|it| it.application.can_do = Version::FIRST), "Rejected(\"the cluster is at version");
    rig.follow(2);
    let application = rig.member(3).application;
    assert_eq!(consider(&mut rig, &application), Decision::Refused(Refused::NotLeader(NodeId(2))));
}

#[test]
fn leader_decides_nothing_while_the_membership_or_the_catalog_may_still_change() {
    let causes: [fn(&mut Rig); 5] = [
        unsettle,
        // The leader has applied no entry of its term.
        |rig| rig.node.situation.term += 1,
        |rig| assert_eq!(rig.ask(Request::Reconfigure(Change::one(add_learner(4)))), None),
        |rig| assert_says(&consider(rig, &leaving(rig.member(2))), UNDER_WAY),
        |rig| rig.node.situation.phase = Phase::Stopping,
    ];
    for cause in causes {
        let mut rig = Rig::leading(plain);
        rig.followers.clear();
        cause(&mut rig);
        let application = rig.member(3).application;
        assert_says(&consider(&mut rig, &application), "waits for a change to be committed");
    }
}

#[test]
fn member_leaves_in_two_steps_and_a_stranger_in_one() {
    let mut rig = Rig::leading(plain);
    for (id, steps) in [(3, 2), (4, 1)] {
        let application = leaving(rig.member(id));
        for _ in 0..steps {
            assert_says(&consider(&mut rig, &application), UNDER_WAY);
            rig.step(Event::Wake);
        }
        assert_eq!(consider(&mut rig, &application), Decision::Removed);
    }
    assert_eq!(rig.notes, ["node 3 asks to leave", "node 3 has left", "node 4 asks to leave"]);
}

#[test]
fn member_whose_removal_cannot_be_made_is_not_barred() {
    let mut rig = without_node_3();
    let [needed, absent] = [2, 3].map(|id| leaving(rig.member(id)));
    let too_few = ChangeRefused::CouldNotCommit { reachable: 1, needed: 2 };
    assert_eq!(consider(&mut rig, &needed), Decision::Refused(Refused::Change(too_few)));
    rig.node.files.set_full();
    assert_eq!(consider(&mut rig, &absent), Decision::Refused(Refused::DiskFull));
    assert!(rig.node.out.inbox.is_empty());
}

#[test]
fn second_node_with_the_id_of_a_member_is_barred_only_while_that_member_answers() {
    let mut rig = Rig::leading(plain);
    let application = twin(&rig, 3);
    rig.followers.remove(&3);
    rig.pass(RIVALRY / 2);
    assert_says(&consider(&mut rig, &application), "stop one of the two");
    rig.followers.insert(3);
    rig.pass(100_000);
    assert_says(&consider(&mut rig, &application), UNDER_WAY);
    rig.step(Event::Wake);
    assert_says(&consider(&mut rig, &application), "Rejected");
}

#[test]
fn leader_takes_an_application_that_a_follower_passes_on_only_from_its_own_twin() {
    let mut rig = Rig::leading(plain);
    for application in [leaving(rig.member(3)), leaving(rig.member(1)), twin(&rig, 1)] {
        assert_eq!(rig.notes, [""; 0]);
        rig.receive_letter(rig.link(2), Content::Application(application));
    }
    assert_eq!(rig.notes, ["a second node with the id 1 runs at \"elsewhere\", and will not be admitted"]);
    assert_eq!(rig.take_letters(rig.link(2)), []);
}

#[test]
fn follower_reports_a_named_node_with_the_id_of_the_leader_at_another_address() {
    let mut rig = Rig::leading(plain);
    let record = Bars::default().with(NodeId(2), Some(disk(66))).encode(rig.cluster());
    assert!(store(&mut rig, BARS, record.as_bytes()));
    rig.follow(2);
    let mut report = |change: fn(&mut Application)| {
        let mut application = twin(&rig, 2);
        change(&mut application);
        let decision = rig.with(|node| node.belonging.report_twin(&application, &mut talks!(node)));
        let passed_on = Vec::from_iter(decision.is_some().then_some(Content::Application(application)));
        assert_eq!(rig.take_letters(rig.link(2)), passed_on);
        decision
    };
    assert_says(&report(|_| {}), "stop one of the two");
    assert_says(&report(|it| it.disk = disk(66)), "Rejected");
    assert_says(&report(|it| (it.disk, it.cluster) = (disk(66), Some(OURS))), "stop one of the two");
    assert_eq!(report(|it| it.node = NodeId(3)), None);
    assert_eq!(report(|it| it.address = "n2".into()), None);
}

#[test]
fn repair_replaces_the_disk_and_ends_only_when_the_new_disk_acknowledges_entries() {
    for wish in [Wish::Voter, Wish::Learner] {
        let mut rig = without_node_3();
        let mut peer = rig.applicant(3);
        peer.application.terms.wish = wish;
        rig.followers.remove(&3);
        rig.call(&peer);
        rig.notes.clear();
        rig.welcome(&peer);
        rig.welcome(&peer);
        rig.pass(2 * PAUSE);
        assert_says(&rig.node.belonging.led_repair(rig.node.scene()), "it catches up with the log");
        rig.followers.insert(3);
        rig.pass(200_000);
        let mut expected = vec![
            format!("node 3 has lost the disk {}: repairing it", disk(3)),
            "node 3 was removed with its lost disk".into(),
            format!("node 3 at \"n3\" has joined as a learner with disk {}", peer.facts.disk),
        ];
        expected.extend((wish == Wish::Voter).then(|| "node 3 has caught up, and is a voter".into()));
        expected.push("the repair of node 3 has ended".into());
        rig.notes.retain(|it| it.starts_with("node 3") || it.starts_with("the repair"));
        assert_eq!(rig.notes, expected);
        assert_eq!(rig.node.network.roster().configuration.is_voter(NodeId(3)), wish == Wish::Voter);
    }
}

#[test]
fn health_report_says_what_a_repair_waits_for_and_ignores_the_seat_of_a_new_node() {
    let mut rig = without_node_3();
    let seat = Seat { node: NodeId(4), lost: Member { disk: DiskId(0), ..member(4) }, has_vote: true };
    let record = Seats::default().with(seat).encode(rig.cluster());
    assert!(store(&mut rig, SEATS, &record));
    rig.with(Node::tend_applicants);
    assert_eq!(rig.node.belonging.led_repair(rig.node.scene()), None);
    reserve_seats(&mut rig, &[3]);
    assert_says(&rig.node.belonging.led_repair(rig.node.scene()), "it does not answer");
    rig.call(&rig.applicant(3));
    assert_says(&rig.node.belonging.led_repair(rig.node.scene()), "the leader replaces its disk");
}

#[test]
fn repairs_go_on_one_step_at_a_time_and_after_the_change_of_an_operator() {
    let mut rig = Rig::leading(plain);
    reserve_seats(&mut rig, &[2, 3]);
    let request = Request::Reconfigure(Change::one(add_learner(4)));
    rig.node.out.inbox.push(replica::Event::Request { tag: 0, client: 0, deadline: 0, request });
    rig.with(Node::tend_applicants);
    assert_eq!(rig.node.out.inbox.drain(..).count(), 1);
    rig.with(Node::tend_applicants);
    assert_eq!(rig.node.out.inbox.len(), 1);
    rig.step(Event::Wake);
    assert_eq!(rig.notes, ["the repair of node 2 has ended", "the repair of node 3 has ended"]);
}

#[test]
fn failed_step_is_not_logged_and_is_followed_by_a_pause() {
    let mut rig = Rig::leading(plain);
    let application = leaving(rig.member(3));
    consider(&mut rig, &application);
    let Some(replica::Event::Request { tag, .. }) = rig.node.out.inbox.pop() else {
        panic!("no step has begun")
    };
    assert!(rig.with(|node| node.belonging.end_step(tag, &Outcome::Undetermined, &mut talks!(node))));
    assert_eq!(rig.notes, [""; 0]);
    assert_eq!(rig.node.belonging.leading.due_at, Some(rig.node.situation.now.mono + PAUSE));
}

#[test]
fn removal_by_an_operator_bars_the_id() {
    let mut rig = Rig::leading(plain);
    assert_says(&rig.change(Remove(NodeId(3))), "Reconfigured");
    assert!(has_bars(&rig));
}

#[test]
fn change_that_cannot_be_made_bars_nobody_unless_it_is_forced_and_the_bar_can_be_committed() {
    let refused = |why| Err(Refused::Change(why));
    let swap = || vec![Promote(NodeId(4)), Demote(NodeId(3))];
    for (steps, force, expected) in [
        (vec![Remove(NodeId(9))], false, refused(ChangeRefused::NotMember(NodeId(9)))),
        (vec![Remove(NodeId(2))], false, refused(ChangeRefused::CouldNotCommit { reachable: 1, needed: 2 })),
        (vec![Remove(NodeId(2))], true, Ok(false)),
        (swap(), false, refused(ChangeRefused::Unreachable(NodeId(4)))),
        (swap(), true, Ok(true)),
    ] {
        let mut rig = without_node_3();
        rig.change(add_learner(4));
        let change = Change { force, ..Change::all(steps) };
        assert_eq!(rig.node.belonging.holds_back(&change, &mut talks!(rig.node)), expected, "{change:?}");
        rig.step(Event::Wake);
        assert_eq!(has_bars(&rig), expected == Ok(true), "{change:?}");
    }
}

#[test]
fn removal_by_an_operator_ends_the_repair_of_a_node_that_is_no_member_at_the_moment() {
    let mut rig = Rig::leading(plain);
    reserve_seats(&mut rig, &[4]);
    rig.change(Remove(NodeId(4)));
    assert!(!has_seat(NodeId(4), rig.node.scene()) && has_bars(&rig));
}

#[test]
fn change_of_an_operator_waits_for_a_record_that_is_being_stored() {
    let causes: [fn(&mut Rig); 2] =
        [unsettle, |rig| assert_says(&consider(rig, &leaving(rig.member(2))), UNDER_WAY)];
    for cause in causes {
        let mut rig = Rig::leading(plain);
        reserve_seats(&mut rig, &[4]);
        cause(&mut rig);
        let queued = rig.node.out.inbox.len();
        for id in [3, 4] {
            assert_eq!(
                rig.node.belonging.holds_back(&Change::one(Remove(NodeId(id))), &mut talks!(rig.node)),
                Ok(true)
            );
        }
        assert_eq!(rig.node.out.inbox.len(), queued, "the seat is not freed yet");
        assert_eq!(rig.node.belonging.leading.due_at, Some(rig.node.situation.now.mono + PAUSE));
    }
}

#[test]
fn leader_pauses_between_two_bars_and_begins_none_while_it_stops() {
    let mut rig = Rig::leading(plain);
    let begins_bar = |rig: &mut Rig, id| {
        assert_eq!(
            rig.node.belonging.holds_back(&Change::one(Demote(NodeId(id))), &mut talks!(rig.node)),
            Ok(true)
        );
        !rig.node.out.inbox.is_empty()
    };
    assert!(begins_bar(&mut rig, 2));
    rig.step(Event::Wake);
    rig.skip(PAUSE - 1);
    assert!(!begins_bar(&mut rig, 3));
    rig.skip(1);
    rig.node.situation.phase = Phase::Stopping;
    assert!(!begins_bar(&mut rig, 3));
    rig.node.situation.phase = Phase::Running;
    assert!(begins_bar(&mut rig, 3));
}

#[test]
fn permanent_learner_is_not_promoted_until_its_handshake_says_otherwise() {
    let mut rig = Rig::leading(plain);
    let is_refused = |rig: &mut Rig, id| {
        let refusal = Refused::Change(ChangeRefused::PermanentLearner(NodeId(id)));
        rig.node.belonging.holds_back(&Change::one(Promote(NodeId(id))), &mut talks!(rig.node))
            == Err(refusal)
    };
    let mut peer = rig.member(3);
    peer.card.is_learner = true;
    rig.call(&peer);
    for id in 1..2 * MAX_MEMBERS as u64 {
        rig.node.belonging.note_learner(NodeId(100 + id), true, lend!(rig.node).scene());
    }
    assert!(is_refused(&mut rig, 101));
    // The table is full, so it forgets the nodes that are no members.
    rig.call(&rig.member(2));
    assert_eq!([3, 101].map(|id| is_refused(&mut rig, id)), [true, false]);
    rig.call(&rig.member(3));
    assert!(!is_refused(&mut rig, 3));
}

#[test]
fn follower_is_no_settled_leader() {
    let mut rig = Rig::leading(plain);
    assert!(rig.node.belonging.is_settled_leader(rig.node.scene()));
    rig.node.situation.role = crate::raft::Role::Follower;
    assert!(!rig.node.belonging.is_settled_leader(rig.node.scene()));
}

#[test]
fn leader_closes_the_link_of_a_guest_with_a_seat_so_that_it_can_dial_that_node() {
    let mut rig = Rig::leading(plain);
    let mut guest = rig.member(4);
    guest.facts.last += 9;
    let link = rig.call(&guest);
    reserve_seats(&mut rig, &[4]);
    rig.with(Node::tend_applicants);
    assert_eq!(rig.closed, [link]);
}

#[test]
fn leader_with_a_seat_is_not_ready_until_it_has_ended_its_own_repair() {
    let mut rig = Rig::leading(plain);
    reserve_seats(&mut rig, &[1]);
    assert_says(&rig.node.why_not_ready(), "it waits for its vote");
    rig.with(Node::tend_applicants);
    rig.step(Event::Wake);
    assert_eq!(rig.node.why_not_ready(), None);
}

#[test]
fn new_leader_holds_a_removal_back_until_it_knows_the_bars() {
    let mut rig = Rig::leading(plain);
    rig.node.situation.term += 1;
    assert_eq!(
        rig.node.belonging.holds_back(&Change::one(Remove(NodeId(3))), &mut talks!(rig.node)),
        Ok(true)
    );
    assert!(rig.node.out.inbox.is_empty());
}

#[test]
fn repair_pauses_while_the_change_of_an_operator_is_held_back() {
    let mut rig = Rig::leading(plain);
    reserve_seats(&mut rig, &[2]);
    rig.node.situation.phase = Phase::Stopping;
    assert_eq!(
        rig.node.belonging.holds_back(&Change::one(Demote(NodeId(3))), &mut talks!(rig.node)),
        Ok(true)
    );
    rig.node.situation.phase = Phase::Running;
    for steps in [0, 1] {
        rig.with(Node::tend_applicants);
        assert_eq!(rig.node.out.inbox.len(), steps);
    }
}

#[test]
fn record_of_several_seats_keeps_the_bytes_of_release_0_1_9() {
    let lost = Member { disk: DiskId(255), peer_address: "p".into(), client_address: "c".into() };
    let seats = Seats::default()
        .with(Seat { node: NodeId(3), lost: lost.clone(), has_vote: true })
        .with(Seat { node: NodeId(4), lost, has_vote: false });
    let released = b"\x82\xc2\x50\x80\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x82\
        \xa3\x64node\x03\x64lost\xa3\x64disk\x18\xff\x6cpeer_address\x61p\x6eclient_address\x61c\x68has_vote\xf5\
        \xa3\x64node\x04\x64lost\xa3\x64disk\x18\xff\x6cpeer_address\x61p\x6eclient_address\x61c\x68has_vote\xf4";
    assert_eq!(bytes::Bytes::from(seats.encode(1 << 127)), released[..]);
    assert_eq!(Seats::decode(released, 1 << 127), Some(seats));
    assert_eq!([SEATS, BARS], [b"repair", b"barred"]);
}
