//! Tests of the work budgets: a step applies entries and answers reads only up to its budget, and later steps
//! do the rest in order.

use super::cluster::{config, read, reply, write};
use super::seams::{NOW, appended, apply, ends, entry, perform, replica, snapshot};
use crate::raft;
use crate::replica::testing::Tape;
use crate::replica::{Action, Actions, Config, Event, Outcome, Refused, Replica, Request, Tag};

/// Creates a replica with a work budget of only 10 per step.
fn sparing() -> Replica<Tape> {
    replica(Config { step_work: 10, ..config(1) })
}

fn step(replica: &mut Replica<Tape>, events: Vec<Event<Tape>>) -> Vec<Action<Tape>> {
    let mut out = Actions::new();
    replica.step_into(NOW, events, &mut out);
    out.drain().collect()
}

fn asks_for_the_next(actions: &[Action<Tape>]) -> bool {
    actions.iter().any(|action| matches!(action, Action::WakeAt(at) if *at <= NOW.mono))
}

#[test]
fn apply_stops_at_the_work_budget() {
    let mut replica = sparing();
    for (tag, index) in (1..=6).zip(1..) {
        appended(&mut replica, tag, index, 1);
    }
    let run = (1..=5).map(|index| entry(1, index, b"toil 4"));
    let first = ends(perform(&mut replica, apply(run)));
    assert_eq!(first, [(1, reply("1")), (2, reply("2")), (3, reply("3"))]);
    // A newly committed entry must wait behind the entries that are still in the backlog.
    let second = ends(perform(&mut replica, apply([entry(1, 6, b"quick")])));
    assert_eq!((second, replica.state().items().len()), (vec![], 3));
    let actions = step(&mut replica, vec![]);
    assert!(!asks_for_the_next(&actions));
    assert_eq!(ends(actions), [(4, reply("4")), (5, reply("5")), (6, reply("6"))]);
    assert_eq!(replica.state().items().last().map(Vec::as_slice), Some(&b"quick"[..]));
    assert!(ends(step(&mut replica, vec![])).is_empty());
}

#[test]
fn expensive_commands_are_applied_one_per_step() {
    let mut replica = sparing();
    perform(&mut replica, apply((1..=4).map(|index| entry(1, index, b"toil 1000"))));
    let mut seen = vec![replica.state().items().len()];
    while asks_for_the_next(&step(&mut replica, vec![Event::Wake])) {
        seen.push(replica.state().items().len());
    }
    seen.push(replica.state().items().len());
    assert_eq!(seen, [1, 2, 3, 4]);
}

#[test]
fn follower_can_be_configured_to_delay_applying_large_entries() {
    let long = 32 << 10;
    for (is_thrifty, leader, len, waits) in
        [(true, 2, long, true), (false, 2, long, false), (true, 1, long, false), (true, 2, long / 2, false)]
    {
        let mut replica: Replica<Tape> = replica(config(1));
        replica.set_thrifty(is_thrifty);
        replica.leader = Some(raft::NodeId(leader));
        perform(&mut replica, apply([entry(1, 1, &vec![b'x'; len])]));
        // Postponed entries are not applied by a step without `Wake`, such as the step that acknowledges an
        // append. That step only requests a wake-up.
        assert_eq!(asks_for_the_next(&step(&mut replica, vec![])), waits);
        assert_eq!(replica.state().items().len(), usize::from(!waits));
        step(&mut replica, vec![Event::Wake]);
        perform(&mut replica, apply([entry(1, 2, b"short")]));
        assert_eq!(replica.state().items().len(), 2);
    }
}

#[test]
fn read_waits_until_the_backlog_of_committed_entries_is_applied() {
    let mut replica = sparing();
    let ask = Event::Request { tag: 1, client: 1, deadline: 9_000_000, request: read() };
    replica.take(ask, &mut Actions::new());
    let Some(raft::Event::Read { read }) = replica.inbox.pop() else { panic!("no round") };
    perform(&mut replica, raft::Action::ReadReady { read, index: 3 });
    let run = (1..=3).map(|index| entry(1, index, b"toil 8"));
    assert!(ends(perform(&mut replica, apply(run))).is_empty());
    assert_eq!(ends(step(&mut replica, vec![])), [(1, reply("toil 8,toil 8,toil 8,"))]);
}

