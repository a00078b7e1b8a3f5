//! Turns a value into a series of events, each with the Rust type that has caused it. Serde alone does not tell a
//! `Vec` from a `HashSet`, or the tag of an enum from a `String`.

use core::cell::Cell;

use serde::ser::{self, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{ValueHash, hash_of_value};
use crate::typed::problem::Problem;
use crate::typed::shape::TOO_DEEP;
use crate::typed::unused::{Member, Owner};

/// A limit on recursion, which is above the depth of any value that ciborium decodes.
const MAX_DEPTH: u16 = 800;

type Name = &'static str;
type Done = Result<(), Problem>;

#[derive(Clone, Copy)]
pub(in crate::typed) enum Leaf<'a> {
    Null,
    Bool(bool),
    /// Whether the number is negative, and its magnitude as CBOR counts it.
    Integer(bool, u128),
    Float(f64),
    Text(&'a str),
    Bytes(&'a [u8]),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::typed) enum Container {
    Some,
    /// The enum and its variant, which has fields, elements or nothing.
    Variant(Name, Name),
    /// A struct with fields, or a newtype with one element.
    Struct(Name),
    Tuple,
    Sequence,
    /// Keys and values alternate.
    Map,
}

/// What a container has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::typed) enum Content {
    Nothing,
    Value,
    Elements,
    Fields,
    /// Keys and values. With `flatten`, some of them are fields.
    Entries,
}

pub(in crate::typed) struct Field<'a> {
    /// `None` for a flattened field, whose name follows as the key of a map.
    pub(in crate::typed) name: Option<Name>,
    pub(in crate::typed) name_hash: u64,
    pub(in crate::typed) member: Member,
    /// Calls [`hash_of_value`] for the field's value.
    pub(in crate::typed) hash: &'a dyn Fn(u64) -> Option<ValueHash>,
}

#[derive(Clone, Copy)]
pub(in crate::typed) struct RustType {
    pub(in crate::typed) name: Name,
    pub(in crate::typed) size: usize,
    /// Where the value is, which shows whether it is a part of another value.
    pub(in crate::typed) address: usize,
}

pub(in crate::typed) trait Sink {
    fn leaf(&mut self, leaf: Leaf<'_>, of: RustType);
    fn open(&mut self, container: Container, content: Content, of: RustType);
    /// Announces the next value.
    fn field(&mut self, field: &Field<'_>);
    fn skipped_field(&mut self, name: Name);
    fn close(&mut self);
}

/// Passes the events of `value` to `sink`. Fails if its `Serialize` does, or if it is nested too deeply.
pub(in crate::typed) fn walk<T: Serialize + ?Sized>(value: &T, sink: &mut dyn Sink) -> Done {
    walk_within(value, sink, u64::MAX).map(drop)
}

/// Like [`walk`], but returns the *weight* of the value, to which a leaf adds 1 and a container 2. The events end once it is
/// above `limit`. An error would end the walk sooner, but a user's `Serialize` may unwrap it.
#[inline]
pub(super) fn walk_within<T: Serialize + ?Sized>(
    value: &T,
    sink: &mut dyn Sink,
    limit: u64,
) -> Result<u64, Problem> {
    let (of, weight) = (RustType { name: "", size: 0, address: 0 }, &Cell::new(0));
    Walk { sink, of, depth: 0, owner: Owner::default(), weight, limit }.child(value).map(|()| weight.get())
}

struct Walk<'a> {
    sink: &'a mut dyn Sink,
    of: RustType,
    depth: u16,
    owner: Owner,
    weight: &'a Cell<u64>,
    limit: u64,
}

impl Walk<'_> {
    /// Adds `weight`, and returns whether the sum is within the limit.
    #[inline]
    fn fits(&self, weight: u64) -> bool {
        self.weight.update(|it| it + weight);
        self.weight.get() <= self.limit
    }

    fn child<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        if !self.fits(0) {
            return Ok(());
        }
        let address = core::ptr::from_ref(value).addr();
        let of = RustType { name: core::any::type_name::<T>(), size: size_of_val(value), address };
        value.serialize(Walk { sink: self.sink, of, depth: self.depth + 1, ..*self })
    }

    fn announce<T: Serialize + ?Sized>(&mut self, name: Option<Name>, name_hash: u64, value: &T) {
        let member = self.owner.next(name_hash, value);
        self.sink.field(&Field { name, name_hash, member, hash: &|limit| hash_of_value(value, limit) });
    }

    fn leaf(self, leaf: Leaf<'_>) -> Done {
        if self.fits(1) {
            self.sink.leaf(leaf, self.of);
        }
        Ok(())
    }

    fn open(self, container: Container, content: Content) -> Result<Self, Problem> {
        if self.depth > MAX_DEPTH {
            return Err(Problem::new(TOO_DEEP));
        } else if self.fits(2) {
            self.sink.open(container, content, self.of);
        }
        Ok(self)
    }

    fn open_struct(self, container: Container, name: Name) -> Result<Self, Problem> {
        Self { owner: Owner::of_struct(self.of.name, name), ..self }.open(container, Content::Fields)
    }

    fn close(self) -> Done {
        if self.fits(0) {
            self.sink.close();
        }
        Ok(())
    }

    fn wrap<T: Serialize + ?Sized>(self, container: Container, value: &T) -> Done {
        let mut inner = self.open(container, Content::Value)?;
        inner.child(value)?;
        inner.close()
    }
}

