//! Tests of long-running scripts, which run outside the event loop: which requests continue in the meantime,
//! which requests wait, and what happens if a script is killed, times out or loses its leader.

use super::*;
use crate::node::RequestId;
use crate::raft::{Change, MemberChange};
use crate::redis::pubsub::Audience;
use crate::replica::redis::{Kill, Ran};
use crate::replica::testing::Tape;
use crate::replica::{Context, LongScript, Runner, StateMachine};

const SECOND: u64 = 1_000_000;

/// A minimal script runner. The script `script NAME` appends `NAME` followed by the number of items that it
/// saw. Every script uses up the work budget of a step. A script whose name begins with `L` is long-running,
/// and does not finish within a step.
struct Toy {
    is_in_step: bool,
    needs_more_time: bool,
}

impl Runner<Tape> for Toy {
    fn run(&mut self, fork: &mut Tape, at: Context, _: &Audience, script: &Bytes, out: &mut Vec<u8>) -> Ran {
        let name = String::from_utf8_lossy(&script["script ".len()..]);
        let effects = Bytes::from(format!("{name}{}", fork.items().len()));
        fork.apply(at, &effects, out);
        self.needs_more_time = self.is_in_step && name.starts_with('L');
        Ran { effects, is_aborted: self.needs_more_time, work: 2_000_000 }
    }

    fn needs_more_time(&self) -> bool {
        self.needs_more_time
    }

    fn kill(&self, query: &Bytes) -> Option<Kill> {
        (query == "script kill").then(|| Kill {
            reply: "OK".into(),
            error: "killed".into(),
            effects: "killed".into(),
        })
    }
}

/// Returns a cluster of three that runs scripts with `Toy`, with the ids of its leader and of a follower.
fn cluster() -> (World, u64, u64) {
    let mut world = World::new(3);
    for id in 1..=3 {
        world.start(id);
        let runner = Box::new(Toy { is_in_step: true, needs_more_time: false });
        world.machine(id).node.as_mut().unwrap().run_scripts(runner);
    }
    world.settle();
    world.run_for(100_000);
    let (leader, follower) = (world.leader(), world.follower());
    (world, leader, follower)
}

fn write(world: &mut World, node: u64, connection: u64, command: &str) -> RequestId {
    world.ask_in(node, connection, 0, Request::Write(String::from(command).into()))
}

fn read(world: &mut World, node: u64, connection: u64, query: &'static str) -> RequestId {
    world.ask_in(node, connection, 0, Request::Read(query.into()))
}

/// Runs until `node` has handed exactly one long script to its driver, and returns that script.
fn started(world: &mut World, node: u64) -> LongScript<Tape> {
    world.run_until(5 * SECOND, |world| !world.machines[&node].scripts.is_empty());
    assert_eq!(world.machine(node).scripts.len(), 1);
    world.machine(node).scripts.remove(0)
}

fn finish(world: &mut World, node: u64, script: LongScript<Tape>) {
    world.tell(node, Event::ScriptDone(script.run(&mut Toy { is_in_step: false, needs_more_time: false })));
}

fn finish_next(world: &mut World, node: u64) {
    let script = started(world, node);
    finish(world, node, script);
}

fn is_answered(world: &World, node: u64, id: RequestId) -> bool {
    world.machines[&node].replies.contains_key(&id)
}

fn assert_items(world: &mut World, node: u64, items: &str) {
    let all = read(world, node, 99, "all");
    assert_eq!(world.answer(node, all), reply(items));
}

#[test]
fn reads_and_heartbeats_go_on_while_writes_wait_for_a_long_script() {
    let (mut world, leader, follower) = cluster();
    let term = world.node(leader).situation.term;
    write(&mut world, follower, 1, "a");
    let long = write(&mut world, follower, 1, "script L");
    let script = started(&mut world, leader);
    let later = write(&mut world, leader, 2, "b");
    world.run_for(3 * SECOND);
    [leader, follower].into_iter().for_each(|node| assert_items(&mut world, node, "a,"));
    finish(&mut world, leader, script);
    assert_eq!([world.answer(follower, long), world.answer(leader, later)], [reply("2"), reply("3")]);
    assert_items(&mut world, follower, "a,L1,b,");
    assert_eq!(world.node(leader).situation.term, term);
}

