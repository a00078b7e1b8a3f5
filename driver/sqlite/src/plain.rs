//! Converts between a cluster's data and an ordinary SQLite file.

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::{fmt, iter};

use quorate_core::replica::{Export, StateError};
use quorate_core::storage::{BackupError, ExportReader};
use rusqlite::backup::{Backup, StepResult};
use rusqlite::limits::Limit;
use rusqlite::{Connection, ErrorCode, OpenFlags, OptionalExtension};
use tempfile::NamedTempFile;

use crate::database::sync_directory;
use crate::export::CHUNK;
use crate::guard::MAX_VALUE;
use crate::writer::{CREATE_RECORDS, STORE_LEVEL};

/// A writer that turns a node's backup into an ordinary SQLite file.
///
/// ```text
/// node.backup(PlainBackup::create("ledger.sqlite")?)?.finish()?;
/// ```
///
/// To convert a stored backup, `io::copy` it into this writer. The file has the data and the table `quorate_migrations`,
/// but no sessions, so a cluster that is [founded from it](export_file) does not know the old cluster's retries.
pub struct PlainBackup {
    path: PathBuf,
    file: NamedTempFile,
    reader: ExportReader,
}

fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

fn unusable(error: BackupError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the backup {error}"))
}

impl PlainBackup {
    /// Prepares to write the file `path`, which appears only in [`finish`](Self::finish).
    ///
    /// # Errors
    ///
    /// The file exists, or its directory cannot be written.
    pub fn create(path: impl AsRef<Path>) -> io::Result<Self> {
        let path = std::path::absolute(path)?;
        if path.try_exists()? {
            let text = format!("{} exists, and was not changed; choose another name", path.display());
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, text));
        }
        Ok(Self { file: NamedTempFile::new_in(parent(&path))?, path, reader: ExportReader::new() })
    }

    /// Syncs the file, and gives it its name. This blocks.
    ///
    /// # Errors
    ///
    /// The backup is incomplete, damaged or not of an SQLite database, or the disk has failed. No file is left.
    pub fn finish(self) -> io::Result<()> {
        self.reader.finish().map_err(unusable)?;
        let tidy = |db: Connection| db.execute_batch("PRAGMA journal_mode = OFF; DROP TABLE quorate_records");
        Connection::open(&self.file).and_then(tidy).map_err(io::Error::other)?;
        self.file.as_file().sync_all()?;
        self.file.persist_noclobber(&self.path)?;
        sync_directory(parent(&self.path))
    }
}

impl Write for PlainBackup {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut written = Ok(());
        let mut sink = |chunk: &[u8]| {
            if written.is_ok() {
                written = self.file.write_all(chunk);
            }
        };
        self.reader.push(bytes, &mut sink).map_err(unusable)?;
        written.map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl fmt::Debug for PlainBackup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PlainBackup").field("path", &self.path).finish_non_exhaustive()
    }
}

/// Reads any SQLite file as an export, from which a driver's `found_from` founds a cluster.
///
/// ```text
/// found_from(export_file("ledger.sqlite")?, &Files::open("data/log".as_ref())?, 1, "10.0.0.1:7200")?;
/// ```
///
/// The file is not changed. It is copied beside itself, or into the temporary directory if that is not permitted.
///
/// # Errors
///
/// The file is missing or damaged, violates a foreign key, has used up the row ids of a table, has a value of more than
/// 16 MiB, or needs a collation or a module that the nodes lack.
pub fn export_file(path: impl AsRef<Path>) -> Result<Export, StateError> {
    let path = std::path::absolute(path)?;
    let file = copy(&path).map_err(|error| {
        format!("{} cannot found a cluster, and was not changed: {error}", path.display())
    })?;
    Ok(Box::new(iter::from_fn(move || {
        let mut chunk = Vec::new();
        file.as_file()
            .take(CHUNK)
            .read_to_end(&mut chunk)
            .map(|len| (len > 0).then_some(chunk))
            .map_err(Into::into)
            .transpose()
    })))
}

fn copy(path: &Path) -> Result<NamedTempFile, StateError> {
    let source = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY)?;
    let file = NamedTempFile::new_in(parent(path)).or_else(|_| NamedTempFile::new())?;
    let mut db = Connection::open(&file)?;
    if !matches!(Backup::new(&source, &mut db)?.step(-1)?, StepResult::Done) {
        return Err("another program has locked it; stop that program".into());
    }
    check(&db)?;
    check_lengths(&db)?;
    db.execute_batch(&format!(
        "PRAGMA journal_mode = OFF; DROP TABLE IF EXISTS quorate_records; {CREATE_RECORDS}"
    ))?;
    db.execute(STORE_LEVEL, [0u64.to_le_bytes()])?;
    db.close().map_err(|it| it.1)?;
    Ok(file)
}

/// Refuses the data that no command could have written.
fn check(db: &Connection) -> Result<(), StateError> {
    // A constraint that compares with the time may have held only when its row was written.
    db.execute_batch("PRAGMA ignore_check_constraints = ON")?;
    crate::functions::add_now_ms(db, &Default::default())?;
    let first = |sql: &str| db.query_row(sql, [], |row| row.get::<_, String>(0)).optional();
    if let Some(damage) = first("PRAGMA integrity_check")?.filter(|it| it != "ok") {
        return Err(format!("it is damaged: {damage}").into());
    } else if let Some(table) = first("PRAGMA foreign_key_check")? {
        return Err(format!(
            "the table {table} violates a foreign key; correct the rows that PRAGMA foreign_key_check lists"
        )
        .into());
    }
    let mut tables =
        db.prepare("SELECT name FROM pragma_table_list WHERE schema = 'main' AND type = 'table' AND NOT wr")?;
    for table in tables.query_map([], |row| row.get::<_, String>(0))? {
        let table = table?.replace('"', "\"\"");
        let column = if table == "sqlite_sequence" { "seq" } else { "_rowid_" };
        if table != "quorate_records"
            && db.prepare(&format!("SELECT 1 FROM \"{table}\" WHERE {column} = ?"))?.exists([i64::MAX])?
        {
            return Err(format!("in the table {table}: {}", crate::transaction::LAST_ROWID).into());
        }
    }
    Ok(())
}

/// Refuses the values that a node could not read.
fn check_lengths(db: &Connection) -> Result<(), StateError> {
    db.set_limit(Limit::SQLITE_LIMIT_LENGTH, MAX_VALUE)?;
    let mut tables = db.prepare("SELECT name FROM sqlite_schema WHERE type = 'table' AND rootpage > 0")?;
    for table in tables.query_map([], |row| row.get::<_, String>(0))? {
        let table = table?.replace('"', "\"\"");
        let mut rows = db.prepare(&format!("SELECT * FROM \"{table}\""))?;
        match rows.query_map([], |_| Ok(()))?.collect::<rusqlite::Result<()>>() {
            Err(error) if error.sqlite_error_code() == Some(ErrorCode::TooBig) => {
                return Err(format!(
                    "the table {table} has a value of more than 16 MiB; split it into several rows"
                )
                .into());
            }
            result => result?,
        }
    }
    Ok(())
}
