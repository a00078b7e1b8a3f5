//! A leader stops or leaves, and the others must not wait for an election timeout.

use quorate_core::clerk::Call;
use quorate_core::replica::Request;
use quorate_core::time::Micros;

use super::cases::grown;
use crate::calls::Op;
use crate::cases::{check, is_done};
use crate::world::{Ask, Input, World};
use crate::{MS, SECOND};

const ELECTION_TIMEOUT: Micros = 300 * MS;

/// Lets host 0 lead five nodes with open sessions until `depart` has run. Returns the time of the slowest write at
/// host 4 from then on.
fn longest_write(depart: impl FnOnce(&mut World)) -> Micros {
    let mut world = grown(5);
    (0..5).for_each(|host| _ = world.call(host, Op::Write(0)));
    world.run_for(100 * MS);
    depart(&mut world);
    for _ in 0..50 {
        world.run_for(20 * MS);
        world.call(4, Op::Write(0));
    }
    world.finish_calls();
    assert!(world.calls.all.iter().all(is_done) && world.hosts[0].process.is_none());
    world.calls.all.iter().map(|it| it.took).max().expect("there are writes")
}

#[test]
fn leader_passes_over_a_successor_that_stops_too() {
    check(&["stopping-node-campaigns", "only-one-successor-is-tried"], || {
        for (other, lead) in [(1, 0), (2, 0), (3, 0), (1, 3 * MS), (1, 30 * MS)] {
            let longest = longest_write(|world| {
                world.hosts[other].tell(Input::Stop);
                world.run_for(lead);
                world.hosts[0].tell(Input::Stop);
            });
            assert!(longest < ELECTION_TIMEOUT / 2, "{longest} µs, with host {other} ahead by {lead} µs");
        }
    });
}

#[test]
fn leader_passes_over_a_successor_that_has_just_died() {
    for lead in [0, 10 * MS] {
        let longest = longest_write(|world| {
            world.kill(1);
            world.run_for(lead);
            world.hosts[0].tell(Input::Stop);
        });
        assert!(longest < ELECTION_TIMEOUT / 2, "{longest} µs");
    }
}

#[test]
fn leader_passes_over_a_silent_successor_after_one_timeout() {
    check(&["only-one-successor-is-tried"], || {
        let longest = longest_write(|world| {
            world.hosts[1].cut_until = world.now + 5 * SECOND;
            world.hosts[0].tell(Input::Stop);
        });
        assert!(longest < 3 * ELECTION_TIMEOUT / 2, "{longest} µs");
    });
}

#[test]
fn stop_waits_for_a_transfer_that_has_begun_earlier() {
    let longest = longest_write(|world| {
        world.order(0, Ask::Call(Call::Other(Request::Transfer(None))));
        world.hosts[1].tell(Input::Stop);
        world.hosts[0].tell(Input::Stop);
    });
    assert!(longest < ELECTION_TIMEOUT / 2, "{longest} µs");
}

#[test]
fn leader_that_leaves_hands_over_to_slow_disks() {
    check(&["leaving-leader-halts-at-once"], || {
        let longest = longest_write(|world| {
            world.order(0, Ask::Leave);
            world.run_at_most(SECOND, |it| it.node(0).status().roster.configuration.members.len() == 4);
            // This write follows the removal in the log, and the successor needs it too.
            world.call(4, Op::Write(0));
            world.run_for(2 * MS);
            (1..5).for_each(|host| world.hosts[host].drive.hangs_until = world.now + 60 * MS);
        });
        assert!(longest < ELECTION_TIMEOUT / 2, "{longest} µs");
    });
}
