//! The Raft consensus algorithm, over opaque entries. See Ongaro and Ousterhout, *In Search of an
//! Understandable Consensus Algorithm* (extended version), and Ongaro's dissertation (2014). In this module
//! "§n" refers to the paper, and "dissertation §n" to the dissertation.
//!
//! A [`Raft`] is the consensus state machine of one cluster member, called its *core*. The core makes decisions
//! but performs no I/O. The *embedder*, which is the code that owns the core, feeds it [`Event`]s and performs
//! the [`Action`]s that it returns. The core has no clock, files or sockets, and all its random numbers come
//! from one seed, so the same events always produce the same actions.
//!
//! # Roles
//!
//! ```text
//!                 times out               a majority would          a majority voted,
//!                 (is a voter, no          vote for it               own vote on disk
//!                 snapshot arrives)
//!  Follower ───────────────► PreCandidate ──────────► Candidate ──────────────────► Leader
//!     ▲ ▲                         │                       │                            │
//!     │ └── rejected, or hears ───┘                       │                            │
//!     │     a leader                                      │                            │
//!     ├──────────── rejected, or hears a leader ──────────┘                            │
//!     └──── hears a later term, or no majority answers for an election timeout ────────┘
//! ```
//!
//! A member without a vote (a *learner*) stays a follower. A learner still votes when asked, because the
//! candidate may know a newer configuration in which the learner is a voter. The target of a leadership
//! transfer ([`Event::Transfer`]) becomes a candidate immediately.
//!
//! # What an embedder does
//!
//! 1. Read the disk into a [`Recovered`] and call [`Raft::new`]. Then step once without an event, to get the
//!    committed entries to apply and the first wake-up time.
//! 2. Collect what happened (messages, finished writes, proposals, reads), and only then read the clocks. Step
//!    the batch with [`Raft::step_into`], with [`Event::Wake`] at the end if the wake-up time has come. Timers
//!    fire only on that event, so in a busy loop an election timer cannot overtake a heartbeat that is waiting
//!    in a socket.
//! 3. Perform the actions in order, without waiting for any of them to finish. An [`Action::Send`] may be sent
//!    before the [`Action::Persist`] in front of it is done, because the core withholds messages that depend on
//!    the disk. Report durable writes with [`Event::Persisted`]. Messages may be lost.
//!
//! There are no other ordering requirements. This design also rules out a common deadlock, in which Raft delivers an
//! entry while it holds a lock that the receiver needs to report a snapshot. Here, the embedder reads the entry after the
//! step has returned, and a finished snapshot is an event like any other.
//!
//! # Batches
//!
//! A batch leads to the same term, vote, log, commit index, configuration and replies as its events would one by one.
//! Their output is merged: one `Persist`, one append for each peer (more if [`Config::max_append_bytes`] requires it),
//! one acknowledgement, and one round of heartbeats for all reads.
//!
//! To follow a step through the code, start at `step_into`. It calls `feed`, which passes each event to its
//! handler in `step.rs`, and then `settle`, which emits the merged output.
//!
//! # Terms used in the comments
//!
//! * The *packed size* of an entry is its encoded size: a 32-byte header plus the data. All byte limits count
//!   packed sizes.
//! * The *base* of the log is the position just before the first entry in memory.
//! * A *round* is one numbered set of heartbeats. The replies to a round confirm reads.
//! * An *incarnation* is one run of a node's process, from its start until it stops or crashes.
//! * *Log time* is the cluster's own clock. The leader records it in the `Stamp` of each entry.
//! * "Trap n" refers to the numbered list of known Raft implementation mistakes on the manual's page on Raft.
//!   Tests for a trap are named `trap_nn_…`.
//!
//! # Files
//!
//! | public types | contents |
//! | --- | --- |
//! | `event.rs`, `action.rs` | the input and the output of a step |
//! | `message.rs` | the messages between nodes |
//! | `config.rs`, `recovered.rs` | the settings, and the durable state from which a node starts |
//! | `status.rs` | what an embedder can read between two steps |
//! | `entry.rs`, `packed.rs` | log entries and their encoding; encoding without copying large payloads |
//! | `membership.rs`, `change.rs` | configurations; requested membership changes |
//! | `version.rs` | the cluster version, for rolling upgrades |
//! | `promise.rs` | what a disk has acknowledged, used to detect a disk that was rolled back |
//! | `fault.rs` | the reasons why a core halts |
//!
//! | internal state | contents |
//! | --- | --- |
//! | `role.rs` | the state that belongs to each role |
//! | `log.rs` | the log in memory |
//! | `writes.rs` | the disk writes in progress, and the last durable index |
//! | `progress.rs`, `peers.rs` | a leader's replication state for one peer, and for all peers |
//! | `quorum.rs` | majority calculations |
//! | `stamp.rs` | the clock from which a leader takes timestamps |
//!
//! | basic algorithm | contents |
//! | --- | --- |
//! | `step.rs` | dispatches events and messages by role, and compares terms |
//! | `settle.rs` | emits the merged output at the end of a step |
//! | `election.rs` | pre-votes, votes and changes of role |
//! | `replication.rs`, `following.rs` | the leader's side and the follower's side of replication |
//! | `commit.rs` | advances the commit index, and emits committed entries |
//! | `persist.rs` | issues disk writes, and sends the replies that waited for them |
//! | `reads.rs`, `queries.rs` | linearizable reads at the leader, and at other nodes |
//! | `reconfigure.rs` | membership changes and version upgrades at the leader |
//! | `snapshot.rs` | log compaction, and sending and receiving snapshots |
//! | `checkpoint.rs` | log compaction without a snapshot, for a state on disk |
//! | `stored_log.rs` | sends entries that have left memory, from the leader's disk |
//! | `overwrite.rs` | makes a follower take the leader's state |
//! | `first_entry.rs` | lets a leader with a complete log send a snapshot to an empty follower |
//!
//! | extensions | contents |
//! | --- | --- |
//! | `transfer.rs` | leadership transfer |
//! | `departure.rs` | a node that stops starts no election, and a leader that goes tries each successor |
//! | `priority.rs` | moves leadership to preferred nodes |
//! | `disk_health.rs` | moves leadership away from a node whose disk hangs or is full |
//! | `lease.rs` | read leases |
//! | `log_time.rs` | keeps log time running across elections, and gives reads a timestamp |
//! | `slow_link.rs` | avoids elections while a large message is in transit |
//! | `sleep/` | lets an idle group stop its heartbeats and timers |
//! | `thrift.rs` | sends sequential writes to the fastest majority first |
//! | `trial.rs` | lets a leader take back a command that it cannot run |
//! | `inquiry.rs` | finds out whether an earlier leader has run that command |
//! | `snapshot_requests.rs` | gives a snapshot to a follower that cannot run a committed command |
//!
//! | checks | contents |
//! | --- | --- |
//! | `invariants.rs` | the invariants that hold between steps |
//! | `fingerprint.rs` | hashes a core's state, for the model checker |
//! | `testing/` | the public test kit |
//! | `tests/`, `testdata/` | tests of the whole core, and scenarios with their expected traces |

