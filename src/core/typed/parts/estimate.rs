//! Guesses how much memory a clone of a model takes, and how much its encoding, from the first elements of each collection.
//!
//! Whatever is not known to be copied counts as shared. A wrong guess costs time or memory, but changes no snapshot.

use core::any::type_name;
use core::fmt;
use core::ops::AddAssign;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde::ser::{self, Serializer};

use super::split::{Collection, Item, Sink, split};
use super::{LONG, Name, is_worthwhile, types};

/// The most elements that are looked at in one collection.
const SAMPLES: u64 = 16;

/// The number of values within one item after which each collection shows only its first element.
const FUEL: u32 = 1_000;

/// A limit on recursion.
const MAX_DEPTH: u8 = 64;

/// The bytes of a `Vec` or a `String` itself, with what the allocator adds to its content.
const HEADER: u64 = 32;

/// The bytes of a pointer to shared content.
const POINTER: u64 = 8;

#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Size {
    pub(super) encoded: u64,
    pub(super) cloned: u64,
}

impl AddAssign for Size {
    fn add_assign(&mut self, other: Self) {
        self.encoded = self.encoded.saturating_add(other.encoded);
        self.cloned = self.cloned.saturating_add(other.cloned);
    }
}

impl Size {
    /// Returns the size of a collection of the type `name` with `len` elements, of which `seen` have this size.
    fn of_collection(self, name: &str, seen: u64, len: u64) -> Self {
        let scale = |bytes: u64| bytes.saturating_mul(len) / seen.max(1);
        let cloned = if types::is_owning(name) { scale(self.cloned).saturating_add(HEADER) } else { POINTER };
        Self { encoded: scale(self.encoded).saturating_add(1), cloned }
    }
}

/// The sizes of a model's holes and of its skeleton.
#[derive(Default)]
pub(super) struct Survey {
    holes: Size,
    /// `None` if the skeleton is left out.
    skeleton: Option<Size>,
    /// The type and the length of the current hole, and the number and the size of the elements that were seen.
    open: Option<(Name, u64, u64, Size)>,
}

impl Survey {
    /// Returns the size of `model`, if it is worth taking apart.
    pub(super) fn total<M: Serialize + DeserializeOwned>(model: &M) -> Option<Size> {
        let Self { holes: mut total, skeleton, .. } = Self::of(model, Some(Size::default()))?;
        total += skeleton?;
        is_worthwhile(total.encoded, skeleton?.encoded).then_some(total)
    }

    fn of<M: Serialize + DeserializeOwned>(model: &M, skeleton: Option<Size>) -> Option<Self> {
        let mut survey = Self { skeleton, ..Self::default() };
        split(model, &mut survey).map(|()| survey)
    }
}

impl Sink for Survey {
    fn other(&mut self, value: &dyn Item) {
        if let Some(skeleton) = &mut self.skeleton {
            *skeleton += value.size();
        }
    }

    fn collection(&mut self, collection: Collection<'_>) -> bool {
        self.open = Some((collection.type_name, collection.len, 0, Size::default()));
        true
    }

    fn element(&mut self, key: Option<&dyn Item>, value: &dyn Item) -> bool {
        let Some((name, len, seen, sum)) = &mut self.open else { return false };
        *sum += key.map(Item::size).unwrap_or_default();
        *sum += value.size();
        *seen += 1;
        let wants_more = *seen < SAMPLES.min(*len);
        if !wants_more {
            self.holes += sum.of_collection(name, *seen, *len);
        }
        wants_more
    }
}

/// Returns the size of a clone of `model`, if the model is large and its encoding is smaller than that.
pub(super) fn costly_clone<M: Serialize + DeserializeOwned>(model: &M) -> Option<u64> {
    // The holes come first. They are quick to measure, whereas a `serialize_with` elsewhere may copy a whole map.
    Survey::of(model, None).filter(|it| it.holes.cloned >= LONG)?;
    Survey::total(model).filter(|it| it.encoded < it.cloned).map(|it| it.cloned)
}

