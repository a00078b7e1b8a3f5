//! How much of a socket's output the kernel still holds.
//!
//! A write returns when the kernel has taken the bytes, and the kernel takes megabytes. If the socket is closed
//! before the peer has them, and the peer then sends anything, the kernel resets the connection and drops them.
//! A consumer that pipelines its pops loses jobs that way. No safe wrapper offers the ioctl that tells when
//! closing is harmless, so this file has unsafe code.

use std::os::fd::AsFd;

/// The bytes that were written to `socket` and that its peer has not acknowledged. 0 if that is unknown.
#[cfg(target_os = "linux")]
#[allow(unsafe_code)]
pub(crate) fn unacknowledged(socket: impl AsFd) -> usize {
    use rustix::ioctl::{Getter, Opcode, ioctl};
    // SAFETY: On a socket, TIOCOUTQ is SIOCOUTQ, which writes one `int` and changes nothing.
    let bytes = unsafe { ioctl(socket, Getter::<{ libc::TIOCOUTQ as Opcode }, libc::c_int>::new()) };
    bytes.ok().and_then(|bytes| bytes.try_into().ok()).unwrap_or(0)
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn unacknowledged(_: impl AsFd) -> usize {
    0
}
