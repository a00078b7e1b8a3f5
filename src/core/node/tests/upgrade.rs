//! Tests of the cluster version: when it can be upgraded, and how an upgraded cluster, log or data directory
//! keeps older builds out.

use super::world::World;
use super::*;
use crate::codec::announcement::Announcement;
use crate::codec::peer::PeerMessage;
use crate::node::lifecycle::floor::Floor;
use crate::node::network::links::Incarnation;
use crate::node::{Event, Fault};
use crate::raft::{
    CLUSTER_VERSION, Change, Entries, Entry, EntryKind, LogId, MemberChange, Message, NodeId, OLDEST_SERVED,
    Stamp, Version,
};
use crate::replica::RaiseRefused;
use crate::storage::FileName;

const NEWEST: Version = Version::new(CLUSTER_VERSION, 0);
const FLOOR: Version = Version::new(OLDEST_SERVED, 0);

/// Returns a running cluster at cluster version 1, whose nodes serve at that version as release 0.1.0 does.
pub(super) fn first_version() -> World {
    let mut world = World::new(3);
    (1..=3).for_each(|id| world.start(id));
    (1..=3).for_each(|id| world.machine(id).node.as_mut().unwrap().floor = Floor::at(Version::FIRST));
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
    let incarnation = node.network.links.incarnation(old).unwrap();
    let announcement = Announcement { can_do: Version::FIRST, ..incarnation.announcement };
    node.network.links.set_incarnation(old, Incarnation { announcement, ..incarnation });
    let refused = Outcome::Refused(Refused::Raise(RaiseRefused::Outdated(old, Version::FIRST)));
    assert_eq!(upgrade(&mut world), refused);
    world.machine(leader).node.as_mut().unwrap().network.links.set_incarnation(old, incarnation);

    let away = [1, 2, 3].into_iter().find(|id| *id != leader && *id != old.0).unwrap();
    world.isolate(away, true);
    world.run_for(10_000);
    assert_eq!(upgrade(&mut world), Outcome::Refused(Refused::Raise(RaiseRefused::Absent(NodeId(away)))));
    world.isolate(away, false);
    world.run_until(10_000_000, |world| world.node(leader).network.links.link_of(NodeId(away)).is_some());

    assert_eq!(upgrade(&mut world), Outcome::Raised(NEWEST));
    world.run_for(1_000_000);
    assert!((1..=3).all(|id| world.node(id).version() == NEWEST));
    (1..=3).for_each(|id| world.crash(id));
    (1..=3).for_each(|id| world.start(id));
    world.settle();
    world.run_until(5_000_000, |world| (1..=3).all(|id| world.node(id).version() == NEWEST));
}

#[test]
fn follower_halts_before_storing_an_unsupported_cluster_version() {
    let mut world = World::running(3);
    world.run_for(1_000_000);
    let (leader, follower) = (world.leader(), world.follower());
    let (last, term) = (world.node(follower).status().raft.unwrap().last, world.node(leader).situation.term);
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
            world.machine(id).node.as_mut().unwrap().situation.config.raft.trailing_bytes = 0;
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
    }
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

/// Returns an old cluster that has a command, and whose nodes have all stopped.
fn stopped_old_cluster(prepare: impl FnOnce(&mut World)) -> World {
    let mut world = first_version();
    assert_eq!(world.write_through(world.leader(), b"a"), reply("1"));
    prepare(&mut world);
    (1..=3).for_each(|id| world.crash(id));
    world
}

#[test]
fn majority_of_an_old_cluster_upgrades_to_the_floor_and_serves() {
    let mut world = stopped_old_cluster(|_| {});
    (1..=2).for_each(|id| world.start(id));
    world.settle();
    assert!(
        world.machines[&world.leader()].notes.concat().contains("upgrades the cluster from version 1 to 11")
    );
    assert_eq!(world.write_through(world.follower(), b"b"), reply("2"));
    world.start(3);
    world.settle();
    assert_eq!((world.query(3, b"all"), world.node(3).version()), (reply("a,b,"), FLOOR));
}

#[test]
fn old_cluster_upgrades_within_a_joint_configuration() {
    let mut world = stopped_old_cluster(|world| {
        // An operator's change would store a bar first, which the first version does not have.
        let (leader, learner) = (world.leader(), world.follower());
        let steps = [learner, 6 - leader - learner].map(|id| MemberChange::Demote(NodeId(id)));
        let change = Change { auto_leave: false, ..Change::all(steps.into()) };
        let request = Request::Reconfigure(change);
        let node = world.machine(leader).node.as_mut().unwrap();
        node.out.inbox.push(crate::replica::Event::Request {
            tag: u64::MAX,
            client: 0,
            deadline: u64::MAX,
            request,
        });
        world.run_for(1_000_000);
    });
    (1..=3).for_each(|id| world.start(id));
    world.settle();
    assert_eq!(world.write_through(1, b"b"), reply("2"));
    assert!(world.node(1).network.roster().configuration.is_joint() && world.node(1).version() == FLOOR);
}

