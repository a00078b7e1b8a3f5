//! Tests that the cluster detects a data directory that was rolled back to an earlier state, or that was copied
//! while its node is running. Such a node must halt (be fenced), because it may have lost votes or entries that
//! it had acknowledged.

use super::world::{Disk, World};
use super::*;
use crate::codec::peer::PeerMessage;
use crate::node::{Event, Fault};
use crate::raft::{Entries, Entry, EntryKind, LogId, Message, NodeId, Stamp};
use crate::storage::FileName;

/// Returns the message with which node `id` was fenced, or `None` if it has not halted. Panics on any other
/// fault.
fn fence(world: &World, id: u64) -> Option<&str> {
    match &world.machines[&id].halted {
        Some(Fault::Fenced(text)) => Some(text),
        Some(other) => panic!("{other}"),
        None => None,
    }
}

/// Commits ten writes, then waits until every node has learned what the other nodes have acknowledged.
fn write_on(world: &mut World, id: u64) {
    for _ in 0..10 {
        world.write_through(id, b"a");
    }
    world.run_for(2_500_000);
}

/// Replaces the disk of the stopped node `id` with `disk`, and starts the node.
fn restore(world: &mut World, id: u64, disk: Disk) {
    world.machine(id).disk = disk;
    world.start(id);
}

fn others(id: u64) -> [u64; 2] {
    let mut others = (1..=3).filter(|other| *other != id);
    [others.next().unwrap(), others.next().unwrap()]
}

#[test]
fn row_19_follower_or_leader_with_a_rolled_back_disk_is_fenced() {
    for leads in [false, true] {
        let mut world = World::running(3);
        let back = if leads { world.leader() } else { world.follower() };
        let leader = world.leader();
        write_on(&mut world, leader);
        let copy = world.machines[&back].disk.clone();
        write_on(&mut world, leader);
        world.crash(back);
        world.settle();
        restore(&mut world, back, copy);
        world.run_until(10_000_000, |world| world.machines[&back].halted.is_some());
        let text = fence(&world, back).unwrap();
        assert!(text.contains("was restored to an earlier state; remove node"), "{text}");
        let leader = world.leader();
        world.write_through(leader, b"b");
        assert!(others(back).iter().all(|id| world.machines[id].halted.is_none()));
    }
}

/// All nodes lose power. One follower is rolled back and restarts together with a lagging follower, so neither
/// has the latest committed writes. The rolled-back node must be fenced before the two can elect a leader and
/// lose those writes.
pub(in crate::node) fn nothing_is_lost_with_who_was_away() {
    let mut world = World::running(3);
    let leader = world.leader();
    let [back, behind] = others(leader);
    write_on(&mut world, leader);
    let copy = world.machines[&back].disk.clone();
    world.machine(behind).disk_stalls = true;
    write_on(&mut world, leader);
    let expected = world.query(leader, b"count");
    (1..=3).for_each(|id| world.crash(id));
    restore(&mut world, back, copy);
    world.start(behind);
    world.run_until(10_000_000, |world| world.machines[&back].halted.is_some());
    assert!(fence(&world, back).is_some_and(|text| text.contains(&format!("node {behind} has a record"))));
    world.start(leader);
    world.run_until(10_000_000, |world| [leader, behind].iter().any(|id| world.node(*id).leads()));
    let leader = world.leader();
    assert_eq!(world.query(leader, b"count"), expected);
}

#[test]
fn row_19_acknowledged_writes_survive_a_disk_rollback_while_all_nodes_are_down() {
    nothing_is_lost_with_who_was_away();
}

#[test]
fn row_19_node_fenced_for_a_disk_rollback_stays_fenced_after_a_restart() {
    let mut world = World::running(3);
    let leader = world.leader();
    let [back, other] = others(leader);
    let copy = world.machines[&back].disk.clone();
    write_on(&mut world, leader);
    world.crash(back);
    restore(&mut world, back, copy);
    world.run_until(10_000_000, |world| world.machines[&back].halted.is_some());
    // Stop the other nodes and delete their records of acknowledged state, so that only the fenced node's own
    // directory remembers the rollback.
    for id in [leader, other] {
        world.crash(id);
        world.machine(id).disk.remove(FileName::Promises);
    }
    world.crash(back);
    world.start(back);
    world.run_for(1_000_000);
    assert!(fence(&world, back).is_some_and(|text| text.starts_with("this directory itself has a record")));
}

