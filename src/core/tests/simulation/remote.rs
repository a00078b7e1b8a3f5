//! Clients that are no members. `calls.rs` holds them to the same promises as a node's own callers.

use std::panic::catch_unwind;

use quorate_core::clerk::CallError;
use quorate_core::internal::planted;
use quorate_core::replica::SessionError;

use crate::calls::Op;
use crate::cases::{check, is_done, ready};
use crate::effort::{is_thorough, when_thorough};
use crate::faults::Fault;
use crate::program::Build;
use crate::random::seeds;
use crate::world::{DENIED, World};
use crate::{MS, SECOND};

fn call_at_random(world: &mut World, client: usize) {
    let cost = world.rng.below(100 * MS) >> world.rng.below(24);
    match world.rng.below(16) {
        // The outcome stays unknown if the session expires.
        0 if world.session_ttl_ms.is_none() => _ = world.call(client, Op::WriteUntilKnown),
        1 => _ = world.call(client, Op::Panic),
        2 => _ = world.call(client, Op::Write(DENIED)),
        3 => _ = world.call(client, Op::AddedWrite),
        4 => {
            let write = world.call(client, Op::Write(0));
            world.client(client).machine.abandon_write();
            world.call(client, Op::Find(write));
        }
        5 => (0..world.rng.below(40)).for_each(|_| _ = world.call(client, Op::Write(0))),
        6..11 => _ = world.call(client, Op::Write(cost)),
        _ => _ = world.call(client, Op::Read(cost)),
    }
}

/// Runs three clients and a watcher through all faults, and then founds the cluster again under their feet. Returns the
/// number of their writes that were acknowledged, and of the undetermined ones that a read has shown as done and not done.
fn run(seed: u64) -> [usize; 3] {
    run_in(World::random(seed), seed)
}

fn run_in(mut world: World, seed: u64) -> [usize; 3] {
    world.session_ttl_ms = world.rng.chance(1, 4).then_some(1_500);
    world.add_cluster(3, if seed % 4 == 3 { Build::Database } else { Build::Model });
    world.form();
    let clients =
        [(0, 10 * SECOND), (1, 10 * SECOND), (2, SECOND)].map(|(at, time)| world.add_client("ann", at, time));
    let watcher = world.add_client("bob", 1, 10 * SECOND);
    world.watch_remotely(watcher);
    for _ in 0..200 {
        let (client, pause) = (clients[world.rng.below(3) as usize], world.rng.below(300 * MS));
        world.run_for(pause);
        call_at_random(&mut world, client);
        let moment = world.rng.below(4 * world.network.delay + MS);
        world.run_for(moment);
        match world.rng.below(30) {
            0..3 => world.strike(&Fault::ALL),
            3..6 => world.remote.break_soon(&mut world.rng),
            6 => {
                world.client(client).cut_until =
                    world.now + (world.rng.below(15 * SECOND) >> world.rng.below(4))
            }
            _ => {}
        }
    }
    world.heal();
    world.run_for(15 * SECOND);
    let shown = judge(&mut world, &clients, watcher);
    let writes = world.calls.all.iter().filter(|it| matches!(it.op, Op::Write(_)) && is_done(it)).count();
    found_again(&mut world, clients);
    [writes, shown[1], shown[0]]
}

fn judge(world: &mut World, clients: &[usize], watcher: usize) -> [usize; 2] {
    world.finish_calls();
    for op in [Op::Write(0), Op::Read(0)] {
        // A connection may still be due to break, which can cost the impatient client a call.
        let succeeds = |world: &mut World, client| {
            let id = world.call(client, op);
            world.finish_calls();
            is_done(&world.calls.all[id])
        };
        assert!(clients.iter().all(|it| (0..3).any(|_| succeeds(world, *it))), "liveness{}", world.report());
    }
    let shown = world.judge_members(&[0, 1, 2]);
    let state = world.hosts[0].state().expect("the node is idle");
    assert_eq!(world.client(watcher).watched.as_ref().map(|it| it.1), Some(state.len()), "watch: it lags");
    for (id, record) in world.calls.all.iter().enumerate() {
        let is_barred = matches!(record.op, Op::Write(DENIED) | Op::AddedWrite);
        assert!(!(is_barred && state.contains_key(&id)), "denial: {record:?} has run");
    }
    shown
}

