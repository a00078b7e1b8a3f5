//! Tests of complete nodes on an in-memory driver. This file holds shared helpers, and the tests of cluster
//! formation, request routing, restarts, snapshot catch-up and rejected peers.
//!
//! A test whose name starts with `row_NN` covers case NN of `src/core/storage/mod.rs`. A test whose name
//! starts with `trap_NN` covers trap NN of `docs/internals/raft.md`.
//!
//! | file | what it tests |
//! | --- | --- |
//! | `blocked` | blocking requests during failovers, and their memory limit |
//! | `budgets` | work that is split over several steps, and backpressure on writes |
//! | `chaos` | replies and the log under random faults |
//! | `chunks` | large replies that are streamed in chunks |
//! | `departures` | a stopping node whose leader has an older build |
//! | `disks` | stalled and full disks |
//! | `divergence` | digests that differ, and the verdict that a node stores |
//! | `failovers` | client requests while the leader or a connection to it fails |
//! | `installs` | installing a snapshot with little memory, or in a directory of an older format |
//! | `lone` | no tests: a single node whose peer, disk and clock a test plays |
//! | `long_requests` | requests that are too long for one log entry |
//! | `membership` | adding and removing members, and leadership transfers |
//! | `memory` | how much log stays in memory, and memory pressure |
//! | `overload` | more writes than the nodes may have in flight |
//! | `priorities` | election priorities |
//! | `promises` | detection of rolled-back and copied data directories |
//! | `reads` | the order of a connection's reads, and read forwarding |
//! | `receipts` | flow control for the replies to forwarded requests |
//! | `rig` | no tests: one node whose peers a test plays, for `belonging/`, `network/` and `repair/` |
//! | `scripts` | long-running scripts |
//! | `snapshots` | corrupt, missing and superseded snapshot files |
//! | `upgrade` | upgrades of the cluster version |
//! | `world` | no tests: the in-memory driver that all of them use |

mod blocked;
mod budgets;
mod chaos;
mod chunks;
mod departures;
mod disks;
mod divergence;
mod failovers;
mod headroom;
mod installs;
pub(super) mod lone;
mod long_requests;
mod membership;
mod memory;
mod overload;
mod priorities;
mod promises;
mod reads;
mod receipts;
pub(super) mod rig;
mod scripts;
mod snapshots;
mod upgrade;
mod world;

use bytes::Bytes;

use self::world::World;
use crate::codec::forward::Forwarded;
use crate::codec::peer::PeerMessage;
use crate::node::{Action, Actions, Event, Fault, Phase};
use crate::raft::{DiskId, LogId, Message, NodeId, Role, SnapshotId, SnapshotProgress};
use crate::replica::{Garbage, Outcome, Refused, Request};
use crate::storage::FileName;

/// Runs `test` twice: it must pass normally, and fail while the planted bug named `bug` is enabled.
fn holds_only_without(bug: &'static str, test: fn()) {
    test();
    crate::planted::assert_fails(bug, test);
}

/// Fills the disk of `follower`, then commits more writes so that the follower lags behind the leader.
fn fill_disk(world: &mut World, leader: u64, follower: u64) {
    world.machine(follower).disk.full = true;
    while !world.node(follower).is_disk_full() {
        world.write_through(leader, &[b'a'; 30 << 10]);
        world.run_for(100_000);
    }
    (0..3).for_each(|_| _ = world.write_through(leader, &[b'a'; 100 << 10]));
}

fn reply(text: &str) -> Outcome {
    Outcome::Reply(Bytes::copy_from_slice(text.as_bytes()))
}

#[test]
fn cluster_forms_only_once_all_founding_members_are_up() {
    for order in [[1, 2, 3], [1, 3, 2], [2, 1, 3], [2, 3, 1], [3, 1, 2], [3, 2, 1]] {
        let mut world = World::new(3);
        world.start(order[0]);
        world.run_for(2_000_000);
        world.start(order[1]);
        world.run_for(5_000_000);
        for id in &order[..2] {
            assert_eq!(world.machines[id].phase(), Some(Phase::Forming), "{order:?}");
            assert_eq!(world.node(*id).status().cluster, None);
        }
        world.start(order[2]);
        world.settle();
        let clusters: Vec<_> = (1..=3).map(|id| world.node(id).status().cluster).collect();
        assert!(clusters[0].is_some() && clusters.iter().all(|c| *c == clusters[0]), "{clusters:?}");
        assert!((1..=3).all(|id| world.machines[&id].phase() == Some(Phase::Running)));
    }
}

