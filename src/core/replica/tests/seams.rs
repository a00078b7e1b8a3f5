//! Tests of the interface between the replica and the Raft core. The tests inject handcrafted core actions, to
//! reach cases that a real single-node core rarely or never produces.

use bytes::{Bytes, BytesMut};

use super::cluster::{config, read, reply, write};
use super::shelf::Shelf;
use super::solo::Solo;
use crate::raft::{
    self, Configuration, DiskId, Entries, Entry, EntryKind, Fault, LogId, Member, NodeId, Recovered, Refusal,
    SnapshotId, SnapshotMeta, Stamp,
};
use crate::replica::apply::Machine;
use crate::replica::envelope::Envelope;
use crate::replica::pending::Waiter;
use crate::replica::testing::Tape;
use crate::replica::{
    Action, Actions, Config, Event, Garbage, Outcome, Refused, Replica, ReplicaRestorer, Restorer, StateKind,
    StateMachine, Tag, View,
};
use crate::time::Now;

pub(super) const NOW: Now = Now::new(1_000, 1);

pub(super) fn replica<S: StateMachine>(config: Config) -> Replica<S> {
    let recovered = Recovered {
        disk: raft::DiskId(1),
        vote: raft::HardState::default(),
        snapshot: None,
        entries: Entries::empty(),
        commit: 0,
        life: 1,
    };
    Replica::new(config, recovered, None, NOW).expect("good settings")
}

pub(super) fn entry(term: u64, index: u64, command: &[u8]) -> Entry {
    let data = Envelope::Write(command).encode(&mut BytesMut::new());
    Entry { id: LogId::new(term, index), kind: EntryKind::Command, stamp: Stamp::default(), data }
}

pub(super) fn apply(entries: impl IntoIterator<Item = Entry>) -> raft::Action {
    raft::Action::Apply(entries.into_iter().collect())
}

/// Submits a write with `tag`, and simulates that the core has appended it at `index` in `term`.
pub(super) fn appended(replica: &mut Replica<Tape>, tag: Tag, index: u64, term: u64) {
    let event = Event::Request { tag, client: 1, deadline: 9_000_000, request: write("w") };
    replica.take(event, &mut Actions::new());
    let Some(raft::Event::Propose { proposal, .. }) = replica.inbox.pop() else { panic!("no proposal") };
    perform(replica, raft::Action::Proposed { proposal, index, term });
}

pub(super) fn perform(replica: &mut Replica<Tape>, action: raft::Action) -> Vec<Action<Tape>> {
    let mut out = Actions::new();
    replica.perform(action, &mut out).expect("no fault");
    replica.replies.flush(&mut out);
    out.drain().collect()
}

pub(super) fn ends(actions: Vec<Action<Tape>>) -> Vec<(Tag, Outcome)> {
    let end = |action| match action {
        Action::Reply { tag, outcome } => Some((tag, outcome)),
        _ => None,
    };
    actions.into_iter().filter_map(end).collect()
}

/// Returns the metadata and the restored state of a snapshot at term 3 and index 7, whose `Tape` has one item.
pub(super) fn snapshot() -> (SnapshotMeta, crate::replica::Restored<Tape>) {
    let last = LogId::new(3, 7);
    let mut machine = Machine::<Tape>::empty(StateKind::of_type());
    machine.applied = LogId::new(3, 6);
    machine.apply(&entry(3, 7, b"s"), &mut Vec::new()).expect("no gap");
    let (mut view, mut bytes) = (machine.view(), Vec::new());
    while view.read(100, &mut bytes) {}
    let mut restorer = ReplicaRestorer::new();
    restorer.push(&bytes).expect("own snapshot");
    let member = Member { disk: DiskId(1), peer_address: "p".into(), client_address: "c".into() };
    let meta = SnapshotMeta {
        id: SnapshotId { last, checksum: 5 },
        len: 1_000,
        stamp: Stamp::default(),
        configuration: Configuration::of_voters([(NodeId(1), member)].into()),
    };
    (meta, restorer.finish().expect("own snapshot"))
}

#[test]
fn entries_without_a_waiting_request_produce_no_reply() {
    let mut replica = replica::<Tape>(config(1));
    assert!(perform(&mut replica, apply([entry(1, 1, b"a"), entry(1, 2, b"b")])).is_empty());
    assert_eq!(replica.replies.mark(), 0);
    assert_eq!(replica.state().items().len(), 2);
}

