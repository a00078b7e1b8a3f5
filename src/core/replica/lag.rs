//! Keeps the timestamp of a write close to the moment at which the write runs.
//!
//! An entry gets its timestamp when the leader appends it, and a TTL counts from that timestamp. Suppose that
//! the leader appended writes after an entry that takes 5 s to apply. Three workers that send
//! `SET lock NX PX 1000` 2 s apart would then all get `OK` when that entry finishes, each for a lock that has
//! already expired.
//!
//! To prevent this, a leader keeps writes in its [write queue](super::queue), where they have no timestamp
//! yet, in these cases:
//!
//! 1. A background [task](super::heavy) holds the state.
//! 2. The leader has appended a heavy entry, and has not applied it yet.
//! 3. The leader has appended light entries whose work adds up to [`MOST_AHEAD`] heavy entries, and has applied
//!    none of them.
//! 4. The leader is new, and has not applied the entries of earlier leaders, whose work it has not estimated.
//!
//! In cases 2 and 3, work is estimated against the applied state. An entry may turn out to be heavy only
//! because of the entries just before it. The writes that were appended before it committed then keep their
//! early timestamps, and case 1 holds back all later writes.
//!
//! These rules apply only if the driver [defers heavy work](Replica::defer_heavy_work).

use super::envelope::Envelope;
use super::{Replica, Request, StateMachine};
use crate::raft::LogIndex;

/// The limit on the estimated work of unapplied writes, as a multiple of the threshold for heavy work.
///
/// In a server this is about 100 ms. A commit takes far less, so waiting for a commit at this limit costs
/// little throughput.
const MOST_AHEAD: u64 = 16;

/// The total estimated `work`, in nanoseconds, of the writes that were proposed at the log index `first` or
/// later.
#[derive(Debug, Default)]
pub(super) struct Lag {
    first: LogIndex,
    work: u64,
}

impl<S: StateMachine> Replica<S> {
    /// Adds the estimated work of a write that is about to be proposed to the total of unapplied work. Returns
    /// whether later writes must wait until this write is applied.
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
        // Restart the total as soon as its first entry is applied. This forgets the other entries that are
        // still unapplied, so the real lag can be twice the limit, but it avoids storing the work of each
        // entry.
        let lag = &mut self.heavy.lag;
        if self.machine.applied.index >= lag.first {
            *lag = Lag { first: self.raft.last_id().index + 1, work: 0 };
        }
        lag.work = lag.work.saturating_add(work);
        work >= threshold || lag.work >= threshold.saturating_mul(MOST_AHEAD)
    }

    /// Makes writes wait until the entries inherited from earlier leaders are applied, because those entries
    /// may be slow. Called when this node has become the leader and has appended its no-op entry.
    #[cold]
    pub(super) fn await_inherited_entries(&mut self) {
        if self.heavy.threshold.is_some() && self.machine.applied.index + 1 < self.raft.last_id().index {
            self.hold_queue_behind_log();
        }
    }
}
