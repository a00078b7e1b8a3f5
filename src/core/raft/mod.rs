//! Consensus over opaque entries: Raft (Ongaro and Ousterhout, *In Search of an Understandable
//! Consensus Algorithm*, extended version; Ongaro's dissertation, 2014). "§n" means the paper,
//! "dissertation §n" the dissertation.
//!
//! A [`Raft`] is the core of one member. It decides and performs nothing: the embedder steps it
//! with [`Event`]s and performs the [`Action`]s that it returns. It has no clock, files or sockets,
//! and all its random numbers come from one seed. So the same events always give the same actions.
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
//! A member without a vote (a *learner*) stays a follower. It still votes when asked, because the
//! candidate may know a newer configuration. The target of a leadership transfer
//! ([`Event::Transfer`]) becomes a candidate immediately.
//!
//! # What an embedder does
//!
//! 1. Read the disk into a [`Recovered`] and call [`Raft::new`]. Then step once without an event,
//!    to get the committed entries to apply and the first wake-up time.
//! 2. Collect what happened (messages, finished writes, proposals, reads), and only then read the
//!    clocks. Step the batch with [`Raft::step_into`], with [`Event::Wake`] at the end if the
//!    wake-up time has come. Timers fire only on that event, so a busy loop cannot let a timer
//!    overtake a heartbeat that waits in a socket.
//! 3. Perform the actions in order. None has to be waited for: an [`Action::Send`] may leave before
//!    the [`Action::Persist`] in front of it is done, because the core withholds messages that
//!    depend on the disk. Report durable writes by [`Event::Persisted`]. Messages may be lost.
//!
//! There is no other order to keep.
//!
//! # Files
//!
//! Data structures, each with tests of its own: `log`, `quorum`, `membership`, `change` (a
//! requested change of the membership), `progress` (a leader's view of one peer), `peers` (of all
//! peers), `promise` (what a disk must not forget), `writes` (writes on their way to the disk),
//! `stamp` (a leader's clock), `lease`, `role`.
//!
//! Parts of `impl Raft`: `election`, `replication` (the leader's half), `following` (the follower's
//! half), `commit`, `persist`, `reads` (at the leader), `queries` (reads at other nodes),
//! `reconfigure`, `transfer`, `disk_health` (a leader with a failing disk), `snapshot`, `log_time`. `step`
//! dispatches events by role.
//!
//! Comments and tests use the trap numbers of the page on Raft.
//!
//! # Batches
//!
//! The events of a batch change term, vote, log and commit index one by one. Their effects are
//! merged: one `Persist`, one append for each peer (more if [`Config::max_append_bytes`] demands
//! it), one acknowledgement, and one round of heartbeats for all reads.

mod action;
mod change;
mod commit;
mod config;
mod disk_health;
mod election;
mod entry;
mod event;
mod fault;
#[cfg(feature = "sim")]
mod fingerprint;
mod following;
mod invariants;
mod lease;
mod log;
mod log_time;
mod membership;
mod message;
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
mod replication;
mod role;
mod slow_link;
mod snapshot;
mod stamp;
mod step;
pub mod testing;
#[cfg(test)]
mod tests;
mod thrift;
mod transfer;
mod version;
mod writes;

pub use action::{
    Action, Actions, Discarded, HardState, Persist, PersistId, ProposalId, ReadId, Refusal, Role, RoleChange,
    SnapshotSwitch,
};
pub use change::{Change, ChangeRefused, MemberChange};
pub use config::{Config, ConfigError};
pub use disk_health::DiskTrouble;
pub use entry::{
    Entries, Entry, EntryKind, LogId, LogIndex, NodeId, PACKED_HEADER, Stamp, Term, UnpackError,
};
pub use event::Event;
pub use fault::Fault;
pub use log_time::ClockCorrection;
#[cfg(feature = "sim")]
#[doc(hidden)]
pub use log_time::offset_set_by;
pub(crate) use log_time::{ReadTime, offset_of};
pub use membership::{Configuration, ConfigurationError, DiskId, MAX_ADDRESS, MAX_MEMBERS, Member};
pub use message::{Message, QueryId, Round, SnapshotId, SnapshotMeta, SnapshotProgress};
pub(crate) use packed::Packed;
pub use priority::{DEFAULT_PRIORITY, Priority};
pub(crate) use promise::Forgotten;
pub use promise::Promise;
pub(crate) use quorum::is_majority;
pub use transfer::{TransferFailed, TransferId};
pub use version::{CLUSTER_VERSION, Version};

