//! Makes up a small value of a type, so that its `Serialize` can show which fields it writes.
//!
//! The options and collections on one path have one member each, and all others are empty. A number
//! or a `bool` is 1 on that path, and 0 beside it. Like a probe, a sample gives values only to
//! derived code and well-known types. It fails at any other type, which might not accept a made-up
//! value.

use core::any::type_name;

use serde::de::value::StrDeserializer;
use serde::de::{DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor};

use super::probe::{Finding, known, within_option};
use super::{Name, Step};
use crate::typed::parts::types;

/// A limit on recursion, for an enum whose first variant contains the enum.
const MAX_DEPTH: u8 = 64;

#[derive(Clone, Copy)]
pub(super) struct Sample<'a> {
    /// The steps that are left, with positions in place of fields. `None` beside the path.
    path: Option<&'a [Step]>,
    depth: u8,
    declared: Name,
}

/// The members of a value from `position` to `len`.
struct Members<'a> {
    sample: Sample<'a>,
    position: usize,
    len: usize,
}

impl<'a> Sample<'a> {
    pub(super) const fn along(path: &'a [Step], declared: Name) -> Self {
        Self { path: Some(path), depth: 0, declared }
    }

    pub(super) fn member<'de, S: DeserializeSeed<'de>>(
        path: Option<&'a [Step]>,
        depth: u8,
        seed: S,
    ) -> Result<S::Value, Finding> {
        let declared = type_name::<S::Value>();
        if depth >= MAX_DEPTH || types::is_adapter(declared) {
            return Err(Finding::Other);
        }
        seed.deserialize(Self { path, depth: depth + 1, declared })
    }

    /// Returns what is left of the path after `step`, if the path takes that step.
    fn after(&self, step: Step) -> Option<&'a [Step]> {
        self.path?.strip_prefix(&[step])
    }

    fn is_set(&self) -> bool {
        self.path.is_some() || self.declared.contains("NonZero")
    }

    const fn members(self, len: usize) -> Members<'a> {
        Members { sample: self, position: 0, len }
    }
}

macro_rules! leaves {
    ($($($method:ident)* => $visit:expr;)*) => {$($(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Finding> {
            known::<V>(self.declared)?;
            let visit: fn(V, bool) -> Result<V::Value, Finding> = $visit;
            visit(visitor, self.is_set())
        }
    )*)*};
}

impl<'de> Deserializer<'de> for Sample<'_> {
    type Error = Finding;

    leaves! {
        deserialize_bool => V::visit_bool;
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128 deserialize_f32 deserialize_f64
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
            => |visitor, is_set| visitor.visit_u8(is_set.into());
        deserialize_char deserialize_str deserialize_string deserialize_bytes deserialize_byte_buf
            => |visitor, _| visitor.visit_str("a");
        deserialize_unit => |visitor, _| visitor.visit_unit();
    }

    serde::forward_to_deserialize_any!(identifier);

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Finding> {
        Err(Finding::Other)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Finding> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: Name, visitor: V) -> Result<V::Value, Finding> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Finding> {
        known::<V>(self.declared)?;
        if self.path.is_none() {
            return visitor.visit_none();
        }
        visitor.visit_some(Self {
            path: self.after(Step::Position(0)),
            declared: within_option::<V>(),
            ..self
        })
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Finding> {
        self.deserialize_tuple(self.path.is_some().into(), visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Finding> {
        known::<V>(self.declared)?;
        visitor.visit_map(self.members(if self.path.is_some() { 2 } else { 0 }))
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: Name, visitor: V) -> Result<V::Value, Finding> {
        // At the end of the path, the content of a newtype must not be empty either.
        let path = self.path.map(|it| if it.is_empty() { &[Step::Position(0)] } else { it });
        Self { path, ..self }.deserialize_tuple(1, visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Finding> {
        known::<V>(self.declared)?;
        visitor.visit_seq(self.members(len))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: Name,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Finding> {
        self.deserialize_tuple(len, visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: Name,
        fields: &'static [Name],
        visitor: V,
    ) -> Result<V::Value, Finding> {
        self.deserialize_tuple(fields.len(), visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: Name,
        variants: &'static [Name],
        visitor: V,
    ) -> Result<V::Value, Finding> {
        known::<V>(self.declared)?;
        // The first variant is usually the default, which the end of the path must not have.
        let name = match self.path {
            Some([Step::Variant(name), ..]) => Some(name),
            Some(_) => variants.last(),
            None => variants.first(),
        };
        let name = *name.ok_or(Finding::Other)?;
        visitor.visit_enum(Variant(name, Self { path: self.after(Step::Variant(name)), ..self }))
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

impl<'de> SeqAccess<'de> for Members<'_> {
    type Error = Finding;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Finding> {
        if self.position == self.len {
            return Ok(None);
        }
        let path = self.sample.after(Step::Position(self.position));
        self.position += 1;
        Sample::member(path, self.sample.depth, seed).map(Some)
    }
}

impl<'de> MapAccess<'de> for Members<'_> {
    type Error = Finding;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Finding> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Finding> {
        self.next_element_seed(seed)?.ok_or(Finding::Other)
    }
}

struct Variant<'a>(Name, Sample<'a>);

impl<'de> EnumAccess<'de> for Variant<'_> {
    type Error = Finding;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Finding> {
        Ok((seed.deserialize(StrDeserializer::new(self.0))?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_> {
    type Error = Finding;

    fn unit_variant(self) -> Result<(), Finding> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Finding> {
        self.1.members(1).next_value_seed(seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Finding> {
        visitor.visit_seq(self.1.members(len))
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [Name],
        visitor: V,
    ) -> Result<V::Value, Finding> {
        self.tuple_variant(fields.len(), visitor)
    }
}
