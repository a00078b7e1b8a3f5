//! Snapshots on their way: transfers that end, files that cannot be read, what an installation leads to.

use super::super::*;
use super::cluster::{Cluster, Flight, configuration};
use super::one::*;

/// Member 3 of three is away while the leader takes its first snapshot, of four chunks, and is then started.
fn left_behind(config: impl Fn(Config) -> Config) -> (Cluster, NodeId) {
    let mut cluster = Cluster::new(&configuration(&[1, 2, 3], &[]), |id| {
        let small = Config {
            trailing_bytes: 0,
            snapshot_chunk_bytes: 10,
            max_inflight_chunks: 1,
            ..Config::new(id, 3)
        };
        config(small)
    });
    [ME, N2].into_iter().for_each(|id| cluster.start(id));
    cluster.run_for(3 * ET);
    let leader = cluster.leader().unwrap();
    take_snapshot(&mut cluster, leader);
    cluster.start(N3);
    (cluster, leader)
}

/// Five more entries are committed by the two others, and the leader saves a snapshot; messages of member 3 wait.
fn take_snapshot(cluster: &mut Cluster, leader: NodeId) {
    let mut waiting = Vec::new();
    for _ in 0..5 {
        let event = cluster.proposal("x".into());
        cluster.step(leader, [event].into());
        let mut moves = true;
        while moves {
            moves = !cluster.flights.is_empty();
            for flight in core::mem::take(&mut cluster.flights) {
                if flight.to == N3 || flight.from == N3 {
                    waiting.push(flight)
                } else {
                    deliver(cluster, flight)
                }
            }
            for id in [ME, N2] {
                if let Some(event) = cluster.sync(id, usize::MAX) {
                    cluster.step(id, [event].into());
                    moves = true;
                }
            }
        }
    }
    cluster.flights = waiting;
    let applied = cluster.raft(leader).status().applied;
    let saved = cluster.save(leader, applied).unwrap();
    cluster.step(leader, [saved].into());
}

fn deliver(cluster: &mut Cluster, flight: Flight) {
    let event = Event::Receive { from: flight.from, message: flight.message };
    cluster.step(flight.to, [event].into());
}

/// Runs until `done`, one message of member 3 at a time. Whenever so many chunks have come, the leader saves the next snapshot.
/// How many chunks it took; `None` if it does not come to that.
fn chunks_until(
    cluster: &mut Cluster,
    leader: NodeId,
    every: usize,
    done: impl Fn(&Cluster) -> bool,
) -> Option<usize> {
    let mut chunks = 0;
    for _ in 0..1_500 {
        if done(cluster) {
            return Some(chunks);
        }
        if let Some(at) = cluster.flights.iter().position(|f| f.to == N3 || f.from == N3) {
            let flight = cluster.flights.remove(at);
            let is_chunk = matches!(flight.message, Message::SnapshotChunk { .. });
            deliver(cluster, flight);
            if is_chunk {
                chunks += 1;
                if chunks % every == 0 {
                    take_snapshot(cluster, leader);
                }
            }
            continue;
        }
        let mut events: Vec<Event> = cluster.sync(N3, usize::MAX).into_iter().collect();
        events.extend(cluster.members.get_mut(&N3).unwrap().jobs.drain(..));
        if !events.is_empty() {
            cluster.step(N3, events);
            continue;
        }
        cluster.now += 50_000;
        for id in [ME, N2, N3] {
            cluster.step(id, [Event::Wake].into());
            while let Some(at) = cluster.flights.iter().position(|f| f.to != N3 && f.from != N3) {
                let flight = cluster.flights.remove(at);
                deliver(cluster, flight);
            }
        }
    }
    None
}

/// Counterexample: each new snapshot compacted the log past the one that was being sent, and the transfer began anew: 643 chunks
/// came, and nothing was ever installed.
#[test]
fn a_transfer_ends_although_its_leader_goes_on_taking_snapshots() {
    let (mut cluster, leader) = left_behind(|config| config);
    let installed = |cluster: &Cluster| cluster.raft(N3).status().applied > 5;
    assert_eq!(chunks_until(&mut cluster, leader, 3, installed), Some(4));
}

/// The log that follows the snapshot is there when it is installed, though a later snapshot covers it.
#[test]
fn entries_after_a_snapshot_in_transfer_are_kept() {
    let (mut cluster, leader) = left_behind(|config| config);
    let is_up_to_date =
        |cluster: &Cluster| cluster.raft(N3).status().applied == cluster.raft(leader).status().applied;
    assert_eq!(chunks_until(&mut cluster, leader, 3, is_up_to_date), Some(4));
    let status = cluster.raft(leader).status();
    assert!(status.first_index <= status.snapshot.unwrap().last.index, "it was kept");
    cluster.run_for(ET);
    let status = cluster.raft(leader).status();
    assert_eq!(status.first_index, status.snapshot.unwrap().last.index + 1, "and goes when nobody needs it");
}

