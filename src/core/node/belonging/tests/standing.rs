//! Tests of when a node founds, when it yields to an older cluster, and what it asks of the leader.

use super::super::greeting::Known;
use super::super::settings::check_peers;
use super::super::standing::{LISTENING, Lack};
use super::*;
use crate::codec::letter::Wish;
use crate::codec::peer::{Facts, Severity};
use crate::raft::MAX_MEMBERS;

fn wishing(wish: Wish) -> Settings {
    let mut settings = settings(3, None);
    settings.enrolment.wish = wish;
    settings
}

fn facts(cluster: Option<u128>, founders: u128) -> Facts {
    Facts { node: NodeId(2), disk: disk(2), cluster, boots: 1, last: 9, founders, complete: false }
}

#[test]
fn sole_founder_founds_only_if_it_may_and_has_no_old_files() {
    let mut founder = empty(settings(1, None));
    let (cluster, members) = founder.may_found().unwrap();
    assert_eq!(members, voters(&[1]));
    founder.begin_formed(disk(1), cluster);
    assert_eq!(founder.may_found(), None);
    assert_eq!(seeking(settings(1, None)).may_found(), None);
    let mut damaged = empty(settings(1, None));
    damaged.remember(None, false);
    assert_eq!(damaged.may_found(), None);
}

#[test]
fn founder_that_repairs_itself_first_listens_for_its_old_cluster() {
    let mut founder = empty(Settings { repairs: true, ..settings(1, None) });
    assert_eq!(founder.wake_at(), Some(LISTENING));
    founder.elapse(LISTENING - 1);
    assert_eq!(founder.may_found(), None);
    founder.elapse(LISTENING);
    assert!(founder.may_found().is_some());
}

#[test]
fn named_founder_yields_to_a_live_cluster_without_a_name_that_has_its_list_of_peers() {
    let gives_up = |change: fn(&mut Card)| {
        let (mut founder, mut card) =
            (empty(settings(3, Some("shop"))), card(&empty(settings(3, None)), 2, OURS));
        change(&mut card);
        founder.hear(&card, None, 0);
        founder.founding.is_joining()
    };
    assert!(gives_up(|_| {}));
    assert!(gives_up(|it| (it.leader, it.is_guessed) = (None, true)));
    assert!(!gives_up(|it| it.leader = None));
    assert!(!gives_up(|it| it.cluster = None));
    assert!(!gives_up(|it| it.name = Some("shop".into())), "such a cluster sends a refusal");
    assert!(!gives_up(|it| it.settings = OTHER_SETTINGS));
}

#[test]
fn founder_tells_a_peer_that_has_given_up_from_a_peer_with_other_settings() {
    let known = Known { commit: 0, has_leader: false, is_authoritative: true, member: Some(None) };
    let check = |name, hash| empty(settings(3, name)).check_peer(&known, &facts(None, hash), false);
    let mut peer = seeking(settings(3, None));
    // Giving up for a second time must not restore the hash.
    for _ in 0..2 {
        assert_says(&check(None, peer.founding.hash()), "one of them waits to be added");
        peer.give_up_founding();
    }
    assert_says(&check(None, OTHER_SETTINGS), "different lists in --cluster");
    assert_says(&check(Some("shop"), OTHER_SETTINGS), "different lists in their settings");
    // Two nodes that both wait found nothing, so a loss of data does not keep them apart.
    assert_eq!(peer.check_peer(&known, &facts(None, peer.founding.hash()), true), Ok(()));
}

#[test]
fn node_without_a_commit_rejects_another_disk_of_a_founder_but_cannot_halt_it_alone() {
    let known = Known { commit: 0, has_leader: false, is_authoritative: true, member: Some(Some(disk(9))) };
    let verdict = formed(settings(3, None)).check_peer(&known, &facts(Some(OURS), 0), false);
    assert_eq!(verdict.map_err(|it| it.severity), Err(Severity::Identity));
}

