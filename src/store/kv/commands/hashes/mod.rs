//! Commands for hashes.
//!
//! Like a key, a hash field can have an expiry time. The store hides expired fields and removes them, so the
//! commands here never see an expired field.
//!
//! ```text
//! assign          HSET, HMSET, HSETNX and HSETEX
//! counters        HINCRBY and HINCRBYFLOAT
//! expiry          HEXPIRE, HPERSIST, HTTL and their variants
//! get             HGET, HMGET, HEXISTS, HSTRLEN and HLEN
//! listing         HKEYS, HVALS, HGETALL, HSCAN and HRANDFIELD
//! take            HDEL, HGETDEL and HGETEX
//! options         parsers for the `FIELDS numfields …` clause and the options around it
//! tests           tests that span several commands
//! ```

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
use crate::command::CommandError;
use crate::kv::encoding::{Blob, Family, Key, List, Operation, Parsed, Parser};
use crate::kv::store::Kind;

pub(in crate::kv) const FAMILIES: &[Family] =
    &[assign::FAMILY, counters::FAMILY, expiry::FAMILY, get::FAMILY, listing::FAMILY, take::FAMILY];

/// A non-empty list of hash field names.
type Names<'a> = List<'a, Blob<'a>>;

/// A non-empty list of hash fields, each with its value.
type Entries<'a> = List<'a, (Blob<'a>, Blob<'a>)>;

/// The maximum number of fields that a hash command may name and still be joined into a pipeline.
const MAX_JOINED: usize = 16;

/// The complexity text that `COMMAND DOCS` shows for commands that take a list of fields.
const BY_FIELDS: &str = "O(M log N) for M fields of a hash of N.";

/// Parses the arguments after the key with `parse`, and encodes the operation `T`. Redis checks the key's type
/// before these arguments. If they are invalid, this function therefore encodes a read that fails with
/// `WRONGTYPE` for a key of another type, and with the parse error otherwise.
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
