//! Tests of complete nodes whose snapshot files are corrupt or missing, do not fit on the disk, or are
//! superseded during a transfer.

use bytes::Bytes;

use super::*;

fn notes(world: &World, id: u64, text: &str) -> usize {
    world.machines[&id].notes.iter().filter(|note| note.contains(text)).count()
}

fn newest(world: &World, id: u64) -> SnapshotId {
    world.node(id).status().raft.unwrap().snapshot.expect("it has one")
}

/// Starts a follower that needs a snapshot, after `spoil` has damaged the leader's snapshot file. If `idle` is
/// true, the leader has applied nothing since it saved that snapshot. Returns the cluster, the leader and the
/// follower.
fn with_a_spoiled_file(idle: bool, spoil: impl Fn(&mut World, u64, FileName)) -> (World, u64, u64) {
    let (mut world, leader, away) = left_behind();
    if idle {
        world.tell(leader, Event::TakeSnapshot);
        world.run_for(1_000_000);
        let raft = world.node(leader).status().raft.unwrap();
        assert_eq!(raft.snapshot.map(|snapshot| snapshot.last.index), Some(raft.applied));
    }
    let file = FileName::snapshot(newest(&world, leader).last);
    spoil(&mut world, leader, file);
    world.machine(leader).jobs_done.clear();
    world.start(away);
    (world, leader, away)
}

/// Regression test: the follower rejected the corrupt snapshot, and the leader resent the same file forever.
#[test]
fn row_14_leader_replaces_its_corrupt_snapshot_file() {
    for idle in [false, true] {
        let (mut world, leader, away) = with_a_spoiled_file(idle, |world, leader, file| {
            world.machine(leader).disk.files.spoil(file, |bytes| {
                let middle = bytes.len() / 2;
                bytes[middle] ^= 1;
            });
        });
        run_until_alike(&mut world, away, leader);
        assert_eq!(notes(&world, leader, "is corrupt"), 1, "people are told");
        assert_eq!(count_of(&mut world, leader, "check snapshot"), 1);
        assert_eq!(notes(&world, away, "could not use a snapshot"), 1);
        // The leader must be able to restart from the replacement snapshot.
        world.crash(leader);
        world.start(leader);
        world.settle();
        run_until_alike(&mut world, away, leader);
    }
}

/// Regression test: a leader treated a truncated snapshot file as a failed disk, and retried reading a missing
/// snapshot file forever.
#[test]
fn row_14_leader_replaces_its_missing_or_truncated_snapshot_file() {
    for cut in [0, 1000] {
        let (mut world, leader, away) = with_a_spoiled_file(true, |world, leader, file| {
            let disk = &mut world.machine(leader).disk;
            if cut == 0 {
                disk.remove(file);
            } else {
                disk.files.spoil(file, |bytes| bytes.truncate(cut));
            }
        });
        run_until_alike(&mut world, away, leader);
        assert_eq!(world.machines[&leader].halted, None);
        assert_eq!(notes(&world, leader, "a snapshot from memory replaces it"), 1);
    }
}

#[test]
fn leader_logs_when_a_follower_rejects_a_valid_snapshot() {
    let (mut world, leader, away) = catching_up();
    world.run_until(20_000_000, |world| !world.node(leader).files.sending().is_empty());
    let (term, link, snapshot) =
        (world.node(leader).situation.term, world.link(leader, away), newest(&world, leader));
    let reply = Message::SnapshotReply { term, snapshot, progress: SnapshotProgress::Corrupt };
    world.inject(leader, link, &PeerMessage::Raft(reply));
    run_until_alike(&mut world, away, leader);
    assert_eq!(notes(&world, leader, &format!("node {away} could not use the snapshot")), 1);
    assert_eq!(newest(&world, leader), snapshot, "there is no need of another one");
}

/// Regression test: an fsync failed for lack of space and lost 896 KiB of a received snapshot. The data was not
/// written again, so the next fsync succeeded and the incomplete snapshot was acknowledged.
#[test]
fn row_07_follower_rewrites_snapshot_chunks_after_a_failed_fsync() {
    let mut world = compacting();
    for id in 1..=3 {
        world.machine(id).config.raft.snapshot_chunk_bytes = 128 << 10;
    }
    let away = world.follower();
    // Disable the follower's own snapshots, so that its next restart depends on the received snapshot.
    world.machine(away).config.snapshot_log_bytes = None;
    let others: Vec<u64> = (1..=3).filter(|id| *id != away).collect();
    world.crash(away);
    for id in others {
        world.crash(id);
        world.start(id);
    }
    world.settle();
    let leader = world.leader();
    for _ in 0..24 {
        let write = world.ask(leader, Request::Write(Bytes::from(vec![b'x'; 64 << 10])));
        assert!(matches!(world.answer(leader, write), Outcome::Reply(_)));
    }
    world.run_for(1_000_000);
    world.machine(away).disk.full_in_sync = true;
    world.start(away);
    run_until_alike(&mut world, away, leader);
    assert!(!world.machines[&away].disk.full_in_sync && notes(&world, away, "durable") == 1);
    assert_eq!(count_of(&mut world, away, "install snapshot"), 1);
    // The follower's log now refers to the received snapshot, so a restart fails if that file is incomplete.
    world.run_for(1_000_000);
    world.crash(away);
    world.start(away);
    world.settle();
    assert_eq!(world.machines[&away].halted, None);
    run_until_alike(&mut world, away, leader);
}

