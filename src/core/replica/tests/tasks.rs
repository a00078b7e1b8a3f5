//! Tests of work on other threads: heavy entries and queries, and the slow work of a supervised state.

use core::cell::Cell;

use super::cluster::{config, reply, write};
use super::shelf::{HEAVY, Shelf};
use super::solo::{Solo, TIMEOUT, local, refused};
use crate::replica::{Config, Event, Refused, Supervisor};

fn deferring(config: Config) -> Solo<Shelf> {
    let mut node = Solo::leader(config);
    node.defer_heavy_work(HEAVY);
    node
}

#[test]
fn heavy_query_runs_on_a_fork_and_delays_only_the_reads_of_its_client() {
    let mut node = deferring(config(1));
    let [heavy, behind, other] = node.send_all([(1, local("heavy")), (1, local("a")), (2, local("b"))]);
    assert_eq!(
        (node.ends(), node.has_long_read(1), node.has_long_read(2)),
        (vec![(other, reply("0"))], true, false)
    );
    assert_eq!(node.ask(write("push")), reply("1"));
    node.pass(2 * TIMEOUT);
    assert_eq!((node.ends(), node.load()), (vec![], (0, 2)));
    node.finish_task();
    assert_eq!(node.ends(), [(heavy, reply("0"))]);
    assert_eq!(Vec::from_iter(node.pending.waiters().map(|it| it.deadline)), [node.now + TIMEOUT]);
    node.settle();
    assert_eq!(node.ends(), [(behind, reply("1"))]);
}

#[test]
fn heavy_script_is_not_taken_for_a_heavy_query() {
    assert_eq!(deferring(config(1)).ask(local("heavy script")), reply("0"));
}

#[test]
fn stop_ends_a_heavy_query_and_the_reads_behind_it() {
    let mut node = deferring(config(1));
    let tags = node.send_all([(1, local("heavy")), (1, local("a"))]);
    node.tell([Event::Stop]);
    assert_eq!(node.ends(), tags.map(|tag| (tag, refused(Refused::Stopping))));
}

#[test]
fn state_that_cannot_fork_is_lent_to_heavy_queries_with_a_step_between_them() {
    let mut node = deferring(config(1));
    node.machine.state.cannot_fork = true;
    let [first, second] = node.send_all([(1, local("heavy")), (2, local("heavy"))]);
    assert!(node.is_state_lent() && !node.is_impatient());
    node.finish_task();
    assert_eq!(
        (node.ends(), node.is_state_lent(), node.is_impatient()),
        (vec![(first, reply("0"))], false, true)
    );
    node.pass(0);
    node.finish_task();
    assert_eq!(node.ends(), [(second, reply("0"))]);
}

#[test]
fn task_names_its_entry_and_the_replica_has_no_view_meanwhile() {
    let mut node = deferring(config(1));
    assert_eq!(node.view().map(|(point, _)| point.last), Some(node.applied()));
    node.send(write("heavy"));
    node.settle();
    assert_eq!(node.task().unwrap().entry(), Some(node.last()));
    assert!(node.view().is_none());
}

#[test]
fn heavy_entries_make_a_snapshot_due_after_ten_seconds_and_the_time_to_save_it() {
    for (time, saved) in [(11_000_000, 0), (11_000_001, 1)] {
        let mut node = deferring(Config { snapshot_log_bytes: Some(1 << 30), ..config(1) });
        node.machine.state.usage.bytes = Some(50_000_000);
        node.send(write("heavy"));
        node.settle();
        node.now += time;
        node.finish_task();
        assert_eq!(node.saved(), saved);
    }
}

thread_local! {
    static NANOS: Cell<u64> = const { Cell::new(0) };
}

/// A supervisor to which all work seems to take a millisecond.
pub(super) const MILLISECOND: Supervisor =
    Supervisor::UNGUARDED.stopwatch(|| NANOS.replace(NANOS.get() + 1_000_000));

#[test]
fn entry_counts_against_the_budget_with_its_estimate_or_its_measured_time_whichever_is_higher() {
    for (command, work) in [("toil 400000", 1_000_000), ("toil 1500000", 1_500_000)] {
        let mut node: Solo = Solo::follower(config(1));
        node.supervise(MILLISECOND);
        node.follow(&[command]);
        node.finish_task();
        let before = node.work()[0].total;
        node.follow(&[command]);
        assert_eq!((node.work()[0].total - before, node.state().items().len()), (work, 2));
    }
}

#[test]
fn slow_query_that_has_timed_out_is_not_answered_again_by_its_task() {
    let mut node = Solo::<Shelf>::leader(config(1));
    node.supervise(MILLISECOND);
    let tag = node.send(local("new"));
    node.pass(TIMEOUT);
    node.finish_task();
    assert_eq!(node.ends(), [(tag, refused(Refused::TimedOut))]);
}
