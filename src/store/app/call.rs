//! The arguments of a command, by type.

use core::fmt::Display;

use serde::de::DeserializeOwned;

use super::{Refusal, Words};
use crate::codec::resp::parse_integer;
use crate::replica::Context;
use crate::time::Millis;

/// How deep a value may nest.
const MAX_DEPTH: usize = 64;

/// One call of a command. Its name is argument 0.
#[derive(Debug)]
pub struct Call<'a> {
    /// Where the command stands in the log. The index grows with every write: it is a number that no
    /// later lock or job can have, such as a fencing token.
    pub at: Context,
    argv: Words<'a>,
}

impl<'a> Call<'a> {
    /// A call with these words.
    pub fn new(at: Context, argv: Words<'a>) -> Self {
        Self { at, argv }
    }

    /// The time: milliseconds of Unix time, as the clocks of most nodes show it. It never goes back. Every
    /// node sees the same time at the same command.
    pub fn now(&self) -> Millis {
        self.at.unix_ms
    }

    /// The number of arguments, which includes the name.
    pub fn len(&self) -> usize {
        self.argv.len()
    }

    /// Whether there are no arguments. A call has at least its name.
    pub fn is_empty(&self) -> bool {
        self.argv.is_empty()
    }

    /// An argument as bytes.
    ///
    /// # Errors
    ///
    /// There is no such argument.
    pub fn bytes(&self, at: usize) -> Result<&'a [u8], Refusal> {
        self.argv.get(at).ok_or_else(|| refused(at, "is missing"))
    }

    /// An argument as text.
    ///
    /// # Errors
    ///
    /// There is no such argument, or it is not UTF-8.
    pub fn text(&self, at: usize) -> Result<&'a str, Refusal> {
        core::str::from_utf8(self.bytes(at)?).map_err(|_| refused(at, "is not UTF-8"))
    }

    /// An argument as a whole number.
    ///
    /// # Errors
    ///
    /// There is no such argument, or it is not a 64-bit integer in decimal.
    pub fn int(&self, at: usize) -> Result<i64, Refusal> {
        parse_integer(self.bytes(at)?).ok_or_else(|| refused(at, "is not an integer or out of range"))
    }

    /// An argument as a value of your own, which the client has [`packed`](super::packed).
    ///
    /// # Errors
    ///
    /// There is no such argument, or it is not such a value.
    pub fn unpack<T: DeserializeOwned>(&self, at: usize) -> Result<T, Refusal> {
        let bytes = self.bytes(at)?;
        ciborium::de::from_reader_with_recursion_limit(bytes, MAX_DEPTH)
            .map_err(|_| refused(at, "is not a value of the expected type"))
    }
}

fn refused(at: usize, what: impl Display) -> Refusal {
    alloc::format!("argument {at} {what}").into()
}
