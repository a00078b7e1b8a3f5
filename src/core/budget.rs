//! Memory and CPU budgets, which keep clients from exhausting a node.
//!
//! The constants limit how many bytes all clients together can make a node hold in addition to its data. The
//! manual's page on limits says what a client sees when a budget is exceeded. On a node with little memory, a
//! [`MemoryBudget`] (`budget/memory.rs`) scales the budgets down. `Work` measures how much CPU time a step has
//! used.
//!
//! The limits of the Raft log are [settings](crate::raft::Config) instead of constants, and so is the [work of
//! a step](crate::node::Config::step_work).
//!
//! A node works in short steps, so that its heartbeats leave in time. By default, one step applies entries for
//! about 2 ms, answers reads for 2 ms, and delivers messages for 8 ms. Before the step, the server's
//! connections share about 8 ms for starting their commands.

mod memory;
pub(crate) mod work;

pub(crate) use self::memory::EMPTY;
pub use self::memory::{MemoryBudget, Pressure};
pub(crate) use self::work::Work;

/// The number of bytes of recent log entries that stay in memory for lagging followers. If an eighth of the
/// state's size is larger, that amount is kept instead.
pub(crate) const LOG: usize = 32 << 20;

/// The bytes of committed entries that may wait to be applied at a follower. Beyond this the follower takes no
/// entries, and the leader sends them again later.
pub(crate) const UNAPPLIED: usize = 64 << 20;

/// The bytes by which a write may exceed a node's headroom while it runs, so that a node without any headroom
/// still takes small pops, transactions and scripts. They come out of the last sixteenth of the memory limit.
pub const SPARE: u64 = 4 << 20;

/// The default limit, in bytes, for the buffers of all client connections together. See `ClientMemory`.
///
/// The first 16 KiB of each connection do not count, and neither does one long request or reply. Each
/// subscription counts 384 bytes.
pub const CLIENTS: usize = 256 << 20;

/// The maximum total size of queued commands, in bytes. The limit applies separately to the write queue and to
/// the read queue. Commands beyond the limit are refused.
pub(crate) const QUEUED: usize = 256 << 20;

/// A node is [congested](crate::node::Node::is_congested) while its queued commands take more than this many
/// bytes.
///
/// The node then leaves further long commands in their sockets, because in the queue they would only use up
/// their timeout. Under critical pressure the limit is a sixteenth of this, and writes that are held congest too.
pub(crate) const CONGESTED: usize = 32 << 20;

/// The maximum memory, in bytes, for blocked commands (such as `BLPOP`) at a leader. Further blocking commands
/// are refused.
///
/// A blocked command counts its length, 256 bytes, and 64 bytes for each key that it names. In addition, each
/// distinct key counts its length and 256 bytes, however many commands wait for it. For example, each worker
/// that waits in `BLPOP jobs 0` counts about 340 bytes.
pub(crate) const BLOCKED: usize = 64 << 20;

/// The maximum bytes of replies that a leader builds for the blocked readers that one entry wakes up. Any
/// further readers run their read on their own nodes.
pub(crate) const WOKEN_READERS: usize = 16 << 20;

/// The maximum bytes of large replies in flight from the leader to one follower. Beyond this limit the follower
/// computes the replies itself, unless a snapshot makes it skip their entries.
///
/// The value is what a peer connection can buffer in addition to log entries, so it is not scaled down on nodes
/// with little memory.
///
/// More replies would get the connection closed, which could cost the leader its majority. If the follower lags
/// too far to compute a write's reply, its client gets `UNDETERMINED`.
pub(crate) const UNREAD_REPLIES: usize = 64 << 20;

/// The maximum total size, in bytes, of the replies that sessions cache for retries. Beyond this limit, large
/// replies are dropped. All nodes must agree on this value and on `SESSION_REPLIES`, so both are fixed by
/// cluster version 6.
pub(crate) const SESSION_BYTES: u64 = 64 << 20;

/// The bytes that all idempotency keys may count together with their replies, unless the catalog has another limit. Beyond the
/// limit, new keys are refused. Cluster version 12 fixes this value. It gives one user room for 1,000 keys a second for an hour,
/// with replies of 300 bytes.
pub(crate) const KEY_BYTES: u64 = 2 << 30;

/// The same limit at cluster version 11, where it cannot be changed.
pub(crate) const KEY_BYTES_OF_VERSION_11: u64 = 256 << 20;

/// The maximum number of replies that all sessions together cache for retries. Beyond this limit, a session
/// with many cached replies must acknowledge some of them first.
pub(crate) const SESSION_REPLIES: usize = 256 << 10;

/// A node stops accepting new entries while it holds more than this many bytes of undelivered pub/sub messages.
pub(crate) const MESSAGES_BEHIND: usize = 4 << 20;

/// The hard limit, in bytes, for undelivered pub/sub messages, not counting those of the largest entry. If
/// entries that are already in the log produce more, the node disconnects its subscribers.
///
/// A message counts its channel, its payload and 128 bytes. While a client subscribes to keyspace events, a
/// write is checked before it runs, as if every key that it names caused its events. The client's node makes
/// that check against its free memory, or the leader for a script. Another node keeps twice what it would admit
/// itself, and beyond that closes its subscribers.
pub(crate) const MESSAGES: usize = 64 << 20;

/// The maximum number of pub/sub messages from a single entry. A write that may publish more is refused. If one
/// still does, the node disconnects its subscribers, so a state machine need not keep further messages.
pub const MESSAGES_OF_ENTRY: usize = 2 << 20;

/// The maximum memory, in bytes, for the keys that clients cache (`CLIENT TRACKING`). Beyond this limit, some
/// keys are invalidated although they have not changed.
///
/// A tracked key counts its length and 96 bytes, for each client that caches it.
pub(crate) const TRACKED: usize = 64 << 20;
/// The bytes of outdated data that a node may keep alive for large replies that clients are still reading. If
/// the state is larger, the size of the state is the limit instead.
///
/// At the limit, the node gives up the oldest plain reads, because their clients can ask again. The node never
/// gives up a read that shares a log entry with a write, such as a pipeline of `LRANGE` and `LTRIM`: its reply
/// is the only copy of what the write has removed. If such replies alone exceed the limit, connections stop
/// putting reads into the same entry as writes. A node that pauses for the defragmenter gives up all plain reads.
pub(crate) const LONG_REPLIES: u64 = 64 << 20;

/// The number of bytes by which a cache may exceed `maxmemory` while eviction catches up. Beyond this margin,
/// writes fail with `OOM`. The value is part of the store's feature level 1.
pub const OVERDRAFT: u64 = 32 << 20;
