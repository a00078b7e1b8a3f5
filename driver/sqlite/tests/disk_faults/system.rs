//! Takes the place of the C library's calls on files, for SQLite and for Rust alike, and lets one of them fail.
//!
//! A test cluster runs on its test's thread, and keeps its logs in memory. So every such call on that thread is about a
//! database.
#![allow(unsafe_code)]

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::{c_int, c_void};
use std::path::PathBuf;

pub const FULL: i64 = 1 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Call {
    Read,
    Write,
    Sync,
    Truncate,
}

#[derive(Default)]
pub struct Disk {
    /// The number of calls of each kind so far.
    pub counts: [u64; 4],
    /// The kind and the number of the call that fails, until it has failed.
    pub fault: Option<(Call, u64)>,
    /// The files below this directory cannot grow beyond [`FULL`] bytes.
    pub full: Option<PathBuf>,
    /// For each inode, the offsets and the bytes that writes have replaced since its last sync.
    unsynced: BTreeMap<u64, Vec<(i64, Vec<u8>)>>,
}

thread_local!(pub static DISK: RefCell<Disk> = RefCell::default());

/// Counts a call, and returns whether it fails.
fn fails(call: Call) -> bool {
    let has_failed = DISK.with_borrow_mut(|disk| {
        disk.counts[call as usize] += 1;
        disk.fault.take_if(|it| *it == (call, disk.counts[call as usize])).is_some()
    });
    if has_failed {
        unsafe { *libc::__errno_location() = libc::EIO };
    }
    has_failed
}

fn stat(fd: c_int) -> libc::stat {
    unsafe {
        let mut stat = std::mem::zeroed();
        libc::fstat(fd, &mut stat);
        stat
    }
}

/// Forgets the unsynced writes of a file that is empty, because its inode may be that of a deleted file.
fn with_unsynced<T>(fd: c_int, work: impl FnOnce(&mut Vec<(i64, Vec<u8>)>) -> T) -> T {
    let stat = stat(fd);
    DISK.with_borrow_mut(|disk| {
        let writes = disk.unsynced.entry(stat.st_ino).or_default();
        writes.retain(|_| stat.st_size > 0);
        work(writes)
    })
}

unsafe fn read(fd: c_int, buffer: *mut c_void, len: usize, at: i64) -> isize {
    if fails(Call::Read) {
        -1
    } else {
        unsafe { libc::syscall(libc::SYS_pread64, fd, buffer, len, at) as isize }
    }
}

/// A write that fails has written its first half.
unsafe fn write(fd: c_int, buffer: *const c_void, len: usize, at: i64) -> isize {
    let is_below = |full: &PathBuf| {
        std::fs::read_link(format!("/proc/self/fd/{fd}")).is_ok_and(|it| it.starts_with(full))
    };
    if at + len as i64 > FULL && DISK.with_borrow(|disk| disk.full.as_ref().is_some_and(is_below)) {
        unsafe { *libc::__errno_location() = libc::ENOSPC };
        return -1;
    }
    let mut old = vec![0_u8; len];
    unsafe { libc::syscall(libc::SYS_pread64, fd, old.as_mut_ptr(), len, at) };
    with_unsynced(fd, |it| it.push((at, old)));
    let has_failed = fails(Call::Write);
    let written =
        unsafe { libc::syscall(libc::SYS_pwrite64, fd, buffer, if has_failed { len / 2 } else { len }, at) };
    if has_failed { -1 } else { written as isize }
}

/// A sync that fails loses the writes since the last sync, and the next sync succeeds.
fn sync(fd: c_int) -> c_int {
    let unsynced = with_unsynced(fd, std::mem::take);
    if !fails(Call::Sync) {
        return 0;
    }
    for (at, old) in unsynced.into_iter().rev() {
        unsafe { libc::syscall(libc::SYS_pwrite64, fd, old.as_ptr(), old.len(), at) };
    }
    -1
}

fn truncate(fd: c_int, len: i64) -> c_int {
    if fails(Call::Truncate) { -1 } else { unsafe { libc::syscall(libc::SYS_ftruncate, fd, len) as c_int } }
}

macro_rules! replace {
    ($($name:ident($($argument:ident: $type:ty),*) -> $result:ty = $body:expr;)*) => {$(
        #[unsafe(no_mangle)]
        unsafe extern "C" fn $name($($argument: $type),*) -> $result {
            $body
        }
    )*};
}

replace! {
    pread(fd: c_int, buffer: *mut c_void, len: usize, at: i64) -> isize = unsafe { read(fd, buffer, len, at) };
    pread64(fd: c_int, buffer: *mut c_void, len: usize, at: i64) -> isize = unsafe { read(fd, buffer, len, at) };
    pwrite(fd: c_int, buffer: *const c_void, len: usize, at: i64) -> isize = unsafe { write(fd, buffer, len, at) };
    pwrite64(fd: c_int, buffer: *const c_void, len: usize, at: i64) -> isize = unsafe { write(fd, buffer, len, at) };
    fsync(fd: c_int) -> c_int = sync(fd);
    fdatasync(fd: c_int) -> c_int = sync(fd);
    ftruncate(fd: c_int, len: i64) -> c_int = truncate(fd, len);
    ftruncate64(fd: c_int, len: i64) -> c_int = truncate(fd, len);
}
