//! Calls the same methods of a visitor as ciborium, with the same values and the same errors.

use alloc::borrow::ToOwned;
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::any::type_name;
use core::cell::RefCell;
use core::convert::Infallible;
use core::fmt;

use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess,
    Visitor,
};

use super::{
    ARRAY, BREAK, BYTES, FALSE, INDEFINITE, MAP, MAX_DEPTH, NEGATIVE, NULL, Name, POSITIVE, SOME, TAG, TEXT,
    TRUE, UNDEFINED,
};
use crate::typed::fields::end_of;
use crate::typed::kv::AnyBytes;
use crate::typed::unused::marks::marked_name;

/// The most names of skipped fields that are noted.
const MAX_SKIPPED: usize = 64;

/// Ciborium's error, because a type may keep the text of an error in its value. The box keeps results small.
struct Error(Box<ciborium::de::Error<Infallible>>);

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl de::StdError for Error {}

impl de::Error for Error {
    #[cold]
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self(Box::new(de::Error::custom(message)))
    }
}

/// Returns the value that fills `bytes`, or `None` if ciborium must decide. A borrowed string of more than `max_len`
/// bytes is declined, because ciborium treats those that exceed its buffer differently.
#[inline(always)]
pub(in crate::typed) fn parse<T: DeserializeOwned>(bytes: &[u8], max_len: usize) -> Option<T> {
    run(Quick { rest: bytes, max_len, names: &[], depth: 0, has_declined: false, skipped: None })
}

pub(in crate::typed) fn may_be_tagged(bytes: &[u8]) -> bool {
    bytes.windows(SOME.len()).any(|it| it[0] == SOME[0] && it == SOME)
}

/// Like [`parse`], but also reads what ciborium cannot: the tagged form, and unknown fields that are marked as unused. The
/// type does not see those fields. Also returns their names, even after a failure.
pub(in crate::typed) fn parse_extended<T: DeserializeOwned>(bytes: &[u8]) -> (Option<T>, Vec<Vec<u8>>) {
    let names = RefCell::default();
    let skipped = Some(&names);
    let value =
        run(Quick { rest: bytes, max_len: usize::MAX, names: &[], depth: 0, has_declined: false, skipped });
    (value, names.into_inner())
}

#[inline(always)]
fn run<T: DeserializeOwned>(mut quick: Quick<'_>) -> Option<T> {
    T::deserialize(&mut quick).ok().filter(|_| quick.rest.is_empty() && !quick.has_declined)
}

struct Quick<'a> {
    rest: &'a [u8],
    max_len: usize,
    /// The fields or variants of the type that was entered last.
    names: &'static [Name],
    depth: u8,
    /// An error would not be enough, because a type may swallow it.
    has_declined: bool,
    /// The names of the fields that were skipped. Only [`parse_extended`] has this list.
    skipped: Option<&'a RefCell<Vec<Vec<u8>>>>,
}

impl<'a> Quick<'a> {
    #[inline]
    const fn is_extended(&self) -> bool {
        self.skipped.is_some()
    }

    /// Passes over the next entry if it is marked as unused, and is none of the `known` fields.
    #[cold]
    fn skip_unused(&mut self, known: &[Name]) -> Option<()> {
        let name = marked_name(self.rest).filter(|name| known.iter().all(|it| it.as_bytes() != *name))?;
        self.rest = &self.rest[end_of(self.rest, end_of(self.rest, 0, 0)?, 0)?..];
        let mut skipped = self.skipped?.borrow_mut();
        if skipped.len() < MAX_SKIPPED && skipped.iter().all(|it| it != name) {
            skipped.push(name.into());
        }
        Some(())
    }

    #[inline(always)]
    fn or_decline<T>(&mut self, read: impl FnOnce(&mut Self) -> Option<T>) -> Result<T, Error> {
        read(self).ok_or_else(|| self.decline())
    }

    #[cold]
    fn decline(&mut self) -> Error {
        (self.has_declined, self.rest) = (true, &[]);
        de::Error::custom("")
    }

    #[inline]
    fn skip(&mut self, byte: u8) -> bool {
        self.rest.strip_prefix(&[byte]).map(|rest| self.rest = rest).is_some()
    }

    #[inline]
    fn major(&self) -> Option<u8> {
        self.rest.first().map(|first| first >> 5)
    }

    /// Reads the head of an item of the type `major`, and returns its number or its length.
    #[inline(always)]
    fn head(&mut self, major: u8) -> Option<u64> {
        match self.rest.split_off_first()? ^ major << 5 {
            small @ ..24 => Some(small.into()),
            24 => self.rest.split_off_first().copied().map(u64::from),
            width @ 25..28 => Some(
                self.rest.split_off(..1 << (width - 24))?.iter().fold(0, |all, &it| all << 8 | u64::from(it)),
            ),
            _ => None,
        }
    }

