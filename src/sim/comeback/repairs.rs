//! Scenarios in which a node has lost data, and asks the leader to replace its disk.

use super::scrubs::DAMAGE;
use super::world::{MS, SECOND, Sim, World, files, is_segment, running};
use crate::internal::methods::*;
use crate::node::Fault;
use crate::raft::{Change, ChangeRefused, DiskId, MemberChange, NodeId};
use crate::replica::{Outcome, Refused, Request};
use crate::sim::cluster::Tasks;
use crate::sim::{Answer, Checked, Crash, Disk, DiskFault, Settings, Weather};
use crate::storage::{DiskOp, FileName};

const CHECKER: &str = "repair";

/// Starts a cluster of nodes that repair themselves, with a snapshot and some log on each disk.
fn started(settings: Settings) -> Checked<World> {
    let mut world = World::new(CHECKER, settings, &[])?;
    let writes = 70 + world.rng.below(60);
    world.write_many(writes)?;
    world.run_for(2 * SECOND)?;
    world.interval = Some(20 * MS);
    Ok(world)
}

/// The loss of one node's data.
struct Loss {
    node: NodeId,
    disk: Option<DiskId>,
    /// The disk just after the fault.
    image: Disk,
    /// Whether the directory had any files.
    had_files: bool,
}

impl Loss {
    /// Stops `node`, and injects `fault`. The node is not started again.
    fn inject(world: &mut World, node: NodeId, fault: DiskFault) -> Checked<Self> {
        if fault == DiskFault::RolledBack {
            // The node acknowledges more, and its peers record that once a second.
            let image = world.cluster.machine(node).disk.clone();
            world.run_for(3 * SECOND)?;
            world.cluster.roll_back(node, image);
        }
        world.cluster.crash(node, Crash::Process);
        let disk = &mut world.cluster.machine(node).disk;
        if fault == DiskFault::Wiped {
            world.cluster.wipe(node);
        } else if fault != DiskFault::RolledBack && disk.strike(fault, &mut world.rng).is_none() {
            disk.strike(DiskFault::RottenIdentity, &mut world.rng);
        }
        let image = if fault.expected() == DiskFault::Wiped.expected() {
            Disk::new()
        } else {
            world.cluster.machine(node).disk.clone()
        };
        let had_files = !world.cluster.machine(node).disk.list().is_empty();
        Ok(Self { node, disk: disk_in(&world.cluster, node), image, had_files })
    }

    /// Injects a random kind of damage at `node`, and starts the node again.
    fn strike(world: &mut World, node: NodeId) -> Checked<Self> {
        let fault = world.pick(&DAMAGE);
        let loss = Self::inject(world, node, fault)?;
        world.cluster.start(node)?;
        Ok(loss)
    }

    /// Returns whether the committed membership has the node with a new disk.
    fn is_replaced(&self, sim: &Sim) -> bool {
        disk_in(sim, self.node).is_some_and(|disk| Some(disk) != self.disk)
    }

    /// Checks that the node still has every segment that it had at the fault.
    fn check_files(&self, world: &mut World) -> Checked<()> {
        let disk = &world.cluster.machine(self.node).disk;
        let is_gone = |file: &FileName| self.image.read(*file).is_some_and(|bytes| !disk.keeps(*file, bytes));
        let gone = self.image.list().into_iter().map(|(file, _)| file).filter(is_segment).find(is_gone);
        world.require(gone.is_none(), || format!("node {} has deleted {gone:?}", self.node))
    }
}

/// Returns the disk with which the committed membership lists `node`.
fn disk_in(sim: &Sim, node: NodeId) -> Option<DiskId> {
    Some(sim.committed_configuration()?.members.get(&node)?.disk)
}

/// Returns whether the leader's newest membership, committed or not, lists `node`.
fn is_listed(sim: &Sim, node: NodeId) -> Option<bool> {
    Some(sim.replica(sim.leader()?)?.raft().configuration().members.contains_key(&node))
}

/// Waits until exactly `voters` vote, every member runs with the disk that the membership lists, and no record
/// of a repair is left.
pub(super) fn all_are_back(world: &mut World, voters: &[NodeId]) -> Checked<()> {
    let is_back = |sim: &mut Sim, node: NodeId| {
        sim.replica(node).is_some_and(|it| {
            Some(it.raft().disk()) == disk_in(sim, node)
                && it.raft().status().leader.is_some()
                && it.catalog().get(b"repair").is_empty()
        })
    };
    world.wait_for("a node does not come back", |sim| {
        sim.committed_configuration().is_some_and(|it| it.voters == voters && !it.is_joint())
            && sim.nodes().into_iter().all(|node| is_back(sim, node))
    })
}

