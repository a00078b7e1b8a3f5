//! A connection between nodes with optional TLS, and the log lines that say why a connection was refused.
//!
//! The node's own warnings about connections are not enough for TLS. They come once a minute, so an earlier
//! "connection refused" would hide a bad certificate. And in TLS 1.3, a dialler learns only at its first read that its
//! certificate was refused, when the node already counts the link as open.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::IpAddr;
use std::{fmt, mem};

use quorate_files::Clock;
use quorate_tls::refusals::{RateLimit, is_refusal, refusal};
use quorate_tls::stream::Stream;

/// The other end of a connection.
#[derive(Debug)]
pub enum Remote {
    /// This node has dialled this `host:port`.
    Dialled(String),
    /// The port is left out, so that repeated attempts give the same log line.
    Accepted(IpAddr),
}

impl fmt::Display for Remote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Dialled(address) => write!(f, "to {address}"),
            Self::Accepted(ip) => write!(f, "from {ip}"),
        }
    }
}

/// A non-blocking socket with optional TLS. No bytes wait unseen within TLS: a read would block only if nothing is left
/// to decrypt, and bytes count as written only when the socket has them.
#[derive(Debug)]
pub struct Connection<S> {
    pub stream: Stream<S>,
    remote: Remote,
}

impl<S: Read + Write> Connection<S> {
    pub fn plain(socket: S, remote: Remote) -> Self {
        Self { stream: Stream::plain(socket), remote }
    }

    /// Completes the TLS handshake, if there is one. After `WouldBlock`, call this again when the socket is ready.
    pub fn handshake(&mut self) -> io::Result<()> {
        self.stream.handshake_unless_abandoned().map_err(|error| {
            self.name_remote(match (error.kind(), &self.remote) {
                (ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset, Remote::Dialled(_)) => {
                    refusal("it did not complete the handshake; does it use TLS?")
                }
                _ => error,
            })
        })
    }

    pub fn read(&mut self, space: &mut [u8]) -> io::Result<usize> {
        self.stream.read(space).map_err(|error| self.name_remote(error))
    }

    /// The next write must begin with the bytes that this write has not taken.
    pub fn write(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.stream.write_vectored(slices)
    }

    fn name_remote(&self, error: io::Error) -> io::Error {
        if is_refusal(&error) {
            refusal(format!("no TLS connection {}: {error}", self.remote))
        } else {
            error
        }
    }
}

/// Notices TLS in the first bytes of a link, which the node would take for the length of a frame.
#[derive(Debug, Default)]
pub struct FirstBytes {
    are_checked: bool,
}

impl FirstBytes {
    /// Takes the bytes of each read, and returns their number.
    pub fn check(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // These bytes begin an alert or a handshake. As a length, they exceed any first frame of a peer.
        if !mem::replace(&mut self.are_checked, true) && matches!(bytes, [0x15 | 0x16, 3, 1..=4, ..]) {
            return Err(refusal("a peer uses TLS, and this node does not: call with_tls at every node"));
        }
        Ok(bytes.len())
    }
}

/// Logs each distinct refusal once a minute.
#[derive(Debug)]
pub struct Refusals {
    limit: RateLimit,
    clock: Clock,
}

impl Default for Refusals {
    fn default() -> Self {
        Self { limit: RateLimit::default(), clock: Clock::start() }
    }
}

impl Refusals {
    /// Ignores an `error` of the network.
    pub fn log(&mut self, error: &io::Error) {
        if is_refusal(error)
            && let Some(line) = self.limit.admit(self.clock.mono(), &error.to_string())
        {
            tracing::warn!("{line}");
        }
    }
}
