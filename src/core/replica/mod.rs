//! A replicated state machine: sessions that run commands exactly once, linearizable reads,
//! snapshots.
//!
//! A [`Replica`] puts your [`StateMachine`] on top of a [`Raft`] core. It is stepped like the core:
//! events in, actions out.
//!
//! - A **write** is proposed, and answered when its own entry is applied. If another entry is
//!   applied at its index, or one of a later term before it, the write was not done. If its deadline
//!   passes or a snapshot covers its index, it is [undetermined](Outcome::Undetermined). A loss of
//!   leadership decides nothing: the entry may still be committed.
//! - A **command of a session** ([`Request::Once`]) runs once, however often it is sent (see
//!   `session.rs`).
//! - A **linearizable read** waits for a round of heartbeats that began after it arrived
//!   (ReadIndex, dissertation §6.4), and until the commit index of that time is applied. All reads
//!   of a batch share one round.
//! - A **script** runs at the leader only, and the log gets its effects (see [`Runner`]).
//! - A **blocked command** waits at the leader until it is ready (see [`Request::Block`]).
//! - A **heavy** command or query runs beside the steps (see [`Replica::defer_heavy_work`]).
//! - A **snapshot** contains the state, the sessions with their replies, and the clocks of the log.
//!   It is a view of the state between two commands. It is written while commands continue.
//!
//! All requests of a batch reach the core in one step, so they share one write to disk and one
//! message for each peer.

mod action;
mod apply;
mod backlog;
mod blocked;
mod catalog;
mod config;
mod envelope;
mod event;
mod eviction;
mod fork;
mod heavy;
mod lag;
mod memory_limit;
mod owner;
pub(crate) mod parts;
mod pending;
mod policy;
mod replay;
mod reply;
mod request;
mod scripts;
mod session;
mod snapshot;
mod state_machine;
mod step;
pub mod testing;
#[cfg(test)]
mod tests;
mod tick;
mod unix_time;
mod work;

pub use action::{Action, Actions, Garbage};
#[doc(hidden)]
pub use apply::EXPIRED_BY_ENTRY;
#[cfg(feature = "sim")]
#[doc(hidden)]
pub use apply::EXPIRED_BY_TICK;
pub use catalog::{Amended, Amendment, Catalog};
pub use config::Config;
pub(crate) use envelope::ENTRY_OVERHEAD;
#[doc(hidden)]
pub use envelope::ENVELOPE_ROOM;
pub(crate) use envelope::{last_amendment, share};
pub use event::{Event, Tag};
pub use eviction::{Demand, Evictor};
pub use heavy::{Task, TaskDone};
pub use memory_limit::MemoryLimit;
#[doc(hidden)]
pub use memory_limit::{Choice, Rank};
pub use parts::MAX_REQUEST;

#[doc(hidden)]
pub use owner::Owner;
pub use policy::Saves;
pub use replay::Replay;
pub(crate) use replay::Replayed;
pub(crate) use request::Origin;
pub use request::{Outcome, RaiseRefused, Refused, Request, SessionError, SessionId, Signed, Wrapped};
pub(crate) use scripts::LogSpace;
pub use scripts::{Kill, LongScript, Ran, Runner, ScriptDone, StopFlag};
pub use snapshot::{ReplicaRestorer, ReplicaView, Restored, Summary};
pub use state_machine::{
    Answer, Context, FromView, RestoreError, Restorer, StateMachine, StateSize, Usage, View, Whole,
};
#[cfg(feature = "sim")]
#[doc(hidden)]
pub use unix_time::UnixTime;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use bytes::BytesMut;

use crate::budget::{MemoryBudget, Work};
use crate::raft::{
    self, ConfigError, LogId, LogIndex, NodeId, Raft, ReadId, ReadTime, Recovered, SnapshotId, Term, Version,
};
use crate::time::{Micros, Millis, Now};
use apply::{Machine, prolongs};
use backlog::Backlog;
use pending::Pending;
use policy::SnapshotPolicy;
use reply::Replies;
use tick::Tick;

/// The longest nonce of a session in bytes.
pub const MAX_NONCE: usize = 64;

/// The request in a command entry of the log, if a client sent it.
#[cfg(feature = "sim")]
pub fn request_of(data: &[u8]) -> Option<Request> {
    envelope::Envelope::decode(data).and_then(envelope::Envelope::to_request)
}

/// The same for the entries of a log in their order, which may have [parts](Replica::defer_heavy_work).
#[cfg(feature = "sim")]
#[doc(hidden)]
pub fn joined_request_of(data: &[u8], parts: &mut Vec<u8>) -> Option<Request> {
    match envelope::Envelope::decode(data)? {
        envelope::Envelope::Part { offset, bytes } => {
            parts.truncate(offset as usize);
            parts.extend(bytes);
            None
        }
        envelope::Envelope::Join { .. } => request_of(&core::mem::take(parts)),
        whole => whole.to_request(),
    }
}

