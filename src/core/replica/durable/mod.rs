//! A state machine that keeps itself on disk, such as a database.
//!
//! A state in memory is rebuilt at every start from a snapshot and the log. A database already has its data, so
//! it should go on where it was. But it must then know exactly which entries it holds, and the replica must
//! still have the replies that make a retry run only once. The replica therefore hands the database a few
//! *records* with each batch of commands: the log position, and the sessions that have changed. The database
//! stores them in the batch's own transaction. After any crash, data, position and replies belong together.
//!
//! Five rules keep the database and the log consistent, although they lose unsynced writes independently:
//!
//! 1. An entry is applied only after it is durable in this node's log. So the database is never ahead of the log.
//! 2. The log is cut only after the database has synced. So the database is never behind the log.
//! 3. A reply leaves only after the commit of its batch, unless the log has it (`../rehearsal/`). After any error, the
//!    node halts and nothing leaves. The exception is [`CannotApply`], after which the node rolls back and tries again.
//! 4. A leader's snapshot is imported only after the log has durably switched to its file, and the file stays
//!    until the import has synced. A start that finds the database behind such a file imports it again.
//! 5. A start compares the database's position and owner with the log, and refuses any other combination.
//!
//! A commit needs no fsync, because the log has made its commands durable. The sync of rule 2 is a *checkpoint*, which
//! lets the node delete old log without copying the database.
//!
//! All of the database's methods that may block run in disk jobs. The replica lends its state to such a job, as
//! it does to a heavy task (`heavy.rs`), and goes on with Raft meanwhile. Entries that commit during one batch
//! form the next batch, so a slow commit is shared by more commands.
//!
//! | file | content |
//! | --- | --- |
//! | `mod.rs` | the trait that a database implements |
//! | `jobs.rs`, `jobs/results.rs` | the replica's side: when a job is due, and what follows from its result |
//! | `batch.rs` | the job that runs queries, applies entries, commits and syncs |
//! | `readers.rs` | the jobs that run queries beside the batches |
//! | `shared.rs` | what a database may offer beside its batches: scrubs, fingerprints and closures |
//! | `records.rs` | the format of the records |
//! | `start.rs` | decides at a start whether the database fits the log |
//! | `export.rs` | the format of an exported database in a snapshot or a backup |
//! | `import.rs` | the job that replaces the database's content by a snapshot |
//! | `survivor.rs` | applies the rest of a log to the database of a stopped node |
//! | `unpack.rs` | finds the export in a backup, for any type of database |

mod batch;
mod export;
mod import;
mod jobs;
mod readers;
mod records;
mod shared;
mod start;
mod survivor;
mod unpack;

pub(crate) use batch::{Batch, Failure};
pub(crate) use export::Exported;
pub(super) use export::{Chunks, Sink};
pub(crate) use import::{Imported, Importer};
pub(super) use jobs::{BATCH_LEN, OnDisk};
pub(crate) use readers::{QUERY_LANES, Queries};
pub(crate) use records::Home;
pub(super) use records::unix_time_in;
pub use shared::{CLOSURE, CannotApply, Condition, Damaged, ReadClosure, Setup, SharedDatabase};
pub(crate) use start::{Handed, Misfit, Start};
pub use survivor::Survivor;
pub(crate) use unpack::Unpacker;

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::marker::PhantomData;

use super::erased::Erased;
use super::{Context, Rehearser, RestoreError, Restorer, StateMachine};

/// An error of a state on disk. The `?` operator converts any error into this type, and so does `"text".into()`.
pub type StateError = Box<dyn core::error::Error + Send + Sync>;

/// The content of a database at one moment, as a series of chunks. See [`Durable::export`].
pub type Export = Box<dyn Iterator<Item = Result<Vec<u8>, StateError>> + Send>;

/// A [`Reader`](crate::typed::Reader) that takes a query as bytes, and appends its reply.
pub type RawReader = Box<dyn FnMut(Context, &[u8], &mut Vec<u8>) -> Result<(), StateError> + Send>;

