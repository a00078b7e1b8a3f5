//! Simulates a sharded cluster of up to four groups on one clock. Each group has its own [`Plan`](super::Plan)
//! of faults and membership changes.
//!
//! Two operators migrate slots, and add, remove and repair groups. Some groups are restored from a backup, or
//! lost. All parties talk RESP to the gateways, and their requests are lost, delayed and duplicated.
//!
//! | file | job |
//! | --- | --- |
//! | `site` | one group's cluster, with its fault injector |
//! | `world` | the shared clock, the connections and the async tasks |
//! | `post` | runs the gossip sender and the slot migration of each leader |
//! | `operators` | does what `quorate shard` does, and restores or destroys groups |
//! | `clients` | workloads for registers, jobs, TTLs and WATCH, each with its checks |
//! | `disasters` | a second, faster run for each seed, with many disasters and an operator who makes mistakes |
//! | `backlog` | a short third run, in which a slot migrates before its expired keys are removed |

mod backlog;
mod clients;
mod disasters;
mod operators;
mod post;
mod site;
mod world;

use self::world::{Shared, World};
use super::{Checked, Tally};
use crate::kv::{self, Call};
use crate::replica::{Context, StateMachine};
use crate::shard::{Slots, Table};
use crate::time::Micros;

const MS: Micros = 1_000;
const SECOND: Micros = 1_000 * MS;

/// The simulated time at which fault injection ends.
const STORM: Micros = 25 * SECOND;

/// Runs the simulation of a sharded cluster for one seed, and returns how often each kind of situation
/// occurred.
///
/// # Errors
///
/// Returns a violation if the cluster broke one of its guarantees.
pub fn run(seed: u64) -> Checked<Tally> {
    let world = World::new(seed)?;
    let disasters = backlog::run(seed)
        .and_then(|()| disasters::run(seed))
        .map_err(|what| super::Violation { seed, ..world.get().violation(what) })?;
    world.get().tally.merge(&disasters);
    let ended = play(&world);
    let mut world = world.end();
    match ended {
        Err(_) if world.sites.iter_mut().any(site::Site::has_excuse) => {
            world.tally.add(super::census::met::UNNOTICED)
        }
        ended => ended.map_err(|violation| super::Violation { seed, ..violation })?,
    }
    Ok(world.tally)
}

fn play(world: &Shared) -> Checked<()> {
    let (book, mut post) = (clients::start(world), post::Post::default());
    operators::start(world);
    let mut run_until = |what: &str, holds: &dyn Fn(&World) -> bool| {
        let end = world.now() + 240 * SECOND;
        while !holds(&world.get()) {
            world.tick()?;
            post.step(world);
            let world = world.get();
            let late = (world.now > end)
                .then(|| format!("liveness: {what}: {:?}", world.tables().collect::<Vec<_>>()));
            served_twice(&world)
                .or_else(|| version_ahead(&world))
                .or_else(|| bound_for_nowhere(&world))
                .or(late)
                .map_or(Ok(()), |it| Err(world.violation(it)))?;
        }
        Ok(())
    };
    run_until("", &|it| it.now >= STORM)?;
    world.get().sites.iter_mut().try_for_each(site::Site::mend)?;
    world.spawn(operators::tidy_up(world.clone()));
    run_until("the operators do not finish", &|it| it.operators == 0)?;
    run_until("all is repaired, and moves or hints do not settle", &is_settled)?;
    world.get().is_ending = true;
    run_until("clients do not finish", &|it| it.clients == 0)?;
    let judged = book.judge(&world.get());
    judged.map_err(|what| world.get().violation(what))
}

fn served_twice(world: &World) -> Option<String> {
    let serving = |slot| world.tables().filter(|it| it.serves(slot)).count();
    let slot = world
        .tables()
        .flat_map(Table::held)
        .map(|it| it.0.0)
        .chain(world.slots)
        .find(|it| serving(*it) > 1)?;
    Some(format!("slots: two groups serve slot {slot}"))
}

fn bound_for_nowhere(world: &World) -> Option<String> {
    let is_removed = |id| world.sites.iter().flat_map(|it| &it.table).any(|it| it.own == id && it.is_removed);
    let (slots, to) = world.tables().flat_map(|it| it.moves.remaining()).find(|it| is_removed(it.1))?;
    Some(format!("slots: {slots} are to move to group {to}, which was removed"))
}