/// Waits until the node of `loss` has a new disk, and all nodes are back.
fn is_repaired(mut world: World, loss: &Loss, voters: &[NodeId]) -> Checked<()> {
    world.wait_for("the lost disk is not replaced", |sim| loss.is_replaced(sim))?;
    all_are_back(&mut world, voters)?;
    // An operator may have restored the directory, so its files are kept even if they are damaged.
    world.run_for(2 * SECOND)?;
    let folders = files(&mut world.cluster, loss.node, |file| matches!(file, FileName::Damaged { .. }));
    world.require(folders.is_empty() != loss.had_files, || {
        format!("the node keeps the folders {folders:?}")
    })?;
    world.finish()
}

/// One node is damaged, wiped or rolled back. The seed goes through all these faults, and then repeats them for
/// a learner and in a cluster of five.
pub(super) fn one_loss(seed: u64) -> Checked<()> {
    let faults: Vec<DiskFault> =
        [DiskFault::Wiped, DiskFault::RolledBack].into_iter().chain(DAMAGE).collect();
    let nodes = [3, 4, 5][seed as usize % 3];
    let mut world = started(Settings::new(seed, nodes))?;
    let mut voters = world.cluster.nodes();
    let mut node = world.pick(&voters);
    if nodes == 4 {
        node = world.roles()?.1[0];
        world.ask_leader(Request::Reconfigure(Change::one(MemberChange::Demote(node))))?;
        voters.retain(|it| *it != node);
        world.run_for(SECOND)?;
    }
    let loss = Loss::inject(&mut world, node, faults[seed as usize % faults.len()])?;
    world.cluster.start(node)?;
    is_repaired(world, &loss, &voters)
}

/// The power fails while a node moves its files aside, within the operation that the seed selects. Only the last
/// of several segments is damaged, so the older segments alone would look like a sound log.
pub(super) fn power_cut_during_the_move(seed: u64) -> Checked<()> {
    let mut settings = Settings::new(seed, 3);
    settings.node.snapshot_log_bytes = None;
    let mut world = started(settings)?;
    let (voters, node) = (world.cluster.nodes(), world.roles()?.1[0]);
    world.cluster.crash(node, Crash::Process);
    let disk = &mut world.cluster.machine(node).disk;
    if let Some(last) = disk.survey().and_then(|it| Some(it.proven().last()?.part)) {
        disk.rot(last.file, last.offset, 1);
    }
    let loss = Loss { node, had_files: true, image: disk.clone(), disk: disk_in(&world.cluster, node) };
    world.cluster.start(node)?;
    let gives_up = |sim: &mut Sim| running(sim, node).is_some_and(|it| it.status().counters.repairs > 0);
    world.wait_for("the node does not give up its directory", gives_up)?;
    world.cluster.machine(node).crash_within = Some((seed % 28, Crash::Power));
    world.wait_for("the power does not fail", |sim| !sim.is_up(node))?;
    loss.check_files(&mut world)?;
    world.cluster.start(node)?;
    is_repaired(world, &loss, &voters)
}

/// Runs until the leader has appended `steps` entries, which are the steps of a repair if the writer rests.
fn await_steps(world: &mut World, steps: u64) -> Checked<()> {
    let last =
        |sim: &Sim| sim.leader().and_then(|it| sim.replica(it)).map_or(0, |it| it.raft().status().last.index);
    let wanted = last(&world.cluster) + steps;
    world.run_until(5 * SECOND, |sim| last(sim) >= wanted).map(drop)
}

/// The leader fails after the step of a repair that the seed selects, and again a little later.
pub(super) fn leader_changes(seed: u64) -> Checked<()> {
    let mut world = started(Settings::new(seed, [5, 3][seed as usize / 5 % 2]))?;
    world.interval = None;
    let (voters, node) = (world.cluster.nodes(), world.roles()?.1[0]);
    let loss = Loss::strike(&mut world, node)?;
    for steps in [1 + seed % 5, 1 + seed / 10 % 3] {
        await_steps(&mut world, steps)?;
        let (leader, delay) = (world.leader()?, world.rng.below(2 * MS));
        world.run_for(delay)?;
        world.cluster.crash(leader, Crash::Power);
        world.run_for(SECOND)?;
        loss.check_files(&mut world)?;
        world.cluster.start(leader)?;
        world.leader()?;
    }
    world.interval = Some(20 * MS);
    is_repaired(world, &loss, &voters)
}

/// Strikes a follower, and stops it again just after the leader has removed it. Returns when all other nodes
/// have applied the removal.
fn stop_after_the_removal(world: &mut World) -> Checked<(NodeId, Loss)> {
    let (leader, followers) = world.roles()?;
    let loss = Loss::strike(world, followers[0])?;
    world.wait_for("the lost disk is not removed", |sim| is_listed(sim, loss.node) == Some(false))?;
    world.cluster.crash(loss.node, Crash::Process);
    world.run_for(SECOND)?;
    Ok((leader, loss))
}

