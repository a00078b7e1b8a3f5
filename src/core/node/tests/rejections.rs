//! Tests of peers that a node rejects: wiped disks, other clusters, strangers and malformed frames.

use super::*;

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
        let card = crate::codec::card::Card {
            cluster: facts.cluster,
            ..world.node(other).belonging.card(NodeId(id), world.node(other).scene())
        };
        world.inject_handshake(id, stranger, card, &PeerMessage::Hello(facts));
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
    let term = world.node(leader).situation.term;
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
    assert_eq!(world.node(leader).situation.term, term);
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
