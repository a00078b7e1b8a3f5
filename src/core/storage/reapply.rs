//! Applies the older part of a long log while reading it, so that a restart never holds the whole log in
//! memory.
//!
//! Recovery only learns at the end of the log which snapshot the log continues from, so it cannot apply entries
//! on its first pass. It verifies all entries and keeps only the newest in memory. The job in this module then
//! reads the older entries a second time, and applies them.
//!
//! The node was defragmented while it first applied these entries, and may have fitted into its memory only thanks to
//! that. So the job measures the process as it goes, and defragments when the memory runs out.

use alloc::boxed::Box;

use super::log_reader::LogReader;
use super::{DiskError, DiskJob, DiskOp, DiskReply, DiskResult, OpenError};
use crate::budget::MemoryBudget;
use crate::defrag::{Defragmenter, Pass, Walk};
use crate::raft::{Configuration, Entries, EntryKind, Fault, LogIndex};
use crate::replica::{Recheck, Replay, Replayed, StateMachine, Supervisor};

/// The committed entries after the snapshot that recovery has verified but not kept in memory. `last` is the
/// index of the last such entry.
#[derive(Debug)]
pub(crate) struct Skipped {
    /// A fresh reader that is positioned at the start of the log.
    pub(super) reader: Box<LogReader>,
    pub(crate) last: LogIndex,
}

/// The reason why the skipped entries could not be applied: the log is unreadable, or an entry caused a fault.
#[derive(Debug)]
pub(crate) enum ReapplyError {
    Log(OpenError),
    Entry(Fault),
}

/// A disk job that reads the [`Skipped`] entries again and applies them to the state machine. The job writes
/// nothing.
pub(crate) struct Reapply<S: StateMachine> {
    skipped: Skipped,
    replayed: Replayed<S>,
    error: Option<ReapplyError>,
    memory: Memory,
    supervisor: Option<Supervisor>,
}

/// The bytes of entries after which the process is measured again. A short removal can waste a whole leaf.
const MEASURED_EVERY: usize = 16 << 10;

/// Keeps the job within the memory limit.
struct Memory {
    budget: MemoryBudget,
    /// The bytes that count against the limit besides the process itself, such as the kernel's buffers.
    others: Option<u64>,
    /// The bytes of entries since the last measurement.
    unmeasured: usize,
    defragmenter: Defragmenter,
}

impl Memory {
    /// Counts an applied entry of `len` bytes, and defragments the state with `walk` if that is necessary.
    fn count(&mut self, len: usize, walk: impl FnMut(&mut Pass) -> Walk) {
        let Some(gauge) = self.budget.gauge else { return };
        let others = *self.others.get_or_insert_with(|| self.budget.used().saturating_sub(gauge()));
        self.unmeasured += len;
        if self.unmeasured >= MEASURED_EVERY {
            self.unmeasured = 0;
            self.budget.measure(gauge() + others, 0);
            self.defragmenter.watch_and_finish(&self.budget, walk);
        }
    }
}

impl<S: StateMachine> Reapply<S> {
    /// Creates the job. `replay` and `configuration` are the state and the membership at the snapshot.
    pub(crate) fn new(
        skipped: Skipped,
        replay: Replay<S>,
        configuration: Configuration,
        recheck: Recheck,
        budget: MemoryBudget,
        supervisor: Option<Supervisor>,
    ) -> Self {
        let memory = Memory { budget, others: None, unmeasured: 0, defragmenter: Defragmenter::default() };
        let supervisor = supervisor.filter(|_| !planted!("long-replay-is-unguarded"));
        let replayed = Replayed { replay, configuration, bytes: 0, nanos: 0, recheck, panic: None };
        Self { skipped, replayed, error: None, memory, supervisor }
    }

    pub(crate) const fn replay(&self) -> &Replay<S> {
        &self.replayed.replay
    }

    pub(crate) fn take(self) -> Result<Replayed<S>, ReapplyError> {
        match self.error {
            None if self.is_done() => Ok(self.replayed),
            error => Err(error.unwrap_or(ReapplyError::Log(OpenError::Unfinished))),
        }
    }

    fn is_done(&self) -> bool {
        self.replayed.replay.applied().index == self.skipped.last
    }

    fn advance(&mut self, last: Option<DiskResult>) -> Result<Option<DiskOp>, ReapplyError> {
        let read = match last {
            None => None,
            Some(Ok(DiskReply::Bytes(bytes))) => Some(bytes),
            Some(other) => {
                return Err(ReapplyError::Log(other.err().unwrap_or(DiskError::Io(None, 0)).into()));
            }
        };
        let (Skipped { reader, last }, to) = (&mut self.skipped, &mut self.replayed);
        let next = reader.next(read).map_err(ReapplyError::Log)?;
        let wanted = to.replay.applied().index + 1..=*last;
        let entries: Entries = reader.take_committed(0).filter(|it| wanted.contains(&it.id.index)).collect();
        let (applied, nanos) = Supervisor::time(self.supervisor, || {
            for entry in entries.iter() {
                to.apply(entry, self.supervisor)?;
                self.memory.count(entry.packed_len(), |pass| to.replay.defragment(pass));
            }
            Ok(())
        });
        applied.map_err(ReapplyError::Entry)?;
        to.nanos += nanos;
        to.bytes += entries.packed_len() as u64;
        if let Some(entry) = entries.iter().rfind(|it| it.kind == EntryKind::Configuration) {
            let fault = Fault::Invariant("the log holds a configuration that cannot be read");
            to.configuration = Configuration::from_cbor(&entry.data).or(Err(ReapplyError::Entry(fault)))?;
        }
        Ok(next.filter(|_| !self.is_done()))
    }
}

impl<S: StateMachine> DiskJob for Reapply<S> {
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        self.advance(last).map_err(|error| self.error = Some(error)).ok()?
    }
}