#[test]
fn read_is_answered_only_after_its_read_index_is_applied() {
    let mut replica = replica::<Tape>(config(1));
    let event = Event::Request { tag: 1, client: 1, deadline: 9_000_000, request: read() };
    replica.take(event, &mut Actions::new());
    let Some(raft::Event::Read { read }) = replica.inbox.pop() else { panic!("no round") };
    assert!(perform(&mut replica, raft::Action::ReadReady { read, index: 2 }).is_empty());
    assert!(perform(&mut replica, apply([entry(1, 1, b"a")])).is_empty());
    let answered = ends(perform(&mut replica, apply([entry(1, 2, b"b"), entry(1, 3, b"c")])));
    assert_eq!(answered, [(1, reply("a,b,c,"))]);
}

#[test]
fn consecutive_reads_share_one_read_index_round() {
    let mut replica = replica::<Tape>(config(1));
    let ask = |replica: &mut Replica<Tape>, tag| {
        let event = Event::Request { tag, client: 1, deadline: 9_000_000, request: read() };
        replica.take(event, &mut Actions::new());
    };
    ask(&mut replica, 1);
    replica.take(
        Event::Request { tag: 2, client: 1, deadline: 9_000_000, request: write("w") },
        &mut Actions::new(),
    );
    ask(&mut replica, 3);
    // This event may advance the commit index, so the reads after it must not share a ReadIndex round with the
    // two reads before it.
    replica.take(Event::Persisted { id: 1 }, &mut Actions::new());
    ask(&mut replica, 4);
    ask(&mut replica, 5);
    let rounds = replica.inbox.iter().filter(|event| matches!(event, raft::Event::Read { .. })).count();
    assert_eq!((rounds, replica.inbox.len()), (2, 4));
}

#[test]
fn read_index_round_is_not_reused_by_the_next_batch() {
    let mut replica = replica::<Tape>(config(1));
    for tag in 1..=2 {
        let event = Event::Request { tag, client: 1, deadline: 9_000_000, request: read() };
        replica.step_into(NOW, [event], &mut Actions::new());
        assert_eq!(replica.round, None);
    }
}

#[test]
fn snapshot_install_leaves_the_outcome_of_covered_writes_unknown() {
    let mut config = config(1);
    config.snapshot_log_bytes = Some(60);
    config.snapshot_growth_percent = 0;
    let mut replica = replica::<Tape>(config);
    perform(&mut replica, apply([entry(1, 1, b"old"), entry(1, 2, b"old")]));
    assert!(replica.policy.is_due());
    appended(&mut replica, 1, 7, 1);
    appended(&mut replica, 2, 8, 1);
    let (meta, restored) = snapshot();
    let mut out = Actions::new();
    replica.take(Event::SnapshotInstalled { snapshot: meta.id, restored: restored.into() }, &mut out);
    assert!(out.is_empty());
    let actions = perform(&mut replica, raft::Action::SwitchSnapshot { snapshot: Box::new(meta) });
    assert!(matches!(&actions[0], Action::Discard(Garbage::State(old)) if old.state.items().len() == 2));
    // The snapshot covers write 1, so its outcome is unknown. Write 2 is refused, because its entry of term 1
    // cannot follow the snapshot's entry of term 3.
    assert_eq!(ends(actions), [(1, Outcome::Undetermined), (2, Outcome::Refused(Refused::NoLeader))]);
    assert!(!replica.policy.is_due(), "the log starts again");
    assert_eq!((replica.state().items(), replica.context().index), (&[b"s".to_vec()][..], 7));
    assert!(replica.aside.is_empty());
}

#[test]
fn mismatched_or_dropped_snapshot_is_discarded() {
    let mut replica = replica::<Tape>(config(1));
    let (meta, restored) = snapshot();
    let misnamed = SnapshotId { last: LogId::new(3, 8), ..meta.id };
    let mut out = Actions::new();
    replica.take(Event::SnapshotInstalled { snapshot: misnamed, restored: restored.into() }, &mut out);
    assert!(matches!(out.drain().next(), Some(Action::Discard(_))));
    assert!(
        matches!(replica.inbox.pop(), Some(raft::Event::SnapshotFailed { snapshot }) if snapshot == misnamed)
    );
    replica.take(Event::SnapshotInstalled { snapshot: meta.id, restored: snapshot().1.into() }, &mut out);
    let actions = perform(&mut replica, raft::Action::DropSnapshot { snapshot: meta.id });
    assert!(matches!(&actions[..], [Action::Discard(_), Action::DropSnapshot { .. }]));
    assert!(replica.aside.is_empty());
}

