//! Hashes a state so that equal states agree, in any process and in any build of the program.
//!
//! The bytes of a snapshot would not do. These differences do not count:
//!
//! * The order within a map or a set. Order counts only in a `Vec`, a `VecDeque`, a slice, or a type of `smallvec` or
//!   `indexmap` that the state itself holds. A list that `serialize_with` or `into` makes may have the order of a `HashMap`.
//! * A field that is 0, `false`, `None` or empty, so that a new build can add one.
//! * The order of fields, the width of numbers, the names of types, and newtypes.
//!
//! Nodes store and exchange these hashes, so the method is part of the formats.

use alloc::vec::Vec;
use core::ops::Range;

use serde::Serialize;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::mix;
use super::walk::{Container, Leaf, RustType, Sink, walk};
use crate::replica::Fingerprint;

/// The estimated nanoseconds for cloning, hashing and freeing one value. Each byte of a string adds one.
const WORK_OF_VALUE: u64 = 50;

/// Returns the fingerprint of `state`. All states that cannot be serialized agree.
pub(in crate::typed) fn fingerprint<T: Serialize>(state: &T) -> Fingerprint {
    let mut hasher = Hasher::default();
    let is_whole = walk(state, &mut hasher).is_ok();
    hasher.finish(is_whole)
}

/// Returns the fingerprint that the tuple of two values would have.
pub(in crate::typed) fn fingerprint_of_pair<A: Serialize, B: Serialize>(
    first: &A,
    second: &B,
) -> Fingerprint {
    let mut hasher = Hasher::default();
    hasher.open(Container::Tuple, RustType { name: "(_, _)", size: 0, address: 0 });
    let is_whole = walk(first, &mut hasher).and_then(|()| walk(second, &mut hasher)).is_ok();
    hasher.close();
    hasher.finish(is_whole)
}

/// The hashes of one value.
#[derive(Clone, Copy, Default)]
struct Hashes {
    content: u64,
    order: u64,
    is_filled: bool,
}

impl Hashes {
    const fn of(hash: u64, is_filled: bool) -> Self {
        Self { content: hash, order: hash, is_filled }
    }

    /// Adds `value` to a sum, in which it has the place `key`.
    fn add(&mut self, key: Self, value: Self) {
        self.content = self.content.wrapping_add(mix(key.content, value.content));
        self.order = self.order.wrapping_add(mix(key.order, value.order));
    }
}

/// A container whose end has not come yet.
struct Open {
    container: Container,
    sum: Hashes,
    count: u64,
    /// The name or the key of the next value.
    key: Option<Hashes>,
    is_list: bool,
    /// Whether this container, or one around it, was made only for serialization.
    is_converted: bool,
    /// The memory of a struct or an enum. A field that lies elsewhere was made only for serialization.
    memory: Option<Range<usize>>,
}

#[derive(Default)]
struct Hasher {
    open: Vec<Open>,
    result: Fingerprint,
}

impl Hasher {
    fn finish(self, is_whole: bool) -> Fingerprint {
        if is_whole { self.result } else { Fingerprint { work: self.result.work, ..Fingerprint::default() } }
    }

    fn add(&mut self, value: Hashes) {
        self.result.work += WORK_OF_VALUE;
        let Some(open) = self.open.last_mut() else {
            self.result.content = value.content;
            self.result.order = value.order;
            return;
        };
        open.count += 1;
        match (open.container, open.key.take()) {
            (Container::Map, None) => open.key = Some(value),
            (Container::Map, Some(key)) => {
                let position = if open.is_list { open.count - 2 } else { 0 };
                open.sum.add(Hashes { order: key.order ^ position, ..key }, value);
            }
            (_, Some(name)) if value.is_filled => open.sum.add(name, value),
            (_, Some(_)) => {}
            (Container::Some | Container::Struct(_), None) => open.sum = value,
            (Container::Tuple | Container::Variant(..), None) => {
                open.sum.add(Hashes::of(open.count, true), value)
            }
            (Container::Sequence, None) => {
                let order = if open.is_list { open.count - 1 } else { 0 };
                open.sum.add(Hashes { order, ..Hashes::default() }, value);
            }
        }
        open.sum.is_filled |=
            value.is_filled || !matches!(open.container, Container::Struct(_) | Container::Tuple);
    }
}

