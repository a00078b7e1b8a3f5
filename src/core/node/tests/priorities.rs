//! Where the leader lives. An election timeout is 0.3 s here, so a voter's probation takes 6 s.

use super::*;
use crate::replica::{Amendment, Catalog};
use crate::time::Micros;

const SECOND: Micros = 1_000_000;

/// A cluster whose nodes 1, 2 and 3 have these priorities, and in which the first of them leads.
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

/// Returns how long it took.
#[track_caller]
fn until_leads(world: &mut World, id: u64, within: Micros) -> Micros {
    let began = world.now;
    world.run_until(within, |world| world.node(id).leads());
    world.run_for(10_000);
    world.now - began
}

#[test]
fn the_leadership_returns_to_the_highest_voter_after_its_restart_and_stays() {
    let mut world = led_by_first([2, 1, 0]);
    let term = world.node(1).term;
    world.crash(1);
    until_leads(&mut world, 2, 700_000);
    assert_eq!(world.node(2).term, term + 1, "node 3 has not led in between");
    world.start(1);
    assert!(until_leads(&mut world, 1, 8 * SECOND) > 5 * SECOND);
    let term = world.node(1).term;
    world.run_for(30 * SECOND);
    assert_eq!((world.leader(), world.node(1).term), (1, term));
}

#[test]
fn priorities_outlast_a_snapshot_and_a_restart_of_all_nodes() {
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
fn a_voter_that_is_cut_off_now_and_then_or_does_not_keep_up_is_not_asked() {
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
fn priority_0_leads_only_until_another_voter_has_caught_up() {
    let mut world = led_by_first([2, 1, 0]);
    // Only node 3 has the last write, so no other can win.
    world.cut.insert((1, 2));
    world.write_through(1, b"a");
    world.crash(1);
    until_leads(&mut world, 3, 2 * SECOND);
    until_leads(&mut world, 2, SECOND);
    assert_eq!(world.query(2, b"all"), reply("a,"));
}

#[test]
fn a_preferred_node_that_keeps_crashing_waits_twice_as_long_each_time() {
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
fn test_fails_without_backoff_for_flapping() {
    crate::planted::assert_fails(
        "preferred-node-flaps",
        a_preferred_node_that_keeps_crashing_waits_twice_as_long_each_time,
    );
}
