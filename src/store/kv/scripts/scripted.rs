//! The encoding of commands for the script [runner](crate::replica::redis::Runner).
//!
//! These commands are sent between nodes, but only the runner executes them. The store itself rejects them like
//! any unknown opcode.
//!
//! ```text
//! 0x44 · argument*          a command as the client sent it: EVAL, SCRIPT, PUBLISH, …
//! 0x45 · …                  a transaction that contains such commands, with the layout of 0x40
//! 0x46 · rules · command    either of the above, for a user with these ACL rules
//! ```
//!
//! The highest bit of the opcode is set if the command only reads. The first form may have a `Prefix`, which
//! selects its database.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};
use smallvec::SmallVec;

use crate::command::Call;
use crate::kv::encoding::prefix::Prefix;
use crate::kv::encoding::{Packer, READ_BIT, Unpacker, fields};

const WORDS: u8 = 0x44;
pub(in crate::kv) const TRANSACTION: u8 = 0x45;
const RESTRICTED: u8 = 0x46;

#[inline]
pub(crate) fn is_script(packed: &[u8]) -> bool {
    match packed.first().map(|opcode| opcode & !READ_BIT) {
        Some(WORDS..=RESTRICTED) => true,
        Some(Prefix::OPCODE) => behind(WORDS, Prefix::strip(packed).1).is_some(),
        _ => false,
    }
}

/// Wraps an encoded command in `Call::Read` or `Call::Write`, according to the read bit of its opcode.
pub(crate) fn call_of(packed: Bytes) -> Call {
    if is_read(&packed) { Call::Read(packed) } else { Call::Write(packed) }
}

pub fn is_read(packed: &[u8]) -> bool {
    packed.first().is_some_and(|opcode| opcode & READ_BIT != 0)
}

pub(crate) fn pack(argv: &[Bytes], writes: bool, space: &mut BytesMut) -> Call {
    let room = argv.iter().map(|arg| Packer::room(arg)).sum();
    call_of(Packer::new(space, if writes { WORDS } else { WORDS | READ_BIT }, room).all(argv).finish())
}

/// Decodes the prefix and the arguments of a command that [`pack`] encoded. Returns `None` for any other
/// command, or if the prefix needs a higher feature level than `level`.
pub(crate) fn words(packed: &Bytes, level: u64) -> Option<(Prefix, SmallVec<[Bytes; 8]>)> {
    let (prefix, command) = Prefix::strip(packed);
    let argv = behind(WORDS, command).filter(|_| prefix.level() <= level)?;
    Some((prefix, fields(argv).map(|arg| packed.slice_ref(arg)).collect()))
}

pub(crate) fn restrict(script: &[u8], rules: &[u8]) -> Bytes {
    let opcode = if is_read(script) { RESTRICTED | READ_BIT } else { RESTRICTED };
    Packer::new(&mut BytesMut::new(), opcode, Packer::room(rules) + script.len())
        .bytes(rules)
        .raw(script)
        .finish()
}

/// Undoes [`restrict`]: returns the ACL rules, if the command has any, and the script command without them.
pub(crate) fn unrestrict(packed: &Bytes) -> (Option<&[u8]>, Bytes) {
    match behind(RESTRICTED, packed).map(Unpacker::new) {
        Some(mut from) => (Some(from.field().unwrap_or_default()), packed.slice_ref(from.rest())),
        None => (None, packed.clone()),
    }
}

/// Returns copies of the first 32 arguments of a script command, each truncated to 256 bytes. The result is
/// empty for a transaction.
pub(crate) fn first_args(packed: &Bytes) -> Vec<Bytes> {
    let (_, script) = unrestrict(packed);
    let argv = fields(behind(WORDS, Prefix::strip(&script).1).unwrap_or_default());
    argv.take(32).map(|arg| Bytes::copy_from_slice(&arg[..arg.len().min(256)])).collect()
}

/// Iterates over the arguments of a command that [`pack`] encoded. Yields nothing for any other command.
pub(in crate::kv) fn each_arg(packed: &[u8]) -> impl Iterator<Item = &[u8]> {
    fields(behind(WORDS, Prefix::strip(packed).1).unwrap_or_default())
}

/// Returns the arguments that the slow log shows for a script command. A transaction is shown as `EXEC`.
pub(in crate::kv) fn shown(packed: &[u8]) -> Vec<Bytes> {
    words(&unrestrict(&Bytes::copy_from_slice(packed)).1, u64::MAX)
        .map_or_else(|| alloc::vec!["EXEC".into()], |(_, argv)| argv.into_vec())
}

pub(in crate::kv) fn behind(opcode: u8, packed: &[u8]) -> Option<&[u8]> {
    packed.split_first().filter(|(first, _)| *first & !READ_BIT == opcode).map(|(_, rest)| rest)
}