/// One step of replacing a database's content. See [`Durable::import`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Import<'a> {
    /// An import begins. Discard whatever an interrupted import has left.
    Begin,
    /// The next item of the [`Export`], with the same boundaries.
    Chunk(&'a [u8]),
    /// All chunks have arrived, and their checksum is right. From now on the database must have exactly the
    /// exported data.
    End,
}

/// The storage side of a state that keeps itself on disk, such as a database. With it, a restart applies nothing
/// twice, the log is cut without a copy of the state, and the state may be larger than memory.
///
/// For typed commands, also implement [`Database`](crate::typed::Database). For commands as bytes, implement
/// [`StateMachine`](super::StateMachine) as described below. Pass the opened state to
/// [`Node::open`](crate::node::Node::open), and test it with
/// [`check_durable`](crate::node::testing::check_durable).
///
/// # The calls
///
/// A node calls [`records`](Self::records) once at its start. Then it repeats this, on a thread other than its
/// own:
///
/// 1. Queries, outside any transaction.
/// 2. [`begin`](Self::begin), up to 1,024 commands, and [`commit`](Self::commit). Nodes split the same commands
///    into different batches, so no result may depend on where a batch ends.
/// 3. Now and then, [`sync`](Self::sync).
///
/// # Errors
///
/// An error means that this node's database has failed, for example because its disk is full. The node halts with
/// [`Fault::State`](crate::node::Fault::State), and sends no reply of that batch. Only a failed
/// [`export`](Self::export) does not halt it. A command that fails in the same way on every node, such as a
/// violated constraint, is no such error: give it a reply.
///
/// # Commands as bytes
///
/// A `StateMachine` that implements this trait differs from a state in memory in these ways:
///
/// * `empty` returns a placeholder without a database, which stands in while a job has the real state. The
///   placeholder gets no command and no query.
/// * `view` and `restorer` are not used. Return an empty `Vec<u8>` and a [`NoRestorer`].
/// * `apply`, `expire` and `query` cannot return an error, so they keep it for [`take_error`](Self::take_error).
/// * All its other methods may be called on the node's own thread, so they must not wait for the disk.
/// * Scripts, blocking commands, eviction and commands that are longer than a log entry are not available.
pub trait Durable {
    /// Returns all records that [`commit`](Self::commit) has stored, in any order. A new database has none.
    ///
    /// A node takes a database without records to be empty, and applies the log to it from the first entry.
    /// Return an error for a database that another program has filled.
    fn records(&self) -> Result<Vec<(u64, Vec<u8>)>, StateError>;

    /// Returns the directory of the state's files, so that a driver can refuse a tmpfs. The default is `None`.
    fn directory(&self) -> Option<&str> {
        None
    }

    /// Begins the transaction of a batch.
    fn begin(&mut self) -> Result<(), StateError>;

    /// Stores `records` in the open transaction, and commits it. A value replaces the record of its key, and
    /// `None` deletes that record if it exists. All keys are below 2⁶³.
    ///
    /// The commit must be atomic, but need not be durable. A crash may lose the latest commits since the last
    /// [`sync`](Self::sync), as long as each is lost whole and no later commit survives it.
    fn commit(&mut self, records: &[(u64, Option<Vec<u8>>)]) -> Result<(), StateError>;

    /// Ends the open transaction without any of its changes, because a command has panicked in it. Also restore whatever
    /// the batch has changed in memory, such as a digest. The commands before the panic then run again.
    ///
    /// The default returns an error. The command then still fails alone, but the node that has tried it halts.
    fn roll_back(&mut self) -> Result<(), StateError> {
        Err("the database does not implement Durable::roll_back".into())
    }

    /// Makes all commits and imports so far durable, including those of an earlier process. No transaction is
    /// open. The node deletes log entries after this has returned.
    fn sync(&mut self) -> Result<(), StateError>;

