//! Tests of when a node founds, when it yields to an older cluster, and what it asks of the leader.

use super::super::greeting::Known;
use super::super::settings::check_peers;
use super::super::standing::{LISTENING, Lack};
use super::*;
use crate::codec::letter::Wish;
use crate::codec::peer::{Facts, Severity};
use crate::raft::MAX_MEMBERS;

fn wishing(wish: Wish) -> Settings {
    Settings { wish, ..settings(3) }
}

fn facts(cluster: Option<u128>, founders: u128) -> Facts {
    Facts { node: NodeId(2), disk: disk(2), cluster, boots: 1, last: 9, founders, complete: false }
}

#[test]
fn sole_founder_founds_only_if_it_may_and_has_no_old_files() {
    let mut founder = empty(settings(1));
    let (cluster, members) = founder.may_found().unwrap();
    assert_eq!(members, voters(&[1]));
    founder.begin_formed(disk(1), cluster);
    assert_eq!(founder.may_found(), None);
    assert_eq!(seeking(settings(1)).may_found(), None);
    let mut damaged = empty(settings(1));
    damaged.remember(None, false);
    assert_eq!(damaged.may_found(), None);
}

#[test]
fn founder_that_repairs_itself_first_listens_for_its_old_cluster() {
    let mut founder = empty(Settings { repairs: true, ..settings(1) });
    assert_eq!(founder.wake_at(), Some(LISTENING));
    founder.elapse(LISTENING - 1);
    assert_eq!(founder.may_found(), None);
    founder.elapse(LISTENING);
    assert!(founder.may_found().is_some());
}

#[test]
fn founder_tells_a_peer_that_has_given_up_from_a_peer_with_other_settings() {
    let known = Known { commit: 0, has_leader: false, is_authoritative: true, member: Some(None) };
    let check = |hash| empty(settings(3)).check_peer(&known, &facts(None, hash), false);
    let mut peer = seeking(settings(3));
    // Giving up for a second time must not restore the hash.
    for _ in 0..2 {
        assert_says(&check(peer.founding.hash()), "one of them waits to join");
        peer.give_up_founding();
    }
    assert_says(&check(OTHER_SETTINGS), "different lists of peers");
    // Two nodes that both wait found nothing, so a loss of data does not keep them apart.
    assert_eq!(peer.check_peer(&known, &facts(None, peer.founding.hash()), true), Ok(()));
}

#[test]
fn node_without_a_commit_rejects_another_disk_of_a_founder_but_cannot_halt_it_alone() {
    let known = Known { commit: 0, has_leader: false, is_authoritative: true, member: Some(Some(disk(9))) };
    let verdict = formed(settings(3)).check_peer(&known, &facts(Some(OURS), 0), false);
    assert_eq!(verdict.map_err(|it| it.severity), Err(Severity::Identity));
}

#[test]
fn empty_node_remembers_a_limited_number_of_strangers_but_every_founder() {
    let mut founding = empty(settings(2)).founding;
    // The node's own disk takes the first place.
    let last = 10 + MAX_MEMBERS as u64 - 2;
    founding.learn(NodeId(last), disk(last), None);
    for id in (10..last).chain([last + 1, last, 2]) {
        founding.learn(NodeId(id), disk(id), Some(OURS));
    }
    assert_eq!([last, last + 1, 2].map(|id| founding.cluster_of(NodeId(id))), [Some(OURS), None, Some(OURS)]);
}

#[test]
fn node_may_list_as_many_peers_as_a_cluster_may_have_members() {
    let is_valid = |count| check_peers(&settings(count as u64).founders).is_ok();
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
    let after = |age, change| is_claimed(settings(3), age, change);
    assert!(after(599_999_999, |_| {}));
    assert!(!after(600_000_000, |_| {}));
    assert!(!after(0, |it| it.leader = None));
    assert!(after(0, |it| it.settings = OTHER_SETTINGS));
    assert!(!after(0, |it| it.name = "bank".into()));
    assert!(!after(0, |it| it.memory = Memory::Stranger));
    assert!(!after(0, |it| it.dialled = Some((NodeId(2), "n1".into()))));
    assert!(!after(0, |it| it.node = NodeId(2)));
    assert!(!after(0, |it| it.cluster = Some(OURS)));
    assert!(!after(0, |it| it.cluster = None));
}

#[test]
fn caller_without_a_leader_halts_a_founder_only_if_it_has_just_lost_the_race() {
    let has_met: fn(&mut Card) = |it| (it.leader, it.memory) = (None, Memory::Met(it.settings));
    assert!(is_claimed(settings(3), LISTENING - 1, has_met));
    assert!(!is_claimed(settings(3), LISTENING, has_met));
}

#[test]
fn founder_yields_to_no_cluster_once_an_operator_has_changed_its_membership() {
    let mut standing = formed(settings(3));
    standing.begin_probation(vec![NodeId(1)], false, 0);
    let caller = card(&standing, 9, THEIRS);
    assert_eq!([&[1][..], &[1, 2]].map(|ids| standing.is_claimed(&caller, &voters(ids))), [true, false]);
}

#[test]
fn member_asks_to_move_if_either_address_differs() {
    for (peer, client, lack) in
        [("n1", "c1", None), ("old", "c1", Some(Lack::Address)), ("n1", "old", Some(Lack::Address))]
    {
        let stored = Member { peer_address: peer.into(), client_address: client.into(), ..member(1) };
        let committed = Configuration::of_voters([(NodeId(1), stored)].into());
        let log = log(&committed);
        assert_eq!(formed(wishing(Wish::Voter)).lack(Some(&log)), lack, "{peer} {client}");
    }
}

