//! The output of a replica's step. A replica does no I/O, so it returns actions, such as disk writes, messages
//! and replies, for the driver to perform.

use alloc::boxed::Box;
use core::any::Any;

use bytes::Bytes;
use smallvec::SmallVec;

use super::event::Tag;
use super::snapshot::{ReplicaRestorer, ReplicaView, Restored};
use super::{LongScript, Outcome, StateMachine, Task, View};
use crate::raft::{
    ClockCorrection, Discarded, DiskTrouble, Fault, LogIndex, Message, NodeId, Persist, RoleChange,
    SnapshotId, SnapshotMeta, SnapshotPoint, Term,
};
use crate::time::Micros;

/// An operation that the driver must perform for the replica. Where a variant has the same name as an action of
/// the Raft core, see that action for details.
#[derive(Debug)]
#[non_exhaustive]
pub enum Action<S: StateMachine> {
    /// Write this data to disk and fsync it, then step `Event::Persisted`.
    Persist(Persist),
    /// Send a Raft message to a peer.
    Send {
        /// The node to send the message to.
        to: NodeId,
        /// The Raft message to send.
        message: Message,
    },
    /// Deliver the final outcome of a request to its client.
    Reply {
        /// The tag that the driver gave the request.
        tag: Tag,
        /// The result of the request.
        outcome: Outcome,
    },
    /// Stream a long reply to the client. This ends the request.
    ///
    /// A read ends this way only if the driver has called
    /// [`Replica::reply_in_pieces`](super::Replica::reply_in_pieces). A write ends this way if it [contains
    /// reads with long replies](super::redis), and only client connections send such writes.
    LongReply {
        /// The tag that the driver gave the request.
        tag: Tag,
        /// The reply, to be read one chunk at a time. Dropping the view may be slow, so drop it where that
        /// delays no other work.
        view: Box<dyn View>,
    },
    /// [Run](LongScript::run) this long script on another thread, then step `Event::ScriptDone`. Emitted only
    /// if the script runner [asks for more time](super::Runner::needs_more_time).
    RunScript(Box<LongScript<S>>),
    /// [Run](Task::run) this slow command or query on another thread, then step `Event::TaskDone`. Emitted only
    /// if the driver has called [`Replica::defer_heavy_work`](super::Replica::defer_heavy_work).
    RunTask(Box<Task<S>>),
    /// Write this view of the state to a snapshot file, then step `Event::SnapshotSaved` or
    /// `Event::SnapshotNotSaved`.
    SaveSnapshot {
        /// The snapshot's metadata: its last entry, that entry's clocks, and the membership.
        point: Box<SnapshotPoint>,
        /// An immutable view of the state, which yields the bytes to write.
        view: Box<ReplicaView<S>>,
    },
    /// Read a byte range of a snapshot file, and send it to a peer as a `SnapshotChunk` message.
    SendSnapshotChunk {
        /// The node to send the chunk to.
        to: NodeId,
        /// The leader's current term.
        term: Term,
        /// The snapshot whose file is to be read.
        snapshot: Box<SnapshotMeta>,
        /// The position of the chunk in the file, in bytes.
        offset: u64,
        /// The length of the chunk, in bytes.
        len: u64,
    },
    /// Read committed entries from the durable log, then step `Event::EntriesRead`. Emitted only if the driver
    /// has called [`Replica::set_stored_log`](super::Replica::set_stored_log).
    ReadEntries {
        /// The follower that needs the entries.
        to: NodeId,
        /// The index of the first entry to read.
        from: LogIndex,
        /// The highest index that the result may contain.
        last: LogIndex,
        /// A guideline for the encoded size of the result, in bytes.
        max_bytes: usize,
    },
    /// A peer could not use this node's snapshot. Verify the file. If it is damaged, step
    /// `Event::SnapshotUnreadable`.
    CheckSnapshot {
        /// The peer that rejected the snapshot.
        refused_by: NodeId,
        /// The snapshot whose file is to be verified.
        snapshot: Box<SnapshotMeta>,
    },
    /// Write a chunk of a snapshot that is being received, then step `Event::SnapshotChunkWritten`.
    WriteSnapshotChunk {
        /// The snapshot that the chunk belongs to.
        snapshot: Box<SnapshotMeta>,
        /// The position of the chunk in the file, in bytes.
        offset: u64,
        /// The contents of the chunk.
        data: Bytes,
    },
    /// Verify the received snapshot, make it durable, and pass its state to `restorer`. Then step
    /// `Event::SnapshotInstalled` or `SnapshotFailed`.
    InstallSnapshot {
        /// The snapshot that has been received completely.
        snapshot: Box<SnapshotMeta>,
        /// The restorer that rebuilds the state from the snapshot's bytes.
        restorer: Box<ReplicaRestorer<S>>,
    },
    /// Delete the file of a snapshot that was received from a leader.
    DropSnapshot {
        /// The snapshot to delete.
        snapshot: SnapshotId,
    },
    /// For logging only: this leader has corrected the offset between log time and Unix time.
    ClockCorrected(ClockCorrection),
    /// For logging only: this leader is transferring leadership because its own disk is failing.
    HandingOver {
        /// The node that is to become the leader.
        to: NodeId,
        /// The problem with this node's disk.
        trouble: DiskTrouble,
    },
    /// For logging only: this leader is transferring leadership to a member with a higher priority.
    Yielding {
        /// The node that is to become the leader.
        to: NodeId,
    },
    /// The role, the term or the known leader changed.
    RoleChanged(RoleChange),
    /// The membership configuration has changed or was committed. The driver should read the members and their
    /// addresses again.
    ConfigurationChanged,
    /// Drop this value where that delays no other work, for example on a background thread.
    Discard(Garbage<S>),
    /// Step `Event::Wake` at this monotonic time.
    WakeAt(Micros),
    /// Stop the node: the replica has hit a fatal fault, such as an inconsistency in its own state or on its
    /// disk.
    Halt(Fault),
}

