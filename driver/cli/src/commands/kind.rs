//! What the subcommands on files must know about a program's state: whether it is a model or a database.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use quorate_core::internal::restorer_of;
use quorate_core::replica::{RestoreError, Restorer, StateMachine};
use quorate_core::storage::{BackupError, BackupMeta};
use quorate_core::typed::OnDisk;
use quorate_files::FromDirectory;
use quorate_files::internal::recovery::backup_file;
use quorate_handle::Recovery;
use quorate_handle::internal::host::{DATABASE_FOLDER, LOG_FOLDER};

use super::show::progress;
use super::unusable;
use crate::shell::{Failure, printable};

pub(super) struct Kind<S: StateMachine> {
    pub(super) is_on_disk: bool,
    /// Reads the directories of stopped nodes.
    pub(super) read: fn(&[PathBuf]) -> io::Result<Recovery<S>>,
}

impl<B: FromDirectory> Kind<OnDisk<B>> {
    pub(super) const fn on_disk() -> Self {
        Self { is_on_disk: true, read: read_database }
    }
}

fn read_database<B: FromDirectory>(directories: &[PathBuf]) -> io::Result<Recovery<OnDisk<B>>> {
    let folder = directories[0].join(DATABASE_FOLDER);
    if !folder.is_dir() {
        return Err(io::Error::other(format!(
            "{} is no directory; name a node with a database first",
            folder.display()
        )));
    }
    let database = B::from_directory(&folder).map_err(io::Error::other)?;
    Recovery::read_on_disk(database.into(), directories.iter().map(|it| it.join(LOG_FOLDER)))
}

/// Returns the `operands` as the paths of directories that exist.
pub(super) fn directories(operands: &[OsString]) -> Result<Vec<PathBuf>, Failure> {
    let check = |path: PathBuf| match path.is_dir() {
        true => Ok(path),
        false => {
            Err(unusable(format!("{} is no directory; name the data directory of a node", path.display())))
        }
    };
    operands.iter().map(PathBuf::from).map(check).collect()
}

impl<S: StateMachine> Kind<S> {
    pub(super) const fn in_memory() -> Self {
        Self { is_on_disk: false, read: |directories| Recovery::read(directories) }
    }

    /// Creates the `directory` of a new node, and returns the place of its log.
    pub(super) fn prepare(&self, directory: &Path) -> Result<PathBuf, Failure> {
        let name = directory.display();
        if self.is_on_disk
            && fs::read_dir(directory.join(DATABASE_FOLDER)).is_ok_and(|mut it| it.next().is_some())
        {
            return Err(unusable(format!(
                "{name} has a database, and nothing was changed; use a new directory"
            )));
        }
        // The log's own folder is left to those who give it its permissions.
        let log = if self.is_on_disk { directory.join(LOG_FOLDER) } else { directory.into() };
        log.parent()
            .map(fs::create_dir_all)
            .transpose()
            .map_err(|error| unusable(format!("{name}: {error}")))?;
        Ok(log)
    }

    /// Reads the backup at `path`, and fails unless it is intact and has a state of this program.
    pub(super) fn check_backup(&self, path: &Path) -> Result<BackupMeta, Failure> {
        let name = path.display();
        let file = File::open(path).map_err(|error| unusable(format!("{name}: {error}")))?;
        let (mut restorer, bar) =
            (restorer_of::<S>(self.is_on_disk), progress("checking the backup", "{bytes}"));
        let checked = backup_file::verify(&mut bar.wrap_read(file), |bytes| restorer.push(bytes))
            .and_then(|meta| restorer.finish().map(|_| meta).map_err(backup_file::refused_state));
        checked.map_err(|error| match error.get_ref().and_then(|it| it.downcast_ref()) {
            Some(BackupError::State(why)) => {
                let detail = if let RestoreError::Incompatible(it) = why { format!(" ({})", printable(it.as_str())) } else { String::new() };
                unusable(format!(
                    "{name} is intact, but has another kind of state than this program, or needs a newer build{detail}; \
                     use the program that has written it"
                ))
            }
            Some(why) => unusable(format!("{name} {why}")),
            None => unusable(format!("{name}: {error}")),
        })
    }
}
