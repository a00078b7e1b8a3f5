//! Runs the stored fuzzing corpus as ordinary tests, so that bugs found by a fuzzer stay fixed and can be
//! checked without a fuzzer.

#[path = "../corpus/mod.rs"]
#[macro_use]
mod corpus;

use quorate::sim::fuzz;

replay!("../../fuzz/corpus": acl_rules, cluster, connection, core_messages, decoders, recovery);
