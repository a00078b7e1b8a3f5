//! Situations in which an embedded node must keep serving. Each test also fails with the planted bugs that it names.

use quorate_core::clerk::CallError;
use quorate_core::internal::planted::assert_fails;
use quorate_core::time::Micros;

use crate::calls::{Op, Record};
use crate::effort::is_thorough;
use crate::program::CLONE_COST;
use crate::world::{Input, World};
use crate::{MS, SECOND};

/// Runs `test`. A thorough run also expects it to fail with each of the planted `bugs`.
pub fn check(bugs: &[&str], test: fn()) {
    test();
    if is_thorough() {
        bugs.iter().for_each(|bug| assert_fails(bug, test));
    }
}

/// Returns the distance between the cases that a series tries: 1 in a thorough run, and `quick` otherwise.
pub fn stride(quick: usize) -> usize {
    if is_thorough() { 1 } else { quick }
}

/// Returns a world whose nodes have opened their sessions, with its leader and its two followers.
pub fn ready(delay: Micros) -> (World, [usize; 3]) {
    let mut world = World::new(1, |it| it.network.delay = delay);
    (0..3).for_each(|host| _ = world.call(host, Op::Write(0)));
    world.finish_calls();
    let leader = (0..3).find(|host| world.leads(*host)).expect("a leader");
    (world, [0, 1, 2].map(|offset| (leader + offset) % 3))
}

pub fn is_done(record: &Record) -> bool {
    matches!(record.result, Some(Ok(_)))
}

fn term(world: &World) -> Option<u64> {
    world.processes().map(|node| node.role().term).max()
}

/// Runs `work` at the leader, and checks that all its calls succeed without an election.
pub fn keeps_its_leader(work: impl FnOnce(&mut World, usize)) {
    let (mut world, [leader, ..]) = ready(100);
    let before = term(&world);
    work(&mut world, leader);
    world.judge();
    assert_eq!(term(&world), before);
    assert!(world.calls.all.iter().all(is_done));
}

#[test]
fn short_calls_do_not_add_up_to_an_election() {
    check(&["measured-time-is-not-counted"], || {
        for op in [Op::Read(5 * MS), Op::Write(5 * MS)] {
            keeps_its_leader(|world, leader| (0..800).for_each(|_| _ = world.call(leader, op)));
        }
        keeps_its_leader(|world, leader| (0..800).for_each(|_| world.inspect(leader, 5 * MS)));
    });
}

#[test]
fn slow_commands_queries_and_inspections_leave_the_step() {
    check(&["slow-work-stays-in-the-step"], || {
        keeps_its_leader(|world, leader| {
            for _ in 0..2 {
                world.call(leader, Op::Write(SECOND));
                world.call(leader, Op::Read(SECOND));
                world.inspect(leader, SECOND);
            }
        });
    });
}

#[test]
fn slow_clone_for_a_snapshot_or_a_backup_leaves_the_step() {
    check(&["slow-work-stays-in-the-step"], || {
        keeps_its_leader(|world, leader| {
            let (sender, backups) = std::sync::mpsc::channel();
            CLONE_COST.set(2 * SECOND);
            world.hosts[leader].tell(Input::TakeSnapshot);
            world.hosts[leader]
                .tell(Input::Backup(Box::new(move |has_begun| sender.send(has_begun).unwrap())));
            world.call(leader, Op::Write(0));
            world.run_for(5 * SECOND);
            assert_eq!(world.node(leader).status().counters.snapshots_saved, 1);
            assert_eq!(backups.try_recv(), Ok(true));
        });
    });
}

/// Begins `count` calls at each of `hosts` every 20 ms, for `seconds`.
pub fn offer(world: &mut World, hosts: &[usize], op: Op, count: usize, seconds: u64) {
    for _ in 0..50 * seconds {
        hosts.repeat(count).into_iter().for_each(|host| _ = world.call(host, op));
        world.run_for(20 * MS);
    }
}

/// Offers at least ten times the calls of 20 ms that can run, at the hosts that `choose` takes from leader and
/// followers.
fn overload(op: Op, choose: std::ops::Range<usize>) {
    let (mut world, hosts) = ready(100);
    let (before, began) = (term(&world), world.now);
    offer(&mut world, &hosts[choose.clone()], op, 10usize.div_ceil(choose.len()), 40);
    world.judge();
    let count = |which: &dyn Fn(&Record) -> bool| {
        let late = began + 20 * SECOND..began + 40 * SECOND;
        world.calls.all.iter().filter(|it| late.contains(&(it.began + it.took)) && which(it)).count()
    };
    let (done, failed_late) = (count(&is_done), count(&|it| !is_done(it) && it.took > 50 * MS));
    assert!(
        done >= 900 && failed_late <= 100,
        "{op:?}: {done} of 1,000 possible are done, {failed_late} fail late"
    );
    let unknown = world.calls.all.iter().filter(|it| it.result == Some(Err(CallError::Undetermined))).count();
    assert_eq!((unknown, term(&world)), (0, before), "{op:?} at {choose:?}");
}

#[test]
fn overloaded_cluster_keeps_its_rate_and_refuses_the_excess_at_once() {
    check(&["overloaded-clerk-takes-all"], || overload(Op::Write(20 * MS), 0..1));
    if is_thorough() {
        overload(Op::Write(20 * MS), 1..2);
        overload(Op::Write(20 * MS), 0..3);
        overload(Op::Read(20 * MS), 0..1);
        overload(Op::Read(20 * MS), 1..2);
    }
}

