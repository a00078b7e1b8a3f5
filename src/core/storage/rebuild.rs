//! Rebuilds the state of a running node from its snapshot and its log, after a command has panicked in that state.

use alloc::boxed::Box;

use super::{
    DiskError, DiskJob, DiskOp, DiskResult, FileName, Identity, LoadError, LoadSnapshot, ReadEntries,
};
use crate::raft::{Entries, LogIndex, SnapshotMeta};
use crate::replica::{Panic, Replay, ReplicaRestorer, StateKind, StateMachine, Supervisor};

/// The reason why a state could not be rebuilt.
#[derive(Debug)]
pub(crate) enum RebuildError {
    Disk(DiskError),
    /// The next start will find this file damaged or missing.
    File(Option<FileName>),
    /// An entry that this state had passed has panicked this time.
    Panic(Box<Panic>),
}

/// A disk job that loads the snapshot, and applies the entries after it. The job writes nothing.
pub(crate) struct Rebuild<S: StateMachine> {
    load: Option<(FileName, LoadSnapshot<ReplicaRestorer<S>>)>,
    /// Reads the entries that have left the memory.
    stored: ReadEntries,
    recent: Entries,
    pub(crate) last: LogIndex,
    supervisor: Option<Supervisor>,
    state: Result<Replay<S>, RebuildError>,
}

impl<S: StateMachine> Rebuild<S> {
    /// Creates the job. The entries `stored` and then `recent` must lead from `snapshot` to the index `last`.
    pub(crate) fn new(
        kind: &'static StateKind<S>,
        identity: &Identity,
        snapshot: Option<SnapshotMeta>,
        stored: ReadEntries,
        recent: Entries,
        last: LogIndex,
        supervisor: Option<Supervisor>,
    ) -> Self {
        let load = snapshot.map(|snapshot| {
            let file = FileName::snapshot(snapshot.id.last);
            (file, LoadSnapshot::new(identity, snapshot, file, ReplicaRestorer::of_kind(kind)))
        });
        Self {
            load,
            stored,
            recent,
            last,
            supervisor,
            state: Replay::of_kind(kind, None, None).or(Err(RebuildError::File(None))),
        }
    }

    pub(crate) fn interrupted_entry(&self) -> Option<LogIndex> {
        self.state.as_ref().ok()?.interrupted_entry()
    }

    pub(crate) fn take(self) -> Result<Replay<S>, RebuildError> {
        self.state.and_then(|it| {
            if it.applied().index == self.last { Ok(it) } else { Err(RebuildError::File(None)) }
        })
    }

    fn advance(&mut self, mut last: Option<DiskResult>) -> Result<Option<DiskOp>, RebuildError> {
        if let Some(Err(error @ DiskError::Io(..))) = last {
            return Err(RebuildError::Disk(error));
        }
        if let Some(op) = self.load.as_mut().and_then(|(_, load)| load.next(last.take())) {
            return Ok(Some(op));
        }
        if let Some((file, load)) = self.load.take() {
            let restored = load.take().map_err(|_: LoadError| RebuildError::File(Some(file)))?;
            self.state = Ok(restored.into());
        }
        let op = self.stored.next(last);
        let recent = if op.is_none() { &self.recent[..] } else { &[] };
        if let Ok(replay) = &mut self.state {
            for entry in self.stored.drain().chain(recent.iter().cloned()) {
                let tried = replay.try_entry(&entry, self.supervisor).or(Err(RebuildError::File(None)))?;
                tried.map_err(RebuildError::Panic)?;
            }
        }
        Ok(op)
    }
}

impl<S: StateMachine> DiskJob for Rebuild<S> {
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        self.advance(last).map_err(|error| self.state = Err(error)).ok()?
    }
}
