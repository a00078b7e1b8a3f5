//! Writes the same bytes as ciborium, apart from the marks of unused fields. It also notices whether the value's shape must be
//! compared after a round trip (`shape.rs`), so that the usual value is walked only once.

use alloc::vec::Vec;
use core::any::type_name;
use core::fmt;

use serde::ser::{self, Serialize, Serializer};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    ARRAY, BREAK, BYTES, FALSE, INDEFINITE, MAP, MAX_DEPTH, NEGATIVE, NULL, Name, POSITIVE, SOME, TAG, TEXT,
    TRUE,
};
use crate::typed::unused::{Defaults, Owner, marks};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::typed) enum Written {
    Plainly,
    /// The value has a skipped field, a null within a `Some` or a collection of unknown length, so it may come back as another value.
    Ambiguously,
    /// Nothing was written, and ciborium must do it.
    Declined,
}

/// Appends `value` to `out`. With `defaults`, its unused fields are marked.
#[inline]
pub(in crate::typed) fn append<T: Serialize>(
    value: &T,
    defaults: Option<&Defaults>,
    out: &mut Vec<u8>,
) -> Written {
    Quick { defaults, ..Quick::new(out) }.write(value)
}

/// Like [`append`], in the tagged form.
pub(in crate::typed) fn append_tagged<T: Serialize>(
    value: &T,
    defaults: Option<&Defaults>,
    out: &mut Vec<u8>,
) -> Written {
    Quick { defaults, is_tagged: true, ..Quick::new(out) }.write(value)
}

/// Appends the head of an item of the type `major` to `out`.
pub(in crate::typed) fn append_head(major: u8, number: u64, out: &mut Vec<u8>) {
    // Writing to memory cannot fail.
    let _ = Quick::new(out).head(major, number);
}

type Result<T = ()> = core::result::Result<T, fmt::Error>;

struct Quick<'a> {
    out: &'a mut Vec<u8>,
    depth: u8,
    /// An error would not be enough, because a type may swallow it.
    written: Written,
    is_tagged: bool,
    /// A bit for each depth at which a container of an unknown length is open.
    unbounded: u64,
    defaults: Option<&'a Defaults>,
    /// The type of the current value, and the struct that was opened last. Both serve only the marks.
    type_name: Name,
    owner: Owner,
}

impl<'a> Quick<'a> {
    #[inline]
    fn new(out: &'a mut Vec<u8>) -> Self {
        let (written, owner) = (Written::Plainly, Owner::default());
        Self { out, depth: 0, written, is_tagged: false, unbounded: 0, defaults: None, type_name: "", owner }
    }

    #[inline]
    fn write<T: Serialize>(mut self, value: &T) -> Written {
        let start = self.out.len();
        self.type_name = type_name::<T>();
        let written = value.serialize(&mut self).map_or(Written::Declined, |()| self.written);
        if written == Written::Declined {
            self.out.truncate(start);
        }
        written
    }

    #[inline]
    fn require(&mut self, is_usual: bool) -> Result {
        is_usual.then_some(()).ok_or(fmt::Error).inspect_err(|_| self.written = Written::Declined)
    }

    fn note_ambiguity(&mut self) -> Result {
        self.written = self.written.max(Written::Ambiguously);
        Ok(())
    }

    #[inline]
    fn put(&mut self, bytes: &[u8]) -> Result {
        self.out.extend_from_slice(bytes);
        Ok(())
    }

    /// Writes the head of an item of the type `major`, with its number or its length in the fewest bytes.
    #[inline(always)]
    fn head(&mut self, major: u8, number: u64) -> Result {
        let (major, [a, b, c, d, e, f, g, h]) = (major << 5, number.to_be_bytes());
        match number {
            0..24 => self.put(&[major | h]),
            24..=0xff => self.put(&[major | 24, h]),
            0x100..=0xffff => self.put(&[major | 25, g, h]),
            0x1_0000..=0xffff_ffff => self.put(&[major | 26, e, f, g, h]),
            _ => self.put(&[major | 27, a, b, c, d, e, f, g, h]),
        }
    }

