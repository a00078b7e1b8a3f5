//! Single situations of joining and leaving. Each test also fails with the planted bugs that it names.

use quorate_core::clerk::{Call, CallError};
use quorate_core::raft::{ChangeRefused, ConfigurationError, MemberChange, NodeId};
use quorate_core::replica::{Outcome, Refused, Request};

use super::change;
use crate::calls::Op;
use crate::cases::{check, stride};
use crate::program::Build;
use crate::world::{Ask, World, address};
use crate::{MS, SECOND};

/// Returns a cluster of `count` nodes, each of which has had the one before it as its seed. Host 0 leads.
fn grown(count: usize) -> World {
    let mut world = World::empty(1).of_one(Build::Model);
    world.network.delay = MS;
    for host in 1..count {
        world.list(host, host - 1);
        join(&mut world, host);
    }
    world
}

#[track_caller]
fn join(world: &mut World, host: usize) {
    world.start(host);
    world.run_until(|it| it.is_ready(host));
    assert!(world.voters().contains(&host));
}

/// Starts `host`, checks that it does not become a member, and returns what it says.
#[track_caller]
fn stays_outside(world: &mut World, host: usize) -> String {
    world.start(host);
    world.run_for(12 * SECOND);
    assert!(!world.members().contains(&host));
    let fault = world.hosts[host].fault.take().map(|it| it.to_string());
    world.hosts[host]
        .process
        .as_ref()
        .map(|it| it.health().to_string())
        .or(fault)
        .expect("it runs, or has halted")
}

#[test]
fn join_and_leave_can_be_repeated_after_a_crash_of_either_side_at_any_time() {
    for (time, victim) in (0..140 * MS).step_by(7_000 * stride(4)).flat_map(|time| [(time, 0), (time, 3)]) {
        let mut world = grown(3);
        let restart = |world: &mut World| {
            world.run_for(time);
            world.crash(victim);
            world.start(victim);
        };
        world.start(3);
        restart(&mut world);
        join(&mut world, 3);
        world.order(3, Ask::Leave);
        restart(&mut world);
        world.start(3);
        world.finish_order(3, Ask::Leave).expect("it leaves");
        world.run_until(|it| it.is_ready(0));
        assert_eq!(world.members(), [0, 1, 2]);
    }
}

#[test]
fn node_that_has_left_comes_back_only_with_an_empty_directory() {
    check(&["node-that-has-left-is-admitted"], || {
        let mut world = grown(3);
        world.finish_order(2, Ask::Leave).expect("it leaves");
        assert!(stays_outside(&mut world, 2).contains("was removed"));
        assert!(world.damage(2) && stays_outside(&mut world, 2).contains("was removed"));
        world.wipe(2);
        join(&mut world, 2);
        world.start(3);
        world.finish_order(3, Ask::Leave).expect("it leaves before it has joined");
        assert!(stays_outside(&mut world, 3).contains("was removed"));
    });
}

#[test]
fn removed_node_comes_back_only_by_a_call() {
    check(&["removed-id-is-admitted"], || {
        let mut world = grown(3);
        world.crash(2);
        world.finish_order(1, change(MemberChange::Remove(NodeId(3)))).expect("it is removed");
        assert!(stays_outside(&mut world, 2).contains("was removed"));
        world.wipe(2);
        assert!(stays_outside(&mut world, 2).contains("add_learner(3, \"3\")"));
        world.finish_order(1, Ask::AddLearner(NodeId(3), "3".into())).expect("it is added");
        world.finish_order(2, change(MemberChange::Promote(NodeId(3)))).expect("it is promoted");
        join(&mut world, 2);
        world.finish_order(2, change(MemberChange::Demote(NodeId(2)))).expect("it is demoted");
        world.run_for(5 * SECOND);
        assert_eq!((world.voters(), world.is_ready(1)), (vec![0, 2], true));
    });
}

#[test]
fn node_with_a_wrong_address_is_not_added() {
    check(&["joiner-is-added-at-any-address"], || {
        let mut world = grown(2);
        world.settings(2).founders[1].1 = address(3);
        assert!(stays_outside(&mut world, 2).contains("has not reached this node at \"4\""));
        assert_eq!(world.voters(), [0, 1]);
    });
}

