//! The database of one node, and the traits through which the node's batches use it.

mod internals;
#[cfg(test)]
mod tests;

use std::any::Any;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::{fmt, io};

use quorate_core::Context;
use quorate_core::internal::{CannotApply, Damaged, Internals, Lender, SharedDatabase};
use quorate_core::replica::{Durable, Export, Import, StateError};
use quorate_core::typed::{Database, OnDisk, Reader};
use quorate_files::internal::system::disk_space;
use rusqlite::OpenFlags;

use crate::checksums::{Checksums, Part, restore_wal};
use crate::export::{Exports, lengths};
use crate::files::{self, sync_directory};
use crate::import::Incoming;
use crate::readers::Readers;
use crate::rules::Rules;
use crate::shared::{self, Shared};
use crate::source::{LOCK, Lock, Source, TEMPORARY, as_damage, structural_damage};
use crate::transaction::Mismatch;
use crate::writer::{Aftermath, Obstacle, WAL_BYTES, Writer};
use crate::{App, DATA, MEMORY, Outcome, lock, migration, vacuum};

/// The length of the write-ahead log, in bytes, from which queries pause so that it can start over.
const LONG_WAL: u64 = 128 << 20;

/// The further bytes after which queries pause again, if their last pause has not helped.
const PAUSE_GROWTH: u64 = 32 << 20;

/// The least free space, in bytes, that exports and queries must leave for commits.
const RESERVE: u64 = 16 << 20;

/// The state of a node of the app `A`, as in `Handle<State<A>>`.
pub type State<A> = OnDisk<Sqlite<A>>;

/// One node's SQLite database for the [`App`] `A`. A driver's `start_on_disk::<Sqlite<A>>` opens it and starts its node.
pub struct Sqlite<A: App> {
    directory: PathBuf,
    shared: Arc<Shared>,
    /// `None` if the database was too damaged to open, or an import has failed.
    open: Option<Open<A>>,
    incoming: Option<Incoming>,
    lock: Lock,
}

struct Open<A: App> {
    readers: Arc<Readers>,
    exports: Exports,
    writer: Writer<A>,
    wal_len: u64,
    /// The length of the write-ahead log at which queries were last asked to pause, or 0.
    paused_at: u64,
}

const CLOSED: &str = "an import has failed; start the node again";

