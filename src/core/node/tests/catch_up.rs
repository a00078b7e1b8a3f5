//! Tests of followers and restarted nodes that catch up from a snapshot or from the log on disk.

use super::*;

#[test]
fn restarted_follower_catches_up_from_a_snapshot() {
    let (mut world, leader, away) = catching_up();
    world.run_until(20_000_000, |world| {
        let status = world.node(away).status();
        status.counters.snapshots_installed > 0 && status.digest == world.node(leader).status().digest
    });
    // The installed snapshot must survive a restart of the follower.
    world.crash(away);
    world.start(away);
    run_until_alike(&mut world, away, leader);
    let all = world.ask(away, Request::ReadLocal(Bytes::from_static(b"count")));
    assert_eq!(world.answer(away, all), reply("200"));
}

#[test]
fn leader_reads_from_its_disk_if_a_follower_needs_entries_dropped_from_memory() {
    let mut world = compacting_by_restart();
    let (leader, away) = (world.leader(), world.follower());
    world.crash(away);
    world.run_for(1_000_000);
    for _ in 0..200 {
        world.write_through(leader, b"a command of some length, so that the log grows");
    }
    world.run_for(1_000_000);
    let status = world.node(leader).status();
    let raft = status.raft.expect("it is a member");
    assert!(raft.first_index > 100 && raft.log_bytes < 5 << 10, "{raft:?}");
    assert_eq!(status.counters.snapshots_saved, 0, "a restart would take no time worth it");
    world.start(away);
    run_until_alike(&mut world, away, leader);
    let counters = world.node(leader).status().counters;
    assert!(counters.snapshots_saved == 0 && counters.entries_read > 100, "{counters:?}");
    // The entries that the leader dropped from memory must still be recoverable from its disk.
    world.crash(leader);
    world.start(leader);
    run_until_alike(&mut world, away, leader);
    let all = world.ask(leader, Request::ReadLocal(Bytes::from_static(b"count")));
    assert_eq!(world.answer(leader, all), reply("200"));
}

#[test]
fn node_with_little_free_disk_space_saves_a_snapshot_early() {
    let mut world = compacting_by_restart();
    world.tell(1, Event::DiskFree(1 << 20));
    world.tell(2, Event::DiskFree(10 << 10));
    for _ in 0..80 {
        world.write_through(world.leader(), b"a command of some length, so that the log grows");
    }
    world.run_for(1_000_000);
    assert_eq!([1, 2, 3].map(|id| world.node(id).status().counters.snapshots_saved), [0, 1, 0]);
}

#[test]
fn snapshot_is_loaded_incrementally_while_its_chunks_arrive() {
    for from_the_end in [false, true] {
        let (mut world, leader, away) = catching_up();
        world.machine(away).jobs_from_the_end = from_the_end;
        run_until_alike(&mut world, away, leader);
        let (on, whole) =
            (count_of(&mut world, away, "load on"), count_of(&mut world, away, "install snapshot"));
        assert!(on > 0 && whole == 1, "from the end: {from_the_end}, {on} jobs before, {whole} for the rest");
    }
}

/// Regression test: the incremental load job that read the last chunk renamed the file to its final name,
/// although the Raft core might have discarded the snapshot in the meantime.
#[test]
fn final_snapshot_chunk_does_not_start_an_incremental_load_job() {
    let (mut world, _, away) = catching_up();
    world.run_until(20_000_000, |world| world.machines[&away].jobs_done.contains(&"load on"));
    let node = world.machine(away).node.as_mut().expect("it runs");
    let receiving = node.files.receiving().expect("chunks come");
    let (number, len) = (receiving.number, receiving.snapshot.len);
    node.take_actions();
    node.files.chunk_written(number, len, &mut lend!(node));
    assert!(node.take_actions().iter().next().is_none());
}

#[test]
fn restarted_snapshot_transfer_discards_the_partially_loaded_state() {
    let (mut world, leader, away) = catching_up();
    world.run_until(20_000_000, |world| world.machines[&away].jobs_done.contains(&"load on"));
    let node = world.machine(away).node.as_mut().expect("it runs");
    let snapshot = node.files.receiving().expect("chunks come").snapshot.clone();
    node.take_actions();
    node.files.write_chunk(snapshot, 0, Bytes::from_static(b"the first piece, once more"), &mut lend!(node));
    assert!(matches!(node.take_actions().iter().next(), Some(Action::Discard(Garbage::Leftovers(_)))));
    let receiving = node.files.receiving().expect("anew");
    assert_eq!((receiving.written, receiving.number), (0, 2));
    // A late write completion from the abandoned transfer (number 1) must not count as progress of the new
    // transfer.
    node.files.chunk_written(1, 2048, &mut lend!(node));
    assert_eq!(node.files.receiving().map(|receiving| receiving.written), Some(0));
    run_until_alike(&mut world, away, leader);
}

