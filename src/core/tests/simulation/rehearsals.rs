//! A database whose commands run only at the leader, as those of `quorate-sqlite` do. Each node has another build, and
//! no run of a command can be repeated, so the nodes stay equal only through the logged effects.

use quorate_core::clerk::{Call, CallError};
use quorate_core::internal::sim_parts::journal::{self, Readers, Style};
use quorate_core::raft::{Change, MemberChange, NodeId};
use quorate_core::replica::Request;
use quorate_core::time::Micros;
use quorate_core::typed::encode_checked;

use crate::calls::Op;
use crate::cases::{check, is_done, offer};
use crate::faults::Fault;
use crate::program::{Bug, Build, Command};
use crate::random::seeds;
use crate::world::{Ask, World};
use crate::{MS, SECOND};

/// Returns three nodes with shared databases, with the leader first.
fn formed(set_up: impl FnOnce(&mut World)) -> (World, [usize; 3]) {
    let mut world = World::empty(1);
    world.add_cluster(3, Build::Rehearsed);
    for host in &mut world.hosts {
        let mut database = host.database.lock();
        (database.style, database.readers, database.is_shared) = (Style::Atomic, Some(Readers::Live), true);
    }
    set_up(&mut world);
    world.form();
    let leader = (0..3).find(|host| world.leads(*host)).expect("a leader");
    (world, [0, 1, 2].map(|offset| (leader + offset) % 3))
}

/// Like `formed`, but each node has made a write.
fn cluster(set_up: impl FnOnce(&mut World)) -> (World, [usize; 3]) {
    let (mut world, hosts) = formed(set_up);
    hosts.iter().for_each(|host| _ = world.call(*host, Op::Write(0)));
    world.finish_calls();
    (world, hosts)
}

fn term(world: &World) -> Option<u64> {
    world.processes().map(|it| it.role().term).max()
}

/// Makes the leader append a configuration that changes nothing of importance.
fn reconfigure(world: &mut World, host: usize) {
    let (id, peer_address) = (NodeId(world.hosts[host].settings.id), world.hosts[host].address.clone());
    let step = MemberChange::Readdress { id, peer_address, client_address: world.now.to_string() };
    world.order(host, Ask::Call(Call::Other(Request::Reconfigure(Change::one(step)))));
}

fn run_at_random(seed: u64) {
    let mut world = World::random(seed);
    world.add_cluster(3, Build::Rehearsed);
    world.form();
    for _ in 0..12 {
        world.run_at_random(4, &Fault::ALL);
        let (host, cost) = (world.any_host(), (4 * SECOND) >> world.rng.below(16));
        world.call(host, Op::Write(cost));
        world.run_for(cost / 2);
        match world.rng.below(6) {
            0 | 1 => reconfigure(&mut world, host),
            2 => _ = world.call(host, Op::RiskyWrite(Bug::Chance)),
            3 => world.hosts[host].database.lock().lacks_space = true,
            _ => world.hosts.iter().for_each(|it| it.database.lock().lacks_space = false),
        }
        world.crowd();
    }
    world.hosts.iter().for_each(|it| it.database.lock().lacks_space = false);
    world.judge();
}

#[test]
fn rehearsed_calls_keep_their_promises_under_random_faults() {
    seeds(4).for_each(run_at_random);
}

#[test]
fn command_runs_again_if_another_entry_has_taken_its_index() {
    check(&["effects-enter-at-another-index"], || {
        let (mut world, [leader, ..]) = cluster(|_| ());
        let write = world.call(leader, Op::Write(SECOND));
        world.run_for(100 * MS);
        reconfigure(&mut world, leader);
        world.judge();
        assert!(is_done(&world.calls.all[write]) && world.calls.all[write].took > 2 * SECOND);
    });
}

#[test]
fn deposed_leader_answers_nothing_and_undoes_its_rehearsals() {
    let bugs = [
        "rehearsal-outlives-its-term",
        "rehearsal-answers-at-once",
        "transaction-commits-before-its-entries",
    ];
    check(&bugs, || {
        let (mut world, [leader, follower, _]) = cluster(|_| ());
        world.hosts[leader].cut_until = world.now + 2 * SECOND;
        world.call(leader, Op::Write(0));
        world.run_for(10 * MS);
        assert!(world.node(leader).writes().is_some_and(|it| it.len() == 3));
        offer(&mut world, &[follower], Op::Write(0), 1, 1);
        world.judge();
    });
}

/// Returns the median time of 500 writes that keep coming over a link of this `delay`, and the number of the leader's
/// commits.
fn stream(delay: Micros) -> (Micros, u64) {
    let (mut world, [leader, ..]) = cluster(|it| it.network.delay = delay);
    let commits = |world: &World| world.hosts[leader].database.lock().count(journal::Call::Commit);
    let (first, before) = (world.calls.all.len(), commits(&world));
    for _ in 0..500 {
        world.call(leader, Op::Write(0));
        world.run_for(MS);
    }
    world.finish_calls();
    let mut times = Vec::from_iter(world.calls.all[first..].iter().map(|it| it.took));
    times.sort_unstable();
    let commits = commits(&world) - before;
    world.judge();
    (times[times.len() / 2], commits)
}

#[test]
fn most_writes_do_not_wait_for_the_commit_of_earlier_writes() {
    let (median, commits) = stream(5 * MS);
    assert!(median < 15 * MS, "a round trip takes 10 ms, and a write {median} µs");
    assert!(
        (500 / 60..500 / 25).contains(&commits),
        "readers lag by about 25 ms, but there were {commits} commits"
    );
}

