//! Connections that got their last reply while their clients may still be sending.
//!
//! If a socket is closed while unread bytes wait in it, the last reply is lost. A client in the
//! middle of a command that is too long would see a broken pipe, and no reason. So the driver reads
//! and drops further bytes for a limited time, until the client closes the connection.

use std::collections::VecDeque;
use std::io::{ErrorKind, Read};
use std::net::Shutdown;

use mio::net::TcpStream;
use quorate::time::Micros;

/// Most of them at once; the oldest makes room.
const MOST: usize = 256;

/// How often they are read from. Microseconds.
const ROUND: Micros = 5_000;

/// Bytes that are dropped at a time.
const PIECE: usize = 64 << 10;

/// Most such pieces of one connection in a round.
const PIECES: usize = 64;

/// A client that sends nothing for so long, and does not close either, has seen the end by now.
const SILENCE: Micros = 2_000_000;

/// Nobody is listened to for longer.
const LONGEST: Micros = 30_000_000;

#[derive(Debug)]
struct Farewell {
    stream: TcpStream,
    silent_since: Micros,
    ends_at: Micros,
}

/// All of them.
#[derive(Debug, Default)]
pub(crate) struct Farewells {
    waiting: VecDeque<Farewell>,
    next_round: Micros,
    buffer: Vec<u8>,
}

impl Farewells {
    /// Says that nothing more is written, and waits for the client's end. The poll must not know the socket any more.
    pub(crate) fn add(&mut self, now: Micros, stream: TcpStream) {
        // One that is gone already needs no farewell.
        if stream.shutdown(Shutdown::Write).is_err() {
            return;
        }
        if self.waiting.len() >= MOST {
            self.waiting.pop_front();
        }
        self.waiting.push_back(Farewell { stream, silent_since: now, ends_at: now.saturating_add(LONGEST) });
        self.next_round = now.saturating_add(ROUND);
    }

    /// When to call [`turn`](Self::turn).
    pub(crate) fn wake_at(&self) -> Option<Micros> {
        (!self.waiting.is_empty()).then_some(self.next_round)
    }

    /// Drops what has come, if it is time.
    pub(crate) fn turn(&mut self, now: Micros) {
        if self.waiting.is_empty() || now < self.next_round {
            return;
        }
        self.next_round = now.saturating_add(ROUND);
        self.buffer.resize(PIECE, 0);
        let buffer = &mut self.buffer;
        self.waiting.retain_mut(|farewell| farewell.goes_on(now, buffer));
        if self.waiting.is_empty() {
            self.buffer = Vec::new();
        }
    }
}

impl Farewell {
    fn goes_on(&mut self, now: Micros, buffer: &mut [u8]) -> bool {
        for _ in 0..PIECES {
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
    fn who_still_sends_reads_the_last_word() {
        let (mut client, mut server) = pair();
        client.write_all(&[7; 100_000]).unwrap();
        server.write_all(b"-ERR too long\r\n").unwrap();
        let mut farewells = Farewells::default();
        farewells.add(0, server);
        // More than the sockets' buffers hold: it arrives only if it is read.
        let sender = std::thread::spawn(move || {
            client.write_all(&vec![7; 32 << 20]).unwrap();
            let mut text = String::new();
            client.read_to_string(&mut text).unwrap();
            text
        });
        let mut now = 0;
        while farewells.wake_at().is_some() {
            // Time stands still while the client sends.
            farewells.turn(farewells.next_round.min(LONGEST / 2));
            farewells.next_round = 0;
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
    fn nobody_is_waited_for_for_ever() {
        let (_silent, server) = pair();
        let mut farewells = Farewells::default();
        farewells.add(0, server);
        farewells.turn(SILENCE - 1);
        assert_eq!(farewells.wake_at(), Some(SILENCE - 1 + ROUND));
        farewells.turn(SILENCE + ROUND);
        assert_eq!(farewells.wake_at(), None);
    }
}
