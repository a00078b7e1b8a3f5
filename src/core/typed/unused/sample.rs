//! Writes a small value that has each new field of a large value, in one pass.
//!
//! Once the sample is long, an element of a collection stays only if it has a field that no earlier element had. Maps are
//! written without their lengths, so that a field can be cut out.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::Range;

use super::{FieldId, Member};
use crate::typed::builds::walk::{Container, Content, Field, Leaf, RustType, Sink};
use crate::typed::fields::{BREAK, BYTES, LIST, MAP, NEGATIVE, TEXT, UNSIGNED};
use crate::typed::quick::append_head;

/// The length in bytes from which collections are shortened.
const SHORT: usize = 16 << 10;

/// The length in bytes at which a sample is given up. Its new fields then count as fields without a default.
const TOO_LONG: usize = 16 << 20;

/// The most new fields that one sample has.
const MAX_FIELDS: usize = 4096;

/// The first byte of a map without a length, and that of a list whose length has eight bytes.
const OPEN_MAP: u8 = MAP << 5 | 31;
const LONG_LIST: u8 = LIST << 5 | 27;

#[derive(Default)]
pub(super) struct Sample {
    bytes: Vec<u8>,
    new_fields: BTreeSet<FieldId>,
    /// Each occurrence of a new field, with its name, in the order of the bytes.
    spans: Vec<(FieldId, Range<usize>)>,
    is_shortened: bool,
    has_failed: bool,
}

impl Sample {
    /// Returns a sample of the value that `value` passes to a sink.
    pub(super) fn of(
        value: &dyn Fn(&mut dyn Sink) -> bool,
        is_new: &dyn Fn(FieldId) -> bool,
        may_shorten: fn(&[&str]) -> bool,
    ) -> Self {
        let mut writer =
            Writer { sample: Self::default(), open: Vec::new(), path: Vec::new(), is_new, may_shorten };
        let is_whole = value(&mut writer);
        Self { has_failed: writer.sample.has_failed || !is_whole, ..writer.sample }
    }

    pub(super) fn whole(&self) -> Option<&[u8]> {
        (!self.has_failed).then_some(&self.bytes)
    }

    pub(super) const fn is_shortened(&self) -> bool {
        self.is_shortened
    }

    pub(super) fn new_fields(&self) -> impl Iterator<Item = FieldId> {
        self.new_fields.iter().copied()
    }

    /// Returns the bytes without any occurrence of `field`.
    pub(super) fn without(&self, field: FieldId) -> Vec<u8> {
        let (mut rest, mut out) = (0, Vec::with_capacity(self.bytes.len()));
        for (_, span) in self.spans.iter().filter(|it| it.0 == field) {
            // In a recursive type, an occurrence may lie within the one before.
            if span.start >= rest {
                out.extend_from_slice(&self.bytes[rest..span.start]);
                rest = span.end;
            }
        }
        out.extend_from_slice(&self.bytes[rest..]);
        out
    }
}

/// The lengths of a sample's bytes, spans and new fields at some time.
#[derive(Clone, Copy)]
struct Lengths {
    bytes: usize,
    spans: usize,
    new_fields: usize,
}

/// A container whose end has not come yet.
struct Open {
    content: Content,
    /// The offset of the length of a list, and the number of elements that it has kept.
    start: usize,
    len: u64,
    /// The number of keys and values that the current member still lacks.
    missing: u8,
    /// The lengths before the current member, unless that is a field.
    before: Option<Lengths>,
    /// The position of the current field among the spans, if it is new.
    span: Option<usize>,
    /// The length of the path to this container.
    depth: usize,
    may_shorten: bool,
}

struct Writer<'a> {
    sample: Sample,
    open: Vec<Open>,
    /// The names of the fields around the current value.
    path: Vec<&'static str>,
    is_new: &'a dyn Fn(FieldId) -> bool,
    may_shorten: fn(&[&str]) -> bool,
}

