//! A member of the cluster: the type that a driver uses.
//!
//! A [`Node`] has a [`Replica`] and writes its log. The driver reports what sockets, disks, clients
//! and the clock did ([`Event`]), and performs what the node decides ([`Action`]). Neither waits
//! for the other.
//!
//! ```text
//!  Request ───────► requests ──────────► replica ──► Persist ─► disk ──────► Log(batch)
//!  LinkFrame ─────► peers ──► Receive ──►   │    ──► Send ────► packing ───► Send(frame)
//!  DiskDone ──────► disk ───► Persisted ►   │    ──► chunks ──► transfers ─► Job
//!  JobDone ───────► disk ───► Saved, … ─►   │    ──► Reply ───► requests ──► Reply, or a frame
//!  Wake ──────────► timers ─► Wake ─────►   ▼
//! ```
//!
//! All events of a batch reach the replica in one step. They cause one write to the log, and
//! messages are sent while it is in progress.
//!
//! Each part of a node's state is defined in the file that works on it, such as `startup.rs`,
//! `rejections.rs` or `transfers.rs`. `step.rs` dispatches every event, and every action of the
//! replica. [`testing`] runs a cluster of nodes in memory.
//!
//! # Phases
//!
//! * [`Phase::Recovering`]: one job reads the directory, and another one loads the newest snapshot
//!   at the same time. Further jobs apply the beginning of a long log, and repair what a crash left.
//! * [`Phase::Forming`]: the directory belongs to no cluster yet, or some founders may not. The
//!   founders exchange greetings. When all disks are known, each founder writes the founding entry.
//!   When all have written it, the core may campaign. A node skips this phase if it finds a later
//!   term or a second entry on its disk, or if the core of a peer sends a message.
//! * [`Phase::Running`], and in the end [`Phase::Stopping`] or [`Phase::Halted`].
//!
//! # Requests
//!
//! Each request gets exactly one [`Action::Reply`].
//!
//! Writes go to the leader: this node, or the one at the other end of a link. This node answers
//! reads from its own state, once the leader has said from which index on it may (ReadIndex). A
//! read includes everything that was answered before it was sent. A client that wants a read to
//! include a write waits for that write first, as the gateway does.
//!
//! A failover only delays requests. A write is sent again once it is certain that it has not run and never
//! will, and later writes wait behind it (`requests/writes.rs`). It is
//! [undetermined](crate::replica::Outcome::Undetermined) only at its deadline, if a snapshot skips its entry,
//! or if this node stops. Requests that were not sent are refused if no leader is to be expected (`reach.rs`).
//!
//! After a refused write, all later writes of the same connection and epoch are refused too, here
//! and at the leader (`requests/refusals.rs`). This holds within one batch as well: if the core
//! might refuse some of it, the events are stepped one by one.

mod action;
mod catalog;
mod digest;
mod disk;
mod duplicates;
mod event;
mod fault;
mod formation;

mod handshake;
mod job;
mod links;
mod notices;
mod packing;
mod peers;
mod promises;
mod reach;
mod rejections;
mod requests;
mod roster;
mod silence;
mod space;
mod startup;
mod status;
mod step;
mod stop;
mod subscriptions;
pub mod testing;
#[cfg(test)]
mod tests;
mod timers;
mod tracking;
mod transfers;
mod upgrade;
mod vitals;

pub use crate::codec::vitals::Vitals;
pub use crate::replica::Garbage;
pub use action::{Action, Actions, Note};
pub use event::{Event, LinkId, RequestId};
pub use fault::Fault;
pub use job::{Job, Pace};
pub use status::{Counters, Phase, Roster, Status};
pub use tracking::Tracked;
pub use vitals::Reports;

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use crate::codec::forward::{ANSWERED_HEADER, FORWARDED_HEADER};
use crate::codec::peer::MAX_HEADER;
use crate::raft::{DiskId, NodeId, PACKED_HEADER, Role, Term};
use crate::replica::{self, Replica, ReplicaRestorer, Saves, StateMachine, StateSize};
use crate::rng::Rng;
use crate::storage::{Backup, EarlyLoad, Identity, LogWriter, ReadPromises, Recovery, Settings};
use crate::time::{Micros, Now};
use digest::Digests;
use disk::DiskWork;
use duplicates::Duplicates;
use formation::Founding;
use job::Work;
use links::Links;
use notices::Notices;
use packing::Packing;
use promises::Promises;
use reach::Search;
use rejections::PeerRejections;
use requests::Requests;
use space::Space;
use startup::Startup;
use stop::Stopping;
use subscriptions::Subscriptions;
use timers::Timers;
use transfers::Transfers;

