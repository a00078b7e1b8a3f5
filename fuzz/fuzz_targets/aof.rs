//! Fuzzes the import of Redis append-only files (AOF).

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| quorate_driver::fuzz::aof(data));
