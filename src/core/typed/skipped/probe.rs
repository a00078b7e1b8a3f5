//! Asks a type's `Deserialize` what it reads at a place.
//!
//! Each probe follows one path, and ends with an error that carries its finding. It goes on only
//! through derived code and well-known containers, and builds no value but the earlier members of a
//! tuple. A hand-written `Deserialize` gets an error from its first call, and a `deserialize_with`
//! is never called.

use alloc::vec::Vec;
use core::alloc::Layout;
use core::any::type_name;
use core::fmt;
use core::hash::{Hash, Hasher};

use serde::de::value::StrDeserializer;
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess,
    Visitor,
};

use super::sample::Sample;
use super::{Name, Step};
use crate::replica::Supervisor;
use crate::typed::parts::types;

/// The type at a place, apart from the pointers around it.
#[derive(Debug)]
pub(super) struct Form {
    pub(super) name: Name,
    pub(super) kind: Kind,
    /// The steps to its members. Each alias has a step of its own.
    pub(super) steps: Vec<Step>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Struct(Layout),
    Enum(Layout),
    Variant,
    /// A type that cannot have a skipped field, such as a newtype or a collection.
    Container,
}

/// A member, as its struct, variant or container declares it.
#[derive(Debug)]
pub(super) struct Field {
    pub(super) type_name: Name,
    pub(super) layout: Layout,
    /// The position among the members that are read.
    pub(super) position: usize,
}

/// Probes the types of one state.
pub(super) struct Prober {
    probe: fn(Probe<'_>) -> Option<Finding>,
    root: Name,
    supervisor: Option<Supervisor>,
}

impl Prober {
    pub(super) fn new<M: DeserializeOwned>(supervisor: Option<Supervisor>) -> Self {
        Self { probe: |probe| M::deserialize(probe).err(), root: type_name::<M>(), supervisor }
    }

    pub(super) const fn catches(&self) -> bool {
        self.supervisor.is_some()
    }

    /// Runs code of the user, and ignores its panic if that can be caught.
    pub(super) fn guard(&self, work: &mut dyn FnMut()) {
        match self.supervisor {
            Some(supervisor) => drop(supervisor.catch(work)),
            None => crate::typed::ignore_panic(work),
        }
    }

    pub(super) fn form(&self, path: &[Step]) -> Option<Form> {
        if let Finding::Form(form) = self.find(path, false)? { Some(form) } else { None }
    }

    /// Describes the member at the end of `path`, without calling its `Deserialize`.
    pub(super) fn field(&self, path: &[Step]) -> Option<Field> {
        if let Finding::Field(field) = self.find(path, true)? { Some(field) } else { None }
    }

    fn find(&self, path: &[Step], wants_field: bool) -> Option<Finding> {
        let probe = Probe { path, wants_field, catches: self.catches(), declared: self.root };
        let mut finding = None;
        self.guard(&mut || finding = (self.probe)(probe));
        finding
    }
}

#[derive(Debug)]
pub(super) enum Finding {
    Form(Form),
    Field(Field),
    Other,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Quorate only probes this type for skipped fields; pass this error on")
    }
}

impl de::StdError for Finding {}

impl de::Error for Finding {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self::Other
    }
}

/// Fails unless `V` builds the `declared` type itself, by derived code or as a well-known
/// container. That rules out `from`, `try_from` and hand-written code.
pub(super) fn known<'de, V: Visitor<'de>>(declared: Name) -> Result<(), Finding> {
    check_known(declared, type_name::<V::Value>(), type_name::<V>())
}

fn check_known(declared: Name, built: Name, visitor: Name) -> Result<(), Finding> {
    let is_standard = built.starts_with(['(', '[']) || built.starts_with("core::") || types::is_plain(built);
    let content = types::content(declared, false).name;
    // A slice behind a pointer is read as a `Vec`.
    let is_slice = content.starts_with('[') && built.starts_with("alloc::vec::Vec<");
    let is_known = (built == content || is_slice)
        && (is_standard || types::is_collection(built) || types::is_derived(visitor));
    if is_known || types::is_plain(declared) { Ok(()) } else { Err(Finding::Other) }
}

/// Returns the type within the option that `V` builds.
pub(super) fn within_option<'de, V: Visitor<'de>>() -> Name {
    type_name::<V::Value>().split_once('<').and_then(|it| it.1.strip_suffix('>')).unwrap_or_default()
}

#[derive(Clone, Copy)]
struct Probe<'a> {
    /// The steps that are left.
    path: &'a [Step],
    wants_field: bool,
    /// Whether a panic is harmless.
    catches: bool,
    declared: Name,
}

/// Offers a visitor the member to which `step` leads.
struct Access<'a> {
    probe: Probe<'a>,
    step: Step,
    /// The position of the member that the visitor reads next.
    position: usize,
}

fn positions(len: usize) -> impl Iterator<Item = Step> {
    (0..len).map(Step::Position)
}

impl<'a> Probe<'a> {
    /// Takes the next step into the type that `V` builds, or reports that type if the path ends
    /// here.
    fn open<'de, V: Visitor<'de>>(
        self,
        kind: fn(Layout) -> Kind,
        steps: impl Iterator<Item = Step>,
    ) -> Result<Access<'a>, Finding> {
        known::<V>(self.declared)?;
        let is_derived = types::is_derived(type_name::<V>());
        self.step(if is_derived { kind(Layout::new::<V::Value>()) } else { Kind::Container }, steps.collect())
    }

    fn step(self, kind: Kind, steps: Vec<Step>) -> Result<Access<'a>, Finding> {
        match self.path.split_first() {
            None => Err(Finding::Form(Form { name: types::content(self.declared, false).name, kind, steps })),
            Some((&step, path)) if steps.contains(&step) => {
                Ok(Access { probe: Self { path, ..self }, step, position: 0 })
            }
            Some(_) => Err(Finding::Other),
        }
    }
}

