//! Reads and writes the RDB format of Redis and Valkey, both as whole files and as DUMP payloads. The two
//! servers number their value types differently from type 22 on.
//!
//! ```text
//! mod       the top-level records of a file, and DUMP payloads
//! values    reads strings and collections, in each of their encodings
//! packed    reads ziplists, listpacks, intsets and zipmaps
//! streams   reads and writes streams with their consumer groups
//! foreign   skips values of types that Quorate does not support
//! input     reads numbers and strings, and verifies the checksum
//! write     writes files and payloads
//! ```
//!
//! The `rdb` crate is not used, because it does not verify checksums and would add 33 crates to the build.

mod foreign;
mod input;
mod packed;
mod streams;
mod values;
mod write;

use alloc::string::String;
use alloc::vec::Vec;

use self::foreign::Part;
use self::input::Reader;
pub use self::input::{CRC, SizeBudget};
pub use self::write::{Writer, write_payload};
use super::{Entry, Value, Visit};

/// The result of parsing. The error is a phrase that describes what is wrong with the input, such as "is cut
/// short".
type Result<T> = core::result::Result<T, String>;
/// A callback that fills a buffer with the next bytes of the input. Returns `false` if too few bytes remain.
pub type Source<'a> = &'a mut dyn FnMut(&mut [u8]) -> bool;

/// This constant and those below are the opcodes that begin the special records of an RDB file. A lower first
/// byte is the type code of a value.
const KEY_META: u8 = 243;
const SLOT_INFO: u8 = 244;
const FUNCTION: u8 = 245;
const MODULE_AUX: u8 = 247;
const IDLE: u8 = 248;
const FREQUENCY: u8 = 249;
const AUX: u8 = 250;
const RESIZE: u8 = 251;
const EXPIRY_MS: u8 = 252;
const EXPIRY: u8 = 253;
const SELECT: u8 = 254;
const END: u8 = 255;

/// The first RDB version whose files end with a checksum.
const WITH_CHECKSUM: u32 = 5;

/// The first RDB version that is specific to Valkey.
const VALKEY_9: u32 = 80;

/// The variant of the RDB format. Redis and Valkey assign different meanings to some type codes, and store the
/// expiry times of hash fields differently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    Redis,
    Valkey,
}

pub fn begins(first: &[u8]) -> bool {
    first.starts_with(b"REDIS") || first.starts_with(b"VALKEY")
}

/// Reads an RDB file, and calls `visit` for each key and function library. Holds only one key in memory at a
/// time, and consumes no input after the checksum.
pub fn read(from: Source<'_>, visit: Visit<'_>) -> Result<()> {
    let mut room = SizeBudget::UNLIMITED;
    let mut reader = Reader::new(from, &mut room);
    let [first, .., a, b, c] = reader.array::<9>()?;
    let dialect = if first == b'V' { Dialect::Valkey } else { Dialect::Redis };
    let version: u32 =
        String::from_utf8_lossy(&[a, b, c]).parse().map_err(|_| reader.damaged("it has no version"))?;
    let (mut db, mut expires_at) = (0, None);
    loop {
        match reader.array::<1>()?[0] {
            END => return if version >= WITH_CHECKSUM { reader.checksum() } else { Ok(()) },
            FUNCTION => visit(Entry::library(&reader.text()?)),
            SELECT => db = reader.number()?,
            EXPIRY => expires_at = Some(u64::from(u32::from_le_bytes(reader.array()?)) * 1000),
            EXPIRY_MS => expires_at = Some(i64::from_le_bytes(reader.array()?).try_into().unwrap_or(0)),
            RESIZE => reader.pass(&[Part::Number; 2])?,
            AUX => reader.pass(&[Part::Text; 2])?,
            FREQUENCY => reader.pass(&[Part::Raw(1)])?,
            IDLE => reader.pass(&[Part::Number])?,
            MODULE_AUX => reader.pass(&[Part::Number, Part::Fields])?,
            SLOT_INFO => reader.pass(&[Part::Number; 3])?,
            KEY_META if dialect == Dialect::Redis => reader.pass(foreign::KEY_META)?,
            code => {
                let layout = reader.layout(code, dialect, version)?;
                let (key, expires_at) = (reader.text()?, expires_at.take());
                reader.value(layout, &mut |value| visit(Entry { db, key: &key, expires_at, value }))?;
            }
        }
    }
}

