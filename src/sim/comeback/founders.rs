//! Scenarios in which a cluster has grown beyond its founders, and then loses disks. They check that a node which a
//! living cluster counts as its member does not found another.

use super::repairs::{all_are_back, remove};
use super::world::{MS, SECOND, Sim, World, files, is_segment};
use crate::node::{Fault, Options};
use crate::raft::{Change, MemberChange, NodeId};
use crate::replica::Request;
use crate::sim::{Checked, Crash, Settings};

const CHECKER: &str = "repair";

const FIRST: NodeId = NodeId(1);

/// Starts a cluster of `founders` nodes, and adds voters until it has `size`. The founders keep their settings.
fn grown(seed: u64, (founders, size): (u64, u64), options: &[fn(Options) -> Options]) -> Checked<World> {
    let settings = Settings { spares: size - founders, ..Settings::new(seed, founders) };
    let mut world = World::new(CHECKER, settings, options)?;
    let writes = 20 + world.rng.below(80);
    world.write_many(writes)?;
    for id in (founders + 1..=size).map(NodeId) {
        let member = world.cluster.enrol(id, &world.members(), false)?;
        for _ in 0..100 {
            let change = match world.members() {
                it if it.is_voter(id) => break,
                it if it.members.contains_key(&id) => MemberChange::Promote(id),
                _ => MemberChange::AddLearner { id, member: member.clone() },
            };
            world.ask_leader(Request::Reconfigure(Change::one(change)))?;
            world.run_for(50 * MS)?;
        }
        world.require(world.members().is_voter(id), || format!("node {id} cannot be added"))?;
    }
    Ok(world)
}

/// Returns the id of the cluster to which `node` belongs, if it runs.
fn cluster_of(sim: &Sim, node: NodeId) -> Option<u128> {
    sim.replica(node).and_then(|_| sim.status(node)?.cluster)
}

/// Any minority of a grown cluster is wiped, and repairs itself. In some seeds the other founders have left. In
/// others the nodes may not found, and are cut off for longer than a founder listens.
pub(super) fn wiped_minority(seed: u64) -> Checked<()> {
    let shape = [(1, 3), (3, 5), (1, 5)][seed as usize % 3];
    let mut world = grown(seed, shape, &[])?;
    for id in (2..=shape.0).map(NodeId).filter(|_| seed % 6 == 1) {
        remove(&mut world, id)?;
        world.run_for(SECOND)?;
        world.cluster.crash(id, Crash::Process);
        world.cluster.dismiss(id);
    }
    let (voters, is_cut_off) = (world.cluster.nodes(), seed % 4 == 3);
    let leader = world.leader()?;
    let cluster = cluster_of(&world.cluster, leader);
    let mut wiped: Vec<NodeId> = (0..voters.len() / 2).map(|_| world.pick(&voters)).collect();
    if seed % 5 != 4 {
        wiped[0] = FIRST;
    }
    world.interval = Some(20 * MS);
    wiped.iter().for_each(|node| world.cluster.wipe(*node));
    if is_cut_off {
        world.cluster.options.push(|it| it.may_found(false));
        world.cluster.network.partition(&wiped, voters.clone());
    }
    let absence = MS << world.rng.below(13);
    world.run_for(absence)?;
    world.cluster.start_all()?;
    for _ in 0..2 {
        let is_apart =
            |sim: &mut Sim| wiped.iter().any(|it| cluster_of(sim, *it).is_some_and(|it| Some(it) != cluster));
        let has_founded = world.run_until(4 * SECOND, is_apart)?;
        world.require(!has_founded, || "a wiped member has founded a second cluster".into())?;
        world.cluster.network.heal();
    }
    all_are_back(&mut world, &voters)?;
    world.finish()
}

/// All founders of a grown cluster are wiped, and found again before the other members reach them. They must stop as
/// soon as they are reached, keep their files, and stay stopped. The other members must go on. Members without a leader
/// could be stale, so they stop the founders only in their first seconds.
pub(super) fn claimed_founders(seed: u64) -> Checked<()> {
    let (founders, size) = [(1, 3), (1, 2), (3, 5), (1, 5)][seed as usize % 4];
    let mut world = grown(seed, (founders, size), &[])?;
    let all = world.cluster.nodes();
    let (wiped, others) = all.split_at(founders as usize);
    world.run_for(SECOND)?;
    for &node in wiped {
        world.cluster.wipe(node);
        world.cluster.leave_unwatched(node);
        world.cluster.machine(node).provoked.insert(Fault::FENCED);
    }
    world.cluster.network.partition(wiped, all.clone());
    world.cluster.start_all()?;
    world.wait_for("the founders do not found", |sim| wiped.iter().all(|it| sim.is_running(*it)))?;
    let has_leader = others.len() > wiped.len();
    let apart = MS << world.rng.below(if has_leader { 14 } else { 9 });
    world.run_for(apart)?;
    if seed.is_multiple_of(3) && has_leader {
        world.cluster.crash(FIRST, Crash::Power);
        world.cluster.start(FIRST)?;
    }
    world.cluster.network.heal();
    let have_stopped = world.run_until(6 * SECOND, |sim| wiped.iter().all(|it| !sim.is_up(*it)))?;
    world.require(have_stopped, || "a claimed founder goes on with a second cluster".into())?;

    world.cluster.network.partition(wiped, all.clone());
    world.cluster.start(FIRST)?;
    let serves = world.run_until(2 * SECOND, |sim| sim.replica(FIRST).is_some())?;
    world.require(!serves && !world.cluster.is_up(FIRST), || "a claimed founder starts again".into())?;
    let has_log = !files(&mut world.cluster, FIRST, is_segment).is_empty();
    world.require(has_log, || "a claimed founder has not kept its files".into())?;
    world.require(others.iter().all(|it| world.cluster.is_running(*it)), || {
        "an old member has halted".into()
    })?;
    if !has_leader {
        return Ok(());
    }
    remove(&mut world, FIRST)?;
    world.write_many(5)?;
    world.finish()
}

/// The first node of a grown cluster is recovered as a new cluster, while the old members run and call it. It
/// waits until they stop, and goes on serving when they return.
pub(super) fn recovered_founder(seed: u64) -> Checked<()> {
    let mut world = grown(seed, (1, 3), &[])?;
    world.cluster.nodes().into_iter().for_each(|node| world.cluster.crash(node, Crash::Process));
    let remnant = world.cluster.remnant_of(FIRST)?;
    world.cluster.reinstall(FIRST, &[FIRST]);
    world.cluster.refound(FIRST, remnant)?;
    for old in [2, 3].map(NodeId) {
        world.cluster.leave_unwatched(old);
    }
    world.cluster.start_all()?;
    world.run_for(5 * SECOND)?;
    world.require(!world.cluster.is_running(FIRST), || {
        "a recovered node serves beside its old cluster".into()
    })?;

    let old = [2, 3].map(NodeId);
    old.into_iter().for_each(|node| world.cluster.crash(node, Crash::Process));
    world.run_for(15 * SECOND)?;
    old.into_iter().try_for_each(|node| world.cluster.start(node))?;
    world.run_for(5 * SECOND)?;
    world
        .require(world.cluster.is_running(FIRST), || "a recovered node has yielded to its old cluster".into())
}