/// A core, a state machine, its sessions, and the requests in progress.
///
/// A cluster of one node runs a command. Any state machine can take the place of the tape:
///
/// ```
/// use quorate_core::raft::{self, DiskId, NodeId, Recovered, Role, testing::configuration};
/// use quorate_core::replica::{Action, Config, Event, Outcome, Replica, Request, testing::Tape};
/// use quorate_core::time::Now;
///
/// let newest = Replica::<Tape>::NEWEST;
/// let recovered = Recovered::formed_at(DiskId(1), &configuration(&[1], &[]), newest, 7);
/// let (config, mut now) = (Config::new(raft::Config::new(NodeId(1), 42)), Now::new(0, 0));
/// let mut replica = Replica::<Tape>::new(config, recovered, None, now)?;
///
/// let mut events = std::collections::VecDeque::new();
/// let outcome = 'done: loop {
///     now.mono += 1_000;
///     for action in replica.step(now, events.pop_front().unwrap_or(Event::Wake)) {
///         match action {
///             Action::Persist(write) => events.push_back(Event::Persisted { id: write.id }),
///             Action::RoleChanged(change) if change.role == Role::Leader => {
///                 let request = Request::Write("hello".into());
///                 events.push_back(Event::Request { tag: 1, client: 0, deadline: u64::MAX, request });
///             }
///             Action::Reply { outcome, .. } => break 'done outcome,
///             _ => {}
///         }
///     }
/// };
/// assert_eq!((outcome, replica.version()), (Outcome::Reply("1".into()), newest));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Replica<S: StateMachine> {
    config: Config,
    raft: Raft,
    machine: Machine<S>,
    /// The counters of states that snapshots have replaced.
    retired: Usage,
    /// Entries that are committed and not applied.
    backlog: Backlog,
    /// Entries up to this index were committed before the start.
    recovered_commit: LogIndex,
    pending: Pending,
    /// The oldest write that this node has forwarded and still waits for, and the term that it was sent for.
    awaited: Option<(Origin, Term)>,
    /// See [`busy_reading_until`](Self::busy_reading_until).
    read_until: Micros,
    scripts: scripts::Scripts<S>,
    heavy: heavy::Heavy<S>,
    blocked: blocked::Blocked,
    evictions: eviction::Evictions,
    /// How often a snapshot has replaced the state.
    switches: u64,
    policy: SnapshotPolicy,
    /// Loaded snapshots that the core has not decided about.
    aside: BTreeMap<SnapshotId, Box<Restored<S>>>,
    /// The leader of the current term, if known.
    leader: Option<NodeId>,
    /// The last change of the catalog whose priorities the core has.
    priorities_of: LogId,
    /// The core's count of configuration changes at the last report.
    configuration_changes: u64,
    phase: Phase,
    disk_room: bool,
    snapshot_asked: bool,
    is_snapshot_unreadable: bool,
    /// Whether the embedder knows [`Action::LongReply`].
    replies_in_chunks: bool,
    tick: Tick,
    /// The monotonic clock of the current step. It never goes back.
    mono: Micros,
    /// This node's wall clock at the current step.
    wall: Millis,
    /// The wake-up time of the core.
    core_wake: Option<Micros>,
    done: Done,
    /// The times by which reads are judged once their indexes are applied, in ascending order.
    read_times: VecDeque<ReadTime>,
    /// The last `WakeAt`.
    wake: Option<Micros>,
    /// The round that further reads of this batch may use.
    round: Option<ReadId>,
    // Empty between steps. Kept for its memory.
    inbox: Vec<raft::Event>,
    /// Taken out while the actions of the core are performed. Boxed, because they are large.
    outbox: Option<Box<raft::Actions>>,
    replies: Replies,
    entries: BytesMut,
    ended: Vec<(Tag, Outcome)>,
}

/// The work of one step.
#[derive(Debug, Clone, Copy, Default)]
struct Done {
    /// Work on commands.
    applying: Work,
    /// Work on scripts, and on the fork for them.
    scripting: u64,
    /// Work on queries.
    reading: Work,
    /// The part of it that scripts took.
    reading_scripts: u64,
    /// Bytes of replies to queries.
    read_bytes: usize,
    /// Whether the step had an [`Event::Wake`].
    was_woken: bool,
    /// Whether a task has returned the state. It is not lent again in this step, so that snapshots get their turn.
    has_regained_state: bool,
}

impl Done {
    /// Begins the next step. The work of scripts carries over unless that `is_later`: an embedder may divide a batch
    /// into many steps and send nothing in between, and each script may take much of an election timeout.
    #[inline]
    fn begin_step(&mut self, is_later: bool) {
        if core::mem::take(&mut self.was_woken) || is_later {
            (self.scripting, self.reading_scripts) = (0, 0);
        }
        self.applying.begin_step(0);
        self.reading.begin_step(self.reading_scripts);
        (self.read_bytes, self.has_regained_state) = (0, false);
    }
}

