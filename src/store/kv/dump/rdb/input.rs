//! Reads the primitives of the RDB format (numbers, and strings that may be compressed), and computes the
//! checksum of the input along the way.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use crc::{CRC_64_REDIS, Crc, Digest, Table};

use super::{Result, Source};

pub static CRC: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// The number of bytes that a reader may still produce, or `None` once the budget is exceeded. A budget is
/// needed because a small compressed input can expand to a very large value.
pub struct SizeBudget(pub Option<u64>);

impl SizeBudget {
    pub const UNLIMITED: Self = Self(Some(u64::MAX));
    /// The fixed overhead in bytes that each decoded element is charged against the budget.
    pub const ELEMENT: u64 = 64;

    pub(super) fn spend(&mut self, bytes: u64) -> Option<()> {
        self.0 = self.0?.checked_sub(bytes);
        self.0.map(drop)
    }
}

pub(super) struct Reader<'a> {
    from: Source<'a>,
    pub(super) room: &'a mut SizeBudget,
    crc: Digest<'static, u64, Table<16>>,
    pub(super) offset: u64,
    /// Whether only the budget's use is wanted. The reader then drops what it has read as early as it can.
    pub(super) only_weighs: bool,
}

impl<'a> Reader<'a> {
    pub(super) fn new(from: Source<'a>, room: &'a mut SizeBudget) -> Self {
        Self { from, room, crc: CRC.digest(), offset: 0, only_weighs: false }
    }

    /// Reads the stored checksum, and compares it with the computed checksum. A stored 0 is accepted, because
    /// Redis writes 0 when it runs with `rdbchecksum no`.
    pub(super) fn checksum(&mut self) -> Result<()> {
        let expected = [self.crc.clone().finalize(), 0];
        let is_right = expected.contains(&u64::from_le_bytes(self.array()?));
        if is_right { Ok(()) } else { Err("is damaged: its checksum is wrong".into()) }
    }

    pub(super) fn text(&mut self) -> Result<Vec<u8>> {
        self.read_text(true)
    }

    /// Reads a string that has no structure of its own, and so can be weighed without unpacking it.
    pub(super) fn plain_text(&mut self) -> Result<Vec<u8>> {
        self.read_text(!self.only_weighs)
    }

    fn read_text(&mut self, unpacks: bool) -> Result<Vec<u8>> {
        self.spend(SizeBudget::ELEMENT)?;
        let integer = match self.array::<1>()?[0] {
            0xc0 => i8::from_le_bytes(self.array()?).into(),
            0xc1 => i16::from_le_bytes(self.array()?).into(),
            0xc2 => i32::from_le_bytes(self.array()?),
            0xc3 => {
                let (packed, len) = (self.number()?, self.number()?);
                self.spend(len)?;
                let packed = self.bytes(packed)?;
                return if unpacks { unpack(&packed, len) } else { Some(packed) }
                    .ok_or_else(|| self.damaged("a compressed value is wrong"));
            }
            first => return self.number_after(first).and_then(|len| self.bytes(len)),
        };
        Ok(integer.to_string().into())
    }

    pub(super) fn number(&mut self) -> Result<u64> {
        self.array().and_then(|[first]| self.number_after(first))
    }

    fn number_after(&mut self, first: u8) -> Result<u64> {
        match first {
            0..0x40 => Ok(first.into()),
            0x40..0x80 => self.array().map(|[low]| u16::from_be_bytes([first & 0x3f, low]).into()),
            0x80 => self.array().map(|bytes| u32::from_be_bytes(bytes).into()),
            0x81 => self.array().map(u64::from_be_bytes),
            _ => Err(self.damaged("a length is wrong")),
        }
    }

    /// Reads `len` bytes. The buffer grows in steps of 64 KiB as data arrives, so that a corrupt length cannot
    /// cause a huge allocation.
    pub(super) fn bytes(&mut self, len: u64) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        while (bytes.len() as u64) < len {
            let start = bytes.len();
            bytes.resize(len.min(start as u64 + (64 << 10)) as usize, 0);
            self.fill(&mut bytes[start..])?;
        }
        Ok(bytes)
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let mut bytes = [0; N];
        self.fill(&mut bytes).map(|()| bytes)
    }

    fn fill(&mut self, bytes: &mut [u8]) -> Result<()> {
        if !(self.from)(bytes) {
            return Err(format!("is cut short or damaged after byte {}", self.offset));
        }
        self.crc.update(bytes);
        self.offset += bytes.len() as u64;
        Ok(())
    }

    fn spend(&mut self, bytes: u64) -> Result<()> {
        self.room.spend(bytes).ok_or_else(|| self.damaged("a value is too long"))
    }

    pub(super) fn damaged(&self, why: &str) -> String {
        format!("is damaged before byte {}: {why}", self.offset)
    }
}

/// Decompresses LZF data, which consists of literal runs and back-references to earlier output. Returns `None`
/// if the data is corrupt or does not expand to exactly `len` bytes.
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
        // Copy byte by byte, because a back-reference may overlap the bytes that it produces.
        (start..start + count + 2).for_each(|at| out.push(out[at]));
    }
    (out.len() as u64 == len).then_some(out)
}
