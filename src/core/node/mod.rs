//! A complete cluster member without I/O. This is the type that a driver (the code that owns the sockets, files
//! and clock) runs.
//!
//! A [`Node`] wraps a [`Replica`], which is the Raft core plus the state machine. The node adds everything else
//! that a server needs: the log on disk, connections to peers, cluster formation, and forwarding of requests to
//! the leader. The driver reports what its sockets, disks, clients and clock did as an [`Event`], and performs
//! each [`Action`] that the node returns. Neither side ever blocks on the other.
//!
//! ```text
//!  Request ───────► requests ──────────► replica ──► Persist ─► disk ──────► Log(batch)
//!  LinkFrame ─────► peers ──► Receive ──►   │    ──► Send ────► packing ───► Send(frame)
//!  DiskDone ──────► disk ───► Persisted ►   │    ──► chunks ──► transfers ─► Job
//!  JobDone ───────► disk ───► Saved, … ─►   │    ──► Reply ───► requests ──► Reply, or a frame
//!  Wake ──────────► timers ─► Wake ─────►   ▼
//! ```
//!
//! One call of `step_into` is a *step*. It handles a batch of events, collects those for the replica in an
//! inbox, and then steps the replica with the whole inbox. A batch therefore causes one log write, and messages
//! to peers are sent while that write is in progress.
//!
//! # Terms
//!
//! * *Link*: a connection between two nodes.
//! * *Founder*: a member of the cluster's first configuration.
//! * *Tag*: a number by which this node identifies one attempt to run a request. Tags only increase.
//! * *Barrier*: a request that completes once this node has applied everything that was committed before it.
//! * *Log lane*: the driver's ordered queue of log writes. All other disk work runs as *jobs*.
//! * *Housekeeping*: periodic work that runs once a second (`timers.rs`).
//!
//! # Phases
//!
//! * [`Phase::Recovering`]: one job reads the data directory, while a second job loads the newest snapshot.
//!   Further jobs apply the beginning of a long log, and repair what a crash left behind.
//! * [`Phase::Forming`]: this directory, or that of another founder, may not belong to the cluster yet. The
//!   founders exchange handshakes. Once a founder knows the disk ids of all founders, and one of them was asked to
//!   [found](Node::found), it writes the first log entry. Once all founders have written that entry, the Raft core may campaign. A node skips this phase if
//!   it finds a term above 0 or a second entry on its disk, or if it receives a Raft message from a peer. A restored
//!   node stays in this phase until it has asked its listed peers.
//! * [`Phase::Running`], and in the end [`Phase::Stopping`] or [`Phase::Halted`].
//!
//! # Requests
//!
//! Each request gets exactly one [`Action::Reply`].
//!
//! Writes go to the leader, which is either this node or the peer at the other end of a link. Reads are
//! answered from this node's own state, once it has applied the log up to an index that the leader has
//! confirmed (`ReadIndex`). A read therefore sees every write that was answered before the read was sent. A
//! client that wants a read to see its own write must wait for the write's reply first, as the gateway does.
//!
//! A failover only delays requests. A write is sent again once it is certain that the first attempt has not run
//! and never will, and later writes wait behind it (`requests.rs`). The outcome of a write is
//! [undetermined](crate::replica::Outcome::Undetermined) only if its deadline passes, if a snapshot skips its
//! entry, or if this node stops. Requests that have not been sent yet are refused early if no leader can be
//! expected (`reach.rs`).
//!
//! After a write is refused, all later writes of the same connection and epoch are refused too, both here and
//! at the leader, so a pipeline is never applied with a gap (`requests/refusals.rs`). The rule also holds
//! within one batch: if the Raft core might refuse a part of the batch, its events are stepped one by one.
//!
//! # Files
//!
//! Each part of a node's state is defined in the file that works on it.
//!
//! | file | purpose |
//! | --- | --- |
//! | `event.rs`, `action.rs` | the input and the output of a step |
//! | `config.rs`, `options/` | the settings, and the options with their presets |
//! | `status.rs`, `fault.rs` | what a node reports about itself, and why it halts |
//! | `step.rs` | dispatches every event, and every action of the replica |
//! | `timers.rs` | merges all timers into one wake-up time, and runs the housekeeping |
//! | `lifecycle/` | the start, upgrades and the shutdown |
//! | `belonging/` | which cluster the node belongs to: founding, joining, moving and replacing a lost disk |
//! | `network/` | connections to peers, handshakes and the table of members |
//! | `guards/` | detects copied, rolled-back and diverged nodes |
//! | `files/` | log writes, snapshots and all other disk work |
//! | `repair/` | gives up a directory that has lost data |
//! | `requests.rs`, `requests/` | client requests, from their arrival to their reply |
//! | `redis/` | Pub/Sub and `CLIENT TRACKING`, which only Redis clients use |
//! | [`embedded`] | a node together with its program's calls and its connections, for a thin driver |
//! | `health/`, `metrics.rs` | readiness, warnings and the reports between nodes; the text for Prometheus |
//! | `census.rs` | lists the events, actions and options for the simulator |
//! | `notices.rs` | throttled log lines |
//! | [`testing`] | runs a cluster of nodes in memory |
//! | `tests/` | the tests of whole nodes |

