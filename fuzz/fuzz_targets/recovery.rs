//! Fuzzes a node's recovery from a corrupted or arbitrary data directory.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| quorate::sim::fuzz::recovery(data));
