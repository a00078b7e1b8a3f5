//! The clock that stands still while a leader cannot serve, and the no-ops that mark those times.

use alloc::vec::Vec;

use super::super::{EntryKind, Event, Waits};
use super::one::{BEAT, One, commit_with_node_2, leader_with, leading, pass_hearing, proposal, usual};
use crate::time::{Micros, Millis};

const SECOND: Micros = 1_000_000;

fn leader() -> One {
    let mut one = leader_with(usual());
    one.raft.mark_outages();
    leading(&mut one.raft).clock.keep_steady();
    // A correction of the clock would wait for its commit, which is an outage.
    leading(&mut one.raft).clocks_at = Micros::MAX;
    commit_with_node_2(&mut one, 1);
    one
}

/// Makes a proposal, and returns the outages that the no-ops before it show.
fn propose(one: &mut One) -> Vec<Millis> {
    let (before, stamp) = (one.raft.last_id().index, one.raft.log.last_stamp());
    one.raft.watch_service(one.clock(), Waits::default());
    one.step(proposal());
    let entries = one.raft.log.between(before + 1, one.raft.last_id().index);
    entries.filter(|it| it.kind == EntryKind::NoOp).map(|it| it.stamp.outage_since(stamp)).collect()
}

/// Lets `time` pass with heartbeats, while the embedder has these `waits`.
fn pass(one: &mut One, time: Micros, waits: Waits) {
    for _ in 0..time / BEAT {
        let mut later = one.clock();
        later.mono += BEAT;
        one.raft.watch_service(later, waits);
        pass_hearing(one, BEAT, &[2, 3]);
    }
}

fn idle(one: &mut One, time: Micros) {
    pass(one, time, Waits::default());
}

#[test]
fn idle_or_busy_leader_has_no_outage() {
    let mut one = leader();
    idle(&mut one, 5 * SECOND);
    for _ in 0..100 {
        commit_with_node_2(&mut one, 1);
        idle(&mut one, BEAT);
    }
    assert_eq!(propose(&mut one), []);
}

#[test]
fn suspension_counts_without_the_idle_time_around_it() {
    for after in [0, BEAT, SECOND] {
        let mut one = leader();
        idle(&mut one, 5 * SECOND);
        one.now += 10 * SECOND;
        one.raft.watch_service(one.clock(), Waits::default());
        pass_hearing(&mut one, 0, &[2, 3]);
        idle(&mut one, after);
        assert_eq!([propose(&mut one), propose(&mut one)], [vec![10_000], vec![]]);
    }
}

#[test]
fn wait_of_a_second_counts_from_its_beginning_wherever_it_is() {
    for (time, outages) in [(SECOND - BEAT, vec![]), (SECOND, vec![1_000]), (7 * SECOND, vec![7_000])] {
        for place in ["queue", "node", "disk", "log"] {
            let mut one = leader();
            idle(&mut one, 5 * SECOND);
            let waits = Waits { since: (place == "queue").then_some(one.now), is_blocked: place == "node" };
            one.step(Event::DiskRoom(place != "disk"));
            if place == "log" {
                propose(&mut one);
            }
            pass(&mut one, time, waits);
            one.step(Event::DiskRoom(true));
            assert_eq!(propose(&mut one), outages, "{place}");
        }
    }
}

#[test]
fn clock_runs_slowly_while_every_write_waits_for_five_seconds() {
    let mut one = leader();
    idle(&mut one, 5 * SECOND);
    commit_with_node_2(&mut one, 1);
    let before = one.raft.log.last_stamp().cluster_ms;
    for _ in 0..60 * SECOND / BEAT {
        let since = Some(one.now - 5 * SECOND);
        pass(&mut one, BEAT, Waits { since, is_blocked: false });
        commit_with_node_2(&mut one, 1);
    }
    let served = one.raft.log.last_stamp().cluster_ms - before;
    assert!((8_000..=10_000).contains(&served), "{served}");
}