mod action;
mod belonging;
#[cfg(feature = "sim")]
#[doc(hidden)]
pub mod census;
mod config;
pub mod embedded;
mod event;
mod fault;
mod files;
mod guards;
mod health;
mod lifecycle;
#[doc(hidden)]
pub mod metrics;
mod network;
mod notices;
mod options;
mod redis;
mod repair;
mod requests;
mod status;
mod step;
pub mod testing;
#[cfg(test)]
mod tests;
mod timers;

pub use crate::codec::vitals::{RepairReport, Vitals};
pub use crate::replica::Garbage;
pub use action::{Action, Actions, Note};
pub use belonging::Founded;
pub use config::{Addresses, Config};
pub use event::{Event, LinkId, RequestId};
pub use fault::Fault;
pub(crate) use files::job::Reports as JobReports;
pub use files::job::{Job, Pace};
#[doc(hidden)]
pub use guards::builds::results::{differing_peers, expect_results};
pub use health::Reports;
#[doc(hidden)]
pub use health::{Diagnosis, Obstacle};
pub use options::Options;
pub use redis::tracking::Tracked;
pub use status::{Counters, Phase, Roster, Status};

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use crate::defrag;
use crate::gather::gather;
use crate::raft::{LogId, NodeId, Role, Term};
use crate::replica::{self, Frozen, Refused, Replica, StateMachine, Supervisor, Visit};
use crate::rng::Rng;
use crate::storage::{Backup, FileName, Identity, LogWriter};
use crate::time::{Micros, Now};
use files::disk::DiskWork;
use files::reserve::Guarded;
use files::space::Space;
use files::transfers::Transfers;
use guards::duplicates::Duplicates;
use guards::promises::Promises;
use lifecycle::startup::Startup;
use lifecycle::stop::Stopping;
use network::links::Links;
use network::packing::Packing;
use network::reach::Search;
use notices::Notices;
use redis::subscriptions::Subscriptions;
use requests::Requests;
use timers::Timers;

