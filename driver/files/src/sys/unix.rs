//! The system calls of Linux, macOS and other Unix systems.

use std::fs::{self, DirBuilder, DirEntry, File, Metadata, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::time::SystemTime;

use bytes::Bytes;
use quorate_core::time::Micros;
use rustix::io::Errno;
pub use rustix::param::page_size;
use rustix::process::{Pid, test_kill_process};
use rustix::time::{ClockId, clock_gettime};

/// The error code for a write to a read-only file system.
pub const READ_ONLY: i32 = Errno::ROFS.raw_os_error();
/// The error code for an unknown operation.
pub const UNSUPPORTED: i32 = Errno::NOSYS.raw_os_error();
/// The error code for a failure of the device.
pub const DEVICE_FAILED: i32 = Errno::IO.raw_os_error();
/// The error codes for a process and a system without free file descriptors.
pub const NO_DESCRIPTORS: [i32; 2] = [Errno::MFILE.raw_os_error(), Errno::NFILE.raw_os_error()];

/// Returns how many files and sockets this process may have open.
pub fn max_open_files() -> usize {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    limit.and_then(|it| usize::try_from(it).ok()).unwrap_or(usize::MAX)
}

/// The advice for a user whose process may not use its data directory.
pub const HOW_TO_GET_ACCESS: &str = "give it and its files to this process's user with chown -R";

/// Whether a file may stay open while it is removed or replaced.
pub const CAN_UNLINK_OPEN_FILES: bool = true;

/// An open directory.
#[derive(Debug)]
pub struct Directory(File);

impl Directory {
    pub fn open(path: &Path) -> io::Result<Self> {
        File::open(path).map(Self)
    }

    /// Returns whether `path` still names this directory.
    pub fn is_at(&self, path: &Path) -> io::Result<bool> {
        is_same_file(&self.0, path)
    }

    /// Makes the directory's entries durable.
    pub fn sync(&self) -> io::Result<()> {
        self.0.sync_all()
    }

    /// Returns the free space of the file system in bytes, or `None` if it cannot be determined.
    pub fn free_bytes(&self) -> Option<u64> {
        free_bytes(&self.0)
    }
}

/// Returns the free space of the file system that holds `file`, in bytes, or `None` if it cannot be determined.
pub fn free_bytes(file: &File) -> Option<u64> {
    rustix::fs::fstatvfs(file).ok().map(|it| space_in(&it).free)
}

/// Returns the space of the file system that holds `path`. This needs no file descriptor.
pub fn disk_space(path: &Path) -> io::Result<super::DiskSpace> {
    Ok(space_in(&rustix::fs::statvfs(path)?))
}

fn space_in(system: &rustix::fs::StatVfs) -> super::DiskSpace {
    let bytes = |blocks: u64| blocks.saturating_mul(system.f_frsize);
    super::DiskSpace { free: bytes(system.f_bavail), total: bytes(system.f_blocks) }
}

/// Returns options that create a file which only its owner may use.
pub fn private_file() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.mode(0o600);
    options
}

/// Returns a builder of directories which only their owner may use.
pub fn private_directory() -> DirBuilder {
    let mut builder = DirBuilder::new();
    builder.mode(0o700);
    builder
}

/// Returns whether a process with this id is known to exist.
pub fn is_running(process: u32) -> bool {
    let number = i32::try_from(process).ok().and_then(Pid::from_raw);
    number.is_some_and(|number| test_kill_process(number) != Err(Errno::SRCH))
}

/// Returns the current metadata of `entry`, without following a symbolic link.
pub fn entry_metadata(entry: &DirEntry) -> io::Result<Metadata> {
    entry.metadata()
}

/// Returns the number of hard links of the file at `path`, without following a symbolic link.
pub fn link_count(path: &Path) -> io::Result<u64> {
    Ok(fs::symlink_metadata(path)?.nlink())
}

