//! What happens around a cluster: a neighbour gets its addresses, and its program gets a second build.

use quorate_core::clerk::Call;
use quorate_core::internal::methods::*;
use quorate_core::node;
use quorate_core::raft::{CLUSTER_VERSION, Version};
use quorate_core::replica::Request;

use crate::calls::Op;
use crate::cases::{check, is_done};
use crate::effort::is_thorough;
use crate::faults::Fault;
use crate::program::Build;
use crate::random::seeds;
use crate::world::{Ask, Input, World};

/// Runs two clusters whose nodes have the same ids. While one node is down, a node of the other cluster gets its
/// address if `swaps`.
fn neighbours(seed: u64, swaps: bool) {
    let mut world = World::empty(seed);
    let shop = world.add_cluster(3, Build::Model);
    let test = world.add_cluster(3, Build::Model);
    world.form();
    for (absent, neighbour) in [(shop[2], test[2]), (test[2], shop[2])] {
        world.run_at_random(2, &[]);
        world.kill(absent);
        if swaps {
            world.swap_addresses(absent, neighbour);
        }
        world.start(neighbour);
        world.run_at_random(3, &[]);
        world.start(absent);
    }
    world.judge();
}

#[test]
fn clusters_stay_apart_when_an_address_changes_hands() {
    // Whether a stranger does harm depends on which nodes lead.
    check(&["other-cluster-is-welcome"], || {
        (1..=if is_thorough() { 6 } else { 1 }).for_each(|seed| neighbours(seed, true))
    });
    passes_with("other-cluster-is-welcome", || neighbours(1, false));
}

fn passes_with(bug: &str, test: fn()) {
    quorate_core::internal::planted::with(
        quorate_core::internal::planted::find(bug).expect("the bug is in the catalogue"),
        test,
    );
}

pub fn deploy(world: &mut World, host: usize, build: Build) {
    world.hosts[host].tell(Input::Stop);
    world.run_until(|it| it.hosts[host].process.is_none());
    world.hosts[host].settings.build = build;
    world.start(host);
}

fn upgrade(world: &mut World) -> bool {
    world.finish_order(0, Ask::Call(Call::Other(Request::Raise(Version::new(CLUSTER_VERSION, 1))))).is_ok()
}

/// Restarts each node with `build`, lets it lead, and tries to upgrade. Returns which of these attempts have succeeded.
fn roll_out(world: &mut World, build: Build) -> [bool; 3] {
    [0, 1, 2].map(|host| {
        deploy(world, host, build);
        world.run_at_random(2, &[]);
        let id = world.node(host).status().id;
        world.finish_order(host, Ask::Call(Call::Other(Request::Transfer(Some(id))))).expect("it leads");
        upgrade(world)
    })
}

#[test]
fn new_level_waits_for_the_last_old_build_and_then_locks_it_out() {
    check(&["upgrade-overlooks-an-old-build"], || {
        let mut world = World::new(1, |it| it.has_small_files = true);
        assert_eq!(roll_out(&mut world, Build::NextModel), [false, false, true]);
        let write = world.call(1, Op::AddedWrite);
        world.finish_calls();
        assert!(is_done(&world.calls.all[write]));

        world.hosts[0].may_halt = true;
        deploy(&mut world, 0, Build::Model);
        world.run_until(|it| it.hosts[0].process.is_none());
        assert_eq!(world.hosts[0].fault.as_ref().map(node::Fault::exit_code), Some(node::Fault::OUTDATED));
        deploy(&mut world, 0, Build::NextModel);
        world.judge();
    });
    passes_with("upgrade-overlooks-an-old-build", || {
        let mut world = World::new(1, |_| {});
        roll_out(&mut world, Build::Model);
        world.judge();
    });
}

#[test]
fn two_builds_serve_together_beside_another_cluster_under_random_faults() {
    for seed in seeds(2) {
        let mut world = World::random(seed);
        let models = world.add_cluster(3, Build::Model);
        world.add_cluster(3, Build::Database);
        world.form();
        for host in models.repeat(2) {
            let build = [Build::Model, Build::NextModel][world.rng.below(2) as usize];
            deploy(&mut world, host, build);
            world.run_at_random(5, &Fault::ALL);
        }
        world.judge();
    }
}
