//! Tests of what a whole node does about the cards and the refusals of other nodes.

use super::*;
use crate::codec::letter::Wish;
use crate::codec::peer::{PeerMessage, Severity};
use crate::node::options::Advice;
use crate::node::tests::rig::{Setup, never_founding, repairing};
use crate::node::{Actions, Event, Node};
use crate::raft::{CLUSTER_VERSION, MemberChange, Promise};
use crate::replica::testing::Tape;
use crate::storage::FileName;
use crate::time::Now;

#[test]
fn name_gives_a_wish_only_to_a_node_that_knows_its_own_address() {
    for (id, is_learner, wish) in
        [(1, false, Wish::Voter), (1, true, Wish::Learner), (4, false, Wish::Nothing)]
    {
        let config = Config::new(NodeId(id), settings(3, None).founders, disk(id), 42);
        let mut node = Node::<Tape>::new(config, Now::new(0, 0), &mut Actions::new()).unwrap();
        node.name_cluster("shop", is_learner).unwrap();
        assert_eq!(node.belonging.enrolment.wish, wish);
    }
}

#[test]
fn claimed_founder_stores_its_verdict_and_halts_without_an_answer() {
    let mut rig = Rig::founded(CLUSTER_VERSION, named);
    let mut peer = rig.member(9);
    peer.facts.cluster = Some(THEIRS);
    peer.card = card(&rig.node.belonging.standing, 9, THEIRS);
    let link = rig.call(&peer);
    assert_says(&rig.halted, "node 9 of an older cluster counts it as a member");
    assert!(rig.disk.names().any(|it| it == FileName::Claimed { by: 9 }));
    assert_eq!(rig.take_sent(link), []);
}

#[test]
fn member_of_a_cluster_ends_a_founding_unless_the_directory_is_being_written() {
    let signs: [fn(&mut Rig); 2] = [
        |rig| {
            rig.receive(2, &PeerMessage::Promised { disk: disk(2), promise: Promise::of_vote(1, NodeId(2)) })
        },
        |rig| _ = rig.refuse(&rig.member(2), Severity::Stranger(9), None),
    ];
    for (sign, is_writing) in signs.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let mut rig = Rig::empty(3, unnamed);
        rig.held_jobs = Some(Vec::new());
        rig.call(&rig.founder(2));
        if is_writing {
            rig.call(&rig.founder(3));
        }
        sign(&mut rig);
        assert_eq!(rig.node.is_outsider(), !is_writing);
        assert_eq!(rig.count_notes("the cluster exists already"), usize::from(!is_writing));
    }
}

#[test]
fn member_is_an_outsider_while_most_peers_do_not_know_it() {
    let mut rig = Rig::following(unnamed);
    for (id, is_outsider) in [(2, false), (3, true)] {
        rig.refuse(&rig.member(id), Severity::Stranger(0), None);
        assert_eq!(rig.node.is_outsider(), is_outsider);
    }
    assert_says(&rig.node.why_not_ready(), "it is not a member, as far as it knows");
    rig.call(&rig.member(3));
    assert!(!rig.node.is_outsider());
}

#[test]
fn leader_that_has_removed_itself_halts_without_being_refused() {
    let mut rig = Rig::leading(unnamed);
    assert_says(&rig.change(MemberChange::Remove(NodeId(1))), "Reconfigured");
    rig.pass(1_000_000);
    assert_says(&rig.halted, "node 1 was removed from the cluster");
}

#[test]
fn replaced_node_repairs_itself_unless_it_has_started_as_the_only_voter() {
    let mut alone = Rig::empty(1, repairing);
    alone.pass_until(Node::leads);
    for (mut rig, repairs) in [(Rig::following(repairing), true), (alone, false)] {
        let mut peer = rig.member(2);
        peer.facts.last = 99;
        rig.call(&peer);
        rig.refuse(&peer, Severity::Replaced(99), None);
        assert_eq!((rig.halted.is_none(), rig.node.member.is_none()), (repairs, repairs));
    }
}

