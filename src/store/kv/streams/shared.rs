//! The rows, errors, replies and costs that several commands for streams have in common.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::arguments::{Rest, until_nul};
use crate::command::{CommandError, CommandInfo, Group, KeyPositions, Pack, command};
use crate::kv::encoding::meter::{copying, walking};
use crate::kv::encoding::{Key, Meter, Operation, Parsed, Parser};
use crate::kv::limits::MAX_REPLY;
use crate::kv::store::{ConsumerGroup, StreamRef};

/// The row of a command whose first argument is its key.
pub(super) const fn row(
    name: &'static str,
    arity: i32,
    flags: &'static [&'static str],
    pack: Pack,
    summary: &'static str,
) -> CommandInfo {
    command(name, arity, flags, KeyPositions::ONE, pack)
        .docs(Group::Stream, "5.0.0", summary)
        .complexity("O(log N) for each entry.")
        .from_level(1)
}

/// The row of a subcommand.
pub(super) const fn subrow(
    name: &'static str,
    arity: i32,
    flags: &'static [&'static str],
    pack: Pack,
    summary: &'static str,
) -> CommandInfo {
    row(name, arity, flags, pack, summary).with_keys(KeyPositions { first: 2, ..KeyPositions::TWO })
}

/// Encodes a key and the words behind it, if `check` can read those.
pub(super) fn checked<'a, T, R>(
    args: &'a [Bytes],
    space: &mut BytesMut,
    check: impl FnOnce(Rest<'a>) -> Result<R, CommandError>,
) -> Parsed
where
    T: Operation<Arguments<'a> = (Key<'a>, Rest<'a>)>,
{
    let (key, argv) = Parser::new(args).take()?;
    check(argv)?;
    T::encode((key, argv), space)
}

/// An error whose text has arguments between its `parts`.
pub(super) fn quoting(parts: &[&str], arguments: &[&[u8]]) -> CommandError {
    let arguments = arguments.iter().map(|it| until_nul(it)).chain([&[][..]]);
    CommandError::Quoting(
        parts.iter().zip(arguments).flat_map(|(part, it)| [part.as_bytes(), it]).flatten().copied().collect(),
    )
}

/// The error of a subcommand with wrong options. `name` is as the client wrote it.
pub(super) fn misused(container: &str, name: &[u8]) -> CommandError {
    let parts = ["ERR unknown subcommand or wrong number of arguments for '", "'. Try ", " HELP."];
    quoting(&parts, &[name, container.as_bytes()])
}

/// Finds a group. The error has `suffix` at its end, and is the same for a missing key.
pub(super) fn group_of(
    stream: StreamRef<'_>,
    key: &[u8],
    name: &[u8],
    suffix: &str,
) -> Result<ConsumerGroup, CommandError> {
    let parts = ["NOGROUP No such key '", "' or consumer group '", "'", ""];
    stream.group(name).ok_or_else(|| quoting(&parts, &[key, name, suffix.as_bytes()]))
}

/// Finds a group of a key that exists.
pub(super) fn group_in(
    stream: StreamRef<'_>,
    key: &[u8],
    name: &[u8],
) -> Result<ConsumerGroup, CommandError> {
    let parts = ["NOGROUP No such consumer group '", "' for key name '", "'"];
    stream.group(name).ok_or_else(|| quoting(&parts, &[name, key]))
}

/// Fails if the key is missing.
pub(super) fn existing(stream: StreamRef<'_>) -> Result<StreamRef<'_>, CommandError> {
    stream.exists().then_some(stream).ok_or(CommandError::Text("ERR no such key"))
}

/// Inserts what `write` appends at `start`: the head of an array whose length was not known.
pub(super) fn prepend(out: &mut Vec<u8>, start: usize, write: impl FnOnce(&mut Vec<u8>)) {
    let end = out.len();
    write(out);
    let added = out.len() - end;
    out[start..].rotate_right(added);
}

/// The cost of showing `count` entries of the average length.
pub(super) fn showing(meter: &Meter<'_>, key: &[u8], count: usize) -> u64 {
    let entries = meter.elements(key);
    let (count, each) = (count.min(entries), meter.size(key).checked_div(entries).unwrap_or(0));
    // Without data, `len` is that of the longest value.
    let bytes = count.saturating_mul(each.max(meter.len(key)));
    walking(count.saturating_mul(3)).saturating_add(copying(bytes.min(MAX_REPLY)))
}
