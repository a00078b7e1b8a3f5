//! Reads RDB values. Maps each type code to its layout, and decodes strings and collections in all their
//! encodings.

use alloc::format;
use alloc::vec::Vec;

use crate::time::Millis;

use super::Dialect;
use super::Result;
use super::foreign::{self, Part};
use super::input::Reader;
use super::packed::{self, Packing};
use crate::kv::dump::{Collection, Element, Kind, Value};

/// This constant and those below are the RDB type codes that the writer uses. The other codes for strings and
/// collections are alternative encodings of the same data, and are only read.
pub(super) const STRING: u8 = 0;
pub(super) const LIST: u8 = 1;
pub(super) const SET: u8 = 2;
pub(super) const SORTED_SET: u8 = 3;
pub(super) const HASH: u8 = 4;
pub(super) const VALKEY_EXPIRING_HASH: u8 = 22;
pub(super) const REDIS_EXPIRING_HASH: u8 = 24;

/// The length byte of a textual score has three special values: this one for NaN, and the next two for the
/// infinities.
const NOT_A_NUMBER: u8 = 253;
pub(super) const INFINITY: u8 = 254;
pub(super) const MINUS_INFINITY: u8 = 255;

/// The way in which a value of a given RDB type is encoded.
#[derive(Clone, Copy)]
pub(super) enum Layout {
    String,
    Collection(Kind, Form),
    /// A stream. The field is its RDB type code, which determines the format version.
    Stream(u8),
    Foreign(&'static str, &'static [Part]),
}

#[derive(Clone, Copy)]
pub(super) enum Form {
    /// A count, followed by that number of elements. Scores are stored as text.
    Plain,
    /// Like `Plain`, but each score is an 8-byte floating-point number.
    BinaryScores,
    /// Like `Plain`, but each hash value is followed by the field's expiry time, or by -1 if the field has
    /// none.
    DeadlinesBehind,
    /// Like `Plain`, but each hash field is preceded by its expiry time, or by 0 if it has none. With
    /// `has_base`, the hash begins with an 8-byte base time, and each expiry time is stored as
    /// `time - base + 1`.
    DeadlinesBefore { has_base: bool },
    /// A single RDB string that contains all elements in a compact encoding.
    Packed(Packing),
    /// A listpack in which each hash value is followed by the field's expiry time, or by 0 if it has none. With
    /// `has_base`, an 8-byte base time comes first, which the reader can ignore.
    PackedDeadlines { has_base: bool },
    /// A count, followed by that number of ziplists.
    Ziplists,
    /// A count, followed by that number of list nodes. Each node is either a listpack or a single large
    /// element.
    Nodes,
}

