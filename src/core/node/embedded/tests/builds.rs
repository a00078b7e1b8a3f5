//! Tests of the guards against another build of a program, and of the gate for readers on other threads.

use core::cell::Cell;
use std::sync::Mutex;

use serde::{Deserialize, Serialize};

use super::hosts::RUNNING;
use super::*;
use crate::internal::BackupReader;
use crate::internal::Eviction;
use crate::node::Belonging;
use crate::replica::{Context, ReplicaRestorer, Restorer};
use crate::storage::{DiskOp, DiskReply, FileName};
use crate::typed::{Model, Typed, decode_reply, encode_checked};

thread_local! {
    /// The nodes that run another build, which adds twice the amount and knows no `Reset`.
    static OTHERS: Cell<&'static [u64]> = const { Cell::new(&[]) };
}

fn is_other_build() -> bool {
    OTHERS.get().contains(&RUNNING.get())
}

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
pub(super) struct Sum(u64);

#[derive(Serialize, Deserialize)]
pub(super) enum Command {
    Add(u64),
    Reset(#[serde(deserialize_with = "read_reset")] u64),
}

fn read_reset<'de, D: serde::Deserializer<'de>>(input: D) -> Result<u64, D::Error> {
    if is_other_build() { Err(serde::de::Error::custom("unknown")) } else { u64::deserialize(input) }
}

impl Model for Sum {
    type Command = Command;
    type Query = ();
    type Reply = u64;

    fn apply(&mut self, _: Context, command: Command) -> u64 {
        match command {
            Command::Add(amount) => self.0 += if is_other_build() { 2 * amount } else { amount },
            Command::Reset(value) => self.0 = value,
        }
        0
    }

