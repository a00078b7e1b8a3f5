//! Fuzzes the fast path for CBOR. Checks that it reads the same values and writes the same bytes as ciborium.

#![no_main]

#[path = "../../driver/tokio/tests/values/reference.rs"]
mod reference;

libfuzzer_sys::fuzz_target!(|data: &[u8]| reference::compare_all(data));
