//! Replays the fuzzers' corpus, so that what a fuzzer once found stays mended and everyone can run it.

#[macro_use]
mod corpus;

use quorate::sim::fuzz;

replay!("fuzz/corpus": acl_rules, cluster, connection, core_messages, decoders, recovery);