impl<A: App> Sqlite<A> {
    /// Opens the database `data.sqlite` in a `directory` of its own, and creates both if they are missing. Other programs
    /// of [the same user](App::IS_PRIVATE) may open that file, but only read-only. After a repair, their statements fail
    /// until they open the file again.
    ///
    /// The checksums of the pages are in `data.checksums`. If those are missing, as after release 0.1.8, this function reads
    /// the whole database twice. A damaged database opens too, so that its node can replace it.
    ///
    /// # Errors
    ///
    /// The directory is in use, or another program has filled the database. To begin with such data, use
    /// [`export_file`](crate::export_file).
    pub fn open(directory: &Path) -> Result<Self, StateError> {
        let open = || -> Result<Self, StateError> {
            if directory.is_file() {
                return Err("it is a file; name a directory, and see export_file for existing data".into());
            }
            // SQLite would take a relative name that begins with `file:` for a URI.
            let directory = std::path::absolute(directory)?;
            // Release 0.1.8 empties the lock file, but never deletes it. That was an operator.
            let has_lost_mark = !directory.join(LOCK).exists();
            let (lock, shared) = (Lock::take(&directory)?, Shared::new::<A>());
            let mut database = Self { directory, shared, open: None, incoming: None, lock };
            let is_marked = has_lost_mark || database.lock.is_marked()?;
            if is_marked {
                restore_wal(&database.directory)?;
            }
            let is_trusted = is_marked && Checksums::exist(&database.directory)?;
            database.lock.set_mark(is_trusted)?;
            if !is_trusted {
                Checksums::compute(&database.directory)?;
            }
            database.connect(|_| !is_trusted)?;
            database.protect()?;
            Ok(database)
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

    /// Calls `read` with a read-only connection to this node's data, so that the invariant of a test can run any SQL. The time
    /// of `now_ms()` is that of `context`.
    ///
    /// # Errors
    ///
    /// The database has failed, or a statement has taken longer than [`App::QUERY_TIMEOUT`].
    pub fn read_with<T>(
        &self,
        context: Context,
        read: impl FnOnce(&rusqlite::Connection) -> T,
    ) -> Result<T, StateError> {
        Ok(self.shared.read_with(context, read)?.ok_or("the read was interrupted")?)
    }

    /// Opens the connections, or takes note of the damage that prevents it. `needs_check` says whether a database with the
    /// given rules may have had damage before its checksums were computed.
    fn connect(&mut self, needs_check: impl Fn(Rules) -> bool) -> Result<(), StateError> {
        let attempt = || match Open::new(&self.directory, &self.shared, &needs_check) {
            Ok(open) => Ok(Ok(open)),
            Err(error) => error.downcast::<Damaged>().map(Err),
        };
        match self.shared.patience.outwait(attempt)? {
            Ok(open) => {
                self.lock.set_mark(true)?;
                self.shared.set(shared::State::Open(Arc::clone(&open.readers)));
                self.open = Some(open);
            }
            Err(damage) => self.shared.set(shared::State::Damaged(*damage)),
        }
        Ok(())
    }

    fn opened(&self) -> Result<&Open<A>, StateError> {
        self.open.as_ref().ok_or_else(|| self.shared.damage().map_or_else(Into::into, |()| CLOSED.into()))
    }

    /// Runs `work` on the writer. If that meets damage or a failing disk, that is the result, whatever SQLite has made of it.
    fn write<T, E: Into<StateError>>(
        &mut self,
        work: impl FnOnce(&mut Writer<A>) -> Result<T, E>,
    ) -> Result<T, StateError> {
        self.opened()?;
        let Open { writer, readers, .. } = self.open.as_mut().ok_or(CLOSED)?;
        let result = work(writer).map_err(Into::into);
        readers.source.checksums.check_writes()?;
        if writer.guarded.db.environment().has_met_damage.swap(false, Relaxed) {
            readers.source.checksums.check()?;
        }
        result
    }

    /// Like [`write`](Self::write), for the `work` on the entry at `index`, or on the batch's commit. If the node
    /// should try that again later, the error is a [`CannotApply`].
    fn try_write<T>(
        &mut self,
        index: Option<u64>,
        work: impl FnOnce(&mut Writer<A>) -> Result<T, Obstacle>,
    ) -> Result<T, StateError> {
        let place =
            || index.map_or("its next entries".into(), |it| format!("the entry at the log index {it}"));
        let text = match self.write(|writer| Ok::<_, StateError>(work(writer)))? {
            Ok(done) => return Ok(done),
            Err(Obstacle::Failure(error)) => {
                return Err(index
                    .map_or(error.clone(), |it| format!("at the log index {it}: {error}"))
                    .into());
            }
            Err(Obstacle::Space) => {
                format!("lacks the disk space for {}; enlarge its disk, or delete other files there", place())
            }
            Err(Obstacle::Mismatch(Mismatch::Build(why))) => format!(
                "cannot run the SQL of {}: {why}; start this node with the build that the leader has, and give a level to \
                 each call that needs a new function of `register`, or a newer SQLite",
                place()
            ),
            Err(Obstacle::Mismatch(Mismatch::Data(why))) => {
                let damage = format!(
                    "{} has another effect here than at the leader: {why}; if several nodes say so, {}",
                    place(),
                    quorate_files::internal::advice()
                        .step("align LEADER --yes", "align_states at the leader")
                );
                return Err(
                    CannotApply(self.opened()?.readers.source.checksums.report(damage).to_string()).into()
                );
            }
        };
        lock(&self.shared.warnings).obstacle = Some(text.clone());
        Err(CannotApply(text).into())
    }

    /// Puts the imported file in the place of the database.
    fn replace_by(&mut self, incoming: Incoming) -> Result<(), StateError> {
        self.lock.set_mark(false)?;
        // The old files must outlive their names, which Windows does not allow.
        let old =
            self.open.as_ref().filter(|_| cfg!(unix)).map(|it| Arc::clone(&it.readers.source.checksums));
        if let Some(old) = &old
            && let Ok(memory) = std::fs::File::options().write(true).open(self.directory.join(MEMORY))
        {
            old.retired.get_or_init(|| memory);
        }
        incoming.finish(&self.directory, &self.shared.patience, || {
            self.shared.set(shared::State::Closed);
            self.open = None;
        })?;
        drop(old);
        // Until its cluster is upgraded, the copy may come from release 0.1.8, which verifies nothing.
        self.connect(|rules| rules < Rules::Of019)?;
        self.shared.damage().map_err(|Damaged(place)| {
            format!("the copy is of a damaged database: {place}; replace the node that has made it, and then this node").into()
        })
    }

    fn protect(&self) -> std::io::Result<()> {
        if A::IS_PRIVATE { files::make_private(&self.directory) } else { Ok(()) }
    }

    /// Writes the database again from its open files, which were deleted. Does nothing while the directory's parent is
    /// missing, because that may be a volume, or if another database has taken the place.
    fn rewrite(&mut self) -> Result<(), StateError> {
        let path = self.directory.join(DATA);
        let is_replaced =
            path.exists() && files::is_gone(self.opened()?.readers.source.checksums.data(), &path);
        if is_replaced || !self.directory.parent().is_some_and(Path::exists) {
            return Ok(());
        }
        let export = self.export()?;
        if self.lock.is_gone(&self.directory) {
            self.lock = Lock::take(&self.directory)?;
            self.lock.claim();
            self.protect()?;
        }
        let mut incoming = Incoming::begin(&self.directory, &self.shared.patience)?;
        for chunk in export {
            incoming.push(&chunk?)?;
        }
        self.replace_by(incoming)
    }

    /// Gives the free pages back. A node that cannot do so only warns, because no result depends on it.
    fn vacuum(&mut self) -> Result<(), StateError> {
        let folder = self.directory.join(TEMPORARY);
        let result = self.write(|writer| {
            let needed = 2 * vacuum::used_bytes(&writer.guarded.db)? + RESERVE;
            match needed.checked_sub(disk_space(&folder)?.free) {
                Some(missing) => Err(format!("free at least {missing} bytes").into()),
                None => vacuum::run(&mut writer.guarded, &folder),
            }
        });
        lock(&self.shared.warnings).vacuum = result.err().map(|it| it.to_string());
        self.write(|writer| writer.guarded.reload_schema())
    }
}

impl<A: App> Drop for Sqlite<A> {
    /// The writer must be the last connection, so that it removes the write-ahead log.
    fn drop(&mut self) {
        self.shared.set(shared::State::Closed);
    }
}

impl<A: App> Open<A> {
    fn new(
        directory: &Path,
        shared: &Shared,
        needs_check: impl Fn(Rules) -> bool,
    ) -> Result<Self, StateError> {
        let checksums = Arc::new(Checksums::open(directory)?);
        let source = Source {
            directory: directory.into(),
            checksums,
            patience: shared.patience.clone(),
            register: A::register,
            activity: Arc::clone(&shared.activity),
        };
        let open = || -> Result<Self, StateError> {
            let writer = Writer::open(source.connect(OpenFlags::SQLITE_OPEN_READ_WRITE)?)?;
            if needs_check(writer.rules())
                && let Some(damage) = structural_damage(&writer.guarded.db)
            {
                return Err(Damaged(damage).into());
            }
            if let Some(folder) = &shared.folder {
                folder.follow(&migration::records(&writer.guarded)?, writer.is_import_unchecked);
            }
            source.checksums.follow_wal(directory)?;
            source.checksums.check_writes()?;
            sync_directory(directory)?;
            let readers = Readers::open(source.clone(), (writer.level, writer.rules()))?;
            Ok(Self { readers, exports: Exports::default(), writer, wal_len: 0, paused_at: 0 })
        };
        open().map_err(|error| match error.downcast_ref().and_then(as_damage) {
            Some(damage) => damage.into(),
            None => source.explain(error),
        })
    }

    /// Keeps exports and queries from letting the write-ahead log fill the disk, whose `free` bytes are measured only
    /// if the log is longer than usual.
    fn bound_wal(&mut self, free: impl FnOnce() -> io::Result<u64>) -> io::Result<()> {
        let len = self.readers.source.checksums.wal().metadata()?.len();
        let growth = len.saturating_sub(std::mem::replace(&mut self.wal_len, len));
        // The checkpoint that ends the growth may add as much to the database.
        let (needed, mut is_short) = (RESERVE + 2 * growth + len, false);
        if len > WAL_BYTES
            && let Some(missing) = needed.checked_sub(free()?)
        {
            self.exports.abandon(&format!(
                "the export was abandoned to leave space for commits; free at least {missing} bytes"
            ));
            self.readers.interruptions.fetch_add(1, Relaxed);
            is_short = true;
        }
        if len <= LONG_WAL && !is_short {
            self.paused_at = 0;
            self.readers.is_pause_due.store(false, Relaxed);
            return Ok(());
        }
        self.readers.cancellations.fetch_add(1, Relaxed);
        if !self.exports.is_any_open() && (is_short || len >= self.paused_at + PAUSE_GROWTH) {
            self.paused_at = len;
            self.readers.is_pause_due.store(true, Relaxed);
        }
        Ok(())
    }

    /// Returns whether the write-ahead log has gone on growing after a pause of the queries.
    const fn has_long_wal(&self) -> bool {
        self.paused_at >= LONG_WAL + PAUSE_GROWTH
    }
}

impl<A: App> Database for Sqlite<A> {
    type Command = A::Command;
    type Query = A::Query;
    type Reply = Result<A::Reply, A::Error>;

    const LEVEL: u64 = A::LEVEL;
    const HAS_AFTER_OUTAGE: bool = A::AFTER_OUTAGE.is_some();

    fn apply(&mut self, context: Context, command: A::Command) -> Result<Outcome<A>, StateError> {
        let lacks_space = self.shared.refuses_growth.load(Relaxed);
        self.try_write(Some(context.index), |writer| writer.apply(context, lacks_space, command))
    }

    fn rehearses(&self) -> bool {
        true
    }

    fn rehearse(
        &mut self,
        context: Context,
        command: (A::Command, &[u8]),
        effects: &mut Vec<u8>,
        write_reply: &mut dyn FnMut(&Outcome<A>),
    ) -> Result<(), StateError> {
        let shared = Arc::clone(&self.shared);
        let lacks_space = shared.refuses_growth.load(Relaxed);
        let rehearse = |writer: &mut Writer<A>| {
            shared
                .space
                .without_verdicts(|| writer.rehearse(context, lacks_space, command, effects, write_reply))
        };
        let Aftermath { misfit, panic } = self.try_write(Some(context.index), rehearse)?;
        self.shared.note_misfit(misfit);
        panic.map_or(Ok(()), |it| std::panic::resume_unwind(it))
    }

    fn replay(&mut self, context: Context, command: &[u8], effects: &[u8]) -> Result<(), StateError> {
        let lacks_space = self.shared.refuses_growth.load(Relaxed);
        self.try_write(Some(context.index), |writer| writer.replay(context, lacks_space, command, effects))
    }

    fn internals(&mut self) -> Option<&mut dyn Internals> {
        Some(self)
    }

    fn query(&self, context: Context, query: A::Query) -> Result<Outcome<A>, StateError> {
        self.opened()?;
        self.shared.query::<A>(context, query, false)
    }

    fn reader(&self) -> Result<Option<Reader<A::Query, Outcome<A>>>, StateError> {
        let shared = Arc::clone(&self.shared);
        Ok(Some(Box::new(move |context, query| shared.query::<A>(context, query, true))))
    }

    fn level(command: &A::Command) -> u64 {
        A::level(command)
    }

    fn is_for_clients(command: &A::Command) -> bool {
        A::MIGRATIONS.is_none_or(|it| !(it.is_migration)(command))
    }

    fn reply_to_panic(message: &str) -> Option<Outcome<A>> {
        Some(Err(crate::Error::of_panic(message).into()))
    }

    fn raised(&mut self, level: u64) -> Result<(), StateError> {
        self.tell(|writer| writer.level = level)
    }

    fn cluster_raised(&mut self, cluster: u16, secret: u128) -> Result<(), StateError> {
        self.write(|writer| writer.raise(cluster, secret))
    }
}

impl<A: App> Lender for Sqlite<A> {
    type Connection = rusqlite::Connection;

    fn lend<T>(
        shared: &dyn SharedDatabase,
        context: Context,
        read: impl FnOnce(&Self::Connection) -> T,
    ) -> Result<Option<T>, StateError> {
        own(shared).read_with(context, read)
    }

    fn answer(
        shared: &dyn SharedDatabase,
        context: Context,
        query: A::Query,
    ) -> Result<Outcome<A>, StateError> {
        own(shared).query::<A>(context, query, true)
    }
}

fn own(shared: &dyn SharedDatabase) -> &Shared {
    (shared as &dyn Any).downcast_ref().expect("a lender gets its own shared side")
}

impl<A: App> Durable for Sqlite<A> {
    fn directory(&self) -> Option<&str> {
        self.directory.to_str()
    }

    fn records(&self) -> Result<Vec<(u64, Vec<u8>)>, StateError> {
        self.lock.claim();
        self.shared.patience.set(true);
        self.shared.damage()?;
        let Open { writer, readers, .. } = self.opened()?;
        let records = writer.records().map_err(|error| readers.source.explain(error))?;
        *lock(&readers.version) = (writer.level, writer.rules());
        Ok(records)
    }

    fn begin(&mut self) -> Result<(), StateError> {
        self.write(Writer::begin)
    }

    fn is_batch_full(&self) -> bool {
        self.open.as_ref().is_some_and(|it| it.writer.is_batch_full())
    }

    fn commit(&mut self, records: &[(u64, Option<Vec<u8>>)]) -> Result<(), StateError> {
        self.try_write(None, |writer| Ok(writer.commit(records)?))?;
        if self.opened()?.writer.is_vacuum_due.take() {
            self.vacuum()?;
        }
        let shared = Arc::clone(&self.shared);
        if let Some(folder) = &shared.folder
            && self.opened()?.writer.has_changed_schema.take()
        {
            let records = self.write(|writer| migration::records(&writer.guarded))?;
            folder.follow(&records, self.opened()?.writer.is_import_unchecked);
        }
        let open = self.open.as_mut().ok_or(CLOSED)?;
        shared.space.measure(&self.directory, || vacuum::free_bytes(&open.writer.guarded.db).ok());
        *lock(&open.readers.version) = (open.writer.level, open.writer.rules());
        // A directory that was deleted has no free space to tell.
        open.bound_wal(|| Ok(disk_space(&self.directory).map_or(u64::MAX / 2, |it| it.free)))?;
        let mut warnings = lock(&self.shared.warnings);
        warnings.has_long_wal = open.has_long_wal();
        warnings.obstacle = None;
        Ok(())
    }

    fn roll_back(&mut self) -> Result<(), StateError> {
        self.shared.activity.set_abandoned(false);
        self.write(Writer::roll_back)
    }

    fn sync(&mut self) -> Result<(), StateError> {
        let source = &self.opened()?.readers.source;
        // SQLite syncs the database's file before it overwrites any commit in this file.
        if let Err(error) = source.checksums.wal().sync_data() {
            source.checksums.fail(Part::Wal, "sync", error);
        }
        source.checksums.check_writes()?;
        if source.is_gone()
            && let Err(error) = self.rewrite()
            && self.open.is_none()
        {
            // As long as the old files are open, the node keeps their data, warns, and tries again.
            return Err(error);
        }
        Ok(())
    }

    fn export(&self) -> Result<Export, StateError> {
        let Open { exports, writer, readers, .. } = self.opened()?;
        // The node makes a copy on the thread that hashes.
        readers.cancellations.fetch_add(1, Relaxed);
        exports.begin(readers, &writer.guarded.db).map_err(|error| readers.source.explain(error))
    }

    fn export_len(&self) -> Option<u64> {
        lengths(&self.open.as_ref()?.writer.guarded.db).ok().map(|it| it.1)
    }

    fn import(&mut self, step: Import<'_>) -> Result<(), StateError> {
        match (step, self.incoming.take()) {
            (Import::Begin, _) => {
                self.incoming = Some(Incoming::begin(&self.directory, &self.shared.patience)?)
            }
            (Import::Chunk(chunk), Some(incoming)) => self.incoming.insert(incoming).push(chunk)?,
            (Import::End, Some(incoming)) => self.replace_by(incoming)?,
            (_, None) => return Err("no import has begun".into()),
        }
        Ok(())
    }

    fn shared_database(&self) -> Option<Arc<dyn SharedDatabase>> {
        Some(self.shared.clone())
    }
}

impl<A: App> fmt::Debug for Sqlite<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sqlite").field("directory", &self.directory).finish_non_exhaustive()
    }
}
