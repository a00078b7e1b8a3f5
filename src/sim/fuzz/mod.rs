//! The targets of the fuzzers as plain functions, so that `cargo test` can run their corpus without
//! a fuzzer.
//!
//! Each takes arbitrary bytes and panics if a promise is broken: no byte from a peer, a client or a
//! disk may panic the process or break an invariant of the core.

mod acl_rules;
mod cluster;
mod connection;
mod decoders;
mod recovery;
mod server;

pub use crate::raft::testing::fuzz_messages as core_messages;
pub use acl_rules::acl_rules;
pub use cluster::cluster;
pub use connection::connection;
pub use decoders::decoders;
pub use recovery::recovery;

use crate::raft::testing::Source;
use crate::script::Script;

/// The same as [`Script::new`].
#[doc(hidden)]
pub fn script<'a>(sha: &'a [u8; 20], body: &'a [u8]) -> Script<'a> {
    Script::new(sha, body)
}
