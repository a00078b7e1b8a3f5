//! Detects values that would silently change in a round trip through CBOR.
//!
//! Different values can have the same encoding. `Some(None)` and `None` are both null, and two variants of an
//! untagged enum may both be a number. A node that loads such a value from a snapshot would differ from the nodes
//! that still have the original.
//!
//! A user's type need not implement `PartialEq`, so this module compares the *shapes* of the two values instead. The
//! shape is everything that a value tells a serializer, except for its numbers and strings: the types, the fields
//! and the variants. The serializer here writes nothing. It reports one *part* for each number, string and
//! container, which is a hash of its type and its place. The place leaves out the position within a list or a map,
//! because a `HashSet` comes back in another order.
//!
//! A type may change its value on purpose while it deserializes itself, for example by removing duplicates. So a
//! change counts only if it has one of the three causes that no author intends: a lost `Some`, a skipped field that
//! comes back with a value, or serde's guess in a type with `flatten`, `tag` or `untagged`.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::fmt;

use serde::ser::{self, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::fields;
use super::problem::Problem;

/// The deepest nesting that ciborium decodes. A deeper value could also overflow the stack while it is encoded.
const MAX_DEPTH: u16 = 256;

pub(super) const TOO_DEEP: &str = "it has more than 256 levels of nesting";
pub(super) const LOST_SOME: &str =
    "a Some(None), Some(()) or Some(null) would come back as None; use an enum";
pub(super) const CHANGED: &str =
    "a value would come back as another; check `untagged`, `flatten` and `skip_serializing_if`";

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Shape {
    /// The sum of the value's parts.
    sum: u64,
    pub(super) nulls_in_some: u64,
    skipped_fields: u64,
}

impl Shape {
    /// Returns the shape of this value and another together.
    pub(super) const fn with(self, other: &Self) -> Self {
        Self {
            sum: self.sum.wrapping_add(other.sum),
            nulls_in_some: self.nulls_in_some + other.nulls_in_some,
            skipped_fields: self.skipped_fields + other.skipped_fields,
        }
    }

    pub(super) const fn hash(&self) -> u64 {
        self.sum
    }

    /// Returns whether a round trip could change a value of this shape by accident. `has_guessed` says that the type
    /// has `flatten`, `tag` or `untagged`.
    pub(super) fn can_be_lost(&self, has_guessed: bool) -> bool {
        has_guessed || self.nulls_in_some > 0 || self.skipped_fields > 0
    }

    /// Returns whether a value of this shape has lost nothing by accident, if it comes back with the shape `decoded`.
    pub(super) fn survives_as(&self, decoded: &Self, has_guessed: bool) -> bool {
        (!has_guessed || self.sum == decoded.sum)
            && self.nulls_in_some <= decoded.nulls_in_some
            && self.skipped_fields <= decoded.skipped_fields
    }
}

/// What is special about a part.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mark {
    Plain,
    /// The part is a null directly within a `Some`.
    NullInSome,
    /// The part is a field that `skip_serializing_if` has left out.
    Skipped,
}

/// Returns the shape of `value`. Fails if the value is too deep, or if its `Serialize` fails.
pub(super) fn of<T: Serialize>(value: &T) -> Result<Shape, Problem> {
    let mut shape = Shape::default();
    walk(value, &mut |part, mark| {
        shape.sum = shape.sum.wrapping_add(part);
        shape.nulls_in_some += u64::from(mark == Mark::NullInSome);
        shape.skipped_fields += u64::from(mark == Mark::Skipped);
        None
    })?;
    Ok(shape)
}

/// Fails like [`of`], and also for a null directly within a `Some`. This is the check for a type that cannot be
/// decoded here.
pub(super) fn refuse_lost_some<T: Serialize>(value: &T) -> Result<(), Problem> {
    walk(value, &mut |_, mark| (mark == Mark::NullInSome).then_some(LOST_SOME))
}

/// Returns the first part of `original` that is missing in `decoded`.
#[cold]
pub(super) fn difference<T: Serialize>(original: &T, decoded: &T) -> Problem {
    let mut counts = BTreeMap::<u64, u64>::new();
    let counted = walk(decoded, &mut |part, _| {
        *counts.entry(part).or_default() += 1;
        None
    });
    let compared = walk(original, &mut |part, mark| match counts.get_mut(&part) {
        Some(count @ 1..) => {
            *count -= 1;
            None
        }
        _ => Some(if mark == Mark::NullInSome { LOST_SOME } else { CHANGED }),
    });
    counted.and(compared).err().unwrap_or_else(|| Problem::new(CHANGED))
}

