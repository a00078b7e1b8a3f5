//! What an embedder performs for a replica.

use alloc::boxed::Box;
use core::any::Any;

use bytes::Bytes;
use smallvec::SmallVec;

use super::event::Tag;
use super::snapshot::{ReplicaRestorer, ReplicaView, Restored};
use super::{LongScript, Outcome, StateMachine, Task, View};
use crate::raft::{
    ClockCorrection, Discarded, DiskTrouble, Fault, Message, NodeId, Persist, RoleChange, SnapshotId,
    SnapshotMeta, SnapshotPoint, Term,
};
use crate::time::Micros;

/// Something to perform. Actions that are not described here are those of the core with the same
/// name.
#[derive(Debug)]
#[non_exhaustive]
pub enum Action<S: StateMachine> {
    /// Write this and sync, then step `Event::Persisted`.
    Persist(Persist),
    /// Send a message.
    Send {
        /// The receiver.
        to: NodeId,
        /// The message.
        message: Message,
    },
    /// The end of a request.
    Reply {
        /// The request.
        tag: Tag,
        /// Its outcome.
        outcome: Outcome,
    },
    /// The end of a read whose reply is long, only after
    /// [`Replica::reply_in_pieces`](super::Replica::reply_in_pieces). Or that of a write
    /// [with long reads](StateMachine::apply_in_pieces), which only connections send.
    LongReply {
        /// The request.
        tag: Tag,
        /// The reply. Read it a piece at a time, and drop it when that delays nothing.
        view: Box<dyn View>,
    },
    /// [Run](LongScript::run) this on another thread, then step `Event::ScriptDone`. Only for a runner that
    /// [asks for it](super::Runner::needs_more_time).
    RunScript(Box<LongScript<S>>),
    /// [Run](Task::run) this on another thread, then step `Event::TaskDone`. Only after
    /// [`Replica::defer_heavy_work`](super::Replica::defer_heavy_work).
    RunTask(Box<Task<S>>),
    /// Save this view of the state. Then step `Event::SnapshotSaved` or `SnapshotNotSaved`.
    SaveSnapshot {
        /// What the file contains besides the state.
        point: Box<SnapshotPoint>,
        /// The state.
        view: Box<ReplicaView<S>>,
    },
    /// Read a part of a snapshot file and send it as a `SnapshotChunk`.
    SendSnapshotChunk {
        /// The receiver.
        to: NodeId,
        /// The leader's term.
        term: Term,
        /// The snapshot.
        snapshot: Box<SnapshotMeta>,
        /// The offset in bytes.
        offset: u64,
        /// The number of bytes.
        len: u64,
    },
    /// A peer could not use this node's snapshot. Verify the file. If it is damaged, step
    /// `Event::SnapshotUnreadable`.
    CheckSnapshot {
        /// The peer.
        refused_by: NodeId,
        /// The snapshot.
        snapshot: Box<SnapshotMeta>,
    },
    /// Write a chunk of a snapshot that is being received, then step `Event::SnapshotChunkWritten`.
    WriteSnapshotChunk {
        /// The snapshot.
        snapshot: Box<SnapshotMeta>,
        /// The offset in bytes.
        offset: u64,
        /// The bytes.
        data: Bytes,
    },
    /// Verify the received snapshot, make it durable, and pass its state to `restorer`. Then step
    /// `Event::SnapshotInstalled` or `SnapshotFailed`.
    InstallSnapshot {
        /// The snapshot.
        snapshot: Box<SnapshotMeta>,
        /// Receives the bytes of the state.
        restorer: Box<ReplicaRestorer<S>>,
    },
    /// Delete a received snapshot.
    DropSnapshot {
        /// The snapshot.
        snapshot: SnapshotId,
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
    /// This leader transfers its leadership to a member of higher priority. For the log that people read.
    Yielding {
        /// The target.
        to: NodeId,
    },
    /// The role, the term or the known leader changed.
    RoleChanged(RoleChange),
    /// The configuration changed or was committed, so the members and their addresses may be
    /// others.
    ConfigurationChanged,
    /// Drop this when that delays nothing.
    Discard(Garbage<S>),
    /// Step `Event::Wake` at this time.
    WakeAt(Micros),
    /// The core found that its own state or its disk is wrong.
    Halt(Fault),
}

/// Something large that is not needed. Dropping it may take long.
#[derive(Debug)]
#[non_exhaustive]
pub enum Garbage<S: StateMachine> {
    /// A state with its sessions that was replaced or is not needed.
    State(Box<Restored<S>>),
    /// A part of the log that a snapshot has replaced.
    Entries(Discarded),
    /// What commands left behind ([`StateMachine::take_garbage`]), or an incomplete state.
    Leftovers(Box<dyn Any + Send>),
}

impl<S: StateMachine> Garbage<S> {
    /// Frees one small batch, and returns whether more remains. What cannot be divided stays for a
    /// plain `drop`. If a thread freed a whole log at once, the allocator would delay other
    /// threads.
    pub fn drop_some(&mut self) -> bool {
        match self {
            Self::Entries(entries) => entries.drop_some(RUNS),
            Self::State(_) | Self::Leftovers(_) => false,
        }
    }
}

/// Runs of entries in one batch.
const RUNS: usize = 64;

/// The actions of one step, in order.
#[derive(Debug)]
pub struct Actions<S: StateMachine>(SmallVec<[Action<S>; 8]>);

impl<S: StateMachine> IntoIterator for Actions<S> {
    type Item = Action<S>;
    type IntoIter = smallvec::IntoIter<[Action<S>; 8]>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl<S: StateMachine> Default for Actions<S> {
    fn default() -> Self {
        Self(SmallVec::new())
    }
}

impl<S: StateMachine> Actions<S> {
    /// No actions yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds an action at the end.
    pub fn push(&mut self, action: Action<S>) {
        self.0.push(action);
    }

    /// Takes all actions in order, and keeps the memory.
    pub fn drain(&mut self) -> impl Iterator<Item = Action<S>> + '_ {
        self.0.drain(..)
    }

    /// All actions in order.
    pub fn iter(&self) -> core::slice::Iter<'_, Action<S>> {
        self.0.iter()
    }

    /// Whether there are no actions.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