#[test]
fn fatal_error_halts_the_replica_and_ends_its_pending_requests() {
    let mut replica = replica::<Tape>(config(1));
    appended(&mut replica, 1, 1, 1);
    let event = Event::Request { tag: 2, client: 1, deadline: 9_000_000, request: read() };
    replica.take(event, &mut Actions::new());
    replica.inbox.clear();
    // Provoke a fault: make the core switch to a snapshot that was never loaded.
    let (meta, _) = snapshot();
    let outbox = replica.outbox.get_or_insert_default();
    outbox.push(raft::Action::SwitchSnapshot { snapshot: Box::new(meta) });
    outbox.push(apply([entry(1, 1, b"not after a fault")]));
    let mut out = Actions::new();
    replica.step_into(NOW, [], &mut out);
    let actions: Vec<_> = out.drain().collect();
    assert!(matches!(actions.last(), Some(Action::Halt(Fault::Invariant(_)))));
    let expected = [(1, Outcome::Undetermined), (2, Outcome::Refused(Refused::Stopping))];
    assert_eq!(ends(actions), expected);
    assert!(replica.state().items().is_empty());
    let event = Event::Request { tag: 3, client: 1, deadline: 9_000_000, request: write("w") };
    replica.step_into(NOW, [event, Event::Wake], &mut out);
    assert_eq!(ends(out.drain().collect()), [(3, Outcome::Refused(Refused::Stopping))]);
}

#[test]
fn raft_refusals_map_to_the_matching_client_errors() {
    let mut replica = replica::<Tape>(config(1));
    let cases = [
        (Refusal::NotLeader(Some(NodeId(2))), Refused::NotLeader(NodeId(2))),
        (Refusal::NotLeader(Some(NodeId(1))), Refused::NoLeader),
        (Refusal::NotLeader(None), Refused::NoLeader),
        (Refusal::UncommittedFull, Refused::Busy),
        (Refusal::ReadsFull, Refused::Busy),
        (Refusal::TooLarge, Refused::TooLarge),
        (Refusal::Halted, Refused::Stopping),
    ];
    for (tag, (reason, expected)) in (1..).zip(cases) {
        let event = Event::Request { tag, client: 1, deadline: 9_000_000, request: write("w") };
        replica.take(event, &mut Actions::new());
        let Some(raft::Event::Propose { proposal, .. }) = replica.inbox.pop() else { panic!("no proposal") };
        let actions = perform(&mut replica, raft::Action::ProposalRefused { proposal, reason });
        assert_eq!(ends(actions), [(tag, Outcome::Refused(expected))]);
    }
    assert_eq!(replica.load(), (0, 0));
}

#[test]
fn replica_resets_its_timer_when_the_earliest_deadline_changes() {
    let mut replica = replica::<Tape>(config(1));
    let wake = |replica: &mut Replica<Tape>, woken| {
        let mut out = Actions::new();
        replica.ask_for_wake(Now::default(), woken, &mut out);
        out.drain().map(|action| if let Action::WakeAt(at) = action { at } else { 0 }).collect::<Vec<_>>()
    };
    perform(&mut replica, raft::Action::WakeAt(50_000));
    assert_eq!(wake(&mut replica, false), [50_000]);
    assert_eq!(wake(&mut replica, false), []);
    let event = Event::Request { tag: 1, client: 1, deadline: 40_000, request: read() };
    replica.take(event, &mut Actions::new());
    assert_eq!(wake(&mut replica, false), [40_000]);
    perform(&mut replica, raft::Action::WakeAt(30_000));
    assert_eq!(wake(&mut replica, false), [30_000]);
    assert_eq!(wake(&mut replica, true), [30_000], "a timer that has fired is set again");
}

#[test]
fn replica_rejects_a_restored_state_that_does_not_match_the_snapshot() {
    let (meta, restored) = snapshot();
    let recovered = |snapshot| Recovered {
        disk: raft::DiskId(1),
        life: 1,
        vote: raft::HardState { term: 3, vote: None },
        snapshot,
        entries: Entries::empty(),
        commit: 0,
    };
    let start =
        |snapshot, restored| Replica::<Tape>::new(config(1), recovered(snapshot), restored, NOW).is_ok();
    assert!(!start(Some(meta.clone()), None));
    assert!(!start(None, Some(snapshot().1)));
    let mut other = meta.clone();
    other.id.last.index = 9;
    assert!(!start(Some(other), Some(snapshot().1)));
    assert!(start(Some(meta), Some(restored)));
}

#[test]
fn trap_16_configuration_change_or_rollback_is_reported_exactly_once() {
    let mut replica = replica::<Tape>(config(1));
    let changes = |replica: &mut Replica<Tape>| {
        let mut out = Actions::new();
        replica.step_into(NOW, [], &mut out);
        out.drain().filter(|action| matches!(action, Action::ConfigurationChanged)).count()
    };
    assert_eq!(changes(&mut replica), 0);
    // Make the counters differ, as if a configuration had taken effect and had then been rolled back by a log
    // truncation.
    replica.configuration_changes += 1;
    assert_eq!(changes(&mut replica), 1);
    assert_eq!(changes(&mut replica), 0);
}

