//! Reads the words that a command for streams carries: options, numbers and ids.

use crate::command::CommandError;
use crate::kv::encoding::{Argument, Blob, List};
use crate::kv::limits::MAX_KEY;
use crate::kv::number::{parse_cursor, parse_i64};
use crate::kv::store::StreamId;

pub(super) const INVALID_ID: CommandError =
    CommandError::Text("ERR Invalid stream ID specified as stream command argument");

/// The remaining words of a command, as the client sent them or packed.
pub(crate) type Rest<'a> = List<'a, Blob<'a>, 0>;

impl<'a> Rest<'a> {
    pub(super) fn word(&mut self) -> Result<&'a [u8], CommandError> {
        self.next().map(|Blob(word)| word).ok_or(CommandError::Syntax)
    }

    /// Takes the next word if it is `name`, and at least `values` words follow.
    pub(super) fn option(&mut self, name: &str, values: usize) -> bool {
        let mut ahead = *self;
        let is_next = ahead.next().is_some_and(|Blob(word)| is(word, name)) && ahead.len() >= values;
        if is_next {
            *self = ahead;
        }
        is_next
    }

    pub(super) fn integer(&mut self) -> Result<i64, CommandError> {
        parse_i64(self.word()?).ok_or(CommandError::NotInteger)
    }

    /// Takes an integer, or fails with `error`.
    pub(super) fn integer_or(&mut self, error: &'static str) -> Result<i64, CommandError> {
        parse_i64(self.word()?).ok_or(CommandError::Text(error))
    }

    /// Takes an integer, and fails with `error` if it is negative.
    pub(super) fn natural(&mut self, error: &'static str) -> Result<u64, CommandError> {
        self.integer()?.try_into().map_err(|_| CommandError::Text(error))
    }

    /// Takes a count. A negative one is 0.
    pub(super) fn amount(&mut self) -> Result<usize, CommandError> {
        Ok(saturated(self.integer()?.max(0) as u64))
    }

    /// Takes the name of a group or a consumer that may be created.
    pub(super) fn name(&mut self) -> Result<&'a [u8], CommandError> {
        const TOO_LONG: &str = "ERR the name of a group or a consumer has at most 65536 bytes";
        Some(self.word()?).filter(|name| name.len() <= MAX_KEY).ok_or(CommandError::Text(TOO_LONG))
    }

    pub(super) fn id(&mut self) -> Result<StreamId, CommandError> {
        id(self.word()?)
    }

    /// Their bytes, about.
    pub(super) fn bytes(self) -> usize {
        self.room()
    }
}

pub(super) fn saturated(number: u64) -> usize {
    number.try_into().unwrap_or(usize::MAX)
}

/// Redis reads options, ids and the names in its errors as C strings, which end at a NUL.
pub(super) fn until_nul(word: &[u8]) -> &[u8] {
    word.split(|byte| *byte == 0).next().unwrap_or_default()
}

/// Whether `word` is the option `name`, in any case.
pub(super) fn is(word: &[u8], name: &str) -> bool {
    word.split_at_checked(name.len()).is_some_and(|(front, rest)| {
        front.eq_ignore_ascii_case(name.as_bytes()) && matches!(rest, [] | [0, ..])
    })
}

/// A part of an id. Redis refuses a negative number in its shortest form, and leaves the rest to `strtoull`.
fn part(text: &[u8]) -> Option<u64> {
    if let Some(number) = parse_i64(text) {
        return number.try_into().ok();
    }
    let digits = text.iter().position(|byte| !matches!(byte, b' ' | b'\t'..=b'\r'))?;
    parse_cursor(&text[digits..])
}

/// Reads `ms`, `ms-seq` or `ms-*`. The second number is `missing` in the first form, and `None` in the last.
pub(super) fn parts(word: &[u8], missing: u64) -> Result<(u64, Option<u64>), CommandError> {
    let mut halves = until_nul(word).splitn(2, |byte| *byte == b'-');
    let ms = halves.next().filter(|_| word.len() < 128).and_then(part).ok_or(INVALID_ID)?;
    match halves.next() {
        None => Ok((ms, Some(missing))),
        Some(b"*") => Ok((ms, None)),
        Some(seq) => Ok((ms, Some(part(seq).ok_or(INVALID_ID)?))),
    }
}

fn id_or(word: &[u8], missing: u64) -> Result<StreamId, CommandError> {
    let (ms, seq) = parts(word, missing)?;
    Ok(StreamId { ms, seq: seq.ok_or(INVALID_ID)? })
}

pub(super) fn id(word: &[u8]) -> Result<StreamId, CommandError> {
    id_or(word, 0)
}

/// An id, `-` for the lowest or `+` for the highest.
pub(super) fn bound(word: &[u8], missing: u64) -> Result<StreamId, CommandError> {
    match until_nul(word) {
        b"-" => Ok(StreamId::ZERO),
        b"+" => Ok(StreamId::MAX),
        _ => id_or(word, missing),
    }
}

/// The first id of an interval. `(` excludes the given one.
pub(super) fn start(word: &[u8]) -> Result<StreamId, CommandError> {
    let Some(excluded) = word.strip_prefix(b"(") else { return bound(word, 0) };
    id(excluded)?.next().ok_or(CommandError::Text("ERR invalid start ID for the interval"))
}

/// The last id of an interval.
pub(super) fn end(word: &[u8]) -> Result<StreamId, CommandError> {
    let Some(excluded) = word.strip_prefix(b"(") else { return bound(word, u64::MAX) };
    id_or(excluded, u64::MAX)?.previous().ok_or(CommandError::Text("ERR invalid end ID for the interval"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_read_as_leniently_as_redis_does() {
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
