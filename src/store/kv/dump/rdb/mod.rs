//! Redis's RDB format, and Valkey's, which differs from type 22 on.
//!
//! ```text
//! mod       the records of a file
//! values    strings and collections, in each of their encodings
//! packed    ziplists, listpacks, intsets and zipmaps
//! streams   streams with their groups, read and written
//! foreign   types that Quorate lacks, which are passed over
//! input     numbers, texts and the checksum
//! write     the export
//! ```
//!
//! The crate `rdb` verifies no checksum, and brings 33 crates.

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

/// An error says what is wrong with the bytes, such as "is cut short".
type Result<T> = core::result::Result<T, String>;
/// Fills a buffer with the next bytes. Returns whether there were enough.
pub type Source<'a> = &'a mut dyn FnMut(&mut [u8]) -> bool;

/// The first byte of a record. Lower ones are types of values.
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

/// The first version that ends with a checksum.
const WITH_CHECKSUM: u32 = 5;

/// The first of Valkey's own versions.
const VALKEY_9: u32 = 80;

/// Whose numbers the types have. The two also store the deadlines of fields in different ways.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    Redis,
    Valkey,
}

pub fn begins(first: &[u8]) -> bool {
    first.starts_with(b"REDIS") || first.starts_with(b"VALKEY")
}

/// Reads a dump up to its checksum, and no further. It needs memory for one key.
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

/// Whether a node of a Redis Cluster has written the dump that begins so. Only those from Redis 7.4 on show it.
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

/// What DUMP returns and RESTORE takes: a type and a value. FUNCTION DUMP has libraries instead.
#[derive(Clone, Copy)]
pub struct Payload<'a> {
    body: &'a [u8],
    version: u32,
}

impl<'a> Payload<'a> {
    /// `None` unless the bytes end with a version and their checksum.
    pub fn open(bytes: &'a [u8]) -> Option<Self> {
        let (checked, _) =
            bytes.split_last_chunk().filter(|(it, sum)| CRC.checksum(it).to_le_bytes() == **sum)?;
        checked.split_last_chunk().map(|(body, it)| Self { body, version: u16::from_le_bytes(*it).into() })
    }

    fn source(mut self) -> impl FnMut(&mut [u8]) -> bool {
        move |to| self.body.split_off(..to.len()).map(|bytes| to.copy_from_slice(bytes)).is_some()
    }

    /// The texts of its libraries, up to 16 MiB.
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

    /// Shows its value, unless that is an empty collection.
    pub fn value(self, room: &mut SizeBudget, visit: &mut dyn FnMut(Value<'_>)) -> Result<()> {
        let (source, version) = (&mut self.source(), self.version);
        let dialect = if version >= VALKEY_9 { Dialect::Valkey } else { Dialect::Redis };
        let mut reader = Reader::new(source, room);
        let [mut code] = reader.array()?;
        if (code, dialect) == (KEY_META, Dialect::Redis) {
            reader.pass(foreign::KEY_META)?;
            [code] = reader.array()?;
        }
        let layout = reader.layout(code, dialect, version)?;
        reader.value(layout, visit)
    }
}
