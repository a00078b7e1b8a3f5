//! Tests of what a replica does for a cache and for subscribers: evictions, and the messages of entries.

use bytes::BytesMut;

use super::cluster::{config, reply, write};
use super::shelf::{HEAVY, Shelf};
use super::solo::{Solo, local};
use crate::budget::MemoryBudget;
use crate::redis::pubsub::{Audience, Scope, Topic};
use crate::replica::envelope::Envelope;
use crate::replica::queue::LogSpace;
use crate::replica::{Catalog, ENTRY_OVERHEAD, Event, MemoryLimit, Request, Wrapped};

const MAXMEMORY: u64 = 1_000;

fn leader() -> Solo<Shelf> {
    let mut node = Solo::leader(config(1));
    node.ask(node.amendment(&[(Catalog::MAXMEMORY, "1000"), (Catalog::MAXMEMORY_POLICY, "allkeys-lru")]));
    node
}

fn follower() -> Solo<Shelf> {
    let mut node = Solo::follower(config(1));
    node.evictions.limit = MemoryLimit::new(MAXMEMORY, true);
    node
}

/// Runs a step, and returns the growth that the evictor is told to expect, and whether its nominations are applied.
fn demand(node: &mut Solo<Shelf>) -> Option<(i64, bool)> {
    node.machine.state.cache.demand = None;
    node.tell([]);
    node.state().cache.demand.map(|it| (it.coming, it.is_settled))
}

#[test]
fn evictor_expects_the_growth_of_each_write_until_that_is_applied() {
    let mut node = leader();
    node.send_all([(1, write("push")), (1, local("a query adds nothing"))]);
    assert_eq!(node.state().cache.demand.unwrap().coming, 4);
    node.send(Request::Wrapped(Wrapped(Envelope::Write(b"other").encode(&mut BytesMut::new()))));
    assert_eq!(demand(&mut node), Some((9, true)));
    node.sync();
    assert_eq!(demand(&mut node), Some((0, true)));
}

#[test]
fn nomination_precedes_the_writes_of_its_step_and_counts_until_it_is_applied() {
    let mut node = leader();
    node.machine.state.items = 1;
    node.machine.state.cache.victims = Some(30);
    let pop = node.send(write("pop"));
    assert_eq!(demand(&mut node), Some((3 - 30, false)));
    node.sync();
    assert_eq!((node.ends(), demand(&mut node)), (vec![(pop, reply("empty"))], Some((0, true))));
}

#[test]
fn nomination_gets_only_the_log_space_that_the_writes_of_its_step_leave() {
    let mut node = leader();
    node.set_log_space(LogSpace { bytes: 1_000, grows: false });
    node.send(write("push"));
    assert_eq!(node.state().cache.demand.unwrap().max_len, 1_000 - "\x01push".len() - 2 * ENTRY_OVERHEAD);
}

#[test]
fn nothing_is_nominated_by_a_node_that_may_not_append() {
    let hindrances: [fn(&mut Solo<Shelf>); 5] = [
        |node| *node = follower(),
        |node| node.tell([Event::Stop]),
        |node| node.tell([Event::DiskRoom(false)]),
        |node| node.hold_own_commands(true),
        |node| {
            node.send(write("push"));
            node.hold_queue_behind_log();
        },
    ];
    for (case, hinder) in hindrances.into_iter().enumerate() {
        let mut node = leader();
        hinder(&mut node);
        assert_eq!(demand(&mut node), None, "{case}");
    }
}

#[test]
fn leader_asks_once_more_for_victims_when_an_entry_leaves_the_data_far_above_the_limit() {
    for (excess, is_impatient) in [(64 << 10, false), ((64 << 10) + 1, true)] {
        let mut node = leader();
        node.machine.state.usage.bytes = Some(MAXMEMORY + excess);
        node.send(write("push"));
        node.sync();
        assert_eq!(node.is_impatient(), is_impatient);
        node.pass(0);
        assert!(!node.is_impatient());
    }
}

