//! Takes a model apart: passes its structs, its holes with their elements, and all other values to a [`Sink`].
//!
//! A hole must lie within the memory of the model. A collection that `Serialize` builds for the occasion could have another
//! order at the next call, and a snapshot that goes on where the last call has stopped would then lose elements.
//!
//! Parts are values that the state has never had, and the probe is an input that it has never written. A user's own code
//! must see neither. So each value is *scouted* first, by serializing it as it is. It is probed and taken apart only if derived
//! code leads from it to a known collection.

use alloc::vec::Vec;
use core::any::type_name;
use core::ops::Range;
use core::panic::Location;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde::ser::{self, Serializer};
use xxhash_rust::xxh3::xxh3_64;

use super::estimate::{self, Size};
use super::probe::{self, Form};
use super::{Name, types};
use crate::typed::problem::Problem;
use crate::typed::shape::{self, Shape};
use crate::typed::unused::{Defaults, Owner};
use crate::typed::{cbor, fields};

/// A value that is not taken apart.
pub(super) trait Item {
    fn size(&self) -> Size;

    /// Appends the encoding to `out`, and returns the shape.
    fn write(&self, defaults: &Defaults, out: &mut Vec<u8>) -> Result<Shape, Problem>;
}

impl<T: Serialize> Item for T {
    fn size(&self) -> Size {
        estimate::size_of(self)
    }

    fn write(&self, defaults: &Defaults, out: &mut Vec<u8>) -> Result<Shape, Problem> {
        let shape = shape::of(self)?;
        cbor::write(self, Some(defaults), out).map(|()| shape)
    }
}

pub(super) struct Collection<'a> {
    pub(super) path: &'a [Name],
    pub(super) type_name: Name,
    /// CBOR's major type for a list or a map.
    pub(super) major: u8,
    pub(super) len: u64,
}

pub(super) trait Sink {
    /// A struct with `len` fields begins.
    fn structure(&mut self, _len: usize) {}

    /// Names the next value, and gives a way to tell whether it is unused.
    fn field(&mut self, _name: Name, _is_unused: &dyn Fn(&Defaults) -> bool) {}

    fn skipped_field(&mut self, _parent: &[Name], _name: Name) {}

    fn other(&mut self, _value: &dyn Item) {}

    /// Returns whether the sink wants the elements.
    fn collection(&mut self, collection: Collection<'_>) -> bool;

    /// Returns whether the sink wants the next element.
    fn element(&mut self, _key: Option<&dyn Item>, _value: &dyn Item) -> bool {
        false
    }
}

/// Passes `model` to `sink`. Returns `None` if its `Serialize` does not mirror its `Deserialize`.
pub(super) fn split<M: Serialize + DeserializeOwned>(model: &M, sink: &mut dyn Sink) -> Option<()> {
    let mut walk = Walk::new(sink, probe::find::<M>);
    walk.value(model, 0..usize::MAX);
    (!walk.has_failed).then_some(())
}

/// The sink of a walk that scouts.
struct Nobody;

impl Sink for Nobody {
    fn collection(&mut self, _: Collection<'_>) -> bool {
        false
    }
}

fn may_have_hole<T: Serialize + ?Sized>(value: &T) -> bool {
    let mut nobody = Nobody;
    let mut scout = Walk { has_met_hole: Some(false), ..Walk::new(&mut nobody, |_| None) };
    scout.enter(value, Form::Struct, 0..usize::MAX);
    scout.has_met_hole == Some(true) && !scout.has_failed
}

type Done = Result<(), core::fmt::Error>;

/// A user's `Serialize` may unwrap what a serializer returns. So a failure is only noted here, and the serializer takes
/// the rest of the value without looking at it.
struct Walk<'a> {
    sink: &'a mut dyn Sink,
    find: fn(&[&str]) -> Option<(Form, Name)>,
    path: Vec<Name>,
    /// Whether the error that is on its way has only cut a hole short.
    has_left_hole: bool,
    has_failed: bool,
    /// `None` unless this walk scouts.
    has_met_hole: Option<bool>,
}

