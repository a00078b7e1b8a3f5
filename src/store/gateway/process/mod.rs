//! The state that all connections of a server share.
//!
//! A connection has no access to the node or to the operating system. The driver keeps the facts that
//! connections need in a `Process`, and lends it to each step by shared reference. The parts that connections
//! update themselves use `Cell` or `RefCell`.
//!
//! | file | purpose |
//! | --- | --- |
//! | `node_facts.rs` | copies facts from the node after each of its steps |
//! | `options.rs` | the node's settings that affect clients |
//! | `guards.rs` | the conditions under which commands are refused |
//! | `shards.rs` | this group's role in a sharded cluster |
//! | `scripts.rs` | the known script texts, and the running long scripts |
//! | `masters.rs` | the master names and channels of Sentinel mode |
//! | `watchers.rs` | the MONITOR clients, and the state of CLIENT PAUSE |
//! | `command_stats.rs` | call counts and latencies per command |
//! | `counters.rs` | other statistics that connections update |
//! | `slow_log.rs` | SLOWLOG |
//! | `waits.rs` | attributes a slow command's wait to a cause, for SLOWLOG and LATENCY |
//! | `stop.rs` | the stages of a graceful shutdown |

mod command_stats;
mod counters;
mod guards;
mod masters;
mod node_facts;
mod options;
mod scripts;
mod shards;
mod slow_log;
mod stop;
mod waits;
mod watchers;

pub use command_stats::{CommandStats, Totals};
pub(super) use masters::SWITCH_MASTER;
pub(crate) use masters::is_sentinel_channel;
pub use options::Options;
pub(super) use options::OutputLimit;
pub use slow_log::{SlowCommand, SlowLog};
pub use stop::{Stop, StopFacts, StopStage};
pub(super) use waits::{Cause, Clocks};

use self::counters::Counters;
use self::guards::Guards;
use self::node_facts::NodeFacts;
use super::acl::Access;
use crate::kv::CommandLimits;
use crate::raft::Version;
use crate::replica::redis::Usage;
use crate::time::Micros;

