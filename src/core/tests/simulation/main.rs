//! Simulates embedded nodes as their drivers run them: with the default settings, with bytes on their links, and
//! with a user's state whose code takes time. A node does nothing else while its step runs, so slow code causes
//! elections here as it does on a real thread.
//!
//! | file | job |
//! | --- | --- |
//! | `mod.rs` | random runs: calls of all kinds under all faults |
//! | `ledger.rs` | the user's state, and the stopwatch that its code advances |
//! | `world.rs` | the driver of each node, the network and the disks |
//! | `calls.rs` | makes calls, and checks their results against the final state |
//! | `cases.rs` | overload, slow code, slow names and unknown outcomes, each with its planted bugs |
//! | `batches.rs` | the same for calls that travel together |
//! | `watchers.rs` | copies of the state that follow its changes, and local reads |
//! | `members/` | clusters that grow, shrink and repair themselves |

mod batches;
mod calls;
mod cases;
mod ledger;
mod members;
mod watchers;
mod world;

use self::calls::Op;
use self::world::World;
use quorate_core::time::Micros;

const MS: Micros = 1_000;
const SECOND: Micros = 1_000 * MS;

fn strike(world: &mut World) {
    let (node, longest) = (world.any_host(), [SECOND, 20 * SECOND][world.rng.below(2) as usize]);
    let until = world.now + world.rng.below(longest);
    match world.rng.below(9) {
        0 => world.crash(node),
        1 => world.machine(node).into_iter().for_each(|it| it.stop()),
        2 => world.hosts[node].cut_until = until,
        3 => [node, (node + 1) % world.hosts.len()]
            .into_iter()
            .for_each(|it| world.hosts[it].disk_free_at = until.max(world.hosts[it].disk_free_at)),
        4 => world.garble(node),
        5 => {
            world.machine(node).into_iter().for_each(|it| it.report(quorate_core::node::Event::TakeSnapshot))
        }
        _ => (0..world.hosts.len()).for_each(|it| world.start(it)),
    }
}

fn call(world: &mut World) {
    let (node, cost) = (world.any_host(), world.rng.below(300 * MS) >> world.rng.below(24));
    match world.rng.below(15) {
        12 => world.hosts[node].watch(),
        13 => world.hosts[node].watchers.read(),
        14 => _ = world.call(node, Op::Recent(10 * cost)),
        0 => _ = world.call(node, Op::WriteUntilKnown),
        1 => _ = world.call(node, Op::Panic),
        2 => world.inspect(node, cost),
        3 => {
            let write = world.call(node, Op::Write(cost));
            world.machine(node).into_iter().for_each(|it| it.abandon_write());
            world.call(node, Op::Find(write));
        }
        4 if world.rng.chance(1, 20) => (0..400).for_each(|_| _ = world.call(node, Op::Write(0))),
        4..8 => _ = world.call(node, Op::Write(cost)),
        _ => _ = world.call(node, Op::Read(cost)),
    }
}

/// Makes several quick calls of all kinds at each node at once.
fn crowd(world: &mut World) {
    for node in [0, 1, 2].repeat(world.rng.below(30) as usize) {
        let ops = [Op::Write(0), Op::Write(0), Op::WriteUntilKnown, Op::Read(0), Op::Read(0), Op::Panic];
        let op = ops[world.rng.below(6) as usize];
        world.call(node, op);
    }
}

/// Runs one seed, and returns how many undetermined writes a read has shown as not done and as done.
fn run(seed: u64) -> [usize; 2] {
    println!("seed {seed}");
    let mut world = World::new(seed, |world| {
        world.delay = 50 << world.rng.below(10);
        world.lookup = if world.rng.chance(1, 5) { 1500 * MS } else { 0 };
        world.has_small_files = world.rng.chance(1, 2);
    });
    ledger::CLONE_COST.set(world.rng.below(SECOND));
    while world.now < 60 * SECOND {
        let pause = world.rng.below(300 * MS);
        world.run_for(pause);
        if world.rng.chance(1, 12) {
            // The fault meets batches at any stage.
            crowd(&mut world);
            let pause = world.rng.below(2 * world.delay + MS);
            world.run_for(pause);
            strike(&mut world);
        } else {
            call(&mut world);
        }
    }
    world.judge()
}

#[test]
fn calls_keep_their_promises_under_random_faults() {
    let seeds = std::env::var("QUORATE_SEEDS").map_or(12, |it| it.parse().expect("a number"));
    let [lost, done] = (0..seeds).map(run).fold([0; 2], |sum, it| [sum[0] + it[0], sum[1] + it[1]]);
    println!("reads have shown {lost} undetermined writes as not done, and {done} as done");
    assert!(lost > 0 && done > 0);
}
