//! The system calls that differ between platforms. The rest of the crate uses only this module and the portable
//! parts of `std`.
//!
//! `unix.rs` and `windows.rs` define the same items, and `unix.rs` documents what callers can rely on.
//! `linux.rs` has the calls that only Linux offers, and `portable.rs` has their substitutes for other systems.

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

/// The kind of a lock on a file.
#[derive(Debug, Clone, Copy)]
pub enum Lock {
    Exclusive,
    Shared,
}
