//! The database of one node: its files, and the traits through which the node uses it.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use quorate_core::Context;
use quorate_core::replica::{Durable, Export, Import, StateError};
use quorate_core::typed::{Database, Reader};
use tempfile::NamedTempFile;

use crate::export::{Exports, lengths};
use crate::readers::Readers;
use crate::writer::{WAL_BYTES, Writer};
use crate::{App, DATA, Outcome, WAL};

/// The length of the write-ahead log, in bytes, from which queries pause so that it can start over.
const LONG_WAL: u64 = 128 << 20;

/// The least free space, in bytes, that exports and queries must leave for commits.
const RESERVE: u64 = 16 << 20;

/// The folder for the file of an import, which each start empties.
const TEMPORARY: &str = "temporary";

/// One node's SQLite database for the [`App`] `A`. Pass `OnDisk::from(database)` to a driver's `spawn_on_disk`.
pub struct Sqlite<A: App> {
    directory: PathBuf,
    /// `None` after an import has failed.
    open: Option<Open<A>>,
    incoming: Option<NamedTempFile>,
    _lock: File,
}

/// The fields close in this order, so that the writer is the last connection, and removes the write-ahead log.
struct Open<A: App> {
    readers: Arc<Readers>,
    writer: Writer<A>,
    exports: Exports,
    wal: File,
    wal_len: u64,
}

const CLOSED: &str = "an import has failed; start the node again";

impl<A: App> Sqlite<A> {
    /// Opens the database `data.sqlite` in a `directory` of its own, and creates both if they are missing. Other programs
    /// may open that file, but only read-only.
    ///
    /// # Errors
    ///
    /// The directory is in use, the database is damaged, or another program has filled it. To begin with such data, use
    /// [`export_file`](crate::export_file).
    pub fn open(directory: &Path) -> Result<Self, StateError> {
        let open = || -> Result<Self, StateError> {
            if directory.is_file() {
                return Err("it is a file; name a directory, and see export_file for existing data".into());
            }
            // SQLite would take a relative name that begins with `file:` for a URI.
            let directory = std::path::absolute(directory)?;
            fs::create_dir_all(directory.join(TEMPORARY))?;
            directory.parent().map_or(Ok(()), sync_directory)?;
            let lock = File::create(directory.join("data.lock"))?;
            lock.try_lock().map_err(|_| "another node is using it; give each node its own directory")?;
            for entry in fs::read_dir(directory.join(TEMPORARY))? {
                let entry = entry?;
                if entry.file_name().as_encoded_bytes().starts_with(b".tmp") {
                    fs::remove_file(entry.path())?;
                }
            }
            Ok(Self { open: Some(Open::new(&directory)?), directory, incoming: None, _lock: lock })
        };
        open().map_err(|error| format!("cannot open the database in {}: {error}", directory.display()).into())
    }

    /// Answers `query` from this node's data, for example in the invariant of a test.
    ///
    /// # Errors
    ///
    /// The query has failed, or the database has.
    pub fn read(&self, context: Context, query: A::Query) -> Result<A::Reply, A::Error> {
        self.query(context, query).map_err(|error| crate::Error::from(error.to_string()))?
    }

    fn shared(&self) -> Result<&Open<A>, StateError> {
        Ok(self.open.as_ref().ok_or(CLOSED)?)
    }

    fn writer(&mut self) -> Result<&mut Writer<A>, StateError> {
        Ok(&mut self.open.as_mut().ok_or(CLOSED)?.writer)
    }

    /// Puts the imported file in the place of the database. After a crash in between, the database is new.
    fn replace_by(&mut self, incoming: NamedTempFile) -> Result<(), StateError> {
        incoming.as_file().sync_all()?;
        self.open = None;
        // Neither database may ever be found with the wrong write-ahead log, nor the old one without its own.
        for name in [DATA, WAL, "data.sqlite-shm"].map(|it| self.directory.join(it)) {
            if name.try_exists()? {
                fs::remove_file(name)?;
                sync_directory(&self.directory)?;
            }
        }
        incoming.into_temp_path().persist(self.directory.join(DATA))?;
        self.open = Some(Open::new(&self.directory)?);
        Ok(())
    }
}

impl<A: App> Open<A> {
    fn new(directory: &Path) -> Result<Self, StateError> {
        let writer = Writer::open(directory)?;
        let wal = File::options().write(true).open(directory.join(WAL))?;
        sync_directory(directory)?;
        Ok(Self {
            readers: Readers::new(directory),
            writer,
            exports: Exports::new(directory)?,
            wal,
            wal_len: 0,
        })
    }

    /// Keeps exports and queries from letting the write-ahead log fill the disk, whose `free` bytes are measured only
    /// if the log is longer than usual.
    fn bound_wal(&mut self, free: impl FnOnce() -> io::Result<u64>) -> io::Result<()> {
        let len = self.wal.metadata()?.len();
        let growth = len.saturating_sub(std::mem::replace(&mut self.wal_len, len));
        // The checkpoint that ends the growth may add as much to the database.
        let (needed, mut is_long) = (RESERVE + 2 * growth + len, len > LONG_WAL);
        if len > WAL_BYTES
            && let Some(missing) = needed.checked_sub(free()?)
        {
            self.exports.abandon(&format!(
                "the export was abandoned to leave space for commits; free at least {missing} bytes"
            ));
            self.readers.interruptions.fetch_add(1, Relaxed);
            is_long = true;
        }
        self.readers.is_pause_due.store(is_long && !self.exports.is_any_open(), Relaxed);
        Ok(())
    }
}