#[test]
fn empty_node_remembers_a_limited_number_of_strangers_but_every_founder() {
    let mut founding = empty(settings(2, None)).founding;
    // The node's own disk takes the first place.
    let last = 10 + MAX_MEMBERS as u64 - 2;
    founding.learn(NodeId(last), disk(last), None);
    for id in (10..last).chain([last + 1, last, 2]) {
        founding.learn(NodeId(id), disk(id), Some(OURS));
    }
    assert_eq!([last, last + 1, 2].map(|id| founding.cluster_of(NodeId(id))), [Some(OURS), None, Some(OURS)]);
}

#[test]
fn named_cluster_may_list_as_many_peers_as_a_cluster_may_have_members() {
    let is_valid = |count| check_peers(NodeId(1), &settings(count as u64, None).founders).is_ok();
    assert_eq!([MAX_MEMBERS, MAX_MEMBERS + 1].map(is_valid), [true, false]);
}

/// Returns whether a call from node 9 of an older cluster halts a node that has founded `age` ago with these `settings`.
fn is_claimed(settings: Settings, age: u64, change: fn(&mut Card)) -> bool {
    let members = voters(&Vec::from_iter(settings.founders.keys().map(|id| id.0)));
    let mut standing = formed(settings);
    standing.begin_probation(members.voters.clone(), true, 0);
    standing.elapse(age);
    let mut card = card(&standing, 9, THEIRS);
    change(&mut card);
    standing.is_claimed(&card, &members)
}

#[test]
fn older_cluster_with_a_leader_halts_a_founder_for_ten_minutes() {
    let after = |age, change| is_claimed(settings(3, None), age, change);
    assert!(after(599_999_999, |_| {}));
    assert!(!after(600_000_000, |_| {}));
    assert!(!after(0, |it| it.leader = None));
    assert!(!after(0, |it| it.settings = OTHER_SETTINGS));
    assert!(!after(0, |it| (it.settings, it.memory) = (OTHER_SETTINGS, Memory::Member)));
    assert!(!after(0, |it| it.memory = Memory::Stranger));
    assert!(!after(0, |it| it.dialled = Some((NodeId(2), "n1".into()))));
    assert!(!after(0, |it| it.node = NodeId(2)));
    assert!(!after(0, |it| it.cluster = Some(OURS)));
    assert!(!after(0, |it| it.cluster = None));
}

#[test]
fn caller_without_a_leader_halts_a_founder_only_if_it_has_just_lost_the_race() {
    let has_met: fn(&mut Card) = |it| (it.leader, it.memory) = (None, Memory::Met(it.settings));
    let is_old: fn(&mut Card) = |it| *it = Card { cluster: it.cluster, ..Card::guessed(it.node, None) };
    for change in [has_met, is_old] {
        assert!(is_claimed(settings(3, None), LISTENING - 1, change));
        assert!(!is_claimed(settings(3, None), LISTENING, change));
    }
    assert!(!is_claimed(settings(3, Some("shop")), 0, is_old));
}

#[test]
fn sole_founder_yields_to_a_cluster_that_counts_it_as_a_member_even_after_its_settings_have_changed() {
    let mut standing = formed(settings(3, None));
    standing.begin_probation(vec![NodeId(1)], false, 0);
    let is_claimed = |memory| {
        let card = Card { memory, settings: OTHER_SETTINGS, ..card(&standing, 9, THEIRS) };
        standing.is_claimed(&card, &voters(&[1]))
    };
    assert_eq!([Memory::Member, Memory::Founder].map(is_claimed), [true, false]);
    let named = Card { name: Some("bank".into()), memory: Memory::Member, ..card(&standing, 9, THEIRS) };
    assert!(!standing.is_claimed(&named, &voters(&[1])));
    let caller = Card { memory: Memory::Member, ..card(&standing, 9, THEIRS) };
    assert!(!standing.is_claimed(&caller, &voters(&[1, 2])), "an operator has accepted the new cluster");
}