#[test]
fn callers_that_come_back_share_a_transaction_which_ends_soon_after_them() {
    let (mut world, [leader, ..]) = cluster(|it| it.network.delay = 50);
    let commits = |world: &World| world.hosts[leader].database.lock().count(journal::Call::Commit);
    let before = commits(&world);
    for _ in 0..50 {
        let calls = [(); 4].map(|()| world.call(leader, Op::Write(0)));
        world.run_at_most(SECOND, |it| calls.iter().all(|id| is_done(&it.calls.all[*id])));
    }
    world.run_for(5 * MS);
    assert!(commits(&world) - before < 25, "{} commits", commits(&world) - before);
    assert_eq!(world.hosts[leader].state().map(|it| it.len()), Some(3 + 200));
    world.judge();
}

#[test]
fn long_command_keeps_its_leader_and_takes_effect_after_its_timeout() {
    check(&["working-database-has-stalled", "read-overtakes-a-rehearsal"], || {
        let (mut world, hosts) =
            cluster(|it| it.hosts.iter().for_each(|it| it.database.lock().steps = Some(0)));
        let (before, write) = (term(&world), world.call(hosts[0], Op::Write(40 * SECOND)));
        for _ in 0..4 {
            world.run_for(SECOND);
            let reads = hosts.map(|host| world.call(host, Op::Read(0)));
            world.run_for(10 * MS);
            assert!(reads.iter().all(|it| is_done(&world.calls.all[*it])));
            assert!(hosts.iter().all(|host| world.is_ready(*host)), "{}", world.report());
        }
        world.run_until(|it| it.calls.all[write].result.is_some());
        assert_eq!(world.calls.all[write].result, Some(Err(CallError::Undetermined)));
        world.run_for(2 * SECOND);
        world.call(hosts[1], Op::Find(write));
        world.run_for(40 * SECOND);
        world.judge();
        assert!(
            world.hosts[hosts[2]].state().is_some_and(|it| it.contains_key(&write)) && term(&world) == before
        );
    });
}

#[test]
fn leader_whose_command_hangs_hands_over_in_the_end() {
    let (mut world, [leader, follower, _]) = cluster(|_| ());
    world.call(leader, Op::Write(100 * SECOND));
    world.run_for(20 * SECOND);
    assert!(world.leads(leader));
    world.run_for(15 * SECOND);
    let write = world.call(follower, Op::Write(0));
    world.run_for(SECOND);
    assert!(!world.leads(leader) && is_done(&world.calls.all[write]));
}

#[test]
fn command_that_panics_fails_alone_without_an_election() {
    let (mut world, hosts) = cluster(|_| ());
    let before = term(&world);
    let calls = [Op::Write(0), Op::RiskyWrite(Bug::Command), Op::Write(0)].map(|op| world.call(hosts[1], op));
    world.judge();
    let results = calls.map(|id| world.calls.all[id].result.clone().expect("it has ended"));
    assert!(matches!(results, [Ok(_), Err(CallError::Panicked(_)), Ok(_)]), "{results:?}");
    assert!(term(&world) == before && world.node(hosts[0]).status().counters.panics == 1);
}

#[test]
fn effects_in_fragments_survive_a_restart_at_any_moment() {
    check(&["batch-ends-within-fragments"], || {
        for pause in (0..12).map(|it| it * 500) {
            let (mut world, hosts) = cluster(|it| (it.has_small_files, it.network.delay) = (true, MS));
            (0..14).for_each(|_| _ = world.call(hosts[0], Op::Write(0)));
            world.run_for(pause);
            for host in [hosts[1], hosts[0]] {
                world.kill(host);
                world.start(host);
            }
            world.judge();
        }
    });
}

#[test]
fn follower_without_space_waits_and_stops_nobody() {
    let (mut world, [leader, short, other]) = cluster(|_| ());
    world.hosts[short].database.lock().lacks_space = true;
    offer(&mut world, &[leader, short, other], Op::Write(0), 1, 3);
    world.finish_calls();
    assert!(world.calls.all.iter().all(is_done));
    let why = world.node(short).health().not_ready.expect("it is not ready");
    assert!(why.contains("cannot apply"), "{why}");
    world.hosts[short].database.lock().lacks_space = false;
    world.run_for(3 * SECOND);
    assert!(world.is_ready(short));
    world.judge();
}

/// The id of the write that a migration makes.
const MIGRATION: usize = 0;

/// Gives a follower a build whose `migration` is due, and makes it the leader while another host keeps writing.
fn lead_with(migration: &Command) -> (World, usize) {
    let (mut world, [leader, new, other]) = formed(|_| ());
    // No write has the id of this call.
    assert_eq!(world.call(0, Op::Read(0)), MIGRATION);
    offer(&mut world, &[other], Op::Write(0), 1, 1);
    world.kill(new);
    world.hosts[new].database.lock().migration = Some((encode_checked(migration).unwrap(), MIGRATION as u32));
    world.start(new);
    world.run_until(|it| it.node(new).role().leader.is_some());
    // A follower leaves its migration to the leader for half a second.
    world
        .order(leader, Ask::Call(Call::Other(Request::Transfer(Some(NodeId(world.hosts[new].settings.id))))));
    for _ in 0..2_000 {
        world.call(other, Op::Write(0));
        world.run_for(100);
    }
    (world, new)
}

#[test]
fn leader_runs_no_command_before_its_own_migration() {
    check(&["command-precedes-its-migration"], || {
        let (mut world, new) = lead_with(&Command::Quick(MIGRATION));
        world.finish_calls();
        assert!(world.leads(new) && world.calls.all.iter().all(is_done));
    });
}

#[test]
fn leader_whose_migration_has_failed_hands_over() {
    let (mut world, new) = lead_with(&Command::Risky(MIGRATION, Bug::Command));
    world.finish_calls();
    assert!(!world.leads(new) && !world.is_ready(new) && world.calls.all.iter().all(is_done));
}