mod action;
mod change;
mod checkpoint;
mod commit;
mod config;
mod departure;
mod disk_health;
mod election;
mod entry;
mod event;
mod fault;
#[cfg(feature = "sim")]
mod fingerprint;
mod first_entry;
mod following;
mod inquiry;
mod invariants;
mod lease;
mod log;
mod log_time;
mod membership;
mod message;
mod outage;
mod overwrite;
mod packed;
mod peers;
mod persist;
mod priority;
mod progress;
mod promise;
mod queries;
mod quorum;
mod reads;
mod reconfigure;
mod recovered;
mod replay_rules;
mod replication;
mod role;
mod settle;
mod sleep;
mod slow_link;
mod snapshot;
mod snapshot_requests;
mod stamp;
mod status;
mod step;
mod stored_log;
pub mod testing;
#[cfg(test)]
mod tests;
mod thrift;
mod transfer;
mod trial;
mod version;
mod writes;

pub use action::{
    Action, Actions, Discarded, HardState, Persist, PersistId, ProposalId, ReadId, Refusal, Role, RoleChange,
    SnapshotSwitch,
};
pub use change::{Change, ChangeRefused, MemberChange};
pub use config::{Config, ConfigError};
pub use disk_health::DiskTrouble;
pub(crate) use disk_health::{PATIENCE, StateHealth};
pub use entry::{
    Entries, Entry, EntryKind, LogId, LogIndex, NodeId, PACKED_HEADER, Stamp, Term, UnpackError,
};
pub use event::Event;
pub use fault::Fault;
pub use log_time::ClockCorrection;
#[cfg(feature = "sim")]
pub(crate) use log_time::offset_set_by;
pub(crate) use log_time::{ReadTime, offset_of};
pub use membership::{Configuration, ConfigurationError, DiskId, MAX_ADDRESS, MAX_MEMBERS, Member};
pub use message::{Message, QueryId, Round, SnapshotId, SnapshotMeta, SnapshotProgress};
pub(crate) use outage::Waits;
pub(crate) use packed::Packed;
pub use priority::{DEFAULT_PRIORITY, Priority};
pub(crate) use promise::Forgotten;
pub use promise::Promise;
pub(crate) use quorum::{agreed, is_majority};
pub use recovered::Recovered;
pub use status::{SnapshotPoint, Status};
pub use transfer::{TransferFailed, TransferId};
pub use version::{CLUSTER_VERSION, OLDEST_SERVED, Version};

