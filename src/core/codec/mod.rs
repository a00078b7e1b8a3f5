//! Encodes and decodes the two network protocols: frames between nodes, and RESP between clients and nodes. The
//! codecs work on byte buffers and do no I/O.
//!
//! # The files
//!
//! * `input.rs` is the read buffer of a connection, which both protocols use.
//! * `frame.rs` splits the byte stream between two nodes into checksummed frames.
//! * `peer.rs` defines the messages that those frames carry, and `wire.rs` encodes them.
//! * `numbers.rs` is a fast CBOR codec for the integers of which the most frequent messages consist.
//! * `announcement.rs` adds the versions that a build supports to the handshake.
//! * `forward.rs` encodes client requests that are forwarded to the leader, and their outcomes.
//! * `subscribers.rs` encodes the reports that nodes exchange about their pub/sub subscribers.
//! * `vitals.rs` encodes the health reports of nodes.
//! * `resp/` parses and writes the Redis protocol.

pub mod announcement;
pub mod forward;
pub mod frame;
pub mod input;
mod numbers;
pub mod peer;
pub mod resp;
pub(crate) mod subscribers;
pub(crate) mod vitals;
mod wire;
