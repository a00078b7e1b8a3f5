//! Writes an RDB file in the oldest and plainest encodings. A server converts them when it loads the file.

use crc::{Digest, Table};

use super::input::CRC;
use super::streams::STREAM;
use super::values::{
    HASH, INFINITY, LIST, MINUS_INFINITY, REDIS_EXPIRING_HASH, SET, SORTED_SET, STRING, VALKEY_EXPIRING_HASH,
};
use super::{Dialect, END, EXPIRY_MS, SELECT};
use crate::cli::store::dump::{Collection, Entry, Kind, Value};

pub(crate) struct Writer<'a> {
    out: &'a mut dyn FnMut(&[u8]),
    crc: Digest<'static, u64, Table<16>>,
    dialect: Option<Dialect>,
    db: u64,
}

impl<'a> Writer<'a> {
    /// Without a dialect it writes version 6, which every Redis since 2.6 and every Valkey loads. That version
    /// has no deadlines of fields. A dialect has them, for Redis 7.4 or for Valkey 9 and their successors.
    /// Servers know the type of a stream whatever the version, from Redis 7.0 on.
    pub(crate) fn begin(dialect: Option<Dialect>, out: &'a mut dyn FnMut(&[u8])) -> Self {
        let mut writer = Self { out, crc: CRC.digest(), dialect, db: 0 };
        writer.put(match dialect {
            None => b"REDIS0006",
            Some(Dialect::Redis) => b"REDIS0012",
            Some(Dialect::Valkey) => b"VALKEY080",
        });
        writer.put(&[SELECT, 0]);
        writer
    }

    pub(crate) fn add(&mut self, entry: Entry<'_>) {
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
            // A backup has none.
            Value::Other(_) => {}
        }
    }

    pub(crate) fn end(mut self) {
        self.put(&[END]);
        (self.out)(&self.crc.finalize().to_le_bytes());
    }

    fn head(&mut self, Entry { db, key, expires_at, .. }: Entry<'_>, code: u8) {
        if db != self.db {
            self.db = db;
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
                // The text is short enough for a length of one byte.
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
