//! Drivers of a whole node.

use crate::contract::*;
use crate::node::embedded::{self, Config, Embedded};
use crate::node::{Action, Event, Job};
use crate::raft::NodeId;
use crate::replica::{Request, Supervisor, testing::Tape};
use crate::storage::{DiskBatch, DiskError, DiskJob, DiskOp, testing::MemoryDisk};
use crate::time::Now;

/// Runs a single node that gets a write in each turn, and whose disk works in every fourth turn.
fn drive(habit: &str) -> Result<(), Violation> {
    let supervisor = Supervisor::new(|query| {
        query();
        None
    });
    let (mut now, mut config) =
        (Now::new(0, 0), Config::new(1, [(1, "localhost:1")], 7 << 100).named("shop"));
    config.node.segment_bytes = 4096;
    let mut node = Embedded::<Tape>::new(config, supervisor, now).unwrap();
    let mut monitor = Monitor::new().watch_disk().timeout(3_000_000);
    let (mut disk, mut queue) = (MemoryDisk::default(), Vec::new());
    for turn in 1..80 {
        now.mono += 100_000;
        node.report(Event::request(turn, Request::Write("a".into())));
        if habit != "never wakes" {
            node.wake();
        }
        monitor.before_embedded_step(now, &node)?;
        let actions = node.step(now);
        monitor.after_step(&actions);
        for action in actions {
            match (action, habit) {
                (embedded::Action::Node(Action::Log(batch)), _) => queue.push(batch),
                (embedded::Action::Node(Action::Job(_)), "drops jobs") => {}
                (embedded::Action::Node(Action::Job(job)), "runs no jobs") => {
                    node.report(Event::JobDone(job))
                }
                (embedded::Action::Node(Action::Job(job)), "hides its jobs") => {
                    node.report(Event::JobDone(disk.finish(job)))
                }
                (embedded::Action::Node(Action::Job(mut job)), _) => {
                    run(habit, &mut job, &mut disk, &mut monitor)?;
                    node.report(Event::JobDone(job));
                }
                (embedded::Action::Run(task), _) => node.report(Event::TaskDone(task.run())),
                _ => {}
            }
        }
        if turn % 4 == 0 {
            write(habit, &queue, &mut disk, &mut monitor)?;
            match habit {
                "reports backwards" => queue.reverse(),
                "reports twice" => queue.extend(queue.clone()),
                "reports nothing" => queue.clear(),
                _ => {}
            }
            queue.drain(..).for_each(|it| node.report(Event::DiskDone { batch: it.id, result: Ok(()) }));
        }
    }
    assert!(node.node().replica().unwrap().applied().index > 20, "{habit}");
    Ok(())
}

fn run(
    habit: &str,
    job: &mut Job<Tape>,
    disk: &mut MemoryDisk,
    monitor: &mut Monitor,
) -> Result<(), Violation> {
    let mut last = None;
    while let Some(op) = job.next(last) {
        let result = disk.perform(op.clone());
        match (&op, habit) {
            (DiskOp::Sync { .. }, "skips the fsyncs of jobs") => {}
            (DiskOp::SyncDirectory, "skips the directory's fsync in jobs") => {}
            (DiskOp::Sync { .. }, "ignores a job's failed fsync") => {
                monitor.performed(&op, &Err(DiskError::Io(None, 5)))?
            }
            (DiskOp::Sync { .. }, "retries a job's failed fsync") => {
                monitor.performed(&op, &Err(DiskError::Io(None, 5)))?;
                monitor.performed(&op, &result)?;
            }
            (DiskOp::Sync { file }, "ignores a full disk in a job's fsync") => {
                monitor.performed(&op, &Err(DiskError::NotSynced(*file)))?
            }
            (DiskOp::WriteAt { .. }, "ignores a job's failed write") => {
                monitor.performed(&op, &Err(DiskError::Io(None, 5)))?
            }
            _ => monitor.performed(&op, &result)?,
        }
        last = Some(result);
    }
    Ok(())
}

fn write(
    habit: &str,
    batches: &[DiskBatch],
    disk: &mut MemoryDisk,
    monitor: &mut Monitor,
) -> Result<(), Violation> {
    let mut ops: Vec<_> = batches.iter().flat_map(|it| &it.ops).collect();
    let is_sync = |op: &&DiskOp| matches!(op, DiskOp::Sync { .. });
    match habit {
        "shares fsyncs" => ops.sort_by_key(is_sync),
        "fsyncs first" => ops.sort_by_key(|op| !is_sync(op)),
        "skips fsyncs" => ops.retain(|op| !is_sync(op)),
        "skips the directory's fsync" => ops.retain(|op| **op != DiskOp::SyncDirectory),
        "writes backwards" => ops = batches.iter().rev().flat_map(|it| &it.ops).collect(),
        _ => {}
    }
    ops.dedup();
    let mut unsynced = Vec::new();
    for op in ops {
        match (op, habit) {
            (DiskOp::Sync { .. }, "retries a failed fsync") => {
                monitor.performed(op, &Err(DiskError::Io(None, 5)))?
            }
            (DiskOp::Sync { file }, "waits for space" | "waits for space, and only fsyncs") => {
                monitor.performed(op, &Err(DiskError::NotSynced(*file)))?;
                for op in unsynced.drain(..).filter(|_| habit == "waits for space") {
                    monitor.performed(op, &disk.perform(DiskOp::clone(op)))?;
                }
            }
            (DiskOp::WriteAt { .. }, _) => unsynced.push(op),
            _ => {}
        }
        monitor.performed(op, &disk.perform(op.clone()))?;
    }
    Ok(())
}

