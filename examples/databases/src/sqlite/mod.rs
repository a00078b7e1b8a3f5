//! SQLite as a replicated state. A command is one SQL statement, and every node executes it.
//!
//! The database uses a write-ahead log with `synchronous = NORMAL`. A commit is then atomic but not synced, which is
//! all that a node needs: the Raft log has made the command durable already.

mod determinism;

use std::fs::{self, File};
use std::io::{Read, Write};
use std::iter;
use std::path::{Path, PathBuf};

use quorate_tokio::{Context, Database, Durable, Export, Import, StateError};
use rusqlite::backup::{Backup, StepResult};
use rusqlite::types::{self, ValueRef};
use rusqlite::{Connection, ErrorCode, OpenFlags, params_from_iter};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tempfile::NamedTempFile;

use self::determinism::Guard;

/// The length of each chunk of an export, in bytes.
const CHUNK: u64 = 1 << 20;

/// The maximum number of rows in the reply to a query.
const MAX_ROWS: usize = 100_000;

/// One SQL statement, and the values of its `?` parameters. A blob is written as an array of bytes.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Statement {
    pub sql: String,
    #[serde(default)]
    pub params: Vec<Value>,
}

/// The rows that a statement returns, or the message of an error that every node meets in the same way.
pub type Rows = Result<Vec<Vec<Value>>, String>;

/// An SQLite database in a directory of its own.
pub struct Sqlite {
    /// The connection for queries, which cannot write. It is closed first, so that the writer can remove the
    /// write-ahead log.
    reader: Connection,
    writer: Connection,
    guard: Guard,
    directory: PathBuf,
    /// The file that receives the chunks of an import.
    incoming: Option<NamedTempFile>,
}

impl Sqlite {
    /// Opens the database in `directory`, and creates both if they are missing.
    pub fn open(directory: &Path) -> Result<Self, StateError> {
        // A crash may have left the temporary files of exports and imports.
        let _ = fs::remove_dir_all(directory.join("temporary"));
        fs::create_dir_all(directory.join("temporary"))?;
        let mut writer = Connection::open(directory.join("data.sqlite"))?;
        writer.execute_batch(
            "PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; PRAGMA journal_size_limit = 16777216;
             CREATE TABLE IF NOT EXISTS quorate_records (key INTEGER PRIMARY KEY, value BLOB NOT NULL)",
        )?;
        let mut reader = read_only(directory)?;
        let guard = Guard::install(&mut writer, &mut reader)?;
        Ok(Self { reader, writer, guard, directory: directory.into(), incoming: None })
    }

    /// Runs a user's `statement` on `connection`, and returns at most `most` rows.
    fn run(
        &self,
        connection: &Connection,
        context: Context,
        statement: &Statement,
        most: usize,
    ) -> Result<Rows, StateError> {
        let rows = self.guard.watch(context, || {
            let params: rusqlite::Result<Vec<_>> = statement.params.iter().map(to_sql).collect();
            let mut prepared = connection.prepare_cached(&statement.sql)?;
            let rows = prepared.query_map(params_from_iter(params?), |row| {
                (0..row.as_ref().column_count()).map(|column| row.get_ref(column).map(to_json)).collect()
            })?;
            rows.take(most).collect::<rusqlite::Result<_>>()
        });
        // Only the errors that depend on nothing but the statement and the data are replies.
        use ErrorCode::*;
        match rows.as_ref().err().and_then(rusqlite::Error::sqlite_error_code) {
            None
            | Some(
                Unknown
                | ConstraintViolation
                | TypeMismatch
                | TooBig
                | AuthorizationForStatementDenied
                | OperationInterrupted,
            ) => Ok(rows.map_err(|error| error.to_string())),
            Some(_) => Ok(Ok(rows?)),
        }
    }
}

impl Database for Sqlite {
    type Command = Statement;
    type Query = Statement;
    type Reply = Rows;

    fn apply(&mut self, context: Context, statement: Statement) -> Result<Rows, StateError> {
        if let Err(refusal) = determinism::check_words(&statement.sql) {
            return Ok(Err(refusal));
        }
        let rows = self.run(&self.writer, context, &statement, usize::MAX)?;
        match self.writer.is_autocommit() {
            true => Err(format!("SQLite has rolled back the whole batch: {rows:?}").into()),
            false => Ok(rows),
        }
    }

    fn query(&self, context: Context, statement: Statement) -> Result<Rows, StateError> {
        Ok(self.run(&self.reader, context, &statement, MAX_ROWS + 1)?.and_then(|rows| match rows.len() {
            ..=MAX_ROWS => Ok(rows),
            _ => Err(format!("the query returns more than {MAX_ROWS} rows; add a LIMIT")),
        }))
    }
}

