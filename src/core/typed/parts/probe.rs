//! Finds out what a type's `Deserialize` expects at a path of fields, without building any value.
//!
//! The probe offers each struct only the next field of the path, and ends with an error that carries its finding. It goes
//! on only while the visitor builds exactly the type that was asked for. That rules out `from`, `try_from`
//! and hand-written code, none of which gets further than its first call. A `deserialize_with` is never called.

use core::any::type_name;
use core::fmt;

use serde::de::value::StrDeserializer;
use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

use super::{Name, types};

/// What is at a path, apart from the newtypes around it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// A derived struct, whose fields may be holes.
    Struct,
    /// A hole.
    Collection,
}

/// The form at a path, with the name of the type that is declared there. `None` stands for any other value.
#[derive(Debug)]
struct Finding(Option<(Form, Name)>);

pub(super) fn find<M: DeserializeOwned>(path: &[&str]) -> Option<(Form, Name)> {
    let root = type_name::<M>();
    M::deserialize(Probe { path, declared: root, expected: root }).err()?.0
}

/// Returns whether the value at `path` is a collection that no code of the user sees while it is decoded.
pub(in crate::typed) fn is_hole<M: DeserializeOwned>(path: &[&str]) -> bool {
    matches!(find::<M>(path), Some((Form::Collection, _)))
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the value was only probed")
    }
}

impl de::StdError for Finding {}

impl de::Error for Finding {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self(None)
    }
}

#[derive(Clone, Copy)]
struct Probe<'a> {
    /// The fields that are left.
    path: &'a [&'a str],
    /// The type of the last field.
    declared: Name,
    /// The type of the last field, or the content of its newtype.
    expected: Name,
}

impl Probe<'_> {
    fn is_derived<'de, V: Visitor<'de>>(&self) -> bool {
        type_name::<V::Value>() == self.expected && types::is_derived(type_name::<V>())
    }

    /// Probes a field, unless a function of the user reads it. Such a function may unwrap the probe's error.
    fn enter<'de, S: DeserializeSeed<'de>, T>(self, seed: S) -> Result<T, Finding> {
        if !types::is_adapter(self.expected) {
            seed.deserialize(self)?;
        }
        Err(Finding(None))
    }
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Finding;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Finding> {
        Err(Finding(None))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Finding> {
        let built = type_name::<V::Value>();
        let is_hole =
            self.path.is_empty() && built == types::pointee(self.expected) && types::is_collection(built);
        Err(Finding(is_hole.then_some((Form::Collection, self.declared))))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Finding> {
        self.deserialize_seq(visitor)
    }

    /// Only as an element does the content of a newtype tell its type.
    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: Name, visitor: V) -> Result<V::Value, Finding> {
        if self.is_derived::<V>() { visitor.visit_seq(self) } else { Err(Finding(None)) }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: Name,
        fields: &'static [Name],
        visitor: V,
    ) -> Result<V::Value, Finding> {
        match self.path.first() {
            None if self.is_derived::<V>() => Err(Finding(Some((Form::Struct, self.declared)))),
            Some(field) if self.is_derived::<V>() && fields.contains(field) => visitor.visit_map(self),
            _ => Err(Finding(None)),
        }
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit unit_struct tuple
        tuple_struct enum identifier ignored_any
    }
}

impl<'de> SeqAccess<'de> for Probe<'_> {
    type Error = Finding;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Finding> {
        Self { expected: type_name::<S::Value>(), ..*self }.enter(seed)
    }
}

impl<'de> MapAccess<'de> for Probe<'_> {
    type Error = Finding;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Finding> {
        let field = self.path.split_off_first().ok_or(Finding(None))?;
        seed.deserialize(StrDeserializer::new(field)).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Finding> {
        let declared = type_name::<S::Value>();
        Self { path: self.path, declared, expected: declared }.enter(seed)
    }
}
