//! Tests of the bounds on links, and of the attempts to open them.

use super::*;
use crate::codec::frame::Frame;
use crate::node::embedded::dialling::{LIFETIME, PATIENCE};

fn listening() -> Embedded<Tape> {
    let config = Config::new(1, [(1, "a")], 7 << 100).named("shop");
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
fn written_bytes_do_not_count_towards_the_limit_of_a_link() {
    let ((mut machine, link), frame) = (linked(), Frame::seal([vec![0; 1 << 20].into()]));
    for _ in 0..200 {
        let action: Option<Action<Tape>> = machine.links.send(link, frame.clone(), &mut machine.events);
        assert!(matches!(action, Some(Action::Write { .. })));
        machine.written(link, frame.wire_len());
    }
}

#[test]
fn output_goes_on_after_the_last_written_byte() {
    let (mut machine, link) = linked();
    machine.early.extend(machine.links.send(link, Frame::seal(["last".into()]), &mut machine.events));
    machine.written(link, 9);
    assert_eq!(machine.output(link).collect::<Vec<_>>(), ["ast"]);
    machine.written(link, 3);
    assert_eq!((machine.output(link).count(), closes(&mut machine, 0)), (0, 0));
}

#[test]
fn end_of_the_stream_and_a_damaged_frame_close_a_link() {
    let (mut machine, link) = linked();
    machine.received(link, 0);
    assert!(matches!(machine.events[..], [Event::LinkClosed { error: None, .. }]));
    assert!(machine.input(link).is_none());
    let (mut machine, link) = linked();
    machine.receive(link, &[0xff; 16]);
    assert!(matches!(machine.events[..], [Event::LinkClosed { error: Some(_), .. }]));
    assert_eq!(closes(&mut machine, 0), 1);
}

#[test]
fn link_brings_a_mebibyte_into_a_step_and_asks_for_the_next_step_at_once() {
    let (mut machine, link) = linked();
    let bytes = Frame::seal([vec![0; 2 << 20].into()]).0.concat();
    let mut read = 0;
    while let Some(space) = machine.input(link) {
        space[..4096].copy_from_slice(&bytes[read..][..4096]);
        machine.received(link, 4096);
        read += 4096;
    }
    machine.tend_links(false, &mut Vec::new());
    assert_eq!((read, machine.links.wake_at()), (1 << 20, Some(0)));
    assert!(machine.input(link).is_some());
    machine.tend_links(false, &mut Vec::new());
    assert_eq!(machine.links.wake_at(), None);
}

#[test]
fn only_an_unfinished_frame_is_reported_as_progress() {
    let bytes = Frame::seal(["last".into()]).0.concat();
    for (len, reports) in [(11, 1), (12, 0)] {
        let (mut machine, link) = linked();
        machine.receive(link, &bytes[..len]);
        for _ in 0..3 {
            machine.tend_links(false, &mut Vec::new());
        }
        assert_eq!(
            machine.events.iter().filter(|it| matches!(it, Event::LinkProgress { .. })).count(),
            reports
        );
    }
}

#[test]
fn failed_handshakes_are_hidden_from_the_node_and_warn_once_a_minute() {
    let mut machine = listening();
    for (now, warnings) in [(0, 1), (59_999_999, 0), (60_000_000, 1)] {
        machine.now.mono = now;
        let link = machine.accept().unwrap();
        machine.closed(link, "reset");
        assert_eq!(machine.early.drain(..).filter(|it| matches!(it, Action::Warn(_))).count(), warnings);
        assert!(machine.events.is_empty());
    }
}

/// Lets the node dial its peer 2 at `address`, and returns the link of the attempt if one begins.
fn dial(machine: &mut Embedded<Tape>, address: &str) -> Option<LinkId> {
    machine.dials.begin(NodeId(2), address.into());
    let mut out = Vec::new();
    machine.tend_dials(&mut out);
    out.iter().find_map(|it| if let Action::Connect { link, .. } = it { Some(*link) } else { None })
}

/// Runs the timeouts of the dials at `now`, and returns the links that are closed.
fn dropped_at(machine: &mut Embedded<Tape>, now: Micros) -> Vec<LinkId> {
    let mut out = Vec::new();
    machine.now.mono = now;
    machine.tend_dials(&mut out);
    out.iter().filter_map(|it| if let Action::Close(link) = it { Some(*link) } else { None }).collect()
}

/// Returns a machine whose dial of the address `old` has timed out, and the link of the attempt that goes on.
fn with_slow_attempt() -> (Embedded<Tape>, LinkId) {
    let mut machine = listening();
    let link = dial(&mut machine, "old").unwrap();
    assert!(dropped_at(&mut machine, PATIENCE - 1).is_empty() && machine.events.is_empty());
    assert!(dropped_at(&mut machine, PATIENCE).is_empty());
    assert!(matches!(machine.events.pop(), Some(Event::DialFailed { peer: NodeId(2) })));
    (machine, link)
}

#[test]
fn slow_attempt_decides_only_a_dial_of_its_own_address() {
    for (address, events) in [("old", 1), ("new", 0)] {
        let (mut machine, link) = with_slow_attempt();
        dial(&mut machine, address);
        machine.connected(link);
        assert_eq!(machine.events.iter().filter(|it| matches!(it, Event::LinkOpened { .. })).count(), events);
        let (mut machine, link) = with_slow_attempt();
        dial(&mut machine, address);
        machine.closed(link, "refused");
        assert_eq!(machine.events.iter().filter(|it| matches!(it, Event::DialFailed { .. })).count(), events);
    }
}

#[test]
fn connection_ends_the_other_attempts_at_its_address_only() {
    for (address, is_ended) in [("old", true), ("new", false)] {
        let (mut machine, slow) = with_slow_attempt();
        let link = dial(&mut machine, address).unwrap();
        machine.connected(link);
        assert_eq!(dropped_at(&mut machine, PATIENCE) == [slow], is_ended, "{address}");
    }
}

#[test]
fn late_connection_waits_a_while_for_the_next_dial() {
    for (wait, is_used) in [(2_499_999, true), (2_500_000, false)] {
        let (mut machine, link) = with_slow_attempt();
        machine.connected(link);
        dropped_at(&mut machine, PATIENCE);
        assert_eq!(dropped_at(&mut machine, PATIENCE + wait).is_empty(), is_used);
        assert_eq!(dial(&mut machine, "old").is_none(), is_used);
    }
}

#[test]
fn attempt_is_given_up_after_its_lifetime_and_closed_if_it_still_succeeds() {
    let (mut machine, link) = with_slow_attempt();
    assert_eq!(machine.dials.wake_at(), Some(LIFETIME));
    assert_eq!(dropped_at(&mut machine, LIFETIME), [link]);
    machine.connected(link);
    assert!(machine.events.is_empty() && dropped_at(&mut machine, LIFETIME) == [link]);
}

#[test]
fn handshake_times_out_only_in_a_step_that_runs_the_timers() {
    let (mut machine, mut out) = (listening(), Vec::new());
    machine.accept();
    machine.tend_links(false, &mut out);
    machine.now.mono = 3_000_000;
    machine.tend_links(false, &mut out);
    assert!(out.is_empty());
    assert_eq!(closes(&mut machine, 3_000_000), 1);
}

#[test]
fn link_takes_one_more_frame_when_its_output_has_just_reached_the_limit() {
    let (mut links, mut events) = (crate::node::embedded::links::Links::new(0, false), Vec::new());
    let _: Event<Tape> = links.open(1, None);
    let frame = Frame(vec![bytes::Bytes::from(vec![0; 1 << 20]); 64].into());
    let actions = [(); 3].map(|()| links.send::<Tape, u64>(1, frame.clone(), &mut events));
    assert!(matches!(
        actions,
        [Some(Action::Write { .. }), Some(Action::Write { .. }), Some(Action::Close(1))]
    ));
}

#[test]
fn link_without_output_is_closed_at_once() {
    let (mut machine, link) = linked();
    let action: Option<Action<Tape>> = machine.links.close(link, 0, &mut machine.events);
    assert!(matches!(action, Some(Action::Close(_))));
}

#[test]
fn warnings_about_failed_connections_are_limited_to_the_size_of_a_cluster() {
    let mut machine = listening();
    let warnings = (1..200).filter_map(|id| machine.dials.warn::<Tape, u64>(0, Some(NodeId(id)), "refused"));
    assert_eq!(warnings.count(), crate::raft::MAX_MEMBERS + 1);
}

#[test]
fn link_that_has_brought_all_that_a_step_allows_is_reported_as_progress() {
    let (mut machine, link) = linked();
    for piece in Frame::seal([vec![0; (1 << 20) - FRAME_HEADER].into()]).0.concat().chunks(4096) {
        machine.input(link).unwrap()[..4096].copy_from_slice(piece);
        machine.received(link, 4096);
    }
    machine.tend_links(false, &mut Vec::new());
    assert!(matches!(machine.events[..], [Event::LinkFrame { .. }, Event::LinkProgress { .. }]));
}

#[test]
fn driver_is_told_once_to_listen_and_only_after_the_disk_is_read() {
    let listens = |it: &mut Embedded<Tape>| it.step(it.now).iter().any(|it| matches!(it, Action::Listen));
    let mut hosts = Hosts::of(1);
    hosts.start(founder(2, 2), MemoryDisk::default());
    hosts[1].links.is_listening = false;
    assert_eq!([2, 1, 1].map(|id| listens(&mut hosts[id])), [false, true, false]);
}

#[test]
fn late_connection_to_another_known_address_serves_the_dial_under_its_own_address() {
    let ((mut machine, link), peer) = (with_slow_attempt(), NodeId(2));
    let links = &mut machine.node.network.links;
    links.set_peers([(peer, "old")].into_iter(), &Default::default(), None, 0);
    links.dial_at(peer, "new", 0);
    links.due(0);
    machine.dials.begin(peer, "new".into());
    machine.connected(link);
    assert!(machine.events.is_empty(), "the new address gets its own attempt first");
    machine.tend_dials(&mut Vec::new());
    assert!(matches!(machine.events[..], [Event::LinkOpened { link: opened, .. }] if opened == link));
    assert!(machine.node.network.links.opened(link, Some(peer), 0));
    assert_eq!(machine.node.network.links.dialled_address(link), Some("old"));
}

#[test]
fn failed_dial_is_logged_again_only_after_a_connection() {
    let mut machine = listening();
    for (has_connected, warnings) in [(false, 1), (false, 0), (true, 1)] {
        if has_connected {
            let link = dial(&mut machine, "old").unwrap();
            machine.connected(link);
        }
        let link = dial(&mut machine, "old").unwrap();
        machine.closed(link, "refused");
        assert!(machine.early.iter().any(|it| matches!(it, Action::Close(closed) if *closed == link)));
        assert_eq!(machine.early.drain(..).filter(|it| matches!(it, Action::Warn(_))).count(), warnings);
    }
}

#[test]
fn connection_ends_no_attempt_to_reach_another_peer_at_its_address() {
    let mut machine = listening();
    machine.dials.begin(NodeId(3), "old".into());
    let link = dial(&mut machine, "old").unwrap();
    machine.connected(link);
    assert!(dropped_at(&mut machine, 0).is_empty());
}

#[test]
fn one_write_may_end_within_a_later_frame() {
    let (mut machine, link) = linked();
    for text in ["last", "more"] {
        machine.early.extend(machine.links.send(link, Frame::seal([text.into()]), &mut machine.events));
    }
    machine.written(link, 2 * FRAME_HEADER + 5);
    assert_eq!(machine.output(link).collect::<Vec<_>>(), ["ore"]);
}

#[test]
fn part_of_a_frame_asks_for_a_step() {
    let (mut machine, link) = linked();
    machine.is_stirred = false;
    machine.receive(link, &[1]);
    assert!(machine.has_input());
}
