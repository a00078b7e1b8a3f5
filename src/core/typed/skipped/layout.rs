//! Finds skipped fields from the types alone, and so also within collections that are still empty.
//!
//! A derived `Deserialize` names the type of each field that it reads. A struct that is larger than those fields, laid out
//! in their order, has another field. Each probe follows one path through the types, and ends with an error that carries
//! its finding. It builds no value, and goes on only through derived code and well-known containers.
//!
//! A hand-written `Deserialize` gets that error from its first call, and may unwrap it. So the probes need a supervisor.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::alloc::Layout;
use core::any::type_name;
use core::fmt;

use serde::de::value::StrDeserializer;
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess,
    Visitor,
};

use super::Name;
use crate::replica::Supervisor;
use crate::typed::parts::types;

/// Returns the name of a struct within `M` that has a skipped field.
pub(super) fn find<M: DeserializeOwned>(supervisor: Supervisor) -> Option<Name> {
    let probe = |path: &[usize], wants_layout| {
        let (probe, mut finding) = (Probe { path, wants_layout, expected: type_name::<M>() }, None);
        supervisor.catch(&mut || finding = M::deserialize(probe).err());
        finding
    };
    let (mut paths, mut seen) = (Vec::from([Vec::new()]), BTreeSet::new());
    while let Some(path) = paths.pop() {
        let Some(Finding::Parent { name, children, whole }) = probe(&path, false) else { continue };
        if name.is_some_and(|name| !seen.insert(name)) {
            continue;
        }
        let children = Vec::from_iter((0..children).map(|child| [&path[..], &[child]].concat()));
        let extended = |so_far: Layout, child: &Vec<usize>| match probe(child, true) {
            Some(Finding::Field(field)) => Some(so_far.extend(field).ok()?.0),
            _ => None,
        };
        if let Some(whole) = whole
            && let Some(fields) = children.iter().try_fold(Layout::new::<()>(), extended)
            && fields.size().next_multiple_of(whole.align()) < whole.size()
        {
            return name;
        }
        paths.extend(children);
    }
    None
}

/// What is at the end of a path.
#[derive(Debug)]
enum Finding {
    /// A type with this many fields, variants or kinds of elements. A variant has no `name`, and only a struct is `whole`.
    Parent {
        name: Option<Name>,
        children: usize,
        whole: Option<Layout>,
    },
    Field(Layout),
    Other,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "Quorate only probes this type for skipped fields, and ignores a panic; pass this error on",
        )
    }
}

impl de::StdError for Finding {}

impl de::Error for Finding {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self::Other
    }
}

#[derive(Clone, Copy)]
struct Probe<'a> {
    /// The position of each remaining step among its siblings.
    path: &'a [usize],
    /// Whether the last step is a field whose layout is asked for.
    wants_layout: bool,
    /// The type that is declared here.
    expected: Name,
}

/// The next step of a probe, with the name of its field or variant.
struct Step<'a>(Probe<'a>, Name);

impl<'a> Probe<'a> {
    /// Takes the next step among `names`, or reports the type that `V` builds if the path ends here.
    fn step<'de, V: Visitor<'de>>(self, names: &[Name], whole: Option<Layout>) -> Result<Step<'a>, Finding> {
        let name = type_name::<V::Value>();
        let is_known = types::is_derived(type_name::<V>())
            || types::is_collection(name)
            || name.starts_with("core::option::Option<");
        if name != types::pointee(self.expected) || !is_known {
            return Err(Finding::Other);
        }
        self.step_within(Some(name), names, whole)
    }

    fn step_within(
        self,
        name: Option<Name>,
        names: &[Name],
        whole: Option<Layout>,
    ) -> Result<Step<'a>, Finding> {
        let parent = Finding::Parent { name, children: names.len(), whole };
        let (child, path) = self.path.split_first().ok_or(parent)?;
        Ok(Step(Self { path, ..self }, names.get(*child).ok_or(Finding::Other)?))
    }

    /// Probes a field or an element, unless a function of the user reads it.
    fn enter<'de, S: DeserializeSeed<'de>, T>(self, seed: S) -> Result<T, Finding> {
        let expected = type_name::<S::Value>();
        if self.wants_layout && self.path.is_empty() {
            return Err(Finding::Field(Layout::new::<S::Value>()));
        }
        if !types::is_adapter(expected) {
            seed.deserialize(Self { expected, ..self })?;
        }
        Err(Finding::Other)
    }
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Finding;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Finding> {
        Err(Finding::Other)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Finding> {
        let Step(probe, _) = self.step::<V>(&[""], None)?;
        let content = type_name::<V::Value>().split_once('<').and_then(|(_, rest)| rest.strip_suffix('>'));
        visitor.visit_some(Self { expected: content.unwrap_or_default(), ..probe })
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Finding> {
        visitor.visit_seq(self.step::<V>(&[""], None)?)
    }

    /// With `flatten`, a derived struct asks for a map too. The probe ends there, because no key is offered.
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Finding> {
        let is_collection = types::is_collection(type_name::<V::Value>());
        visitor.visit_map(self.step::<V>(if is_collection { &[""] } else { &[] }, None)?)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: Name, visitor: V) -> Result<V::Value, Finding> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: Name,
        fields: &'static [Name],
        visitor: V,
    ) -> Result<V::Value, Finding> {
        let whole = types::is_derived(type_name::<V>()).then(Layout::new::<V::Value>);
        visitor.visit_map(self.step::<V>(fields, whole)?)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: Name,
        variants: &'static [Name],
        visitor: V,
    ) -> Result<V::Value, Finding> {
        visitor.visit_enum(self.step::<V>(variants, None)?)
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct tuple
        tuple_struct identifier ignored_any
    }
}

