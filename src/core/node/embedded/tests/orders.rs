//! Tests of single attempts of an order. The test plays the other node, and moves the clock by hand.

use super::*;
use crate::codec::announcement::Announcement;
use crate::codec::card::{Card, Enclosure};
use crate::codec::letter::{Content, Letter, Receipt};
use crate::codec::peer::MAX_HEADER;
use crate::node::belonging::{PAUSE, has_seat};
use crate::raft::{
    Change, ChangeRefused, DEFAULT_PRIORITY, DiskId, Member, MemberChange, TransferFailed, Version,
};
use crate::replica::RaiseRefused;

fn change(step: MemberChange) -> Order {
    Order::Change(Change::one(step))
}

fn demotion() -> Order {
    change(MemberChange::Demote(NodeId(2)))
}

/// Returns the link to the only peer of `machine`.
fn link(machine: &Embedded<Tape>) -> LinkId {
    machine.node.network.links.open().next().unwrap().1
}

/// Takes the letters that `machine` has sent to its only peer.
fn letters(machine: &mut Embedded<Tape>) -> Vec<Content> {
    let (link, mut decoder) = (link(machine), crate::codec::frame::Decoder::new(2 * MAX_HEADER));
    let bytes = Vec::from_iter(machine.output(link).map(|it| &it[..])).concat();
    machine.written(link, bytes.len());
    decoder.push(&bytes);
    let letter = |frame| match PeerMessage::open(&frame).unwrap().0 {
        PeerMessage::Letter(letter) => letter.0,
        other => panic!("{other:?} is no letter"),
    };
    core::iter::from_fn(|| decoder.next_frame().unwrap()).map(letter).collect()
}

/// Lets `time` pass, and returns the result of the order if it has ended.
fn after(machine: &mut Embedded<Tape>, time: Micros) -> Option<Ending> {
    endings(tend_members(machine, time)).pop().map(|it| it.1)
}

fn begin(machine: &mut Embedded<Tape>, order: Order) -> Option<Ending> {
    machine.begin_order(1, order);
    after(machine, 0)
}

/// Answers the latest attempt of a follower.
fn answer(machine: &mut Embedded<Tape>, receipt: Receipt) -> Option<Ending> {
    let letter = Letter(Content::Receipt { id: machine.last_number, receipt });
    machine.node.letters.push((link(machine), letter));
    after(machine, 0)
}

fn begin_in_doubt(machine: &mut Embedded<Tape>, order: Order) {
    begin(machine, order);
    assert_eq!(answer(machine, Receipt::Undetermined), None);
}

#[test]
fn refusal_of_a_repeated_order_is_a_success_only_if_it_shows_that_the_aim_is_reached() {
    use {ChangeRefused as Is, MemberChange as Step};
    let (machine, [one, own, nine]) = (&mut Hosts::of(2)[2], [1, 2, 9].map(NodeId));
    let greeted = |at| {
        let member = Member { disk: DiskId(1), peer_address: address(at), client_address: String::new() };
        change(Step::AddLearner { id: one, member })
    };
    let commit = machine.node.replica().unwrap().status().commit;
    for (order, why, is_reached) in [
        (Order::AddLearner { id: one, address: address(1) }, Is::AlreadyMember(one), true),
        (Order::AddLearner { id: one, address: address(9) }, Is::AlreadyMember(one), false),
        (greeted(1), Is::AlreadyMember(one), true),
        (greeted(9), Is::AlreadyMember(one), false),
        (change(Step::Remove(nine)), Is::NotMember(nine), true),
        (change(Step::Remove(own)), Is::NotMember(own), false),
        (change(Step::Promote(one)), Is::AlreadyVoter(one), true),
        (change(Step::Promote(nine)), Is::NotMember(nine), false),
        (demotion(), Is::NotVoter(own), true),
        (demotion(), Is::NoChange, true),
    ] {
        let receipt = Receipt::Refused(Refused::Change(why));
        begin(machine, order.clone());
        assert_eq!(answer(machine, receipt), Some(refused(Refused::Change(why))));
        begin_in_doubt(machine, order.clone());
        after(machine, PAUSE);
        let ending =
            if is_reached { Ok(Outcome::Reconfigured(commit)) } else { Err(CallError::Undetermined) };
        assert_eq!(answer(machine, receipt), Some(ending), "{order:?}");
    }
}

