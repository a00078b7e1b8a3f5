//! What the subcommands must know about a program's state: whether it is a model or a database.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use quorate_core::internal::{Listing, LoggedStatement, restorer_of};
use quorate_core::replica::{Export, RestoreError, Restorer, StateError, StateMachine};
use quorate_core::storage::{BackupError, BackupMeta};
use quorate_core::typed::OnDisk;
use quorate_files::FromDirectory;
use quorate_files::internal::recovery::backup_file;
use quorate_files::internal::{DATABASE_FOLDER, LOG_FOLDER, has_log};
use quorate_handle::{Recovery, Until};

use super::show::progress;
use super::unusable;
use crate::shell::{Failure, printable};

pub(super) struct Kind<S: StateMachine> {
    /// Reads the directories of stopped nodes.
    pub(super) read: fn(&[PathBuf]) -> io::Result<Recovery<S>>,
    pub(super) database: Option<Tools<S>>,
}

type ReadUntil<S> = fn(&Path, Option<&Path>, &[PathBuf], Until) -> io::Result<Recovery<S>>;

/// The functions that only a database has.
pub(super) struct Tools<S: StateMachine> {
    /// Calls `Recovery::read_until` with a new database in the first path.
    pub(super) read_until: ReadUntil<S>,
    pub(super) export_plain: fn(&Path, Option<&str>) -> Result<Export, StateError>,
    pub(super) save_plain: fn(&Path, &mut dyn io::Read) -> io::Result<()>,
    /// Prepares to read the log in a node's directory.
    pub(super) listing: fn(&Path) -> Listing,
    pub(super) statements: fn(&[u8], &[u8]) -> Vec<LoggedStatement>,
}

impl<B: FromDirectory> Kind<OnDisk<B>> {
    pub(super) const fn on_disk() -> Self {
        let tools = Tools {
            read_until: |folder, backup, directories, until| {
                let database = B::from_directory(folder).map_err(io::Error::other)?;
                Recovery::read_until(database.into(), backup, directories, until)
            },
            export_plain: B::export_plain,
            save_plain: B::save_plain,
            listing: |it| {
                Listing::new::<OnDisk<B>>(B::stored_records(&it.join(DATABASE_FOLDER)).unwrap_or_default())
            },
            statements: B::statements,
        };
        Self { read: read_database, database: Some(tools) }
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
    Recovery::read_on_disk(database.into(), directories)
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
        Self { read: |directories| Recovery::read(directories), database: None }
    }

    /// Creates the `directory` of a new node, and returns the place of its log.
    pub(super) fn prepare(&self, directory: &Path) -> Result<PathBuf, Failure> {
        let name = directory.display();
        if self.database.is_some()
            && fs::read_dir(directory.join(DATABASE_FOLDER)).is_ok_and(|mut it| it.next().is_some())
        {
            return Err(unusable(format!(
                "{name} has a database, and nothing was changed; use a new directory"
            )));
        }
        // The log's own folder is left to those who give it its permissions.
        let log = if self.database.is_some() && !has_log(directory) {
            directory.join(LOG_FOLDER)
        } else {
            directory.into()
        };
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
            (restorer_of::<S>(self.database.is_some()), progress("checking the backup", "{bytes}"));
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
            Some(why) if self.database.is_some() => {
                unusable(format!("{name} {why}; an ordinary SQLite file is for 'quorate import'"))
            }
            Some(why) => unusable(format!("{name} {why}")),
            None => unusable(format!("{name}: {error}")),
        })
    }
}
