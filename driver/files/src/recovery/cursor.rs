//! Applies the entries of a salvaged history one by one. One segment is in memory at a time.

use std::collections::VecDeque;
use std::fmt;
use std::fs::File;
use std::panic::{self, AssertUnwindSafe};
use std::path::Path;

use bytes::Bytes;
use quorate_core::internal::Replay;
use quorate_core::internal::salvage::{Base, Run};
use quorate_core::raft::Entry;
use quorate_core::replica::{Context, Journaled, StateMachine};

use super::input::failed;
use super::{RecoveryError, Salvage, Until, backup_file};

/// An entry that this build cannot apply.
#[derive(Debug)]
pub struct BadEntry {
    pub context: Context,
    pub command: Option<Bytes>,
    /// Whether the state has panicked. Otherwise it has refused the entry.
    pub has_panicked: bool,
    pub message: String,
}

impl fmt::Display for BadEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.has_panicked {
            write!(f, "the log entry at index {} has panicked: ", self.context.index)?;
        }
        f.write_str(&self.message)
    }
}

/// A state, and the entries that follow it. All methods take the salvage from which the cursor was opened.
#[derive(Debug)]
pub struct Cursor<S: StateMachine> {
    pub replay: Replay<S>,
    entries: VecDeque<Entry>,
    runs: VecDeque<Run>,
}

impl<S: StateMachine> Cursor<S> {
    /// Loads the state `base`.
    pub fn open(salvage: &Salvage, base: &Base) -> Result<Self, RecoveryError> {
        Ok(Self {
            replay: load(salvage, base)?,
            entries: VecDeque::new(),
            runs: salvage.plan.runs(base).collect(),
        })
    }

    /// Returns the index and the time of the next entry.
    pub fn peek(&mut self, salvage: &Salvage) -> Result<Option<Context>, RecoveryError> {
        if let (None, Some(run)) = (self.entries.front(), self.runs.front()) {
            self.entries = salvage.entries(run)?.into();
            self.runs.pop_front();
        }
        Ok(self.entries.front().map(|it| self.replay.context_of(it)))
    }

    /// Returns the command of the entry that `peek` has found.
    pub fn command(&self) -> Option<Bytes> {
        self.replay.command_of(self.entries.front()?)
    }

    /// Returns the command and the message of the panic for which the entry that `peek` has found stands, if any.
    pub fn panic(&self) -> Option<(Bytes, String)> {
        Replay::<S>::panic_of(self.entries.front()?)
    }

    /// Applies the next entry, and returns its changes if it `is_watched`. Returns `None` at the end. After a bad entry,
    /// the state may be half changed.
    pub fn step(
        &mut self,
        salvage: &Salvage,
        is_watched: bool,
    ) -> Result<Option<Vec<Journaled>>, RecoveryError> {
        self.peek(salvage)?;
        self.entries.pop_front().map(|entry| apply(&mut self.replay, &entry, is_watched)).transpose()
    }

    /// Applies the entries that `until` admits. Returns whether a later entry follows them.
    pub fn run(&mut self, salvage: &Salvage, until: Until) -> Result<bool, RecoveryError> {
        while let Some(next) = self.peek(salvage)? {
            if !until.admits(next.index, next.unix_ms) {
                return Ok(true);
            }
            self.step(salvage, false)?;
        }
        Ok(false)
    }
}

/// Applies `entry`, and turns a panic into an error.
pub(super) fn apply<S: StateMachine>(
    replay: &mut Replay<S>,
    entry: &Entry,
    is_watched: bool,
) -> Result<Vec<Journaled>, RecoveryError> {
    let (has_panicked, message) =
        match panic::catch_unwind(AssertUnwindSafe(|| replay.apply_entry(entry, is_watched))) {
            Ok(Ok(changes)) => return Ok(changes),
            Ok(Err(fault)) => (false, replay.refused_entry().unwrap_or_else(|| fault.to_string())),
            Err(cause) => (true, crate::panics::panic_message(&*cause)),
        };
    let context = replay.context_of(entry);
    Err(RecoveryError::Entry(BadEntry { context, command: replay.command_of(entry), has_panicked, message }))
}

fn load<S: StateMachine>(salvage: &Salvage, base: &Base) -> Result<Replay<S>, RecoveryError> {
    let Some((directory, name)) = base.snapshot else {
        return Replay::new(None, None).map_err(|error| RecoveryError::Directory(error.to_string()));
    };
    let path = salvage.inputs[directory].place(name);
    let mut file = File::open(&path).map_err(|error| failed(&path, error))?;
    match backup_file::restore::<S>(&mut file) {
        Ok((meta, restored)) if meta.point.last == base.last => Ok(restored.into()),
        Ok(_) => Err(changed(&path)),
        Err(error) => Err(RecoveryError::Directory(format!("{} {error}", path.display()))),
    }
}

pub(super) fn changed(path: &Path) -> RecoveryError {
    let what =
        "gave other bytes when it was read again; nothing was written; copy the directory to a sound disk";
    RecoveryError::Disk(format!("{} {what}", path.display()))
}
