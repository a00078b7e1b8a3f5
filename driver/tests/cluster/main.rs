//! Integration tests of the `quorate` command and of nodes that run as real processes. All modules form one
//! test binary, so that they are linked only once.
//!
//! The tests run side by side. [`support`] has the rules that make this safe.
//!
//! * `bench`, `cli`, `commands`, `dumps`: `quorate bench`, usage errors, `demo` and `dev`, `import` and
//!   `export`.
//! * `faults`, `failovers`, `clocks`: crashes and bad input, leader changes, wrong wall clocks.
//! * `membership`, `recover`, `set_back`: membership changes, recovery from a lost majority, rolled-back data
//!   directories.
//! * `repair`: scrubs, and nodes that repair themselves.
//! * `large`, `long_replies`, `limits`: large commands, large replies, limits on clients.
//! * `databases`, `scripts`, `modes`: numbered databases, Lua scripts, standalone and Sentinel modes.
//! * `operate`: signals, system limits and health checks.
//! * `server`, `on_disk`: nodes embedded in the test process, with a state in memory or on disk.
//! * `tls`: TLS on the client and peer ports.

mod bench;
mod cli;
mod clocks;
mod commands;
mod databases;
mod dumps;
mod failovers;
mod faults;
mod large;
mod limits;
mod long_replies;
mod membership;
mod modes;
mod on_disk;
mod operate;
mod recover;
mod repair;
#[cfg(feature = "lua")]
mod scripts;
mod server;
mod set_back;
#[path = "../support/mod.rs"]
mod support;
#[cfg(feature = "tls")]
mod tls;
