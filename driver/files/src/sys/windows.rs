//! The system calls of Windows, where the crate is meant for development. `unix.rs` documents the items, and the
//! comments here say what differs.
//!
//! `std` opens every file so that others may read, write, rename and delete it, and maps the error codes of a full
//! disk to the same `ErrorKind`s as on Unix. Windows cannot truncate a mapped file, but this crate maps no files.

use std::fs::{self, DirBuilder, DirEntry, File, Metadata, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::windows::fs::{FileExt, OpenOptionsExt};
use std::path::{self, Path, PathBuf};
use std::sync::LazyLock;
use std::time::{Instant, SystemTime};

use bytes::Bytes;
use quorate_core::time::Micros;
use winapi_util::file::information;

/// `ERROR_WRITE_PROTECT`
pub const READ_ONLY: i32 = 19;
/// `ERROR_NOT_SUPPORTED`
pub const UNSUPPORTED: i32 = 50;
/// `ERROR_IO_DEVICE`
pub const DEVICE_FAILED: i32 = 1117;
/// `ERROR_TOO_MANY_OPEN_FILES` and `ERROR_NO_SYSTEM_RESOURCES`
pub const NO_DESCRIPTORS: [i32; 2] = [4, 1450];

pub const fn max_open_files() -> usize {
    usize::MAX
}
const ERROR_INVALID_FUNCTION: i32 = 1;
const ERROR_ACCESS_DENIED: i32 = 5;

/// Allows opening a directory.
const FILE_FLAG_BACKUP_SEMANTICS: u32 = 0x0200_0000;
/// Opens a symbolic link instead of its target.
const FILE_FLAG_OPEN_REPARSE_POINT: u32 = 0x0020_0000;

pub const HOW_TO_GET_ACCESS: &str = "give this process's user full control of it and its files";

/// Only some file systems can replace an open file. On the others, a removed file also keeps its name until it is
/// closed.
pub const CAN_UNLINK_OPEN_FILES: bool = false;

/// Holds a path instead of a handle, because the query for free space takes a path.
#[derive(Debug)]
pub struct Directory(PathBuf);

impl Directory {
    pub fn open(path: &Path) -> io::Result<Self> {
        path::absolute(path).map(Self)
    }

    /// A directory with open files cannot be moved.
    pub fn is_at(&self, path: &Path) -> io::Result<bool> {
        path.metadata().map(|_| self.0 == path)
    }

    /// Flushes the directory where that is possible. Not all file systems support it, and it needs write access,
    /// which a user may lack for a parent such as `C:\`.
    pub fn sync(&self) -> io::Result<()> {
        let opened = File::options().write(true).custom_flags(FILE_FLAG_BACKUP_SEMANTICS).open(&self.0);
        opened.and_then(|directory| directory.sync_all()).or_else(|error| match error.raw_os_error() {
            Some(ERROR_INVALID_FUNCTION | ERROR_ACCESS_DENIED | UNSUPPORTED) => Ok(()),
            _ => Err(error),
        })
    }

    pub fn free_bytes(&self) -> Option<u64> {
        disk_space(&self.0).ok().map(|it| it.free)
    }
}

pub fn disk_space(path: &Path) -> io::Result<super::DiskSpace> {
    fs4::statvfs(path).map(|it| super::DiskSpace { free: it.available_space(), total: it.total_space() })
}

/// Only needed for files that stay open after their removal. See `CAN_UNLINK_OPEN_FILES`.
pub fn free_bytes(_: &File) -> Option<u64> {
    None
}

/// Only needed for files that stay open after their removal. See `CAN_UNLINK_OPEN_FILES`.
pub fn length_if_unlinked(_: &File) -> Option<u64> {
    None
}

/// Pages have this size on both x86 and Arm.
pub fn page_size() -> usize {
    4096
}

/// A new file inherits the permissions of its directory.
pub fn private_file() -> OpenOptions {
    OpenOptions::new()
}

/// A new directory inherits the permissions of its parent.
pub fn private_directory() -> DirBuilder {
    DirBuilder::new()
}

/// An exclusive lock keeps others from reading the holder's id, so an id that could be read is out of date.
pub fn is_running(_process: u32) -> bool {
    false
}

/// Asks the file itself, because NTFS may leave an old length in the directory's entry while the file is open.
pub fn entry_metadata(entry: &DirEntry) -> io::Result<Metadata> {
    fs::symlink_metadata(entry.path())
}

pub fn link_count(path: &Path) -> io::Result<u64> {
    let file = File::options().read(true).custom_flags(FILE_FLAG_OPEN_REPARSE_POINT).open(path)?;
    Ok(information(&file)?.number_of_links())
}

pub fn is_same_file(file: &File, path: &Path) -> io::Result<bool> {
    let id = |file: &File| information(file).map(|it| (it.volume_serial_number(), it.file_index()));
    Ok(id(file)? == id(&File::open(path)?)?)
}

pub fn is_same_directory(one: &Path, other: &Path) -> bool {
    matches!((one.canonicalize(), other.canonicalize()), (Ok(one), Ok(other)) if one == other)
}

/// Setting a time needs write access.
pub fn touch(path: &Path) -> io::Result<()> {
    File::options().write(true).open(path)?.set_modified(SystemTime::now())
}

/// `seek_read` and `seek_write` pass the offset with the call itself, so threads can share a handle. They also move
/// the file's cursor, which nothing uses.
pub fn read_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    file.seek_read(buffer, offset)
}

pub fn write_all_at(file: &File, mut bytes: &[u8], mut offset: u64) -> io::Result<()> {
    // Offsets are signed, and Windows takes -1 for the end of the file.
    i64::try_from(offset).map_err(|_| ErrorKind::InvalidInput)?;
    while !bytes.is_empty() {
        match file.seek_write(bytes, offset)? {
            0 => return Err(ErrorKind::WriteZero.into()),
            written => (bytes, offset) = (&bytes[written..], offset + written as u64),
        }
    }
    Ok(())
}

pub fn write_chunks(file: &File, mut offset: u64, chunks: &[Bytes]) -> io::Result<()> {
    for chunk in chunks {
        write_all_at(file, chunk, offset)?;
        offset += chunk.len() as u64;
    }
    Ok(())
}

/// `Instant` reads the performance counter, which keeps counting during standby and hibernation.
pub fn elapsed() -> Micros {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    u64::try_from(ORIGIN.elapsed().as_micros()).unwrap_or(u64::MAX)
}

/// `Instant` misses no time, so callers have nothing to add to it.
pub fn suspended() -> Micros {
    0
}
