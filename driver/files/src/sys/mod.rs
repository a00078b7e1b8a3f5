//! The system calls that differ between platforms. The rest of the crate uses only this module and the portable
//! parts of `std`.
//!
//! `unix.rs` and `windows.rs` define the same items, and `unix.rs` documents what callers can rely on.
//! `linux.rs` has the calls that only Linux offers, and `portable.rs` has their substitutes for other systems.

use std::fs::{File, TryLockError};
use std::io;

#[cfg(any(target_os = "linux", target_os = "android"))]
mod linux;
#[cfg(not(any(target_os = "linux", target_os = "android")))]
mod portable;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(any(target_os = "linux", target_os = "android"))]
pub use linux::*;
#[cfg(not(any(target_os = "linux", target_os = "android")))]
pub use portable::*;
#[cfg(unix)]
pub use unix::*;
#[cfg(windows)]
pub use windows::*;

/// The size of a file system, and the part of it that this process may still use, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct DiskSpace {
    pub free: u64,
    pub total: u64,
}

/// The kind of a lock on a file.
#[derive(Debug, Clone, Copy)]
pub enum Lock {
    Exclusive,
    Shared,
}

/// Locks `file` until it is closed, without blocking. Returns false if another lock conflicts.
pub fn try_lock(file: &File, kind: Lock) -> io::Result<bool> {
    let locked = match kind {
        Lock::Exclusive => file.try_lock(),
        Lock::Shared => file.try_lock_shared(),
    };
    match locked {
        Ok(()) => Ok(true),
        Err(TryLockError::WouldBlock) => Ok(false),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// Releases the lock on `file`. Closing it would not, while a child process that has just been forked shares the file.
pub fn unlock(file: &File) {
    let _ = file.unlock();
}
