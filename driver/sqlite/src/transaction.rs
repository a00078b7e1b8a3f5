//! Runs the statements of one command or query.
//!
//! The user never gets the connection. Every statement passes through here, so that the leader can record it, and so
//! that a failure of the database counts even if `apply` ignores the error.

mod controls;
mod rehearsal;

use std::any::Any;
use std::borrow::Cow;
use std::cell::{Cell, OnceCell, RefCell};
use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::Ordering::Relaxed;
use std::{fmt, mem};

use quorate_core::Context;
use rusqlite::fallible_iterator::FallibleIterator;
use rusqlite::{Batch, ErrorCode, Params, Row, Rows, Statement};

use self::controls::{Control, Controls};
pub(crate) use self::controls::{FOREIGN_KEY, drop_samples, reset_switches};
pub(crate) use self::rehearsal::Mismatch;
use crate::drops::Drops;
use crate::effects::{Ending, Manner, Recorder};
use crate::error::is_failure;
use crate::guard::Guarded;
use crate::rules::Rules;
use crate::space::Scarcity;
use crate::{Error, ErrorKind, words};

pub(crate) const LAST_ROWID: &str =
    "after the row id 9223372036854775807, each node would draw random ids; use smaller ids";

const ONLY_READS: &str = "a query can only read";

const ENDLESS: &str = "the command was stopped after App::MAX_STEPS steps of SQL, and nothing was changed; look for a \
                       recursion without an end or a join without a condition, or split the work";

/// The transaction of a command under [`#[calls]`](crate::calls).
pub type Write<'a> = Transaction<'a>;

/// The transaction of a query under [`#[calls]`](crate::calls).
pub type Read<'a> = Transaction<'a>;

/// The transaction of one command or query. Statements are prepared once and cached. Parameters and rows are those of
/// [`rusqlite`], and a value has at most 16 MiB. A `u64` is a parameter and a column up to 2⁶³ − 1. [`from_row`](crate::from_row)
/// maps a row to a struct.
///
/// After an error such as a violated constraint, a command may go on with other statements. A failed change of the
/// schema, or a write of too long a value, can fail the whole command.
///
/// # What a command may use
///
/// Only the leader runs a command's Rust code, but every node runs its statements. So those must have the same effect
/// everywhere:
///
/// | SQL | in a command |
/// | --- | --- |
/// | `CURRENT_TIMESTAMP`, `'now'`, the added `now_ms()` | the [time of the command](Self::context) |
/// | `random()`, `randomblob()` | the same values on all nodes; good for ids, but draw keys and passwords in the caller |
/// | `last_insert_rowid()`, `changes()` | 0 at the start of each command |
/// | `BEGIN`, `COMMIT`, `ROLLBACK`, savepoints | a transaction within the command, which an error still undoes as a whole |
/// | `OR ROLLBACK`, `RAISE(ROLLBACK, …)` | become `ABORT`, also in the stored schema |
/// | temporary tables, views and triggers | last until the end of the command, and cannot have `AUTOINCREMENT` |
/// | foreign keys | [on by default](crate::App::FOREIGN_KEYS); deferred keys are checked at the end of the command |
/// | `DROP TABLE` with keys on | if other tables refer to it, the rest of the command has no cascades, and its end checks all keys |
/// | the pragmas `foreign_keys`, `defer_foreign_keys`, `legacy_alter_table`, `recursive_triggers`, `ignore_check_constraints` | last until the end of the command |
/// | pragmas for speed and durability, such as `journal_mode` | do nothing |
/// | `user_version`, `application_id`, and the pragmas that describe or check tables | as usual |
/// | `ANALYZE` | as usual, but without `sqlite_stat4` |
/// | `VACUUM`, `PRAGMA incremental_vacuum` | give free space back after the command, and keep all row ids |
/// | virtual tables | only `fts3`, `fts4`, `fts5`, `fts5vocab`, `rtree` and `rtree_i32` |
/// | `'localtime'`, `'utc'` | refused: give an offset |
/// | `ATTACH`, `EXPLAIN`, other pragmas, `total_changes()`, `sqlite_version()`, page numbers, `quorate_records` | refused |
/// | more than [`MAX_STEPS`](crate::App::MAX_STEPS) steps | stopped, and the command changes nothing |
/// | `INSERT`, `UPDATE`, `CREATE`, `ALTER`, or deleting over 2,000 rows, while the cluster is short of space | fail with [`ErrorKind::Full`], except in a migration |
/// | more changed pages than the leader's disk has space for | fails with [`ErrorKind::Full`], and the command changes nothing |
/// | the row id 2⁶³ − 1 | refused, because later rows would get random ids |
///
/// These checks catch mistakes. They do not make it safe to run the SQL of strangers: a command that runs for a
/// minute holds up all writes for a minute.
///
/// A query may call any function, and its `'now'` is the clock of its node.
///
/// Another version of SQLite may choose another query plan. So give an `ORDER BY` wherever the order of rows decides
/// what a statement writes, as with `LIMIT` and `group_concat`.
pub struct Transaction<'a> {
    pub(crate) guarded: &'a Guarded,
    context: Context,
    cluster_level: u64,
    pub(crate) command_level: u64,
    /// Whether this is a query on the connection that writes.
    pub(crate) is_read_only: bool,
    /// The failure of this node's database.
    pub(crate) failure: OnceCell<rusqlite::Error>,
    /// The error with which the command ends, whatever `apply` makes of it. No further statement runs.
    pub(crate) doom: OnceCell<Error>,
    /// The number of statements that are running.
    pub(crate) depth: Cell<usize>,
    pub(crate) has_changed_schema: Cell<bool>,
    /// Whether the connection must read the schema again before the next command.
    pub(crate) is_schema_stale: Cell<bool>,
    /// Whether a statement has failed that keeps its rows under the old rules.
    pub(crate) keeps_rows: Cell<bool>,
    pub(crate) drops: RefCell<Drops>,
    pub(crate) controls: Controls,
    /// The panic that has ended the command.
    pub(crate) panic: Cell<Option<Box<dyn Any + Send>>>,
    /// The encoded command and its statements so far, while the leader rehearses it.
    pub(crate) command: &'a [u8],
    pub(crate) recorder: Option<RefCell<Recorder>>,
    /// How the last statement has ended, unless it was recorded.
    ending: Cell<Ending>,
    /// The error of a statement that was written for another schema.
    pub(crate) misfit: Cell<Option<String>>,
}

