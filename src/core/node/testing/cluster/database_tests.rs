//! Tests of nodes whose database or directory is lost or exchanged, and of a cluster that is founded from an export.

use std::sync::{Arc, Mutex};

use super::*;
use crate::clerk::Call;
use crate::internal::Refounding;
use crate::internal::remains_of;
use crate::node::Event;
use crate::node::testing::conformance::tests::{Adder, Content, Flaw};
use crate::raft::{Change, Member, MemberChange};
use crate::replica::Request;
use crate::storage::FileName;
use crate::typed::OnDisk;

const SECOND: Micros = 1_000_000;
const FIRST: NodeId = NodeId(1);
const PATIENT: NodeId = NodeId(3);

struct World {
    cluster: Cluster<OnDisk<Adder>>,
    databases: [Arc<Mutex<Content>>; 4],
}

impl World {
    /// Starts nodes that repair themselves, and adds up to 30. The `salt` changes the cluster's id.
    fn new(size: u64, salt: u128) -> Self {
        let databases: [Arc<Mutex<Content>>; 4] = Default::default();
        let files = databases.clone();
        let start = move |config: Config, now, out: &mut Actions<_>| {
            let state = Adder::open(Flaw::None, &files[config.raft.id.0 as usize]).into();
            Node::open(config, Recorded::new(state), now, out)
        };
        let options = Options::default().keep_alive(true).self_repair(true);
        let cluster =
            Cluster::started_by(Box::new(start), drop, size, options, |it| it.fresh_disk.0 ^= salt << 8);
        let mut world = Self { cluster, databases };
        world.add(30);
        world
    }

    /// Adds `number`, and lets the last node make a checkpoint. The logs of the others stay complete.
    fn add(&mut self, number: u64) {
        self.cluster.write(number).unwrap();
        self.cluster.run_for(SECOND / 4);
        self.cluster.step(self.cluster.ids().last().unwrap(), Event::TakeSnapshot);
        self.cluster.settle();
    }

    fn database(&self, id: NodeId) -> Content {
        self.databases[id.0 as usize].lock().unwrap().clone()
    }

    fn files(&self, id: NodeId) -> Vec<(FileName, Vec<u8>)> {
        let disk = &self.cluster.machine(id).disk;
        disk.names().map(|file| (file, disk.bytes(file))).collect()
    }

    fn restart(&mut self, id: NodeId, database: Option<Content>, change: impl FnOnce(&mut MemoryDisk)) {
        self.cluster.crash(id);
        database.into_iter().for_each(|it| *self.databases[id.0 as usize].lock().unwrap() = it);
        let machine = self.cluster.machine_mut(id);
        machine.config.fresh_disk.0 += 1 << 32;
        change(&mut machine.disk);
        self.cluster.start(id);
    }

    fn assert_repaired(&mut self, sum: u64) {
        self.cluster.run_until(is_repaired);
        self.add(1);
        assert_eq!(self.database(PATIENT).sum, sum + 1);
        self.cluster.assert_none_has_halted();
    }
}

fn is_repaired(cluster: &Cluster<OnDisk<Adder>>) -> bool {
    let members = cluster.node(FIRST).replica().unwrap().raft().configuration();
    members.is_voter(PATIENT) && !members.names(PATIENT, disk(PATIENT))
}

fn reconfigure(step: MemberChange) -> Call {
    Call::Other(Request::Reconfigure(Change::one(step)))
}

fn keep(_: &mut MemoryDisk) {}

fn wipe(disk: &mut MemoryDisk) {
    *disk = MemoryDisk::default();
}

fn damage(disk: &mut MemoryDisk) {
    disk.spoil(FileName::Vote, |bytes| bytes.fill(7));
}

#[test]
fn node_repairs_each_loss_of_its_database_or_directory() {
    for (age, change) in (0..3).flat_map(|age| [keep, wipe, damage].map(|it| (age, it))).skip(1) {
        let mut world = World::new(3, 0);
        let old = world.database(PATIENT);
        world.add(5);
        world.restart(PATIENT, [None, Some(old), Some(Content::default())][age].clone(), change);
        world.assert_repaired(35);
    }
}

