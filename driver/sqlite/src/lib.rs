//! A replicated SQLite. You write functions that take a transaction, under [`#[calls]`](calls). The leader runs a
//! command's function, and the log carries its SQL to the other nodes. Each command takes effect exactly once.
//!
//! **[The guide](https://docs.rs/quorate/latest/quorate/docs/database/)** explains migrations,
//! backups, damage, recovery and the limits.
//!
//! ```no_run
#![doc = include_str!("../examples/ledger.rs")]
//! ```
//!
//! The same [`Sqlite`] runs on `quorate-mio`, on `quorate-tokio` and in the test kit.
//!
//! | you want to | use |
//! | --- | --- |
//! | know which SQL a command may use | [`Transaction`] |
//! | create or change tables | [`#[calls(migrations = "…")]`](calls#migrations) |
//! | map rows to structs | [`from_row`] |
//! | end sessions and leases on time | [`App::next_deadline`], [`App::expire`], [`App::AFTER_OUTAGE`] |
//! | let callers follow the changes | [`Feed`] |
//! | read with existing code that takes a `&Connection` | the handle's `reader` |
//! | write the commands and the queries by hand | [`App`], [`Migration`] |
//! | add functions or collations | [`App::register`] |
//! | get a backup as an ordinary SQLite file | [`PlainBackup`] |
//! | found a cluster from such a file | [`export_file`] |
//!
//! # The source
//!
//! | file | job |
//! | --- | --- |
//! | `database.rs`, `shared.rs` | implement the node's traits: for its batches, and for all other threads |
//! | `writer.rs`, `writer/`, `readers.rs` | make each command atomic within its batch; run queries beside the commands |
//! | `database/internals.rs`, `timers.rs`, `script.rs` | run the commands that are not the program's: its hooks, and an operator's SQL |
//! | `transaction.rs`, `error.rs`, `migration.rs`, `drops.rs`, `feed.rs`, `rows.rs` | what `apply` and `query` work with |
//! | `transaction/rehearsal.rs`, `effects.rs` | record a command's statements at the leader, and run them again elsewhere |
//! | `folder.rs`, `space.rs`, `activity.rs` | tell the node which migrations are due, when the disk runs short, and that a long command is at work |
//! | `rules.rs`, `authorizer.rs`, `words.rs`, `dates.rs` | refuse the SQL that would make nodes differ |
//! | `functions.rs`, `calendar.rs` | replace the functions that would |
//! | `transaction/controls.rs`, `dumps.rs`, `vacuum.rs` | the statements that the crate runs in place of SQLite |
//! | `guard.rs`, `notes.rs` | a connection with its callbacks, and what those have seen |
//! | `source.rs`, `files.rs` | the files of a database, and the connections to them |
//! | `vfs.rs`, `checksums.rs`, `frames.rs` | verify each page that is read |
//! | `export.rs`, `import.rs`, `contents.rs` | copy, replace and hash a live database |
//! | `plain.rs`, `founding.rs`, `takeover.rs` | convert to and from ordinary files, with the records of their migrations |
//! | `tools.rs` | what the command line needs |

mod activity;
mod authorizer;
mod calendar;
mod checksums;
mod contents;
mod database;
mod dates;
#[cfg(doc)]
#[cfg(doctest)]
mod docs;
mod drops;
mod dumps;
mod effects;
mod error;
mod export;
mod feed;
mod files;
mod folder;
mod founding;
mod frames;
mod functions;
mod guard;
mod import;
mod migration;
mod notes;
mod plain;
mod readers;
mod rows;
mod rules;
mod script;
mod shared;
mod source;
mod space;
mod takeover;
mod timers;
mod tools;
mod transaction;
mod vacuum;
mod vfs;
mod words;
mod writer;

use std::time::Duration;

#[doc(inline)]
pub use quorate_macros::calls_in_sqlite as calls;
pub use rusqlite;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::database::{Sqlite, State};
pub use self::error::{Error, ErrorKind};
pub use self::feed::Feed;
pub use self::founding::export_file;
pub use self::migration::Migration;
pub use self::plain::PlainBackup;
pub use self::rows::from_row;
pub use self::transaction::{Read, Transaction, Write};

/// What only the code of `#[calls]` uses.
#[doc(hidden)]
pub mod internal {
    pub use quorate_core;

    pub use crate::folder::{File, Migrations};
}

