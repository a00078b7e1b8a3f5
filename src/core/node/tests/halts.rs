//! Tests of a node that halts or shuts down, and of the requests that it has at that time.

use super::*;

#[test]
fn row_04_failed_fsync_halts_the_node_without_acknowledging_the_write() {
    let mut world = World::running(1);
    world.machine(1).disk_stalls = true;
    let name = world.write(1, b"a");
    world.run_for(1_000);
    let error = crate::storage::DiskError::Io(None, 5);
    world.tell(1, Event::DiskDone { batch: u64::MAX, result: Err(error.clone()) });
    world.run_for(1_000);
    assert_eq!(world.machines[&1].halted, Some(Fault::Disk(error)));
    assert_eq!(world.machines[&1].replies[&name], [Outcome::Undetermined]);
    let late = world.write(1, b"b");
    assert_eq!(world.answer(1, late), Outcome::Refused(Refused::Stopping));
    assert_eq!(world.node(1).status().phase, Phase::Halted);
}

#[test]
fn halted_node_does_not_answer_the_same_request_twice() {
    let mut world = World::running(1);
    let error = crate::storage::DiskError::Io(None, 5);
    world.tell(1, Event::DiskDone { batch: u64::MAX, result: Err(error) });
    let id = world.write(1, b"a");
    world.run_for(1_000);
    world.tell(1, Event::Request { id, epoch: 0, deadline: None, request: Request::Unblock });
    world.run_for(1_000);
    assert_eq!(world.machines[&1].replies[&id], [Outcome::Refused(Refused::Stopping)]);
}

#[test]
fn node_answers_pending_requests_before_it_shuts_down() {
    let mut world = World::running(3);
    let leader = world.leader();
    (1..=3).for_each(|id| world.machine(id).disk_stalls = true);
    let name = world.write(leader, b"a");
    world.run_for(1_000);
    world.tell(leader, Event::Stop);
    let late = world.write(leader, b"b");
    world.run_for(1_000);
    assert!(!world.machines[&leader].replies.contains_key(&name), "it may still come to a better end");
    world.run_for(600_000);
    assert_eq!(world.machines[&leader].replies[&name], [Outcome::Undetermined]);
    assert_eq!(world.machines[&leader].replies[&late], [Outcome::Refused(Refused::Stopping)]);
    assert!(!world.machines[&leader].stopped, "the log lane is busy");
    world.machine(leader).disk_stalls = false;
    world.run_for(1_000);
    assert!(world.machines[&leader].stopped);
}

#[test]
fn row_21_node_halts_if_its_state_digest_differs_from_the_majority() {
    let mut world = World::running(3);
    let (leader, odd) = (world.leader(), world.follower());
    world.write_through(leader, b"a");
    world.run_for(3_000_000);
    assert!(world.machines.values().all(|m| m.halted.is_none()), "equal states are equal");
    world.write_through(leader, b"b");
    world.run_for(10_000);
    let index = world.node(leader).member.as_ref().expect("it runs").replica.context().index;
    for peer in (1..=3).filter(|id| *id != odd) {
        let link = world.link(odd, peer);
        world.inject(odd, link, &PeerMessage::Digest { index, digest: 99 });
    }
    world.run_for(1_000);
    assert_eq!(world.machines[&odd].halted, Some(Fault::Diverged { index }));
}
