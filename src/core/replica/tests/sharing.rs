//! Tests of the gate through which other threads read the state between two entries.

use alloc::sync::Arc;
use core::cell::RefCell;

use super::cluster::config;
use super::shelf::{HEAVY, Shelf};
use super::solo::{Solo, file};
use crate::internal::Eviction;
use crate::replica::{Context, Gate};

thread_local! {
    static CALLS: RefCell<Vec<String>> = RefCell::default();
}

fn note(call: &str) {
    CALLS.with_borrow_mut(|calls| calls.push(call.into()));
}

/// A gate that records its calls. A reader may be inside whenever the state is claimed.
struct Recorder {
    has_reader: bool,
}

impl Gate<Shelf> for Recorder {
    fn open(&self, _: &mut Shelf, context: Context) {
        note(&format!("open at {}", context.index));
    }

    fn claim(&self) -> Option<Eviction> {
        note("claim");
        self.has_reader.then(|| Box::new(|| note("wait")) as _)
    }

    fn close(&self) {
        note("close");
    }
}

fn shared(has_reader: bool) -> Solo<Shelf> {
    let mut node = Solo::follower(config(1));
    node.share(&(Arc::new(Recorder { has_reader }) as _));
    node
}

#[test]
fn entries_are_applied_behind_a_closed_gate_once_the_last_reader_has_left() {
    for (has_reader, calls) in
        [(false, "open at 2, claim, open at 4"), (true, "open at 2, claim, wait, open at 4")]
    {
        let mut node = shared(has_reader);
        node.follow(&["push"; 2]);
        if has_reader {
            assert_eq!(node.applied().index, 2);
            node.finish_task();
        }
        assert_eq!((node.state().items, &*CALLS.take().join(", ")), (2, calls));
    }
}

#[test]
fn gate_stays_closed_from_the_claim_for_a_heavy_entry_until_that_is_applied() {
    let mut node = shared(true);
    node.defer_heavy_work(HEAVY);
    node.follow(&["heavy"]);
    node.finish_task();
    assert!(node.task().is_none(), "only the task that waits for the reader has begun");
    node.pass(0);
    node.finish_task();
    assert_eq!(CALLS.take().join(", "), "open at 2, claim, wait, open at 3");
}

#[test]
fn gate_closes_when_the_state_is_given_up_and_opens_on_its_successor() {
    let mut leader = Solo::<Shelf>::follower(config(1));
    leader.follow(&["push"; 2]);
    let file = file(leader.view().unwrap());
    for (is_dropped, calls) in
        [(false, "open at 2, close, open at 4"), (true, "open at 2, close, close, open at 4")]
    {
        let mut node = shared(true);
        let installed = node.download(&file);
        if is_dropped {
            node.drop_state(&file.0).unwrap();
        }
        node.tell([installed]);
        assert_eq!(CALLS.take().join(", "), calls);
    }
}

#[test]
fn readers_get_one_recess_each_time_that_the_gate_opens() {
    let mut node = shared(false);
    for items in 0..2 {
        let now = node.now;
        node.call_recess(now + 10);
        node.call_recess(now + 20);
        node.follow(&["push"]);
        assert_eq!((node.state().items, node.wake), (items, Some(now + 10)));
        node.pass(10);
        assert_eq!(node.state().items, items + 1);
    }
    CALLS.take();
}
