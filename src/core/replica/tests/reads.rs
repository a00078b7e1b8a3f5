//! Tests of reads: their order, barriers, the budget for their replies, and when they count as delayed.

use super::cluster::{config, read, reply, write};
use super::shelf::{HEAVY, Shelf};
use super::solo::{START, Solo, TIMEOUT, local, refused};
use super::tasks::MILLISECOND;
use crate::raft::{self, Message, NodeId, Version};
use crate::replica::pending::{Pending, Waiter};
use crate::replica::state_machine::StateMachine;
use crate::replica::{Actions, Config, Event, Kind, Outcome, Refused, Request};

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
            node.pending.read(round, Waiter { tag: 7, client: 1, since: 0, deadline: u64::MAX }, None);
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
        let id = pending.propose(Waiter { tag: index, client: 1, since: 0, deadline });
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
        let replica = &mut *node;
        replica.read_times.advance(&replica.raft, &mut replica.machine);
        assert_eq!((node.applied().index, node.machine.read_time), expected);
        node.pass(0);
    }
}

fn waiter(tag: u64) -> Waiter {
    Waiter { tag, client: tag, since: 0, deadline: u64::MAX }
}

/// Adds a read whose round has ended with `index`.
fn confirm(pending: &mut Pending, tag: u64, index: u64, query: Option<&'static str>) {
    let round = pending.open_round();
    pending.read(round, waiter(tag), query.map(Into::into));
    pending.round_ready(round, index);
}

#[test]
fn every_kind_of_request_ends_at_its_deadline_among_requests_with_later_deadlines() {
    type Case = (fn(&mut Pending, Waiter), Outcome);
    let cases: [Case; 3] = [
        (|pending, waiter| _ = pending.transfer(waiter), Outcome::Undetermined),
        (|pending, waiter| _ = pending.propose(waiter), Outcome::Undetermined),
        (|pending, waiter| pending.ask_index(1, waiter), refused(Refused::TimedOut)),
    ];
    for (add, outcome) in cases {
        let (mut pending, mut ended) = (Pending::default(), Vec::new());
        for (tag, deadline) in [(2, 9_000), (1, 5_000), (3, 9_000)] {
            add(&mut pending, Waiter { deadline, ..waiter(tag) });
        }
        pending.expire(5_000, &mut ended);
        assert_eq!((ended, pending.len()), (vec![(1, outcome)], 2));
    }
}

#[test]
fn barrier_passes_only_once_its_index_is_applied() {
    let mut pending = Pending::default();
    confirm(&mut pending, 1, 5, None);
    assert_eq!([4, 5].map(|applied| pending.take_barrier(applied, 0)), [None, Some((1, 5))]);
}

#[test]
fn reads_that_have_given_way_stay_ahead_of_a_later_local_read() {
    let mut pending = Pending::default();
    confirm(&mut pending, 1, 5, Some("a"));
    confirm(&mut pending, 2, 7, Some("a"));
    pending.give_way(1, 7);
    pending.read_local(waiter(3), "a".into(), 0);
    assert_eq!(Vec::from_iter(pending.tagged_queries(7).map(|(tag, _)| tag)), [2, 1, 3]);
}

#[test]
fn read_does_not_wait_for_a_heavy_entry_after_its_index() {
    let mut node = Solo::<Shelf>::follower(config(1));
    node.defer_heavy_work(HEAVY);
    confirm(&mut node.pending, 1, 3, Some("a"));
    node.follow(&["push", "heavy"]);
    assert_eq!(node.ends(), [(1, reply("1"))]);
}

#[test]
fn local_and_linearizable_reads_get_the_time_that_the_leader_has_confirmed() {
    let mut node = Solo::<Shelf>::follower(config(1));
    node.hear_read_time(800);
    assert_eq!(node.ask(local("time")), reply("800"));
    node.follow(&["push"]);
    node.hear_read_time(850);
    confirm(&mut node.pending, 9, 3, Some("time"));
    node.tell([]);
    assert_eq!(node.ends(), [(9, reply("850"))]);
}

#[test]
fn query_gets_the_wall_clock_of_its_step_before_cluster_version_3() {
    let mut node = Solo::<Shelf>::follower(config(1));
    node.machine.version = Version::new(2, 0);
    node.now += 5_000;
    assert_eq!(node.ask(local("time")), reply("1005"));
}

#[test]
fn read_waits_for_the_index_from_which_its_time_is_valid() {
    let mut node = Solo::<Shelf>::follower(config(1));
    node.perform(raft::Action::ReadReady { read: 0, index: 2 }, &mut Actions::new()).unwrap();
    assert_eq!(node.read_times.len(), 0, "no time is known yet");
    node.backlog.is_postponed = true;
    node.follow(&["push"]);
    node.hear_read_time(800);
    node.pending.read(1, waiter(1), None);
    node.perform(raft::Action::ReadReady { read: 1, index: 2 }, &mut Actions::new()).unwrap();
    assert_eq!(node.pending.next_read_index(), Some(3));
}

#[test]
fn time_of_reads_stands_still_only_behind_an_uncommitted_command_that_may_prolong_a_key() {
    for (command, advances) in [("push", true), ("fill", false)] {
        let mut node = Solo::<Shelf>::leader(config(1));
        node.send(write(command));
        assert_eq!(node.do_reads_advance(), advances);
    }
}

#[test]
fn shared_reply_replaces_what_its_query_has_written_and_counts_against_the_limit_of_a_step() {
    let mut node = Solo::<Shelf>::follower(Config { read_reply_bytes: "shared".len(), ..config(1) });
    let [first, _] = node.send_all([(1, local("shared")), (1, local("shared"))]);
    assert_eq!(node.ends(), [(first, reply("shared"))]);
    node.begin_step(START);
    node.answer(waiter(9), &"shared".into(), &mut Actions::new());
    assert_eq!(node.replies.mark(), 0);
}

#[test]
fn measured_time_of_queries_counts_against_the_budget_and_delays_the_other_reads() {
    let mut node = Solo::<Shelf>::follower(config(1));
    node.supervise(MILLISECOND);
    node.note_cost(Kind::of_query(&Shelf::KIND, b"a"), 0);
    node.send_all([(); 3].map(|()| (1, local("a"))));
    assert_eq!((node.ends().len(), node.busy_reading_until(node.now)), (2, node.now));
}