#[test]
fn log_clock_stands_still_until_a_long_script_finishes() {
    let (mut world, leader, _) = cluster();
    let times = |world: &World| {
        let replica = world.node(leader).replica().unwrap();
        (replica.context().unix_ms, replica.raft().read_time().time)
    };
    world.write_through(leader, b"a");
    let (begun, due) = (times(&world).0, times(&world).0 + 500);
    write(&mut world, leader, 1, &format!("alarm {due}"));
    write(&mut world, leader, 1, "script L");
    let script = started(&mut world, leader);
    world.run_for(SECOND);
    assert_items(&mut world, leader, &format!("a,alarm {due},"));
    assert!((begun..due).contains(&times(&world).1), "a read has seen the alarm's time");
    let later = write(&mut world, leader, 2, "b");
    finish(&mut world, leader, script);
    world.answer(leader, later);
    assert_items(&mut world, leader, &format!("a,alarm {due},L2,rang {due},b,"));
    assert!(times(&world).0 >= begun + 1_000 && times(&world).1 >= begun + 1_000);
}

#[test]
fn membership_change_restarts_a_long_running_script() {
    let (mut world, leader, _) = cluster();
    let long = write(&mut world, leader, 1, "script L");
    let first = started(&mut world, leader);
    let learner = MemberChange::AddLearner { id: NodeId(4), member: crate::raft::testing::member(4) };
    let change = world.ask_in(leader, 2, 0, Request::Reconfigure(Change::one(learner)));
    assert!(matches!(world.answer(leader, change), Outcome::Reconfigured(_)));
    world.run_for(100_000);
    let second = world.machine(leader).scripts.pop().unwrap();
    assert!(first.stop_flag().is_set() && !second.stop_flag().is_set());
    finish(&mut world, leader, first);
    world.run_for(100_000);
    assert!(!is_answered(&world, leader, long));
    finish(&mut world, leader, second);
    assert_eq!(world.answer(leader, long), reply("1"));
}

#[test]
fn long_script_is_applied_exactly_once_across_a_leader_change() {
    for (is_transfer, is_own) in [(false, false), (true, false), (true, true)] {
        let (mut world, old, follower) = cluster();
        let node = if is_own { old } else { follower };
        let (long, later) = (write(&mut world, node, 1, "script L"), write(&mut world, node, 1, "b"));
        let first = started(&mut world, old);
        if is_transfer {
            world.ask_in(old, 2, 0, Request::Transfer(None));
        } else {
            world.isolate(old, true);
        }
        world.run_for(3 * SECOND / 2);
        world.isolate(old, false);
        assert!(first.stop_flag().is_set());
        finish(&mut world, old, first);
        world.settle();
        let new = world.leader();
        finish_next(&mut world, new);
        assert_eq!([long, later].map(|id| world.answer(node, id)), [reply("1"), reply("2")]);
        assert_items(&mut world, node, "L0,b,");
    }
}

#[test]
fn script_kill_stops_a_long_script_from_leader_or_follower() {
    for is_at_leader in [true, false] {
        let (mut world, leader, follower) = cluster();
        let long = write(&mut world, follower, 1, "script L");
        let script = started(&mut world, leader);
        let node = if is_at_leader { leader } else { follower };
        (1..=3).for_each(|id| world.machine(id).disk_stalls = true);
        let kill = read(&mut world, node, 2, "script kill");
        world.run_for(50_000);
        assert!(script.stop_flag().is_set() && !is_answered(&world, node, kill));
        finish(&mut world, leader, script);
        (1..=3).for_each(|id| world.machine(id).disk_stalls = false);
        assert_eq!([world.answer(node, kill), world.answer(follower, long)], [reply("OK"), reply("1")]);
        assert_items(&mut world, node, "killed,");
    }
}

#[test]
fn endless_script_times_out_so_that_later_writes_can_run() {
    let (mut world, leader, _) = cluster();
    let long = write(&mut world, leader, 1, "script L");
    let script = started(&mut world, leader);
    world.run_for(SECOND);
    let later = write(&mut world, leader, 2, "b");
    assert_eq!(world.answer(leader, long), Outcome::Refused(Refused::Busy));
    assert_eq!(world.answer(leader, later), reply("1"));
    assert!(script.stop_flag().is_set());
}

#[test]
fn write_queued_behind_a_timed_out_script_gets_a_current_timestamp() {
    let (mut world, leader, _) = cluster();
    let time = |world: &World| world.node(leader).replica().unwrap().context().unix_ms;
    world.write_through(leader, b"a");
    let (begun, deadline) = (time(&world), world.now + SECOND);
    let (id, request) = (RequestId { connection: 3, number: 0 }, Request::Write("script L".into()));
    world.tell(leader, Event::Request { id, epoch: 0, deadline: Some(deadline), request });
    let script = started(&mut world, leader);
    let later = write(&mut world, leader, 2, "b");
    world.run_until(SECOND, |world| world.now + 20_000 >= deadline);
    world.now = deadline;
    finish(&mut world, leader, script);
    assert_eq!(world.answer(leader, later), reply("2"));
    assert!(time(&world) >= begun + 1_000);
}