#[test]
fn queries_stop_at_the_work_budget() {
    for local in [false, true] {
        let mut replica = sparing();
        let request = |tag: Tag| {
            let query = b"toil 4"[..].into();
            let request = if local { Request::ReadLocal(query) } else { Request::Read(query) };
            Event::Request { tag, client: 1, deadline: 9_000_000, request }
        };
        let mut out = Actions::new();
        (1..=7).for_each(|tag| replica.take(request(tag), &mut out));
        if let Some(raft::Event::Read { read }) = replica.inbox.pop() {
            replica.perform(raft::Action::ReadReady { read, index: 0 }, &mut out).expect("no fault");
        }
        replica.replies.flush(&mut out);
        let mut seen = vec![ends(out.drain().collect()).len()];
        loop {
            let actions = step(&mut replica, vec![Event::Wake]);
            let is_more = asks_for_the_next(&actions);
            seen.push(ends(actions).len());
            if !is_more {
                break;
            }
        }
        assert_eq!(seen, [3, 3, 1], "local: {local}");
    }
}

#[test]
fn reply_bytes_count_toward_the_work_budget_when_streaming() {
    let mut replica = sparing();
    replica.reply_in_pieces();
    perform(&mut replica, apply((1..=7).map(|index| entry(1, index, b"a"))));
    assert_eq!(replica.state().items().len(), 5, "each reply has one byte");
    step(&mut replica, vec![Event::Wake]);
    let request = |(tag, query): (Tag, &'static str)| Event::Request {
        tag,
        client: 1,
        deadline: 9_000_000,
        request: Request::ReadLocal(query.into()),
    };
    let mut answered = |events| {
        let tags = step(&mut replica, events).into_iter().filter_map(|action| match action {
            Action::Reply { tag, .. } => Some((tag, false)),
            Action::LongReply { tag, .. } => Some((tag, true)),
            _ => None,
        });
        tags.collect::<Vec<_>>()
    };
    let reads = (1..).zip(["size", "long", "all", "size"]).map(request).collect();
    assert_eq!(answered(reads), [(1, false), (2, true), (3, false)]);
    assert_eq!(answered(vec![Event::Wake]), [(4, false)]);
}

#[test]
fn installed_snapshot_discards_the_backlog_of_unapplied_entries() {
    let mut replica = sparing();
    appended(&mut replica, 1, 3, 1);
    perform(&mut replica, apply((1..=3).map(|index| entry(1, index, b"toil 100"))));
    let (meta, restored) = snapshot();
    replica
        .take(Event::SnapshotInstalled { snapshot: meta.id, restored: restored.into() }, &mut Actions::new());
    replica.inbox.clear();
    let switched = perform(&mut replica, raft::Action::SwitchSnapshot { snapshot: Box::new(meta) });
    assert_eq!(ends(switched), [(1, Outcome::Undetermined)]);
    perform(&mut replica, apply([entry(3, 8, b"next")]));
    assert!(!step(&mut replica, vec![]).iter().any(|action| matches!(action, Action::Halt(_))));
    assert_eq!(replica.state().items(), [b"s".to_vec(), b"next".to_vec()]);
}

#[test]
fn work_budget_is_ignored_when_too_many_entries_are_unapplied() {
    let mut replica: Replica<Tape> = replica(Config { step_work: 10, max_pending: 3, ..config(1) });
    perform(&mut replica, apply((1..=9).map(|index| entry(1, index, b"toil 100"))));
    assert_eq!(replica.state().items().len(), 6, "no more than 3 are left");
    step(&mut replica, vec![]);
    assert_eq!(replica.state().items().len(), 7);
}

/// Creates a replica that restarts with nine entries on disk, each with a work of 100. The first `commit`
/// entries are known to be committed.
fn restarted(commit: u64, config: Config) -> Replica<Tape> {
    let recovered = raft::Recovered {
        disk: raft::DiskId(1),
        vote: raft::HardState { term: 1, vote: None },
        snapshot: None,
        entries: (1..=9).map(|index| entry(1, index, b"toil 100")).collect(),
        commit,
        life: 2,
    };
    Replica::new(config, recovered, None, NOW).expect("good settings")
}