impl<'de> SeqAccess<'de> for Step<'_> {
    type Error = Finding;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Finding> {
        self.0.enter(seed)
    }
}

impl<'de> MapAccess<'de> for Step<'_> {
    type Error = Finding;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Finding> {
        // A collection that asks for its key alone would build that key.
        if self.1.is_empty() {
            return Err(Finding::Other);
        }
        seed.deserialize(StrDeserializer::new(self.1)).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Finding> {
        self.0.enter(seed)
    }

    fn next_entry_seed<K: DeserializeSeed<'de>, S: DeserializeSeed<'de>>(
        &mut self,
        _: K,
        seed: S,
    ) -> Result<Option<(K::Value, S::Value)>, Finding> {
        self.0.enter(seed)
    }
}

impl<'de> EnumAccess<'de> for Step<'_> {
    type Error = Finding;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Finding> {
        Ok((seed.deserialize(StrDeserializer::new(self.1))?, self))
    }
}

impl<'de> VariantAccess<'de> for Step<'_> {
    type Error = Finding;

    fn unit_variant(self) -> Result<(), Finding> {
        Err(Finding::Other)
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Finding> {
        self.0.enter(seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, _: V) -> Result<V::Value, Finding> {
        Err(Finding::Other)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [Name],
        visitor: V,
    ) -> Result<V::Value, Finding> {
        visitor.visit_map(self.0.step_within(None, fields, None)?)
    }
}

#[cfg(test)]
#[allow(dead_code, reason = "only the types are examined")]
mod tests {
    use std::collections::{BTreeMap, VecDeque};
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use serde::Deserialize;

    use super::*;

    fn found<M: DeserializeOwned>() -> Option<Name> {
        find::<M>(Supervisor::new(|work| catch_unwind(AssertUnwindSafe(work)).err().map(|_| String::new())))
    }

    #[derive(Deserialize)]
    struct Group {
        names: Vec<String>,
        #[serde(skip)]
        count: usize,
    }

    #[derive(Deserialize)]
    enum Tree<T> {
        Empty,
        Pair(u8, u8),
        Branch(Box<Tree<T>>),
        Leaf { weight: u8, content: T },
    }

    struct Unwrapping(u8);

    impl<'de> Deserialize<'de> for Unwrapping {
        fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
            Ok(Self(u8::deserialize(from).unwrap()))
        }
    }

    #[test]
    fn skipped_field_is_found_within_containers() {
        #[derive(Deserialize)]
        struct State<T>(Fields<T>);

        #[derive(Deserialize)]
        struct Fields<T> {
            before: Unwrapping,
            content: T,
            after: Unwrapping,
        }

        let all = [
            found::<State<BTreeMap<u64, Group>>>(),
            found::<State<VecDeque<Vec<Option<Box<Group>>>>>>(),
            found::<State<Tree<Group>>>(),
        ];
        assert_eq!(all, [Some(type_name::<Group>()); 3]);
    }

    #[test]
    fn padding_attributes_and_conversions_raise_no_alarm() {
        #[derive(Deserialize)]
        #[repr(C, align(32))]
        struct Padded {
            a: u8,
            #[serde(alias = "old")]
            b: u64,
            c: u8,
            #[serde(with = "serde_bytes")]
            d: Vec<u8>,
            #[serde(deserialize_with = "unreached")]
            e: Group,
            #[serde(default)]
            f: Vec<Padded>,
            g: core::time::Duration,
            h: core::ops::Bound<u8>,
            i: core::ops::Range<u16>,
            j: Converted,
            k: Flat,
        }

        fn unreached<'de, D: Deserializer<'de>>(_: D) -> Result<Group, D::Error> {
            std::process::abort()
        }

        #[derive(Deserialize)]
        struct Flat {
            #[serde(flatten)]
            rest: BTreeMap<String, u8>,
        }

        #[derive(Deserialize)]
        #[serde(from = "Group")]
        struct Converted(usize);

        impl From<Group> for Converted {
            fn from(group: Group) -> Self {
                Self(group.names.len())
            }
        }
        assert_eq!(found::<Vec<Tree<Padded>>>(), None);
    }
}
