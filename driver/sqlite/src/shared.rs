//! The side of a database that any thread may use: queries, closures, scrubs and warnings. It outlives each import.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorate_core::Context;
use quorate_core::bytes::Bytes;
use quorate_core::internal::{CLOSURE, Condition, Damaged, ReadClosure, SQL, Setup, SharedDatabase};
use quorate_core::replica::{StateError, View};
use rusqlite::Connection;

use crate::activity::Activity;
use crate::contents::Contents;
use crate::export::lengths;
use crate::files::Patience;
use crate::folder::Folder;
use crate::readers::{Loan, Readers};
use crate::space::Space;
use crate::{App, Error, ErrorKind, Outcome, Transaction, lock, migration, script};

type Closures = Arc<Mutex<BTreeMap<[u8; 9], ReadClosure>>>;

/// What a database is at the moment.
#[derive(Clone)]
pub(crate) enum State {
    Open(Arc<Readers>),
    /// The database could not be opened.
    Damaged(Damaged),
    Closed,
}

/// The troubles of which the database warns.
#[derive(Default)]
pub(crate) struct Warnings {
    pub(crate) has_long_wal: bool,
    /// Why the last `VACUUM` has failed.
    pub(crate) vacuum: Option<String>,
    /// Why the last batch could not be applied, and what to do.
    pub(crate) obstacle: Option<String>,
    /// The last trouble of a hook, and its time.
    pub(crate) timers: Option<(String, Instant)>,
}

/// The time for which a hook's trouble is shown. While it lasts, the leader meets it again each second.
const TROUBLE_SHOWN: Duration = Duration::from_secs(5);

pub(crate) struct Shared {
    state: Mutex<State>,
    pub(crate) warnings: Mutex<Warnings>,
    pub(crate) patience: Patience,
    pub(crate) folder: Option<Folder>,
    pub(crate) space: Space,
    pub(crate) activity: Arc<Activity>,
    /// Whether the log says that the cluster is short of space, as of the command that is being applied.
    pub(crate) refuses_growth: AtomicBool,
    timeout: Duration,
    closures: Closures,
    /// The numbers of closures begin at random, so that no other query names one by mistake.
    next_closure: AtomicU64,
}

impl Shared {
    pub(crate) fn new<A: App>() -> Arc<Self> {
        let (timeout, folder) = (A::QUERY_TIMEOUT, Folder::of::<A>());
        let (warnings, patience, closures, space, refuses_growth) = Default::default();
        let (state, next_closure) = (Mutex::new(State::Closed), RandomState::new().hash_one(0).into());
        Arc::new(Self {
            state,
            warnings,
            patience,
            folder,
            space,
            activity: Arc::default(),
            refuses_growth,
            timeout,
            closures,
            next_closure,
        })
    }

    pub(crate) fn set(&self, state: State) {
        let old = std::mem::replace(&mut *lock(&self.state), state);
        if let State::Open(readers) = old {
            readers.close();
        }
    }

    fn readers(&self) -> Result<Option<Arc<Readers>>, Damaged> {
        match lock(&self.state).clone() {
            State::Open(readers) => Ok(Some(readers)),
            State::Damaged(damage) => Err(damage),
            State::Closed => Ok(None),
        }
    }

    /// Returns the damage that any thread has found.
    pub(crate) fn damage(&self) -> Result<(), Damaged> {
        self.readers()?.map_or(Ok(()), |it| it.source.checksums.check())
    }

    /// Calls `read` with a connection. The inner error says why none is to be had, which is no failure of the database.
    fn lend<T>(
        &self,
        waits: bool,
        read: impl FnOnce(Loan) -> Result<T, StateError>,
    ) -> Result<Result<T, String>, StateError> {
        let Some(readers) = self.readers()? else { return Ok(Err("the database is closed".into())) };
        let _turn = waits.then(|| readers.take_turn());
        match readers.begin() {
            Ok(loan) => read(loan).map(Ok),
            Err(error) => Ok(readers.source.checksums.check().map(|()| Err(error.to_string()))?),
        }
    }

    /// Calls `read` with a connection. Returns `None` if there is none, or if a statement was interrupted, because `read`
    /// may have ignored that and seen only a part of its rows.
    pub(crate) fn read_with<T>(
        &self,
        context: Context,
        read: impl FnOnce(&Connection) -> T,
    ) -> Result<Option<T>, StateError> {
        let read = |loan: Loan| {
            loan.read(context, self.timeout, |tx| {
                tx.guarded.notes().begin(context);
                read(&tx.guarded.db)
            })
        };
        Ok(self
            .lend(true, read)?
            .ok()
            .and_then(|(result, is_interrupted)| (!is_interrupted).then_some(result)))
    }

    pub(crate) fn note_misfit(&self, misfit: Option<String>) {
        if let Some((folder, misfit)) = self.folder.as_ref().zip(misfit) {
            folder.note_misfit(misfit);
        }
    }

