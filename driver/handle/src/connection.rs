//! A connection with optional TLS, and the log lines that say why a connection was refused.
//!
//! The node's own warnings about connections are not enough for TLS. They come once a minute, so an earlier
//! "connection refused" would hide a bad certificate. And in TLS 1.3, a dialler learns only at its first read that its
//! certificate was refused, when the node already counts the link as open.

use std::fmt;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::IpAddr;

use quorate_core::internal::address::host;
use quorate_files::Clock;
use quorate_tls::internal::refusals::{RateLimit, is_refusal, refusal};
use quorate_tls::internal::stream::Stream;
use quorate_tls::internal::wire::Wire;

/// The other end of a connection.
#[derive(Debug)]
pub enum Remote {
    /// This node has dialled this `host:port`.
    Dialled(String),
    /// The port is left out, so that repeated attempts give the same log line. A transport of the user's has no IP
    /// address.
    Accepted(Option<IpAddr>),
}

impl fmt::Display for Remote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Dialled(address) => write!(f, "to {address}"),
            Self::Accepted(Some(ip)) => write!(f, "from {ip}"),
            Self::Accepted(None) => f.write_str("from a caller"),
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
    /// Both sides show the key of a secret.
    #[cfg(feature = "tls")]
    Secret(std::sync::Arc<quorate_tls::internal::secret::ForSecret>),
    /// Like the inner security, but a caller may also speak plain text. The node then decides whether to hear it.
    OrPlain(Box<Self>),
    /// Only this side shows a certificate.
    #[cfg(feature = "tls")]
    Door(crate::Tls),
    /// Only the other side shows a certificate.
    #[cfg(feature = "tls")]
    Client(std::sync::Arc<dyn quorate_tls::internal::wire::Tls>),
}

impl Security {
    pub const fn is_plain(&self) -> bool {
        matches!(self, Self::Plain)
    }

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
        match self {
            Self::OrPlain(inner) => inner.check_address(address),
            #[cfg(feature = "tls")]
            Self::Peers(tls) => tls.check_address(address),
            _ => Ok(()),
        }
    }

    /// Returns a connection whose handshake is still to be done.
    pub fn open<S: Read + Write>(&self, socket: S, remote: Remote) -> io::Result<Connection<S>> {
        let mut stream = Stream::plain(Peekable { socket, first: Vec::new() });
        let mut offered = self.wire(&remote).transpose()?;
        let may_be_plain = matches!((self, &remote), (Self::OrPlain(_), Remote::Accepted(_)));
        if let Some(wire) = offered.take_if(|_| !may_be_plain) {
            stream.secure(wire);
        }
        Ok(Connection { stream, remote, offered, lacks_credential: false })
    }

    fn wire(&self, remote: &Remote) -> Option<io::Result<Box<dyn Wire>>> {
        let host = if let Remote::Dialled(address) = remote { Some(host(address)) } else { None };
        match (self, host) {
            (Self::Plain, _) => None,
            (Self::OrPlain(inner), _) => inner.wire(remote),
            #[cfg(feature = "tls")]
            (Self::Peers(tls), Some(host)) => Some(tls.loaded(|it| it.dial.open(host))),
            #[cfg(feature = "tls")]
            (Self::Peers(tls), None) => Some(tls.loaded(|it| it.accept.open(""))),
            // A key is valid for every host, and an IP address makes rustls send no name.
            #[cfg(feature = "tls")]
            (Self::Secret(tls), Some(_)) => Some(tls.dial.open("0.0.0.0")),
            #[cfg(feature = "tls")]
            (Self::Secret(tls), None) => Some(tls.accept.open("")),
            #[cfg(feature = "tls")]
            (Self::Door(tls), _) => Some(tls.loaded(|it| it.accept_anyone.open(""))),
            #[cfg(feature = "tls")]
            (Self::Client(tls), host) => Some(tls.open(host.unwrap_or_default())),
        }
    }
}

/// Returns whether `bytes` begin an alert or a handshake of TLS. As a length, they exceed any first frame.
const fn begins_tls(bytes: &[u8]) -> bool {
    matches!(bytes, [0x15 | 0x16, 3, 1..=4, ..])
}

/// A socket whose first bytes can be looked at before they are read. Not every transport has `peek`.
#[derive(Debug)]
struct Peekable<S> {
    socket: S,
    first: Vec<u8>,
}

impl<S: Read> Peekable<S> {
    /// Returns enough bytes for [`begins_tls`]. After `WouldBlock`, call this again.
    fn peek(&mut self) -> io::Result<&[u8]> {
        let missing = 3 - self.first.len();
        if self.socket.by_ref().take(missing as u64).read_to_end(&mut self.first)? < missing {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        Ok(&self.first)
    }
}

impl<S: Read> Read for Peekable<S> {
    fn read(&mut self, space: &mut [u8]) -> io::Result<usize> {
        if self.first.is_empty() {
            return self.socket.read(space);
        }
        let len = self.first.as_slice().read(space)?;
        self.first.drain(..len);
        Ok(len)
    }
}

impl<S: Write> Write for Peekable<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.socket.write(bytes)
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.socket.write_vectored(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.socket.flush()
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
    stream: Stream<Peekable<S>>,
    remote: Remote,
    /// The TLS that this side uses if the caller's first bytes ask for it.
    offered: Option<Box<dyn Wire>>,
    lacks_credential: bool,
}

impl<S: Read + Write> Connection<S> {
    /// Completes the TLS handshake, if there is one. After `WouldBlock`, call this again when the socket is ready.
    pub fn handshake(&mut self) -> io::Result<()> {
        if self.offered.is_some() {
            self.lacks_credential = !begins_tls(self.stream.socket.peek()?);
            if let Some(wire) = self.offered.take().filter(|_| !self.lacks_credential) {
                self.stream.secure(wire);
            }
        }
        self.stream.handshake_unless_abandoned().map_err(|error| {
            self.name_remote(match (error.kind(), &self.remote) {
                (ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset, Remote::Dialled(_)) => {
                    refusal(UNFINISHED)
                }
                _ => error,
            })
        })
    }

    /// Returns whether the handshake has shown that the caller uses no TLS, although this side has offered it.
    pub const fn lacks_credential(&self) -> bool {
        self.lacks_credential
    }

    pub const fn socket(&mut self) -> &mut S {
        &mut self.stream.socket.socket
    }

    /// Ends TLS if the socket can take that, and returns the socket.
    pub fn finish(self) -> S {
        self.stream.finish().socket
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
pub const NODE_LACKS_TLS: &str =
    "a peer uses TLS, and this node does not: give every node the same Config::secret, or Config::tls";

impl FirstBytes {
    pub const fn new(advice: &'static str) -> Self {
        Self { advice: Some(advice) }
    }

    /// Takes the bytes of each read, and returns their number.
    pub fn check(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.advice.take().filter(|_| begins_tls(bytes)) {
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
