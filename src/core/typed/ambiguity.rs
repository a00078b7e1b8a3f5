//! Detects values that would silently change in a round trip through CBOR.
//!
//! Serde writes `Some(x)` as just `x`, and writes `None`, `()` and unit structs all as null. `Some(None)` and
//! `Some(())` are therefore decoded as `None`. In a snapshot, that would make the node that loads it diverge
//! from the other nodes. The serializer in this module writes nothing: it walks through a value, and fails if
//! it finds a null directly within a `Some`.

use core::fmt;

use serde::ser::{self, Serialize};

/// Returns whether `value` contains a `Some` that would be decoded as `None`.
pub(super) fn is_ambiguous<T: Serialize>(value: &T) -> bool {
    matches!(value.serialize(Walk::OUTSIDE), Err(Stop::Ambiguous))
}

#[derive(Debug)]
enum Stop {
    Ambiguous,
    /// The value's `Serialize` implementation has failed. This is ignored here, because the real serializer
    /// reports the same error.
    Custom,
}

impl fmt::Display for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl ser::StdError for Stop {}

impl ser::Error for Stop {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self::Custom
    }
}

#[derive(Clone, Copy)]
struct Walk {
    /// Whether the current value is directly inside a `Some`, apart from newtype structs, which CBOR does not
    /// encode.
    is_in_some: bool,
}

impl Walk {
    const OUTSIDE: Self = Self { is_in_some: false };

    const fn null(self) -> Result<(), Stop> {
        if self.is_in_some { Err(Stop::Ambiguous) } else { Ok(()) }
    }
}

/// Generates `Serializer` methods that ignore their arguments and return `Ok($result)`.
macro_rules! accept {
    ($output:ty = $result:expr; $($name:ident($($type:ty),*))*) => {$(
        #[inline]
        fn $name(self, $(_: $type),*) -> Result<$output, Stop> {
            Ok($result)
        }
    )*};
}

type Name = &'static str;

impl ser::Serializer for Walk {
    type Ok = ();
    type Error = Stop;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    accept! { () = ();
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_f32(f32) serialize_f64(f64) serialize_unit_variant(Name, u32, Name)
    }

    accept! { Self = Self::OUTSIDE;
        serialize_seq(Option<usize>) serialize_tuple(usize) serialize_map(Option<usize>)
        serialize_tuple_struct(Name, usize) serialize_tuple_variant(Name, u32, Name, usize)
        serialize_struct(Name, usize) serialize_struct_variant(Name, u32, Name, usize)
    }

    fn serialize_none(self) -> Result<(), Stop> {
        self.null()
    }

    fn serialize_unit(self) -> Result<(), Stop> {
        self.null()
    }

    fn serialize_unit_struct(self, _: Name) -> Result<(), Stop> {
        self.null()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Stop> {
        value.serialize(Self { is_in_some: true })
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Result<(), Stop> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: Name,
        _: u32,
        _: Name,
        value: &T,
    ) -> Result<(), Stop> {
        value.serialize(Self::OUTSIDE)
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// Implements serde's traits for compound types (`SerializeSeq`, `SerializeMap` and so on) by checking each
/// element.
macro_rules! members {
    ($($trait:ident: $($method:ident($($name:ty)?))+;)*) => {$(
        impl ser::$trait for Walk {
            type Ok = ();
            type Error = Stop;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? value: &T) -> Result<(), Stop> {
                value.serialize(Self::OUTSIDE)
            })+

            fn end(self) -> Result<(), Stop> {
                Ok(())
            }
        }
    )*};
}

members! {
    SerializeSeq: serialize_element();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeMap: serialize_key() serialize_value();
    SerializeStruct: serialize_field(Name);
    SerializeStructVariant: serialize_field(Name);
}
