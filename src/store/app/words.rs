//! The default encoding of commands in the Raft log: the name and the arguments as the client sent them, each
//! prefixed with its length.
//!
//! ```text
//! command = (length of an argument as a varint · the argument)*
//! ```
//!
//! The command is identified by its name, which is the first argument. Old log entries therefore keep their
//! meaning when the command table is reordered or extended.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};
use serde::Serialize;
use smallvec::SmallVec;

use crate::command::{Call, CommandError};

/// The number of arguments that `Words` stores inline, without a heap allocation.
const FEW: usize = 6;

/// The name and the arguments of a decoded command, borrowed from its encoded bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Words<'a>(SmallVec<[&'a [u8]; FEW]>);

impl<'a> Words<'a> {
    /// Splits an encoded command into its name and arguments. Returns `None` if the input is empty or
    /// malformed.
    pub fn unpack(mut packed: &'a [u8]) -> Option<Self> {
        let mut argv = SmallVec::new();
        while !packed.is_empty() {
            let len = usize::try_from(take_varint(&mut packed)?).ok()?;
            let (arg, rest) = packed.split_at_checked(len)?;
            argv.push(arg);
            packed = rest;
        }
        (!argv.is_empty()).then_some(Self(argv))
    }

    /// Returns the argument at position `at`. Position 0 is the command's name.
    pub fn get(&self, at: usize) -> Option<&'a [u8]> {
        self.0.get(at).copied()
    }

    /// Returns the number of arguments, including the command's name.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns the first word of an encoded command, and the length of its encoding.
    pub(super) fn first(packed: &[u8]) -> Option<(&[u8], usize)> {
        let mut rest = packed;
        let len = usize::try_from(take_varint(&mut rest)?).ok()?;
        Some((rest.get(..len)?, packed.len() - rest.len() + len))
    }

    /// Returns whether the argument list is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns an iterator over the command's name and arguments.
    pub fn iter(&self) -> impl Iterator<Item = &'a [u8]> + '_ {
        self.0.iter().copied()
    }
}

/// Reads a varint length from the front of `from`, and advances the slice. Returns `None` if the varint is
/// truncated or needs more than 63 bits, which no argument length does.
fn take_varint(from: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..63).step_by(7) {
        let (&byte, rest) = from.split_first()?;
        *from = rest;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

fn pack(arguments: &[Bytes], space: &mut BytesMut) -> Bytes {
    // Discard any bytes that an unfinished earlier encoding has left in the shared buffer.
    space.clear();
    space.reserve(arguments.iter().map(|arg| arg.len() + 10).sum());
    for arg in arguments {
        let mut len = arg.len();
        while len >= 0x80 {
            space.extend_from_slice(&[len as u8 | 0x80]);
            len >>= 7;
        }
        space.extend_from_slice(&[len as u8]);
        space.extend_from_slice(arg);
    }
    space.split().freeze()
}

/// Encodes a command that may change data, as its length-prefixed arguments. The arguments are not validated.
///
/// # Errors
///
/// Never fails. The function returns a `Result` only to match the signature of [`Pack`](crate::kv::Pack).
pub fn pack_write(arguments: &[Bytes], space: &mut BytesMut) -> Result<Call, CommandError> {
    Ok(Call::Write(pack(arguments, space)))
}

/// Encodes a read-only command, in the same format as [`pack_write`].
///
/// # Errors
///
/// Never fails. The function returns a `Result` only to match the signature of [`Pack`](crate::kv::Pack).
pub fn pack_read(arguments: &[Bytes], space: &mut BytesMut) -> Result<Call, CommandError> {
    Ok(Call::Read(pack(arguments, space)))
}

/// Serializes `value` as CBOR, so that a client can send it as a command argument. The handler deserializes it
/// with [`Call::unpack`](super::Call::unpack).
pub fn packed(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    // Writing to a `Vec` cannot fail. If the value's own `Serialize` implementation fails, the output is
    // incomplete, and the handler gets an error when it unpacks the argument.
    let _ = ciborium::into_writer(value, &mut bytes);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    #[test]
    fn packed_arguments_round_trip_and_malformed_input_is_rejected() {
        let mut space = BytesMut::new();
        for argv in [&["PUSH", "", "x"][..], &["A"], &["one", &"long ".repeat(60), "after"]] {
            let arguments: Vec<_> = argv.iter().map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect();
            let Ok(Call::Write(packed)) = pack_write(&arguments, &mut space) else { panic!("it is a write") };
            let read: Vec<_> = Words::unpack(&packed).expect("whole").iter().map(<[u8]>::to_vec).collect();
            assert_eq!(read, arguments);
            assert!((1..packed.len()).all(|cut| {
                // Truncated input may still decode if it ends between two arguments, but then has fewer
                // arguments.
                Words::unpack(&packed[..cut]).is_none_or(|fewer| fewer.len() < argv.len())
            }));
        }
        assert_eq!(Words::unpack(b""), None);
        assert_eq!(Words::unpack(&[0xff; 20]), None);
        let mut rng = Rng::new(3);
        for _ in 0..10_000 {
            let noise: Vec<u8> = (0..rng.below(20)).map(|_| rng.next_u64() as u8 >> rng.below(6)).collect();
            let _ = Words::unpack(&noise);
        }
    }
}
