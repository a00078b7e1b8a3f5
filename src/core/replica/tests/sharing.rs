//! Tests of the gate through which other threads read the state between two entries.

use alloc::sync::Arc;
use core::cell::RefCell;

use super::cluster::config;
use super::shelf::Shelf;
use super::solo::Solo;
use crate::replica::{Context, Eviction, Gate};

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

#[test]
fn entries_are_applied_behind_a_closed_gate_once_the_last_reader_has_left() {
    for (has_reader, calls) in
        [(false, "open at 2, claim, open at 4"), (true, "open at 2, claim, wait, open at 4")]
    {
        let mut node = Solo::<Shelf>::follower(config(1));
        node.share(&(Arc::new(Recorder { has_reader }) as _));
        node.follow(&["push"; 2]);
        if has_reader {
            assert_eq!(node.applied().index, 2);
            node.finish_task();
        }
        assert_eq!((node.state().items, &*CALLS.take().join(", ")), (2, calls));
    }
}