/// The addresses of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Addresses {
    /// The address for peers, `host:port`.
    pub peer: String,
    /// The address for clients, `host:port`.
    pub client: String,
}

/// Settings of one node.
#[derive(Debug, Clone)]
pub struct Config {
    /// The settings of the core.
    pub raft: crate::raft::Config,
    /// The founders: the members of a cluster that is not formed yet. After formation the
    /// membership in the log applies. If a member is not found at its address there, the one here
    /// is tried.
    pub founders: BTreeMap<NodeId, Addresses>,
    /// A random name for the disk. Used only if the data directory is empty.
    pub fresh_disk: DiskId,
    /// The request timeout. The reply then says whether the request was not done, or whether that
    /// is unknown. Microseconds.
    pub request_timeout: Micros,
    /// Forward clients' requests to the leader instead of refusing them.
    pub forward: bool,
    /// The length of a log segment in bytes.
    pub segment_bytes: u64,
    /// Save a snapshot when the log since the last one has this many bytes. `None` for never.
    pub snapshot_log_bytes: Option<u64>,
    /// … and at least this percentage of the last snapshot's length.
    pub snapshot_growth_percent: u32,
    /// The most sessions at one time.
    pub max_sessions: usize,
    /// The most replies kept for one session, and so the most commands that it may have in
    /// progress.
    pub session_window: u64,
    /// The most bytes of replies kept for one session. The reply that exceeds it is still kept. At
    /// most 1 GiB.
    pub session_reply_bytes: usize,
    /// A session expires after being idle for this long, in milliseconds during which the cluster
    /// had a leader.
    pub session_ttl_ms: u64,
    /// The most work that one step does on commands, and again on queries. Roughly nanoseconds.
    pub step_work: u64,
}

impl Config {
    /// The defaults for node `id` of a cluster of `founders`: those of the core, a request timeout
    /// of 5 s, forwarding, segments of 64 MiB, a snapshot after 64 MiB of log and half of the last
    /// snapshot's length, 16,384 sessions with 256 replies or 256 KiB each that expire after an
    /// hour, and 2 ms of work in a step. `fresh_disk` and `seed` must be random.
    pub const fn new(
        id: NodeId,
        founders: BTreeMap<NodeId, Addresses>,
        fresh_disk: DiskId,
        seed: u64,
    ) -> Self {
        Self {
            raft: crate::raft::Config::new(id, seed),
            founders,
            fresh_disk,
            request_timeout: 5_000_000,
            forward: true,
            segment_bytes: 64 << 20,
            snapshot_log_bytes: Some(64 << 20),
            snapshot_growth_percent: 50,
            max_sessions: 16 << 10,
            session_window: 256,
            session_reply_bytes: 256 << 10,
            session_ttl_ms: 3_600_000,
            step_work: 2_000_000,
        }
    }

    /// The longest payload of a frame that a node with these settings sends, in bytes.
    /// [`frame::Decoder`](crate::codec::frame::Decoder) needs it.
    pub const fn max_frame_bytes(&self) -> usize {
        let entry = self.raft.max_entry_bytes + PACKED_HEADER + FORWARDED_HEADER + ANSWERED_HEADER;
        let append = if self.raft.max_append_bytes > entry { self.raft.max_append_bytes } else { entry };
        let forward = requests::BATCH_BYTES + entry;
        let chunk = self.raft.snapshot_chunk_bytes as usize;
        let packed = if append > forward { append } else { forward };
        MAX_HEADER + if packed > chunk { packed } else { chunk }
    }

    #[doc(hidden)]
    pub fn replica(&self) -> replica::Config {
        replica::Config {
            snapshot_log_bytes: self.snapshot_log_bytes,
            snapshot_growth_percent: self.snapshot_growth_percent,
            max_sessions: self.max_sessions,
            session_window: self.session_window,
            session_reply_bytes: self.session_reply_bytes,
            session_ttl_ms: self.session_ttl_ms,
            step_work: self.step_work,
            ..replica::Config::new(self.raft.clone())
        }
    }

    /// The settings of the data directory.
    #[doc(hidden)]
    pub fn storage(&self) -> Settings {
        // One record contains what a step proposes or receives. Both are limited by what may be
        // uncommitted or in flight.
        let batch = self.raft.max_uncommitted_bytes.max(self.raft.max_inflight_bytes);
        Settings {
            node: self.raft.id,
            fresh_disk: self.fresh_disk,
            segment_bytes: self.segment_bytes,
            max_record_bytes: batch + self.raft.max_entry_bytes + PACKED_HEADER,
        }
    }
}

