//! Tests that `READONLY` allows stale reads only while the client uses its node as a replica.

use super::*;

/// Sends a GET while the node is the leader or a follower, as `leads` says. Returns `L` if the read is served
/// from the node's local state, and `R` if it is linearizable.
fn read(h: &mut Harness, leads: bool) -> String {
    h.process.node.leads = leads;
    h.feed(b"GET k\r\n");
    let kind = h.waiting();
    h.say("");
    kind
}

#[test]
fn readonly_mode_ends_when_the_node_becomes_leader() {
    let mut h = Harness::new();
    h.say("READONLY\r\n");
    assert_eq!([false, true, false].map(|leads| read(&mut h, leads)), ["L", "R", "R"]);
    h.process.node.leads = true;
    h.say("READONLY\r\n");
    assert_eq!(read(&mut h, false), "R");
    h.say("READONLY\r\n");
    assert_eq!(read(&mut h, false), "L");
}

#[test]
fn readonly_mode_ends_when_the_client_sends_a_write() {
    let mut h = Harness::new();
    h.say("SET k 1\r\nREADONLY\r\n");
    assert_eq!(read(&mut h, false), "L");
    h.say("SET k 2\r\n");
    assert_eq!(read(&mut h, false), "R");
}

#[test]
fn readonly_mode_survives_a_write_when_redirects_are_enabled() {
    let mut h = Harness::with(&Settings { redirect: true, ..Settings::default() });
    h.say("READONLY\r\nSET k 1\r\n");
    assert_eq!([true, false].map(|leads| read(&mut h, leads)), ["R", "L"]);
}

#[test]
fn readonly_mode_survives_a_blocking_xread() {
    let mut h = Harness::new();
    h.feed(b"READONLY\r\nXREAD BLOCK 1 STREAMS s 0\r\n");
    assert!(!h.connection.owes_reply());
    h.answer(Outcome::Reply("*0\r\n".into()));
    assert_eq!(read(&mut h, false), "L");
}
