//! Finds the names of a type's variants or fields. A derived `Deserialize` passes them in its first call.

use serde::de::value::Error;
use serde::de::{DeserializeOwned, Deserializer, Error as _, Visitor};

type Names = &'static [&'static str];

/// Returns the variants or the fields of `T` with their aliases, or a word for its kind. Returns nothing for a type that
/// may accept any names, such as a map or an enum with a `tag`.
pub(super) fn of<T: DeserializeOwned>() -> Names {
    let mut names: Names = &[];
    drop(T::deserialize(Listener(&mut names)));
    names
}

struct Listener<'a>(&'a mut Names);

impl Listener<'_> {
    fn hear<T>(self, names: Names) -> Result<T, Error> {
        *self.0 = names;
        Err(Error::custom("only the names were wanted"))
    }
}

macro_rules! kinds {
    ($($kind:literal: $($method:ident)*;)*) => {$($(
        fn $method<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
            self.hear(&[$kind])
        }
    )*)*};
}

impl<'de> Deserializer<'de> for Listener<'_> {
    type Error = Error;

    kinds! {
        "a bool": deserialize_bool;
        "a text": deserialize_char deserialize_str deserialize_string;
        "a list": deserialize_seq deserialize_bytes deserialize_byte_buf;
        "a number": deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128 deserialize_f32
            deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128 deserialize_f64;
    }

    serde::forward_to_deserialize_any!(option unit unit_struct newtype_struct tuple_struct map identifier ignored_any);

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        self.hear(&[])
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, fields: Names, _: V) -> Result<V::Value, Error> {
        self.hear(fields)
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, variants: Names, _: V) -> Result<V::Value, Error> {
        self.hear(variants)
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}
