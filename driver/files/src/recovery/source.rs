//! Reads the state in an intact data directory without starting its node.

use std::fmt;
use std::path::Path;

use quorate_core::internal::Replay;
use quorate_core::internal::{LoadSnapshot, Opened, Recovery};
use quorate_core::raft::{Config, Configuration, LogId, LogIndex, Raft, Term};
use quorate_core::replica::{ReplicaRestorer, StateMachine};
use quorate_core::storage::{FileName, Identity, OpenError};
use quorate_core::time::Now;

use super::error::{RecoveryError, TRY_ANOTHER};
use crate::{Files, directory_lock};

/// The contents of a stopped node's data directory, with every entry of its log applied, whether committed or
/// not.
#[derive(Debug)]
pub struct SourceDisk<S: StateMachine> {
    pub identity: Identity,
    /// The highest term that the node has seen.
    pub term: Term,
    /// The last entry that the node's snapshot covers, if it has a snapshot.
    pub snapshot: Option<LogId>,
    /// The highest log index that the node knew to be committed.
    pub commit: LogIndex,
    /// The membership configuration at the end of the log, whether committed or not.
    pub configuration: Configuration,
    pub replay: Replay<S>,
    /// Warnings for the operator.
    pub notes: Vec<String>,
    /// Whether the state was [salvaged](super::Salvage) from several directories, or from a damaged directory.
    pub is_salvaged: bool,
    /// Holds the locks of the directories that were read, so that no node can start in them.
    pub(super) _locks: Vec<Files>,
}

/// Returns a warning if the directory of `disk` has no lock file.
pub(super) fn unlocked_note(disk: &Files) -> Option<String> {
    let name = directory_lock::NAME;
    (!disk.is_locked()).then(|| {
        format!(
            "the directory has no file '{name}', so nothing prevents a node from starting in it; \
             do not start one"
        )
    })
}

impl<S: StateMachine> SourceDisk<S> {
    /// Reads a member's data directory without modifying it, and locks it so that no node can start there. If
    /// the directory has no lock file, adds a warning to `notes`.
    pub fn read(path: &Path) -> Result<Self, RecoveryError> {
        let disk = Files::open_to_read(path)?;
        let mut source = Self::read_from(&disk, path)?;
        source.notes.extend(unlocked_note(&disk));
        Ok(source)
    }

    pub(super) fn read_from(disk: &Files, path: &Path) -> Result<Self, RecoveryError> {
        let mut recovery = Recovery::inspecting();
        disk.run(&mut recovery);
        let opened = recovery.take().map_err(|error| RecoveryError::open(path, &error))?;
        let Opened::Formed { identity, recovered, notes, .. } = opened else {
            return Err(RecoveryError::open(path, &OpenError::Unformed));
        };
        // Build a `Raft` instance, which validates the data as at a normal start and determines the
        // configuration.
        let refused =
            |why: &dyn fmt::Display| RecoveryError::directory(path, format_args!("{why}; {TRY_ANOTHER}"));
        let raft = Raft::new(Config::new(identity.node, 0), recovered.clone(), Now::new(0, 0))
            .map_err(|error| refused(&error))?;
        let (configuration, status) = (raft.configuration().clone(), raft.status());
        if configuration.members.is_empty() {
            // The node has joined a cluster, but had not received any entries from the leader yet.
            return Err(RecoveryError::directory(path, "it contains nothing of its cluster's log"));
        }
        let restored = recovered.snapshot.as_ref().map(|meta| {
            let file = FileName::snapshot(meta.id.last);
            let mut load = LoadSnapshot::new(&identity, meta.clone(), file, ReplicaRestorer::new());
            disk.run(&mut load);
            load.take().map_err(|error| RecoveryError::load(path, &error))
        });
        let mut replay = Replay::new(recovered.snapshot.as_ref(), restored.transpose()?)
            .map_err(|error| refused(&error))?;
        for entry in recovered.entries.iter() {
            super::cursor::apply(&mut replay, entry, false)?;
        }
        let (term, commit) = (status.term, status.commit);
        let (snapshot, _locks) = (status.snapshot.map(|id| id.last), vec![disk.clone()]);
        Ok(Self {
            identity,
            term,
            snapshot,
            commit,
            configuration,
            replay,
            notes,
            is_salvaged: false,
            _locks,
        })
    }

    /// Returns the id of the last log entry on this disk.
    pub fn last(&self) -> LogId {
        self.replay.applied()
    }

    /// Returns the number of log entries that are not known to be committed.
    pub fn uncommitted(&self) -> u64 {
        self.last().index.saturating_sub(self.commit)
    }
}
