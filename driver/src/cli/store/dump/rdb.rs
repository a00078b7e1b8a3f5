//! Redis's RDB format: reads strings, passes over all other types, and writes strings.
//!
//! The crate `rdb` decodes every type but verifies no checksum, and brings 33 crates.

use std::io::{self, ErrorKind, Read};

use crc::{CRC_64_REDIS, Crc, Digest, Table};
use quorate::kv::Item;

use super::{Entry, Visit};

static CRC: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// The first byte of a record. Lower ones are types of values.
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
const STRING: u8 = 0;

/// The first version that ends with a checksum.
const WITH_CHECKSUM: u32 = 5;

pub(super) fn begins(first: &[u8]) -> bool {
    first.starts_with(b"REDIS") || first.starts_with(b"VALKEY")
}

/// Reads a dump up to its checksum, and no further.
pub(super) fn read(from: &mut dyn Read, visit: Visit<'_>) -> io::Result<()> {
    let mut reader = Reader { from, crc: CRC.digest(), offset: 0 };
    reader.records(visit).map_err(|error| match error.kind() {
        ErrorKind::UnexpectedEof => {
            io::Error::other(format!("is cut short or damaged after byte {}", reader.offset))
        }
        _ => error,
    })
}

struct Reader<'a> {
    from: &'a mut dyn Read,
    crc: Digest<'static, u64, Table<16>>,
    offset: u64,
}

/// What the formats of other types are made of.
#[derive(Clone, Copy)]
enum Part {
    Number,
    Text,
    Raw(u64),
    /// A double as text, after one byte of length.
    Score,
    /// A count, and so many times these parts.
    Many(&'static [Part]),
    /// The tagged fields of a module.
    Fields,
}

/// The name of a type, and the parts of its values.
#[rustfmt::skip]
fn layout(code: u8) -> Option<(&'static str, &'static [Part])> {
    use Part::{Fields, Many, Number as N, Raw, Score, Text};
    const PAIRS: Part = Many(&[Text, Text]);
    const PENDING: Part = Many(&[Raw(24), N]);
    const IDS: Part = Many(&[Raw(16)]);
    const CONSUMERS: Part = Many(&[Text, Raw(8), IDS]);
    const ACTIVE: Part = Many(&[Text, Raw(16), IDS]);
    const PRODUCERS: Part = Many(&[Text, Many(&[Text, N, N])]);
    Some(match code {
        1 | 14 => ("lists", &[Many(&[Text])]),
        10 => ("lists", &[Text]),
        18 => ("lists", &[Many(&[N, Text])]),
        2 => ("sets", &[Many(&[Text])]),
        11 | 20 => ("sets", &[Text]),
        3 => ("sorted sets", &[Many(&[Text, Score])]),
        5 => ("sorted sets", &[Many(&[Text, Raw(8)])]),
        12 | 17 => ("sorted sets", &[Text]),
        4 => ("hashes", &[PAIRS]),
        9 | 13 | 16 => ("hashes", &[Text]),
        24 => ("hashes", &[Raw(8), Many(&[N, Text, Text])]),
        25 => ("hashes", &[Raw(8), Text]),
        7 => ("values of modules", &[N, Fields]),
        15 => ("streams", &[PAIRS, N, N, N, Many(&[Text, N, N, PENDING, CONSUMERS])]),
        19 => ("streams", &[PAIRS, N, N, N, N, N, N, N, N, Many(&[Text, N, N, N, PENDING, CONSUMERS])]),
        21 => ("streams", &[PAIRS, N, N, N, N, N, N, N, N, Many(&[Text, N, N, N, PENDING, ACTIVE])]),
        26 => ("streams", &[PAIRS, N, N, N, N, N, N, N, N, Many(&[Text, N, N, N, PENDING, ACTIVE]), N, N, PRODUCERS, N, N]),
        27 => ("streams", &[PAIRS, N, N, N, N, N, N, N, N, Many(&[Text, N, N, N, PENDING, ACTIVE, IDS]), N, N, PRODUCERS, N, N]),
        _ => return None,
    })
}

impl Reader<'_> {
    fn records(&mut self, visit: Visit<'_>) -> io::Result<()> {
        let [.., a, b, c] = self.array::<9>()?;
        let version: u32 =
            String::from_utf8_lossy(&[a, b, c]).parse().map_err(|_| self.damaged("it has no version"))?;
        let (mut db, mut expires_at) = (0, None);
        loop {
            match self.array::<1>()?[0] {
                END => return if version >= WITH_CHECKSUM { self.checksum() } else { Ok(()) },
                SELECT => db = self.number()?,
                EXPIRY => expires_at = Some(u64::from(u32::from_le_bytes(self.array()?)) * 1000),
                EXPIRY_MS => expires_at = Some(i64::from_le_bytes(self.array()?).try_into().unwrap_or(0)),
                RESIZE => self.pass(&[Part::Number; 2])?,
                AUX => self.pass(&[Part::Text; 2])?,
                FREQUENCY => self.pass(&[Part::Raw(1)])?,
                IDLE => self.pass(&[Part::Number])?,
                MODULE_AUX => self.pass(&[Part::Number, Part::Fields])?,
                SLOT_INFO => self.pass(&[Part::Number; 3])?,
                code => {
                    let (other, parts) = match code {
                        STRING => (None, &[][..]),
                        FUNCTION => (Some("function libraries"), &[][..]),
                        _ => layout(code).map(|(name, parts)| (Some(name), parts)).ok_or_else(|| {
                            let at = self.offset;
                            io::Error::other(format!(
                                "is damaged, or too new (RDB {version}): type {code} at byte {at} is unknown"
                            ))
                        })?,
                    };
                    let key = self.text()?;
                    let value = if code == STRING { self.text()? } else { Vec::new() };
                    self.pass(parts)?;
                    visit(Entry {
                        db,
                        item: Item { key: &key, value: &value, expires_at: expires_at.take() },
                        other,
                    });
                }
            }
        }
    }

