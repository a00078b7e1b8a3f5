//! Fuzzes the pattern matching of Lua scripts, and compares its results with those of Lua's own matcher.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| quorate_driver::fuzz::lua_patterns(data));