#[test]
fn write_waits_for_at_most_one_long_script() {
    let (mut world, leader, _) = cluster();
    for (connection, command) in [(1, "script La"), (1, "script La"), (2, "script Lb"), (3, "script Lc")] {
        write(&mut world, leader, connection, command);
    }
    let script = started(&mut world, leader);
    write(&mut world, leader, 4, "w");
    finish(&mut world, leader, script);
    (0..3).for_each(|_| finish_next(&mut world, leader));
    world.run_for(100_000);
    assert_items(&mut world, leader, "La0,w,Lb2,Lc3,La4,");
}

#[test]
fn pipelined_scripts_let_writes_of_other_clients_run_in_between() {
    let (mut world, leader, _) = cluster();
    (0..3).for_each(|_| _ = write(&mut world, leader, 1, "script s"));
    write(&mut world, leader, 2, "w");
    world.run_for(100_000);
    assert_items(&mut world, leader, "s0,w,s2,s3,");
}

#[test]
fn follower_does_not_resend_queued_scripts_after_a_reconnect() {
    let (mut world, leader, follower) = cluster();
    let both = ["script La", "script Lb"].map(|script| write(&mut world, follower, 1, script));
    let script = started(&mut world, leader);
    world.break_links(leader, follower);
    world.run_for(SECOND);
    finish(&mut world, leader, script);
    finish_next(&mut world, leader);
    assert_eq!(both.map(|id| world.answer(follower, id)), [reply("1"), reply("2")]);
    world.run_for(SECOND);
    assert!(world.machine(leader).scripts.is_empty(), "a script is sent again");
    assert_eq!(world.node(follower).status().counters.resent, 0);
}

#[test]
fn long_read_only_script_runs_on_the_follower_without_blocking_other_clients() {
    let (mut world, leader, follower) = cluster();
    let (long, behind) = (read(&mut world, follower, 1, "script L"), read(&mut world, follower, 1, "all"));
    let script = started(&mut world, follower);
    let next = read(&mut world, follower, 2, "script L");
    assert_eq!(world.write_through(leader, b"a"), reply("1"));
    world.run_for(2 * SECOND);
    assert_items(&mut world, follower, "a,");
    assert!(!is_answered(&world, follower, behind) && world.machine(leader).scripts.is_empty());
    finish(&mut world, follower, script);
    assert_eq!([long, behind].map(|id| world.answer(follower, id)), [reply("1"), reply("a,")]);
    finish_next(&mut world, follower);
    assert_eq!(world.answer(follower, next), reply("2"));
}

#[test]
fn long_read_only_script_is_stopped_by_script_kill_or_by_its_deadline() {
    let (mut world, _, follower) = cluster();
    let [first, second] = [1, 2].map(|connection| read(&mut world, follower, connection, "script L"));
    let script = started(&mut world, follower);
    let kill = read(&mut world, follower, 3, "script kill");
    assert_eq!([kill, first].map(|id| world.answer(follower, id)), [reply("OK"), reply("killed")]);
    assert!(script.stop_flag().is_set());
    finish(&mut world, follower, script);
    let script = started(&mut world, follower);
    assert_eq!(world.answer(follower, second), Outcome::Refused(Refused::TimedOut));
    assert!(script.stop_flag().is_set());
    assert_eq!(world.node(follower).replica().unwrap().load(), (0, 0));
}

#[test]
fn script_waits_for_earlier_writes_if_a_fork_has_no_memory_for_their_copies() {
    let appended = [200, 0].map(|headroom| {
        let (mut world, leader, _) = cluster();
        super::headroom::leave(&mut world, leader, headroom);
        let last = |world: &World| world.node(leader).status().raft.unwrap().last.index;
        let before = last(&world);
        (1..=3).for_each(|id| world.machine(id).disk_stalls = true);
        write(&mut world, leader, 1, "toil 1500000");
        let script = write(&mut world, leader, 2, "script a");
        world.run_for(10_000);
        let appended = last(&world) - before;
        (1..=3).for_each(|id| world.machine(id).disk_stalls = false);
        assert_eq!(world.answer(leader, script), reply("2"));
        appended
    });
    assert_eq!(appended, [2, 1]);
}
