//! Saves a snapshot on request, and tells the caller when it is on disk.

use alloc::vec::Vec;

use super::{Action, Embedded, Stage, refusal};
use crate::clerk::CallError;
use crate::node::Event;
use crate::raft::LogIndex;
use crate::replica::{Outcome, Refused, StateMachine};
use crate::time::Micros;

/// The time between two looks at the progress.
const PAUSE: Micros = 20_000;

const MAX_CALLERS: usize = 1024;

pub(super) struct Saving<T> {
    /// The calls, each with the index that its snapshot must cover, and the number of failures before it.
    calls: Vec<(T, LogIndex, u64)>,
    pub(super) wake_at: Option<Micros>,
}

impl<T> Saving<T> {
    pub(super) const fn new() -> Self {
        Self { calls: Vec::new(), wake_at: None }
    }
}

impl<S: StateMachine, T> Embedded<S, T> {
    /// Starts a call that saves a snapshot of all that this node has applied, or syncs a state on disk. It has no
    /// timeout. Its [`Action::Done`] returns `tag`, and the snapshot's index as [`Outcome::Applied`].
    pub fn snapshot(&mut self, tag: T) {
        match self.applied() {
            _ if self.stage != Stage::Serving => self.early.push(refusal(tag, Refused::Stopping)),
            _ if self.saving.calls.len() >= MAX_CALLERS => self.early.push(refusal(tag, Refused::Busy)),
            0 => self.early.push(refusal(tag, Refused::NoLeader)),
            index => self.saving.calls.push((tag, index, self.node.out.counters.snapshots_failed)),
        }
        self.saving.wake_at = Some(0);
    }

    #[inline]
    pub(super) fn tend_saving(&mut self, out: &mut Vec<Action<S, T>>) {
        if self.saving.wake_at.take_if(|at| *at <= self.now.mono).is_none() {
            return;
        }
        let Some(replica) = self.node.replica() else { return };
        if replica.is_doubted() {
            return out.extend(self.saving.calls.drain(..).map(|it| refusal(it.0, Refused::Doubted)));
        }
        let (saved, calls) =
            (replica.status().snapshot.map_or(0, |it| it.last.index), &mut self.saving.calls);
        for (tag, index, _) in
            calls.extract_if(.., |it| it.1 <= saved || it.2 < self.node.out.counters.snapshots_failed)
        {
            let why = || {
                self.node
                    .files
                    .snapshot_trouble(self.node.scene())
                    .unwrap_or_else(|| "cannot save a snapshot; see its log".into())
            };
            let result =
                if index <= saved { Ok(Outcome::Applied(saved)) } else { Err(CallError::NotSaved(why())) };
            out.push(Action::Done { tag, result });
        }
        if !calls.is_empty() {
            // A snapshot that was already under way may be too old, so the request is repeated after it.
            self.events.extend((!replica.saves().under_way).then_some(Event::TakeSnapshot));
            self.saving.wake_at = Some(self.now.mono.saturating_add(PAUSE));
        }
    }

    pub(super) fn abort_saving(&mut self, out: &mut Vec<Action<S, T>>) {
        out.extend(self.saving.calls.drain(..).map(|it| refusal(it.0, Refused::Stopping)));
    }
}
