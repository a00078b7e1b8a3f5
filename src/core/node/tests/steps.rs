//! Tests of what a single step does besides handling its event: timers, housekeeping and changes of role.

use super::lone::{ELECTION, Lone, read};
use super::rig::{Rig, plain};
use super::*;
use crate::time::{Micros, Now};

const SECOND: Micros = 1_000_000;

fn step_at(lone: &mut Lone, mono: Micros) {
    lone.step_at(Now::new(mono, lone.node.situation.now.wall), Vec::new());
}

/// Lets the peer announce itself as the leader of the next term.
fn next_term(lone: &mut Lone) {
    lone.receive(&PeerMessage::Raft(Message::Heartbeat {
        term: lone.node.situation.term + 1,
        round: 1,
        commit: 0,
    }));
}

#[test]
fn clock_that_jumps_back_stands_still_for_the_node() {
    let mut only = Lone::only();
    let now = only.now();
    step_at(&mut only, now - 1);
    assert_eq!(only.now(), now);
}

#[test]
fn stall_counts_from_the_last_step_and_only_while_the_node_runs() {
    let mut follower = Lone::follower();
    let asked = follower.after(0).wake_at.expect("each wake-up is followed by a request for the next");
    for (late, phase, stalls) in [
        (2 * SECOND, Phase::Running, 1),
        (2 * SECOND + 1, Phase::Running, 1),
        (3 * SECOND, Phase::Running, 2),
        (9 * SECOND, Phase::Forming, 2),
    ] {
        follower.node.situation.phase = phase;
        step_at(&mut follower, asked + late);
        assert_eq!((follower.node.out.counters.stalls, follower.node.watch.stall()), (stalls, 2 * SECOND));
    }
}

#[test]
fn housekeeping_logs_a_lost_member_and_pings_the_others() {
    let mut rig = Rig::leading(|node| node.situation.options.closes_silent_links = true);
    let link = rig.link(2);
    rig.hang_up(3);
    rig.take_sent(link);
    rig.pass(SECOND);
    assert_eq!(rig.count_notes("lost the connection to node 3 at n3"), 1);
    assert!(rig.take_sent(link).iter().any(|it| matches!(it, PeerMessage::Ping(_))));
}

#[test]
fn follower_asks_its_peers_for_a_leader_an_election_timeout_after_it_has_lost_its_own() {
    let mut rig = Rig::following(plain);
    let link = rig.link(3);
    rig.hang_up(2);
    rig.take_sent(link);
    for (time, asks) in [(ELECTION - 1, false), (1, true)] {
        rig.pass(time);
        assert_eq!(rig.take_sent(link).contains(&PeerMessage::Seeking), asks);
    }
}

#[test]
fn deposed_leader_ends_its_transfers_and_records_the_election() {
    let mut leader = Lone::leader();
    leader.node.files.note_sending(leader.peer, SnapshotId { last: LogId::new(1, 1), checksum: 1 });
    *leader.node.listeners.cut_off_since() = Some(0);
    next_term(&mut leader);
    let node = &mut leader.node;
    assert_eq!((node.files.sending().len(), *node.listeners.cut_off_since()), (0, None));
    assert!(node.reports().incidents[0].1.contains(&format!("leads in term {}", node.situation.term)));
}

#[test]
fn follower_does_not_wait_for_an_answer_from_an_earlier_term() {
    let mut follower = Lone::follower();
    follower.ask(1, read());
    follower.expire_after(ELECTION / 2);
    next_term(&mut follower);
    assert_eq!(follower.node.out.counters.forwarded, 2);
}

#[test]
fn halt_at_an_entry_describes_it_and_the_node_then_does_nothing() {
    let mut leader = Lone::leader();
    leader.call(|node| node.handle_event(Event::TakeSnapshot));
    let fault = crate::raft::Fault::Outdated { version: None };
    assert_eq!(leader.call(|node| node.out.halt_at_entry(fault, Some("entry".into()))).notes, ["entry"]);
    for (time, halts) in [(0, true), (SECOND, false)] {
        let output = leader.after(time);
        assert_eq!(
            (output.end.is_some(), output.jobs, output.sent, output.wake_at),
            (halts, vec![], vec![], None)
        );
    }
}

#[test]
fn status_shows_the_members_of_the_log_and_not_those_of_the_settings() {
    let mut only = Lone::only();
    let founders = core::mem::take(&mut only.node.situation.config.founders);
    assert_eq!(only.node.status().members, founders);
}
