//! Lingering close: keeps a socket open after its last reply while the client may still be sending.
//!
//! If a socket is closed while unread bytes wait in it, the last reply is lost. A client in the
//! middle of a command that is too long would see a broken pipe, and no reason. So the driver reads
//! and drops further bytes for a limited time, until the client closes the connection.

use std::collections::VecDeque;
use std::io::{ErrorKind, Read};
use std::net::Shutdown;

use mio::net::TcpStream;
use quorate::time::Micros;

/// The most lingering sockets. Beyond that, the oldest is closed.
const MAX_SOCKETS: usize = 256;

/// The interval between reads, in microseconds.
const ROUND: Micros = 5_000;

/// The size of one read, in bytes.
const PIECE: usize = 64 << 10;

/// The most reads in a round, but one for each socket.
const PIECES: usize = 64;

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
    /// deregistered from the poll.
    pub(crate) fn add(&mut self, now: Micros, stream: TcpStream, time: Micros) {
        // The client is gone already.
        if stream.shutdown(Shutdown::Write).is_err() {
            return;
        }
        if self.waiting.len() >= MAX_SOCKETS {
            self.waiting.pop_front();
        }
        self.waiting.push_back(Socket { stream, silent_since: now, ends_at: now.saturating_add(time) });
        self.next_round = now.saturating_add(ROUND);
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
        self.buffer.resize(PIECE, 0);
        let (buffer, pieces) = (&mut self.buffer, PIECES.div_ceil(self.waiting.len()));
        self.waiting.retain_mut(|socket| socket.drain(now, buffer, pieces));
        if self.waiting.is_empty() {
            self.buffer = Vec::new();
        }
    }
}

impl Socket {
    /// Discards input. Returns whether the socket stays open.
    fn drain(&mut self, now: Micros, buffer: &mut [u8], pieces: usize) -> bool {
        for _ in 0..pieces {
            match self.stream.read(buffer) {
                Ok(0) => return false,
                Ok(_) => self.silent_since = now,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => return false,
            }
        }
        now < self.ends_at && now < self.silent_since.saturating_add(SILENCE)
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
        lingering.add(0, server, LONG);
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
    fn a_silent_client_is_closed_in_time() {
        let (_silent, server) = pair();
        let mut lingering = Lingering::default();
        lingering.add(0, server, LONG);
        lingering.turn(SILENCE - 1);
        assert_eq!(lingering.wake_at(), Some(SILENCE - 1 + ROUND));
        lingering.turn(SILENCE + ROUND);
        assert_eq!(lingering.wake_at(), None);
    }
}
