//! Tests of a state that does not come back from its task: when its node warns, and when it should not lead.

use super::cluster::{config, write};
use super::shelf::{HEAVY, Shelf};
use super::solo::{Solo, local};
use super::tasks::MILLISECOND;
use crate::raft::{DiskTrouble, StateHealth};
use crate::replica::{Event, StateMachine};
use crate::time::Micros;

const STALLED: StateHealth = StateHealth::Unfit(DiskTrouble::StateStalls);

/// Lets `time` pass, and returns what the Raft core has been told about the state.
pub(super) fn health_after<S: StateMachine>(time: Micros, node: &mut Solo<S>) -> StateHealth {
    node.pass(time);
    node.raft.state_health()
}

/// Returns a follower whose task applies the entry at index 3.
fn applying() -> Solo<Shelf> {
    let mut node = Solo::follower(config(1));
    node.defer_heavy_work(HEAVY);
    node.follow(&["heavy"]);
    node
}

#[test]
fn state_is_slow_after_five_election_timeouts_and_stalled_after_ten() {
    let mut node = applying();
    let half = 5 * node.config.raft.election_timeout;
    let found = [half - 1, 1, half - 1, 1].map(|time| (health_after(time, &mut node), node.stall()));
    let expected = [
        (StateHealth::Fit, None),
        (StateHealth::Slow, None),
        (StateHealth::Slow, None),
        (STALLED, Some(2 * half)),
    ];
    assert_eq!(found, expected);
}

#[test]
fn state_stays_slow_for_ten_election_timeouts_after_a_slow_entry_or_for_half_of_its_time() {
    for (took, stays) in [(5, 10), (40, 20)] {
        let mut node = applying();
        let timeout = node.config.raft.election_timeout;
        node.now += took * timeout;
        node.finish_task();
        let found = [stays * timeout - 1, 1].map(|time| health_after(time, &mut node));
        assert_eq!(found, [StateHealth::Slow, StateHealth::Fit]);
    }
}

#[test]
fn stalled_query_makes_its_node_unfit_only_while_a_write_waits() {
    for is_leader in [true, false] {
        let mut node = if is_leader { Solo::<Shelf>::leader(config(1)) } else { Solo::follower(config(1)) };
        node.defer_heavy_work(HEAVY);
        node.machine.state.cannot_fork = true;
        node.send(local("heavy"));
        assert_eq!(health_after(node.patience(), &mut node), StateHealth::Slow);
        if is_leader {
            node.send(write("push"));
        } else {
            node.follow(&["push"]);
        }
        assert_eq!(health_after(0, &mut node), STALLED);
        node.finish_task();
        assert_eq!(health_after(0, &mut node), StateHealth::Fit);
    }
}

/// The next leader would have to take the same view, and the follower would never get its snapshot.
#[test]
fn stalled_view_does_not_make_a_leader_unfit_if_a_follower_awaits_the_snapshot() {
    for (is_awaited, expected) in [(false, STALLED), (true, StateHealth::Slow)] {
        let mut node: Solo = Solo::leader_of_learner(config(1));
        node.supervise(MILLISECOND);
        if is_awaited {
            node.make_learner_await_a_snapshot();
        } else {
            node.tell([Event::TakeSnapshot]);
        }
        node.pass(node.patience());
        node.send(write("a"));
        assert_eq!(health_after(0, &mut node), expected);
    }
}

#[test]
fn node_takes_no_more_entries_once_its_state_has_stalled_and_too_many_wait() {
    let mut node = applying();
    let bytes = node.raft.committed_bytes_after(2);
    node.config.raft.max_uncommitted_bytes = bytes - 1;
    assert!(!node.is_state_behind());
    node.pass(node.patience());
    assert!(node.is_state_behind());
    node.config.raft.max_uncommitted_bytes = bytes;
    assert!(!node.is_state_behind());
}

#[test]
fn node_is_unfit_for_as_long_as_its_database_is_damaged() {
    let mut node: Solo = Solo::follower(config(1));
    for (is_damaged, health) in
        [(true, StateHealth::Unfit(DiskTrouble::DatabaseDamaged)), (false, StateHealth::Fit)]
    {
        node.set_damaged(is_damaged);
        assert_eq!((health_after(0, &mut node), node.stalls.is_in_doubt()), (health, is_damaged));
    }
}
