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
//! # Versions
//!
//! Semantic versioning covers what this page lists, and the flags, commands and exit codes of the programs.
// One call in `ring/queue.rs` is exempt.
#![deny(unsafe_code)]
// They panic when the reader has gone away, as in `quorate help | head -1`.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod address;
mod alarm;
mod appetite;
mod backups;
mod bell;
pub mod blocking_client;
mod busy_poll;
pub mod cli;
mod clients;
mod clock;
mod connector;
mod direct;
#[doc(hidden)]
pub mod directory_lock;
#[doc(hidden)]
pub mod disk;
#[doc(hidden)]
pub mod event_loop;
mod farewells;
mod flags;
pub mod fleet;
/// The bodies of the fuzz targets for this crate's parsers. See `quorate::sim::fuzz`.
#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod fuzz {
    pub use crate::cli::store::dump::fuzz::{aof, rdb};
    pub use crate::lua::fuzz::{lua_cmsgpack, lua_patterns, lua_struct};
}
mod handle;
mod http;
#[doc(hidden)]
pub mod job_lane;
mod json;
mod listener;
mod log_disk;
#[doc(hidden)]
pub mod log_lane;
#[cfg(feature = "lua")]
mod lua;
mod mailbox;
#[doc(hidden)]
pub mod node_info;
mod notify;
mod page_cache;
#[doc(hidden)]
pub mod peer;
mod process;
mod resolver;
mod ring;
mod scripts;
mod server;
mod settings;
#[doc(hidden)]
pub mod signals;
mod sleeper;
mod slots;
mod sources;
#[doc(hidden)]
pub mod stderr;
mod survivor;
#[cfg(test)]
mod testing;
mod text;
#[doc(hidden)]
pub mod timed;
mod tls;
mod work_list;

pub use cli::main;
pub use handle::{CallError, Facts, Handle, Pending};
pub use quorate;
pub use quorate::app::{Answer, App, Call, Command, Refusal, Timer, packed};
pub use server::{Running, Server, ServerError};
pub use settings::Settings;
pub use stderr::{LogFormat, LogLevel};
pub use tls::{AuthClients, PeerTlsMode, TlsFiles, TlsMode, TlsSettings};

/// The README's examples, as tests.
#[cfg(doctest)]
#[doc = include_str!("../../README.md")]
struct Readme;
