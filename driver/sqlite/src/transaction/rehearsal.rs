//! Records the statements of a command at the leader, and runs them again at all other nodes.
//!
//! A replay must leave the same rows as the rehearsal, although it runs none of the user's Rust code. So it gets every
//! statement that may have changed anything:
//!
//! * A statement that has failed is logged too, because `OR FAIL` keeps rows, and any failure may advance `random()`.
//! * A statement that runs within the rows of a `RETURNING` is replayed there, because the outer statement sets
//!   `changes()` only at its end.
//! * A `SELECT` is left out, so its `random()` has a stream of its own. The exception is one that has written to a
//!   virtual table, as `optimize` of FTS3 does, or a read of `fts5vocab` after an insert. SQLite calls savepoints
//!   read-only too, but they return no columns.
//!
//! Each statement is logged with its ending. If a replay ends otherwise, this node has other data than the leader had.

use std::cell::RefCell;

use quorate_core::planted;
use quorate_core::replica::MAX_REQUEST;
use rusqlite::{ErrorCode, Params, Row, Statement, params_from_iter};

use super::{Visit, show_rows};
use crate::effects::{Ending, Manner, Param, Reader, Recorder, Step};
use crate::{Error, ErrorKind, Transaction, words};

/// The most columns of a result, as SQLite is built by default.
const MAX_COLUMNS: usize = 2_000;

const TOO_LONG: &str = "the statements of the command have more than 1.5 GiB with their parameters, so nothing was changed; split \
                        the work, or let one statement do it";

/// Why a replay cannot follow its rehearsal.
#[derive(Debug)]
pub(crate) enum Mismatch {
    /// This build cannot run the statement, whatever the data is.
    Build(String),
    Data(String),
}

impl From<Error> for Mismatch {
    fn from(error: Error) -> Self {
        let text = error.to_string();
        let signs = [
            "no such function",
            "unknown function",
            "wrong number of arguments",
            "no such collation",
            "no query solution",
            "syntax error",
        ];
        if signs.iter().any(|it| text.contains(it)) { Self::Build(text) } else { Self::Data(text) }
    }
}

fn malformed() -> Mismatch {
    Mismatch::Build("this build cannot read its statements".into())
}

