//! Calls that travel in one run. Each test also fails with the planted bugs that it names.

use std::panic::catch_unwind;

use quorate_core::clerk::Call;
use quorate_core::internal::planted;
use quorate_core::raft::{CLUSTER_VERSION, Version};
use quorate_core::replica::Request;

use crate::calls::Op;
use crate::cases::{check, is_done, keeps_its_leader, ready};
use crate::effort::when_thorough;
use crate::faults::Fault;
use crate::program::{Bug, Build, IS_FIXED};
use crate::random::seeds;
use crate::world::{Ask, Input, World};
use crate::{MS, SECOND};

fn writes(world: &mut World, host: usize, op: Op) -> [usize; 20] {
    [op; 20].map(|op| world.call(host, op))
}

#[test]
fn run_runs_once_wherever_its_leader_is_cut_off() {
    check(&["calls-share-a-number"], || {
        for pause in [0, 100, 400, 900, 1_500] {
            let (mut world, [leader, ..]) = ready(100);
            writes(&mut world, leader, Op::Write(0));
            writes(&mut world, leader, Op::Read(0));
            world.run_for(pause);
            world.hosts[leader].cut_until = world.now + 2 * SECOND;
            world.judge();
            assert!(world.calls.all.iter().all(is_done));
        }
    });
}

#[test]
fn run_of_a_follower_is_applied_once_wherever_its_leader_fails() {
    check(&["run-loses-a-command"], || {
        for (pause, crashes) in
            [0, 100, 400, 900, 1_500, 3_000].into_iter().flat_map(|it| [(it, false), (it, true)])
        {
            let (mut world, [leader, follower, _]) = ready(100);
            writes(&mut world, follower, Op::Write(0));
            writes(&mut world, follower, Op::KeyedWrite);
            world.run_for(pause);
            if crashes {
                world.crash(leader);
            } else {
                world.hosts[leader].cut_until = world.now + 2 * SECOND;
            }
            world.finish_calls();
            assert_eq!(world.node(follower).status().counters.undetermined, 0, "its log shows each outcome");
            world.judge();
            assert!(world.calls.all.iter().all(is_done));
        }
    });
}

/// The follower learns from the next leader's entry that its old route has ended. It then loses that leader too.
#[test]
fn follower_never_reports_a_run_as_not_done_that_its_lost_leader_has_appended() {
    check(&["forwarded-run-has-no-origin"], || {
        for pause in [200, 300, 400, 600] {
            let (mut world, [leader, follower, other]) = ready(100);
            let last = world.node(follower).consensus().expect("it is a member").1.last;
            writes(&mut world, follower, Op::Write(0));
            world.run_for(pause);
            world.crash(leader);
            world.run_until(|it| {
                it.hosts[follower]
                    .process
                    .as_ref()
                    .and_then(|it| it.consensus())
                    .is_some_and(|(_, raft, _)| raft.last.term > last.term && raft.commit == raft.last.index)
            });
            world.crash(other);
            world.run_for(11 * SECOND);
            world.judge();
        }
    });
}

#[test]
fn calls_that_time_out_in_the_log_go_on_alone_with_their_numbers() {
    check(&["rest-of-a-run-is-renumbered"], || {
        let (mut world, [leader, one, other]) = ready(100);
        [one, other]
            .into_iter()
            .for_each(|host| world.hosts[host].drive.hangs_until = world.now + 12 * SECOND);
        writes(&mut world, leader, Op::WriteUntilKnown);
        world.judge();
        assert!(world.node(leader).status().counters.undetermined >= 20);
        assert!(world.calls.all.iter().all(is_done));
    });
}

#[test]
fn read_waits_for_a_run_of_writes_only_if_one_was_abandoned() {
    check(&["read-overtakes-a-run"], || {
        let (mut world, [leader, one, other]) = ready(100);
        [one, other].into_iter().for_each(|host| world.hosts[host].drive.hangs_until = world.now + 200 * MS);
        let ([.., last], read) = (writes(&mut world, leader, Op::Write(0)), world.call(leader, Op::Read(0)));
        world.run_for(MS);
        assert!(is_done(&world.calls.all[read]));
        world.hosts[leader].tell(Input::AbandonWrite);
        world.call(leader, Op::Find(last));
        world.judge();
    });
}

#[test]
fn callers_that_return_one_by_one_share_a_log_write() {
    check(&["callers-are-not-gathered"], || {
        let (mut world, [leader, ..]) = ready(100);
        let log_writes = |world: &mut World| world.node(leader).status().counters.log_batches;
        let [.., last] = [Op::Write(0); 10].map(|op| world.call(leader, op));
        while !is_done(&world.calls.all[last]) {
            world.run_for(10);
        }
        let before = log_writes(&mut world);
        for _ in 0..10 {
            world.call(leader, Op::Write(0));
            world.run_for(40);
        }
        world.finish_calls();
        assert_eq!(log_writes(&mut world), before + 1);
    });
}

