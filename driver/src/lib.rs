//! Serves a replicated state machine to every Redis client: your own, or Quorate's key-value store.
//!
//! * **A whole program:** [`main`] has the command line of a service, from `dev` to `recover`.
//! * **Part of your program:** a [`Server`] runs one node on threads of its own, and a [`Handle`] calls it
//!   from threads and async functions.
//! * **The command `quorate`:** the key-value store. `cargo install --path driver` installs it.
//!
//! The library [`quorate`] decides, and this crate performs: sockets, files and clocks. The page "Your own
//! service" of its manual explains how to write, test, upgrade and operate one.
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
//! * `cli` (default): the command `quorate`, with its simulator and its benchmark. A service of your own
//!   needs neither.
//! * `lua` (part of `cli`): `EVAL` for the key-value store, by mlua. A program can link only one Lua, so leave
//!   it out beside one of your own.
//! * `tls` (part of `cli`): [TLS](TlsSettings) for clients, peers and tools, by rustls and aws-lc.
//!
//! # The source
//!
//! The data directory and its threads are in the crate `quorate-files`. Within this crate, a module imports only
//! from the rows below its own.
//!
//! | modules | purpose |
//! | --- | --- |
//! | `cli` | the command line: a file or folder for each subcommand |
//! | `server`, `tools` | a node as a value; and what runs outside a node: clients, local clusters, recovery |
//! | `event_loop` | the thread that steps the node and performs its actions; start reading here |
//! | `monitor`, `settings` | probes, metrics and reports to systemd; the table of settings and their sources |
//! | `handle`, `timed`, `lua` | calls from other threads; the timing of slow commands; the interpreter of scripts |
//! | `clients`, `peer` | connections of clients; links between nodes |
//! | `tls`, `net` | certificates and handshakes; listeners and slabs |
//! | `os`, `address` | clocks, signals and the log on standard error; `host:port` and lists of members |
//! | `flags` | parsers for the values of flags |
//!
//! # Versions
//!
//! Semantic versioning covers what this page lists, and the flags, commands and exit codes of the programs.
// One call in `clients/ring/queue.rs` is exempt.
#![deny(unsafe_code)]
// They panic when the reader has gone away, as in `quorate help | head -1`.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod address;
pub mod cli;
mod clients;
/// The data directory and its threads, under the names that they have had in this crate.
#[doc(hidden)]
pub mod disk {
    pub use quorate_files::{Files as Disk, directory_lock, job_lane, log_lane};
    pub(crate) use quorate_files::{SEGMENT_BYTES, history, sync_times};
}
#[doc(hidden)]
pub mod event_loop;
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
#[doc(hidden)]
pub mod peer;
#[cfg(all(test, feature = "cli"))]
mod reference;
mod server;
mod settings;
#[doc(hidden)]
pub mod timed;
mod tls;
mod tools;

#[doc(hidden)]
pub use self::{
    disk::{directory_lock, job_lane, log_lane},
    os::{signals, stderr},
    tools::node_info,
};
pub use cli::main;
pub use handle::{CallError, Facts, Handle, Pending};
pub use os::memory::await_memory_shortage;
pub use os::stderr::{LogFormat, LogLevel};
pub use quorate;
pub use quorate::app::{Answer, App, Call, Command, Refusal, Timer, packed};
pub use server::{Running, Server, ServerError};
pub use settings::Settings;
pub use tls::{AuthClients, PeerTlsMode, TlsFiles, TlsMode, TlsSettings};
pub use tools::{blocking_client, fleet};

/// The README's examples, as tests.
#[cfg(doctest)]
#[doc = include_str!("../../README.md")]
struct Readme;