    /// Answers a query. `waits` says whether this thread may take part in a pause of the queries.
    pub(crate) fn query<A: App>(
        &self,
        context: Context,
        query: A::Query,
        waits: bool,
    ) -> Result<Outcome<A>, StateError> {
        let run = |tx: &Transaction<'_>| {
            let outcome = tx.call(|tx| A::query(tx, query));
            self.note_misfit(tx.misfit.take());
            outcome
        };
        let answer = self.lend(waits, |loan| loan.read(context, self.timeout, run))?;
        Ok(match answer {
            Ok((outcome, _)) => outcome,
            Err(why) => {
                Err(Error::new(ErrorKind::Interrupted, format!("the query was not run: {why}")).into())
            }
        })
    }
}

/// A closure that waits for its query.
struct Kept {
    query: [u8; 9],
    closures: Closures,
}

impl AsRef<[u8]> for Kept {
    fn as_ref(&self) -> &[u8] {
        &self.query
    }
}

impl Drop for Kept {
    fn drop(&mut self) {
        // The closure may own the last handle to its node, so it is dropped without the lock.
        let closure = lock(&self.closures).remove(&self.query);
        drop(closure);
    }
}

impl SharedDatabase for Shared {
    fn check(&self) -> Condition {
        if let Ok(Some(readers)) = self.readers() {
            self.space.measure(&readers.source.directory, || None);
        }
        let is_missing = self.readers().is_ok_and(|it| it.is_some_and(|it| it.source.is_gone()));
        let measure = |loan: Loan| Ok((lengths(&loan.db)?.1, migration::records(&loan)?));
        let (bytes, records) = self.lend(false, measure).ok().and_then(Result::ok).unzip();
        let migration = records.and_then(|all| {
            let versions = all.iter().map(|it| it.version.clone().unwrap_or_else(|| it.number.to_string()));
            let highest =
                versions.max_by_key(|it| Vec::from_iter(it.split('.').map(|it| it.parse::<u128>().ok())));
            Some((all.len() as u64, highest?))
        });
        let (troubles, mut warnings) = (lock(&self.warnings), Vec::new());
        if troubles.has_long_wal {
            warnings.push(
                "has a long write-ahead log, because a reader does not end its transaction; look for another program \
                 that has the database open, or for a slow backup"
                    .into(),
            );
        }
        warnings.extend(
            troubles.vacuum.iter().map(|why| format!("has skipped a VACUUM: {why}; then send it again")),
        );
        warnings.extend(troubles.obstacle.clone());
        warnings.extend(troubles.timers.clone().filter(|it| it.1.elapsed() < TROUBLE_SHOWN).map(|it| it.0));
        Condition {
            engine: format!("SQLite {}", rusqlite::version()),
            warnings,
            damage: self.damage().err(),
            is_missing,
            bytes,
            migration,
        }
    }

    fn scrub(&self, from: u64) -> Option<u64> {
        self.readers().ok()??.source.checksums.scrub(from).ok()?
    }

    fn freeze(&self) -> Option<Box<dyn View>> {
        let contents = self.lend(false, |loan| Ok(Contents::of(loan)?)).ok()?.ok()?;
        Some(Box::new(contents))
    }

    fn interrupt(&self) {
        self.patience.set(false);
        if let Ok(Some(readers)) = self.readers() {
            readers.cancellations.fetch_add(1, Relaxed);
        }
    }

    fn steps(&self) -> u64 {
        self.activity.total()
    }

    fn interrupt_rehearsal(&self) {
        self.activity.set_abandoned(true);
    }

    fn keep(&self, closure: ReadClosure) -> Box<dyn AsRef<[u8]> + Send + Sync> {
        let mut query = [CLOSURE; 9];
        query[1..].copy_from_slice(&self.next_closure.fetch_add(1, Relaxed).to_le_bytes());
        lock(&self.closures).insert(query, closure);
        Box::new(Kept { query, closures: Arc::clone(&self.closures) })
    }

    fn run(&self, context: Context, query: &[u8]) -> Result<(), StateError> {
        let Some(closure) = lock(&self.closures).remove(query) else { return Ok(()) };
        if let Some(deliver) = self.read_with(context, |db| closure(db))? {
            deliver();
        }
        Ok(())
    }

    fn setup(&self) -> Option<&dyn Setup> {
        self.folder.as_ref().map(|it| it as _)
    }

    fn query_sql(&self, context: Context, sql: &str) -> Option<Bytes> {
        let read = |loan: Loan| loan.read(context, self.timeout, |tx| tx.call(|tx| script::run(tx, sql)));
        let answer = self.lend(true, read).unwrap_or_else(|error| Err(error.to_string()));
        let mut reply = Vec::new();
        script::write_reply(&answer.map_err(Error::from).and_then(|it| it.0), &mut reply);
        Some(reply.into())
    }

    fn sql_command(&self, sql: &str) -> Option<Bytes> {
        Some([SQL, sql.as_bytes()].concat().into())
    }

    fn lacks_space(&self) -> bool {
        self.space.is_short()
    }

    fn refuse_growth(&self, refuses: bool) {
        self.refuses_growth.store(refuses, Relaxed);
    }
}
