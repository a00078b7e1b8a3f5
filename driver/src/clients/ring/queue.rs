//! The kernel's side of a [`Ring`](super::Ring). It needs unsafe code.

use std::os::fd::{AsRawFd, BorrowedFd};
use std::{fmt, fs, io};

use io_uring::{IoUring, opcode, squeue, types};
use rustix::net::{RecvFlags, SendFlags};

use super::{BATCH, Transfer};

/// `None` once the kernel has refused a call. Empty between calls.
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
        // Kernels before 5.18 refuse this flag. The oldest of them would also wait for a socket.
        Some(Self(Some(IoUring::builder().setup_submit_all().build(BATCH as u32).ok()?)))
    }

    /// False once the kernel has refused a call.
    pub(super) fn works(&self) -> bool {
        self.0.is_some()
    }

    /// Performs the first [`BATCH`] transfers, and replaces `results` by theirs.
    #[allow(unsafe_code)]
    pub(super) fn run<'s, 'b>(
        &mut self,
        transfers: impl Iterator<Item = (BorrowedFd<'s>, Transfer<'b>)>,
        results: &mut Vec<io::Result<usize>>,
    ) {
        results.clear();
        // If `transfers` panics, the ring is dropped with the entries that it has.
        let Some(mut ring) = self.0.take() else { return };
        let mut entries = ring.submission();
        for (socket, transfer) in transfers.take(BATCH) {
            let entry = entry(socket, transfer).user_data(results.len() as u64);
            // SAFETY: The socket and the buffer are borrowed for this whole call. The kernel sees the entry
            // only in `finish`, which returns when all that it has seen have ended. If any is left unseen,
            // the ring is dropped.
            if unsafe { entries.push(&entry) }.is_err() {
                break;
            }
            results.push(Err(io::ErrorKind::Interrupted.into()));
        }
        drop(entries);
        self.0 = finish(&mut ring, results).then_some(ring);
    }
}

/// Whether a thread with this `status` has no seccomp filter. One may kill the process for a call that
/// it does not know, as `SystemCallFilter=` of systemd does.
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

/// Submits the entries, and waits for all that the kernel takes. Returns whether it has taken all.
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
    fn a_thread_with_a_seccomp_filter_gets_no_ring() {
        let statuses = ["Name:\tq\n", "Seccomp:\t0\nSeccomp_filters:\t0\n", "Name:\tq\nSeccomp:\t2\n"];
        assert_eq!(statuses.map(is_unfiltered), [true, true, false]);
    }

    /// The tests of the ring return early without one, so a bug in `new` would disable them all.
    #[test]
    fn a_ring_is_missing_only_if_the_system_denies_it() {
        let is_allowed = fs::read_to_string("/proc/self/status").is_ok_and(|status| is_unfiltered(&status));
        let is_offered =
            is_allowed && IoUring::<squeue::Entry>::builder().setup_submit_all().build(1).is_ok();
        assert_eq!(Queue::new().is_some(), is_offered);
    }
}
