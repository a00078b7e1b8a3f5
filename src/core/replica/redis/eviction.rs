//! The leader's role in evicting keys under `maxmemory`.
//!
//! All nodes must evict the same keys. But LRU and LFU depend on reads, and reads are not in the log, so the
//! nodes cannot derive the choice from the log. Instead, followers report their reads to the leader, and the
//! leader chooses. It *nominates* the keys to evict (the *victims*) in a log entry, which it places before the
//! writes that will need the space.
//!
//! Applying a nomination also evicts data that is already above the limit, so a cache shrinks even if no client
//! writes.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::mem;

use crate::raft::{self, LogIndex};
use crate::replica::envelope::Envelope;
use crate::replica::{ENTRY_OVERHEAD, MemoryLimit, Replica, Request, StateMachine};

/// The maximum number of key reads that a follower buffers for its next report to the leader. Further reads are
/// not reported.
const MAX_UNREPORTED: usize = 16 << 10;

/// The hooks through which a state machine tracks key usage and chooses keys to evict.
///
/// These methods are called outside the log, and differently on each node, so they must not change the
/// replicated state or any reply.
pub trait Evictor {
    /// Appends to `reads` the hashes of the keys that queries have read since the last call. A key must have
    /// the same hash on all nodes.
    fn take_reads(&mut self, reads: &mut Vec<u32>);

    /// Records that some node has read the keys with the hashes `reads`, at about the log index `index`.
    fn note_reads(&mut self, index: LogIndex, reads: &[u32]);

    /// Returns the nanoseconds spent on evictions since the last call.
    fn take_work(&mut self) -> u64;

    /// Estimates how many bytes `command` adds to the state.
    fn growth(&self, command: &[u8]) -> u64;

    /// Chooses keys to evict. Returns a command that lists them, which the leader appends to the log, and the
    /// number of bytes that evicting them frees. Returns `None` if no eviction is needed.
    fn nominate(&mut self, demand: Demand) -> Option<(Vec<u8>, u64)>;
}

/// The information that the leader passes to the state machine when it asks for keys to evict.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Demand {
    /// The index of the last applied entry.
    pub index: LogIndex,
    /// The expected growth of the state from entries that are not yet applied, in bytes: what their writes add,
    /// minus what their evictions free.
    pub coming: i64,
    /// Whether every eviction command that the leader has proposed so far has been applied.
    pub is_settled: bool,
    /// The maximum length, in bytes, of the command that `Evictor::nominate` may return.
    pub max_len: usize,
}

/// A replica's local bookkeeping for evictions. `coming` is the sum of the bytes in `unapplied`, and
/// `nominated_by` is the last log index after the latest step that proposed an eviction command.
#[derive(Debug, Default)]
pub(in crate::replica) struct Evictions {
    pub(in crate::replica) limit: MemoryLimit,
    /// The bytes that the current step adds to [`Demand::coming`], and whether the step has proposed an
    /// eviction command.
    step: (i64, bool),
    /// For each earlier step whose entries are not all applied: the last log index after that step, and the
    /// bytes that the step added to `coming`.
    unapplied: VecDeque<(LogIndex, i64)>,
    coming: i64,
    nominated_by: LogIndex,
    /// The applied index when the leader last checked whether keys must be evicted.
    asked_at: LogIndex,
    unreported: Vec<u32>,
}

impl<S: StateMachine> Replica<S> {
    #[inline]
    pub(in crate::replica) fn is_cache(&self) -> bool {
        self.evictions.limit.is_cache()
    }

    /// Adds the estimated growth of a write request to this step's total, so that enough keys can be evicted
    /// before the write is applied.
    #[inline(never)]
    pub(in crate::replica) fn foresee(&mut self, request: &Request) {
        if let Some(evictor) = self.machine.state.hooks_mut().evictor().filter(|_| request.is_write()) {
            let growth = match request {
                Request::Wrapped(data) => match Envelope::decode(&data.0) {
                    Some(Envelope::Write(command) | Envelope::Once { command, .. }) => {
                        evictor.growth(command)
                    }
                    _ => 0,
                },
                _ => evictor.growth(request.payload()),
            };
            self.evictions.step.0 += growth.min(u32::MAX.into()).cast_signed();
        }
    }

