//! Learns the default of a field by decoding a sample without that field.
//!
//! The sample is a real value with fewer elements in its collections. A user's own `Deserialize` may refuse such a value, or
//! panic on it, for example while it rebuilds an index. The whole value is then the sample. Where panics cannot be caught, only
//! the collections that no such code can see are shortened.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::sample::Sample;
use super::{FieldId, Member, table};
use crate::typed::builds::ValueHash;
use crate::typed::builds::walk::{Container, Content, Field, Leaf, RustType, Sink, walk};
use crate::typed::{cbor, ignore_panic, parts};

const CATCHES_PANICS: bool = cfg!(all(feature = "std", panic = "unwind"));

/// The type of a whole command or state.
#[derive(Clone, Copy)]
pub(super) struct Root {
    /// Decodes a value and passes it to the sink. Returns `false` if it cannot be decoded.
    read: fn(&[u8], &mut dyn Sink) -> bool,
    /// Returns whether a sample may lack elements of the collection at this path of fields.
    may_shorten: fn(&[&str]) -> bool,
}

impl Root {
    #[inline]
    pub(super) fn of<T: Serialize + DeserializeOwned>() -> Self {
        Self { read: read::<T>, may_shorten: if CATCHES_PANICS { |_| true } else { parts::is_hole::<T> } }
    }

    /// Returns a number that no type with other code has. A name would not do, because a test of an upgrade may link two
    /// versions of one crate.
    #[inline]
    pub(super) fn id(self) -> u64 {
        self.read as usize as u64
    }

    /// Learns the defaults of all new fields within the value that `value` passes to a sink.
    #[cold]
    pub(super) fn learn(self, value: &dyn Fn(&mut dyn Sink) -> bool) {
        let is_new = |field| table::get(self.id(), field).is_none();
        let is_valid = |sample: &Sample| sample.whole().is_some_and(|it| self.decode(it, None).is_some());
        let mut sample = Sample::of(value, &is_new, self.may_shorten);
        let mut is_usable = is_valid(&sample);
        if !is_usable && sample.is_shortened() {
            sample = Sample::of(value, &is_new, |_| false);
            is_usable = is_valid(&sample);
        }
        for field in sample.new_fields() {
            let default = is_usable.then(|| self.decode(&sample.without(field), Some(field))?).flatten();
            table::insert(self.id(), field, default);
        }
    }

    /// Decodes `bytes`, and returns the first value of the field `wanted`, if it has any.
    fn decode(self, bytes: &[u8], wanted: Option<FieldId>) -> Option<Option<ValueHash>> {
        let mut finder = Finder { wanted: wanted.map(Member::Field), found: None };
        let mut is_read = false;
        ignore_panic(&mut || is_read = (self.read)(bytes, &mut finder));
        is_read.then_some(finder.found)
    }
}

#[inline(never)]
fn read<T: Serialize + DeserializeOwned>(bytes: &[u8], sink: &mut dyn Sink) -> bool {
    cbor::read_leniently::<T>(bytes).is_ok_and(|it| walk(&it.value, sink).is_ok())
}

struct Finder {
    wanted: Option<Member>,
    found: Option<ValueHash>,
}

impl Sink for Finder {
    fn field(&mut self, field: &Field<'_>) {
        if self.found.is_none() && self.wanted == Some(field.member) {
            self.found = (field.hash)(u64::MAX);
        }
    }

    fn leaf(&mut self, _: Leaf<'_>, _: RustType) {}
    fn open(&mut self, _: Container, _: Content, _: RustType) {}
    fn skipped_field(&mut self, _: &'static str) {}
    fn close(&mut self) {}
}
