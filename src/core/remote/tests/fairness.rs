use super::watches::watch;
use super::*;
use crate::planted::assert_fails;
use crate::watches::hash;

fn reads(count: u64, query: u8) -> Vec<u8> {
    (1..=count).flat_map(|id| encoded(Question { id, ask: Ask::Read { query: number(query) } })).collect()
}

/// Returns a connection that may have its most calls in progress.
fn warm(rig: &mut Rig) -> LinkId {
    let link = rig.open("");
    for _ in 0..3 {
        rig.send(link, &reads(400, 0));
        while rig.answer(&reply(b"\x01")) > 0 {
            rig.notices(link);
        }
    }
    link
}

fn position(rig: &Rig, query: u8) -> Option<usize> {
    rig.at_node.iter().position(|it| it.1 == Call::Read(number(query)))
}

#[test]
fn new_client_is_welcomed_in_the_next_step_and_served_in_the_next_round() {
    let test = || {
        let mut rig = Rig::new(Access::anyone());
        let crowd = [(); 8].map(|()| warm(&mut rig));
        crowd.iter().for_each(|link| _ = feed(&mut rig.door, *link, &reads(500, 1)));
        let new = rig.open("");
        assert_eq!(rig.at_node.len(), 256);
        rig.ask(new, Ask::Read { query: number(2) });
        assert_eq!(position(&rig, 2), Some(256 + 8 * 16));
        rig.settle();
        assert_eq!(rig.at_node.len(), 4_001);
    };
    test();
    assert_fails("door-serves-all-at-once", test);
}

#[test]
fn many_watches_delay_neither_the_calls_of_their_client_nor_the_watch_of_another() {
    let mut rig = Rig::new(Access::anyone());
    let (greedy, modest) = (rig.open(""), rig.open(""));
    (0..250).for_each(|query| rig.ask(greedy, watch(b"\x01", query)));
    rig.ask(modest, watch(b"\x01", 250));
    while rig.answer(&reply(b"\x01")) > 0 {}
    rig.standing.applied += 1;
    rig.wait(1);
    assert_eq!((rig.at_node.len(), position(&rig, 250)), (64, Some(1)));
    rig.ask(greedy, write(number(2)));
    assert!(rig.at_node[64].1.is_command());
}

#[test]
fn slow_watches_are_read_a_few_at_a_time() {
    let mut rig = Rig::new(Access::anyone());
    let link = rig.open("");
    rig.ask(link, watch(b"\x01", 200));
    rig.answer(&reply(b"\x01"));
    (0..100).for_each(|query| {
        rig.ask(link, Ask::Watch { seen: hash(b"\x01"), wait: 60_000_000, query: number(query) })
    });
    for round in 0..200 {
        assert!(rig.at_node.len() <= if round < 100 { 9 } else { 4 }, "{} reads", rig.at_node.len());
        rig.standing.applied += 1;
        rig.wait(1);
        rig.answer(&reply(b"\x01"));
        rig.notices(link);
    }
    assert!(!rig.at_node.is_empty());
}

#[test]
fn shared_watch_waits_in_the_queue_of_its_least_busy_watcher() {
    for is_first in [true, false] {
        let mut rig = Rig::new(Access::anyone());
        let (greedy, modest) = (rig.open(""), rig.open(""));
        if is_first {
            rig.ask(modest, watch(b"\x01", 250));
        }
        (0..=250).for_each(|query| rig.ask(greedy, watch(b"\x01", query)));
        if is_first {
            while rig.answer(&reply(b"\x01")) > 0 {}
            rig.standing.applied += 1;
            rig.wait(1);
        } else {
            rig.ask(modest, watch(b"\x01", 250));
            rig.answer(&reply(b"\x01"));
        }
        assert!(position(&rig, 250).is_some_and(|at| at < 2));
    }
}