pub(crate) fn sync_directory(directory: &Path) -> io::Result<()> {
    if cfg!(unix) { File::open(directory)?.sync_all() } else { Ok(()) }
}

impl<A: App> Database for Sqlite<A> {
    type Command = A::Command;
    type Query = A::Query;
    type Reply = Result<A::Reply, A::Error>;

    const LEVEL: u64 = A::LEVEL;

    fn apply(&mut self, context: Context, command: A::Command) -> Result<Outcome<A>, StateError> {
        self.writer()?
            .apply(context, command)
            .map_err(|error| format!("at the log index {}: {error}", context.index).into())
    }

    fn query(&self, context: Context, query: A::Query) -> Result<Outcome<A>, StateError> {
        let Open { readers, writer, .. } = self.shared()?;
        readers.take(writer.level)?.query::<A>(context, query)
    }

    fn reader(&self) -> Result<Option<Reader<A::Query, Outcome<A>>>, StateError> {
        let Open { readers, writer, .. } = self.shared()?;
        let mut loan = readers.take(writer.level)?;
        Ok(Some(Box::new(move |context, query| loan.query_in_turn::<A>(context, query))))
    }

    fn level(command: &A::Command) -> u64 {
        A::level(command)
    }

    fn raised(&mut self, level: u64) -> Result<(), StateError> {
        self.writer().map(|it| it.level = level)
    }
}

impl<A: App> Durable for Sqlite<A> {
    fn records(&self) -> Result<Vec<(u64, Vec<u8>)>, StateError> {
        self.shared()?.writer.records()
    }

    fn begin(&mut self) -> Result<(), StateError> {
        Ok(self.writer()?.begin()?)
    }

    fn is_batch_full(&self) -> bool {
        self.open.as_ref().is_some_and(|it| it.writer.is_batch_full())
    }

    fn commit(&mut self, records: &[(u64, Option<Vec<u8>>)]) -> Result<(), StateError> {
        let open = self.open.as_mut().ok_or(CLOSED)?;
        open.writer.commit(records)?;
        Ok(open.bound_wal(|| fs4::available_space(&self.directory))?)
    }

    fn sync(&mut self) -> Result<(), StateError> {
        // SQLite syncs the database's file before it overwrites any commit in this file.
        Ok(self.shared()?.wal.sync_data()?)
    }

    fn export(&self) -> Result<Export, StateError> {
        let Open { exports, writer, .. } = self.shared()?;
        exports.begin(&self.directory, &writer.guarded.db)
    }

    fn export_len(&self) -> Option<u64> {
        lengths(&self.open.as_ref()?.writer.guarded.db).ok().map(|it| it.1)
    }

    fn import(&mut self, step: Import<'_>) -> Result<(), StateError> {
        match (step, self.incoming.take()) {
            (Import::Begin, _) => {
                let file = NamedTempFile::new_in(self.directory.join(TEMPORARY))?;
                file.as_file().set_permissions(fs::metadata(self.directory.join(DATA))?.permissions())?;
                self.incoming = Some(file);
            }
            (Import::Chunk(chunk), Some(file)) => self.incoming.insert(file).write_all(chunk)?,
            (Import::End, Some(file)) => self.replace_by(file)?,
            (_, None) => return Err("no import has begun".into()),
        }
        Ok(())
    }
}

impl<A: App> fmt::Debug for Sqlite<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sqlite").field("directory", &self.directory).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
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
        open.writer.apply(Context::at(2, 0), mib).unwrap().unwrap();
        open.writer.commit(&[]).unwrap();
        open.bound_wal(|| Ok(free)).unwrap();
        open.readers.is_pause_due.load(Relaxed)
    }

    #[test]
    fn export_is_abandoned_when_the_write_ahead_log_would_fill_the_disk() {
        let directory = tempfile::tempdir().unwrap();
        let open = &mut Open::new(directory.path()).unwrap();
        fill(open, 3, u64::MAX);
        let mut export = open.exports.begin(directory.path(), &open.writer.guarded.db).unwrap();
        assert!(!fill(open, 9, u64::MAX) && export.next().unwrap().is_ok());
        assert!(fill(open, 1, RESERVE) && open.readers.interruptions.load(Relaxed) == 1);
        assert!(export.next().unwrap().unwrap_err().to_string().contains("free at least"));
        assert_eq!([(); 2].map(|()| fill(open, 1, RESERVE)), [true, false]);
        assert!(open.wal_len <= WAL_BYTES);
    }

    #[test]
    fn queries_pause_for_a_long_write_ahead_log_unless_an_export_keeps_it_anyway() {
        let directory = tempfile::tempdir().unwrap();
        let open = &mut Open::new(directory.path()).unwrap();
        let export = open.exports.begin(directory.path(), &open.writer.guarded.db).unwrap();
        assert!(!fill(open, (LONG_WAL >> 20) as u32, u64::MAX));
        drop(export);
        assert_eq!([(); 2].map(|()| fill(open, 1, u64::MAX)), [true, false]);
    }
}