#[test]
fn refusal_is_logged_only_with_advice_that_fits_this_node() {
    let logged = |mut rig: Rig, text: &str, severity| {
        // A card of another cluster keeps the refusal from having any other consequence.
        let card = Card { name: Some("bank".into()), cluster: Some(THEIRS), ..rig.member(2).card };
        rig.notes.clear();
        rig.with(|node, out| node.refused(&card, (text.into(), severity), (None, 6), out));
        rig.notes.concat()
    };
    let (stranger, replaced, plain) =
        (Severity::Stranger(9), Severity::Replaced(9), "node 2 refuses this node: no");
    assert_eq!(logged(Rig::empty(3, unnamed), "no", stranger), plain);
    assert_eq!(logged(Rig::empty(3, named), "no", stranger), "");
    assert_says(&logged(Rig::empty(3, never_founding), "no", stranger), "not a member yet");
    assert_eq!(logged(Rig::empty(1, named), "no", stranger), plain);
    assert_eq!(logged(Rig::empty(1, named), "no", replaced), "");
    assert_eq!(logged(Rig::empty(1, unnamed), "no", replaced), plain);
    assert_eq!(logged(Rig::empty(3, named), "no", replaced), plain);
    assert_eq!(logged(Rig::following(repairing), "no", replaced), plain);
    assert_says(&logged(Rig::empty(3, repairing), "no", replaced), "self-repair needs no command");
    let in_program: Setup = |node| node.options.advice = Advice::Methods;
    let remedy = Advice::Methods.replace_and_start(NodeId(1));
    assert_eq!(logged(Rig::empty(3, in_program), "no", replaced), format!("{plain}; in a program, {remedy}"));
    assert_eq!(
        logged(Rig::empty(3, in_program), &remedy, replaced),
        format!("node 2 refuses this node: {remedy}")
    );
}

#[test]
fn only_a_node_of_release_0_1_8_at_the_stored_address_is_claimed_by_a_credible_member() {
    let claims = |mut rig: Rig, link_level, address| {
        if rig.node.links.link_of(NodeId(3)).is_some() {
            rig.hang_up(3);
            rig.node.links.dial_at(NodeId(3), address, 0);
            rig.step(Event::Wake);
        }
        let link = rig.refuse(&rig.member(3).of_level(link_level), Severity::Retry, None);
        let claim = PeerMessage::Claim { node: NodeId(3), cluster: rig.cluster() };
        rig.take_sent(link).contains(&claim)
    };
    let founded = |setup: Setup| Rig::founded(CLUSTER_VERSION, setup);
    assert!(claims(founded(unnamed), 5, "n3"));
    assert!(!claims(founded(unnamed), 4, "n3"));
    assert!(!claims(founded(unnamed), 5, "elsewhere"));
    assert!(!claims(founded(named), 5, "n3"));
    let restarted = founded(unnamed).restart(|_| {}, unnamed);
    assert!(!claims(restarted, 5, "n3"), "it has no leader, and has met nobody");
    let mut led = founded(unnamed).restart(|_| {}, unnamed);
    led.call(&led.member(2));
    led.follow(2);
    assert!(claims(led, 5, "n3"), "a leader makes up for the meeting");
    let mut rig = founded(unnamed);
    rig.node.links.dial_at(NodeId(3), "n3", 0);
    rig.step(Event::Wake);
    let (link, peer) = (rig.open(Some(3)), rig.member(3).of_level(5));
    rig.greet(link, &peer, &PeerMessage::Refuse { text: "no".into(), severity: Severity::Retry }, None);
    let is_claimed = rig.take_sent(link).iter().any(|it| matches!(it, PeerMessage::Claim { .. }));
    assert!(!is_claimed, "the member is connected on another link");
}

#[test]
fn proof_from_a_newer_build_than_release_0_1_0_halts_a_member_at_once() {
    let mut rig = Rig::following(unnamed);
    rig.refuse(&rig.member(3), Severity::Proof, None);
    assert_says(&rig.halted, "Fenced");
}

#[test]
fn leader_names_the_address_in_its_settings_unless_nobody_can_dial_that() {
    let bind_only: fn(&mut Config) = |it| it.founders.get_mut(&NodeId(1)).unwrap().peer = "0.0.0.0:1".into();
    for (change, address) in [(bind_only, "n1"), (move_away, "n9")] {
        let mut rig = Rig::leading(unnamed).restart(change, unnamed);
        rig.call(&rig.member(2));
        assert_eq!(rig.elected().node.card(NodeId(2)).leader, Some((NodeId(1), address.into())));
    }
}

