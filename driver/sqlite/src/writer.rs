//! The connection that runs the commands. A batch of commands shares one transaction, and each command has a savepoint.
//!
//! Nodes end their batches at different commands, so a command must behave as if it had its own transaction. What SQLite
//! would check at the commit is checked at the end of each command.
//!
//! A few errors make SQLite roll back the whole transaction: too long a value, or a `ROLLBACK` in the schema of a founding
//! file. The earlier commands of the batch then run again, and the batch ends, so no command runs more than twice.

use std::path::Path;
use std::time::{Duration, Instant};

use quorate_core::Context;
use quorate_core::replica::StateError;
use rusqlite::{Connection, OptionalExtension, ffi};

use crate::guard::Guarded;
use crate::notes::NOT_UPGRADED;
use crate::transaction::LAST_ROWID;
use crate::{App, DATA, Error, ErrorKind, Outcome, Transaction};

/// The length in bytes to which the write-ahead log is cut when it starts over. That is twice its usual length.
pub(crate) const WAL_BYTES: u64 = 8 << 20;

/// The time after which a batch takes no further command, because no reply leaves before its end.
const BATCH_TIME: Duration = Duration::from_millis(100);

/// The node's records have the keys from 0 on. The key -1 has the feature level. A founding file has that key too, which
/// tells it from a database that another program has filled.
pub(crate) const CREATE_RECORDS: &str =
    "CREATE TABLE IF NOT EXISTS quorate_records (key INTEGER PRIMARY KEY, value BLOB NOT NULL)";
pub(crate) const STORE_LEVEL: &str = "REPLACE INTO quorate_records VALUES (-1, ?)";

pub(crate) struct Writer<A: App> {
    pub(crate) guarded: Guarded,
    pub(crate) level: u64,
    stored_level: u64,
    /// The commands that have succeeded in the open transaction, each with the cluster's level at its time.
    batch: Vec<(Context, u64, A::Command)>,
    ends_at: Instant,
}

fn has_records(db: &Connection) -> rusqlite::Result<bool> {
    Ok(db.table_exists(None, "quorate_records")? && db.prepare("SELECT 1 FROM quorate_records")?.exists([])?)
}

/// Refuses a database whose data no other node would have.
fn check_origin(db: &Connection) -> Result<(), StateError> {
    if !has_records(db)?
        && db.prepare("SELECT 1 FROM sqlite_schema WHERE name != 'quorate_records'")?.exists([])?
    {
        let text = "the database has tables that no node has written, and was not changed; move it out of the directory, \
                    and found the cluster from it with quorate_sqlite::export_file and the driver's found_from";
        return Err(text.into());
    }
    Ok(())
}

impl<A: App> Writer<A> {
    pub(crate) fn open(directory: &Path) -> Result<Self, StateError> {
        let db = Connection::open(directory.join(DATA))?;
        check_origin(&db)?;
        if db.query_row("PRAGMA journal_mode = WAL", [], |row| row.get::<_, String>(0))? != "wal" {
            return Err("SQLite cannot have a write-ahead log here; use a local file system".into());
        }
        // A commit is atomic but not synced. The Raft log has made its commands durable already.
        db.execute_batch(&format!(
            "PRAGMA synchronous = NORMAL; PRAGMA checkpoint_fullfsync = ON; PRAGMA journal_size_limit = {WAL_BYTES};
             {CREATE_RECORDS}"
        ))?;
        let level = db.query_row("SELECT value FROM quorate_records WHERE key = -1", [], |row| row.get(0));
        let stored_level = level.optional()?.map_or(0, u64::from_le_bytes);
        // A node announces the level before its first command. A test without a node gets that of a new cluster.
        let level = if has_records(&db)? { stored_level } else { A::LEVEL };
        let guarded = Guarded::writer(db, A::ALLOWS_RECURSION)?;
        Ok(Self { guarded, level, stored_level, batch: Vec::new(), ends_at: Instant::now() })
    }

    pub(crate) fn records(&self) -> Result<Vec<(u64, Vec<u8>)>, StateError> {
        let mut select = self.guarded.db.prepare("SELECT key, value FROM quorate_records WHERE key >= 0")?;
        let records = select.query_map([], |row| Ok((row.get::<_, i64>(0)? as u64, row.get(1)?)))?;
        Ok(records.collect::<Result<_, _>>()?)
    }

    pub(crate) fn begin(&mut self) -> rusqlite::Result<()> {
        self.ends_at = Instant::now() + BATCH_TIME;
        self.guarded.run("BEGIN IMMEDIATE TRANSACTION quorate_records")
    }

    pub(crate) fn is_batch_full(&self) -> bool {
        Instant::now() >= self.ends_at
    }

