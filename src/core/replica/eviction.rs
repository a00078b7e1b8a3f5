//! The leader's part in evictions.
//!
//! Reads are not in the log, so no function of the log can tell which data is in use. Followers report their reads
//! to the leader, and it *nominates* victims in an entry before the writes that will need the room. A nomination also
//! evicts what is above the limit already, so a cache shrinks without any write.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::mem;

use super::envelope::Envelope;
use super::{ENTRY_OVERHEAD, MemoryLimit, Phase, Replica, Request, StateMachine};
use crate::raft::{self, LogIndex};

/// The most reads that wait for their report. Further ones are not reported.
const MAX_UNREPORTED: usize = 16 << 10;

/// What a state machine does for evictions besides applying the log. None of it may change the state or replies.
pub trait Evictor {
    /// Appends hashes of what queries have read since the last call. They are the same on all nodes.
    fn take_reads(&mut self, reads: &mut Vec<u32>);

    /// Some node has read these at about this `index`.
    fn note_reads(&mut self, index: LogIndex, reads: &[u32]);

    /// The nanoseconds that evictions have taken since the last call.
    fn take_work(&mut self) -> u64;

    /// About how many bytes a command adds.
    fn growth(&self, command: &[u8]) -> u64;

    /// A command that names victims, and their bytes. `None` if none is needed.
    fn nominate(&mut self, demand: Demand) -> Option<(Vec<u8>, u64)>;
}

/// What a leader knows when it asks for victims.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Demand {
    /// The last applied entry.
    pub index: LogIndex,
    /// The growth of all writes that are not applied yet, less the victims of such nominations, in bytes.
    pub coming: i64,
    /// Whether all nominations are applied.
    pub is_settled: bool,
    /// The most bytes of the command.
    pub max_len: usize,
}

#[derive(Debug, Default)]
pub(super) struct Evictions {
    pub(super) limit: MemoryLimit,
    /// What this step adds to [`Demand::coming`], and whether it has nominated.
    step: (i64, bool),
    /// The same for earlier steps, each with the end of the log after it.
    unapplied: VecDeque<(LogIndex, i64)>,
    coming: i64,
    nominated_by: LogIndex,
    /// The applied index when victims were last asked for.
    asked_at: LogIndex,
    unreported: Vec<u32>,
}

impl<S: StateMachine> Replica<S> {
    #[inline]
    pub(super) fn is_cache(&self) -> bool {
        self.evictions.limit.is_cache()
    }

    /// Counts what a request will add.
    #[inline(never)]
    pub(super) fn foresee(&mut self, request: &Request) {
        if let Some(evictor) = self.machine.state.evictor().filter(|_| request.is_write()) {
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

    /// Proposes victims before the writes of this step, if they or the data need room.
    #[inline(never)]
    pub(super) fn nominate(&mut self) {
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
        if self.phase != Phase::Running || !self.disk_room || self.is_queue_held() {
            return;
        }
        let len_of = |event: &raft::Event| match event {
            raft::Event::Propose { data, .. } => Some(data.len() + ENTRY_OVERHEAD),
            _ => None,
        };
        // The writes were admitted without this entry, and must still fit.
        let space = self.log_space().saturating_sub(self.inbox.iter().filter_map(len_of).sum());
        let most =
            self.config.raft.max_entry_bytes.min(self.config.raft.max_uncommitted_bytes / 8).min(space);
        let demand = Demand { index, coming, is_settled, max_len: most.saturating_sub(ENTRY_OVERHEAD) };
        if let Some((command, bytes)) = self.machine.state.evictor().and_then(|it| it.nominate(demand)) {
            self.evictions.step = (self.evictions.step.0.saturating_sub_unsigned(bytes), true);
            let (proposal, data) =
                (self.pending.fresh_id(), Envelope::Write(&command).encode(&mut self.entries));
            let first = self.inbox.iter().take_while(|event| len_of(event).is_none()).count();
            self.inbox.insert(first, raft::Event::Propose { proposal, data });
        }
    }

    /// Records the entries and the reads of a step.
    #[inline(never)]
    pub(super) fn tend_evictions(&mut self) {
        let (it, end) = (&mut self.evictions, self.raft.last_id().index);
        let (bytes, has_nominated) = mem::take(&mut it.step);
        it.coming += bytes;
        match it.unapplied.back_mut() {
            Some((last, sum)) if *last == end => *sum += bytes,
            _ => it.unapplied.push_back((end, bytes)),
        }
        it.nominated_by = if has_nominated { end } else { it.nominated_by };
        if let Some(evictor) = self.machine.state.evictor() {
            let known = it.unreported.len();
            evictor.take_reads(&mut it.unreported);
            evictor.note_reads(self.machine.applied.index, it.unreported.get(known..).unwrap_or_default());
            it.unreported.truncate(if self.raft.next_entry().is_some() { 0 } else { MAX_UNREPORTED });
        }
    }

    /// Whether the entries of this step have left so much data that the next one should come at once.
    #[inline]
    pub(super) fn wants_to_nominate(&self) -> bool {
        self.is_cache()
            && self.evictions.asked_at < self.machine.applied.index
            && self.raft.next_entry().is_some()
            && self.machine.state.usage().bytes.is_some_and(|used| self.evictions.limit.is_far_below(used))
    }

    /// The reads that the leader should hear of. The caller takes those that it reports.
    #[inline]
    pub(crate) fn unreported_reads(&mut self) -> &mut Vec<u32> {
        &mut self.evictions.unreported
    }

    /// Takes the report of a follower.
    pub(crate) fn note_reads(&mut self, reads: &[u32]) {
        if let Some(evictor) = self.machine.state.evictor() {
            evictor.note_reads(self.machine.applied.index, reads.get(..MAX_UNREPORTED).unwrap_or(reads));
        }
    }
}