/// Returns whether work on `model` itself is better than work on a clone.
pub(in crate::typed) fn is_costly_to_clone<M: Serialize + DeserializeOwned>(model: &M) -> bool {
    costly_clone(model).is_some()
}

pub(super) fn size_of<T: Serialize>(value: &T) -> Size {
    measure(value, &mut { FUEL }, 0)
}

fn measure<T: Serialize + ?Sized>(value: &T, fuel: &mut u32, depth: u8) -> Size {
    if depth >= MAX_DEPTH {
        return Size::default();
    }
    *fuel = fuel.saturating_sub(1);
    let name = type_name::<T>().trim_start_matches('&');
    let measure =
        Measure { name, fuel, depth, sum: Size::default(), seen: 0, len: 0, passed: 0, is_sampling: true };
    let size = value.serialize(measure).unwrap_or_else(|cut| cut.0);
    if types::is_shared_pointer(name) { Size { cloned: POINTER, ..size } } else { size }
}

/// The error that ends the loop over a collection, with the size of that collection.
#[derive(Debug)]
struct Cut(Size);

impl fmt::Display for Cut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the value was only measured")
    }
}

impl ser::StdError for Cut {}

impl ser::Error for Cut {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self(Size::default())
    }
}

/// The serializer for one value of the type `name`.
struct Measure<'a> {
    name: Name,
    fuel: &'a mut u32,
    depth: u8,
    /// The size of the members that were `seen`.
    sum: Size,
    seen: u64,
    /// The number of elements that a collection has announced, and that it has given.
    len: u64,
    passed: u64,
    is_sampling: bool,
}

impl Measure<'_> {
    fn string(&self, len: usize, is_owned: bool) -> Result<Size, Cut> {
        let cloned = if is_owned || types::is_owning(self.name) { HEADER + len as u64 } else { 2 * POINTER };
        Ok(Size { encoded: 2 + len as u64, cloned })
    }

    fn add<T: Serialize + ?Sized>(&mut self, name: &str, value: &T) {
        self.sum += Size { encoded: name.len() as u64 + u64::from(!name.is_empty()), cloned: 0 };
        self.sum += measure(value, self.fuel, self.depth + 1);
    }

    fn wrap<T: Serialize + ?Sized>(mut self, name: &str, value: &T) -> Result<Size, Cut> {
        self.add(name, value);
        Ok(self.sum)
    }

    /// Handles an element of a list, or the value of an entry.
    fn sample<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Cut> {
        self.passed += 1;
        if self.is_sampling {
            self.add("", value);
            self.seen += 1;
            self.is_sampling = self.seen < SAMPLES && *self.fuel > 0;
        } else if types::is_collection(types::pointee(self.name)) {
            // A user's own loop never gets this error, because it might unwrap it.
            return Err(Cut(self.sum.of_collection(self.name, self.seen, self.len)));
        }
        Ok(())
    }
}

macro_rules! numbers {
    ($($method:ident($type:ty) $magnitude:expr;)*) => {$(
        fn $method(self, value: $type) -> Result<Size, Cut> {
            let magnitude: fn($type) -> u64 = $magnitude;
            let encoded = match magnitude(value) {
                ..24 => 1,
                more => 1 + u64::from(more.ilog2() / 8 + 1).next_power_of_two(),
            };
            Ok(Size { encoded, cloned: core::mem::size_of::<$type>() as u64 })
        }
    )*};
}

macro_rules! containers {
    ($($method:ident($($type:ty),*))*) => {$(
        fn $method(self, $(_: $type),*) -> Result<Self, Cut> {
            Ok(Self { sum: Size { encoded: 1, cloned: 0 }, ..self })
        }
    )*};
}

