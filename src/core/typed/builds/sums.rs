//! Adds up the values of a state by their fields, so that two builds can compare the fields that both have.
//!
//! A *path* is the names of the fields and variants that lead to a value, such as `users.cents`. Each value adds a hash to the
//! sum of its path. That hash also covers the keys and list positions on the way, so two users cannot swap their cents unseen.
//! An empty value adds nothing. Where a type contains itself, the paths begin again, so a program has a fixed number of them.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use xxhash_rust::xxh3::xxh3_64;

use super::mix;
use super::walk::Field;
use crate::replica::{FieldSum, FieldUse};
use crate::typed::unused::Defaults;

/// The most paths that a fingerprint lists. A state with more is compared only as a whole.
const MAX_PATHS: usize = 2048;

/// Where a value is within the state.
#[derive(Clone, Copy, Default)]
pub(super) struct Position {
    /// The number of the nearest field's sum.
    sum: u16,
    /// A hash of the path.
    pub(super) path: u64,
    /// Hashes of all steps to the value, without and with its positions in lists.
    content: u64,
    order: u64,
}

impl Position {
    /// Returns the position of an element of a collection.
    pub(super) fn in_element(self, content: u64, order: u64) -> Self {
        Self { content: mix(self.content, content), order: mix(self.order, order), ..self }
    }

    /// Returns the position behind a step that is a part of the path, such as a variant.
    pub(super) fn behind(self, step: u64) -> Self {
        Self { path: mix(self.path, step), ..self.in_element(step, step) }
    }
}

pub(super) struct Sums<'a> {
    defaults: &'a Defaults,
    all: Vec<FieldSum>,
    by_path: BTreeMap<u64, u16>,
}

impl<'a> Sums<'a> {
    pub(super) fn new(defaults: &'a Defaults) -> Self {
        Self {
            defaults,
            all: [FieldSum::new(0, 0, "", FieldUse::NoDefault)].into(),
            by_path: BTreeMap::new(),
        }
    }

    pub(super) fn add(&mut self, at: Position, hash: u64) {
        self.all[usize::from(at.sum)].add(mix(at.content, hash) as u32, mix(at.order, hash) as u32);
    }

    /// Returns the position of a `field` of the struct at `parent`.
    pub(super) fn field(&mut self, parent: Position, field: &Field<'_>) -> Position {
        let at = self.enter(parent, field.name_hash, field.name.unwrap_or("…"));
        let usage = &mut self.all[usize::from(at.sum)].usage;
        if *usage != FieldUse::Used {
            *usage = self.defaults.usage(field.member, field.hash).max(*usage);
        }
        at
    }

    /// Notes that this build knows a field that `skip_serializing_if` has left out.
    pub(super) fn skipped_field(&mut self, parent: Position, name: &'static str) {
        self.enter(parent, xxh3_64(name.as_bytes()), name);
    }

    fn enter(&mut self, parent: Position, name_hash: u64, name: &'static str) -> Position {
        let at = parent.behind(name_hash);
        if self.all.len() > MAX_PATHS {
            return at;
        }
        let sum = *self.by_path.entry(at.path).or_insert_with(|| {
            self.all.push(FieldSum::new(at.path as u32, parent.sum, name, FieldUse::Unused));
            self.all.len() as u16 - 1
        });
        Position { sum, ..at }
    }

    pub(super) fn finish(self) -> Vec<FieldSum> {
        if self.all.len() > MAX_PATHS { Vec::new() } else { self.all }
    }
}
