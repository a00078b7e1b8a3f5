//! The output of a backup or an export: a file that is written atomically, or standard output.
//!
//! A file is written as `NAME.partial` and renamed when it is complete, so a failed command never leaves a
//! truncated file under the final name.

use std::fs::{self, File};
use std::io::{self, BufWriter, IsTerminal, Seek, Write};
use std::num::NonZeroU64;
#[cfg(unix)]
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use quorate_files::internal::system::{Directory, Lock, drop_from_cache, is_same_file, try_lock};

use crate::flags::Usage;
use crate::shell::Failure;

/// The number of bytes between fsyncs. A single large fsync at the end would stall a node that uses the same
/// disk.
const SYNC_BYTES: usize = 4 << 20;

#[derive(Debug)]
pub struct Output {
    name: PathBuf,
    file: BufWriter<File>,
    /// The path of the temporary `.partial` file. `None` if the output is standard output, a pipe or a device.
    partial: Option<PathBuf>,
    written: usize,
    /// The first write error, if any. After an error, further writes are skipped.
    result: io::Result<()>,
}

impl Output {
    /// Opens the output file `name`, or standard output for `-`. Fails if `is_binary` is true and the output is
    /// a terminal.
    pub fn create(name: &Path, is_binary: bool) -> Result<Self, Usage> {
        let (file, partial) =
            open(name).map_err(|error| Usage(format!("{}: cannot be written: {error}", name.display())))?;
        if is_binary && file.is_terminal() {
            return Err(Usage("binary data is not written to a terminal: name a file".into()));
        }
        Ok(Self {
            name: name.into(),
            file: BufWriter::with_capacity(64 << 10, file),
            partial,
            written: 0,
            result: Ok(()),
        })
    }

    pub fn is_file(&self) -> bool {
        self.partial.is_some()
    }

    pub fn write(&mut self, bytes: &[u8]) {
        let syncs = self.is_file() && self.written % SYNC_BYTES + bytes.len() >= SYNC_BYTES;
        self.written += bytes.len();
        self.attempt(|file| {
            file.write_all(bytes).and_then(|()| if syncs { file.get_ref().sync_data() } else { Ok(()) })
        });
    }

    /// Discards what has been written so far. Returns `false` if that is impossible because data has already
    /// gone to a pipe or a device.
    pub fn rewind(&mut self) -> bool {
        if self.is_file() {
            self.written = 0;
            self.attempt(|file| file.rewind().and_then(|()| file.get_ref().set_len(0)));
        }
        self.written == 0
    }

    /// Returns the first write error, if there was one.
    pub fn check(&self) -> Result<(), Failure> {
        self.result
            .as_ref()
            .copied()
            .map_err(|error| Failure::not_done(format!("{}: {error}", self.name.display())))
    }

    /// Fsyncs the temporary file, and lets `verify` read it from the disk. Does nothing for a pipe or a device.
    pub fn read_back(
        &mut self,
        verify: impl FnOnce(&mut dyn io::Read) -> io::Result<()>,
    ) -> Result<(), Failure> {
        if !self.is_file() {
            return Ok(());
        }
        self.attempt(|file| file.flush().and_then(|()| file.get_ref().sync_all()));
        self.attempt(|file| {
            // On Windows, the lock keeps any other handle from reading the file.
            let file = file.get_mut();
            file.rewind()?;
            // Drop the cached pages, so that the bytes come from the disk. A file system may ignore this advice.
            if let Some(len) = NonZeroU64::new(file.metadata()?.len()) {
                drop_from_cache(file, 0, len);
            }
            verify(file).map_err(|error| {
                io::Error::other(format!(
                    "not saved, because reading it back has failed ({error}); check that disk"
                ))
            })?;
            file.seek(io::SeekFrom::End(0)).map(drop)
        });
        self.check()
    }

    /// Flushes and fsyncs the temporary file, renames it to its final name, and fsyncs the directory.
    pub fn commit(mut self) -> Result<(), Failure> {
        self.attempt(Write::flush);
        if let Some(partial) = self.partial.clone() {
            let name = partial.with_extension("");
            self.attempt(|file| file.get_ref().sync_all().and_then(|()| replace(&partial, &name)));
            self.partial.take_if(|_| self.result.is_ok());
            self.attempt(|_| Directory::open(&name.with_file_name("."))?.sync());
        }
        self.check()
    }

    fn attempt(&mut self, step: impl FnOnce(&mut BufWriter<File>) -> io::Result<()>) {
        if self.result.is_ok() {
            self.result = step(&mut self.file);
        }
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        // Ignore a failure to remove the temporary file: the next attempt reuses it.
        let _ = self.partial.as_ref().map(fs::remove_file);
    }
}

fn replace(partial: &Path, name: &Path) -> io::Result<()> {
    fs::rename(partial, name).map_err(|error| match error.kind() {
        // Do not fall back to overwriting the mounted file in place, because that would destroy the old backup
        // before the new one is complete.
        io::ErrorKind::ResourceBusy => {
            io::Error::other("is a mount point, and was not replaced; mount its directory instead")
        }
        _ => error,
    })
}

fn open(name: &Path) -> io::Result<(File, Option<PathBuf>)> {
    if name == Path::new("-") {
        #[cfg(unix)]
        let copy = std::os::fd::AsFd::as_fd(&io::stdout()).try_clone_to_owned()?;
        #[cfg(windows)]
        let copy = std::os::windows::io::AsHandle::as_handle(&io::stdout()).try_clone_to_owned()?;
        return Ok((copy.into(), None));
    }
    if name.file_name().is_none() || fs::metadata(name).is_ok_and(|found| !found.is_file()) {
        return Ok((File::options().write(true).open(name)?, None));
    }
    // Resolve symbolic links, so that the rename replaces the link's target and not the link itself.
    let mut partial = fs::canonicalize(name).unwrap_or_else(|_| name.into()).into_os_string();
    partial.push(".partial");
    let mut options = File::options();
    #[cfg(unix)]
    options.mode(0o600).custom_flags(libc::O_NOFOLLOW);
    let file = options.read(true).write(true).create(true).truncate(false).open(&partial)?;
    if !try_lock(&file, Lock::Exclusive)? || !is_same_file(&file, partial.as_ref())? {
        return Err(io::Error::other("another command is writing it"));
    }
    // Only the owner may read the file, because a backup contains all data and the password hashes.
    #[cfg(unix)]
    file.set_permissions(fs::Permissions::from_mode(0o600))?;
    file.set_len(0)?;
    Ok((file, Some(partial.into())))
}

#[test]
fn file_that_changes_on_its_disk_fails_the_read_back_and_keeps_the_old_file() {
    let directory = tempfile::tempdir().unwrap();
    let name = directory.path().join("backup");
    fs::write(&name, "old").unwrap();
    let mut output = Output::create(&name, true).unwrap();
    output.write(b"new");
    let is_new = |file: &mut dyn io::Read| match io::read_to_string(file)? == "new" {
        true => Ok(()),
        false => Err(io::Error::other("damaged")),
    };
    assert!(output.read_back(is_new).is_ok());
    quorate_files::internal::system::write_all_at(output.file.get_ref(), b"now", 0).unwrap();
    assert!(output.read_back(is_new).is_err() && output.commit().is_err());
    assert_eq!(fs::read_to_string(&name).unwrap(), "old");
}
