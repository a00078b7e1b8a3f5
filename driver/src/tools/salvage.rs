//! Chooses the directories that `quorate recover` salvages, and words the advice about them with its flags.

use std::path::{Path, PathBuf};

use quorate::storage::FileName;
use quorate_files::internal::recovery::{Input, RecoveryError, Salvage, other_folders, refuse_repeated};

use quorate_files::Files;
use quorate_files::internal::history;

/// Returns advice that names the folders into which the node of `directory` has moved its damaged files, or
/// `None` if there is no such folder besides those in `given`.
pub(crate) fn moved_files(directory: &Path, given: &[PathBuf]) -> Option<String> {
    let flags: Vec<_> =
        other_folders(directory, given).iter().map(|it| format!("--data-dir {}", it.display())).collect();
    (!flags.is_empty())
        .then(|| format!("the node has set its old files aside; read them with {}", flags.join(" ")))
}

/// Replaces each of `directories` whose node has set all its files aside by the folders with those files. A
/// directory that a node is using stays, so that reading it reports that.
pub(crate) fn with_moved_files(directories: &[PathBuf]) -> Vec<PathBuf> {
    let has_log = |it: &Path| history::files(it).any(|(name, ..)| matches!(name, FileName::Segment(_)));
    let is_emptied =
        |it: &Path| !other_folders(it, &[]).is_empty() && !has_log(it) && Files::open_to_read(it).is_ok();
    let resolve =
        |it: &PathBuf| if is_emptied(it) { other_folders(it, directories) } else { vec![it.clone()] };
    directories.iter().flat_map(resolve).collect()
}

/// Locks and scans the directories `paths`, of which there must be at least one.
pub(crate) fn scan(paths: &[PathBuf]) -> Result<Salvage, RecoveryError> {
    refuse_repeated(paths)?;
    // Take all locks before the slow scans, so that a running node is reported at once.
    let mut inputs = paths.iter().map(|path| Input::open(path)).collect::<Result<Vec<_>, _>>()?;
    inputs.iter_mut().for_each(|input| input.notes.extend(moved_files(&input.path, paths)));
    let scan = |input: &Input| match input.scan() {
        Err(RecoveryError::Empty(why)) => {
            let advice = moved_files(&input.path, &[]).unwrap_or("leave this directory out".into());
            Err(RecoveryError::Directory(format!("{why}; {advice}")))
        }
        scanned => scanned,
    };
    let directories = inputs.iter().map(scan).collect::<Result<_, _>>()?;
    Salvage::new(inputs, directories, "--dry-run")
}