    /// 0 stands for `rdbchecksum no`.
    fn checksum(&mut self) -> io::Result<()> {
        let expected = [self.crc.clone().finalize(), 0];
        let is_right = expected.contains(&u64::from_le_bytes(self.array()?));
        if is_right { Ok(()) } else { Err(io::Error::other("is damaged: its checksum is wrong")) }
    }

    fn pass(&mut self, parts: &[Part]) -> io::Result<()> {
        parts.iter().try_for_each(|part| match *part {
            Part::Number => self.number().map(drop),
            Part::Text => self.text().map(drop),
            Part::Raw(len) => self.bytes(len).map(drop),
            // The highest three lengths stand for NaN and the infinities.
            Part::Score => {
                self.array().and_then(|[len]| self.pass(&[Part::Raw(if len < 253 { len.into() } else { 0 })]))
            }
            Part::Many(each) => (0..self.number()?).try_for_each(|_| self.pass(each)),
            Part::Fields => loop {
                let field = match self.number()? {
                    0 => return Ok(()),
                    1 | 2 => Part::Number,
                    3 => Part::Raw(4),
                    4 => Part::Raw(8),
                    5 => Part::Text,
                    _ => return Err(self.damaged("a module's field has no type")),
                };
                self.pass(&[field])?;
            },
        })
    }

    fn text(&mut self) -> io::Result<Vec<u8>> {
        let integer = match self.array::<1>()?[0] {
            0xc0 => i8::from_le_bytes(self.array()?).into(),
            0xc1 => i16::from_le_bytes(self.array()?).into(),
            0xc2 => i32::from_le_bytes(self.array()?),
            0xc3 => {
                let (packed, len) = (self.number()?, self.number()?);
                return unpack(&self.bytes(packed)?, len)
                    .ok_or_else(|| self.damaged("a compressed value is wrong"));
            }
            first => return self.number_after(first).and_then(|len| self.bytes(len)),
        };
        Ok(integer.to_string().into())
    }

    fn number(&mut self) -> io::Result<u64> {
        self.array().and_then(|[first]| self.number_after(first))
    }

    fn number_after(&mut self, first: u8) -> io::Result<u64> {
        match first {
            0..0x40 => Ok(first.into()),
            0x40..0x80 => self.array().map(|[low]| u16::from_be_bytes([first & 0x3f, low]).into()),
            0x80 => self.array().map(|bytes| u32::from_be_bytes(bytes).into()),
            0x81 => self.array().map(u64::from_be_bytes),
            _ => Err(self.damaged("a length is wrong")),
        }
    }

    /// Memory grows with what is really there, whatever `len` claims.
    fn bytes(&mut self, len: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        while (bytes.len() as u64) < len {
            let start = bytes.len();
            bytes.resize(len.min(start as u64 + (64 << 10)) as usize, 0);
            self.fill(&mut bytes[start..])?;
        }
        Ok(bytes)
    }

    fn array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.fill(&mut bytes).map(|()| bytes)
    }

    fn fill(&mut self, bytes: &mut [u8]) -> io::Result<()> {
        self.from.read_exact(bytes)?;
        self.crc.update(bytes);
        self.offset += bytes.len() as u64;
        Ok(())
    }

    fn damaged(&self, why: &str) -> io::Error {
        io::Error::other(format!("is damaged before byte {}: {why}", self.offset))
    }
}

/// Decompresses LZF: runs of literal bytes, and references to earlier output.
fn unpack(mut packed: &[u8], len: u64) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    while let Some(&control) = packed.split_off_first().filter(|_| out.len() as u64 <= len) {
        let (mut count, low) = (usize::from(control >> 5), usize::from(control & 31));
        if count == 0 {
            out.extend_from_slice(packed.split_off(..=low)?);
            continue;
        }
        if count == 7 {
            count += usize::from(*packed.split_off_first()?);
        }
        let start = out.len().checked_sub((low << 8) + usize::from(*packed.split_off_first()?) + 1)?;
        // A reference may overlap what it writes.
        (start..start + count + 2).for_each(|at| out.push(out[at]));
    }
    (out.len() as u64 == len).then_some(out)
}

/// Writes version 6, which every Redis since 2.6 loads.
pub(crate) struct Writer(Digest<'static, u64, Table<16>>);

impl Writer {
    pub(crate) fn begin(out: &mut impl FnMut(&[u8])) -> Self {
        let mut writer = Self(CRC.digest());
        writer.put(&[b"REDIS0006", &[SELECT, 0]], out);
        writer
    }

    pub(crate) fn add(&mut self, item: Item<'_>, out: &mut impl FnMut(&[u8])) {
        if let Some(at) = item.expires_at {
            self.put(&[&[EXPIRY_MS], &at.to_le_bytes()], out);
        }
        self.put(&[&[STRING]], out);
        for text in [item.key, item.value] {
            match text.len() {
                len @ 0..0x40 => self.put(&[&[len as u8], text], out),
                len @ 0x40..0x4000 => self.put(&[&(0x4000 | len as u16).to_be_bytes(), text], out),
                len => self.put(&[&[0x80], &(len as u32).to_be_bytes(), text], out),
            }
        }
    }

    pub(crate) fn end(mut self, out: &mut impl FnMut(&[u8])) {
        self.put(&[&[END]], out);
        out(&self.0.finalize().to_le_bytes());
    }

    fn put(&mut self, pieces: &[&[u8]], out: &mut impl FnMut(&[u8])) {
        for piece in pieces {
            self.0.update(piece);
            out(piece);
        }
    }
}
