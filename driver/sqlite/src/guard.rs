//! Watches a connection through SQLite's callbacks: refuses what would leave state in one connection, and notes what a
//! statement has done.

use std::sync::{Arc, Mutex, MutexGuard};

use rusqlite::Connection;
use rusqlite::config::DbConfig;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::limits::Limit;

use crate::notes::{NOT_UPGRADED, Notes};
use crate::{functions, lock, words};

/// The maximum length of a row, a text or a blob, in bytes.
pub(crate) const MAX_VALUE: i32 = 16 << 20;

/// The number of prepared statements that a connection keeps.
const STATEMENTS: usize = 256;

/// The pragmas that only read the schema or the data, or whose value is a part of the database.
const PRAGMAS: [&str; 11] = [
    "user_version",
    "application_id",
    "table_info",
    "table_xinfo",
    "index_list",
    "index_info",
    "index_xinfo",
    "foreign_key_list",
    "foreign_key_check",
    "quick_check",
    "integrity_check",
];

/// A connection with its callbacks.
pub(crate) struct Guarded {
    pub(crate) db: Connection,
    pub(crate) is_writer: bool,
    notes: Arc<Mutex<Notes>>,
}

impl Guarded {
    pub(crate) fn reader(db: Connection) -> rusqlite::Result<Self> {
        Self::new(db, false, |access, _| suits_a_query(access))
    }

    pub(crate) fn writer(db: Connection, allows_recursion: bool) -> rusqlite::Result<Self> {
        let mut guarded =
            Self::new(db, true, move |access, notes| suits_a_command(access, notes, allows_recursion))?;
        let notes = Arc::clone(&guarded.notes);
        functions::replace(&guarded.db, &notes)?;
        guarded.db.update_hook(Some(move |_, _: &str, table: &str, rowid| {
            if rowid == i64::MAX && table != "quorate_records" {
                lock(&notes).has_last_rowid = true;
            }
        }))?;
        guarded.reload_schema()?;
        Ok(guarded)
    }

    fn new(
        mut db: Connection,
        is_writer: bool,
        judge: impl Fn(AuthContext<'_>, &mut Notes) -> Result<(), &'static str> + Send + 'static,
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
            let Some(Err(why)) = notes.context.map(|_| judge(access, &mut notes)) else {
                return Authorization::Allow;
            };
            notes.refusal = Some(why.into());
            Authorization::Deny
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

    /// Brings the connection into the state that it would have after a restart.
    ///
    /// SQLite changes its schema in memory step by step. The result can have the indexes and triggers in another order
    /// than a schema that was just read, and keeps the changes of a failed `ALTER TABLE`.
    pub(crate) fn reload_schema(&self) -> rusqlite::Result<()> {
        self.db.flush_prepared_statement_cache();
        // A savepoint makes a full-text index write the terms that it has in memory. Its successor would lack them.
        self.db.execute_batch(
            "SAVEPOINT quorate_records; RELEASE quorate_records; PRAGMA writable_schema = RESET",
        )?;
        let mut select = self.db.prepare("SELECT type = 'index', name, sql FROM sqlite_schema WHERE type IN ('index', 'table') AND sql NOT NULL")?;
        let (mut pure_functions, mut has_sequences) = (Vec::new(), false);
        for row in select.query_map([], |row| <(bool, String, String)>::try_from(row))? {
            let (is_index, name, sql) = row?;
            let called = words::stored_calls(&sql, is_index);
            pure_functions.extend(
                functions::DATES
                    .map(|it| it.0)
                    .into_iter()
                    .filter(|name| called.iter().any(|it| words::is(it, name))),
            );
            has_sequences |= name == "sqlite_sequence";
        }
        let mut notes = self.notes();
        (notes.pure_functions, notes.has_sequences) = (pure_functions, has_sequences);
        Ok(())
    }
}

fn check_pragma(name: &str, value: Option<&str>) -> Result<(), &'static str> {
    // Full-text and spatial indexes read the latter two.
    let is_allowed = PRAGMAS.iter().any(|it| it.eq_ignore_ascii_case(name))
        || (value.is_none() && ["data_version", "page_size"].contains(&name));
    is_allowed.then_some(()).ok_or(
        "this pragma would apply to one connection only, so leave it out; foreign keys are always on, and DROP TABLE \
         keeps the rows that refer to the table",
    )
}

fn suits_a_command(
    access: AuthContext<'_>,
    notes: &mut Notes,
    allows_recursion: bool,
) -> Result<(), &'static str> {
    use AuthAction::*;
    const TEMPORARY: &str =
        "a restart would lose temporary objects, statistics and attached databases; use ordinary tables";
    match access.action {
        Insert { .. } if access.database_name != Some("main") => return Err(TEMPORARY),
        Select
        | Read { .. }
        | Function { .. }
        | Insert { .. }
        | Update { .. }
        | Delete { .. }
        | Reindex { .. } => {}
        // `ALTER TABLE` checks a new constraint with this pragma.
        Pragma { pragma_name: "quick_check", .. } => {}
        Pragma { .. } | CreateVtable { .. } if notes.has_old_rules => return Err(NOT_UPGRADED),
        Pragma { pragma_name, pragma_value } => check_pragma(pragma_name, pragma_value)?,
        Recursive if allows_recursion => {}
        Recursive => return Err("a recursive command might never end; see App::ALLOWS_RECURSION"),
        Transaction { .. } | Savepoint { .. } => {
            return Err(
                "a command is a transaction already; leave this statement out, and return an error to roll back",
            );
        }
        CreateVtable { module_name, .. }
            if !["fts5", "rtree"].iter().any(|it| it.eq_ignore_ascii_case(module_name)) =>
        {
            return Err("only virtual tables of fts5 and rtree are known to be the same on all nodes");
        }
        AlterTable { table_name, .. } => {
            (notes.changes_schema, notes.altered_table) = (true, Some(table_name.into()))
        }
        DropTable { table_name } => {
            (notes.changes_schema, notes.dropped_table) = (true, Some(table_name.into()))
        }
        CreateTable { .. }
        | CreateIndex { .. }
        | CreateView { .. }
        | CreateTrigger { .. }
        | CreateVtable { .. }
        | DropIndex { .. }
        | DropView { .. }
        | DropTrigger { .. }
        | DropVtable { .. } => {
            notes.changes_schema = true;
        }
        _ => return Err(TEMPORARY),
    }
    Ok(())
}

fn suits_a_query(access: AuthContext<'_>) -> Result<(), &'static str> {
    use AuthAction::*;
    match access.action {
        Select | Read { .. } | Function { .. } | Recursive => Ok(()),
        // A spatial index prepares its writes when it is opened. The connection cannot run them.
        Insert { .. } | Update { .. } | Delete { .. } if access.database_name == Some("main") => Ok(()),
        Pragma { pragma_name, pragma_value } => check_pragma(pragma_name, pragma_value),
        _ => Err("a query can only read, and is a transaction already"),
    }
}
