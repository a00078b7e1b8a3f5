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
//! A node consists of *rooms*. Each room is a type whose fields no other room can see, and `wiring/` joins them.
//! `context.rs` says what a room may use, and the manual's `architecture.md` has a picture.
//!
//! | file | purpose |
//! | --- | --- |
//! | `event.rs`, `action.rs` | the input and the output of a step |
//! | `config.rs`, `options/` | the settings, and the options with their presets |
//! | `status.rs`, `fault.rs` | what a node reports about itself, and why it halts |
//! | `context.rs`, `outbox.rs` | what a node lends to its rooms, and what collects their decisions |
//! | `wiring/` | takes an event through the rooms that it concerns |
//! | `step.rs` | dispatches every event, and every action of the replica |
//! | `timers.rs` | merges all timers into one wake-up time, and runs the housekeeping |
//! | `cadence.rs` | puts the housekeeping off in a member of an idle group |
//! | `lifecycle/` | the start, upgrades and the shutdown |
//! | `belonging/` | which cluster the node belongs to: founding, joining, moving and replacing a lost disk |
//! | `network/` | connections to peers, and the table of members |
//! | `guards/` | detects copied, rolled-back and diverged nodes |
//! | `files/` | log writes, snapshots and all other disk work |
//! | `repair/` | gives up a directory that has lost data |
//! | `requests.rs`, `requests/` | client requests, from their arrival to their reply |
//! | `redis/` | Pub/Sub and `CLIENT TRACKING`, which only Redis clients use |
//! | [`embedded`] | a node together with its program's calls and its connections, for a thin driver |
//! | `health/`, `metrics.rs` | readiness, warnings and the reports between nodes; the text for Prometheus |
//! | `gauges.rs` | what the server and the simulator read of the rooms |
//! | `census.rs` | lists the events, actions and options for the simulator |
//! | `notices.rs` | throttled log lines |
//! | [`testing`] | runs a cluster of nodes in memory |
//! | `tests/` | the tests of whole nodes |

#[macro_use]
mod context;

mod action;
mod belonging;
mod cadence;
#[cfg(feature = "sim")]
pub(crate) mod census;
mod config;
pub mod embedded;
mod event;
mod fault;
mod files;
pub(crate) mod gauges;
pub(crate) mod guards;
pub(crate) mod health;
mod lifecycle;
#[allow(missing_docs, reason = "only `internal` exports this module")]
pub(crate) mod metrics;
mod network;
mod notices;
pub(crate) mod options;
mod outbox;
pub(crate) mod redis;
mod repair;
mod requests;
mod status;
mod step;
pub mod testing;
#[cfg(test)]
mod tests;
mod timers;
mod wiring;

pub use crate::codec::vitals::{RepairReport, Vitals};
pub use crate::replica::Garbage;
pub use action::{Action, Actions, Note};
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;

use self::belonging::Belonging;
use self::context::{Scene, Situation};
use self::files::Files;
use self::files::job::Work;
use self::files::reserve::Guarded;
use self::gauges::Gauges;
use self::guards::builds::readers::Readers;
use self::guards::catalog::Amendments;
use self::guards::divergence::Divergence;
use self::guards::duplicates::Duplicates;
use self::guards::promises::Promises;
use self::health::Watch;
use self::lifecycle::floor::Floor;
use self::lifecycle::startup::Startup;
use self::lifecycle::stop::Shutdown;
use self::network::Network;
use self::outbox::Outbox;
use self::redis::Listeners;
use self::repair::Rejoining;
use self::requests::Requests;
use self::requests::held::HeldWrites;
use self::timers::Timers;
use crate::codec::letter::Letter;
use crate::defrag;
use crate::raft::{ConfigError, LogId, NodeId, Version};
use crate::replica::erased::Blueprint;
use crate::replica::{self, Durable, Frozen, Refused, Replica, StateKind, StateMachine, Supervisor, Visit};
use crate::storage::{Backup, LogWriter};
use crate::time::{Micros, Now};

pub use belonging::Founded;
pub use config::{Addresses, Config};
pub use event::{Event, LinkId, RequestId};
pub use fault::Fault;
pub(crate) use files::job::Reports as JobReports;
pub use files::job::{Job, Pace};

pub(crate) use health::Diagnosis;
pub use health::Reports;
pub use options::Options;
pub(crate) use redis::tracking::Tracked;
pub use status::{Counters, Phase, Roster, Status};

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
/// let founders = [(NodeId(1), Addresses { peer: "localhost:7200".into(), client: String::new() })];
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
    // What the node lends to its rooms (`context.rs`).
    kind: &'static StateKind<S>,
    situation: Situation,
    network: Network,
    floor: Floor,
    member: Option<Member<S>>,
    out: Outbox<S>,

    // The rooms.
    startup: Startup<S>,
    shutdown: Shutdown,
    belonging: Belonging,
    rejoining: Rejoining,
    requests: Requests,
    held: HeldWrites<S>,
    listeners: Listeners,
    files: Files<S>,
    watch: Watch,

    // The guards, which are rooms too.
    duplicates: Duplicates,
    promises: Promises,
    divergence: Divergence,
    readers: Readers,
    amendments: Amendments,

    timers: Timers,
    /// The letters that the embedded node has not read yet.
    letters: Vec<(LinkId, Letter)>,
    /// The number of scripts and tasks that the driver is running on other threads.
    background_tasks: usize,
    /// A reusable buffer for the replica's actions. It is taken out of this field while the actions are
    /// performed, and boxed because it is large to move.
    replica_actions: Option<Box<replica::Actions<S>>>,
}

