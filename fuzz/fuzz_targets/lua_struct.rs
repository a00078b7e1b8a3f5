//! Fuzzes `struct.pack` and `struct.unpack` of Lua scripts with arbitrary formats and data.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| quorate_driver::fuzz::lua_struct(data));
