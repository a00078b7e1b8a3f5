//! Splits a history into *objects*: groups of keys that can be checked for linearizability independently of
//! each other.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::super::history::{End, HistoryOf, OpId};
use super::super::model::{Model, Part};

/// An independent group of keys, and the operations on these keys.
pub(super) struct Object<M: Model> {
    pub(super) keys: Vec<Bytes>,
    /// The operations on `keys`, in request order.
    pub(super) calls: Vec<Call<M>>,
}

/// The part of an operation that concerns one object.
pub(super) struct Call<M: Model> {
    pub(super) id: OpId,
    pub(super) op: M::Op,
    pub(super) is_read: bool,
    /// Whether the operation is a blind write, whose reply and effect do not depend on the object's previous
    /// state.
    pub(super) overwrites: bool,
    /// The reply for this object, or `None` if it is not known.
    pub(super) reply: Option<M::Reply>,
    pub(super) asked: u64,
    /// The position of the reply in the history's event order, or `None` if the outcome is unknown.
    pub(super) returned: Option<u64>,
}

impl<M: Model> Clone for Call<M> {
    fn clone(&self) -> Self {
        Self { op: self.op.clone(), reply: self.reply.clone(), ..*self }
    }
}

/// A union-find structure that groups the keys that some operation touches together. Each key points to a
/// parent in its set, and the root points to itself.
#[derive(Default)]
struct Sets {
    numbers: BTreeMap<Bytes, usize>,
    parents: Vec<usize>,
}

impl Sets {
    /// Returns the id of `key`. A new key gets the next id, and a set of its own.
    fn number(&mut self, key: &Bytes) -> usize {
        let next = self.parents.len();
        let number = *self.numbers.entry(key.clone()).or_insert(next);
        if number == next {
            self.parents.push(next);
        }
        number
    }

    /// Returns the root of the set that contains the key id `number`, and shortens the path to it.
    fn root(&mut self, mut number: usize) -> usize {
        while self.parents[number] != number {
            self.parents[number] = self.parents[self.parents[number]];
            number = self.parents[number];
        }
        number
    }

    fn join(&mut self, one: usize, other: usize) {
        let (one, other) = (self.root(one), self.root(other));
        self.parents[one.max(other)] = one.min(other);
    }
}

/// Splits a history into independent objects. Omits objects that cannot be checked without the log
/// (`Part::needs_log`).
pub(super) fn objects<M: Model>(history: &HistoryOf<M>) -> Vec<Object<M>> {
    let (mut sets, mut calls, mut left_out) = (Sets::default(), Vec::new(), Vec::new());
    for (id, operation) in history.operations().iter().enumerate() {
        let asked = operation.asked.order;
        let (returned, reply) = match &operation.end {
            End::NotDone => continue,
            End::Unknown => (None, None),
            End::Replied { when, reply } => (Some(when.order), Some(reply)),
        };
        for Part { keys, op, reply, needs_log } in M::parts(&operation.op, reply) {
            let is_read = M::is_read(&op);
            if is_read && reply.is_none() {
                continue;
            }
            let numbers: Vec<usize> = keys.iter().map(|key| sets.number(key)).collect();
            let first = numbers.first().copied();
            numbers.iter().for_each(|&other| sets.join(numbers[0], other));
            if needs_log {
                left_out.push(first);
            }
            let overwrites = M::overwrites(&op);
            calls.push((first, Call { id, op, is_read, overwrites, reply, asked, returned }));
        }
    }
    if left_out.contains(&None) {
        return Vec::new();
    }
    let mut objects: BTreeMap<usize, Object<M>> = BTreeMap::new();
    for (key, number) in core::mem::take(&mut sets.numbers) {
        let object = objects.entry(sets.root(number));
        object.or_insert_with(|| Object { keys: Vec::new(), calls: Vec::new() }).keys.push(key);
    }
    for key in left_out.into_iter().flatten() {
        objects.remove(&sets.root(key));
    }
    for (key, call) in calls {
        match key {
            Some(key) => {
                if let Some(object) = objects.get_mut(&sets.root(key)) {
                    object.add(call);
                }
            }
            None => objects.values_mut().for_each(|object| object.add(call.clone())),
        }
    }
    objects.into_values().collect()
}

impl<M: Model> Object<M> {
    fn add(&mut self, mut call: Call<M>) {
        // In an object with several keys, a blind write leaves the other keys unchanged, so it does not
        // overwrite the whole state.
        call.overwrites &= self.keys.len() == 1;
        self.calls.push(call);
    }
}