/// No client of the lost cluster may reach the new one, whose clients get the same session ids.
fn found_again(world: &mut World, old_clients: [usize; 3]) {
    let cluster = world.add_history();
    for host in 0..3 {
        world.wipe(host);
    }
    for host in &mut world.hosts {
        host.settings.cluster = cluster;
    }
    world.form();
    for at in 0..3 {
        let client = world.add_client("ann", at, 10 * SECOND);
        world.call(client, Op::Write(0));
    }
    world.finish_calls();
    for (client, op) in old_clients.into_iter().zip([Op::Write(0), Op::Read(0)]) {
        let id = world.call(client, op);
        world.finish_calls();
        let record = &world.calls.all[id];
        assert!(
            matches!(record.result, Some(Err(CallError::OtherCluster(_)))),
            "another cluster: {record:?}"
        );
    }
}

#[test]
fn remote_clients_keep_their_promises_under_random_faults() {
    let totals = seeds(6).map(run).fold([0; 3], |sum, it| [0, 1, 2].map(|at| sum[at] + it[at]));
    let [writes, done, lost] = totals;
    println!(
        "{writes} writes were acknowledged; reads have shown {done} others as done, and {lost} as not done"
    );
    assert!(seeds(6).count() < 6 || (done > 0 && lost > 0), "{totals:?}");
}

#[test]
fn clients_with_one_address_keep_their_promises_under_random_faults() {
    for seed in seeds(3) {
        let mut world = World::random(seed);
        world.remote.learns_doors = true;
        run_in(world, seed);
    }
}

#[test]
fn client_with_one_address_outlives_a_node_that_is_killed_or_cut_off() {
    for is_killed in [true, false] {
        let mut world = World::empty(1);
        world.remote.learns_doors = true;
        world.add_cluster(3, Build::Model);
        world.form();
        let client = world.add_client("ann", 0, 10 * SECOND);
        let mut writes = vec![world.call(client, Op::Write(0))];
        world.finish_calls();
        if is_killed {
            world.kill(0);
        } else {
            world.hosts[0].cut_until = world.now + 100 * SECOND;
        }
        // The node that is cut off drops the reports of the others meanwhile.
        world.run_for(20 * SECOND);
        writes.push(world.call(client, Op::Write(0)));
        world.finish_calls();
        assert!(writes.iter().all(|it| is_done(&world.calls.all[*it])), "{}", world.report());
    }
}

#[test]
fn random_runs_find_a_door_or_a_client_without_one_of_its_rules() {
    let bugs = [
        "door-writes-in-its-own-session",
        "door-passes-an-unknown-command",
        "door-ignores-a-denial",
        "client-takes-any-cluster",
    ];
    for name in bugs.into_iter().take(if is_thorough() { usize::MAX } else { 1 }) {
        let bug = planted::find(name).expect("the bug is in the catalogue");
        assert!(
            (0..6).any(|seed| planted::with(bug, || catch_unwind(|| run(seed))).0.is_err()),
            "no seed finds {name}"
        );
    }
}

#[test]
fn abandoned_sessions_of_one_user_keep_out_neither_another_user_nor_a_member() {
    check(&["remote-sessions-have-no-owner"], || {
        let mut world = World::new(1, |it| it.max_sessions = Some(20));
        for at in 0..25 {
            let greedy = world.add_client("greedy", at, 10 * SECOND);
            world.call(greedy, Op::Write(0));
            world.finish_calls();
        }
        assert_eq!(world.calls.all[24].result, Some(Err(CallError::Session(SessionError::TooMany))));
        for caller in [world.add_client("ann", 0, 10 * SECOND), 0] {
            let write = world.call(caller, Op::Write(0));
            world.finish_calls();
            assert!(is_done(&world.calls.all[write]));
        }
    });
}

