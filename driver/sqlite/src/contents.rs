//! Hashes what a database holds, so that nodes can compare their contents although their pages differ.

use std::sync::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use quorate_core::internal::Fingerprint;
use quorate_core::replica::View;
use rusqlite::Connection;
use rusqlite::types::ValueRef;
use xxhash_rust::xxh3::Xxh3Default;

use crate::guard::lossy;
use crate::readers::Loan;
use crate::{lock, words};

/// The time before which nothing interrupts a fingerprint, because nothing waits long for it.
const GRACE: Duration = Duration::from_secs(2);

/// The estimated nanoseconds for hashing a value, and each of its bytes.
const VALUE_WORK: u64 = 100;
const BYTE_WORK: u64 = 2;

/// The tables whose rows may differ although the nodes agree. A full-text index merges its segments at a commit.
const SKIPPED: &str = "name = 'quorate_records'
    OR (type = 'shadow' AND (name GLOB '*_data' OR name GLOB '*_idx' OR name GLOB '*_seg*' OR name GLOB '*_stat'))";

/// The database at one commit.
pub(crate) struct Contents(Mutex<Loan>);

impl Contents {
    pub(crate) fn of(mut loan: Loan) -> rusqlite::Result<Self> {
        loan.db.query_row("PRAGMA schema_version", [], |_| Ok(()))?;
        let (start, before) = (Instant::now(), loan.pool().cancellations.load(Relaxed));
        loan.stop_when(move |pool| pool.cancellations.load(Relaxed) != before && start.elapsed() > GRACE)?;
        Ok(Self(Mutex::new(loan)))
    }
}

impl View for Contents {
    fn read(&mut self, _: usize, _: &mut Vec<u8>) -> bool {
        false
    }

    fn fingerprint(&self) -> Option<Fingerprint> {
        hash(&lock(&self.0).db).ok()
    }
}

fn hash(db: &Connection) -> rusqlite::Result<Fingerprint> {
    let (mut hasher, mut work) = (Xxh3Default::new(), 0);
    let mut add = |sql: &str| {
        let mut select = db.prepare(sql)?;
        let (count, mut rows) = (select.column_count(), select.query([])?);
        while let Some(row) = rows.next()? {
            for column in 0..count {
                let (kind, number, bytes) = match row.get_ref(column)? {
                    ValueRef::Null => (0, 0, &[][..]),
                    ValueRef::Integer(number) => (1, number as u64, &[][..]),
                    ValueRef::Real(number) => (2, number.to_bits(), &[][..]),
                    ValueRef::Text(bytes) => (3, bytes.len() as u64, bytes),
                    ValueRef::Blob(bytes) => (4, bytes.len() as u64, bytes),
                };
                hasher.update([kind, number].map(u64::to_le_bytes).as_flattened());
                hasher.update(bytes);
                work += VALUE_WORK + BYTE_WORK * bytes.len() as u64;
            }
        }
        hasher.update(b"end of a table");
        Ok::<_, rusqlite::Error>(())
    };
    add("SELECT type, name, sql FROM sqlite_schema ORDER BY type, name")?;
    add("SELECT * FROM pragma_user_version, pragma_application_id")?;
    for select in selections(db)? {
        add(&select)?;
    }
    Ok(Fingerprint::of_content(hasher.digest(), work))
}

/// Returns for each table the query for its stored columns, in the order of its key.
fn selections(db: &Connection) -> rusqlite::Result<Vec<String>> {
    let mut tables = db.prepare(&format!(
        "SELECT name, wr FROM pragma_table_list
         WHERE schema = 'main' AND type IN ('table', 'shadow') AND name != 'sqlite_schema' AND NOT ({SKIPPED}) ORDER BY name"
    ))?;
    let mut columns = db.prepare("SELECT name FROM pragma_table_xinfo(?) WHERE hidden != 2 ORDER BY cid")?;
    let selection = |table: rusqlite::Result<(String, bool)>| {
        let (table, lacks_rowids) = table?;
        let names = columns.query_map([&table], |row| Ok(words::quoted(&lossy(row, 0)?)))?;
        let (names, rowid) =
            (names.collect::<Result<Vec<_>, _>>()?.join(", "), if lacks_rowids { "" } else { "_rowid_, " });
        Ok(format!("SELECT {rowid}{names} FROM {} NOT INDEXED", words::quoted(&table)))
    };
    tables.query_map([], |row| Ok((lossy(row, 0)?, row.get(1)?)))?.map(selection).collect()
}