/// Makes the leader save a newer snapshot while the transfer of an older snapshot to a follower is stalled.
/// Returns the cluster, the leader, the follower and the older snapshot.
fn overtaken() -> (World, u64, u64, SnapshotId) {
    let (mut world, leader, away) = catching_up();
    let written = |world: &World| world.node(away).files.receiving().map_or(0, |receiving| receiving.written);
    world.run_until(20_000_000, |world| written(world) > 1000);
    world.machine(away).jobs_stall = true;
    let sent = newest(&world, leader);
    grow(&mut world, leader);
    assert!(newest(&world, leader).last > sent.last);
    assert!(world.machine(leader).disk.has(FileName::snapshot(sent.last)), "it is kept");
    (world, leader, away, sent)
}

#[test]
fn leader_keeps_an_old_snapshot_file_until_its_transfer_ends() {
    let (mut world, leader, away, sent) = overtaken();
    world.machine(away).jobs_stall = false;
    run_until_alike(&mut world, away, leader);
    world.run_for(100_000);
    assert_eq!(count_of(&mut world, away, "install snapshot"), 1, "and the log behind it was still there");
    assert!(!world.machine(leader).disk.has(FileName::snapshot(sent.last)));
}

/// The leader's disk has no space for a third snapshot, so the old snapshot that is being sent must be deleted.
/// Without a new snapshot, the log would grow until no write fits.
#[test]
fn row_07_leader_deletes_a_snapshot_in_transfer_when_its_disk_is_full() {
    let (mut world, leader, away, sent) = overtaken();
    world.machine(leader).disk.full = true;
    world.tell(leader, Event::TakeSnapshot);
    world.write_through(leader, b"one more");
    world.tell(leader, Event::TakeSnapshot);
    world.run_until(20_000_000, |world| notes(world, leader, "could not save a snapshot") > 0);
    world.run_for(1_000_000);
    assert!(!world.machine(leader).disk.has(FileName::snapshot(sent.last)), "it is given up");
    world.machine(leader).disk.full = false;
    world.machine(away).jobs_stall = false;
    run_until_alike(&mut world, away, leader);
}

/// Two followers receive different snapshots at the same time, and each must complete its own transfer.
#[test]
fn leader_can_send_different_snapshots_to_two_followers_concurrently() {
    let mut world = World::new(5);
    for id in 1..=5 {
        let config = &mut world.machine(id).config;
        config.snapshot_log_bytes = Some(4 << 10);
        config.raft.trailing_bytes = 0;
        config.raft.snapshot_chunk_bytes = 256;
    }
    (1..=5).for_each(|id| world.start(id));
    world.settle();
    let leader = world.leader();
    let away: Vec<u64> = (1..=5).filter(|id| *id != leader).take(2).collect();
    for &id in &away {
        world.crash(id);
    }
    for &id in &away {
        world.run_for(1_000_000);
        grow(&mut world, leader);
        world.start(id);
        world.run_until(20_000_000, |world| {
            world.node(id).files.receiving().is_some_and(|receiving| receiving.written > 1000)
        });
        world.machine(id).jobs_stall = true;
        world.run_for(1000);
    }
    let sent = &world.node(leader).files.sending();
    assert!(sent[&NodeId(away[0])].last < sent[&NodeId(away[1])].last);
    for &id in &away {
        world.machine(id).jobs_stall = false;
    }
    for &id in &away {
        run_until_alike(&mut world, id, leader);
        assert_eq!(count_of(&mut world, id, "install snapshot"), 1);
    }
}

#[test]
fn tests_detect_planted_bugs_in_rewriting_lost_snapshot_chunks() {
    let test: fn() = row_07_follower_rewrites_snapshot_chunks_after_a_failed_fsync;
    for guard in ["unsynced-pieces-count", "transfer-never-starts-over"] {
        crate::planted::assert_fails(guard, test);
    }
}

/// A snapshot does not say which keys have changed, so clients with client-side caching must invalidate all
/// keys.
#[test]
fn installing_a_snapshot_invalidates_all_client_side_caches() {
    let (mut world, leader, away) = catching_up();
    world.run_until(20_000_000, |world| !world.node(leader).files.sending().is_empty());
    let interest = crate::redis::pubsub::Interest::Track { prefixes: Vec::new(), skips_own: false };
    world.tell(away, Event::Observe { connection: 7, interest });
    // Allow only one election timeout. A node that lags for longer invalidates all caches anyway, which would
    // hide a bug.
    let within = world.machines[&away].config.raft.election_timeout;
    world.run_until(within, |world| world.node(away).status().digest == world.node(leader).status().digest);
    assert_eq!(world.machines[&away].invalidated, [(7, None)]);
}

#[test]
fn leader_replaces_a_snapshot_that_its_disk_cannot_read() {
    let (mut world, leader, away) = with_a_spoiled_file(false, |world, leader, file| {
        world.write_through(leader, b"after the snapshot");
        world.machine(leader).disk.files.unreadable = Some(file);
    });
    run_until_alike(&mut world, away, leader);
    assert_eq!((world.leader(), world.node(leader).status().counters.damaged_files), (leader, 1));
}

#[test]
fn follower_asks_again_for_a_received_snapshot_that_its_disk_cannot_read() {
    let (mut world, leader, away) = left_behind();
    let last = newest(&world, leader).last;
    world.machine(away).disk.files.unreadable =
        Some(FileName::Incoming { index: last.index, term: last.term });
    world.start(away);
    world.run_until(10_000_000, |world| notes(world, away, "the disk cannot read it") > 0);
    world.machine(away).disk.files.unreadable = None;
    run_until_alike(&mut world, away, leader);
}