use alloc::boxed::Box;
use core::borrow::BorrowMut;

use log::Log;
use log_time::{Heard, Offsets};
use membership::Membership;
use peers::Peers;
use queries::Queries;
use role::{Incoming, PendingReplies, State};
use writes::Writes;

use crate::rng::Rng;
use crate::time::{Micros, Now};

/// What a core starts from: the contents of its disk, or [`Recovered::formed`] on the first start.
#[derive(Debug, Clone)]
pub struct Recovered {
    /// The name of this disk. If a configuration has this node's id with another disk, it means
    /// another node.
    pub disk: DiskId,
    /// Term and vote.
    pub vote: HardState,
    /// The snapshot before the log, if there is one. The embedder has already loaded its state.
    pub snapshot: Option<SnapshotMeta>,
    /// The log after the snapshot (or from index 1), without a gap.
    pub entries: Entries,
    /// The commit index that the disk knows. The core limits it to the log.
    pub commit: LogIndex,
    /// The incarnation of this node: a number that is never reused on this disk, such as a counter
    /// of starts. It distinguishes late answers to questions of an earlier incarnation.
    pub life: u64,
}

impl Recovered {
    /// The first start of a newly formed cluster: one committed entry at index 1, term 0, with
    /// `configuration`. Every member has it on disk before any of them votes.
    ///
    /// The cluster has the [first version](Version::FIRST) until it is raised: see [`formed_at`](Self::formed_at).
    pub fn formed(disk: DiskId, configuration: &Configuration) -> Self {
        let entry = Entry {
            id: LogId::new(0, 1),
            kind: EntryKind::Configuration,
            stamp: Stamp::default(),
            data: configuration.to_cbor(),
        };
        Self {
            disk,
            vote: HardState::default(),
            snapshot: None,
            entries: [entry].into_iter().collect(),
            commit: 1,
            life: 1,
        }
    }

    /// Like [`formed`](Self::formed), with a second entry that raises the cluster to `version`. So all commands of that
    /// version work from the start. `secret` keys the state machine's hashes: draw it at random, once for all members.
    pub fn formed_at(disk: DiskId, configuration: &Configuration, version: Version, secret: u128) -> Self {
        let (formed, mut data) = (Self::formed(disk, configuration), version.to_cbor());
        if version.has_secret() {
            data.extend(secret.to_le_bytes());
        }
        let raise = Entry {
            id: LogId::new(0, 2),
            kind: EntryKind::Version,
            stamp: Stamp::default(),
            data: data.into(),
        };
        Self { entries: formed.entries.iter().cloned().chain([raise]).collect(), commit: 2, ..formed }
    }
}

/// The core of one member.
///
/// Three of them elect a leader, with a queue for a network and disks that never fail:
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
// A copy of a running core would be a second node with the same identity. Only the exhaustive
// search needs one.
#[cfg_attr(feature = "sim", derive(Clone))]
pub struct Raft {
    config: Config,
    rng: Rng,
    /// The clocks of the current step.
    now: Now,

    /// Term and vote, durable or being written.
    hard: HardState,
    /// Whether they changed since the last write.
    vote_is_new: bool,
    /// The write that contains them.
    vote_write: PersistId,
    log: Log,
    membership: Membership,
    /// The snapshot before the log.
    snapshot: Option<SnapshotMeta>,
    /// That snapshot, if its file cannot be read.
    unreadable: Option<SnapshotId>,
    /// A new snapshot before the log that no write contains yet.
    switch: Option<Box<SnapshotSwitch>>,
    writes: Writes,
    /// Packed bytes of the entries appended since the last write.
    staged_bytes: usize,
    /// Whether the disk has no space for the log.
    is_full: bool,

