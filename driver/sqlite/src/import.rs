//! Writes a copy beside the database, and then puts it in the database's place.

use std::fs;
use std::io::{self, Write};
use std::path::Path;

use tempfile::NamedTempFile;

use crate::checksums::Summer;
use crate::files::{Patience, sync_directory};
use crate::source::{TEMPORARY, remove};
use crate::{CHECKSUMS, DATA, MEMORY, WAL};

/// The files of an import. The checksums are computed from the chunks, and not from what the disk has made of them.
pub(crate) struct Incoming {
    data: NamedTempFile,
    sums: Summer<NamedTempFile>,
}

impl Incoming {
    pub(crate) fn begin(directory: &Path, patience: &Patience) -> io::Result<Self> {
        let create = || patience.outwait(|| NamedTempFile::new_in(directory.join(TEMPORARY)));
        let (data, sums) = (create()?, create()?);
        if let Ok(old) = directory.join(DATA).metadata() {
            data.as_file().set_permissions(old.permissions())?;
        }
        Ok(Self { data, sums: Summer::new(sums)? })
    }

    pub(crate) fn push(&mut self, chunk: &[u8]) -> io::Result<()> {
        self.data.write_all(chunk)?;
        self.sums.write_all(chunk)
    }

    /// Syncs the files, calls `close`, and replaces the database. After a crash in between, the database is new.
    pub(crate) fn finish(
        self,
        directory: &Path,
        patience: &Patience,
        close: impl FnOnce(),
    ) -> io::Result<()> {
        let files = [(self.sums.finish()?, CHECKSUMS), (self.data, DATA)];
        files.iter().try_for_each(|(file, _)| file.as_file().sync_all())?;
        close();
        // Neither database may ever be found with the wrong write-ahead log, nor the old one without its own.
        for name in [DATA, WAL, MEMORY, "data.sqlite-journal"] {
            patience.outwait(|| remove(directory, name))?;
        }
        for (file, name) in files {
            let path = file.into_temp_path();
            fs::rename(&path, directory.join(name))?;
            patience.outwait(|| sync_directory(directory))?;
        }
        Ok(())
    }
}
