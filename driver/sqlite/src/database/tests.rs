//! Tests the modes of the files, and the bound on the write-ahead log.

use super::*;
use crate::{Error, Transaction};

/// A command adds this many MiB.
struct Filler;

impl App for Filler {
    type Command = u32;
    type Query = ();
    type Reply = u64;
    type Error = Error;

    fn apply(tx: &Transaction<'_>, mib: u32) -> Result<u64, Error> {
        tx.execute("CREATE TABLE IF NOT EXISTS t (pad)", [])?;
        (0..mib).map(|_| tx.execute("INSERT INTO t VALUES (zeroblob(1 << 20))", [])).sum()
    }

    fn query(_: &Transaction<'_>, (): ()) -> Result<u64, Error> {
        Ok(0)
    }
}

/// Commits a command on a disk with `free` bytes. Returns whether queries must then pause.
fn fill(open: &mut Open<Filler>, mib: u32, free: u64) -> bool {
    open.writer.begin().unwrap();
    open.writer.apply(Context::at(2, 0), false, mib).unwrap().unwrap();
    open.writer.commit(&[]).unwrap();
    open.bound_wal(|| Ok(free)).unwrap();
    open.readers.is_pause_due.load(Relaxed)
}

#[cfg(unix)]
#[test]
fn each_open_closes_the_files_to_other_users() {
    use std::os::unix::fs::PermissionsExt;
    let directory = tempfile::tempdir().unwrap();
    let paths =
        || directory.path().read_dir().unwrap().map(|it| it.unwrap().path()).chain([directory.path().into()]);
    for _ in 0..2 {
        // An earlier release has left such modes.
        paths().for_each(|it| std::fs::set_permissions(it, PermissionsExt::from_mode(0o755)).unwrap());
        let mut database = Sqlite::open(directory.path()).unwrap();
        fill(database.open.as_mut().unwrap(), 1, u64::MAX);
        let open =
            Vec::from_iter(paths().filter(|it| it.metadata().unwrap().permissions().mode() & 0o077 != 0));
        assert!(open.is_empty() && paths().count() > 4, "{open:?}");
    }
}

#[test]
fn export_is_abandoned_when_the_write_ahead_log_would_fill_the_disk() {
    let directory = tempfile::tempdir().unwrap();
    let mut database = Sqlite::open(directory.path()).unwrap();
    let open = database.open.as_mut().unwrap();
    fill(open, 3, u64::MAX);
    let mut export = open.exports.begin(&open.readers, &open.writer.guarded.db).unwrap();
    assert!(!fill(open, 9, u64::MAX) && export.next().unwrap().is_ok());
    assert!(fill(open, 1, RESERVE) && open.readers.interruptions.load(Relaxed) == 1);
    assert!(export.next().unwrap().unwrap_err().to_string().contains("free at least"));
    assert_eq!([(); 2].map(|()| fill(open, 1, RESERVE)), [true, false]);
    assert!(open.wal_len <= WAL_BYTES);
}

#[test]
fn queries_pause_for_a_long_write_ahead_log_unless_an_export_keeps_it_anyway() {
    let directory = tempfile::tempdir().unwrap();
    let mut database = Sqlite::open(directory.path()).unwrap();
    let open = database.open.as_mut().unwrap();
    let export = open.exports.begin(&open.readers, &open.writer.guarded.db).unwrap();
    assert!(!fill(open, (LONG_WAL >> 20) as u32, u64::MAX));
    drop(export);
    assert_eq!([(); 2].map(|()| fill(open, 1, u64::MAX)), [true, false]);
}

#[test]
fn queries_do_not_pause_again_and_again_for_a_reader_of_another_program() {
    let directory = tempfile::tempdir().unwrap();
    let mut database = Sqlite::open(directory.path()).unwrap();
    let open = database.open.as_mut().unwrap();
    fill(open, 1, u64::MAX);
    let other =
        rusqlite::Connection::open_with_flags(directory.path().join(DATA), OpenFlags::SQLITE_OPEN_READ_ONLY)
            .unwrap();
    other.execute_batch("BEGIN; SELECT count(*) FROM t").unwrap();
    assert!(fill(open, (LONG_WAL >> 20) as u32, u64::MAX) && !open.has_long_wal());
    // A query has paused in vain.
    open.readers.is_pause_due.store(false, Relaxed);
    assert!(!fill(open, 1, u64::MAX));
    assert!(fill(open, (PAUSE_GROWTH >> 20) as u32, u64::MAX) && open.has_long_wal());
    drop(other);
    assert_eq!([(); 2].map(|()| fill(open, 1, u64::MAX)), [true, false]);
    assert!(!open.has_long_wal());
}
