//! Lingering close: keeps a socket open after its last reply while the client may still be sending.
//!
//! If a socket is closed while unread bytes wait in it, the last reply is lost. A client in the
//! middle of a command that is too long would see a broken pipe, and no reason. So the driver reads
//! and drops further bytes for a limited time, until the client closes the connection.
//!
//! The reset that destroys the last reply also destroys all output that the kernel has not sent yet. A socket
//! that may hold the reply to a write therefore stays for as long as its client goes on reading.

use std::collections::VecDeque;
use std::io::{ErrorKind, Read};
use std::net::Shutdown;

use mio::net::TcpStream;
use quorate::gateway::Connection;
use quorate::time::Micros;

use crate::net::send_queue::unacknowledged;

/// The most lingering sockets. Beyond that, the oldest that has delivered its replies is closed.
const MAX_SOCKETS: usize = 256;

/// The interval between reads, in microseconds.
const ROUND: Micros = 5_000;

/// The size of one read, in bytes.
const CHUNK: usize = 64 << 10;

/// The most reads in a round, but one for each socket.
const CHUNKS: usize = 64;

/// A client that is silent for this long has seen the end. Microseconds.
const SILENCE: Micros = 2_000_000;

/// How long a socket lingers, in microseconds: enough for the rest of a command, or only for the way of the reply.
pub(super) const LONG: Micros = 30_000_000;
pub(super) const SHORT: Micros = 250_000;

#[derive(Debug)]
struct Socket {
    stream: TcpStream,
    silent_since: Micros,
    ends_at: Micros,
    /// While the kernel may hold the reply to a write: its bytes for the client, and when they last became fewer.
    undelivered: Option<(usize, Micros)>,
}

/// All lingering sockets.
#[derive(Debug, Default)]
pub(crate) struct Lingering {
    waiting: VecDeque<Socket>,
    next_round: Micros,
    buffer: Vec<u8>,
}

impl Lingering {
    /// Shuts the socket down for writing, and waits at most `time` for the client to close. It must be
    /// deregistered from the poll. If it `has_replies` to writes, it also waits until the client has those.
    pub(crate) fn add(&mut self, now: Micros, stream: TcpStream, time: Micros, has_replies: bool) {
        // The client is gone already.
        if stream.shutdown(Shutdown::Write).is_err() {
            return;
        }
        if self.waiting.len() >= MAX_SOCKETS
            && let Some(oldest) = self.waiting.iter().position(|it| it.undelivered.is_none())
        {
            self.waiting.remove(oldest);
        }
        let (ends_at, undelivered) = (now.saturating_add(time), has_replies.then_some((usize::MAX, now)));
        let mut socket = Socket { stream, silent_since: now, ends_at, undelivered };
        socket.check_delivery(now);
        // Only the first socket sets the time, or a stream of short connections would postpone the round for ever.
        if self.waiting.is_empty() {
            self.next_round = now.saturating_add(ROUND);
        }
        self.waiting.push_back(socket);
    }

    /// The sockets beyond the usual number. They count as clients, so that they cannot use up the file descriptors.
    pub(crate) fn excess(&self) -> usize {
        self.waiting.len().saturating_sub(MAX_SOCKETS)
    }

    /// Whether the kernel holds the reply to a write for a client that has read within `patience`.
    pub(crate) fn is_delivering(&self, now: Micros, patience: Micros) -> bool {
        self.waiting.iter().filter_map(|it| it.undelivered).any(|(_, read_at)| now < read_at + patience)
    }

    /// When to call [`turn`](Self::turn).
    pub(crate) fn wake_at(&self) -> Option<Micros> {
        (!self.waiting.is_empty()).then_some(self.next_round)
    }

    /// Reads and discards input, if a round is due.
    pub(crate) fn turn(&mut self, now: Micros) {
        if self.waiting.is_empty() || now < self.next_round {
            return;
        }
        self.next_round = now.saturating_add(ROUND);
        self.buffer.resize(CHUNK, 0);
        let (buffer, chunks) = (&mut self.buffer, CHUNKS.div_ceil(self.waiting.len()));
        self.waiting.retain_mut(|socket| socket.drain(now, buffer, chunks));
        if self.waiting.is_empty() {
            self.buffer = Vec::new();
        }
    }
}