/// A member of the cluster, as a state machine without I/O. A node can start from an empty data directory or
/// from an existing directory.
///
/// This example runs a single-node cluster on an in-memory disk:
///
/// ```
/// use quorate_core::node::{Action, Actions, Addresses, Config, Event, Node};
/// use quorate_core::raft::{DiskId, NodeId};
/// use quorate_core::replica::{Outcome, Request, testing::Tape};
/// use quorate_core::{storage::testing::MemoryDisk, time::Now};
///
/// let founders = [(NodeId(1), Addresses { peer: "a:1".into(), client: "a:2".into() })];
/// let (mut now, mut actions, mut disk) = (Now::new(0, 0), Actions::new(), MemoryDisk::default());
/// let config = Config::new(NodeId(1), founders.into(), DiskId(7 << 100), 42).named("example");
/// let mut node = Node::<Tape>::new(config, now, &mut actions)?;
///
/// let mut write = Some(Event::request(1, Request::Write("hello".into())));
/// let mut events = std::collections::VecDeque::new();
/// let outcome = 'done: loop {
///     for action in actions {
///         match action {
///             Action::Log(batch) => {
///                 events.push_back(Event::DiskDone { batch: batch.id, result: disk.write_batch(&batch) });
///             }
///             Action::Job(job) => events.push_back(Event::JobDone(disk.finish(job))),
///             Action::Reply { outcome, .. } => break 'done outcome,
///             _ => {}
///         }
///     }
///     events.extend(write.take_if(|_| node.leads()));
///     now.mono += 1_000;
///     actions = node.step(now, events.pop_front().unwrap_or(Event::Wake));
/// };
/// assert_eq!(outcome, Outcome::Reply("1".into()), "its place on the tape");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Node<S: StateMachine> {
    config: Config,
    options: Options,
    /// Whether the node is part of an [`embedded::Embedded`].
    is_embedded: bool,
    supervisor: Option<Supervisor>,
    /// The highest feature level that the state machine supports.
    feature_level: u64,
    now: Now,
    phase: Phase,
    /// A fatal error that occurred during the current step. The node halts with it at the end of the step.
    fault: Option<Fault>,
    /// The verdict that the node is storing, before it halts.
    verdict: Option<FileName>,
    /// The node, disk and cluster ids of the data directory. `None` until recovery has read them.
    identity: Option<Identity>,
    member: Option<Member<S>>,
    // The role, term and leader, as the replica last reported them.
    role: Role,
    term: Term,
    leader: Option<NodeId>,
    /// The state of the search for a leader. `Some` while this member knows no leader, or has no connection to
    /// it.
    search: Option<Search>,
    /// A number that identifies this process. The log entries of forwarded writes carry it, so that this node
    /// recognizes its own writes when it applies them.
    process_number: u64,

    // State for startup and shutdown.
    startup: Startup<S>,
    floor: lifecycle::floor::Floor,
    belonging: belonging::Belonging,
    draining: Option<lifecycle::stop::Draining>,
    stopping: Option<Stopping>,
    /// Whether this node was removed, and halts as soon as it has handed over its leadership.
    is_halt_deferred: bool,

    // State about peers and the connections to them.
    links: Links,
    silence: network::silence::Silence,
    roster: Arc<Roster>,
    duplicates: Duplicates,
    promises: Promises,
    divergence: guards::divergence::Divergence,
    builds: guards::builds::Builds,
    packing: Packing,
    /// The letters that the embedded node has not read yet.
    letters: Vec<(LinkId, crate::codec::letter::Letter)>,

    // State about this node's clients.
    requests: Requests,
    subscriptions: Subscriptions,
    /// The state of `CLIENT TRACKING`. `None` while no client has tracking enabled.
    tracking: Option<Box<redis::tracking::Tracking>>,
    memory_budget: crate::budget::MemoryBudget,
    /// The time until which a stop may wait for deleted files to be written again. `None` before the stop.
    postponed_stop: Option<Micros>,
    watch: health::Watch,
    checkups: Option<Box<files::checkups::Checkups>>,
    /// The log position of the newest change to the catalog (users and settings) that this node has heard of,
    /// from its recovered log or from a peer. The node refuses requests until it has applied that entry.
    awaited_amendment: Option<crate::raft::LogId>,
    /// The newest such change of which this node has told its peers that it is applied.
    reported_amendment: LogId,

    // State about the log, the snapshots and other disk work.
    disk: DiskWork,
    space: Space<S>,
    transfers: Transfers<S>,
    scrubs: files::scrub::Scrubs,
    rejoining: repair::Rejoining,
    /// The number of scripts and tasks that the driver is running on other threads.
    background_tasks: usize,

    timers: Timers,
    notices: Notices,
    counters: Counters,
    /// The events that are queued for the replica's next step. Empty between steps of the node; the vector is
    /// kept to reuse its allocation.
    inbox: Vec<replica::Event<S>>,
    /// A reusable buffer for the replica's actions. It is taken out of this field while the actions are
    /// performed, and boxed because it is large to move.
    outbox: Option<Box<replica::Actions<S>>>,
}