    #[inline]
    fn signed(&mut self, number: i64) -> Result {
        if number < 0 { self.head(NEGATIVE, !number as u64) } else { self.head(POSITIVE, number as u64) }
    }

    #[inline]
    fn string(&mut self, major: u8, bytes: &[u8]) -> Result {
        self.head(major, bytes.len() as u64).and(self.put(bytes))
    }

    /// Lets ciborium write one number or character.
    fn rare(&mut self, value: impl Serialize) -> Result {
        ciborium::into_writer(&value, &mut *self.out).or_else(|_| self.require(false))
    }

    #[inline]
    fn open(&mut self, major: u8, len: Option<usize>) -> Result<&mut Self> {
        match len {
            Some(len) => self.head(major, len as u64)?,
            None => {
                self.require(self.depth < MAX_DEPTH)?;
                self.note_ambiguity()?;
                self.unbounded |= 1 << self.depth;
                self.put(&[major << 5 | INDEFINITE])?;
            }
        }
        Ok(self)
    }

    #[inline]
    fn open_struct(&mut self, name: Name, len: usize) -> Result<&mut Self> {
        if self.defaults.is_some() {
            self.owner = Owner::of_struct(self.type_name, name);
        }
        self.open(MAP, Some(len))
    }

    #[inline]
    fn open_map(&mut self, len: Option<usize>) -> Result<&mut Self> {
        self.owner = Owner::of_map(self.type_name, len);
        self.open(MAP, len)
    }

    /// Writes the value of a field or an entry, whose key begins at the offset `key`. `name` gives the hash of a field's name.
    #[inline]
    fn member<T: Serialize + ?Sized>(
        &mut self,
        key: usize,
        name: impl FnOnce(&Owner) -> Option<u64>,
        value: &T,
    ) -> Result {
        let mut owner = self.owner;
        if let Some(defaults) = self.defaults
            && let Some(name) = name(&owner)
            && defaults.is_unused(owner.next(name, value), value)
        {
            marks::mark(self.out, key);
        }
        let result = self.inner(value);
        self.owner = owner;
        result
    }

    #[inline]
    fn close(&mut self) -> Result {
        if self.unbounded == 0 || self.unbounded.ilog2() != self.depth.into() {
            return Ok(());
        }
        self.unbounded ^= 1 << self.depth;
        self.put(&[BREAK])
    }

    #[inline]
    fn variant(&mut self, name: Name, variant: Name) -> Result<&mut Self> {
        self.require(name != TAG)?;
        self.head(MAP, 1).and(self.serialize_str(variant)).map(|()| self)
    }

    #[inline]
    fn inner<T: Serialize + ?Sized>(&mut self, value: &T) -> Result {
        self.require(self.depth < MAX_DEPTH)?;
        self.depth += 1;
        self.type_name = type_name::<T>();
        let result = value.serialize(&mut *self);
        self.depth -= 1;
        result
    }
}

/// Defines methods of a serializer by their arguments, their result and their body, in which `$it` is the serializer.
macro_rules! methods {
    ($it:ident; $($($method:ident $arguments:tt)|+ -> $result:ty = $body:expr;)*) => {
        $($(methods!(@ $it $method $arguments $result, $body);)+)*
    };
    (@ $it:ident $method:ident($($argument:tt: $type:ty),*) $result:ty, $body:expr) => {
        #[inline]
        fn $method(self, $($argument: $type),*) -> Result<$result> {
            let $it = self;
            $body
        }
    };
}

