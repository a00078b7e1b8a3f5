//! Gives a command handler access to its arguments, parsed as bytes, text, integers or serialized values.

use core::fmt::Display;

use serde::de::DeserializeOwned;

use super::{Refusal, Words};
use crate::redis::resp::parse_integer;
use crate::replica::Context;
use crate::time::Millis;

/// The maximum nesting depth of a CBOR value that `Call::unpack` accepts.
const MAX_DEPTH: usize = 64;

/// A single invocation of a command, as its handler receives it. Argument 0 is the command's name.
#[derive(Debug)]
pub struct Call<'a> {
    /// The log index and the time at which the command runs. The index increases with every write, so it can
    /// serve as a unique id for a lock or a job, or as a fencing token.
    pub at: Context,
    argv: Words<'a>,
}

impl<'a> Call<'a> {
    /// Creates a call that runs at `at`, with the command name and arguments in `argv`.
    pub fn new(at: Context, argv: Words<'a>) -> Self {
        Self { at, argv }
    }

    /// Returns the command's timestamp in milliseconds since the Unix epoch, which follows the clocks of most
    /// nodes. The timestamp never decreases, and every node sees the same value for the same command.
    pub fn now(&self) -> Millis {
        self.at.unix_ms
    }

    /// Returns the number of arguments, including the command's name.
    pub fn len(&self) -> usize {
        self.argv.len()
    }

    /// Returns whether the argument list is empty. A call always contains at least the command's name.
    pub fn is_empty(&self) -> bool {
        self.argv.is_empty()
    }

    /// Returns the argument at position `at` as bytes.
    ///
    /// # Errors
    ///
    /// Returns an error if there is no such argument.
    pub fn bytes(&self, at: usize) -> Result<&'a [u8], Refusal> {
        self.argv.get(at).ok_or_else(|| refused(at, "is missing"))
    }

    /// Returns the argument at position `at` as a string.
    ///
    /// # Errors
    ///
    /// Returns an error if there is no such argument, or if it is not valid UTF-8.
    pub fn text(&self, at: usize) -> Result<&'a str, Refusal> {
        core::str::from_utf8(self.bytes(at)?).map_err(|_| refused(at, "is not UTF-8"))
    }

    /// Parses the argument at position `at` as an integer.
    ///
    /// # Errors
    ///
    /// Returns an error if there is no such argument, or if it is not a decimal 64-bit integer.
    pub fn int(&self, at: usize) -> Result<i64, Refusal> {
        parse_integer(self.bytes(at)?).ok_or_else(|| refused(at, "is not an integer or out of range"))
    }

    /// Deserializes the argument at position `at`, which the client has serialized with
    /// [`packed`](super::packed).
    ///
    /// # Errors
    ///
    /// Returns an error if there is no such argument, or if it is not a serialized `T`.
    pub fn unpack<T: DeserializeOwned>(&self, at: usize) -> Result<T, Refusal> {
        let bytes = self.bytes(at)?;
        ciborium::de::from_reader_with_recursion_limit(bytes, MAX_DEPTH)
            .map_err(|_| refused(at, "is not a value of the expected type"))
    }
}

fn refused(at: usize, what: impl Display) -> Refusal {
    alloc::format!("argument {at} {what}").into()
}