#[test]
fn node_repairs_a_rolled_back_directory_with_or_without_its_database() {
    for with_database in [false, true] {
        let mut world = World::new(3, 0);
        let (database, directory) = (world.database(PATIENT), world.cluster.machine(PATIENT).disk.clone());
        world.add(5);
        // Give the peers time to record what this disk has acknowledged.
        world.cluster.run_for(2 * SECOND);
        world.restart(PATIENT, with_database.then_some(database), |it| *it = directory);
        world.assert_repaired(35);
    }
}

#[test]
fn repair_of_a_database_survives_a_crash_before_each_disk_step() {
    for steps in 1.. {
        let mut world = World::new(3, 0);
        let old = world.database(PATIENT);
        world.add(5);
        world.restart(PATIENT, Some(old), keep);
        world.cluster.stall_disk(PATIENT, true);
        let has_work = |it: &Process<_>| !it.jobs.is_empty() || !it.batches.is_empty();
        for _ in 0..steps {
            world.cluster.sync(PATIENT);
            world.cluster.run_until(|it| is_repaired(it) || it.machine(PATIENT).process.iter().any(has_work));
        }
        let is_last = is_repaired(&world.cluster) && world.database(PATIENT).sum == 35;
        world.cluster.stall_disk(PATIENT, false);
        world.cluster.crash_torn(PATIENT, steps);
        world.restart(PATIENT, None, keep);
        world.assert_repaired(35);
        if is_last {
            return assert!(steps > 8, "{steps}");
        }
    }
}

#[test]
fn wrong_database_path_on_a_majority_changes_nothing() {
    let mut world = World::new(3, 0);
    world.cluster.step(NodeId(2), Event::TakeSnapshot);
    world.add(0);
    let before = [NodeId(2), PATIENT].map(|id| {
        world.cluster.crash(id);
        (id, world.database(id), world.files(id))
    });
    before.iter().for_each(|(id, ..)| world.restart(*id, Some(Content::default()), keep));
    world.cluster.run_for(5 * SECOND);
    for (id, database, files) in before {
        assert!(world.files(id) == files);
        world.restart(id, Some(database), keep);
    }
    assert_eq!(world.cluster.write(1), Ok(31));
}

#[test]
fn database_of_another_node_or_cluster_halts_a_node_that_repairs_itself() {
    let foreign = World::new(3, 1).database(PATIENT);
    let mut world = World::new(3, 0);
    world.cluster.step(FIRST, Event::TakeSnapshot);
    world.add(0);
    for change in [keep, damage, wipe] {
        for database in [world.database(FIRST), foreign.clone()] {
            world.restart(PATIENT, Some(database.clone()), change);
            let files = world.files(PATIENT);
            world.cluster.run_for(4 * SECOND);
            assert!(matches!(world.cluster.fault(PATIENT), Some(Fault::Directory(_))), "{:?}", world.cluster);
            assert!(
                world.database(PATIENT) == database && (files.is_empty() || world.files(PATIENT) == files)
            );
            assert!(world.cluster.node(FIRST).network.roster().configuration.names(PATIENT, disk(PATIENT)));
        }
    }
}

#[test]
fn only_voter_halts_without_its_database() {
    let mut world = World::new(1, 0);
    world.restart(FIRST, Some(Content::default()), keep);
    world.cluster.run_until(|it| it.fault(FIRST).is_some());
}

#[test]
fn used_database_waits_while_the_leader_sends_the_whole_log() {
    let mut world = World::new(3, 0);
    // A leader without self-repair sends its log to a node that an operator adds.
    world.cluster.options = Options::default().keep_alive(true);
    world.cluster.crash(PATIENT);
    world.cluster.call(reconfigure(MemberChange::Remove(PATIENT))).unwrap();
    [FIRST, NodeId(2)].into_iter().for_each(|id| world.restart(id, None, keep));
    world.cluster.run_until(|it| it.leader().is_some());
    world.cluster.options = world.cluster.options.clone().self_repair(true);
    world.restart(PATIENT, None, wipe);
    let Addresses { peer: peer_address, client: client_address } = addresses(PATIENT);
    let member =
        Member { disk: world.cluster.machine(PATIENT).config.fresh_disk, peer_address, client_address };
    world.cluster.call(reconfigure(MemberChange::AddLearner { id: PATIENT, member })).unwrap();
    world.cluster.run_until(|it| it.notes(PATIENT).iter().any(|note| note.contains("waits for a copy")));
    world.restart(PATIENT, Some(Content::default()), keep);
    world.cluster.run_for(3 * SECOND);
    world.add(1);
    assert_eq!(world.database(PATIENT).sum, 31);
}