    #[inline]
    fn signed(&mut self) -> Option<i64> {
        let major = self.major()?.min(NEGATIVE);
        i64::try_from(self.head(major)?).ok().map(|it| if major == NEGATIVE { !it } else { it })
    }

    #[inline]
    fn string(&mut self, major: u8) -> Option<&'a [u8]> {
        let len = usize::try_from(self.head(major)?).ok().filter(|len| *len <= self.max_len)?;
        self.rest.split_off(..len)
    }

    /// Like `string`, for a visitor that gets its own copy. Ciborium reads such a string without its buffer, at any length.
    #[inline]
    fn owned_string(&mut self, major: u8) -> Option<&'a [u8]> {
        let len = usize::try_from(self.head(major)?).ok()?;
        self.rest.split_off(..len)
    }

    #[inline]
    fn text(&mut self) -> Option<&'a str> {
        str::from_utf8(self.string(TEXT)?).ok()
    }

    /// Reads the name of a field or a variant. Comparing it with an expected name is quicker than validating it.
    #[inline(always)]
    fn name(&mut self) -> Option<&'a str> {
        let name = self.string(TEXT)?;
        let is_same = |it: &&str| it.as_bytes() == name;
        self.names.iter().take(8).copied().find(is_same).or_else(|| str::from_utf8(name).ok())
    }

    /// Returns whether the next item is one of the texts `names`. `#[serde(other)]` would accept any other text unseen.
    #[inline]
    fn is_at_one_of(&self, names: &[Name]) -> bool {
        Self { ..*self }.string(TEXT).is_some_and(|text| names.iter().any(|it| it.as_bytes() == text))
    }

    /// Lets ciborium read one number or character.
    fn rare<T: DeserializeOwned>(&mut self) -> Option<T> {
        ciborium::de::from_reader_with_buffer(&mut self.rest, &mut []).ok()
    }

    /// Lets `visit` read the items of a list or a map.
    #[inline]
    fn collection<T>(
        &mut self,
        major: u8,
        visit: impl FnOnce(Items<'_, 'a>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let is_unbounded = self.is_extended() && self.skip(major << 5 | INDEFINITE);
        let open = |it: &mut Self| if is_unbounded { Some(0) } else { it.head(major) };
        self.within(open, |items| visit(Items { is_unbounded, ..items }))
    }

    /// Reads the head of a container with `open`, and lets `visit` read the items. A length above the remaining bytes is
    /// declined, so that no type can go on for long by swallowing errors.
    #[inline]
    fn within<T>(
        &mut self,
        open: impl FnOnce(&mut Self) -> Option<u64>,
        visit: impl FnOnce(Items<'_, 'a>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let len = self
            .or_decline(|it| open(it).filter(|len| it.depth < MAX_DEPTH && *len <= it.rest.len() as u64))?;
        self.depth += 1;
        let result = visit(Items { quick: self, left: len as usize, is_unbounded: false, fields: None });
        self.depth -= 1;
        result
    }
}

macro_rules! leaves {
    ($($($method:ident)+ => $visit:ident($read:expr);)*) => {$($(
        #[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.$visit(self.or_decline($read)?)
        }
    )+)*};
}

