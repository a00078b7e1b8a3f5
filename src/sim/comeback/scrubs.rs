//! Scenarios in which running nodes read their files, and replace the damaged files from memory.

use super::world::{MS, SECOND, Sim, World, files, is_segment, running};
use crate::internal::methods::*;
use crate::node::Options;
use crate::raft::NodeId;
use crate::sim::{Checked, Crash, DiskFault, Settings};
use crate::storage::{DiskOp, FileName};

const CHECKER: &str = "scrub";

/// The faults that damage stored data.
pub(super) const DAMAGE: [DiskFault; 9] = [
    DiskFault::RottenRecord,
    DiskFault::RottenSegmentHeader,
    DiskFault::WildLength,
    DiskFault::RottenSnapshot,
    DiskFault::ShortSnapshot,
    DiskFault::RottenVote,
    DiskFault::RottenIdentity,
    DiskFault::StaleWrite,
    DiskFault::MisdirectedWrite,
];

/// Starts an idle cluster whose nodes have a snapshot and some log. The checks that read the disks are off,
/// because they would report the injected damage.
fn with_files(seed: u64, options: &[fn(Options) -> Options]) -> Checked<World> {
    let mut world = World::new(CHECKER, Settings { probed: 0, ..Settings::new(seed, 3) }, options)?;
    let writes = 40 + world.rng.below(80);
    world.write_many(writes)?;
    world.run_for(2 * SECOND)?;
    Ok(world)
}

/// Injects the damage with the given `number` at `node`. The numbers after those of [`DAMAGE`] make a file
/// unreadable.
fn damage(world: &mut World, node: NodeId, number: u64) {
    let kinds: [fn(&FileName) -> bool; 3] =
        [is_segment, |it| matches!(it, FileName::Snapshot { .. }), |it| *it == FileName::Identity];
    let number = number as usize % (DAMAGE.len() + kinds.len());
    if let Some(fault) = DAMAGE.get(number) {
        let disk = &mut world.cluster.machine(node).disk;
        if disk.strike(*fault, &mut world.rng).is_none() {
            disk.strike(DiskFault::RottenSnapshot, &mut world.rng);
        }
    } else if let Some(file) = files(&mut world.cluster, node, kinds[number - DAMAGE.len()]).pop() {
        world.cluster.machine(node).disk.make_unreadable(file);
    }
}

/// Returns whether `node` has finished `scrubs` scrubs, and has replaced all that they found.
fn is_clean(sim: &mut Sim, node: NodeId, scrubs: u64) -> bool {
    running(sim, node).is_some_and(|it| {
        it.gauges().damaged_files().next().is_none() && it.status().counters.scrubs >= scrubs
    })
}

/// Nodes scrub without a pause, while their files are written, replaced and recycled. They must find nothing.
pub(super) fn sound_disks(seed: u64) -> Checked<()> {
    let mut world = World::new(CHECKER, Settings { stalls: 20, ..Settings::new(seed, 3) }, &[])?;
    world.interval = Some(MS);
    for _ in 0..300 {
        world.cluster.nodes().into_iter().for_each(|node| world.cluster.start_scrub(node));
        world.run_for(2 * MS)?;
    }
    for node in world.cluster.nodes() {
        let counters = world.counters(node);
        world.require(counters.scrubs > 0 && counters.damaged_files == 0, || {
            format!(
                "node {node} found {} damaged files in {} scrubs",
                counters.damaged_files, counters.scrubs
            )
        })?;
    }
    world.finish()
}

/// All nodes are damaged in the same way while they run. After their regular scrubs, the power fails
/// everywhere, and every node must start.
pub(super) fn damage_at_all_nodes(seed: u64) -> Checked<()> {
    let mut world = with_files(seed, &[|it| it.scrub_interval(Some(2 * SECOND))])?;
    let nodes = world.cluster.nodes();
    nodes.iter().for_each(|node| damage(&mut world, *node, seed));
    let wanted: Vec<u64> = nodes.iter().map(|node| world.counters(*node).scrubs + 2).collect();
    for (node, scrubs) in nodes.iter().zip(wanted) {
        world.wait_for("a damaged file is not replaced", |sim| is_clean(sim, *node, scrubs))?;
    }
    world.run_for(SECOND)?;
    for &node in &nodes {
        let disk = &world.cluster.machine(node).disk;
        let bad = disk.list().into_iter().find(|(file, _)| disk.is_unreadable(*file));
        world.require(bad.is_none(), || format!("node {node} still uses the unreadable file {bad:?}"))?;
        world.cluster.crash(node, Crash::Power);
    }
    world.cluster.start_all()?;
    world.leader()?;
    world.write_many(5)?;
    world.finish()
}

