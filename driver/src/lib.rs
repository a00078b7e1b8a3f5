//! Serves a replicated state machine to any Redis client. The state machine can be your own, or Quorate's
//! key-value store. There are three ways to use this crate:
//!
//! * **As a whole program:** [`main`] provides the complete command line of a service, from `dev` to `recover`.
//! * **As a part of your program:** a [`Server`] runs one node on its own threads, and a [`Handle`] sends it
//!   commands from other threads and from async functions.
//! * **As the `quorate` command,** which runs the key-value store. Install it with
//!   `cargo install --path driver`.
//!
//! The library [`quorate`] contains the logic and does no I/O. This crate performs the I/O for it: sockets,
//! files and clocks. The page "Your own service" in the library's manual explains how to write, test, upgrade
//! and operate a service.
//!
//! ```no_run
//! use quorate_driver::{Answer, App, Call, Command};
//!
//! /// Counts visitors.
//! #[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
//! struct Visits(u64);
//!
//! impl App for Visits {
//!     const COMMANDS: &'static [Command<Self>] =
//!         &[Command::write("VISIT", 1, Self::visit), Command::read("VISITS", 1, Self::visits)];
//! }
//!
//! impl Visits {
//!     fn visit(&mut self, _: &Call<'_>) -> Answer {
//!         self.0 += 1;
//!         Ok(self.0.into())
//!     }
//!     fn visits(&self, _: &Call<'_>) -> Answer {
//!         Ok(self.0.into())
//!     }
//! }
//!
//! fn main() -> std::process::ExitCode {
//!     quorate_driver::main::<Visits>()
//! }
//! ```
//!
//! # Features
//!
//! * `cli` (default): the `quorate` command, with its simulator and its benchmark. Your own service does not
//!   need this feature.
//! * `lua` (enabled by `cli`): `EVAL` for the key-value store, using mlua. A program can link only one Lua
//!   interpreter, so disable this feature if your program already links one.
//! * `tls` (enabled by `cli`): [TLS](TlsSettings) for clients, peers and tools, using rustls and aws-lc.
//!
//! With the feature `lua`, your program's debug build needs `debug-assertions = false` under
//! `[profile.dev.package.lua-src]`. Otherwise Lua's own assertions abort the process when a `pcall` returns
//! about 20 values.
//!
//! # The source
//!
//! The data directory and the disk threads are in the crate `quorate-files`. Within this crate, a module
//! imports only modules from lower rows of this table. `main.rs` is the entry point of the `quorate` binary.
//!
//! | modules | purpose |
//! | --- | --- |
//! | `cli` | the command line: a file or folder for each subcommand |
//! | `server`, `tools` | starting and stopping a node; code that runs outside a node: clients, local clusters, recovery |
//! | `event_loop` | the thread that steps the node and performs its actions; start reading here |
//! | `monitor`, `settings` | probes, metrics and reports to systemd; the table of settings and their sources |
//! | `handle`, `timed`, `lua` | calls from other threads; the timing of slow commands; the Lua interpreter |
//! | `clients`, `peer` | client connections; links between nodes |
//! | `tls`, `acl_file`, `net` | certificates and handshakes; the file of users; listeners and slabs |
//! | `os`, `address` | clocks, signals and logging to standard error; parsers for `host:port` and member lists |
//! | `flags` | parsers for the values of flags |
//!
//! # Versions
//!
//! Semantic versioning covers the items that this page lists, and the flags, commands and exit codes of the
//! programs.
// Two system calls need unsafe code and allow it locally: in `clients/ring/queue.rs` and in
// `net/send_queue.rs`.
#![deny(unsafe_code)]
// `println!` and `eprintln!` panic when the reader of a pipe has exited, as in `quorate help | head -1`.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod acl_file;
mod address;
pub mod cli;
mod clients;
mod event_loop;
mod flags;
/// The bodies of the fuzz targets for this crate's parsers. See `quorate::sim::fuzz`.
#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod fuzz {
    pub use crate::cli::store::dump::fuzz::{aof, rdb, restore};
    pub use crate::lua::fuzz::{lua_cmsgpack, lua_patterns, lua_struct};
}
mod handle;
#[cfg(feature = "lua")]
mod lua;
mod monitor;
mod net;
mod os;
mod peer;
#[cfg(all(test, feature = "cli"))]
mod reference;
mod server;
mod settings;
mod timed;
mod tls;
mod tools;

pub use cli::main;
pub use handle::{CallError, Facts, Handle, Pending};
pub use os::memory::await_memory_shortage;
pub use os::stderr::{LogFormat, LogLevel};
pub use quorate;
pub use quorate::app::{Answer, App, Call, Command, Refusal, Timer, packed};
pub use server::{Running, Server, ServerError};
pub use settings::Settings;
pub use tls::{AuthClients, PeerTlsMode, TlsFiles, TlsMode, TlsSettings};
#[doc(hidden)]
pub use tools::node_info;
pub use tools::{blocking_client, fleet};

/// Runs the README's examples as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../README.md")]
#[doc = include_str!("../../src/docs/library/service.md")]
struct Readme;
