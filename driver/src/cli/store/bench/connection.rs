//! A non-blocking benchmark connection, which buffers requests, matches replies to the commands in flight, and
//! follows MOVED redirections.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::ToSocketAddrs;
use std::time::Duration;

use mio::net::TcpStream;
use mio::{Interest, Registry, Token};
use quorate::redis::resp::{ReplyError, reply_length};

use super::Nanos;
use super::clock::Clock;
use super::load::{Kind, Load};
use crate::tls::Stream;
use crate::tools::connector::Connector;

/// The timeout for establishing a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A command that has been sent and is awaiting its reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Flight {
    pub(super) kind: Kind,
    /// The time from which latency is measured: when the command was due (open loop) or when it was written
    /// (closed loop).
    pub(super) since: Nanos,
}

/// A command in flight, and the number of replies still expected. A write followed by WAIT gets two replies.
#[derive(Debug)]
struct Unanswered {
    flight: Flight,
    replies: usize,
}

/// Why a connection cannot be used any more.
#[derive(Debug)]
pub(super) enum Lost {
    /// The server closed the connection.
    Closed,
    /// An I/O error occurred on the socket.
    Io(io::Error),
    /// The server sent data that is not valid RESP.
    Malformed(ReplyError),
    /// A reply arrived without a request.
    Unasked,
}

impl From<io::Error> for Lost {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl From<ReplyError> for Lost {
    fn from(error: ReplyError) -> Self {
        Self::Malformed(error)
    }
}

/// A connection to a server, with its buffers and its commands in flight.
#[derive(Debug)]
pub(super) struct Connection {
    stream: Stream,
    connector: Connector,
    address: String,
    output: Output,
    replies: Replies,
    flights: VecDeque<Unanswered>,
    /// An error among the earlier replies to the oldest command in flight, kept until that command's last reply
    /// arrives.
    error: Vec<u8>,
    /// The address from a MOVED reply, to which this connection will reconnect.
    moved: Option<String>,
}

impl Connection {
    /// Connects to `address` (`host:port`), blocking until the connection is established, and registers the
    /// socket for polling.
    pub(super) fn open(
        connector: &Connector,
        address: &str,
        registry: &Registry,
        token: Token,
    ) -> io::Result<Self> {
        let stream = connector.connect(address, || Ok(CONNECT_TIMEOUT))?;
        stream.socket.set_nonblocking(true)?;
        let mut stream = stream.map(TcpStream::from_std);
        registry.register(&mut stream.socket, token, Interest::READABLE | Interest::WRITABLE)?;
        Ok(Self {
            stream,
            connector: connector.clone(),
            address: address.into(),
            output: Output::default(),
            replies: Replies::default(),
            flights: VecDeque::new(),
            error: Vec::new(),
            moved: None,
        })
    }

    /// Returns the address of the server.
    pub(super) fn address(&self) -> &str {
        &self.address
    }

    /// Returns the number of commands that are awaiting a reply.
    pub(super) fn in_flight(&self) -> usize {
        self.flights.len()
    }

    /// Returns whether a MOVED redirection is pending. The connection must not be given new commands until it
    /// has reconnected.
    pub(super) fn is_moving(&self) -> bool {
        self.moved.is_some()
    }

    /// Returns whether the output buffer holds any requests.
    pub(super) fn has_output(&self) -> bool {
        !self.output.bytes.is_empty()
    }

    /// Buffers the next command of `load`. The next [`flush`](Self::flush) writes it to the socket.
    pub(super) fn send(&mut self, load: &mut Load, since: Nanos) {
        let kind = load.append(&mut self.output.bytes);
        self.flights.push_back(Unanswered { flight: Flight { kind, since }, replies: load.replies(kind) });
    }

    /// Writes as much buffered output as the socket accepts without blocking.
    pub(super) fn flush(&mut self) -> Result<(), Lost> {
        self.output.write_to(&mut self.stream)
    }

