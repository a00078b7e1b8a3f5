//! Turns a node's backup into an ordinary SQLite file.

use std::fmt;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use quorate_core::internal::ExportReader;
use quorate_core::storage::BackupError;
use rusqlite::Connection;
use tempfile::NamedTempFile;

use crate::files::sync_directory;
use crate::source::structural_damage;

/// A writer that turns a node's backup into an ordinary SQLite file.
///
/// ```text
/// node.backup(PlainBackup::create("ledger.sqlite")?)?.finish()?;
/// ```
///
/// To convert a stored backup, `io::copy` it into this writer. The file has the data and the table `quorate_migrations`,
/// but no sessions, so a cluster that is [founded from it](crate::export_file) does not know the old cluster's retries.
///
/// The tables of sqlx, diesel and refinery are as they were at the import. Before you go back to such a tool, record there the
/// migrations that have run since.
pub struct PlainBackup {
    path: PathBuf,
    file: NamedTempFile,
    reader: ExportReader,
}

pub(crate) fn parent(path: &Path) -> &Path {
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
        let unwritable = |error: io::Error| {
            io::Error::new(error.kind(), format!("{} cannot be written: {}", path.display(), error.kind()))
        };
        Ok(Self {
            file: NamedTempFile::new_in(parent(&path)).map_err(unwritable)?,
            path,
            reader: ExportReader::new(),
        })
    }

    /// Syncs the file, and gives it its name. This blocks.
    ///
    /// # Errors
    ///
    /// The backup is incomplete, damaged or not of an SQLite database, or the disk has failed. No file is left.
    pub fn finish(self) -> io::Result<()> {
        self.reader.finish().map_err(unusable)?;
        let db = Connection::open(&self.file).map_err(io::Error::other)?;
        // Release 0.1.8 did not verify the pages of its backups.
        if let Some(damage) = structural_damage(&db) {
            let text = format!(
                "the backup is of a damaged database, and no file was written; use another: {damage}"
            );
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        // The records have the key of `random()`, which must not stay in a free page.
        db.execute_batch("PRAGMA journal_mode = OFF; PRAGMA secure_delete = ON; DROP TABLE quorate_records")
            .map_err(io::Error::other)?;
        drop(db);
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
