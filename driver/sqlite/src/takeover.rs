//! Gives an imported database the records of the migrations that it has, so that none of them runs again.

use quorate_core::replica::StateError;
use rusqlite::Connection;

use crate::folder::{Folder, NAME_THE_LAST, plain_version};
use crate::guard::{Guarded, lossy};
use crate::migration::{self, ADD_VERSIONS, CREATE_MIGRATIONS, IMPORTED, OF_SQLX, hash};
use crate::writer::STORE_UNCHECKED_IMPORT;

/// The tables of sqlx, diesel and refinery.
const TOOLS: [&str; 3] = ["_sqlx_migrations", "__diesel_schema_migrations", "refinery_schema_history"];

/// The length of sqlx's checksum, which is SHA-384.
const CHECKSUM_BYTES: usize = 48;

/// What an import knows about the migrations of the program.
pub(crate) enum Program<'a> {
    Unknown,
    WithoutFolder,
    /// Also holds the last migration that has run, if the user has named it.
    WithFolder(&'a Folder, Option<&'a str>),
}

/// Records the migrations of the database, or fails if `program` would run them again.
pub(crate) fn take_over(guarded: &Guarded, program: Program<'_>) -> Result<(), StateError> {
    let db = &guarded.db;
    let folder = match program {
        Program::WithoutFolder => return Ok(()),
        Program::WithFolder(folder, Some(last)) => {
            let files = &folder.files[..count_through(folder, last)?];
            db.execute_batch("DROP TABLE IF EXISTS quorate_migrations")?;
            return Ok(append(db, files.iter().map(|it| (it.version.into(), hash(it.sql))).collect())?);
        }
        Program::WithFolder(folder, None) => Some(folder),
        Program::Unknown => None,
    };
    // A plain backup has records of ours too, and the tool may have gone on from there.
    let own = migration::records(guarded)?;
    let is_own = |version: &str| {
        let mut numbers = own.iter().filter_map(|it| it.version.as_deref()?.split('.').next());
        // diesel appends a further number to its time.
        numbers.any(|it| it == version || (it.len() == 14 && version.starts_with(it)))
    };
    append(db, records_of_tools(guarded)?.into_iter().filter(|it| !is_own(&it.0)).collect())?;
    let records = migration::records(guarded)?;
    let tables = "SELECT 1 FROM sqlite_schema WHERE type = 'table' AND name NOT GLOB 'quorate_*'
                  AND name NOT GLOB 'sqlite_*' AND name NOT IN (?, ?, ?)";
    match folder {
        _ if records.is_empty() && !db.prepare(tables)?.exists(TOOLS)? => Ok(()),
        None => Ok(db.execute_batch(STORE_UNCHECKED_IMPORT)?),
        Some(_) if records.is_empty() => {
            let why = "it has tables, but no records of sqlx, diesel or refinery, so its migrations would run again";
            Err(format!("{why}; {NAME_THE_LAST}").into())
        }
        Some(folder) => {
            folder.plan_import(&records).map(drop).map_err(|why| format!("{why}; or {NAME_THE_LAST}").into())
        }
    }
}

/// Returns the number of files up to the one that has the name or the version `last`.
fn count_through(folder: &Folder, last: &str) -> Result<usize, String> {
    // A shell completes the whole path, and ends a folder with a slash.
    let parts = Vec::from_iter(last.split(['/', '\\']));
    let names = |name: &str| parts.iter().any(|it| *it == name || name.strip_suffix(".sql") == Some(it));
    match folder.files.iter().position(|it| names(it.own_name()) || it.version == plain_version(last)) {
        Some(at) => Ok(at + 1),
        None if last == "none" => Ok(0),
        None => Err(format!(
            "this build has no migration {last}; name one of its files, such as {}, or `none`",
            folder.files.last().map_or("", |it| it.own_name())
        )),
    }
}

/// Returns the version and the hash of each migration that another tool has run, in the order of the versions.
fn records_of_tools(guarded: &Guarded) -> Result<Vec<(String, String)>, StateError> {
    let mut found = Vec::new();
    for table in TOOLS {
        if !guarded.has_table(table)? {
            continue;
        }
        let mut select = guarded.db.prepare(&format!("SELECT CAST(version AS TEXT), * FROM {table}"))?;
        let mut rows = select.query([])?;
        while let Some(row) = rows.next()? {
            let (version, mut hash) = (plain_version(&lossy(row, 0)?), IMPORTED.to_owned());
            if row.get("success") == Ok(false) {
                return Err(format!(
                    "{table} says that migration {version} has run only in part; finish or undo it in a copy of the \
                     file, and {NAME_THE_LAST}"
                )
                .into());
            } else if table == TOOLS[0] {
                let checksum = row.get::<_, [u8; CHECKSUM_BYTES]>("checksum");
                hash += OF_SQLX;
                hash.extend(checksum.iter().flatten().map(|it| format!("{it:02X}")));
            }
            found.push((version, hash));
        }
    }
    found.sort_by_key(|it| (it.0.len(), it.0.clone()));
    found.dedup_by(|one, other| one.0 == other.0);
    Ok(found)
}

/// Adds records with these versions and hashes.
fn append(db: &Connection, records: Vec<(String, String)>) -> rusqlite::Result<()> {
    if records.is_empty() {
        return Ok(());
    }
    db.execute_batch(CREATE_MIGRATIONS)?;
    if !db.column_exists(None, "quorate_migrations", "version")? {
        db.execute_batch(ADD_VERSIONS)?;
    }
    let mut insert = db.prepare("INSERT INTO quorate_migrations (version, sql) VALUES (?, ?)")?;
    records.into_iter().try_for_each(|record| insert.execute(record).map(drop))
}
