//! A connection with optional TLS, and the log lines that say why a connection was refused.
//!
//! The node's own warnings about connections are not enough for TLS. They come once a minute, so an earlier
//! "connection refused" would hide a bad certificate. And in TLS 1.3, a dialler learns only at its first read that its
//! certificate was refused, when the node already counts the link as open.

use std::fmt;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::IpAddr;

use quorate_files::Clock;
use quorate_tls::refusals::{RateLimit, is_refusal, refusal};
use quorate_tls::stream::Stream;
use quorate_tls::wire::{Wire, host};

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

/// How the connections of a port or a client are secured.
#[derive(Debug, Clone, Default)]
pub enum Security {
    #[default]
    Plain,
    /// Both sides show a certificate.
    #[cfg(feature = "tls")]
    Peers(crate::Tls),
    /// Only this side shows a certificate.
    #[cfg(feature = "tls")]
    Door(crate::Tls),
    /// Only the other side shows a certificate.
    #[cfg(feature = "tls")]
    Client(std::sync::Arc<dyn quorate_tls::wire::Tls>),
}

impl Security {
    /// Returns the security of the same port if it serves clients, which have no certificates.
    pub fn for_door(self) -> Self {
        match self {
            #[cfg(feature = "tls")]
            Self::Peers(tls) => Self::Door(tls),
            other => other,
        }
    }

    /// Fails unless the nodes that dial `address` would accept this node.
    pub fn check_address(&self, address: &str) -> io::Result<()> {
        _ = address;
        match self {
            #[cfg(feature = "tls")]
            Self::Peers(tls) => tls.check_address(address),
            _ => Ok(()),
        }
    }

    /// Returns a connection whose handshake is still to be done.
    pub fn open<S: Read + Write>(&self, socket: S, remote: Remote) -> io::Result<Connection<S>> {
        let host = if let Remote::Dialled(address) = &remote { host(address) } else { "" };
        _ = host;
        let wire: Option<io::Result<Box<dyn Wire>>> = match self {
            Self::Plain => None,
            #[cfg(feature = "tls")]
            Self::Peers(tls) if matches!(remote, Remote::Dialled(_)) => {
                Some(tls.loaded(|it| it.dial.open(host)))
            }
            #[cfg(feature = "tls")]
            Self::Peers(tls) => Some(tls.loaded(|it| it.accept.open(host))),
            #[cfg(feature = "tls")]
            Self::Door(tls) => Some(tls.loaded(|it| it.accept_anyone.open(host))),
            #[cfg(feature = "tls")]
            Self::Client(tls) => Some(tls.open(host)),
        };
        let mut stream = Stream::plain(socket);
        if let Some(wire) = wire {
            stream.secure(wire?);
        }
        Ok(Connection { stream, remote })
    }
}

/// What a dialler is told if the other side leaves during the handshake, as a node also does when it crashes.
const UNFINISHED: &str = "it did not complete the handshake; does it use TLS?";

/// Returns whether the next connection would probably end with the same `error`.
pub(crate) fn is_lasting(error: &io::Error) -> bool {
    is_refusal(error) && !error.to_string().ends_with(UNFINISHED)
}

/// A non-blocking socket with optional TLS. No bytes wait unseen within TLS: a read would block only if nothing is left
/// to decrypt, and bytes count as written only when the socket has them.
#[derive(Debug)]
pub struct Connection<S> {
    pub stream: Stream<S>,
    remote: Remote,
}

impl<S: Read + Write> Connection<S> {
    /// Completes the TLS handshake, if there is one. After `WouldBlock`, call this again when the socket is ready.
    pub fn handshake(&mut self) -> io::Result<()> {
        self.stream.handshake_unless_abandoned().map_err(|error| {
            self.name_remote(match (error.kind(), &self.remote) {
                (ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset, Remote::Dialled(_)) => {
                    refusal(UNFINISHED)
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
#[derive(Debug)]
pub struct FirstBytes {
    /// What to tell the user, until the bytes are checked.
    advice: Option<&'static str>,
}

/// The advice for a node that lacks TLS while a peer uses it.
pub const NODE_LACKS_TLS: &str = "a peer uses TLS, and this node does not: call with_tls at every node";

impl FirstBytes {
    pub const fn new(advice: &'static str) -> Self {
        Self { advice: Some(advice) }
    }

    /// Takes the bytes of each read, and returns their number.
    pub fn check(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // These bytes begin an alert or a handshake. As a length, they exceed any first frame.
        match self.advice.take().filter(|_| matches!(bytes, [0x15 | 0x16, 3, 1..=4, ..])) {
            Some(advice) => Err(refusal(advice)),
            None => Ok(bytes.len()),
        }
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
