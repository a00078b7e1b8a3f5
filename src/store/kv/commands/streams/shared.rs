//! Helpers that several stream commands share, for building command specs, errors and replies, and for
//! estimating costs.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::arguments::{Rest, until_nul};
use crate::command::{CommandError, CommandInfo, Group, KeyPositions, Pack, command};
use crate::kv::encoding::meter::{copying, walking};
use crate::kv::encoding::{Footprint, Key, Meter, Operation, Parsed, Parser};
use crate::kv::limits::MAX_REPLY;
use crate::kv::store::{ConsumerGroup, StreamRef};

/// Builds the command spec of a stream command whose first argument is the key.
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

/// Builds the command spec of a subcommand, such as XGROUP CREATE, whose key follows the subcommand name.
pub(super) const fn subrow(
    name: &'static str,
    arity: i32,
    flags: &'static [&'static str],
    pack: Pack,
    summary: &'static str,
) -> CommandInfo {
    row(name, arity, flags, pack, summary).with_keys(KeyPositions { first: 2, ..KeyPositions::TWO })
}

/// Validates the arguments after the key with the parser `check`, and then encodes the key and the unparsed
/// arguments as the operation `T`.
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

/// Builds an error message by inserting the client's `arguments` between the fixed text `parts`.
pub(super) fn quoting(parts: &[&str], arguments: &[&[u8]]) -> CommandError {
    let arguments = arguments.iter().map(|it| until_nul(it)).chain([&[][..]]);
    CommandError::Quoting(
        parts.iter().zip(arguments).flat_map(|(part, it)| [part.as_bytes(), it]).flatten().copied().collect(),
    )
}

/// Builds the error for a subcommand with invalid options. `name` is the subcommand as the client spelled it.
pub(super) fn misused(container: &str, name: &[u8]) -> CommandError {
    let parts = ["ERR unknown subcommand or wrong number of arguments for '", "'. Try ", " HELP."];
    quoting(&parts, &[name, container.as_bytes()])
}

/// Looks up the consumer group `name`. If the key or the group is missing, returns a NOGROUP error that ends
/// with `suffix`.
pub(super) fn group_of(
    stream: StreamRef<'_>,
    key: &[u8],
    name: &[u8],
    suffix: &str,
) -> Result<ConsumerGroup, CommandError> {
    let parts = ["NOGROUP No such key '", "' or consumer group '", "'", ""];
    stream.group(name).ok_or_else(|| quoting(&parts, &[key, name, suffix.as_bytes()]))
}

/// Looks up the consumer group `name` in a stream that is known to exist. Returns a NOGROUP error if the group
/// is missing.
pub(super) fn group_in(
    stream: StreamRef<'_>,
    key: &[u8],
    name: &[u8],
) -> Result<ConsumerGroup, CommandError> {
    let parts = ["NOGROUP No such consumer group '", "' for key name '", "'"];
    stream.group(name).ok_or_else(|| quoting(&parts, &[name, key]))
}

/// Returns `stream`, or the error "no such key" if its key does not exist.
pub(super) fn existing(stream: StreamRef<'_>) -> Result<StreamRef<'_>, CommandError> {
    stream.exists().then_some(stream).ok_or(CommandError::Text("ERR no such key"))
}

/// Calls `write`, and moves the bytes that it appends to the offset `start`. This inserts an array header after
/// the elements have been written and counted.
pub(super) fn prepend(out: &mut Vec<u8>, start: usize, write: impl FnOnce(&mut Vec<u8>)) {
    let end = out.len();
    write(out);
    let added = out.len() - end;
    out[start..].rotate_right(added);
}

/// Estimates the cost of writing `count` entries of the stream at `key` to a reply, assuming entries of average
/// size.
pub(super) fn showing(meter: &Meter<'_>, key: &[u8], count: usize) -> u64 {
    let entries = meter.elements(key);
    let (count, each) = (count.min(entries), meter.size(key).checked_div(entries).unwrap_or(0));
    // A worst-case meter has no data to compute an average from. Its `len` returns the maximum value size,
    // which is then used as the size of each entry.
    let bytes = count.saturating_mul(each.max(meter.len(key)));
    walking(count.saturating_mul(3)).saturating_add(copying(bytes.min(MAX_REPLY)))
}

/// The reply for one pending entry or one consumer is as long as this many numbers.
pub(super) const ROW: usize = 3;

/// Adds to `footprint` a reply with `count` entries of the stream at `key`, or only their IDs if `is_just_id`
/// is set.
pub(super) fn delivering(
    footprint: Footprint,
    meter: &Meter<'_>,
    key: &[u8],
    count: usize,
    is_just_id: bool,
) -> Footprint {
    // A short field takes several times as much in a reply as in the stream.
    let bytes = if is_just_id { 0 } else { meter.bytes_of_elements(key, count) };
    footprint.replying(count.saturating_mul(2), bytes.saturating_add(bytes.min(count.saturating_mul(64))))
}

/// How often the name of a new group or consumer exists at once, in the rows of the stream's index and their
/// buffers.
pub(super) const ROWS_OF_NAME: usize = 7;

/// Returns the bytes that a read or a claim adds to the stream at `key` by creating its consumer.
pub(super) fn new_consumer(meter: &Meter<'_>, key: &[u8], [group, consumer]: [&[u8]; 2]) -> usize {
    let is_new = meter.db().is_none_or(|db| {
        let stream = db.peek_stream(key);
        stream.is_ok_and(|it| it.group(group).is_some_and(|group| it.consumer(group, consumer).is_none()))
    });
    if is_new { ROWS_OF_NAME * (consumer.len() + Footprint::INDEX_ENTRY) } else { 0 }
}
