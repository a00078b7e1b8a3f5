//! Replaces the SQL functions whose results would differ between nodes. `dates.rs` has the date functions.

use std::sync::{Arc, Mutex};

use quorate_core::planted;
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::Value;
use rusqlite::{Connection, ffi};
use siphasher::sip128::SipHasher24;

use crate::notes::{Notes, refuse};
use crate::rules::{MAX_VALUE, Rules};
use crate::{calendar, dates, lock, vfs, words};

type Replacement = fn(&Context<'_>, &mut Notes) -> rusqlite::Result<Value>;

const DRAW: &str = "draw the value in the caller, and put it into the command";
const RETURN: &str = "use RETURNING";
const QUERY: &str = "call it in a query";

/// Each function with its number of arguments, its replacement under the current rules, and what to do if it is refused.
const FUNCTIONS: [(&str, i32, Option<Replacement>, &str); 12] = [
    ("random", 0, Some(random), DRAW),
    ("randomblob", 1, Some(random_blob), DRAW),
    ("last_insert_rowid", 0, Some(|call, _| Ok(vfs::counters(call)?.0.into())), RETURN),
    ("changes", 0, Some(changes), RETURN),
    ("total_changes", 0, None, RETURN),
    ("sqlite_version", 0, None, QUERY),
    ("sqlite_source_id", 0, None, QUERY),
    ("fts5_source_id", 0, None, QUERY),
    ("sqlite_compileoption_get", 1, None, QUERY),
    ("sqlite_compileoption_used", 1, None, QUERY),
    ("fts3_tokenizer", 1, None, QUERY),
    ("fts3_tokenizer", 2, None, QUERY),
];

fn changes(call: &Context<'_>, notes: &mut Notes) -> rusqlite::Result<Value> {
    notes.has_read_changes = true;
    Ok(vfs::counters(call)?.1.into())
}

pub(crate) fn add_now_ms(db: &Connection, notes: &Arc<Mutex<Notes>>) -> rusqlite::Result<()> {
    let notes = Arc::clone(notes);
    db.create_scalar_function("now_ms", 0, FunctionFlags::SQLITE_UTF8, move |_| {
        Ok(lock(&notes).context.map(|it| it.now_ms as i64))
    })
}

pub(crate) fn replace(db: &Connection, notes: &Arc<Mutex<Notes>>) -> rusqlite::Result<()> {
    for (name, count, replacement, advice) in FUNCTIONS {
        let notes = Arc::clone(notes);
        db.create_scalar_function(name, count, FunctionFlags::SQLITE_UTF8, move |call| {
            let mut notes = lock(&notes);
            match replacement.filter(|_| notes.rules >= Rules::Of019) {
                Some(replacement) => replacement(call, &mut notes),
                None => refuse(&mut notes, format!("{name}() would differ between nodes; {advice}")),
            }
        })?;
    }
    calendar::replace(db, notes)
}

/// Returns why a call in `sql` would be refused, or would differ if SQLite `uses_originals` in place of the replacements.
pub(crate) fn unfit_call(sql: &str, uses_originals: bool) -> Option<String> {
    words::calls(sql, false).iter().find_map(|call| {
        let differs =
            |replacement: Option<_>, advice| replacement.is_none() || (uses_originals && advice == DRAW);
        match FUNCTIONS.iter().find(|it| call.name.eq_ignore_ascii_case(it.0) && differs(it.2, it.3)) {
            Some((name, .., advice)) => Some(format!("{name}() would differ between nodes; {advice}")),
            None => dates::has_time_zone(call).then(|| dates::TIME_ZONES.into()),
        }
    })
}

/// Returns the command's next 16 random bytes. They follow from the log, but nobody can predict them without the cluster's
/// secret. The time keeps a restored cluster from repeating the values of the indexes that it uses again.
fn draw(notes: &mut Notes) -> [u8; 16] {
    let (index, time) = notes.context.map_or((0, 0), |it| (it.index, it.unix_ms));
    let number = if notes.is_reading && !planted!("read-advances-the-draws") {
        notes.draws_of_reads += 1;
        !notes.draws_of_reads
    } else {
        notes.draws += 1;
        notes.draws
    };
    let input = [index, time, number].map(u64::to_le_bytes);
    SipHasher24::new_with_key(&notes.secret.to_le_bytes()).hash(input.as_flattened()).as_bytes()
}

fn random(_: &Context<'_>, notes: &mut Notes) -> rusqlite::Result<Value> {
    // Like SQLite's function, this leaves out the one number for which `abs(random())` would fail.
    Ok((i128::from_le_bytes(draw(notes)) as i64).max(-i64::MAX).into())
}

fn random_blob(call: &Context<'_>, notes: &mut Notes) -> rusqlite::Result<Value> {
    let len = match call.get(0)? {
        Value::Integer(len) => len,
        Value::Real(len) => len as i64,
        Value::Text(len) => len.trim().parse().unwrap_or(0),
        Value::Null | Value::Blob(_) => 0,
    };
    if len > i64::from(MAX_VALUE) {
        return Err(rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_TOOBIG), None));
    }
    Ok(Value::Blob(std::iter::repeat_with(|| draw(notes)).flatten().take(len.max(1) as usize).collect()))
}
