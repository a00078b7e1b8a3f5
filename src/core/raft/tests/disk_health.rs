//! Leaders whose own disk hangs or is full.

use bytes::Bytes;

use super::super::*;
use super::one::*;

/// Leads, and has just appended entry 3 of term 1.
fn leader() -> One {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    one.lead();
    for from in [N2, N3] {
        one.receive(from.0, Message::AppendAccepted { term: 1, matched: 2 });
    }
    one.step(Event::Propose { proposal: 1, data: Bytes::from_static(b"x") });
    one
}

/// Lets so many election timeouts pass, in which everybody answers; whom the leader hands over to, and why.
fn rest(one: &mut One, timeouts: Micros) -> Vec<(NodeId, DiskTrouble)> {
    let mut found = Vec::new();
    for _ in 0..timeouts * ET / 50_000 {
        let out = one.pass(50_000);
        found.extend(out.iter().filter_map(|action| match action {
            Action::HandingOver { to, trouble } => Some((*to, *trouble)),
            _ => None,
        }));
        for from in [N2, N3] {
            one.receive(from.0, Message::HeartbeatReply { term: 1, round: 0, wall: 0 });
        }
    }
    found
}

#[test]
pub(super) fn a_leader_whose_disk_hangs_hands_over_to_one_that_has_more_on_disk() {
    let mut one = leader();
    one.receive(3, Message::AppendAccepted { term: 1, matched: 3 });
    assert_eq!(rest(&mut one, 12), [], "one other disk is no majority");
    one.receive(2, Message::AppendAccepted { term: 1, matched: 3 });
    let out = one.pass(50_000);
    assert!(out.contains(&Action::HandingOver { to: N2, trouble: DiskTrouble::Hangs }), "{out:?}");
    assert!(sent(&out).contains(&(N2, Message::TimeoutNow { term: 1 })), "{out:?}");
    // The other one is asked when this one does not take over, and not before it has rested.
    assert_eq!(rest(&mut one, 9), []);
    assert_eq!(rest(&mut one, 2), [(N3, DiskTrouble::Hangs)]);
}

#[test]
fn a_slow_write_is_no_hung_disk_and_a_leader_with_the_best_disk_stays() {
    let mut one = leader();
    for from in [N2, N3] {
        one.receive(from.0, Message::AppendAccepted { term: 1, matched: 3 });
    }
    assert_eq!(rest(&mut one, 9), []);
    one.sync();
    assert_eq!(rest(&mut one, 30), []);
}

#[test]
pub(super) fn a_leader_whose_disk_is_full_hands_over_when_the_others_have_all() {
    let mut one = leader();
    one.sync();
    one.receive(2, Message::AppendAccepted { term: 1, matched: 3 });
    one.step(Event::DiskRoom(false));
    one.step(Event::DiskRoom(false));
    assert_eq!(rest(&mut one, 12), [], "the third one takes nothing: it may be full too");
    one.receive(3, Message::AppendAccepted { term: 1, matched: 3 });
    assert_eq!(rest(&mut one, 1), [(N2, DiskTrouble::Full)]);
    one.step(Event::DiskRoom(true));
    assert_eq!(rest(&mut one, 30), []);
}

#[test]
pub(super) fn a_node_whose_disk_is_full_does_not_take_over() {
    for room in [true, false] {
        let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
        one.step(Event::DiskRoom(room));
        one.receive(2, Message::TimeoutNow { term: 1 });
        assert_eq!(one.raft.status().role == Role::Candidate, room);
    }
}

#[test]
fn a_full_disk_hands_over_with_the_next_heartbeat() {
    let mut one = leader();
    one.sync();
    for from in [N2, N3] {
        one.receive(from.0, Message::AppendAccepted { term: 1, matched: 3 });
    }
    one.step(Event::DiskRoom(false));
    assert!(one.pass(50_000).contains(&Action::HandingOver { to: N2, trouble: DiskTrouble::Full }));
}