#[test]
fn restarted_founder_learns_from_one_peer_that_the_formation_is_complete() {
    let mut world = World::new(3);
    // A Raft message of node 1 would complete the formation too.
    world.machine(1).config.raft.election_timeout = 60_000_000;
    (1..=3).for_each(|id| world.start(id));
    world
        .run_until(10_000_000, |world| (1..=3).all(|id| world.machines[&id].phase() == Some(Phase::Running)));
    world.crash(2);
    world.crash(3);
    world.isolate(2, true);
    world.start(2);
    world.run_for(100_000);
    assert_eq!(world.machines[&2].phase(), Some(Phase::Forming));
    world.isolate(2, false);
    world.run_until(5_000_000, |world| world.node(2).links.link_of(NodeId(1)).is_some());
    assert_eq!(world.machines[&2].phase(), Some(Phase::Running));
}

/// Two of the three founders are a majority, but they must not start an election yet. The third founder has not
/// persisted its disk id, so a crash could still make it forget that id.
#[test]
pub(super) fn trap_25_first_election_waits_until_all_nodes_persist_their_identity() {
    let mut world = World::new(3);
    (1..=3).for_each(|id| world.start(id));
    world.run_until(10_000_000, |world| world.machines[&3].phase() == Some(Phase::Forming));
    world.machine(3).jobs_stall = true;
    world.run_for(5_000_000);
    let formed = |world: &World, id| world.node(id).status().cluster.is_some();
    assert!(formed(&world, 1) && formed(&world, 2) && !formed(&world, 3));
    assert!(
        (1..=2).all(|id| world.node(id).term == 0 && world.machines[&id].phase() == Some(Phase::Forming))
    );
    // Restarting a node while it waits for the third founder must not start an election either.
    world.crash(1);
    world.start(1);
    world.run_for(5_000_000);
    assert!(
        (1..=2).all(|id| world.node(id).term == 0 && world.machines[&id].phase() == Some(Phase::Forming))
    );
    world.machine(3).jobs_stall = false;
    world.settle();
    assert_eq!(world.write_through(1, b"a"), reply("1"));
}

/// An operator who changes a node's address only in its settings must be told why the peers do not use it. The
/// log shows the address that the cluster knows and the command that changes it.
#[test]
fn node_logs_both_addresses_if_its_settings_disagree_with_the_membership() {
    let mut world = World::running(3);
    world.crash(2);
    world.machine(2).config.founders.insert(NodeId(2), world::addresses(7));
    world.start(2);
    world.settle();
    let notes = world.machine(2).notes.join("\n");
    assert!(notes.contains("the cluster knows node 2 as peer:2/client:2, and that counts"), "{notes}");
    assert!(notes.contains("quorate member move 2=peer:7/client:7"), "{notes}");
    assert!(!notes.contains("the cluster knows node 1"), "{notes}");
}

#[test]
fn row_20_single_node_commits_a_write_only_after_its_fsync() {
    let mut world = World::running(1);
    world.machine(1).disk_stalls = true;
    let name = world.write(1, b"a");
    world.run_for(1_000_000);
    assert!(!world.machines[&1].replies.contains_key(&name));
    world.machine(1).disk_stalls = false;
    assert_eq!(world.answer(1, name), reply("1"));
}

#[test]
fn writes_and_reads_succeed_at_the_leader_and_through_followers() {
    let mut world = World::running(3);
    let leader = world.leader();
    assert_eq!(world.write_through(leader, b"a"), reply("1"));
    for (n, id) in (1..=3).enumerate() {
        assert_eq!(world.write_through(id, b"b"), reply(&format!("{}", n + 2)));
    }
    for id in 1..=3 {
        assert_eq!(world.query(id, b"all"), reply("a,b,b,b,"));
    }
    let follower = world.follower();
    assert!(world.node(follower).status().counters.forwarded > 0);
    assert_eq!(world.node(follower).status().connected.len(), 3);
}

