//! Commands for hashes, one file a family. `options` parses the commands that have the word `FIELDS`.
//!
//! A field has a deadline of the same kind as a key. The store hides expired fields, and removes them.

mod assign;
mod counters;
mod expiry;
mod get;
mod listing;
mod options;

mod take;

#[cfg(test)]
mod tests;

use bytes::{Bytes, BytesMut};

use super::collections::refusal::refuse;
use super::encoding::{Blob, Family, Key, List, Operation, Parsed, Parser};
use super::store::Kind;
use crate::command::CommandError;

pub(super) const FAMILIES: &[Family] =
    &[assign::FAMILY, counters::FAMILY, expiry::FAMILY, get::FAMILY, listing::FAMILY, take::FAMILY];

/// The names of one or more fields.
type Names<'a> = List<'a, Blob<'a>>;

/// One or more fields, each with its value.
type Entries<'a> = List<'a, (Blob<'a>, Blob<'a>)>;

/// The most fields of a command that may be part of a pipeline.
const MAX_JOINED: usize = 16;

/// The complexity of a command that names its fields.
const BY_FIELDS: &str = "O(M log N) for M fields of a hash of N.";

/// Parses the words behind the key, and encodes `T`. If they are wrong, the result is a read that fails
/// with `WRONGTYPE` or with their error.
fn type_first<'a, T: Operation>(
    args: &'a [Bytes],
    space: &mut BytesMut,
    parse: impl FnOnce(Key<'a>, Parser<'a>) -> Result<T::Arguments<'a>, CommandError>,
) -> Parsed {
    let mut args = Parser::new(args);
    let key = args.take()?;
    match parse(key, args) {
        Ok(arguments) => T::encode(arguments, space),
        Err(error) => refuse(Kind::Hash, key, &error, false, space),
    }
}