/// A large value that the replica is done with. Dropping it may take a long time, so the replica leaves that to
/// the driver.
#[derive(Debug)]
#[non_exhaustive]
pub enum Garbage<S: StateMachine> {
    /// A state, with its sessions, that a snapshot has replaced or that was restored but never used.
    State(Box<Restored<S>>),
    /// Log entries that were removed from memory, for example because a snapshot covers them.
    Entries(Discarded),
    /// Data that commands have removed from the state ([`StateMachine::take_garbage`]), or an incomplete state.
    Leftovers(Box<dyn Any + Send>),
}

impl<S: StateMachine> Garbage<S> {
    /// Frees a small batch of the garbage, and returns whether more batches remain. Garbage that cannot be
    /// split into batches is left for a plain `drop`.
    ///
    /// Freeing a whole log at once would keep the allocator busy and delay other threads.
    pub fn drop_some(&mut self) -> bool {
        match self {
            Self::Entries(entries) => entries.drop_some(RUNS),
            Self::State(_) | Self::Leftovers(_) => false,
        }
    }
}

/// The number of runs (contiguous groups of log entries) that one call of `drop_some` frees.
const RUNS: usize = 64;

/// The actions that one step has produced, in the order in which to perform them.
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
    /// Creates an empty list of actions.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds an action at the end.
    pub fn push(&mut self, action: Action<S>) {
        self.0.push(action);
    }

    /// Removes and yields all actions in order. The list keeps its allocation for reuse.
    pub fn drain(&mut self) -> impl Iterator<Item = Action<S>> + '_ {
        self.0.drain(..)
    }

    /// Returns an iterator over the actions, in order.
    pub fn iter(&self) -> core::slice::Iter<'_, Action<S>> {
        self.0.iter()
    }

    /// Returns whether the list has no actions.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