/// The parts of a node that exist only once its data directory belongs to a cluster.
struct Member<S: StateMachine> {
    replica: Replica<S>,
    log: LogWriter,
}

impl<S: StateMachine> fmt::Debug for Node<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("status", &self.status()).finish_non_exhaustive()
    }
}

impl<S: StateMachine> Node<S> {
    /// Creates a node that has not read its data directory yet. Its first actions, the jobs that start
    /// recovery, are appended to `out`.
    ///
    /// # Errors
    ///
    /// Returns an error if a setting in `config` is invalid.
    pub fn new(config: Config, now: Now, out: &mut Actions<S>) -> Result<Self, crate::raft::ConfigError> {
        config.validate()?;
        let node = Self::blank(config, now);
        node.open_directory(out);
        Ok(node)
    }

    /// Creates a node that knows nothing but its settings, and has not asked for anything yet.
    fn blank(config: Config, now: Now) -> Self {
        let own = config.raft.id;
        // Derive a separate random stream for dial jitter, because the Raft core draws from the same seed.
        let rng = Rng::stream(config.raft.seed, own.0.rotate_left(32));
        let configured = gather(config.founders.iter().map(|(id, at)| (*id, at.peer.clone())));
        let belonging = belonging::Belonging::new(&config);
        Self {
            config,
            options: Options::default(),
            is_embedded: false,
            supervisor: None,
            feature_level: S::feature_level(),
            now,
            phase: Phase::Recovering,
            fault: None,
            verdict: None,
            identity: None,
            member: None,
            role: Role::Follower,
            term: 0,
            leader: None,
            search: None,
            process_number: 0,
            startup: Startup::new(),
            floor: lifecycle::floor::Floor::new(S::OLDEST_LEVEL),
            belonging,
            draining: None,
            stopping: None,
            is_halt_deferred: false,
            links: Links::new(own, configured, rng),
            silence: Default::default(),
            roster: Arc::default(),
            duplicates: Duplicates::default(),
            promises: Promises::default(),
            divergence: Default::default(),
            builds: Default::default(),
            packing: Packing::default(),
            letters: Vec::new(),
            requests: Requests::default(),
            subscriptions: Subscriptions::default(),
            tracking: None,
            memory_budget: Default::default(),
            postponed_stop: None,
            watch: health::Watch::default(),
            checkups: None,
            awaited_amendment: None,
            reported_amendment: LogId::ZERO,
            disk: DiskWork::default(),
            space: Space::new(),
            transfers: Transfers::new(),
            scrubs: files::scrub::Scrubs::default(),
            rejoining: repair::Rejoining::default(),
            background_tasks: 0,
            timers: Timers::default(),
            notices: Notices::default(),
            counters: Counters::default(),
            inbox: Vec::new(),
            outbox: None,
        }
    }

    /// Scales the node's memory limits (queues, log in memory, caches) to the memory that the process may use.
    /// Call this whenever `memory_budget` changes.
    pub fn set_allowance(&mut self, memory_budget: crate::budget::MemoryBudget) {
        self.memory_budget = memory_budget;
        if let Some(member) = &mut self.member {
            member.replica.set_allowance(memory_budget);
        }
    }

    /// Sets the `runner` that executes scripts. See [`Replica::run_scripts`].
    ///
    /// Call this before the first step.
    pub fn run_scripts(&mut self, runner: Box<dyn replica::Runner<S>>) {
        self.startup.runner = Some(runner);
    }

    /// Lets `supervisor` measure the state's code, and catch the panics of its queries. The driver must run tasks. The
    /// node forgets which work was slow.
    #[doc(hidden)]
    pub fn supervise(&mut self, supervisor: Supervisor) {
        self.supervisor = Some(supervisor);
        if let Some(member) = &mut self.member {
            member.replica.supervise(supervisor);
        }
    }

