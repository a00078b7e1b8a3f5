//! Runs the statements of one command or query.
//!
//! The user never gets the connection. Every result passes through here, so that a full disk halts the node even if
//! `apply` ignores the error.

use std::borrow::Cow;
use std::cell::{Cell, OnceCell, RefCell};
use std::panic::{self, AssertUnwindSafe};
use std::{fmt, mem};

use quorate_core::Context;
use rusqlite::fallible_iterator::FallibleIterator;
use rusqlite::{Batch, ErrorCode, Params, Row, Statement};

use crate::drops::Drops;
use crate::error::is_failure;
use crate::guard::Guarded;
use crate::{Error, ErrorKind, words};

pub(crate) const LAST_ROWID: &str =
    "after the row id 9223372036854775807, each node would draw random ids; use smaller ids";

/// The transaction of one command or query. Statements are prepared once and cached. Parameters and rows are those of
/// [`rusqlite`], and a value has at most 16 MiB.
///
/// After an error such as a violated constraint, a command may go on with other statements. A failed change of the
/// schema, or a write of too long a value, can fail the whole command.
///
/// # What a command may use
///
/// | SQL | in a command |
/// | --- | --- |
/// | `CURRENT_TIMESTAMP`, `'now'`, the added `now_ms()` | the [time of the command](Self::context) |
/// | `'now'` in a function that an index or a generated column also uses | refused: use `CURRENT_TIMESTAMP` |
/// | `'localtime'`, `'utc'`, `random()`, `randomblob()` | refused: put the value into the command |
/// | `last_insert_rowid()`, `changes()` | refused: use `RETURNING`, or the result of `execute` |
/// | `BEGIN`, `COMMIT`, savepoints | refused: the command is the transaction |
/// | `OR ROLLBACK`, `RAISE(ROLLBACK, …)` | become `ABORT`, also in the stored schema |
/// | foreign keys | always on; deferred keys are checked at the end of the command |
/// | `DROP TABLE` | if other tables refer to it, the rest of the command has no cascades, and its end checks all foreign keys |
/// | pragmas | only `user_version`, `application_id`, and those that describe or check tables |
/// | virtual tables | only `fts5` and `rtree` |
/// | `WITH RECURSIVE` | only with [`ALLOWS_RECURSION`](crate::App::ALLOWS_RECURSION) |
/// | temporary objects, `ATTACH`, `ANALYZE`, `VACUUM`, `sqlite_version()`, the tables of SQLite and of the node | refused |
/// | the row id 2⁶³ − 1 | refused, because later rows would get random ids |
///
/// These checks catch mistakes. They do not make it safe to run the SQL of strangers: a command that runs for an hour
/// runs for an hour on every node.
///
/// A query may call any function, and its `'now'` is the clock of its node.
///
/// Another version of SQLite may choose another query plan. So give an `ORDER BY` wherever the order of rows matters,
/// as with `LIMIT` and `group_concat`.
pub struct Transaction<'a> {
    pub(crate) guarded: &'a Guarded,
    context: Context,
    cluster_level: u64,
    pub(crate) command_level: u64,
    /// The failure of this node's database.
    pub(crate) failure: OnceCell<rusqlite::Error>,
    /// The error with which the command ends, whatever `apply` makes of it. No further statement runs.
    pub(crate) doom: OnceCell<Error>,
    /// The number of statements that are running.
    depth: Cell<usize>,
    pub(crate) has_changed_schema: Cell<bool>,
    /// Whether a statement has failed that keeps its rows under the old rules.
    pub(crate) keeps_rows: Cell<bool>,
    pub(crate) drops: RefCell<Drops>,
}

