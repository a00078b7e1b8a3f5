//! Keeps the time of a write close to the moment at which it runs.
//!
//! An entry gets its time when the leader appends it, and a TTL counts from that time. Suppose that the leader
//! appended writes behind an entry that takes 5 s. Three workers that send `SET lock NX PX 1000` 2 s apart would then
//! all get `OK` at the end of that entry, each for a lock that has already expired. So a leader keeps writes in its
//! [queue](super::scripts), where they have no time yet, in these cases:
//!
//! 1. A [task](super::heavy) has the state.
//! 2. It has appended a heavy entry, and has not applied that yet.
//! 3. It has appended light entries with the work of [`MOST_AHEAD`] heavy ones, and has applied none of them.
//! 4. It is new, and has not applied the entries of earlier leaders, whose work it has not estimated.
//!
//! Cases 2 and 3 estimate by the applied state. If an entry turns out to be heavy only because of those just before
//! it, the writes that were appended within its round of commits keep their early time. Case 1 holds all later ones.
//!
//! All this applies only if the embedder [defers heavy work](Replica::defer_heavy_work).

use super::envelope::Envelope;
use super::{Replica, Request, StateMachine};
use crate::raft::LogIndex;

/// About 100 ms in a server. That is far more than a round of commits, so waiting for one costs little throughput.
const MOST_AHEAD: u64 = 16;

/// The estimated work of the writes that were proposed for the index `first` or later ones.
#[derive(Debug, Default)]
pub(super) struct Lag {
    first: LogIndex,
    work: u64,
}

impl<S: StateMachine> Replica<S> {
    /// Counts the work of a write that is about to be proposed. Returns whether later writes must wait until it
    /// is applied.
    #[inline]
    pub(super) fn count_lag(&mut self, request: &Request) -> bool {
        let Some(threshold) = self.heavy.threshold else { return false };
        let work = match request.bare() {
            Request::Write(command) | Request::Once { command, .. } => self.machine.state.work(command),
            Request::Wrapped(data) => match Envelope::decode(&data.0) {
                Some(Envelope::Write(command) | Envelope::Once { command, .. }) => {
                    self.machine.state.work(command)
                }
                _ => return false,
            },
            _ => return false,
        };
        // A new count forgets entries that are not applied yet, so the real lag can be twice the bound. In return,
        // no entry needs a record.
        let lag = &mut self.heavy.lag;
        if self.machine.applied.index >= lag.first {
            *lag = Lag { first: self.raft.last_id().index + 1, work: 0 };
        }
        lag.work = lag.work.saturating_add(work);
        work >= threshold || lag.work >= threshold.saturating_mul(MOST_AHEAD)
    }

    /// Called when this node has become the leader, and has appended its first entry.
    #[cold]
    pub(super) fn await_inherited_entries(&mut self) {
        if self.heavy.threshold.is_some() && self.machine.applied.index + 1 < self.raft.last_id().index {
            self.hold_queue_behind_log();
        }
    }
}
