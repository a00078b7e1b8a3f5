//! Fuzzes the reader of Redis RDB files.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| quorate_driver::fuzz::rdb(data));
