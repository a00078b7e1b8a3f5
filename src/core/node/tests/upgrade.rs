//! Tests of the cluster version: when it can be upgraded, and how an upgraded cluster, log or data directory
//! keeps older builds out.

use super::world::World;
use super::*;
use crate::codec::announcement::Announcement;
use crate::codec::peer::{Facts, PeerMessage};
use crate::node::network::links::Incarnation;
use crate::node::{Event, Fault};
use crate::raft::{CLUSTER_VERSION, Entries, Entry, EntryKind, LogId, Message, NodeId, Stamp, Version};
use crate::replica::RaiseRefused;
use crate::storage::FileName;

const NEWEST: Version = Version::new(CLUSTER_VERSION, 0);

/// Makes every node believe that its peers run the first release, which announces no supported version in its
/// handshake.
fn all_old(world: &mut World) {
    for id in 1..=3 {
        let node = world.machine(id).node.as_mut().unwrap();
        node.startup.raised_in_term = None;
        for peer in (1..=3).filter(|peer| *peer != id).map(NodeId) {
            let incarnation = node.links.incarnation(peer).expect("they are connected");
            node.links
                .set_incarnation(peer, Incarnation { announcement: Announcement::SILENT, ..incarnation });
        }
    }
}

/// Returns a running cluster at cluster version 1, as release 0.1.0 would create it.
pub(super) fn first_version() -> World {
    let mut world = World::new(3);
    (1..=3).for_each(|id| world.start(id));
    world.run_until(30_000_000, |world| (1..=3).all(|id| world.node(id).startup.raised_in_term.is_some()));
    (1..=3).for_each(|id| world.machine(id).node.as_mut().unwrap().startup.raised_in_term = None);
    world.settle();
    assert!((1..=3).all(|id| world.node(id).version() == Version::FIRST));
    world
}

fn upgrade(world: &mut World) -> Outcome {
    let leader = world.leader();
    let name = world.ask(leader, Request::Raise(Version::new(u16::MAX, u64::MAX)));
    world.answer(leader, name)
}

#[test]
fn new_cluster_starts_at_the_newest_cluster_version() {
    for members in [1, 3] {
        let mut world = World::running(members);
        world.run_until(1_000_000, |world| (1..=members).all(|id| world.node(id).version() == NEWEST));
        assert_eq!(upgrade(&mut world), Outcome::Refused(Refused::Raise(RaiseRefused::Newest(NEWEST))));
    }
}

#[test]
fn cluster_version_upgrade_needs_all_members_connected_and_up_to_date() {
    let mut world = first_version();
    let leader = world.leader();
    let old = NodeId(world.follower());
    let node = world.machine(leader).node.as_mut().unwrap();
    let incarnation = node.links.incarnation(old).unwrap();
    node.links.set_incarnation(old, Incarnation { announcement: Announcement::SILENT, ..incarnation });
    let refused = Outcome::Refused(Refused::Raise(RaiseRefused::Outdated(old, Version::FIRST)));
    assert_eq!(upgrade(&mut world), refused);
    world.machine(leader).node.as_mut().unwrap().links.set_incarnation(old, incarnation);

    let away = [1, 2, 3].into_iter().find(|id| *id != leader && *id != old.0).unwrap();
    world.isolate(away, true);
    world.run_for(10_000);
    assert_eq!(upgrade(&mut world), Outcome::Refused(Refused::Raise(RaiseRefused::Absent(NodeId(away)))));
    world.isolate(away, false);
    world.run_until(10_000_000, |world| world.node(leader).links.link_of(NodeId(away)).is_some());

    assert_eq!(upgrade(&mut world), Outcome::Raised(NEWEST));
    world.run_for(1_000_000);
    assert!((1..=3).all(|id| world.node(id).version() == NEWEST));
    (1..=3).for_each(|id| world.crash(id));
    (1..=3).for_each(|id| world.start(id));
    world.settle();
    world.run_until(5_000_000, |world| (1..=3).all(|id| world.node(id).version() == NEWEST));
}

#[test]
fn upgraded_cluster_rejects_the_handshake_of_an_older_build() {
    let mut world = World::running(3);
    let leader = world.leader();
    world.run_for(1_000_000);
    let facts = world.node(world.follower()).facts().unwrap();
    let own = Facts { cluster: None, node: NodeId(9), ..facts.clone() };
    for facts in [facts, own] {
        let link = world.connect(leader);
        world.inject(leader, link, &PeerMessage::Hello(facts.clone()));
        world.run_for(1_000);
        assert_eq!(world.node(leader).links.stage(link), None);
        let said = world.machines[&leader].notes.last().unwrap();
        let expected =
            format!("this cluster is at version {NEWEST}, but node {} supports only 1", facts.node);
        assert!(said.contains(&expected), "{said}");
    }
}

