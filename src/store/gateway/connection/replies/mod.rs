//! Everything that a connection sends to its client, and the order in which it is sent.
//!
//! The node may answer requests in any order. Replies wait in the queue until all earlier replies are ready,
//! and then move to the output buffer, from which the driver writes them to the socket.
//!
//! * `queue.rs` puts replies into the order of their commands.
//! * `output.rs` buffers the bytes for the socket, and converts replies to RESP2.
//! * `chunks.rs` streams a long reply from the node, one chunk at a time.
//! * `notice.rs` handles messages between connections, and output that answers no command.
//! * `tracking.rs` sends invalidation messages for client-side caching.

pub(super) mod chunks;
pub(super) mod notice;
pub(super) mod output;
pub(super) mod queue;
pub(super) mod tracking;
