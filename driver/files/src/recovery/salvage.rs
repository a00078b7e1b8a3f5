//! Joins the scans of several data directories by [salvage](quorate_core::storage::salvage), and rebuilds the state
//! that the resulting plan describes.

use std::fs::File;
use std::path::Path;

use quorate_core::raft::LogIndex;
use quorate_core::replica::{Replay, StateMachine};
use quorate_core::storage::FileName;
use quorate_core::storage::salvage::{Base, Directory, Mismatch, Plan};
use quorate_core::time::Millis;

use super::input::{Input, failed};
use super::{RecoveryError, SourceDisk, backup_file};

/// The target of a point-in-time recovery, which identifies the last log entry to apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Until {
    Index(LogIndex),
    /// Stop at the last entry whose timestamp is not later than this Unix time in milliseconds.
    Time(Millis),
}

impl Until {
    /// Returns whether the entry at `index`, which has the Unix time `time`, belongs to the recovered state.
    pub fn admits(self, index: LogIndex, time: Millis) -> bool {
        match self {
            Self::Index(last) => index <= last,
            Self::Time(last) => time <= last,
        }
    }
}

/// Several locked data directories of one cluster, with the plan that combines them.
#[derive(Debug)]
pub struct Salvage {
    /// The directories, in the same order as in the plan.
    pub inputs: Vec<Input>,
    pub plan: Plan,
}

impl Salvage {
    /// Joins `directories`, which are the scans of `inputs`. There must be at least one. `dry_run` names the caller's
    /// way to look at a directory, for the advice in an error.
    pub fn new(
        inputs: Vec<Input>,
        directories: Vec<Directory>,
        dry_run: &str,
    ) -> Result<Self, RecoveryError> {
        let both = |one: usize, other: usize| {
            format!("{} and {}", inputs[one].path.display(), inputs[other].path.display())
        };
        let plan = Plan::new(directories).map_err(|mismatch| {
            RecoveryError::Directory(match mismatch {
                Mismatch::Clusters(one, other) => format!(
                    "{} belong to different clusters; run {dry_run} on each to see its cluster",
                    both(one, other)
                ),
                Mismatch::SameDisk(one, other) => {
                    format!(
                        "{} are copies of the same node's disk; name only the newer copy",
                        both(one, other)
                    )
                }
                Mismatch::Histories(index) => format!(
                    "the directories hold different histories at index {index}, so the cluster was continued \
                     from copies of its directories; name only directories that have run together"
                ),
            })
        })?;
        Ok(Self { inputs, plan })
    }

    /// Rebuilds the state at `until`. Returns `None` if the intact snapshots and entries do not reach that
    /// point.
    pub fn at<S: StateMachine>(&self, until: Until) -> Result<Option<Replay<S>>, RecoveryError> {
        for base in self.plan.bases.iter().rev().filter(|base| until.admits(base.last.index, 0)) {
            if matches!(until, Until::Index(index) if index > base.reach) {
                break;
            }
            let mut replay = self.load::<S>(base)?;
            if !until.admits(base.last.index, replay.unix_ms(replay.stamp())) {
                continue;
            }
            let has_next = self.apply(base, until, &mut replay)?;
            let last = replay.applied().index;
            let is_reached = match until {
                Until::Index(index) => last == index,
                // The cluster's first entry has no timestamp, so a state with only that entry matches no time.
                Until::Time(_) if replay.stamp().unix_ms == 0 => false,
                // Without a later entry, a missing entry may still be from before the requested time.
                Until::Time(_) => has_next || (self.plan.is_complete() && last == self.plan.last.index),
            };
            return Ok((is_reached && last > 0).then_some(replay));
        }
        Ok(None)
    }

    fn load<S: StateMachine>(&self, base: &Base) -> Result<Replay<S>, RecoveryError> {
        let Some((directory, name)) = base.snapshot else {
            return Replay::new(None, None).map_err(|error| RecoveryError::Directory(error.to_string()));
        };
        let path = self.inputs[directory].place(name);
        let mut file = File::open(&path).map_err(|error| failed(&path, error))?;
        match backup_file::restore::<S>(&mut file) {
            Ok((meta, restored)) if meta.point.last == base.last => Ok(restored.into()),
            Ok(_) => Err(changed(&path)),
            Err(error) => Err(RecoveryError::Directory(format!("{} {error}", path.display()))),
        }
    }

    /// Applies the entries after `base` that `until` admits. Returns whether a later entry follows them.
    fn apply<S: StateMachine>(
        &self,
        base: &Base,
        until: Until,
        replay: &mut Replay<S>,
    ) -> Result<bool, RecoveryError> {
        for run in self.plan.runs(base) {
            let (input, name) = (&self.inputs[run.directory], FileName::Segment(run.segment));
            for entry in run.entries(&input.read(name)?.0).ok_or_else(|| changed(&input.place(name)))? {
                if !until.admits(entry.id.index, replay.unix_ms(entry.stamp)) {
                    return Ok(true);
                }
                replay.apply(&entry.into()).map_err(|fault| RecoveryError::directory(&input.path, fault))?;
            }
        }
        Ok(false)
    }

    /// Returns `replay` as the state of the first directory's node. All directories stay locked.
    pub fn into_source<S: StateMachine>(self, replay: Replay<S>) -> SourceDisk<S> {
        let (plan, last) = (&self.plan, replay.applied());
        SourceDisk {
            identity: plan.directories[0].identity,
            term: plan.directories.iter().map(|it| it.term).fold(last.term, u64::max),
            snapshot: None,
            commit: plan.commit.min(last.index),
            configuration: plan.configuration(last.index).cloned().unwrap_or_default(),
            replay,
            notes: Vec::new(),
            is_salvaged: true,
            _locks: self.inputs.into_iter().map(|input| input.disk).collect(),
        }
    }
}

fn changed(path: &Path) -> RecoveryError {
    let what =
        "gave other bytes when it was read again; nothing was written; copy the directory to a sound disk";
    RecoveryError::Disk(format!("{} {what}", path.display()))
}