/// Returns whether a Redis Cluster node wrote the RDB file that begins with `head`, or `None` if that cannot be
/// determined. Redis records this information only from version 7.4 on.
pub fn is_of_cluster(mut head: &[u8]) -> Option<bool> {
    let source =
        &mut |to: &mut [u8]| head.split_off(..to.len()).map(|bytes| to.copy_from_slice(bytes)).is_some();
    let room = &mut SizeBudget(Some(16 << 20));
    let mut reader = Reader::new(source, room);
    let names_slots = reader.array::<9>().ok()? >= *b"REDIS0012";
    loop {
        match reader.array::<1>().ok()?[0] {
            SLOT_INFO => return Some(true),
            AUX if reader.text().ok()? == b"slot-info" => return Some(true),
            AUX | FUNCTION => reader.pass(&[Part::Text]).ok()?,
            SELECT => reader.pass(&[Part::Number]).ok()?,
            RESIZE => reader.pass(&[Part::Number; 2]).ok()?,
            END | MODULE_AUX => return None,
            _ => return names_slots.then_some(false),
        }
    }
}

/// A serialized value, as DUMP returns it and RESTORE accepts it: a type code followed by the value. The
/// payload of FUNCTION DUMP contains function libraries instead.
#[derive(Clone, Copy)]
pub struct Payload<'a> {
    body: &'a [u8],
    version: u32,
}

impl<'a> Payload<'a> {
    /// Parses the trailer of a payload. Returns `None` unless `bytes` ends with an RDB version and a valid
    /// checksum.
    pub fn open(bytes: &'a [u8]) -> Option<Self> {
        let (checked, _) =
            bytes.split_last_chunk().filter(|(it, sum)| CRC.checksum(it).to_le_bytes() == **sum)?;
        checked.split_last_chunk().map(|(body, it)| Self { body, version: u16::from_le_bytes(*it).into() })
    }

    fn source(mut self) -> impl FnMut(&mut [u8]) -> bool {
        move |to| self.body.split_off(..to.len()).map(|bytes| to.copy_from_slice(bytes)).is_some()
    }

    /// Returns the source code of each function library in the payload. Decompression is limited to 16 MiB in
    /// total.
    pub fn libraries(self) -> Result<Vec<Vec<u8>>> {
        let (source, room) = (&mut self.source(), &mut SizeBudget(Some(16 << 20)));
        let (mut reader, mut all) = (Reader::new(source, room), Vec::new());
        while let Ok([code]) = reader.array() {
            if code != FUNCTION {
                return Err(reader.damaged("it has something else than libraries"));
            }
            all.push(reader.text()?);
        }
        Ok(all)
    }

    /// Decodes the payload's value and passes it to `visit`. An empty collection is skipped.
    pub fn value(self, room: &mut SizeBudget, visit: &mut dyn FnMut(Value<'_>)) -> Result<()> {
        self.read(room, false, visit)
    }

    /// Spends as much of `room` as [`value`](Self::value) does, but never holds the whole value, which may be a
    /// hundred times as large as its payload. Stops silently at damage, and may overlook it.
    pub(in crate::kv) fn weigh(self, room: &mut SizeBudget) {
        _ = self.read(room, true, &mut |_| {});
    }

    fn read(self, room: &mut SizeBudget, only_weighs: bool, visit: &mut dyn FnMut(Value<'_>)) -> Result<()> {
        let (source, version) = (&mut self.source(), self.version);
        let dialect = if version >= VALKEY_9 { Dialect::Valkey } else { Dialect::Redis };
        let mut reader = Reader::new(source, room);
        reader.only_weighs = only_weighs;
        let [mut code] = reader.array()?;
        if (code, dialect) == (KEY_META, Dialect::Redis) {
            reader.pass(foreign::KEY_META)?;
            [code] = reader.array()?;
        }
        let layout = reader.layout(code, dialect, version)?;
        reader.value(layout, visit)
    }
}