#[test]
fn repeated_upgrade_succeeds_if_the_cluster_has_the_newest_version() {
    let (machine, version) = (&mut Hosts::of(2)[2], Version::new(7, 0));
    begin_in_doubt(machine, Order::Raise(version));
    after(machine, PAUSE);
    let newest = Receipt::Refused(Refused::Raise(RaiseRefused::Newest(version)));
    assert_eq!(answer(machine, newest), Some(Ok(Outcome::Raised(version))));
}

#[test]
fn upgrade_fails_if_the_leader_knows_no_newer_version() {
    let (machine, old) = (&mut Hosts::of(2)[2], Version::new(7, 0));
    begin(machine, Order::Raise(Version::new(8, 0)));
    let newest = Receipt::Refused(Refused::Raise(RaiseRefused::Newest(old)));
    let outdated = Refused::Raise(RaiseRefused::Outdated(NodeId(1), old));
    assert_eq!(answer(machine, newest), Some(Err(CallError::Refused(outdated))));
}

#[test]
fn order_in_doubt_succeeds_without_another_attempt_once_its_node_sees_the_effect() {
    type Effect = fn(&mut Node<Tape>);
    let cases: [(Order, Effect); 3] = [
        (Order::Transfer(None), |it| it.situation.term += 1),
        (Order::Transfer(Some(NodeId(2))), |it| it.situation.leader = Some(NodeId(2))),
        (change(MemberChange::Remove(NodeId(2))), |it| {
            it.belonging.halt_as_removed(&mut talks!(it));
            it.out.take_fault();
        }),
    ];
    let machine = &mut Hosts::of(2)[2];
    for (order, effect) in cases {
        machine.node.situation.leader = Some(NodeId(1));
        begin_in_doubt(machine, order);
        assert_eq!(after(machine, 0), None);
        effect(&mut machine.node);
        assert!(matches!(after(machine, 0), Some(Ok(_))));
    }
}

#[test]
fn transfer_waits_for_another_only_if_that_may_be_its_own_earlier_attempt() {
    let (machine, why) = (&mut Hosts::of(2)[2], Refused::Transfer(TransferFailed::UnderWay(NodeId(2))));
    begin(machine, Order::Transfer(None));
    assert_eq!(answer(machine, Receipt::Refused(why)), Some(refused(why)));
    begin_in_doubt(machine, Order::Transfer(None));
    after(machine, PAUSE);
    assert_eq!(answer(machine, Receipt::Refused(why)), None);
}

#[test]
fn follower_repeats_an_order_after_a_pause_with_the_rest_of_its_timeout() {
    let (machine, order) = (&mut Hosts::of(2)[2], Order::AddLearner { id: NodeId(3), address: address(3) });
    let (number, term) = (machine.last_number, machine.node.situation.term);
    let attempt = |id, timeout| [Content::Order { id: number + id, term, timeout, order: order.clone() }];
    begin(machine, order.clone());
    assert_eq!(letters(machine), attempt(1, TIMEOUT));
    assert_eq!(answer(machine, Receipt::Refused(Refused::Busy)), None);
    assert_eq!((after(machine, PAUSE - 1), letters(machine), machine.has_calls()), (None, vec![], true));
    after(machine, 1);
    assert_eq!(letters(machine), attempt(2, TIMEOUT - PAUSE));
}

#[test]
fn order_follows_a_redirection_only_if_the_leader_or_the_term_is_new() {
    for (named, terms, is_final) in [(1, 0, true), (3, 0, false), (1, 1, false)] {
        let (machine, why) = (&mut Hosts::of(2)[2], Refused::NotLeader(NodeId(named)));
        begin(machine, demotion());
        machine.node.situation.term += terms;
        assert_eq!(answer(machine, Receipt::Refused(why)), is_final.then(|| refused(why)));
    }
}

#[test]
fn order_ends_at_its_timeout_but_a_receipt_may_take_another_election_timeout() {
    let machine = &mut Hosts::of(2)[2];
    begin(machine, demotion());
    after(machine, TIMEOUT + machine.node.situation.config.raft.election_timeout - 1);
    assert_eq!(after(machine, 0), None);
    after(machine, 1);
    assert_eq!(after(machine, 0), Some(Err(CallError::Undetermined)));

    machine.node.situation.leader = None;
    begin(machine, demotion());
    assert_eq!([TIMEOUT - 1, 1].map(|time| after(machine, time)), [None, Some(refused(Refused::NoLeader))]);
}

