//! The command and its nodes as real processes. All these tests are one program, so that they are linked once.
//!
//! Each test begins with a [`support::Cluster`] or with [`support::Alone`], which make the tests take turns.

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
mod operate;
mod recover;
#[cfg(feature = "lua")]
mod scripts;
mod server;
mod set_back;
#[path = "../support/mod.rs"]
mod support;
#[cfg(feature = "tls")]
mod tls;