#[test]
fn follower_halts_before_storing_an_unsupported_cluster_version() {
    let mut world = World::running(3);
    world.run_for(1_000_000);
    let (leader, follower) = (world.leader(), world.follower());
    let (last, term) = (world.node(follower).status().raft.unwrap().last, world.node(leader).term);
    let stamp = Stamp { unix_ms: u64::MAX / 4, cluster_ms: u64::MAX / 4 };
    let data = Version::new(99, 0).to_cbor().into();
    let entry = Entry { id: LogId::new(term, last.index + 1), kind: EntryKind::Version, stamp, data };
    let entries: Entries = [entry].into_iter().collect();
    let message = PeerMessage::Raft(Message::Append { term, previous: last, entries, commit: last.index });
    let frame = message.seal(|entries| {
        let mut packed = bytes::BytesMut::new();
        entries.pack(&mut packed);
        packed.freeze()
    });
    let frame: Bytes = frame.0.iter().flatten().copied().skip(8).collect::<Vec<u8>>().into();
    let before = world.machines[&follower].disk.contents();
    let link = world.link(follower, leader);
    world.tell(follower, Event::LinkFrame { link, frame });
    world.run_for(10_000);
    let halted = world.machines[&follower].halted.as_ref().unwrap();
    assert_eq!(halted.exit_code(), Fault::OUTDATED);
    assert!(
        format!("{halted}").contains("was raised to version 99, which this build does not support"),
        "{halted}"
    );
    assert!(world.machines[&follower].disk.contents() == before, "nothing was written");
}

/// Returns the format version in the identity file of node `id`. Release 0.1.0 refuses to open any version
/// but 1.
fn identity_version(world: &World, id: u64) -> [u8; 2] {
    let file = &world.machines[&id].disk.files.bytes(FileName::Identity);
    assert_eq!(file[4..6], file[4096 + 4..4096 + 6]);
    [file[4], file[5]]
}

#[test]
fn data_directory_format_is_upgraded_at_the_next_snapshot() {
    for raised in [false, true] {
        let mut world = first_version();
        if raised {
            assert_eq!(upgrade(&mut world), Outcome::Raised(NEWEST));
        }
        let leader = world.leader();
        let away = world.follower();
        world.run_for(500_000);
        world.crash(away);
        assert_eq!(identity_version(&world, leader), [1, 0], "the raise is in the log, which says enough");
        for id in [leader, 6 - leader - away] {
            world.machine(id).node.as_mut().unwrap().config.raft.trailing_bytes = 0;
            world.tell(id, Event::TakeSnapshot);
        }
        world.run_for(500_000);
        let expected = if raised { [2, 0] } else { [1, 0] };
        assert_eq!(identity_version(&world, leader), expected);
        world.crash(leader);
        world.start(leader);
        world.start(away);
        world.settle();
        assert_eq!(identity_version(&world, leader), expected, "a start keeps it");
        assert_eq!(world.node(leader).version(), if raised { NEWEST } else { Version::FIRST });
    }
}

#[test]
fn new_cluster_stays_at_version_1_if_members_run_the_first_release() {
    let mut world = World::new(3);
    (1..=3).for_each(|id| world.start(id));
    world.run_until(30_000_000, |world| (1..=3).all(|id| world.node(id).links.open().count() == 2));
    all_old(&mut world);
    world.settle();
    world.run_for(3_000_000);
    assert!((1..=3).all(|id| world.node(id).version() == Version::FIRST));
}

#[test]
fn founders_that_restart_before_their_first_election_get_the_newest_version() {
    let mut world = World::new(3);
    (1..=3).for_each(|id| world.start(id));
    world.run_until(30_000_000, |world| (1..=3).all(|id| world.node(id).member.is_some()));
    assert!((1..=3).all(|id| world.node(id).leader().is_none()));
    (1..=3).for_each(|id| world.crash(id));
    (1..=3).for_each(|id| world.start(id));
    world.run_for(5_000_000);
    assert_eq!([1, 2, 3].map(|id| world.node(id).version()), [NEWEST; 3]);
}