#[test]
fn follower_serves_reads_after_read_index() {
    let mut world = World::running(3);
    let (leader, follower) = (world.leader(), world.follower());
    assert_eq!(world.write_through(leader, b"a"), reply("1"));
    let read = world.ask(follower, Request::Read(Bytes::from_static(b"all")));
    assert_eq!(world.answer(follower, read), reply("a,"));
    assert_eq!(world.node(follower).status().counters.forwarded, 0);
}

#[test]
fn follower_read_waits_for_a_new_leader_if_the_leader_is_partitioned() {
    let mut world = World::running(3);
    let (leader, follower) = (world.leader(), world.follower());
    assert_eq!(world.write_through(leader, b"a"), reply("1"));
    world.isolate(leader, true);
    let read = world.ask(follower, Request::Read(Bytes::from_static(b"all")));
    assert_eq!(world.answer(follower, read), reply("a,"));
    assert_ne!(world.node(follower).leader, Some(NodeId(leader)));
}

#[test]
fn follower_with_forwarding_disabled_redirects_to_the_leader() {
    let mut world = World::new(3);
    (1..=3).for_each(|id| world.machine(id).config.forward = false);
    (1..=3).for_each(|id| world.start(id));
    world.settle();
    let (leader, follower) = (world.leader(), world.follower());
    let refused = Outcome::Refused(Refused::NotLeader(NodeId(leader)));
    assert_eq!(world.write_through(follower, b"a"), refused);
    assert_eq!(world.query(follower, b"all"), refused);
    let local = world.ask(follower, Request::ReadLocal(Bytes::from_static(b"all")));
    assert_eq!(world.answer(follower, local), reply(""));
}

#[test]
fn acknowledged_writes_survive_a_crash_of_all_nodes() {
    let mut world = World::running(3);
    let leader = world.leader();
    for n in 1..=20 {
        assert_eq!(world.write_through(leader, b"x"), reply(&format!("{n}")));
    }
    (1..=3).for_each(|id| world.crash(id));
    world.run_for(100_000);
    // Formation needed all three nodes, but after a restart a majority is enough.
    world.start(1);
    world.start(3);
    world.settle();
    assert_eq!(world.query(1, b"count"), reply("20"));
    world.start(2);
    world.settle();
    assert_eq!(world.write_through(2, b"y"), reply("21"));
}

/// Returns a cluster of three that compacts its log after 4 KiB and sends snapshots in chunks of 256 bytes.
fn compacting() -> World {
    let mut world = World::new(3);
    for id in 1..=3 {
        let config = &mut world.machine(id).config;
        config.snapshot_log_bytes = Some(4 << 10);
        config.raft.trailing_bytes = 0;
        config.raft.snapshot_chunk_bytes = 256;
    }
    (1..=3).for_each(|id| world.start(id));
    world.settle();
    world
}

/// Returns a cluster of three whose snapshot threshold of 4 KiB limits replay time instead of log size. The log
/// on disk may therefore grow to eight times 4 KiB.
fn compacting_by_restart() -> World {
    let mut world = World::new(3);
    for id in 1..=3 {
        world.machine(id).config.snapshot_log_bytes = Some(4 << 10);
        world.start(id);
        world.machine(id).node.as_mut().expect("it runs").measure_log_by_restart(0);
    }
    world.settle();
    world
}

fn grow(world: &mut World, leader: u64) {
    for _ in 0..200 {
        world.write_through(leader, b"a command of some length, so that the log grows");
    }
    world.run_for(1_000_000);
    assert!(world.node(leader).status().counters.snapshots_saved > 0);
}

/// Returns a cluster that has saved snapshots and compacted its logs, with the ids of its leader and of a
/// follower.
fn compacted() -> (World, u64, u64) {
    let mut world = compacting();
    let leader = world.leader();
    grow(&mut world, leader);
    let follower = world.follower();
    assert!(world.node(follower).status().counters.snapshots_saved > 0);
    (world, leader, follower)
}

fn run_until_alike(world: &mut World, a: u64, b: u64) {
    world.run_until(20_000_000, |world| world.node(a).status().digest == world.node(b).status().digest);
}

