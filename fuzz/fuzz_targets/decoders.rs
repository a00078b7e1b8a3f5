//! Fuzzes the parsers with arbitrary bytes. The first byte of the input selects the parser.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| quorate::sim::fuzz::decoders(data));