use alloc::boxed::Box;
use core::borrow::BorrowMut;

use log::Log;
use log_time::{Heard, Offsets};
use membership::Membership;
use queries::Queries;
use role::{Incoming, PendingReplies, State};
use writes::Writes;

use crate::rng::Rng;
use crate::time::{Micros, Now};

/// The Raft state machine of one cluster member.
///
/// In this example three members elect a leader. A queue serves as the network, and the disks never fail:
///
/// ```
/// use quorate_core::raft::{Action, Config, Configuration, DiskId, Event, Member, NodeId, Raft, Recovered, Role};
/// use quorate_core::time::Now;
///
/// let member = |id: u64| {
///     let (peer_address, client_address) = (format!("n{id}:7201"), format!("n{id}:7101"));
///     (NodeId(id), Member { disk: DiskId(id.into()), peer_address, client_address })
/// };
/// let founders = Configuration::of_voters((1..=3).map(member).collect());
/// let mut now = Now::new(0, 0);
/// let core = |(&id, member): (&NodeId, &Member)| {
///     Raft::new(Config::new(id, 42), Recovered::formed(member.disk, &founders), now).map(|raft| (id, raft))
/// };
/// let mut cores: Vec<_> = founders.members.iter().map(core).collect::<Result<_, _>>()?;
///
/// let mut events = std::collections::VecDeque::new();
/// while !cores.iter().any(|(_, raft)| raft.status().role == Role::Leader) {
///     if events.is_empty() {
///         now.mono += 10_000;
///         events.extend(founders.members.keys().map(|&id| (id, Event::Wake)));
///     }
///     let Some((at, event)) = events.pop_front() else { continue };
///     let Some((from, raft)) = cores.iter_mut().find(|(id, _)| *id == at) else { continue };
///     for action in raft.step(now, event) {
///         match action {
///             Action::Persist(write) => events.push_back((at, Event::Persisted { id: write.id })),
///             Action::Send { to, message } => events.push_back((to, Event::Receive { from: *from, message })),
///             _ => {}
///         }
///     }
/// }
/// # Ok::<(), quorate_core::raft::ConfigError>(())
/// ```
#[derive(Debug)]
// `Clone` is derived only for the model checker, which explores alternative futures of a state. Anywhere else,
// a clone would be a second node with the same identity.
#[cfg_attr(feature = "sim", derive(Clone))]
pub struct Raft {
    config: Config,
    rng: Rng,
    /// The clock readings of the current step.
    now: Now,

