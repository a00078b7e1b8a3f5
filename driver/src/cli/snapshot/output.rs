//! A file that gets its name only when it is whole, or standard output.

use std::fs::{self, File, Permissions};
use std::io::{self, BufWriter, IsTerminal, Seek, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, OFlags, flock};

use crate::cli::Failure;
use crate::flags::Usage;

/// A sync after so many bytes: one long sync at the end would stall a node on the same disk.
const SYNC_BYTES: usize = 4 << 20;

pub(crate) struct Output {
    name: PathBuf,
    file: BufWriter<File>,
    /// Where it is written. `None` for a pipe or a device.
    partial: Option<PathBuf>,
    written: usize,
    /// The first error. Nothing is written after it.
    result: io::Result<()>,
}

impl Output {
    /// `-` is standard output, which for binary data must not be a terminal.
    pub(crate) fn create(name: &Path, is_binary: bool) -> Result<Self, Usage> {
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

    pub(crate) fn is_file(&self) -> bool {
        self.partial.is_some()
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) {
        let syncs = self.is_file() && self.written % SYNC_BYTES + bytes.len() >= SYNC_BYTES;
        self.written += bytes.len();
        self.attempt(|file| {
            file.write_all(bytes).and_then(|()| if syncs { file.get_ref().sync_data() } else { Ok(()) })
        });
    }

    /// Starts again, if that is possible.
    pub(crate) fn rewind(&mut self) -> bool {
        if self.is_file() {
            self.written = 0;
            self.attempt(|file| file.rewind().and_then(|()| file.get_ref().set_len(0)));
        }
        self.written == 0
    }

    /// Whether all was written so far.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        self.result
            .as_ref()
            .copied()
            .map_err(|error| Failure::not_done(format!("{}: {error}", self.name.display())))
    }

    /// Syncs the file, and gives it its name.
    pub(crate) fn commit(mut self) -> Result<(), Failure> {
        self.attempt(Write::flush);
        if let Some(partial) = self.partial.clone() {
            let name = partial.with_extension("");
            self.attempt(|file| file.get_ref().sync_all().and_then(|()| replace(&partial, &name)));
            self.partial.take_if(|_| self.result.is_ok());
            self.attempt(|_| File::open(name.with_file_name("."))?.sync_all());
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
        // If it stays, the next attempt reuses it.
        let _ = self.partial.as_ref().map(fs::remove_file);
    }
}

fn replace(partial: &Path, name: &Path) -> io::Result<()> {
    fs::rename(partial, name).map_err(|error| match error.kind() {
        // Writing into it would destroy the old file before the new one is whole.
        io::ErrorKind::ResourceBusy => {
            io::Error::other("is a mount point, and was not replaced; mount its directory instead")
        }
        _ => error,
    })
}

fn open(name: &Path) -> io::Result<(File, Option<PathBuf>)> {
    if name == Path::new("-") {
        return Ok((io::stdout().as_fd().try_clone_to_owned()?.into(), None));
    }
    if name.file_name().is_none() || fs::metadata(name).is_ok_and(|found| !found.is_file()) {
        return Ok((File::options().write(true).open(name)?, None));
    }
    // A link stays a link.
    let mut partial = fs::canonicalize(name).unwrap_or_else(|_| name.into()).into_os_string();
    partial.push(".partial");
    let no_link = OFlags::NOFOLLOW.bits().cast_signed();
    let file = File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .custom_flags(no_link)
        .open(&partial)?;
    if flock(&file, FlockOperation::NonBlockingLockExclusive).is_err()
        || file.metadata()?.ino() != fs::metadata(&partial)?.ino()
    {
        return Err(io::Error::other("another command is writing it"));
    }
    // It contains all data, and hashes of passwords.
    file.set_permissions(Permissions::from_mode(0o600))?;
    file.set_len(0)?;
    Ok((file, Some(partial.into())))
}