fn receive_order(machine: &mut Embedded<Tape>, id: u64, term: u64) {
    let letter = Letter(Content::Order { id, term, timeout: TIMEOUT, order: demotion() });
    machine.node.letters.push((link(machine), letter));
}

#[test]
fn order_of_a_peer_is_refused_unless_this_node_leads_in_its_term() {
    let mut hosts = Hosts::of(2);
    let term = hosts[1].node.situation.term;
    for (id, term) in [(1, term - 1), (2, term)] {
        receive_order(&mut hosts[id], 7, term);
        after(&mut hosts[id], 0);
        let receipt = Receipt::Refused(Refused::NoLeader);
        assert_eq!(letters(&mut hosts[id]), [Content::Receipt { id: 7, receipt }]);
        assert!(hosts[id].events.is_empty());
    }
}

#[test]
fn orders_of_peers_are_limited() {
    let machine = &mut Hosts::of(2)[1];
    for id in 0..=1024 {
        receive_order(machine, id, machine.node.situation.term);
    }
    after(machine, 0);
    assert_eq!(letters(machine), [Content::Receipt { id: 1024, receipt: Receipt::Refused(Refused::Busy) }]);
}

/// Takes the requests that `machine` has made of its own node.
fn requests(machine: &mut Embedded<Tape>) -> Vec<Request> {
    let request = |it| if let Event::Request { request, .. } = it { Some(request) } else { None };
    machine.events.drain(..).filter_map(request).collect()
}

fn confirm(machine: &mut Embedded<Tape>, outcome: Outcome) -> Option<Ending> {
    machine.members.wake_at = None;
    machine.take_outcome(machine.last_number, outcome);
    assert_eq!(machine.members.wake_at, Some(0));
    after(machine, 0)
}

#[test]
fn leader_says_that_a_learner_is_a_member_only_after_a_majority_has_confirmed_it() {
    let machine = &mut Hosts::of(2)[1];
    assert_eq!(begin(machine, Order::AddLearner { id: NodeId(2), address: address(2) }), None);
    assert_eq!(requests(machine), [Request::ReadIndex]);
    assert_eq!((confirm(machine, Outcome::Refused(Refused::Busy)), requests(machine)), (None, vec![]));
    after(machine, PAUSE);
    assert_eq!(requests(machine), [Request::ReadIndex]);
    let member = Refused::Change(ChangeRefused::AlreadyMember(NodeId(2)));
    assert_eq!(confirm(machine, Outcome::ReadIndex(9)), Some(refused(member)));
}

#[test]
fn default_priority_leaves_no_record() {
    let mut hosts = Hosts::of(1);
    let records = |hosts: &Hosts| hosts[1].node.replica().unwrap().catalog().iter().count();
    let before = records(&hosts);
    for (priority, added) in [(DEFAULT_PRIORITY + 1, 1), (DEFAULT_PRIORITY, 0)] {
        hosts[1].set_priority(1, NodeId(1), priority);
        assert!(hosts.finish(1).is_ok());
        assert_eq!(records(&hosts), before + added);
    }
}

#[test]
fn greeting_of_an_outdated_learner_ends_only_the_order_that_adds_it() {
    let mut hosts = Hosts::of(1);
    hosts.start(founder(2, 1), MemoryDisk::default());
    hosts.run_for(0);
    let welcome = PeerMessage::Welcome(hosts[2].node.facts().unwrap());
    let can_do = Version::new(crate::raft::OLDEST_SERVED, 0);
    let older = Announcement { can_do, ..Announcement::of_this_build(7, 0) };
    let machine = &mut hosts[1];
    for id in [2, 3] {
        machine.add_learner(id, NodeId(id), address(id));
    }
    let link = connects(&tend_members(machine, 0))[0].0;
    machine.connected(link);
    let enclosure = Enclosure { card: Card::blank(NodeId(2)), application: None, decision: None };
    machine.receive(link, &older.seal(&welcome, &enclosure).0.concat());
    let outdated = Refused::Raise(RaiseRefused::Outdated(NodeId(2), can_do));
    assert_eq!(endings(tend_members(machine, 0)), [(2, refused(outdated))]);
}

#[test]
fn order_may_fill_the_longest_header() {
    let machine = &mut Hosts::of(2)[2];
    let order = |len| Order::AddLearner { id: NodeId(3), address: "3".repeat(len) };
    begin(machine, order(MAX_HEADER / 2));
    let overhead = machine.output(link(machine)).map(|it| it.len()).sum::<usize>() - MAX_HEADER / 2;
    let endings = [0, 1].map(|excess| begin(machine, order(MAX_HEADER - overhead + excess)));
    assert_eq!(endings, [None, Some(refused(Refused::TooLarge))]);
}