#[test]
fn first_node_returns_as_a_voter_with_its_first_settings() {
    let mut world = grown(3);
    world.settings(0).may_found = true;
    world.wipe(0);
    join(&mut world, 0);
    assert!(world.damage(0));
    join(&mut world, 0);
    world.judge_members(&[0, 1, 2]);
}

#[test]
fn cluster_shrinks_through_its_followers_down_to_its_last_voter() {
    let mut world = grown(4);
    let transfer = Ask::Call(Call::Other(Request::Transfer(Some(NodeId(2)))));
    assert_eq!(world.finish_order(3, transfer), Ok(Outcome::Transferred));
    world.finish_order(3, change(MemberChange::Remove(NodeId(2)))).expect("the leader is removed");
    world.finish_order(3, change(MemberChange::Remove(NodeId(4)))).expect("it removes itself");
    let [leader, last] = if world.leads(0) { [0, 2] } else { [2, 0] };
    world.finish_order(leader, Ask::Leave).expect("the leader leaves");
    let refusal = Refused::Change(ChangeRefused::Invalid(ConfigurationError::NoVoters));
    assert_eq!(world.finish_order(last, Ask::Leave), Err(CallError::Refused(refusal)));
    world.judge_members(&[last]);
}

#[test]
fn node_that_was_restored_from_a_copy_repairs_itself_while_it_replays_its_log() {
    check(&["halting-node-forgets-finished-work"], || {
        let mut world = grown(3);
        for cost in [11, 14] {
            (0..20).for_each(|_| _ = world.call(0, Op::Write(cost * MS)));
            world.run_for(3 * SECOND);
            let copy = world.hosts[2].drive.disk.clone();
            world.call(0, Op::Write(0));
            world.run_for(3 * SECOND);
            world.restore(2, 2, copy);
            world.start(2);
            // A task ends while the node records the rollback on its slow disk.
            for _ in 0..20 {
                world.hosts[2].drive.hangs_until = world.now + 30 * MS;
                world.run_for(30 * MS);
            }
            join(&mut world, 2);
        }
        world.judge_members(&[0, 1, 2]);
    });
}

#[test]
fn members_move_to_new_addresses_one_after_the_other() {
    let mut world = grown(3);
    for (old, new) in [(0, 3), (1, 4), (2, 5)] {
        world.crash(old);
        world.hosts[new].drive.disk = std::mem::take(&mut world.hosts[old].drive.disk);
        world.settings(new).id = world.settings(old).id;
        world.list(new, (old + 1) % 3 + 3 * usize::from(old == 2));
        join(&mut world, new);
    }
    world.judge_members(&[3, 4, 5]);
}

#[test]
fn copy_of_a_running_member_does_not_take_its_address() {
    let mut world = grown(3);
    world.run_for(3 * SECOND);
    world.restore(3, 2, world.hosts[2].drive.disk.clone());
    world.settings(3).id = 3;
    world.list(3, 0);
    let before = world.committed(0).0;
    world.hosts[2].cut_until = world.now + 100 * MS;
    assert!(stays_outside(&mut world, 3).contains("running already") && world.committed(0).0 == before);
}

#[test]
fn database_that_has_left_stays_outside_when_it_loses_data() {
    check(&["trial-disk-passes-for-new"], || {
        let mut world = World::empty(1).of_one(Build::Database);
        join(&mut world, 1);
        world.finish_order(1, Ask::Leave).expect("it leaves");
        assert!(world.damage(1) && stays_outside(&mut world, 1).contains("was removed"));
    });
}

#[test]
fn database_that_was_restored_from_a_copy_repairs_itself_while_it_is_busy() {
    check(&["busy-database-is-dropped"], || {
        let mut world = World::empty(1).of_one(Build::Database);
        (1..3).for_each(|host| join(&mut world, host));
        let database = world.hosts[2].database.lock().clone();
        // The restarted node applies this write again while its peers prove the rollback.
        world.call(0, Op::Write(500 * MS));
        world.run_for(3 * SECOND);
        let disk = world.hosts[2].drive.disk.clone();
        world.call(0, Op::Write(0));
        world.run_for(3 * SECOND);
        world.restore(2, 2, disk);
        *world.hosts[2].database.lock() = database;
        join(&mut world, 2);
        world.judge_members(&[0, 1, 2]);
    });
}