/// The leader adds the new disk, and sends it the data, while both are cut off from the majority. A new leader
/// then cuts the addition off the log.
pub(super) fn addition_is_cut(seed: u64) -> Checked<()> {
    let mut settings = Settings { stalls: 0, ..Settings::new(seed, 5) };
    settings.node.raft.check_quorum = false;
    let mut world = started(settings)?;
    let voters = world.cluster.nodes();
    let (leader, loss) = stop_after_the_removal(&mut world)?;
    world.cluster.network.partition(&[leader, loss.node], voters.clone());
    world.cluster.start(loss.node)?;
    world.run_for(4 * SECOND)?;
    loss.check_files(&mut world)?;
    world.cluster.network.heal();
    is_repaired(world, &loss, &voters)
}

/// Two or all of three nodes lose their data at once. They must wait with all their files, and found nothing.
pub(super) fn damaged_majority(seed: u64) -> Checked<()> {
    let mut world = started(Settings::new(seed, 3))?;
    let (before, cluster) = (world.members(), world.cluster.status(NodeId(1)).and_then(|it| it.cluster));
    let mut losses = Vec::new();
    for node in world.cluster.nodes().into_iter().take(3 - seed as usize % 3 / 2) {
        let fault = if seed % 3 == 1 && node.0 > 1 { DiskFault::Wiped } else { world.pick(&DAMAGE) };
        losses.push(Loss::inject(&mut world, node, fault)?);
    }
    world.cluster.start_all()?;
    world.run_for(5 * SECOND)?;
    for loss in &losses {
        let found = world.cluster.status(loss.node).map(|it| it.cluster);
        world
            .require(found == Some(None) || found == Some(cluster), || "a new cluster was founded".into())?;
        loss.check_files(&mut world)?;
    }
    world.require(world.members() == before, || "a minority has changed the membership".into())
}

/// A node has the files of another cluster's disk, as after `quorate recover`. Its repair must not delete them.
pub(super) fn folder_of_another_cluster(seed: u64) -> Checked<()> {
    let mut world = started(Settings::new(seed, 3))?;
    let (node, file) = (world.roles()?.1[0], FileName::Damaged { cluster: 5, disk: 7 });
    let loss = Loss::inject(&mut world, node, DiskFault::RottenIdentity)?;
    // Creating a folder cannot fail on this disk.
    _ = world.cluster.machine(node).disk.perform(&DiskOp::Create { file }, &mut world.rng);
    world.cluster.start(node)?;
    world.wait_for("the lost disk is not replaced", |sim| loss.is_replaced(sim))?;
    world.run_for(3 * SECOND)?;
    let folders = files(&mut world.cluster, node, |it| matches!(it, FileName::Damaged { .. }));
    world.require(folders.len() == 2 && folders.contains(&file), || {
        format!("the node has the folders {folders:?}")
    })?;
    world.finish()
}

/// One of two voters loses its data. The leader must not go on with its own disk alone.
pub(super) fn two_voters(seed: u64) -> Checked<()> {
    let mut settings = Settings::new(seed, 2);
    settings.node.raft.check_quorum = false;
    let mut world = started(settings)?;
    let (before, node) = (world.members(), world.roles()?.1[0]);
    let loss = Loss::strike(&mut world, node)?;
    world.run_for(5 * SECOND)?;
    loss.check_files(&mut world)?;
    world.require(world.members() == before, || "one of two voters has changed the membership".into())
}

/// While a member is down, an empty process with its id runs at another address. The member must stay.
pub(super) fn stray_process(seed: u64) -> Checked<()> {
    let mut world = started(Settings::new(seed, 3))?;
    let (before, node) = (world.members(), world.roles()?.1[0]);
    world.cluster.crash(node, Crash::Process);
    let own = core::mem::replace(&mut world.cluster.machine(node).config.fresh_disk, DiskId(7));
    let stray = world.cluster.start_copy(node, Disk::new())?;
    world.cluster.machine(node).config.fresh_disk = own;
    world.run_for(4 * SECOND)?;
    world.require(world.members() == before, || "a stray process has changed the membership".into())?;
    world.cluster.start(node)?;
    world.run_for(2 * SECOND)?;
    world.cluster.end_copy(stray);
    world.require(world.members() == before, || "a stray process has replaced a running member".into())?;
    world.finish()
}

/// Removes `node` as an operator does: asks again until the leader says that the node is not a member.
pub(super) fn remove(world: &mut World, node: NodeId) -> Checked<()> {
    world.cluster.machine(node).provoked.insert(Fault::FENCED);
    for _ in 0..50 {
        let answer = world.ask_leader(Request::Reconfigure(Change::one(MemberChange::Remove(node))))?;
        let is_decided = matches!(
            answer,
            Answer::Outcome(
                Outcome::Reconfigured(_) | Outcome::Refused(Refused::Change(ChangeRefused::NotMember(_)))
            )
        );
        if is_decided && is_listed(&world.cluster, node) == Some(false) {
            return Ok(());
        }
        world.run_for(5 * MS)?;
    }
    world.require(false, || format!("the operator cannot remove node {node}"))
}