impl<'a> Walk<'a> {
    fn new(sink: &'a mut dyn Sink, find: fn(&[&str]) -> Option<(Form, Name)>) -> Self {
        Self { sink, find, path: Vec::new(), has_left_hole: false, has_failed: false, has_met_hole: None }
    }

    /// Handles the value at the current path, whose parent has the memory `within`.
    fn value<T: Serialize + ?Sized>(&mut self, value: &T, within: Range<usize>) {
        if let Some(has_met_hole) = &mut self.has_met_hole {
            *has_met_hole = *has_met_hole || may_have_hole(value);
            return;
        }
        match may_have_hole(value).then(|| (self.find)(&self.path)).flatten() {
            Some((form, declared)) if declared == type_name::<T>() => self.enter(value, form, within),
            _ => self.sink.other(&value),
        }
    }

    fn enter<T: Serialize + ?Sized>(&mut self, value: &T, form: Form, within: Range<usize>) {
        let start = core::ptr::from_ref(value).addr();
        self.has_failed |= !within.contains(&start);
        if self.has_met_hole.is_some() && types::is_collection(types::pointee(type_name::<T>())) {
            self.has_met_hole = Some(true);
        } else if !self.has_failed && !types::is_adapter(type_name::<T>()) {
            let memory = start..start + size_of_val(value);
            let result = value.serialize(At {
                walk: self,
                form,
                type_name: type_name::<T>(),
                memory,
                begun_at: None,
                owner: Owner::default(),
            });
            self.has_failed |= result.is_err() && !core::mem::take(&mut self.has_left_hole);
        }
    }

    /// Only an error ends the loop over a collection. That loop is a library's, and `enter` takes the error right after it.
    fn go_on_if(&mut self, wants_more: bool) -> Done {
        self.has_left_hole = !wants_more;
        wants_more.then_some(()).ok_or(core::fmt::Error)
    }

    fn element(&mut self, key: Option<&dyn Item>, value: &dyn Item) -> Done {
        let wants_more = self.has_failed || self.sink.element(key, value);
        self.go_on_if(wants_more)
    }

    const fn fail(&mut self) -> Done {
        self.has_failed = true;
        Ok(())
    }
}

/// The serializer for a struct, a hole, or a newtype around one of them.
struct At<'w, 'a> {
    walk: &'w mut Walk<'a>,
    form: Form,
    type_name: Name,
    memory: Range<usize>,
    /// The code that has begun the struct.
    begun_at: Option<&'static Location<'static>>,
    owner: Owner,
}

impl At<'_, '_> {
    fn open(self, major: u8, len: Option<usize>) -> Result<Self, core::fmt::Error> {
        let is_hole = self.form == Form::Collection && types::is_collection(types::pointee(self.type_name));
        let Some(len) = len.filter(|_| is_hole) else { return self.walk.fail().map(|()| self) };
        let collection =
            Collection { path: &self.walk.path, type_name: self.type_name, major, len: len as u64 };
        let wants_elements = self.walk.sink.collection(collection);
        self.walk.go_on_if(wants_elements).map(|()| self)
    }
}

/// Defines methods for values that are neither structs nor collections. Those after `=>` begin a compound value.
macro_rules! unexpected {
    ($($method:ident$(<$generic:ident>)?($($type:ty),*);)* => $($compound:ident($($argument:ty),*);)*) => {
        $(fn $method$(<$generic: Serialize + ?Sized>)?(self, $(_: $type),*) -> Done {
            self.walk.fail()
        })*
        $(fn $compound(self, $(_: $argument),*) -> Result<Self, Self::Error> {
            self.walk.fail().map(|()| self)
        })*
    };
}

/// Implements the traits for the content of such compound values.
macro_rules! ignored {
    ($($name:ident::$method:ident($($key:ty)?);)*) => {$(
        impl ser::$name for At<'_, '_> {
            type Ok = ();
            type Error = core::fmt::Error;

            fn $method<T: Serialize + ?Sized>(&mut self, $(_: $key,)? _: &T) -> Done {
                Ok(())
            }

            fn end(self) -> Done {
                Ok(())
            }
        }
    )*};
}

