//! Tests of election priorities, which decide which voter should be the leader. The election timeout is 0.3 s
//! here, so a preferred voter must be healthy for 6 s before it is given the leadership.

use super::*;
use crate::replica::{Amendment, Catalog};
use crate::time::Micros;

const SECOND: Micros = 1_000_000;

/// Returns a cluster whose nodes 1, 2 and 3 have the given election priorities, and in which node 1 is the
/// leader.
fn led_by_first(priorities: [u8; 3]) -> World {
    let (mut world, leader, _) = failovers::cluster();
    let mut amendment = Amendment::default();
    for (id, priority) in (1..).zip(priorities) {
        let name = format!("{}{id}", Catalog::PRIORITY);
        amendment.set(&Catalog::default(), name.as_bytes(), format!("{priority}").as_bytes());
    }
    let set = world.ask(leader, amendment.into_request());
    assert!(matches!(world.answer(leader, set), Outcome::Reply(_)));
    until_leads(&mut world, 1, 8 * SECOND);
    world
}

/// Runs until node `id` is the leader, and returns the elapsed time. Panics if that takes longer than `within`.
#[track_caller]
fn until_leads(world: &mut World, id: u64, within: Micros) -> Micros {
    let began = world.now;
    world.run_until(within, |world| world.node(id).leads());
    world.run_for(10_000);
    world.now - began
}

#[test]
fn leadership_returns_to_the_highest_priority_voter_after_its_restart() {
    let mut world = led_by_first([2, 1, 0]);
    let term = world.node(1).situation.term;
    world.crash(1);
    until_leads(&mut world, 2, 700_000);
    assert_eq!(world.node(2).situation.term, term + 1, "node 3 has not led in between");
    world.start(1);
    assert!(until_leads(&mut world, 1, 8 * SECOND) > 5 * SECOND);
    let term = world.node(1).situation.term;
    world.run_for(30 * SECOND);
    assert_eq!((world.leader(), world.node(1).situation.term), (1, term));
}

#[test]
fn election_priorities_survive_a_snapshot_and_a_restart_of_all_nodes() {
    let mut world = led_by_first([2, 1, 1]);
    (1..=3).for_each(|id| world.tell(id, Event::TakeSnapshot));
    world.run_for(SECOND);
    (1..=3).for_each(|id| world.crash(id));
    (2..=3).for_each(|id| world.start(id));
    world.settle();
    world.start(1);
    until_leads(&mut world, 1, 8 * SECOND);
}

#[test]
fn leadership_is_not_transferred_to_a_flaky_or_lagging_preferred_voter() {
    let mut world = led_by_first([2, 1, 0]);
    for _ in 0..5 {
        world.isolate(1, true);
        world.run_for(SECOND);
        world.isolate(1, false);
        world.run_for(4 * SECOND);
        assert_eq!(world.leader(), 2);
    }
    world.machine(1).disk_stalls = true;
    world.write_through(2, b"a");
    world.machine(2).notes.clear();
    world.run_for(20 * SECOND);
    assert_eq!((world.leader(), &world.machines[&2].notes[..]), (2, &[][..]));
    world.machine(1).disk_stalls = false;
    until_leads(&mut world, 1, 8 * SECOND);
}

#[test]
fn node_with_priority_0_leads_only_until_another_voter_has_caught_up() {
    let mut world = led_by_first([2, 1, 0]);
    // Only node 3 receives the last write, so node 2 cannot win the next election despite its higher priority.
    world.cut.insert((1, 2));
    world.write_through(1, b"a");
    world.crash(1);
    until_leads(&mut world, 3, 2 * SECOND);
    until_leads(&mut world, 2, SECOND);
    assert_eq!(world.query(2, b"all"), reply("a,"));
}

#[test]
fn preferred_leader_waits_twice_as_long_to_lead_after_each_crash() {
    let mut world = led_by_first([2, 1, 0]);
    for seconds in [6, 12, 24, 48] {
        world.crash(1);
        until_leads(&mut world, 2, SECOND);
        world.start(1);
        assert!(
            until_leads(&mut world, 1, (seconds * 5 / 4 + 1) * SECOND) > (seconds - 1) * SECOND,
            "{seconds}"
        );
    }
}

#[test]
fn tests_detect_a_planted_bug_in_the_preferred_leader_backoff() {
    crate::planted::assert_fails(
        "preferred-node-flaps",
        preferred_leader_waits_twice_as_long_to_lead_after_each_crash,
    );
}
