//! A queue of things that happen later.

use std::collections::VecDeque;

use quorate_core::time::Micros;

/// Items with the same time keep the order in which they were added.
pub struct Agenda<T>(VecDeque<(Micros, T)>);

impl<T> Agenda<T> {
    pub const fn new() -> Self {
        Self(VecDeque::new())
    }

    pub fn push(&mut self, at: Micros, item: T) {
        self.0.insert(self.0.partition_point(|it| it.0 <= at), (at, item));
    }

    pub fn next_at(&self) -> Option<Micros> {
        self.0.front().map(|it| it.0)
    }

    pub fn pop(&mut self) -> Option<T> {
        self.0.pop_front().map(|it| it.1)
    }
}
