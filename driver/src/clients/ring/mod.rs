//! Reads from or writes to many sockets with one system call, using `io_uring`.
//!
//! A client with one request in flight costs one read and one write per request. With the mitigations for
//! speculative execution enabled, each system call spends a microsecond on entering and leaving the kernel. On
//! such a Xeon, 64 clients that read 1 KiB values reach 1.06 times the throughput of a bare relay with
//! `io_uring`, and 0.83 times without it.
//!
//! The ring is used synchronously. No transfer waits for its socket, and all transfers have completed when a
//! function returns. The poll still reports which sockets are ready.
//!
//! One call serves up to 64 sockets, and needs Linux 5.18 or later. Each socket needs its own system calls
//! under a seccomp filter such as Docker's, with `kernel.io_uring_disabled`, with `--io-uring no`, and with
//! TLS.
//!
//! `queue.rs` talks to the kernel. `unsupported.rs` replaces it on platforms without `io_uring`.

#[cfg_attr(
    not(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64"))),
    path = "unsupported.rs"
)]
mod queue;

use std::io;
use std::os::fd::BorrowedFd;

use self::queue::Queue;

/// The maximum number of sockets in one batch.
pub(crate) const BATCH: usize = 64;

/// The maximum bytes that one batch reads from each socket.
pub(crate) const SPACE: usize = 4096;

/// An operation on a socket: a read into a buffer, or a write from a buffer.
#[allow(dead_code, reason = "without `io_uring`, nothing reads the buffers")]
enum Transfer<'a> {
    Receive(&'a mut [u8]),
    Send(&'a [u8]),
}

/// Performs batches of non-blocking reads or writes. Each result means the same as that of a non-blocking
/// `read` or `write`, except that `Interrupted` means that the transfer was not attempted.
#[derive(Debug)]
pub(crate) struct Ring {
    queue: Queue,
    /// The receive buffer, with [`SPACE`] bytes for each socket of a batch.
    input: Vec<u8>,
    results: Vec<io::Result<usize>>,
}

impl Ring {
    /// Creates a ring. Returns `None` if the system has no `io_uring`, or if a seccomp filter may forbid it.
    pub(crate) fn new() -> Option<Self> {
        Some(Self { queue: Queue::new()?, input: vec![0; BATCH * SPACE], results: Vec::new() })
    }

    /// Returns whether the kernel still accepts transfers on this ring.
    pub(crate) fn works(&self) -> bool {
        self.queue.works()
    }

    /// Reads from the first [`BATCH`] sockets, and returns one result per socket. An empty slice means the end
    /// of the stream.
    pub(crate) fn receive<'r>(
        &'r mut self,
        sockets: &mut dyn Iterator<Item = BorrowedFd<'_>>,
    ) -> impl Iterator<Item = io::Result<&'r [u8]>> + use<'r> {
        let spaces = self.input.chunks_mut(SPACE).map(Transfer::Receive);
        self.queue.run(sockets.zip(spaces), &mut self.results);
        self.results.drain(..).zip(self.input.chunks(SPACE)).map(|(read, space)| read.map(|n| &space[..n]))
    }

    /// Writes to the first [`BATCH`] sockets, and returns the number of bytes that each socket accepted.
    pub(crate) fn send<'a>(
        &mut self,
        outputs: impl Iterator<Item = (BorrowedFd<'a>, &'a [u8])>,
    ) -> std::vec::Drain<'_, io::Result<usize>> {
        self.queue.run(outputs.map(|(socket, bytes)| (socket, Transfer::Send(bytes))), &mut self.results);
        self.results.drain(..)
    }
}

#[cfg(test)]
#[path = "../../../tests/support/skip.rs"]
mod skip;

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Read, Write};
    use std::os::fd::AsFd;
    use std::os::unix::net::UnixStream;

    use super::*;

    const NO_RING: &str = "this system does not allow io_uring";

    /// Returns `count` socket pairs, as the ends that the ring uses and their peers. The sockets are blocking,
    /// so a transfer that waited for its socket would hang the test.
    fn pairs(count: usize) -> (Vec<UnixStream>, Vec<UnixStream>) {
        (0..count).map(|_| UnixStream::pair().unwrap()).unzip()
    }

    fn receive(ring: &mut Ring, sockets: &[UnixStream]) -> Vec<Result<Vec<u8>, ErrorKind>> {
        let results = ring.receive(&mut sockets.iter().map(AsFd::as_fd));
        results.map(|read| read.map(<[u8]>::to_vec).map_err(|error| error.kind())).collect()
    }

    fn send(ring: &mut Ring, sockets: &[UnixStream], bytes: &[u8]) -> Vec<Result<usize, ErrorKind>> {
        let results = ring.send(sockets.iter().map(|socket| (socket.as_fd(), bytes)));
        results.map(|written| written.map_err(|error| error.kind())).collect()
    }

    #[test]
    fn io_uring_reads_a_batch_of_sockets_without_blocking() {
        let Some(mut ring) = Ring::new() else { return skip::skip(NO_RING) };
        let (own, mut other) = pairs(4);
        other[0].write_all(b"short").unwrap();
        other[2].write_all(&[7; SPACE + 1]).unwrap();
        other.pop();
        let nothing = || Err(ErrorKind::WouldBlock);
        assert_eq!(
            receive(&mut ring, &own),
            [Ok(b"short".to_vec()), nothing(), Ok(vec![7; SPACE]), Ok(Vec::new())]
        );
        assert_eq!(receive(&mut ring, &own), [nothing(), nothing(), Ok(vec![7]), Ok(Vec::new())]);
    }

    #[test]
    fn closed_or_full_socket_does_not_affect_other_sends_in_the_batch() {
        let Some(mut ring) = Ring::new() else { return skip::skip(NO_RING) };
        let (own, mut other) = pairs(3);
        let long = vec![1; 32 << 20];
        assert!(matches!(send(&mut ring, &own[1..2], &long)[..], [Ok(n)] if n < long.len()));
        other.remove(0);
        let expected = [Err(ErrorKind::BrokenPipe), Err(ErrorKind::WouldBlock), Ok(2)];
        assert_eq!(send(&mut ring, &own, b"ok"), expected);
        let mut got = [0; 2];
        other[1].read_exact(&mut got).unwrap();
        assert_eq!(&got, b"ok");
    }

    #[test]
    fn io_uring_sends_to_at_most_one_batch_of_sockets_per_call() {
        let Some(mut ring) = Ring::new() else { return skip::skip(NO_RING) };
        let (own, other) = pairs(BATCH + 1);
        assert_eq!(send(&mut ring, &own, b"x"), [Ok(1); BATCH]);
        assert_eq!(receive(&mut ring, &other), vec![Ok(b"x".to_vec()); BATCH]);
        assert_eq!(receive(&mut ring, &other[BATCH..]), [Err(ErrorKind::WouldBlock)]);
    }
}
