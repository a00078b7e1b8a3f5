//! Tests of work on other threads: heavy entries and queries, and the slow work of a supervised state.

use core::cell::Cell;

use bytes::BytesMut;

use super::cluster::{config, reply, write};
use super::seams::entry;
use super::shelf::{HEAVY, Shelf};
use super::solo::{Solo, TIMEOUT, local, refused};
use crate::raft::{self, Entry, EntryKind, NodeId, Role, RoleChange};
use crate::replica::envelope::Envelope;
use crate::replica::state_machine::StateMachine;
use crate::replica::{
    Action, Actions, Config, Event, Fingerprint, Kind, Origin, Refused, Request, Signed, Supervisor,
};
use crate::time::Now;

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
    assert_eq!((node.ends(), node.load()), (vec![(behind, reply("1"))], (0, 0)));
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
    assert_eq!((node.busy_with(), node.busy_reading_until(node.now)), (Some((None, node.now)), node.now));
}

#[test]
fn heavy_entries_make_a_snapshot_due_after_ten_seconds_and_the_time_to_save_it() {
    for (is_on, time, saved) in [(true, 11_000_000, 0), (true, 11_000_001, 1), (false, 11_000_001, 0)] {
        let mut node = deferring(Config { snapshot_log_bytes: is_on.then_some(1 << 30), ..config(1) });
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

#[test]
fn next_heavy_entry_waits_for_one_step_and_does_not_begin_at_a_stopping_node() {
    for is_stopping in [false, true] {
        let mut node = Solo::<Shelf>::follower(config(1));
        node.defer_heavy_work(HEAVY);
        node.config.step_work = u64::MAX;
        node.follow(&["heavy"; 2]);
        node.finish_task();
        assert!(node.task().is_none());
        assert!(!node.pauses_between_batches());
        node.tell([if is_stopping { Event::Stop } else { Event::Wake }]);
        assert_eq!((node.task().is_none(), node.is_impatient()), (is_stopping, false));
    }
}

#[test]
fn task_of_a_supervised_state_extends_deadlines_only_if_the_driver_defers_heavy_work() {
    for defers in [false, true] {
        let mut node = Solo::<Shelf>::follower(config(1));
        node.supervise(MILLISECOND);
        if defers {
            node.defer_heavy_work(HEAVY);
        }
        node.follow(&["heavy"]);
        let (now, interval) = (node.now, node.config.raft.heartbeat_interval);
        let extensions = [interval - 1, interval].map(|time| node.begin_step(Now::new(now + time, 0)));
        assert_eq!(extensions, [None, defers.then_some(interval)]);
    }
}

#[test]
fn pause_of_the_leader_extends_deadlines_unless_the_follower_counts_a_pause_of_its_own() {
    for (defers, command, is_extended) in
        [(true, "push", true), (true, "heavy", false), (false, "push", false)]
    {
        let mut node = Solo::<Shelf>::follower(config(1));
        if defers {
            node.defer_heavy_work(HEAVY);
        }
        node.follow(&[command]);
        node.note_pause(TIMEOUT);
        let now = Now::new(node.now, 0);
        assert_eq!(node.begin_step(now), is_extended.then_some(TIMEOUT));
    }
}

#[test]
fn unapplied_light_writes_may_add_up_to_sixteen_heavy_ones() {
    let mut node: Solo = Solo::leader(config(1));
    node.defer_heavy_work(1_000);
    node.ask(write("toil 800"));
    node.send_all([(); 22].map(|()| (1, write("toil 800"))));
    assert_eq!(node.unapplied(), 20);
}

#[test]
fn new_leader_holds_writes_back_only_if_an_unapplied_entry_precedes_its_own() {
    for (defers, entries, is_held) in [(true, 1, false), (true, 2, true), (false, 2, false)] {
        let mut node = if defers { deferring(config(1)) } else { Solo::leader(config(1)) };
        for _ in 0..entries {
            node.send(write("push"));
        }
        let (change, mut out) =
            (RoleChange { role: Role::Leader, term: 1, leader: Some(NodeId(1)) }, Actions::new());
        node.perform(raft::Action::RoleChanged(change), &mut out).unwrap();
        assert!(matches!(out.iter().next(), Some(Action::RoleChanged(it)) if *it == change));
        assert_eq!(node.is_queue_held(), is_held);
    }
}

#[test]
fn supervised_follower_stores_first_if_eight_entries_or_32_kib_are_committed_at_once() {
    let mut node: Solo = Solo::follower(config(1));
    node.supervise(MILLISECOND);
    let long = (32 << 10) - entry(1, 1, b"").packed_len();
    for (count, len, waits) in [(7, 1, false), (8, 1, true), (1, long - 1, false), (1, long, true)] {
        let entries = (1..=count).map(|index| entry(1, index, &vec![0; len])).collect();
        assert_eq!(node.may_postpone(&entries), waits);
    }
}

#[test]
fn sample_of_a_supervised_state_is_taken_by_a_task() {
    let mut node = Solo::<Shelf>::follower(config(1));
    node.supervise(MILLISECOND);
    node.ask_for_sample(2);
    node.tell([]);
    assert!(node.take_sample().is_none());
    node.finish_task();
    let mut sample = node.take_sample().unwrap();
    sample.run();
    assert_eq!(
        (sample.index, sample.pause, sample.fingerprint),
        (2, 1_000_000, Some(Fingerprint::default()))
    );
    assert!(node.supervised.as_ref().unwrap().stand_in.is_some(), "the next task needs no new stand-in");
}

#[test]
fn reads_count_as_delayed_until_the_step_after_the_end_of_a_task() {
    let mut node = deferring(config(1));
    node.send(write("heavy"));
    node.settle();
    node.finish_task();
    assert_eq!(node.busy_reading_until(node.now), node.now);
    node.pass(1);
    node.pass(1);
    assert_eq!(node.busy_reading_until(node.now), node.now - 1);
}

#[test]
fn heavy_query_that_waits_for_a_lent_state_asks_for_no_step() {
    let mut node = deferring(config(1));
    let [first, ..] = node.send_all([(1, local("heavy")), (2, local("heavy")), (3, write("heavy"))]);
    node.settle();
    node.finish_task();
    assert_eq!((node.ends(), node.is_impatient()), (vec![(first, reply("0"))], false));
}

#[test]
fn follower_gets_the_reply_to_a_heavy_write_that_it_has_forwarded() {
    let (mut node, origin): (Solo, _) = (Solo::follower(config(1)), Origin { process: 7, tag: 5 });
    node.defer_heavy_work(1_000);
    node.await_forwarded(Some((origin, 1)));
    let signed = Signed { owner: None, origin: Some(origin), request: Request::MARKER };
    node.receive(vec![Envelope::Write(b"toil 1000").encode_signed(&signed, &mut BytesMut::new())]);
    node.finish_task();
    assert_eq!(node.ends(), [(5, reply("1"))]);
}

#[test]
fn only_a_command_entry_is_heavy() {
    let heavy = |kind| deferring(config(1)).heavy.defers(&Entry { kind, ..entry(1, 1, b"") }, HEAVY);
    assert_eq!([EntryKind::Command, EntryKind::Clock].map(heavy), [true, false]);
}

#[test]
fn kind_that_has_been_slow_in_a_step_runs_as_a_task_the_next_time() {
    let mut node = Solo::<Shelf>::follower(config(1));
    node.supervise(Supervisor::UNGUARDED.stopwatch(|| NANOS.replace(NANOS.get() + 20_000_000)));
    node.note_cost(Kind::of_query(&Shelf::KIND, b"a"), 0);
    for is_task in [false, true] {
        node.send(local("a"));
        assert_eq!(node.task().is_some(), is_task);
    }
}

/// The simulator checks that only the last command or query of a step crosses the budget.
#[cfg(feature = "sim")]
#[test]
fn work_counters_tell_the_last_entry_or_query_apart_from_those_before_it() {
    for threshold in [u64::MAX, 7] {
        let mut node: Solo = Solo::follower(config(1));
        let [applying, reading] = node.work();
        node.send_all([(1, local("toil 2")), (1, local("toil 3"))]);
        node.defer_heavy_work(threshold);
        node.follow(&["toil 5", "toil 7"]);
        if node.is_state_lent() {
            node.finish_task();
        }
        assert_eq!(
            (node.work()[0].before_last_task(&applying), node.work()[0].total - applying.total),
            (5, 12)
        );
        assert_eq!(node.work()[1].before_last_task(&reading), 2);
    }
}