impl Sink for Hasher {
    fn leaf(&mut self, leaf: Leaf<'_>, _: RustType) {
        let mut of_bytes = |bytes: &[u8], seed| {
            self.result.work += bytes.len() as u64;
            Hashes::of(xxh3_64_with_seed(bytes, seed), !bytes.is_empty())
        };
        let hashes = match leaf {
            Leaf::Null => Hashes::of(mix(1, 0), false),
            Leaf::Bool(value) => Hashes::of(mix(2, value.into()), value),
            Leaf::Integer(is_negative, magnitude) => {
                let high = mix(3 + u64::from(is_negative), (magnitude >> 64) as u64);
                Hashes::of(mix(high, magnitude as u64), is_negative || magnitude > 0)
            }
            // Processors differ in the bits of a NaN.
            Leaf::Float(value) if value.is_nan() => Hashes::of(mix(5, 0), true),
            Leaf::Float(value) => Hashes::of(mix(6, value.to_bits()), value != 0.0),
            Leaf::Text(text) => of_bytes(text.as_bytes(), 0),
            Leaf::Bytes(bytes) => of_bytes(bytes, 1),
        };
        self.add(hashes);
    }

    fn open(&mut self, container: Container, of: RustType) {
        let own = bare(of.name);
        let is_outside = |memory: &Range<usize>| !memory.contains(&of.address);
        let mut is_converted =
            self.open.last().is_some_and(|it| it.is_converted || it.memory.as_ref().is_some_and(is_outside));
        let (mut sum, mut is_list, mut memory) = (Hashes::default(), false, None);
        match container {
            Container::Struct(name) | Container::Variant(name, _) => {
                is_converted |= !own.split('<').next().is_some_and(|path| path.ends_with(name));
                memory = of.name.starts_with(own).then(|| of.address..of.address + of.size);
            }
            Container::Some => is_converted |= !own.starts_with("core::option::"),
            Container::Tuple => is_converted |= !own.starts_with(['(', '[']),
            Container::Map => {
                is_converted |= own.contains("__SerializeWith");
                is_list = !is_converted && own.starts_with("indexmap::");
            }
            Container::Sequence => {
                let lists =
                    ["alloc::vec::", "alloc::collections::vec_deque::", "[", "smallvec::", "indexmap::"];
                // A state owns its data, so a list of references has been collected from elsewhere.
                is_converted |= !lists.iter().any(|it| own.starts_with(it)) || own.contains('&');
                is_list = !is_converted || planted!("order-of-a-set-is-compared");
            }
        }
        if let Container::Variant(_, variant) = container {
            sum = Hashes::of(xxh3_64(variant.as_bytes()), true);
        }
        self.open.push(Open { container, sum, count: 0, key: None, is_list, is_converted, memory });
    }

    fn field(&mut self, name: &'static str) {
        if let Some(open) = self.open.last_mut() {
            open.key = Some(Hashes::of(xxh3_64(name.as_bytes()), true));
        }
    }

    fn skipped_field(&mut self, _: &'static str) {}

    fn close(&mut self) {
        if let Some(open) = self.open.pop() {
            self.result.lists += u64::from(open.is_list && open.count > 1);
            self.add(open.sum);
        }
    }
}

/// Returns the `name` of a type without the pointers around it.
fn bare(mut name: &str) -> &str {
    while let Some(rest) =
        ["&", "alloc::boxed::Box<", "alloc::sync::Arc<"].iter().find_map(|it| name.strip_prefix(it))
    {
        name = rest;
    }
    name.trim_end_matches('>')
}