/// Returns a cluster, its leader, and a crashed follower that lags so far behind that it needs a snapshot.
fn left_behind() -> (World, u64, u64) {
    let mut world = compacting();
    let away = world.follower();
    world.crash(away);
    world.run_for(1_000_000);
    let leader = world.leader();
    grow(&mut world, leader);
    (world, leader, away)
}

/// Like `left_behind`, but the lagging follower has just been restarted and is about to receive a snapshot.
fn catching_up() -> (World, u64, u64) {
    let (mut world, leader, away) = left_behind();
    world.start(away);
    (world, leader, away)
}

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

fn count_of(world: &mut World, id: u64, job: &str) -> usize {
    world.machine(id).jobs_done.iter().filter(|name| **name == job).count()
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
    let receiving = node.transfers.receiving.as_ref().expect("chunks come");
    let (number, len) = (receiving.number, receiving.snapshot.len);
    let mut out = Actions::new();
    node.chunk_written(number, len, &mut out);
    assert!(out.iter().next().is_none());
}

#[test]
fn restarted_snapshot_transfer_discards_the_partially_loaded_state() {
    let (mut world, leader, away) = catching_up();
    world.run_until(20_000_000, |world| world.machines[&away].jobs_done.contains(&"load on"));
    let node = world.machine(away).node.as_mut().expect("it runs");
    let snapshot = node.transfers.receiving.as_ref().expect("chunks come").snapshot.clone();
    let mut out = Actions::new();
    node.write_chunk(snapshot, 0, Bytes::from_static(b"the first piece, once more"), &mut out);
    assert!(matches!(out.iter().next(), Some(Action::Discard(Garbage::Leftovers(_)))));
    let receiving = node.transfers.receiving.as_ref().expect("anew");
    assert_eq!((receiving.written, receiving.number), (0, 2));
    // A late write completion from the abandoned transfer (number 1) must not count as progress of the new
    // transfer.
    node.chunk_written(1, 2048, &mut Actions::new());
    assert_eq!(node.transfers.receiving.as_ref().map(|receiving| receiving.written), Some(0));
    run_until_alike(&mut world, away, leader);
}

/// Regression test: one snapshot chunk failed with a full disk, but the next chunk was written. The gap was
/// loaded as zeros, and the whole snapshot had to be sent again.
#[test]
fn row_07_full_disk_leaves_no_gap_in_a_received_snapshot_file() {
    let (mut world, leader, away) = catching_up();
    // Stop at a point where five chunks are written but not yet loaded, and four more are waiting to be
    // written.
    let written = |world: &World| {
        world.node(away).transfers.receiving.as_ref().map_or(0, |receiving| receiving.written)
    };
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
        assert_eq!(world.node(full).leader, Some(NodeId(leader)), "and it follows");
        world.machine(full).disk.full = false;
        run_until_alike(&mut world, full, leader);
    }
}

#[test]
fn snapshot_transfer_ignores_a_reply_about_another_snapshot() {
    let (mut world, leader, away) = catching_up();
    world.run_until(20_000_000, |world| !world.node(leader).transfers.sending.is_empty());
    world.machine(away).jobs_stall = true;
    let sending = world.node(leader).transfers.sending.clone();
    let (term, link) = (world.node(leader).term, world.link(leader, away));
    let snapshot = SnapshotId { last: LogId::new(0, 1), checksum: 1 };
    let progress = SnapshotProgress::Installed(1);
    world.inject(leader, link, &PeerMessage::Raft(Message::SnapshotReply { term, snapshot, progress }));
    world.run_for(1_000);
    assert_eq!(world.node(leader).transfers.sending, sending);
    world.machine(away).jobs_stall = false;
    run_until_alike(&mut world, away, leader);
    assert!(world.node(leader).transfers.sending.is_empty(), "and the end of this one does");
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
    world.run_until(10_000_000, |world| world.node(next).role == Role::Leader);
    world.machine(behind).disk_stalls = true;
    world.run_until(10_000_000, |world| world.node(behind).status().counters.snapshots_installed > 0);
    world.isolate(old, false);
    world.run_for(1_000_000);
    assert_eq!(world.machines[&behind].halted.as_ref().map(|fault| format!("{fault}")), None);
    world.machine(behind).disk_stalls = false;
    run_until_alike(&mut world, behind, next);
}

