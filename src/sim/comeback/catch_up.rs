//! Scenarios in which a follower lags behind. One absence may cost one snapshot, as long as the leader stays and
//! the follower takes entries faster than they are written.

use super::world::{MS, SECOND, Sim, World, files, is_segment, raft, running};
use crate::internal::methods::*;
use crate::node::Event;
use crate::raft::NodeId;
use crate::sim::{Checked, Crash, Settings};

const CHECKER: &str = "catch-up";

/// Returns settings with short messages, so that heartbeats get through a slow network. The checks that read
/// the disks are off, because some scenarios damage the leader's files.
fn settings(seed: u64, nodes: u64) -> Settings {
    let mut settings = Settings { stalls: 0, probed: 0, ..Settings::new(seed, nodes) };
    let raft = &mut settings.node.raft;
    (raft.snapshot_chunk_bytes, raft.max_append_bytes, raft.max_inflight_bytes) =
        (4 << 10, 4 << 10, 24 << 10);
    settings.node.snapshot_growth_percent = 10;
    settings
}

/// Starts a cluster whose state has `keys` values of about a kilobyte.
fn filled(mut world: World, keys: u64) -> Checked<World> {
    world.keys = keys;
    world.write_many(keys)?;
    Ok(world)
}

/// Starts a cluster of 400 keys whose log stays on disk for 350 writes, while memory holds only about 50.
fn with_long_log(seed: u64, nodes: u64) -> Checked<World> {
    let mut settings = settings(seed, nodes);
    settings.node.snapshot_log_bytes = Some(48 << 10);
    let mut world = filled(World::new(CHECKER, settings, &[|it| it.entry_cost(Some(0))])?, 400)?;
    for node in world.cluster.nodes() {
        world.cluster.tell(node, Event::TakeSnapshot);
    }
    world.run_for(SECOND)?;
    Ok(world)
}

/// Returns whether `node` has applied all but the last few entries that are committed.
fn is_level(sim: &Sim, node: NodeId) -> bool {
    raft(sim, node).is_some_and(|it| it.applied + 5 >= sim.committed().len() as u64)
}

/// Waits until `follower` has caught up, and checks that it has installed at most `most` snapshots.
fn catches_up(world: &mut World, follower: NodeId, most: u64) -> Checked<()> {
    world.wait_for("the follower does not catch up", |sim| is_level(sim, follower))?;
    let installed = world.counters(follower).snapshots_installed;
    world.require(installed <= most, || format!("node {follower} has installed {installed} snapshots"))
}

/// A follower returns over a slow network, while the leader keeps saving snapshots. For odd seeds, the follower
/// also falls silent for a second on its way back.
pub(super) fn long_absence(seed: u64) -> Checked<()> {
    let mut world = filled(World::new(CHECKER, settings(seed, 3), &[])?, 200)?;
    let (leader, followers) = world.roles()?;
    let follower = followers[0];
    world.cluster.crash(follower, Crash::Process);
    world.interval = Some(8 * MS);
    world.run_for(4 * SECOND)?;
    let segments = files(&mut world.cluster, leader, is_segment).len();
    world
        .require(segments <= 3, || format!("the leader keeps {segments} segments for an absent follower"))?;
    world.cluster.network.limit_bandwidth(Some(400_000));
    world.cluster.start(follower)?;
    if seed % 2 == 1 {
        world.wait_for("no snapshot arrives", |sim| {
            running(sim, follower).is_some_and(|it| it.status().counters.snapshots_installed > 0)
        })?;
        let silence = world.rng.below(100 * MS);
        world.run_for(silence)?;
        world.cluster.machine(follower).paused_until = world.cluster.now() + 1_500 * MS;
    }
    catches_up(&mut world, follower, 1)?;
    world.finish()
}

