//! Tests of requests that are too long for one log entry.

use super::*;

/// Ten fragments, which is more than may be in flight at once.
const LONG: &[u8] = &[b'x'; 5_000];

/// Returns three nodes with entries of at most 1,000 bytes, which split longer requests if they `take_long` ones.
fn with_short_entries(take_long: bool) -> World {
    let mut world = World::new(3);
    (1..=3).for_each(|id| world.machine(id).config.raft.max_entry_bytes = 1_000);
    (1..=3).for_each(|id| world.start(id));
    world.settle();
    world.run_for(100_000);
    for id in (1..=3).filter(|_| take_long) {
        world.machine(id).node.as_mut().unwrap().defer_heavy_work(u64::MAX);
    }
    world
}

#[test]
fn long_request_runs_once_and_before_the_next_write_at_a_leader_and_at_a_follower() {
    for node in [World::leader, World::follower] {
        let mut world = with_short_entries(true);
        let id = node(&world);
        let requests = [LONG, b"a"].map(|command| world.write(id, command));
        assert_eq!(requests.map(|it| world.answer(id, it)), [reply("1"), reply("2")]);
        assert_eq!(world.query(id, b"all"), Outcome::Reply([LONG, b",a,"].concat().into()));
    }
}

#[test]
fn long_request_is_refused_by_a_node_that_runs_no_heavy_work() {
    let mut world = with_short_entries(false);
    for id in [world.leader(), world.follower()] {
        assert_eq!(world.write_through(id, LONG), Outcome::Refused(Refused::TooLarge));
    }
}

#[test]
fn leader_appends_only_a_few_fragments_ahead_of_their_commit() {
    let mut world = with_short_entries(true);
    let leader = world.leader();
    let last = |world: &World| world.node(leader).replica().unwrap().status().last.index;
    let before = last(&world);
    world.cut.extend((1..=3).map(|id| (id, leader)));
    world.write(leader, LONG);
    world.run_for(10_000);
    assert!((4..=5).contains(&(last(&world) - before)), "{before} to {}", last(&world));
}
