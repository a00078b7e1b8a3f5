//! Everything that a core asks of its embedder.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::iter;

use bytes::Bytes;

use super::log::LogRun;
use super::{
    ChangeRefused, ClockCorrection, DiskTrouble, Entries, Fault, LogIndex, Message, NodeId, SnapshotId,
    SnapshotMeta, Term, TransferFailed, TransferId,
};
use crate::time::Micros;

/// Numbers the writes of one incarnation of a core, starting at 1. Numbers are never reused, so a
/// completion always belongs to one write.
pub type PersistId = u64;

/// The embedder's name for a proposal.
pub type ProposalId = u64;

/// The embedder's name for a read.
pub type ReadId = u64;

/// Something to do. Actions are in the order of their decisions, and each says how much of that
/// order matters.
///
/// Rare, large contents are boxed, here and in [`Event`](super::Event) and [`Message`]: every value
/// is as long as the largest variant, and is moved several times.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum Action {
    /// Write this and sync, then step `Event::Persisted`. Perform writes in the order of their ids.
    /// Nothing else has to wait: the core withholds messages that depend on the write.
    Persist(Persist),
    /// Send a message. It may leave immediately, whatever the disk does, and it may be lost.
    Send {
        /// The receiver.
        to: NodeId,
        /// The message.
        message: Message,
    },
    /// Apply these committed entries. They come in log order without a gap, each exactly once in
    /// this incarnation.
    Apply(Entries),
    /// The proposal is in this leader's log at this position. It is committed there, or never. In
    /// the latter case another entry is applied at this index, or a snapshot covers it.
    Proposed {
        /// The proposal.
        proposal: ProposalId,
        /// Its index.
        index: LogIndex,
        /// Its term.
        term: Term,
    },
    /// The proposal was not appended.
    ProposalRefused {
        /// The proposal.
        proposal: ProposalId,
        /// The reason.
        reason: Refusal,
    },
    /// A transfer of leadership has ended.
    TransferEnded {
        /// The transfer.
        transfer: TransferId,
        /// `Ok` if this node gave up its leadership. The next leader is reported when it is heard.
        outcome: Result<(), TransferFailed>,
    },
    /// This leader has corrected Unix time in the log. For the log that people read.
    ClockCorrected(ClockCorrection),
    /// This leader transfers its leadership because its own disk fails. For the log that people
    /// read.
    HandingOver {
        /// The target.
        to: NodeId,
        /// What is wrong with the disk.
        trouble: DiskTrouble,
    },
    /// This leader transfers its leadership to a member of higher
    /// [priority](super::Raft::set_priorities). For the log that people read.
    Yielding {
        /// The target.
        to: NodeId,
    },
    /// The read may be served once everything up to `index` is applied.
    ReadReady {
        /// The read.
        read: ReadId,
        /// The index.
        index: LogIndex,
    },
    /// This core cannot serve the read.
    ReadAborted {
        /// The read.
        read: ReadId,
        /// The reason.
        reason: Refusal,
    },
    /// Read `len` bytes at `offset` of the snapshot file, and send them to `to` as a
    /// `SnapshotChunk` of `term`. May be dropped: the core asks again after a deadline.
    SendSnapshotChunk {
        /// The receiver.
        to: NodeId,
        /// The leader's term, for the message.
        term: Term,
        /// The snapshot. Keep its file until a newer one is sent or the receiver has it.
        snapshot: Box<SnapshotMeta>,
        /// The offset in bytes.
        offset: u64,
        /// The number of bytes.
        len: u64,
    },
    /// A peer could not use the snapshot that this node sent. Verify the file. If it is damaged,
    /// step `Event::SnapshotUnreadable`. If not, the peer is at fault, too old, or its disk is
    /// full, and people should know. May be dropped: the snapshot is sent again, at growing
    /// intervals.
    CheckSnapshot {
        /// The peer.
        refused_by: NodeId,
        /// The snapshot.
        snapshot: Box<SnapshotMeta>,
    },
    /// Write these bytes of a snapshot that is being received to a temporary file. Offset 0 starts
    /// the file anew. Then step `Event::SnapshotChunkWritten`, or `Event::SnapshotFailed` if they
    /// cannot be written now.
    WriteSnapshotChunk {
        /// The snapshot.
        snapshot: Box<SnapshotMeta>,
        /// The offset in bytes.
        offset: u64,
        /// The bytes.
        data: Bytes,
    },
    /// All bytes of `snapshot` are written. Verify them, make the file durable under its own name,
    /// and load its state beside the running one. Then step `Event::SnapshotInstalled` or
    /// `Event::SnapshotFailed`.
    InstallSnapshot {
        /// The snapshot.
        snapshot: Box<SnapshotMeta>,
    },
    /// Replace the running state by the loaded one. `Apply` continues after
    /// `snapshot.id.last.index`.
    SwitchSnapshot {
        /// The snapshot.
        snapshot: Box<SnapshotMeta>,
    },
    /// The received or loaded snapshot is not needed. Delete its file and drop its state.
    DropSnapshot {
        /// The snapshot.
        snapshot: SnapshotId,
    },
    /// Drop these entries when that delays nothing: a snapshot replaced a long part of the log.
    Discard(Discarded),
    /// The core's role, term or known leader changed.
    RoleChanged(RoleChange),
    /// Step `Event::Wake` at this time. Replaces every earlier `WakeAt`. Comes at most once a
    /// batch: after an `Event::Wake`, or when the next deadline is earlier than the last requested
    /// time.
    WakeAt(Micros),
    /// The core found that its own state or its disk is wrong. It does nothing from now on.
    Halt(Fault),
}