macro_rules! aliases {
    ($($method:ident($($type:ty),*) => $target:ident;)*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, $(_: $type,)* visitor: V) -> Result<V::Value, Error> {
            self.$target(visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Quick<'_> {
    type Error = Error;

    leaves! {
        deserialize_bool => visit_bool(|it| if it.skip(TRUE) { Some(true) } else { it.skip(FALSE).then_some(false) });
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 => visit_u64(|it| it.head(POSITIVE));
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 => visit_i64(Quick::signed);
        deserialize_str => visit_str(Quick::text);
        deserialize_identifier => visit_str(Quick::name);
        deserialize_string => visit_string(|it| str::from_utf8(it.owned_string(TEXT)?).ok().map(str::to_owned));
        deserialize_bytes => visit_bytes(|it| it.string(BYTES));
        deserialize_f32 deserialize_f64 => visit_f64(Quick::rare);
        deserialize_u128 => visit_u128(Quick::rare);
        deserialize_i128 => visit_i128(Quick::rare);
        deserialize_char => visit_char(Quick::rare);
    }

    aliases! {
        deserialize_tuple(usize) => deserialize_seq;
        deserialize_tuple_struct(Name, usize) => deserialize_seq;
        deserialize_unit_struct(Name) => deserialize_unit;
        deserialize_ignored_any() => deserialize_any;
    }

    /// A `ByteString` would only copy the vector and free it, so it gets the slice.
    #[inline]
    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let bytes = self.or_decline(|it| it.owned_string(BYTES))?;
        if type_name::<V>() == type_name::<AnyBytes>() {
            visitor.visit_bytes(bytes)
        } else {
            visitor.visit_byte_buf(bytes.to_vec())
        }
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match (self.major(), self.rest) {
            (Some(NEGATIVE), _) => self.deserialize_i64(visitor),
            (Some(BYTES), _) => self.deserialize_bytes(visitor),
            (Some(TEXT), _) => self.deserialize_str(visitor),
            (Some(ARRAY), _) => self.deserialize_seq(visitor),
            (Some(MAP), _) => self.deserialize_map(visitor),
            (_, [FALSE | TRUE, ..]) => self.deserialize_bool(visitor),
            (_, [NULL | UNDEFINED, ..]) => self.deserialize_option(visitor),
            (_, rest) if self.is_extended() && rest.starts_with(SOME) => self.deserialize_option(visitor),
            (_, [0xf9..=0xfb, ..]) => self.deserialize_f64(visitor),
            _ => self.deserialize_u64(visitor),
        }
    }

    #[inline]
    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.or_decline(|it| it.skip(NULL).then_some(()))?;
        visitor.visit_unit()
    }

    #[inline]
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        // 0xf8 begins a longer form of the simple values.
        self.or_decline(|it| it.rest.first().copied().filter(|first| *first != 0xf8))?;
        if self.skip(NULL) || self.skip(UNDEFINED) {
            return visitor.visit_none();
        }
        if self.is_extended()
            && let Some(content) = self.rest.strip_prefix(SOME)
        {
            self.rest = content;
            // Each tag counts as a level, so that a run of tags cannot overflow the stack.
            return self.within(|_| Some(0), |items| visitor.visit_some(items.quick));
        }
        visitor.visit_some(self)
    }

    #[inline]
    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: Name, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    #[inline]
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.collection(ARRAY, |items| visitor.visit_seq(items))
    }

    #[inline]
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.collection(MAP, |items| visitor.visit_map(items))
    }

    #[inline]
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: Name,
        fields: &'static [Name],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.names = fields;
        let fields = self.is_extended().then_some(fields);
        self.collection(MAP, |items| visitor.visit_map(Items { fields, ..items }))
    }

    /// A variant is its name, or a map from its name to its content.
    #[inline]
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: Name,
        variants: &'static [Name],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.names = variants;
        let open = |it: &mut Quick<'_>| {
            (name != TAG && (it.skip(MAP << 5 | 1) || it.is_at_one_of(variants))).then_some(0)
        };
        self.within(open, |items| visitor.visit_enum(items))
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// The content of a container.
struct Items<'q, 'a> {
    quick: &'q mut Quick<'a>,
    /// The number of items or pairs that are left, unless the container goes on until a break.
    left: usize,
    is_unbounded: bool,
    /// The fields of a struct whose other fields are skipped if they are unused.
    fields: Option<&'static [Name]>,
}

impl<'de> SeqAccess<'de> for Items<'_, '_> {
    type Error = Error;

    #[inline]
    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        if let Some(left) = self.left.checked_sub(1) {
            self.left = left;
        } else if !self.is_unbounded || self.quick.has_declined || self.quick.skip(BREAK) {
            self.is_unbounded = false;
            return Ok(None);
        }
        seed.deserialize(&mut *self.quick).map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

impl<'de> MapAccess<'de> for Items<'_, '_> {
    type Error = Error;

    #[inline]
    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        while let Some(fields) = self.fields
            && (self.left > 0 || self.is_unbounded)
            && self.quick.skip_unused(fields).is_some()
        {
            self.left = self.left.saturating_sub(1);
        }
        self.next_element_seed(seed)
    }

    #[inline]
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.quick)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

impl<'de> EnumAccess<'de> for Items<'_, '_> {
    type Error = Error;
    type Variant = Self;

    #[inline]
    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        Ok((seed.deserialize(&mut *self.quick)?, self))
    }
}

impl<'de> VariantAccess<'de> for Items<'_, '_> {
    type Error = Error;

    #[inline]
    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.quick)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.quick.deserialize_seq(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: &'static [Name], visitor: V) -> Result<V::Value, Error> {
        self.quick.deserialize_struct("", fields, visitor)
    }
}