impl Serializer for Measure<'_> {
    type Ok = Size;
    type Error = Cut;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    numbers! {
        serialize_u8(u8) u64::from; serialize_u16(u16) u64::from; serialize_u32(u32) u64::from; serialize_u64(u64) |it| it;
        serialize_i8(i8) |it| it.unsigned_abs().into(); serialize_i16(i16) |it| it.unsigned_abs().into();
        serialize_i32(i32) |it| it.unsigned_abs().into(); serialize_i64(i64) i64::unsigned_abs;
        serialize_u128(u128) |_| u64::MAX; serialize_i128(i128) |_| u64::MAX;
        serialize_f32(f32) |_| u32::MAX.into(); serialize_f64(f64) |_| u64::MAX;
        serialize_bool(bool) u64::from; serialize_char(char) u64::from;
    }

    containers! {
        serialize_tuple(usize) serialize_tuple_struct(Name, usize) serialize_tuple_variant(Name, u32, Name, usize)
        serialize_struct(Name, usize) serialize_struct_variant(Name, u32, Name, usize)
    }

    fn serialize_str(self, value: &str) -> Result<Size, Cut> {
        self.string(value.len(), false)
    }

    /// An adapter that writes bytes is nearly always `serde_bytes` on a `Vec`.
    fn serialize_bytes(self, value: &[u8]) -> Result<Size, Cut> {
        self.string(value.len(), types::is_adapter(self.name))
    }

    fn serialize_none(self) -> Result<Size, Cut> {
        Ok(Size { encoded: 1, cloned: POINTER })
    }

    fn serialize_unit(self) -> Result<Size, Cut> {
        Ok(Size { encoded: 1, cloned: 0 })
    }

    fn serialize_unit_struct(self, _: Name) -> Result<Size, Cut> {
        self.serialize_unit()
    }

    fn serialize_unit_variant(self, _: Name, _: u32, variant: Name) -> Result<Size, Cut> {
        Ok(Size { encoded: 1 + variant.len() as u64, cloned: 1 })
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<Size, Cut> {
        self.wrap("", value)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Result<Size, Cut> {
        self.wrap("", value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: Name,
        _: u32,
        variant: Name,
        value: &T,
    ) -> Result<Size, Cut> {
        self.wrap(variant, value)
    }

    fn serialize_seq(self, len: Option<usize>) -> Result<Self, Cut> {
        Ok(Self { len: len.unwrap_or(0) as u64, ..self })
    }

    fn serialize_map(self, len: Option<usize>) -> Result<Self, Cut> {
        self.serialize_seq(len)
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

macro_rules! members {
    ($($trait:ident::$method:ident($($name:ident)?))*) => {$(
        impl ser::$trait for Measure<'_> {
            type Ok = Size;
            type Error = Cut;

            fn $method<T: Serialize + ?Sized>(&mut self, $($name: Name,)? value: &T) -> Result<(), Cut> {
                self.add([$($name,)? ""][0], value);
                Ok(())
            }

            fn end(self) -> Result<Size, Cut> {
                Ok(self.sum)
            }
        }
    )*};
}

members! {
    SerializeTuple::serialize_element() SerializeTupleStruct::serialize_field() SerializeTupleVariant::serialize_field()
    SerializeStruct::serialize_field(name) SerializeStructVariant::serialize_field(name)
}

impl ser::SerializeSeq for Measure<'_> {
    type Ok = Size;
    type Error = Cut;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Cut> {
        self.sample(value)
    }

    fn end(self) -> Result<Size, Cut> {
        Ok(self.sum.of_collection(self.name, self.seen, self.passed))
    }
}

impl ser::SerializeMap for Measure<'_> {
    type Ok = Size;
    type Error = Cut;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Cut> {
        if self.is_sampling {
            self.add("", key);
        }
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Cut> {
        self.sample(value)
    }

    fn end(self) -> Result<Size, Cut> {
        ser::SerializeSeq::end(self)
    }
}