impl Transaction<'_> {
    /// Runs a `statement` of the user whose text is `sql`, and records it if a replay needs it. Like [`show_rows`],
    /// this returns the error of `visit` within its own result.
    pub(super) fn run_recorded(
        &self,
        statement: &mut Statement<'_>,
        (sql, manner): (&str, Manner),
        params: impl Params,
        visit: Visit<'_>,
    ) -> rusqlite::Result<rusqlite::Result<bool>> {
        let (db, is_read) = (&self.guarded.db, is_read(statement));
        let may_write = !is_read || self.guarded.notes().schema.has_virtual_tables;
        let Some(recorder) = self.recorder.as_ref().filter(|_| may_write) else {
            let result = show_rows(statement, |it| it.query(params), visit);
            self.ending.set(self.ending_of(sql, is_read, &result));
            return result;
        };
        let manner = if is_read { Manner::Read } else { manner };
        let before = recorder.borrow_mut().begin(self.command, manner, sql, statement.parameter_count());
        if let Err(error) = self.bind(statement, params, recorder) {
            recorder.borrow_mut().forget(before);
            return Err(error);
        }
        let len = recorder.borrow().len();
        // The changes that the function makes at each row are not this statement's.
        let (mut rows, mut changes_of_others) = (0, db.total_changes());
        let result = show_rows(statement, |it| Ok(it.raw_query()), &mut |row| {
            rows += 1;
            recorder.borrow_mut().enter_row(rows);
            let (before, goes_on) = (db.total_changes(), visit(row));
            changes_of_others += db.total_changes() - before;
            goes_on
        });
        let mut recorder = recorder.borrow_mut();
        if is_read && db.total_changes() == changes_of_others {
            recorder.end_idle(before, len);
        } else if planted!("failed-statement-is-not-logged") && result.is_err() {
            recorder.forget(before);
        } else {
            if is_read && matches!(result, Ok(Ok(false) | Err(_))) {
                recorder.stop_at(rows);
            }
            recorder.end(self.ending_of(sql, is_read, &result));
        }
        if recorder.len() > MAX_REQUEST {
            self.doom.get_or_init(|| Error::refused(TOO_LONG));
        } else if let Err(error) = &result
            && error.sqlite_error_code() == Some(ErrorCode::DatabaseLocked)
        {
            // The lock is that of a `SELECT` whose rows are being read, and which a replay would lack.
            self.doom
                .get_or_init(|| format!("{error}; collect the rows of the enclosing statement first").into());
        }
        result
    }

    /// Binds `params` to `statement`, and records their values. rusqlite shows those only to a statement, so they first
    /// go to one that returns its parameters, and has the same names for them.
    fn bind(
        &self,
        statement: &mut Statement<'_>,
        params: impl Params,
        recorder: &RefCell<Recorder>,
    ) -> rusqlite::Result<()> {
        // One row is quicker, but SQLite limits its columns.
        let count = statement.parameter_count();
        let (width, [head, comma, tail]) = match count {
            0 => (1, ["SELECT 1 WHERE false", "", ""]),
            1..=MAX_COLUMNS => (count, ["SELECT ", ",", ""]),
            _ => (1, ["VALUES (", "),(", ")"]),
        };
        let mut echo = String::with_capacity(64);
        echo.push_str(head);
        for position in 1..=count {
            echo.extend([
                if position > 1 { comma } else { "" },
                statement.parameter_name(position).unwrap_or("?"),
            ]);
        }
        echo.push_str(tail);
        let mut echo = self.guarded.db.prepare_cached(&echo)?;
        let mut rows = echo.query(params)?;
        for first in (1..=count).step_by(width) {
            let row = rows.next()?.ok_or(rusqlite::Error::QueryReturnedNoRows)?;
            for column in 0..width {
                let value = Param::of(row.get_ref(column)?)?;
                statement.raw_bind_parameter(first + column, value.as_sql())?;
                recorder.borrow_mut().add_value(self.command, value);
            }
        }
        Ok(())
    }

    fn ending_of<T>(&self, sql: &str, is_read: bool, result: &rusqlite::Result<T>) -> Ending {
        let db = &self.guarded.db;
        match result {
            Ok(_) if !is_read && words::counts_changes(sql) => {
                Ending::Done { changes: db.changes(), rowid: db.last_insert_rowid() }
            }
            Ok(_) => Ending::Done { changes: 0, rowid: 0 },
            Err(error) if error.sqlite_error_code() == Some(ErrorCode::ConstraintViolation) => {
                Ending::Violated
            }
            Err(_) => Ending::Failed,
        }
    }

    /// Records a statement that the crate has run in place of SQLite, with this `result`.
    pub(super) fn record_control(&self, sql: &str, result: &Result<(), Error>) {
        self.ending.set(match result {
            Ok(()) => Ending::Done { changes: 0, rowid: 0 },
            Err(error) if error.kind() == ErrorKind::Constraint => Ending::Violated,
            Err(_) => Ending::Failed,
        });
        if let Some(mut recorder) = self.recorder.as_ref().map(|it| it.borrow_mut()) {
            recorder.begin(self.command, Manner::Uncached, sql, 0);
            recorder.end(self.ending.get());
        }
    }

    /// Runs all steps of a command.
    pub(crate) fn replay(&self, mut effects: Reader<'_>) -> Result<(), Mismatch> {
        self.replay_steps(&mut effects)?;
        if effects.is_at_end() { Ok(()) } else { Err(malformed()) }
    }

    fn replay_steps(&self, effects: &mut Reader<'_>) -> Result<(), Mismatch> {
        while effects.has_step() {
            match effects.step().ok_or_else(malformed)? {
                Step::Migration { number, hash } => self.note_migration(number, hash)?,
                Step::Statement { manner: Manner::Idle, .. } => {
                    self.replay_all_rows(effects)?;
                    effects.ending().ok_or_else(malformed)?;
                }
                Step::Statement { manner, sql, values } => {
                    let params = params_from_iter(values.iter().map(Param::as_sql));
                    self.replay_statement(manner, sql, params, effects)?;
                }
            }
        }
        Ok(())
    }

    /// Runs the steps within the rows of a statement, without that statement.
    fn replay_all_rows(&self, effects: &mut Reader<'_>) -> Result<(), Mismatch> {
        while effects.enters_row(None) {
            self.replay_steps(effects)?;
        }
        Ok(())
    }

    fn replay_statement(
        &self,
        manner: Manner,
        sql: &str,
        params: impl Params,
        effects: &mut Reader<'_>,
    ) -> Result<(), Mismatch> {
        planted!("nested-statements-are-flattened" => self.replay_all_rows(effects)?);
        let (mut rows, mut inner) = (0, Ok(()));
        let mut visit = |_: &Row<'_>| {
            rows += 1;
            if effects.enters_row(Some(rows)) {
                inner = self.replay_steps(effects);
            }
            Ok(inner.is_ok() && !effects.stops_at(Some(rows)))
        };
        // A statement that cannot be compiled does not set its ending.
        self.ending.set(Ending::Failed);
        let result = self.statement(sql, params, manner != Manner::Uncached, &mut visit);
        inner?;
        let (found, logged) = (self.ending.get(), effects.ending());
        match result {
            _ if logged == Some(found) => Ok(()),
            Err(error) => Err(error.into()),
            Ok(()) => Err(Mismatch::Data(format!(
                "a statement has ended as {found:?}, and at the leader as {logged:?}"
            ))),
        }
    }
}

/// Returns whether `statement` only returns rows.
pub(super) fn is_read(statement: &Statement<'_>) -> bool {
    statement.readonly() && statement.column_count() > 0
}