/// A member of the cluster. It starts with an empty or a used directory.
///
/// A cluster of one node, on a disk in memory:
///
/// ```
/// use quorate_core::node::{Action, Actions, Addresses, Config, Event, Node};
/// use quorate_core::raft::{DiskId, NodeId};
/// use quorate_core::replica::{Outcome, Request, testing::Tape};
/// use quorate_core::{storage::testing::MemoryDisk, time::Now};
///
/// let founders = [(NodeId(1), Addresses { peer: "a:1".into(), client: "a:2".into() })];
/// let (mut now, mut actions, mut disk) = (Now::new(0, 0), Actions::new(), MemoryDisk::default());
/// let config = Config::new(NodeId(1), founders.into(), DiskId(7 << 100), 42);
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
    now: Now,
    phase: Phase,
    /// The fault with which this node halts at the end of the step.
    fault: Option<Fault>,
    /// The identity of the directory, once it was read.
    identity: Option<Identity>,
    member: Option<Member<S>>,
    // As the replica last reported them.
    role: Role,
    term: Term,
    leader: Option<NodeId>,
    /// While this member has no leader, or no link to it.
    search: Option<Search>,
    /// Names this process in the entries of the writes that it forwards.
    process_number: u64,

    // Start and stop.
    startup: Startup<S>,
    founding: Founding,
    draining: Option<stop::Draining>,
    stopping: Option<Stopping>,

    // Peers.
    links: Links,
    /// Only after [`close_silent_links`](Self::close_silent_links).
    silence: Option<silence::Silence>,
    roster: Arc<Roster>,
    rejections: PeerRejections,
    duplicates: Duplicates,
    promises: Promises,
    digests: Digests,
    packing: Packing,

    // Clients.
    requests: Requests,
    subscriptions: Subscriptions,
    /// While any client caches values.
    tracking: Option<Box<tracking::Tracking>>,
    max_tracked_keys: usize,
    gathering: crate::time::Micros,
    memory_budget: crate::budget::MemoryBudget,
    watch: vitals::Watch,
    /// The newest change of the catalog that the recovered log or a peer has named.
    awaited_amendment: Option<crate::raft::LogId>,

    // The disk.
    disk: DiskWork,
    space: Space<S>,
    transfers: Transfers<S>,

    timers: Timers,
    notices: Notices,
    counters: Counters,
    /// Events for the replica. Empty between steps, and kept for its memory.
    inbox: Vec<replica::Event<S>>,
    /// Taken out while the actions of the replica are performed. Boxed, because they are large.
    outbox: Option<Box<replica::Actions<S>>>,
}