    pub(crate) fn commit(&mut self, records: &[(u64, Option<Vec<u8>>)]) -> rusqlite::Result<()> {
        let db = &self.guarded.db;
        for (key, value) in records {
            match value {
                Some(value) => db
                    .prepare_cached("REPLACE INTO quorate_records VALUES (?, ?)")?
                    .execute((*key as i64, value))?,
                None => {
                    db.prepare_cached("DELETE FROM quorate_records WHERE key = ?")?.execute([*key as i64])?
                }
            };
        }
        if self.level != self.stored_level {
            db.execute(STORE_LEVEL, [self.level.to_le_bytes()])?;
            self.stored_level = self.level;
        }
        self.batch.clear();
        self.guarded.run("COMMIT TRANSACTION quorate_records")
    }

    pub(crate) fn apply(&mut self, context: Context, command: A::Command) -> Result<Outcome<A>, StateError> {
        let (outcome, is_kept) = self.attempt(context, self.level, command.clone())?;
        if is_kept {
            self.batch.push((context, self.level, command));
        } else if self.guarded.db.is_autocommit() {
            self.begin()?;
            self.ends_at = Instant::now();
            for (context, level, command) in &self.batch {
                if !self.attempt(*context, *level, command.clone())?.1 {
                    let index = context.index;
                    return Err(format!(
                        "the command at index {index} fails only sometimes; make `apply` deterministic"
                    )
                    .into());
                }
            }
        }
        Ok(outcome)
    }

    /// Runs a command within its savepoint. Also returns whether its changes stay.
    fn attempt(
        &self,
        context: Context,
        level: u64,
        command: A::Command,
    ) -> rusqlite::Result<(Outcome<A>, bool)> {
        let guarded = &self.guarded;
        guarded.run("SAVEPOINT quorate_records")?;
        let mut tx = Transaction::new(guarded, context, level, A::level(&command));
        let outcome =
            tx.call(|tx| A::apply(tx, command)).and_then(|reply| Ok(check_end(&tx).map(|()| reply)?));
        tx.failure.take().map_or(Ok(()), Err)?;
        let is_open = !guarded.db.is_autocommit();
        let is_kept = is_open && (outcome.is_ok() || tx.keeps_rows.get());
        tx.drops.get_mut().restore(&guarded.db)?;
        if is_open {
            if !is_kept {
                guarded.run("ROLLBACK TO quorate_records")?;
            }
            guarded.run("RELEASE quorate_records")?;
        }
        if outcome.is_err() && (tx.has_changed_schema.get() || !is_open) {
            guarded.reload_schema()?;
        }
        Ok((outcome, is_kept))
    }
}

/// Checks what must hold between two commands.
fn check_end(tx: &Transaction<'_>) -> Result<(), Error> {
    if has_deferred_violations(&tx.guarded.db) {
        return Err(Error::new(ErrorKind::Constraint, "FOREIGN KEY constraint failed"));
    }
    // An ignored insert advances the sequence without any row.
    let (has_sequences, is_used_up) =
        (tx.guarded.notes().has_sequences, "SELECT 1 FROM sqlite_sequence WHERE seq = ?");
    if has_sequences && tx.own(|it| it.db.prepare_cached(is_used_up)?.exists([i64::MAX]))? {
        return Err(Error::refused(LAST_ROWID));
    }
    let drops = tx.drops.borrow();
    if !drops.is_empty()
        && let Some((child, parent)) = tx.own(|it| drops.finish(&it.db))?
    {
        let text = format!(
            "after DROP TABLE, rows of {child} refer to missing rows of {parent}, so nothing was changed; to rebuild a \
             table, create the new table, copy all rows, drop the old table and rename the new one, in one command"
        );
        return Err(Error::new(ErrorKind::Constraint, text));
    }
    let notes = tx.guarded.notes();
    if notes.has_old_rules && tx.has_changed_schema.get() && !notes.pure_functions.is_empty() {
        Err(Error::refused(NOT_UPGRADED))
    } else {
        Ok(())
    }
}

/// Returns whether a commit would fail because of a deferred foreign key.
///
/// rusqlite does not offer SQLite's counter. The safe way, `PRAGMA foreign_key_check`, took 0.2 s for a million rows, and
/// each command would need it.
#[allow(unsafe_code)]
fn has_deferred_violations(db: &Connection) -> bool {
    let (mut count, mut highest) = (0, 0);
    // SAFETY: the handle is open while `db` is borrowed, no other thread can use it, and the call writes only the two numbers.
    unsafe {
        ffi::sqlite3_db_status(db.handle(), ffi::SQLITE_DBSTATUS_DEFERRED_FKS, &mut count, &mut highest, 0)
    };
    count != 0
}