    fn query(&self, _: Context, (): ()) -> u64 {
        self.0
    }
}

pub(super) type Sums = Hosts<Typed<Sum>>;

pub(super) fn write(command: &Command) -> Call {
    RUNNING.set(0);
    Call::Write(encode_checked(command).unwrap())
}

fn try_sum(hosts: &mut Sums, id: u64) -> Result<u64, CallError> {
    hosts.call(id, Call::Read(encode_checked(&()).unwrap())).and_then(decode_reply)
}

fn sum(hosts: &mut Sums, id: u64) -> u64 {
    try_sum(hosts, id).unwrap()
}

/// Returns the sum in the backup that node `id` has made of its doubted state.
fn kept_sum(hosts: &mut Sums, id: u64) -> u64 {
    let read = hosts.disk(id).perform(DiskOp::ReadAt { file: FileName::Doubted, offset: 0, len: 1 << 20 });
    let Ok(DiskReply::Bytes(bytes)) = read else { panic!("{read:?}") };
    let mut restorer = ReplicaRestorer::<Typed<Sum>>::new();
    let mut reader = BackupReader::new(|bytes: &[u8]| restorer.push(bytes));
    reader.push(&bytes).and_then(|()| reader.finish()).unwrap();
    let Sum(sum) = *restorer.finish().unwrap().state;
    sum
}

#[test]
fn command_is_appended_only_if_the_leader_and_a_majority_of_five_can_read_it() {
    for (others, nodes) in
        [(&[4, 5][..], None), (&[3, 4, 5], Some("node 3 and node 4 and node 5")), (&[1], Some("node 1"))]
    {
        OTHERS.set(others);
        let mut hosts = Sums::founded(5);
        match (hosts.call(2, write(&Command::Reset(7))), nodes) {
            (Ok(_), None) => assert_eq!(sum(&mut hosts, 1), 7),
            (Err(CallError::UnreadableCommand(text)), Some(nodes)) => {
                assert!(text.starts_with(&format!("{nodes} cannot read")), "{text}");
                assert_eq!((sum(&mut hosts, 1), hosts.ended.len()), (0, 0));
            }
            other => panic!("{others:?}: {other:?}"),
        }
    }
}

#[test]
fn unreadable_command_fails_alone_and_keeps_the_order_of_the_others() {
    OTHERS.set(&[2]);
    let mut hosts = Sums::founded(2);
    assert!(hosts.call(1, write(&Command::Add(0))).is_ok());
    for (tag, command) in [(1, Command::Add(1)), (2, Command::Reset(7)), (3, Command::Add(2))] {
        hosts[1].call(tag, write(&command));
    }
    assert!(matches!(
        [1, 2, 3].map(|tag| hosts.finish(tag)),
        [Ok(_), Err(CallError::UnreadableCommand(_)), Ok(_)]
    ));
    assert_eq!(sum(&mut hosts, 1), 3);
}

#[test]
fn silent_voter_delays_the_refusal_of_a_command_by_at_most_two_seconds() {
    OTHERS.set(&[2]);
    let mut hosts = Sums::founded(3);
    hosts.muted.insert(3);
    hosts[1].call(1, write(&Command::Reset(7)));
    hosts.run_for(900_000);
    assert_eq!(hosts.at_once(1), None);
    hosts.run_for(1_200_000);
    assert!(matches!(hosts.at_once(1), Some(Err(CallError::UnreadableCommand(_)))));
}

fn diverged(hosts: &Sums) -> [bool; 3] {
    [1, 2, 3].map(|id| hosts[id].health().has_diverged)
}

#[test]
fn different_state_is_kept_and_repaired_once_and_then_needs_an_alignment() {
    OTHERS.set(&[3]);
    let mut hosts = Sums::founded(3);
    hosts.run_for(1_000_000);
    assert_eq!(diverged(&hosts), [false; 3]);
    assert!(hosts.call(1, write(&Command::Add(1))).is_ok());
    hosts.run_for(5_000_000);
    assert_eq!((diverged(&hosts), sum(&mut hosts, 3), kept_sum(&mut hosts, 3)), ([false; 3], 1, 2));

    // The second difference gets no repair.
    assert!(hosts.call(1, write(&Command::Add(1))).is_ok());
    hosts.run_until(|hosts| diverged(hosts) == [true; 3]);
    hosts.run_for(2_000_000);
    assert!(!hosts[1].health().can_stop() && hosts[1].health().to_string().contains("differs from node 3"));
    assert_eq!(try_sum(&mut hosts, 3), Err(CallError::Refused(Refused::Doubted)));
    let disk = hosts.crash(2);
    hosts.muted.insert(2);
    hosts.start(founder(2, 3), disk);
    hosts.run_for(0);
    assert_eq!(diverged(&hosts), [true; 3]);
    hosts.muted.clear();
    hosts.run_until(|hosts| hosts[2].health().is_ready());
    hosts[1].align_states(1);
    assert!(hosts.finish(1).is_ok());
    hosts.run_for(2_000_000);
    assert_eq!((diverged(&hosts), sum(&mut hosts, 3)), ([false; 3], 2));
    assert!(hosts[1].health().can_stop());
}

#[test]
fn next_build_replays_nothing_after_a_stop_and_is_noticed_after_a_crash() {
    for (stops, others, expected) in
        [(true, &[1][..], (Some(1), false)), (false, &[1], (None, true)), (false, &[], (Some(1), false))]
    {
        OTHERS.set(&[]);
        let mut hosts = Sums::founded(1);
        assert!(hosts.call(1, write(&Command::Add(1))).is_ok());
        if stops {
            hosts[1].stop();
        }
        hosts.run_for(3_000_000);
        let disk = hosts.crash(1);
        OTHERS.set(others);
        hosts.start(founder(1, 1), disk);
        hosts.run_for(3_000_000);
        assert_eq!(
            (try_sum(&mut hosts, 1).ok(), hosts[1].health().has_diverged),
            expected,
            "{stops} {others:?}"
        );
    }
}

/// A gate that notes what happens to it.
struct Door {
    has_reader: bool,
    notes: Arc<Mutex<Vec<String>>>,
}

impl Door {
    fn note(&self, text: impl Into<String>) {
        self.notes.lock().unwrap().push(text.into());
    }
}

impl Gate<Typed<Sum>> for Door {
    fn open(&self, state: &mut Typed<Sum>, _: Context) {
        let Sum(sum) = **state;
        self.note(format!("open {sum}"));
    }

    fn claim(&self) -> Option<Eviction> {
        self.note("claim");
        let notes = Arc::clone(&self.notes);
        self.has_reader.then(|| Box::new(move || notes.lock().unwrap().push("evict".into())) as Eviction)
    }

