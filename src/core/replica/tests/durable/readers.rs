//! Tests of the queries that run on the readers of a database, beside its batches.

use super::database::fail;
use super::*;
use crate::replica::tests::cluster::read;
use crate::replica::tests::solo::{TIMEOUT, write_of};
use crate::replica::{QUERY_LANES, Queries, Supervisor, Tag, panic_in};

fn live() -> Solo {
    leader_with(config(1), Readers::Live)
}

fn ask<const N: usize>(node: &mut Solo) -> [Tag; N] {
    node.send_all([(); N].map(|()| (1, local("all"))))
}

fn jobs(node: &mut Solo) -> Vec<Queries> {
    core::iter::from_fn(|| node.next_queries()).collect()
}

/// Runs `job`, and returns the outcomes that follow.
fn finish(node: &mut Solo, mut job: Queries) -> Vec<(Tag, Outcome)> {
    job.run();
    node.queries_done(job);
    node.tell([]);
    node.ends()
}

fn answered(node: &mut Solo, job: Queries) -> Vec<Tag> {
    finish(node, job).into_iter().map(|(tag, _)| tag).collect()
}

#[test]
fn frozen_reader_is_opened_by_a_batch_and_answers_only_until_the_next_entry() {
    let mut node = leader_with(config(1), Readers::Frozen);
    let [first] = ask(&mut node);
    assert!(node.next_queries().is_none());
    node.run_batch();
    let job = node.next_queries().unwrap();
    assert_eq!(finish(&mut node, job), [(first, reply(""))]);

    node.commit(write("a"));
    let [second] = ask(&mut node);
    assert!(node.next_queries().is_none());
    assert!(node.take_idle_readers().is_some() && node.take_idle_readers().is_none());
    node.run_batch();
    let job = node.next_queries().unwrap();
    assert!(node.take_idle_readers().is_none(), "one query needs one reader");
    assert_eq!(finish(&mut node, job), [(second, reply("a,"))]);
}

#[test]
fn frozen_readers_are_opened_for_busy_lanes_only_by_a_batch_that_has_entries() {
    let mut node = leader_with(config(1), Readers::Frozen);
    ask::<QUERY_LANES>(&mut node);
    node.run_batch();
    let mut running = jobs(&mut node);
    let [waiting] = ask(&mut node);
    assert_eq!((running.len(), node.run_batch()), (QUERY_LANES, None));
    node.commit(write("a"));
    finish(&mut node, running.remove(0));
    let job = node.next_queries().unwrap();
    assert_eq!(finish(&mut node, job), [(waiting, reply("a,"))]);
}

#[test]
fn live_reader_answers_during_a_batch_and_is_kept() {
    let mut node = live();
    node.commit(write("a"));
    let [tag] = ask(&mut node);
    assert!(node.run_batch().is_none() && node.take_idle_readers().is_none());
    node.send(write("b"));
    node.sync();
    let _batch = node.begin().unwrap();
    assert!(!node.is_querying_database());
    let job = node.next_queries().unwrap();
    assert!(node.next_queries().is_none() && node.is_querying_database());
    assert_eq!(finish(&mut node, job), [(tag, reply("a,"))]);
}

#[test]
fn waiting_queries_are_spread_over_the_free_lanes() {
    let mut node = live();
    let [a, b, c, d, e, f] = ask(&mut node);
    let found = Vec::from_iter(jobs(&mut node).into_iter().map(|job| answered(&mut node, job)));
    assert_eq!(found, [&[a, b][..], &[c, d], &[e], &[f]]);
}

#[test]
fn queries_of_a_slow_job_run_again_one_by_one_and_the_first_answer_counts() {
    let mut node = live();
    let [a, b, .., alone] = ask::<5>(&mut node);
    let [slow, second, third, slow_alone] = <[_; 4]>::try_from(jobs(&mut node)).ok().unwrap();
    for job in [second, third] {
        finish(&mut node, job);
    }
    node.pass(node.config.raft.heartbeat_interval);
    assert!(node.next_queries().is_none());
    node.pass(1);
    let [_, again] = <[_; 2]>::try_from(jobs(&mut node)).ok().unwrap();
    assert_eq!(answered(&mut node, again), [b]);
    assert!(node.next_queries().is_none(), "a query that runs alone is not repeated");
    assert_eq!((answered(&mut node, slow), answered(&mut node, slow_alone)), (vec![a], vec![alone]));
}

