//! The byte format of commands, in log entries and in queries.
//!
//! ```text
//! command  = opcode (1 byte) arguments
//! argument = a byte of flags | a varint | a zigzag varint | a varint length and that many bytes
//! ```
//!
//! Opcodes below 0x80 are writes, and the others are reads. Opcode 0 is unused. The ranges 0x40–0x4f and
//! 0xc0–0xcf are for commands that contain other commands (transactions and pipelines). 0x7f and 0xff are
//! reserved for two-byte opcodes.

use alloc::vec::Vec;

use bytes::{BufMut, Bytes, BytesMut};

use crate::internal::ENVELOPE_ROOM;
use crate::kv::limits::{MAX_BULK_LEN, MAX_KEY};
use crate::kv::reply;

/// The bit that is set in the opcode of every read, and clear in the opcode of every write.
pub(crate) const READ_BIT: u8 = 0x80;

/// The reason why an encoded command was not executed. A refused command has changed nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refused {
    /// The opcode is unknown to this build, or is not allowed at the current feature level or in a pipeline.
    Opcode(u8),
    /// The arguments are truncated, too long, or invalid for this opcode.
    Arguments(u8),
    /// The encoded command is empty, without even an opcode.
    Empty,
    /// The command exceeded a [limit](crate::command::CommandError::limit). Contains the error message.
    Limit(&'static str),
}

impl Refused {
    pub(crate) const fn limit(self) -> Option<&'static str> {
        if let Self::Limit(text) = self { Some(text) } else { None }
    }

    /// Appends the error reply for this refusal. Every node must produce exactly the same text.
    pub(crate) fn reply(self, out: &mut Vec<u8>) {
        let text = match self {
            Self::Opcode(op) => alloc::format!("ERR no command of this version has the opcode {op:#04x}"),
            Self::Arguments(op) => alloc::format!("ERR malformed arguments of the opcode {op:#04x}"),
            Self::Empty => alloc::string::String::from("ERR empty command"),
            Self::Limit(text) => text.into(),
        };
        reply::error(out, text.as_bytes());
    }
}

/// An iterator over length-prefixed byte strings that have already been checked for truncation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Fields<'a> {
    rest: &'a [u8],
    len: usize,
}

impl Fields<'_> {
    /// Returns the number of byte strings that remain.
    pub(crate) const fn len(&self) -> usize {
        self.len
    }
}

impl<'a> Iterator for Fields<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        self.len = self.len.checked_sub(1)?;
        let mut from = Unpacker(self.rest);
        let field = from.bytes(usize::MAX)?;
        self.rest = from.0;
        Some(field)
    }
}

/// Iterates over the length-prefixed byte strings in `packed`, stopping at the first truncated string.
pub(crate) fn fields(packed: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut from = Unpacker::new(packed);
    core::iter::from_fn(move || from.field())
}

/// A cursor that decodes values from the front of a packed command.
#[derive(Clone, Copy)]
pub(crate) struct Unpacker<'a>(&'a [u8]);

impl<'a> Unpacker<'a> {
    pub(crate) const fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// Returns the bytes that have not been read yet.
    pub(crate) const fn rest(&self) -> &'a [u8] {
        self.0
    }

    /// Consumes all remaining input as length-prefixed byte strings. Returns `None` if any string is truncated.
    pub(crate) fn all_bytes(&mut self) -> Option<Fields<'a>> {
        let all = self.0;
        let mut len = 0;
        while !self.0.is_empty() {
            self.bytes(all.len())?;
            len += 1;
        }
        Some(Fields { rest: all, len })
    }

    /// Reads one length-prefixed byte string, without a limit on its length.
    pub(crate) fn field(&mut self) -> Option<&'a [u8]> {
        self.bytes(usize::MAX)
    }

    pub(crate) fn byte(&mut self) -> Option<u8> {
        let (&byte, rest) = self.0.split_first()?;
        self.0 = rest;
        Some(byte)
    }

    pub(crate) fn varint(&mut self) -> Option<u64> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            let part = u64::from(byte & 0x7f);
            if shift == 63 && part > 1 {
                return None;
            }
            value |= part << shift;
            if byte & 0x80 == 0 {
                return Some(value);
            }
        }
        None
    }

    pub(crate) fn signed(&mut self) -> Option<i64> {
        let coded = self.varint()?;
        Some((coded >> 1) as i64 ^ -((coded & 1) as i64))
    }

    fn bytes(&mut self, most: usize) -> Option<&'a [u8]> {
        let len = usize::try_from(self.varint()?).ok().filter(|&len| len <= most)?;
        let (bytes, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(bytes)
    }

    pub(crate) fn key(&mut self) -> Option<&'a [u8]> {
        self.bytes(MAX_KEY)
    }

    pub(crate) fn value(&mut self) -> Option<&'a [u8]> {
        self.bytes(MAX_BULK_LEN)
    }

    /// Reads the next `N` bytes, or returns `None` if fewer remain.
    pub(crate) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (bytes, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*bytes)
    }
}

