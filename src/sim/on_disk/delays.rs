//! Scenarios with a database that stalls, and with slow queries on readers.

use super::journal::{Call, Readers, Trap};
use super::world::{MS, SECOND, World};
use crate::node::Fault;
use crate::replica::{Outcome, Request};
use crate::sim::{Answer, Checked};

/// For even seeds, only the leader's database stalls. For odd seeds, the others are almost as slow.
pub(super) fn stalled_leader(seed: u64) -> Checked<()> {
    let mut world = World::with(seed, 3, |raft| raft.election_timeout = 300 * MS)?;
    let ((leader, follower), is_alone) = (world.roles()?, seed.is_multiple_of(2));
    world.targets.clear();
    world.run_for(100 * MS)?;
    for node in world.cluster.nodes().into_iter().filter(|_| !is_alone) {
        world.cluster.machine(node).state_times.batch = 2_500 * MS;
    }
    world.cluster.machine(leader).state_times.batch = 5 * SECOND;
    world.clients.write(&mut world.cluster, follower);
    world.run_for(4_500 * MS)?;
    let (next, _) = world.roles()?;
    world.require((next != leader) == is_alone, || {
        format!("node {next} leads after node {leader} has stalled")
    })?;
    world.require_warning(leader, "has stalled", true)?;
    let is_logged = world.cluster.machine(leader).notes.iter().any(|it| it.contains("for its database"));
    world.require(is_logged, || "the stall is not logged".into())?;
    world.cluster.nodes().into_iter().for_each(|node| world.cluster.machine(node).state_times.batch = 0);
    world.run_for(SECOND)?;
    world.require_warning(leader, "has stalled", false)?;
    world.finish()
}

/// Clients write and read on databases with readers. Then one job of many queries is slow, and at last a query fails.
pub(super) fn readers(seed: u64) -> Checked<()> {
    let mut world = World::new(seed, 3)?;
    let (leader, follower) = world.roles()?;
    let (node, readers) =
        ([leader, follower][seed as usize / 2 % 2], [Readers::Frozen, Readers::Live][seed as usize % 2]);
    world.files.values().for_each(|it| it.lock().readers = Some(readers));
    // The lanes are all busy, so a reader that comes back finds a newer query waiting.
    world.cluster.machine(node).state_times.queries = (u64::MAX, 200 * MS);
    world.targets = vec![node];
    world.run_for(SECOND)?;
    world.targets.clear();
    world.run_for(SECOND)?;

    world.cluster.machine(node).state_times.queries = (1, SECOND);
    let mut requests: Vec<_> =
        (0..20).map(|_| world.cluster.request(node, Request::Read("".into()))).collect();
    requests.push(world.cluster.request(node, Request::Barrier));
    let before = world.clients.acknowledged();
    world.targets = vec![node];
    world.run_for(400 * MS)?;
    let slow_jobs_left = world.cluster.machine(node).state_times.queries.0;
    world.require(slow_jobs_left == 0 && world.clients.acknowledged() > before + 10, || {
        "the writes have not run beside a query".into()
    })?;
    requests.retain(|it| {
        !matches!(
            world.cluster.take_answer(*it),
            Some(Answer::Outcome(Outcome::Reply(_) | Outcome::Applied(_)))
        )
    });
    world.require(requests.len() <= 1, || format!("{} reads wait for a slow query", requests.len()))?;

    world.cluster.machine(node).provoked.insert(Fault::DISK);
    world.files[&node].lock().trap = Some(Trap { from: Some(Call::Query), later: 0 });
    world.wait_for("a failed query does not halt its node", |sim| !sim.is_up(node))?;
    world.start(node)?;
    world.finish()
}