#[test]
fn barrier_does_not_wait_for_the_queries_that_run_on_readers() {
    let mut node = live();
    node.send(read());
    let barrier = node.send(Request::Barrier);
    assert_eq!(node.ends(), []);
    let _job = node.next_queries().unwrap();
    node.tell([]);
    assert_eq!(node.ends(), [(barrier, Outcome::Applied(node.last()))]);
}

#[test]
fn job_ends_early_after_an_error_or_once_its_replies_are_long() {
    let mut node = live();
    ask::<8>(&mut node);
    let mut job = node.next_queries().unwrap();
    fail("statement", false);
    job.run();
    assert!(job.error.is_some(), "the second query has not hidden the error of the first");

    let mut node = live();
    node.commit(write_of((4 << 20) - ",".len()));
    let [first, ..] = ask::<8>(&mut node);
    let job = node.next_queries().unwrap();
    assert_eq!(answered(&mut node, job), [first]);
}

#[test]
fn reader_whose_query_has_panicked_is_replaced_by_the_next_batch() {
    let mut node = live();
    node.supervise(Supervisor::new(|_| Some("oh".into())));
    ask::<1>(&mut node);
    let job = node.next_queries().unwrap();
    let [(_, Outcome::Reply(reply))] = &finish(&mut node, job)[..] else { panic!("no reply") };
    assert_eq!(panic_in(reply).as_deref(), Some("oh"));
    ask::<QUERY_LANES>(&mut node);
    assert_eq!(jobs(&mut node).len(), QUERY_LANES - 1);
    assert!(node.run_batch().is_some() && node.next_queries().is_some());
}

#[test]
fn queries_stall_when_no_lane_has_been_free_for_ten_election_timeouts() {
    let mut node = live();
    ask::<{ QUERY_LANES - 1 }>(&mut node);
    jobs(&mut node);
    let patience = 10 * node.config.raft.election_timeout;
    node.pass(TIMEOUT);
    assert_eq!(node.query_stall(), None);
    ask::<1>(&mut node);
    jobs(&mut node);
    node.pass(patience - 1);
    assert_eq!(node.query_stall(), None);
    node.pass(1);
    assert_eq!(node.query_stall(), Some(patience));
}

#[test]
fn job_of_an_earlier_replica_answers_nothing() {
    let mut earlier = live();
    ask::<1>(&mut earlier);
    let outdated = earlier.next_queries().unwrap();
    let mut node = live();
    node.pass(1);
    let [tag] = ask(&mut node);
    let job = node.next_queries().unwrap();
    assert_eq!((answered(&mut node, outdated), answered(&mut node, job)), (vec![], vec![tag]));
    assert_eq!((node.leftovers(), node.busy_reading_until(node.now)), (1, node.now));
}

#[test]
fn queries_of_slow_jobs_run_again_alone_even_if_only_one_lane_is_free() {
    let mut node = live();
    let tags = ask::<8>(&mut node);
    let last = jobs(&mut node).pop().unwrap();
    finish(&mut node, last);
    node.pass(node.config.raft.heartbeat_interval + 1);
    let again = node.next_queries().unwrap();
    assert_eq!(answered(&mut node, again), [tags[0]]);
}

#[test]
fn query_gets_only_one_job_whatever_the_order_of_the_tags() {
    let mut node = live();
    let event = |tag| Event::Request { tag, client: 1, deadline: u64::MAX, request: local("all") };
    node.tell(Vec::from_iter((1..=8).rev().map(event)));
    let found = Vec::from_iter(jobs(&mut node).into_iter().map(|job| answered(&mut node, job)));
    assert_eq!(found, [[8, 7], [6, 5], [4, 3], [2, 1]]);
}

#[test]
fn stall_of_the_queries_counts_from_the_newest_job_in_any_lane() {
    let mut node = live();
    ask::<QUERY_LANES>(&mut node);
    let first = jobs(&mut node).remove(0);
    node.pass(node.patience());
    finish(&mut node, first);
    ask::<1>(&mut node);
    assert_eq!((jobs(&mut node).len(), node.query_stall()), (1, None));
}