impl Socket {
    /// Discards input. Returns whether the socket stays open.
    fn drain(&mut self, now: Micros, buffer: &mut [u8], chunks: usize) -> bool {
        for _ in 0..chunks {
            match self.stream.read(buffer) {
                // A client that has sent its last byte causes no reset.
                Ok(0) => return false,
                Ok(_) => self.silent_since = now,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => return false,
            }
        }
        self.check_delivery(now);
        self.undelivered.is_some() || (now < self.ends_at && now < self.silent_since.saturating_add(SILENCE))
    }

    /// Stops waiting for the delivery once it is complete, or the client has stopped reading.
    fn check_delivery(&mut self, now: Micros) {
        let Some((before, read_at)) = self.undelivered else { return };
        let left = unacknowledged(&self.stream);
        let read_at = if left < before { now } else { read_at };
        // The end of the stream counts as a byte.
        self.undelivered = (left > 1 && now < read_at + Connection::PATIENCE).then_some((left, read_at));
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::{TcpListener, TcpStream as StdTcpStream};

    use super::*;

    fn pair() -> (StdTcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = StdTcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (server, _) = listener.accept().unwrap();
        server.set_nonblocking(true).unwrap();
        (client, TcpStream::from_std(server))
    }

    #[test]
    fn a_client_that_still_sends_gets_the_last_reply() {
        let (mut client, mut server) = pair();
        client.write_all(&[7; 100_000]).unwrap();
        server.write_all(b"-ERR too long\r\n").unwrap();
        let mut lingering = Lingering::default();
        lingering.add(0, server, LONG, false);
        // More than the sockets' buffers hold: it arrives only if it is read.
        let sender = std::thread::spawn(move || {
            client.write_all(&vec![7; 32 << 20]).unwrap();
            let mut text = String::new();
            client.read_to_string(&mut text).unwrap();
            text
        });
        let mut now = 0;
        while lingering.wake_at().is_some() {
            // Time stands still while the client sends.
            lingering.turn(lingering.next_round.min(LONG / 2));
            lingering.next_round = 0;
            now += 1;
            if sender.is_finished() {
                break;
            }
            std::thread::yield_now();
        }
        assert!(now > 0);
        assert_eq!(sender.join().unwrap(), "-ERR too long\r\n");
    }

    #[test]
    fn further_sockets_do_not_postpone_a_round() {
        let ((_one, first), (_other, second)) = (pair(), pair());
        let mut lingering = Lingering::default();
        lingering.add(0, first, LONG, true);
        lingering.add(ROUND - 1, second, LONG, true);
        assert_eq!(lingering.wake_at(), Some(ROUND));
    }

    #[test]
    fn a_silent_client_is_closed_in_time() {
        let (_silent, server) = pair();
        let mut lingering = Lingering::default();
        lingering.add(0, server, LONG, false);
        lingering.turn(SILENCE - 1);
        assert_eq!(lingering.wake_at(), Some(SILENCE - 1 + ROUND));
        lingering.turn(SILENCE + ROUND);
        assert_eq!(lingering.wake_at(), None);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_socket_stays_while_its_client_reads_the_replies_to_writes() {
        let (mut client, mut server) = pair();
        let written: usize = std::iter::from_fn(|| server.write(&[7; 64 << 10]).ok()).sum();
        let mut lingering = Lingering::default();
        lingering.add(0, server, LONG, true);
        lingering.turn(LONG + ROUND);
        assert!(lingering.is_delivering(LONG, Connection::PATIENCE));
        // A closed socket would answer this with a reset.
        client.write_all(b"LPOP jobs\r\n").unwrap();
        assert_eq!(client.read_to_end(&mut Vec::new()).unwrap(), written);
    }
}