/// Returns a violation if a key's version is higher than its group's applied index. WATCH would then miss a
/// later write that happens to get that index.
fn version_ahead(world: &World) -> Option<String> {
    let key = clients::queue((world.now / world::TICK) as usize % clients::TAGS.len());
    let Ok(Call::Read(query)) = kv::versions(&[key.clone().into()]) else { return None };
    world.sites.iter().filter_map(site::Site::newest).find_map(|(_, replica)| {
        let (applied, mut reply) = (replica.status().applied, Vec::new());
        replica.state().query(Context::at(applied, 0), &query, &mut reply);
        let version: u64 = str::from_utf8(&reply).ok()?.strip_prefix("*1\r\n:")?.trim_end().parse().ok()?;
        (version > applied)
            .then(|| format!("versions: {key} was written at {version}, in a log that ends at {applied}"))
    })
}

/// Returns whether the sharded cluster has converged: no migration is in progress, every slot is served, no
/// migrated key remains at its source, and all groups have the same shard table.
fn is_settled(world: &World) -> bool {
    let Some(first) = world.tables().next().filter(|_| world.now.is_multiple_of(100 * MS)) else {
        return false;
    };
    let held: usize = world.tables().flat_map(Table::held).map(|it| it.0.iter().len()).sum();
    held == Slots::ALL.iter().len()
        && world.sites.iter().filter_map(|site| Some((site, site.serving()?))).all(|(site, table)| {
            let (hint, row) =
                (&first.groups.get(&table.own), site.cluster.leader().and_then(|it| site.row(it)));
            !table.moves.are_open()
                && table.warnings().is_empty()
                && table.groups == first.groups
                && table.ranges().eq(first.ranges())
                && hint.zip(row).is_some_and(|(hint, it)| {
                    (it.leader, it.term, &it.members) == (hint.leader, hint.term, &hint.members)
                })
                && site.newest().is_some_and(|(_, it)| it.state().len() == it.state().stored_keys().count())
        })
}

#[cfg(test)]
mod tests {
    #[test]
    fn slot_migrations_preserve_all_guarantees_under_random_faults() {
        let mut tally = super::Tally::default();
        (0..2).for_each(|seed| tally.merge(&super::run(seed).unwrap()));
        assert!(tally.of("moves") > 10 && tally.of("jobs: judged") > 50, "{tally:?}");
    }

    /// Regression test: the simulated driver refused to encode long commands, so each write of a crowd failed.
    #[test]
    #[ignore = "slow; see .ci/release rules"]
    fn busy_run_writes_crowds_of_expiring_fields() {
        assert!(super::run(6).unwrap().of("lifetimes: crowds of fields") > 0);
    }

    /// Regression test: a new leader migrated keys with the log time from before an outage, so their TTLs grew
    /// by the length of the outage.
    #[test]
    fn new_leader_resumes_migration_only_after_applying_its_own_entry() {
        use crate::sim::{Cluster, Crash, Settings};
        use crate::{kv::KvStore, shard::Mover};
        let mut cluster = Cluster::<KvStore>::new(Settings::new(1, 3));
        let may_run = |cluster: &Cluster<KvStore>| {
            cluster
                .leader()
                .and_then(|it| cluster.replica(it))
                .filter(|it| Mover::may_run(it))
                .map(|it| it.applied())
        };
        cluster.start_all().unwrap();
        cluster.run_until(20 * super::SECOND, |it| may_run(it).is_some()).unwrap();
        let before = may_run(&cluster).unwrap();
        cluster.nodes().into_iter().for_each(|node| cluster.crash(node, Crash::Process));
        cluster.run_for(20 * super::SECOND).unwrap();
        cluster.start_all().unwrap();
        cluster.run_until(20 * super::SECOND, |it| may_run(it).is_some()).unwrap();
        assert!(
            may_run(&cluster).unwrap().term > before.term,
            "only an entry of its own has the present time"
        );
    }

    /// Regression test: while one operator was adding a cluster as a group, another operator added and removed
    /// the same cluster.
    #[test]
    fn repair_removes_a_duplicate_registration_of_a_shard() {
        assert!(super::run(489).unwrap().of("repairs") > 0);
    }
}