impl Serializer for &mut Quick<'_> {
    type Ok = ();
    type Error = fmt::Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    methods! { it;
        serialize_bool(v: bool) -> () = it.put(&[if v { TRUE } else { FALSE }]);
        serialize_u8(v: u8) | serialize_u16(v: u16) | serialize_u32(v: u32) -> () = it.head(POSITIVE, v.into());
        serialize_u64(v: u64) -> () = it.head(POSITIVE, v);
        serialize_i8(v: i8) | serialize_i16(v: i16) | serialize_i32(v: i32) -> () = it.signed(v.into());
        serialize_i64(v: i64) -> () = it.signed(v);
        serialize_f32(v: f32) | serialize_f64(v: f64) | serialize_char(v: char) -> () = it.rare(v);
        serialize_u128(v: u128) | serialize_i128(v: i128) -> () = it.rare(v);
        serialize_str(v: &str) | serialize_unit_variant(_: Name, _: u32, v: Name) -> () = it.string(TEXT, v.as_bytes());
        serialize_bytes(v: &[u8]) -> () = it.string(BYTES, v);
        serialize_none() | serialize_unit() | serialize_unit_struct(_: Name) -> () = it.put(&[NULL]);
        serialize_seq(len: Option<usize>) -> Self = it.open(ARRAY, len);
        serialize_map(len: Option<usize>) -> Self = it.open_map(len);
        serialize_tuple(len: usize) | serialize_tuple_struct(_: Name, len: usize) -> Self = it.open(ARRAY, Some(len));
        serialize_struct(name: Name, len: usize) -> Self = it.open_struct(name, len);
        serialize_tuple_variant(name: Name, _: u32, variant: Name, len: usize) -> Self =
            it.variant(name, variant)?.open(ARRAY, Some(len));
        serialize_struct_variant(name: Name, _: u32, variant: Name, len: usize) -> Self =
            it.variant(name, variant)?.open_struct(variant, len);
    }

    #[inline]
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result {
        let start = self.out.len();
        self.inner(value)?;
        let is_null = self.out.get(start) == Some(&NULL);
        if self.is_tagged && (is_null || self.out[start..].starts_with(SOME)) {
            self.out.splice(start..start, SOME.iter().copied());
        }
        if is_null { self.note_ambiguity() } else { Ok(()) }
    }

    #[inline]
    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Result {
        self.inner(value)
    }

    #[inline]
    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: Name,
        _: u32,
        variant: Name,
        value: &T,
    ) -> Result {
        self.variant(name, variant)?.inner(value)
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

macro_rules! containers {
    (@ $trait:ident { $($method:item)* }) => {
        impl ser::$trait for &mut Quick<'_> {
            type Ok = ();
            type Error = fmt::Error;

            $(#[inline] $method)*

            #[inline]
            fn end(self) -> Result {
                self.close()
            }
        }
    };
    ($($($trait:ident)|+: $methods:tt)*) => { $($(containers!(@ $trait $methods);)+)* };
}

containers! {
    SerializeSeq | SerializeTuple: {
        fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result {
            self.inner(value)
        }
    }
    SerializeTupleStruct | SerializeTupleVariant: {
        fn serialize_field<T: Serialize + ?Sized>(&mut self, value: &T) -> Result {
            self.inner(value)
        }
    }
    SerializeStruct | SerializeStructVariant: {
        fn serialize_field<T: Serialize + ?Sized>(&mut self, name: Name, value: &T) -> Result {
            let key = self.out.len();
            self.serialize_str(name)?;
            self.member(key, |_| Some(xxh3_64(name.as_bytes())), value)
        }

        fn skip_field(&mut self, _: Name) -> Result {
            self.note_ambiguity()
        }
    }
    SerializeMap: {
        fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result {
            self.member(0, |_| None, key)
        }

        fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result {
            self.member(0, |_| None, value)
        }

        fn serialize_entry<K: Serialize + ?Sized, V: Serialize + ?Sized>(&mut self, key: &K, value: &V) -> Result {
            let start = self.out.len();
            self.serialize_key(key)?;
            self.member(start, |owner| owner.name_in_key(key), value)
        }
    }
}