/// Starts tools at twenty a second, each of which writes once and exits without closing its session.
fn run_tools(count: usize, max_sessions: Option<usize>) {
    let mut world = World::new(1, |it| it.max_sessions = max_sessions);
    let resting = world.add_client("tool", 0, 10 * SECOND);
    world.call(resting, Op::Write(0));
    for at in 0..count {
        let (tool, next_at) = (world.add_client("tool", at, 10 * SECOND), world.now + 50 * MS);
        let write = world.call(tool, Op::Write(0));
        world.run_for(next_at - world.now);
        assert!(is_done(&world.calls.all[write]), "tool {at}: {:?}", world.calls.all[write]);
        world.kill_last_client();
    }
    let write = world.call(resting, Op::WriteUntilKnown);
    world.judge();
    assert!(is_done(&world.calls.all[write]));
}

#[test]
fn tools_that_never_close_their_sessions_lock_nobody_out() {
    when_thorough(|| run_tools(2_000, Some(1_400)));
}

#[test]
#[ignore = "takes minutes; `.ci/release remote` runs it"]
fn hundred_thousand_tools_are_served_with_the_default_limit() {
    run_tools(100_000, None);
}

#[test]
fn health_warns_while_a_user_is_refused_sessions() {
    let mut world = World::new(1, |it| it.max_sessions = Some(20));
    let warns =
        |world: &World| world.processes().all(|it| it.health().to_string().contains("open sessions of 20"));
    for at in 0..18 {
        let tool = world.add_client("tool", at, 10 * SECOND);
        world.call(tool, Op::Write(0));
    }
    world.run_for(5 * SECOND);
    assert!(warns(&world));
    world.run_for(60 * SECOND);
    assert!(world.processes().all(|it| it.health().warnings.is_empty()));
}

#[test]
fn client_leaves_a_node_that_is_killed_or_cut_off_within_seconds() {
    for (fault, longest) in [(Fault::Kill, SECOND), (Fault::Partition, 2_500 * MS)] {
        for round in 0..4 {
            let (mut world, hosts) = ready(100 + round);
            let client = world.add_client("ann", hosts[round as usize % 2], 10 * SECOND);
            world.call(client, Op::Write(0));
            world.finish_calls();
            world.inject(fault, hosts[round as usize % 2], 20 * SECOND);
            let calls = [Op::Write(0), Op::Read(0)].map(|op| world.call(client, op));
            world.finish_calls();
            let records = calls.map(|id| &world.calls.all[id]);
            assert!(records.iter().all(|it| is_done(it) && it.took < longest), "{fault:?}: {records:?}");
        }
    }
}

#[test]
fn slow_command_is_not_taken_for_a_lost_node() {
    let (mut world, [leader, ..]) = ready(100);
    let client = world.add_client("ann", leader, 10 * SECOND);
    for op in [Op::Read(4 * SECOND), Op::Write(2_500 * MS)] {
        let id = world.call(client, op);
        world.finish_calls();
        assert!(is_done(&world.calls.all[id]) && world.calls.all[id].took < 4_100 * MS);
    }
}

#[test]
fn first_write_waits_for_a_node_that_has_not_applied_the_version_of_its_cluster() {
    for first in 0..3 {
        let mut world = World::empty(1);
        world.network.delay = 60 * MS;
        world.add_cluster(3, Build::Model);
        world.start_all();
        world.run_until(|it| it.node(first).role().leader.is_some());
        let client = world.add_client("ann", first, 10 * SECOND);
        let write = world.call(client, Op::Write(0));
        world.finish_calls();
        assert!(is_done(&world.calls.all[write]), "{:?}", world.calls.all[write]);
    }
}