#[test]
fn correct_drivers_of_a_node_pass() {
    for habit in ["", "hides its jobs", "shares fsyncs", "waits for space"] {
        assert_eq!(drive(habit), Ok(()), "{habit}");
    }
}

#[test]
fn wrong_drivers_of_a_node_are_named_by_their_rule() {
    for (habit, rule) in [
        ("skips fsyncs", Rule::DurableFirst),
        ("fsyncs first", Rule::DurableFirst),
        ("skips the directory's fsync", Rule::DurableFirst),
        ("skips the fsyncs of jobs", Rule::DurableFirst),
        ("skips the directory's fsync in jobs", Rule::DurableFirst),
        ("ignores a job's failed fsync", Rule::ReportErrors),
        ("retries a job's failed fsync", Rule::ReportErrors),
        ("ignores a full disk in a job's fsync", Rule::ReportErrors),
        ("ignores a job's failed write", Rule::ReportErrors),
        ("writes backwards", Rule::LogOrder),
        ("reports backwards", Rule::LogOrder),
        ("retries a failed fsync", Rule::ReportErrors),
        ("waits for space, and only fsyncs", Rule::ReportErrors),
        ("reports twice", Rule::ReportOnce),
        ("reports nothing", Rule::ReportOnce),
        ("drops jobs", Rule::ReportOnce),
        ("runs no jobs", Rule::ReportOnce),
        ("never wakes", Rule::WakeOnTime),
    ] {
        assert_eq!(drive(habit).map_err(|it| it.rule()), Err(rule), "{habit}");
    }
}

#[test]
fn wrong_events_of_links_are_named_by_their_rule() {
    let (now, peer, link) = (Now::new(0, 0), NodeId(2), 1);
    let opened = |dialled| Event::<Tape>::LinkOpened { link, dialled };
    let (input, closed) = (|| Event::LinkProgress { link }, || Event::LinkClosed { link, error: None });
    for (events, rule) in [
        (vec![opened(Some(peer)), input(), closed()], None),
        (vec![Event::DialFailed { peer }, closed()], None),
        (vec![opened(None)], Some(Rule::EndDials)),
        (vec![Event::DialFailed { peer }, opened(Some(peer))], Some(Rule::EndDials)),
        (vec![opened(Some(peer)), closed(), closed()], Some(Rule::ReportOnce)),
        (vec![opened(Some(peer)), closed(), input()], Some(Rule::LinkOrder)),
        (vec![opened(Some(peer)), closed(), opened(None)], Some(Rule::LinkOrder)),
    ] {
        let mut monitor = Monitor::new();
        monitor.after_step([&Action::<Tape>::Dial { peer, address: "b:1".into() }]);
        let result = monitor.before_step(now, &events).and_then(|()| monitor.check_idle(now));
        assert_eq!(result.err().map(|it| it.rule()), rule, "{events:?}");
    }
}

#[test]
fn monotonic_clock_in_a_wrong_unit_is_named() {
    const UNIX: u64 = 1_700_000_000_000;
    type Clocks = fn(u64) -> Now;
    let cases: [(Clocks, _); 7] = [
        (|ms| Now::new(ms * 1_000, UNIX + ms), None),
        (|ms| Now::new(ms, UNIX + ms), Some(Rule::ClockUnit)),
        (|ms| Now::new(ms * 1_000_000, UNIX + ms), Some(Rule::ClockUnit)),
        // A test may pass one number for both clocks, stop its wall clock, or let it jump.
        (|ms| Now::new(ms * 1_000, ms * 1_000), None),
        (|ms| Now::new(ms * 1_000, UNIX), None),
        (|ms| Now::new(ms * 1_000, UNIX + ms + ms / 70 * 70_000), None),
        // A paused runtime skips its idle time, so its clock may run about a thousand times too fast.
        (|ms| Now::new(ms * 1_075_000, UNIX + ms), None),
    ];
    for (number, (clocks, rule)) in cases.into_iter().enumerate() {
        let mut monitor = Monitor::new();
        let result =
            (0..300).try_for_each(|step| monitor.before_step(clocks(7 * step), [&Event::<Tape>::Wake]));
        assert_eq!(result.err().map(|it| it.rule()), rule, "case {number}");
    }
}
