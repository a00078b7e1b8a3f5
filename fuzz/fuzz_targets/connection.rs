//! Fuzzes a client connection with arbitrary input. Replies must not depend on timing or on how the bytes are
//! split.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| quorate::sim::fuzz::connection(data));
