//! Opens the log of stopped nodes for a test or a debugger.
//!
//! The history is the one that `recover` would choose, and the node's own machine applies it. So each state here is a
//! prefix of the cluster's log, with its sessions. No entry is ever skipped or edited. `error.rs` has the errors.

mod error;

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;
use std::{fmt, io};

use quorate_core::internal::difference_of_states;
use quorate_core::internal::salvage::Base;
use quorate_core::raft::LogIndex;
use quorate_core::replica::{Context, Journaled, StateMachine};
use quorate_core::typed::{self, TypedMachine};
use quorate_files::internal::recovery::{Cursor, RecoveryError, Until};

pub use self::error::HistoryError;
use crate::recover::{Directories, refuse_running};
use crate::{Applied, Recovery, watch};

/// How much of its old log and its old snapshots a node keeps for a [`History`]. See [`Config::history`](crate::Config::history).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    pub(crate) time: Duration,
    pub(crate) bytes: u64,
}

impl Retention {
    /// Keeps each file for `time` after the node has finished with it. The oldest files go earlier, with a line in the log,
    /// if all together exceed `bytes` or if the disk runs low.
    pub const fn new(time: Duration, bytes: u64) -> Self {
        Self { time, bytes }
    }
}

/// A command that has panicked, and was taken back. See [`History::panics`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Panicked<C> {
    /// The index that the command had, and the time at which it was taken back. The command has met the state at the
    /// index before.
    pub context: Context,
    /// The command, unless it had more than 16 KiB, or this build cannot read it.
    pub command: Option<C>,
    /// The first KiB of the panic's message.
    pub message: String,
}

type Change<S> = Applied<<S as TypedMachine>::Command, <S as TypedMachine>::Reply>;

/// A cursor over the past states of a cluster, which this build computes from the files of its nodes.
///
/// All methods block, and run your commands on the calling thread. No node can start in the directories while this value
/// exists. The history reaches back to the last snapshot, or as far as a node has [kept it](crate::Config::history).
///
/// ```no_run
/// # use quorate_core::{Model, Typed};
/// # use quorate_handle::{History, Until};
/// # fn example<Bank: Model>(is_sound: fn(&Bank) -> bool) -> Result<(), Box<dyn std::error::Error>> {
/// // Before a release: does this build repeat what production has done?
/// let mut history = History::<Typed<Bank>>::open(["copy/1"])?;
/// history.verify()?;
///
/// // After a mistake: found a cluster from the last sound state.
/// while history.next_change()?.is_some() {
///     if !is_sound(history.state()) {
///         history.seek(Until::Index(history.index() - 1))?;
///         history.into_recovery().found("new", 1, "10.0.0.1:7200")?;
///         break;
///     }
/// }
/// # Ok(()) }
/// ```
pub struct History<S: StateMachine> {
    directories: Directories,
    /// The states from which a replay may start.
    bases: Vec<Base>,
    /// The oldest state from which the log has no gap.
    first: Base,
    cursor: Cursor<S>,
    /// The changes of the last entry that have not been returned yet.
    changes: VecDeque<Journaled>,
}

impl<S: StateMachine> fmt::Debug for History<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("History")
            .field("index", &self.index())
            .field("range", &self.range())
            .finish_non_exhaustive()
    }
}

impl<S: StateMachine> History<S> {
    /// Opens the `directories` of stopped nodes, or copies of them, at the oldest state from which the log has no gap. One
    /// directory is enough, but may lack the last writes. Nothing is written.
    ///
    /// # Errors
    ///
    /// As for [`Recovery::read`]. A state on disk has no history, and is refused before any file is read.
    pub fn open(directories: impl IntoIterator<Item = impl AsRef<Path>>) -> Result<Self, HistoryError> {
        if crate::recover::is_on_disk::<S>() {
            let text = "History cannot replay a state on disk, because no snapshot has its earlier states; \
                        Recovery::read_until rebuilds one from a backup and the log";
            return Err(HistoryError::Files(io::Error::new(io::ErrorKind::Unsupported, text)));
        }
        let paths = Vec::from_iter(directories.into_iter().map(|it| it.as_ref().to_owned()));
        refuse_running(&paths)?;
        let directories = Directories::open::<S>(paths).map_err(HistoryError::Files)?;
        let bases = directories.salvage.plan.bases.clone();
        Self::starting_from(directories, bases)
    }