    commit: LogIndex,
    applied: LogIndex,

    /// The name of this node's disk.
    disk: DiskId,
    /// The incarnation of this node: [`Recovered::life`].
    life: u64,
    /// What this build and the embedder's state machine can do.
    can_do: Version,
    /// See [`set_thrifty`](Self::set_thrifty).
    is_thrifty: bool,
    /// Whether this incarnation was a member at some time.
    was_member: bool,
    /// It is not a member any more, and the last message of a leader said so.
    is_dismissed: bool,
    queries: Queries,
    state: State,
    leader: Option<NodeId>,
    replies: PendingReplies,
    incoming: Option<Incoming>,
    /// The term in which `incoming` began.
    incoming_term: Term,

    /// The randomized election timeout of this campaign or this leader.
    election_after: Micros,
    /// When to campaign if no leader is heard.
    election_at: Micros,
    /// Until then this node votes for no other leader.
    sticky_until: Micros,

    slow_link: slow_link::SlowLink,
    /// Who should lead.
    preference: Box<priority::Preference>,

    /// By how much Unix time is ahead of log time.
    offsets: Offsets,
    /// Which commands might prolong the life of something.
    prolongs: fn(&[u8]) -> bool,
    /// The last log time that this node heard or sent.
    heard: Option<Heard>,
    /// The end of the log with which this node started, and when it did.
    started: (LogId, Micros),
    /// The time by which reads are judged.
    read_time: ReadTime,

    /// The last `RoleChanged`.
    announced: RoleChange,
    /// The last `WakeAt`, until that time comes.
    armed: Option<Micros>,
    halted: bool,
}

/// What a snapshot at an applied index has to contain besides the state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotPoint {
    /// The last entry that the snapshot covers.
    pub last: LogId,
    /// The clocks there.
    pub stamp: Stamp,
    /// The configuration committed there.
    pub configuration: Configuration,
}

/// The state of a core in numbers, cheap to get after every step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Status {
    /// This node.
    pub id: NodeId,
    /// Its role.
    pub role: Role,
    /// Its term.
    pub term: Term,
    /// Who got its vote in that term, durable or being written.
    pub vote: Option<NodeId>,
    /// The leader, if known.
    pub leader: Option<NodeId>,
    /// First index still in the log.
    pub first_index: LogIndex,
    /// Last position in the log.
    pub last: LogId,
    /// Commit index.
    pub commit: LogIndex,
    /// The last index that `Apply` or a snapshot covered.
    pub applied: LogIndex,
    /// Last index on this node's own disk.
    pub persisted: LogIndex,
    /// The snapshot before the log.
    pub snapshot: Option<SnapshotId>,
    /// Packed bytes of the log in memory.
    pub log_bytes: usize,
}

impl Raft {
    /// A core with the contents of its disk. It starts as a follower without a leader, and grants
    /// no vote for one election timeout, because it may have heard a leader just before it was
    /// restarted.
    ///
    /// Step it once, with or without events, to get its first actions.
    ///
    /// # Errors
    ///
    /// A setting cannot work, or `recovered` is not what a core wrote.
    pub fn new(config: Config, recovered: Recovered, now: Now) -> Result<Self, ConfigError> {
        Self::with_base(config, recovered, None, now)
    }