/// The state that all connections of a server share, including the facts that INFO, CONFIG GET and CLIENT
/// report.
///
/// The driver calls [`follow`](Self::follow) after each step of the node. Without that call, connections know nothing
/// of the cluster's users. A [`ClientMemory`](super::ClientMemory) keeps the memory of all connections within one budget.
///
/// # Stopping without errors for clients
///
/// 1. Step the node's `Drain`, and wait while [`Node::is_handing_over`](crate::node::Node::is_handing_over).
/// 2. Close the listeners, set [`draining`](Self::draining), and wake all connections.
/// 3. Wake all connections again when [`cut_off`](Self::cut_off) begins.
/// 4. Step `Kill` on the connections that are still open when the driver will wait no longer.
/// 5. Step the node's `Stop`.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Process {
    // Facts about the operating system process.
    /// The process id.
    pub pid: u32,
    /// When the process started, on the monotonic clock.
    pub started: Micros,
    /// A random number that the driver generates at each start, for the `run_id` field of INFO, by which
    /// clients detect a restart. The process id and the monotonic clock would not do, because in a container
    /// they can be the same at each start.
    pub run_nonce: u128,
    /// The TCP port on which the server accepts clients.
    pub port: u16,
    /// The git commit of this build, or an empty string if it is unknown.
    pub commit: &'static str,
    /// The operating system, its release and the CPU architecture, as `uname` reports them.
    pub os: alloc::string::String,
    /// The machine's total memory in bytes, or 0 if unknown.
    pub system_memory: u64,
    /// The server's settings as name-value pairs, for CONFIG GET.
    pub settings: alloc::sync::Arc<[(&'static str, alloc::string::String)]>,

    // The optional features that the driver supports.
    /// Whether the driver performs [`Action::Order`](super::Action::Order) and
    /// [`Action::Audit`](super::Action::Audit). If not, the commands that need a driver request fail.
    pub takes_orders: bool,
    /// Whether the driver performs [`Action::Listen`](super::Action::Listen), and delivers messages.
    pub delivers: bool,
    /// Whether the driver performs [`Action::Observe`](super::Action::Observe) and
    /// [`Action::Tell`](super::Action::Tell).
    pub relays: bool,
    /// Whether the driver serves clients through `io_uring`.
    pub io_uring: bool,
    /// Whether the driver's last write to the Raft log used direct I/O, bypassing the page cache.
    pub direct_io: bool,

    // The state of the Raft node and of the replicated store.
    /// The cluster version and feature level that are in effect.
    pub version: Version,
    /// The state's `OLDEST_LEVEL`. The node holds all requests back until the cluster has this feature level.
    pub(super) oldest_level: u64,
    /// The highest cluster version that this build supports.
    pub can_do: Version,
    /// Whether the node is still reading its disk, waits for the current
    /// users, or is replaying the log of a sharded cluster. Data commands
    /// then fail with `LOADING`.
    pub loading: bool,
    /// Until this time, commands wait for loading to finish instead of failing with `LOADING`, because load
    /// balancers take a while to notice a restart. A driver that sets this field must step
    /// [`Event::Wake`](super::Event::Wake) on all connections when loading ends.
    pub starting_until: Micros,
    /// Whether the node is stranded: it cannot reach a leader that other
    /// nodes can reach. `PING` then fails, so that load balancers stop using the node.
    pub stranded: bool,
    /// Whether the node is cut off: it has reached no leader for a long time.
    /// `PING` then fails, and connections that use data close. When this becomes true, step
    /// [`Event::Wake`](super::Event::Wake) on all connections.
    pub cut_off: bool,
    /// Set by a driver that is about to shut down, and never cleared. Each connection then closes at a moment
    /// when its client loses no reply. After setting it, step [`Event::Wake`](super::Event::Wake) on all
    /// connections.
    pub draining: bool,
    /// Whether the node's disk has no space for the log.
    pub disk_full: bool,
    /// The ACL users that are in effect on this node.
    pub access: Access,
    /// The cluster's limits on the size of commands and values, or `None` if this node does not support long
    /// requests.
    #[doc(hidden)]
    pub command_limits: Option<CommandLimits>,
    /// The latest health reports that this node has received from the other nodes.
    pub reports: alloc::sync::Arc<crate::node::Reports>,
    /// The memory usage of the state machine.
    pub usage: Usage,

    // Client statistics.
    /// The number of connected clients.
    pub clients: u64,
    /// The number of clients that are waiting in a blocking command.
    pub blocked_clients: usize,
    /// The number of connections accepted since the process started.
    pub connections_received: u64,
    /// The number of connections that were refused.
    pub connections_refused: u64,
    /// Bytes read from clients.
    pub bytes_in: u64,
    /// Bytes written to clients.
    pub bytes_out: u64,
    /// The number of bytes that connections [use](super::ClientMemory::used) of their shared memory budget.
    pub client_bytes: usize,
    /// The number of connections that were closed because all connections together exceeded their memory
    /// budget.
    pub evicted_clients: u64,
    /// The number of subscribers that were closed because they read too slowly.
    pub slow_subscribers: u64,
    /// How many channels, patterns and shard channels have subscribers in the cluster.
    pub topics: [usize; 3],
    /// The number of bytes that this node's subscriptions use, out of
    /// [`MAX_TOPIC_BYTES`](crate::redis::pubsub::MAX_TOPIC_BYTES).
    pub topic_bytes: usize,
    /// The total size of the replies that `ONCE` sessions store for retries, in bytes.
    pub session_bytes: u64,
    /// The log of slow commands, for SLOWLOG.
    pub slow_log: SlowLog,
    /// The call counts and latencies of each command. Connections update them.
    pub command_stats: CommandStats,

    // Memory, CPU and disk statistics.
    /// Bytes of memory in use, or 0 if unknown.
    pub memory: u64,
    /// The peak memory usage in bytes, or 0 if unknown.
    pub memory_peak: u64,
    /// The number of objects that are waiting to be freed on a background thread, and the number freed there so
    /// far (INFO's `lazyfree` fields).
    pub discards: [u64; 2],
    /// The total time that the driver has spent working rather than waiting for events, in microseconds.
    pub busy_us: u64,
    /// The CPU time spent in user mode, in microseconds.
    pub cpu_user_us: u64,
    /// The CPU time spent in the kernel, in microseconds.
    pub cpu_system_us: u64,
    /// Number of `fdatasync` calls for the log since the start.
    pub log_syncs: u64,
    /// The total duration of the log's `fdatasync` calls, in microseconds.
    pub log_sync_us: u64,
    /// The duration of the log's longest `fdatasync` call, in microseconds.
    pub log_sync_max_us: u64,

    // The gateway's private state, grouped by topic.
    /// The facts that were copied from the node after its last step.
    pub(super) node: NodeFacts,
    /// The conditions under which commands are refused before they reach the node.
    pub(super) guards: Guards,
    /// The role of this node's group in a sharded cluster.
    pub(super) sharding: shards::Sharding,
    /// The statistics that connections update themselves.
    pub(super) counters: Counters,
    /// The script texts that the cluster knows, and the long scripts that are running on this node.
    pub(super) scripts: scripts::Scripts,
    /// The connections that run MONITOR, and the state of CLIENT PAUSE.
    pub(super) watchers: watchers::Watchers,
}

impl Process {
    /// Returns whether commands must take the slow path, because something may need to see, delay or refuse
    /// each of them: MONITOR, CLIENT PAUSE, a slow log that records everything, loading, or an active admission
    /// guard.
    #[inline]
    pub(super) fn is_watched(&self, now: Micros) -> bool {
        self.watchers.are_active(now)
            || self.slow_log.takes_all()
            || self.loading | self.guards.is_guarded.get()
    }

    /// Returns whether the cluster may have users or passwords that this node has not applied yet.
    pub(super) fn may_miss_users(&self) -> bool {
        self.loading || self.node.lacks_users
    }
}