type Visit<'a> = &'a mut dyn FnMut(&Row<'_>) -> rusqlite::Result<bool>;

impl Transaction<'_> {
    /// Returns the log index and the time of the command or the query.
    pub const fn context(&self) -> Context {
        self.context
    }

    /// Returns the feature level to which the cluster has been upgraded.
    pub const fn cluster_level(&self) -> u64 {
        self.cluster_level
    }

    /// Runs one statement, and returns the number of rows that it has inserted, updated or deleted.
    pub fn execute(&self, sql: &str, params: impl Params) -> Result<u64, Error> {
        let (db, before) = (&self.guarded.db, self.guarded.db.total_changes());
        self.statement(sql, params, &mut |_| Ok(true))?;
        // After any other kind of statement, `changes` has the count of some earlier command.
        let first = words::tokens(sql).next().unwrap_or_default().1;
        let counts =
            ["insert", "update", "delete", "replace", "with"].iter().any(|it| it.eq_ignore_ascii_case(first));
        Ok(if counts && db.total_changes() != before { db.changes() } else { 0 })
    }

    /// Runs statements without parameters, up to the first that fails.
    pub fn execute_batch(&self, sql: &str) -> Result<(), Error> {
        let sql = self.text(sql)?;
        let mut batch = Batch::new(&self.guarded.db, &sql);
        while self
            .watch(|| batch.next()?.map(|mut it| self.step(&mut it, [], &mut |_| Ok(true))).transpose())?
            .is_some()
        {}
        Ok(())
    }

    /// Returns what `read` makes of the first row. Fails with [`ErrorKind::NoRows`] if there is none.
    pub fn query_row<T>(
        &self,
        sql: &str,
        params: impl Params,
        read: impl FnOnce(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<T, Error> {
        self.query_optional(sql, params, read)?.ok_or_else(|| rusqlite::Error::QueryReturnedNoRows.into())
    }

    /// Returns what `read` makes of the first row, if there is one.
    pub fn query_optional<T>(
        &self,
        sql: &str,
        params: impl Params,
        read: impl FnOnce(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<Option<T>, Error> {
        let (mut read, mut found) = (Some(read), None);
        self.statement(sql, params, &mut |row| {
            found = read.take().map(|read| read(row)).transpose()?;
            Ok(false)
        })?;
        Ok(found)
    }

    /// Returns what `read` makes of each row. `read` may run further statements, except changes of the schema.
    pub fn query_rows<T>(
        &self,
        sql: &str,
        params: impl Params,
        mut read: impl FnMut(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<Vec<T>, Error> {
        let mut found = Vec::new();
        self.statement(sql, params, &mut |row| {
            found.push(read(row)?);
            Ok(true)
        })?;
        Ok(found)
    }

    /// Makes this command behave as in the SQL server of release 0.1.7, whose logs must replay with the same results.
    /// Dates, pragmas and virtual tables are refused, `DROP TABLE` cascades, `OR FAIL` keeps its rows, and any row id is
    /// allowed. The caller checks the words.
    #[doc(hidden)]
    pub fn use_old_rules(&self) {
        self.guarded.notes().has_old_rules = true;
    }
}

impl<'a> Transaction<'a> {
    pub(crate) fn new(
        guarded: &'a Guarded,
        context: Context,
        cluster_level: u64,
        command_level: u64,
    ) -> Self {
        let (failure, doom, depth, has_changed_schema, keeps_rows, drops) = Default::default();
        Self {
            guarded,
            context,
            cluster_level,
            command_level,
            failure,
            doom,
            depth,
            has_changed_schema,
            keeps_rows,
            drops,
        }
    }

    /// Calls `apply` or `query` under the restrictions, and turns a panic into an error.
    pub(crate) fn call<T, E: From<Error>>(
        &self,
        function: impl FnOnce(&Self) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut notes = self.guarded.notes();
        (notes.context, notes.has_old_rules, notes.has_last_rowid) = (Some(self.context), false, false);
        drop(notes);
        let result = panic::catch_unwind(AssertUnwindSafe(|| function(self)));
        self.guarded.notes().context = None;
        let result = result.unwrap_or_else(|payload| {
            let text =
                payload.downcast_ref::<String>().map(String::as_str).or(payload.downcast_ref().copied());
            let text =
                format!("the code has panicked, and nothing was changed: {}", text.unwrap_or_default());
            Err(Error::new(ErrorKind::Panicked, text).into())
        });
        self.doom.get().map_or(result, |doom| Err(doom.clone().into()))
    }

    /// Runs statements of the crate, without the restrictions.
    pub(crate) fn own<T>(&self, run: impl FnOnce(&Guarded) -> rusqlite::Result<T>) -> Result<T, Error> {
        let context = self.guarded.notes().context.take();
        let result = self.watch(|| run(self.guarded));
        self.guarded.notes().context = context;
        result
    }

    fn text<'s>(&self, sql: &'s str) -> Result<Cow<'s, str>, Error> {
        let mut notes = self.guarded.notes();
        if self.guarded.is_writer && !notes.has_old_rules {
            notes.approved.prepare(sql)
        } else {
            Ok(sql.into())
        }
    }

    fn statement(&self, sql: &str, params: impl Params, visit: Visit<'_>) -> Result<(), Error> {
        let sql = self.text(sql)?;
        self.watch(|| self.step(&mut *self.guarded.db.prepare_cached(&sql)?, params, visit))
    }

    /// Runs a prepared statement, and shows its rows to `visit` for as long as that returns `true`.
    fn step(
        &self,
        statement: &mut Statement<'_>,
        params: impl Params,
        visit: Visit<'_>,
    ) -> rusqlite::Result<()> {
        let (db, mut notes) = (&self.guarded.db, self.guarded.notes());
        if notes.changes_schema && self.depth.get() > 1 {
            notes.refusal =
                Some("the schema cannot change while rows are being read; collect them first".into());
            return Err(rusqlite::Error::InvalidQuery);
        }
        let dropped = notes.dropped_table.take().filter(|_| !notes.has_old_rules);
        drop(notes);
        if let Some(table) = dropped {
            self.drops.borrow_mut().prepare(db, table)?;
        }
        let (writes, mut rows, mut goes_on) = (!statement.readonly(), statement.query(params)?, Ok(true));
        // A write with `RETURNING` can report its error after its last row.
        while (writes || matches!(goes_on, Ok(true)))
            && let Some(row) = rows.next()?
        {
            if matches!(goes_on, Ok(true)) {
                goes_on = visit(row);
            }
        }
        goes_on.map(drop)
    }

    fn follow_schema(&self, altered_table: Option<String>) -> Result<(), Error> {
        self.own(Guarded::reload_schema)?;
        altered_table.map_or(Ok(()), |table| self.own(|it| self.follow_alteration(it, table)))
    }

    fn follow_alteration(&self, guarded: &Guarded, table: String) -> rusqlite::Result<()> {
        // In `WHERE state != "deleted"`, the text turns into a column as soon as one of that name is added. SQLite would
        // then find the index corrupt, on every node.
        let affected = "SELECT it.name FROM pragma_index_list(?1) AS it JOIN sqlite_schema USING (name)
                        WHERE (partial OR EXISTS (SELECT 1 FROM pragma_index_info(it.name) WHERE cid = -2))
                        AND instr(lower(sql), (SELECT lower(name) FROM pragma_table_xinfo(?1) ORDER BY cid DESC))";
        let names: Vec<String> =
            guarded.db.prepare(affected)?.query_map([table], |row| row.get(0))?.collect::<Result<_, _>>()?;
        for name in names {
            guarded.db.execute_batch(&format!("REINDEX main.\"{}\"", name.replace('"', "\"\"")))?;
        }
        self.drops.borrow().restore_sequences(&guarded.db)
    }

    /// Prepares and runs one statement by `run`, and acts on what the callbacks have noted.
    fn watch<T>(&self, run: impl FnOnce() -> rusqlite::Result<T>) -> Result<T, Error> {
        self.doom.get().map_or(Ok(()), |doom| Err(doom.clone()))?;
        self.depth.set(self.depth.get() + 1);
        let result = run();
        self.depth.set(self.depth.get() - 1);
        let mut notes = self.guarded.notes();
        let (changes_schema, has_last_rowid) =
            (mem::take(&mut notes.changes_schema), notes.has_last_rowid && !notes.has_old_rules);
        let code = result.as_ref().err().and_then(rusqlite::Error::sqlite_error_code);
        self.keeps_rows.set(notes.has_old_rules && code.is_some() && !changes_schema);
        let (refusal, altered) =
            (notes.refusal.take(), notes.altered_table.take().filter(|_| !notes.has_old_rules));
        notes.dropped_table = None;
        drop(notes);
        self.has_changed_schema.set(self.has_changed_schema.get() || changes_schema);

        let error = match result {
            // This comes first, because `AUTOINCREMENT` reports a full disk after the last id.
            _ if has_last_rowid => Error::refused(LAST_ROWID),
            Ok(value) if changes_schema => match self.follow_schema(altered) {
                Ok(()) => return Ok(value),
                Err(error) => error,
            },
            Ok(value) => return Ok(value),
            Err(error) if is_failure(&error, self.guarded.is_writer) => {
                self.failure.get_or_init(|| error).to_string().into()
            }
            Err(error) if error.sqlite_error_code() == Some(ErrorCode::ReadOnly) => {
                Error::refused("a query can only read")
            }
            Err(error) => refusal.map_or_else(|| error.into(), Error::refused),
        };
        if changes_schema || has_last_rowid || self.failure.get().is_some() || self.guarded.db.is_autocommit()
        {
            self.doom.get_or_init(|| error.clone());
        }
        Err(error)
    }
}

impl fmt::Debug for Transaction<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transaction").field("context", &self.context).finish_non_exhaustive()
    }
}
