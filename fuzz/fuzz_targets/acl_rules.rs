//! Fuzzes the rules of `ACL SETUSER`. Checks that rejected rules change nothing and that no password is ever
//! shown.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| quorate::sim::fuzz::acl_rules(data));
