//! A pool of read-only connections, on which queries run beside the commands.
//!
//! The write-ahead log starts over only at a moment without any reader. Queries that always overlap would let it grow
//! forever. So when it is long, new queries wait for the running ones and then pause briefly. Commands never wait.

use std::ops::Deref;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use quorate_core::Context;
use quorate_core::replica::StateError;
use rusqlite::OpenFlags;
use rusqlite::config::DbConfig;

use crate::guard::Guarded;
use crate::rules::Rules;
use crate::source::Source;
use crate::{Transaction, lock};

/// The number of SQLite's instructions between two looks at the clock.
const INSTRUCTIONS: i32 = 100_000;

/// The longest pause of the queries, in milliseconds. Two commits must fall into it: one that empties the write-ahead log,
/// and one that starts it over.
const PAUSE_MS: usize = 500;

/// The longest wait for the running queries before a pause, in milliseconds. One of them may be waiting for this query.
const DRAIN_MS: usize = 5_000;

/// The most connections that wait for their next query.
const MAX_IDLE: usize = 32;

/// The connections to one database file. An import brings a new pool.
pub(crate) struct Readers {
    pub(crate) source: Source,
    /// `None` once the database is closed.
    idle: Mutex<Option<Vec<Guarded>>>,
    /// The feature level and the rules as of the last commit.
    pub(crate) version: Mutex<(u64, Rules)>,
    /// The number of running queries.
    running: AtomicUsize,
    pub(crate) is_pause_due: AtomicBool,
    /// An increase interrupts the running queries.
    pub(crate) interruptions: AtomicU64,
    /// An increase interrupts the running fingerprints.
    pub(crate) cancellations: AtomicU64,
}

impl Readers {
    /// Opens the first connection at once, so that a database whose files are deleted can still be copied.
    pub(crate) fn open(source: Source, version: (u64, Rules)) -> rusqlite::Result<Arc<Self>> {
        let (running, is_pause_due, interruptions, cancellations) = Default::default();
        let (idle, version) = (Mutex::new(Some(vec![connect(&source)?])), Mutex::new(version));
        Ok(Arc::new(Self { source, idle, version, running, is_pause_due, interruptions, cancellations }))
    }

    /// Closes the idle connections, and opens no more, because the file's name may soon belong to another database.
    pub(crate) fn close(&self) {
        *lock(&self.idle) = None;
        self.cancellations.fetch_add(1, Relaxed);
    }

    /// Returns a connection in a transaction, which shows the last commit before its first statement.
    pub(crate) fn begin(self: &Arc<Self>) -> Result<Loan, StateError> {
        let mut idle = lock(&self.idle);
        let guarded = match idle.as_mut().ok_or("the database is closed")?.pop() {
            Some(guarded) => guarded,
            None if self.source.is_gone() => return Err("the files of the database are missing".into()),
            None => connect(&self.source)?,
        };
        drop(idle);
        guarded.db.environment().has_met_damage.store(false, Relaxed);
        guarded.run("BEGIN TRANSACTION quorate_records")?;
        Ok(Loan { pool: Arc::clone(self), guarded: Some(guarded) })
    }

    /// Waits if the queries must pause. The query runs while the result lives.
    pub(crate) fn take_turn(&self) -> Turn<'_> {
        if self.is_pause_due.load(Relaxed) {
            let wait = |most, goes_on: &dyn Fn() -> bool| {
                for _ in (0..most).take_while(|_| self.is_pause_due.load(Relaxed) && goes_on()) {
                    thread::sleep(Duration::from_millis(1));
                }
            };
            wait(DRAIN_MS, &|| self.running.load(Relaxed) > 0);
            wait(PAUSE_MS, &|| true);
            self.is_pause_due.store(false, Relaxed);
        }
        self.running.fetch_add(1, Relaxed);
        Turn(&self.running)
    }
}

/// Counts a running query until it is dropped.
pub(crate) struct Turn<'a>(&'a AtomicUsize);

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

/// Opens a connection that cannot change any file, even after an import has replaced the database.
fn connect(source: &Source) -> rusqlite::Result<Guarded> {
    let db = source.connect(OpenFlags::SQLITE_OPEN_READ_ONLY)?;
    db.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
    // The first read opens the write-ahead log, whose name may later belong to another database.
    db.query_row("PRAGMA schema_version", [], |_| Ok(()))?;
    Guarded::reader(db)
}

/// A connection in a transaction. It returns to its pool when it is dropped.
pub(crate) struct Loan {
    pool: Arc<Readers>,
    guarded: Option<Guarded>,
}

impl Deref for Loan {
    type Target = Guarded;

    fn deref(&self) -> &Guarded {
        self.guarded.as_ref().expect("only `drop` takes the connection")
    }
}

impl Loan {
    /// Interrupts the statements of this loan once `must_stop` holds. The result tells whether that has happened.
    pub(crate) fn stop_when(
        &mut self,
        must_stop: impl Fn(&Readers) -> bool + Send + 'static,
    ) -> rusqlite::Result<Arc<AtomicBool>> {
        let (pool, has_stopped) = (Arc::clone(&self.pool), Arc::<AtomicBool>::default());
        let flag = Arc::clone(&has_stopped);
        let handler = move || {
            flag.store(flag.load(Relaxed) || must_stop(&pool), Relaxed);
            flag.load(Relaxed)
        };
        if let Some(guarded) = &mut self.guarded {
            guarded.db.progress_handler(INSTRUCTIONS, Some(handler))?;
        }
        Ok(has_stopped)
    }

    pub(crate) fn pool(&self) -> &Readers {
        &self.pool
    }

    /// Calls `read`, whose statements are interrupted after `timeout`. Also returns whether that has happened.
    ///
    /// Damage and other failures of the database are errors, whatever `read` has made of them.
    pub(crate) fn read<T>(
        mut self,
        context: Context,
        timeout: Duration,
        read: impl FnOnce(&Transaction<'_>) -> T,
    ) -> Result<(T, bool), StateError> {
        let (start, before) = (Instant::now(), self.pool.interruptions.load(Relaxed));
        let has_stopped = self
            .stop_when(move |pool| start.elapsed() > timeout || pool.interruptions.load(Relaxed) != before)?;
        let (level, rules) = *lock(&self.pool.version);
        self.notes().rules = rules;
        let tx = Transaction::new(&self, context, level, 0);
        let (result, failure) = (read(&tx), tx.failure.into_inner());
        if self.db.environment().has_met_damage.load(Relaxed) {
            self.pool.source.checksums.check()?;
        }
        failure.map_or(Ok((result, has_stopped.load(Relaxed))), |error| Err(error.into()))
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        let Some(mut guarded) = self.guarded.take() else { return };
        guarded.notes().context = None;
        let is_reset = guarded.db.progress_handler(0, None::<fn() -> bool>).is_ok()
            && (guarded.db.is_autocommit() || guarded.run("ROLLBACK TRANSACTION quorate_records").is_ok());
        if let Some(idle) = lock(&self.pool.idle).as_mut().filter(|it| is_reset && it.len() < MAX_IDLE) {
            idle.push(guarded);
        }
    }
}
