//! The encoding of commands that have none of their own: their words as the client sent them.
//!
//! ```text
//! command = (length of a word, a varint · the word)*
//! ```
//!
//! The first word is the name, so a log keeps its meaning however the table of commands changes.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};
use serde::Serialize;
use smallvec::SmallVec;

use crate::command::{Call, CommandError};

/// Most words that need no allocation.
const FEW: usize = 6;

/// The name of a command, and its arguments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Words<'a>(SmallVec<[&'a [u8]; FEW]>);

impl<'a> Words<'a> {
    /// The words of an encoded command. `None` if it is none.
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

    /// The word at a position. The name is at 0.
    pub fn get(&self, at: usize) -> Option<&'a [u8]> {
        self.0.get(at).copied()
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All words.
    pub fn iter(&self) -> impl Iterator<Item = &'a [u8]> + '_ {
        self.0.iter().copied()
    }
}

/// Takes a length from the front. No word is longer than 2⁶³ bytes.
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
    // What was begun and not finished.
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

/// Encodes a command that may change data. Its arguments are not checked.
///
/// # Errors
///
/// None. The signature is that of [`Pack`](crate::kv::Pack).
pub fn pack_write(arguments: &[Bytes], space: &mut BytesMut) -> Result<Call, CommandError> {
    Ok(Call::Write(pack(arguments, space)))
}

/// Encodes a command that changes no data, as [`pack_write`] does.
///
/// # Errors
///
/// None. The signature is that of [`Pack`](crate::kv::Pack).
pub fn pack_read(arguments: &[Bytes], space: &mut BytesMut) -> Result<Call, CommandError> {
    Ok(Call::Read(pack(arguments, space)))
}

/// A value of your own as an argument, in CBOR. The command takes it with
/// [`Call::unpack`](super::Call::unpack).
pub fn packed(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    // Memory takes everything. A value that refuses to be written is left out, and unpacking it fails.
    let _ = ciborium::into_writer(value, &mut bytes);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    #[test]
    fn words_come_back_and_nothing_else_is_taken_for_words() {
        let mut space = BytesMut::new();
        for argv in [&["PUSH", "", "x"][..], &["A"], &["one", &"long ".repeat(60), "after"]] {
            let arguments: Vec<_> = argv.iter().map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect();
            let Ok(Call::Write(packed)) = pack_write(&arguments, &mut space) else { panic!("it is a write") };
            let read: Vec<_> = Words::unpack(&packed).expect("whole").iter().map(<[u8]>::to_vec).collect();
            assert_eq!(read, arguments);
            assert!((1..packed.len()).all(|cut| {
                // A cut between two words leaves fewer words.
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