ignored! {
    SerializeTuple::serialize_element();
    SerializeTupleStruct::serialize_field();
    SerializeTupleVariant::serialize_field();
    SerializeStructVariant::serialize_field(Name);
}

impl Serializer for At<'_, '_> {
    type Ok = ();
    type Error = core::fmt::Error;
    type SerializeSeq = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeStructVariant = Self;

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Done {
        self.walk.enter(value, self.form, self.memory);
        Ok(())
    }

    #[track_caller]
    fn serialize_struct(mut self, name: Name, len: usize) -> Result<Self, Self::Error> {
        self.owner = Owner::of_struct(self.type_name, name);
        self.begun_at = Some(Location::caller());
        self.walk.sink.structure(len);
        self.walk.has_failed |= self.form != Form::Struct;
        Ok(self)
    }

    fn serialize_seq(self, len: Option<usize>) -> Result<Self, Self::Error> {
        self.open(fields::LIST, len)
    }

    fn serialize_map(self, len: Option<usize>) -> Result<Self, Self::Error> {
        self.open(fields::MAP, len)
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    unexpected! {
        serialize_bool(bool); serialize_char(char); serialize_str(&str); serialize_bytes(&[u8]);
        serialize_i8(i8); serialize_i16(i16); serialize_i32(i32); serialize_i64(i64); serialize_i128(i128);
        serialize_u8(u8); serialize_u16(u16); serialize_u32(u32); serialize_u64(u64); serialize_u128(u128);
        serialize_f32(f32); serialize_f64(f64);
        serialize_none(); serialize_some<T>(&T); serialize_unit(); serialize_unit_struct(Name);
        serialize_unit_variant(Name, u32, Name); serialize_newtype_variant<T>(Name, u32, Name, &T);
        =>
        serialize_tuple(usize); serialize_tuple_struct(Name, usize);
        serialize_tuple_variant(Name, u32, Name, usize); serialize_struct_variant(Name, u32, Name, usize);
    }
}

impl ser::SerializeStruct for At<'_, '_> {
    type Ok = ();
    type Error = core::fmt::Error;

    fn serialize_field<T: Serialize + ?Sized>(&mut self, name: Name, value: &T) -> Done {
        if self.walk.has_failed {
            return Ok(());
        }
        let member = self.owner.next(xxh3_64(name.as_bytes()), value);
        self.walk.sink.field(name, &|defaults| defaults.is_unused(member, value));
        self.walk.path.push(name);
        // A struct without content, such as a marker, has no address of its own.
        if size_of_val(value) == 0 {
            self.walk.sink.other(&value);
        } else {
            self.walk.value(value, self.memory.clone());
        }
        self.walk.path.pop();
        Ok(())
    }

    fn skip_field(&mut self, name: Name) -> Done {
        self.walk.sink.skipped_field(&self.walk.path, name);
        self.walk.has_met_hole = self.walk.has_met_hole.and(Some(true));
        Ok(())
    }

    /// All derived code has the position of its attribute, which tells it from a hand-written `Serialize`.
    #[track_caller]
    fn end(self) -> Done {
        self.walk.has_failed |= self.begun_at != Some(Location::caller());
        Ok(())
    }
}

impl ser::SerializeSeq for At<'_, '_> {
    type Ok = ();
    type Error = core::fmt::Error;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        self.walk.element(None, &value)
    }

    fn end(self) -> Done {
        Ok(())
    }
}

impl ser::SerializeMap for At<'_, '_> {
    type Ok = ();
    type Error = core::fmt::Error;

    fn serialize_entry<K: Serialize + ?Sized, V: Serialize + ?Sized>(&mut self, key: &K, value: &V) -> Done {
        self.walk.element(Some(&key), &value)
    }

    fn serialize_key<T: Serialize + ?Sized>(&mut self, _: &T) -> Done {
        self.walk.fail()
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, _: &T) -> Done {
        self.walk.fail()
    }

    fn end(self) -> Done {
        Ok(())
    }
}
