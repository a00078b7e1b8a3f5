//! A coordination service, with leases and a feed of its changes.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use quorate_core::time::{Micros, Millis};
use quorate_core::typed::{Cursor, Feed, Page};
use quorate_core::{Context, Model, Typed};
use serde::{Deserialize, Serialize};

use super::{CLONE_COST, State, Writes, spend};

/// The number of changes that the feed keeps. It is small, so that followers fall behind.
pub const KEPT: usize = 8;

std::thread_local! {
    /// The leases that have ended at any node.
    pub static ENDED: RefCell<BTreeSet<usize>> = const { RefCell::new(BTreeSet::new()) };
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Event {
    Written(usize),
    Expired(usize),
}

#[derive(Serialize, Deserialize)]
pub enum Order {
    /// Has the encoding and the reply of the other builds' command.
    Quick(usize),
    /// Takes or renews a lease for this time, and replies whether it has existed.
    Renew(usize, Millis),
    /// Works for this long, and replies with the cluster's time.
    Work(Micros),
}

#[derive(Serialize, Deserialize)]
pub enum Question {
    After(Cursor),
    All,
    /// Works for this long.
    Report(Micros),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    Written(usize),
    Existed(bool),
    Page(Page<Event>),
    All(Vec<Event>, Cursor),
    Time(Millis),
}

/// Stands for data that takes [`CLONE_COST`] to copy.
#[derive(Serialize, Deserialize)]
struct Bulk;

impl Clone for Bulk {
    fn clone(&self) -> Self {
        spend(CLONE_COST.get());
        Self
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Coordinator {
    writes: Writes,
    leases: BTreeMap<usize, Millis>,
    feed: Feed<Event>,
    /// All that the feed has ever had.
    events: Vec<Event>,
    bulk: Bulk,
}

impl Default for Coordinator {
    fn default() -> Self {
        Self {
            writes: Writes::new(),
            leases: BTreeMap::new(),
            feed: Feed::with_capacity(KEPT),
            events: Vec::new(),
            bulk: Bulk,
        }
    }
}

impl Coordinator {
    fn record(&mut self, context: Context, event: Event) {
        self.feed.push(context, event);
        self.events.push(event);
    }
}

impl Model for Coordinator {
    type Command = Order;
    type Query = Question;
    type Reply = Answer;

    const AFTER_OUTAGE: Option<fn(&mut Self, Context, Millis)> =
        Some(|state, _, gap_ms| state.leases.values_mut().for_each(|end| *end += gap_ms));

    fn apply(&mut self, context: Context, order: Order) -> Answer {
        match order {
            Order::Quick(id) => {
                let earlier = self.writes.insert(id, self.writes.len() + 1);
                assert_eq!(earlier, None, "exactly once: write {id} runs again");
                self.record(context, Event::Written(id));
                Answer::Written(self.writes.len())
            }
            Order::Renew(lease, time) => {
                Answer::Existed(self.leases.insert(lease, context.unix_ms + time).is_some())
            }
            Order::Work(time) => {
                spend(time);
                Answer::Time(context.unix_ms)
            }
        }
    }

    fn query(&self, context: Context, question: Question) -> Answer {
        match question {
            Question::After(cursor) => Answer::Page(self.feed.page(cursor, |_| true)),
            Question::All => Answer::All(self.events.clone(), self.feed.cursor()),
            Question::Report(time) => {
                spend(time);
                Answer::Time(context.unix_ms)
            }
        }
    }

    fn next_deadline(&self) -> Option<Millis> {
        self.leases.values().copied().min()
    }

    fn expire(&mut self, context: Context) {
        for (lease, _) in Vec::from_iter(self.leases.extract_if(.., |_, end| *end <= context.unix_ms)) {
            self.record(context, Event::Expired(lease));
            ENDED.with_borrow_mut(|all| all.insert(lease));
        }
    }
}

impl State for Typed<Coordinator> {
    fn writes(&self) -> Writes {
        self.writes.clone()
    }
}