    /// The current term and vote, which may not be durable yet.
    hard: HardState,
    /// Whether the term or vote has changed since the last `Persist` was issued.
    vote_is_new: bool,
    /// The id of the last `Persist` that contained the term and vote.
    vote_write: PersistId,
    log: Log,
    membership: Membership,
    /// The latest snapshot that this node has saved or installed, or its latest checkpoint.
    snapshot: Option<SnapshotMeta>,
    /// The id of the latest snapshot, if the embedder has reported its file as missing or damaged.
    unreadable: Option<SnapshotId>,
    /// The snapshot that the embedder has made for followers only (`checkpoint.rs`).
    offered: Option<Box<SnapshotMeta>>,
    /// The entries that the embedder can read from its disk, if it has offered to do so.
    stored: Option<stored_log::StoredLog>,
    /// The record of a new snapshot, waiting to be included in the next `Persist`.
    switch: Option<Box<SnapshotSwitch>>,
    writes: Writes,
    /// The encoded size, in bytes, of the entries appended since the last `Persist` was issued.
    staged_bytes: usize,
    /// Whether the disk has no space for the log.
    is_full: bool,
    state_health: StateHealth,
    /// What this node lacks, and other voters have.
    shortage: Option<DiskTrouble>,
    /// `Some` once the node is about to stop.
    is_retired: bool,

    commit: LogIndex,
    /// The last index that was handed to the embedder. It may be on trial and not committed.
    applied: LogIndex,
    trials: trial::Trials,
    /// The index that a snapshot must reach, while the embedder's state needs one (`snapshot_requests.rs`).
    requested: Option<LogIndex>,

    /// The id of this node's disk.
    disk: DiskId,
    /// The number that distinguishes this run of the process from earlier runs. See [`Recovered::life`].
    life: u64,
    /// The highest version that this build and the embedder's state machine support.
    can_do: Version,
    /// Whether the leader may delay entries to peers outside the fastest majority. See
    /// [`set_thrifty`](Self::set_thrifty).
    is_thrifty: bool,
    /// Whether this node has seen itself in a configuration since it started. Distinguishes a removed node from
    /// a node that has not been added yet.
    was_member: bool,
    /// Whether this node was removed from the cluster, and the last message from a leader confirmed that the
    /// removal is committed.
    is_dismissed: bool,
    queries: Queries,
    state: State,
    leader: Option<NodeId>,
    replies: PendingReplies,
    incoming: Option<Incoming>,
    /// The term in which this node started to receive the `incoming` snapshot.
    incoming_term: Term,

    /// The current randomized election timeout. A new value is drawn for each campaign and each new leader.
    election_after: Micros,
    /// The time at which this node starts an election, unless it hears from a leader first.
    election_at: Micros,
    /// Until this time, the node rejects pre-votes and ignores vote requests, because it has recently heard
    /// from a leader or has just started (leader stickiness).
    sticky_until: Micros,

    slow_link: slow_link::SlowLink,
    /// The state of sleep, if the embedder has turned that on.
    sleep: Option<Box<sleep::Sleep>>,
    /// The leadership priorities of the members, and the health history of the preferred members.
    preference: Box<priority::Preference>,

    /// The offsets between Unix time and log time, as set by the entries in the log.
    offsets: Offsets,
    /// Returns whether a command might extend the TTL of a key. While such a command is uncommitted, reads must
    /// not treat keys as expired beyond its timestamp.
    prolongs: fn(&[u8]) -> bool,
    /// Whether the state wants to learn of outages (`outage.rs`).
    marks_outages: bool,
    /// The latest log time that this node has received from a leader, or has sent as leader.
    heard: Option<Heard>,
    /// The position of the last log entry at startup, and the monotonic time of the startup.
    started: (LogId, Micros),
    /// The log time against which reads check key expiry, with the index that must be applied first.
    read_time: ReadTime,

    /// The role, term and leader that were last reported in a `RoleChanged` action.
    announced: RoleChange,
    /// The time requested by the last `WakeAt` action. Cleared when a `Wake` event arrives.
    armed: Option<Micros>,
    mode: Mode,
}

/// Whether a step needs more than the handlers of its events. Halting and sleep share this one field, so that an
/// ordinary core rules out both with one comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    Ordinary,
    /// Sleep is turned on, so each event may wake this member.
    MaySleep,
    /// The core has stopped after a fault, and refuses all requests.
    Halted,
}

