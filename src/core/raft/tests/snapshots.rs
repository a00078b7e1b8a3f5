//! Tests of snapshots in the Raft core: transfers must finish despite newer snapshots, unreadable files must be
//! replaced, and the log must be compacted correctly.

use super::super::*;
use super::cluster::{Cluster, Flight, configuration};
use super::one::*;

/// Returns a cluster of three and its leader. Member 3 was down while the leader took its first snapshot, which
/// has four chunks, and has just been started.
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

/// Commits five more entries on members 1 and 2, and has the leader save a snapshot. Messages to and from
/// member 3 stay in flight.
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

/// Runs the cluster until `done` returns true, delivering member 3's messages one at a time. After each `every`
/// chunks, the leader saves a new snapshot. Returns the number of chunks delivered, or `None` if `done` never
/// became true.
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

/// Regression test: each new snapshot compacted the log past the snapshot that was being sent, which restarted
/// the transfer. 643 chunks arrived, and no snapshot was ever installed.
#[test]
fn snapshot_transfer_completes_while_the_leader_keeps_taking_snapshots() {
    let (mut cluster, leader) = left_behind(|config| config);
    let installed = |cluster: &Cluster| cluster.raft(N3).status().applied > 5;
    assert_eq!(chunks_until(&mut cluster, leader, 3, installed), Some(4));
}

/// The leader must keep the entries that follow the snapshot it is sending, even if a newer snapshot covers
/// them, because the follower needs them next.
#[test]
fn leader_keeps_the_entries_that_follow_a_snapshot_it_is_sending() {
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

/// If the entries kept for a transfer exceed their size limit, the leader drops them. The follower finishes its
/// current snapshot and is then sent the next.
#[test]
fn follower_installs_repeated_snapshots_when_it_cannot_keep_up() {
    let (mut cluster, leader) = left_behind(|config| Config { max_uncommitted_bytes: 1, ..config });
    for (snapshots, chunks) in [(1, 4), (2, 4), (3, 4)] {
        let installed = |cluster: &Cluster| {
            cluster.members[&N3].files.len() == snapshots && cluster.members[&N3].jobs.is_empty()
        };
        assert_eq!(chunks_until(&mut cluster, leader, 3, installed), Some(chunks), "snapshot {snapshots}");
    }
}

/// Regression test: a follower ran a version that could not read the snapshot file, and the leader kept
/// resending the file at full speed.
#[test]
fn leader_backs_off_when_a_follower_keeps_rejecting_a_snapshot_as_corrupt() {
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

/// Returns the metadata of a 1 MiB snapshot of the core's state at `index`.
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

/// The log catches up while a snapshot is being installed. The installation then commits an entry that removes
/// a member, and the core must report that configuration change.
#[test]
fn snapshot_installation_reports_the_membership_change_it_commits() {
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

/// Returns a leader and its snapshot at index 2, of which member 3 has received the first half.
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
    // The replacement may have the same checksum or a different checksum, because a state machine can serialize
    // the same state in several ways.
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
fn leader_sends_the_newest_snapshot_if_the_older_file_is_unreadable() {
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

/// A follower with a full disk makes no progress on its transfer. The leader must not keep the old snapshot and
/// the log after it for that follower forever.
#[test]
fn stalled_snapshot_transfer_switches_to_a_newer_snapshot() {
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
fn snapshot_transfer_restarts_at_offset_0_if_the_follower_loses_its_data() {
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

/// The leader may drop entries from memory that no snapshot covers yet. A follower that needs those entries
/// makes the leader ask for a snapshot.
#[test]
fn leader_requests_a_snapshot_if_a_follower_needs_entries_not_in_memory() {
    let config = Config { trailing_bytes: 0, max_uncommitted_bytes: 1 << 20, ..Config::new(ME, 1) };
    let mut leader = One::with(config, &[1, 2, 3], &[], 0, &[]);
    leader.lead();
    for proposal in 1..=20 {
        leader.step(Event::Propose { proposal, data: "0123456789".into() });
    }
    leader.sync();
    leader.receive(2, Message::AppendAccepted { term: 1, matched: 22 });
    let two = 2 * (PACKED_HEADER + 10);
    assert!(leader.raft.shorten_log(22, usize::MAX).is_none());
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

/// Regression test: with values of 8 MiB, a follower that lagged by only a few entries was sent one snapshot
/// after another.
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

/// While a snapshot is being saved, entries beyond its index are dropped from memory. The finished snapshot
/// must still be recorded in the log on disk.
#[test]
fn snapshot_is_recorded_on_disk_even_if_its_entries_have_left_memory() {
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
fn tests_detect_planted_bugs_in_snapshot_transfer() {
    let tests: [(&str, fn()); 4] = [
        (
            "newer-snapshot-ends-a-transfer",
            snapshot_transfer_completes_while_the_leader_keeps_taking_snapshots,
        ),
        ("log-behind-a-transfer-goes", leader_keeps_the_entries_that_follow_a_snapshot_it_is_sending),
        (
            "refused-snapshot-is-sent-at-once",
            leader_backs_off_when_a_follower_keeps_rejecting_a_snapshot_as_corrupt,
        ),
        ("installation-commits-in-silence", snapshot_installation_reports_the_membership_change_it_commits),
    ];
    for (guard, test) in tests {
        crate::planted::assert_fails(guard, test);
    }
}
