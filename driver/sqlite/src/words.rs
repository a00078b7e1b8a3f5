//! Reads the words of a command's SQL, for the few things that SQLite's authorizer cannot tell.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::iter;

use crate::Error;

/// The names that no command may contain, even in quotes, each with its reason.
const REFUSED: [(&[&str], &str); 3] = [
    (
        &["sqlite_schema", "sqlite_master", "dbstat", "data_version", "pragma_data_version"],
        "it differs between nodes; read it in a query",
    ),
    (&["quorate_records", "quorate_migrations"], "it belongs to the node"),
    (
        &["sqlite_sequence", "sqlite_stat1", "sqlite_stat4"],
        "changing it could halt the nodes, or make them differ",
    ),
];

/// Returns each word, quoted text and punctuation mark with its offset, and skips the comments.
pub(crate) fn tokens(sql: &str) -> impl Iterator<Item = (usize, &str)> {
    let is_letter = |it: &u8| it.is_ascii_alphanumeric() || matches!(it, b'_' | b'$' | 0x80..);
    let mut end = 0;
    iter::from_fn(move || {
        loop {
            let (start, rest) = (end, &sql[end..]);
            let through = |skip: usize, mark: &str| {
                rest[skip..].find(mark).map_or(rest.len(), |at| skip + at + mark.len())
            };
            let (len, is_token) = match rest.as_bytes() {
                [] => return None,
                [b'-', b'-', ..] => (through(2, "\n"), false),
                [b'/', b'*', ..] => (through(2, "*/"), false),
                [b'\'' | b'"' | b'`', ..] => (through(1, &rest[..1]), true),
                [b'[', ..] => (through(1, "]"), true),
                [first, ..] => {
                    (rest.bytes().take_while(is_letter).count().max(1), !first.is_ascii_whitespace())
                }
            };
            end += len;
            if is_token {
                return Some((start, &rest[..len]));
            }
        }
    })
}

/// Returns whether `token` is `name`, with or without quotes.
pub(crate) fn is(token: &str, name: &str) -> bool {
    token.trim_matches(['\'', '"', '`', '[', ']']).eq_ignore_ascii_case(name)
}

/// Returns the functions whose results an index stores, or else the generated columns of a table.
pub(crate) fn stored_calls(sql: &str, is_index: bool) -> Vec<&str> {
    let (mut calls, mut before, mut depth) = (Vec::new(), ["", ""], usize::from(is_index));
    for (_, token) in tokens(sql) {
        if token == "(" && (depth > 0 || is(before[1], "as")) {
            // A table or a type can have the name of a function.
            calls.extend((!is(before[0], "on") && !is(before[0], "as")).then_some(before[1]));
            depth += 1;
        } else if token == ")" {
            depth = depth.saturating_sub(1);
        }
        before = [before[1], token];
    }
    calls
}

/// Remembers short statements that may run as they are, so that their words are read only once.
#[derive(Default)]
pub(crate) struct Approved(BTreeSet<Box<str>>);

impl Approved {
    /// The maximum number of statements, and the maximum length of each in bytes.
    const COUNT: usize = 256;
    const LEN: usize = 4096;

    /// Returns the result of [`prepare`].
    pub(crate) fn prepare<'s>(&mut self, sql: &'s str) -> Result<Cow<'s, str>, Error> {
        if self.0.contains(sql) {
            return Ok(sql.into());
        }
        let prepared = prepare(sql)?;
        if sql.len() <= Self::LEN && prepared == sql {
            if self.0.len() == Self::COUNT {
                self.0.clear();
            }
            self.0.insert(sql.into());
        }
        Ok(prepared)
    }
}

/// Refuses the forbidden names, and turns the conflict resolution `ROLLBACK` into `ABORT`. The former would undo the
/// other commands of the batch too.
fn prepare(sql: &str) -> Result<Cow<'_, str>, Error> {
    let (mut result, mut before) = (Cow::Borrowed(sql), [";", ";"]);
    for (at, token) in tokens(sql) {
        let follows = |words: [&str; 2]| is(before[0], words[0]) && is(before[1], words[1]);
        if token.eq_ignore_ascii_case("rollback")
            && [["insert", "or"], ["update", "or"], ["on", "conflict"], ["raise", "("]]
                .into_iter()
                .any(follows)
        {
            result.to_mut().replace_range(at..at + token.len(), "ABORT   ");
        } else if before[1] == ";" && token.eq_ignore_ascii_case("explain") {
            return Err(Error::refused("EXPLAIN differs between nodes; use it in a query"));
        } else if token.len() > 5
            && let Some((_, why)) = REFUSED.iter().find(|(names, _)| names.iter().any(|name| is(token, name)))
        {
            return Err(Error::refused(format!("a command must not name {token}, because {why}")));
        }
        before = [before[1], token];
    }
    Ok(result)
}