/// Past its bound the log is let go; the next snapshot follows the one that has arrived.
#[test]
fn a_follower_that_writes_outrun_is_brought_forward_by_one_snapshot_after_the_other() {
    let (mut cluster, leader) = left_behind(|config| Config { max_uncommitted_bytes: 1, ..config });
    for (snapshots, chunks) in [(1, 4), (2, 4), (3, 4)] {
        let installed = |cluster: &Cluster| {
            cluster.members[&N3].files.len() == snapshots && cluster.members[&N3].jobs.is_empty()
        };
        assert_eq!(chunks_until(&mut cluster, leader, 3, installed), Some(chunks), "snapshot {snapshots}");
    }
}

/// Counterexample: the receiver was of a version that could not read the file, and got it again and again at full speed.
#[test]
fn a_snapshot_that_a_receiver_cannot_read_is_sent_less_and_less_often() {
    let mut leader = One::of(&[1, 2, 3], &[], 0, &[]);
    leader.lead();
    leader.receive(2, Message::AppendAccepted { term: 1, matched: 2 });
    let saved = saved(&leader, 2, 1);
    leader.raft.config.trailing_bytes = 0;
    leader.step(Event::Snapshotted { snapshot: saved.clone().into() });
    leader.receive(3, Message::AppendRejected { term: 1, probed: 1, hint: at(0, 0) });
    let mut bytes = 0;
    for round in 0..1200 {
        let mut out = leader.pass(50_000);
        for peer in [N2, N3] {
            out.extend(leader.receive(peer.0, Message::HeartbeatReply { term: 1, round, wall: 0 }));
        }
        let mut written = 0;
        while let Some(end) = out.iter().filter_map(chunk_end).max() {
            written = written.max(end);
            bytes += out.iter().filter_map(chunk_len).sum::<u64>();
            let progress = if written == saved.len {
                SnapshotProgress::Corrupt
            } else {
                SnapshotProgress::Written(written)
            };
            out = leader.receive(3, Message::SnapshotReply { term: 1, snapshot: saved.id, progress });
        }
    }
    let times = bytes / saved.len;
    assert!((3..10).contains(&times), "in a minute it was sent {times} times in vain");
}

/// What a leader has saved of its state at `index`: a megabyte.
fn saved(one: &One, index: LogIndex, checksum: u64) -> SnapshotMeta {
    let SnapshotPoint { last, stamp, configuration } = one.raft.snapshot_point(index).unwrap();
    SnapshotMeta { id: SnapshotId { last, checksum }, len: 1 << 20, stamp, configuration }
}

fn chunk_end(action: &Action) -> Option<u64> {
    if let Action::SendSnapshotChunk { offset, len, .. } = action { Some(offset + len) } else { None }
}

fn chunk_len(action: &Action) -> Option<u64> {
    if let Action::SendSnapshotChunk { len, .. } = action { Some(*len) } else { None }
}

/// A snapshot is installed when the log has caught up with it, over an entry that removes a member.
#[test]
fn commit_by_a_snapshot_install_is_reported() {
    let mut one = One::of(&[1, 2, 3], &[], 1, &[]);
    let snapshot = meta(at(1, 3), &[1, 2]);
    installing(&mut one, 1, &snapshot);
    let removal =
        Entry { kind: EntryKind::Configuration, data: configuration(&[1, 2], &[]).to_cbor(), ..entry(2, 1) };
    let entries = [removal, entry(3, 1)].into_iter().collect();
    one.receive(2, Message::Append { term: 1, previous: at(0, 1), entries, commit: 1 });
    one.sync();
    let (changes, known) = (one.raft.configuration_changes(), one.raft.acquaintances().len());
    one.step(Event::SnapshotInstalled { snapshot: snapshot.id });
    let now = one.raft.acquaintances().len();
    assert_eq!((known, now, one.raft.status().commit), (3, 2, 3));
    assert!(one.raft.configuration_changes() > changes, "who is known has changed, and nobody is told");
}

/// A leader whose third member has half of its snapshot at 2.
fn sending() -> (One, SnapshotMeta) {
    let config = Config { trailing_bytes: 0, max_inflight_chunks: 1, ..Config::new(ME, 1) };
    let mut leader = One::with(config, &[1, 2, 3], &[], 0, &[]);
    leader.lead();
    leader.receive(2, Message::AppendAccepted { term: 1, matched: 2 });
    let saved = saved(&leader, 2, 1);
    let out = leader.step(Event::Snapshotted { snapshot: saved.clone().into() });
    assert_eq!(chunks(&out), [(saved.id, 0)]);
    let half = SnapshotProgress::Written(saved.len / 2);
    let out = leader.receive(3, Message::SnapshotReply { term: 1, snapshot: saved.id, progress: half });
    assert_eq!(chunks(&out), [(saved.id, saved.len / 2)]);
    (leader, saved)
}

