//! Finds the places of a value with a serializer that writes nothing.
//!
//! The places form a tree, in which a recursive type leads back to its first place. So their number
//! depends on the types, and not on the amount of data. A value that has only types of the standard
//! library is not entered.

use alloc::vec::Vec;
use core::any::type_name;
use core::fmt::{Display, Error};
use core::ops::Index;
use core::{iter, ptr};

use serde::ser::{self, Serialize};

use super::{Name, Step};
use crate::typed::parts::types::{self, Content};

/// A limit on recursion. No deeper value can be encoded.
const MAX_DEPTH: u16 = 512;

pub(super) struct Place {
    pub(super) content: Content,
    /// Whether a value was written as a struct, a tuple struct, or a variant that is like those.
    pub(super) has_fields: bool,
    /// Whether the fields have another order in memory than in the source code.
    pub(super) is_reordered: bool,
    is_plain: bool,
    /// Whether a field of this type lies within its struct. A tag and the wrapper for `with` lie
    /// elsewhere.
    is_in_place: bool,
    parent: Option<(usize, Step)>,
    /// The members, each with its declared type and its place.
    children: Vec<(Step, Name, usize)>,
}

impl Place {
    fn new(name: Name, is_shared: bool, parent: Option<(usize, Step)>) -> Self {
        Self {
            content: types::content(name, is_shared),
            has_fields: false,
            is_reordered: false,
            is_plain: types::is_plain(name),
            is_in_place: name != "str" && !types::is_adapter(name),
            parent,
            children: Vec::new(),
        }
    }

    /// Returns whether a value has written this member, or has left it out by
    /// `skip_serializing_if`.
    pub(super) fn has(&self, step: Step) -> bool {
        self.children.iter().any(|it| it.0 == step)
    }
}

/// The first place is the state itself.
pub(super) struct Places(Vec<Place>);

impl Index<usize> for Places {
    type Output = Place;

    fn index(&self, place: usize) -> &Place {
        &self.0[place]
    }
}

impl Places {
    pub(super) fn new(root: Name) -> Self {
        Self([Place::new(root, false, None)].into())
    }

    pub(super) const fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn path(&self, place: usize) -> Vec<Step> {
        let mut path = Vec::from_iter(self.ancestry(place).filter_map(|it| Some(self[it].parent?.1)));
        path.reverse();
        path
    }

    pub(super) fn walk<M: Serialize>(&mut self, state: &M) {
        self.enter(0, 0, state);
    }

    /// Returns `place` and the places around it.
    fn ancestry(&self, place: usize) -> impl Iterator<Item = usize> {
        iter::successors(Some(place), |it| Some(self[*it].parent?.0))
    }

    fn enter<T: Serialize + ?Sized>(&mut self, place: usize, depth: u16, value: &T) {
        if !self[place].is_plain && depth < MAX_DEPTH {
            // A value that cannot be serialized is reported when it is encoded.
            let _ = value.serialize(Walk { places: self, place, depth, position: 0, address: 0 });
        }
    }

    fn child(&mut self, parent: usize, step: Step, name: Name) -> usize {
        let mut children = self[parent].children.iter();
        match children.find(|it| it.0 == step && (ptr::eq(it.1, name) || it.1 == name)) {
            Some(child) => child.2,
            None => self.add_child(parent, step, name),
        }
    }

    #[cold]
    fn add_child(&mut self, parent: usize, step: Step, name: Name) -> usize {
        let new = Place::new(name, self[parent].content.is_shared, Some((parent, step)));
        let identity = |it: &Content| (it.name, it.is_shared, it.shared_cell);
        let first =
            self.ancestry(parent).filter(|it| identity(&self[*it].content) == identity(&new.content)).last();
        // A variant has the type of its enum, but is a place of its own.
        let place = first.filter(|_| !matches!(step, Step::Variant(_))).unwrap_or_else(|| {
            self.0.push(new);
            self.0.len() - 1
        });
        self.0[parent].children.push((step, name, place));
        place
    }
}

/// The serializer for one value, and for its members.
struct Walk<'a> {
    places: &'a mut Places,
    place: usize,
    depth: u16,
    /// The position of the next member of a tuple.
    position: usize,
    /// The address of the last field.
    address: usize,
}

