//! The client's own words as an argument, for commands whose errors depend on the data.

use super::{Blob, List};
use crate::command::CommandError;
use crate::kv::number::parse_i64;

/// The remaining words of a command, as the client sent them or packed.
pub(crate) type Rest<'a> = List<'a, Blob<'a>, 0>;

impl<'a> Rest<'a> {
    pub(crate) fn word(&mut self) -> Result<&'a [u8], CommandError> {
        self.next().map(|Blob(arg)| arg).ok_or(CommandError::Syntax)
    }

    /// Takes the next word if it is `name`, and at least `values` words follow.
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

    /// Takes an integer, or fails with `error`.
    pub(crate) fn integer_or(&mut self, error: &'static str) -> Result<i64, CommandError> {
        parse_i64(self.word()?).ok_or(CommandError::Text(error))
    }

    /// Takes an integer, and fails with `error` if it is negative.
    pub(crate) fn natural(&mut self, error: &'static str) -> Result<u64, CommandError> {
        self.integer()?.try_into().map_err(|_| CommandError::Text(error))
    }
}

/// Redis reads options, ids and the names in its errors as C strings, which end at a NUL.
pub(crate) fn until_nul(arg: &[u8]) -> &[u8] {
    arg.split(|byte| *byte == 0).next().unwrap_or_default()
}

/// Whether `arg` is the option `name`, in any case.
#[inline]
pub(crate) fn is(arg: &[u8], name: &str) -> bool {
    arg.split_at_checked(name.len()).is_some_and(|(front, rest)| {
        front.eq_ignore_ascii_case(name.as_bytes()) && matches!(rest, [] | [0, ..])
    })
}
