//! Enumerates the ways to get past one return in the linearizability search: which concurrent operations are
//! placed before the returning operation, and in which order. The enumeration is breadth-first.

use std::collections::{BTreeSet, VecDeque};
use std::hash::Hash;

use super::super::model::Model;
use super::rules::Rules;

/// A sequence of placed operations, and the model state that results from it.
pub(super) struct Path<M> {
    pub(super) placed: Vec<usize>,
    pub(super) state: M,
    pub(super) print: u128,
    /// The state before the last placed operation, if that operation's outcome is unknown. Used to test whether
    /// the operation was needed.
    before_unknown: Option<M>,
    is_closed: bool,
}

impl<M> Path<M> {
    pub(super) const fn new(placed: Vec<usize>, state: M, print: u128) -> Self {
        Self { placed, state, print, before_unknown: None, is_closed: false }
    }
}

/// A breadth-first enumeration of the sequences of operations that place the returning operation, `closing`.
pub(super) struct Window<M> {
    closing: usize,
    candidates: Vec<usize>,
    open: VecDeque<Path<M>>,
    /// Paths that already contain `closing`, because it is a read that matched along the way.
    reached: VecDeque<Path<M>>,
    seen: BTreeSet<u128>,
}

impl<M: Model + Clone + Hash> Window<M> {
    /// Starts enumerating the ways to place some of `candidates` and then `closing`, from the state in `root`.
    /// The caller has already tried to place `closing` alone.
    pub(super) fn new(closing: usize, candidates: Vec<usize>, mut root: Path<M>) -> Self {
        root.is_closed = true;
        let seen = BTreeSet::from([root.print]);
        Self { closing, candidates, open: VecDeque::from([root]), reached: VecDeque::new(), seen }
    }

    /// Returns the next path that places `closing`, or `None` if no path or no budget is left. `is_placed`
    /// marks the operations that the search placed before this window.
    pub(super) fn next(&mut self, rules: &mut Rules<'_, M>, is_placed: &[bool]) -> Option<Path<M>> {
        loop {
            if let Some(path) = self.reached.pop_front() {
                return Some(path);
            }
            let path = self.open.front_mut()?;
            if rules.is_tired() {
                return None;
            }
            if !core::mem::replace(&mut path.is_closed, true) {
                if let Some(path) = extend(path, self.closing, rules) {
                    return Some(path);
                }
                continue;
            }
            if let Some(path) = self.open.pop_front() {
                self.branch(&path, rules, is_placed);
            }
        }
    }

    /// Extends `path` by each eligible candidate in turn, and queues the resulting paths that were not seen
    /// before.
    fn branch(&mut self, path: &Path<M>, rules: &mut Rules<'_, M>, is_placed: &[bool]) {
        for at in 0..self.candidates.len() {
            let call = self.candidates[at];
            let stands = |call: usize| is_placed[call] || path.placed.contains(&call);
            // Identical operations of unknown outcome are interchangeable, so try them only in request order.
            let waits = rules.twin(call).is_some_and(|twin| !stands(twin));
            if call == self.closing || stands(call) || waits {
                continue;
            }
            let Some(mut next) = extend(path, call, rules) else { continue };
            self.absorb(&mut next, rules);
            let set = next.placed.iter().fold(0, |set, &call| set ^ Rules::<M>::print_of(call));
            if !self.seen.insert(next.print ^ set) {
                continue;
            }
            if next.placed.contains(&self.closing) {
                self.reached.push_back(next);
            } else {
                self.open.push_back(next);
            }
        }
    }

    /// Appends to `path` every candidate read whose reply matches its state. Reads do not change the state, so
    /// placing them later could never be better.
    fn absorb(&self, path: &mut Path<M>, rules: &mut Rules<'_, M>) {
        for &call in &self.candidates {
            if !path.placed.contains(&call) && rules.read_fits(&mut path.state, call) {
                path.placed.push(call);
                path.before_unknown = None;
            }
        }
    }
}

/// Returns `path` extended by the write `call`, or `None` if the write's recorded reply is not correct there.
///
/// Also returns `None` if the result would contain a useless operation of unknown outcome. That is the case if
/// `call` has an unknown outcome and changes nothing, or if `path` ends with such an operation and `call` would
/// give the same result without it.
fn extend<M: Model + Clone + Hash>(path: &Path<M>, call: usize, rules: &mut Rules<'_, M>) -> Option<Path<M>> {
    if path.before_unknown.is_some() && rules.call(call).overwrites {
        return None;
    }
    let (state, print) = rules.write(&path.state, call)?;
    let is_unknown = rules.call(call).returned.is_none();
    if is_unknown && print == path.print {
        return None;
    }
    let without = path.before_unknown.as_ref().and_then(|before| rules.write(before, call));
    if without.is_some_and(|(_, without)| without == print) {
        return None;
    }
    let placed = path.placed.iter().copied().chain([call]).collect();
    let before_unknown = is_unknown.then(|| path.state.clone());
    Some(Path { placed, state, print, before_unknown, is_closed: false })
}