impl Writer<'_> {
    fn string(&mut self, major: u8, content: &[u8]) {
        append_head(major, content.len() as u64, &mut self.sample.bytes);
        self.sample.bytes.extend_from_slice(content);
    }

    fn begin_value(&mut self) {
        let Sample { bytes, spans, new_fields, .. } = &self.sample;
        if let Some(open) = self.open.last_mut().filter(|it| it.missing == 0) {
            open.missing = if open.content == Content::Entries { 2 } else { 1 };
            open.before =
                Some(Lengths { bytes: bytes.len(), spans: spans.len(), new_fields: new_fields.len() });
        }
    }

    fn end_value(&mut self) {
        let (Some(open), sample) = (self.open.last_mut(), &mut self.sample) else { return };
        open.missing = open.missing.saturating_sub(1);
        if open.missing > 0 {
            return;
        }
        if let Some(span) = open.span.take().and_then(|it| sample.spans.get_mut(it)) {
            span.1.end = sample.bytes.len();
        }
        let is_needless = |before: &Lengths| before.new_fields == sample.new_fields.len();
        match open.before.take().filter(is_needless) {
            Some(before) if open.may_shorten && open.len > 0 && sample.bytes.len() > SHORT => {
                sample.bytes.truncate(before.bytes);
                sample.spans.truncate(before.spans);
                sample.is_shortened = true;
            }
            Some(_) | None => open.len += 1,
        }
        // The walk goes on, because it must still find the other new fields.
        if sample.bytes.len() > TOO_LONG {
            sample.has_failed = true;
            sample.bytes.clear();
            sample.spans.clear();
        }
    }
}

impl Sink for Writer<'_> {
    fn leaf(&mut self, leaf: Leaf<'_>, _: RustType) {
        self.begin_value();
        let out = &mut self.sample.bytes;
        // Writing to memory cannot fail.
        _ = match leaf {
            Leaf::Null => ciborium::into_writer(&(), out),
            Leaf::Bool(value) => ciborium::into_writer(&value, out),
            Leaf::Integer(is_negative, magnitude) if let Ok(magnitude) = magnitude.try_into() => {
                append_head(if is_negative { NEGATIVE } else { UNSIGNED }, magnitude, out);
                Ok(())
            }
            Leaf::Integer(false, value) => ciborium::into_writer(&value, out),
            Leaf::Integer(true, magnitude) => ciborium::into_writer(&!(magnitude as i128), out),
            Leaf::Float(value) => ciborium::into_writer(&value, out),
            Leaf::Text(text) => {
                self.string(TEXT, text.as_bytes());
                Ok(())
            }
            Leaf::Bytes(bytes) => {
                self.string(BYTES, bytes);
                Ok(())
            }
        };
        self.end_value();
    }

    fn open(&mut self, container: Container, content: Content, _: RustType) {
        self.begin_value();
        if let Container::Variant(_, variant) = container {
            if content != Content::Nothing {
                append_head(MAP, 1, &mut self.sample.bytes);
            }
            self.string(TEXT, variant.as_bytes());
        }
        let start = self.sample.bytes.len() + 1;
        match content {
            Content::Nothing | Content::Value => {}
            Content::Elements => self.sample.bytes.extend([LONG_LIST, 0, 0, 0, 0, 0, 0, 0, 0]),
            Content::Fields | Content::Entries => self.sample.bytes.push(OPEN_MAP),
        }
        let may_shorten =
            matches!(container, Container::Sequence | Container::Map) && (self.may_shorten)(&self.path);
        let depth = self.path.len();
        self.open.push(Open {
            content,
            start,
            len: 0,
            missing: 0,
            before: None,
            span: None,
            depth,
            may_shorten,
        });
    }

    fn field(&mut self, field: &Field<'_>) {
        let (Some(open), sample) = (self.open.last_mut(), &mut self.sample) else { return };
        open.missing = if field.name.is_some() { 1 } else { 2 };
        self.path.truncate(open.depth);
        self.path.push(field.name.unwrap_or_default());
        if let Member::Field(id) = field.member
            && (sample.new_fields.contains(&id)
                || (sample.new_fields.len() < MAX_FIELDS && (self.is_new)(id)))
        {
            sample.new_fields.insert(id);
            open.span = Some(sample.spans.len());
            sample.spans.push((id, sample.bytes.len()..0));
        }
        if let Some(name) = field.name {
            self.string(TEXT, name.as_bytes());
        }
    }

    fn skipped_field(&mut self, _: &'static str) {}

    fn close(&mut self) {
        let Some(Open { content, start, len, depth, .. }) = self.open.pop() else { return };
        self.path.truncate(depth);
        match content {
            Content::Nothing | Content::Value => {}
            Content::Elements => {
                if let Some(digits) = self.sample.bytes.get_mut(start..start + 8) {
                    digits.copy_from_slice(&len.to_be_bytes());
                }
            }
            Content::Fields | Content::Entries => self.sample.bytes.push(BREAK),
        }
        self.end_value();
    }
}
