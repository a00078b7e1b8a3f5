//! Tests of the probes for new learners.

use super::*;
use crate::node::embedded::dialling::{LIFETIME, PATIENCE};
use crate::raft::ChangeRefused;

/// Lets `time` pass, and returns the addresses that are probed.
fn probed(machine: &mut Embedded<Tape>, time: Micros) -> Vec<String> {
    connects(&tend_members(machine, time)).into_iter().map(|it| it.1).collect()
}

fn closes(actions: &[Action<Tape>]) -> Vec<LinkId> {
    actions.iter().filter_map(|it| if let Action::Close(link) = it { Some(*link) } else { None }).collect()
}

/// Begins to add `count` learners from node 2 on, and returns the links of their probes.
fn greet(machine: &mut Embedded<Tape>, count: u64) -> Vec<LinkId> {
    for id in 2..2 + count {
        machine.add_learner(id, NodeId(id), address(id));
    }
    connects(&tend_members(machine, 0)).into_iter().map(|it| it.0).collect()
}

#[test]
fn equal_probe_begins_only_after_the_first_has_had_a_second() {
    for (time, id, at, probes) in [(PATIENCE - 1, 2, 2, 0), (PATIENCE, 2, 2, 1), (0, 3, 2, 1), (0, 2, 3, 1)] {
        let machine = &mut Hosts::of(1)[1];
        greet(machine, 1);
        machine.add_learner(9, NodeId(id), address(at));
        assert_eq!(probed(machine, time), vec![address(at); probes]);
    }
}

#[test]
fn learner_that_refuses_the_connection_is_greeted_five_times_a_second() {
    let machine = &mut Hosts::of(1)[1];
    let link = greet(machine, 1)[0];
    machine.closed(link, "refused");
    assert_eq!([0, 199_999, 1].map(|time| probed(machine, time).len()), [0, 0, 1]);
}

#[test]
fn probe_is_given_up_after_its_lifetime_or_as_the_oldest_of_too_many() {
    let machine = &mut Hosts::of(1)[1];
    let links = greet(machine, 65);
    assert_eq!(closes(&tend_members(machine, 0)), links[..1]);
    assert!(closes(&tend_members(machine, LIFETIME - 1)).is_empty());
    assert_eq!(closes(&tend_members(machine, 1)), links[1..]);
}

#[test]
fn failure_of_a_probe_ends_only_that_probe_and_is_explained() {
    let ping = PeerMessage::Ping(1).seal(|_| Default::default()).0.concat();
    for (is_connected, bytes, reason) in [
        (false, &[][..], "\": reset"),
        (true, &[], "it has closed the connection without an answer"),
        (true, &[0xff; 16], "it speaks another protocol"),
        (true, &ping, "its answer cannot be read"),
    ] {
        let machine = &mut Hosts::of(1)[1];
        let link = greet(machine, 2)[1];
        if is_connected {
            machine.connected(link);
            machine.receive(link, bytes);
        }
        machine.closed(link, "reset");
        let actions = tend_members(machine, 0);
        assert_eq!(closes(&actions), [link]);
        let Some(Action::Warn(text)) = actions.last() else { panic!("{actions:?}") };
        assert!(text.starts_with("cannot connect to node 3") && text.contains(reason), "{text}");
    }
}

#[test]
fn refusal_ends_a_leave_once_it_is_unlikely_to_pass() {
    let machine = &mut Hosts::of(2)[2];
    for (why, time) in [
        (Refused::DiskFull, 0),
        (Refused::Change(ChangeRefused::NoChange), 0),
        (Refused::Change(ChangeRefused::CouldNotCommit { reachable: 1, needed: 2 }), 4 * 900_000 + 1),
        (Refused::Change(ChangeRefused::TooEarly), TIMEOUT),
    ] {
        machine.leave(1);
        tend_members(machine, 0);
        machine.node.belonging.note_refusal(why);
        if time > 0 {
            assert_eq!(endings(tend_members(machine, time - 1)), []);
        }
        assert_eq!(endings(tend_members(machine, time.min(1))), [(1, refused(why))]);
        assert_eq!(machine.node.belonging.application(&machine.node.promises, machine.node.scene()), None);
    }
}

#[test]
fn leave_that_times_out_is_undetermined_only_if_the_node_has_applied() {
    // A call in progress keeps the node from applying for two election timeouts.
    for (timeout, error) in [(599_999, CallError::TimedOut), (600_000, CallError::Undetermined)] {
        let machine = &mut Hosts::of(1)[1];
        machine.call_timeout = timeout;
        machine.join_barrier(1, 1);
        machine.leave(2);
        tend_members(machine, 0);
        assert_eq!(endings(tend_members(machine, timeout)), [(2, Err(error))]);
    }
}

#[test]
fn leader_that_leaves_probes_nobody_and_withdraws_its_application_at_a_stop() {
    let machine = &mut Hosts::of(2)[1];
    machine.leave(1);
    assert!(
        probed(machine, 0).is_empty()
            && machine.node.belonging.application(&machine.node.promises, machine.node.scene()).is_some()
    );
    machine.stop();
    tend_members(machine, 0);
    assert_eq!(machine.node.belonging.application(&machine.node.promises, machine.node.scene()), None);
}
