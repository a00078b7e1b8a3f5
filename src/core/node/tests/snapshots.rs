//! Snapshots of whole nodes whose files rot, are lost or have no room.

use bytes::Bytes;

use super::*;

fn notes(world: &World, id: u64, text: &str) -> usize {
    world.machines[&id].notes.iter().filter(|note| note.contains(text)).count()
}

fn newest(world: &World, id: u64) -> SnapshotId {
    world.node(id).status().raft.unwrap().snapshot.expect("it has one")
}

/// A follower that needs a snapshot, whose leader has spoiled the file of it; `idle` if nothing was applied since that was saved.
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

/// Counterexample: the follower refused it, and the leader sent it again, for ever.
#[test]
fn row_14_a_rotten_snapshot_of_the_leader_is_replaced() {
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
        // The leader can be started from what it has saved.
        world.crash(leader);
        world.start(leader);
        world.settle();
        run_until_alike(&mut world, away, leader);
    }
}

/// Counterexample: a leader whose file was shorter than it should be took its disk for failed; without the file it asked for it again
/// and again.
#[test]
fn row_14_a_snapshot_of_the_leader_that_is_gone_is_replaced() {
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
        assert_eq!(notes(&world, leader, "a new snapshot replaces it"), 1);
    }
}

#[test]
fn follower_that_rejects_a_valid_snapshot_is_logged() {
    let (mut world, leader, away) = catching_up();
    world.run_until(20_000_000, |world| !world.node(leader).transfers.sending.is_empty());
    let (term, link, snapshot) = (world.node(leader).term, world.link(leader, away), newest(&world, leader));
    let reply = Message::SnapshotReply { term, snapshot, progress: SnapshotProgress::Corrupt };
    world.inject(leader, link, &PeerMessage::Raft(reply));
    run_until_alike(&mut world, away, leader);
    assert_eq!(notes(&world, leader, &format!("node {away} could not use the snapshot")), 1);
    assert_eq!(newest(&world, leader), snapshot, "there is no need of another one");
}

/// Counterexample: a sync found no space for 896 KiB of a received snapshot. They were not written again; the next sync had nothing
/// to write, and the snapshot was acknowledged.
#[test]
fn row_07_pieces_that_a_full_disk_has_lost_are_written_again() {
    let mut world = compacting();
    for id in 1..=3 {
        world.machine(id).config.raft.snapshot_chunk_bytes = 128 << 10;
    }
    let away = world.follower();
    // It needs the received one at its next start.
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
    // Its log names it.
    world.run_for(1_000_000);
    world.crash(away);
    world.start(away);
    world.settle();
    assert_eq!(world.machines[&away].halted, None);
    run_until_alike(&mut world, away, leader);
}

/// The leader saves another snapshot while one is being sent to `away`, which takes none of it any more.
fn overtaken() -> (World, u64, u64, SnapshotId) {
    let (mut world, leader, away) = catching_up();
    let written = |world: &World| {
        world.node(away).transfers.receiving.as_ref().map_or(0, |receiving| receiving.written)
    };
    world.run_until(20_000_000, |world| written(world) > 1000);
    world.machine(away).jobs_stall = true;
    let sent = newest(&world, leader);
    grow(&mut world, leader);
    assert!(newest(&world, leader).last > sent.last);
    assert!(world.machine(leader).disk.has(FileName::snapshot(sent.last)), "it is kept");
    (world, leader, away, sent)
}

#[test]
fn snapshot_in_transfer_is_kept() {
    let (mut world, leader, away, sent) = overtaken();
    world.machine(away).jobs_stall = false;
    run_until_alike(&mut world, away, leader);
    world.run_for(100_000);
    assert_eq!(count_of(&mut world, away, "install snapshot"), 1, "and the log behind it was still there");
    assert!(!world.machine(leader).disk.has(FileName::snapshot(sent.last)));
}

/// There is no room for a third snapshot. Without it the log would grow until nothing can be written.
#[test]
fn row_07_a_snapshot_on_its_way_makes_room_for_the_next_one() {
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

/// Two followers, each with a snapshot of its own on its way.
#[test]
fn two_followers_are_sent_different_snapshots() {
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
            world.node(id).transfers.receiving.as_ref().is_some_and(|receiving| receiving.written > 1000)
        });
        world.machine(id).jobs_stall = true;
        world.run_for(1000);
    }
    let sent = &world.node(leader).transfers.sending;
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
fn tests_fail_without_each_snapshot_guard() {
    let test: fn() = row_07_pieces_that_a_full_disk_has_lost_are_written_again;
    for guard in ["unsynced-pieces-count", "transfer-never-starts-over"] {
        crate::planted::assert_fails(guard, test);
    }
}

/// A snapshot does not say which keys have changed.
#[test]
fn an_installed_snapshot_empties_the_caches_of_clients() {
    let (mut world, leader, away) = catching_up();
    world.run_until(20_000_000, |world| !world.node(leader).transfers.sending.is_empty());
    let interest = crate::pubsub::Interest::Track { prefixes: Vec::new(), skips_own: false };
    world.tell(away, Event::Observe { connection: 7, interest });
    // A node that lags for longer empties them anyway.
    let within = world.machines[&away].config.raft.election_timeout;
    world.run_until(within, |world| world.node(away).status().digest == world.node(leader).status().digest);
    assert_eq!(world.machines[&away].invalidated, [(7, None)]);
}
