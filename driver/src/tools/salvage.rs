//! Reads the files of several data directories for [salvage](quorate::storage::salvage), and rebuilds the state
//! that the resulting plan describes. The files are only read, and one segment is in memory at a time.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use quorate::bytes::Bytes;
use quorate::replica::{Replay, StateMachine};
use quorate::storage::salvage::{Base, Directory, Mismatch, Plan, Scan};
use quorate::storage::{BackupError, FileName, OpenError, ReadPromises};

use super::backup_file;
use super::past::Until;
use super::recovery::{RecoveryError, SourceDisk, unlocked_note};
use crate::disk::job_lane::run_job;
use crate::disk::{Disk, history};

/// The folder of a data directory into which a node moves its damaged files. Each of its subfolders is a
/// complete data directory.
const DAMAGED: &str = "damaged";
/// The unit in which a file is read after an I/O error, in bytes. Disks and file systems lose whole pages.
const PAGE: usize = 4096;

/// One of the directories that are read.
#[derive(Debug)]
pub(crate) struct Input {
    pub(crate) path: PathBuf,
    /// Warnings for the operator.
    pub(crate) notes: Vec<String>,
    /// The node's files, including those of the history folder.
    files: BTreeMap<FileName, PathBuf>,
    disk: Disk,
}

impl Input {
    /// Locks the directory, so that no node can start in it, and lists its files.
    fn open(path: &Path) -> Result<Self, RecoveryError> {
        let disk = Disk::open_to_read(path)?;
        let all = history::files(&path.join(history::FOLDER)).chain(history::files(path));
        let files = all.map(|(name, path, _)| (name, path)).collect();
        Ok(Self { path: path.to_owned(), notes: unlocked_note(&disk).into_iter().collect(), files, disk })
    }

    /// Returns the path of the file `name`, which may be in the history folder.
    pub(crate) fn place(&self, name: FileName) -> PathBuf {
        self.files.get(&name).cloned().unwrap_or_else(|| self.path.join(name.to_string()))
    }

    /// Reads a whole file, and returns its bytes and the offset of the first page that the disk cannot read.
    /// Such pages are returned as zeros, and a missing file is returned as empty.
    fn read(&self, name: FileName) -> Result<(Bytes, Option<u64>), RecoveryError> {
        let path = self.place(name);
        let read = || {
            let (mut file, mut bytes, mut unreadable) = (File::open(&path)?, Vec::new(), None);
            if file.read_to_end(&mut bytes).is_err() {
                bytes = vec![0; usize::try_from(file.metadata()?.len()).map_err(io::Error::other)?];
                for (page, offset) in bytes.chunks_mut(PAGE).zip((0..).step_by(PAGE)) {
                    if file.read_exact_at(page, offset).is_err() {
                        page.fill(0);
                        unreadable = unreadable.or(Some(offset));
                    }
                }
            }
            Ok((bytes.into(), unreadable))
        };
        read().or_else(|error: io::Error| match error.kind() {
            ErrorKind::NotFound => Ok((Bytes::new(), None)),
            _ => Err(failed(&path, error)),
        })
    }

    fn scan(&self) -> Result<Directory, RecoveryError> {
        let refused = |error: OpenError| match error {
            OpenError::IdentityLost => self.unusable("it has no readable identity and no readable log"),
            OpenError::Unformed => self.unusable("it belongs to no cluster yet"),
            error => RecoveryError::directory(&self.path, error),
        };
        let head = |path: &PathBuf| {
            let mut head = Vec::new();
            File::open(path).ok()?.take(Scan::HEAD as u64).read_to_end(&mut head).ok().map(|_| head.into())
        };
        let segments = self.files.iter().rev().filter(|(name, _)| matches!(name, FileName::Segment(_)));
        let heads = segments.filter_map(|(_, path)| head(path));
        let mut scan = Scan::new(&self.read(FileName::Identity)?.0, heads).map_err(refused)?;
        scan.vote(&self.read(FileName::Vote)?.0);
        let mut promises = ReadPromises::new();
        run_job(&self.disk, &mut promises);
        scan.promises(&promises.take().unwrap_or_default());
        for (&name, path) in &self.files {
            if let FileName::Segment(number) = name {
                let (bytes, unreadable) = self.read(name)?;
                scan.segment(number, &bytes, unreadable).map_err(refused)?;
            } else if matches!(name, FileName::Snapshot { .. } | FileName::SpareSnapshot) {
                let mut file = File::open(path).map_err(|error| failed(path, error))?;
                let checked = backup_file::verify(&mut file, |_| Ok(()))
                    .map_err(|error| error.downcast().unwrap_or(BackupError::Damaged));
                // The spare holds the previous snapshot until the node reuses the file, so an invalid spare is
                // normal.
                if checked.is_ok() || name != FileName::SpareSnapshot {
                    scan.snapshot(name, checked).map_err(refused)?;
                }
            }
        }
        let found = scan.finish();
        if found.is_empty() {
            Err(self.unusable("it contains nothing of its cluster's log"))
        } else {
            Ok(found)
        }
    }

