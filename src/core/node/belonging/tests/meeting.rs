//! Tests of what a whole node does about the cards and the refusals of other nodes.

use super::*;
use crate::codec::letter::Wish;
use crate::codec::peer::{PeerMessage, Severity};
use crate::node::tests::rig::repairing;
use crate::node::{Event, Node};
use crate::raft::{CLUSTER_VERSION, MemberChange, Promise};
use crate::replica::testing::Tape;
use crate::storage::FileName;
use crate::time::Now;

#[test]
fn node_has_a_wish_only_if_it_knows_its_own_address() {
    for (id, is_learner, wish) in
        [(1, false, Wish::Voter), (1, true, Wish::Learner), (4, false, Wish::Nothing)]
    {
        let config = Config::new(NodeId(id), settings(3).founders, disk(id), 42);
        assert_eq!(Settings::new(&Config { is_learner, ..config }, &Default::default()).wish, wish);
    }
}

#[test]
fn claimed_founder_stores_its_verdict_and_halts_without_an_answer() {
    let mut rig = Rig::founded(CLUSTER_VERSION, plain);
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
        let mut rig = Rig::empty(3, plain);
        rig.held_jobs = Some(Vec::new());
        rig.call(&rig.founder(2));
        if is_writing {
            rig.call(&rig.founder(3));
        }
        sign(&mut rig);
        assert_eq!(rig.node.belonging.is_outsider(rig.node.scene()), !is_writing);
        assert_eq!(rig.count_notes("the cluster exists already"), usize::from(!is_writing));
    }
}

#[test]
fn member_is_an_outsider_while_most_peers_do_not_know_it() {
    let mut rig = Rig::following(plain);
    for (id, is_outsider) in [(2, false), (3, true)] {
        rig.refuse(&rig.member(id), Severity::Stranger(0), None);
        assert_eq!(rig.node.belonging.is_outsider(rig.node.scene()), is_outsider);
    }
    assert_says(&rig.node.why_not_ready(), "it is not a member, as far as it knows");
    rig.call(&rig.member(3));
    assert!(!rig.node.belonging.is_outsider(rig.node.scene()));
}

#[test]
fn leader_that_has_removed_itself_halts_without_being_refused() {
    let mut rig = Rig::leading(plain);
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
        let card = Card { name: "bank".into(), cluster: Some(THEIRS), ..rig.member(2).card };
        rig.notes.clear();
        rig.with(|node| {
            let sequel = node.belonging.refused(&card, (text.into(), severity), None, &mut talks!(node));
            node.follow(sequel);
        });
        rig.notes.concat()
    };
    let (stranger, replaced, quoted) =
        (Severity::Stranger(9), Severity::Replaced(9), "node 2 refuses this node: no");
    let outsider = Config::new(NodeId(4), settings(3).founders, disk(4), 42).named("shop");
    assert_says(&logged(Rig::start(outsider, Default::default(), plain), "no", stranger), "not a member yet");
    assert_eq!(logged(Rig::empty(3, plain), "no", stranger), "");
    assert_eq!(logged(Rig::empty(1, plain), "no", stranger), quoted);
    assert_eq!(logged(Rig::empty(1, plain), "no", replaced), "");
    assert_eq!(logged(Rig::empty(3, plain), "no", replaced), quoted);
    assert_says(&logged(Rig::empty(3, repairing), "no", replaced), "self-repair needs no command");
}

#[test]
fn proof_from_a_newer_build_than_release_0_1_0_halts_a_member_at_once() {
    let mut rig = Rig::following(plain);
    rig.refuse(&rig.member(3), Severity::Proof, None);
    assert_says(&rig.halted, "Fenced");
}

#[test]
fn leader_names_the_address_in_its_settings() {
    let mut rig = Rig::leading(plain).restart(move_away, plain);
    rig.call(&rig.member(2));
    let node = rig.elected().node;
    assert_eq!(node.belonging.card(NodeId(2), node.scene()).leader, Some((NodeId(1), "n9".into())));
}

