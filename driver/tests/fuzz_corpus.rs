//! Replays the corpus of the fuzzers for the driver's parsers.
#![cfg(feature = "cli")]

#[path = "../../tests/corpus/mod.rs"]
#[macro_use]
mod corpus;

use quorate_driver::fuzz;

replay!("../fuzz/corpus": aof, lua_cmsgpack, lua_patterns, lua_struct, rdb, restore);

/// With Lua's API checks this aborts the process: see the end of the workspace's `Cargo.toml`.
#[test]
fn pcall_returns_more_than_twenty_values() {
    fuzz::lua_cmsgpack(&[1; 30]);
}