/// Receives each part. Returns a reason to end the walk.
type Judge<'a> = &'a mut dyn FnMut(u64, Mark) -> Option<&'static str>;

fn walk<T: Serialize>(value: &T, judge: Judge<'_>) -> Result<(), Problem> {
    value.serialize(Walk { judge, place: 0, depth: 0, wrappers: 0, is_in_some: false })
}

#[inline]
fn mix(place: u64, step: u64) -> u64 {
    let product = (place.rotate_left(23) ^ step).wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    product ^ (product >> 32)
}

#[inline]
fn named(place: u64, name: &str) -> u64 {
    mix(place, xxh3_64(name.as_bytes()))
}

/// The serializer for the value at one place.
struct Walk<'a> {
    judge: Judge<'a>,
    place: u64,
    /// The number of containers around the value.
    depth: u16,
    /// The number of options and newtype structs between the value and its container. CBOR does not encode them.
    wrappers: u16,
    is_in_some: bool,
}

impl<'a> Walk<'a> {
    #[inline]
    fn report(&mut self, kind: &str, is_null: bool) -> Result<(), Problem> {
        let mark = if is_null && self.is_in_some { Mark::NullInSome } else { Mark::Plain };
        let verdict = (self.judge)(named(self.place, kind), mark);
        verdict.map_or(Ok(()), |why| Err(Problem::new(why)))
    }

    fn wrapped<T: Serialize + ?Sized>(self, name: &str, value: &T) -> Result<(), Problem> {
        if self.wrappers >= MAX_DEPTH {
            return Err(Problem::new(TOO_DEEP));
        }
        value.serialize(Self { place: named(self.place, name), wrappers: self.wrappers + 1, ..self })
    }

    /// Begins a container of the type `kind`, which is the given `variant` if that type is an enum.
    fn open(mut self, kind: &str, variant: Option<Name>) -> Result<Container<'a>, Problem> {
        if self.depth >= MAX_DEPTH {
            return Err(Problem::new(TOO_DEEP));
        }
        self.place = variant.map_or(self.place, |name| named(self.place, name));
        self.report(kind, false)?;
        Ok(Container { judge: self.judge, place: self.place, depth: self.depth + 1, variant, position: 0 })
    }
}

type Name = &'static str;

macro_rules! leaves {
    ($($method:ident($type:ty))*) => {$(
        #[inline]
        fn $method(mut self, _: $type) -> Result<(), Problem> {
            self.report(stringify!($type), false)
        }
    )*};
}

impl<'a> ser::Serializer for Walk<'a> {
    type Ok = ();
    type Error = Problem;
    type SerializeSeq = Container<'a>;
    type SerializeTuple = Container<'a>;
    type SerializeTupleStruct = Container<'a>;
    type SerializeTupleVariant = Container<'a>;
    type SerializeMap = Container<'a>;
    type SerializeStruct = Container<'a>;
    type SerializeStructVariant = Container<'a>;

    leaves! {
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_f32(f32) serialize_f64(f64)
    }

    fn collect_str<T: fmt::Display + ?Sized>(self, _: &T) -> Result<(), Problem> {
        self.serialize_str("")
    }

    fn serialize_none(mut self) -> Result<(), Problem> {
        self.report("None", true)
    }

    fn serialize_unit(mut self) -> Result<(), Problem> {
        self.report("()", true)
    }

    fn serialize_unit_struct(mut self, name: Name) -> Result<(), Problem> {
        self.report(name, true)
    }

