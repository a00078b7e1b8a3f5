//! Hashes a state so that equal states agree, in any process and in any build of the program.
//!
//! The bytes of a snapshot would not do. These differences do not count:
//!
//! * The order within a map or a set. Order counts only in a `Vec`, a `VecDeque`, a slice, or a type of `smallvec` or
//!   `indexmap` that the state itself holds. A list that `serialize_with` or `into` makes may have the order of a `HashMap`.
//! * A field that is 0, `false`, `None` or empty, which `skip_serializing_if` may leave out.
//! * The order of fields, the width of numbers, the names of types, and newtypes.
//!
//! Two builds may have different fields. So a fingerprint also has a sum for each field (`sums.rs`).
//!
//! Nodes store and exchange these hashes, so the method is part of the formats.

use alloc::vec::Vec;
use core::ops::Range;

use serde::Serialize;
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::mix;
use super::sums::{Position, Sums};
use super::walk::{Container, Content, Field, Leaf, RustType, Sink, walk, walk_within};
use crate::replica::Fingerprint;
use crate::typed::parts::types::is_collection;
use crate::typed::unused::{Defaults, Member};

/// The estimated nanoseconds for cloning, hashing and freeing one value. Each byte of a string adds one.
const WORK_OF_VALUE: u64 = 50;

/// Returns the fingerprint of `state`. All states that cannot be serialized agree.
pub(in crate::typed) fn fingerprint<T: Serialize + DeserializeOwned>(state: &T) -> Fingerprint {
    Defaults::with(state, |defaults| {
        let mut hasher = Hasher { sums: Some(Sums::new(defaults)), ..Hasher::default() };
        let is_whole = walk(state, &mut hasher).is_ok();
        hasher.finish(is_whole)
    })
}

/// Returns the fingerprint that the tuple of a `format` and a `state` would have.
pub(in crate::typed) fn fingerprint_of_pair<T: Serialize + DeserializeOwned>(
    format: u32,
    state: &T,
) -> Fingerprint {
    Defaults::with(state, |defaults| {
        let mut hasher = Hasher { sums: Some(Sums::new(defaults)), ..Hasher::default() };
        hasher.open(Container::Tuple, Content::Elements, RustType { name: "(_, _)", size: 0, address: 0 });
        let is_whole = walk(&format, &mut hasher).and_then(|()| walk(state, &mut hasher)).is_ok();
        hasher.close();
        hasher.finish(is_whole)
    })
}

/// Tells two values of one type apart.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::typed) struct ValueHash {
    /// For a text, this is its XXH3 hash.
    pub(in crate::typed) content: u64,
    order: u64,
    /// See [`walk_within`].
    pub(in crate::typed) weight: u64,
}

/// Returns the hash of `value`, unless its weight is above `limit`. The limit keeps it cheap to tell a large collection from
/// an empty one.
pub(in crate::typed) fn hash_of_value<T: Serialize + ?Sized>(value: &T, limit: u64) -> Option<ValueHash> {
    let mut hasher = Hasher::default();
    let weight = walk_within(value, &mut hasher, limit).ok().filter(|it| *it <= limit)?;
    Some(ValueHash { content: hasher.result.content, order: hasher.result.order, weight })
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
    /// The Rust type, and the path at which it has first occurred among the open containers.
    origin: (&'static str, u64),
    /// The position of the members, and that of the next value if it is a field. A key of a map has no position.
    position: Option<Position>,
    field: Option<Position>,
}

#[derive(Default)]
struct Hasher<'a> {
    open: Vec<Open>,
    result: Fingerprint,
    sums: Option<Sums<'a>>,
}

impl Hasher<'_> {
    fn finish(self, is_whole: bool) -> Fingerprint {
        if !is_whole {
            return Fingerprint { work: self.result.work, ..Fingerprint::default() };
        }
        Fingerprint { fields: self.sums.map(Sums::finish).unwrap_or_default(), ..self.result }
    }

    /// Returns the position of the value that begins. An element of a collection counts even if it is empty, and so
    /// does a `Some`, unless its content `adds_to_sum` anyway. A build may therefore put an `Option` around a number.
    fn begin_value(&mut self, adds_to_sum: bool) -> Option<Position> {
        let sums = self.sums.as_mut()?;
        let Some(open) = self.open.last_mut() else { return Some(Position::default()) };
        let (position, index) = (open.position?, if open.is_list { open.count } else { 0 });
        let element = match (open.container, open.key) {
            (Container::Map, None) => return None,
            _ if open.field.is_some() => return open.field.take(),
            (Container::Map, Some(key)) => position.in_element(key.content, key.order ^ (index / 2)),
            (Container::Sequence, _) => position.in_element(0, index),
            (Container::Some, _) if !adds_to_sum => position,
            (Container::Some | Container::Struct(_), _) => return Some(position),
            (Container::Tuple, _) if open.origin.0.starts_with('[') => {
                position.in_element(open.count, open.count)
            }
            (Container::Tuple | Container::Variant(..), _) => return Some(position.behind(open.count)),
        };
        sums.add(element, 0);
        Some(element)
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

impl Sink for Hasher<'_> {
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
        if let (Some(position), Some(sums)) = (self.begin_value(hashes.is_filled), &mut self.sums)
            && hashes.is_filled
        {
            sums.add(position, hashes.content);
        }
        self.add(hashes);
    }

    fn open(&mut self, container: Container, _: Content, of: RustType) {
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
        let mut position = self.begin_value(matches!(container, Container::Variant(..)));
        let mut origin = (own, 0);
        if let (Some(position), Some(sums)) = (&mut position, &mut self.sums) {
            // Every recursion passes through a type of the user. With `flatten`, that is a map.
            if !(matches!(container, Container::Some | Container::Sequence)
                || own.starts_with('(')
                || is_collection(own))
                && let Some(outer) = self.open.iter().rfind(|it| it.origin.0 == own)
            {
                position.path = outer.origin.1;
            }
            origin.1 = position.path;
            if let Container::Variant(owner, variant) = container {
                let name = xxh3_64(variant.as_bytes());
                sums.add(*position, name);
                *position = position.behind(name);
                // With `tag` and `content`, an enum is a struct of its own name, whose first field is the variant.
                if let Some(outer) =
                    self.open.last_mut().filter(|it| it.container == Container::Struct(owner))
                {
                    outer.position = outer.position.map(|it| it.behind(name));
                }
            }
        }
        if let Container::Variant(_, variant) = container {
            sum = Hashes::of(xxh3_64(variant.as_bytes()), true);
        }
        let (count, key, field) = (0, None, None);
        self.open.push(Open {
            container,
            sum,
            count,
            key,
            is_list,
            is_converted,
            memory,
            origin,
            position,
            field,
        });
    }

    fn field(&mut self, field: &Field<'_>) {
        let Some(open) = self.open.last_mut() else { return };
        if field.name.is_some() {
            open.key = Some(Hashes::of(field.name_hash, true));
        }
        if let (Some(position), Some(sums)) = (&mut open.position, &mut self.sums) {
            open.field = Some(sums.field(*position, field));
            if let Member::Tag(variant) = field.member {
                *position = position.behind(variant);
            }
        }
    }

    fn skipped_field(&mut self, name: &'static str) {
        if let (Some(position), Some(sums)) = (self.open.last().and_then(|it| it.position), &mut self.sums) {
            sums.skipped_field(position, name);
        }
    }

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
