//! Turns an ordinary SQLite file into the export from which a cluster is founded.
//!
//! A copy of the file is opened as a node would open it. Each table gets the statements that a program would send, and all
//! that fails is reported at once.

use std::collections::BTreeSet;
use std::io::Read;
use std::path::Path;
use std::{fs, iter};

use quorate_core::Context;
use quorate_core::replica::{Export, StateError};
use rusqlite::backup::{Backup, StepResult};
use rusqlite::config::DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY;
use rusqlite::{Connection, ErrorCode, OpenFlags};
use tempfile::{NamedTempFile, TempDir};

use crate::export::CHUNK;
use crate::folder::Folder;
use crate::guard::{Guarded, lossy};
use crate::plain::parent;
use crate::takeover::{Program, take_over};
use crate::transaction::{LAST_ROWID, drop_samples};
use crate::vfs::{Db, Environment};
use crate::words::{self, quoted};
use crate::writer::{CREATE_RECORDS, STORE_LEVEL};
use crate::{App, Error, Sqlite, Transaction, functions};

/// Reads any SQLite file as an export, from which a driver's `found_from` founds a cluster.
///
/// ```text
/// found_from(export_file("ledger.sqlite")?, &Files::open("data".as_ref())?, 1, "10.0.0.1:7200")?;
/// ```
///
/// The file is not changed. It is copied beside itself, or into the temporary directory if that is not permitted.
///
/// The migrations that sqlx, diesel or refinery have recorded in the file count as run. If it has tables without such
/// records, a node with a folder of migrations runs none of them, and does not get ready; use
/// [`Sqlite::export_migrated_file`] then. Prefer [`Sqlite::export_file`], which finds that out at once, and knows your
/// functions and collations.
///
/// # Errors
///
/// The file is missing or damaged, or sqlx has left a migration half done. Otherwise the error lists all that would not work
/// on a node: a missing function, collation or module, a default or a trigger that uses a time zone, a table that has used up
/// its row ids, and a value of more than 16 MiB.
pub fn export_file(path: impl AsRef<Path>) -> Result<Export, StateError> {
    export::<Unknown>(path.as_ref(), Program::Unknown)
}

/// Stands for an app of which nothing is known.
struct Unknown;

impl App for Unknown {
    type Command = ();
    type Query = ();
    type Reply = ();
    type Error = Error;

    fn apply(_: &Transaction<'_>, (): ()) -> Result<(), Error> {
        Ok(())
    }

    fn query(_: &Transaction<'_>, (): ()) -> Result<(), Error> {
        Ok(())
    }
}

impl<A: App> Sqlite<A> {
    /// Like [`export_file`], but checks the file with the migrations, the functions, the collations and the settings of `A`.
    ///
    /// # Errors
    ///
    /// As for `export_file`. Also if `A` has a folder of migrations, and the file does not show which of them have run.
    pub fn export_file(path: impl AsRef<Path>) -> Result<Export, StateError> {
        let folder = Folder::of::<A>();
        export::<A>(
            path.as_ref(),
            folder.as_ref().map_or(Program::WithoutFolder, |it| Program::WithFolder(it, None)),
        )
    }

    /// Like [`export_file`](Self::export_file), for a file on which the migrations of `A` have run up to and including `last`,
    /// whatever its records say. `last` is the name of a file or its version, or `"none"` if all have yet to run.
    ///
    /// # Errors
    ///
    /// As for `export_file`. Also if `A` has no such migration.
    pub fn export_migrated_file(path: impl AsRef<Path>, last: &str) -> Result<Export, StateError> {
        let folder =
            Folder::of::<A>().ok_or("this program has no folder of migrations, so name none of them")?;
        export::<A>(path.as_ref(), Program::WithFolder(&folder, Some(last)))
    }
}

