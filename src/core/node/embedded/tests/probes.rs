//! Tests of the probes for new learners, and of the applications of nodes that join or leave.

use super::*;
use crate::codec::card::CARD_LEVEL;
use crate::codec::letter::{Content, Decision, Letter};
use crate::codec::peer::LETTER_LEVEL;
use crate::node::belonging::PAUSE;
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

/// Starts node 2 with a seed that is down. Returns the hosts, and the link of a new probe of that seed.
fn joiner() -> (Hosts, LinkId) {
    let mut hosts = Hosts::of(1);
    let config = Config::new(2, [(2, "")], random()).joining(address(2), vec![address(2), address(9)]);
    hosts.start(config, MemoryDisk::default());
    assert_eq!([1, 2].map(|id| hosts[id].members.wake_at), [None, Some(0)]);
    assert!(probed(&mut hosts[2], 0).is_empty(), "the node has not read its disk");
    hosts.run_for(0);
    let probes = connects(&tend_members(&mut hosts[2], PAUSE));
    assert!(matches!(&probes[..], [(_, seed)] if *seed == address(9)), "{probes:?}");
    (hosts, probes[0].0)
}

/// Answers a probe as release 0.1.8 does, with `members` of which node 6 leads.
fn answer_without_a_card(machine: &mut Embedded<Tape>, link: LinkId, members: &[u64]) {
    let content = Content::Decision {
        decision: Decision::Wait("ask the leader".into()),
        leader: Some(NodeId(6)),
        members: members.iter().map(|&id| (NodeId(id), address(id))).collect(),
        card: None,
    };
    let frame = PeerMessage::Letter(Box::new(Letter(content))).seal(|_| Default::default());
    machine.connected(link);
    machine.receive(link, &frame.0.concat());
    tend_members(machine, 0);
    machine.events.clear();
}

#[test]
fn joiner_asks_the_leader_that_an_older_seed_has_named_until_that_leader_fails() {
    let (mut hosts, link) = joiner();
    let machine = &mut hosts[2];
    answer_without_a_card(machine, link, &[5, 6]);
    let probes = connects(&tend_members(machine, PATIENCE));
    assert_eq!(Vec::from_iter(probes.iter().map(|it| it.1.clone())), [9, 6].map(address));
    machine.closed(probes[1].0, "refused");
    assert_eq!(probed(machine, PATIENCE), [address(9)]);
}

#[test]
fn older_seed_that_names_no_members_counts_as_a_stranger() {
    let (mut hosts, link) = joiner();
    answer_without_a_card(&mut hosts[2], link, &[]);
    hosts.step(2);
    assert!(hosts[2].node.obstacle().contains("is not a member"), "{}", hosts[2].node.obstacle());
}

#[test]
fn answer_to_an_application_to_join_is_ignored_once_the_node_leaves() {
    let (mut hosts, link) = joiner();
    let machine = &mut hosts[2];
    machine.leave(1);
    tend_members(machine, 0);
    answer_without_a_card(machine, link, &[6]);
    assert_eq!(probed(machine, PATIENCE), [address(9)]);
}

#[test]
fn leaving_node_probes_its_leader_at_once_but_only_if_that_reads_no_cards() {
    for (has_seeds, level, probes) in
        [(false, LETTER_LEVEL, 1), (true, LETTER_LEVEL, 1), (false, CARD_LEVEL, 0)]
    {
        let machine = &mut Hosts::of(2)[2];
        set_link_level(&mut machine.node, 1, level);
        machine.node.belonging.enrolment.seeds.extend(has_seeds.then(|| address(9)));
        assert!(probed(machine, 0).is_empty());
        assert_eq!(machine.members.wake_at, has_seeds.then_some(machine.now.mono + PATIENCE));
        machine.leave(1);
        assert_eq!(probed(machine, 0), vec![address(1); probes]);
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
        machine.node.belonging.applying.refusal = Some(why);
        if time > 0 {
            assert_eq!(endings(tend_members(machine, time - 1)), []);
        }
        assert_eq!(endings(tend_members(machine, time.min(1))), [(1, refused(why))]);
        assert_eq!(machine.node.application(), None);
    }
}

#[test]
fn leave_that_times_out_is_undetermined_only_if_the_node_has_applied() {
    // A call in progress keeps the node from applying for two election timeouts.
    for (timeout, error) in [(599_999, CallError::TimedOut), (600_000, CallError::Undetermined)] {
        let machine = &mut Hosts::of(1)[1];
        machine.call_timeout = timeout;
        machine.join_barrier(1);
        machine.leave(2);
        tend_members(machine, 0);
        assert_eq!(endings(tend_members(machine, timeout)), [(2, Err(error))]);
    }
}

#[test]
fn leader_that_leaves_probes_nobody_and_withdraws_its_application_at_a_stop() {
    let machine = &mut Hosts::of(2)[1];
    machine.leave(1);
    assert!(probed(machine, 0).is_empty() && machine.node.application().is_some());
    machine.stop();
    tend_members(machine, 0);
    assert_eq!(machine.node.application(), None);
}
