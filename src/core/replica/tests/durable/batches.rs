//! Tests of the batches of a database: when one is due, what it does, and how it fails.

use bytes::{Bytes, BytesMut};

use super::database::fail;
use super::*;
use crate::raft::{DiskTrouble, Fault, StateHealth};
use crate::redis::pubsub::Audience;
use crate::replica::envelope::Envelope;
use crate::replica::tests::solo::{TIMEOUT, write_of};
use crate::replica::tests::stalls::health_after;
use crate::replica::tests::tasks::MILLISECOND;
use crate::replica::tests::visits::Visitor;
use crate::replica::{Actions, Catalog, Failure, Fingerprint};

/// The length of the replies at which a batch ends.
const REPLY_BYTES: usize = 4 << 20;

#[test]
fn committed_entry_is_applied_only_once_the_own_log_holds_it_durably() {
    let mut node = follower();
    node.receive(vec![Bytes::from_static(b"\x01a")]);
    assert_eq!((node.run_batch(), node.is_impatient()), (None, false));
    node.sync();
    assert_eq!((node.run_batch().unwrap(), node.items()), ("begin commit".into(), "a".into()));
    assert_eq!(node.run_batch(), None);
}

#[test]
fn reply_waits_for_its_batch_and_the_database_then_stays_for_one_step() {
    let mut node = leader();
    let first = node.send(write("a"));
    node.sync();
    let batch = node.begin().unwrap();
    let second = node.send(write("b"));
    node.sync();
    assert!(node.begin().is_none() && node.export().is_none() && node.is_database_busy());
    assert_eq!((node.ends(), node.is_impatient()), (vec![], false));
    node.finish(batch);
    assert_eq!((node.ends(), node.is_impatient()), (vec![(first, reply("1"))], true));
    assert!(node.next_batch(None).is_none() && node.export().is_some());
    node.run_batch();
    assert_eq!((node.ends(), node.is_impatient()), (vec![(second, reply("2"))], false));
}

#[test]
fn any_work_that_waits_after_a_batch_asks_for_the_next_step_at_once() {
    let jobs: [fn(&mut Solo); 4] = [
        |node| _ = node.send(local("all")),
        |node| Visitor::new().look(node),
        |node| node.ask_for_sample(3),
        |node| node.tell([Event::TakeSnapshot]),
    ];
    for (case, add) in jobs.into_iter().enumerate() {
        let mut node = follower();
        node.follow(&["a"]);
        let batch = node.begin().unwrap();
        add(&mut node);
        node.finish(batch);
        assert!(node.pauses_between_batches() && node.run_batch().is_some(), "{case}");
        assert!(!node.pauses_between_batches() && node.run_batch().is_none(), "{case}");
    }
}

#[test]
fn failed_batch_stops_at_the_error_and_keeps_only_a_damaged_database_for_an_import() {
    let cases = [
        ("begin", "begin", None),
        ("statement", "begin", Some(3)),
        ("commit", "begin commit", None),
        ("sync", "begin commit sync", None),
    ];
    for (call, expected, interrupted) in cases {
        for is_damage in [false, true] {
            let mut node = follower();
            node.follow(&["a", "b"]);
            node.tell([Event::TakeSnapshot]);
            let mut batch = node.begin().unwrap();
            fail(call, is_damage);
            batch.run();
            assert!(matches!(batch.take_failure(), Some(Failure::State(_))));
            assert_eq!((&*calls(), batch.interrupted_entry()), (expected, interrupted));
            assert_eq!(batch.into_database().is_some(), is_damage);
        }
    }
}

#[test]
fn failed_query_fails_its_batch_before_any_entry() {
    let mut node = follower();
    node.follow(&["a"]);
    node.send(local("all"));
    let mut batch = node.begin().unwrap();
    fail("statement", false);
    batch.run();
    assert_eq!((batch.take_failure().is_some(), &*calls()), (true, ""));
}

#[test]
fn batch_with_an_unknown_entry_is_not_committed() {
    let mut node = follower();
    node.receive(vec![Bytes::from_static(b"\xee")]);
    node.sync();
    let mut batch = node.begin().unwrap();
    batch.run();
    assert!(matches!(batch.take_failure(), Some(Failure::Entry(Fault::Outdated { .. }))));
    assert!(calls() == "begin" && batch.refused_entry().is_some_and(|it| it.contains("at index 3")));
    assert!(batch.into_database().is_none());
}

#[test]
fn fragment_waits_for_the_last_entry_of_its_request() {
    let mut node = follower();
    let batches = [Envelope::Part { offset: 0, bytes: b"\x01a" }, Envelope::Join { len: 2 }].map(|it| {
        node.receive(vec![it.encode(&mut BytesMut::new())]);
        node.sync();
        node.run_batch()
    });
    assert_eq!((batches, &*node.items()), ([None, Some("begin commit".into())], "a"));
}

#[test]
fn batch_ends_when_the_database_says_that_it_is_full() {
    let mut node = follower();
    disk(|it| it.is_batch_full = true);
    node.follow(&["a", "b"]);
    for items in ["a", "a,b"] {
        assert_eq!((node.run_batch().unwrap(), &*node.items()), ("begin commit".into(), items));
    }
}

