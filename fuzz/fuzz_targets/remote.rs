//! Fuzzes both sides of the protocol for remote clients.
#![no_main]

libfuzzer_sys::fuzz_target!(|moves: &[u8]| quorate_core::internal::fuzz::play(moves));
