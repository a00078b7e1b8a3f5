//! Scenarios with crashes, errors of the database, slow commits, and databases that do not fit their logs.

use super::journal::{Call, INJECTED, Storage, Trap};
use super::world::{MS, SECOND, World};
use crate::node::Fault;
use crate::raft::{MemberChange, NodeId};
use crate::replica::Request;
use crate::sim::{Checked, Crash};
use crate::storage::FileName;

/// Random nodes lose their power or their process, also within a disk operation or a call of the database. Some stay
/// away for long enough to need a snapshot.
pub(super) fn storm(seed: u64) -> Checked<()> {
    let mut world = World::new(seed, [3, 3, 5, 1][seed as usize % 4])?;
    let nodes = world.cluster.nodes();
    nodes.iter().for_each(|node| _ = world.cluster.machine(*node).provoked.insert(Fault::DISK));
    let mut absent = None;
    for _ in 0..60 {
        let node = nodes[world.rng.below(nodes.len() as u64) as usize];
        let (now, number) = (world.cluster.now(), world.rng.below(40));
        match world.rng.below(16) {
            0 => nodes.iter().for_each(|node| world.crash(*node, Crash::Power)),
            1 | 2 => world.crash(node, Crash::Process),
            3 | 4 => world.cluster.machine(node).crash_within = Some((number, Crash::Process)),
            5..=8 => world.files[&node].lock().trap = Some(Trap { from: None, later: number }),
            9 => {
                world.files[&node].lock().trap =
                    Some(Trap { from: Some(Call::ImportBegin), later: number / 2 })
            }
            10 => world.cluster.machine(node).disk_hangs_until = now + number * 5 * MS,
            11 => world.cluster.machine(node).state_times.batch = number * number * number,
            12 => world.cluster.network.partition(&[node], nodes.iter().copied()),
            13 if absent.is_none() && nodes.len() > 1 => {
                world.crash(node, Crash::Power);
                absent = Some((node, now + 3 * SECOND));
            }
            _ => world.cluster.network.heal(),
        }
        let time = world.rng.below(400 * MS);
        world.run_for(time)?;
        absent.take_if(|(_, until)| *until < now);
        for &node in &nodes {
            if !world.cluster.is_up(node) && absent.is_none_or(|(it, _)| it != node) {
                let crash = if world.rng.chance(2, 3) { Crash::Power } else { Crash::Process };
                world.crash(node, crash);
                world.start(node)?;
            }
        }
    }
    world.cluster.network.heal();
    for &node in &nodes {
        world.crash(node, Crash::Process);
        world.files[&node].lock().trap = None;
        let machine = world.cluster.machine(node);
        (machine.crash_within, machine.state_times.batch) = (None, 0);
        machine.provoked.clear();
        world.start(node)?;
    }
    world.run_for(SECOND)?;
    world.finish()
}

/// A follower is killed, and is back before the leader has dropped the log that it needs.
pub(super) fn short_absence(seed: u64) -> Checked<()> {
    let mut world = World::new(seed, 3)?;
    world.run_for(3 * SECOND)?;
    let (_, follower) = world.roles()?;
    for _ in 0..4 {
        world.crash(follower, Crash::Process);
        world.run_for(450 * MS)?;
        world.start(follower)?;
        world.catch_up(follower)?;
    }
    for node in world.cluster.nodes() {
        let storage = world.files[&node].lock().clone();
        let (applied, held) = (storage.count(Call::Apply), storage.content().ids.len() as u64);
        world.require(applied == held, || {
            format!("node {node} has applied {applied} commands for {held} ids")
        })?;
        world.require(storage.count(Call::Export) == 0, || format!("node {node} has copied its database"))?;
        let segments = world.count_files(node, |file| matches!(file, FileName::Segment(_)));
        world.require(segments <= 6, || format!("node {node} has not cut its log of {segments} segments"))?;
    }
    world.finish()
}

