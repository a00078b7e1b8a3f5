//! Gives the free pages of a database back to the file system.
//!
//! A node does this after the commit of a command that has asked for it, and skips it after a crash or without the space.
//! No later result may therefore depend on it. SQLite's own `VACUUM` renumbers rows and reorders the schema. `VACUUM INTO` keeps
//! the row ids, the schema gets its order back here, and one transaction then copies the result over the database.

use std::path::Path;

use quorate_core::replica::StateError;
use rusqlite::Connection;
use rusqlite::backup::{Backup, StepResult};
use tempfile::NamedTempFile;

use crate::dumps::create_sequences;
use crate::guard::Guarded;

/// Returns the number of bytes in the pages that are in use.
pub(crate) fn used_bytes(db: &Connection) -> rusqlite::Result<u64> {
    let used = "SELECT (page_count - freelist_count) * page_size FROM pragma_page_count, pragma_freelist_count, pragma_page_size";
    db.query_row(used, [], |row| row.get(0)).map(i64::cast_unsigned)
}

/// Returns the number of bytes in the pages that new rows can take.
pub(crate) fn free_bytes(db: &Connection) -> rusqlite::Result<u64> {
    let free = "SELECT freelist_count * page_size FROM pragma_freelist_count, pragma_page_size";
    db.query_row(free, [], |row| row.get(0)).map(i64::cast_unsigned)
}

/// Needs twice the [`used_bytes`] in the file system of `folder`. No transaction may be open.
pub(crate) fn run(writer: &mut Guarded, folder: &Path) -> Result<(), StateError> {
    let file = NamedTempFile::new_in(folder)?.into_temp_path();
    let path = file.to_str().ok_or("the path of the database is not UTF-8")?;
    writer.unlimited(|| writer.db.execute("VACUUM main INTO ?", [path]))?;
    let compact = Connection::open(&file)?;
    compact.execute_batch("PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; BEGIN")?;
    if writer.has_table("sqlite_sequence")? {
        create_sequences(&compact)?;
    }
    compact.execute_batch("PRAGMA writable_schema = ON; UPDATE sqlite_schema SET rowid = -rowid")?;
    let mut objects = writer.db.prepare("SELECT rowid, type, name FROM main.sqlite_schema")?;
    for object in objects.query_map([], |row| <(i64, String, String)>::try_from(row))? {
        compact.execute("UPDATE sqlite_schema SET rowid = ? WHERE type = ? AND name = ?", object?)?;
    }
    drop(objects);
    compact.execute_batch("COMMIT")?;
    if Backup::new(&compact, &mut writer.db)?.step(-1)? != StepResult::Done {
        return Err("another program has locked the database".into());
    }
    // The file shrinks in the first checkpoint that no reader holds up.
    Ok(writer.db.query_row("PRAGMA wal_checkpoint(PASSIVE)", [], |_| Ok(()))?)
}
