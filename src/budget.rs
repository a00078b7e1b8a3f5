//! What all clients together can make a node hold besides its data, in bytes.
//!
//! [The page on limits](crate::docs::limits) adds these budgets up, and says what a client gets beyond each. Those
//! of the log are [settings](crate::raft::Config), and so is the [work of a step](crate::node::Config::step_work).

/// The default for the buffers of all connections: see [`ClientMemory`](crate::gateway::ClientMemory).
pub const CLIENTS: usize = 256 << 20;

/// The commands that wait for their turn, of writes and of reads each. Further ones are refused.
pub(crate) const QUEUED: usize = 256 << 20;

/// With more than this of them, a node is [congested](crate::node::Node::is_congested).
pub(crate) const CONGESTED: usize = 32 << 20;

/// The blocked commands at a leader. Further ones are refused.
pub(crate) const BLOCKED: usize = 64 << 20;

/// The replies that all sessions keep. Beyond that, long ones are dropped. All nodes must agree on this number
/// and on the next, so both belong to cluster version 6.
pub(crate) const SESSION_BYTES: u64 = 64 << 20;

/// The number of those replies. Beyond it, sessions that keep many have to acknowledge some first.
pub(crate) const SESSION_REPLIES: usize = 256 << 10;
