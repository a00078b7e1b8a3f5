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
use rusqlite::limits::Limit;
use rusqlite::types::{self, ValueRef};
use rusqlite::{Connection, ErrorCode, OpenFlags, params_from_iter};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tempfile::NamedTempFile;

use self::determinism::Guard;

/// The length of each chunk of an export, in bytes.
const CHUNK: u64 = 1 << 20;

/// The maximum size of a reply, in bytes. Each value counts 16 bytes besides its length.
const MAX_REPLY: usize = 1 << 20;

/// The maximum length of a row, a text or a blob, in bytes.
const MAX_VALUE: i32 = 16 << 20;

/// One SQL statement, and the values of its `?` parameters. A blob is written as an array of bytes.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Statement {
    pub sql: String,
    #[serde(default)]
    pub params: Vec<Value>,
}

/// The rows that a statement returns, or the message of an error that every node meets in the same way.
pub type Rows = Result<Vec<Row>, String>;
type Row = Vec<Value>;

/// An SQLite database in a directory of its own.
pub struct Sqlite {
    /// The connection for queries, which cannot write. It is closed first, so that the writer can remove the
    /// write-ahead log.
    reader: Connection,
    writer: Connection,
    guard: Guard,
    /// The commands of the open transaction.
    batch: Vec<(Context, Statement)>,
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
        [&writer, &reader]
            .into_iter()
            .try_for_each(|it| it.set_limit(Limit::SQLITE_LIMIT_LENGTH, MAX_VALUE).map(drop))?;
        let guard = Guard::install(&mut writer, &mut reader)?;
        Ok(Self { reader, writer, guard, batch: Vec::new(), directory: directory.into(), incoming: None })
    }

    /// Runs a user's `statement` on `connection`. Returns `None` if its reply is too long.
    fn run(
        &self,
        connection: &Connection,
        context: Context,
        statement: &Statement,
    ) -> rusqlite::Result<Option<Vec<Row>>> {
        self.guard.watch(context, || {
            let params: rusqlite::Result<Vec<_>> = statement.params.iter().map(to_sql).collect();
            let (mut prepared, mut rows, mut size) =
                (connection.prepare_cached(&statement.sql)?, Vec::new(), 0);
            let mut found = prepared.query(params_from_iter(params?))?;
            while let Some(row) = found.next()? {
                let values = (0..row.as_ref().column_count()).map(|column| row.get_ref_unwrap(column));
                size += values.clone().map(|it| 16 + it.as_bytes().map_or(0, <[u8]>::len)).sum::<usize>();
                if size > MAX_REPLY {
                    return Ok(None);
                }
                rows.push(values.map(to_json).collect());
            }
            Ok(Some(rows))
        })
    }

    /// Runs a command. A cached statement that is older than the schema fails with other messages than a new
    /// statement, so any command that may change the schema empties the cache.
    fn execute(&self, context: Context, statement: &Statement) -> rusqlite::Result<Option<Vec<Row>>> {
        let result = self.run(&self.writer, context, statement);
        let verb = statement.sql.split_whitespace().next().unwrap_or_default();
        if !["insert", "update", "delete", "replace"].iter().any(|it| it.eq_ignore_ascii_case(verb)) {
            self.writer.flush_prepared_statement_cache();
        }
        result
    }
}

/// Turns an error into a reply if it depends on nothing but the statement and the data, or has one of the codes `also`.
fn reply(result: rusqlite::Result<Option<Vec<Row>>>, also: &[ErrorCode]) -> rusqlite::Result<Rows> {
    use ErrorCode::*;
    let error = match result {
        Ok(rows) => return Ok(rows.ok_or_else(|| "the reply would exceed 1 MiB; nothing was changed".into())),
        Err(rusqlite::Error::SqlInputError { msg, .. }) => return Ok(Err(msg)),
        Err(error) => error,
    };
    match error.sqlite_error_code() {
        None
        | Some(Unknown | ConstraintViolation | TypeMismatch | TooBig | AuthorizationForStatementDenied) => {
            Ok(Err(error.to_string()))
        }
        Some(code) if also.contains(&code) => Ok(Err(error.to_string())),
        Some(_) => Err(error),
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
        let result = self.execute(context, &statement);
        if matches!(result, Ok(None)) {
            self.writer.execute_batch("ROLLBACK")?;
        }
        let rows = reply(result, &[])?;
        if !self.writer.is_autocommit() {
            self.batch.push((context, statement));
            return Ok(rows);
        }
        // The command has rolled back the whole transaction, as `OR ROLLBACK` and too long a value do. The other
        // commands of the batch must stay, so they run again. That is cheaper than a savepoint for every command.
        self.writer.execute_batch("BEGIN IMMEDIATE")?;
        self.writer.flush_prepared_statement_cache();
        self.batch.iter().try_for_each(|(context, it)| reply(self.execute(*context, it), &[]).map(drop))?;
        Ok(rows)
    }

    fn query(&self, context: Context, statement: Statement) -> Result<Rows, StateError> {
        // A query that takes too much time, memory or temporary space says nothing about the database.
        use ErrorCode::*;
        Ok(reply(
            self.run(&self.reader, context, &statement),
            &[OperationInterrupted, OutOfMemory, DiskFull, ReadOnly],
        )?)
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
        self.batch.clear();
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
                self.writer.flush_prepared_statement_cache();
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
