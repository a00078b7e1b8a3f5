//! What the command line needs of a database that no node has open.

use std::io::{self, Read};
use std::path::Path;

use quorate_core::internal::LoggedStatement;
use quorate_core::replica::{Export, StateError};
use quorate_files::FromDirectory;
use rusqlite::{Connection, OpenFlags};

use crate::effects::{Ending, Manner, Param, Reader, Step};
use crate::{App, DATA, PlainBackup, Sqlite};

impl<A: App> FromDirectory for Sqlite<A> {
    fn from_directory(directory: &Path) -> Result<Self, StateError> {
        Self::open(directory)
    }

    fn export_plain(path: &Path, last_migration: Option<&str>) -> Result<Export, StateError> {
        last_migration.map_or_else(|| Self::export_file(path), |last| Self::export_migrated_file(path, last))
    }

    fn save_plain(path: &Path, backup: &mut dyn Read) -> io::Result<()> {
        let mut plain = PlainBackup::create(path)?;
        io::copy(&mut io::BufReader::with_capacity(1 << 20, backup), &mut plain)?;
        plain.finish()
    }

    /// Any other way to open the file would write beside it. This way sees only the last checkpoint.
    fn stored_records(directory: &Path) -> Option<Vec<(u64, Vec<u8>)>> {
        let path = std::path::absolute(directory.join(DATA)).ok()?;
        let path = String::from_iter(path.to_str()?.bytes().map(|it| format!("%{it:02x}")));
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_URI;
        let db = Connection::open_with_flags(format!("file:{path}?immutable=1"), flags).ok()?;
        let mut select = db.prepare("SELECT key, value FROM quorate_records WHERE key >= 0").ok()?;
        select.query_map([], |row| row.try_into()).and_then(Iterator::collect).ok()
    }

    fn statements(command: &[u8], effects: &[u8]) -> Vec<LoggedStatement> {
        let mut found = Vec::new();
        // Effects that end too early still show their first statements.
        Reader::new(command, effects).and_then(|mut it| list(&mut it, &mut found));
        found
    }
}

/// Adds the next statements of `effects`, each before those within its rows.
fn list(effects: &mut Reader<'_>, found: &mut Vec<LoggedStatement>) -> Option<()> {
    let value_of = |param: &Param<'_>| match *param {
        Param::Null => ciborium::Value::Null,
        Param::Integer(number) => number.into(),
        Param::Real(number) => number.into(),
        Param::Text(text) => text.into(),
        Param::Blob(bytes) => bytes.into(),
    };
    while effects.has_step() {
        let Step::Statement { manner, sql, values } = effects.step()? else { continue };
        let at = found.len();
        found.push(LoggedStatement {
            sql: sql.into(),
            values: values.iter().map(value_of).collect(),
            changes: None,
        });
        while effects.enters_row(None) {
            list(effects, found)?;
        }
        effects.stops_at(None);
        match effects.ending()? {
            _ if manner == Manner::Idle => drop(found.remove(at)),
            Ending::Done { changes, .. } => found[at].changes = Some(changes),
            Ending::Violated | Ending::Failed => {}
        }
    }
    Some(())
}
