//! Tests of blocked commands at the leader: when they are tried, in which order they run, and how they end.

use super::cluster::{config, reply, write};
use super::shelf::{HEAVY, Shelf};
use super::solo::{Solo, refused};
use crate::budget::WOKEN_READERS;
use crate::replica::queue::LogSpace;
use crate::replica::{Catalog, Config, Event, Outcome, Refused, Request};

fn leader() -> Solo<Shelf> {
    Solo::leader(config(1))
}

fn blocked(command: &'static str) -> Request {
    Request::Block { command: command.into(), is_query: false, waited: 0 }
}

fn reader(query: &'static str) -> Request {
    Request::Block { command: query.into(), is_query: true, waited: 0 }
}

#[test]
fn waiter_gets_no_entry_until_a_push_and_then_shares_its_commit() {
    let mut node = leader();
    let last = node.last();
    let [first, second] = node.send_all([(1, blocked("pop")), (2, blocked("pop"))]);
    assert_eq!((node.last(), node.is_impatient(), node.state().keeps_changes), (last, false, true));
    let push = node.send(write("push"));
    assert_eq!(node.last(), last + 2);
    node.settle();
    assert_eq!(node.ends(), [(push, reply("1")), (first, reply("popped"))]);
    node.tell([Event::Unblock { tag: first }, Event::Unblock { tag: second }]);
    assert_eq!((node.ends(), node.state().keeps_changes), (vec![(second, reply(""))], false));
}

#[test]
fn unannounced_change_wakes_a_waiter_once_it_is_applied() {
    let mut node = leader();
    let pop = node.send(blocked("pop"));
    let fill = node.send(write("fill"));
    node.sync();
    assert_eq!((node.ends(), node.is_impatient()), (vec![(fill, reply("1"))], true));
    node.settle();
    assert_eq!(node.ends(), [(pop, reply("popped"))]);
}

#[test]
fn waiter_gets_a_pushed_item_before_a_later_write_does() {
    for is_push_queued in [false, true] {
        let mut node = leader();
        let waiter = node.send(blocked("pop"));
        if is_push_queued {
            node.queue.queues_until = u64::MAX;
        }
        let [push, later] = node.send_all([(2, write("push")), (2, write("pop"))]);
        assert_eq!(node.last(), node.applied().index + 3, "one step appends all");
        node.settle();
        assert_eq!(node.ends(), [(push, reply("1")), (waiter, reply("popped")), (later, reply("empty"))]);
    }
}

#[test]
fn change_of_the_catalog_or_a_stop_ends_all_waiters() {
    let mut node = leader();
    let tags = node.send_all([(1, blocked("pop")), (2, reader("peek"))]);
    node.ask(node.amendment(&[(Catalog::MAXMEMORY, "9")]));
    assert_eq!(node.ends(), tags.map(|tag| (tag, reply(""))));
    let tags = node.send_all([(1, blocked("pop")), (2, reader("peek"))]);
    node.tell([Event::Stop]);
    assert_eq!(node.ends(), tags.map(|tag| (tag, refused(Refused::Stopping))));
}

#[test]
fn ready_waiter_stays_out_of_the_log_while_writes_are_held_or_the_leader_is_busy() {
    for (is_held, max_pending) in [(true, 9), (false, 1)] {
        let mut node = Solo::<Shelf>::leader(Config { max_pending, ..config(1) });
        let push = node.send(write("push"));
        if is_held {
            node.hold_queue_behind_log();
        }
        let (last, pop) = (node.last(), node.send(blocked("pop")));
        assert_eq!((node.last(), node.is_impatient(), node.ends()), (last, false, vec![]));
        node.settle();
        assert_eq!(node.ends(), [(push, reply("1")), (pop, reply("popped"))]);
    }
}

#[test]
fn step_tries_only_as_many_waiters_as_its_budget_allows() {
    // A try counts 1,000, and 20 for each byte of the command.
    let mut node = Solo::<Shelf>::leader(Config { step_work: 1_060, ..config(1) });
    node.send_all([(1, blocked("pop")), (2, blocked("pop"))]);
    node.tell([]);
    assert!(node.is_impatient(), "only a later time or a wake-up renews the budget");
    node.pass(1);
    assert!(!node.is_impatient());
}

#[test]
fn waiter_is_tried_only_when_the_fork_has_caught_up_with_the_log() {
    // The fork counts 2,000 for each entry, so the first step takes it only past the push.
    let mut node = Solo::<Shelf>::leader(Config { step_work: 2_000, ..config(1) });
    node.send_all([(1, write("push")), (1, write("pop"))]);
    let last = node.last();
    node.send(blocked("pop"));
    assert_eq!((node.last(), node.is_impatient()), (last, true));
    node.pass(1);
    assert_eq!((node.last(), node.is_impatient()), (last, false));
}