/// Checks that `node` does not become a member again.
fn stays_removed(mut world: World, node: NodeId) -> Checked<()> {
    let returns = world.run_until(5 * SECOND, |sim| is_listed(sim, node) == Some(true))?;
    world.require(!returns, || format!("node {node} was added again after an operator had removed it"))?;
    world.finish()
}

/// An operator removes the node after the step of its repair that the seed selects.
pub(super) fn operator_removes_the_node(seed: u64) -> Checked<()> {
    let mut world = started(Settings::new(seed, 3))?;
    world.interval = None;
    let node = world.roles()?.1[0];
    Loss::strike(&mut world, node)?;
    await_steps(&mut world, seed % 6)?;
    remove(&mut world, node)?;
    stays_removed(world, node)
}

/// An operator ends a repair, and then a node leads that is slow to apply entries, and still sees the record.
pub(super) fn slow_leader_after_a_removal(seed: u64) -> Checked<()> {
    let mut world = started(Settings { stalls: 0, ..Settings::new(seed, 3) })?;
    let (leader, loss) = stop_after_the_removal(&mut world)?;
    let slow = NodeId(6 - leader.0 - loss.node.0);
    world.cluster.tasks = Some(Tasks { per_mille: 1000, longest: MS, slow: Some((slow, 4 * SECOND)) });
    world.run_for(100 * MS)?;
    world.interval = None;
    world.cluster.tasks = Some(Tasks { per_mille: 0, longest: MS, slow: None });
    remove(&mut world, loss.node)?;
    world.lead_by(slow)?;
    world.cluster.start(loss.node)?;
    stays_removed(world, loss.node)
}

/// A fault that proves no loss halts the node as ever, and leaves its files where they are.
pub(super) fn mistake_halts(seed: u64) -> Checked<()> {
    let mut world = started(Settings::new(seed, 3))?;
    let followers = world.roles()?.1;
    let node = followers[0];
    world.cluster.machine(node).provoked.extend([Fault::DIRECTORY, Fault::DISK]);
    if seed.is_multiple_of(3) {
        let other = world.cluster.machine(followers[1]).disk.clone();
        world.cluster.roll_back(node, other);
    } else {
        world.cluster.crash(node, Crash::Process);
        let fault = if seed % 3 == 1 { DiskFault::UnknownVersion } else { DiskFault::FailedSync };
        world.cluster.machine(node).disk.strike(fault, &mut world.rng);
    }
    world.cluster.start(node)?;
    world.wait_for("the node does not halt", |sim| !sim.is_up(node))?;
    let folders = files(&mut world.cluster, node, |file| matches!(file, FileName::Damaged { .. }));
    world.require(folders.is_empty(), || "a fault that proves no loss has started a repair".into())
}

/// Losses of a minority of disks follow each other, among crashes and partitions on a bad network.
pub(super) fn storm(seed: u64) -> Checked<()> {
    let mut world = started(Settings::new(seed, [3, 5][seed as usize % 2]))?;
    let voters = world.cluster.nodes();
    if seed % 4 < 2 {
        world.cluster.has_memory_for_one_state = true;
        world.cluster.network.set_weather(Weather::FOUL);
    }
    let mut losses: Vec<Loss> = Vec::new();
    for _ in 0..30 {
        let (node, crash) = (world.pick(&voters), world.pick(&[Crash::Power, Crash::Process]));
        let members = world.members();
        losses.retain(|it| !(it.is_replaced(&world.cluster) && members.is_voter(it.node)));
        let is_affordable = losses.len() < voters.len() / 2 && losses.iter().all(|it| it.node != node);
        match world.rng.below(6) {
            0 | 1 if is_affordable && world.cluster.replica(node).is_some() => {
                losses.push(Loss::strike(&mut world, node)?);
            }
            2 => world.cluster.crash(node, crash),
            3 => world.cluster.machine(node).crash_within = Some((world.rng.below(40), crash)),
            4 => world.cluster.network.partition(&[node], voters.clone()),
            _ => world.cluster.network.heal(),
        }
        let time = MS << world.rng.below(11);
        world.run_for(time)?;
        world.cluster.start_all()?;
    }
    voters.iter().for_each(|node| world.cluster.machine(*node).crash_within = None);
    world.cluster.network.heal();
    world.cluster.network.set_weather(Weather::FAIR);
    world.run_for(SECOND)?;
    world.cluster.start_all()?;
    all_are_back(&mut world, &voters)?;
    world.finish()
}
