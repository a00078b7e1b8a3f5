//! Tests of what a driver learns between two steps, and of the timers of calls.

use super::*;
use crate::clerk::runs::{READS, WRITES};

#[test]
fn refusal_between_two_steps_asks_for_a_step_even_after_the_end() {
    let machine = &mut Hosts::of(1)[1];
    machine.report(Event::Wake);
    machine.abort(&mut Vec::new());
    assert!(matches!(machine.queued_input(), ([], None, false)));
    machine.call(1, Call::Write("a".into()));
    assert_eq!(machine.deadline(), Some(machine.now.mono));
    assert_eq!(endings(machine.step(machine.now)), [(1, refused(Refused::Stopping))]);
}

/// Adds a read to the clerk's open batch, without a step of the node.
fn batch_read(machine: &mut Embedded<Tape>) {
    machine.clerk.step(
        machine.now.mono,
        clerk::Event::Call { tag: crate::node::embedded::Caller::Program(1), call: Call::Read("all".into()) },
    );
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
        |it| it.join_barrier(1, 1),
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
    machine.node.situation.now = machine.now;
    machine.tend_aligning(&mut out);
    machine.node.divergence.tend_overwriting(&mut lend!(machine.node));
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
fn step_that_is_early_or_was_not_woken_leaves_the_timer_of_the_node_alone() {
    let machine = &mut Hosts::of(1)[1];
    let now = machine.now;
    machine.node_wake = Some(now.mono);
    assert_eq!((endings(machine.step(now)), machine.node_wake), (vec![], Some(now.mono)));
    machine.node_wake = Some(now.mono + 1);
    machine.wake();
    assert_eq!((endings(machine.step(now)), machine.node_wake), (vec![], Some(now.mono + 1)));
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
    machine.node.situation.options.gathering = 7;
    machine.supervise(Supervisor::LOCKSTEP);
    assert_eq!(machine.longest_gathering(), 0);
    assert_eq!(machine.wake_for_pulse(), None, "a report would disturb the count of messages too");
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

#[test]
fn alignment_ends_if_its_node_leads_in_another_term() {
    let machine = &mut Hosts::of(3)[1];
    machine.align_states(1);
    machine.node.situation.term += 1;
    assert!(align(machine, 0).unwrap().contains("node 1 does not lead"));
}

#[test]
fn alignment_waits_while_its_node_collects_the_votes_of_a_transfer() {
    let machine = &mut Hosts::of(3)[1];
    machine.node.situation.role = crate::raft::Role::Candidate;
    machine.align_states(1);
    assert_eq!(align(machine, 0), None);
    machine.node.situation.role = crate::raft::Role::Follower;
    assert!(align(machine, 0).unwrap().contains("node 1 does not lead"));
}

#[test]
fn batch_of_calls_is_full_at_a_quarter_of_the_longest_entry() {
    let mut config = founder(1, 1);
    config.node.raft.max_entry_bytes = 4_000;
    assert_eq!(config.clerk().run_bytes, 1_000);
}

#[test]
fn lone_write_reaches_the_log_in_its_first_step() {
    let mut hosts = Hosts::of(1);
    assert_eq!(hosts.call(1, Call::Write("a".into())), reply("1"));
    let machine = &mut hosts[1];
    machine.call(1, Call::Write("b".into()));
    assert!(machine.step(machine.now).iter().any(|it| matches!(it, Action::Node(node::Action::Log(_)))));
}

#[test]
fn each_kind_of_input_asks_for_a_step_at_once() {
    use crate::codec::letter::{Content, Letter};
    let inputs: [fn(&mut Embedded<Tape>); 10] = [
        |it| it.gatherings[WRITES].wake_at = Some(0),
        |it| it.node.letters.push((1, Letter(Content::Aligned(1)))),
        |it| it.set_priority(1, NodeId(1), 3),
        |it| it.leave(1),
        |it| it.report(Event::Wake),
        |it| it.call(1, Call::Read("all".into())),
        |it| it.inspect(|_| {}),
        |it| it.read_local(1, "all".into(), Freshness::Any),
        |it| it.join_barrier(1, 1),
        |it| _ = it.accept(),
    ];
    for (row, input) in inputs.into_iter().enumerate() {
        let machine = &mut Hosts::of(1)[1];
        assert!(!machine.has_input());
        input(machine);
        assert!(machine.has_input(), "row {row}");
    }
}

#[test]
fn callers_that_are_answered_together_are_expected_back() {
    let mut hosts = Hosts::of(1);
    for tag in [1, 2] {
        hosts[1].call(tag, Call::Read("count".into()));
    }
    for _ in 0..9 {
        if hosts.done.is_empty() {
            hosts.step(1);
        }
    }
    assert_eq!((hosts.done.len(), hosts[1].is_gathering()), (2, true));
}