    /// Starts again with only the snapshots in `directory`, and with the logs of all directories. Use this if the nodes'
    /// states have differed, because the newest snapshot may be that of the wrong node. The range ends earlier if no log
    /// has the entries after the trusted snapshots.
    ///
    /// # Errors
    ///
    /// `directory` is not among the paths that `open` has got, or no state can be rebuilt from it.
    pub fn trust(self, directory: impl AsRef<Path>) -> Result<Self, HistoryError> {
        let (salvage, path) = (&self.directories.salvage, directory.as_ref());
        let position = salvage.inputs.iter().position(|it| it.path == path).ok_or_else(|| {
            RecoveryError::Directory(format!(
                "{} is not among the opened directories that have data",
                path.display()
            ))
        })?;
        let bases = salvage.plan.bases_of(position);
        Self::starting_from(self.directories, bases)
    }

    fn starting_from(directories: Directories, bases: Vec<Base>) -> Result<Self, HistoryError> {
        let reach = bases.last().map_or(0, |it| it.reach);
        let first = bases.iter().find(|it| it.reach == reach && reach > 0);
        let first = *first.ok_or_else(|| directories.no_state())?;
        let cursor = Cursor::open(&directories.salvage, &first)?;
        Ok(Self { directories, bases, first, cursor, changes: VecDeque::new() })
    }

    /// Returns the state after the entry at [`index`](Self::index).
    pub fn state(&self) -> &S {
        self.cursor.replay.state()
    }

    /// Returns the index of the last entry that was applied.
    pub fn index(&self) -> LogIndex {
        self.cursor.replay.applied().index
    }

    /// Returns the indexes whose states can be rebuilt.
    pub const fn range(&self) -> RangeInclusive<LogIndex> {
        self.first.last.index..=self.first.reach
    }

    /// Returns the index up to which the directories prove that the log was committed. The history goes further, because the
    /// last acknowledged writes can lie there, beside writes that were never acknowledged.
    pub const fn committed(&self) -> LogIndex {
        self.directories.salvage.plan.commit
    }

    /// Moves forwards or backwards to the state at `until`, which is rebuilt from the newest snapshot before it.
    ///
    /// # Errors
    ///
    /// The target is outside the [`range`](Self::range), or an entry on the way cannot be applied. The cursor then stays
    /// where it was.
    pub fn seek(&mut self, until: Until) -> Result<(), HistoryError> {
        let salvage = &self.directories.salvage;
        let cursor = if until == Until::Index(self.first.last.index) {
            Some(Cursor::open(salvage, &self.first)?)
        } else {
            salvage
                .cursor_at(&self.bases, until)?
                .filter(|it| self.range().contains(&it.replay.applied().index))
        };
        self.cursor = cursor.ok_or(HistoryError::OutOfRange(self.range()))?;
        self.changes.clear();
        Ok(())
    }

