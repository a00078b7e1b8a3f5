//! Gives SQL's date functions the time of the command.
//!
//! A date function gets that time in place of `'now'`, and is then evaluated by SQLite itself, on a second connection. Each
//! replacement has the arguments and the flags of the original, because the schema must also load on connections that have
//! the originals.

use std::ops::Range;
use std::sync::{Arc, Mutex};

use rusqlite::functions::FunctionFlags;
use rusqlite::types::{Value, ValueRef};
use rusqlite::{Connection, params_from_iter};

use crate::dates::{DATES, TIME_ZONES, ZONES};
use crate::lock;
use crate::notes::{Notes, refuse};
use crate::rules::{NOT_UPGRADED, Rules};

const KEYWORDS: [(&str, &str); 3] =
    [("current_date", "date"), ("current_time", "time"), ("current_timestamp", "datetime")];

fn may_read_time(name: &str, notes: &mut Notes) -> bool {
    match notes.rules {
        Rules::Of017 | Rules::Of018 => !notes.changes_schema && !notes.dates.is_stored(name),
        Rules::Of019 | Rules::Of020 | Rules::Current => notes.dates.read_time(name),
    }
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
