//! Reads or writes many sockets with one system call (`io_uring`).
//!
//! A client with one request in flight costs one read and one write. With the mitigations of speculative
//! execution, each system call takes a microsecond to enter and leave the kernel. On a Xeon with such calls,
//! 64 readers of 1 KiB get 1.06 of a bare relay's rate with the ring, and 0.83 without.
//!
//! Nothing here is asynchronous. No transfer waits for its socket, and all have ended when a function
//! returns. The poll still says which sockets are ready.

#[cfg_attr(
    not(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64"))),
    path = "unsupported.rs"
)]
mod queue;

use std::io;
use std::os::fd::BorrowedFd;

use self::queue::Queue;

/// The most sockets of one call.
pub(crate) const BATCH: usize = 64;

/// The most bytes that one call reads from each socket.
pub(crate) const SPACE: usize = 4096;

/// What to do with a socket.
#[allow(dead_code, reason = "without `io_uring`, nothing reads the buffers")]
enum Transfer<'a> {
    Receive(&'a mut [u8]),
    Send(&'a [u8]),
}

/// Each result is that of a `read` or `write` that does not block. `Interrupted` means that the
/// transfer was not tried.
#[derive(Debug)]
pub(crate) struct Ring {
    queue: Queue,
    /// [`SPACE`] bytes for each socket of a batch.
    input: Vec<u8>,
    results: Vec<io::Result<usize>>,
}

impl Ring {
    /// `None` if the system has no `io_uring`, or may forbid it.
    pub(crate) fn new() -> Option<Self> {
        Some(Self { queue: Queue::new()?, input: vec![0; BATCH * SPACE], results: Vec::new() })
    }

    /// Whether the kernel still accepts transfers.
    pub(crate) fn works(&self) -> bool {
        self.queue.works()
    }

    /// Reads from the first [`BATCH`] sockets. No bytes mean the end of the input.
    pub(crate) fn receive<'r>(
        &'r mut self,
        sockets: &mut dyn Iterator<Item = BorrowedFd<'_>>,
    ) -> impl Iterator<Item = io::Result<&'r [u8]>> + use<'r> {
        let spaces = self.input.chunks_mut(SPACE).map(Transfer::Receive);
        self.queue.run(sockets.zip(spaces), &mut self.results);
        self.results.drain(..).zip(self.input.chunks(SPACE)).map(|(read, space)| read.map(|n| &space[..n]))
    }

    /// Writes to the first [`BATCH`] sockets, and returns how many bytes each has taken.
    pub(crate) fn send<'a>(
        &mut self,
        outputs: impl Iterator<Item = (BorrowedFd<'a>, &'a [u8])>,
    ) -> std::vec::Drain<'_, io::Result<usize>> {
        self.queue.run(outputs.map(|(socket, bytes)| (socket, Transfer::Send(bytes))), &mut self.results);
        self.results.drain(..)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Read, Write};
    use std::os::fd::AsFd;
    use std::os::unix::net::UnixStream;

    use super::*;

    /// The ring's ends and the other ends. They block, so a transfer that waited would hang its test.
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
    fn each_socket_gets_the_result_of_a_read_that_does_not_wait() {
        let Some(mut ring) = Ring::new() else { return };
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
    fn a_closed_or_full_socket_does_not_concern_the_others() {
        let Some(mut ring) = Ring::new() else { return };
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
    fn sockets_beyond_a_batch_are_left_alone() {
        let Some(mut ring) = Ring::new() else { return };
        let (own, other) = pairs(BATCH + 1);
        assert_eq!(send(&mut ring, &own, b"x"), [Ok(1); BATCH]);
        assert_eq!(receive(&mut ring, &other), vec![Ok(b"x".to_vec()); BATCH]);
        assert_eq!(receive(&mut ring, &other[BATCH..]), [Err(ErrorKind::WouldBlock)]);
    }
}
