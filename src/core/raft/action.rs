//! The output of a step: the actions that the Raft core asks its embedder to perform.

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

/// The sequence number of a disk write, starting at 1 each time the node starts. Numbers are not reused while
/// the node runs, so a completion always identifies exactly one write.
pub type PersistId = u64;

/// An id that the embedder chooses for a proposal.
pub type ProposalId = u64;

/// An id that the embedder chooses for a read.
pub type ReadId = u64;

/// An action for the embedder to perform. Actions are listed in the order in which they were decided, and each
/// variant documents its own ordering requirements.
///
/// Large payloads of rare variants are boxed, here and in [`Event`](super::Event) and [`Message`], because an
/// enum is as large as its largest variant, and these values are moved several times.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum Action {
    /// Write this data to disk and fsync it, then step `Event::Persisted`. Perform writes in the order of their
    /// ids. Other actions need not wait for the write, because the core withholds the messages that depend on
    /// it.
    Persist(Persist),
    /// Send a message to a peer. The message may be sent immediately, without waiting for any disk write, and
    /// it may be lost.
    Send {
        /// The node to send the message to.
        to: NodeId,
        /// The message to send.
        message: Message,
    },
    /// Apply these committed entries to the state machine. Entries arrive in log order without gaps, and each
    /// entry arrives exactly once between restarts.
    Apply(Entries),
    /// The proposal was appended to this leader's log at the given position. It will commit at that position or
    /// not at all. If it does not commit, a different entry is applied at that index, or a snapshot covers the
    /// index.
    Proposed {
        /// The id of the proposal that was appended.
        proposal: ProposalId,
        /// The log index of the new entry.
        index: LogIndex,
        /// The term of the new entry.
        term: Term,
    },
    /// The proposal was refused, and was not appended to the log.
    ProposalRefused {
        /// The id of the refused proposal.
        proposal: ProposalId,
        /// Why the proposal was refused.
        reason: Refusal,
    },
    /// A requested leadership transfer has succeeded or failed.
    TransferEnded {
        /// The id given in `Event::Transfer`.
        transfer: TransferId,
        /// `Ok` if this node gave up its leadership. A separate `RoleChanged` reports the new leader once that
        /// leader is known.
        outcome: Result<(), TransferFailed>,
    },
    /// This leader has appended an entry that corrects the cluster's Unix time. Informational only, for the
    /// operator's log.
    ClockCorrected(ClockCorrection),
    /// This leader has started to transfer its leadership because its own disk is failing. Informational only,
    /// for the operator's log.
    HandingOver {
        /// The node that is asked to take over.
        to: NodeId,
        /// The problem with this node's disk.
        trouble: DiskTrouble,
    },
    /// This leader has started to transfer its leadership to a member with a higher
    /// [priority](super::Raft::set_priorities). Informational only, for the operator's log.
    Yielding {
        /// The higher-priority node that is asked to take over.
        to: NodeId,
    },
    /// The read may be served once everything up to `index` is applied.
    ReadReady {
        /// The id given in `Event::Read`.
        read: ReadId,
        /// The read index: the state machine must have applied this index before it serves the read.
        index: LogIndex,
    },
    /// This node cannot serve the read.
    ReadAborted {
        /// The id of the aborted read.
        read: ReadId,
        /// Why the read was aborted.
        reason: Refusal,
    },
    /// Read `len` bytes at `offset` of the snapshot file, and send them to `to` as a `SnapshotChunk` message
    /// with `term`. The embedder may skip this action, because the core requests the chunk again after a
    /// timeout.
    SendSnapshotChunk {
        /// The node to send the chunk to.
        to: NodeId,
        /// The leader's term, to be put into the message.
        term: Term,
        /// The snapshot to read from. Keep its file until a newer snapshot is sent instead, or the receiver has
        /// all of it.
        snapshot: Box<SnapshotMeta>,
        /// The offset of the chunk in the snapshot file, in bytes.
        offset: u64,
        /// The length of the chunk, in bytes.
        len: u64,
    },
    /// Read committed entries from the durable log, and step `Event::EntriesRead` with the result, even if the
    /// read fails. Only emitted after [`Raft::set_stored_log`](super::Raft::set_stored_log).
    ReadEntries {
        /// The follower that needs the entries.
        to: NodeId,
        /// The index of the first entry to read. The result must start with this entry.
        from: LogIndex,
        /// The highest index that the result may contain. The result may end earlier.
        last: LogIndex,
        /// A guideline for the encoded size of the result, in bytes.
        max_bytes: usize,
    },
    /// A peer could not use the snapshot that this node sent, so verify the local file.
    ///
    /// If the file is damaged, step `Event::SnapshotUnreadable`. Otherwise the peer is faulty, runs too old a
    /// build or has a full disk, and the operator should be told. The embedder may skip this action: the
    /// snapshot is sent again with exponential backoff.
    CheckSnapshot {
        /// The peer that could not use the snapshot.
        refused_by: NodeId,
        /// The snapshot whose file should be verified.
        snapshot: Box<SnapshotMeta>,
    },
    /// Write this chunk of an incoming snapshot to a temporary file. A chunk at offset 0 restarts the file from
    /// the beginning. Then step `Event::SnapshotChunkWritten`, or `Event::SnapshotFailed` if the chunk cannot
    /// be written at the moment.
    WriteSnapshotChunk {
        /// The snapshot that the chunk belongs to.
        snapshot: Box<SnapshotMeta>,
        /// The offset at which to write the chunk, in bytes.
        offset: u64,
        /// The contents of the chunk.
        data: Bytes,
    },
    /// All chunks of `snapshot` have been written. Verify the file, make it durable under its final name, and
    /// load its state without replacing the running state yet. Then step `Event::SnapshotInstalled` or
    /// `Event::SnapshotFailed`.
    InstallSnapshot {
        /// The snapshot to verify and load.
        snapshot: Box<SnapshotMeta>,
    },
    /// Replace the running state with the state that was loaded for `InstallSnapshot`. The next `Apply`
    /// continues after `snapshot.id.last.index`.
    SwitchSnapshot {
        /// The snapshot to switch to.
        snapshot: Box<SnapshotMeta>,
    },
    /// A snapshot that was being received or has been loaded is not needed. Delete its file and drop any state
    /// loaded from it.
    DropSnapshot {
        /// The id of the snapshot to delete.
        snapshot: SnapshotId,
    },
    /// Drop these entries at a convenient time. Compaction has removed so much of the log that freeing it
    /// within the step could delay heartbeats.
    Discard(Discarded),
    /// This node's role, term or known leader has changed.
    RoleChanged(RoleChange),
    /// Step `Event::Wake` at this monotonic time. Replaces any earlier `WakeAt`.
    ///
    /// A batch emits this action at most once: after an `Event::Wake`, or when the next timer is due earlier
    /// than the last requested time.
    WakeAt(Micros),
    /// The node has detected a fatal error in its own state or on a disk, and has halted. From now on it only
    /// refuses requests.
    Halt(Fault),
}

