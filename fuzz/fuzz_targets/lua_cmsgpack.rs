//! Fuzzes the `cmsgpack` library of Lua scripts, by unpacking the input as MessagePack and packing it again.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| quorate_driver::fuzz::lua_cmsgpack(data));