#[test]
fn remote_callers_of_a_slow_disk_share_each_fsync() {
    check(&["remote-callers-are-not-awaited"], || {
        let (mut world, [leader, ..]) = ready(100);
        for host in &mut world.hosts {
            host.drive.slow_sync = 3 * MS;
        }
        let clients = [(); 16].map(|()| world.add_client("ann", leader, 10 * SECOND));
        let mut latest = clients.map(|client| world.call(client, Op::Write(0)));
        // Returns the mean number of calls in a log write, while each client calls again as soon as it has its reply.
        let mut run_until = |count: usize| {
            let before = (world.calls.all.len(), world.node(leader).status().counters.log_batches);
            while world.calls.all.len() < count {
                world.run_at_most(SECOND, |it| latest.iter().any(|id| is_done(&it.calls.all[*id])));
                for (client, id) in clients.iter().zip(&mut latest) {
                    if is_done(&world.calls.all[*id]) {
                        *id = world.call(*client, Op::Write(0));
                    }
                }
            }
            (count - before.0) as u64 / (world.node(leader).status().counters.log_batches - before.1)
        };
        let [_warm_up, calls_per_write] = [300, 1_000].map(&mut run_until);
        assert!(calls_per_write >= 14, "{calls_per_write}");
    });
}

/// Lets each fault meet runs that mix a node's own calls with those of remote clients. Some of the calls have keys, some
/// panic, and some are dropped by their callers. In every third cluster, two builds have only cluster version 11 at first.
/// Returns the number of acknowledged writes.
fn run(seed: u64) -> usize {
    let mut world = World::random(seed);
    world.add_cluster(3, if seed % 4 == 3 { Build::Database } else { Build::Model });
    let old_hosts = if seed % 3 == 1 { 1..3 } else { 0..0 };
    old_hosts.clone().for_each(|host| world.hosts[host].settings.cluster_version = 11);
    world.form();
    world.hosts[0].watch();
    let clients = [0, 1, 2].map(|host| world.add_client("ann", host, 10 * SECOND));
    for round in 0..24 {
        if let Some(host) = old_hosts.clone().find(|host| round == 4 * host) {
            world.hosts[host].settings.cluster_version = CLUSTER_VERSION;
            world.crash_into(host, world.hosts[host].settings.build);
        } else if round > 8 && !old_hosts.is_empty() {
            world.order(0, Ask::Call(Call::Other(Request::Raise(Version::new(CLUSTER_VERSION, 0)))));
        }
        world.crowd();
        for _ in 0..world.rng.below(12) {
            let host = world.any_host();
            world.call(host, Op::KeyedWrite);
        }
        for client in clients {
            for _ in 0..world.rng.below(8) {
                world.call(client, Op::Write(0));
            }
        }
        let host = world.any_host();
        if round % 8 == 7 {
            world.call(host, Op::RiskyWrite(Bug::Command));
        }
        let dropped = world.call(host, Op::Write(0));
        world.hosts[host].tell(Input::AbandonWrite);
        world.call(host, Op::Find(dropped));
        world.crowd();
        let moment = world.rng.below(4 * world.network.delay + MS);
        world.run_for(moment);
        world.strike(&Fault::ALL);
        let pause = world.rng.below(3 * SECOND);
        world.run_for(pause);
    }
    // A leader that fails during a trial leaves its command to an operator or to a fixed build.
    IS_FIXED.set(true);
    world.heal();
    world.run_for(50 * SECOND);
    world.judge();
    world.calls.all.iter().filter(|it| matches!(it.op, Op::Write(_)) && is_done(it)).count()
}

#[test]
fn runs_keep_the_promises_of_single_calls_under_random_faults() {
    let writes: usize = seeds(4).map(run).sum();
    println!("{writes} writes were acknowledged");
    assert!(writes > 0);
}

#[test]
fn random_faults_find_a_doubled_call_a_lost_call_and_a_repeated_index() {
    when_thorough(|| {
        for (name, finding) in [
            ("commands-share-an-index", "share an index"),
            ("run-loses-a-command", ""),
            ("rest-of-a-run-is-renumbered", "exactly once"),
        ] {
            let bug = planted::find(name).expect("the bug is in the catalogue");
            let is_found = |seed: &u64| {
                let result = planted::with(bug, || catch_unwind(|| run(*seed))).0;
                result.is_err_and(|it| it.downcast_ref::<String>().is_some_and(|it| it.contains(finding)))
            };
            println!("{name} is found at seed {}", (0..40).find(is_found).expect("some seed finds the bug"));
        }
    });
}

#[test]
fn queries_that_turn_slow_within_a_run_end_its_step() {
    check(&["lap-ignores-the-pulse"], || {
        keeps_its_leader(|world, leader| {
            for cost in [[0; 70], [60 * MS; 70]].concat() {
                world.call(leader, Op::Read(cost));
            }
        });
    });
}

/// The follower shares its thread with a task that runs for 5 ms at a time.
#[test]
fn busy_follower_keeps_up_with_its_leader() {
    check(&["slice-ignores-the-wait"], || {
        let (mut world, [leader, follower, _]) = ready(100);
        for _ in 0..100 {
            writes(&mut world, leader, Op::Write(20));
            world.hosts[follower].busy_until = world.now + 5 * MS;
            world.run_for(5 * MS);
        }
        let [ahead, behind] = [leader, follower].map(|host| world.node(host).status().counters.applied);
        assert!(ahead > 1_900 && ahead - behind <= 100, "the follower has applied {behind} of {ahead}");
    });
}

#[test]
fn new_leader_still_has_the_entries_that_a_lagging_follower_needs() {
    check(&["follower-keeps-no-trail"], || {
        let (mut world, [leader, next, lagging]) = ready(100);
        world.crash(lagging);
        (0..6_000).for_each(|_| _ = world.call(leader, Op::Write(0)));
        world.finish_calls();
        world.hosts[next].tell(Input::TakeSnapshot);
        world.run_for(SECOND);
        world.crash(leader);
        world.start(lagging);
        world.judge();
        assert_eq!(world.node(lagging).status().counters.snapshots_installed, 0);
    });
}
