//! Scenarios in which a leader copies its database, and a follower imports that copy.

use super::journal::{Call, Trap};
use super::world::{MS, SECOND, Sim, World};
use crate::node::Fault;
use crate::raft::{MemberChange, NodeId};
use crate::sim::{Checked, Crash};
use crate::storage::FileName;

fn is_snapshot(file: &FileName) -> bool {
    matches!(file, FileName::Snapshot { .. } | FileName::SpareSnapshot | FileName::Incoming { .. })
}

fn is_imported(sim: &mut Sim, node: NodeId) -> bool {
    sim.machine(node).notes.iter().any(|note| note.starts_with("the database has imported"))
}

/// An empty node joins. The copy takes longer than the leader usually keeps its log. For odd seeds, the log even
/// grows by more than a leader keeps for a follower that catches up.
pub(super) fn new_node(seed: u64) -> Checked<()> {
    let (mut world, node) = (World::new(seed, 3)?, NodeId(4));
    world.run_for(2 * SECOND)?;
    let (leader, _) = world.roles()?;
    world.cluster.machine(leader).state_times.copy = Some((2 + seed % 2 * 3) * SECOND);
    world.add(node)?;
    let before = world.clients.acknowledged();
    world.catch_up(node)?;
    world.require(world.clients.acknowledged() > before + 100, || {
        "the writes have stopped during the copy".into()
    })?;
    world.change(MemberChange::Promote(node))?;
    let counts = (world.counters(leader).snapshots_saved, world.counters(node).snapshots_installed);
    world.require(counts == (1, 1), || format!("{counts:?} copies were made and installed"))?;
    world.run_for(3 * SECOND)?;
    for node in world.cluster.nodes() {
        let files = world.count_files(node, is_snapshot);
        world.require(files == 0, || format!("node {node} still has {files} copies"))?;
    }
    world.finish()
}

/// An export fails at its start, or at one of its first chunks.
pub(super) fn failed_export(seed: u64) -> Checked<()> {
    let mut world = World::new(seed, 3)?;
    let (leader, follower) = world.leave_a_follower_behind()?;
    // The copy is made in one go, so that the trap counts no other call.
    world.cluster.machine(leader).state_times.copy = Some(MS);
    world.targets.clear();
    world.run_for(100 * MS)?;
    world.files[&leader].lock().trap = Some(Trap { from: Some(Call::Export), later: seed % 3 });
    world.start(follower)?;
    world.catch_up(follower)?;
    let (failed, counters) = (world.files[&leader].lock().failed.clone(), world.counters(leader));
    let counts = (counters.snapshots_failed, counters.snapshots_saved);
    world.require(failed == [Call::Export] && counts == (1, 1), || {
        format!("after {failed:?}, {counts:?} copies failed and were saved")
    })?;
    world.finish()
}

/// The power fails within an import or just after it. The seed determines the step, and the style of the import.
pub(super) fn interrupted_import(seed: u64) -> Checked<()> {
    let mut world = World::new(seed, 3)?;
    let (_, node) = world.leave_a_follower_behind()?;
    let files = world.files[&node].clone();
    world.cluster.machine(node).provoked.insert(Fault::DISK);
    world.targets.clear();
    world.start(node)?;
    match seed / 3 % 9 {
        // The calls from the end of the import on are: end, sync, records, begin, commit, sync.
        later @ 0..=5 => {
            files.lock().trap = Some(Trap { from: Some(Call::ImportEnd), later });
            let is_over = |sim: &mut Sim| !sim.is_up(node) || is_imported(sim, node);
            world.wait_for("the import does not end", is_over)?;
        }
        6 => world.wait_for("no import begins", |_| files.lock().count(Call::ImportBegin) > 0)?,
        step => {
            world.wait_for("no import ends", |_| files.lock().count(Call::ImportEnd) > 0)?;
            let time = world.rng.below(if step == 7 { 2 * MS } else { 50 * MS });
            world.run_for(time)?;
        }
    }
    world.crash(node, Crash::Power);
    world.cluster.machine(node).provoked.clear();
    files.lock().trap = None;
    world.start(node)?;
    world.catch_up(node)?;
    world.targets = world.cluster.nodes();
    world.run_for(200 * MS)?;
    world.finish()
}

/// A follower falls behind the leader's log and installs a snapshot, all within one batch of its database.
pub(super) fn snapshot_during_a_batch(seed: u64) -> Checked<()> {
    let mut world = World::new(seed, 3)?;
    let (_, follower) = world.roles()?;
    world.run_for(200 * MS)?;
    world.cluster.machine(follower).state_times.batch = 9 * SECOND;
    world.run_for(30 * MS)?;
    world.cluster.machine(follower).state_times.batch = 0;
    world.targets.retain(|node| *node != follower);
    world.cluster.network.partition(&[follower], world.cluster.nodes());
    world.run_for(5 * SECOND)?;
    world.cluster.network.heal();
    // The next dial may take a second, and so may the transfer. The batch ends half a second after this wait.
    world.run_for(7 * SECOND / 2)?;
    let (installed, begun) = (
        world.counters(follower).snapshots_installed,
        world.files[&follower].lock().count(Call::ImportBegin),
    );
    world.require(installed > 0 && begun == 0, || "no snapshot has arrived during the batch".into())?;
    world.catch_up(follower)?;
    world.finish()
}