#[test]
fn member_asks_to_move_if_either_address_differs_and_the_leader_can_store_it() {
    for (peer, client, stores_addresses, lack) in [
        ("n1", "c1", true, None),
        ("old", "c1", true, Some(Lack::Address)),
        ("n1", "old", true, Some(Lack::Address)),
        ("old", "old", false, None),
    ] {
        let stored = Member { peer_address: peer.into(), client_address: client.into(), ..member(1) };
        let committed = Configuration::of_voters([(NodeId(1), stored)].into());
        let log = Log { stores_addresses, ..log(&committed) };
        assert_eq!(formed(wishing(Wish::Voter)).lack(Some(&log)), lack, "{peer} {client}");
    }
}

#[test]
fn modest_node_that_may_not_found_waits_for_an_operator() {
    assert_eq!(seeking(wishing(Wish::Modest)).application(None), None);
    let mut founder = empty(wishing(Wish::Modest));
    founder.give_up_founding();
    assert_eq!(founder.lack(None), Some(Lack::Membership));
}

#[test]
fn application_for_a_repair_names_the_old_disks_and_only_with_a_wish_the_addresses() {
    for (wish, addresses) in [(Wish::Voter, ["n1", "c1"]), (Wish::Nothing, ["", ""])] {
        let mut standing = empty(wishing(wish));
        standing.remember(None, false);
        standing.remember_disk(77);
        assert_eq!(standing.application(None).unwrap().disk, disk(1));
        let Application { address, has_lost_data, terms, .. } = standing.application(None).unwrap();
        let terms = terms.unwrap();
        assert_eq!([address, terms.client_address], addresses);
        assert_eq!((has_lost_data, terms.repairs, terms.old_disks), (true, true, vec![77]));
    }
}

#[test]
fn card_says_how_well_its_sender_knows_the_receiver() {
    let memory = |to, stored, met| formed(settings(3, None)).card(NodeId(to), stored, met).memory;
    assert_eq!(memory(2, None, Some(5)), Memory::Stranger);
    assert_eq!(memory(2, Some("n2"), Some(5)), Memory::Met(5));
    assert_eq!(memory(2, Some("n2"), None), Memory::Founder);
    assert_eq!(memory(4, Some("n4"), None), Memory::Member);
}

#[test]
fn member_warns_if_its_settings_could_found_a_second_cluster() {
    let risk = |settings| formed(settings).founding_risk(&voters(&[1, 2, 3, 4]));
    assert_says(
        &risk(settings(3, None)),
        "without node 4 if it loses its directory; restart it with --may-found no",
    );
    assert_says(
        &risk(settings(2, Some("shop"))),
        "without node 3, 4 if it loses its directory; restart it with all",
    );
    assert_eq!(risk(settings(3, Some("shop"))), None);
    assert_eq!(risk(settings(4, None)), None);
    assert_eq!(risk(Settings { may_found: false, ..settings(3, None) }), None);
    assert_eq!(risk(Settings { id: NodeId(4), ..settings(3, None) }), None);
}

#[test]
fn list_of_founders_matters_only_between_two_empty_nodes() {
    let known = Known { commit: 0, has_leader: false, is_authoritative: true, member: Some(None) };
    for (standing, cluster) in [(empty(settings(3, None)), Some(OURS)), (formed(settings(3, None)), None)] {
        assert_eq!(standing.check_peer(&known, &facts(cluster, OTHER_SETTINGS), false), Ok(()));
    }
}

#[test]
fn member_asks_for_another_role_only_with_a_firm_wish() {
    let learner = Configuration { voters: vec![NodeId(2)], ..voters(&[1, 2]) };
    for (wish, lacks) in
        [(Wish::Voter, [false, true]), (Wish::Learner, [true, false]), (Wish::Modest, [false; 2])]
    {
        let standing = formed(wishing(wish));
        let lacks_role = |committed| standing.lack(Some(&log(committed))) == Some(Lack::Role);
        assert_eq!([&voters(&[1, 2]), &learner].map(lacks_role), lacks, "{wish:?}");
        assert_eq!(standing.card(NodeId(2), None, None).is_learner, wish == Wish::Learner);
    }
}