macro_rules! widen {
    ($to:ident: $($method:ident($type:ty))*) => {$(
        fn $method(self, value: $type) -> Done {
            self.$to(value.into())
        }
    )*};
}

impl ser::Serializer for Walk<'_> {
    type Ok = ();
    type Error = Problem;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    widen!(serialize_i128: serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64));
    widen!(serialize_u128: serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64));
    widen!(serialize_f64: serialize_f32(f32));

    fn serialize_bool(self, value: bool) -> Done {
        self.leaf(Leaf::Bool(value))
    }

    fn serialize_i128(self, value: i128) -> Done {
        self.leaf(Leaf::Integer(value < 0, value.max(!value) as u128))
    }

    fn serialize_u128(self, value: u128) -> Done {
        self.leaf(Leaf::Integer(false, value))
    }

    fn serialize_f64(self, value: f64) -> Done {
        self.leaf(Leaf::Float(value))
    }

    fn serialize_char(self, value: char) -> Done {
        self.leaf(Leaf::Text(value.encode_utf8(&mut [0; 4])))
    }

    fn serialize_str(self, value: &str) -> Done {
        self.leaf(Leaf::Text(value))
    }

    fn serialize_bytes(self, value: &[u8]) -> Done {
        self.leaf(Leaf::Bytes(value))
    }

    fn serialize_none(self) -> Done {
        self.leaf(Leaf::Null)
    }

    fn serialize_unit(self) -> Done {
        self.leaf(Leaf::Null)
    }

    fn serialize_unit_struct(self, _: Name) -> Done {
        self.leaf(Leaf::Null)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Done {
        self.wrap(Container::Some, value)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: Name, value: &T) -> Done {
        self.wrap(Container::Struct(name), value)
    }

    fn serialize_unit_variant(self, name: Name, _: u32, variant: Name) -> Done {
        self.open(Container::Variant(name, variant), Content::Nothing)?.close()
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: Name,
        _: u32,
        variant: Name,
        value: &T,
    ) -> Done {
        self.wrap(Container::Variant(name, variant), value)
    }

    fn serialize_tuple_variant(self, name: Name, _: u32, variant: Name, _: usize) -> Result<Self, Problem> {
        self.open(Container::Variant(name, variant), Content::Elements)
    }

    fn serialize_struct_variant(self, name: Name, _: u32, variant: Name, _: usize) -> Result<Self, Problem> {
        self.open_struct(Container::Variant(name, variant), variant)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self, Problem> {
        self.open(Container::Sequence, Content::Elements)
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, Problem> {
        self.open(Container::Tuple, Content::Elements)
    }

    fn serialize_tuple_struct(self, _: Name, _: usize) -> Result<Self, Problem> {
        self.open(Container::Tuple, Content::Elements)
    }

    fn serialize_map(self, len: Option<usize>) -> Result<Self, Problem> {
        Self { owner: Owner::of_map(self.of.name, len), ..self }.open(Container::Map, Content::Entries)
    }

    fn serialize_struct(self, name: Name, _: usize) -> Result<Self, Problem> {
        self.open_struct(Container::Struct(name), name)
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

macro_rules! with_elements {
    ($($trait:ident($method:ident))*) => {$(
        impl ser::$trait for Walk<'_> {
            type Ok = ();
            type Error = Problem;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
                self.child(value)
            }

            fn end(self) -> Done {
                self.close()
            }
        }
    )*};
}

with_elements! {
    SerializeSeq(serialize_element) SerializeTuple(serialize_element) SerializeTupleStruct(serialize_field)
    SerializeTupleVariant(serialize_field)
}

impl ser::SerializeMap for Walk<'_> {
    type Ok = ();
    type Error = Problem;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Done {
        self.child(key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        self.child(value)
    }

    fn serialize_entry<K: Serialize + ?Sized, V: Serialize + ?Sized>(&mut self, key: &K, value: &V) -> Done {
        if let Some(name_hash) = self.owner.name_in_key(key) {
            self.announce(None, name_hash, value);
        }
        self.child(key)?;
        self.child(value)
    }

    fn end(self) -> Done {
        self.close()
    }
}

macro_rules! with_fields {
    ($($trait:ident)*) => {$(
        impl ser::$trait for Walk<'_> {
            type Ok = ();
            type Error = Problem;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: Name, value: &T) -> Done {
                self.announce(Some(name), xxh3_64(name.as_bytes()), value);
                self.child(value)
            }

            fn skip_field(&mut self, name: Name) -> Done {
                self.sink.skipped_field(name);
                Ok(())
            }

            fn end(self) -> Done {
                self.close()
            }
        }
    )*};
}

with_fields!(SerializeStruct SerializeStructVariant);
