//! The folders `damaged/CLUSTER-DISK`, which keep the files of a disk that has lost data until its node has been
//! repaired. See [`FileName::Damaged`].

use std::fs;
use std::io;
use std::path::Path;
use std::sync::atomic::Ordering;

use quorate_core::storage::FileName;

use super::{Files, make_directory};
use crate::history;
use crate::sys::Directory;

/// The directory that contains the folders.
const PARENT: &str = "damaged";

impl Files {
    /// Returns the folders for damaged files.
    pub(super) fn list_folders(&self) -> io::Result<Vec<FileName>> {
        let entries = match fs::read_dir(self.shared.path.join(PARENT)) {
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                return Ok(Vec::new());
            }
            entries => entries?.collect::<io::Result<Vec<_>>>()?,
        };
        let parse =
            |entry: &fs::DirEntry| FileName::parse(&format!("{PARENT}/{}", entry.file_name().to_str()?));
        Ok(entries.iter().filter_map(parse).collect())
    }

    /// Creates `folder`, and moves the history into it. The new disk will number its segments from 1 again, so
    /// the two histories must not mix.
    pub(super) fn create_folder(&self, folder: FileName) -> io::Result<()> {
        self.shared.emptied.fetch_add(1, Ordering::Relaxed);
        make_directory(&self.path(folder))?;
        match move_into(&self.shared.path, history::FOLDER, &self.path(folder)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            moved => moved,
        }
    }

    pub(super) fn set_aside(&self, file: FileName, folder: FileName) -> io::Result<()> {
        let mut open = self.table();
        open.remove(&file);
        move_into(&self.shared.path, &file.to_string(), &self.path(folder))
    }

    pub(super) fn sync_folder(&self, folder: FileName) -> io::Result<()> {
        Directory::open(&self.path(folder))?.sync()
    }

    pub(super) fn remove_folder(&self, folder: FileName) -> io::Result<()> {
        match fs::remove_dir_all(self.path(folder)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            // The parent stays if it has other entries.
            _ => drop(fs::remove_dir(self.shared.path.join(PARENT))),
        }
        Ok(())
    }

    /// Returns how often the node has begun to empty its directory. A name may refer to a different file
    /// afterwards.
    pub(crate) fn times_emptied(&self) -> u64 {
        self.shared.emptied.load(Ordering::Relaxed)
    }
}

/// Moves the entry `name` of `directory` into `folder`. If the name is taken there, for example because the same
/// backup of a directory was restored twice, appends `.1`, `.2` and so on.
fn move_into(directory: &Path, name: &str, folder: &Path) -> io::Result<()> {
    let (mut target, mut number) = (folder.join(name), 0);
    while fs::exists(&target)? {
        number += 1;
        target = folder.join(format!("{name}.{number}"));
    }
    fs::rename(directory.join(name), target)
}