#[test]
fn modest_member_leaves_its_address_to_the_operator_once_it_has_seen_it_in_a_current_log() {
    let (here, outside) = (voters(&[1]), voters(&[2]));
    let elsewhere = Configuration::of_voters([(NodeId(1), Member { disk: disk(1), ..member(9) })].into());
    for (wish, seen, is_current, lack) in [
        (Wish::Modest, &here, true, None),
        (Wish::Modest, &here, false, Some(Lack::Address)),
        (Wish::Modest, &outside, true, Some(Lack::Address)),
        (Wish::Modest, &elsewhere, true, Some(Lack::Address)),
        (Wish::Voter, &here, true, Some(Lack::Address)),
    ] {
        let mut standing = formed(wishing(wish));
        standing.follow(&log(seen), is_current);
        assert_eq!(standing.lack(Some(&log(&elsewhere))), lack, "{wish:?} {seen:?} {is_current}");
    }
}

#[test]
fn modest_member_announces_its_new_address_even_if_it_may_not_found() {
    let elsewhere = Configuration::of_voters([(NodeId(1), Member { disk: disk(1), ..member(9) })].into());
    let standing = formed(Settings { may_found: false, ..wishing(Wish::Modest) });
    assert_eq!(standing.application(Some(&log(&elsewhere))).unwrap().address, "n1");
}

#[test]
fn long_log_of_another_cluster_does_not_make_a_stranger_a_guest() {
    let known = Known { commit: 1, has_leader: false, is_authoritative: true, member: None };
    let is_guest =
        |cluster| formed(settings(3, None)).check_peer(&known, &facts(Some(cluster), 0), false).is_ok();
    assert_eq!([OURS, THEIRS].map(is_guest), [true, false]);
}

#[test]
fn hash_of_the_settings_covers_each_id_and_text_and_tells_where_a_text_ends() {
    let hash = |seeds: [&str; 2]| {
        let mut settings = settings(1, None);
        settings.enrolment.seeds = seeds.map(String::from).into();
        settings.hash()
    };
    assert_ne!(hash(["ab", "c"]), hash(["a", "bc"]));
    assert_ne!(hash(["a", "b"]), hash(["a", "c"]));
    let hash = |id, client: &str| {
        let addresses = crate::node::Addresses { client: client.into(), ..addresses(1) };
        Settings::new(NodeId(1), [(NodeId(id), addresses)].into()).hash()
    };
    assert_ne!(hash(1, "a"), hash(2, "a"));
    assert_ne!(hash(1, "a"), hash(1, "b"));
}

#[test]
fn node_without_founders_founds_nothing() {
    let founding = empty(settings(0, None)).founding;
    assert_eq!((founding.first_configuration(), founding.all_formed(OURS)), (None, false));
}

#[test]
fn founder_that_gives_up_stops_listening() {
    let mut founder = empty(Settings { repairs: true, ..settings(3, None) });
    founder.give_up_founding();
    assert_eq!(founder.wake_at(), None);
}

#[test]
fn node_asks_for_nothing_that_its_settings_do_not_state() {
    let elsewhere = Configuration::of_voters([(NodeId(1), Member { disk: disk(1), ..member(9) })].into());
    let without_addresses = Settings { founders: [].into(), repairs: true, ..wishing(Wish::Voter) };
    for settings in [wishing(Wish::Nothing), without_addresses] {
        assert_eq!(formed(settings).application(Some(&log(&elsewhere))), None);
    }
    assert_eq!(empty(wishing(Wish::Voter)).application(None), None, "it is about to found");
    let here = voters(&[1, 2]);
    let cut_off = Log { is_cut_off: true, ..log(&here) };
    assert_eq!(formed(wishing(Wish::Modest)).application(Some(&cut_off)), None);
}

#[test]
fn application_of_a_removed_node_says_that_it_was_a_member() {
    let mut standing = formed(wishing(Wish::Voter));
    standing.follow(&log(&voters(&[1, 2])), false);
    assert!(standing.application(Some(&log(&voters(&[2])))).unwrap().terms.unwrap().was_member);
}

#[test]
fn node_that_has_joined_has_no_choice_left() {
    let mut standing = seeking(settings(3, None));
    standing.begin_formed(disk(1), OURS);
    assert_eq!(standing.choice(), None);
}