#[test]
fn row_19_node_with_a_wiped_disk_halts_with_instructions_for_rejoining() {
    let mut world = World::running(3);
    let (leader, wiped) = (world.leader(), world.follower());
    world.write_through(leader, b"a");
    world.crash(wiped);
    world.machine(wiped).disk = Default::default();
    world.machine(wiped).config.fresh_disk = DiskId(77);
    world.start(wiped);
    world.run_until(10_000_000, |world| world.machines[&wiped].halted.is_some());
    let Some(Fault::Fenced(text)) = &world.machines[&wiped].halted else { panic!("it is fenced") };
    assert!(text.starts_with(&format!("node {wiped} is known with disk {:032x}", 1000 + wiped)), "{text}");
    assert!(text.contains("this directory has disk 0000000000000000000000000000004d"), "{text}");
    assert!(text.contains(&format!("remove node {wiped} and add it again with its new disk")), "{text}");
    assert_eq!(world.write_through(leader, b"b"), reply("2"), "the others go on");
}

#[test]
fn row_18_node_halts_if_its_data_directory_belongs_to_another_cluster() {
    let mut other = World::new(3);
    (1..=3).for_each(|id| other.machine(id).config.fresh_disk = DiskId(5000 + u128::from(id)));
    (1..=3).for_each(|id| other.start(id));
    other.settle();
    let foreign = other.node(2).status().cluster.expect("it is formed");
    let mut world = World::running(3);
    world.crash(2);
    world.machine(2).disk = other.machines[&2].disk.clone();
    world.start(2);
    world.run_until(10_000_000, |world| world.machines[&2].halted.is_some());
    let Some(Fault::Fenced(text)) = &world.machines[&2].halted else { panic!("it is fenced") };
    assert!(text.contains(&format!("cluster {foreign:032x}")), "{text}");
}

/// A machine from an earlier cluster is switched on again, and connects with a node id that now belongs to a
/// member of this cluster.
#[test]
fn row_18_handshake_from_another_cluster_is_rejected_without_halting_a_member() {
    let mut world = World::running(2);
    for (id, other) in [(1, 2), (2, 1)] {
        let stranger = world.connect(id);
        world.run_for(1_000);
        let facts = world.node(other).facts().expect("it is formed");
        let facts = crate::codec::peer::Facts { cluster: Some(0xabc), disk: DiskId(9), ..facts };
        world.inject(id, stranger, &PeerMessage::Hello(facts));
        world.run_for(1_000_000);
        assert_eq!(world.machines[&id].halted, None);
        let notes = world.machine(id).notes.join("\n");
        assert!(
            notes.contains(&format!(
                "another node was refused, and told: node {other} belongs to cluster {:032x}",
                0xabc
            )),
            "{notes}"
        );
    }
    let leader = world.leader();
    assert_eq!(world.write_through(leader, b"a"), reply("1"));
}

#[test]
fn malformed_frame_closes_its_connection_and_the_cluster_keeps_working() {
    let mut world = World::running(3);
    let (leader, follower) = (world.leader(), world.follower());
    let stranger = world.connect(leader);
    world.run_for(1_000);
    world.tell(leader, Event::LinkFrame { link: stranger, frame: Bytes::from_static(b"\xff nonsense") });
    let link = world.link(leader, follower);
    world.tell(leader, Event::LinkFrame { link, frame: Bytes::from_static(b"\x83\x01\x18") });
    world.run_for(1_000);
    let status = world.node(leader).status();
    assert_eq!(status.counters.malformed_frames, 2);
    assert!(!status.connected.contains(&NodeId(follower)));
    world.settle();
    let leader = world.leader();
    assert_eq!(world.write_through(leader, b"a"), reply("1"));
    world.run_until(5_000_000, |world| world.node(leader).status().connected.len() == 3);
}

#[test]
fn raft_message_before_the_handshake_is_rejected() {
    let mut world = World::running(3);
    let leader = world.leader();
    let term = world.node(leader).term;
    let stranger = world.connect(leader);
    world.run_for(1_000);
    let vote = crate::raft::Message::Vote {
        term: term + 9,
        last: crate::raft::LogId::new(term + 9, 1000),
        transfer: false,
    };
    world.inject(leader, stranger, &PeerMessage::Raft(vote));
    world.run_for(10_000);
    assert_eq!(world.node(leader).status().counters.malformed_frames, 1);
    assert_eq!(world.node(leader).term, term);
}

