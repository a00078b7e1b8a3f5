//! The `io_uring` submission and completion queues behind a [`Ring`](super::Ring). Submitting an entry requires
//! unsafe code.

use std::os::fd::{AsRawFd, BorrowedFd};
use std::{fmt, fs, io};

use io_uring::{IoUring, opcode, squeue, types};
use rustix::net::{RecvFlags, SendFlags};

use super::{BATCH, Transfer};

/// An `io_uring` instance, whose queues are empty between calls of `run`. Holds `None` after the kernel has
/// rejected a submission.
pub(super) struct Queue(Option<IoUring>);

impl fmt::Debug for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queue").field("works", &self.works()).finish()
    }
}

impl Queue {
    pub(super) fn new() -> Option<Self> {
        if !is_unfiltered(&fs::read_to_string("/proc/thread-self/status").ok()?) {
            return None;
        }
        // The submit-all flag also rules out kernels before 5.18, which reject it. The oldest of those kernels
        // would wait for a socket that is not ready.
        Some(Self(Some(IoUring::builder().setup_submit_all().build(BATCH as u32).ok()?)))
    }

    /// Returns `false` after the kernel has rejected a submission.
    pub(super) fn works(&self) -> bool {
        self.0.is_some()
    }

    /// Performs the first [`BATCH`] transfers, and replaces the contents of `results` with their results.
    #[allow(unsafe_code)]
    pub(super) fn run<'s, 'b>(
        &mut self,
        transfers: impl Iterator<Item = (BorrowedFd<'s>, Transfer<'b>)>,
        results: &mut Vec<io::Result<usize>>,
    ) {
        results.clear();
        // Take the ring out of `self`, so that a panic in the `transfers` iterator drops the ring together with
        // its unsubmitted entries, which point to borrowed buffers.
        let Some(mut ring) = self.0.take() else { return };
        let mut entries = ring.submission();
        for (socket, transfer) in transfers.take(BATCH) {
            let entry = entry(socket, transfer).user_data(results.len() as u64);
            // SAFETY: The socket and the buffer are borrowed for this whole call. The entry is submitted to the
            // kernel only in `finish`, which does not return until every submitted entry has completed. If any
            // entry remains unsubmitted, the ring is dropped.
            if unsafe { entries.push(&entry) }.is_err() {
                break;
            }
            results.push(Err(io::ErrorKind::Interrupted.into()));
        }
        drop(entries);
        self.0 = finish(&mut ring, results).then_some(ring);
    }
}

/// Returns whether `status`, the text of a thread's `/proc` status file, shows no seccomp filter. A filter may
/// kill the process for a system call that it does not allow, as systemd's `SystemCallFilter=` does.
fn is_unfiltered(status: &str) -> bool {
    status.lines().filter_map(|line| line.strip_prefix("Seccomp:")).all(|mode| mode.trim() == "0")
}

fn entry(socket: BorrowedFd<'_>, transfer: Transfer<'_>) -> squeue::Entry {
    let socket = types::Fd(socket.as_raw_fd());
    let len = |bytes: &[u8]| u32::try_from(bytes.len()).unwrap_or(u32::MAX);
    match transfer {
        Transfer::Receive(space) => {
            let (flags, len) = (RecvFlags::DONTWAIT, len(space));
            opcode::Recv::new(socket, space.as_mut_ptr(), len).flags(flags.bits().cast_signed()).build()
        }
        Transfer::Send(bytes) => {
            let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
            opcode::Send::new(socket, bytes.as_ptr(), len(bytes)).flags(flags.bits().cast_signed()).build()
        }
    }
}

/// Submits the queued entries, and waits until all that the kernel accepted have completed. Returns whether the
/// kernel accepted every entry.
fn finish(ring: &mut IoUring, results: &mut [io::Result<usize>]) -> bool {
    let mut open = results.len();
    while open > 0 {
        let is_refused =
            ring.submit_and_wait(open).is_err_and(|error| error.kind() != io::ErrorKind::Interrupted);
        for done in ring.completion() {
            open = open.saturating_sub(1);
            if let Some(result) = results.get_mut(done.user_data() as usize) {
                let code = done.result();
                *result =
                    usize::try_from(code).map_err(|_| io::Error::from_raw_os_error(code.wrapping_neg()));
            }
        }
        if is_refused && ring.submission().len() == open {
            break;
        }
    }
    open == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seccomp_filter_is_detected_in_the_thread_status() {
        let statuses = ["Name:\tq\n", "Seccomp:\t0\nSeccomp_filters:\t0\n", "Name:\tq\nSeccomp:\t2\n"];
        assert_eq!(statuses.map(is_unfiltered), [true, true, false]);
    }

    /// The tests of `Ring` return early if no ring is available, so a bug in `Queue::new` would silently
    /// disable all of them.
    #[test]
    fn io_uring_is_used_whenever_the_system_allows_it() {
        let is_allowed = fs::read_to_string("/proc/self/status").is_ok_and(|status| is_unfiltered(&status));
        let is_offered =
            is_allowed && IoUring::<squeue::Entry>::builder().setup_submit_all().build(1).is_ok();
        assert_eq!(Queue::new().is_some(), is_offered);
    }
}