#[test]
fn batch_takes_no_further_command_or_query_once_its_replies_are_long() {
    let mut node = leader();
    node.commit(write_of(REPLY_BYTES - ",all,".len()));
    node.send_all([(1, write("all")), (1, write("a"))]);
    node.sync();
    node.run_batch();
    assert_eq!(node.ends().len(), 1);

    // A quick batch with one query allows the next batch two.
    let mut node = leader();
    node.commit(write_of(REPLY_BYTES - ",".len()));
    node.send_all(["count", "all", "count"].map(|query| (1, local(query))));
    for _ in 0..3 {
        node.run_batch();
        assert_eq!(node.ends().len(), 1);
    }
}

#[test]
fn database_syncs_before_each_checkpoint_which_is_due_after_an_eighth_of_the_log_limit() {
    let mut node = follower();
    node.tell([Event::TakeSnapshot]);
    assert_eq!(node.run_batch().unwrap(), "sync");
    // The entry of a command of one byte has 34 bytes.
    node.config.snapshot_log_bytes = Some(8 * 2 * 34);
    for (calls, checkpoint) in [("begin commit", 2), ("begin commit sync", 4), ("begin commit", 4)] {
        node.follow(&["a"]);
        assert_eq!(node.run_batch().unwrap(), calls);
        assert_eq!(node.status().snapshot.map(|it| it.last.index), Some(checkpoint));
    }
    assert_eq!(node.saved(), 0);
}

#[test]
fn stopping_replica_applies_nothing_and_syncs_once_if_it_has_unsynced_commits() {
    for is_synced in [false, true] {
        let mut node = follower();
        if is_synced {
            node.tell([Event::TakeSnapshot]);
        }
        // A batch without entries neither adds an unsynced commit nor removes one.
        for _ in 0..2 {
            node.send(local("all"));
            node.run_batch();
        }
        node.follow(&["a"]);
        node.tell([Event::Stop]);
        assert_eq!(node.is_database_busy(), !is_synced);
        assert_eq!(node.run_batch(), (!is_synced).then(|| "sync".into()));
        assert_eq!((node.run_batch(), node.is_database_busy()), (None, false));
        assert_eq!(node.into_replica().into_database().unwrap().items().len(), 0);
    }
}

#[test]
fn number_of_queries_in_a_batch_doubles_until_a_batch_takes_longer_than_a_heartbeat() {
    let mut node = leader();
    let heartbeat = node.config.raft.heartbeat_interval;
    node.send_all([(); 12].map(|()| (1, local("all"))));
    let answered = [0, heartbeat, heartbeat + 1, 0, 0].map(|time| {
        let batch = node.begin().unwrap();
        assert!(node.is_querying_database());
        node.now += time;
        node.finish(batch);
        assert!(!node.is_querying_database());
        assert_eq!(node.busy_reading_until(node.now), node.now);
        node.ends().len()
    });
    assert_eq!(answered, [1, 2, 4, 1, 2]);
}

#[test]
fn query_that_has_timed_out_in_its_batch_is_not_answered_again() {
    let mut node = leader();
    let tag = node.send(local("all"));
    let batch = node.begin().unwrap();
    node.pass(TIMEOUT);
    node.finish(batch);
    assert_eq!(node.ends(), [(tag, refused(Refused::TimedOut))]);
}

#[test]
fn barrier_needs_no_batch_and_a_blocking_command_is_refused() {
    let mut node = leader();
    assert_eq!(node.ask(Request::Barrier), Outcome::Applied(node.last()));
    let block = Request::Block { command: "a".into(), is_query: false, waited: 0 };
    assert_eq!((node.ask(block), node.run_batch()), (refused(Refused::TooManyBlocked), None));
}

/// Returns a follower that has applied `len` entries in one batch, and has another entry to apply.
fn busy_follower(len: usize) -> Solo {
    let mut node = follower();
    node.follow(&vec!["a"; len]);
    node.run_batch();
    node.follow(&["b"]);
    node
}

#[test]
fn follower_gathers_entries_for_25_ms_after_a_batch_of_eight() {
    assert!(busy_follower(7).begin().is_some());
    let mut node = busy_follower(8);
    assert_eq!(node.wake, Some(node.now + 25_000));
    node.now += 24_999;
    assert!(node.begin().is_none());
    node.now += 1;
    assert!(node.begin().is_some());
}

#[test]
fn node_gathers_no_entries_while_somebody_waits_for_its_database() {
    let reasons: [fn(&mut Solo); 4] = [
        |node| _ = node.send(local("all")),
        |node| Visitor::new().look(node),
        |node| node.leader = Some(NodeId(1)),
        |node| node.tell([Event::Stop]),
    ];
    for (case, add) in reasons.into_iter().enumerate() {
        let mut node = busy_follower(8);
        add(&mut node);
        assert!(node.begin().is_some(), "{case}");
    }
}

