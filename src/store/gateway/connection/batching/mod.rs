//! Sends several commands to the node as one request.
//!
//! Batching lets many commands share one log entry or one read round trip. It happens implicitly for pipelines,
//! and explicitly for transactions.
//!
//! * `pipeline.rs` joins consecutive short commands, and splits the reply among them.
//! * `mixed.rs` sends reads through the Raft log with neighbouring writes, so that neither waits for the other.
//! * `transaction.rs` queues the commands between MULTI and EXEC, and builds their request.
//! * `watch.rs` fetches the key versions that WATCH makes EXEC check.
//! * `assembly.rs` builds the reply to EXEC from the node's replies and the gateway's own.

pub(super) mod assembly;
pub(super) mod mixed;
pub(super) mod pipeline;
pub(super) mod transaction;
pub(super) mod watch;
