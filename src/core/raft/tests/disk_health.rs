//! Tests that a leader whose own disk stalls or is full transfers the leadership to a node with a working disk.

use bytes::Bytes;

use super::super::*;
use super::one::*;

/// Returns a leader of three nodes that has just appended entry 3 in term 1. The entry is not yet on any disk.
fn leader() -> One {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    one.lead();
    for from in [N2, N3] {
        one.receive(from.0, Message::AppendAccepted { term: 1, matched: 2 });
    }
    one.step(Event::Propose { proposal: 1, data: Bytes::from_static(b"x") });
    one
}

/// Lets `timeouts` election timeouts pass while both followers answer heartbeats. Returns the target and the
/// reason of each leadership transfer that the leader starts.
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
pub(super) fn leader_with_a_stalled_disk_transfers_leadership_to_a_faster_node() {
    let mut one = leader();
    one.receive(3, Message::AppendAccepted { term: 1, matched: 3 });
    assert_eq!(rest(&mut one, 12), [], "one other disk is no majority");
    one.receive(2, Message::AppendAccepted { term: 1, matched: 3 });
    let out = one.pass(50_000);
    assert!(out.contains(&Action::HandingOver { to: N2, trouble: DiskTrouble::Hangs }), "{out:?}");
    assert!(sent(&out).contains(&(N2, Message::TimeoutNow { term: 1 })), "{out:?}");
    // Node 2 does not take over, so the leader tries node 3, but only after a backoff of about ten election
    // timeouts.
    assert_eq!(rest(&mut one, 9), []);
    assert_eq!(rest(&mut one, 2), [(N3, DiskTrouble::Hangs)]);
}

#[test]
fn leader_keeps_the_leadership_if_its_slow_write_completes_in_time() {
    let mut one = leader();
    for from in [N2, N3] {
        one.receive(from.0, Message::AppendAccepted { term: 1, matched: 3 });
    }
    assert_eq!(rest(&mut one, 9), []);
    one.sync();
    assert_eq!(rest(&mut one, 30), []);
}

#[test]
pub(super) fn leader_with_a_full_disk_transfers_leadership_once_followers_catch_up() {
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
pub(super) fn node_with_a_full_disk_ignores_a_leadership_transfer() {
    for room in [true, false] {
        let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
        one.step(Event::DiskRoom(room));
        one.receive(2, Message::TimeoutNow { term: 1 });
        assert_eq!(one.raft.status().role == Role::Candidate, room);
    }
}

#[test]
fn leader_with_a_full_disk_starts_a_transfer_at_the_next_heartbeat() {
    let mut one = leader();
    one.sync();
    for from in [N2, N3] {
        one.receive(from.0, Message::AppendAccepted { term: 1, matched: 3 });
    }
    one.step(Event::DiskRoom(false));
    assert!(one.pass(50_000).contains(&Action::HandingOver { to: N2, trouble: DiskTrouble::Full }));
}

#[test]
fn leader_with_a_full_disk_tries_the_next_successor_after_ten_election_timeouts() {
    for (pause, successor) in [(10 * ET - 1, None), (10 * ET, Some(N3))] {
        let mut one = leader_with(usual());
        one.step(Event::DiskRoom(false));
        one.pass(BEAT);
        assert_eq!(one.raft.transferring(), Some(N2));
        pass_hearing(&mut one, pause, &[2, 3]);
        assert_eq!(one.raft.transferring(), successor);
    }
}

#[test]
fn successor_of_a_leader_with_a_full_disk_has_the_whole_log_and_answers() {
    let mut one = super::membership::leader(&[1, 2, 3, 4, 5], &[]);
    one.step(proposal());
    for peer in [3, 4, 5] {
        accepted(&mut one, peer, 3);
    }
    one.step(Event::DiskRoom(false));
    pass_hearing(&mut one, ET, &[2, 4, 5]);
    assert_eq!(one.raft.transferring(), Some(NodeId(4)));
}

#[test]
fn slow_state_declines_the_leadership_and_only_an_unfit_state_gives_it_up() {
    for (health, role, successor) in [
        (StateHealth::Fit, Role::Candidate, None),
        (StateHealth::Slow, Role::Follower, None),
        (StateHealth::Unfit(DiskTrouble::StateStalls), Role::Follower, Some(N2)),
    ] {
        let (mut follower, mut leader) = (following(), leader_with(usual()));
        follower.raft.set_state_health(health);
        follower.receive(2, Message::TimeoutNow { term: 1 });
        leader.raft.set_state_health(health);
        leader.pass(BEAT);
        assert_eq!((follower.role(), leader.raft.transferring()), (role, successor), "{health:?}");
    }
}

#[test]
fn full_disk_does_not_redirect_a_transfer() {
    let mut one = leader_with(usual());
    one.step(Event::Transfer { transfer: 7, to: Some(N3) });
    one.step(Event::DiskRoom(false));
    one.pass(BEAT);
    assert_eq!(one.raft.transferring(), Some(N3));
}