#[test]
fn order_of_an_earlier_term_is_repeated_only_once_the_new_leader_is_known() {
    let machine = &mut Hosts::of(2)[2];
    begin(machine, demotion());
    letters(machine);
    machine.node.situation.term += 1;
    for (leader, attempts) in [(None, 0), (Some(NodeId(1)), 0), (Some(NodeId(1)), 1)] {
        machine.node.situation.leader = leader;
        assert_eq!((after(machine, PAUSE), letters(machine).len()), (None, attempts));
    }
}

#[test]
fn node_that_a_repair_has_taken_out_can_get_a_priority_and_be_removed() {
    let mut hosts = Hosts::of(1);
    let (node, mut amendment) = (&hosts[1].node, crate::replica::Amendment::default());
    let seat = format!("{:032x}\n9\n9\nvoter\nnode:9\n", node.situation.identity.unwrap().cluster.unwrap());
    amendment.set(node.replica().unwrap().catalog(), b"repair", seat.as_bytes());
    assert!(hosts.call(1, Call::Other(amendment.into_request())).is_ok());
    hosts[1].set_priority(1, NodeId(9), DEFAULT_PRIORITY + 1);
    assert!(hosts.finish(1).is_ok());
    hosts[1].begin_order(2, change(MemberChange::Remove(NodeId(9))));
    assert!(hosts.finish(2).is_ok() && !has_seat(NodeId(9), hosts[1].node.scene()));
}

#[test]
fn deposed_leader_sends_a_peer_to_the_next_leader_whatever_has_delayed_its_order() {
    let machine = &mut Hosts::of(2)[1];
    receive_order(machine, 7, machine.node.situation.term);
    after(machine, 0);
    confirm(machine, Outcome::Refused(Refused::Transferring));
    machine.node.situation.term += 1;
    after(machine, 0);
    assert_eq!(letters(machine), [Content::Receipt { id: 7, receipt: Receipt::Refused(Refused::NoLeader) }]);
}

#[test]
fn leader_repeats_a_change_after_the_short_pause() {
    let machine = &mut Hosts::of(2)[1];
    begin(machine, demotion());
    confirm(machine, Outcome::Refused(Refused::Busy));
    after(machine, PAUSE);
    assert_eq!(requests(machine).len(), 2);
}

#[test]
fn upgrade_of_a_database_ends_only_when_every_member_has_reported_it() {
    let mut hosts = Hosts::of(3);
    (1..=3).for_each(|id| hosts[id].node.pretend_database(None));
    hosts.run_for(2_000_000);
    let (machine, version) = (&mut hosts[2], Version::new(crate::raft::CLUSTER_VERSION, 0));
    let newest = Refused::Raise(RaiseRefused::Newest(version));
    let report = |machine: &mut Embedded<Tape>, version| {
        let (node, report) = (&mut machine.node, crate::node::Vitals { version, ..Default::default() });
        node.watch.take_vitals(NodeId(3), report, &mut lend!(node));
    };
    for (receipt, ending) in [
        (Receipt::Raised(version), Ok(Outcome::Raised(version))),
        (Receipt::Refused(newest), refused(newest)),
        (Receipt::Refused(Refused::Raise(RaiseRefused::Absent(NodeId(3)))), refused(newest)),
    ] {
        report(machine, version.cluster - 1);
        begin(machine, Order::Raise(version));
        assert_eq!(answer(machine, receipt), None);
        assert_eq!(after(machine, TIMEOUT), Some(Err(CallError::UpgradeUnfinished("node 3".into()))));
        begin(machine, Order::Raise(version));
        assert_eq!(answer(machine, receipt), None);
        report(machine, version.cluster);
        assert_eq!(after(machine, PAUSE), Some(ending));
    }

    // No member has this feature level, and a call that is cut short says so too.
    let next = Version::new(version.cluster, 1);
    begin(machine, Order::Raise(next));
    assert_eq!(answer(machine, Receipt::Raised(next)), None);
    let mut actions = Vec::new();
    machine.abort(&mut actions);
    assert_eq!(
        endings(actions),
        [(1, Err(CallError::UpgradeUnfinished("node 1 and node 3 and node 2".into())))]
    );
}