fn chunks(out: &[Action]) -> Vec<(SnapshotId, u64)> {
    let chunk = |action: &Action| match action {
        Action::SendSnapshotChunk { snapshot, offset, .. } => Some((snapshot.id, *offset)),
        _ => None,
    };
    out.iter().filter_map(chunk).collect()
}

#[test]
fn an_unreadable_snapshot_is_replaced_at_the_same_index() {
    // By the same bytes, or by others: a state machine may write the same state in many ways.
    for checksum in [1, 2] {
        let (mut leader, bad) = sending();
        assert_eq!(leader.step(Event::SnapshotUnreadable { snapshot: bad.id }), []);
        assert!(leader.raft.needs_snapshot());
        let mut asked = 0;
        for _ in 0..20 {
            leader.receive(3, Message::HeartbeatReply { term: 1, round: 0, wall: 0 });
            let out = leader.pass(50_000);
            assert_eq!(chunks(&out), [], "it is not sent");
            let check = Action::CheckSnapshot { refused_by: N3, snapshot: bad.clone().into() };
            asked += usize::from(out.contains(&check));
        }
        assert_eq!(asked, 2, "but asked about, in case no new one could be saved");
        let good = saved(&leader, 2, checksum);
        let out = leader.step(Event::Snapshotted { snapshot: good.clone().into() });
        assert_eq!(chunks(&out), [(good.id, 0)]);
        let switches = out.iter().filter(|a| matches!(a, Action::Persist(write) if write.snapshot.is_some()));
        assert_eq!(switches.count(), usize::from(good != bad), "the log names the file that is there");
        assert!(!leader.raft.needs_snapshot());
        assert_eq!(leader.step(Event::Snapshotted { snapshot: saved(&leader, 2, 3).into() }), [], "once");
    }
}

#[test]
fn missing_old_snapshot_is_replaced_by_the_newest() {
    let (mut leader, older) = sending();
    leader.step(Event::Propose { proposal: 1, data: "x".into() });
    leader.sync();
    leader.receive(2, Message::AppendAccepted { term: 1, matched: 3 });
    let newest = saved(&leader, 3, 2);
    let out = leader.step(Event::Snapshotted { snapshot: newest.clone().into() });
    assert_eq!(chunks(&out), [], "the older one goes on");
    let out = leader.step(Event::SnapshotUnreadable { snapshot: older.id });
    assert_eq!(chunks(&out), [(newest.id, 0)]);
    assert!(!leader.raft.needs_snapshot());
}

/// A receiver whose disk is full takes nothing: neither the leader's disk nor its log has to keep the past for it.
#[test]
fn stalled_transfer_switches_to_a_newer_snapshot() {
    let (mut leader, older) = sending();
    leader.step(Event::Propose { proposal: 1, data: "x".into() });
    leader.sync();
    leader.receive(2, Message::AppendAccepted { term: 1, matched: 3 });
    let newest = saved(&leader, 3, 2);
    leader.step(Event::Snapshotted { snapshot: newest.clone().into() });
    let mut sent = Vec::new();
    for _ in 0..200 {
        leader.receive(3, Message::HeartbeatReply { term: 1, round: 0, wall: 0 });
        sent.extend(chunks(&leader.pass(50_000)));
    }
    let first = sent.iter().position(|(id, _)| *id == newest.id).expect("some day");
    assert!((5..30).contains(&first), "after {first} tries");
    assert!(sent[..first].iter().all(|chunk| *chunk == (older.id, older.len / 2)));
    assert_eq!(sent[first], (newest.id, 0));
}

#[test]
fn snapshot_lost_to_a_full_disk_restarts_at_offset_0() {
    let config = Config { snapshot_chunk_bytes: 2, max_inflight_chunks: 2, ..Config::new(ME, 1) };
    let mut one = One::with(config, &[1, 2, 3], &[], 1, &[]);
    let snapshot = meta(at(1, 5), &[1, 2, 3]);
    one.receive(2, chunk(1, &snapshot, 0, b"ab"));
    one.step(Event::SnapshotChunkWritten { snapshot: snapshot.id, written: 2 });
    one.receive(2, chunk(1, &snapshot, 2, b"cd"));
    assert_eq!(one.step(Event::SnapshotLost { snapshot: snapshot.id }), [], "the leader asks after a while");
    let progress = SnapshotProgress::Written(0);
    let reply = Message::SnapshotReply { term: 1, snapshot: snapshot.id, progress };
    assert_eq!(sent(&one.receive(2, chunk(1, &snapshot, 2, b"cd"))), [(N2, reply)]);
    let out = one.receive(2, chunk(1, &snapshot, 0, b"ab"));
    assert!(out.iter().any(|a| matches!(a, Action::WriteSnapshotChunk { offset: 0, .. })));
}