    /// With a `base`, the recovered entries follow that instead of the snapshot, and all up to it is applied.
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
        // The commit index on disk is a hint. It may be lower than the snapshot (trap 14).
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
            started: (log.last(), now.mono),
            log,
            membership,
            snapshot,
            unreadable: None,
            switch: None,
            staged_bytes: 0,
            is_full: false,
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
            preference: Box::default(),
            offsets,
            prolongs: |_| true,
            heard: None,
            read_time: ReadTime::default(),
            announced: RoleChange { role: Role::Follower, term: vote.term, leader: None },
            armed: None,
            halted: false,
            config,
        })
    }

    /// The first step of a process, without an event. Its actions contain the first
    /// [`WakeAt`](Action::WakeAt), and apply what is known to be committed.
    pub fn start(&mut self, now: Now) -> Actions {
        let mut out = Actions::new();
        self.step_into(now, [] as [Event; 0], &mut out);
        out
    }

    /// Steps one event.
    pub fn step(&mut self, now: Now, event: Event) -> Actions {
        let mut out = Actions::new();
        self.step_into(now, [event], &mut out);
        out
    }

    /// Steps a batch of events. State and answers are the same as one by one, with one `Persist`
    /// and one append for each peer.
    ///
    /// Events may be borrowed (`&mut inbox`). The core then takes what it keeps out of them, and
    /// the rest can be dropped. Passing them by value moves each event once more.
    pub fn step_into(
        &mut self,
        now: Now,
        events: impl IntoIterator<Item: BorrowMut<Event>>,
        out: &mut Actions,
    ) {
        self.feed(now, events, out);
        if !self.halted {
            self.settle(out);
        }
    }

    /// Takes a part of a batch, which [`step_into`](Self::step_into) must end.
    #[inline(always)]
    pub(crate) fn feed(
        &mut self,
        now: Now,
        events: impl IntoIterator<Item: BorrowMut<Event>>,
        out: &mut Actions,
    ) {
        self.now = Now { mono: self.now.mono.max(now.mono), wall: now.wall };
        for mut event in events {
            let event = event.borrow_mut();
            if self.halted {
                refuse_halted(event, out);
                continue;
            }
            if matches!(event, Event::Wake) {
                // Early or not, the embedder's timer may have fired.
                self.armed = None;
            }
            match self.dispatch(event, out) {
                Ok(()) => {
                    self.forget_overtaken(out);
                    self.tend_membership(out);
                    self.settle_reads_alone(out);
                    self.announce(out);
                }
                Err(fault) => self.halt(fault, out),
            }
        }
    }

    /// What a snapshot of the state at `index` contains. `None` unless `index` is applied and still
    /// in the log, or is that of the current snapshot.
    pub fn snapshot_point(&self, index: LogIndex) -> Option<SnapshotPoint> {
        self.point_at(index)
    }

    /// Whether the file of the snapshot before the log cannot be read, as
    /// [`Event::SnapshotUnreadable`] reported.
    pub fn needs_snapshot(&self) -> bool {
        self.unreadable.is_some()
    }

    /// The configuration in force: the last one in the log, committed or not.
    pub fn configuration(&self) -> &Configuration {
        self.membership.latest()
    }

    /// Limits what the embedder's state machine can do. A log that was raised above this level is
    /// refused. Without this call every level is accepted.
    pub fn limit_machine(&mut self, level: u64) {
        self.can_do.machine = level;
    }

    /// The last version to which an entry of the log raises the cluster, committed or not. Searches
    /// the whole log.
    pub fn raised(&self) -> Option<Version> {
        let raise =
            self.log.between(0, LogIndex::MAX).rev().find(|entry| entry.kind == EntryKind::Version)?;
        Version::from_cbor(&raise.data)
    }

    /// The name of this core's disk.
    pub fn disk(&self) -> DiskId {
        self.disk
    }

    /// The configurations that apply from `index` on, oldest first: the one at `index`, and all
    /// later ones in the log.
    pub fn configurations(&self, index: LogIndex) -> impl DoubleEndedIterator<Item = &Configuration> {
        self.membership.since(index)
    }

    /// A number that grows whenever [`configuration`](Self::configuration) may have changed.
    /// Cheaper than comparing configurations after every step.
    pub(crate) fn configuration_changes(&self) -> u64 {
        self.membership.changes()
    }

    /// The entries from index `from` to `to` that are in memory, ascending.
    pub fn entries(&self, from: LogIndex, to: LogIndex) -> impl DoubleEndedIterator<Item = &Entry> {
        self.log.between(from, to)
    }

    /// The clocks of the entry at `at`, if that entry is in memory.
    pub(crate) fn stamp_of(&self, at: LogId) -> Option<Stamp> {
        self.log.stamp(at.index).filter(|_| self.log.holds(at))
    }

    /// Packed bytes of entries that are not durable on this node. At
    /// [`max_uncommitted_bytes`](Config::max_uncommitted_bytes) the node accepts no more entries.
    pub fn unwritten_bytes(&self) -> usize {
        self.writes.bytes().saturating_add(self.staged_bytes)
    }

    /// The part of them that the next [`Persist`] will contain.
    pub(crate) fn staged_bytes(&self) -> usize {
        self.staged_bytes
    }

    /// The state in numbers.
    pub fn status(&self) -> Status {
        Status {
            id: self.config.id,
            role: self.state.role(),
            term: self.hard.term,
            vote: self.hard.vote,
            leader: self.leader,
            first_index: self.log.base().index + 1,
            last: self.log.last(),
            commit: self.commit,
            applied: self.applied,
            persisted: self.writes.persisted(),
            snapshot: self.snapshot.as_ref().map(|s| s.id),
            log_bytes: self.log.bytes(),
        }
    }

    /// For a leader: each peer, ascending, with the index up to which its durable log agrees with
    /// the leader's. Empty for other roles.
    pub fn matched(&self) -> impl Iterator<Item = (NodeId, LogIndex)> + '_ {
        let peers = match &self.state {
            State::Leader(lead) => Some(&lead.peers),
            State::Follower | State::PreCandidate(_) | State::Candidate(_) => None,
        };
        peers.into_iter().flat_map(Peers::iter).map(|(id, peer)| (id, peer.matched))
    }

    /// For a leader: the peers that have owed an answer for an election timeout.
    pub(crate) fn silent_peers(&self, now: Micros) -> impl Iterator<Item = NodeId> + '_ {
        let peers = if let State::Leader(lead) = &self.state { Some(&lead.peers) } else { None };
        let is_long = move |since| now.saturating_sub(since) >= self.config.election_timeout;
        let peers = peers.into_iter().flat_map(Peers::iter);
        peers.filter(move |(_, peer)| peer.silent_since().is_some_and(is_long)).map(|(id, _)| id)
    }

    /// For a leader: its term, and the stamp of an entry that is appended at `now`.
    pub fn reading(&self, now: Now) -> Option<(Term, Stamp)> {
        let State::Leader(lead) = &self.state else { return None };
        Some((self.hard.term, lead.reading(self.config.id, now, self.membership.latest())))
    }

    /// For a leader: exactly where, and with which clocks, the next proposal of this batch is appended.
    pub(crate) fn next_entry(&self) -> Option<(LogId, Stamp)> {
        let State::Leader(lead) = &self.state else { return None };
        let stamp = match lead.stamp {
            Some((at, stamp)) if at == self.now => stamp,
            _ => lead.reading(self.config.id, self.now, self.membership.latest()),
        };
        Some((LogId::new(self.hard.term, self.log.last().index + 1), stamp))
    }

    /// For a leader: the packed bytes of its uncommitted entries, whoever has appended them.
    pub(crate) fn uncommitted_bytes(&self) -> usize {
        planted!("only-requests-count-as-uncommitted" => return 0);
        if let State::Leader(lead) = &self.state { lead.uncommitted } else { 0 }
    }

    /// Whether this node leads, or has heard its leader within an election timeout before `now`.
    pub(crate) fn hears_leader(&self, now: Micros) -> bool {
        matches!(self.state, State::Leader(_)) || (self.leader.is_some() && now < self.sticky_until)
    }

    #[doc(hidden)]
    pub fn last_id(&self) -> LogId {
        self.log.last()
    }

    /// Changes [`Config::commit_delay`].
    pub(crate) fn set_commit_delay(&mut self, delay: crate::time::Micros) {
        self.config.commit_delay = delay;
    }

    /// Checks all invariants, for tests and the simulator. The error is the first one that is
    /// broken.
    pub fn check_invariants(&self) -> Result<(), Fault> {
        match self.broken_invariant() {
            Some(what) => Err(Fault::Invariant(what)),
            None => Ok(()),
        }
    }

    /// Emits the merged effects of a batch.
    fn settle(&mut self, out: &mut Actions) {
        self.write(out);
        self.send_pending_replies(out);
        if self.is_thrifty {
            self.plan_thrift();
        }
        self.replicate(out);
        self.hand_over(out);
        self.settle_reads(out);
        self.settle_queries(out);
        self.apply(out);
        self.arm(out);
    }

    /// Reports a change of role, term or leader.
    #[inline]
    fn announce(&mut self, out: &mut Actions) {
        let now = RoleChange { role: self.state.role(), term: self.hard.term, leader: self.leader };
        if now != self.announced {
            self.announce_change(now, out);
        }
    }

    #[cold]
    fn announce_change(&mut self, now: RoleChange, out: &mut Actions) {
        if self.announced.role == Role::Leader {
            // Entries that this node committed as leader are applied before its loss of leadership
            // is reported.
            self.apply(out);
            self.let_go_of_the_log(out);
        }
        // The asked leader lost its leadership, or leads in another term and has forgotten these
        // questions.
        self.abort_queries(Refusal::NotLeader(now.leader), out);
        self.announced = now;
        if let Some(leader) = now.leader {
            self.note_link_to(leader);
            self.note_succession(leader);
        }
        out.push(Action::RoleChanged(now));
    }

    /// Requests a wake-up if the next deadline is earlier than the requested one. If deadlines move
    /// away, as a follower's does with each heartbeat, the earlier wake-up still comes, and
    /// requests the next.
    fn arm(&mut self, out: &mut Actions) {
        let deadline = match &self.state {
            State::Leader(lead) if lead.peers.is_empty() && !lead.clock.is_steady() => return,
            State::Leader(lead) => {
                let or_never = |at: Option<Micros>| at.unwrap_or(Micros::MAX);
                lead.beat_at
                    .min(or_never(lead.tell_at))
                    .min(or_never(lead.widen_at))
                    .min(or_never(lead.thrift.wake_at()))
            }
            State::Follower | State::PreCandidate(_) | State::Candidate(_) => self.election_at,
        };
        if self.armed.is_none_or(|armed| deadline < armed) {
            self.armed = Some(deadline);
            out.push(Action::WakeAt(deadline));
        }
    }

    #[inline]
    fn send(&self, to: NodeId, message: Message, out: &mut Actions) {
        out.push(Action::Send { to, message });
    }

    fn halt(&mut self, fault: Fault, out: &mut Actions) {
        if let State::Leader(lead) = &mut self.state {
            for read in lead.reads.drain() {
                out.push(Action::ReadAborted { read, reason: Refusal::Halted });
            }
            if let Some(transfer) = lead.handover.take().and_then(|handover| handover.transfer) {
                out.push(Action::TransferEnded { transfer, outcome: Err(TransferFailed::Halted) });
            }
        }
        self.abort_queries(Refusal::Halted, out);
        self.halted = true;
        out.push(Action::Halt(fault));
    }
}

/// After a halt the core does nothing and refuses every request.
fn refuse_halted(event: &Event, out: &mut Actions) {
    let reason = Refusal::Halted;
    match *event {
        Event::Propose { proposal, .. }
        | Event::Reconfigure { proposal, .. }
        | Event::Raise { proposal, .. } => out.push(Action::ProposalRefused { proposal, reason }),
        Event::Read { read } => out.push(Action::ReadAborted { read, reason }),
        Event::Transfer { transfer, .. } => {
            out.push(Action::TransferEnded { transfer, outcome: Err(TransferFailed::Halted) });
        }
        Event::Receive { .. }
        | Event::Persisted { .. }
        | Event::Snapshotted { .. }
        | Event::SnapshotChunkWritten { .. }
        | Event::SnapshotInstalled { .. }
        | Event::SnapshotFailed { .. }
        | Event::SnapshotLost { .. }
        | Event::SnapshotUnreadable { .. }
        | Event::Unreachable { .. }
        | Event::Restarted { .. }
        | Event::Contact { .. }
        | Event::DiskRoom(_)
        | Event::Wake => {}
    }
}