    /// Reads the available replies, and returns the number of commands that they complete.
    ///
    /// For each completed command, calls `answered` with the command, the time and the reply. For a command
    /// with several replies, that reply is the earlier error if there was one, and otherwise the last reply.
    /// `ends` is true if the server has closed its side of the connection.
    pub(super) fn receive(
        &mut self,
        chunk: &mut [u8],
        clock: &Clock,
        ends: bool,
        mut answered: impl FnMut(Flight, Nanos, &[u8]),
    ) -> Result<usize, Lost> {
        let mut count = 0;
        loop {
            let length = match self.stream.read(chunk) {
                Ok(0) => return Err(Lost::Closed),
                Ok(length) => length,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(count),
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => return Err(error.into()),
            };
            let now = clock.now();
            self.replies.take(&chunk[..length], |reply| {
                let front = self.flights.front_mut().ok_or(Lost::Unasked)?;
                front.replies -= 1;
                if let Some(target) = moved_to(reply, &self.address) {
                    self.moved = Some(target);
                }
                if front.replies > 0 {
                    if matches!(reply, [b'-' | b'!', ..]) {
                        self.error.extend_from_slice(reply);
                    }
                    return Ok::<_, Lost>(());
                }
                answered(front.flight, now, if self.error.is_empty() { reply } else { &self.error });
                self.error.clear();
                self.flights.pop_front();
                count += 1;
                Ok(())
            })?;
            // A short read has drained the socket, so skip the extra read call: data that arrives later
            // triggers a new poll event.
            if length < chunk.len() && !ends && !self.stream.has_more() {
                return Ok(count);
            }
        }
    }

    /// Reconnects to the address of a pending MOVED redirection, once no command is in flight.
    pub(super) fn follow(&mut self, registry: &Registry, token: Token) -> Result<(), Lost> {
        let Some(target) = self.moved.as_ref().filter(|_| self.flights.is_empty()) else { return Ok(()) };
        registry.deregister(&mut self.stream.socket)?;
        *self = Self::open(&self.connector, target, registry, token)?;
        Ok(())
    }
}

/// Returns the address in a `-MOVED SLOT HOST:PORT` reply, or `None` for any other reply. An empty host means
/// the host of `here`, the server that replied.
pub(super) fn moved_to(reply: &[u8], here: &str) -> Option<String> {
    let text = std::str::from_utf8(reply.strip_prefix(b"-MOVED ")?).ok()?;
    let target = text.trim_end().split(' ').nth(1)?;
    let host = if target.rfind(':') == Some(0) { here.rsplit_once(':')?.0 } else { "" };
    Some(format!("{host}{target}")).filter(|target| target.to_socket_addrs().is_ok())
}

/// A buffer of requests that are waiting to be written to a socket.
#[derive(Debug, Default)]
struct Output {
    bytes: Vec<u8>,
    /// The number of leading bytes of `bytes` that have already been written.
    written: usize,
}

impl Output {
    /// Writes as much as `socket` accepts without blocking.
    fn write_to(&mut self, socket: &mut impl Write) -> Result<(), Lost> {
        while self.written < self.bytes.len() {
            match socket.write(&self.bytes[self.written..]) {
                Ok(0) => return Err(Lost::Closed),
                Ok(n) => self.written += n,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error.into()),
            }
        }
        // Drop the written prefix once it is more than half of the buffer. Otherwise the buffer would grow
        // without bound on a socket that never quite catches up. Moving the smaller half costs no more than
        // writing the larger half did.
        if self.written > self.bytes.len() / 2 {
            self.bytes.drain(..self.written);
            self.written = 0;
        }
        Ok(())
    }
}

/// Splits the bytes read from a socket into RESP replies. Copying is needed only when a reply spans several
/// reads.
#[derive(Debug, Default)]
struct Replies {
    /// The start of an incomplete reply, left over from earlier reads.
    rest: Vec<u8>,
}

impl Replies {
    /// Consumes newly read `bytes`, and calls `each` for every reply that is now complete.
    fn take<E: From<ReplyError>>(
        &mut self,
        bytes: &[u8],
        each: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        if self.rest.is_empty() {
            self.rest.extend_from_slice(split_all(bytes, each)?);
        } else {
            self.rest.extend_from_slice(bytes);
            let left = split_all(&self.rest, each)?.len();
            self.rest.drain(..self.rest.len() - left);
        }
        Ok(())
    }
}

