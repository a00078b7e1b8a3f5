//! Watches a connection through SQLite's callbacks: asks `rules.rs` about each statement, and notes what it has done.

use std::sync::{Arc, Mutex, MutexGuard};

use rusqlite::config::DbConfig;
use rusqlite::hooks::{Action, AuthContext, Authorization};
use rusqlite::limits::Limit;
use rusqlite::{Row, Statement, StatementStatus, types::ValueRef};

use crate::activity::Activity;
use crate::dates::Dates;
use crate::notes::{Notes, Schema};
use crate::rules::MAX_VALUE;
use crate::vfs::Db;
use crate::{authorizer, functions, lock, words};

/// The number of prepared statements that a connection keeps.
const STATEMENTS: usize = 256;

/// The number of SQLite's instructions that are counted at once.
const STEPS: u16 = 1_000;

/// A connection with its callbacks.
pub(crate) struct Guarded {
    pub(crate) db: Db,
    pub(crate) is_writer: bool,
    notes: Arc<Mutex<Notes>>,
}

/// Returns a text of the schema, which an older program may have written in Latin-1.
pub(crate) fn lossy(row: &Row<'_>, column: usize) -> rusqlite::Result<String> {
    Ok(match row.get_ref(column)? {
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) => String::from_utf8_lossy(bytes).into(),
        ValueRef::Null | ValueRef::Integer(_) | ValueRef::Real(_) => String::new(),
    })
}

impl Guarded {
    pub(crate) fn reader(db: Db) -> rusqlite::Result<Self> {
        Self::new(db, false, |access, _| authorizer::suits_a_query(access))
    }

    pub(crate) fn writer(db: Db) -> rusqlite::Result<Self> {
        let mut guarded = Self::new(db, true, authorizer::suits_a_command)?;
        let (notes, activity) = (Arc::clone(&guarded.notes), Arc::clone(&guarded.db.environment().activity));
        functions::replace(&guarded.db, &notes)?;
        guarded.db.update_hook(Some(move |action, _: &str, table: &str, rowid| {
            let mut notes = lock(&notes);
            notes.has_last_rowid |= rowid == i64::MAX && table != "quorate_records";
            if action != Action::SQLITE_DELETE && notes.context.is_some() {
                notes.dates.note_row(table, rowid);
            }
            if let Notes { context: Some(_), scarcity: Some(scarcity), .. } = &mut *notes {
                scarcity.count_row();
                // The command will fail, so stop it before it fills the disk.
                if scarcity.is_exceeded() {
                    activity.limit(0, false);
                }
            }
        }))?;
        let activity = Arc::clone(&guarded.db.environment().activity);
        let count = move || {
            activity.spend(STEPS.into());
            activity.is_exhausted()
        };
        guarded.db.progress_handler(STEPS.into(), Some(count))?;
        guarded.reload_schema()?;
        Ok(guarded)
    }

    fn new(
        mut db: Db,
        is_writer: bool,
        judge: impl Fn(AuthContext<'_>, &mut Notes) -> Result<Authorization, &'static str> + Send + 'static,
    ) -> rusqlite::Result<Self> {
        // A build of SQLite can have other defaults for these.
        db.execute_batch(
            "PRAGMA foreign_keys = ON; PRAGMA recursive_triggers = OFF; PRAGMA legacy_alter_table = OFF;
             PRAGMA automatic_index = ON; PRAGMA trusted_schema = ON",
        )?;
        db.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;
        db.set_limit(Limit::SQLITE_LIMIT_LENGTH, MAX_VALUE)?;
        db.set_prepared_statement_cache_capacity(STATEMENTS);
        let notes = Arc::<Mutex<Notes>>::default();
        functions::add_now_ms(&db, &notes)?;
        let shared = Arc::clone(&notes);
        db.authorizer(Some(move |access: AuthContext<'_>| {
            let mut notes = lock(&shared);
            if notes.context.is_none() {
                return Authorization::Allow;
            }
            judge(access, &mut notes).unwrap_or_else(|why| {
                notes.refusal = Some(why.into());
                Authorization::Deny
            })
        }))?;
        Ok(Self { db, is_writer, notes })
    }