#[test]
fn row_19_rollback_of_the_last_write_before_a_clean_shutdown_is_detected() {
    let mut world = World::running(3);
    let leader = world.leader();
    write_on(&mut world, leader);
    let [back, other] = others(leader);
    let copy = world.machines[&back].disk.clone();
    world.write_through(leader, b"last");
    world.run_for(100_000);
    for id in [back, leader, other] {
        world.tell(id, Event::Stop);
        world.run_until(5_000_000, |world| world.machines[&id].stopped);
    }
    (1..=3).for_each(|id| world.crash(id));
    restore(&mut world, back, copy);
    world.start(other);
    world.run_until(10_000_000, |world| world.machines[&back].halted.is_some());
    assert!(fence(&world, back).is_some());
}

#[test]
fn row_19_corrupt_rollback_detection_file_does_not_halt_any_node() {
    let mut world = World::running(3);
    let leader = world.leader();
    write_on(&mut world, leader);
    (1..=3).for_each(|id| world.crash(id));
    for id in 1..=3 {
        let disk = &mut world.machine(id).disk;
        assert!(disk.has(FileName::Promises));
        disk.files.spoil(FileName::Promises, |file| file.iter_mut().for_each(|byte| *byte ^= 0x55));
        world.start(id);
    }
    world.settle();
    let leader = world.leader();
    write_on(&mut world, leader);
    assert!((1..=3).all(|id| fence(&world, id).is_none()));
}

/// Starts a second machine from a copy of the data directory of `original`. Returns the new machine's key in
/// `world.machines`.
fn copy(world: &mut World, original: u64) -> u64 {
    let (id, machine) = (100 + original, &world.machines[&original]);
    let (disk, mut config) = (machine.disk.clone(), machine.config.clone());
    config.raft.seed += 1;
    world.add(id, config);
    restore(world, id, disk);
    id
}

pub(in crate::node) fn the_copy_ends_and_its_original_never_notices() {
    for leads in [true, false] {
        let mut world = World::running(3);
        let leader = world.leader();
        let original = if leads { leader } else { world.follower() };
        write_on(&mut world, leader);
        let term = world.node(leader).situation.term;
        let copy = copy(&mut world, original);
        world.run_until(10_000_000, |world| world.machines[&copy].halted.is_some());
        let text = fence(&world, copy).unwrap();
        assert!(text.starts_with("a copy of this directory is running already as node"), "{text}");
        write_on(&mut world, leader);
        assert!((1..=3).all(|id| fence(&world, id).is_none()));
        assert_eq!((world.leader(), world.node(leader).situation.term), (leader, term));
    }
}

#[test]
fn node_halts_if_its_data_directory_is_a_copy_of_a_running_node() {
    the_copy_ends_and_its_original_never_notices();
}

#[test]
fn restarted_peer_replaces_its_dead_connection() {
    let mut world = World::running(3);
    let leader = world.leader();
    let dead = world.follower();
    write_on(&mut world, leader);
    // Simulate a power loss that the peers do not notice: the node is gone, but its connections still look
    // open.
    let disk = world.machines[&dead].disk.clone();
    let config = world.machines[&dead].config.clone();
    world.machine(dead).node = None;
    world.add(50, config);
    restore(&mut world, 50, disk);
    world.run_for(5_000_000);
    assert_eq!(fence(&world, 50), None);
    assert_eq!(world.node(50).situation.leader, Some(NodeId(leader)), "it follows");
}

/// Two nodes dial each other at the same time. One handshake is delayed, as after a lost packet, while the log
/// advances over the other connection. The outdated log position in the delayed handshake must not be taken for
/// a rollback.
#[test]
fn delayed_handshake_is_not_mistaken_for_a_disk_rollback() {
    let mut world = World::running(3);
    let (leader, follower) = (world.leader(), world.follower());
    world.write_through(leader, b"a");
    world.run_for(2_000_000);
    world.break_links(leader, follower);
    world.round();
    for id in [leader, follower] {
        let now = world.now;
        world.machine(id).node.as_mut().unwrap().network.links.redial_now(now);
        world.tell(id, Event::Wake);
    }
    world.round();
    let (late, used) = (world.dialled(follower, leader), world.dialled(leader, follower));
    assert_eq!((late.len(), used.len()), (1, 1), "both have dialled");
    world.held.extend(late);
    for _ in 0..50 {
        world.write_through(leader, b"b");
    }
    world.run_for(1_500_000);
    assert_eq!(world.kept.len(), 1, "its hello");
    world.release();
    world.run_for(1_000_000);
    assert_eq!(fence(&world, follower), None);
}

