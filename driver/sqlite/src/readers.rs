//! A pool of read-only connections, on which queries run beside the commands.
//!
//! The write-ahead log starts over only at a moment without any reader. Queries that always overlap would let it grow
//! forever. So when it is long, new queries wait for the running ones and then pause briefly. Commands never wait.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, RwLock};
use std::thread;
use std::time::{Duration, Instant};

use quorate_core::Context;
use quorate_core::replica::StateError;
use rusqlite::config::DbConfig;
use rusqlite::{Connection, OpenFlags};

use crate::guard::Guarded;
use crate::{App, DATA, Outcome, Transaction, lock};

/// The number of SQLite's instructions between two looks at the clock.
const INSTRUCTIONS: i32 = 100_000;

/// The longest pause of the queries, in milliseconds. Two commits must fall into it: one that empties the write-ahead log,
/// and one that starts it over.
const PAUSE_MS: usize = 500;

/// Opens a connection that cannot change any file, even after an import has replaced the database.
pub(crate) fn connect(directory: &Path) -> rusqlite::Result<Connection> {
    let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let db = Connection::open_with_flags(directory.join(DATA), flags)?;
    db.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
    // The first read opens the write-ahead log, whose name may later belong to another database.
    db.query_row("PRAGMA schema_version", [], |_| Ok(()))?;
    Ok(db)
}

#[derive(Default)]
pub(crate) struct Readers {
    directory: PathBuf,
    idle: Mutex<Vec<Guarded>>,
    /// Each running query shares this lock.
    running: RwLock<()>,
    pub(crate) is_pause_due: AtomicBool,
    /// An increase interrupts the running queries.
    pub(crate) interruptions: Arc<AtomicU64>,
}

impl Readers {
    pub(crate) fn new(directory: &Path) -> Arc<Self> {
        Arc::new(Self { directory: directory.into(), ..Self::default() })
    }

    pub(crate) fn take(self: &Arc<Self>, level: u64) -> rusqlite::Result<Loan> {
        let idle = lock(&self.idle).pop();
        let guarded = idle.map_or_else(|| Guarded::reader(connect(&self.directory)?), Ok)?;
        Ok(Loan { pool: Arc::clone(self), guarded: Some(guarded), level })
    }
}

/// A connection that returns to its pool.
pub(crate) struct Loan {
    pool: Arc<Readers>,
    guarded: Option<Guarded>,
    level: u64,
}

impl Loan {
    /// Like `query`, on a thread that may wait.
    pub(crate) fn query_in_turn<A: App>(
        &mut self,
        context: Context,
        query: A::Query,
    ) -> Result<Outcome<A>, StateError> {
        let pool = Arc::clone(&self.pool);
        if pool.is_pause_due.load(Relaxed) {
            let _alone = pool.running.write();
            (0..PAUSE_MS)
                .take_while(|_| pool.is_pause_due.load(Relaxed))
                .for_each(|_| thread::sleep(Duration::from_millis(1)));
            pool.is_pause_due.store(false, Relaxed);
        }
        let _running = pool.running.read();
        self.query::<A>(context, query)
    }

    pub(crate) fn query<A: App>(
        &mut self,
        context: Context,
        query: A::Query,
    ) -> Result<Outcome<A>, StateError> {
        let guarded = self.guarded.as_mut().expect("only `drop` takes the connection");
        guarded.run("BEGIN TRANSACTION quorate_records")?;
        let interruptions = Arc::clone(&self.pool.interruptions);
        let (start, before) = (Instant::now(), interruptions.load(Relaxed));
        let must_stop = move || start.elapsed() > A::QUERY_TIMEOUT || interruptions.load(Relaxed) != before;
        guarded.db.progress_handler(INSTRUCTIONS, Some(must_stop))?;
        let tx = Transaction::new(guarded, context, self.level, 0);
        let (outcome, failure) = (tx.call(|tx| A::query(tx, query)), tx.failure.into_inner());
        guarded.db.progress_handler(0, None::<fn() -> bool>)?;
        if !guarded.db.is_autocommit() {
            guarded.run("ROLLBACK TRANSACTION quorate_records")?;
        }
        failure.map_or(Ok(outcome), |error| Err(error.into()))
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        lock(&self.pool.idle).extend(self.guarded.take());
    }
}