/// Regression test: one snapshot chunk failed with a full disk, but the next chunk was written. The gap was
/// loaded as zeros, and the whole snapshot had to be sent again.
#[test]
fn row_07_full_disk_leaves_no_gap_in_a_received_snapshot_file() {
    let (mut world, leader, away) = catching_up();
    // Stop at a point where five chunks are written but not yet loaded, and four more are waiting to be
    // written.
    let written = |world: &World| world.node(away).files.receiving().map_or(0, |receiving| receiving.written);
    world.run_until(20_000_000, |world| written(world) == 13 * 256);
    world.machine(away).jobs_stall = true;
    world.run_for(1_000);
    world.machine(away).jobs_stall = false;
    world.machine(away).disk.full = true;
    world.run_until(20_000_000, |world| {
        world.machines[&away].notes.iter().any(|note| note.contains("could not write a part"))
    });
    world.machine(away).disk.full = false;
    run_until_alike(&mut world, away, leader);
    assert!(!world.machines[&away].notes.iter().any(|note| note.contains("could not use a snapshot")));
    assert_eq!(count_of(&mut world, away, "install snapshot"), 1);
}

/// Flips a bit in the part of the incoming snapshot that has been written but not yet loaded.
#[test]
fn row_14_snapshot_corrupted_during_transfer_is_rejected_and_resent() {
    let (mut world, leader, away) = catching_up();
    let is_received = |file: &FileName| matches!(file, FileName::Incoming { .. });
    world.run_until(20_000_000, |world| {
        let machine = &world.machines[&away];
        machine.jobs_done.contains(&"load on") && machine.jobs_done.last() == Some(&"write chunk")
    });
    let files = &mut world.machine(away).disk.files;
    let file = files.names().find(is_received).expect("pieces");
    files.spoil(file, |bytes| *bytes.last_mut().expect("a byte") ^= 1);
    run_until_alike(&mut world, away, leader);
    assert!(world.machines[&away].notes.iter().any(|note| note.contains("could not use a snapshot")));
    assert_eq!(count_of(&mut world, away, "install snapshot"), 2);
}

#[test]
fn restarted_node_loads_its_snapshot_only_once() {
    let (mut world, leader, again) = compacted();
    for from_the_end in [false, true] {
        world.crash(again);
        let machine = world.machine(again);
        machine.jobs_from_the_end = from_the_end;
        world.start(again);
        run_until_alike(&mut world, again, leader);
        let mut done = world.machine(again).jobs_done[..3].to_vec();
        done[..2].sort_unstable();
        assert_eq!(done, ["early load", "recovery", "apply log"], "from the end: {from_the_end}");
    }
}

/// The newest snapshot file is not the snapshot that the log refers to. This can follow a crash between saving
/// a snapshot and recording it in the log, or corruption of the file.
#[test]
fn restart_deletes_a_newer_snapshot_file_that_the_log_does_not_refer_to() {
    let (mut world, leader, again) = compacted();
    world.crash(again);
    let files = &mut world.machine(again).disk.files;
    let is_snapshot = |file: &FileName| matches!(file, FileName::Snapshot { .. });
    let named = files.names().filter(is_snapshot).last().expect("it was saved");
    let (unnamed, bytes) = (FileName::Snapshot { index: 1 << 40, term: 1 }, files.bytes(named));
    files.perform(crate::storage::DiskOp::Create { file: unnamed }).unwrap();
    files.spoil(unnamed, |copy| *copy = bytes);
    world.start(again);
    run_until_alike(&mut world, again, leader);
    let machine = world.machine(again);
    assert_eq!(machine.jobs_done[..5], ["recovery", "early load", "load snapshot", "apply log", "mending"]);
    assert!(machine.disk.has(named) && !machine.disk.has(unnamed));
}