/// The other nodes commit entries while the log of a follower hangs, and then that follower loses its power.
pub(super) fn slow_log(seed: u64) -> Checked<()> {
    let mut world = World::new(seed, 3)?;
    let (_, follower) = world.roles()?;
    for _ in 0..4 {
        world.run_for(300 * MS)?;
        world.cluster.machine(follower).disk_hangs_until = world.cluster.now() + 100 * MS;
        world.run_for(80 * MS)?;
        world.crash(follower, Crash::Power);
        world.start(follower)?;
    }
    world.finish()
}

/// One call of the database fails, on the leader or on a follower.
pub(super) fn database_error(seed: u64) -> Checked<()> {
    let mut world = World::new(seed, 3)?;
    world.run_for(SECOND / 2)?;
    let (leader, follower) = world.roles()?;
    let node = if seed.is_multiple_of(2) { leader } else { follower };
    let call = [Call::Query, Call::Begin, Call::Apply, Call::Commit, Call::Sync][seed as usize % 5];
    world.cluster.machine(node).provoked.insert(Fault::DISK);
    world.files[&node].lock().trap = Some(Trap { from: Some(call), later: 0 });
    let files = world.files[&node].clone();
    world.wait_for("the trap is not reached", |_| !files.lock().failed.is_empty())?;
    world.run_for(5 * MS)?;
    let fault = world.cluster.fault(node).cloned();
    world.require(fault == Some(Fault::State(INJECTED.into())), || {
        format!("a failed {call:?} leads to {fault:?}")
    })?;
    world.run_for(SECOND / 2)?;
    world.start(node)?;
    world.finish()
}

/// Each commit of a follower, or of all nodes, takes longer than an election timeout.
pub(super) fn slow_database(seed: u64) -> Checked<()> {
    let mut world = World::with(seed, 3, |raft| raft.max_uncommitted_bytes = 16 << 10)?;
    let (leader, follower) = world.roles()?;
    let term = |world: &World| world.cluster.replica(leader).map(|it| it.status().term);
    let (slow, first_term) =
        (if seed.is_multiple_of(2) { vec![follower] } else { world.cluster.nodes() }, term(&world));
    slow.iter().for_each(|node| world.cluster.machine(*node).state_times.batch = 2 * SECOND);
    let mut most = 0;
    world.run_until(5 * SECOND, |sim| {
        let Some(replica) = sim.replica(follower) else { return false };
        most = most.max(replica.status().commit - replica.status().applied);
        false
    })?;
    // About 50 entries fit into the limit. Entries that were under way come on top.
    world.require(most < 150, || format!("{most} committed entries wait for the database"))?;
    world.require(term(&world) == first_term, || "a slow database has caused an election".into())?;
    slow.iter().for_each(|node| world.cluster.machine(*node).state_times.batch = 0);
    world.run_for(3 * SECOND)?;
    world.finish()
}

/// Eight queries arrive at a follower whose batches are slow. They take turns with the writes, and stay at that node.
pub(super) fn slow_queries(seed: u64) -> Checked<()> {
    let mut world = World::new(seed, 3)?;
    let (leader, follower) = world.roles()?;
    world.targets.clear();
    world.run_for(100 * MS)?;
    world.cluster.machine(follower).state_times.batch = 400 * MS;
    (0..8).for_each(|_| _ = world.cluster.request(follower, Request::Read("".into())));
    world.clients.write(&mut world.cluster, leader);
    world.run_for(SECOND)?;
    let queries = [leader, follower].map(|node| world.files[&node].lock().count(Call::Query));
    world.require(matches!(queries, [0, 2 | 3]), || {
        format!("three batches later, the leader and the follower have run {queries:?} queries")
    })?;
    world.cluster.machine(follower).state_times.batch = 0;
    world.finish()
}

/// The leader gets ten writes in each millisecond. A follower commits them in fewer batches.
pub(super) fn busy_cluster(seed: u64) -> Checked<()> {
    let mut world = World::with(seed, 3, |raft| raft.max_inflight_bytes = 1 << 20)?;
    let (leader, follower) = world.roles()?;
    world.targets.clear();
    for _ in 0..1_500 {
        world.clients.write(&mut world.cluster, leader);
        world.run_for(MS / 10)?;
    }
    let commits = [leader, follower].map(|node| world.files[&node].lock().count(Call::Commit));
    world.require(commits[0] > 2 * commits[1], || {
        format!("the leader and a follower make {commits:?} commits")
    })?;
    world.finish()
}