/// Encodes a command into a buffer that is shared by many commands, which avoids an allocation for each
/// command.
pub(crate) struct Packer<'a>(&'a mut BytesMut);

impl<'a> Packer<'a> {
    /// The maximum length of a varint, in bytes.
    pub(crate) const VARINT: usize = 10;

    /// Starts a command with the opcode `op` in the buffer `space`. `room` is the approximate size of its
    /// arguments in bytes.
    pub(crate) fn new(space: &'a mut BytesMut, op: u8, room: usize) -> Self {
        // Discard the bytes of an earlier command that was started but never finished.
        space.clear();
        if space.capacity() <= room {
            // Reserve extra space for the log entry's envelope, so that a long command can become an entry
            // without another allocation.
            space.reserve(1 + room + ENVELOPE_ROOM);
        }
        space.put_u8(op);
        Self(space)
    }

    pub(crate) fn byte(self, byte: u8) -> Self {
        self.0.put_u8(byte);
        self
    }

    pub(crate) fn varint(self, mut value: u64) -> Self {
        while value >= 0x80 {
            self.0.put_u8(value as u8 | 0x80);
            value >>= 7;
        }
        self.0.put_u8(value as u8);
        self
    }

    pub(crate) fn signed(self, value: i64) -> Self {
        self.varint((value << 1 ^ value >> 63) as u64)
    }

    pub(crate) fn bytes(self, bytes: &[u8]) -> Self {
        let to = self.varint(bytes.len() as u64);
        to.0.put_slice(bytes);
        to
    }

    /// Appends each of `fields` as a length-prefixed byte string.
    pub(crate) fn all(self, fields: &[Bytes]) -> Self {
        fields.iter().fold(self, |to, field| to.bytes(field))
    }

    /// Appends bytes that are already packed, without a length prefix.
    pub(crate) fn raw(self, packed: &[u8]) -> Self {
        self.0.put_slice(packed);
        self
    }

    /// Returns the packed size of `bytes`, including the length prefix.
    pub(crate) fn room(bytes: &[u8]) -> usize {
        let bits = (usize::BITS - bytes.len().leading_zeros()).max(1) as usize;
        bits.div_ceil(7) + bytes.len()
    }

    pub(crate) fn finish(self) -> Bytes {
        self.0.split().freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    #[test]
    fn signed_and_unsigned_varints_round_trip() {
        let mut rng = Rng::new(3);
        let edges = [0, 1, -1, 63, 64, -64, -65, i64::MAX, i64::MIN];
        let drawn = (0..1000).map(|i| rng.next_u64() as i64 >> (i % 64));
        for value in edges.into_iter().chain(drawn.collect::<Vec<_>>()) {
            let packed = Packer::new(&mut BytesMut::new(), 1, 20).signed(value).varint(value as u64).finish();
            let mut from = Unpacker(&packed[1..]);
            assert_eq!((from.signed(), from.varint()), (Some(value), Some(value as u64)));
            assert!(from.0.is_empty());
        }
    }

    #[test]
    fn a_varint_of_more_than_64_bits_is_refused() {
        let mut long = vec![0xff; 9];
        long.push(2);
        assert_eq!(Unpacker(&long).varint(), None);
        assert_eq!(Unpacker(&[0xff; 11]).varint(), None);
        assert_eq!(Unpacker(&[0x80]).varint(), None);
    }

    #[test]
    fn packer_reuses_its_buffer_and_discards_unfinished_commands() {
        let mut space = BytesMut::with_capacity(64);
        let at = space.as_ptr();
        let one = Packer::new(&mut space, 1, 10).bytes(b"one").finish();
        let _ = Packer::new(&mut space, 2, 10).bytes(b"given up");
        let other = Packer::new(&mut space, 3, 10).bytes(b"other").finish();
        assert_eq!((&one[..], &other[..]), (&b"\x01\x03one"[..], &b"\x03\x05other"[..]));
        assert_eq!((one.as_ptr(), other.as_ptr()), (at, at.wrapping_add(one.len())));
    }

    #[test]
    fn predicted_packed_size_of_a_byte_string_is_exact() {
        for len in [0, 1, 127, 128, 16_383, 16_384] {
            let bytes = vec![7; len];
            assert_eq!(
                Packer::new(&mut BytesMut::new(), 1, 0).bytes(&bytes).finish().len(),
                1 + Packer::room(&bytes)
            );
        }
    }
}
