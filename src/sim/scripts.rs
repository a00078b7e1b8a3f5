//! Tests Lua scripts and pub/sub messages across failovers. These tests are part of [the simulation of the
//! whole server](super::server), so this module only re-exports its `run` function.

pub use super::server::run;