    fn unusable(&self, why: &str) -> RecoveryError {
        let advice = moved_files(&self.path, &[]).unwrap_or("leave this directory out".into());
        RecoveryError::directory(&self.path, format_args!("{why}; {advice}"))
    }
}

fn failed(path: &Path, error: io::Error) -> RecoveryError {
    RecoveryError::Disk(format!("{}: {error}; nothing was written", path.display()))
}

/// Returns whether two paths name the same directory, even through a link or a second mount.
fn is_same(one: &Path, other: &Path) -> bool {
    let id = |path: &Path| path.metadata().ok().map(|it| (it.dev(), it.ino()));
    id(one).is_some() && id(one) == id(other)
}

/// Returns advice that names the folders into which the node of `directory` has moved its damaged files, or
/// `None` if there is no such folder besides those in `given`.
pub(crate) fn moved_files(directory: &Path, given: &[PathBuf]) -> Option<String> {
    let flags: Vec<_> =
        other_folders(directory, given).iter().map(|it| format!("--data-dir {}", it.display())).collect();
    (!flags.is_empty())
        .then(|| format!("the node has set its old files aside; read them with {}", flags.join(" ")))
}

/// Returns the folders into which the node of `directory` has moved its damaged files, except those in `given`.
fn other_folders(directory: &Path, given: &[PathBuf]) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory.join(DAMAGED)).into_iter().flatten().flatten().map(|it| it.path());
    let mut folders: Vec<_> =
        entries.filter(|it| it.is_dir() && !given.iter().any(|given| is_same(given, it))).collect();
    folders.sort();
    folders
}

/// Replaces each of `directories` whose node has set all its files aside by the folders with those files. A
/// directory that a node is using stays, so that reading it reports that.
pub(crate) fn with_moved_files(directories: &[PathBuf]) -> Vec<PathBuf> {
    let has_log = |it: &Path| history::files(it).any(|(name, ..)| matches!(name, FileName::Segment(_)));
    let is_emptied =
        |it: &Path| !other_folders(it, &[]).is_empty() && !has_log(it) && Disk::open_to_read(it).is_ok();
    let resolve =
        |it: &PathBuf| if is_emptied(it) { other_folders(it, directories) } else { vec![it.clone()] };
    directories.iter().flat_map(resolve).collect()
}

/// Several locked data directories of one cluster, with the plan that combines them.
#[derive(Debug)]
pub(crate) struct Salvage {
    /// The directories, in the same order as in the plan.
    pub(crate) inputs: Vec<Input>,
    pub(crate) plan: Plan,
}

impl Salvage {
    /// Locks and scans the directories `paths`, of which there must be at least one.
    pub(crate) fn read(paths: &[PathBuf]) -> Result<Self, RecoveryError> {
        for (at, path) in paths.iter().enumerate() {
            if let Some(earlier) = paths[..at].iter().find(|it| is_same(it, path)) {
                let (one, other) = (earlier.display(), path.display());
                let text = format!("{one} and {other} are the same directory; name each directory once");
                return Err(RecoveryError::Directory(text));
            }
        }
        // Take all locks before the slow scans, so that a running node is reported at once.
        let mut inputs = paths.iter().map(|path| Input::open(path)).collect::<Result<Vec<_>, _>>()?;
        inputs.iter_mut().for_each(|input| input.notes.extend(moved_files(&input.path, paths)));
        let directories = inputs.iter().map(Input::scan).collect::<Result<_, _>>()?;
        let both =
            |one: usize, other: usize| format!("{} and {}", paths[one].display(), paths[other].display());
        let plan = Plan::new(directories).map_err(|mismatch| {
            RecoveryError::Directory(match mismatch {
                Mismatch::Clusters(one, other) => format!(
                    "{} belong to different clusters; run --dry-run on each to see its cluster",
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
    pub(crate) fn at<S: StateMachine>(&self, until: Until) -> Result<Option<Replay<S>>, RecoveryError> {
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
    pub(crate) fn into_source<S: StateMachine>(self, replay: Replay<S>) -> SourceDisk<S> {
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