/// A leader's log on disk may be longer than what memory has of it.
#[test]
fn follower_behind_the_memory_log_triggers_a_snapshot() {
    let config = Config { trailing_bytes: 0, max_uncommitted_bytes: 1 << 20, ..Config::new(ME, 1) };
    let mut leader = One::with(config, &[1, 2, 3], &[], 0, &[]);
    leader.lead();
    for proposal in 1..=20 {
        leader.step(Event::Propose { proposal, data: "0123456789".into() });
    }
    leader.sync();
    leader.receive(2, Message::AppendAccepted { term: 1, matched: 22 });
    let two = 2 * (PACKED_HEADER + 10);
    assert!(leader.raft.shorten_log(22, 100 * two).is_none());
    assert_eq!(leader.raft.status().first_index, 1, "it is short enough");
    leader.raft.shorten_log(22, two);
    assert_eq!((leader.raft.status().first_index, leader.raft.status().log_bytes), (21, two));
    assert_eq!(leader.raft.broken_invariant(), None);
    for _ in 0..10 {
        leader.pass(50_000);
        leader.receive(2, Message::HeartbeatReply { term: 1, round: 0, wall: 0 });
    }
    assert!(!leader.raft.is_snapshot_awaited(), "for a node that is away none is taken");
    let out = leader.receive(3, Message::AppendRejected { term: 1, probed: 1, hint: at(0, 0) });
    assert_eq!(chunks(&out), [], "there is none");
    assert!(leader.raft.is_snapshot_awaited());
    let saved = saved(&leader, 22, 1);
    let out = leader.step(Event::Snapshotted { snapshot: saved.clone().into() });
    assert_eq!(chunks(&out).first(), Some(&(saved.id, 0)));
    assert!(!leader.raft.is_snapshot_awaited());
    assert_eq!(leader.raft.broken_invariant(), None);
}

/// Counterexample: with values of 8 MiB, a follower that was a few of them behind got one snapshot after the other.
#[test]
fn entries_for_a_slow_follower_are_kept_within_a_limit() {
    let mut leader = One::of(&[1, 2, 3], &[], 0, &[]);
    leader.lead();
    for proposal in 1..=20 {
        leader.step(Event::Propose { proposal, data: "0123456789".into() });
    }
    leader.sync();
    leader.receive(2, Message::AppendAccepted { term: 1, matched: 22 });
    leader.receive(3, Message::AppendAccepted { term: 1, matched: 10 });
    let entry = PACKED_HEADER + 10;
    leader.raft.shorten_log(22, 3 * entry);
    assert_eq!(leader.raft.status().first_index, 11, "12 entries, four times what is kept otherwise");
    leader.raft.shorten_log(22, 2 * entry);
    assert_eq!(leader.raft.status().first_index, 21, "a snapshot is quicker");
}

/// Memory let go of entries after the position of a snapshot while that was being saved.
#[test]
fn snapshot_before_the_memory_log_compacts_the_disk() {
    let mut one = One::of(&[1], &[], 0, &[]);
    one.pass(2 * ET);
    one.sync();
    for proposal in 1..=20 {
        one.step(Event::Propose { proposal, data: "0123456789".into() });
    }
    one.sync();
    let early = saved(&one, 5, 1);
    one.raft.shorten_log(20, 1);
    assert!(one.raft.status().first_index > 6);
    let out = one.step(Event::Snapshotted { snapshot: early.clone().into() });
    assert!(out.iter().any(|a| matches!(a, Action::Persist(write) if write.snapshot.is_some())));
    assert_eq!((one.raft.status().snapshot, one.raft.broken_invariant()), (Some(early.id), None));
}

#[test]
fn tests_fail_without_each_transfer_guard() {
    let tests: [(&str, fn()); 4] = [
        ("newer-snapshot-ends-a-transfer", a_transfer_ends_although_its_leader_goes_on_taking_snapshots),
        ("log-behind-a-transfer-goes", entries_after_a_snapshot_in_transfer_are_kept),
        (
            "refused-snapshot-is-sent-at-once",
            a_snapshot_that_a_receiver_cannot_read_is_sent_less_and_less_often,
        ),
        ("installation-commits-in-silence", commit_by_a_snapshot_install_is_reported),
    ];
    for (guard, test) in tests {
        crate::planted::assert_fails(guard, test);
    }
}