    pub(crate) fn notes(&self) -> MutexGuard<'_, Notes> {
        lock(&self.notes)
    }

    /// Runs a statement of the crate. Its text must have a name that `words.rs` refuses, because the same text from a
    /// user would find the statement in the cache, and so pass the authorizer.
    pub(crate) fn run(&self, sql: &str) -> rusqlite::Result<()> {
        self.db.prepare_cached(sql)?.raw_execute().map(drop)
    }

    /// Runs `work` without the limit on the length of a value, which the node's records may exceed.
    pub(crate) fn unlimited<T>(&self, work: impl FnOnce() -> rusqlite::Result<T>) -> rusqlite::Result<T> {
        self.db.set_limit(Limit::SQLITE_LIMIT_LENGTH, i32::MAX)?;
        let result = work();
        self.db.set_limit(Limit::SQLITE_LIMIT_LENGTH, MAX_VALUE)?;
        result
    }

    /// Unlike rusqlite's `table_exists`, this reads the transaction's schema, and not the one that the connection has cached.
    pub(crate) fn has_table(&self, name: &str) -> rusqlite::Result<bool> {
        let select = "SELECT 1 FROM main.sqlite_schema AS quorate_records WHERE type = 'table' AND name = ?";
        self.db.prepare_cached(select)?.exists([name])
    }

    /// Makes each full-text index write the terms that it has in memory.
    pub(crate) fn flush(&self) -> rusqlite::Result<()> {
        self.run("SAVEPOINT quorate_records")?;
        self.run("RELEASE quorate_records")
    }

    /// Brings the connection into the state that it would have after a restart.
    ///
    /// SQLite changes its schema in memory step by step. The result can have the indexes and triggers in another order
    /// than a schema that was just read, and keeps the changes of a failed `ALTER TABLE`.
    pub(crate) fn reload_schema(&self) -> rusqlite::Result<()> {
        // The successor of a full-text index would lack the terms in memory.
        self.flush()?;
        self.db.flush_prepared_statement_cache();
        self.db.execute_batch("PRAGMA writable_schema = RESET")?;
        let mut notes = self.notes();
        (notes.dates, notes.schema) = (Dates::default(), Schema::default());
        let has_temporaries = notes.has_temporaries;
        drop(notes);
        self.note_objects("main", i64::MIN)?;
        if has_temporaries { self.note_objects("temp", i64::MIN) } else { Ok(()) }
    }

    /// Follows a statement that has only created or dropped objects, at a cost that does not grow with the whole schema.
    pub(crate) fn note_new_objects(&self) -> rusqlite::Result<()> {
        // A cached statement would pass the authorizer unseen.
        self.db.flush_prepared_statement_cache();
        let last = self.notes().schema.last_object;
        self.note_objects("main", last)
    }

    /// Takes note of the tables and the indexes in `database` whose row ids are above `last`.
    fn note_objects(&self, database: &str, last: i64) -> rusqlite::Result<()> {
        let mut select = self.db.prepare(&format!(
            "SELECT it.type = 'index', it.tbl_name, it.sql, its.sql, its.rootpage = 0
             FROM {database}.sqlite_schema AS it JOIN {database}.sqlite_schema AS its ON its.name = it.tbl_name
             WHERE it.type IN ('index', 'table') AND it.sql NOT NULL AND its.type = 'table' {}",
            if last == i64::MIN { String::new() } else { format!("AND it.rowid > {last}") }
        ))?;
        let mut rows = select.query([])?;
        while let Some(row) = rows.next()? {
            let (is_index, table, sql, table_sql) =
                (row.get(0)?, lossy(row, 1)?, lossy(row, 2)?, lossy(row, 3)?);
            let has = |word| words::tokens(&table_sql).any(|it| words::is(it.1, word));
            let Notes { dates, schema, .. } = &mut *self.notes();
            dates.add(&sql, is_index, &table, || database == "main" && !has("without") && !has("_rowid_"));
            schema.has_sequences |= table == "sqlite_sequence";
            schema.has_deferred_keys |= !is_index && has("deferred");
            schema.has_virtual_tables |= row.get::<_, Option<bool>>(4)? != Some(false);
        }
        let highest = "SELECT ifnull(max(rowid), 0) FROM main.sqlite_schema";
        let highest = self.db.query_row(highest, [], |row| row.get(0))?;
        self.notes().schema.last_object = highest;
        Ok(())
    }

    pub(crate) fn activity(&self) -> &Activity {
        &self.db.environment().activity
    }

    /// Counts the last steps of a `statement`, which were too few for the progress handler, and lets its next run begin
    /// at 0.
    pub(crate) fn count_rest(&self, statement: &Statement<'_>) {
        let steps = statement.reset_status(StatementStatus::VmStep).cast_unsigned();
        self.activity().spend((steps % u32::from(STEPS)).into());
    }
}