/// Your commands and queries. Callers get a `Result<Self::Reply, Self::Error>`. [`#[calls]`](calls) implements this trait.
///
/// The functions have no `self`, because all state belongs in the database. Only the leader runs a command's function,
/// so that may read a clock, draw random numbers, and change with any release. [The
/// guide](https://docs.rs/quorate/latest/quorate/docs/database/#releases) has the three rules for releases.
pub trait App: 'static {
    /// The requests that change the database. They are written to the log.
    type Command: Serialize + DeserializeOwned + Clone + Send;
    /// The requests that only read the database.
    type Query: Serialize + DeserializeOwned;
    /// The result of a command or a query that has succeeded.
    type Reply: Serialize + DeserializeOwned;
    /// The result of one that has failed: [`Error`], `String`, or an enum of your own.
    type Error: Serialize + DeserializeOwned + From<Error>;

    /// The highest [feature level](Self::level) of any command that this build supports.
    const LEVEL: u64 = 0;

    /// What this was in release 0.2.0. The commands in the log of that release must be refused or run as they were then.
    #[doc(hidden)]
    const ALLOWS_RECURSION: bool = false;

    /// The number of SQLite's instructions after which a command is stopped, and fails. The default is enough to
    /// rewrite about 50 million rows, and takes up to a minute.
    ///
    /// A migration gets at least the default. The value in the leader's build counts, so bring a higher value to all
    /// nodes before the migration that needs it.
    const MAX_STEPS: u64 = activity::DEFAULT_STEPS;

    #[doc(hidden)]
    const MIGRATIONS: Option<internal::Migrations<Self>> = None;

    /// Whether only the process's own user may read the database. On Unix, each [`Sqlite::open`] then gives the directory the
    /// mode 0700, and its files 0600. With `false`, modes stay as they are.
    const IS_PRIVATE: bool = true;

    /// Whether each command begins with foreign keys on. A command can change that with `PRAGMA foreign_keys`.
    const FOREIGN_KEYS: bool = true;

    /// The time after which the SQL of a query is interrupted. Keep it below the timeout of a call.
    const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

    /// `false` spares each command the call of `next_deadline`.
    #[doc(hidden)]
    const HAS_DEADLINES: bool = true;

    /// Runs after a time in which no command could run, before the next [`expire`](Self::expire) and the next command. It
    /// gets the length of that time in milliseconds. Extend your leases by that much, because their holders could not renew
    /// them. Outages that follow each other may be reported as one. See
    /// [`Model::AFTER_OUTAGE`](quorate_core::Model::AFTER_OUTAGE).
    ///
    /// An error is handled as one of `expire`, and nothing expires until this function has succeeded.
    #[allow(clippy::type_complexity, reason = "an alias would hide the signature")]
    const AFTER_OUTAGE: Option<fn(&Transaction<'_>, u64) -> Result<(), Error>> = None;

    /// Returns the Unix time in milliseconds at which the first row expires. The leader calls this after each command,
    /// so let an index answer it. It can only read.
    ///
    /// # Errors
    ///
    /// An error is handled as one of [`expire`](Self::expire).
    fn next_deadline(tx: &Transaction<'_>) -> Result<Option<u64>, Error> {
        let _ = tx;
        Ok(None)
    }

    /// Removes the rows whose deadline is at or before the time of `tx`, which SQL has as `now_ms()`. This runs as a command
    /// of its own, soon after the [next deadline](Self::next_deadline), and before any command with a later time. A query
    /// may come first, so it should compare the time too.
    ///
    /// All writes wait for this function. If many rows can expire at once, remove some thousands in each call: it is called
    /// again while anything is overdue, and commands run in between.
    ///
    /// # Errors
    ///
    /// After an error or a panic, nothing is changed, and commands go on. The leader tries again at least once a second, and
    /// its health has a warning.
    fn expire(tx: &Transaction<'_>) -> Result<(), Error> {
        let _ = tx;
        Ok(())
    }

    /// Adds your functions and collations to a new connection, with `create_scalar_function`, `create_aggregate_function` and
    /// `create_collation`. Do nothing else with the connection.
    ///
    /// Their results must depend only on their arguments, and must never change, because indexes store them. Every
    /// node evaluates them, so give the commands that use a new function a [feature level](Self::level).
    ///
    /// # Errors
    ///
    /// An error keeps the database from opening.
    fn register(connection: &rusqlite::Connection) -> rusqlite::Result<()> {
        let _ = connection;
        Ok(())
    }

    /// Runs a command at the leader. If this returns an error or panics, the command changes nothing, and its caller
    /// gets the error.
    ///
    /// This call may be undone and repeated, as after a change of the leader, so have no effect outside the database.
    fn apply(tx: &Transaction<'_>, command: Self::Command) -> Result<Self::Reply, Self::Error>;

    /// Answers a query on one node, beside the commands. All of its statements see the same data.
    fn query(tx: &Transaction<'_>, query: Self::Query) -> Result<Self::Reply, Self::Error>;

    /// Returns the feature level that `command` requires, which for a migration is [its level](Migration::level). See
    /// [`Model::level`](quorate_core::Model::level).
    fn level(command: &Self::Command) -> u64 {
        let _ = command;
        0
    }
}

type Outcome<A> = Result<<A as App>::Reply, <A as App>::Error>;

/// The names of the database, its write-ahead log, its shared memory and its checksums within their directory.
const DATA: &str = "data.sqlite";
const WAL: &str = "data.sqlite-wal";
const MEMORY: &str = "data.sqlite-shm";
const CHECKSUMS: &str = "data.checksums";

/// Locks a mutex whose data no panic can leave half changed.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
