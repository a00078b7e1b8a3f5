//! Finds the first place at which two serialized values differ, and accepts maps and sets in any order.
//!
//! CBOR writes a `HashSet` and a `Vec` alike, but only the order of the `Vec` matters. So if two arrays differ in their
//! order alone, the user's type is asked: one element is doubled, and the value is deserialized and serialized again. A
//! set drops the duplicate, while a list keeps it and a tuple refuses it. A `BinaryHeap` keeps it too, but is told by
//! not leaving every element in front. Both count as sets here.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::cell::RefCell;

use ciborium::Value;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::notation::{Text, brief, encode, name};

/// The number of elements that are put in front to tell a heap. A heap has its smallest elements at its end.
const PROBES: usize = 256;

/// Compares the values of one Rust type.
pub(super) struct Comparer {
    /// Deserializes a value as that type, and serializes it again.
    round_trip: fn(Value) -> Option<Value>,
    /// Whether the array at a path is a set, for the paths that have been tried.
    sets: RefCell<BTreeMap<String, bool>>,
    ignores_order: bool,
}

impl Comparer {
    pub(super) const fn new(round_trip: fn(Value) -> Option<Value>) -> Self {
        Self { round_trip, sets: RefCell::new(BTreeMap::new()), ignores_order: false }
    }

    /// Returns a comparer that ignores the order of lists too. It asks no type, and so is quick for a large value.
    pub(super) fn of_contents() -> Self {
        Self { ignores_order: true, ..Self::new(|_| None) }
    }

    /// Returns the first difference, such as "`state.total` is 3 and 4" if `root` is "state".
    pub(super) fn difference(&self, root: &str, one: &Value, other: &Value) -> Option<String> {
        let mut walk = Walk { comparer: self, root: one, path: Vec::new() };
        walk.compare(one, other).map(|it| format!("`{root}{it}"))
    }
}

/// Returns a hash that ignores the order of all maps and arrays.
fn fingerprint(value: &Value) -> u64 {
    let mix = |kind, hash: u64| xxh3_64_with_seed(&hash.to_le_bytes(), kind);
    match value {
        Value::Array(items) => mix(1, items.iter().map(fingerprint).fold(0, u64::wrapping_add)),
        Value::Map(pairs) => {
            pairs.iter().map(|(key, it)| mix(fingerprint(key), fingerprint(it))).fold(2, u64::wrapping_add)
        }
        Value::Tag(tag, it) => mix(*tag, fingerprint(it)),
        scalar => xxh3_64_with_seed(&encode(scalar), 0),
    }
}

struct Walk<'a> {
    comparer: &'a Comparer,
    root: &'a Value,
    /// The way from the root to the current value. Each step has a position, and within a map also its key.
    path: Vec<(usize, Option<&'a Value>)>,
}

impl<'a> Walk<'a> {
    fn compare(&mut self, one: &'a Value, other: &Value) -> Option<String> {
        match (one, other) {
            _ if one == other => None,
            _ if self.comparer.ignores_order && fingerprint(one) == fingerprint(other) => None,
            (Value::Map(ones), Value::Map(others)) => self.compare_maps(ones, others),
            (Value::Array(ones), Value::Array(others)) if ones.len() == others.len() => {
                let mut pairs = ones.iter().zip(others).enumerate();
                let first = pairs.find_map(|(at, (one, other))| self.descend((at, None), one, other))?;
                if self.is_set(ones.len()) {
                    (!self.are_equal_sets(ones, others)).then(|| self.describe(Some(one), Some(other)))
                } else {
                    Some(first)
                }
            }
            // A NaN is not equal to itself.
            _ if fingerprint(one) == fingerprint(other) => None,
            _ => Some(self.describe(Some(one), Some(other))),
        }
    }

