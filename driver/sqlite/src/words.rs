//! Reads the words of a command's SQL, for the few things that SQLite's authorizer cannot tell.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::iter;

use rusqlite::ffi;

use crate::Error;
use crate::rules::{Rules, is_among};

/// The names that no command may contain, even in quotes, each with its reason. The names of the first list were refused
/// only before release 0.1.9.
const REFUSED: [(&[&str], &[&str], &str); 3] = [
    (
        &["sqlite_schema", "sqlite_master", "dbstat", "data_version"],
        &["pragma_data_version"],
        "it differs between nodes; read it in a query",
    ),
    (&["quorate_migrations"], &["quorate_records"], "it belongs to the node"),
    (
        &["sqlite_sequence", "sqlite_stat1", "sqlite_stat4"],
        &[],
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
    unquoted(token).eq_ignore_ascii_case(name)
}

/// Returns a name or a text without its quotes.
pub(crate) fn unquoted(token: &str) -> &str {
    token.trim_matches(['\'', '"', '`', '[', ']'])
}

/// Returns `name` as an identifier.
pub(crate) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// A name with the parentheses that follow it.
pub(crate) struct Call<'s> {
    pub(crate) name: &'s str,
    pub(crate) text: &'s str,
    /// Whether an index or a generated column stores the result.
    pub(crate) is_stored: bool,
}

/// Returns the calls of functions in `sql`, which `is_index` or else is any other statement.
pub(crate) fn calls(sql: &str, is_index: bool) -> Vec<Call<'_>> {
    let (mut calls, mut open, mut before) = (Vec::new(), Vec::new(), [(0, ""); 2]);
    for (at, token) in tokens(sql) {
        if token == "(" {
            let is_stored =
                is_index || is(before[1].1, "as") || open.last().is_some_and(|it: &(_, _, _)| it.2);
            // A table or a type can have the name of a function.
            open.push((before[1], !is(before[0].1, "on") && !is(before[0].1, "as"), is_stored));
        } else if token == ")"
            && let Some(((start, name), true, is_stored)) = open.pop()
        {
            calls.push(Call { name, text: &sql[start..=at], is_stored });
        }
        before = [before[1], (at, token)];
    }
    calls
}

/// Splits a script into its statements, and skips those that are empty.
pub(crate) fn statements(script: &str) -> impl Iterator<Item = &str> {
    let mut rest = script;
    iter::from_fn(move || {
        rest = rest.trim_start_matches('\u{feff}');
        rest = &rest[tokens(rest).find(|it| it.1 != ";")?.0..];
        let mut head = tokens(rest).map(|it| it.1).filter(|it| !is(it, "temp") && !is(it, "temporary"));
        let is_trigger = ["create", "trigger"].iter().all(|word| head.next().is_some_and(|it| is(it, word)));
        let mut before = [""; 2];
        let end = tokens(rest).find(|(_, token)| {
            let [earlier, last] = before;
            before = [last, token];
            *token == ";" && (!is_trigger || (earlier == ";" && last.eq_ignore_ascii_case("end")))
        });
        let statement;
        (statement, rest) = rest.split_at(end.map_or(rest.len(), |it| it.0));
        rest = rest.strip_prefix(';').unwrap_or(rest);
        Some(statement)
    })
}

/// Remembers short statements that may run as they are, so that their words are read only once.
#[derive(Default)]
pub(crate) struct Approved(BTreeSet<Box<str>>);

impl Approved {
    /// The maximum number of statements, and the maximum length of each in bytes.
    const COUNT: usize = 256;
    const LEN: usize = 4096;

    pub(crate) fn contains(&self, sql: &str) -> bool {
        self.0.contains(sql)
    }

    pub(crate) fn insert(&mut self, sql: &str) {
        if sql.len() <= Self::LEN {
            if self.0.len() == Self::COUNT {
                self.0.clear();
            }
            self.0.insert(sql.into());
        }
    }
}

/// Refuses the forbidden names, and turns the conflict resolution `ROLLBACK` into `ABORT`. The former would undo the
/// other commands of the batch too.
pub(crate) fn prepare(sql: &str, rules: Rules) -> Result<Cow<'_, str>, Error> {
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
            && let Some((.., why)) = REFUSED.iter().find(|(earlier, always, _)| {
                let earlier = if rules < Rules::Of019 { *earlier } else { &[] };
                earlier.iter().chain(*always).any(|name| is(token, name))
            })
        {
            return Err(Error::refused(format!("a command must not name {token}, because {why}")));
        }
        before = [before[1], token];
    }
    Ok(result)
}

/// Turns each byte order mark between two tokens into spaces, which is what it means to SQLite. Joined files have such marks.
pub(crate) fn without_marks(sql: &str) -> Cow<'_, str> {
    const MARK: char = '\u{feff}';
    let mut result = Cow::Borrowed(sql);
    if sql.contains(MARK) {
        for (at, token) in tokens(sql).filter(|it| it.1.starts_with(MARK)) {
            let len = token.len() - token.trim_start_matches(MARK).len();
            result.to_mut().replace_range(at..at + len, &" ".repeat(len));
        }
    }
    result
}

/// Returns whether the statement `sql` is of a kind that adds data.
pub(crate) fn may_grow(sql: &str) -> bool {
    let (mut depth, mut words) = (0, tokens(sql).map(|it| it.1).filter(|it| *it != ";").peekable());
    let verb = match words.next_if(|it| it.eq_ignore_ascii_case("with")) {
        None => words.next(),
        Some(_) => words.find(|word| {
            depth += i32::from(*word == "(") - i32::from(*word == ")");
            depth == 0 && is_among(word, &["select", "values", "delete", "insert", "replace", "update"])
        }),
    };
    verb.is_some_and(|it| {
        is_among(it, &["insert", "replace", "update", "create", "alter", "reindex", "analyze"])
    })
}

/// Returns whether the statement `sql` may set `changes()`. After any other statement, that has the count of an earlier
/// one.
pub(crate) fn counts_changes(sql: &str) -> bool {
    is_among(tokens(sql).next().unwrap_or_default().1, &["insert", "update", "delete", "replace", "with"])
}

/// Returns whether the statement `sql` has failed with `error` because it was written for another schema.
pub(crate) fn is_misfit(sql: &str, error: &Error) -> bool {
    let message = || error.to_string();
    match error.extended_code() {
        Some(ffi::SQLITE_ERROR) => ["no such table", "no such column", "has no column", " values "]
            .iter()
            .any(|it| message().contains(it)),
        Some(ffi::SQLITE_CONSTRAINT_NOTNULL) => {
            let message = message();
            let column = message.rsplit('.').next().unwrap_or_default();
            let mut words = tokens(sql).map(|it| it.1);
            // An `INSERT` without a list of columns gives a value to each.
            let has_list = words.by_ref().take_while(|it| !is(it, "values")).any(|it| it == "(");
            has_list && !tokens(sql).any(|it| is(it.1, column))
        }
        _ => false,
    }
}