/// While one batch of a node runs, that node becomes the leader, takes a write, and is replaced again.
pub(super) fn three_terms(seed: u64) -> Checked<()> {
    let mut world = World::new(seed, 3)?;
    let (leader, node) = world.roles()?;
    world.targets.clear();
    world.cluster.machine(node).state_times.batch = 250 * MS;
    for (at, next) in [(leader, None), (leader, Some(node)), (node, Some(leader)), (leader, None)] {
        world.clients.write(&mut world.cluster, at);
        world.run_for(20 * MS)?;
        if next.is_some() {
            world.cluster.request(at, Request::Transfer(next));
            world.run_for(30 * MS)?;
            world.require(world.cluster.leader() == next, || "the leadership is not handed over".into())?;
        }
    }
    world.run_for(SECOND)?;
    world.require(world.clients.acknowledged() == 4, || "a write that has run gets no reply".into())?;
    world.finish()
}

/// An operator starts a node with a database that is deleted, old, too new or of another node, or with an empty data
/// directory. Without self-repair, the node halts without a change, and following its advice brings it back.
pub(super) fn wrong_database(seed: u64) -> Checked<()> {
    let mut world = World::new(seed, 3)?;
    world.run_for(SECOND / 2)?;
    let (leader, node) = world.roles()?;
    let (old_database, old_disk) =
        (world.files[&node].lock().clone(), world.cluster.machine(node).disk.clone());
    world.run_for(3 * SECOND)?;
    world.crash(node, Crash::Process);
    let own = world.files[&node].lock().clone();
    let (database, finding) = match seed % 5 {
        0 => (Storage::default(), "the database is new, but the log has been cut"),
        1 => (old_database, "but the log has been cut and begins at"),
        2 => (world.files[&leader].lock().clone(), "the database belongs to node"),
        3 => {
            world.cluster.roll_back(node, old_disk);
            (own.clone(), "but the log ends at")
        }
        _ => {
            world.cluster.wipe(node);
            (own.clone(), "the data directory is empty")
        }
    };
    *world.files[&node].lock() = database.clone();
    world.cluster.machine(node).provoked.insert(Fault::DIRECTORY);
    world.cluster.without_self_repair();
    world.start(node)?;
    world.run_for(200 * MS)?;
    let fault = world.cluster.fault(node).cloned();
    let is_named = matches!(&fault, Some(Fault::Directory(text)) if text.contains(finding));
    world.require(is_named, || format!("the node says {fault:?} instead of: {finding}"))?;
    let is_unchanged = world.files[&node].lock().count(Call::Begin) == database.count(Call::Begin);
    world.require(is_unchanged, || "the node has changed a database that it refuses".into())?;
    if seed % 5 < 3 {
        *world.files[&node].lock() = own;
        world.start(node)?;
    } else {
        replace(&mut world, node)?;
    }
    world.finish()
}

/// Removes `node` from the cluster, and adds it again with an empty disk and a new database.
fn replace(world: &mut World, node: NodeId) -> Checked<()> {
    world.cluster.wipe(node);
    *world.files[&node].lock() = Storage::default();
    world.change(MemberChange::Remove(node))?;
    world.add(node)?;
    world.catch_up(node)
}

/// A database is deleted before the log has been cut for the first time.
pub(super) fn deleted_database(seed: u64) -> Checked<()> {
    let mut world = World::new(seed, 3)?;
    let (leader, node) = world.roles()?;
    world.targets.clear();
    (0..3).for_each(|_| world.clients.write(&mut world.cluster, leader));
    world.run_for(100 * MS)?;
    world.crash(node, Crash::Process);
    *world.files[&node].lock() = Storage::default();
    world.start(node)?;
    world.finish()
}
