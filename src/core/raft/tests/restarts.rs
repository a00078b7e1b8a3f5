//! Tests of restarts, in particular of a follower that comes back without entries that it had acknowledged. A
//! correct disk never loses fsynced data, but some real disks do.

use super::super::*;
use super::cluster::configuration;
use super::one::*;

/// Returns the previous-entry index (`prevLogIndex`) of each append that `actions` sends to `to`.
fn probes(actions: &[Action], to: NodeId) -> Vec<LogIndex> {
    let previous = |(peer, message): (NodeId, Message)| match message {
        Message::Append { previous, .. } if peer == to => Some(previous.index),
        _ => None,
    };
    sent(actions).into_iter().filter_map(previous).collect()
}

pub(super) fn what_was_acknowledged_before_a_restart_is_asked_anew() {
    let mut one = One::of(&[1, 2, 3], &[], 0, &[]);
    one.lead();
    one.receive(3, Message::AppendAccepted { term: 1, matched: 2 });
    for proposal in 0..3 {
        one.step(Event::Propose { proposal, data: "x".into() });
    }
    one.receive(3, Message::AppendAccepted { term: 1, matched: 5 });
    assert_eq!(one.raft.status().commit, 2, "the leader's own disk has the entries not yet");
    let out = one.step(Event::Restarted { peer: N3 });
    assert_eq!(probes(&out, N3), [5]);
    one.sync();
    assert_eq!(one.raft.status().commit, 2, "the word of its former life commits nothing");
    let out = one.receive(3, Message::AppendRejected { term: 1, probed: 5, hint: at(1, 3) });
    assert_eq!(probes(&out, N3), [3], "it has lost two of the entries");
    one.receive(3, Message::AppendAccepted { term: 1, matched: 5 });
    assert_eq!(one.raft.status().commit, 5);
}

#[test]
fn a_follower_that_lost_acknowledged_entries_gets_them_again() {
    what_was_acknowledged_before_a_restart_is_asked_anew();
}

#[test]
fn starting_a_core_sets_a_timer_and_applies_the_committed_entries() {
    let recovered = Recovered::formed(DiskId(1), &configuration(&[1, 2, 3], &[]));
    let mut raft = Raft::new(Config::new(ME, 1), recovered, Now::new(0, 0)).unwrap();
    let out: Vec<Action> = raft.start(Now::new(0, 0)).into_iter().collect();
    assert!(
        out.iter().any(|action| matches!(action, Action::Apply(entries) if entries.len() == 1)),
        "{out:?}"
    );
    assert!(out.iter().any(|action| matches!(action, Action::WakeAt(at) if *at > 0)), "{out:?}");
}