#[test]
fn address_in_a_card_is_a_hint_only_from_a_peer_that_means_this_node_and_its_cluster() {
    let mut rig = Rig::following(plain);
    let mut is_taken = |change: fn(&mut Card)| {
        let mut card = Card { address: "new".into(), ..rig.member(3).card };
        change(&mut card);
        rig.with(|node| node.belonging.take_hints(&card, &mut talks!(node)));
        rig.node.network.links.knows_address(NodeId(3), &card.address)
    };
    assert!(!is_taken(|it| it.cluster = None));
    assert!(!is_taken(|it| it.dialled = Some((NodeId(2), "n1".into()))));
    assert!(!is_taken(|it| it.address = "0.0.0.0:1".into()));
    assert!(is_taken(|_| {}));
}

#[test]
fn follower_names_the_address_of_its_leader_and_not_that_of_an_earlier_node_with_the_same_id() {
    for (address, named) in [("moved", "moved"), ("0.0.0.0:1", "n2")] {
        let mut rig = Rig::following(plain);
        let mut leader = rig.member(2);
        leader.card.address = address.into();
        rig.call(&leader);
        rig.follow(2);
        let mut earlier = rig.member(2);
        (earlier.facts.disk, earlier.card.address) = (disk(99), "old".into());
        let link = rig.call(&earlier);
        assert!(rig.refusal(link).is_some());
        assert_eq!(
            rig.node.belonging.card(NodeId(3), rig.node.scene()).leader,
            Some((NodeId(2), named.into()))
        );
    }
}

#[test]
fn risk_of_a_second_cluster_is_logged_once() {
    let mut rig = Rig::empty(1, plain).elected();
    for id in [4, 5] {
        rig.change(MemberChange::AddLearner { id: NodeId(id), member: member(id) });
        assert_eq!(rig.count_notes("this node could found a second cluster"), 1);
    }
}

#[test]
fn node_that_another_machine_has_replaced_halts_and_names_that_machine() {
    let mut rig = Rig::following(plain);
    let mut peer = rig.member(2);
    peer.card.stored = "elsewhere".into();
    rig.refuse(&peer, Severity::Replaced(99), None);
    assert_says(&rig.halted, "has replaced node 1");
}

#[test]
fn follower_names_no_leader_whose_address_it_does_not_know() {
    let mut rig = Rig::following(plain);
    rig.node.situation.leader = Some(NodeId(9));
    assert_eq!(rig.node.belonging.card(NodeId(3), rig.node.scene()).leader, None);
}

#[test]
fn empty_node_says_whether_it_waits_for_founders_for_an_operator_or_for_its_own_application() {
    for (id, has_given_up, reason) in [
        (1, false, "it waits until all founders run"),
        (1, true, "it joins its cluster"),
        (4, false, "it waits until a cluster adds it"),
    ] {
        let config = Config::new(NodeId(id), settings(3).founders, disk(id), 42).named("shop");
        let mut rig = Rig::start(config, Default::default(), plain);
        if has_given_up {
            rig.node.belonging.standing.give_up_founding();
        }
        assert_says(&rig.node.why_not_ready(), reason);
    }
}

#[test]
fn founder_that_gives_up_dials_its_peers_at_once() {
    let mut rig = Rig::empty(3, plain);
    rig.with(|node| node.belonging.give_up_founding(&mut talks!(node)));
    rig.step(Event::Wake);
    assert_eq!(rig.dials, [(2, "n2".into()), (3, "n3".into())]);
}

#[test]
fn node_that_has_not_read_its_directory_is_no_outsider() {
    let config = Config::new(NodeId(4), settings(3).founders, disk(4), 42);
    let node = Node::<Tape>::unstarted(config, Now::new(0, 0));
    assert!(!node.belonging.is_outsider(node.scene()));
}