/// The state of a node whose directory belongs to a member.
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
    /// A node that has not read its disk yet. Its first actions, which start recovery, are added to
    /// `out`.
    ///
    /// # Errors
    ///
    /// A setting cannot work.
    pub fn new(config: Config, now: Now, out: &mut Actions<S>) -> Result<Self, crate::raft::ConfigError> {
        config.raft.validate()?;
        config.replica().validate()?;
        let kept =
            config.snapshot_log_bytes.and_then(|it| usize::try_from(it / 4).ok()).unwrap_or(usize::MAX);
        let recovery = Recovery::new(config.storage()).keeping(kept.max(config.raft.trailing_bytes));
        out.push(Action::Job(Job::new(Work::Recover(recovery))));
        out.push(Action::Job(Job::new(Work::ReadPromises(ReadPromises::new()))));
        out.push(Action::Job(Job::new(Work::LoadEarly(EarlyLoad::new(ReplicaRestorer::new())))));
        let own = config.raft.id;
        // The core has its own random numbers.
        let rng = Rng::stream(config.raft.seed, own.0.rotate_left(32));
        let configured = config.founders.iter().map(|(id, at)| (*id, at.peer.clone())).collect();
        let founding = Founding::new(own, &config.founders);
        Ok(Self {
            config,
            now,
            phase: Phase::Recovering,
            fault: None,
            identity: None,
            member: None,
            role: Role::Follower,
            term: 0,
            leader: None,
            search: None,
            process_number: 0,
            startup: Startup::new(),
            founding,
            draining: None,
            stopping: None,
            links: Links::new(own, configured, rng),
            silence: None,
            roster: Arc::default(),
            rejections: PeerRejections::default(),
            duplicates: Duplicates::default(),
            promises: Promises::default(),
            digests: Digests::default(),
            packing: Packing::default(),
            requests: Requests::default(),
            subscriptions: Subscriptions::default(),
            tracking: None,
            max_tracked_keys: usize::MAX,
            gathering: 0,
            memory_budget: Default::default(),
            watch: vitals::Watch::default(),
            awaited_amendment: None,
            disk: DiskWork::default(),
            space: Space::new(),
            transfers: Transfers::new(),
            timers: Timers::default(),
            notices: Notices::default(),
            counters: Counters::default(),
            inbox: Vec::new(),
            outbox: None,
        })
    }

    /// Lets the log on disk grow beyond [`Config::snapshot_log_bytes`] as long as a restart takes no
    /// longer: see [`Replica::measure_log_by_restart`]. Call this before the first step.
    pub fn measure_log_by_restart(&mut self, entry_cost: u64) {
        self.startup.entry_cost = Some(entry_cost);
    }

    /// Fits the budgets to the memory of the process. Call it whenever that changes.
    pub fn set_allowance(&mut self, memory_budget: crate::budget::MemoryBudget) {
        self.memory_budget = memory_budget;
        if let Some(member) = &mut self.member {
            member.replica.set_allowance(memory_budget);
        }
    }

    /// Sends sequential writes to some peers in batches: see
    /// [`Replica::set_thrifty`].
    pub fn set_thrifty(&mut self, is_thrifty: bool) {
        self.startup.is_thrifty = is_thrifty;
        if let Some(member) = &mut self.member {
            member.replica.set_thrifty(is_thrifty);
        }
    }

    /// Lets `runner` run scripts: see [`Replica::run_scripts`]. Call this before the first step.
    pub fn run_scripts(&mut self, runner: Box<dyn replica::Runner<S>>) {
        self.startup.runner = Some(runner);
    }

    /// Lets long work leave as [`Action::RunTask`], and long commands travel in parts: see
    /// [`Replica::defer_heavy_work`]. Call this before the first step, on all members. Later calls change the threshold.
    pub fn defer_heavy_work(&mut self, threshold: u64) {
        self.startup.heavy_work = Some(threshold);
        if let Some(member) = &mut self.member {
            member.replica.defer_heavy_work(threshold);
        }
    }

    /// Whether the driver has called that.
    #[doc(hidden)]
    pub const fn defers_heavy_work(&self) -> bool {
        self.startup.heavy_work.is_some()
    }

    /// Lets a read end with [`Outcome::Piece`](replica::Outcome::Piece), so that a reply of any length stalls
    /// no step: see [`StateMachine::query_in_pieces`]. Call this before the first step, on all members alike.
    ///
    /// A `Connection` asks for the other pieces by itself. The node keeps a view
    /// until its last piece or [`Event::ConnectionClosed`]. So step that event again if a piece arrives for a
    /// connection that is gone.
    pub fn reply_in_pieces(&mut self) {
        self.startup.replies_in_chunks = true;
    }

    /// Steps one event, and returns its actions. A driver saves writes and messages by [`step_into`](Self::step_into).
    pub fn step(&mut self, now: Now, event: Event<S>) -> Actions<S> {
        let mut out = Actions::new();
        self.step_into(now, [event], &mut out);
        out
    }

    /// Steps a batch of events and adds the actions to `out`.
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

    /// The leader, if this node knows one.
    pub const fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// This node's role and term, and the leader that it knows. A driver that wants to announce changes
    /// compares this after each step. Before the node has recovered, it is a follower in term 0.
    pub const fn role(&self) -> crate::raft::RoleChange {
        crate::raft::RoleChange { role: self.role, term: self.term, leader: self.leader }
    }

    /// Whether its phase is [`Phase::Recovering`].
    pub const fn is_recovering(&self) -> bool {
        matches!(self.phase, Phase::Recovering)
    }

    /// Whether its phase is [`Phase::Running`].
    #[doc(hidden)]
    pub const fn is_running(&self) -> bool {
        matches!(self.phase, Phase::Running)
    }

    /// Each kind of work that a step counts, with the most that it may do before its last task.
    #[cfg(feature = "sim")]
    #[doc(hidden)]
    pub fn work(&self) -> [(&'static str, crate::budget::Work, u64); 3] {
        let ([applying, reading], most) =
            (self.replica().map(Replica::work).unwrap_or_default(), self.config.step_work);
        let of_messages = most.saturating_mul(subscriptions::delivery::SHARE);
        [
            ("commands", applying, most),
            ("queries", reading, most),
            ("messages", self.subscriptions.undelivered.work, of_messages),
        ]
    }

    /// Each kind of memory that it counts, with its bytes and their budget.
    #[cfg(feature = "sim")]
    #[doc(hidden)]
    pub fn budgets(&self) -> [(&'static str, usize, usize); 6] {
        use crate::{budget, pubsub};
        let sessions =
            self.replica().filter(|it| it.version().has_session_budget()).map_or(0, Replica::session_bytes);
        [
            ("sessions", sessions as usize, budget::SESSION_BYTES as usize),
            ("queued commands", self.queued_bytes(), 2 * budget::QUEUED),
            ("blocked commands", self.replica().map_or(0, Replica::blocked_bytes), budget::BLOCKED),
            ("messages", self.subscriptions.undelivered.counted(), budget::MESSAGES),
            ("tracked keys", self.tracking.as_ref().map_or(0, |it| it.bytes), budget::TRACKED),
            ("topics", self.topic_bytes(), pubsub::MAX_TOPIC_BYTES + pubsub::MAX_NAME + pubsub::counted(b"")),
        ]
    }

    /// Whether this node leads, as far as it knows.
    pub const fn leads(&self) -> bool {
        matches!(self.role, Role::Leader)
    }

    /// Whether a job at [leisure](Pace::Leisure) has become urgent: the log grows until the
    /// snapshot is saved, and its size should stay in proportion to the settings.
    pub fn is_snapshot_pressing(&self) -> bool {
        self.member.as_ref().is_some_and(|member| member.replica.is_snapshot_pressing())
    }

    /// Whether a job [ahead](Pace::Ahead) of time is urgent: the log may need it soon.
    pub fn is_spare_pressing(&self) -> bool {
        self.member.as_ref().is_some_and(|member| member.log.is_spare_pressing())
    }

    /// Whether the disk has no space for the log. Then a leader refuses writes, and a follower
    /// accepts no entries.
    pub fn is_disk_full(&self) -> bool {
        self.space.is_full
    }

    /// The replica, once the directory belongs to a member.
    pub fn replica(&self) -> Option<&Replica<S>> {
        self.member.as_ref().map(|member| &member.replica)
    }

    /// The state that INFO, CLUSTER and `status` show. Costs some small allocations, so call it
    /// once a turn and not for each request.
    pub fn status(&self) -> Status {
        let raft = self.member.as_ref().map(|member| member.replica.raft());
        let mut counters = self.counters;
        let (mut digest, mut size, mut load) = (0, StateSize::default(), (0, 0));
        let mut saves = Saves::default();
        if let Some(Member { replica, .. }) = &self.member {
            digest = replica.digest();
            size = replica.size();
            load = replica.load();
            saves = replica.saves();
            counters.applied = replica.context().index.saturating_sub(self.startup.applied_at_start);
        }
        let own = self.config.raft.id;
        Status {
            id: own,
            phase: self.phase,
            cluster: self.identity.and_then(|identity| identity.cluster),
            raft: self.member.as_ref().map(|member| member.replica.status()),
            matched: raft.into_iter().flat_map(crate::raft::Raft::matched).collect(),
            members: self.members(),
            roster: self.roster.clone(),
            connected: self.links.open().map(|(peer, _)| peer).chain([own]).collect(),
            digest,
            size,
            sessions: load.0,
            pending: self.requests.in_progress(),
            saves,
            counters,
        }
    }

    /// A backup of all that this node has applied, or `None` if that is nothing or the state
    /// [is lent](Replica::is_state_lent). After a
    /// [`Barrier`](replica::Request::Barrier) it contains every write that was acknowledged before.
    pub fn backup(&self) -> Option<Backup> {
        let (point, view) = self.replica()?.view()?;
        Some(Backup::new(self.identity?.cluster?, &point, view))
    }

    /// Whether requests are in progress.
    pub fn has_requests(&self) -> bool {
        !self.requests.is_idle()
    }

    /// The members by the configuration in force; the founders before there is one.
    fn members(&self) -> BTreeMap<NodeId, Addresses> {
        let members = self.member.as_ref().map(|member| &member.replica.raft().configuration().members);
        let Some(members) = members.filter(|members| !members.is_empty()) else {
            return self.config.founders.clone();
        };
        let addresses = |member: &crate::raft::Member| Addresses {
            peer: member.peer_address.clone(),
            client: member.client_address.clone(),
        };
        members.iter().map(|(id, member)| (*id, addresses(member))).collect()
    }
}
