#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| quorate_core::raft::testing::fuzz_messages(data));
