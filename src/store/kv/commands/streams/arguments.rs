//! Parses the arguments that stream commands have in common: counts, names and entry IDs.

use crate::command::CommandError;
use crate::kv::encoding::Argument;
pub(super) use crate::kv::encoding::rest::{Rest, is, until_nul};
use crate::kv::limits::MAX_KEY;
use crate::kv::number::{parse_cursor, parse_i64};
use crate::kv::store::StreamId;

pub(super) const INVALID_ID: CommandError =
    CommandError::Text("ERR Invalid stream ID specified as stream command argument");

impl<'a> Rest<'a> {
    /// Parses the next argument as a count. A negative number is treated as 0.
    pub(super) fn amount(&mut self) -> Result<usize, CommandError> {
        Ok(saturated(self.integer()?.max(0) as u64))
    }

    /// Consumes the name of a group or consumer that the command may create. Fails if the name is too long.
    pub(super) fn name(&mut self) -> Result<&'a [u8], CommandError> {
        const TOO_LONG: &str = "ERR the name of a group or a consumer has at most 65536 bytes";
        Some(self.word()?).filter(|name| name.len() <= MAX_KEY).ok_or(CommandError::Limit(TOO_LONG))
    }

    pub(super) fn id(&mut self) -> Result<StreamId, CommandError> {
        id(self.word()?)
    }

    /// Returns the approximate total size of the remaining arguments, in bytes.
    pub(super) fn bytes(self) -> usize {
        self.room()
    }
}

pub(super) fn saturated(number: u64) -> usize {
    number.try_into().unwrap_or(usize::MAX)
}

/// Parses the millisecond or sequence part of an entry ID. Like Redis, rejects a negative number in canonical
/// form, and parses any other text as leniently as C's `strtoull`.
fn part(text: &[u8]) -> Option<u64> {
    if let Some(number) = parse_i64(text) {
        return number.try_into().ok();
    }
    let digits = text.iter().position(|byte| !matches!(byte, b' ' | b'\t'..=b'\r'))?;
    parse_cursor(&text[digits..])
}

/// Parses an entry ID of the form `ms`, `ms-seq` or `ms-*`. The returned sequence number is `missing` for `ms`,
/// and `None` for `ms-*`.
pub(super) fn parts(arg: &[u8], missing: u64) -> Result<(u64, Option<u64>), CommandError> {
    let mut halves = until_nul(arg).splitn(2, |byte| *byte == b'-');
    let ms = halves.next().filter(|_| arg.len() < 128).and_then(part).ok_or(INVALID_ID)?;
    match halves.next() {
        None => Ok((ms, Some(missing))),
        Some(b"*") => Ok((ms, None)),
        Some(seq) => Ok((ms, Some(part(seq).ok_or(INVALID_ID)?))),
    }
}

fn id_or(arg: &[u8], missing: u64) -> Result<StreamId, CommandError> {
    let (ms, seq) = parts(arg, missing)?;
    Ok(StreamId { ms, seq: seq.ok_or(INVALID_ID)? })
}

pub(super) fn id(arg: &[u8]) -> Result<StreamId, CommandError> {
    id_or(arg, 0)
}

/// Parses a range bound: an entry ID, `-` for the lowest possible ID, or `+` for the highest. `missing` is the
/// sequence number for an ID that has none.
pub(super) fn bound(arg: &[u8], missing: u64) -> Result<StreamId, CommandError> {
    match until_nul(arg) {
        b"-" => Ok(StreamId::ZERO),
        b"+" => Ok(StreamId::MAX),
        _ => id_or(arg, missing),
    }
}

/// Parses the start of an ID range, and returns the first ID in the range. A leading `(` makes the bound
/// exclusive.
pub(super) fn start(arg: &[u8]) -> Result<StreamId, CommandError> {
    let Some(excluded) = arg.strip_prefix(b"(") else { return bound(arg, 0) };
    id(excluded)?.next().ok_or(CommandError::Text("ERR invalid start ID for the interval"))
}

/// Parses the end of an ID range, and returns the last ID in the range. A leading `(` makes the bound
/// exclusive.
pub(super) fn end(arg: &[u8]) -> Result<StreamId, CommandError> {
    let Some(excluded) = arg.strip_prefix(b"(") else { return bound(arg, u64::MAX) };
    id_or(excluded, u64::MAX)?.previous().ok_or(CommandError::Text("ERR invalid end ID for the interval"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stream_ids_are_parsed_as_leniently_as_in_redis() {
        let read = |text: &str| id(text.as_bytes()).ok().map(|id| (id.ms, id.seq));
        for (text, expected) in [("5", (5, 0)), ("007-+3", (7, 3)), (" 1-\t2", (1, 2)), ("1--0", (1, 0))] {
            assert_eq!(read(text), Some(expected), "{text}");
        }
        assert_eq!(read("18446744073709551615-1\0x"), Some((u64::MAX, 1)));
        for text in ["", "-", "+", " ", "1-", "-1", "1--1", "1-*", "1-2-3", "1 ", "18446744073709551616"] {
            assert_eq!(read(text), None, "{text}");
        }
        assert_eq!([127, 128].map(|len| read(&"0".repeat(len)).is_some()), [true, false]);
    }
}