#[test]
fn application_for_a_repair_names_the_old_disks_and_the_addresses_that_its_settings_have() {
    for (founders, addresses) in [(3, ["n1", "c1"]), (0, ["", ""])] {
        let mut standing = empty(settings(founders));
        standing.remember(None, false);
        standing.remember_disk(77);
        assert_eq!(standing.application(None).unwrap().disk, disk(1));
        let Application { address, has_lost_data, terms, .. } = standing.application(None).unwrap();
        assert_eq!([address, terms.client_address], addresses);
        assert_eq!((has_lost_data, terms.repairs, terms.old_disks), (true, true, vec![77]));
    }
}

#[test]
fn card_says_how_well_its_sender_knows_the_receiver() {
    let memory = |to, stored, met| formed(settings(3)).card(NodeId(to), stored, met).memory;
    assert_eq!(memory(2, None, Some(5)), Memory::Stranger);
    assert_eq!(memory(2, Some("n2"), Some(5)), Memory::Met(5));
    assert_eq!(memory(2, Some("n2"), None), Memory::Founder);
    assert_eq!(memory(4, Some("n4"), None), Memory::Member);
}

#[test]
fn member_warns_if_its_settings_could_found_a_second_cluster() {
    let risk = |settings| formed(settings).founding_risk(&voters(&[1, 2, 3, 4]));
    assert_says(&risk(settings(2)), "without node 3, 4 if it loses its directory; restart it with all");
    assert_eq!(risk(settings(3)), None);
    assert_eq!(risk(settings(4)), None);
    assert_eq!(risk(Settings { may_found: false, ..settings(2) }), None);
    assert_eq!(risk(Settings { id: NodeId(4), ..settings(2) }), None);
}

#[test]
fn list_of_founders_matters_only_between_two_empty_nodes() {
    let known = Known { commit: 0, has_leader: false, is_authoritative: true, member: Some(None) };
    for (standing, cluster) in [(empty(settings(3)), Some(OURS)), (formed(settings(3)), None)] {
        assert_eq!(standing.check_peer(&known, &facts(cluster, OTHER_SETTINGS), false), Ok(()));
    }
}

#[test]
fn member_asks_for_another_role_only_with_a_firm_wish() {
    let learner = Configuration { voters: vec![NodeId(2)], ..voters(&[1, 2]) };
    for (wish, lacks) in
        [(Wish::Voter, [false, true]), (Wish::Learner, [true, false]), (Wish::Nothing, [false; 2])]
    {
        let standing = formed(wishing(wish));
        let lacks_role = |committed| standing.lack(Some(&log(committed))) == Some(Lack::Role);
        assert_eq!([&voters(&[1, 2]), &learner].map(lacks_role), lacks, "{wish:?}");
        assert_eq!(standing.card(NodeId(2), None, None).is_learner, wish == Wish::Learner);
    }
}

#[test]
fn long_log_of_another_cluster_does_not_make_a_stranger_a_guest() {
    let known = Known { commit: 1, has_leader: false, is_authoritative: true, member: None };
    let is_guest = |cluster| formed(settings(3)).check_peer(&known, &facts(Some(cluster), 0), false).is_ok();
    assert_eq!([OURS, THEIRS].map(is_guest), [true, false]);
}

#[test]
fn hash_of_the_settings_covers_each_id_and_text() {
    assert_ne!(settings(1).hash(), Settings { name: "bank".into(), ..settings(1) }.hash());
    let hash = |id, client: &str| {
        let addresses = crate::node::Addresses { client: client.into(), ..addresses(1) };
        Settings::of(NodeId(1), [(NodeId(id), addresses)].into()).hash()
    };
    assert_ne!(hash(1, "a"), hash(2, "a"));
    assert_ne!(hash(1, "a"), hash(1, "b"));
}

#[test]
fn node_without_founders_founds_nothing() {
    let founding = empty(settings(0)).founding;
    assert_eq!((founding.first_configuration(), founding.all_formed(OURS)), (None, false));
}

#[test]
fn founder_that_gives_up_stops_listening() {
    let mut founder = empty(Settings { repairs: true, ..settings(3) });
    founder.give_up_founding();
    assert_eq!(founder.wake_at(), None);
}

#[test]
fn node_asks_for_nothing_that_its_settings_do_not_state() {
    let elsewhere = Configuration::of_voters([(NodeId(1), Member { disk: disk(1), ..member(9) })].into());
    assert_eq!(formed(settings(0)).application(Some(&log(&elsewhere))), None);
    assert_eq!(empty(wishing(Wish::Voter)).application(None), None, "it is about to found");
    let here = voters(&[1, 2]);
    let cut_off = Log { is_cut_off: true, ..log(&here) };
    assert_eq!(formed(settings(0)).application(Some(&cut_off)), None);
}

#[test]
fn application_of_a_removed_node_says_that_it_was_a_member() {
    let mut standing = formed(wishing(Wish::Voter));
    standing.follow(&log(&voters(&[1, 2])));
    assert!(standing.application(Some(&log(&voters(&[2])))).unwrap().terms.was_member);
}

#[test]
fn node_that_has_joined_has_no_choice_left() {
    let mut standing = seeking(settings(3));
    standing.begin_formed(disk(1), OURS);
    assert_eq!(standing.choice(), None);
}
