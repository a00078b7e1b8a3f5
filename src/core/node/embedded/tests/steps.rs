//! Tests of what a driver learns between two steps, and of the timers of calls.

use super::*;
use crate::clerk::batches::{READS, WRITES};

#[test]
fn refusal_between_two_steps_asks_for_a_step_even_after_the_end() {
    let machine = &mut Hosts::of(1)[1];
    machine.report(Event::Wake);
    machine.abort(&mut Vec::new());
    assert!(matches!(machine.queued_input(), ([], None, false)));
    machine.call(1, Call::Write("a".into()));
    assert_eq!(machine.deadline(), Some(machine.now.mono));
}

/// Adds a read to the clerk's open batch, without a step of the node.
fn batch_read(machine: &mut Embedded<Tape>) {
    machine.clerk.step(machine.now.mono, clerk::Event::Call { tag: 1, call: Call::Read("all".into()) });
}

#[test]
fn timer_of_the_clerk_runs_only_when_it_is_due_and_the_driver_has_woken_the_node() {
    let machine = &mut Hosts::of(1)[1];
    // The node never gets this read, so only the clerk can end it.
    batch_read(machine);
    machine.clerk.seal(READS, &mut Vec::new());
    let due = machine.now.mono + 2 * TIMEOUT;
    machine.clerk_wake = Some(due);
    for (now, is_woken, ended) in [(due - 1, true, 0), (due, false, 0), (due, true, 1)] {
        machine.is_woken = is_woken;
        assert_eq!(endings(machine.step(Now::new(now, machine.now.wall))).len(), ended);
    }
}

#[test]
fn driver_may_sleep_for_more_writes_only_while_no_read_is_in_sight() {
    let changes: [fn(&mut Embedded<Tape>); 6] = [
        |it| it.gatherings[WRITES].wake_at = Some(1),
        |it| it.gatherings[READS].wake_at = Some(1),
        |it| it.barriers.gathering.wake_at = Some(1),
        |it| it.join_barrier(1),
        batch_read,
        |it| {
            batch_read(it);
            it.clerk.seal(READS, &mut Vec::new());
        },
    ];
    for change in changes {
        let machine = &mut Hosts::of(1)[1];
        machine.gatherings[WRITES].wake_at = Some(0);
        assert!(machine.is_gathering() && machine.is_gathering_writes());
        change(machine);
        assert!(!machine.is_gathering_writes());
    }
}

/// Lets `time` pass without a step of the node, and returns why the alignment has failed, if it has.
fn align(machine: &mut Embedded<Tape>, time: Micros) -> Option<String> {
    let mut out = Vec::new();
    machine.now.mono += time;
    machine.tend_aligning(&mut out);
    endings(out).pop().map(|it| it.1.unwrap_err().to_string())
}

#[test]
fn alignment_gives_the_other_voters_ten_election_timeouts_to_commit() {
    let machine = &mut Hosts::of(3)[1];
    machine.align_states(1);
    assert_eq!([0, 20_000, 3_000_000].map(|time| align(machine, time)), [None, None, None]);
    assert!(align(machine, 20_000).unwrap().contains("the voters commit nothing without node 2"));
}

#[test]
fn alignment_appends_one_entry_and_gives_a_silent_follower_ten_minutes() {
    let mut hosts = Hosts::of(3);
    let (began, before) = (hosts.now, hosts[1].applied());
    hosts.muted.insert(2);
    hosts[1].align_states(1);
    hosts.step(1);
    hosts.run_for(100_000);
    let machine = &mut hosts[1];
    assert_eq!(machine.applied(), before + 1);
    machine.now.mono = began + 20_000;
    assert_eq!(align(machine, 600_000_000), None);
    assert!(align(machine, 20_000).unwrap().contains("node 2 makes no progress"));
}

#[test]
fn alignment_ends_as_soon_as_its_node_begins_to_stop() {
    let machine = &mut Hosts::of(3)[1];
    machine.align_states(1);
    machine.stop();
    assert!(align(machine, 0).unwrap().starts_with("no state was changed: this node stops"));
}

#[test]
fn step_that_was_not_woken_leaves_the_timer_of_the_node_alone() {
    let machine = &mut Hosts::of(1)[1];
    let now = machine.now;
    machine.node_wake = Some(now.mono);
    assert_eq!((endings(machine.step(now)), machine.node_wake), (vec![], Some(now.mono)));
}

#[test]
fn only_a_leader_gets_several_calls_as_one_request() {
    let mut hosts = Hosts::of(2);
    for (id, requests) in [(1, 1), (2, 2)] {
        let (machine, mut out) = (&mut hosts[id], Vec::new());
        batch_read(machine);
        batch_read(machine);
        machine.clerk.seal(READS, &mut out);
        assert_eq!(out.len(), requests);
    }
}

#[test]
fn calls_are_gathered_neither_in_lockstep_nor_during_a_stop() {
    let machine = &mut Hosts::of(1)[1];
    machine.node.options.gathering = 7;
    machine.supervise(Supervisor::LOCKSTEP);
    assert_eq!(machine.longest_gathering(), 0);
    machine.supervise(Supervisor::UNGUARDED);
    assert_eq!(machine.longest_gathering(), 7);
    machine.stop();
    assert_eq!(machine.longest_gathering(), 0);
}

#[test]
fn round_trips_are_measured_again_under_a_new_leader() {
    let mut hosts = Hosts::of(2);
    assert_eq!(hosts.call(1, Call::Write("a".into())), reply("1"));
    hosts.step(1);
    assert_ne!(hosts[1].clerk.load(WRITES).round_trip, Micros::MAX);
    assert_eq!(hosts.call(1, Call::Other(Request::Transfer(None))), Ok(Outcome::Transferred));
    assert_eq!(hosts[1].clerk.load(WRITES).round_trip, Micros::MAX);
}

#[test]
fn snapshot_is_requested_again_only_after_a_pause() {
    let machine = &mut Hosts::of(1)[1];
    machine.snapshot(1);
    for (time, requests) in [(0, 1), (19_999, 1), (1, 2)] {
        machine.now.mono += time;
        machine.tend_saving(&mut Vec::new());
        assert_eq!(machine.events.iter().filter(|it| matches!(it, Event::TakeSnapshot)).count(), requests);
    }
}