#[test]
fn follower_retries_reads_but_not_writes_after_a_lost_connection() {
    let mut world = World::running(3);
    let (leader, follower) = (world.leader(), world.follower());
    // Stall all disks, so that the write stays uncommitted.
    world.machine(leader).disk_stalls = true;
    (1..=3).filter(|id| *id != leader).for_each(|id| world.machine(id).disk_stalls = true);
    let write = world.write(follower, b"a");
    world.run_for(100);
    world.cut.insert((leader, follower));
    let read = world.ask_in(follower, 2, 0, Request::Read(Bytes::from_static(b"count")));
    world.run_for(100);
    assert!(world.machines[&follower].replies.is_empty());
    world.cut.clear();
    world.break_links(follower, leader);
    assert_eq!(world.answer(follower, write), Outcome::Undetermined);
    (1..=3).for_each(|id| world.machine(id).disk_stalls = false);
    // The write had already reached the leader, so the retried read sees it, applied exactly once.
    assert_eq!(world.answer(follower, read), reply("1"));
    assert_eq!(world.node(follower).status().counters.undetermined, 1);
}

#[test]
fn write_forwarded_to_a_partitioned_leader_is_applied_at_most_once() {
    let mut world = World::running(3);
    let (leader, follower) = (world.leader(), world.follower());
    world.machine(leader).disk_stalls = true;
    let other = (1..=3).find(|id| *id != leader && *id != follower).expect("three");
    world.machine(other).disk_stalls = true;
    let write = world.write(follower, b"a");
    world.run_for(100);
    world.machine(other).disk_stalls = false;
    world.isolate(leader, true);
    assert_eq!(world.answer(follower, write), Outcome::Undetermined);
    world.machine(leader).disk_stalls = false;
    world.run_until(20_000_000, |world| {
        let now = |id: u64| world.node(id).leader;
        now(follower).is_some_and(|l| l != NodeId(leader)) && now(follower) == now(other)
    });
    world.isolate(leader, false);
    world.settle();
    let Outcome::Reply(count) = world.query(follower, b"count") else { panic!("a read is answered") };
    assert!(count == "0" || count == "1", "at most once: {count:?}");
}

#[test]
fn requests_wait_for_an_election_but_are_refused_if_it_takes_too_long() {
    let mut world = World::running(3);
    let (leader, follower) = (world.leader(), world.follower());
    world.crash(leader);
    // The follower has lost its connection but does not know yet that the leader is dead. It holds the request,
    // and forwards it to the next leader.
    let held = world.write(follower, b"a");
    assert_eq!(world.answer(follower, held), reply("1"));
    let other = (1..=3).find(|id| *id != leader && *id != follower).expect("three");
    world.crash(other);
    world.run_for(1_000_000);
    let start = world.now;
    let first = world.ask_in(follower, 5, 0, Request::Write(Bytes::from_static(b"b")));
    assert_eq!(world.answer(follower, first), Outcome::Refused(Refused::NoLeader));
    assert!(world.now - start <= 4 * 300_000 + 1000, "{}", world.now - start);
    // After a refusal, the remaining requests of the same pipeline (same epoch) are refused immediately. A
    // request with the next epoch waits for a leader again.
    let rest = world.ask_in(follower, 5, 0, Request::Write(Bytes::from_static(b"c")));
    world.round();
    assert_eq!(world.machines[&follower].replies[&rest], [Outcome::Refused(Refused::AfterRefusal)]);
    let next = world.ask_in(follower, 5, 1, Request::Write(Bytes::from_static(b"d")));
    world.round();
    assert!(!world.machines[&follower].replies.contains_key(&next));
}

