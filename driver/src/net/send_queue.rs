//! Asks the kernel how much of a socket's output has not reached the peer yet.
//!
//! A write returns as soon as the kernel has buffered the bytes, and the kernel buffers megabytes. If the
//! socket is closed before the peer has received them, and the peer then sends anything, the kernel resets the
//! connection and discards the buffered output. A queue consumer that pipelines its pops would lose jobs that
//! way. The ioctl that tells when closing is safe has no safe wrapper, so this file contains unsafe code.

use std::os::fd::AsFd;

/// Returns the number of bytes written to `socket` that its peer has not acknowledged, or 0 if that is unknown.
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
