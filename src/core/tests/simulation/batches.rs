//! Calls that travel in one batch. Each test also fails with the planted bugs that it names.

use crate::calls::Op;
use crate::cases::{check, is_done, keeps_its_leader, ready};
use crate::world::{Input, World};
use crate::{MS, SECOND};

fn writes(world: &mut World, host: usize, op: Op) -> [usize; 20] {
    [op; 20].map(|op| world.call(host, op))
}

#[test]
fn batch_runs_once_wherever_its_leader_is_cut_off() {
    check(&["members-share-a-number"], || {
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
fn members_that_time_out_in_the_log_go_on_alone_with_their_numbers() {
    check(&["unbatched-write-is-renumbered"], || {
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
fn read_waits_for_a_batch_of_writes_only_if_one_was_abandoned() {
    check(&["read-overtakes-a-batch"], || {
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
fn queries_that_turn_slow_within_a_batch_end_its_step() {
    check(&["lap-ignores-the-pulse"], || {
        keeps_its_leader(|world, leader| {
            for cost in [[0; 70], [60 * MS; 70]].concat() {
                world.call(leader, Op::Read(cost));
            }
        });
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
