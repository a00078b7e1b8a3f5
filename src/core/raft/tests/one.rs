//! Constants and helper functions for the tests that drive a single Raft core by hand. `ME` is the core under
//! test, and `ET` is its election timeout in microseconds.

use bytes::Bytes;

use super::super::*;
use super::cluster::configuration;
pub(super) use crate::raft::testing::{One, append, entries, entry, sent};

pub(super) const ET: Micros = 300_000;
/// The interval between two heartbeats, in microseconds.
pub(super) const BEAT: Micros = 50_000;
/// The packed size of each command that the helpers make.
pub(super) const ENTRY: usize = PACKED_HEADER + 8;
pub(super) const ME: NodeId = NodeId(1);
pub(super) const N2: NodeId = NodeId(2);
pub(super) const N3: NodeId = NodeId(3);

pub(super) fn at(term: Term, index: LogIndex) -> LogId {
    LogId::new(term, index)
}

pub(super) fn meta(last: LogId, members: &[u64]) -> SnapshotMeta {
    let id = SnapshotId { last, checksum: 7 };
    SnapshotMeta { id, len: 4, stamp: Stamp::default(), configuration: configuration(members, &[]) }
}

pub(super) fn chunk(term: Term, meta: &SnapshotMeta, offset: u64, data: &'static [u8]) -> Message {
    Message::SnapshotChunk { term, snapshot: Box::new(meta.clone()), offset, data: Bytes::from_static(data) }
}

/// Delivers the whole snapshot `meta` from node 2, and asserts that the core asks to install it. The
/// installation is left pending.
pub(super) fn installing(one: &mut One, term: Term, meta: &SnapshotMeta) {
    one.receive(2, chunk(term, meta, 0, b"abcd"));
    let out = one.step(Event::SnapshotChunkWritten { snapshot: meta.id, written: 4 });
    assert!(out.contains(&Action::InstallSnapshot { snapshot: Box::new(meta.clone()) }));
}

/// Returns the entry at `index` and term 1 that holds `configuration`.
pub(super) fn configuring(index: LogIndex, configuration: &Configuration) -> Entries {
    Entry { kind: EntryKind::Configuration, data: configuration.to_cbor(), ..entry(index, 1) }.into()
}

pub(super) fn usual() -> Config {
    Config::new(ME, 1)
}

/// Returns a follower of node 2 in term 1.
pub(super) fn following() -> One {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
    one.receive(2, Message::Heartbeat { term: 1, round: 0, commit: 1 });
    one
}

/// Returns the leader of three voters in term 1. Its no-op, at index 2, is on all disks.
pub(super) fn leader_with(config: Config) -> One {
    let mut one = One::with(config, &[1, 2, 3], &[], 0, &[]);
    one.lead();
    super::membership::acknowledge(&mut one);
    one
}

#[track_caller]
pub(super) fn leading(raft: &mut Raft) -> &mut role::Leading {
    let State::Leader(lead) = &mut raft.state else { panic!("node 1 does not lead") };
    lead
}

#[track_caller]
pub(super) fn progress(raft: &mut Raft, id: NodeId) -> &mut progress::Progress {
    leading(raft).peers.get_mut(id).expect("a peer")
}

pub(super) fn proposal() -> Event {
    Event::Propose { proposal: 1, data: "12345678".into() }
}

pub(super) fn accepted(one: &mut One, from: u64, matched: LogIndex) -> Vec<Action> {
    one.receive(from, Message::AppendAccepted { term: one.raft.hard.term, matched })
}

/// Commits `count` commands, one by one, on the disks of the leader and of node 2.
pub(super) fn commit_with_node_2(one: &mut One, count: u64) {
    for _ in 0..count {
        one.step(proposal());
        one.sync();
        let last = one.raft.last_id().index;
        accepted(one, 2, last);
    }
}

/// Lets `peers` answer the leader's latest round of heartbeats.
pub(super) fn answer_round(one: &mut One, peers: &[u64]) -> Vec<Action> {
    let (term, round, wall) = (one.raft.hard.term, leading(&mut one.raft).round, one.clock().wall);
    peers.iter().flat_map(|&peer| one.receive(peer, Message::HeartbeatReply { term, round, wall })).collect()
}

/// Lets `micros` pass, at whose end the leader hears from `peers`, and then fires the timers that are due.
pub(super) fn pass_hearing(one: &mut One, micros: Micros, peers: &[u64]) -> Vec<Action> {
    one.now += micros;
    answer_round(one, peers);
    one.pass(0)
}

/// Returns a snapshot of four bytes at the applied `index`.
pub(super) fn snapshot_at(one: &One, index: LogIndex) -> SnapshotMeta {
    let SnapshotPoint { last, stamp, configuration } = one.raft.snapshot_point(index).expect("it is applied");
    SnapshotMeta { id: SnapshotId { last, checksum: 7 }, len: 4, stamp, configuration }
}

/// Reports a new snapshot at the applied `index`, and returns its id.
pub(super) fn save(one: &mut One, index: LogIndex) -> SnapshotId {
    let snapshot = Box::new(snapshot_at(one, index));
    let id = snapshot.id;
    one.step(Event::Snapshotted { snapshot });
    id
}

/// Delivers node 3's report about `snapshot`.
pub(super) fn report_of_node_3(
    one: &mut One,
    snapshot: SnapshotId,
    progress: SnapshotProgress,
) -> Vec<Action> {
    one.receive(3, Message::SnapshotReply { term: 1, snapshot, progress })
}

/// Returns the previous index and the number of entries of each append that `out` sends to `peer`.
pub(super) fn appends_to(peer: NodeId, out: &[Action]) -> Vec<(LogIndex, usize)> {
    let append = |(to, message)| match message {
        Message::Append { previous, entries, .. } if to == peer => Some((previous.index, entries.len())),
        _ => None,
    };
    sent(out).into_iter().filter_map(append).collect()
}

/// Returns the last index of the snapshot, and the offset, of each chunk that `out` sends.
pub(super) fn chunks(out: &[Action]) -> Vec<(LogIndex, u64)> {
    let chunk = |action: &Action| match action {
        Action::SendSnapshotChunk { snapshot, offset, .. } => Some((snapshot.id.last.index, *offset)),
        _ => None,
    };
    out.iter().filter_map(chunk).collect()
}
