//! The data directory of a host.
//!
//! | path | content |
//! | --- | --- |
//! | `directory/` | the host's member of the directory, whose lock is that of the whole host |
//! | `groups/ID/` | one member, in the form of an ordinary node's data directory |
//! | `uploads/` | the backups that administrators are sending |

use std::fs::{self, File};
use std::io::{self, ErrorKind, Seek, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_core::groups::{MemberId, Placement, descriptors_of_member};
use quorate_core::internal::{Blueprint, Erased};
use quorate_files::Files;
use quorate_files::internal::system::Directory;
use quorate_files::internal::{
    DATABASE_FOLDER, DIRECTORY_FOLDER, GROUPS_FOLDER, has_log, log_folder, make_directory,
};

use crate::StartError;
use crate::host::{open_files, open_log_of_database};

const UPLOADS: &str = "uploads";

/// The time without a write after which an upload counts as abandoned.
const UPLOAD_TIME: Duration = Duration::from_secs(3600);

#[derive(Debug, Clone)]
pub(super) struct Folders(PathBuf);

impl Folders {
    /// Opens and locks the data directory of a host. Returns it with the files of the directory's member.
    pub(super) fn open(path: &Path) -> Result<(Self, Files), StartError> {
        let refuse = |why: String| StartError::Open(io::Error::other(format!("{} {why}", path.display())));
        if has_log(&log_folder(path)) {
            let advice = "give the host a new directory, and restore a backup of that cluster as a group";
            return Err(refuse(format!("is the data directory of a single node; {advice}")));
        } else if path.to_str().is_none() {
            return Err(refuse("is not valid UTF-8; name another directory".into()));
        }
        let files = open_files(&path.join(DIRECTORY_FOLDER))?;
        let prepare = || {
            let folders = Self(std::path::absolute(path)?);
            make_directory(&folders.0.join(GROUPS_FOLDER))?;
            folders.remove_uploads(Duration::ZERO);
            Ok((folders, files))
        };
        prepare().map_err(|error: io::Error| refuse(format!("cannot be used: {error}")))
    }

    pub(super) fn of(&self, member: MemberId) -> PathBuf {
        self.0.join(GROUPS_FOLDER).join(member.to_string())
    }

    /// Returns the members that have a folder, each with the file descriptors that it needs.
    pub(super) fn members(&self) -> io::Result<Vec<(MemberId, u64)>> {
        let mut members = Vec::new();
        for entry in fs::read_dir(self.0.join(GROUPS_FOLDER))? {
            let id = entry?.file_name().to_str().and_then(|it| it.parse().ok()).map(MemberId);
            members
                .extend(id.map(|id| (id, descriptors_of_member(self.of(id).join(DATABASE_FOLDER).is_dir()))));
        }
        Ok(members)
    }

    /// Opens or creates the log and the state of a member.
    pub(super) fn open_member(&self, placement: &Placement) -> Result<(Files, Blueprint<Erased>), String> {
        let folder = self.of(placement.member);
        let files = if placement.is_database { open_log_of_database(&folder) } else { open_files(&folder) };
        Ok((
            files.map_err(|it| it.to_string())?,
            placement.state(&folder.join(DATABASE_FOLDER).to_string_lossy())?,
        ))
    }

    pub(super) fn delete(&self, member: MemberId) -> io::Result<()> {
        match fs::remove_dir_all(self.of(member)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Directory::open(&self.0.join(GROUPS_FOLDER))?.sync(),
        }
    }

    fn upload(&self, id: u64) -> PathBuf {
        self.0.join(UPLOADS).join(id.to_string())
    }

    /// Appends `bytes` to the upload `id`, which must have `offset` bytes.
    pub(super) fn append_upload(&self, id: u64, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if offset == 0 {
            make_directory(&self.0.join(UPLOADS))?;
            self.remove_uploads(UPLOAD_TIME);
        }
        let append = || {
            let mut file = File::options().append(true).create_new(offset == 0).open(self.upload(id))?;
            if file.seek(io::SeekFrom::End(0))? != offset {
                return Err(io::Error::other("a part of the upload is missing"));
            }
            file.write_all(bytes)
        };
        append().inspect_err(|_| _ = fs::remove_file(self.upload(id)))
    }

    /// Opens the upload `id`, which is gone once the file is closed.
    pub(super) fn take_upload(&self, id: u64) -> io::Result<File> {
        File::open(self.upload(id)).inspect(|_| _ = fs::remove_file(self.upload(id)))
    }

    fn remove_uploads(&self, min_age: Duration) {
        for entry in fs::read_dir(self.0.join(UPLOADS)).into_iter().flatten().flatten() {
            let age =
                entry.metadata().and_then(|it| it.modified()).map(|it| it.elapsed().unwrap_or_default());
            if age.is_ok_and(|it| it >= min_age) {
                let _ = fs::remove_file(entry.path());
            }
        }
    }
}
