//! The writes that a leader holds back from its replica.
//!
//! Writes wait while the log's next segment is being created, or while the voters are asked about a command. They also wait
//! while the leader is behind with work that earlier writes have caused: saving a snapshot, or delivering messages to
//! subscribers. A follower in that state accepts no entries. This keeps both the data directory and the memory of a node
//! bounded.

use alloc::vec::Vec;
use core::mem;

use super::{write_bytes, write_of};
use crate::node::context::{Context, Situation};
use crate::replica::{self, StateMachine, Tag};
use crate::time::Micros;

/// The writes that wait before the replica's inbox.
pub(in crate::node) struct HeldWrites<S: StateMachine> {
    /// The writes, oldest first.
    waiting: Vec<replica::Event<S>>,
    /// Whether all new writes wait until the node has caught up, or the voters have answered.
    is_paused: bool,
    /// Whether the replica's inbox contains writes that were held back. An earlier write of their pipeline may
    /// have been refused meanwhile, so they must be checked again.
    have_waited: bool,
}

impl<S: StateMachine> HeldWrites<S> {
    pub(in crate::node) const fn new() -> Self {
        Self { waiting: Vec::new(), is_paused: false, have_waited: false }
    }

    #[inline]
    pub(in crate::node) const fn len(&self) -> usize {
        self.waiting.len()
    }

    #[inline]
    pub(in crate::node) const fn is_paused(&self) -> bool {
        self.is_paused
    }

    pub(in crate::node) const fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
    }

    pub(in crate::node) fn hold(&mut self, write: replica::Event<S>) {
        self.waiting.push(write);
    }

    #[cfg(test)]
    pub(in crate::node) fn clear(&mut self) -> usize {
        self.waiting.drain(..).count()
    }

    /// Takes all writes out of the replica's `inbox`.
    pub(in crate::node) fn hold_all(&mut self, inbox: &mut Vec<replica::Event<S>>) {
        self.waiting.extend(inbox.extract_if(.., |event| write_of(event).is_some()));
    }

    /// Asks for another check of the writes in the replica's inbox, because an earlier write may have been refused.
    pub(in crate::node) const fn ask_for_check(&mut self) {
        self.have_waited = true;
    }

    /// Returns whether the writes in the replica's inbox need such a check. The caller must then make it.
    #[inline]
    pub(in crate::node) fn take_check(&mut self) -> bool {
        mem::take(&mut self.have_waited)
    }

    /// Moves the writes to the front of the replica's inbox, where the space check runs again. Called when the reason to wait
    /// may be gone: a disk job has created a segment or found the disk full, the node has caught up, or it has lost its
    /// leadership.
    pub(in crate::node) fn retry(&mut self, cx: &mut Context<'_, S>) {
        cx.out.replica_woken |= cx.replica().is_some_and(|replica| replica.awaits_log_space());
        self.have_waited |= !self.waiting.is_empty();
        cx.out.inbox.splice(0..0, self.waiting.drain(..));
    }

    /// Removes the writes whose deadline has passed. If the remaining writes exceed the byte limit, also removes the newest
    /// of them. Returns the tags of those writes, which the caller must refuse.
    pub(in crate::node) fn shed(&mut self, node: &Situation) -> Vec<Tag> {
        let is_late =
            |event: &mut replica::Event<S>| deadline_of(event).is_some_and(|it| *it <= node.now.mono);
        let mut refused: Vec<_> = self.waiting.extract_if(.., is_late).collect();
        // Holding back more would be pointless, because the Raft core accepts at most this many uncommitted bytes.
        let limits = &node.config.raft;
        let mut bytes = write_bytes(&self.waiting, limits);
        while bytes > limits.max_uncommitted_bytes
            && self.waiting.len() > 1
            && let Some(newest) = self.waiting.pop()
        {
            bytes -= write_bytes(core::slice::from_ref(&newest), limits);
            refused.push(newest);
        }
        let tag = |event| if let replica::Event::Request { tag, .. } = event { Some(tag) } else { None };
        refused.into_iter().filter_map(tag).collect()
    }

    pub(in crate::node) fn next_deadline(&mut self) -> Option<Micros> {
        self.waiting.iter_mut().filter_map(deadline_of).map(|it| *it).min()
    }

    /// Extends all deadlines by `time`.
    pub(in crate::node) fn postpone(&mut self, time: Micros) {
        for deadline in self.waiting.iter_mut().filter_map(deadline_of) {
            *deadline = deadline.saturating_add(time);
        }
    }
}

const fn deadline_of<S: StateMachine>(event: &mut replica::Event<S>) -> Option<&mut Micros> {
    if let replica::Event::Request { deadline, .. } = event { Some(deadline) } else { None }
}
