//! Gives SQL's date functions the time of the command.
//!
//! A date function gets that time in place of `'now'`, and is then evaluated by SQLite itself, on a second connection. Each
//! replacement has the arguments and the flags of the original, because the schema must also load on connections that have
//! the originals.
//!
//! An index that has stored the current time counts as corrupt a moment later. SQLite's own functions refuse `'now'` when an
//! index calls them, but a replacement cannot tell who calls it. Suppose that an index has `date(at)`. If a statement has
//! called `date('now')`, then `date(at)` is evaluated again for each row that the statement has written, and this time
//! `'now'` is refused.

use std::mem;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use rusqlite::functions::FunctionFlags;
use rusqlite::types::{Value, ValueRef};
use rusqlite::{Connection, OptionalExtension, params_from_iter};

use crate::functions::refuse;
use crate::guard::Guarded;
use crate::notes::Notes;
use crate::rules::{NOT_UPGRADED, Rules};
use crate::{lock, words};

/// The date functions, with their numbers of arguments (-1 for any) and the positions of the times among those.
const DATES: [(&str, i32, Range<usize>); 7] = [
    ("date", -1, 0..1),
    ("time", -1, 0..1),
    ("datetime", -1, 0..1),
    ("julianday", -1, 0..1),
    ("unixepoch", -1, 0..1),
    ("strftime", -1, 1..2),
    ("timediff", 2, 0..2),
];

const KEYWORDS: [(&str, &str); 3] =
    [("current_date", "date"), ("current_time", "time"), ("current_timestamp", "datetime")];

const ZONES: [&str; 2] = ["localtime", "utc"];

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
    pub(crate) fn add(&mut self, sql: &str, is_index: bool, table: &str, has_rowids: bool) {
        for call in words::calls(sql, is_index).into_iter().filter(|it| it.is_stored) {
            if let Some((function, ..)) = DATES.iter().find(|it| words::is(call.name, it.0)) {
                let check =
                    format!("SELECT {} FROM main.{} WHERE _rowid_ = ?", call.text, words::quoted(table));
                self.stored.push(Stored {
                    function,
                    table: table.into(),
                    check: has_rowids.then_some(check),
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

    /// Ends a statement, and returns the rows that may have stored the time.
    pub(crate) fn take_suspects(&mut self) -> Vec<(usize, i64)> {
        self.is_strict = false;
        let written = mem::take(&mut self.written);
        if mem::take(&mut self.has_read_time) { written } else { Vec::new() }
    }
}

/// Fails if one of the `suspects` has stored the time.
pub(crate) fn check_rows(guarded: &Guarded, suspects: Vec<(usize, i64)>) -> rusqlite::Result<()> {
    guarded.notes().dates.is_strict = true;
    for (at, rowid) in suspects {
        let check = guarded.notes().dates.stored.get(at).and_then(|it| it.check.clone());
        if let Some(check) = check {
            guarded.db.prepare_cached(&check)?.query_row([rowid], |_| Ok(())).optional()?;
        }
    }
    Ok(())
}

/// Returns whether `call` passes a time zone to a date function.
pub(crate) fn has_time_zone(call: &words::Call<'_>) -> bool {
    let is_zone = |token: &str| token.starts_with(['\'', '"']) && ZONES.iter().any(|it| words::is(token, it));
    DATES.iter().any(|it| words::is(call.name, it.0)) && words::tokens(call.text).any(|it| is_zone(it.1))
}

fn may_read_time(name: &str, notes: &mut Notes) -> bool {
    let dates = &mut notes.dates;
    let mut stored = dates.stored.iter().filter(|it| it.function == name).peekable();
    if notes.rules < Rules::Current {
        return !notes.changes_schema && stored.peek().is_none();
    }
    dates.has_read_time |= stored.peek().is_some();
    !dates.is_strict && stored.all(|it| it.check.is_some())
}

fn check_rules(notes: &mut Notes) -> rusqlite::Result<()> {
    if notes.rules == Rules::Of017 { refuse(notes, NOT_UPGRADED.into()) } else { Ok(()) }
}

pub(crate) fn replace(db: &Connection, notes: &Arc<Mutex<Notes>>) -> rusqlite::Result<()> {
    let flags = FunctionFlags::SQLITE_UTF8;
    let calendar = Arc::new(Mutex::new(Calendar(Connection::open_in_memory()?)));
    for (keyword, name) in KEYWORDS {
        let (notes, calendar) = (Arc::clone(notes), Arc::clone(&calendar));
        db.create_scalar_function(keyword, 0, flags, move |_| {
            let (mut notes, calendar) = (lock(&notes), lock(&calendar));
            check_rules(&mut notes)?;
            calendar.evaluate(name, vec![calendar.now(&notes)?])
        })?;
    }
    for (name, count, times) in DATES {
        let (notes, calendar) = (Arc::clone(notes), Arc::clone(&calendar));
        db.create_scalar_function(name, count, flags | FunctionFlags::SQLITE_DETERMINISTIC, move |call| {
            lock(&calendar).call(
                name,
                &times,
                (0..call.len()).map(|at| call.get_raw(at)).collect(),
                &mut lock(&notes),
            )
        })?;
    }
    Ok(())
}

/// A connection that has the original date functions.
struct Calendar(Connection);

impl Calendar {
    fn call(
        &self,
        name: &str,
        times: &Range<usize>,
        mut given: Vec<ValueRef<'_>>,
        notes: &mut Notes,
    ) -> rusqlite::Result<Value> {
        check_rules(notes)?;
        given.extend((given.len() == times.start).then_some(ValueRef::Text(b"now")));
        let (mut arguments, mut has_fractions) = (Vec::new(), false);
        for (at, value) in given.into_iter().enumerate() {
            // SQLite reads a text or a blob up to its first zero.
            let text = value.as_bytes().unwrap_or_default().split(|it| *it == 0).next().unwrap_or_default();
            let is_any = |words: &[&str]| words.iter().any(|it| it.as_bytes().eq_ignore_ascii_case(text));
            if at >= times.end && is_any(&ZONES) {
                return refuse(notes, TIME_ZONES.into());
            } else if !times.contains(&at) || !is_any(&["now", "subsec", "subsecond"]) {
                arguments.push(value.try_into()?);
            } else if !may_read_time(name, notes) {
                let why =
                    "an index or a generated column may rely on it; pass CURRENT_TIMESTAMP in place of 'now'";
                return refuse(notes, format!("{name}() cannot read the time here, because {why}"));
            } else {
                has_fractions |= !is_any(&["now"]) && name != "timediff";
                arguments.push(self.now(notes)?);
            }
        }
        arguments.extend(has_fractions.then(|| Value::Text("subsec".into())));
        self.evaluate(name, arguments)
    }

    fn now(&self, notes: &Notes) -> rusqlite::Result<Value> {
        let seconds = notes.context.map_or(0.0, |it| it.unix_ms as f64 / 1000.0);
        self.evaluate(
            "datetime",
            vec![seconds.into(), Value::Text("unixepoch".into()), Value::Text("subsec".into())],
        )
    }

    fn evaluate(&self, name: &str, arguments: Vec<Value>) -> rusqlite::Result<Value> {
        let sql = format!("SELECT {name}({})", vec!["?"; arguments.len()].join(","));
        self.0.prepare_cached(&sql)?.query_row(params_from_iter(arguments), |row| row.get(0))
    }
}