impl<'a> Access<'a> {
    /// Returns the probe for the member, or reports the member if that is asked for.
    fn member(&self, type_name: Name, layout: Layout) -> Result<Probe<'a>, Finding> {
        if self.probe.wants_field && self.probe.path.is_empty() {
            Err(Finding::Field(Field { type_name, layout, position: self.position }))
        } else if types::is_adapter(type_name) {
            Err(Finding::Other)
        } else {
            Ok(Probe { declared: type_name, ..self.probe })
        }
    }

    fn enter<'de, S: DeserializeSeed<'de>, T>(&self, seed: S) -> Result<T, Finding> {
        seed.deserialize(self.member(type_name::<S::Value>(), Layout::new::<S::Value>())?)?;
        Err(Finding::Other)
    }

    fn name(&self) -> Result<StrDeserializer<'static, Finding>, Finding> {
        match self.step {
            Step::Field(name) | Step::Variant(name) => Ok(StrDeserializer::new(name)),
            Step::Position(_) => Err(Finding::Other),
        }
    }
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Finding;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Finding> {
        Err(Finding::Other)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Finding> {
        let access = self.open::<V>(|_| Kind::Container, positions(1))?;
        visitor.visit_some(access.member(within_option::<V>(), Layout::new::<V::Value>())?)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Finding> {
        self.deserialize_tuple(1, visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: Name, visitor: V) -> Result<V::Value, Finding> {
        self.deserialize_tuple(1, visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Finding> {
        visitor.visit_seq(self.open::<V>(|_| Kind::Container, positions(len))?)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: Name,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Finding> {
        visitor.visit_seq(self.open::<V>(Kind::Struct, positions(len))?)
    }

    /// With `flatten`, a derived struct asks for a map too. The probe ends there, because it knows
    /// no key to offer.
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Finding> {
        visitor.visit_map(self.open::<V>(|_| Kind::Container, positions(2))?)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: Name,
        fields: &'static [Name],
        visitor: V,
    ) -> Result<V::Value, Finding> {
        visitor.visit_map(self.open::<V>(Kind::Struct, fields.iter().copied().map(Step::Field))?)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: Name,
        variants: &'static [Name],
        visitor: V,
    ) -> Result<V::Value, Finding> {
        visitor.visit_enum(self.open::<V>(Kind::Enum, variants.iter().copied().map(Step::Variant))?)
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct identifier
        ignored_any
    }
}

impl<'de> SeqAccess<'de> for Access<'_> {
    type Error = Finding;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Finding> {
        if self.step == Step::Position(self.position) {
            return self.enter(seed);
        }
        // A tuple reads its members in their order. A type of the user may panic when its sample
        // fails.
        if !self.probe.catches && !types::is_plain(type_name::<S::Value>()) {
            return Err(Finding::Other);
        }
        self.position += 1;
        Sample::member(None, 0, seed).map(Some)
    }
}

/// Receives the discriminant of an enum without fields.
struct Discriminant(Option<usize>);

impl Hasher for Discriminant {
    fn write_isize(&mut self, value: isize) {
        self.0 = value.try_into().ok();
    }

    fn write(&mut self, _: &[u8]) {}

    fn finish(&self) -> u64 {
        0
    }
}

impl<'de> MapAccess<'de> for Access<'_> {
    type Error = Finding;

    /// A derived struct reads a key into an enum with one variant for each field, which a name
    /// shares with its aliases.
    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Finding> {
        // An enum with `tag` and `content` poses as a struct, but has serde's own type for its keys.
        if type_name::<S::Value>().starts_with("serde") && type_name::<S::Value>().contains("Content") {
            return Err(Finding::Other);
        }
        let (key, mut position) = (seed.deserialize(self.name()?)?, Discriminant(None));
        core::mem::discriminant(&key).hash(&mut position);
        self.position = position.0.ok_or(Finding::Other)?;
        Ok(Some(key))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Finding> {
        self.enter(seed)
    }

    fn next_entry_seed<K: DeserializeSeed<'de>, S: DeserializeSeed<'de>>(
        &mut self,
        key: K,
        value: S,
    ) -> Result<Option<(K::Value, S::Value)>, Finding> {
        if self.step == Step::Position(0) { self.enter(key) } else { self.enter(value) }
    }
}

impl<'de> EnumAccess<'de> for Access<'_> {
    type Error = Finding;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Finding> {
        Ok((seed.deserialize(self.name()?)?, self))
    }
}

impl<'de> VariantAccess<'de> for Access<'_> {
    type Error = Finding;

    fn unit_variant(self) -> Result<(), Finding> {
        self.probe.step(Kind::Variant, Vec::new()).map(drop)
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Finding> {
        self.probe.step(Kind::Variant, positions(1).collect())?.enter(seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Finding> {
        visitor.visit_seq(self.probe.step(Kind::Variant, positions(len).collect())?)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [Name],
        visitor: V,
    ) -> Result<V::Value, Finding> {
        visitor.visit_map(self.probe.step(Kind::Variant, fields.iter().copied().map(Step::Field).collect())?)
    }
}
