//! A user's state that records which writes have run, and whose code takes simulated time.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::panic::{self, AssertUnwindSafe};

use quorate_core::replica::{Context, Supervisor};
use quorate_core::time::Micros;
use quorate_core::typed::Model;

std::thread_local! {
    /// The time that the user's code has taken at all nodes together.
    static SPENT: Cell<Micros> = const { Cell::new(0) };
    pub(super) static CLONE_COST: Cell<Micros> = const { Cell::new(0) };
}

pub(super) const SUPERVISOR: Supervisor =
    Supervisor::new(|query| panic::catch_unwind(AssertUnwindSafe(query)).err().map(|_| "as asked".into()))
        .stopwatch(|| SPENT.get() * 1_000)
        .pulse(|| Some(SPENT.get() / 4_000));

pub(super) fn spend(time: Micros) {
    SPENT.set(SPENT.get() + time);
}

/// Runs `work`, and returns its result and the time that the user's code has taken in it.
pub(super) fn timed<T>(work: impl FnOnce() -> T) -> (T, Micros) {
    let (before, result) = (SPENT.get(), work());
    (result, SPENT.get() - before)
}

/// The position of each write that has run, counted from 1, by the write's id; and the log index of the last write.
#[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
pub(super) struct Ledger(pub(super) BTreeMap<usize, usize>, u64);

/// A model with a table of fixed size takes as long to make as to clone.
impl Default for Ledger {
    fn default() -> Self {
        spend(CLONE_COST.get());
        Self(BTreeMap::new(), 0)
    }
}

impl Clone for Ledger {
    fn clone(&self) -> Self {
        spend(CLONE_COST.get());
        Self(self.0.clone(), self.1)
    }
}

#[derive(serde::Serialize, serde::Deserialize)]
pub(super) enum Command {
    Quick(usize),
    Costly(usize, Micros),
}

#[derive(serde::Serialize, serde::Deserialize)]
pub(super) enum Query {
    Find(usize),
    Count(Micros),
    Panic,
}

impl Model for Ledger {
    type Command = Command;
    type Query = Query;
    /// The number of writes so far, and whether `Find` has found its write.
    type Reply = (usize, bool);

    fn apply(&mut self, context: Context, command: Command) -> Self::Reply {
        assert!(std::mem::replace(&mut self.1, context.index) < context.index, "two writes share an index");
        let (Command::Quick(id) | Command::Costly(id, _)) = command;
        spend(if let Command::Costly(_, cost) = command { cost } else { 1 });
        assert_eq!(self.0.insert(id, self.0.len() + 1), None, "exactly once: write {id} runs again");
        (self.0.len(), false)
    }

    fn query(&self, _: Context, query: Query) -> Self::Reply {
        match query {
            Query::Find(id) => return (self.0.len(), self.0.contains_key(&id)),
            Query::Count(cost) => spend(cost),
            Query::Panic => panic::resume_unwind(Box::new(())),
        }
        (self.0.len(), false)
    }
}
