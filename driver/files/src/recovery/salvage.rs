//! Joins the scans of several data directories by [salvage](quorate_core::internal::salvage), and rebuilds the state
//! that the resulting plan describes.

use std::path::Path;

use quorate_core::internal::Replay;
use quorate_core::internal::difference_of_states;
use quorate_core::internal::salvage::{Base, Directory, Mismatch, Plan, Run};
use quorate_core::internal::{differing_peers, expect_results};
use quorate_core::raft::{Entry, LogIndex};
use quorate_core::replica::StateMachine;
use quorate_core::storage::FileName;
use quorate_core::time::Millis;

use super::input::Input;
use super::{Cursor, RecoveryError, SourceDisk};

/// The target of a point-in-time recovery, which identifies the last log entry to apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Until {
    /// Stop at the entry with this index.
    Index(LogIndex),
    /// Stop at the last entry whose timestamp is not later than this Unix time in milliseconds.
    Time(Millis),
}

impl Until {
    /// Returns whether the entry at `index`, which has the Unix time `time`, belongs to the recovered state.
    #[doc(hidden)]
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

    /// Reads the entries of one `run` of the plan.
    pub fn entries(&self, run: &Run) -> Result<Vec<Entry>, RecoveryError> {
        let (input, name) = (&self.inputs[run.directory], FileName::Segment(run.segment));
        run.entries(&input.read(name)?.0).ok_or_else(|| super::cursor::changed(&input.place(name)))
    }

    /// Rebuilds the state at `until`. Returns `None` if the intact snapshots and entries do not reach that
    /// point.
    pub fn at<S: StateMachine>(&self, until: Until) -> Result<Option<Replay<S>>, RecoveryError> {
        Ok(self.cursor_at(&self.plan.bases, until)?.map(|it| it.replay))
    }

    /// Like [`at`](Self::at), but starts from one of `bases`, and the result can go on through the later entries.
    pub fn cursor_at<S: StateMachine>(
        &self,
        bases: &[Base],
        until: Until,
    ) -> Result<Option<Cursor<S>>, RecoveryError> {
        for base in bases.iter().rev().filter(|base| until.admits(base.last.index, 0)) {
            if matches!(until, Until::Index(index) if index > base.reach) {
                break;
            }
            let mut cursor = Cursor::<S>::open(self, base)?;
            if !until.admits(base.last.index, cursor.replay.unix_ms(cursor.replay.stamp())) {
                continue;
            }
            let has_next = cursor.run(self, until)?;
            let last = cursor.replay.applied().index;
            let is_reached = match until {
                Until::Index(index) => last == index,
                // The cluster's first entry has no timestamp, so a state with only that entry matches no time.
                Until::Time(_) if cursor.replay.stamp().unix_ms == 0 => false,
                // Without a later entry, a missing entry may still be from before the requested time.
                Until::Time(_) => has_next || (self.plan.is_complete() && last == self.plan.last.index),
            };
            return Ok((is_reached && last > 0).then_some(cursor));
        }
        Ok(None)
    }

    /// Returns the state that the directories of most voters lead to, at the index of `replay`. That is `replay` itself unless
    /// their states differ.
    ///
    /// # Errors
    ///
    /// The states differ, and none has a majority. Or a state cannot be rebuilt.
    pub fn of_majority<S: StateMachine>(&self, replay: Replay<S>) -> Result<Replay<S>, RecoveryError> {
        let (index, dissenters) = (replay.applied().index, self.dissenters(&replay));
        let voters = self.plan.configuration(index).map_or(&[][..], |it| &it.voters);
        let has_majority = |dissenters: &[&Path]| {
            let all = self.inputs.iter().zip(&self.plan.directories).filter(|(it, _)| !it.is_set_aside());
            let agreeing = all.filter(|(it, found)| {
                voters.contains(&found.identity.node) && !dissenters.contains(&&*it.path)
            });
            2 * agreeing.count() > voters.len()
        };
        if dissenters.is_empty() || has_majority(&dissenters) {
            return Ok(replay);
        }
        drop(replay);
        for (position, _) in self.inputs.iter().enumerate().filter(|(_, it)| dissenters.contains(&&*it.path))
        {
            if let Some(own) = self.cursor_at::<S>(&self.plan.bases_of(position), Until::Index(index))?
                && has_majority(&self.dissenters(&own.replay))
            {
                return Ok(own.replay);
            }
        }
        Err(RecoveryError::Directory(
            "the nodes' states differ, and no state is that of most voters; nothing was written. Add the directories of \
             the other nodes, or name only the directory whose state counts. History::trust chooses a state, and still \
             uses all logs"
                .into(),
        ))
    }

    /// Fails if this build contradicts more nodes than it confirms, when it replays their entries up to `index`.
    pub fn refuse_changed_results<S: StateMachine>(&self, index: LogIndex) -> Result<(), RecoveryError> {
        let repeats = |(position, input): (usize, &Input)| {
            let bases = self.plan.bases_of(position);
            let base = bases.iter().rfind(|it| it.last.index <= index && !input.is_set_aside())?;
            let (file, _) = input.read(FileName::Results).ok()?;
            let mut cursor = Cursor::<S>::open(self, base).ok()?;
            let identity = &self.plan.directories[position].identity;
            expect_results(&mut cursor.replay, index.min(base.reach), file, identity);
            cursor.run(self, Until::Index(index)).ok()?;
            cursor.replay.has_repeated_results()
        };
        let (confirmed, contradicted): (Vec<_>, Vec<_>) =
            self.inputs.iter().enumerate().filter_map(repeats).partition(|it| *it);
        if contradicted.len() <= confirmed.len() {
            return Ok(());
        }
        Err(RecoveryError::Directory(
            "this build gets other results from the log than the nodes got, and nothing was written: it has changed a \
             command or the initial state, or the program is not deterministic. Recover with the build that the nodes \
             ran. To accept the new results, seek to the end of a History, and call into_recovery"
                .into(),
        ))
    }

    /// Returns the directories whose own snapshots lead to another state than `result`, as after a wrong build of a
    /// program. The logs cannot show which state is right. A directory that is too far behind is judged by its node's last warning.
    pub(super) fn dissenters<S: StateMachine>(&self, result: &Replay<S>) -> Vec<&Path> {
        if S::KIND.program.is_none() || self.inputs.len() == 1 {
            return Vec::new();
        }
        let until = Until::Index(result.applied().index);
        let differs = |position| match self.cursor_at::<S>(&self.plan.bases_of(position), until) {
            Ok(Some(own)) => difference_of_states(result.state(), own.replay.state()).flatten().is_some(),
            Ok(None) | Err(_) => self.has_warned(position),
        };
        let current = self.inputs.iter().enumerate().filter(|(_, input)| !input.is_set_aside());
        current.filter(|(position, _)| differs(*position)).map(|(_, input)| &*input.path).collect()
    }

    /// Returns whether the node of the directory at `position` has warned that it differs from that of another directory.
    fn has_warned(&self, position: usize) -> bool {
        let Ok((file, _)) = self.inputs[position].read(FileName::Results) else { return false };
        let peers = differing_peers(file, &self.plan.directories[position].identity);
        self.plan.directories.iter().any(|it| peers.contains(&it.identity.node))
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