/// The phase of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Running,
    /// It accepts no requests, and its core continues.
    Stopping,
    /// It does nothing.
    Halted,
}

impl<S: StateMachine> Replica<S> {
    /// The newest version that this build and its state machine support.
    pub const NEWEST: Version = Version::new(raft::CLUSTER_VERSION, S::LEVEL);

    /// A replica with the contents of its disk. `restored` is the state of `recovered.snapshot`, if
    /// there is one.
    ///
    /// # Errors
    ///
    /// A setting cannot work, or `restored` is not the state of `recovered.snapshot`.
    pub fn new(
        config: Config,
        recovered: Recovered,
        restored: Option<Restored<S>>,
        now: Now,
    ) -> Result<Self, ConfigError> {
        let machine = Machine::recovered(recovered.snapshot.as_ref(), restored)?;
        Self::with_machine(config, recovered, machine, None, now)
    }

    /// Starts behind what was `replayed`, where the recovered entries begin.
    pub(crate) fn resume(
        config: Config,
        recovered: Recovered,
        replayed: Replayed<S>,
        now: Now,
    ) -> Result<Self, ConfigError> {
        let Replayed { replay: Replay { machine, .. }, configuration, bytes } = replayed;
        let base = raft::SnapshotPoint { last: machine.applied, stamp: machine.stamp, configuration };
        let mut replica = Self::with_machine(config, recovered, machine, Some(base), now)?;
        replica.policy.applied(usize::try_from(bytes).unwrap_or(usize::MAX));
        Ok(replica)
    }

    fn with_machine(
        config: Config,
        recovered: Recovered,
        machine: Machine<S>,
        base: Option<raft::SnapshotPoint>,
        now: Now,
    ) -> Result<Self, ConfigError> {
        config.validate()?;
        let snapshot_len = recovered.snapshot.as_ref().map_or(0, |snapshot| snapshot.len);
        let recovered_commit = recovered.commit;
        let backlog = Backlog::of_recovered(recovered_commit);
        let mut raft = Raft::with_base(config.raft.clone(), recovered, base, now)?;
        raft.limit_machine(S::LEVEL);
        raft.set_prolongs(prolongs::<S>);
        let mut replica = Self {
            policy: SnapshotPolicy::new(
                config.snapshot_log_bytes,
                config.snapshot_growth_percent,
                snapshot_len,
            ),
            configuration_changes: raft.configuration_changes(),
            config,
            raft,
            machine,
            retired: Usage::default(),
            backlog,
            recovered_commit,
            pending: Pending::default(),
            awaited: None,
            read_until: 0,
            scripts: scripts::Scripts::default(),
            heavy: heavy::Heavy::default(),
            blocked: blocked::Blocked::default(),
            evictions: eviction::Evictions::default(),
            switches: 0,
            aside: BTreeMap::new(),
            leader: None,
            priorities_of: LogId::ZERO,
            phase: Phase::Running,
            disk_room: true,
            snapshot_asked: false,
            is_snapshot_unreadable: false,
            replies_in_chunks: false,
            tick: Tick::default(),
            wall: now.wall,
            mono: now.mono,
            core_wake: None,
            read_times: VecDeque::new(),
            wake: None,
            round: None,
            inbox: Vec::new(),
            outbox: None,
            replies: Replies::default(),
            done: Done::default(),
            entries: BytesMut::new(),
            ended: Vec::new(),
        };
        replica.settle_offset();
        replica.follow_catalog();
        Ok(replica)
    }

    pub(crate) fn set_allowance(&mut self, memory_budget: MemoryBudget) {
        self.policy.memory_budget = memory_budget;
    }

    /// Drops the entries up to `index` from memory, because all members have them.
    pub(crate) fn release_log(&mut self, index: LogIndex) -> Option<raft::Discarded> {
        self.policy.held_bytes(false)?;
        self.raft.shorten_log(index.min(self.machine.applied.index), self.config.raft.trailing_bytes / 8)
    }

    /// The state of saving snapshots.
    pub fn saves(&self) -> Saves {
        self.policy.saves()
    }

    /// Whether the next snapshot is due while one is still being saved, or a follower waits for one.
    pub fn is_snapshot_pressing(&self) -> bool {
        self.policy.is_pressing() || self.raft.is_snapshot_awaited()
    }