/// Returns the answer of a leader that has been paused and cut off while the others have let host 3 join, and host 4
/// leave. The partition ends soon after the question.
fn ask_deposed_leader(ask: Ask) -> Result<Outcome, CallError> {
    let mut world = grown(3);
    join(&mut world, 4);
    let wakes_at = world.now + 8 * SECOND;
    world.hosts[0].busy_until = wakes_at;
    world.hosts[0].cut_until = wakes_at + SECOND;
    world.list(3, 1);
    join(&mut world, 3);
    world.finish_order(4, Ask::Leave).expect("it leaves");
    assert!(world.now < wakes_at && world.leads(0));
    world.wipe(4);
    world.settings(4).founders.remove(0);
    world.start(4);
    world.finish_order(0, ask)
}

#[test]
fn deposed_leader_gives_no_final_answer_about_the_membership() {
    let cases: [fn(); 3] = [
        || assert!(ask_deposed_leader(change(MemberChange::Remove(NodeId(4)))).is_ok()),
        || assert!(ask_deposed_leader(Ask::AddLearner(NodeId(5), address(4))).is_ok()),
        || {
            let refusal = CallError::Refused(Refused::Change(ChangeRefused::AlreadyVoter(NodeId(4))));
            assert_eq!(ask_deposed_leader(change(MemberChange::Promote(NodeId(4)))), Err(refusal));
        },
    ];
    for case in cases {
        check(&["deposed-leader-judges-the-membership"], case);
    }
}

fn elect(world: &mut World, host: usize) {
    let id = NodeId(world.settings(host).id);
    if !world.leads(host) {
        world.finish_order(host, Ask::Call(Call::Other(Request::Transfer(Some(id))))).expect("it leads");
    }
}

#[test]
fn node_leaves_after_its_leader_has_moved() {
    let mut world = grown(4);
    world.swap_addresses(0, 4);
    world.list(0, 1);
    join(&mut world, 0);
    elect(&mut world, 0);
    world.finish_order(3, Ask::Leave).expect("it leaves");
}

#[test]
fn leader_whose_first_connections_came_too_early_still_repairs_an_empty_node() {
    check(&["early-dial-never-ends"], || {
        let mut world = World::empty(1).of_one(Build::Database);
        (1..3).for_each(|host| join(&mut world, host));
        world.kill(2);
        world.hosts[2].drive.slow_job = "read promises";
        world.start(2);
        world.run_for(50 * MS);
        world.wipe(1);
        join(&mut world, 2);
        elect(&mut world, 2);
        join(&mut world, 1);
    });
}

#[test]
fn database_that_has_left_comes_back_as_its_health_advises() {
    check(&["repair-fails-a-promotion"], || {
        let sizes =
            |world: &World| [0, 1].map(|it| world.node(it).status().roster.configuration.members.len());
        for restarts in [false, true] {
            let mut world = World::empty(1).of_one(Build::Database);
            (1..3).for_each(|host| join(&mut world, host));
            world.finish_order(2, Ask::Leave).expect("it leaves");
            assert!(world.damage(2) && stays_outside(&mut world, 2).contains("add_learner(3, \"3\")"));
            world.finish_order(0, Ask::AddLearner(NodeId(3), address(2))).expect("it is added");
            world.run_at_most(SECOND, |it| sizes(it) == [3, 3]);
            let promotion = world.order(0, change(MemberChange::Promote(NodeId(3))));
            if restarts {
                // The node stays outside for longer between its trial disk and its new disk.
                world.run_at_most(5 * SECOND, |it| sizes(it).contains(&2));
                world.kill(2);
                world.run_for(SECOND);
            }
            join(&mut world, 2);
            world.run_for(SECOND);
            assert!(matches!(world.calls.orders[promotion], Some(Ok(_))));
        }
    });
}
