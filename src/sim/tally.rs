//! Named event counters. They show which faults a run encountered, since a passing run proves nothing about a
//! fault that never occurred.

use std::collections::BTreeMap;

/// A set of event counters, keyed by event name.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Tally(BTreeMap<&'static str, u64>);

impl Tally {
    /// Increments the counter named `what`.
    pub fn add(&mut self, what: &'static str) {
        self.add_many(what, 1);
    }

    /// Adds `count` to the counter named `what`. Adding zero creates the counter, so that it is listed with a
    /// count of 0.
    pub fn add_many(&mut self, what: &'static str, count: u64) {
        *self.0.entry(what).or_default() += count;
    }

    /// Returns the value of the counter named `what`, or 0 if there is no such counter.
    pub fn of(&self, what: &str) -> u64 {
        self.0.get(what).copied().unwrap_or(0)
    }

    /// Adds all counters of `other`, such as those of another run, to this tally.
    pub fn merge(&mut self, other: &Self) {
        for (what, count) in &other.0 {
            self.add_many(what, *count);
        }
    }

    /// Returns the name and value of each counter, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        self.0.iter().map(|(what, count)| (*what, *count))
    }
}
