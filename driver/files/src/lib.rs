//! Performs the disk operations of a [`Node`](quorate_core::node::Node) on real files, for any runtime.
//!
//! A node decides what is written and when it is synced, but it opens no file. Its safety rests on the
//! code that does: a write that is reported too early can lose acknowledged data. This crate is that code.
//! Both ready drivers use it, `quorate-tokio` and the server's, and so can a driver of your own. It needs
//! Unix.
//!
//! * [`Files`] is a locked data directory. Its methods block, which suits a test or a simple driver.
//! * [`Lanes`] runs the same operations on threads, so that a slow fsync never stops the node's heartbeats.
//!   Log writes that wait together share one fsync, and snapshots are written in the background.
//!
//! A cluster of one node that writes to a real directory:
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
//! let founders = [(NodeId(1), Addresses { peer: "a:1".into(), client: "a:2".into() })];
//! let mut config = Config::new(NodeId(1), founders.into(), DiskId(7), 42);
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
//! # The source
//!
//! | files | purpose |
//! | --- | --- |
//! | `lanes` | the threads as one value; start reading here |
//! | `log_lane`, `sync_times` | the thread that writes and syncs the log; its measurements |
//! | `log_disk`, `direct`, `page_cache` | how the log is written: whole pages, with or without the page cache |
//! | `job_lane` | the threads for recovery, snapshots and spare segments |
//! | `directory`, `directory_lock`, `errors` | single operations; the lock; errors of the operating system |
//! | `space`, `history` | frees the space of old files slowly; keeps them for `recover --until` |
//! | `clock` | a clock that also runs while the machine is suspended |
#![forbid(unsafe_code)]

mod direct;
mod directory;
mod errors;
mod lanes;
mod log_disk;
mod page_cache;
mod space;

// The server's driver uses the parts of `Lanes` one by one, because it reports on each of them.
#[doc(hidden)]
pub mod clock;
#[doc(hidden)]
pub mod directory_lock;
#[doc(hidden)]
pub mod history;
#[doc(hidden)]
pub mod job_lane;
#[doc(hidden)]
pub mod log_lane;
#[doc(hidden)]
pub mod sync_times;

pub use directory::{Files, SEGMENT_BYTES};
#[doc(inline)]
pub use directory_lock::LockError;
pub use lanes::Lanes;

/// The text of a panic that was caught, such as one that [`Lanes::collect`] has passed on.
#[doc(hidden)]
pub fn panic_message(cause: &(dyn std::any::Any + Send)) -> String {
    let formatted = || cause.downcast_ref::<String>().map(String::as_str);
    cause.downcast_ref::<&str>().copied().or_else(formatted).unwrap_or("the panic has no message").into()
}
