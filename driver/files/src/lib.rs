//! Performs the disk operations of a [`Node`](quorate_core::node::Node) on real files, independently of any
//! async runtime.
//!
//! A node decides what to write and when to fsync, but does no I/O itself. Its safety depends on the code that
//! does: reporting a write as durable too early can lose acknowledged data. This crate provides that code. Both
//! `quorate-tokio` and the server use it, and so can a driver of your own.
//!
//! Durability is promised on Linux. On macOS and Windows, the crate is meant for development.
//!
//! * [`Files`] is a locked data directory. Its methods block, which suits a test or a simple driver.
//! * [`Lanes`] runs the same operations on background threads ("lanes"), so that a slow fsync never delays the
//!   node's heartbeats. Log writes that are queued together share one fsync, and snapshots are written in the
//!   background.
//!
//! This example runs a single-node cluster that writes to a real directory:
//!
//! ```
//! use quorate_core::node::{Action, Actions, Addresses, Config, Event, Node};
//! use quorate_core::raft::{DiskId, NodeId};
//! use quorate_core::replica::{Outcome, Request, testing::Tape};
//! use quorate_core::time::Now;
//! use quorate_files::{Files, Lanes};
//! use std::{task::Waker, thread, time::Duration, time::Instant};
//!
//! # let directory = tempfile::tempdir()?;
//! // A real driver passes a waker that wakes its event loop. This one polls every millisecond.
//! let mut lanes = Lanes::start(&Files::open(directory.path())?, Waker::noop())?;
//!
//! let founders = [(NodeId(1), Addresses { peer: "localhost:7200".into(), client: String::new() })];
//! let mut config = Config::new(NodeId(1), founders.into(), DiskId(7), 42).named("example");
//! config.segment_bytes = 1 << 20;
//! let (started, mut actions, mut events) = (Instant::now(), Actions::new(), Vec::new());
//! let mut node = Node::<Tape>::new(config, Now::new(0, 0), &mut actions)?;
//!
//! let mut write = Some(Event::request(1, Request::Write("hello".into())));
//! let outcome = 'done: loop {
//!     for action in actions.drain() {
//!         // The lanes take the actions for the disk, and give all others back.
//!         if let Some(Action::Reply { outcome, .. }) = lanes.perform(action) {
//!             break 'done outcome;
//!         }
//!     }
//!     thread::sleep(Duration::from_millis(1));
//!     lanes.collect(&node, &mut events);
//!     events.extend(write.take_if(|_| node.leads()).into_iter().chain([Event::Wake]));
//!     let now = Now::new(started.elapsed().as_micros() as u64, 0);
//!     node.step_into(now, events.drain(..), &mut actions);
//! };
//! assert_eq!(outcome, Outcome::Reply("1".into()));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Windows
//!
//! The format of the files is the same on Windows, but these things differ:
//!
//! * A node fsyncs its files, but skips the fsync of a directory if Windows refuses it. A power loss can then undo the
//!   creation or renaming of a file, and lose acknowledged writes.
//! * A program that holds a node's file open, such as a virus scanner, can make a rename or a removal fail, which may
//!   halt the node. Exclude the data directory from scans.
//! * New files inherit the permissions of their directory. On Unix, only their owner can read them.
//! * The error for a locked directory does not name the process that holds the lock.
//!
//! # The source
//!
//! | files | purpose |
//! | --- | --- |
//! | `lanes` | all disk threads behind one interface; start reading here |
//! | `lane`, `pool` | one queue of work; the threads that the queues of many nodes share |
//! | `log_lane`, `sync_times` | the thread that writes and fsyncs the log; its timing statistics |
//! | `log_disk`, `direct`, `page_cache` | how the log is written: in whole pages, with or without the page cache |
//! | `job_lane`, `pacer` | the threads for recovery, snapshots and spare segments; their throttling |
//! | `directory`, `directory_lock`, `errors` | single file operations; the lock file; conversion of OS errors |
//! | `layout` | finds the log in the directory of a node with a database |
//! | `space`, `reclaim`, `history` | frees the space of old files gradually; keeps old files for `recover --until` |
//! | `recovery` | founds a new cluster from the directories of stopped nodes |
//! | `clock` | a clock that keeps running while the machine is suspended |
//! | `advice` | knows whether messages should name the commands of a command line |
//! | `supervisor` | times the user's code, and catches the panics of queries |
//! | `sys` | the system calls that differ between Linux, other Unix systems and Windows |
#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod internal;

