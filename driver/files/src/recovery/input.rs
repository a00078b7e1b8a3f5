//! Locks and scans one data directory for salvage. The files are only read, and one segment is in memory at a time.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_core::internal::ReadPromises;
use quorate_core::internal::salvage::{Directory, Scan};
use quorate_core::storage::{BackupError, FileName, OpenError};

use super::source::unlocked_note;
use super::{RecoveryError, backup_file};
use crate::sys::is_same_directory;
use crate::{Files, history};

/// The folder of a data directory into which a node moves its damaged files. Each of its subfolders is a
/// complete data directory.
const DAMAGED: &str = "damaged";
/// The unit in which a file is read after an I/O error, in bytes. Disks and file systems lose whole pages.
const PAGE: usize = 4096;

/// One of the directories that are read.
#[derive(Debug)]
pub struct Input {
    pub path: PathBuf,
    /// Warnings for the operator.
    pub notes: Vec<String>,
    /// The node's files, including those of the history folder.
    files: BTreeMap<FileName, PathBuf>,
    pub(super) disk: Files,
}

impl Input {
    /// Locks the directory, so that no node can start in it, and lists its files.
    pub fn open(path: &Path) -> Result<Self, RecoveryError> {
        let disk = Files::open_to_read(path)?;
        let all = history::files(&path.join(history::FOLDER)).chain(history::files(path));
        let files = all.map(|(name, path, _)| (name, path)).collect();
        Ok(Self { path: path.to_owned(), notes: unlocked_note(&disk).into_iter().collect(), files, disk })
    }

    /// Returns whether these are files that a node has given up.
    pub(super) fn is_set_aside(&self) -> bool {
        self.path.parent().is_some_and(|it| it.ends_with(DAMAGED))
    }

    /// Returns the path of the file `name`, which may be in the history folder.
    pub fn place(&self, name: FileName) -> PathBuf {
        self.files.get(&name).cloned().unwrap_or_else(|| self.path.join(name.to_string()))
    }

    /// Reads a whole file, and returns its bytes and the offset of the first page that the disk cannot read.
    /// Such pages are returned as zeros, and a missing file is returned as empty.
    pub(super) fn read(&self, name: FileName) -> Result<(Bytes, Option<u64>), RecoveryError> {
        let path = self.place(name);
        let read = || {
            let (mut file, mut bytes, mut unreadable) = (File::open(&path)?, Vec::new(), None);
            if file.read_to_end(&mut bytes).is_err() {
                bytes = vec![0; usize::try_from(file.metadata()?.len()).map_err(io::Error::other)?];
                for (page, offset) in bytes.chunks_mut(PAGE).zip((0..).step_by(PAGE)) {
                    if file.seek(SeekFrom::Start(offset)).and_then(|_| file.read_exact(page)).is_err() {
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

    /// Finds what is intact.
    pub fn scan(&self) -> Result<Directory, RecoveryError> {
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
        self.disk.run(&mut promises);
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
        RecoveryError::Empty(format!("data directory {}: {why}", self.path.display()))
    }
}

pub(super) fn failed(path: &Path, error: io::Error) -> RecoveryError {
    RecoveryError::Disk(format!("{}: {error}; nothing was written", path.display()))
}

/// Returns the folders into which the node of `directory` has moved its damaged files, except those in `given`.
pub fn other_folders(directory: &Path, given: &[PathBuf]) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory.join(DAMAGED)).into_iter().flatten().flatten().map(|it| it.path());
    let mut folders: Vec<_> =
        entries.filter(|it| it.is_dir() && !given.iter().any(|given| is_same_directory(given, it))).collect();
    folders.sort();
    folders
}

/// Fails if two of `paths` name the same directory.
pub fn refuse_repeated(paths: &[PathBuf]) -> Result<(), RecoveryError> {
    for (at, path) in paths.iter().enumerate() {
        if let Some(earlier) = paths[..at].iter().find(|it| is_same_directory(it, path)) {
            let (one, other) = (earlier.display(), path.display());
            let text = format!("{one} and {other} are the same directory; name each directory once");
            return Err(RecoveryError::Directory(text));
        }
    }
    Ok(())
}

/// Fails if the node of the directory `old` has found that its state differs from the majority's.
pub fn refuse_diverged(old: &Path) -> Result<(), RecoveryError> {
    let names = fs::read_dir(old).into_iter().flatten().flatten();
    let mut files = names.filter_map(|it| FileName::parse(it.file_name().to_str()?));
    let Some(verdict) = files.find(|it| matches!(it, FileName::Diverged { .. })) else { return Ok(()) };
    let what = format!(
        "the state in {} has differed from the majority's; nothing was done; use the directory of another node, or \
         if none is left, delete its file {verdict}",
        old.display()
    );
    Err(RecoveryError::Directory(what))
}