fn export<A: App>(path: &Path, program: Program<'_>) -> Result<Export, StateError> {
    let path = std::path::absolute(path)?;
    let file = copy(&path).and_then(|file| prepare::<A>(file, program)).map_err(|error| {
        format!("{} cannot found a cluster, and was not changed: {error}", path.display())
    })?;
    Ok(Box::new(iter::from_fn(move || {
        let mut chunk = Vec::new();
        let read = file.as_file().take(CHUNK).read_to_end(&mut chunk);
        read.map(|len| (len > 0).then_some(chunk)).map_err(Into::into).transpose()
    })))
}

fn copy(path: &Path) -> Result<NamedTempFile, StateError> {
    let mut _folder = None;
    let mut source = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY)?;
    let first_read = source.query_row("PRAGMA schema_version", [], |_| Ok(()));
    if first_read
        .is_err_and(|it| matches!(it.sqlite_error_code(), Some(ErrorCode::ReadOnly | ErrorCode::CannotOpen)))
    {
        // SQLite must write to undo the transaction of a program that has crashed, so it gets a copy.
        let folder = _folder.insert(TempDir::new_in(parent(path)).or_else(|_| TempDir::new())?).path();
        for suffix in ["", "-journal", "-wal"] {
            let mut from = path.as_os_str().to_owned();
            from.push(suffix);
            if fs::exists(&from)? {
                std::io::copy(
                    &mut fs::File::open(from)?,
                    &mut fs::File::create(folder.join(format!("copy{suffix}")))?,
                )?;
            }
        }
        source = Connection::open(folder.join("copy"))?;
    }
    let file = NamedTempFile::new_in(parent(path)).or_else(|_| NamedTempFile::new())?;
    let mut db = Connection::open(&file)?;
    if Backup::new(&source, &mut db)?.step(-1)? != StepResult::Done {
        return Err("another program has locked it; stop that program".into());
    }
    db.close().map_err(|it| it.1)?;
    Ok(file)
}

/// Checks the copy in `file`, and gives it the records of a new cluster.
fn prepare<A: App>(file: NamedTempFile, program: Program<'_>) -> Result<NamedTempFile, StateError> {
    let environment = Environment { temporary: Some(parent(file.path()).into()), ..Environment::default() };
    let db = Db::open(file.path(), OpenFlags::SQLITE_OPEN_READ_WRITE, environment)?;
    A::register(&db)?;
    db.execute_batch(&format!(
        "PRAGMA journal_mode = OFF; DROP TABLE IF EXISTS quorate_records; {CREATE_RECORDS}"
    ))?;
    db.execute(STORE_LEVEL, [0u64.to_le_bytes()])?;
    let guarded = Guarded::writer(db)?;
    guarded.db.set_db_config(SQLITE_DBCONFIG_ENABLE_FKEY, A::FOREIGN_KEYS)?;
    drop_samples(&guarded)?;
    let problems = Vec::from_iter(problems(&guarded)?);
    if problems.is_empty() {
        return take_over(&guarded, program).map(|()| file);
    }
    Err(format!(
        "these parts would not work:\n{}\nChange or drop them in a copy of the file. For functions and collations of your \
         own, implement App::register, and call Sqlite::export_file",
        problems.join("\n")
    )
    .into())
}