/// One write of the log stream: the vote record first, then the snapshot switch, then the entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Persist {
    /// The id to report by `Event::Persisted`.
    pub id: PersistId,
    /// Term and vote, if they changed.
    pub vote: Option<HardState>,
    /// The snapshot after which the log begins, if that changed.
    pub snapshot: Option<Box<SnapshotSwitch>>,
    /// Entries to append. If the log on disk already has the index of the first one, it is cut
    /// there first.
    pub entries: Entries,
    /// The commit index. A hint that shortens recovery.
    pub commit: LogIndex,
}

/// Entries that were removed from the log.
#[derive(Debug, Clone, PartialEq)]
pub struct Discarded(pub(super) Vec<LogRun>);

impl Discarded {
    /// Drops the last `runs` runs, each as long as it was appended. Returns whether any remain.
    pub fn drop_some(&mut self, runs: usize) -> bool {
        self.0.truncate(self.0.len().saturating_sub(runs));
        !self.0.is_empty()
    }
}

/// The log record that names a snapshot: log and snapshot change together (trap
/// 23).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotSwitch {
    /// The snapshot before the log.
    pub snapshot: SnapshotMeta,
    /// Whether later entries stay in the log. Otherwise the log is empty after this record.
    pub keeps_suffix: bool,
}

/// What a node must never forget (§5.1, figure 2).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct HardState {
    /// The latest term seen.
    pub term: Term,
    /// Who got this node's vote in that term.
    pub vote: Option<NodeId>,
}

/// The role of a core in its term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role {
    /// Follows a leader, or waits for one.
    Follower,
    /// Asks whether it would win an election.
    PreCandidate,
    /// Campaigns.
    Candidate,
    /// Leads.
    Leader,
}

impl Role {
    /// Its name in lower case, as reports show it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Follower => "follower",
            Self::PreCandidate => "pre-candidate",
            Self::Candidate => "candidate",
            Self::Leader => "leader",
        }
    }
}

/// The contents of `RoleChanged`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RoleChange {
    /// The new role.
    pub role: Role,
    /// The current term.
    pub term: Term,
    /// The leader of that term, if known.
    pub leader: Option<NodeId>,
}

/// Why a request was refused. Nothing was done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Refusal {
    /// This node does not lead. Contains the leader, if known.
    NotLeader(Option<NodeId>),
    /// `Config::max_uncommitted_bytes` are waiting for a majority.
    UncommittedFull,
    /// The command is longer than `Config::max_entry_bytes`.
    TooLarge,
    /// `Config::max_pending_reads` reads are waiting.
    ReadsFull,
    /// This leader transfers its leadership to that node. It accepts no proposals until the
    /// transfer ends.
    Transferring(NodeId),
    /// The change of the membership is not possible, or not now.
    Change(ChangeRefused),
    /// The core has halted.
    Halted,
}

/// The actions of one step, in order.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Actions(Vec<Action>);

impl Actions {
    /// No actions yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds an action at the end.
    pub fn push(&mut self, action: Action) {
        self.0.push(action);
    }

    /// Adds the action that `make` returns, constructed in place. A pushed action is constructed
    /// elsewhere and copied, and the copy waits for the bytes that were just written. For actions
    /// that every entry causes.
    #[inline]
    pub(super) fn add(&mut self, make: impl FnOnce() -> Action) {
        self.0.extend(iter::once_with(make));
    }

    /// Takes all actions in order, and keeps the memory.
    pub fn drain(&mut self) -> impl Iterator<Item = Action> + '_ {
        self.0.drain(..)
    }

    /// All actions in order.
    pub fn iter(&self) -> core::slice::Iter<'_, Action> {
        self.0.iter()
    }

    /// Whether there are no actions.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The number of actions.
    pub fn len(&self) -> usize {
        self.0.len()
    }
}

impl IntoIterator for Actions {
    type Item = Action;
    type IntoIter = alloc::vec::IntoIter<Action>;
    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl<'a> IntoIterator for &'a Actions {
    type Item = &'a Action;
    type IntoIter = core::slice::Iter<'a, Action>;
    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}
