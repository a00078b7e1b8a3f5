//! Fuzzes one Raft core with arbitrary events and peer messages, and checks its invariants.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| quorate_core::raft::testing::fuzz_messages(data));
