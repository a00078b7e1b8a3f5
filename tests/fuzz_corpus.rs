//! Replays the fuzzers' corpus, so that what a fuzzer once found stays mended and everyone can run it.

mod corpus;

use corpus::replay;
use quorate::sim::fuzz;

const CORPUS: &str = "fuzz/corpus";

#[test]
fn acl_rules() {
    replay(CORPUS, "acl_rules", fuzz::acl_rules);
}

#[test]
fn cluster() {
    replay(CORPUS, "cluster", fuzz::cluster);
}

#[test]
fn connection() {
    replay(CORPUS, "connection", fuzz::connection);
}

#[test]
fn core_messages() {
    replay(CORPUS, "core_messages", fuzz::core_messages);
}

#[test]
fn decoders() {
    replay(CORPUS, "decoders", fuzz::decoders);
}

#[test]
fn recovery() {
    replay(CORPUS, "recovery", fuzz::recovery);
}
