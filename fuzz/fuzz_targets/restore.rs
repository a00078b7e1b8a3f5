//! Fuzzes the `RESTORE` command with arbitrary payloads that carry a valid checksum.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| quorate_driver::fuzz::restore(data));
