//! The fuzz targets as plain functions, so that `cargo test` can run their corpus without a fuzzer.
//!
//! Each target takes arbitrary bytes and panics if a guarantee is violated. No input from a peer, a client or a
//! disk may make the process panic or break an invariant of the core.
//!
//! * `acl_rules.rs` fuzzes ACL rules.
//! * `cluster.rs` runs a whole simulated cluster with faults chosen by the input. One run takes a fuzzer about a
//!   second, so cargo-fuzz has no such target, and only the corpus is replayed.
//! * `connection.rs` fuzzes a client connection.
//! * `decoders.rs` fuzzes the parsers.
//! * `recovery.rs` fuzzes recovery from a data directory.
//! * `server.rs` is the fake server that `acl_rules.rs` and `connection.rs` use.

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

use crate::internal::Source;
use crate::script::Script;

/// An alias for [`Script::new`].
#[doc(hidden)]
pub fn script<'a>(sha: &'a [u8; 20], body: &'a [u8]) -> Script<'a> {
    Script::new(sha, body)
}