    /// Handles a single event and returns the resulting actions. Prefer [`step_into`](Self::step_into) for
    /// several events, because a batch shares log writes and messages.
    pub fn step(&mut self, now: Now, event: Event<S>) -> Actions<S> {
        let mut out = Actions::new();
        self.step_into(now, [event], &mut out);
        out
    }

    /// Handles a batch of events and appends the resulting actions to `out`.
    pub fn step_into(&mut self, now: Now, events: impl IntoIterator<Item = Event<S>>, out: &mut Actions<S>) {
        self.note_stall(now.mono, out);
        self.now = Now::new(now.mono.max(self.now.mono), now.wall);
        if let Some(pause) = self.member.as_mut().and_then(|member| member.replica.begin_step(self.now)) {
            self.postpone_deadlines(pause, out);
        }
        self.subscriptions.undelivered.work.begin_step(0);
        for event in events {
            self.handle_event(event, out);
        }
        self.finish_batch(out);
    }

    /// Returns the id of the current leader, if this node knows it.
    pub const fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// Returns this node's role, its term and the leader that it knows. A driver can compare the result after
    /// each step to announce changes.
    ///
    /// Until recovery has finished, the node reports itself as a follower in term 0.
    pub const fn role(&self) -> crate::raft::RoleChange {
        crate::raft::RoleChange { role: self.role, term: self.term, leader: self.leader }
    }

    /// Returns whether the node is in [`Phase::Recovering`].
    pub const fn is_recovering(&self) -> bool {
        matches!(self.phase, Phase::Recovering)
    }

    /// Returns whether the node is in [`Phase::Running`].
    #[doc(hidden)]
    pub const fn is_running(&self) -> bool {
        matches!(self.phase, Phase::Running)
    }

    /// Returns whether the node is in [`Phase::Stopping`].
    #[doc(hidden)]
    pub const fn is_stopping(&self) -> bool {
        matches!(self.phase, Phase::Stopping)
    }