    fn descend(&mut self, step: (usize, Option<&'a Value>), one: &'a Value, other: &Value) -> Option<String> {
        self.path.push(step);
        let difference = self.compare(one, other);
        self.path.pop();
        difference
    }

    fn compare_maps(&mut self, ones: &'a [(Value, Value)], others: &[(Value, Value)]) -> Option<String> {
        let mut others: BTreeMap<_, _> = others.iter().map(|pair| (encode(&pair.0), pair)).collect();
        for (at, (key, one)) in ones.iter().enumerate() {
            let Some((_, other)) = others.remove(&encode(key)) else {
                return Some(describe(&(self.place() + &field(key)), Some(one), None));
            };
            if let Some(difference) = self.descend((at, Some(key)), one, other) {
                return Some(difference);
            }
        }
        others
            .into_values()
            .next()
            .map(|(key, other)| describe(&(self.place() + &field(key)), None, Some(other)))
    }

    fn are_equal_sets(&mut self, ones: &'a [Value], others: &[Value]) -> bool {
        let mut candidates = BTreeMap::<u64, Vec<&Value>>::new();
        others.iter().for_each(|it| candidates.entry(fingerprint(it)).or_default().push(it));
        ones.iter().enumerate().all(|(at, one)| {
            let alike = candidates.entry(fingerprint(one)).or_default();
            let found = alike.iter().position(|other| self.descend((at, None), one, other).is_none());
            found.map(|at| alike.swap_remove(at)).is_some()
        })
    }

    /// Returns whether the current value, an array of `len` > 0 elements, is a set.
    fn is_set(&self, len: usize) -> bool {
        if let Some(is_set) = self.comparer.sets.borrow().get(&self.place()) {
            return *is_set;
        }
        let is_whole = |root: &Value| fingerprint(root) == fingerprint(self.root);
        let doubled = self.round_trip(|items| items.insert(0, items[0].clone()));
        let is_set = doubled
            .as_ref()
            .is_some_and(|it| is_whole(it) || (1..len).rev().take(PROBES).any(|at| self.is_reordered(at)));
        // Equal elements can make a heap look like a list, so that verdict is not kept.
        if is_set || doubled.is_none() {
            self.comparer.sets.borrow_mut().insert(self.place(), is_set);
        }
        is_set
    }

    /// Returns whether the user's type changes the order after the element `at` has been put in front.
    fn is_reordered(&self, at: usize) -> bool {
        let order = |items: &mut Vec<Value>| items.iter().map(fingerprint).collect::<Vec<_>>();
        let mut given = Vec::new();
        let root = self.round_trip(|items| {
            items.swap(0, at);
            given = order(items);
        });
        root.and_then(|mut it| self.array_in(&mut it).map(order))
            .is_some_and(|found| found != given && found.iter().all(|it| given.contains(it)))
    }

    /// Changes the current array, and returns what the user's type makes of the root.
    fn round_trip(&self, change: impl FnOnce(&mut Vec<Value>)) -> Option<Value> {
        let mut root = self.root.clone();
        change(self.array_in(&mut root)?);
        (self.comparer.round_trip)(root)
    }

    fn array_in<'b>(&self, root: &'b mut Value) -> Option<&'b mut Vec<Value>> {
        let step = |value: &'b mut Value, (at, key): &(usize, Option<&Value>)| match value {
            Value::Map(pairs) => pairs.iter_mut().find(|it| Some(&it.0) == *key).map(|it| &mut it.1),
            other => other.as_array_mut()?.get_mut(*at),
        };
        self.path.iter().try_fold(root, step)?.as_array_mut()
    }

    fn place(&self) -> String {
        self.path.iter().map(|(at, key)| key.map_or_else(|| format!("[{at}]"), field)).collect()
    }

    fn describe(&self, one: Option<&Value>, other: Option<&Value>) -> String {
        describe(&self.place(), one, other)
    }
}

fn field(key: &Value) -> String {
    name(key).map_or_else(|| format!("[{}]", Text(key)), |name| format!(".{name}"))
}

fn describe(place: &str, one: Option<&Value>, other: Option<&Value>) -> String {
    let [one, other] = [one, other].map(|it| it.map_or_else(|| "missing".into(), |it| brief(Text(it))));
    format!("{place}` is {one} and {other}")
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeSet, BinaryHeap};

    use ciborium::cbor;

    use super::*;

    #[derive(serde::Serialize, serde::Deserialize)]
    struct Graph {
        edges: BTreeSet<(u8, u8)>,
        queues: BTreeMap<u8, Vec<u8>>,
    }

    fn difference(edges: [(u8, u8); 3], queues: Value) -> Option<String> {
        let comparer = Comparer::new(|it| Value::serialized(&it.deserialized::<Graph>().ok()?).ok());
        let one = cbor!({ "edges" => [[1, 2], [2, 1], [3, 4]], "queues" => { 1 => [5, 6], 2 => [] } });
        comparer.difference("state", &one.unwrap(), &cbor!({ "edges" => edges, "queues" => queues }).unwrap())
    }

    #[test]
    fn layout_of_a_heap_does_not_matter() {
        let comparer = Comparer::new(|it| Value::serialized(&it.deserialized::<BinaryHeap<u8>>().ok()?).ok());
        let differs = |other: [u8; 3]| {
            comparer.difference("", &cbor!([5, 3, 5]).unwrap(), &cbor!(other).unwrap()).is_some()
        };
        assert!(!differs([5, 5, 3]) && differs([5, 3, 3]));
    }

    #[test]
    fn order_matters_in_lists_and_tuples_but_not_in_sets_and_maps() {
        let (edges, queues) = ([(2, 1), (3, 4), (1, 2)], cbor!({ 2 => [], 1 => [5, 6] }).unwrap());
        assert_eq!(difference(edges, queues.clone()), None);
        assert!(difference([(2, 1), (4, 3), (1, 2)], queues).unwrap().starts_with("`state.edges` is"));
        for (queues, expected) in [
            (cbor!({ 1 => [6, 5], 2 => [] }), "`state.queues[1][0]` is 5 and 6"),
            (cbor!({ 1 => [5, 6] }), "`state.queues[2]` is [] and missing"),
            (cbor!({ 1 => [5, 6], 2 => [], 3 => [7] }), "`state.queues[3]` is missing and [7]"),
        ] {
            assert_eq!(difference(edges, queues.unwrap()).unwrap(), expected);
        }
    }
}
