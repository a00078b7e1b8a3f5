//! Runs the stored fuzzing corpus through the driver's parsers as ordinary tests, without a fuzzer.
#![cfg(feature = "cli")]

#[path = "../../tests/corpus/mod.rs"]
#[macro_use]
mod corpus;

use quorate_driver::fuzz;

replay!("../fuzz/corpus": aof, lua_cmsgpack, lua_patterns, lua_struct, rdb, restore);

/// Regression test: if Lua is built with its API checks, a `pcall` that returns this many values aborts the
/// process. The end of the workspace's `Cargo.toml` turns the checks off.
#[test]
fn lua_pcall_can_return_more_than_twenty_values() {
    fuzz::lua_cmsgpack(&[1; 30]);
}