#[test]
fn used_database_gets_a_copy_from_a_leader_with_a_complete_log() {
    let mut world = World::new(3, 0);
    world.restart(PATIENT, None, wipe);
    world.assert_repaired(30);
}

#[test]
fn cluster_from_an_export_has_the_newest_version_and_passes_its_data_on() {
    let mut world = World::new(1, 0);
    let remains = remains_of(world.cluster.state(FIRST).export().unwrap(), addresses(FIRST).peer);
    let job = Refounding::new(world.cluster.machine(FIRST).config.storage(), 77, remains);
    (world.cluster.checker, world.cluster.callers) = Default::default();
    world.cluster.options = Options::default().keep_alive(true);
    world.restart(FIRST, Some(Content::default()), |disk| {
        wipe(disk);
        disk.finish(job).take().unwrap();
    });
    world.cluster.run_until(|it| it.node(FIRST).version() == it.node(FIRST).can_do());
    let member = world.cluster.join(PATIENT);
    world.cluster.call(reconfigure(MemberChange::AddLearner { id: PATIENT, member })).unwrap();
    world.cluster.run_for(3 * SECOND);
    world.add(1);
    assert_eq!((world.database(PATIENT).sum, world.database(PATIENT).level), (31, 2));
    assert!(world.cluster.running().all(|node| node.divergence.differences(node.scene()).count() == 0));
}

#[test]
fn tests_detect_planted_bugs_in_founding_and_repairing_a_database() {
    use crate::planted::assert_fails;
    crate::effort::when_thorough(|| {
        let halts = database_of_another_node_or_cluster_halts_a_node_that_repairs_itself;
        assert_fails("repair-takes-any-database", halts);
        assert_fails("database-joins-another-cluster", halts);
        assert_fails("directory-moves-without-a-majority", wrong_database_path_on_a_majority_changes_nothing);
        assert_fails(
            "log-is-applied-to-a-used-database",
            used_database_waits_while_the_leader_sends_the_whole_log,
        );
        assert_fails(
            "cluster-from-an-export-is-not-raised",
            cluster_from_an_export_has_the_newest_version_and_passes_its_data_on,
        );
        assert_fails(
            "used-database-gets-no-copy",
            used_database_gets_a_copy_from_a_leader_with_a_complete_log,
        );
    });
}

#[test]
fn verdict_of_divergence_ends_with_a_new_database() {
    let (mut world, file) = (World::new(3, 0), FileName::Diverged { index: 3 });
    world.restart(PATIENT, Some(Content::default()), |disk| _ = disk.perform(DiskOp::Create { file }));
    world.cluster.settle();
    assert_eq!(world.cluster.fault(PATIENT), None);
}

#[test]
fn damaged_or_empty_directory_halts_a_used_database_without_self_repair() {
    let mut world = World::new(1, 0);
    world.cluster.options = Options::default();
    for (change, advice) in [(damage as fn(&mut MemoryDisk), "needs a new database"), (wipe, "database")] {
        world.restart(FIRST, None, change);
        world.cluster.settle();
        assert!(matches!(world.cluster.fault(FIRST), Some(Fault::Directory(text)) if text.contains(advice)));
    }
}

#[test]
fn start_removes_the_spare_snapshot_because_it_can_be_as_long_as_the_database() {
    let (mut world, file) = (World::new(1, 0), FileName::SpareSnapshot);
    world.restart(FIRST, None, |disk| _ = disk.perform(DiskOp::Create { file }));
    world.cluster.settle();
    assert!(world.files(FIRST).iter().all(|(name, _)| *name != file));
}
