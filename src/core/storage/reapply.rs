//! Applies the older part of a long log while reading it, so that a restart never holds the whole log in
//! memory.
//!
//! Recovery only learns at the end of the log which snapshot the log continues from, so it cannot apply entries
//! on its first pass. It verifies all entries and keeps only the newest in memory. The job in this module then
//! reads the older entries a second time, and applies them.
//!
//! The node was defragmented while it first applied these entries, and may have fitted into its memory only thanks to
//! that. So under a memory limit, the job defragments too.

use alloc::boxed::Box;

use super::log_reader::LogReader;
use super::{DiskError, DiskJob, DiskOp, DiskReply, DiskResult, OpenError};
use crate::defrag::Defragmenter;
use crate::raft::{Configuration, EntryKind, Fault, LogIndex};
use crate::replica::{Recheck, Replay, Replayed, StateMachine};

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
    /// The bytes of entries between two defragmentations.
    interval: u64,
    defragmenter: Defragmenter,
}

impl<S: StateMachine> Reapply<S> {
    /// Creates the job. `replay` and `configuration` are the state and the membership at the snapshot.
    /// `memory_limit` is that of the process, in bytes.
    pub(crate) fn new(
        skipped: Skipped,
        replay: Replay<S>,
        configuration: Configuration,
        recheck: Recheck,
        memory_limit: Option<u64>,
    ) -> Self {
        let (replayed, interval) = (
            Replayed { replay, configuration, bytes: 0, recheck },
            memory_limit.map_or(u64::MAX, |it| 1 + it / 64),
        );
        Self { skipped, replayed, error: None, interval, defragmenter: Defragmenter::default() }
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
        let entries = reader.take_committed(0).filter(|it| wanted.contains(&it.id.index)).collect();
        to.apply(&entries).map_err(ReapplyError::Entry)?;
        let intervals = to.bytes / self.interval;
        to.bytes += entries.packed_len() as u64;
        if to.bytes / self.interval > intervals {
            self.defragmenter.finish(|pass| to.replay.defragment(pass));
        }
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
