//! Encodes and decodes the frames between nodes. The codecs work on byte buffers and do no I/O.
//!
//! # The files
//!
//! * `frame.rs` splits the byte stream between two nodes into checksummed frames.
//! * `peer.rs` defines the messages that those frames carry, and `wire.rs` encodes them.
//! * `numbers.rs` is a fast CBOR codec for the integers of which the most frequent messages consist.
//! * `announcement.rs` adds the versions that a build supports to the handshake.
//! * `card.rs` has what a handshake says about a node's cluster and settings.
//! * `forward.rs` encodes client requests that are forwarded to the leader, and their outcomes.
//! * `letter.rs` has the messages with which nodes join, leave and change their cluster.
//! * `vitals.rs` encodes the health reports of nodes.

pub(crate) mod announcement;
pub(crate) mod card;
pub(crate) mod forward;
pub mod frame;
pub(crate) mod letter;
mod numbers;
pub(crate) mod peer;
pub(crate) mod vitals;
mod wire;

#[cfg(test)]
mod golden_tests;