    /// Returns the data as of the last commit, for a follower that lags too far or for a backup. The export may
    /// include the records or leave them out.
    ///
    /// Another thread reads the export while later batches commit, and it must not show their changes. This
    /// method should only open a read transaction, and leave the copying to the iterator. Each chunk is held in
    /// memory, so about 1 MiB or less is a good size, and 1 GiB is the limit.
    ///
    /// After an error, the node logs it and tries again later. Halting would let one follower's need stop one
    /// leader after the other.
    ///
    /// The node drops the export between two chunks if its disk runs low on space. It cannot interrupt a call, so
    /// an export that writes a temporary file must count that file in [`export_len`](Self::export_len).
    fn export(&self) -> Result<Export, StateError>;

    /// Replaces all data by another node's [export](Self::export), in the steps of [`Import`]. No other method is
    /// called between `Begin` and `End`. Afterwards the node syncs, and rewrites all records.
    ///
    /// An import need not be atomic. If a crash interrupts it, the database must still open and return its
    /// records, whichever those are, and the node imports again.
    fn import(&mut self, step: Import<'_>) -> Result<(), StateError>;

    /// Estimates the length of an [export](Self::export) in bytes, so that a node begins no copy that cannot fit.
    fn export_len(&self) -> Option<u64> {
        None
    }

    /// Returns whether the open transaction should be committed without further commands, for example because it has
    /// taken long. Called after each entry. The answer need not be the same on all nodes.
    fn is_batch_full(&self) -> bool {
        false
    }

    /// Returns the [reader](crate::typed::Database::reader) of a typed database.
    #[doc(hidden)]
    fn raw_reader(&self) -> Result<Option<RawReader>, StateError> {
        Ok(None)
    }

    /// Returns the side of the database that any thread may use. This must return at once.
    #[doc(hidden)]
    fn shared_database(&self) -> Option<Arc<dyn SharedDatabase>> {
        None
    }

    /// Returns the side of a database whose commands run only at the leader.
    #[doc(hidden)]
    fn rehearser(&mut self) -> Option<&mut dyn Rehearser> {
        None
    }

    /// Returns the error of the last command or query, if the state machine has kept one. Called after each entry
    /// and each query. A [`Database`](crate::typed::Database) returns its errors directly, and needs no
    /// implementation.
    fn take_error(&mut self) -> Option<StateError> {
        None
    }
}

/// The restorer of a state that is [on disk](Durable), and so is never rebuilt in memory. It refuses every
/// snapshot.
pub struct NoRestorer<S>(PhantomData<fn() -> S>);

impl<S> Default for NoRestorer<S> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<S> fmt::Debug for NoRestorer<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NoRestorer")
    }
}

impl<S: 'static> Restorer for NoRestorer<S> {
    type State = S;

    fn push(&mut self, _: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }

    fn finish(self) -> Result<S, RestoreError> {
        Err(RestoreError::Malformed("this state is on disk, so only a node with its database can load it"))
    }
}

/// Ends a transaction that a rehearsal may have left open, before the database starts over. A database that is too
/// damaged for that has no transaction.
fn end_rehearsal(database: &mut dyn Durable) {
    if database.rehearser().is_some() {
        _ = database.roll_back();
    }
}

/// Gives access to the [`Durable`] side of a state. A replica has no such bound on its type, so it keeps these
/// two casts from the moment at which the bound was known.
pub(super) struct Casts<S> {
    shared: fn(&S) -> &dyn Durable,
    exclusive: fn(&mut S) -> &mut dyn Durable,
}

impl<S> Clone for Casts<S> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<S> Copy for Casts<S> {}

impl Casts<Erased> {
    fn erased<D: StateMachine + Durable>() -> Self {
        Self { shared: |state| state.get::<D>(), exclusive: |state| state.get_mut::<D>() }
    }
}

impl<S: Durable> Casts<S> {
    fn new() -> Self {
        Self { shared: |state| state, exclusive: |state| state }
    }
}