/// A rolled-back follower and a lagging follower can elect a leader in a term that was already used. When the
/// old leader returns, the logs have different entries with the same index and term. A node must detect this
/// from the entries' timestamps, and halt.
pub(in crate::node) fn two_leaders_of_one_term_are_found_out() {
    let mut world = World::running(3);
    let leader = world.leader();
    write_on(&mut world, leader);
    let follower = world.follower();
    let last = world.node(follower).status().raft.unwrap().last;
    let link = world.link(follower, leader);
    let stamp = Stamp { unix_ms: 5, cluster_ms: 5 };
    world.inject(follower, link, &PeerMessage::Stamped { at: LogId::new(last.term, last.index + 9), stamp });
    world.run_for(100_000);
    assert_eq!(world.machines[&follower].halted, None, "it has no such entry");
    world.inject(follower, link, &PeerMessage::Stamped { at: last, stamp });
    world.run_for(100_000);
    let halted =
        world.machines[&follower].halted.as_ref().map(|fault| format!("{fault}")).unwrap_or_default();
    assert!(halted.contains("two leaders have had that term"), "{halted}");
    assert!(halted.contains("keep this directory"), "{halted}");
}

#[test]
fn node_halts_when_it_detects_two_leaders_of_the_same_term() {
    two_leaders_of_one_term_are_found_out();
}

/// Simulates a leader of a later release that sends an entry of a kind that this build does not know.
#[test]
fn an_entry_of_an_unknown_kind_does_not_close_the_connection() {
    let mut world = World::running(3);
    let (leader, follower) = (world.leader(), world.follower());
    world.write_through(leader, b"a");
    world.run_for(1_000_000);
    let link = world.link(follower, leader);
    let (last, term) = (world.node(follower).status().raft.unwrap().last, world.node(leader).situation.term);
    let stamp = Stamp { unix_ms: u64::MAX / 4, cluster_ms: u64::MAX / 4 };
    let id = LogId::new(term, last.index + 1);
    let entry = Entry { id, kind: EntryKind::Command, stamp, data: Bytes::from_static(b"new") };
    let entries: Entries = [entry].into_iter().collect();
    let message = PeerMessage::Raft(Message::Append { term, previous: last, entries, commit: last.index });
    let frame = message.seal(|entries| {
        let mut packed = bytes::BytesMut::new();
        entries.pack(&mut packed);
        packed[4] = 77;
        packed.freeze()
    });
    let frame: Bytes = frame.0.iter().flatten().copied().skip(8).collect::<Vec<u8>>().into();
    for _ in 0..5 {
        world.tell(follower, Event::LinkFrame { link, frame: frame.clone() });
        world.run_for(1_000);
    }
    assert_eq!(world.node(follower).network.links.link_of(NodeId(leader)), Some(link));
    let told =
        world.machines[&follower].notes.iter().filter(|note| note.contains("entries of kind 77")).count();
    assert_eq!(told, 1, "a person is told, once");
    write_on(&mut world, leader);
    assert_eq!(world.node(follower).status().digest, world.node(leader).status().digest, "it goes on");
}

#[test]
fn tests_detect_planted_bugs_in_disk_rollback_detection() {
    let cases: [(&str, fn()); 4] = [
        ("promises-are-not-given-back", nothing_is_lost_with_who_was_away),
        ("rolled-back-disk-is-welcome", nothing_is_lost_with_who_was_away),
        ("copy-replaces-its-original", the_copy_ends_and_its_original_never_notices),
        ("stamps-are-not-compared", two_leaders_of_one_term_are_found_out),
    ];
    for (guard, test) in cases {
        crate::planted::assert_fails(guard, test);
    }
}