#[test]
fn burst_that_outlasts_the_timeout_leaves_no_write_undetermined() {
    check(&["clerk-sends-a-hopeless-call"], || {
        let (mut world, [leader, ..]) = ready(100);
        (0..5_000).for_each(|_| _ = world.call(leader, Op::Write(5 * MS)));
        assert_eq!(world.judge(), [0, 0]);
        assert!(world.calls.all.iter().filter(|it| is_done(it)).count() > 1_500);
    });
}

#[test]
fn window_grows_to_fit_a_long_round_trip() {
    check(&["clerk-window-is-constant"], || {
        let (mut world, [_, follower, _]) = ready(50 * MS);
        // The first id of two bytes costs a question to the voters, which is not the subject here.
        (0..256).for_each(|_| _ = world.call(follower, Op::Read(0)));
        world.call(follower, Op::Write(0));
        world.finish_calls();
        offer(&mut world, &[follower], Op::Write(0), 100, 3);
        world.finish_calls();
        assert!(world.calls.all.iter().all(is_done));
        assert!(world.calls.all.iter().rev().take(2_000).all(|it| it.took < 250 * MS), "two round trips");
    });
}

#[test]
fn calls_beyond_the_window_wait_through_an_outage() {
    let (mut world, [leader, ..]) = ready(100);
    world.hosts[leader].cut_until = world.now + 6 * SECOND;
    offer(&mut world, &[leader], Op::Write(0), 5, 8);
    world.judge();
    assert!(world.calls.all.iter().all(is_done));
}

/// Makes a write at the leader while the followers' disks hang for longer than its timeout.
fn write_beside_hung_disks(op: Op) -> (World, usize, usize) {
    let (mut world, [leader, one, other]) = ready(100);
    [one, other].into_iter().for_each(|host| world.hosts[host].drive.hangs_until = world.now + 12 * SECOND);
    let write = world.call(leader, op);
    world.run_for(10_200 * MS);
    (world, write, one)
}

#[test]
fn read_at_any_node_waits_for_an_undetermined_write_in_the_leaders_log() {
    check(&["leader-reads-past-a-doubted-entry"], || {
        let (mut world, write, follower) = write_beside_hung_disks(Op::Write(0));
        world.call(follower, Op::Find(write));
        assert_eq!(world.judge(), [0, 2]);
    });
}

#[test]
fn read_waits_for_an_undetermined_write_that_has_reached_the_leader_late() {
    check(&["read-overtakes-a-doubted-write"], || {
        let (mut world, [_, one, other]) = ready(100);
        [one, other]
            .into_iter()
            .for_each(|host| world.hosts[host].drive.hangs_until = world.now + 12 * SECOND);
        world.hosts[one].cut_until = world.now + 250 * MS;
        world.call(one, Op::Write(0));
        assert_eq!(world.judge(), [0, 1]);
    });
}

#[test]
fn write_until_known_outlasts_its_timeout() {
    let (mut world, write, _) = write_beside_hung_disks(Op::WriteUntilKnown);
    world.judge();
    assert!(is_done(&world.calls.all[write]) && world.calls.all[write].took >= 12 * SECOND);
}

#[test]
fn cluster_forms_despite_slow_lookups_and_silent_addresses() {
    check(&["slow-connection-is-given-up"], || {
        assert!(World::new(1, |it| it.network.lookup = 5 * SECOND).now < 10 * SECOND)
    });
    assert!(World::new(1, |it| it.network.silent_attempts = 6).now < 5 * SECOND);
}

#[test]
fn calls_in_progress_finish_at_a_shutdown() {
    check(&["stop-refuses-queued-calls"], || {
        let (mut world, [_, follower, _]) = ready(2 * MS);
        (0..1_000).for_each(|_| _ = world.call(follower, Op::Write(0)));
        world.hosts[follower].tell(Input::Stop);
        world.run_until(|it| it.processes().count() == 2);
        assert!(world.calls.all.iter().all(is_done));
    });
}

#[test]
fn burst_of_slow_writes_among_quick_ones_leaves_none_undetermined() {
    check(&["new-kind-gets-the-whole-window"], || {
        for cost in [40 * MS, 200 * MS] {
            let (mut world, hosts) = ready(100);
            offer(&mut world, &hosts, Op::Write(0), 10, 1);
            hosts.repeat(300).into_iter().for_each(|host| _ = world.call(host, Op::Write(cost)));
            assert_eq!(world.judge(), [0, 0], "commands of {cost} µs");
            assert!(world.calls.all.iter().all(|it| it.result != Some(Err(CallError::TimedOut))));
        }
    });
}

#[test]
fn excess_of_inspections_is_refused_before_it_waits() {
    let (mut world, [leader, ..]) = ready(100);
    for _ in 0..2_000 {
        world.inspect(leader, 20 * MS);
        world.run_for(2 * MS);
    }
    let stopped_at = world.now;
    world.finish_calls();
    assert!((4 * SECOND..6 * SECOND).contains(&(world.now - stopped_at)));
}

#[test]
fn stand_in_for_a_lent_state_makes_no_default_model() {
    let mut world = World::new(1, |_| {});
    CLONE_COST.set(SECOND);
    world.call(0, Op::Write(0));
    // The next comparison of the states, which clones them, comes later.
    assert_eq!(
        crate::program::timed(|| world.run_for(100 * MS)).1,
        3,
        "a microsecond for the command at each node"
    );
}