/// A write to the durable log. The parts must be stored in this order: `vote`, `snapshot`, `entries`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Persist {
    /// The id to report in `Event::Persisted` once this write is durable.
    pub id: PersistId,
    /// The term and vote to store, if they have changed.
    pub vote: Option<HardState>,
    /// The record of a new snapshot that precedes the log, if the snapshot changed.
    pub snapshot: Option<Box<SnapshotSwitch>>,
    /// The entries to append. If the log on disk already contains the index of the first entry, truncate the
    /// log from that index first.
    pub entries: Entries,
    /// The current commit index. Storing it is only a hint that speeds up recovery.
    pub commit: LogIndex,
}

/// Entries that were removed from the log, and whose memory has not been freed yet.
#[derive(Debug, Clone, PartialEq)]
pub struct Discarded(pub(super) Vec<LogRun>);

impl Discarded {
    /// Frees up to `runs` runs of entries from the end, where a run is a group of entries that were appended
    /// together. Returns whether any entries remain.
    pub fn drop_some(&mut self, runs: usize) -> bool {
        self.0.truncate(self.0.len().saturating_sub(runs));
        !self.0.is_empty()
    }
}

/// The log record that makes a snapshot the new start of the log. Recording the snapshot in the log itself lets
/// both change atomically (trap 23).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotSwitch {
    /// The snapshot that now precedes the log.
    pub snapshot: SnapshotMeta,
    /// Whether the entries after the snapshot stay in the log. If false, the log is empty after this record.
    pub keeps_suffix: bool,
}

/// The term and vote, which must survive a restart (§5.1, figure 2).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct HardState {
    /// The latest term seen.
    pub term: Term,
    /// The candidate that this node voted for in `term`, if any.
    pub vote: Option<NodeId>,
}

/// The role of a node in its current term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role {
    /// Replicates the log of a leader, or waits for a leader to be elected.
    Follower,
    /// Collects pre-votes, to find out whether it would win an election.
    PreCandidate,
    /// Collects votes in an election.
    Candidate,
    /// Accepts proposals and replicates the log.
    Leader,
}

impl Role {
    /// Returns the name of the role in lower case, as shown in status reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Follower => "follower",
            Self::PreCandidate => "pre-candidate",
            Self::Candidate => "candidate",
            Self::Leader => "leader",
        }
    }
}

/// The role, term and leader that `Action::RoleChanged` reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RoleChange {
    /// The new role.
    pub role: Role,
    /// The current term.
    pub term: Term,
    /// The leader of that term, if known.
    pub leader: Option<NodeId>,
}

/// The reason why a request was refused. A refused request has had no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Refusal {
    /// This node is not the leader. Contains the leader, if known.
    NotLeader(Option<NodeId>),
    /// Too many bytes of entries are waiting to be committed, or to be written to this node's disk. See
    /// `Config::max_uncommitted_bytes`.
    UncommittedFull,
    /// The command is longer than `Config::max_entry_bytes`.
    TooLarge,
    /// The number of waiting reads has reached `Config::max_pending_reads`.
    ReadsFull,
    /// This leader is transferring its leadership to the given node, and accepts no proposals until the
    /// transfer ends.
    Transferring(NodeId),
    /// The membership change is invalid, or cannot be made at the moment.
    Change(ChangeRefused),
    /// The node has halted after a fatal error.
    Halted,
}

/// The actions of one step, in order.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Actions(Vec<Action>);

impl Actions {
    /// Creates an empty list of actions.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds an action at the end.
    pub fn push(&mut self, action: Action) {
        self.0.push(action);
    }

    /// Appends the action that `make` returns, and lets the compiler construct it directly in the vector.
    ///
    /// `push` builds the action on the stack and then copies it, and that copy stalls on the bytes that were
    /// just written. Use `add` on hot paths, for actions that every entry causes.
    #[inline]
    pub(super) fn add(&mut self, make: impl FnOnce() -> Action) {
        self.0.extend(iter::once_with(make));
    }

    /// Removes and returns all actions in order, keeping the allocation for reuse.
    pub fn drain(&mut self) -> impl Iterator<Item = Action> + '_ {
        self.0.drain(..)
    }

    /// Returns an iterator over the actions, in order.
    pub fn iter(&self) -> core::slice::Iter<'_, Action> {
        self.0.iter()
    }

    /// Returns whether there are no actions.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the number of actions.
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