#[test]
fn refused_write_makes_the_rest_of_its_pipeline_fail() {
    let mut world = World::running(3);
    let (leader, follower) = (world.leader(), world.follower());
    // Lower the entry size limit only on the leader, so that the follower forwards the oversized write.
    world.machine(leader).node.as_mut().unwrap().config.raft.max_entry_bytes = 2 << 10;
    for id in [leader, follower] {
        let first = world.ask_in(id, 7, 0, Request::Write(Bytes::from(vec![b'x'; 3 << 10])));
        let second = world.ask_in(id, 7, 0, Request::Write(Bytes::from_static(b"small")));
        let other = world.ask_in(id, 8, 0, Request::Write(Bytes::from_static(b"other")));
        assert_eq!(world.answer(id, first), Outcome::Refused(Refused::TooLarge));
        assert_eq!(world.answer(id, second), Outcome::Refused(Refused::AfterRefusal));
        assert!(matches!(world.answer(id, other), Outcome::Reply(_)), "another stream goes on");
    }
}

#[test]
fn row_04_failed_fsync_halts_the_node_without_acknowledging_the_write() {
    let mut world = World::running(1);
    world.machine(1).disk_stalls = true;
    let name = world.write(1, b"a");
    world.run_for(1_000);
    let error = crate::storage::DiskError::Io(None, 5);
    world.tell(1, Event::DiskDone { batch: u64::MAX, result: Err(error.clone()) });
    world.run_for(1_000);
    assert_eq!(world.machines[&1].halted, Some(Fault::Disk(error)));
    assert_eq!(world.machines[&1].replies[&name], [Outcome::Undetermined]);
    let late = world.write(1, b"b");
    assert_eq!(world.answer(1, late), Outcome::Refused(Refused::Stopping));
    assert_eq!(world.node(1).status().phase, Phase::Halted);
}

#[test]
fn halted_node_does_not_answer_the_same_request_twice() {
    let mut world = World::running(1);
    let error = crate::storage::DiskError::Io(None, 5);
    world.tell(1, Event::DiskDone { batch: u64::MAX, result: Err(error) });
    let id = world.write(1, b"a");
    world.run_for(1_000);
    world.tell(1, Event::Request { id, epoch: 0, deadline: None, request: Request::Unblock });
    world.run_for(1_000);
    assert_eq!(world.machines[&1].replies[&id], [Outcome::Refused(Refused::Stopping)]);
}

#[test]
fn node_answers_pending_requests_before_it_shuts_down() {
    let mut world = World::running(3);
    let leader = world.leader();
    (1..=3).for_each(|id| world.machine(id).disk_stalls = true);
    let name = world.write(leader, b"a");
    world.run_for(1_000);
    world.tell(leader, Event::Stop);
    let late = world.write(leader, b"b");
    world.run_for(1_000);
    assert!(!world.machines[&leader].replies.contains_key(&name), "it may still come to a better end");
    world.run_for(600_000);
    assert_eq!(world.machines[&leader].replies[&name], [Outcome::Undetermined]);
    assert_eq!(world.machines[&leader].replies[&late], [Outcome::Refused(Refused::Stopping)]);
    assert!(!world.machines[&leader].stopped, "the log lane is busy");
    world.machine(leader).disk_stalls = false;
    world.run_for(1_000);
    assert!(world.machines[&leader].stopped);
}

#[test]
fn requests_in_one_step_are_batched_into_one_log_write() {
    let mut world = World::running(3);
    // A new cluster first appends an upgrade entry. Let that finish, so that it is not counted below.
    world.run_for(10_000);
    let leader = world.leader();
    let before = world.node(leader).status().counters;
    let names: Vec<_> = (0..50).map(|_| world.write(leader, b"a")).collect();
    names.into_iter().for_each(|name| drop(world.answer(leader, name)));
    let after = world.node(leader).status().counters;
    assert_eq!(after.log_batches - before.log_batches, 1);
    assert_eq!(after.log_entries - before.log_entries, 50);
    let frames = after.frames_out - before.frames_out;
    assert!(frames <= 6, "{frames} frames: an append and a commit for each of two peers, and a heartbeat");
}

#[test]
fn row_21_node_halts_if_its_state_digest_differs_from_the_majority() {
    let mut world = World::running(3);
    let (leader, odd) = (world.leader(), world.follower());
    world.write_through(leader, b"a");
    world.run_for(3_000_000);
    assert!(world.machines.values().all(|m| m.halted.is_none()), "equal states are equal");
    world.write_through(leader, b"b");
    world.run_for(10_000);
    let index = world.node(leader).member.as_ref().expect("it runs").replica.context().index;
    for peer in (1..=3).filter(|id| *id != odd) {
        let link = world.link(odd, peer);
        world.inject(odd, link, &PeerMessage::Digest { index, digest: 99 });
    }
    world.run_for(1_000);
    assert_eq!(world.machines[&odd].halted, Some(Fault::Diverged { index }));
}