#[test]
fn old_cluster_on_full_disks_upgrades_and_serves_reads() {
    let mut world = first_version();
    (1..=3).for_each(|id| world.machine(id).disk.full = true);
    let write = |world: &mut World| {
        let name = world.ask(world.leader(), Request::Write(vec![b'x'; 100].into()));
        world.answer(world.leader(), name)
    };
    while write(&mut world) != Outcome::Refused(Refused::DiskFull) {}
    (1..=3).for_each(|id| world.crash(id));
    (1..=3).for_each(|id| world.start(id));
    world.settle();
    assert!(matches!(world.query(world.leader(), b"count"), Outcome::Reply(_)));
    assert_eq!(write(&mut world), Outcome::Refused(Refused::DiskFull));
}

/// Makes the `follower` believe that its leader runs the previous release.
fn show_previous_release(world: &mut World, follower: u64) {
    world.run_until(5_000_000, |world| world.node(follower).leader().is_some());
    let leader = NodeId(world.leader());
    let links = &mut world.machine(follower).node.as_mut().unwrap().network.links;
    let incarnation = links.incarnation(leader).unwrap();
    let announcement = Announcement { can_do: FLOOR, ..incarnation.announcement };
    links.set_incarnation(leader, Incarnation { announcement, ..incarnation });
}

/// Returns a cluster that serves at the version before the floor, and a follower that has restarted with this build.
fn restarted_below_the_floor() -> (World, u64) {
    let mut world = first_version();
    let (leader, follower, version) = (world.leader(), world.follower(), Version::new(OLDEST_SERVED - 1, 0));
    let raise = world.ask(leader, Request::Raise(version));
    assert_eq!(world.answer(leader, raise), Outcome::Raised(version));
    world.crash(follower);
    world.start(follower);
    (world, follower)
}

#[test]
fn follower_of_this_build_waits_for_the_upgrade_of_an_old_cluster() {
    let (mut world, follower) = restarted_below_the_floor();
    world.run_for(5_000_000);
    assert_eq!(
        world.node(follower).why_not_ready().unwrap(),
        "it has not applied the upgrade of the cluster version yet"
    );
}

#[test]
fn follower_of_the_previous_release_asks_for_the_upgrade_and_refers_its_clients_to_the_leader() {
    let (mut world, follower) = restarted_below_the_floor();
    show_previous_release(&mut world, follower);
    let leader = world.leader();
    assert_eq!(world.write_through(follower, b"a"), Outcome::Refused(Refused::NotLeader(NodeId(leader))));
    world.run_for(5_000_000);
    let advice =
        "its cluster is at version 10, and its build serves only from version 11; run 'quorate upgrade'";
    assert!(world.node(follower).why_not_ready().unwrap().starts_with(advice));
    assert_eq!(world.machines[&follower].notes.iter().filter(|it| it.contains(advice)).count(), 1);
    assert_eq!(world.write_through(leader, b"b"), reply("1"));

    assert_eq!(upgrade(&mut world), Outcome::Raised(NEWEST));
    world.run_for(100_000);
    let write = world.ask_in(follower, 2, 0, Request::Write("c".into()));
    assert_eq!((world.answer(follower, write), world.node(follower).why_not_ready()), (reply("2"), None));
}

#[test]
fn new_cluster_whose_disks_stall_holds_its_calls_and_asks_for_no_upgrade() {
    for has_older_leader in [false, true] {
        let mut world = World::new(3);
        (1..=3).for_each(|id| world.start(id));
        // The leader's first entry is committed, and its upgrade is on no follower's disk yet.
        world.run_until(30_000_000, |world| {
            (1..=3).any(|id| world.node(id).replica().is_some_and(|it| it.applied().term > 0))
        });
        (1..=3).for_each(|id| world.machine(id).disk_stalls = true);
        let follower = world.follower();
        if has_older_leader {
            show_previous_release(&mut world, follower);
        }
        world.run_for(3_000_000);
        assert!(world.node(follower).replica().unwrap().applied().term > 0);
        assert_eq!(world.node(follower).version(), Version::FIRST);
        let write = world.write(follower, b"a");
        world.run_for(500_000);
        (1..=3).for_each(|id| world.machine(id).disk_stalls = false);
        assert_eq!(world.answer(follower, write), reply("1"));
        let notes = Vec::from_iter(world.machines.values().flat_map(|it| &it.notes));
        assert!(!notes.iter().any(|it| it.contains("upgrade")), "{notes:?}");
    }
}