/// The current segment of each running node is damaged, and somebody has deleted the spares. The nodes must not
/// move on to a missing spare when they close that segment.
pub(super) fn deleted_spares(seed: u64) -> Checked<()> {
    let mut world = with_files(seed, &[])?;
    let nodes = world.cluster.nodes();
    for &node in &nodes {
        for file in files(&mut world.cluster, node, |it| matches!(it, FileName::Spare(_))) {
            // A removal cannot fail on this disk.
            _ = world.cluster.machine(node).disk.perform(&DiskOp::Remove { file }, &mut world.rng);
        }
        damage(&mut world, node, DAMAGE.len() as u64);
        world.cluster.start_scrub(node);
    }
    for &node in &nodes {
        world.wait_for("a deleted file is not replaced", |sim| is_clean(sim, node, 1))?;
    }
    nodes.iter().for_each(|node| world.cluster.crash(*node, Crash::Power));
    world.cluster.start_all()?;
    world.leader()?;
    world.finish()
}

/// The power fails at a node that is replacing a damaged file, within the disk operation that the seed selects.
/// The node must start with all that it has acknowledged, or find the damage and repair itself.
pub(super) fn power_cut_during_a_rewrite(seed: u64) -> Checked<()> {
    let mut world = with_files(seed, &[])?;
    let (nodes, kinds) = (world.cluster.nodes(), [DAMAGE[0], DAMAGE[3], DAMAGE[5], DAMAGE[6]]);
    let node = world.pick(&nodes);
    if world.cluster.machine(node).disk.strike(kinds[seed as usize % 4], &mut world.rng).is_none() {
        return world.finish();
    }
    world.cluster.start_scrub(node);
    let has_found =
        |sim: &mut Sim| running(sim, node).is_some_and(|it| it.status().counters.damaged_files > 0);
    world.wait_for("the scrub finds nothing", has_found)?;
    world.cluster.machine(node).crash_within = Some((seed / 4 % 24, Crash::Power));
    world.run_until(5 * SECOND, |sim| !sim.is_up(node))?;
    world.cluster.crash(node, Crash::Power);
    world.cluster.start(node)?;
    world.interval = Some(20 * MS);
    world.run_for(SECOND)?;
    super::repairs::all_are_back(&mut world, &nodes)?;
    world.finish()
}

/// A damaged snapshot cannot be replaced, because the disk is full. The node pauses between its attempts, and
/// succeeds once there is space.
pub(super) fn no_space_for_a_snapshot(seed: u64) -> Checked<()> {
    let mut world = with_files(seed, &[])?;
    let node = NodeId(1 + seed % 3);
    world.keys = 100;
    world.write_many(100)?;
    world.run_for(SECOND)?;
    let disk = &mut world.cluster.machine(node).disk;
    disk.strike(DiskFault::RottenSnapshot, &mut world.rng);
    disk.set_capacity(Some(0));
    world.cluster.start_scrub(node);
    world.run_for(5 * SECOND)?;
    let failed = world.counters(node).snapshots_failed;
    world.require((1..=6).contains(&failed), || format!("{failed} snapshots have failed in five seconds"))?;
    world.cluster.relieve_disk(node);
    world.wait_for("the snapshot is not replaced", |sim| is_clean(sim, node, 1))?;
    world.cluster.crash(node, Crash::Power);
    world.cluster.start(node)?;
    world.finish()
}

/// The leader cannot read the snapshot or the log that a returning follower needs. It must count that as damage, and
/// serve the follower from its memory.
pub(super) fn bad_sector_during_a_catch_up(seed: u64) -> Checked<()> {
    let mut world = with_files(seed, &[])?;
    let (leader, others) = world.roles()?;
    world.cluster.crash(others[0], Crash::Process);
    world.write_many(300)?;
    world.run_for(2 * SECOND)?;
    let is_bad: [fn(&FileName) -> bool; 2] = [
        |it| matches!(it, FileName::Snapshot { .. }),
        |it| matches!(it, FileName::Snapshot { .. } | FileName::Segment(_)),
    ];
    for file in files(&mut world.cluster, leader, is_bad[seed as usize % 2]) {
        world.cluster.machine(leader).disk.make_unreadable(file);
    }
    world.cluster.start(others[0])?;
    let has_found =
        |sim: &mut Sim| running(sim, leader).is_some_and(|it| it.status().counters.damaged_files > 0);
    world.wait_for("a failed read is not repaired", |sim| has_found(sim) && is_clean(sim, leader, 0))?;
    world.finish()
}
