//! What all connections of a server share.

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
use crate::replica::Usage;
use crate::time::Micros;

/// Facts about the process for INFO, CONFIG GET and CLIENT. The driver keeps them up to date.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Process {
    // The process.
    /// The process id.
    pub pid: u32,
    /// When the process started, on the monotonic clock.
    pub started: Micros,
    /// A random number that the driver draws at each start, for the `run_id` of INFO. Clients notice a restart by
    /// that, and in a container the process id and the monotonic clock begin alike each time.
    pub run_nonce: u128,
    /// The port for clients.
    pub port: u16,
    /// The commit of the build, or an empty string if it is unknown.
    pub commit: &'static str,
    /// The operating system, its release and the processor, as `uname` names them.
    pub os: alloc::string::String,
    /// The bytes of the machine's memory, or 0 if unknown.
    pub system_memory: u64,
    /// The settings of the server, by their names, for CONFIG GET.
    pub settings: alloc::sync::Arc<[(&'static str, alloc::string::String)]>,

    // What the driver can do.
    /// Whether the driver performs [`Action::Order`](super::Action::Order) and
    /// [`Action::Audit`](super::Action::Audit). Otherwise the commands that need it fail.
    pub takes_orders: bool,
    /// Whether the driver performs [`Action::Listen`](super::Action::Listen), and delivers messages.
    pub delivers: bool,
    /// Whether the driver performs [`Action::Observe`](super::Action::Observe) and
    /// [`Action::Tell`](super::Action::Tell).
    pub relays: bool,
    /// Whether the driver serves clients through `io_uring`.
    pub io_uring: bool,
    /// Whether the driver's last write to the log bypassed the page cache.
    pub direct_io: bool,

    // The node's state.
    /// The version of the cluster.
    pub version: Version,
    /// The highest cluster version that this build supports.
    pub can_do: Version,
    /// Whether the node is still reading its disk, [awaits its users](crate::node::Node::awaits_catalog), or replays the log
    /// of a sharded cluster. Data commands then fail with `LOADING`.
    pub loading: bool,
    /// Until this time they wait instead, because balancers are slower to notice a restart. A driver that sets it
    /// steps [`Event::Wake`](super::Event::Wake) on all connections when the loading ends.
    pub starting_until: Micros,
    /// Whether the node is [stranded](crate::node::Node::is_stranded). `PING` then fails, so that balancers drop it.
    pub stranded: bool,
    /// Whether the node is [cut off](crate::node::Node::is_cut_off). `PING` then fails, and connections that use data close. Step
    /// [`Event::Wake`](super::Event::Wake) on all of them when that begins.
    pub cut_off: bool,
    /// Set by a driver that is about to stop, and never cleared. Each connection then closes at a moment at which its
    /// client loses nothing. Step [`Event::Wake`](super::Event::Wake) on all of them after setting it.
    pub draining: bool,
    /// Whether the node's disk has no space for the log.
    pub disk_full: bool,
    /// The users.
    pub access: Access,
    /// The cluster's ceilings, if the node takes long requests.
    #[doc(hidden)]
    pub command_limits: Option<CommandLimits>,
    /// What the node has heard of the others.
    pub reports: alloc::sync::Arc<crate::node::Reports>,
    /// What the state machine uses.
    pub usage: Usage,

    // Statistics of clients.
    /// Connected clients.
    pub clients: u64,
    /// Those of them that wait in a blocking command.
    pub blocked_clients: usize,
    /// Connections accepted since the start.
    pub connections_received: u64,
    /// Connections that were refused.
    pub connections_refused: u64,
    /// Bytes read from clients.
    pub bytes_in: u64,
    /// Bytes written to clients.
    pub bytes_out: u64,
    /// The bytes that connections [use](super::ClientMemory::used) of their budget.
    pub client_bytes: usize,
    /// Connections that were closed because all together exceeded it.
    pub evicted_clients: u64,
    /// Subscribers that were closed because they read too slowly.
    pub slow_subscribers: u64,
    /// How many channels, patterns and shard channels have subscribers in the cluster.
    pub topics: [usize; 3],
    /// How much of [`MAX_TOPIC_BYTES`](crate::pubsub::MAX_TOPIC_BYTES) this node uses.
    pub topic_bytes: usize,
    /// The bytes of the replies that sessions keep.
    pub session_bytes: u64,
    /// The commands for which clients have waited long.
    pub slow_log: SlowLog,
    /// Statistics of the commands. Connections update them.
    pub command_stats: CommandStats,

    // Statistics of memory, processor and disk.
    /// Bytes of memory in use, or 0 if unknown.
    pub memory: u64,
    /// The most bytes of memory that were in use, or 0 if unknown.
    pub memory_peak: u64,
    /// The drops that wait for another thread, and those that it has done.
    pub discards: [u64; 2],
    /// How long the driver has worked and not waited for events, in microseconds.
    pub busy_us: u64,
    /// Processor time in the program, in microseconds.
    pub cpu_user_us: u64,
    /// Processor time in the kernel, in microseconds.
    pub cpu_system_us: u64,
    /// Number of `fdatasync` calls for the log since the start.
    pub log_syncs: u64,
    /// Total time of these calls, in microseconds.
    pub log_sync_us: u64,
    /// Time of the longest of these calls, in microseconds.
    pub log_sync_max_us: u64,

    // The gateway's own state, by concern.
    /// What the gateway has copied from the node after its last step.
    pub(super) node: NodeFacts,
    /// The conditions under which commands are refused before they reach the node.
    pub(super) guards: Guards,
    /// The place of this node's group in a sharded cluster.
    pub(super) sharding: shards::Sharding,
    /// The statistics that connections keep themselves.
    pub(super) counters: Counters,
    /// The scripts that the cluster knows, and the one that is running.
    pub(super) scripts: scripts::Scripts,
    /// The connections that run MONITOR, and the state of CLIENT PAUSE.
    pub(super) watchers: watchers::Watchers,
}

impl Process {
    /// Whether anybody wants to see or to hold each command.
    #[inline]
    pub(super) fn is_watched(&self, now: Micros) -> bool {
        self.watchers.are_active(now)
            || self.slow_log.takes_all()
            || self.loading | self.guards.is_guarded.get()
    }

    /// Whether the cluster may have users or passwords that are not in force on this node.
    pub(super) fn may_miss_users(&self) -> bool {
        self.loading || self.node.lacks_users
    }
}
