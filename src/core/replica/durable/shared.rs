//! What a node can do with a database beside its batches, if the database offers that. `quorate-sqlite` does.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::any::Any;
use core::fmt;

use bytes::Bytes;

use super::StateError;
use crate::raft::Version;
use crate::replica::{Context, Outcome, View};

/// The error of a database whose stored bytes are not those that it has written. The text says where.
///
/// Only this node has such damage, so a copy from the leader cures it (`node/repair/database.rs`). After it has found
/// damage, a database returns this error from [`records`](super::Durable::records) until it has imported a copy.
#[derive(Debug, Clone)]
pub struct Damaged(pub String);

impl fmt::Display for Damaged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the database is damaged: {}", self.0)
    }
}

impl core::error::Error for Damaged {}

/// The error of a database that cannot apply or commit an entry now, but is sound, for example because its disk is
/// full. The text says why, and what to do.
///
/// The node rolls the transaction back, goes on as a member, and tries again. The database reports the reason in its
/// [`Condition`].
#[derive(Debug, Clone)]
pub struct CannotApply(pub String);

impl fmt::Display for CannotApply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl core::error::Error for CannotApply {}

/// What a database says about itself.
#[derive(Debug, Clone, Default)]
pub struct Condition {
    /// The name and the version of the database's engine, on which the nodes should agree.
    pub engine: String,
    /// Each warning is the rest of a sentence that begins with the node.
    pub warnings: Vec<String>,
    /// The damage that any thread has found since the last import.
    pub damage: Option<Damaged>,
    /// Whether the open files were deleted. A [`sync`](super::Durable::sync) writes them again if it can.
    pub is_missing: bool,
    /// The size of the data, in bytes.
    pub bytes: Option<u64>,
    /// The number of migrations that have run, and their highest version.
    pub migration: Option<(u64, String)>,
}

/// A caller's closure, which gets a connection. It returns the delivery of its result, which the database runs only if
/// all that the closure has read was sound.
pub type ReadClosure = Box<dyn FnOnce(&dyn Any) -> Box<dyn FnOnce()> + Send>;

/// The side of a database that any thread may use, also during a batch or an import.
///
/// The [readers](crate::typed::Database::reader) of such a database always show its last commit, even after an import. So
/// the node keeps them, and a query that the last commit can answer does not wait for a batch.
pub trait SharedDatabase: Any + Send + Sync {
    /// Returns the condition of the database. Called once a second.
    fn check(&self) -> Condition;

    /// Verifies about a MiB from the position `from` on, which is 0 at first, and returns the next position. Damage ends
    /// the scrub, and the next [`check`](Self::check) reports it.
    fn scrub(&self, from: u64) -> Option<u64>;

    /// Returns a view of the last commit, of which only the [fingerprint](View::fingerprint) is taken. No batch runs during
    /// this call.
    fn freeze(&self) -> Option<Box<dyn View>>;

    /// Ends long fingerprints and waits soon, because the node stops or starts again. This must return at once.
    fn interrupt(&self);

    /// Returns a count that grows while a batch makes progress. This must return at once.
    fn steps(&self) -> u64 {
        0
    }

    /// Ends the running rehearsal soon, because the next batch rolls it back. This must return at once.
    fn interrupt_rehearsal(&self) {}

    /// Keeps `closure`, and returns the query that runs it. That query begins with [`CLOSURE`]. Dropping the result drops
    /// the closure too, unless it has begun.
    fn keep(&self, closure: ReadClosure) -> Box<dyn AsRef<[u8]> + Send + Sync>;

    /// Runs the closure that `query` stands for, unless it has run or was dropped.
    fn run(&self, context: Context, query: &[u8]) -> Result<(), StateError>;

    /// Returns the migrations that the program has built in, if it has any.
    fn setup(&self) -> Option<&dyn Setup> {
        None
    }

    /// Runs an operator's `sql` on the last commit, and returns the CBOR of an [`SqlReply`](crate::remote::admin::SqlReply).
    /// Returns `None` if the database has no SQL.
    fn query_sql(&self, context: Context, sql: &str) -> Option<Bytes> {
        let _ = (context, sql);
        None
    }

    /// Returns the [internal](crate::replica::timers::INTERNAL) command that runs an operator's `sql`, and has the same kind of reply.
    fn sql_command(&self, sql: &str) -> Option<Bytes> {
        let _ = sql;
        None
    }

    /// Returns whether this node's disk is nearly full. This must return at once.
    fn lacks_space(&self) -> bool {
        false
    }

    /// Says before each entry whether the log has ordered that no data be added, because some node lacks space.
    fn refuse_growth(&self, refuses: bool) {
        let _ = refuses;
    }
}

/// The commands with which a program brings its database up to date (`node/embedded/setup.rs`). Each must change nothing
/// if it comes again. No method may wait for the disk.
pub trait Setup {
    /// Returns the positions of the commands that the last commit lacks, and that the cluster's `version` allows, in the
    /// order in which they must run. The error says why the database does not fit this program.
    fn due(&self, version: Version) -> Result<Vec<usize>, String>;

    /// Returns the encoded command at the position `at`, for a cluster of this `version`.
    fn command(&self, at: usize, version: Version) -> Option<Bytes>;

    /// Returns the lowest feature level of the calls that may need the command at the position `at`.
    fn level(&self, at: usize) -> u64 {
        let _ = at;
        0
    }

    /// Returns the feature level of a caller's `command`.
    fn level_of(&self, command: &[u8]) -> u64 {
        let _ = command;
        0
    }

    /// Returns a sentence if that command's `outcome` is a failure that another attempt would meet too.
    fn failure(&self, at: usize, outcome: Outcome) -> Option<String>;

    /// Returns the error of a statement since the last call that was written for another schema. The test kit asks for
    /// this.
    fn take_misfit(&self) -> Option<String> {
        None
    }
}

/// The first byte of a query that stands for a closure. No CBOR value begins with this byte.
pub const CLOSURE: u8 = 0xff;