/// Calls `each` for every complete reply in `bytes`, and returns the incomplete remainder.
fn split_all<E: From<ReplyError>>(
    mut bytes: &[u8],
    mut each: impl FnMut(&[u8]) -> Result<(), E>,
) -> Result<&[u8], E> {
    while let Some((reply, rest)) = reply_length(bytes)?.and_then(|length| bytes.split_at_checked(length)) {
        each(reply)?;
        bytes = rest;
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const REPLIES: [&[u8]; 6] = [
        b"+OK\r\n",
        b"$-1\r\n",
        b"$5\r\na\r\nbc\r\n",
        b"-MOVED 1 a:2\r\n",
        b"*2\r\n:1\r\n_\r\n",
        b"$0\r\n\r\n",
    ];

    fn found(pieces: &[&[u8]]) -> Vec<Vec<u8>> {
        let (mut replies, mut found) = (Replies::default(), Vec::new());
        for piece in pieces {
            let each = |reply: &[u8]| {
                found.push(reply.to_vec());
                Ok::<_, ReplyError>(())
            };
            replies.take(piece, each).unwrap();
        }
        assert!(replies.rest.is_empty());
        found
    }

    #[test]
    fn replies_are_parsed_at_any_read_boundary() {
        let bytes = REPLIES.concat();
        for first in 0..=bytes.len() {
            for second in first..=bytes.len() {
                let pieces = [&bytes[..first], &bytes[first..second], &bytes[second..]];
                assert_eq!(found(&pieces), REPLIES, "cut at {first} and {second}");
            }
        }
        let one_by_one: Vec<_> = bytes.chunks(1).collect();
        assert_eq!(found(&one_by_one), REPLIES);
    }

    /// A fake socket that alternates between accepting three bytes and returning `WouldBlock`.
    #[derive(Default)]
    struct Narrow {
        taken: Vec<u8>,
        full: bool,
    }

    impl Write for Narrow {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.full = !self.full;
            if !self.full {
                return Err(ErrorKind::WouldBlock.into());
            }
            let length = bytes.len().min(3);
            self.taken.extend_from_slice(&bytes[..length]);
            Ok(length)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn slow_socket_receives_all_bytes_and_output_buffer_stays_small() {
        let (mut output, mut socket, mut sent) = (Output::default(), Narrow::default(), Vec::new());
        output.bytes.extend_from_slice(b"0123456789");
        sent.extend_from_slice(b"0123456789");
        for message in (b'a'..=b'z').cycle().take(1000) {
            output.bytes.extend_from_slice(&[message; 3]);
            sent.extend_from_slice(&[message; 3]);
            output.write_to(&mut socket).unwrap();
            assert!(output.bytes.len() <= 40, "{}", output.bytes.len());
        }
        while !output.bytes.is_empty() {
            output.write_to(&mut socket).unwrap();
        }
        assert_eq!(socket.taken, sent);
    }

    #[test]
    fn malformed_reply_is_an_error_even_when_split_across_reads() {
        let mut replies = Replies::default();
        let each = |_: &[u8]| Ok::<_, ReplyError>(());
        assert_eq!(replies.take(b"$2\r", each), Ok(()));
        assert_eq!(replies.take(b"\nabc\r\n", each), Err(ReplyError::Malformed));
        assert_eq!(Replies::default().take(b"SSH-2.0\r\n", each), Err(ReplyError::Kind(b'S')));
    }

    #[test]
    fn only_a_well_formed_moved_error_is_parsed_as_a_redirection() {
        let here = "10.0.0.1:6379";
        let target = |reply: &str| moved_to(reply.as_bytes(), here);
        assert_eq!(target("-MOVED 3999 127.0.0.1:6381\r\n").as_deref(), Some("127.0.0.1:6381"));
        assert_eq!(target("-MOVED 3999 :6381\r\n").as_deref(), Some("10.0.0.1:6381"));
        for other in [
            "-MOVED\r\n",
            "-MOVED 3999 nowhere\r\n",
            "-ERR MOVED 1 127.0.0.1:1\r\n",
            "+MOVED 1 127.0.0.1:1\r\n",
        ] {
            assert_eq!(target(other), None, "{other}");
        }
    }
}
