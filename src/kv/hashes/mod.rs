//! Commands for hashes, one file a family. `options` parses the commands that have the word `FIELDS`, and
//! `refusal` puts errors in Redis's order.
//!
//! A field has a deadline of the same kind as a key. The store hides expired fields, and removes them.

mod assign;
mod counters;
mod expiry;
mod get;
mod listing;
mod options;
mod random;
mod refusal;
mod take;

#[cfg(test)]
mod tests;

use super::encoding::{Blob, Family, List};

pub(super) const FAMILIES: &[Family] = &[
    assign::FAMILY,
    counters::FAMILY,
    expiry::FAMILY,
    get::FAMILY,
    listing::FAMILY,
    random::FAMILY,
    refusal::FAMILY,
    take::FAMILY,
];

/// The names of one or more fields.
type Names<'a> = List<'a, Blob<'a>>;

/// One or more fields, each with its value.
type Entries<'a> = List<'a, (Blob<'a>, Blob<'a>)>;

/// The most fields of a command that may be part of a pipeline.
const MAX_JOINED: usize = 16;

/// The complexity of a command that names its fields.
const BY_FIELDS: &str = "O(M log N) for M fields of a hash of N.";