    /// Asks the state machine for keys to evict, and proposes its eviction command ahead of this step's writes.
    /// Nothing is proposed if the data and the pending writes fit within `maxmemory`.
    ///
    /// The estimate covers all writes that are proposed but not yet applied, because the applied state does not
    /// reflect them. A node that is not the leader resets the estimate.
    #[inline(never)]
    pub(in crate::replica) fn nominate(&mut self) {
        let (it, index) = (&mut self.evictions, self.machine.applied.index);
        while let Some(&(_, bytes)) = it.unapplied.front().filter(|(end, _)| *end <= index) {
            it.coming -= bytes;
            it.unapplied.pop_front();
        }
        it.asked_at = index;
        let (coming, is_settled) = (it.coming + it.step.0, it.nominated_by <= index);
        if self.raft.next_entry().is_none() {
            (it.step.0, it.coming, it.nominated_by) = (0, 0, 0);
            return it.unapplied.clear();
        }
        if !self.may_propose_own_command() || self.is_queue_held() {
            return;
        }
        let len_of = |event: &raft::Event| match event {
            raft::Event::Propose { data, .. } => Some(data.len() + ENTRY_OVERHEAD),
            _ => None,
        };
        // This step's writes were admitted without counting the eviction entry, so that entry may use only the
        // log space that they leave free.
        let space = self.log_space().saturating_sub(self.inbox.iter().filter_map(len_of).sum());
        let most =
            self.config.raft.max_entry_bytes.min(self.config.raft.max_uncommitted_bytes / 8).min(space);
        let demand = Demand { index, coming, is_settled, max_len: most.saturating_sub(ENTRY_OVERHEAD) };
        if let Some((command, bytes)) =
            self.machine.state.hooks_mut().evictor().and_then(|it| it.nominate(demand))
        {
            self.evictions.step = (self.evictions.step.0.saturating_sub_unsigned(bytes), true);
            let (proposal, data) =
                (self.pending.fresh_id(), Envelope::Write(&command).encode(&mut self.entries));
            let first = self.inbox.iter().take_while(|event| len_of(event).is_none()).count();
            self.inbox.insert(first, raft::Event::Propose { proposal, data });
        }
    }

    /// Updates the eviction bookkeeping at the end of a step. Records the growth that the step's entries will
    /// cause, and collects the keys that its queries have read. A follower keeps those keys for its next report
    /// to the leader.
    #[inline(never)]
    pub(in crate::replica) fn tend_evictions(&mut self) {
        let (it, end) = (&mut self.evictions, self.raft.last_id().index);
        let (bytes, has_nominated) = mem::take(&mut it.step);
        it.coming += bytes;
        match it.unapplied.back_mut() {
            Some((last, sum)) if *last == end => *sum += bytes,
            _ => it.unapplied.push_back((end, bytes)),
        }
        it.nominated_by = if has_nominated { end } else { it.nominated_by };
        if let Some(evictor) = self.machine.state.hooks_mut().evictor() {
            let known = it.unreported.len();
            evictor.take_reads(&mut it.unreported);
            evictor.note_reads(self.machine.applied.index, it.unreported.get(known..).unwrap_or_default());
            it.unreported.truncate(if self.raft.next_entry().is_some() { 0 } else { MAX_UNREPORTED });
        }
    }

    /// Returns whether the leader should step again at once to evict keys, because newly applied entries have
    /// left the data well above `maxmemory`.
    #[inline]
    pub(in crate::replica) fn wants_to_nominate(&self) -> bool {
        self.is_cache()
            && self.evictions.asked_at < self.machine.applied.index
            && self.raft.next_entry().is_some()
            && self
                .machine
                .state
                .hooks()
                .usage()
                .bytes
                .is_some_and(|used| self.evictions.limit.is_far_below(used))
    }

    /// Returns the hashes of the keys that were read here and not yet reported to the leader. The caller
    /// removes the hashes that it reports.
    #[inline]
    pub(crate) fn unreported_reads(&mut self) -> &mut Vec<u32> {
        &mut self.evictions.unreported
    }

    /// Records a follower's report of the keys that it has read, for LRU and LFU eviction.
    pub(crate) fn note_reads(&mut self, reads: &[u32]) {
        if let Some(evictor) = self.machine.state.hooks_mut().evictor() {
            evictor.note_reads(self.machine.applied.index, reads.get(..MAX_UNREPORTED).unwrap_or(reads));
        }
    }
}