#[test]
fn restarted_node_applies_recovered_entries_within_the_work_budget() {
    // Regression test: a restarted node neither voted nor answered requests until it had applied the whole of a
    // long log.
    let mut replica = restarted(9, Config { step_work: 10, max_pending: 3, ..config(1) });
    assert!(asks_for_the_next(&step(&mut replica, vec![])));
    assert_eq!(replica.state().items().len(), 1);
    step(&mut replica, vec![Event::Wake]);
    assert_eq!(replica.state().items().len(), 2);
    // The backlog may stay as long as it was at the end of the last step, but must not grow. Two new entries
    // therefore force two more to be applied.
    perform(&mut replica, apply((10..=11).map(|index| entry(1, index, b"toil 100"))));
    assert_eq!(replica.state().items().len(), 4);
}

#[test]
fn restarted_node_takes_no_snapshot_until_its_log_is_replayed() {
    let mut replica = restarted(7, Config { step_work: 10, snapshot_log_bytes: Some(1), ..config(1) });
    let mut saves = |event| {
        let actions = step(&mut replica, event);
        let saves = actions.iter().any(|action| matches!(action, Action::SaveSnapshot { .. }));
        (replica.state().items().len(), saves)
    };
    assert_eq!(saves(vec![]), (1, false));
    for applied in 2..=6 {
        assert_eq!(saves(vec![Event::Wake]), (applied, false));
    }
    assert_eq!(saves(vec![Event::Wake]), (7, true));
}

#[test]
fn writes_are_refused_as_busy_while_the_apply_backlog_is_full() {
    let mut replica: Replica<Tape> = replica(Config { step_work: 10, max_pending: 3, ..config(1) });
    let ask = |tag: Tag| Event::Request { tag, client: 1, deadline: 9_000_000, request: write("w") };
    perform(&mut replica, apply((1..=3).map(|index| entry(1, index, b"toil 100"))));
    perform(&mut replica, apply([entry(1, 4, b"toil 100")]));
    let busy = (7, Outcome::Refused(Refused::Busy));
    assert!(ends(step(&mut replica, vec![ask(7)])).contains(&busy));
    // The previous step applied one entry, which brought the backlog below `max_pending`.
    assert!(!ends(step(&mut replica, vec![ask(7)])).contains(&busy));
}

/// Returns a read request from `client` whose query has a work of 10, which uses up the budget of one step.
fn ask(tag: Tag, client: u64, local: bool) -> Event<Tape> {
    let query = b"toil 10"[..].into();
    let request = if local { Request::ReadLocal(query) } else { Request::Read(query) };
    Event::Request { tag, client, deadline: 9_000_000, request }
}

fn answered(actions: Vec<Action<Tape>>) -> Vec<Tag> {
    ends(actions).into_iter().map(|(tag, _)| tag).collect()
}

#[test]
fn clients_take_turns_running_expensive_queries() {
    let mut replica = sparing();
    let mut seen = vec![];
    let first = (1..=4).map(|tag| ask(tag, 1, true)).chain((5..=6).map(|tag| ask(tag, 2, true)));
    seen.extend(answered(step(&mut replica, first.collect())));
    seen.extend(answered(step(&mut replica, vec![ask(7, 3, true), ask(8, 1, true)])));
    while seen.len() < 8 {
        seen.extend(answered(step(&mut replica, vec![])));
    }
    assert_eq!(seen, [1, 2, 5, 3, 7, 6, 4, 8], "one a step, and nobody twice while another waits");
}

/// If a later read overtook a deferred read, the later read could see an older state than the earlier read.
#[test]
fn local_reads_of_one_client_are_answered_in_order() {
    let mut replica = sparing();
    let first = step(&mut replica, vec![ask(1, 1, true), ask(2, 1, true)]);
    assert_eq!(answered(first), [1]);
    assert_eq!(answered(step(&mut replica, vec![ask(3, 1, true)])), [2]);
    assert_eq!(answered(step(&mut replica, vec![])), [3]);
}