/// Returns the length of `file` if the file is known to have no name left.
pub fn length_if_unlinked(file: &File) -> Option<u64> {
    file.metadata().ok().filter(|it| it.nlink() == 0).map(|it| it.len())
}

/// Returns whether `path` names the open `file`.
pub fn is_same_file(file: &File, path: &Path) -> io::Result<bool> {
    let (used, named) = (file.metadata()?, fs::metadata(path)?);
    Ok((used.dev(), used.ino()) == (named.dev(), named.ino()))
}

/// Returns whether two paths name the same directory, even through a link or a second mount.
pub fn is_same_directory(one: &Path, other: &Path) -> bool {
    let id = |path: &Path| path.metadata().ok().map(|it| (it.dev(), it.ino()));
    id(one).is_some() && id(one) == id(other)
}

/// Sets the modification time of the file at `path` to the current time.
pub fn touch(path: &Path) -> io::Result<()> {
    File::open(path)?.set_modified(SystemTime::now())
}

/// Reads at `offset`, and returns the number of bytes read. Other threads may use `file` meanwhile.
pub fn read_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    file.read_at(buffer, offset)
}

/// Writes all `bytes` at `offset`. Other threads may use `file` meanwhile.
pub fn write_all_at(file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
    file.write_all_at(bytes, offset)
}

/// Writes all `chunks` in order, starting at `offset`. After a short write, the remainder is retried, which
/// either succeeds or returns the underlying error.
#[cfg(any(target_os = "linux", target_os = "android", target_os = "freebsd"))]
pub fn write_chunks(file: &File, mut offset: u64, chunks: &[Bytes]) -> io::Result<()> {
    use std::io::IoSlice;

    /// The maximum number of slices passed to one vectored write. 1,024 is the lowest limit among the POSIX systems
    /// in use.
    const MAX_SLICES: usize = 1024;

    let mut slices: Vec<IoSlice<'_>> =
        chunks.iter().filter(|p| !p.is_empty()).map(|p| IoSlice::new(p)).collect();
    let mut left = slices.as_mut_slice();
    while !left.is_empty() {
        let n = left.len().min(MAX_SLICES);
        match rustix::io::pwritev(file, &left[..n], offset) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => {
                offset += written as u64;
                IoSlice::advance_slices(&mut left, written);
            }
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

#[cfg(not(any(target_os = "linux", target_os = "android", target_os = "freebsd")))]
pub fn write_chunks(file: &File, mut offset: u64, chunks: &[Bytes]) -> io::Result<()> {
    for chunk in chunks {
        file.write_all_at(chunk, offset)?;
        offset += chunk.len() as u64;
    }
    Ok(())
}

/// The system clock used for elapsed time. It must keep running while the machine is suspended. Otherwise a
/// leader could resume with a lease that the other nodes consider expired, and serve stale reads.
///
/// The event loop's poll timeout uses the plain monotonic clock, which stops during a suspension. A timer can
/// therefore fire late after a resume, by at most the remainder of one poll timeout.
#[cfg(any(target_os = "linux", target_os = "android"))]
const ELAPSED: ClockId = ClockId::Boottime;
#[cfg(not(any(target_os = "linux", target_os = "android")))]
const ELAPSED: ClockId = ClockId::Monotonic;

/// Returns the microseconds since a fixed moment, including the time during which the machine was suspended.
pub fn elapsed() -> Micros {
    read(ELAPSED)
}

fn read(clock: ClockId) -> Micros {
    let time = clock_gettime(clock);
    let seconds = u64::try_from(time.tv_sec).unwrap_or_default();
    let micros = u64::try_from(time.tv_nsec / 1_000).unwrap_or_default();
    seconds.saturating_mul(1_000_000).saturating_add(micros)
}

/// Returns the part of `elapsed` that the plain monotonic clock has missed.
pub fn suspended() -> Micros {
    let with_suspensions = elapsed();
    with_suspensions.saturating_sub(read(ClockId::Monotonic))
}
