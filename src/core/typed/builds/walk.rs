//! Turns a value into a series of events, each with the Rust type that has caused it. Serde alone does not tell a
//! `Vec` from a `HashSet`, or the tag of an enum from a `String`.

use serde::ser::{self, Serialize};

use crate::typed::problem::Problem;
use crate::typed::shape::TOO_DEEP;

/// A limit on recursion, which is above the depth of any value that ciborium decodes.
const MAX_DEPTH: u16 = 800;

type Name = &'static str;
type Done = Result<(), Problem>;

#[derive(Clone, Copy)]
pub(super) enum Leaf<'a> {
    Null,
    Bool(bool),
    /// Whether the number is negative, and its magnitude as CBOR counts it.
    Integer(bool, u128),
    Float(f64),
    Text(&'a str),
    Bytes(&'a [u8]),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Container {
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

#[derive(Clone, Copy)]
pub(super) struct RustType {
    pub(super) name: Name,
    pub(super) size: usize,
    /// Where the value is, which shows whether it is a part of another value.
    pub(super) address: usize,
}

pub(super) trait Sink {
    fn leaf(&mut self, leaf: Leaf<'_>, of: RustType);
    fn open(&mut self, container: Container, of: RustType);
    /// Names the next value.
    fn field(&mut self, name: Name);
    fn skipped_field(&mut self, name: Name);
    fn close(&mut self);
}

/// Passes the events of `value` to `sink`. Fails if its `Serialize` does, or if it is nested too deeply.
pub(super) fn walk<T: Serialize>(value: &T, sink: &mut dyn Sink) -> Done {
    Walk { sink, of: RustType { name: "", size: 0, address: 0 }, depth: 0 }.child(value)
}

struct Walk<'a> {
    sink: &'a mut dyn Sink,
    of: RustType,
    depth: u16,
}

impl Walk<'_> {
    fn child<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        let address = core::ptr::from_ref(value).addr();
        let of = RustType { name: core::any::type_name::<T>(), size: size_of_val(value), address };
        value.serialize(Walk { sink: self.sink, of, depth: self.depth + 1 })
    }

    fn leaf(self, leaf: Leaf<'_>) -> Done {
        self.sink.leaf(leaf, self.of);
        Ok(())
    }

    fn open(self, container: Container) -> Result<Self, Problem> {
        if self.depth > MAX_DEPTH {
            return Err(Problem::new(TOO_DEEP));
        }
        self.sink.open(container, self.of);
        Ok(self)
    }

    fn close(self) -> Done {
        self.sink.close();
        Ok(())
    }

    fn wrap<T: Serialize + ?Sized>(self, container: Container, value: &T) -> Done {
        let mut inner = self.open(container)?;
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
        self.open(Container::Variant(name, variant))?.close()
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
        self.open(Container::Variant(name, variant))
    }

    fn serialize_struct_variant(self, name: Name, _: u32, variant: Name, _: usize) -> Result<Self, Problem> {
        self.open(Container::Variant(name, variant))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self, Problem> {
        self.open(Container::Sequence)
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, Problem> {
        self.open(Container::Tuple)
    }

    fn serialize_tuple_struct(self, _: Name, _: usize) -> Result<Self, Problem> {
        self.open(Container::Tuple)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Self, Problem> {
        self.open(Container::Map)
    }

    fn serialize_struct(self, name: Name, _: usize) -> Result<Self, Problem> {
        self.open(Container::Struct(name))
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

macro_rules! with_elements {
    ($($trait:ident($($method:ident)*))*) => {$(
        impl ser::$trait for Walk<'_> {
            type Ok = ();
            type Error = Problem;

            $(fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
                self.child(value)
            })*

            fn end(self) -> Done {
                self.close()
            }
        }
    )*};
}

with_elements! {
    SerializeSeq(serialize_element) SerializeTuple(serialize_element) SerializeTupleStruct(serialize_field)
    SerializeTupleVariant(serialize_field) SerializeMap(serialize_key serialize_value)
}

macro_rules! with_fields {
    ($($trait:ident)*) => {$(
        impl ser::$trait for Walk<'_> {
            type Ok = ();
            type Error = Problem;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: Name, value: &T) -> Done {
                self.sink.field(name);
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
