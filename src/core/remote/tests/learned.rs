//! The doors that a client learns from the members.

use alloc::vec;

use super::client::Caller;
use super::*;
use crate::raft::NodeId;
use crate::remote::Config;
use crate::remote::known_doors::{KnownDoors, Protection};
use crate::remote::wire::DoorList;

/// Returns the list of a door at port 1. An empty address stands for a member whose door is unknown.
fn list(has_tls: bool, addresses: &[&str]) -> DoorList {
    let member = |(id, it): (u64, &&str)| (NodeId(id), it.split_whitespace().map(String::from).collect());
    DoorList { has_tls, port: 1, members: (1..).zip(addresses).map(member).collect() }
}

fn known(doors: &KnownDoors, has_token: bool) -> String {
    Vec::from_iter(doors.addresses(has_token).map(|it| it.1)).join(" ")
}

/// Returns a client that was `given` one address, has read through it, and has learned the doors `b:1` and `c:1`.
fn informed(given: &str) -> Caller {
    let mut it = Caller::with(Config::new("shop", [given]).learning(Some(Protection::Nothing)));
    it.call(Call::Read(number(1)));
    it.welcome(given, 7);
    it.tell(given, Notice::Doors(list(false, &["", "b:1", "c:1"])));
    it.answer(given, Answer::Outcome(reply(b"\x01")));
    assert_eq!(Vec::from_iter(it.links.keys()), [given], "a client that is served dials nothing else");
    it.results.clear();
    it
}

/// Ends the connection to `address` during a read.
fn lose_during_a_read(it: &mut Caller, address: &str) {
    it.call(Call::Read(number(1)));
    it.client.closed(it.links[address], "reset");
    it.run(0);
}

#[test]
fn listed_address_is_used_only_if_nothing_leaves_in_plain_text_or_reaches_another_local_program() {
    use Protection::{Nothing, Tls, Waived};
    for (protection, has_token, dialled, has_tls, usable) in [
        (Nothing, true, "127.0.0.1:1", false, "localhost:2"),
        (Nothing, false, "127.0.0.1:1", false, "localhost:2"),
        (Nothing, true, "127.0.0.1:5", false, ""),
        (Nothing, false, "a:1", false, "c:3"),
        (Nothing, true, "a:1", false, ""),
        (Waived, true, "a:1", false, "c:3"),
        (Waived, true, "localhost:1", false, "localhost:2 c:3"),
        (Waived, true, "a:1", true, ""),
        (Tls, true, "127.0.0.1:5", true, "c:3"),
        (Tls, true, "a:1", false, ""),
    ] {
        let mut doors = KnownDoors::new(protection);
        doors.learn(&list(has_tls, &["localhost:2", "c:3", "d:0", "e", "\u{1b}:4"]), dialled);
        assert_eq!(known(&doors, has_token), usable, "{protection:?} {has_token} {dialled} {has_tls}");
    }
}

#[test]
fn address_is_kept_while_a_node_does_not_know_it_and_forgotten_with_its_member() {
    let mut doors = KnownDoors::new(Protection::Waived);
    doors.learn(&list(false, &["a:1", "b:1", "c:1"]), "a:1");
    doors.learn(&list(false, &["d:1", ""]), "a:1");
    assert_eq!(known(&doors, true), "d:1 b:1");
}

#[test]
fn client_keeps_only_the_first_learned_door_that_welcomes_it() {
    let mut it = informed("a:1");
    lose_during_a_read(&mut it, "a:1");
    assert_eq!(Vec::from_iter(it.links.keys()), ["b:1", "c:1"]);
    it.welcome("c:1", 7);
    it.run(20_000);
    it.answer("c:1", Answer::Outcome(reply(b"\x01")));
    assert_eq!(
        (it.results, Vec::from_iter(it.links.into_keys())),
        (vec![Ok(reply(b"\x01"))], vec!["c:1".into()])
    );
}

#[test]
fn learned_addresses_that_are_silent_or_refuse_neither_delay_nor_fail_a_call() {
    let mut it = informed("balancer:1");
    lose_during_a_read(&mut it, "balancer:1");
    it.client.refused(it.links["b:1"], "its certificate is for another name");
    // A client without learned addresses dials again after the same time.
    it.run(200_000);
    it.welcome("balancer:1", 7);
    it.answer("balancer:1", Answer::Outcome(reply(b"\x01")));
    assert_eq!(it.results, [Ok(reply(b"\x01"))]);
}

#[test]
fn learned_door_of_another_cluster_gets_no_call_and_does_not_explain_a_failure() {
    let mut it = informed("a:1");
    lose_during_a_read(&mut it, "a:1");
    it.welcome("b:1", 8);
    it.client.refused(it.links["c:1"], "its certificate is for another name");
    it.run(11_000_000);
    assert!(
        matches!(&it.results[..], [Err(CallError::Unreachable(why))] if why.starts_with("a:1: ")),
        "{:?}",
        it.results
    );
}

#[test]
fn later_token_does_not_follow_a_dial_that_was_begun_without_it() {
    let mut it = informed("a:1");
    lose_during_a_read(&mut it, "a:1");
    let link = it.links["b:1"];
    it.client.reconfigure(Config { token: "secret".into(), ..Config::new("shop", ["127.0.0.1:1"]) }).unwrap();
    it.client.connected(link);
    assert_eq!(drain(&mut it.client, link), []);
    it.run(5_000_000);
    assert_eq!(Vec::from_iter(it.links.keys()), ["127.0.0.1:1"]);
}

#[test]
fn door_lists_the_doors_with_its_own_rules_and_only_to_clients_of_version_2() {
    use crate::codec::vitals::DoorPort;
    use crate::node::health::DoorDirectory;

    let mut rig = Rig::new(Access::anyone());
    let own = rig.door.listen_at(([0; 4], 1).into(), false);
    let (new, first) =
        (rig.open(""), Greeting { version: 1, cluster: "shop".into(), token: "".into(), is_admin: false });
    let old = rig.dial(&encoded(first));
    assert!(matches!(rig.notices(old)[..], [Notice::Welcome { version: 1, .. }]));

    let at = |port: u16| DoorPort { address: ([0; 4], port).into(), ..own };
    let (for_queries, with_tls) =
        (DoorPort { allows: (false, true), ..at(8) }, DoorPort { has_tls: true, ..at(9) });
    let members: [(_, &[_]); 3] =
        [("a:7", &[at(5), own]), ("b:7", &[for_queries, at(6), with_tls, at(2)]), ("c:7", &[at(3)])];
    for expected in [vec![Notice::Doors(list(false, &["a:1", "b:2", ""]))], vec![]] {
        rig.door.set_directory(&DoorDirectory::of(&members));
        rig.step();
        assert_eq!((rig.notices(new), rig.notices(old)), (expected, vec![]));
    }
    let later = rig.dial(&greeting("shop", ""));
    assert!(matches!(rig.notices(later)[..], [Notice::Welcome { version: 2, .. }, Notice::Doors(_)]));
}

/// Released clients and nodes send these bytes for ever.
#[test]
fn list_of_doors_has_its_golden_bytes() {
    let notice = Notice::Doors(list(true, &["a:1 10.0.0.1:1", ""]));
    let frame = encoded(notice.clone());
    let hex = String::from_iter(frame.iter().map(|it| alloc::format!("{it:02x}")));
    assert!(include_str!("../golden.txt").lines().any(|it| it == hex), "the frame is now {hex}");
    assert_eq!(Notice::decode(frames(&frame).remove(0)), Some(notice));
}
