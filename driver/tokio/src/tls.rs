//! The transport of a port with certificates.

use std::io;
use std::net::SocketAddr;

use quorate_core::raft::NodeId;
use quorate_handle::Tls;
use quorate_handle::internal::Exposure;
use quorate_handle::internal::connection::Security;
use tokio::net::TcpStream;

use crate::stream::Secured;
use crate::transport::{Tcp, Transport};

/// TCP with mutual TLS, which [`Tcp::with_tls`] returns.
///
/// Its streams are made for a node: each write must begin with the bytes that the previous write has not taken.
#[derive(Debug)]
pub struct TlsTcp {
    tcp: Tcp,
    security: Security,
}

impl Tcp {
    /// Uses TLS for all connections, and refuses those without it. Other nodes must show a certificate, and the clients of a
    /// [port for clients](crate::serve) need none.
    #[must_use]
    pub fn with_tls(self, tls: Tls) -> TlsTcp {
        TlsTcp { tcp: self, security: Security::Peers(tls) }
    }
}

impl TlsTcp {
    /// Returns the address that the listener is bound to.
    ///
    /// # Errors
    ///
    /// Returns the operating system's error.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.tcp.local_addr()
    }
}

impl Transport for TlsTcp {
    type Stream = Secured<TcpStream>;
    type Incoming = TcpStream;

    async fn dial(&self, peer: NodeId, address: &str) -> io::Result<Self::Stream> {
        Secured::open(self.tcp.dial(peer, address).await?, &self.security, Some(address)).await
    }

    fn check_own_address(&self, address: &str) -> io::Result<()> {
        self.security.check_address(address)
    }

    fn admit_clients(&mut self) {
        self.security = self.security.clone().for_door();
    }

    fn exposure(&self) -> Exposure {
        self.tcp.exposure().with_tls()
    }

    async fn accept(&self) -> io::Result<TcpStream> {
        self.tcp.accept().await
    }

    async fn handshake(&self, incoming: TcpStream) -> io::Result<Self::Stream> {
        Secured::open(self.tcp.handshake(incoming).await?, &self.security, None).await
    }
}
