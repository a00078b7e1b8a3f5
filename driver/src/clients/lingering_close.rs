//! Lingering close: keeps a socket open after its last reply while the client may still be sending.
//!
//! Closing a socket that has unread input makes the kernel reset the connection, and the client loses the last
//! reply. For example, a client that is in the middle of sending an oversized command would see a broken pipe
//! instead of the error message. To avoid that, the driver reads and discards further input for a limited time,
//! until the client closes the connection.
//!
//! A reset also discards all output that the kernel has not sent yet. A socket whose send buffer may hold the
//! reply to a write therefore stays open for as long as its client keeps reading.
//!
//! Input is discarded for 0.25 s after a protocol error, and for 30 s after a command that is too long.

use std::collections::VecDeque;
use std::io::{ErrorKind, Read};
use std::net::Shutdown;

use mio::net::TcpStream;
use quorate::gateway::Connection;
use quorate::time::Micros;

use crate::net::send_queue::unacknowledged;

/// The maximum number of lingering sockets. Above this, the oldest socket that has no undelivered replies is
/// closed.
const MAX_SOCKETS: usize = 256;

/// The interval between two rounds of reading from the lingering sockets, in microseconds.
const ROUND: Micros = 5_000;

/// The size of one read, in bytes.
const CHUNK: usize = 64 << 10;

/// The number of reads in one round, divided among all lingering sockets. Each socket gets at least one read.
const CHUNKS: usize = 64;

/// A client that sends nothing for this many microseconds is assumed to have seen the end of the stream, so its
/// socket is closed.
const SILENCE: Micros = 2_000_000;

/// The maximum time that a socket lingers, in microseconds. `LONG` lets the client finish sending a large
/// command. `SHORT` only lets the last reply reach the client.
pub(super) const LONG: Micros = 30_000_000;
pub(super) const SHORT: Micros = 250_000;

#[derive(Debug)]
struct Socket {
    stream: TcpStream,
    silent_since: Micros,
    ends_at: Micros,
    /// Set while the kernel's send buffer may hold the reply to a write: the number of unacknowledged bytes,
    /// and the time at which that number last decreased.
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
    /// Shuts down the write half of `stream`, and waits at most `time` for the client to close its end. If
    /// `has_replies` is set, the send buffer may hold replies to writes, and the socket also stays open until
    /// the client has received them. The caller must have deregistered the socket from the poll.
    pub(crate) fn add(&mut self, now: Micros, stream: TcpStream, time: Micros, has_replies: bool) {
        // If the shutdown fails, the client has already disconnected.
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
        // Only the first socket schedules the next round of reads. Otherwise a steady stream of short
        // connections would postpone the round forever.
        if self.waiting.is_empty() {
            self.next_round = now.saturating_add(ROUND);
        }
        self.waiting.push_back(socket);
    }

    /// Returns the number of lingering sockets above `MAX_SOCKETS`. These count against `max_clients`, so that
    /// they cannot exhaust the file descriptors.
    pub(crate) fn excess(&self) -> usize {
        self.waiting.len().saturating_sub(MAX_SOCKETS)
    }

    /// Returns whether a socket's send buffer may still hold the reply to a write for a client that has read
    /// something within the last `patience` microseconds.
    pub(crate) fn is_delivering(&self, now: Micros, patience: Micros) -> bool {
        self.waiting.iter().filter_map(|it| it.undelivered).any(|(_, read_at)| now < read_at + patience)
    }

    /// Returns the time at which [`turn`](Self::turn) must be called next, or `None` if no socket is lingering.
    pub(crate) fn wake_at(&self) -> Option<Micros> {
        (!self.waiting.is_empty()).then_some(self.next_round)
    }

    /// If the next round is due, discards the input of all lingering sockets and closes those that are
    /// finished.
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
    /// Reads and discards up to `chunks` buffers of input. Returns whether the socket should stay open.
    fn drain(&mut self, now: Micros, buffer: &mut [u8], chunks: usize) -> bool {
        for _ in 0..chunks {
            match self.stream.read(buffer) {
                // The client has closed its end and sends nothing more, so closing the socket cannot cause a
                // reset.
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

    /// Updates `undelivered`, and clears it once the client has acknowledged all output or has stopped reading.
    fn check_delivery(&mut self, now: Micros) {
        let Some((before, read_at)) = self.undelivered else { return };
        let left = unacknowledged(&self.stream);
        let read_at = if left < before { now } else { read_at };
        // Compare with 1 rather than 0, because the kernel counts the FIN as one unacknowledged byte.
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
    fn client_that_is_still_sending_receives_the_final_error_reply() {
        let (mut client, mut server) = pair();
        client.write_all(&[7; 100_000]).unwrap();
        server.write_all(b"-ERR too long\r\n").unwrap();
        let mut lingering = Lingering::default();
        lingering.add(0, server, LONG, false);
        // The client sends more than the socket buffers hold, so its write finishes only if the server keeps
        // reading.
        let sender = std::thread::spawn(move || {
            client.write_all(&vec![7; 32 << 20]).unwrap();
            let mut text = String::new();
            client.read_to_string(&mut text).unwrap();
            text
        });
        let mut now = 0;
        while lingering.wake_at().is_some() {
            // Keep the simulated time from advancing, so that no timeout fires while the client is sending.
            lingering.turn(lingering.next_round.min(LONG / 2));
            lingering.next_round = 0;
            now += 1;
            if sender.is_finished() {
                break;
            }
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
        assert!(now > 0);
        assert_eq!(sender.join().unwrap(), "-ERR too long\r\n");
    }

    #[test]
    fn closing_another_socket_does_not_delay_draining_earlier_sockets() {
        let ((_one, first), (_other, second)) = (pair(), pair());
        let mut lingering = Lingering::default();
        lingering.add(0, first, LONG, true);
        lingering.add(ROUND - 1, second, LONG, true);
        assert_eq!(lingering.wake_at(), Some(ROUND));
    }

    #[test]
    fn closing_socket_is_dropped_after_a_timeout_if_the_client_is_silent() {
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
    fn socket_is_not_closed_until_replies_to_writes_are_delivered() {
        let (mut client, mut server) = pair();
        let written: usize = std::iter::from_fn(|| server.write(&[7; 64 << 10]).ok()).sum();
        let mut lingering = Lingering::default();
        lingering.add(0, server, LONG, true);
        lingering.turn(LONG + ROUND);
        assert!(lingering.is_delivering(LONG, Connection::PATIENCE));
        // If the server had closed its socket, this write would trigger a reset and the replies would be lost.
        client.write_all(b"LPOP jobs\r\n").unwrap();
        assert_eq!(client.read_to_end(&mut Vec::new()).unwrap(), written);
    }
}