    /// From now on [`Config::snapshot_log_bytes`] limits what a restart takes, not the length of the log
    /// on disk. An entry counts as `entry_cost` bytes and an eighth of its length, or as its length if
    /// that is less. So the log may grow to eight times the limit, if [the disk has
    /// space](Self::set_free_disk_bytes) and the state has a quarter of that. Memory holds no more of it than
    /// the limit, and up to 192 MiB more while a follower is slow. A follower that needs older entries gets a
    /// snapshot, which is then taken for it.
    pub fn measure_log_by_restart(&mut self, entry_cost: u64) {
        self.policy.measure_by_restart(entry_cost);
    }

    /// Reports the free bytes of the disk. While they would not hold the next snapshot and as much log
    /// again, entries count by their length, whatever [a restart takes](Self::measure_log_by_restart).
    /// Without a report, the disk is taken to be large enough.
    pub fn set_free_disk_bytes(&mut self, bytes: u64) {
        self.policy.set_free_bytes(bytes);
    }

    /// See [`Raft::set_thrifty`]. As a follower, a thrifty replica also stores before it applies: committed
    /// entries of 32 KiB or more wait for an [`Event::Wake`], which it asks for at once.
    pub fn set_thrifty(&mut self, is_thrifty: bool) {
        self.raft.set_thrifty(is_thrifty);
    }

    /// From now on a read may end with [`Action::LongReply`]: see [`StateMachine::query_in_pieces`]. Replies
    /// that are written at once then count as [work](Config::step_work), by their length.
    pub fn reply_in_pieces(&mut self) {
        self.replies_in_chunks = true;
    }

    /// From now on an entry of this term or a later one is answered under its tag, if it has the origin `oldest` or a
    /// later one of that process.
    #[inline]
    pub(crate) fn await_forwarded(&mut self, oldest: Option<(Origin, Term)>) {
        self.awaited = oldest;
    }

    /// How often a snapshot has replaced the state, so that entries were skipped.
    #[doc(hidden)]
    pub fn switches(&self) -> u64 {
        self.switches
    }

    /// The work on commands, and that on queries.
    pub(crate) fn work(&self) -> [Work; 2] {
        [self.done.applying, self.done.reading]
    }

    /// Whether the log has grown so much during a snapshot that it should wait for its end. It may always grow by
    /// `least` bytes.
    #[inline]
    pub(crate) fn is_snapshot_behind(&self, least: u64) -> bool {
        self.policy.is_behind(least)
    }

    /// The settings.
    #[doc(hidden)]
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// The core, for its status and configuration.
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// The status of the core. `applied` is what this state machine has applied, not what the core
    /// has emitted.
    pub fn status(&self) -> raft::Status {
        raft::Status { applied: self.machine.applied.index, ..self.raft.status() }
    }

    /// The state machine, for its digest and for queries of this node's own state. Empty before the
    /// founding entry or a snapshot is applied, and while it [is lent](Self::is_state_lent).
    pub fn state(&self) -> &S {
        &self.machine.state
    }

    /// The cluster's own records at the last applied entry.
    pub fn catalog(&self) -> &Catalog {
        &self.machine.catalog
    }

    /// The digest of the state machine and the catalog. Without a catalog, that of the state machine.
    pub fn digest(&self) -> u128 {
        self.heavy.loan.as_ref().map_or_else(|| self.machine.digest(), |loan| loan.digest)
    }

    pub(crate) fn size(&self) -> StateSize {
        self.heavy.loan.as_ref().map_or_else(|| self.machine.state.size(), |loan| loan.size)
    }

    /// What the state machine uses. Its counters continue when a snapshot replaces it.
    pub fn usage(&self) -> Usage {
        self.heavy
            .loan
            .as_ref()
            .map_or_else(|| self.machine.state.usage().after(&self.retired), |loan| loan.usage)
    }

    /// The last applied entry.
    pub fn applied(&self) -> LogId {
        self.machine.applied
    }

    /// A view of all that is applied, and its position. `None` before the first entry, and while the state is lent.
    pub(crate) fn view(&self) -> Option<(raft::SnapshotPoint, ReplicaView<S>)> {
        let Machine { applied: last, stamp, .. } = self.machine;
        let configuration = self.raft.configurations(last.index).next()?.clone();
        (last.index > 0 && !self.is_state_lent())
            .then(|| (raft::SnapshotPoint { last, stamp, configuration }, self.machine.view()))
    }

    /// The context of the last applied entry, for queries of [`state`](Self::state).
    pub fn context(&self) -> Context {
        self.machine.context()
    }

    /// The version to which the applied log has raised the cluster.
    pub fn version(&self) -> Version {
        self.machine.version
    }

    /// The bytes of the replies that sessions keep.
    pub fn session_bytes(&self) -> u64 {
        self.machine.sessions.bytes()
    }

    /// The number of open sessions, and of requests in progress.
    pub fn load(&self) -> (usize, usize) {
        (self.machine.sessions.len(), self.pending.len() + self.scripts.queue.len() + self.held_reads())
    }
}
