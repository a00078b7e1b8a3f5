//! The system calls that only Linux offers: reserving space, and controlling the page cache.

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::path::Path;

use memmap2::MmapMut;
use rustix::fs::{Advice, FallocateFlags, SeekFrom};
use rustix::io::Errno;

/// Extends `file` by `len` zero bytes at `offset`, without writing them. Returns false if the file system cannot
/// do that, or if a signal has interrupted it.
pub fn reserve(file: &File, offset: u64, len: u64) -> io::Result<bool> {
    match rustix::fs::fallocate(file, FallocateFlags::empty(), offset, len) {
        Ok(()) => Ok(true),
        Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL | Errno::INTR) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Returns the offset of the first byte that has never been written, or `None` if it cannot be determined.
pub fn first_hole(file: &File) -> Option<u64> {
    rustix::fs::seek(file, SeekFrom::Hole(0)).ok()
}

/// Asks the kernel to evict a byte range from the page cache. Eviction is only an optimization, so a failure is
/// ignored.
pub fn drop_from_cache(file: &File, offset: u64, len: NonZeroU64) {
    let _ = rustix::fs::fadvise(file, offset, Some(len), Advice::DontNeed);
}

/// Opens `path` with `O_DIRECT`, but only on ext4 and XFS. Other file systems ignore the flag or give it
/// different semantics.
#[cfg(target_os = "linux")]
pub fn open_direct(path: &Path) -> Option<File> {
    use rustix::fs::{FsWord, Mode, OFlags};

    const EXT4: FsWord = 0xef53;
    const XFS: FsWord = 0x5846_5342;
    let file =
        rustix::fs::open(path, OFlags::WRONLY | OFlags::DIRECT | OFlags::CLOEXEC, Mode::empty()).ok()?;
    matches!(rustix::fs::fstatfs(&file).ok()?.f_type, EXT4 | XFS).then(|| file.into())
}

#[cfg(target_os = "android")]
pub fn open_direct(_: &Path) -> Option<File> {
    None
}

/// Returns what `path` is on, if that file system does not keep its files as a disk does.
pub fn fleeting_home(path: &Path) -> Option<&'static str> {
    fleeting_kind(rustix::fs::statfs(path).ok()?.f_type as u32)
}

const fn fleeting_kind(magic: u32) -> Option<&'static str> {
    const TMPFS: u32 = 0x0102_1994;
    const RAMFS: u32 = 0x8584_58f6;
    const OVERLAY: u32 = 0x794c_7630;
    const AUFS: u32 = 0x6175_6673;
    match magic {
        TMPFS | RAMFS => Some("a tmpfs, which a reboot empties"),
        // An overlay hides what lies below it, and may be mounted to ignore fsync.
        OVERLAY | AUFS => {
            Some("an overlay, such as a container's own layer, which is deleted with the container")
        }
        _ => None,
    }
}

/// Allocates a buffer that starts at a page boundary, as `O_DIRECT` requires.
pub fn aligned_buffer(len: usize) -> io::Result<MmapMut> {
    let buffer = MmapMut::map_anon(len)?;
    // Huge pages are only an optimization, so a failure is ignored.
    #[cfg(target_os = "linux")]
    let _ = buffer.advise(memmap2::Advice::HugePage);
    Ok(buffer)
}

/// Returns the time of the kernel's last tick, which is much cheaper to read than the precise time.
#[allow(clippy::unnecessary_wraps)]
pub fn pulse() -> Option<u64> {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::MonotonicCoarse);
    Some((time.tv_sec as u64) << 32 | time.tv_nsec as u64)
}

#[test]
fn layer_of_a_container_is_no_disk() {
    let (overlay, ext4) = (0x794c_7630, 0xef53);
    assert!(fleeting_kind(overlay).is_some_and(|it| it.contains("container")));
    assert_eq!(fleeting_kind(ext4), None);
}