#[test]
fn leader_refuses_a_write_that_was_forwarded_in_an_earlier_term() {
    let mut world = World::running(3);
    let (leader, follower) = (world.leader(), world.follower());
    let (term, link) = (world.node(leader).term, world.link(leader, follower));
    let request = Request::Write(Bytes::from_static(b"late"));
    let late = Forwarded { id: 1, connection: 1, epoch: 0, budget: 1_000_000, request };
    world.inject(leader, link, &PeerMessage::Forward { term: term - 1, requests: vec![late.clone()] });
    world.run_for(200_000);
    assert_eq!(world.query(leader, b"count"), reply("0"));
    world.inject(leader, link, &PeerMessage::Forward { term, requests: vec![late] });
    world.run_for(200_000);
    assert_eq!(world.query(leader, b"count"), reply("1"));
}

#[test]
fn node_that_is_not_a_member_is_rejected_and_keeps_waiting_to_join() {
    let mut world = World::running(3);
    let mut config = world::config(4, 3);
    config.founders.remove(&NodeId(4));
    world.add(4, config);
    world.start(4);
    world.run_for(5_000_000);
    assert_eq!(world.machines[&4].phase(), Some(Phase::Forming));
    assert_eq!(world.machines[&4].notes.iter().filter(|note| note.contains("is not a member")).count(), 1);
    assert!(world.machines[&4].notes.len() < 10, "it is not said again and again");
    let leader = world.leader();
    assert_eq!(world.write_through(leader, b"a"), reply("1"));
}

#[test]
fn leader_refuses_the_rest_of_a_forwarded_pipeline_after_one_refusal() {
    let mut world = World::new(3);
    (1..=3).for_each(|id| world.machine(id).config.raft.max_entry_bytes = 4 << 10);
    (1..=3).for_each(|id| world.start(id));
    world.settle();
    let (leader, follower) = (world.leader(), world.follower());
    let (term, link) = (world.node(leader).term, world.link(leader, follower));
    let mut forward = |id, epoch, len| {
        let request = Request::Write(Bytes::from(vec![b'x'; len]));
        let one = Forwarded { id, connection: 1, epoch, budget: 1_000_000, request };
        world.inject(leader, link, &PeerMessage::Forward { term, requests: vec![one] });
        world.run_for(100_000);
        world.query(leader, b"count")
    };
    assert_eq!(forward(1, 0, 8 << 10), reply("0"), "too large");
    assert_eq!(forward(2, 0, 10), reply("0"), "after a refusal");
    assert_eq!(forward(3, 1, 10), reply("1"), "another epoch");
}

#[test]
fn wiped_node_halts_only_after_more_than_one_member_has_rejected_it() {
    let mut world = World::running(3);
    let (leader, wiped) = (world.leader(), world.follower());
    let other = (1..=3).find(|id| *id != leader && *id != wiped).expect("three");
    world.crash(other);
    world.crash(wiped);
    world.machine(wiped).disk = Default::default();
    world.machine(wiped).config.fresh_disk = DiskId(77);
    world.start(wiped);
    world.run_for(5_000_000);
    assert!(world.machines[&wiped].notes.iter().any(|note| note.contains("is known with disk")));
    assert_eq!(world.machines[&wiped].halted, None);
    assert_eq!(world.machines[&wiped].phase(), Some(Phase::Forming));
    world.start(other);
    world.run_until(10_000_000, |world| world.machines[&wiped].halted.is_some());
}

#[test]
fn state_machine_timers_fire_without_client_writes() {
    let mut world = World::running(3);
    let leader = world.leader();
    let at = 1_700_000_000_000 + world.now / 1000 + 500;
    assert_eq!(world.write_through(leader, format!("alarm {at}").leak().as_bytes()), reply("1"));
    world.run_for(400_000);
    let items = |world: &World| world.node(leader).replica().expect("it runs").state().items().len();
    assert_eq!(items(&world), 1);
    world.run_for(200_000);
    assert_eq!(items(&world), 2);
}