impl Reader<'_> {
    pub(super) fn layout(&self, code: u8, dialect: Dialect, version: u32) -> Result<Layout> {
        use Form::{DeadlinesBefore, Packed, PackedDeadlines, Plain};
        use Kind::{Hash, List, Set, SortedSet};
        let unknown = || {
            let at = self.offset;
            format!("is damaged, or too new (RDB {version}): type {code} at byte {at} is unknown")
        };
        let (kind, form) = match code {
            STRING => return Ok(Layout::String),
            LIST => (List, Plain),
            SET => (Set, Plain),
            SORTED_SET => (SortedSet, Plain),
            HASH => (Hash, Plain),
            5 => (SortedSet, Form::BinaryScores),
            9 => (Hash, Packed(Packing::Zipmap)),
            10 => (List, Packed(Packing::Ziplist)),
            11 => (Set, Packed(Packing::Intset)),
            12 => (SortedSet, Packed(Packing::Ziplist)),
            13 => (Hash, Packed(Packing::Ziplist)),
            14 => (List, Form::Ziplists),
            16 => (Hash, Packed(Packing::Listpack)),
            17 => (SortedSet, Packed(Packing::Listpack)),
            18 => (List, Form::Nodes),
            20 => (Set, Packed(Packing::Listpack)),
            VALKEY_EXPIRING_HASH if dialect == Dialect::Valkey => (Hash, Form::DeadlinesBehind),
            23..super::KEY_META if dialect == Dialect::Valkey => return Err(unknown()),
            15 | 19 | 21 | 26 | 27 => return Ok(Layout::Stream(code)),
            // The type codes 22 and 23 were written by the release candidates of Redis 7.4.
            22 | REDIS_EXPIRING_HASH => (Hash, DeadlinesBefore { has_base: code == REDIS_EXPIRING_HASH }),
            23 | 25 => (Hash, PackedDeadlines { has_base: code == 25 }),
            _ => {
                let (name, parts) = foreign::layout(code).ok_or_else(unknown)?;
                return Ok(Layout::Foreign(name, parts));
            }
        };
        Ok(Layout::Collection(kind, form))
    }

    /// Reads a value and passes it to `visit`. An empty collection is skipped, as in Redis.
    pub(super) fn value(&mut self, layout: Layout, visit: &mut dyn FnMut(Value<'_>)) -> Result<()> {
        match layout {
            Layout::String => visit(Value::String(&self.plain_text()?)),
            Layout::Stream(code) => visit(Value::Stream(&self.stream(code)?)),
            Layout::Foreign(name, parts) => self.pass(parts).map(|()| visit(Value::Other(name)))?,
            Layout::Collection(kind, form) => {
                let mut all = Collection::new(kind);
                self.elements(form, &mut all)?;
                if !all.is_empty() {
                    visit(Value::Collection(&all));
                }
            }
        }
        Ok(())
    }

    fn elements(&mut self, form: Form, all: &mut Collection) -> Result<()> {
        let base = match form {
            Form::DeadlinesBefore { has_base: true } | Form::PackedDeadlines { has_base: true } => {
                u64::from_le_bytes(self.array()?).saturating_sub(1)
            }
            _ => 0,
        };
        match form {
            Form::Packed(packing) => self.packed(packing, false, all),
            Form::PackedDeadlines { .. } => self.packed(Packing::Listpack, true, all),
            Form::Ziplists => (0..self.number()?).try_for_each(|_| self.packed(Packing::Ziplist, false, all)),
            Form::Nodes => (0..self.number()?).try_for_each(|_| match self.number()? {
                1 => self.element(Form::Plain, 0, all),
                2 => self.packed(Packing::Listpack, false, all),
                _ => Err(self.damaged("a list's node has no type")),
            }),
            Form::Plain | Form::BinaryScores | Form::DeadlinesBehind | Form::DeadlinesBefore { .. } => {
                (0..self.number()?).try_for_each(|_| self.element(form, base, all))
            }
        }
    }

    fn element(&mut self, form: Form, base: Millis, all: &mut Collection) -> Result<()> {
        let before = if matches!(form, Form::DeadlinesBefore { .. }) { self.number()? } else { 0 };
        let name = self.plain_text()?;
        let value = if all.kind == Kind::Hash { self.plain_text()? } else { Vec::new() };
        let score = if all.kind == Kind::SortedSet { self.score(form)? } else { 0.0 };
        let expires_at = match form {
            Form::DeadlinesBehind => i64::from_le_bytes(self.array()?).try_into().ok(),
            _ => (before != 0).then(|| base.saturating_add(before)),
        };
        if !self.only_weighs {
            all.push(Element { name: &name, value: &value, score, expires_at });
        }
        Ok(())
    }

    fn score(&mut self, form: Form) -> Result<f64> {
        let score = match form {
            Form::BinaryScores => Some(f64::from_le_bytes(self.array()?)).filter(|score| !score.is_nan()),
            _ => match self.array()? {
                [NOT_A_NUMBER] => None,
                [INFINITY] => Some(f64::INFINITY),
                [MINUS_INFINITY] => Some(f64::NEG_INFINITY),
                [len] => packed::score(&self.bytes(len.into())?),
            },
        };
        score.ok_or_else(|| self.damaged("a score is not a number"))
    }

    fn packed(&mut self, packing: Packing, has_deadlines: bool, all: &mut Collection) -> Result<()> {
        if self.only_weighs {
            *all = Collection::new(all.kind);
        }
        packed::read(packing, &self.text()?, has_deadlines, self.room, all)
            .ok_or_else(|| self.damaged("the elements of a collection are wrong"))
    }
}
