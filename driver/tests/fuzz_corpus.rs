//! Replays the corpus of the fuzzers for the driver's parsers.
#![cfg(feature = "cli")]

#[path = "../../tests/corpus/mod.rs"]
mod corpus;

use corpus::replay;
use quorate_driver::fuzz;

const CORPUS: &str = "../fuzz/corpus";

#[test]
fn aof() {
    replay(CORPUS, "aof", fuzz::aof);
}

#[test]
fn lua_cmsgpack() {
    replay(CORPUS, "lua_cmsgpack", fuzz::lua_cmsgpack);
}

#[test]
fn lua_patterns() {
    replay(CORPUS, "lua_patterns", fuzz::lua_patterns);
}

#[test]
fn lua_struct() {
    replay(CORPUS, "lua_struct", fuzz::lua_struct);
}

#[test]
fn rdb() {
    replay(CORPUS, "rdb", fuzz::rdb);
}

/// With Lua's API checks this aborts the process: see `lua-src` in the workspace's `Cargo.toml`.
#[test]
fn pcall_returns_more_than_twenty_values() {
    fuzz::lua_cmsgpack(&[1; 30]);
}

#[test]
fn restore() {
    replay(CORPUS, "restore", fuzz::restore);
}
