//! Fuzzes a simulated cluster. The input is decoded into a schedule of faults, under which all guarantees must
//! hold.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| quorate::sim::fuzz::cluster(data));
