//! Keeps the current time out of indexes and generated columns.
//!
//! An index that has stored the current time counts as corrupt a moment later. SQLite's own functions refuse `'now'` when an
//! index calls them, but a replacement (`calendar.rs`) cannot tell who calls it. Suppose that an index has `date(at)`. If a statement has
//! called `date('now')`, then `date(at)` is evaluated again for each row that the statement has written, and this time
//! `'now'` is refused.

use std::mem;
use std::ops::Range;

use crate::words;

/// The date functions, with their numbers of arguments (-1 for any) and the positions of the times among those.
pub(crate) const DATES: [(&str, i32, Range<usize>); 7] = [
    ("date", -1, 0..1),
    ("time", -1, 0..1),
    ("datetime", -1, 0..1),
    ("julianday", -1, 0..1),
    ("unixepoch", -1, 0..1),
    ("strftime", -1, 1..2),
    ("timediff", 2, 0..2),
];

pub(crate) const ZONES: [&str; 2] = ["localtime", "utc"];

pub(crate) const TIME_ZONES: &str =
    "the time zones of the nodes may differ; give an offset, such as '+2 hours'";

/// The date functions on which the schema relies, and what the running statement has done with them.
#[derive(Default)]
pub(crate) struct Dates {
    stored: Vec<Stored>,
    /// Whether the statement fills an index, so that every call may be stored.
    pub(crate) is_strict: bool,
    has_read_time: bool,
    /// The rows that the statement has written, each with the position of its table in `stored`.
    written: Vec<(usize, i64)>,
}

/// A call whose result an index or a generated column stores.
struct Stored {
    function: &'static str,
    table: String,
    /// The query that repeats the call for one row, or `None` if the table's rows cannot be named.
    check: Option<String>,
}

impl Dates {
    /// Takes note of the index or table that `sql` creates. `has_rowids` says whether the rows of `table` can be named.
    pub(crate) fn add(&mut self, sql: &str, is_index: bool, table: &str, has_rowids: impl Fn() -> bool) {
        for call in words::calls(sql, is_index).into_iter().filter(|it| it.is_stored) {
            if let Some((function, ..)) = DATES.iter().find(|it| words::is(call.name, it.0)) {
                let check =
                    format!("SELECT {} FROM main.{} WHERE _rowid_ = ?", call.text, words::quoted(table));
                self.stored.push(Stored {
                    function,
                    table: table.into(),
                    check: has_rowids().then_some(check),
                });
            }
        }
    }

    pub(crate) const fn are_stored(&self) -> bool {
        !self.stored.is_empty()
    }

    pub(crate) fn note_row(&mut self, table: &str, rowid: i64) {
        let calls = self.stored.iter().enumerate().filter(|(_, it)| it.table.eq_ignore_ascii_case(table));
        self.written.extend(calls.map(|(at, _)| (at, rowid)));
    }

    /// Takes note that the function `name` reads the time, and returns whether it may.
    pub(crate) fn read_time(&mut self, name: &str) -> bool {
        self.has_read_time |= self.is_stored(name);
        !self.is_strict && self.stored.iter().all(|it| it.function != name || it.check.is_some())
    }

    pub(crate) fn is_stored(&self, name: &str) -> bool {
        self.stored.iter().any(|it| it.function == name)
    }

    /// Returns the query that repeats the stored call at the position `at` for one row.
    pub(crate) fn check(&self, at: usize) -> Option<String> {
        self.stored.get(at)?.check.clone()
    }

    /// Ends a statement, and returns the rows that may have stored the time.
    pub(crate) fn take_suspects(&mut self) -> Vec<(usize, i64)> {
        self.is_strict = false;
        let written = mem::take(&mut self.written);
        if mem::take(&mut self.has_read_time) { written } else { Vec::new() }
    }
}

/// Returns whether `call` passes a time zone to a date function.
pub(crate) fn has_time_zone(call: &words::Call<'_>) -> bool {
    let is_zone = |token: &str| token.starts_with(['\'', '"']) && ZONES.iter().any(|it| words::is(token, it));
    DATES.iter().any(|it| words::is(call.name, it.0)) && words::tokens(call.text).any(|it| is_zone(it.1))
}
