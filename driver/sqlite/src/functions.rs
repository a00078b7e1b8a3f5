//! Replaces the SQL functions whose results would differ between nodes.
//!
//! A date function gets the command's time in place of `'now'`, and is then evaluated by SQLite itself, on a second
//! connection. Each replacement has the arguments and the flags of the original, because the schema must also load on
//! connections that have the originals.

use std::ops::Range;
use std::sync::{Arc, Mutex};

use rusqlite::functions::FunctionFlags;
use rusqlite::types::{Value, ValueRef};
use rusqlite::{Connection, params_from_iter};

use crate::lock;
use crate::notes::{NOT_UPGRADED, Notes};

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

const KEYWORDS: [(&str, &str); 3] =
    [("current_date", "date"), ("current_time", "time"), ("current_timestamp", "datetime")];

/// The refused functions with their numbers of arguments, by what to do instead. Random values that follow from the log
/// would be equal on all nodes, but unfit for tokens and keys.
const REFUSED: [(&[(&str, i32)], &str); 3] = [
    (&[("random", 0), ("randomblob", 1)], "draw the value in the caller, and put it into the command"),
    (&[("last_insert_rowid", 0), ("changes", 0), ("total_changes", 0)], "use RETURNING"),
    (
        &[
            ("sqlite_version", 0),
            ("sqlite_source_id", 0),
            ("fts5_source_id", 0),
            ("sqlite_compileoption_get", 1),
            ("sqlite_compileoption_used", 1),
            ("fts3_tokenizer", 1),
            ("fts3_tokenizer", 2),
        ],
        "call it in a query",
    ),
];

fn refuse<T>(notes: &mut Notes, why: String) -> rusqlite::Result<T> {
    Err(rusqlite::Error::UserFunctionError(notes.refusal.insert(why).clone().into()))
}

fn check_rules(notes: &mut Notes) -> rusqlite::Result<()> {
    if notes.has_old_rules { refuse(notes, NOT_UPGRADED.into()) } else { Ok(()) }
}

pub(crate) fn add_now_ms(db: &Connection, notes: &Arc<Mutex<Notes>>) -> rusqlite::Result<()> {
    let notes = Arc::clone(notes);
    db.create_scalar_function("now_ms", 0, FunctionFlags::SQLITE_UTF8, move |_| {
        Ok(lock(&notes).context.map(|it| it.now_ms as i64))
    })
}

pub(crate) fn replace(db: &Connection, notes: &Arc<Mutex<Notes>>) -> rusqlite::Result<()> {
    let flags = FunctionFlags::SQLITE_UTF8;
    for (&(name, count), advice) in
        REFUSED.into_iter().flat_map(|(all, advice)| all.iter().map(move |it| (it, advice)))
    {
        let notes = Arc::clone(notes);
        db.create_scalar_function(name, count, flags, move |_| {
            refuse::<i64>(&mut lock(&notes), format!("{name}() would differ between nodes; {advice}"))
        })?;
    }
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
            if at >= times.end && is_any(&["localtime", "utc"]) {
                return refuse(
                    notes,
                    "the time zones of the nodes may differ; give an offset, such as '+2 hours'".into(),
                );
            } else if !times.contains(&at) || !is_any(&["now", "subsec", "subsecond"]) {
                arguments.push(value.try_into()?);
            } else if notes.changes_schema || notes.pure_functions.contains(&name) {
                // An index that has stored the current time counts as corrupt a moment later.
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