impl Durable for Sqlite {
    fn records(&self) -> Result<Vec<(u64, Vec<u8>)>, StateError> {
        let mut select = self.writer.prepare("SELECT key, value FROM quorate_records")?;
        let records = select.query_map([], |row| Ok((row.get::<_, i64>(0)? as u64, row.get(1)?)))?;
        let records: Vec<_> = records.collect::<Result<_, _>>()?;
        let tables: i64 =
            self.writer.query_row("SELECT count(*) FROM sqlite_schema", [], |row| row.get(0))?;
        if records.is_empty() && tables > 1 {
            return Err("the database has tables that no node has written; move it away, and load its rows as commands".into());
        }
        Ok(records)
    }

    fn begin(&mut self) -> Result<(), StateError> {
        Ok(self.writer.execute_batch("BEGIN IMMEDIATE")?)
    }

    fn commit(&mut self, records: &[(u64, Option<Vec<u8>>)]) -> Result<(), StateError> {
        let mut store = self.writer.prepare_cached("REPLACE INTO quorate_records VALUES (?, ?)")?;
        let mut delete = self.writer.prepare_cached("DELETE FROM quorate_records WHERE key = ?")?;
        for (key, value) in records {
            match value {
                Some(value) => store.execute((*key as i64, value))?,
                None => delete.execute([*key as i64])?,
            };
        }
        Ok(self.writer.execute_batch("COMMIT")?)
    }

    fn sync(&mut self) -> Result<(), StateError> {
        // One synced commit makes the whole write-ahead log durable.
        Ok(self.writer.execute_batch(
            "PRAGMA synchronous = FULL; PRAGMA user_version = 1; PRAGMA synchronous = NORMAL",
        )?)
    }

    fn export(&self) -> Result<Export, StateError> {
        // From its first read on, a transaction does not see later commits.
        let source = read_only(&self.directory)?;
        source.execute_batch("BEGIN")?;
        source.query_row("SELECT count(*) FROM sqlite_schema", [], |_| Ok(()))?;
        let temporary = NamedTempFile::new_in(self.directory.join("temporary"))?;
        let (mut work, mut file) = (Some((source, temporary)), None::<File>);
        let mut next_chunk = move || -> Result<Vec<u8>, StateError> {
            if let Some((source, temporary)) = work.take() {
                let mut target = Connection::open(&temporary)?;
                target.execute_batch("PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF")?;
                copy(&source, &mut target)?;
                drop(target);
                file = Some(temporary.into_file());
            }
            let mut chunk = Vec::new();
            file.as_ref().ok_or("the copy has failed")?.take(CHUNK).read_to_end(&mut chunk)?;
            Ok(chunk)
        };
        Ok(Box::new(iter::from_fn(move || next_chunk().map(|it| (!it.is_empty()).then_some(it)).transpose())))
    }

    fn import(&mut self, step: Import<'_>) -> Result<(), StateError> {
        match (step, &mut self.incoming) {
            (Import::Begin, _) => {
                self.incoming = Some(NamedTempFile::new_in(self.directory.join("temporary"))?)
            }
            (Import::Chunk(chunk), Some(file)) => file.write_all(chunk)?,
            (Import::End, Some(file)) => {
                copy(&Connection::open(file)?, &mut self.writer)?;
                self.incoming = None;
            }
            (_, None) => return Err("no import has begun".into()),
        }
        Ok(())
    }
}

fn read_only(directory: &Path) -> rusqlite::Result<Connection> {
    Connection::open_with_flags(directory.join("data.sqlite"), OpenFlags::SQLITE_OPEN_READ_ONLY)
}

/// Replaces all pages of `target` by those of `source`, in one transaction.
fn copy(source: &Connection, target: &mut Connection) -> Result<(), StateError> {
    match Backup::new(source, target)?.step(-1)? {
        StepResult::Done => Ok(()),
        _ => Err("another program has locked the database".into()),
    }
}

fn to_sql(value: &Value) -> rusqlite::Result<types::Value> {
    Ok(match value {
        Value::Null => types::Value::Null,
        Value::Bool(truth) => (*truth).into(),
        Value::Number(number) => {
            number.as_i64().map_or(number.as_f64().unwrap_or(f64::NAN).into(), Into::into)
        }
        Value::String(text) => text.clone().into(),
        bytes => Vec::<u8>::deserialize(bytes)
            .map_err(|it| rusqlite::Error::ToSqlConversionFailure(it.into()))?
            .into(),
    })
}

fn to_json(value: ValueRef<'_>) -> Value {
    match value {
        ValueRef::Null => Value::Null,
        ValueRef::Integer(number) => number.into(),
        ValueRef::Real(number) => number.into(),
        ValueRef::Text(text) => String::from_utf8_lossy(text).into(),
        ValueRef::Blob(bytes) => bytes.into(),
    }
}
