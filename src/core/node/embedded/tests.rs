//! Tests of the bounds on links, and of calls within a node of the test cluster. This crate's
//! `tests/simulation` has the rest.

use super::*;
use crate::codec::frame::Frame;
use crate::node::testing::Cluster;
use crate::node::{Event, LinkId};
use crate::raft::NodeId;
use crate::replica::{Outcome, testing::Tape};

fn listening() -> Embedded<Tape> {
    let config = Config::new(1, [(1, "a")], 7 << 100);
    let mut machine = Embedded::new(config, Supervisor::UNGUARDED, Now::new(0, 0)).unwrap();
    assert_eq!(machine.accept(), None, "the node has not read its disk");
    machine.links.is_listening = true;
    machine
}

/// Runs the timers at `now`, and returns the number of links that are closed.
fn closes(machine: &mut Embedded<Tape>, now: Micros) -> usize {
    machine.wake();
    machine.step(Now::new(now, 0)).iter().filter(|it| matches!(it, Action::Close(_))).count()
}

/// Returns a machine with an open link of which its node knows nothing.
fn linked() -> (Embedded<Tape>, LinkId) {
    let mut machine = listening();
    let _: Event<Tape> = machine.links.open(1, None);
    (machine, 1)
}

#[test]
fn handshakes_are_limited_in_number_and_in_time() {
    let mut machine = listening();
    assert_eq!(core::iter::from_fn(|| machine.accept()).take(1_000).count(), 256);
    assert_eq!((closes(&mut machine, 0), machine.deadline()), (0, Some(3_000_000)));
    assert_eq!(closes(&mut machine, 3_000_000), 256);
    assert!(machine.accept().is_some());
}

#[test]
fn link_whose_peer_does_not_read_is_closed() {
    let ((mut machine, link), frame) = (linked(), Frame::seal([vec![0; 1 << 20].into()]));
    let sent = core::iter::from_fn(|| machine.links.send(link, frame.clone(), &mut machine.events));
    let actions: Vec<Action<Tape>> = sent.take(200).collect();
    assert!(actions.len() > 64 && matches!(actions.last(), Some(Action::Close(_))));
    assert!(matches!(machine.events[..], [Event::LinkClosed { .. }]) && machine.output(link).count() == 0);
}

#[test]
fn closing_link_ends_when_its_output_is_written_or_after_a_second() {
    for (written, now) in [(12, 0), (11, 1_000_000)] {
        let (mut machine, link) = linked();
        machine.early.extend(machine.links.send(link, Frame::seal(["last".into()]), &mut machine.events));
        machine.early.extend(machine.links.close(link, 0, &mut machine.events));
        assert_eq!(closes(&mut machine, now / 2), 0);
        machine.written(link, written);
        assert_eq!(closes(&mut machine, now), 1);
    }
}

#[test]
fn calls_within_a_node_end_with_its_crash_and_get_a_new_session_afterwards() {
    let (mut cluster, id) = (Cluster::<Tape>::of(3), NodeId(2));
    assert_eq!(cluster.at(id).call(Call::Write("a".into())), Ok(Outcome::Reply("1".into())));
    let forwarded = cluster.begin(Call::Write("b".into()));
    cluster.crash(id);
    assert_eq!(cluster.finish(forwarded), Err(CallError::Undetermined));
    assert_eq!(cluster.call(Call::Write("c".into())), Err(CallError::Refused(Refused::Stopping)));
    cluster.start(id);
    assert_eq!(cluster.call(Call::Write("d".into())), Ok(Outcome::Reply("3".into())));
}
