//! The driver's interface to the operating system.
//!
//! | file | purpose |
//! | --- | --- |
//! | `signals` | a node's signals: stop, reload and resume |
//! | `interrupt` | Ctrl-C handling for command-line tools |
//! | `wakeup` | wakes the event loop from another thread |
//! | `stderr` | the operator's log on standard error |
//! | `process` | CPU time, memory usage, the limit of open files, and random numbers |
//! | `memory` | the cgroup's memory limit, and a fast measurement of resident memory |
//! | `temporary` | temporary directories |
//!
//! The module `clock` is re-exported from `quorate-files`, and `json` and `text` from `quorate-cli`.

pub(crate) mod interrupt;
pub(crate) mod memory;
pub(crate) mod process;
pub mod signals;
pub mod stderr;
pub(crate) mod temporary;
pub(crate) mod wakeup;

pub(crate) use quorate_cli::internal::{json, text};
pub(crate) use quorate_files::internal::clock;