    /// Replays the whole history with this build, and compares the state with each snapshot on the way. The order within
    /// maps and sets does not count. Returns the indexes of the entries whose effect was compared. The cursor does not move.
    ///
    /// Entries after the last snapshot are only applied, so call `snapshot` or `shutdown` before you copy a directory.
    ///
    /// # Errors
    ///
    /// A state [differs](HistoryError::Differs), an entry cannot be applied, or [nothing could be
    /// compared](HistoryError::NothingCompared).
    pub fn verify(&self) -> Result<RangeInclusive<LogIndex>, HistoryError> {
        let (salvage, first) = (&self.directories.salvage, self.first.last.index);
        let mut cursor = Cursor::<S>::open(salvage, &self.first)?;
        let (mut compared, mut has_changes) = (first, false);
        for base in self.bases.iter().filter(|it| it.last.index > first) {
            while cursor.replay.applied().index < base.last.index
                && let Some(changes) = cursor.step(salvage, !has_changes)?
            {
                has_changes |= !changes.is_empty();
            }
            let stored = Cursor::<S>::open(salvage, base)?;
            let difference = difference_of_states(cursor.replay.state(), stored.replay.state());
            if let Some(difference) = difference.ok_or(HistoryError::NothingCompared)? {
                return Err(HistoryError::Differs { entries: compared + 1..=base.last.index, difference });
            }
            compared = base.last.index;
        }
        cursor.run(salvage, Until::Index(LogIndex::MAX))?;
        if has_changes { Ok(first + 1..=compared) } else { Err(HistoryError::NothingCompared) }
    }

    /// Prepares to found a new cluster from the current state. Unless that is the last state, the loss is
    /// [`Known`](crate::Loss::Known), and the new cluster uses the later indexes again.
    ///
    /// Going back to just before an entry that has ended all nodes loses no acknowledged write.
    pub fn into_recovery(self) -> Recovery<S> {
        Recovery::of(self.directories, self.cursor.replay)
    }
}

impl<S: TypedMachine> History<S> {
    /// Applies the log up to its next change, and returns that change as [`watch`](crate::Handle::watch) would. Returns
    /// `None` at the end. If an expiry shares its index with a command, the state already shows both. An
    /// [outage](quorate_core::Model::AFTER_OUTAGE) is applied, but not returned.
    ///
    /// # Errors
    ///
    /// The next entry panics or cannot be read. The cursor then stands before that entry. After a change whose
    /// [reply](HistoryError::Reply) cannot be read, the next call goes on.
    pub fn next_change(&mut self) -> Result<Option<Change<S>>, HistoryError> {
        loop {
            if let Some(change) = self.changes.pop_front() {
                return watch::decode::<S>(&change)
                    .map(Some)
                    .map_err(|it| HistoryError::of_reply(self.index(), it));
            }
            let before = self.index();
            match self.cursor.step(&self.directories.salvage, true) {
                Ok(Some(changes)) => {
                    self.changes =
                        changes.into_iter().filter(|it| !matches!(it, Journaled::Outage(..))).collect()
                }
                Ok(None) => return Ok(None),
                Err(error @ RecoveryError::Entry(_)) => {
                    // The half-changed state must go even if the files can no longer be read.
                    self.cursor = Cursor::open(&self.directories.salvage, &self.bases[0])?;
                    self.seek(Until::Index(before))?;
                    return Err(error.into());
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Returns the commands within the [`range`](Self::range) that have panicked, and were taken back. They have changed
    /// nothing, so [`next_change`](Self::next_change) does not show them. The cursor does not move.
    ///
    /// # Errors
    ///
    /// An entry cannot be applied.
    pub fn panics(&self) -> Result<Vec<Panicked<S::Command>>, HistoryError> {
        let salvage = &self.directories.salvage;
        let (mut cursor, mut found) = (Cursor::<S>::open(salvage, &self.first)?, Vec::new());
        while let Some(context) = cursor.peek(salvage)? {
            if let Some((command, message)) = cursor.panic() {
                found.push(Panicked { context, command: typed::decode(&command).ok(), message });
            }
            cursor.step(salvage, false)?;
        }
        Ok(found)
    }

    /// Returns the command of the entry after [`index`](Self::index) without applying it, for example the command that has
    /// just panicked. Returns `None` if that entry has no command that this build can read.
    ///
    /// # Errors
    ///
    /// A file cannot be read.
    pub fn next_command(&mut self) -> Result<Option<S::Command>, HistoryError> {
        self.cursor.peek(&self.directories.salvage)?;
        Ok(self.cursor.command().and_then(|it| typed::decode(&it).ok()))
    }
}
