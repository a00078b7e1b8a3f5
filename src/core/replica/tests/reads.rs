//! Tests of reads: their order, barriers, the budget for their replies, and when they count as delayed.

use super::cluster::{config, read, reply, write};
use super::shelf::Shelf;
use super::solo::{Solo, TIMEOUT, local};
use super::tasks::MILLISECOND;
use crate::raft::{self, Message, NodeId};
use crate::replica::pending::{Pending, Waiter};
use crate::replica::{Actions, Config, Event, Outcome, Request};

#[test]
fn local_read_of_a_supervised_state_does_not_overtake_reads_that_are_ready() {
    let mut node: Solo = Solo::leader(config(1));
    node.supervise(MILLISECOND);
    let [first, second] = node.send_all([(1, read()), (1, read())]);
    let third = node.send(local("all"));
    node.finish_task();
    node.settle();
    assert_eq!(node.ends(), [first, second, third].map(|tag| (tag, reply(""))));
}

/// A read that has given way to other clients has the index 0, because its own index is applied already.
#[test]
fn barrier_reports_its_read_index_or_else_the_applied_index() {
    for is_supervised in [false, true] {
        for (index, reported) in [(1, 1), (0, 2)] {
            let mut node: Solo = Solo::follower(config(1));
            if is_supervised {
                node.supervise(MILLISECOND);
            }
            let round = node.pending.open_round();
            node.pending.read(round, Waiter { tag: 7, client: 1, deadline: u64::MAX }, None);
            node.pending.round_ready(round, index);
            node.tell([]);
            assert_eq!(node.ends(), [(7, Outcome::Applied(reported))]);
        }
    }
}

#[test]
fn only_linearizable_reads_count_as_delayed_when_their_replies_reach_the_limit_of_a_step() {
    for (request, is_delayed) in [(local("all"), false), (read(), true)] {
        let mut node: Solo = Solo::leader(Config { read_reply_bytes: "a,".len(), ..config(1) });
        node.ask(write("a"));
        node.send_all([(); 3].map(|()| (1, request.clone())));
        assert_eq!(node.ends().len(), 1);
        node.pass(1);
        assert_eq!((node.ends().len(), node.busy_reading_until(node.now) == node.now), (1, is_delayed));
    }
}

#[test]
fn timeout_puts_only_the_entries_of_the_writes_that_it_ends_in_doubt() {
    let mut pending = Pending::default();
    for (index, deadline) in [(5, 4_999), (6, 5_000), (7, 5_001)] {
        let id = pending.propose(Waiter { tag: index, client: 1, deadline });
        pending.appended(id, index, 1);
    }
    assert_eq!(pending.expire(5_000, &mut Vec::new()), 6);
}

#[test]
fn leader_can_hold_reads_until_the_entry_of_a_write_that_has_timed_out_is_committed() {
    for (holds, seen) in [(false, ""), (true, "a,")] {
        let mut node: Solo = Solo::leader(config(1));
        if holds {
            node.hold_reads_behind_doubts();
        }
        let doubted = node.send(write("a"));
        node.pass(TIMEOUT);
        assert_eq!(node.ends(), [(doubted, Outcome::Undetermined)]);
        assert_eq!(node.ask(read()), reply(seen));
    }
}

#[test]
fn every_kind_of_read_counts_as_a_request_in_progress() {
    let mut node: Solo = Solo::follower(config(1));
    node.send_all([read(), Request::Barrier, Request::ReadIndex].map(|it| (1, it)));
    assert_eq!(node.load(), (0, 3));
}

/// An unapplied entry may prolong a key that would count as expired at the later time.
#[test]
fn reads_use_a_time_from_the_leader_only_once_its_index_is_applied() {
    let mut node = Solo::<Shelf>::follower(config(1));
    node.backlog.is_postponed = true;
    for (commit, read) in [(3, 800), (4, 850)] {
        node.follow(&["heavy"]);
        let message = Message::TimedHeartbeat { term: 1, round: commit, commit, time: 900, read };
        node.tell([Event::Receive { from: NodeId(2), message }]);
        if commit == 3 {
            // The replica remembers the time of each confirmed round, because the next time may need a later index.
            for read in [1, 2] {
                node.perform(raft::Action::ReadReady { read, index: commit }, &mut Actions::new()).unwrap();
            }
        }
    }
    assert_eq!(node.read_times.len(), 1);
    for expected in [(2, 0), (3, 800), (4, 850)] {
        node.see_time();
        assert_eq!((node.applied().index, node.machine.read_time), expected);
        node.pass(0);
    }
}