    /// Returns the name, the counter and the per-step budget of each kind of work that a step counts. The
    /// simulator uses this to check that only the last task of a step overshoots the budget.
    #[cfg(feature = "sim")]
    #[doc(hidden)]
    pub fn work(&self) -> [(&'static str, crate::budget::Work, u64); 3] {
        let ([applying, reading], most) =
            (self.replica().map(Replica::work).unwrap_or_default(), self.config.step_work);
        let of_messages = most.saturating_mul(redis::subscriptions::delivery::SHARE);
        [
            ("commands", applying, most),
            ("queries", reading, most),
            ("messages", self.subscriptions.undelivered.work, of_messages),
        ]
    }

    /// Returns the name, the bytes in use and the budget in bytes of each kind of memory that the node counts.
    /// The simulator uses this to check that no budget is exceeded.
    #[cfg(feature = "sim")]
    #[doc(hidden)]
    pub fn budgets(&self) -> [(&'static str, usize, usize); 6] {
        use crate::budget;
        use crate::redis::pubsub;
        let sessions = self.replica().filter(|_| !self.floor.is_below()).map_or(0, Replica::session_bytes);
        [
            ("sessions", sessions as usize, budget::SESSION_BYTES as usize),
            ("queued commands", self.queued_bytes(), 2 * budget::QUEUED),
            ("blocked commands", self.replica().map_or(0, Replica::blocked_bytes), budget::BLOCKED),
            ("messages", self.subscriptions.undelivered.counted(), budget::MESSAGES),
            ("tracked keys", self.tracking.as_ref().map_or(0, |it| it.bytes), budget::TRACKED),
            ("topics", self.topic_bytes(), pubsub::MAX_TOPIC_BYTES + pubsub::MAX_NAME + pubsub::counted(b"")),
        ]
    }

    /// Returns whether this node believes that it is the leader.
    pub const fn leads(&self) -> bool {
        matches!(self.role, Role::Leader)
    }

    /// Returns whether the background snapshot job, which runs at [leisure](Pace::Leisure), has become urgent
    /// and should run at full speed. The log keeps growing until the snapshot is saved, and should stay close
    /// to its configured size.
    pub fn is_snapshot_pressing(&self) -> bool {
        self.member.as_ref().is_some_and(|member| member.replica.is_snapshot_pressing())
    }

    /// Returns whether the job that creates a spare log segment [ahead](Pace::Ahead) of time has become urgent,
    /// because the log may need that segment soon.
    pub fn is_spare_pressing(&self) -> bool {
        self.member.as_ref().is_some_and(|member| member.log.is_spare_pressing())
    }

    /// Returns whether the disk has no space for the log. In that state a leader refuses writes, and a follower
    /// accepts no entries.
    pub fn is_disk_full(&self) -> bool {
        self.space.is_full
    }

    /// Returns the replica, or `None` until the node has recovered and its data directory belongs to a cluster.
    pub fn replica(&self) -> Option<&Replica<S>> {
        self.member.as_ref().map(|member| &member.replica)
    }

    /// Continues a defragmentation pass over the state, between two steps.
    #[doc(hidden)]
    pub fn defragment(&mut self, pass: &mut defrag::Pass) -> defrag::Walk {
        self.member.as_mut().map_or(defrag::Walk::Finished, |member| member.replica.defragment(pass))
    }

    /// Returns a backup of the state that this node has applied. Returns `None` if nothing has been applied, if
    /// the state has diverged, or if it [is lent](Replica::is_state_lent) to another thread. A state [on
    /// disk](Self::open) is back after each step that ends one of its jobs.
    ///
    /// A backup taken after a [`Barrier`](replica::Request::Barrier) contains every write that was acknowledged
    /// before that barrier.
    pub fn backup(&self) -> Option<Backup> {
        let (replica, cluster) =
            (self.replica().filter(|_| self.verdict.is_none())?, self.identity?.cluster?);
        match self.has_database() {
            true => replica
                .export()
                .map(|(point, view)| Backup::new(cluster, &point, Guarded::new(view, self.backup_guard()))),
            false => replica.view().map(|(point, view)| Backup::new(cluster, &point, view)),
        }
    }

    /// Like [`backup`](Self::backup), but waits for the state until `deadline`, and runs a slow clone or export on another
    /// thread. A later step or its task calls `then` with the backup, its last entry and its digest.
    ///
    /// `then` is dropped without a call if the node halts or repairs itself first.
    #[doc(hidden)]
    pub fn visit_for_backup(
        &mut self,
        deadline: Micros,
        then: impl FnOnce(Result<(Backup, LogId, u128), Refused>) + Send + 'static,
    ) {
        self.visit(deadline, self.backup_visit(then));
    }

    fn backup_visit(
        &self,
        then: impl FnOnce(Result<(Backup, LogId, u128), Refused>) + Send + 'static,
    ) -> Visit<S> {
        let cluster = self.identity.and_then(|it| it.cluster).ok_or(Refused::NoLeader);
        let guard = self.backup_guard();
        Visit::Freeze(Box::new(move |frozen| {
            then(frozen.and_then(|(point, digest, frozen)| {
                let backup = match frozen {
                    Frozen::View(view) => Backup::new(cluster?, &point, view),
                    Frozen::Export(export) => Backup::new(cluster?, &point, Guarded::new(export, guard)),
                };
                Ok((backup, point.last, digest))
            }));
        }))
    }

    fn visit(&mut self, deadline: Micros, visit: Visit<S>) {
        self.timers.is_replica_due = true;
        match self.member.as_mut().filter(|_| self.verdict.is_none()) {
            Some(member) => member.replica.visit(deadline, visit),
            None => visit.refuse(Refused::NoLeader),
        }
    }

    /// Returns whether any request is still in progress, including blocked requests.
    pub fn has_requests(&self) -> bool {
        !self.requests.is_idle()
    }
}