#[test]
fn address_in_a_card_is_a_hint_only_from_a_peer_that_means_this_node_and_its_cluster() {
    let mut rig = Rig::following(unnamed);
    let mut is_taken = |change: fn(&mut Card)| {
        let mut card = Card { address: "new".into(), ..rig.member(3).card };
        change(&mut card);
        rig.with(|node, out| node.take_hints(&card, out));
        rig.node.links.knows_address(NodeId(3), &card.address)
    };
    assert!(!is_taken(|it| it.cluster = None));
    assert!(!is_taken(|it| it.dialled = Some((NodeId(2), "n1".into()))));
    assert!(!is_taken(|it| it.address = "0.0.0.0:1".into()));
    assert!(is_taken(|_| {}));
}

#[test]
fn follower_names_the_address_of_its_leader_and_not_that_of_an_earlier_node_with_the_same_id() {
    for (address, named) in [("moved", "moved"), ("0.0.0.0:1", "n2")] {
        let mut rig = Rig::following(unnamed);
        let mut leader = rig.member(2);
        leader.card.address = address.into();
        rig.call(&leader);
        rig.follow(2);
        let mut earlier = rig.member(2);
        (earlier.facts.disk, earlier.card.address) = (disk(99), "old".into());
        let link = rig.call(&earlier);
        assert!(rig.refusal(link).is_some());
        assert_eq!(rig.node.card(NodeId(3)).leader, Some((NodeId(2), named.into())));
    }
}

#[test]
fn risk_of_a_second_cluster_is_logged_once() {
    let mut rig = Rig::leading(unnamed);
    for id in [4, 5] {
        rig.change(MemberChange::AddLearner { id: NodeId(id), member: member(id) });
        assert_eq!(rig.count_notes("this node could found a second cluster"), 1);
    }
}

#[test]
fn node_that_another_machine_has_replaced_halts_and_names_that_machine() {
    let mut rig = Rig::following(named);
    let mut peer = rig.member(2);
    peer.card.stored = "elsewhere".into();
    rig.refuse(&peer, Severity::Replaced(99), None);
    assert_says(&rig.halted, "has replaced node 1");
}

#[test]
fn follower_names_no_leader_whose_address_it_does_not_know() {
    let mut rig = Rig::following(unnamed);
    rig.node.leader = Some(NodeId(9));
    assert_eq!(rig.node.card(NodeId(3)).leader, None);
}

#[test]
fn empty_node_says_whether_it_waits_for_founders_for_an_operator_or_for_its_own_application() {
    for (wish, has_given_up, reason) in [
        (Wish::Voter, false, "it waits until all founders run"),
        (Wish::Voter, true, "it joins its cluster"),
        (Wish::Modest, true, "it waits until a cluster adds it"),
    ] {
        let mut rig = Rig::empty(3, unnamed);
        rig.node.belonging.enrolment.wish = wish;
        rig.node.fix_settings();
        if has_given_up {
            rig.node.belonging.standing.give_up_founding();
        }
        assert_says(&rig.node.why_not_ready(), reason);
    }
}

#[test]
fn founder_that_gives_up_dials_its_peers_at_once() {
    let mut rig = Rig::empty(3, unnamed);
    rig.with(|node, out| node.give_up_founding(out));
    rig.step(Event::Wake);
    assert_eq!(rig.dials, [(2, "n2".into()), (3, "n3".into())]);
}

#[test]
fn only_an_embedded_node_warns_of_a_stored_address_that_nobody_can_dial() {
    let node = &mut Rig::leading(unnamed).node;
    let members = &mut alloc::sync::Arc::make_mut(&mut node.roster).configuration.members;
    members.get_mut(&NodeId(1)).unwrap().peer_address = "0.0.0.0:1".into();
    for is_embedded in [false, true] {
        node.is_embedded = is_embedded;
        assert_eq!(node.risky_settings().count(), usize::from(is_embedded));
    }
}

#[test]
fn node_that_has_not_read_its_directory_is_no_outsider() {
    let config = Config::new(NodeId(4), settings(3, None).founders, disk(4), 42);
    assert!(!Node::<Tape>::blank(config, Now::new(0, 0)).is_outsider());
}