mod advice;
mod busy_poll;
mod descriptors;
mod direct;
mod directory;
mod errors;
#[allow(missing_docs, reason = "only `internal` exports this module")]
mod lane;
mod lanes;
mod layout;
mod log_disk;
mod pacer;
mod page_cache;
mod panics;
#[allow(missing_docs, reason = "only `internal` exports this module")]
mod pool;
mod reclaim;
mod space;
mod supervisor;
#[allow(missing_docs, reason = "only `internal` exports this module")]
mod sys;
#[cfg(test)]
mod test_waker;

// The following modules are public but hidden, because the server's driver needs them. That driver uses the
// components of `Lanes` individually, so that it can report on each component.
#[allow(missing_docs, reason = "only `internal` exports this module")]
mod clock;
mod directory_lock;
#[allow(missing_docs, reason = "only `internal` exports this module")]
mod history;
#[allow(missing_docs, reason = "only `internal` exports this module")]
mod job_lane;
#[allow(missing_docs, reason = "only `internal` exports this module")]
mod log_lane;
#[allow(missing_docs, reason = "only `internal` exports this module")]
mod recovery;
mod sync_times;

use std::io;
use std::path::Path;

use quorate_core::internal::LoggedStatement;
use quorate_core::replica::{Export, StateError};

#[doc(inline)]
pub use clock::Clock;
pub use directory::{Files, SEGMENT_BYTES};
#[doc(inline)]
pub use directory_lock::LockError;
pub use lanes::Lanes;
pub use supervisor::SUPERVISOR;

/// The stack of the threads that run the user's code. A program's main thread usually has as much.
#[doc(hidden)]
pub const STACK_BYTES: usize = 8 << 20;

/// A [`Database`](quorate_core::typed::Database) that needs only a directory, so that a driver's `start_on_disk` can open it.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is no database that can be opened in a directory",
    note = "for SQLite, write `Sqlite<{Self}>`; for a value in memory, call `start` or `mount`"
)]
pub trait FromDirectory: quorate_core::typed::Database + Sized {
    /// Opens the database in `directory`, and creates both if they are missing.
    ///
    /// # Errors
    ///
    /// The error is shown to the operator, so it should name the directory.
    fn from_directory(directory: &Path) -> Result<Self, StateError>;

    /// Reads an ordinary database file for the command `import`.
    #[doc(hidden)]
    fn export_plain(_path: &Path, _last_migration: Option<&str>) -> Result<Export, StateError> {
        Err(ONLY_SQLITE.into())
    }

    /// Writes a `backup` as an ordinary database file.
    #[doc(hidden)]
    fn save_plain(_path: &Path, _backup: &mut dyn io::Read) -> io::Result<()> {
        Err(io::Error::new(io::ErrorKind::Unsupported, ONLY_SQLITE))
    }

    /// Returns the records of the database in `directory`, as of any recent commit, and writes nothing.
    #[doc(hidden)]
    fn stored_records(_directory: &Path) -> Option<Vec<(u64, Vec<u8>)>> {
        None
    }

    /// Returns the statements in the `effects` of an encoded `command`.
    #[doc(hidden)]
    fn statements(_command: &[u8], _effects: &[u8]) -> Vec<LoggedStatement> {
        Vec::new()
    }
}

const ONLY_SQLITE: &str = "only a program on SQLite has ordinary database files, so nothing was done";