#[test]
fn every_node_notes_its_reads_and_only_a_follower_keeps_them_for_a_report() {
    for (mut node, unreported) in [(leader(), &[][..]), (follower(), &[7, 8])] {
        for key in [7, 8] {
            node.machine.state.cache.reads.push(key);
            node.tell([]);
        }
        node.note_reads(&[9]);
        assert_eq!(node.state().cache.noted, [7, 8, 9]);
        assert_eq!(node.unreported_reads(), unreported);
    }
}

#[test]
fn work_of_evictions_counts_against_the_budget_of_a_step() {
    let mut node = leader();
    node.machine.state.cache.work = node.config.step_work;
    let [first, _] = node.send_all([(1, write("push")), (1, write("push"))]);
    node.sync();
    assert_eq!(node.ends(), [(first, reply("1"))]);
}

pub(super) fn audience(channel: &str) -> Audience {
    let mut audience = Audience::default();
    audience.recount(&Topic::new(Scope::Channel, channel.as_bytes()), 0, 1);
    audience
}

#[test]
fn node_with_subscribers_collects_the_entries_that_have_published_or_dropped_a_message() {
    let mut node = Solo::<Shelf>::follower(config(1));
    node.set_audience(audience("c"), true);
    node.follow(&["publish", "push", "flood"]);
    let found = node.take_messages().into_iter().map(|it| (it.index, it.messages.len(), it.has_gap));
    assert_eq!(Vec::from_iter(found), [(3, 1, false), (5, 0, true)]);
}

#[test]
fn keyspace_events_are_created_only_while_somebody_may_hear_them() {
    let mut node = Solo::<Shelf>::leader(config(1));
    node.ask(node.amendment(&[(Catalog::KEYSPACE_EVENTS, "KA")]));
    for (channel, events) in [("c", &b""[..]), ("__keyspace@0__:k", b"KA")] {
        node.set_audience(audience(channel), true);
        assert_eq!(node.state().events.as_deref(), Some(events));
        assert_eq!(node.scripts.audience.message_limit().map(|(events, _)| events), Some(events));
    }
    node.set_audience(audience("c"), false);
    assert_eq!(node.state().events, None);
}

#[test]
fn memory_for_the_messages_of_an_entry_follows_the_budget() {
    let mut node = Solo::<Shelf>::follower(config(1));
    node.set_audience(audience("c"), true);
    let mut budget = MemoryBudget::default();
    budget.limit = Some(256 << 20);
    node.set_allowance(budget);
    assert_eq!(node.state().message_bytes, budget.most_for_messages());
}

#[test]
fn growth_of_an_applied_step_stops_counting_while_a_later_step_is_unapplied() {
    let mut node = leader();
    node.machine.state.cache.work = node.config.step_work;
    node.send(write("push"));
    node.send(write("other"));
    node.sync();
    assert_eq!(demand(&mut node), Some((5, true)));
}

#[test]
fn only_a_key_that_the_command_has_written_is_invalidated_under_its_tag() {
    let mut node = Solo::<Shelf>::leader(config(1));
    node.keep_invalidated(true);
    let tag = node.send(write("push"));
    node.sync();
    assert_eq!(
        node.take_invalidated(),
        [(Some("written".into()), Some(tag)), (Some("expired".into()), None)]
    );
}

#[test]
fn state_that_returns_from_a_task_learns_of_the_subscribers_that_came_meanwhile() {
    let mut node = Solo::<Shelf>::follower(config(1));
    node.defer_heavy_work(HEAVY);
    node.follow(&["heavy"]);
    node.set_audience(audience("c"), true);
    node.finish_task();
    assert_eq!(node.state().events.as_deref(), Some(&[][..]));
}

#[test]
fn evictor_is_left_alone_without_an_eviction_policy() {
    assert_eq!(demand(&mut Solo::leader(config(1))), None);
}