    fn serialize_unit_variant(mut self, name: Name, _: u32, variant: Name) -> Result<(), Problem> {
        self.place = named(self.place, variant);
        self.report(name, false)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Problem> {
        Self { is_in_some: true, ..self }.wrapped("Some", value)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: Name, value: &T) -> Result<(), Problem> {
        self.wrapped(name, value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: Name,
        _: u32,
        variant: Name,
        value: &T,
    ) -> Result<(), Problem> {
        self.open(name, Some(variant))?.member(0, value, |problem| problem)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Container<'a>, Problem> {
        self.open("[]", None)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Container<'a>, Problem> {
        self.open("{}", None)
    }

    fn serialize_tuple(self, _: usize) -> Result<Container<'a>, Problem> {
        self.open("(,)", None)
    }

    fn serialize_tuple_struct(self, name: Name, _: usize) -> Result<Container<'a>, Problem> {
        self.open(name, None)
    }

    fn serialize_struct(self, name: Name, _: usize) -> Result<Container<'a>, Problem> {
        self.open(name, None)
    }

    fn serialize_tuple_variant(
        self,
        name: Name,
        _: u32,
        variant: Name,
        _: usize,
    ) -> Result<Container<'a>, Problem> {
        self.open(name, Some(variant))
    }

    fn serialize_struct_variant(
        self,
        name: Name,
        _: u32,
        variant: Name,
        _: usize,
    ) -> Result<Container<'a>, Problem> {
        self.open(name, Some(variant))
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// The serializer for the members of a list, a map, a tuple, a struct or a variant.
struct Container<'a> {
    judge: Judge<'a>,
    place: u64,
    depth: u16,
    variant: Option<Name>,
    /// The number of elements or entries that have been walked.
    position: u64,
}

const KEY: u64 = 1;
const VALUE: u64 = 2;

impl Container<'_> {
    /// Walks the member that `step` leads to. `locate` adds that member to the path of a problem.
    fn member<T: Serialize + ?Sized>(
        &mut self,
        step: u64,
        value: &T,
        locate: impl FnOnce(Problem) -> Problem,
    ) -> Result<(), Problem> {
        let (place, depth) = (mix(self.place, step), self.depth);
        let walked =
            value.serialize(Walk { judge: &mut *self.judge, place, depth, wrappers: 0, is_in_some: false });
        walked.map_err(|problem| self.variant.into_iter().fold(locate(problem), Problem::in_field))
    }

    fn element<T: Serialize + ?Sized>(&mut self, step: u64, value: &T) -> Result<(), Problem> {
        let position = self.position;
        self.position += 1;
        self.member(step, value, |problem| problem.in_element(position))
    }
}

macro_rules! members {
    ($($trait:ident { $($method:item)* })*) => {$(
        impl ser::$trait for Container<'_> {
            type Ok = ();
            type Error = Problem;

            $($method)*

            fn end(self) -> Result<(), Problem> {
                Ok(())
            }
        }
    )*};
}

macro_rules! tuples {
    ($($trait:ident::$method:ident)*) => {
        members! {$($trait {
            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Problem> {
                self.element(self.position, value)
            }
        })*}
    };
}

macro_rules! structs {
    ($($trait:ident)*) => {
        members! {$($trait {
            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: Name, value: &T) -> Result<(), Problem> {
                self.member(xxh3_64(name.as_bytes()), value, |problem| problem.in_field(name))
            }

            fn skip_field(&mut self, name: Name) -> Result<(), Problem> {
                let Some(why) = (self.judge)(!named(self.place, name), Mark::Skipped) else { return Ok(()) };
                Err(self.variant.into_iter().fold(Problem::new(why).in_field(name), Problem::in_field))
            }
        })*}
    };
}

tuples! { SerializeTuple::serialize_element SerializeTupleStruct::serialize_field SerializeTupleVariant::serialize_field }

structs! { SerializeStruct SerializeStructVariant }

members! {
    SerializeSeq {
        fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Problem> {
            self.element(0, value)
        }
    }
    SerializeMap {
        fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Problem> {
            self.member(KEY, key, |problem| problem.in_element("a key"))
        }

        fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Problem> {
            self.element(VALUE, value)
        }

        fn serialize_entry<K: Serialize + ?Sized, V: Serialize + ?Sized>(
            &mut self,
            key: &K,
            value: &V,
        ) -> Result<(), Problem> {
            self.serialize_key(key)?;
            self.member(VALUE, value, |problem| {
                let mut encoded = Vec::new();
                // The key has just been walked, so it can be encoded.
                let _ = ciborium::into_writer(key, &mut encoded);
                fields::under_key(problem, &encoded)
            })
        }
    }
}
