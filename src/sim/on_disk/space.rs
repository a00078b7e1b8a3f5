//! Scenarios in which a disk has too little space for a copy of the database.

use super::journal::Call;
use super::world::{MS, SECOND, World};
use crate::raft::NodeId;
use crate::replica::View;
use crate::sim::{Checked, Crash};
use crate::storage::FileName;

const MIB: u64 = 1 << 20;

/// Checks that `node` has no part of a copy, and has logged the missing bytes once.
fn has_given_up(world: &mut World, node: NodeId) -> Checked<()> {
    let machine = world.cluster.machine(node);
    let lines = machine.notes.iter().filter(|it| it.contains("lacks at least")).count();
    let used = machine.disk.used();
    let files =
        world.count_files(node, |it| matches!(it, FileName::Snapshot { .. } | FileName::Incoming { .. }));
    world.require(lines == 1 && files == 0 && used < MIB, || {
        format!("node {node} has logged {lines} shortages, and has {files} copies and {used} bytes")
    })
}

/// The seed determines who lacks space: a leader that knows the export's length, a leader that does not, or the
/// follower. The follower catches up once there is space.
pub(super) fn copy_does_not_fit(seed: u64) -> Checked<()> {
    let mut world = World::new(seed, 3)?;
    let (leader, follower) = world.leave_a_follower_behind()?;
    let (files, case) = (world.files[&leader].clone(), seed % 3);
    let (short, free) = if case == 2 { (follower, 8 * MIB) } else { (leader, 9 * MIB) };
    files.lock().export_len = (case == 0).then_some(2 * MIB);
    files.lock().padding = if case == 1 { 12 } else { 0 };
    world.cluster.machine(short).disk.fill_up(free);
    world.run_for(SECOND / 2)?;
    world.targets.clear();
    world.start(follower)?;
    world.run_for(4 * SECOND)?;
    has_given_up(&mut world, short)?;
    let is_exported = files.lock().count(Call::Export) > 0;
    world.require(is_exported == (case > 0), || "a copy has begun that cannot fit".into())?;
    let frames = world.counters(follower).frames_in;
    world.require(frames < 1_000, || format!("the waiting follower has got {frames} frames"))?;
    world.require_warning(short, "lacks at least", true)?;

    files.lock().padding = 0;
    world.cluster.machine(short).disk.set_capacity(None);
    world.catch_up(follower)?;
    world.require_warning(short, "lacks at least", false)?;
    world.finish()
}

/// The leader's disk runs low while it keeps a copy for a follower that is down, and while a backup is open.
pub(super) fn disk_runs_low(seed: u64) -> Checked<()> {
    let mut world = World::new(seed, 3)?;
    let (leader, follower) = world.leave_a_follower_behind()?;
    world.targets.clear();
    world.start(follower)?;
    world.wait_for("no copy is made", |sim| {
        sim.status(leader).is_some_and(|it| it.counters.snapshots_saved > 0)
    })?;
    world.crash(follower, Crash::Process);
    world.run_for(100 * MS)?;
    let open = |world: &mut World| {
        world.cluster.machine(leader).node().and_then(|it| it.backup()).expect("a backup")
    };
    let early = open(&mut world);
    world.cluster.machine(leader).disk.fill_up(4 * MIB);
    world.run_for(2 * SECOND)?;
    has_given_up(&mut world, leader)?;
    // A backup that begins on a nearly full disk is still possible.
    let fail = [early, open(&mut world)].map(|mut backup| {
        while backup.read(1 << 10, &mut Vec::new()) {}
        backup.take_error().is_some()
    });
    world.require(fail == [true, false], || format!("of the two backups, {fail:?} have failed"))
}