type Visit<'a> = &'a mut dyn FnMut(&Row<'_>) -> rusqlite::Result<bool>;

/// Shows the rows that `begin` gets of `statement` to `visit`, for as long as that returns `true`. Returns the last
/// result of `visit` within that of the statement.
fn show_rows<'db>(
    statement: &mut Statement<'db>,
    begin: impl for<'s> FnOnce(&'s mut Statement<'db>) -> rusqlite::Result<Rows<'s>>,
    visit: Visit<'_>,
) -> rusqlite::Result<rusqlite::Result<bool>> {
    let (writes, mut rows, mut goes_on) = (!statement.readonly(), begin(statement)?, Ok(true));
    // A write with `RETURNING` can report its error after its last row.
    while (writes || matches!(goes_on, Ok(true)))
        && let Some(row) = rows.next()?
    {
        if matches!(goes_on, Ok(true)) {
            goes_on = visit(row);
        }
    }
    Ok(goes_on)
}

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
        self.counting(sql, || self.statement(sql, params, true, &mut |_| Ok(true)))
    }

    /// Runs statements without parameters, up to the first that fails.
    pub fn execute_batch(&self, sql: &str) -> Result<(), Error> {
        if self.has_controls() {
            return words::statements(&self.without_marks(sql))
                .try_for_each(|sql| self.statement(sql, [], false, &mut |_| Ok(true)));
        }
        let sql = self.text(sql)?;
        let mut batch = Batch::new(&self.guarded.db, &sql);
        while self
            .watch(|| {
                batch.next()?.map(|mut it| self.step(&mut it, None, [], &mut |_| Ok(true))).transpose()
            })?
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
        self.statement(sql, params, true, &mut |row| {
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
        self.statement(sql, params, true, &mut |row| {
            found.push(read(row)?);
            Ok(true)
        })?;
        Ok(found)
    }

    /// Returns the row id of this command's last insert, or 0 if it has inserted nothing.
    pub fn last_insert_rowid(&self) -> i64 {
        self.guarded.db.last_insert_rowid()
    }

    /// Makes this command behave as in the SQL server of release 0.1.7, whose logs must replay with the same results.
    /// Dates, pragmas and virtual tables are refused, `DROP TABLE` cascades, `OR FAIL` keeps its rows, and any row id is
    /// allowed. The caller checks the words. A rehearsal keeps the current rules.
    #[doc(hidden)]
    pub fn use_old_rules(&self) {
        if self.recorder.is_none() {
            self.guarded.notes().rules = Rules::Of017;
        }
    }
}

impl<'a> Transaction<'a> {
    pub(crate) fn new(
        guarded: &'a Guarded,
        context: Context,
        cluster_level: u64,
        command_level: u64,
    ) -> Self {
        let (failure, doom, depth, has_changed_schema, keeps_rows, drops, controls) = Default::default();
        Self {
            guarded,
            context,
            cluster_level,
            command_level,
            is_read_only: false,
            failure,
            doom,
            depth,
            has_changed_schema,
            is_schema_stale: Cell::new(false),
            keeps_rows,
            drops,
            controls,
            panic: Cell::new(None),
            command: &[],
            recorder: None,
            ending: Cell::new(Ending::Failed),
            misfit: Cell::new(None),
        }
    }

    /// Calls `apply` or `query` under the restrictions, and turns a panic into an error.
    pub(crate) fn call<T, E: From<Error>>(
        &self,
        function: impl FnOnce(&Self) -> Result<T, E>,
    ) -> Result<T, E> {
        self.guarded.notes().begin(self.context);
        let result = panic::catch_unwind(AssertUnwindSafe(|| function(self)));
        self.guarded.notes().context = None;
        // The function has caught a panic of its own closure, so a statement has no ending that a replay could reach.
        if result.is_ok() && self.depth.get() > 0 && self.recorder.is_some() {
            self.doom.get_or_init(|| Error::of_panic("a closure has panicked while it was reading a row"));
        }
        let result = result.unwrap_or_else(|payload| {
            let error = Error::of_panic(quorate_core::internal::panic_text(&*payload).unwrap_or_default());
            self.panic.set(Some(payload));
            Err(error.into())
        });
        self.doom.get().map_or(result, |doom| Err(doom.clone().into()))
    }

    /// Runs the statement `sql` by `run`, and returns the number of rows that it has changed.
    pub(crate) fn counting(&self, sql: &str, run: impl FnOnce() -> Result<(), Error>) -> Result<u64, Error> {
        let (db, before) = (&self.guarded.db, self.guarded.db.total_changes());
        run()?;
        Ok(if words::counts_changes(sql) && db.total_changes() != before { db.changes() } else { 0 })
    }

    /// Runs statements of the crate, without the restrictions.
    pub(crate) fn own<T>(&self, run: impl FnOnce(&Guarded) -> rusqlite::Result<T>) -> Result<T, Error> {
        let context = self.guarded.notes().context.take();
        let result = self.watch(|| run(self.guarded));
        self.guarded.notes().context = context;
        result
    }

    pub(crate) fn rules(&self) -> Rules {
        self.guarded.notes().rules
    }

    /// Returns whether the crate itself runs some statements of this command (`controls.rs`).
    fn has_controls(&self) -> bool {
        self.guarded.is_writer && self.rules() >= Rules::Of019
    }

    /// Checks the words of `sql`, and returns the text to run.
    fn text<'s>(&self, sql: &'s str) -> Result<Cow<'s, str>, Error> {
        match self.rules() {
            rules if self.guarded.is_writer && rules > Rules::Of017 => match self.without_marks(sql) {
                Cow::Borrowed(sql) => words::prepare(sql, rules),
                Cow::Owned(sql) => Ok(words::prepare(&sql, rules)?.into_owned().into()),
            },
            _ => Ok(sql.into()),
        }
    }

    fn without_marks<'s>(&self, sql: &'s str) -> Cow<'s, str> {
        if self.rules() >= Rules::Of020 { words::without_marks(sql) } else { sql.into() }
    }

    /// Runs one statement. The statements of a script are not cached, because few of them run twice.
    pub(crate) fn statement(
        &self,
        sql: &str,
        params: impl Params,
        is_cached: bool,
        visit: Visit<'_>,
    ) -> Result<(), Error> {
        if self.guarded.notes().scarcity.is_some() && words::may_grow(&words::without_marks(sql)) {
            return Err(Error::new(ErrorKind::Full, Scarcity::NO_GROWTH));
        }
        let mut text = Cow::Borrowed(sql);
        if self.guarded.is_writer && !self.guarded.notes().approved.contains(sql) {
            text = self.text(sql)?;
            if self.has_controls()
                && let Some(control) = Control::of(&text)?
            {
                if self.is_read_only {
                    return Err(Error::refused(ONLY_READS));
                } else if self.depth.get() > 0 {
                    return Err(Error::refused(
                        "this statement cannot run while rows are being read; collect them first",
                    ));
                }
                let result = self.perform(control);
                self.record_control(sql, &result);
                return result;
            }
            if is_cached && text == sql && self.rules() > Rules::Of017 {
                self.guarded.notes().approved.insert(sql);
            }
        }
        let db = &self.guarded.db;
        let result = self.watch(|| match is_cached {
            true => self.step(&mut *db.prepare_cached(&text)?, Some((sql, Manner::Cached)), params, visit),
            false => self.step(&mut db.prepare(&text)?, Some((sql, Manner::Uncached)), params, visit),
        });
        if let Err(error) = &result
            && words::is_misfit(sql, error)
        {
            self.misfit.set(Some(error.to_string()));
        }
        result
    }

    /// Runs a statement of the user that has passed the checks of its words, and is recorded as a control.
    pub(crate) fn run_checked(&self, sql: &str) -> Result<(), Error> {
        self.watch(|| self.step(&mut self.guarded.db.prepare(sql)?, None, [], &mut |_| Ok(true)))
    }

    /// Runs a prepared statement, and shows its rows to `visit` for as long as that returns `true`. A rehearsal records
    /// the statement as `source`, if it has one.
    fn step(
        &self,
        statement: &mut Statement<'_>,
        source: Option<(&str, Manner)>,
        params: impl Params,
        visit: Visit<'_>,
    ) -> rusqlite::Result<()> {
        let (db, mut notes) = (&self.guarded.db, self.guarded.notes());
        if self.is_read_only && !rehearsal::is_read(statement) {
            notes.refusal = Some(ONLY_READS.into());
            return Err(rusqlite::Error::InvalidQuery);
        } else if notes.changes_schema && self.depth.get() > 1 {
            notes.refusal =
                Some("the schema cannot change while rows are being read; collect them first".into());
            return Err(rusqlite::Error::InvalidQuery);
        }
        let (dropped, rules) = (notes.dropped_table.take(), notes.rules);
        drop(notes);
        if let Some(table) = dropped.filter(|_| rules > Rules::Of017) {
            self.drops.borrow_mut().prepare(db, table, rules)?;
        }
        let Some(source) = source.filter(|_| self.guarded.is_writer && rules == Rules::Current) else {
            return show_rows(statement, |it| it.query(params), visit)?.map(drop);
        };
        let was_reading = mem::replace(&mut self.guarded.notes().is_reading, rehearsal::is_read(statement));
        let result = self.run_recorded(statement, source, params, visit);
        self.guarded.notes().is_reading = was_reading;
        self.guarded.count_rest(statement);
        result?.map(drop)
    }

    /// Follows a change of the schema. All nodes begin a command with a schema that was just read, and take the same steps
    /// from there. So within the command, it is enough that the notes are right.
    fn follow_schema(&self, altered_table: Option<String>, needs_reload: bool) -> Result<(), Error> {
        if !needs_reload && altered_table.is_none() {
            self.is_schema_stale.set(true);
            return self.own(Guarded::note_new_objects);
        }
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
            guarded.db.execute_batch(&format!("REINDEX main.{}", words::quoted(&name)))?;
        }
        self.drops.borrow().restore_sequences(&guarded.db)
    }

    /// Dooms the command if a row of `suspects` has put the present time into an index or a generated column.
    fn check_dates(&self, suspects: Vec<(usize, i64)>) -> Result<(), Error> {
        if suspects.is_empty() {
            return Ok(());
        }
        let checked = self.own(|it| {
            it.notes().dates.is_strict = true;
            for (at, rowid) in suspects {
                let Some(check) = it.notes().dates.check(at) else { continue };
                it.db.prepare_cached(&check)?.exists([rowid])?;
            }
            Ok(())
        });
        checked.map_err(|error| self.doom.get_or_init(|| error).clone())
    }

    /// Prepares and runs one statement by `run`, and acts on what the callbacks have noted.
    fn watch<T>(&self, run: impl FnOnce() -> rusqlite::Result<T>) -> Result<T, Error> {
        self.doom.get().map_or(Ok(()), |doom| Err(doom.clone()))?;
        self.depth.set(self.depth.get() + 1);
        let result = run();
        self.depth.set(self.depth.get() - 1);
        let mut notes = self.guarded.notes();
        let (changes_schema, is_oldest) = (mem::take(&mut notes.changes_schema), notes.rules == Rules::Of017);
        let code = result.as_ref().err().and_then(rusqlite::Error::sqlite_error_code);
        self.keeps_rows.set(is_oldest && code.is_some() && !changes_schema);
        let (refusal, altered) = (notes.refusal.take(), notes.altered_table.take().filter(|_| !is_oldest));
        let (has_last_rowid, suspects) = (notes.has_last_rowid && !is_oldest, notes.dates.take_suspects());
        let needs_reload = mem::take(&mut notes.needs_reload)
            || notes.rules < Rules::Of020
            || notes.has_temporaries
            || (notes.frees_pages && notes.dates.are_stored());
        let has_too_many_rows = notes.scarcity.as_ref().is_some_and(Scarcity::is_exceeded);
        notes.end_statement();
        drop(notes);
        self.has_changed_schema.set(self.has_changed_schema.get() || changes_schema);
        if has_too_many_rows {
            return Err(self
                .doom
                .get_or_init(|| Error::new(ErrorKind::Full, Scarcity::TOO_MANY_ROWS))
                .clone());
        } else if self.guarded.activity().is_exhausted() {
            return Err(self.doom.get_or_init(|| Error::new(ErrorKind::Interrupted, ENDLESS)).clone());
        }
        self.check_dates(suspects)?;

        let error = match result {
            // This comes first, because `AUTOINCREMENT` reports a full disk after the last id.
            _ if has_last_rowid => Error::refused(LAST_ROWID),
            Ok(value) if changes_schema => match self.follow_schema(altered, needs_reload) {
                Ok(()) => return Ok(value),
                Err(error) => error,
            },
            Ok(value) => return Ok(value),
            Err(error) => self.judge(error, refusal),
        };
        if changes_schema || has_last_rowid || self.failure.get().is_some() || self.guarded.db.is_autocommit()
        {
            self.doom.get_or_init(|| error.clone());
        }
        Err(error)
    }

    /// Returns the reply for a statement's `error`, and keeps the error if it is a failure of this node.
    fn judge(&self, error: rusqlite::Error, refusal: Option<String>) -> Error {
        let is_disk_full = self.guarded.db.environment().has_met_full_disk.load(Relaxed);
        if is_failure(&error, self.guarded.is_writer, is_disk_full) {
            return self.failure.get_or_init(|| error).to_string().into();
        }
        match (error.sqlite_error_code(), refusal) {
            (Some(ErrorCode::ReadOnly), _) => Error::refused(ONLY_READS),
            (Some(ErrorCode::DiskFull), _) if self.guarded.is_writer => Error::refused(LAST_ROWID),
            (_, Some(why)) => Error::refused(why),
            (_, None) => self.reply(error.into()),
        }
    }

    /// Removes the code of `error` under older rules, because older nodes compare their replies with this node's.
    pub(crate) fn reply(&self, mut error: Error) -> Error {
        error.code.take_if(|_| self.rules() < Rules::Of019);
        error
    }
}

impl fmt::Debug for Transaction<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transaction").field("context", &self.context).finish_non_exhaustive()
    }
}