impl Raft {
    /// Creates a Raft node from the contents of its disk. The node starts as a follower without a leader. It
    /// grants no vote for one election timeout, because it may have heard from a leader just before the
    /// restart.
    ///
    /// Step the node once, with or without events, to get its first actions.
    ///
    /// # Errors
    ///
    /// Fails if `config` is invalid, or if `recovered` is inconsistent, for example if its log has a gap.
    pub fn new(config: Config, recovered: Recovered, now: Now) -> Result<Self, ConfigError> {
        Self::with_base(config, recovered, None, now)
    }

    /// Like [`new`](Self::new), but for a state on disk that has already applied the log up to `applied`. Only
    /// later entries are applied again.
    ///
    /// Store the position together with the state, and apply an entry only after it is durable in this node's
    /// log. A crash could otherwise leave a state that is ahead of the log.
    ///
    /// # Errors
    ///
    /// Fails like `new`, and if `applied` is neither the end of `recovered.snapshot` nor one of
    /// `recovered.entries`. The state is then older than the log, or newer.
    pub fn resume(
        config: Config,
        mut recovered: Recovered,
        applied: LogId,
        now: Now,
    ) -> Result<Self, ConfigError> {
        let base = recovered.skip_through(applied)?;
        Self::with_base(config, recovered, Some(base), now)
    }

    /// Like `new`, but can start from a point after the snapshot. If `base` is given, the embedder has already
    /// applied everything up to `base`, and `recovered.entries` start right after it.
    pub(crate) fn with_base(
        config: Config,
        recovered: Recovered,
        base: Option<SnapshotPoint>,
        now: Now,
    ) -> Result<Self, ConfigError> {
        config.validate()?;
        let Recovered { disk, vote, snapshot, entries, commit, life } = recovered;
        let (base, stamp, configuration) = match (base, &snapshot) {
            (Some(it), _) => (it.last, it.stamp, it.configuration),
            (None, Some(it)) => (it.id.last, it.stamp, it.configuration.clone()),
            (None, None) => (LogId::ZERO, Stamp::default(), Configuration::default()),
        };
        let mut log = Log::new(base, stamp);
        let mut membership = Membership::new(base.index, configuration);
        let mut offsets = Offsets::default();
        for entry in entries.iter() {
            let last = log.last();
            if last.index.checked_add(1) != Some(entry.id.index) || entry.id.term < last.term {
                return Err(ConfigError("the recovered log has a gap, or its terms fall"));
            }
            if entry.kind == EntryKind::Configuration {
                let configuration = Configuration::from_cbor(&entry.data).map_err(|_| {
                    ConfigError("the recovered log holds a configuration that cannot be read")
                })?;
                membership.push(entry.id.index, configuration);
            }
            offsets.note(entry);
            log.push(entry.clone());
        }
        if log.last().term > vote.term {
            return Err(ConfigError("the recovered log is of a later term than the recovered vote"));
        }
        // The stored commit index is only a hint, and may even be lower than the snapshot's index (trap 14).
        // Clamp it to the range of the log.
        let (hint, last) = (commit, log.last().index);
        let mut commit = hint.clamp(base.index, last);
        planted!("recovery-commits-the-whole-log" => commit = last);
        planted!("recovered-commit-lags-the-snapshot" => commit = hint.min(last));
        let was_member =
            membership.since(base.index).any(|configuration| configuration.names(config.id, disk))
                || snapshot.as_ref().is_some_and(|it| it.configuration.names(config.id, disk));
        let mut rng = Rng::stream(config.seed, config.id.0);
        let election_after = config.election_timeout.saturating_add(rng.below(config.election_timeout));
        let mut sticky_until = now.mono.saturating_add(config.election_timeout);
        planted!("restart-forgets-loyalty" => sticky_until = now.mono);
        Ok(Self {
            rng,
            now,
            hard: vote,
            vote_is_new: false,
            vote_write: 0,
            writes: Writes::new(log.last().index),
            commit,
            applied: base.index,
            trials: trial::Trials::default(),
            requested: None,
            started: (log.last(), now.mono),
            log,
            membership,
            snapshot,
            unreadable: None,
            offered: None,
            stored: None,
            switch: None,
            staged_bytes: 0,
            is_full: false,
            state_health: StateHealth::Fit,
            shortage: None,
            is_retired: false,
            disk,
            life,
            can_do: Version::new(CLUSTER_VERSION, Version::MAX_MACHINE),
            is_thrifty: false,
            was_member,
            is_dismissed: false,
            queries: Queries::default(),
            state: State::Follower,
            leader: None,
            replies: PendingReplies::default(),
            incoming: None,
            incoming_term: 0,
            election_after,
            election_at: now.mono.saturating_add(election_after),
            sticky_until,
            slow_link: slow_link::SlowLink::default(),
            sleep: None,
            preference: Box::default(),
            offsets,
            prolongs: |_| true,
            marks_outages: false,
            heard: None,
            read_time: ReadTime::default(),
            announced: RoleChange { role: Role::Follower, term: vote.term, leader: None },
            armed: None,
            mode: Mode::Ordinary,
            config,
        })
    }

