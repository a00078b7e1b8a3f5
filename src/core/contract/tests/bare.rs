//! Drivers of a bare follower, to which a leader sends one entry in each turn.

use crate::contract::*;
use crate::raft::{testing::*, *};
use crate::time::Now;

fn drive(habit: &str, mut monitor: Monitor) -> Result<(), Violation> {
    let (mut now, formed) =
        (Now::new(1 << 40, 0), Recovered::formed(DiskId(1), &configuration(&[1, 2, 3], &[])));
    let mut raft = Raft::new(Config::new(NodeId(1), 1), formed, now).unwrap();
    let (mut actions, mut wake_at, mut queue) = (raft.start(now), 0, Vec::new());
    monitor.after_step(&actions);
    for turn in 1..=44 {
        for action in actions.drain() {
            match action {
                Action::Persist(write) => queue.push(write.id),
                Action::WakeAt(at) => wake_at = at,
                Action::Send { message, .. } => monitor.before_send(&message)?,
                _ => {}
            }
        }
        let ids = if turn % 4 == 0 { std::mem::take(&mut queue) } else { Vec::new() };
        let mut events = write(habit, ids, &mut monitor)?;
        if turn <= 40 {
            let message = append(1, LogId::new(u64::from(turn > 1), turn), &[1], 1);
            events.push(Event::Receive { from: NodeId(2), message });
        }
        now.mono += 100_000;
        match (habit, turn) {
            ("acknowledges by itself", 9) => {
                monitor.before_send(&Message::AppendAccepted { term: 1, matched: 9 })?
            }
            ("uses the wall clock", 9) => now.mono -= 200_000,
            ("stalls", 9) => now.mono += 3_600_000_000,
            _ => {}
        }
        match (habit, turn) {
            ("wakes only when idle", _) | ("stalls", 9 | 10) => {}
            ("wakes first", _) => events.insert(0, Event::Wake),
            _ => events.extend((wake_at <= now.mono || habit == "always wakes").then_some(Event::Wake)),
        }
        monitor.before_step(now, &events)?;
        raft.step_into(now, events, &mut actions);
        monitor.after_step(&actions);
    }
    monitor.check_idle(now)
}

/// Performs several writes with one fsync, and returns their reports.
fn write(habit: &str, mut ids: Vec<PersistId>, monitor: &mut Monitor) -> Result<Vec<Event>, Violation> {
    if habit == "writes backwards" {
        ids.reverse();
    }
    monitor.synced();
    ids.iter().try_for_each(|id| monitor.written(*id))?;
    if habit != "reports before the fsync" {
        monitor.synced();
    }
    match habit {
        "reports backwards" => ids.reverse(),
        "reports twice" => ids.extend(ids.clone()),
        "reports only the last" => ids = Vec::from_iter(ids.pop()),
        "reports nothing" => ids.clear(),
        "reports indexes" => ids.iter_mut().for_each(|id| *id += 1),
        _ => {}
    }
    Ok(ids.into_iter().map(|id| Event::Persisted { id }).collect())
}

#[test]
fn correct_drivers_of_the_core_pass() {
    for habit in ["", "stalls", "always wakes", "reports backwards", "reports twice", "reports only the last"]
    {
        assert_eq!(drive(habit, Monitor::new().watch_disk()), Ok(()), "{habit}");
    }
}

#[test]
fn wrong_drivers_of_the_core_are_named_by_their_rule() {
    for (habit, rule) in [
        ("reports before the fsync", Rule::DurableFirst),
        ("acknowledges by itself", Rule::DurableFirst),
        ("writes backwards", Rule::LogOrder),
        ("reports nothing", Rule::ReportOnce),
        ("reports indexes", Rule::ReportOnce),
        ("uses the wall clock", Rule::MonotonicClock),
        ("wakes only when idle", Rule::WakeOnTime),
        ("wakes first", Rule::WakeLast),
    ] {
        assert_eq!(drive(habit, Monitor::new().watch_disk()).map_err(|it| it.rule()), Err(rule), "{habit}");
    }
}

#[test]
fn timeout_finds_lost_results_and_oversleeping() {
    let drive = |habit| drive(habit, Monitor::new().timeout(1_000_000));
    assert_eq!(drive(""), Ok(()));
    assert_eq!(drive("stalls").unwrap_err().rule(), Rule::WakeOnTime);
    assert!(drive("reports nothing").unwrap_err().to_string().contains("within the monitor's timeout"));
}