#[test]
fn row_07_snapshot_transfer_resumes_once_the_full_disk_has_free_space() {
    let (mut world, leader, away) = left_behind();
    world.machine(away).disk.full = true;
    world.start(away);
    world.run_for(5_000_000);
    assert!(world.machines[&away].notes.iter().any(|note| note.contains("could not write a part")));
    world.machine(away).disk.full = false;
    // The transfer must resume by itself: no new write arrives that could trigger it.
    run_until_alike(&mut world, away, leader);
}

#[test]
fn row_07_follower_with_a_full_disk_waits_for_space_instead_of_halting() {
    // Regression test: only client writes were checked for disk space, so a follower kept appending replicated
    // entries until a write failed, and then halted.
    for is_thrifty in [false, true] {
        let mut world = World::running(3);
        let (leader, full) = (world.leader(), world.follower());
        world.machine(leader).node.as_mut().expect("it runs").set_thrifty(is_thrifty);
        world.machine(full).disk.full = true;
        let last = |world: &World, id| world.node(id).status().raft.map_or(0, |raft| raft.last.index);
        for _ in 0..120 {
            let write = world.ask(leader, Request::Write(Bytes::from(vec![b'x'; 16 << 10])));
            assert!(matches!(world.answer(leader, write), Outcome::Reply(_)), "the others have room");
        }
        world.run_for(2_000_000);
        assert!(world.machines[&full].halted.is_none() && last(&world, full) < last(&world, leader));
        assert!(!world.machine(full).log_waits, "no write reaches the full disk");
        assert_eq!(world.node(full).situation.leader, Some(NodeId(leader)), "and it follows");
        world.machine(full).disk.full = false;
        run_until_alike(&mut world, full, leader);
    }
}

#[test]
fn snapshot_transfer_ignores_a_reply_about_another_snapshot() {
    let (mut world, leader, away) = catching_up();
    world.run_until(20_000_000, |world| !world.node(leader).files.sending().is_empty());
    world.machine(away).jobs_stall = true;
    let sending = world.node(leader).files.sending().clone();
    let (term, link) = (world.node(leader).situation.term, world.link(leader, away));
    let snapshot = SnapshotId { last: LogId::new(0, 1), checksum: 1 };
    let progress = SnapshotProgress::Installed(1);
    world.inject(leader, link, &PeerMessage::Raft(Message::SnapshotReply { term, snapshot, progress }));
    world.run_for(1_000);
    assert_eq!(world.node(leader).files.sending(), &sending);
    world.machine(away).jobs_stall = false;
    run_until_alike(&mut world, away, leader);
    assert!(world.node(leader).files.sending().is_empty(), "and the end of this one does");
}

/// Regression test: while the switch to a received snapshot was not yet durable, the node did not report the
/// entries of its previous log. A peer that remembered those acknowledgements concluded that the node's disk
/// had been rolled back.
#[test]
fn row_19_snapshot_installation_is_not_mistaken_for_a_disk_rollback() {
    let mut world = compacting();
    let old = world.leader();
    let behind = world.follower();
    let next = 6 - old - behind;
    let last = |world: &World, id| world.node(id).status().raft.map_or(0, |raft| raft.last.index);
    let commit = |world: &World, id| world.node(id).status().raft.map_or(0, |raft| raft.commit);
    world.run_for(1_000_000);
    // Let a follower acknowledge an entry, then cut it off before it learns that the entry is committed.
    let before = last(&world, behind);
    world.write(old, b"acknowledged");
    world.run_until(1_000_000, |world| last(world, behind) > before);
    world.cut.insert((old, behind));
    let acknowledged = last(&world, behind);
    world.run_until(1_000_000, |world| {
        let status = world.node(old).status();
        status.raft.unwrap().commit >= acknowledged && status.matched[&NodeId(behind)] >= acknowledged
    });
    assert!(commit(&world, behind) < acknowledged);
    grow(&mut world, old);
    // The next leader does not know about that acknowledgement, and has to send the follower a snapshot.
    world.isolate(old, true);
    world.run_until(10_000_000, |world| world.node(next).situation.role == Role::Leader);
    world.machine(behind).disk_stalls = true;
    world.run_until(10_000_000, |world| world.node(behind).status().counters.snapshots_installed > 0);
    world.isolate(old, false);
    world.run_for(1_000_000);
    assert_eq!(world.machines[&behind].halted.as_ref().map(|fault| format!("{fault}")), None);
    world.machine(behind).disk_stalls = false;
    run_until_alike(&mut world, behind, next);
}