#[test]
fn batch_takes_up_to_32_visits_of_which_only_the_last_may_be_slow() {
    let (mut node, visitor) = (follower(), Visitor::new());
    node.supervise(MILLISECOND);
    (0..34).for_each(|_| visitor.look(&mut node));
    visitor.freeze(&mut node);
    visitor.look(&mut node);
    let seen = [(); 4].map(|()| (node.run_batch().unwrap(), visitor.seen().len()));
    assert_eq!(seen, [("", 1), ("", 32), ("export", 2), ("", 1)].map(|(calls, len)| (calls.into(), len)));
}

#[test]
fn batch_ends_at_the_index_of_a_sample_unless_another_sample_is_open() {
    let mut node = started(config(1), founded(&[1, 2, 3], &[]), Readers::Live);
    node.follow(&["a", "b", "c", "d"]);
    node.ask_for_sample(4);
    node.tend_samples(&mut Actions::new());
    node.run_batch();
    let mut sample = node.take_sample().unwrap();
    sample.run();
    assert_eq!((sample.index, sample.fingerprint.clone()), (4, Some(Fingerprint::of_content(2, 0))));
    node.ask_for_sample(5);
    node.run_batch();
    assert_eq!((node.applied().index, node.take_sample().is_none()), (6, true));

    node.sample_done(&sample);
    node.tend_samples(&mut Actions::new());
    node.ask_for_sample(6);
    node.tend_samples(&mut Actions::new());
    assert!(node.take_sample().is_none(), "only a batch may touch the database");
    assert_eq!((node.run_batch().unwrap(), node.take_sample().unwrap().index), (String::new(), 6));
}

#[test]
fn catalog_is_stored_by_the_batch_that_changes_it() {
    let mut node = leader();
    assert_eq!(disk(|it| it.records.len()), 1);
    node.commit(node.amendment(&[(Catalog::MAXMEMORY, "9")]));
    assert_eq!(disk(|it| it.records.len()), 2);
}

#[test]
fn stalled_batch_makes_its_node_unfit_but_a_visit_only_once_too_many_entries_wait() {
    let stalled = StateHealth::Unfit(DiskTrouble::DatabaseStalls);
    for (has_visit, expected) in [(false, stalled), (true, StateHealth::Slow)] {
        let mut node = follower();
        node.follow(&["a"]);
        if has_visit {
            Visitor::new().look(&mut node);
        }
        let _batch = node.begin().unwrap();
        assert_eq!((node.busy_with(), node.is_state_behind()), (None, false));
        assert_eq!(health_after(node.patience(), &mut node), expected);
        node.config.raft.max_uncommitted_bytes = 1;
        assert_eq!(health_after(0, &mut node), stalled);
    }
}

#[test]
fn node_with_a_database_takes_no_more_entries_while_too_many_wait() {
    let mut node = follower();
    node.config.raft.max_uncommitted_bytes = 1;
    node.follow(&["a"]);
    assert!(node.is_state_behind());
    node.run_batch();
    assert!(!node.is_state_behind());
}

#[test]
fn each_command_of_a_batch_gets_only_its_own_reply() {
    let mut node = leader();
    let [first, second] = node.send_all([(1, write("a")), (1, write("b"))]);
    node.sync();
    node.run_batch();
    assert_eq!(node.ends(), [(first, reply("1")), (second, reply("2"))]);
}

#[test]
fn batch_gets_the_time_for_reads_and_its_end_ends_the_stall_and_keeps_new_subscribers() {
    let mut node = follower();
    node.hear_read_time(800);
    node.send(local("all"));
    let mut batch = node.begin().unwrap();
    node.set_audience(Audience::default(), true);
    node.pass(node.patience());
    batch.run();
    node.batch_done(batch);
    assert_eq!((node.stall(), node.is_querying_database()), (None, false));
    node.tell([]);
    assert_eq!((node.machine.read_time, node.machine.listening.is_some()), (800, true));
}

#[test]
fn stopping_replica_syncs_right_after_its_last_batch_and_saves_no_snapshot() {
    let mut node = follower();
    node.config.snapshot_log_bytes = Some(1 << 30);
    node.follow(&["a"]);
    let batch = node.begin().unwrap();
    node.save_at_stop();
    node.tell([Event::Stop]);
    node.finish(batch);
    assert!(node.next_batch(None).is_some() && !node.is_saving_for_stop());
}

#[test]
fn follower_needs_no_extra_step_to_begin_a_batch_or_to_gather_entries() {
    let mut node = follower();
    node.follow(&["a"; 8]);
    assert!(!node.is_impatient());
    let batch = node.begin().unwrap();
    node.follow(&["b"]);
    node.finish(batch);
    assert!(!node.is_impatient());
}

#[test]
fn checkpoint_neither_waits_for_entries_to_gather_nor_repeats_without_them() {
    let mut node = follower();
    node.follow(&["a"; 8]);
    node.run_batch();
    node.config.snapshot_log_bytes = Some(1);
    assert_eq!([node.run_batch(), node.run_batch()], [Some("sync".into()), None]);
}