#[test]
fn waiter_that_takes_much_memory_is_applied_before_the_next_is_tried() {
    let mut node = leader();
    node.machine.state.items = 2;
    node.policy.memory_budget.limit = Some(256 << 20);
    let tags = node.send_all([(1, blocked("pop big")), (2, blocked("pop"))]);
    assert_eq!(node.last(), node.applied().index + 1);
    node.settle();
    assert_eq!(node.ends(), tags.map(|tag| (tag, reply("popped"))));
}

#[test]
fn ready_waiter_is_refused_if_the_log_has_no_space_for_it() {
    for (grows, why) in [(true, Refused::Busy), (false, Refused::DiskFull)] {
        let mut node = leader();
        node.machine.state.items = 1;
        node.set_log_space(LogSpace { bytes: 0, grows });
        assert_eq!((node.ask(blocked("pop")), node.state().items), (refused(why), 1));
    }
}

#[test]
fn reader_is_answered_from_the_state_that_made_it_ready() {
    let mut node = leader();
    let peek = node.send(reader("peek"));
    let [other, push, pop] = node.send_all([(2, write("other")), (2, write("push")), (2, write("pop"))]);
    node.sync();
    let expected = [(other, reply("0")), (push, reply("1")), (peek, reply("1")), (pop, reply("popped"))];
    assert_eq!(node.ends(), expected);
}

/// Another leader may have acknowledged a write that this node has not heard of.
#[test]
fn reader_that_is_ready_before_any_new_commit_must_read_again() {
    let mut node = leader();
    node.ask(write("push"));
    assert_eq!(node.ask(reader("peek")), reply(""));
}

#[test]
fn woken_reader_must_read_again_if_it_is_heavy_or_a_script() {
    for (query, expected) in [("peek", "1"), ("heavy", ""), ("script", "")] {
        let mut node = leader();
        node.defer_heavy_work(HEAVY);
        let tag = node.send(reader(query));
        node.ask(write("push"));
        assert_eq!(node.ends(), [(tag, reply(expected))], "{query}");
    }
}

#[test]
fn readers_that_one_entry_wakes_share_a_limit_on_their_replies() {
    let mut node = leader();
    node.machine.state.width = WOKEN_READERS - 1;
    let mut lengths = |requests| {
        node.send_all::<3>(requests);
        node.ask(write("push"));
        node.ask(write("pop"));
        let len =
            |(_, outcome)| if let Outcome::Reply(reply) = outcome { reply.len() } else { unreachable!() };
        Vec::from_iter(node.ends().into_iter().map(len))
    };
    assert_eq!(lengths(["wide", "peek", "peek"].map(|it| (1, reader(it)))), [WOKEN_READERS - 1, 1, 0]);
    assert_eq!(lengths(["peek"; 3].map(|it| (1, reader(it)))), [1; 3], "the limit begins anew");
}

#[test]
fn next_entry_waits_until_all_woken_readers_have_had_their_turn() {
    let mut node = Solo::<Shelf>::leader(Config { step_work: 1_000, ..config(1) });
    let [first, second] = node.send_all([(1, reader("peek")), (2, reader("peek"))]);
    assert!(node.is_impatient(), "the budget suffices for only one try");
    node.settle();
    let [push, pop] = node.send_all([(3, write("push")), (3, write("pop"))]);
    node.sync();
    assert_eq!(node.ends(), [(push, reply("1")), (first, reply("1"))]);
    node.settle();
    assert_eq!(node.ends(), [(second, reply("1")), (pop, reply("popped"))]);
}

#[test]
fn write_waits_until_each_new_waiter_has_been_tried() {
    let mut node = Solo::<Shelf>::leader(Config { step_work: 1_060, ..config(1) });
    node.send_all([(1, blocked("pop")), (2, blocked("pop")), (3, write("other"))]);
    assert_eq!(node.unapplied(), 0);
    node.pass(1);
    assert_eq!(node.unapplied(), 1);
}

#[test]
fn wake_up_renews_the_budget_for_tries_although_the_clock_stands_still() {
    let mut node = Solo::<Shelf>::leader(Config { step_work: 1_060, ..config(1) });
    node.send_all([(1, blocked("pop")), (2, blocked("pop"))]);
    node.pass(0);
    node.tell([]);
    assert!(!node.is_impatient());
}

#[test]
fn queued_write_stays_behind_a_woken_waiter_whose_try_needs_another_step() {
    let mut node = Solo::<Shelf>::leader(Config { step_work: 2_000, ..config(1) });
    let waiter = node.send(blocked("pop"));
    node.queue.queues_until = u64::MAX;
    node.now += 1;
    let [.., later] = node.send_all(["other", "push", "pop"].map(|it| (2, write(it))));
    node.settle();
    assert_eq!(node.ends()[2..], [(waiter, reply("popped")), (later, reply("empty"))]);
}
