//! The cluster's version: who raises it, who is refused, and what keeps earlier builds out.

use super::world::World;
use super::*;
use crate::codec::announcement::Announcement;
use crate::codec::peer::{Facts, PeerMessage};
use crate::node::links::Incarnation;
use crate::node::{Event, Fault};
use crate::raft::{CLUSTER_VERSION, Entries, Entry, EntryKind, LogId, Message, NodeId, Stamp, Version};
use crate::replica::RaiseRefused;
use crate::storage::FileName;

const NEWEST: Version = Version::new(CLUSTER_VERSION, 0);

/// The members run a build that announces nothing, as far as they know of each other.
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

/// A formed cluster at version 1, as release 0.1.0 founds it.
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
fn a_new_cluster_begins_with_the_newest_version() {
    for members in [1, 3] {
        let mut world = World::running(members);
        world.run_until(1_000_000, |world| (1..=members).all(|id| world.node(id).version() == NEWEST));
        assert_eq!(upgrade(&mut world), Outcome::Refused(Refused::Raise(RaiseRefused::Newest(NEWEST))));
    }
}

#[test]
fn a_cluster_is_raised_when_every_member_can_do_it() {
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
fn an_earlier_build_is_refused_by_a_raised_cluster() {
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
fn a_log_that_was_raised_above_this_build_is_not_taken() {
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

/// The version of the identity's blocks: release 0.1.0 refuses any but 1.
fn identity_version(world: &World, id: u64) -> [u8; 2] {
    let file = &world.machines[&id].disk.files.bytes(FileName::Identity);
    assert_eq!(file[4..6], file[4096 + 4..4096 + 6]);
    [file[4], file[5]]
}

#[test]
fn the_directory_is_raised_before_a_snapshot_takes_the_place_of_the_raise() {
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
fn members_of_the_first_release_keep_the_cluster_at_its_version() {
    let mut world = World::new(3);
    (1..=3).for_each(|id| world.start(id));
    world.run_until(30_000_000, |world| (1..=3).all(|id| world.node(id).links.open().count() == 2));
    all_old(&mut world);
    world.settle();
    world.run_for(3_000_000);
    assert!((1..=3).all(|id| world.node(id).version() == Version::FIRST));
}
