//! What all connections of a server share.

mod command_stats;
mod masters;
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

use super::acl::Access;
use crate::budget::{Allowance, Pressure};
use crate::kv::Ceilings;
use crate::node::Node;
use crate::raft::Version;
use crate::replica::{StateMachine, Usage};
use crate::shard::{Callers, Table};
use crate::time::Micros;

/// Facts about the process for INFO, CONFIG GET and CLIENT. The driver keeps them up to date.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Process {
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
    /// The version of the cluster.
    pub version: Version,
    /// The highest cluster version that this build supports.
    pub can_do: Version,
    /// Whether the node is still reading its disk, [awaits its users](Node::awaits_catalog), or replays the log
    /// of a sharded cluster. Data commands then fail with `LOADING`.
    pub loading: bool,
    /// Until this time they wait instead, because balancers are slower to notice a restart. A driver that sets it
    /// steps [`Event::Wake`](super::Event::Wake) on all connections when the loading ends.
    pub starting_until: Micros,
    /// Whether the node waits to be added to a cluster, whose users it does not know yet.
    pub(crate) lacks_users: bool,
    /// Whether the node is [stranded](Node::is_stranded). `PING` then fails, so that balancers drop it.
    pub stranded: bool,
    /// Whether the node is [cut off](Node::is_cut_off). `PING` then fails, and connections that use data close. Step
    /// [`Event::Wake`](super::Event::Wake) on all of them when that begins.
    pub cut_off: bool,
    /// Set by a driver that is about to stop, and never cleared. Each connection then closes at a moment at which its
    /// client loses nothing. Step [`Event::Wake`](super::Event::Wake) on all of them after setting it.
    pub draining: bool,
    /// Whether the node leads.
    pub(super) leads: bool,
    /// Whether long replies that cannot be given up keep more old data than their budget allows.
    pub(super) keeps_old_data: bool,
    /// Whether the node's disk has no space for the log.
    pub disk_full: bool,
    /// Connected clients.
    pub clients: u64,
    /// Those of them that wait in a blocking command.
    pub blocked_clients: usize,
    /// Connections accepted since the start.
    pub connections_received: u64,
    /// Bytes of memory in use, or 0 if unknown.
    pub memory: u64,
    /// Number of `fdatasync` calls for the log since the start.
    pub log_syncs: u64,
    /// Total time of these calls, in microseconds.
    pub log_sync_us: u64,
    /// Time of the longest of these calls, in microseconds.
    pub log_sync_max_us: u64,
    /// Whether the driver serves clients through `io_uring`.
    pub io_uring: bool,
    /// Whether the driver's last write to the log bypassed the page cache.
    pub direct_io: bool,
    /// The commands for which clients have waited long.
    pub slow_log: SlowLog,
    /// Statistics of the commands. Connections update them.
    pub command_stats: CommandStats,
    /// The settings of the server, by their names, for CONFIG GET.
    pub settings: alloc::sync::Arc<[(&'static str, alloc::string::String)]>,
    /// The users.
    pub access: Access,
    /// Whether the driver performs [`Action::Order`](super::Action::Order) and
    /// [`Action::Audit`](super::Action::Audit). Otherwise the commands that need it fail.
    pub takes_orders: bool,
    /// Whether the driver performs [`Action::Listen`](super::Action::Listen), and delivers messages.
    pub delivers: bool,
    /// Whether the driver performs [`Action::Observe`](super::Action::Observe) and
    /// [`Action::Tell`](super::Action::Tell).
    pub relays: bool,
    /// The cluster's ceilings, if the node takes long requests.
    #[doc(hidden)]
    pub ceilings: Option<Ceilings>,
    pub(super) ceilings_of: crate::raft::LogId,
    pub(super) asked_names: masters::AskedNames,
    pub(super) options: Options,
    pub(super) scripts: scripts::Scripts,
    /// Whether an option may refuse any command.
    pub(super) is_guarded: core::cell::Cell<bool>,
    /// The table of a sharded cluster, and whether this is a restored or a replaced copy of its group.
    pub(super) shards: Option<alloc::sync::Arc<Table>>,
    pub(super) is_stray: bool,
    /// Whether the group is such a copy, or was removed. Other groups exchange no messages with it.
    pub(super) is_retired: bool,
    /// The groups that have called this node.
    pub(super) callers: core::cell::RefCell<Callers>,
    /// Whether the store has had a key since the start, while it had no table.
    pub(super) has_had_keys: bool,
    /// The commit index with which the node started.
    pub(super) replay_end: Option<crate::raft::LogIndex>,
    /// Whether the table is from before that index. It may then name groups that are long gone.
    pub(super) has_old_table: bool,
    pub(super) allowance: Allowance,
    /// A node that is at its limit of memory. Commands that add data are refused meanwhile.
    pub(super) lacks_memory: Option<crate::raft::NodeId>,
    /// Each connection that watches keys holds a clone.
    pub(super) watching: alloc::sync::Arc<()>,
    /// The connections with subscriptions, and the keys for which commands wait at this leader.
    pub(super) listeners: [usize; 2],
    pub(super) expired_fields: u64,
    /// Other clients than subscribers that were closed because they read too slowly.
    pub(super) slow_readers: core::cell::Cell<u64>,
    /// The bytes of the machine's memory, or 0 if unknown.
    pub system_memory: u64,
    /// The drops that wait for another thread, and those that it has done.
    pub discards: [u64; 2],
    pub(super) watchers: watchers::Watchers,
    /// The connections that track keys, their keys, and their prefixes.
    pub(super) tracked: crate::node::Tracked,
    /// The operating system, its release and the processor, as `uname` names them.
    pub os: alloc::string::String,
    /// How long the driver has worked and not waited for events, in microseconds.
    pub busy_us: u64,
    /// The counters of `INFO stats` at the last CONFIG RESETSTAT.
    pub(super) reset_at: core::cell::Cell<[u64; 16]>,
    /// How many channels, patterns and shard channels have subscribers in the cluster.
    pub topics: [usize; 3],
    /// How much of [`MAX_TOPIC_BYTES`](crate::pubsub::MAX_TOPIC_BYTES) this node uses.
    pub topic_bytes: usize,
    /// Subscribers that were closed because they read too slowly.
    pub slow_subscribers: u64,
    /// The bytes that connections [use](super::ClientMemory::used) of their budget.
    pub client_bytes: usize,
    /// Connections that were closed because all together exceeded it.
    pub evicted_clients: u64,
    /// The bytes of the replies that sessions keep.
    pub session_bytes: u64,
    /// What the state machine uses.
    pub usage: Usage,
    /// The most bytes of memory that were in use, or 0 if unknown.
    pub memory_peak: u64,
    /// Processor time in the program, in microseconds.
    pub cpu_user_us: u64,
    /// Processor time in the kernel, in microseconds.
    pub cpu_system_us: u64,
    /// Bytes read from clients.
    pub bytes_in: u64,
    /// Bytes written to clients.
    pub bytes_out: u64,
    /// Connections that were refused.
    pub connections_refused: u64,
    /// What the node has heard of the others.
    pub reports: alloc::sync::Arc<crate::node::Reports>,
}

impl Process {
    /// Takes over what connections need to know of the node: its versions, its users and whether it is
    /// loading. Call it after each step of the node, before any connection is stepped.
    #[inline]
    pub fn follow<S: StateMachine>(&mut self, node: &Node<S>) {
        (self.version, self.can_do, self.disk_full) = (node.version(), node.can_do(), node.looks_full());
        (self.topic_bytes, self.tracked) = (node.topic_bytes(), node.tracked());
        self.listeners = node.listeners();
        self.topics = crate::pubsub::Scope::ALL.map(|scope| node.audience().topics(scope));
        if let Some(replica) = node.replica() {
            (self.usage, self.session_bytes) = (replica.usage(), replica.session_bytes());
            self.access.adopt(replica.catalog());
        }
        if node.defers_heavy_work()
            && (self.ceilings.is_none() || self.ceilings_of != self.access.catalog().changed())
        {
            let catalog = self.access.catalog();
            (self.ceilings, self.ceilings_of) =
                (Some(Ceilings::of(&catalog.memory_limit())), catalog.changed());
        }
        if !alloc::sync::Arc::ptr_eq(&self.reports, node.reports()) {
            self.reports = node.reports().clone();
            self.asked_names.learn(&self.reports);
        }
        (self.stranded, self.blocked_clients) = (node.is_stranded(), node.blocked_clients());
        (self.cut_off, self.leads, self.keeps_old_data) =
            (node.is_cut_off(), node.leads(), node.keeps_old_data());
        self.follow_loading(node);
    }

    #[inline]
    fn follow_loading<S: StateMachine>(&mut self, node: &Node<S>) {
        let was_outdated = self.may_miss_users();
        self.loading = node.is_recovering() || node.awaits_catalog() || self.has_old_table;
        self.lacks_users = node.lacks_catalog();
        if was_outdated && !self.may_miss_users() {
            self.access.caught_up();
        }
    }

    /// Changes the options. Then step [`Event::Wake`](super::Event::Wake) on all connections, as after a change of users.
    pub fn set_options(&mut self, options: Options) {
        if core::mem::replace(&mut self.options, options) != self.options {
            self.access.changed();
        }
        self.update_guard();
    }

    /// Takes the memory of the node `own`. While that or another one has none left, commands that add data get `OOM`.
    pub fn set_allowance(&mut self, own: crate::raft::NodeId, allowance: Allowance) {
        let reports = &self.reports;
        let is_heard =
            |id| reports.heard_at.get(id).is_some_and(|at| reports.made_at < at + super::health::SILENT);
        let other = reports.vitals.iter().find(|(id, it)| it.lacks_memory && **id != own && is_heard(*id));
        self.lacks_memory =
            if allowance.pressure == Pressure::Critical { Some(own) } else { other.map(|it| *it.0) };
        self.allowance = allowance;
        self.update_guard();
    }

    fn update_guard(&self) {
        let is_guarded = self.options.busy_after > 0
            || self.options.min_replicas > 0
            || self.lacks_memory.is_some()
            || self.shard_refusal().is_some();
        self.is_guarded.set(is_guarded);
    }

    /// Whether `min-replicas-to-write` refuses writes. Nodes report once a second.
    pub(super) fn lacks_replicas(&self, node: &super::Look<'_>, now: Micros) -> bool {
        let Options { min_replicas, max_lag_seconds, .. } = self.options;
        let is_recent = |at: &Micros| now.saturating_sub(*at) / 1_000_000 <= max_lag_seconds;
        let good = || {
            node.connected
                .iter()
                .filter(|id| **id != node.id && self.reports.heard_at.get(id).is_none_or(is_recent))
        };
        min_replicas > 0 && max_lag_seconds > 0 && good().count() < min_replicas
    }

    /// Whether anybody wants to see or to hold each command.
    #[inline]
    pub(super) fn is_watched(&self, now: Micros) -> bool {
        self.watchers.are_active(now) || self.slow_log.takes_all() || self.loading | self.is_guarded.get()
    }

    /// Whether the cluster may have users or passwords that are not in force on this node.
    pub(super) fn may_miss_users(&self) -> bool {
        self.loading || self.lacks_users
    }
}