/// A follower needs a snapshot of four chunks of the default size, each of which takes over a second on its link.
pub(super) fn slow_chunks(seed: u64) -> Checked<()> {
    const BANDWIDTH: u64 = 100_000;
    let mut settings = settings(seed, 3);
    settings.node.raft.snapshot_chunk_bytes = 128 << 10;
    let mut world = filled(World::new(CHECKER, settings, &[])?, 450)?;
    let (leader, followers) = world.roles()?;
    world.cluster.crash(followers[0], Crash::Process);
    world.write_many(900)?;
    world.cluster.tell(leader, Event::TakeSnapshot);
    world.run_for(2 * SECOND)?;
    let len = running(&mut world.cluster, leader).map_or(0, |it| it.status().size.keys * 1_000);
    let began = world.cluster.now();
    world.cluster.network.limit_bandwidth(Some(BANDWIDTH));
    world.cluster.start(followers[0])?;
    catches_up(&mut world, followers[0], 1)?;
    let took = world.cluster.now() - began;
    world.require(took < 2 * len * SECOND / BANDWIDTH, || format!("{len} bytes have taken {took} µs"))?;
    world.finish()
}

/// A follower lacks entries that have left the leader's memory, but are still on its disk. For odd seeds, one
/// of those records is damaged, and must not be sent.
pub(super) fn short_absence(seed: u64) -> Checked<()> {
    let mut world = with_long_log(seed, 3)?;
    let (leader, followers) = world.roles()?;
    world.cluster.crash(followers[0], Crash::Power);
    let first = world.cluster.committed().len() as u64;
    world.run_for(SECOND)?;
    world.write_many(150)?;
    if seed % 2 == 1 {
        let records = world.cluster.machine(leader).disk.survey().map(|it| it.records).unwrap_or_default();
        if let Some(record) = records.iter().find(|it| it.index > first + 10 && it.part.len > 1_000) {
            world.cluster.machine(leader).disk.rot(record.part.file, record.part.offset + 700, 1);
        }
    }
    world.cluster.start(followers[0])?;
    catches_up(&mut world, followers[0], seed % 2)?;
    world.finish()
}

/// A deposed leader has written entries that were never committed, and returns after the true entries have left
/// the new leader's memory. Later it leads again, and serves a follower from the same part of its log.
pub(super) fn overwritten_entries(seed: u64) -> Checked<()> {
    let mut world = with_long_log(seed, 5)?;
    let (deposed, followers) = world.roles()?;
    world.cluster.crash(followers[0], Crash::Process);
    world.write_many(5)?;
    let nodes = world.cluster.nodes();
    world.cluster.network.partition(&[deposed], nodes);
    for _ in 0..90 {
        world.write_at(deposed);
        world.run_for(MS)?;
    }
    world.wait_for("no other leader is elected", |sim| sim.leader().is_some_and(|it| it != deposed))?;
    world.run_for(SECOND)?;
    world.write_many(170)?;
    // A later leader does not know where the two logs part, and must search for that place on its disk.
    let leader = followers[1 + usize::from(world.leader()? == followers[1])];
    world.lead_by(leader)?;
    world.cluster.network.heal();
    catches_up(&mut world, deposed, 0)?;
    let read = world.counters(leader).entries_read;
    world.require(read < 3_000, || format!("the leader has read {read} entries to find a conflict"))?;
    world.lead_by(deposed)?;
    world.cluster.start(followers[0])?;
    catches_up(&mut world, followers[0], 1)?;
    world.finish()
}

/// A deposed leader's uncommitted entries reach beyond the snapshot that replaces them. It restarts before any later
/// entry has overwritten them on its disk, and must not take them back.
pub(super) fn replaced_suffix(seed: u64) -> Checked<()> {
    let mut settings = settings(seed, 3);
    (settings.node.segment_bytes, settings.node.raft.trailing_bytes) = (512 << 10, 0);
    let mut world = World::new(CHECKER, settings, &[|it| it.prefer_snapshots(true)])?;
    let (deposed, nodes) = (world.leader()?, world.cluster.nodes());
    world.cluster.network.partition(&[deposed], nodes);
    (0..40).for_each(|_| world.write_at(deposed));
    world.wait_for("no other leader is elected", |sim| sim.leader().is_some_and(|it| it != deposed))?;
    world.write_many(20)?;
    world.run_for(SECOND)?;
    let leader = world.leader()?;
    world.cluster.tell(leader, Event::TakeSnapshot);
    world.run_for(SECOND)?;
    world.cluster.network.heal();
    let last = raft(&world.cluster, leader).map(|it| it.last);
    world.wait_for("no snapshot is installed", |sim| {
        raft(sim, deposed)
            .is_some_and(|it| it.snapshot.is_some() && Some(it.last) == last && it.persisted == it.last.index)
    })?;
    world.cluster.crash(deposed, Crash::Process);
    world.cluster.start(deposed)?;
    world.wait_for("the node does not start", |sim| raft(sim, deposed).is_some())?;
    let found = raft(&world.cluster, deposed).map(|it| it.last);
    world.require(found == last, || format!("the log ends at {found:?} after the restart"))?;
    world.finish()
}