#[test]
fn config_validation_rejects_zero_and_oversized_limits() {
    let refused = |change: fn(&mut Config)| {
        let mut config = config(1);
        change(&mut config);
        config.validate().is_err()
    };
    assert!(!refused(|_| {}));
    assert!(!refused(|c| c.session_reply_bytes = 1 << 30));
    assert!(refused(|c| c.session_window = 0));
    assert!(refused(|c| c.session_reply_bytes = 0));
    assert!(refused(|c| c.read_reply_bytes = 0));
    assert!(refused(|c| c.step_work = 0));
    assert!(refused(|c| c.session_reply_bytes = (1 << 30) + 1));
    assert!(refused(|c| c.max_pending = 0));
}

#[test]
fn write_with_a_malformed_log_entry_has_an_unknown_outcome() {
    let mut replica = replica::<Tape>(config(1));
    appended(&mut replica, 1, 1, 1);
    let malformed = Entry { data: Bytes::from_static(&[0xff]), ..entry(1, 1, b"") };
    let actions = perform(&mut replica, apply(vec![malformed]));
    assert_eq!(ends(actions), [(1, Outcome::Undetermined)]);
}

#[test]
fn state_machine_garbage_is_freed_after_the_batch_not_between_commands() {
    let mut replica = replica::<Shelf>(config(1));
    let mut out = Actions::new();
    replica.perform(apply([entry(1, 1, b"shed a"), entry(1, 2, b"shed b")]), &mut out).expect("no fault");
    assert!(!out.drain().any(|action| matches!(action, Action::Discard(_))), "not between two commands");
    let discarded = |replica: &mut Replica<Shelf>| {
        let mut out = Actions::new();
        replica.step_into(NOW, [], &mut out);
        let shed = out.drain().filter_map(|action| match action {
            Action::Discard(Garbage::Leftovers(shed)) => shed.downcast::<Vec<Vec<u8>>>().ok(),
            _ => None,
        });
        shed.map(|shed| *shed).collect::<Vec<_>>()
    };
    assert_eq!(discarded(&mut replica), [[b"shed a", b"shed b"]]);
    assert!(discarded(&mut replica).is_empty());
}

#[test]
fn refusal_is_delivered_after_a_fault_and_an_unanswered_proposal_stays_unknown() {
    let mut replica = replica::<Tape>(config(1));
    let [proposal, _] =
        [1, 2].map(|tag| replica.pending.propose(Waiter { tag, client: 1, since: 0, deadline: 9_000_000 }));
    let outbox = replica.outbox.get_or_insert_default();
    outbox.push(raft::Action::Halt(Fault::Invariant("a test")));
    outbox.push(raft::Action::ProposalRefused { proposal, reason: Refusal::Halted });
    let actions = replica.step(NOW, Event::Wake).into_iter().collect();
    assert_eq!(ends(actions), [(1, Outcome::Refused(Refused::Stopping)), (2, Outcome::Undetermined)]);
}

#[test]
fn work_for_the_disk_reaches_the_driver_and_its_results_reach_the_core() {
    let (mut replica, to) = (replica::<Tape>(config(1)), NodeId(2));
    let actions = perform(&mut replica, raft::Action::ReadEntries { to, from: 3, last: 4, max_bytes: 5 });
    assert!(matches!(actions[..], [Action::ReadEntries { to: NodeId(2), from: 3, last: 4, max_bytes: 5 }]));
    let actions =
        perform(&mut replica, raft::Action::CheckSnapshot { refused_by: to, snapshot: snapshot().0.into() });
    assert!(matches!(actions[..], [Action::CheckSnapshot { refused_by: NodeId(2), .. }]));

    for event in [Event::EntriesRead { to, from: 3, entries: Entries::empty() }, Event::DiskRoom(false)] {
        replica.take(event, &mut Actions::new());
    }
    assert!(matches!(
        replica.inbox[..],
        [raft::Event::EntriesRead { to: NodeId(2), from: 3, .. }, raft::Event::DiskRoom(false)]
    ));
}

#[test]
fn retired_replica_starts_no_election() {
    for is_retired in [false, true] {
        let mut node: Solo = Solo::follower(config(1));
        if is_retired {
            node.retire();
        }
        node.pass(2 * node.config.raft.election_timeout);
        assert_eq!(node.status().role == raft::Role::Follower, is_retired);
    }
}
