//! Arguments that are encoded as the client sent them, and parsed only when the command runs.
//!
//! Some commands need this because their errors depend on the data. For example, RESTORE must report `BUSYKEY`
//! for an existing key before it reports an invalid TTL.

use super::{Blob, List};
use crate::command::CommandError;
use crate::kv::number::parse_i64;

/// The remaining arguments of a command as unparsed byte strings, read from the client's request or from packed
/// bytes.
pub(crate) type Rest<'a> = List<'a, Blob<'a>, 0>;

impl<'a> Rest<'a> {
    pub(crate) fn word(&mut self) -> Result<&'a [u8], CommandError> {
        self.next().map(|Blob(arg)| arg).ok_or(CommandError::Syntax)
    }

    /// Consumes the next argument if it is the option `name` and at least `values` more arguments follow.
    /// Returns whether it did.
    #[inline]
    pub(crate) fn option(&mut self, name: &str, values: usize) -> bool {
        let mut ahead = *self;
        let is_next = ahead.next().is_some_and(|Blob(arg)| is(arg, name)) && ahead.len() >= values;
        if is_next {
            *self = ahead;
        }
        is_next
    }

    pub(crate) fn integer(&mut self) -> Result<i64, CommandError> {
        parse_i64(self.word()?).ok_or(CommandError::NotInteger)
    }

    /// Consumes the next argument as an integer. Fails with the message `error` if it is not an integer.
    pub(crate) fn integer_or(&mut self, error: &'static str) -> Result<i64, CommandError> {
        parse_i64(self.word()?).ok_or(CommandError::Text(error))
    }

    /// Consumes the next argument as an integer. Fails with the message `error` if it is negative.
    pub(crate) fn natural(&mut self, error: &'static str) -> Result<u64, CommandError> {
        self.integer()?.try_into().map_err(|_| CommandError::Text(error))
    }
}

/// Returns the bytes of `arg` before the first NUL. Redis treats options, stream ids and the names in its error
/// messages as C strings, so it ignores the rest.
pub(crate) fn until_nul(arg: &[u8]) -> &[u8] {
    arg.split(|byte| *byte == 0).next().unwrap_or_default()
}

/// Returns whether `arg` is the option `name`, ignoring case and anything after a NUL byte.
#[inline]
pub(crate) fn is(arg: &[u8], name: &str) -> bool {
    arg.split_at_checked(name.len()).is_some_and(|(front, rest)| {
        front.eq_ignore_ascii_case(name.as_bytes()) && matches!(rest, [] | [0, ..])
    })
}