/// The state is tiny, so the snapshot is the shorter way although the log on disk reaches back.
pub(super) fn short_snapshot(seed: u64) -> Checked<()> {
    let mut settings = settings(seed, 3);
    settings.node.segment_bytes = 512 << 10;
    let mut world = filled(World::new(CHECKER, settings, &[])?, 3)?;
    let (leader, followers) = world.roles()?;
    world.cluster.crash(followers[0], Crash::Process);
    world.run_for(SECOND)?;
    world.write_many(250)?;
    world.cluster.start(followers[0])?;
    catches_up(&mut world, followers[0], 1)?;
    let read = world.counters(leader).entries_read;
    world.require(read < 50, || format!("{read} entries were sent in place of a snapshot of 3 keys"))?;
    world.finish()
}

/// A follower's disk hangs, while the follower keeps answering. The log that the leader keeps for it has a limit, and
/// writes go on. For odd seeds, the leader's disk is smaller than that limit.
pub(super) fn stuck_follower(seed: u64) -> Checked<()> {
    let mut settings = settings(seed, 3);
    settings.node.snapshot_log_bytes = Some(64 << 10);
    let mut world = filled(World::new(CHECKER, settings, &[])?, 20)?;
    let (leader, followers) = world.roles()?;
    world.interval = Some(4 * MS);
    world.run_for(SECOND)?;
    if seed % 2 == 1 {
        world.cluster.machine(leader).disk.fill_up(100 << 10);
    }
    world.cluster.machine(followers[0]).disk_hangs_until = world.cluster.now() + 6 * SECOND;
    for _ in 0..3 {
        let before = world.acknowledged.len();
        world.run_for(2 * SECOND)?;
        let (done, segments) =
            (world.acknowledged.len() - before, files(&mut world.cluster, leader, is_segment).len());
        world.require(done > 100, || format!("a stuck follower leaves {done} of 500 writes"))?;
        world.require(segments <= 14, || {
            format!("the leader keeps {segments} segments for a stuck follower")
        })?;
    }
    world.cluster.relieve_disk(leader);
    world.finish()
}

/// A follower has memory for one state only, and must drop its own before it loads the leader's. For odd
/// seeds, the loading takes long, and a new leader sends it the log meanwhile.
pub(super) fn small_memory(seed: u64) -> Checked<()> {
    let mut cluster = Sim::new(settings(seed, 3));
    cluster.has_memory_for_one_state = true;
    let mut world = filled(World::of(CHECKER, cluster)?, 10)?;
    let (leader, followers) = world.roles()?;
    let (follower, other) = (followers[0], followers[1]);
    if seed % 2 == 1 {
        // The other follower keeps its whole log, so it can do without a snapshot.
        world.cluster.crash(other, Crash::Process);
        world.cluster.machine(other).config.snapshot_log_bytes = None;
        world.cluster.start(other)?;
    }
    world.cluster.network.partition(&[follower], [leader, other]);
    world.run_for(SECOND)?;
    world.write_many(200)?;
    world.cluster.network.heal();
    let has_dropped = |sim: &mut Sim| running(sim, follower).is_some_and(|it| it.gauges().is_reloading());
    world.wait_for("the follower loads a second state", has_dropped)?;
    if seed % 2 == 1 {
        world.cluster.machine(follower).jobs_hang_until = world.cluster.now() + 3 * SECOND;
        world.cluster.crash(leader, Crash::Process);
        world.interval = Some(20 * MS);
        world.run_for(3 * SECOND)?;
        world.cluster.start(leader)?;
    }
    catches_up(&mut world, follower, 1)?;
    world.finish()
}