fn problems(guarded: &Guarded) -> Result<BTreeSet<String>, StateError> {
    let mut select =
        guarded.db.prepare("SELECT type, name, sql, rootpage FROM sqlite_schema WHERE sql NOT NULL")?;
    let objects =
        select.query_map([], |row| Ok((lossy(row, 0)?, lossy(row, 1)?, lossy(row, 2)?, row.get(3)?)))?;
    let mut problems = BTreeSet::new();
    for (kind, name, sql, root) in objects.collect::<Result<Vec<(_, _, _, Option<i64>)>, _>>()? {
        let mut found = Vec::from_iter(missing_collations(&guarded.db, &sql));
        match kind.as_str() {
            "table" if root > Some(0) => found.extend(table_problems(guarded, &name, &sql)?),
            "table" => found.extend(compile(guarded, &format!("SELECT * FROM {}", quoted(&name)))),
            // A view that was broken already keeps nothing else from working.
            "view" => found.extend(
                compile(guarded, &format!("SELECT * FROM {}", quoted(&name)))
                    .filter(|it| it.starts_with("no such function") || it.starts_with("no such module")),
            ),
            _ => found.extend(functions::unfit_call(&sql, false)),
        }
        problems.extend(found.into_iter().map(|problem| format!("* the {kind} {name}: {problem}")));
    }
    // A constraint that compares with the time may have held only when its row was written.
    guarded.db.execute_batch("PRAGMA ignore_check_constraints = ON")?;
    match guarded.db.query_row("PRAGMA integrity_check", [], |row| lossy(row, 0)) {
        Ok(text) if text != "ok" => Err(format!("it is damaged: {text}").into()),
        Err(error) if problems.is_empty() => Err(error.into()),
        Ok(_) | Err(_) => Ok(problems),
    }
}

fn missing_collations(db: &Connection, sql: &str) -> impl Iterator<Item = String> {
    let names = words::tokens(sql)
        .zip(words::tokens(sql).skip(1))
        .filter(|(it, _)| it.1.eq_ignore_ascii_case("collate"));
    names
        .filter_map(|(_, name)| db.prepare(&format!("SELECT 'a' < 'b' COLLATE {}", name.1)).err())
        .map(|it| Error::from(it).to_string())
}

/// Returns the error that a command would get for `sql`, without running it.
fn compile(guarded: &Guarded, sql: &str) -> Option<String> {
    guarded.notes().begin(Context::at(0, 0));
    let error = guarded.db.prepare(sql).err();
    let mut notes = guarded.notes();
    notes.context = None;
    error.map(|it| notes.refusal.take().unwrap_or_else(|| Error::from(it).to_string()))
}

fn table_problems(guarded: &Guarded, name: &str, sql: &str) -> rusqlite::Result<Vec<String>> {
    let (db, table) = (&guarded.db, quoted(name));
    let mut problems = Vec::from_iter(functions::unfit_call(sql, false));
    let kind = "SELECT type = 'table' AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\' FROM pragma_table_list(?)";
    if db.query_row(kind, [name], |row| row.get(0)).unwrap_or(true) {
        let mut select = db.prepare("SELECT name FROM pragma_table_xinfo(?) WHERE hidden = 0")?;
        let columns = select.query_map([name], |row| Ok(format!("{0} = {0}", quoted(&lossy(row, 0)?))))?;
        let columns = columns.collect::<Result<Vec<_>, _>>()?.join(", ");
        let writes = [
            format!("INSERT INTO {table} DEFAULT VALUES"),
            format!("UPDATE {table} SET {columns}"),
            format!("DELETE FROM {table}"),
        ];
        problems.extend(writes.iter().filter_map(|sql| compile(guarded, sql)));
    }
    let id = if name == "sqlite_sequence" { "seq" } else { "_rowid_" };
    // A table without row ids cannot compile this.
    if db
        .prepare(&format!("SELECT 1 FROM {table} WHERE {id} = ?"))
        .is_ok_and(|mut it| it.exists([i64::MAX]) == Ok(true))
    {
        problems.push(LAST_ROWID.into());
    }
    let read_all =
        |mut it: rusqlite::Statement<'_>| it.query_map([], |_| Ok(()))?.collect::<rusqlite::Result<()>>();
    match db.prepare(&format!("SELECT * FROM {table}")).and_then(read_all) {
        Err(error) if error.sqlite_error_code() == Some(ErrorCode::TooBig) => {
            problems.push("it has a value of more than 16 MiB; split that into several rows".into());
        }
        result => problems.extend(result.err().map(|it| Error::from(it).to_string())),
    }
    Ok(problems)
}