impl Walk<'_> {
    fn member<T: Serialize + ?Sized>(&mut self, step: Step, value: &T) -> Result<(), Error> {
        let child = self.places.child(self.place, step, type_name::<T>());
        self.places.enter(child, self.depth + 1, value);
        Ok(())
    }

    fn field<T: Serialize + ?Sized>(&mut self, step: Step, value: &T) -> Result<(), Error> {
        let child = self.places.child(self.place, step, type_name::<T>());
        if size_of_val(value) > 0 && self.places[child].is_in_place {
            let address = ptr::from_ref(value).addr();
            self.places.0[self.place].is_reordered |= address < self.address;
            self.address = address;
        }
        self.places.enter(child, self.depth + 1, value);
        Ok(())
    }

    fn next_field<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.position += 1;
        self.field(Step::Position(self.position - 1), value)
    }

    fn variant(self, name: Name) -> Self {
        let place = self.places.child(self.place, Step::Variant(name), self.places[self.place].content.name);
        Self { place, ..self }
    }

    fn with_fields(self) -> Self {
        self.places.0[self.place].has_fields = true;
        self
    }
}

macro_rules! members {
    ($walk:ident, $value:ident; $($trait:ident { $($method:ident($($name:ident)?) => $body:expr;)* $([$other:item])? })*) => {$(
        impl ser::$trait for Walk<'_> {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $($name: Name,)? $value: &T) -> Result<(), Error> {
                let $walk = self;
                $body
            })*

            $($other)?

            fn end(self) -> Result<(), Error> {
                Ok(())
            }
        }
    )*};
}

members! { walk, value;
    SerializeSeq { serialize_element() => walk.member(Step::Position(0), value); }
    SerializeMap {
        serialize_key() => walk.member(Step::Position(0), value);
        serialize_value() => walk.member(Step::Position(1), value);
    }
    SerializeTuple { serialize_element() => walk.next_field(value); }
    SerializeTupleStruct { serialize_field() => walk.next_field(value); }
    SerializeTupleVariant { serialize_field() => walk.next_field(value); }
    SerializeStruct {
        serialize_field(name) => walk.field(Step::Field(name), value);
        [fn skip_field(&mut self, name: Name) -> Result<(), Error> { self.member(Step::Field(name), &()) }]
    }
    SerializeStructVariant {
        serialize_field(name) => walk.field(Step::Field(name), value);
        [fn skip_field(&mut self, name: Name) -> Result<(), Error> { self.member(Step::Field(name), &()) }]
    }
}

macro_rules! leaves {
    ($($method:ident($($type:ty),*))*) => {
        $(fn $method(self, $(_: $type),*) -> Result<(), Error> { Ok(()) })*
    };
}

impl ser::Serializer for Walk<'_> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    leaves! {
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8]) serialize_f32(f32)
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128) serialize_f64(f64)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128) serialize_none()
        serialize_unit() serialize_unit_struct(Name) serialize_unit_variant(Name, u32, Name)
    }

    fn collect_str<T: Display + ?Sized>(self, _: &T) -> Result<(), Error> {
        Ok(())
    }

    fn serialize_some<T: Serialize + ?Sized>(mut self, value: &T) -> Result<(), Error> {
        self.member(Step::Position(0), value)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Result<(), Error> {
        self.serialize_some(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: Name,
        _: u32,
        variant: Name,
        value: &T,
    ) -> Result<(), Error> {
        self.variant(variant).serialize_some(value)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_tuple_struct(self, _: Name, _: usize) -> Result<Self, Error> {
        Ok(self.with_fields())
    }

    fn serialize_struct(self, _: Name, _: usize) -> Result<Self, Error> {
        Ok(self.with_fields())
    }

    fn serialize_tuple_variant(self, _: Name, _: u32, variant: Name, _: usize) -> Result<Self, Error> {
        Ok(self.with_fields().variant(variant).with_fields())
    }

    fn serialize_struct_variant(self, _: Name, _: u32, variant: Name, _: usize) -> Result<Self, Error> {
        Ok(self.with_fields().variant(variant).with_fields())
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}