    fn close(&self) {
        self.note("close");
    }
}

/// Returns a node that has a session and shares its state, and the notes of its gate.
fn sharing(has_reader: bool) -> (Sums, Arc<Mutex<Vec<String>>>) {
    let (mut hosts, notes) = (Sums::founded(1), Arc::default());
    assert!(hosts.call(1, write(&Command::Add(1))).is_ok());
    hosts[1].share(Arc::new(Door { has_reader, notes: Arc::clone(&notes) }));
    hosts.run_for(0);
    (hosts, notes)
}

#[test]
fn gate_opens_again_only_after_the_entry_for_which_its_readers_have_left() {
    for (has_reader, expected) in
        [(false, "open 1, claim, open 3, close"), (true, "open 1, claim, evict, open 3, close")]
    {
        let (mut hosts, notes) = sharing(has_reader);
        assert!(hosts.call(1, write(&Command::Add(2))).is_ok());
        hosts[1].abort(&mut Vec::new());
        assert_eq!(notes.lock().unwrap().join(", "), expected);
    }
}

#[test]
fn admission_of_a_starved_reader_holds_writes_back_for_a_recess() {
    let (mut hosts, _) = sharing(false);
    let applied = hosts[1].applied();
    hosts[1].admit(1, Freshness::Any, 40_000);
    hosts.step(1);
    assert_eq!(hosts.at_once(1), Some(Ok(Outcome::Applied(applied))));
    hosts[1].call(2, write(&Command::Add(2)));
    hosts.run_for(9_999);
    assert_eq!(hosts.at_once(2), None);
    hosts.run_for(1);
    assert!(matches!(hosts.at_once(2), Some(Ok(_))));
}

#[test]
fn stop_saves_a_snapshot_only_of_a_cluster_that_has_been_used() {
    for is_used in [false, true] {
        let mut hosts = Sums::founded(1);
        if is_used {
            assert!(hosts.call(1, write(&Command::Add(1))).is_ok());
        }
        hosts[1].stop();
        hosts.run_until(|hosts| hosts.ended.contains_key(&1));
        let has_snapshot = hosts.disk(1).names().any(|it| matches!(it, FileName::Snapshot { .. }));
        assert_eq!(has_snapshot, is_used);
    }
}

#[test]
fn each_of_several_readers_is_admitted_in_its_turn() {
    let (mut hosts, _) = sharing(false);
    let applied = hosts[1].applied();
    for tag in [1, 2] {
        hosts[1].admit(tag, Freshness::Any, 0);
        assert_eq!(hosts.at_once(tag), Some(Ok(Outcome::Applied(applied))));
    }
}

#[test]
fn gate_closes_while_the_node_stores_a_verdict_or_the_evidence_of_a_rollback() {
    for is_rolled_back in [false, true] {
        let (mut hosts, notes) = sharing(false);
        let node = &mut hosts[1].node;
        if is_rolled_back {
            let (disk, promise) = (node.situation.identity.unwrap().disk, crate::raft::Promise::of_log(99));
            node.promises.check_promise(
                NodeId(2),
                (crate::raft::DiskId(2), 1),
                disk,
                promise,
                &mut lend!(node),
            );
        } else {
            node.out.condemn(FileName::Diverged { index: 1 });
        }
        hosts[1].tend_gate();
        assert_eq!(notes.lock().unwrap().join(", "), "open 1, close");
    }
}

#[test]
fn another_program_is_kept_apart_unless_both_nodes_are_members() {
    let (mut hosts, mut card) = (Sums::founded(1), crate::codec::card::Card::blank(NodeId(9)));
    hosts.start(founder(2, 2), MemoryDisk::default());
    card.program = crate::replica::Outline::new(&["Sell"], &["stock"]);
    for (id, cluster, is_apart) in [(1, None, true), (2, Some(7), true), (1, Some(7), false)] {
        card.cluster = cluster;
        assert_eq!(hosts[id].node.belonging.other_program(&card, hosts[id].node.scene()).is_some(), is_apart);
    }
}

#[test]
fn reader_that_has_timed_out_at_the_gate_does_not_block_the_next() {
    let mut hosts = Sums::founded(1);
    hosts[1].call_timeout = 1_000;
    hosts[1].admit(1, Freshness::Any, 0);
    assert_eq!(hosts.finish(1), refused(Refused::TimedOut));
    hosts[1].share(Arc::new(Door { has_reader: false, notes: Arc::default() }));
    hosts[1].admit(2, Freshness::Any, 0);
    assert!(hosts.finish(2).is_ok());
}

#[test]
fn answer_of_another_program_counts_as_silence() {
    let (mut hosts, mut card) = (Sums::founded(1), crate::codec::card::Card::blank(NodeId(1)));
    hosts.muted.insert(1);
    let mut config = founder(2, 1);
    config.options = config.options.may_found(false);
    hosts.start(config, MemoryDisk::default());
    hosts.run_for(0);
    card.program = crate::replica::Outline::new(&["Sell"], &["stock"]);
    let node = &mut hosts[2].node;
    node.tell_belonging(Belonging::give_up_founding);
    node.tell_belonging(|it, talks| it.hear(&card, Some(&address(1)), talks));
    assert_ne!(node.belonging.card(NodeId(1), node.scene()).program, crate::replica::Outline::default());
    assert!(
        node.belonging.obstacle(&node.situation).starts_with("no member has answered"),
        "{}",
        node.belonging.obstacle(&node.situation)
    );
    assert!(node.warnings().concat().contains("node 1 runs another program"));
}
