//! A command line with which operators work on a program's cluster from outside its processes.
//!
//! One line gives a program the subcommands `init`, `status`, `health`, `member`, `transfer`, `upgrade`, `align`,
//! `align-time`, `skip`, `backup`, `log`, `verify`, `restore` and `recover`. A program on SQLite also gets `sql` and `import`.
//! A program with many groups calls `mount_groups` instead.
//!
//! ```no_run
//! # #[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
//! # struct Shop;
//! # #[quorate_core::calls]
//! # impl Shop {}
//! quorate_cli::mount::<Shop>("  serve ID  run a node");
//! ```
//!
//! The first eight and `sql` reach the nodes through their doors, whose `Access` needs an
//! [`admin_token`](quorate_core::remote::Access::admin_token). The others read files, with the program's types. The crate
//! `quorate` has this crate as its module `cli`, and [its guide](https://docs.rs/quorate/latest/quorate/docs/) explains the
//! commands.
//!
//! # The source
//!
//! | files | purpose |
//! | --- | --- |
//! | `commands/` | the subcommands |
//! | `shell`, `arguments`, `flags` | failures, exit codes and the parser, which the server's command uses too |
//! | `output`, `text`, `json` | a file that is replaced atomically, a text file, and a string of JSON |
#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod internal;

#[allow(missing_docs, reason = "only `internal` exports this module")]
mod arguments;
#[cfg(feature = "mount")]
mod commands;
#[allow(missing_docs, reason = "only `internal` exports this module")]
mod flags;
#[allow(missing_docs, reason = "only `internal` exports this module")]
mod json;
#[allow(missing_docs, reason = "only `internal` exports this module")]
mod output;
#[allow(missing_docs, reason = "only `internal` exports this module")]
mod shell;
#[allow(missing_docs, reason = "only `internal` exports this module")]
mod text;

#[cfg(feature = "mount")]
pub use commands::{mount, mount_groups, mount_on_disk};
