//! Writes RDB files and DUMP payloads.
//!
//! The writer uses the oldest and simplest encodings. A Redis or Valkey server converts them to its own compact
//! encodings when it loads the data.

use alloc::format;

use crc::{Digest, Table};

use super::input::CRC;
use super::streams::STREAM;
use super::values::{
    HASH, INFINITY, LIST, MINUS_INFINITY, REDIS_EXPIRING_HASH, SET, SORTED_SET, STRING, VALKEY_EXPIRING_HASH,
};
use super::{Dialect, END, EXPIRY_MS, FUNCTION, SELECT};
use crate::kv::dump::{Collection, Entry, Kind, Value};

pub struct Writer<'a> {
    out: &'a mut dyn FnMut(&[u8]),
    crc: Digest<'static, u64, Table<16>>,
    dialect: Option<Dialect>,
    /// The currently selected database. `None` when writing a DUMP payload, which contains no database numbers,
    /// key names or key expiry times.
    db: Option<u64>,
}

/// Serializes one value, or a list of function libraries, as a [`Payload`](super::Payload). The payload is
/// marked with the oldest RDB version that supports its contents.
pub fn write_payload(values: &[Value<'_>]) -> alloc::vec::Vec<u8> {
    let version = |value: &Value<'_>| match value {
        Value::Collection(all) if all.iter().any(|field| field.expires_at.is_some()) => 12_u16,
        Value::Stream(_) | Value::Library(_) => 10,
        Value::String(_) | Value::Collection(_) | Value::Other(_) => 6,
    };
    let mut payload = alloc::vec::Vec::new();
    let out = &mut |bytes: &[u8]| payload.extend_from_slice(bytes);
    let mut writer = Writer { out, crc: CRC.digest(), dialect: Some(Dialect::Redis), db: None };
    values.iter().for_each(|&value| writer.add(Entry { db: 0, key: b"", expires_at: None, value }));
    writer.end_with(&values.first().map_or(10, version).to_le_bytes());
    payload
}

impl<'a> Writer<'a> {
    /// Starts an RDB file by writing its header to `out`.
    ///
    /// Without a `dialect`, the file has RDB version 6, which every Redis since 2.6 and every Valkey can load.
    /// That version cannot store the expiry times of hash fields. With a `dialect`, the file includes them, and
    /// requires at least Redis 7.4 or Valkey 9. Streams load in Redis 7.0 and later, regardless of the file's
    /// version.
    pub fn begin(dialect: Option<Dialect>, out: &'a mut dyn FnMut(&[u8])) -> Self {
        let mut writer = Self { out, crc: CRC.digest(), dialect, db: Some(0) };
        writer.put(match dialect {
            None => b"REDIS0006",
            Some(Dialect::Redis) => b"REDIS0012",
            Some(Dialect::Valkey) => b"VALKEY080",
        });
        writer.put(&[SELECT, 0]);
        writer
    }

    pub fn add(&mut self, entry: Entry<'_>) {
        match entry.value {
            Value::String(value) => {
                self.head(entry, STRING);
                self.text(value);
            }
            Value::Collection(all) => self.collection(entry, all),
            Value::Stream(all) => {
                self.head(entry, STREAM);
                self.stream(all);
            }
            Value::Library(text) => {
                self.put(&[FUNCTION]);
                self.text(text);
            }
            // There is nothing to write, because a Quorate backup contains no values of unsupported types.
            Value::Other(_) => {}
        }
    }

    pub fn end(self) {
        self.end_with(&[END]);
    }

    fn end_with(mut self, last: &[u8]) {
        self.put(last);
        (self.out)(&self.crc.finalize().to_le_bytes());
    }

    fn head(&mut self, Entry { db, key, expires_at, .. }: Entry<'_>, code: u8) {
        let Some(selected) = &mut self.db else { return self.put(&[code]) };
        if core::mem::replace(selected, db) != db {
            self.put(&[SELECT]);
            self.number(db);
        }
        if let Some(at) = expires_at {
            self.put(&[EXPIRY_MS]);
            self.put(&at.to_le_bytes());
        }
        self.put(&[code]);
        self.text(key);
    }

    fn collection(&mut self, entry: Entry<'_>, all: &Collection) {
        let soonest = all.iter().filter_map(|element| element.expires_at).min();
        let code = match (all.kind, soonest.and(self.dialect)) {
            (Kind::List, _) => LIST,
            (Kind::Set, _) => SET,
            (Kind::SortedSet, _) => SORTED_SET,
            (Kind::Hash, None) => HASH,
            (Kind::Hash, Some(Dialect::Redis)) => REDIS_EXPIRING_HASH,
            (Kind::Hash, Some(Dialect::Valkey)) => VALKEY_EXPIRING_HASH,
        };
        let base = soonest.unwrap_or_default();
        self.head(entry, code);
        if code == REDIS_EXPIRING_HASH {
            self.put(&base.to_le_bytes());
        }
        self.number(all.len() as u64);
        for element in all.iter() {
            if code == REDIS_EXPIRING_HASH {
                self.number(element.expires_at.map_or(0, |at| at - base + 1));
            }
            self.text(element.name);
            match all.kind {
                Kind::List | Kind::Set => {}
                Kind::SortedSet if element.score == f64::INFINITY => self.put(&[INFINITY]),
                Kind::SortedSet if element.score == f64::NEG_INFINITY => self.put(&[MINUS_INFINITY]),
                // The format allows only one length byte for a score. The formatted number is always short
                // enough for that.
                Kind::SortedSet => self.text(format!("{:?}", element.score).as_bytes()),
                Kind::Hash => self.text(element.value),
            }
            if code == VALKEY_EXPIRING_HASH {
                self.put(&element.expires_at.unwrap_or(u64::MAX).to_le_bytes());
            }
        }
    }

    pub(super) fn text(&mut self, text: &[u8]) {
        self.number(text.len() as u64);
        self.put(text);
    }

    pub(super) fn number(&mut self, number: u64) {
        let bytes = number.to_be_bytes();
        let (first, rest) = match number {
            0..0x40 => (bytes[7], 8),
            0x40..0x4000 => (0x40 | bytes[6], 7),
            0x4000..=0xffff_ffff => (0x80, 4),
            _ => (0x81, 0),
        };
        self.put(&[first]);
        self.put(&bytes[rest..]);
    }

    pub(super) fn put(&mut self, bytes: &[u8]) {
        self.crc.update(bytes);
        (self.out)(bytes);
    }
}
