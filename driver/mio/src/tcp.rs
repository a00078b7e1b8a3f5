//! The port of a node, and the blocking part of connecting to a peer.

use std::io::{self, IoSlice, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::time::Duration;

use quorate_handle::internal::Exposure;
use quorate_handle::internal::connection::Security;
use quorate_handle::internal::streams::{Rotation, SockRef};
use quorate_handle::internal::{port, streams};

/// The time after which a thread gives up one address, and so can end. The node has begun other attempts long before.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The port at which the other nodes reach a node, or at which it [serves](crate::serve) clients.
///
/// A port that other machines can reach is refused unless it has a credential: `Config::secret` or `Config::tls` for nodes,
/// and `with_tls` for clients with tokens. [`Config::insecure`](crate::Config::insecure) waives that.
///
/// The addresses of peers have the form `host:port`. A host name is resolved again for each connection.
#[derive(Debug)]
pub struct Tcp {
    pub(crate) listener: TcpListener,
    pub(crate) security: Security,
    /// Whether the port is the node's own. A listener that the program has passed in may outlive the node.
    pub(crate) is_own: bool,
}

impl Tcp {
    /// Binds a listener at `address`.
    ///
    /// # Errors
    ///
    /// The address is already in use, or does not belong to this machine.
    pub fn bind(address: impl ToSocketAddrs) -> io::Result<Self> {
        Ok(Self { is_own: true, ..port::open(address.to_socket_addrs()?)?.into() })
    }

    /// Uses TLS for all connections, and refuses those without it. Other nodes must show a certificate, and clients need
    /// none.
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn with_tls(self, tls: crate::Tls) -> Self {
        Self { security: Security::Peers(tls), ..self }
    }

    /// Returns the address that the listener is bound to, which tells the port after binding to port 0.
    ///
    /// # Errors
    ///
    /// Returns the operating system's error.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    pub(crate) fn exposure(&self) -> io::Result<Exposure> {
        Ok(Exposure::Tcp { address: self.local_addr()?, has_tls: !self.security.is_plain() })
    }
}

impl From<TcpListener> for Tcp {
    fn from(listener: TcpListener) -> Self {
        Self { listener, security: Security::Plain, is_own: false }
    }
}

/// A connection whose writes raise no signal.
pub(crate) struct Stream(pub(crate) mio::net::TcpStream);

impl Read for Stream {
    fn read(&mut self, space: &mut [u8]) -> io::Result<usize> {
        self.0.read(space)
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_io(|| streams::send(&SockRef::from(&self.0), slices))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Resolves `address`, and tries its IP addresses in turn. This blocks.
pub(crate) fn dial(address: &str, rotation: &Rotation) -> io::Result<mio::net::TcpStream> {
    let none = Err(io::Error::new(io::ErrorKind::NotFound, "the name has no address"));
    let all = rotation.order(address, address.to_socket_addrs()?);
    let stream = all
        .iter()
        .fold(none, |found, at| found.or_else(|_| TcpStream::connect_timeout(at, CONNECT_TIMEOUT)))?;
    stream.set_nonblocking(true)?;
    Ok(mio::net::TcpStream::from_std(stream))
}
