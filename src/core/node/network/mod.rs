//! The connections between nodes: whom to dial, whom to accept, and what arrives.
//!
//! | file | purpose |
//! | --- | --- |
//! | `links.rs` | the table of connections |
//! | `links/dials.rs` | when to dial a peer, and at which address |
//! | `handshake.rs` | runs the handshake; `belonging/` decides whom to accept |
//! | `peers.rs` | dispatches the messages of peers |
//! | `roster.rs` | keeps the table of peers in line with the membership |
//! | `silence.rs` | closes dead connections |
//! | `reach.rs` | finds out whether a node without a leader can expect to get a leader |
//! | `packing.rs` | caches encoded entries for the disk and for peers |
//! | `tests.rs` | tests with one node, whose peers they play |

pub(super) mod handshake;
pub(super) mod links;
pub(super) mod packing;
pub(super) mod peers;
pub(super) mod reach;
pub(super) mod roster;
pub(super) mod silence;
#[cfg(test)]
mod tests;