impl<S: StateMachine + Durable> Node<S> {
    /// Creates a node like [`new`](Self::new), but with a `state` that keeps itself on disk. The node goes on from
    /// the state's own position, and all work on the state runs in jobs of the class [`Pace::State`].
    ///
    /// The state and the data directory belong together. If they do not fit, for example because the database was
    /// deleted after the log was cut, the node halts with [`Fault::Directory`] and changes neither.
    ///
    /// [`Config::snapshot_log_bytes`] is then the length of log that stays on disk for lagging followers. The
    /// state is synced after each eighth of that length. The node ignores
    /// [`heavy_work`](crate::node::Options::heavy_work).
    ///
    /// # Errors
    ///
    /// Returns an error if a setting in `config` is invalid.
    ///
    /// [`Pace::State`]: crate::node::Pace::State
    pub fn open(config: Config, state: S, now: Now, out: &mut Actions<S>) -> Result<Self, ConfigError> {
        Self::from_blueprint(config, Blueprint::on_disk(state), now, out)
    }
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
        Self::from_blueprint(config, Blueprint::in_memory(), now, out)
    }

    fn from_blueprint(
        config: Config,
        Blueprint { kind, database }: Blueprint<S>,
        now: Now,
        out: &mut Actions<S>,
    ) -> Result<Self, ConfigError> {
        config.validate()?;
        let mut node = Self::blank(Situation::new(config, now, kind), kind);
        node.out.swap(out);
        if let Some(database) = database {
            let shared = database.shared_database();
            node.situation.has_database = true;
            node.situation.has_shared_database = shared.is_some();
            node.files = Files::with_database(shared);
            node.out.start(Work::ReadRecords(database, Ok(())));
        } else {
            node.startup.open_directory(&mut lend!(node));
        }
        node.out.swap(out);
        Ok(node)
    }

    /// Creates a node that knows nothing but its settings, and has not asked for anything yet.
    fn blank(situation: Situation, kind: &'static StateKind<S>) -> Self {
        Self {
            kind,
            network: Network::new(&situation.config),
            floor: Floor::new(kind.oldest_level),
            member: None,
            out: Outbox::new(),
            startup: Startup::new(),
            shutdown: Shutdown::default(),
            belonging: Belonging::new(&situation.config),
            rejoining: Rejoining::default(),
            requests: Requests::default(),
            held: HeldWrites::new(),
            listeners: Listeners::default(),
            files: Files::new(),
            watch: Watch::default(),
            duplicates: Duplicates::default(),
            promises: Promises::default(),
            divergence: Divergence::default(),
            readers: Readers::default(),
            amendments: Amendments::new(),
            timers: Timers::default(),
            letters: Vec::new(),
            background_tasks: 0,
            replica_actions: None,
            situation,
        }
    }

    /// Returns a view of the rooms, for the drivers of this project.
    #[inline]
    pub(crate) const fn gauges(&self) -> Gauges<'_, S> {
        Gauges(self)
    }

    /// Returns what the rooms may read.
    #[inline]
    fn scene(&self) -> Scene<'_, S> {
        Scene {
            node: &self.situation,
            network: &self.network,
            links: &self.network.links,
            floor: &self.floor,
            member: self.member.as_ref(),
        }
    }

    /// Returns the cluster version according to the entries that this node has applied.
    pub fn version(&self) -> Version {
        self.member.as_ref().map_or(Version::FIRST, |member| member.replica.version())
    }

    /// Returns the newest cluster version that this build supports, including the feature level of its state
    /// machine.
    pub(crate) const fn can_do(&self) -> Version {
        self.situation.can_do()
    }

    /// Scales the node's memory limits (queues, log in memory, caches) to the memory that the process may use.
    /// Call this whenever `memory_budget` changes.
    pub fn set_allowance(&mut self, memory_budget: crate::budget::MemoryBudget) {
        self.situation.memory_budget = memory_budget;
        if let Some(member) = &mut self.member {
            let has_waited = member.replica.waits_for_memory();
            member.replica.set_allowance(memory_budget);
            self.out.replica_woken |= has_waited && !member.replica.waits_for_memory();
        }
    }

    /// Sets the `runner` that executes scripts. See [`Replica::run_scripts`].
    ///
    /// Call this before the first step.
    pub fn run_scripts(&mut self, runner: Box<dyn replica::Runner<S>>) {
        self.startup.set_runner(runner);
    }

    /// Lets `supervisor` measure the state's code, and catch the panics of its queries. The driver must run tasks. The
    /// node forgets which work was slow.
    pub(crate) fn supervise(&mut self, supervisor: Supervisor) {
        self.situation.supervisor = Some(supervisor);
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
        self.out.swap(out);
        self.note_stall(now.mono);
        self.situation.now = Now::new(now.mono.max(self.situation.now.mono), now.wall);
        if let Some(pause) =
            self.member.as_mut().and_then(|member| member.replica.begin_step(self.situation.now))
        {
            self.held.postpone(pause);
            self.requests.postpone_deadlines(pause, &mut lend!(self));
        }
        self.listeners.begin_step();
        for event in events {
            self.handle_event(event);
        }
        self.finish_batch();
        self.out.swap(out);
    }

    /// Returns the id of the current leader, if this node knows it.
    pub const fn leader(&self) -> Option<NodeId> {
        self.situation.leader
    }

    /// Returns this node's role, its term and the leader that it knows. A driver can compare the result after
    /// each step to announce changes.
    ///
    /// Until recovery has finished, the node reports itself as a follower in term 0.
    pub const fn role(&self) -> crate::raft::RoleChange {
        crate::raft::RoleChange {
            role: self.situation.role,
            term: self.situation.term,
            leader: self.situation.leader,
        }
    }

    /// Returns whether the node is in [`Phase::Recovering`].
    pub(crate) const fn is_recovering(&self) -> bool {
        matches!(self.situation.phase, Phase::Recovering)
    }

    /// Returns whether the node is in [`Phase::Running`].
    pub const fn is_running(&self) -> bool {
        self.situation.is_running()
    }

    /// Returns whether this node believes that it is the leader.
    pub const fn leads(&self) -> bool {
        self.situation.leads()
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

    /// Returns whether the queued requests take so much memory that the driver should stop reading large commands
    /// from client sockets. Such commands would only use up their timeout in the queue, or be refused once it is full.
    #[inline]
    pub fn is_congested(&self) -> bool {
        let budget = &self.situation.memory_budget;
        let holds_writes = || budget.is_paused || self.held.is_paused();
        self.requests.is_congested(&self.situation)
            || (budget.pressure == crate::budget::Pressure::Critical && holds_writes())
    }

    /// Returns whether a node that [drains](Event::Drain) is still waiting for another node to take over: its
    /// leadership transfer is in progress, or it cannot reach a leader yet.
    #[inline]
    pub(crate) fn is_handing_over(&self) -> bool {
        self.shutdown.is_handing_over(self.scene())
    }

    /// Returns the replica, or `None` until the node has recovered and its data directory belongs to a cluster.
    pub fn replica(&self) -> Option<&Replica<S>> {
        self.member.as_ref().map(|member| &member.replica)
    }

    /// Continues a defragmentation pass over the state, between two steps.
    pub(crate) fn defragment(&mut self, pass: &mut defrag::Pass) -> defrag::Walk {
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
            (self.replica().filter(|_| !self.out.is_condemned())?, self.situation.identity?.cluster?);
        match self.situation.has_database {
            true => replica.export().map(|(point, view)| {
                Backup::new(cluster, &point, Guarded::new(view, self.files.backup_guard(&self.situation)))
            }),
            false => replica.view().map(|(point, view)| Backup::new(cluster, &point, view)),
        }
    }

    /// Like [`backup`](Self::backup), but waits for the state until `deadline`, and runs a slow clone or export on another
    /// thread. A later step or its task calls `then` with the backup, its last entry and its digest.
    ///
    /// `then` is dropped without a call if the node halts or repairs itself first.
    pub(crate) fn visit_for_backup(
        &mut self,
        deadline: Micros,
        then: impl FnOnce(Result<(Backup, LogId, u128), Refused>) + Send + 'static,
    ) {
        self.visit(deadline, Visit::Freeze(self.freeze_for_backup(then)));
    }

    fn freeze_for_backup(
        &self,
        then: impl FnOnce(Result<(Backup, LogId, u128), Refused>) + Send + 'static,
    ) -> replica::Freeze<S> {
        let cluster = self.situation.identity.and_then(|it| it.cluster).ok_or(Refused::NoLeader);
        let guard = self.files.backup_guard(&self.situation);
        Box::new(move |frozen| {
            then(frozen.and_then(|(point, digest, frozen)| {
                let backup = match frozen {
                    Frozen::View(view) => Backup::new(cluster?, &point, view),
                    Frozen::Export(export) => Backup::new(cluster?, &point, Guarded::new(export, guard)),
                };
                Ok((backup, point.last, digest))
            }));
        })
    }

    fn visit(&mut self, deadline: Micros, visit: Visit<S>) {
        self.out.is_replica_due = true;
        match self.member.as_mut().filter(|_| !self.out.is_condemned()) {
            Some(member) => member.replica.visit(deadline, visit),
            None => visit.refuse(Refused::NoLeader),
        }
    }

    /// Asks for a scrub that begins now, or after the scrub that is in progress. Returns the value that
    /// [`Vitals::scrubs`] reaches when that scrub has ended, or `None` if this node is not running.
    pub(crate) fn start_scrub(&mut self) -> Option<u64> {
        self.files.start_scrub(&mut lend!(self))
    }
}