    /// Runs the first step after startup, without an event. The returned actions contain the first
    /// [`WakeAt`](Action::WakeAt), and apply the entries that are known to be committed.
    pub fn start(&mut self, now: Now) -> Actions {
        let mut out = Actions::new();
        self.step_into(now, [] as [Event; 0], &mut out);
        out
    }

    /// Processes one event, and returns the resulting actions.
    pub fn step(&mut self, now: Now, event: Event) -> Actions {
        let mut out = Actions::new();
        self.step_into(now, [event], &mut out);
        out
    }

    /// Processes a batch of events, and appends the resulting actions to `out`. The state and the answers are
    /// the same as if the events were stepped one by one, but disk writes are merged into one `Persist`, and
    /// entries into one append for each peer.
    ///
    /// Events may be passed by mutable reference (`&mut inbox`), which saves one move per event. The core then
    /// takes the payloads that it needs out of the events, and the caller should drop what is left.
    pub fn step_into(
        &mut self,
        now: Now,
        events: impl IntoIterator<Item: BorrowMut<Event>>,
        out: &mut Actions,
    ) {
        self.feed(now, events, out);
        if self.mode == Mode::Ordinary {
            self.settle(out);
        } else {
            self.settle_unless_halted(out);
        }
    }

    /// Processes part of a batch, without emitting the merged disk write and appends. The caller must finish
    /// the batch with [`step_into`](Self::step_into).
    #[inline(always)]
    pub(crate) fn feed(
        &mut self,
        now: Now,
        events: impl IntoIterator<Item: BorrowMut<Event>>,
        out: &mut Actions,
    ) {
        self.now = Now { mono: self.now.mono.max(now.mono), wall: now.wall };
        if self.trials.has_news {
            self.follow_trials(out);
        }
        for mut event in events {
            let event = event.borrow_mut();
            if self.mode != Mode::Ordinary && !self.admit(event, out) {
                continue;
            }
            if matches!(event, Event::Wake) {
                // Even an early `Wake` may have consumed the embedder's timer, so request a new wake-up at the
                // end of the batch.
                self.armed = None;
            }
            match self.dispatch(event, out) {
                Ok(()) => self.follow_event(out),
                Err(fault) => self.halt(fault, out),
            }
        }
    }

    /// Does what must not wait for the end of the batch, because the next event may depend on it.
    #[inline(always)]
    fn follow_event(&mut self, out: &mut Actions) {
        self.forget_overtaken(out);
        self.tend_membership(out);
        self.settle_reads_alone(out);
        self.announce(out);
    }

    /// Declares the highest feature level that the embedder's state machine supports. The node halts instead of
    /// accepting an entry that upgrades the cluster beyond `level`. By default every level is accepted.
    pub fn limit_machine(&mut self, level: u64) {
        self.can_do.machine = level;
    }

    /// Sets [`Config::commit_delay`] on a running node.
    pub(crate) fn set_commit_delay(&mut self, delay: crate::time::Micros) {
        self.config.commit_delay = delay;
    }

    /// Checks all internal invariants, and returns the first violation as an error. Intended for tests and the
    /// simulator.
    pub fn check_invariants(&self) -> Result<(), Fault> {
        match self.broken_invariant() {
            Some(what) => Err(Fault::Invariant(what)),
            None => Ok(()),
        }
    }
}
