//! How nodes connect to each other.

use std::io;
use std::net::SocketAddr;

use quorate_core::raft::NodeId;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, ToSocketAddrs};

/// Makes the byte streams between nodes: [`Tcp`], or your own with TLS, QUIC or a gRPC stream.
///
/// A stream must deliver its bytes in order, or end. The node does all the rest: framing, checksums,
/// heartbeats, timeouts and reconnecting. Each pair of nodes uses one stream, in both directions.
///
/// **The transport is what keeps strangers out.** A node checks that its peer belongs to the same cluster, but
/// that only prevents mistakes. Whoever can open a stream can read and change the state.
///
/// `tests/nodes/tls.rs` in this crate's source has a transport with mutual TLS.
pub trait Transport: Send + Sync + 'static {
    /// A connection to another node.
    type Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static;
    /// An incoming connection before its handshake.
    type Incoming: Send + 'static;

    /// Connects to `peer`. `address` is the text from the [`Config`](crate::Config) or from
    /// [`add_learner`](crate::Handle::add_learner), and means what the transport wants it to.
    ///
    /// After an error, or after three seconds, the node drops the future and tries again later.
    fn dial(&self, peer: NodeId, address: &str) -> impl Future<Output = io::Result<Self::Stream>> + Send;

    /// Waits for the next incoming connection. After an error, the node pauses and calls this again.
    fn accept(&self) -> impl Future<Output = io::Result<Self::Incoming>> + Send;

    /// Completes an incoming connection, within three seconds. Each handshake runs in a task of its own, so a
    /// slow peer delays no other.
    fn handshake(&self, incoming: Self::Incoming) -> impl Future<Output = io::Result<Self::Stream>> + Send;
}

/// Plain TCP, for a network that you trust. It neither encrypts nor authenticates.
///
/// Addresses are `host:port`. A host name is resolved again for each connection.
#[derive(Debug)]
pub struct Tcp(TcpListener);

impl Tcp {
    /// Listens for the other nodes at `address`.
    ///
    /// # Errors
    ///
    /// The address is in use, or is none of this machine.
    pub async fn bind(address: impl ToSocketAddrs) -> io::Result<Self> {
        TcpListener::bind(address).await.map(Self)
    }

    /// The address at which it listens. Useful after binding port 0.
    ///
    /// # Errors
    ///
    /// The error of the operating system.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

impl From<TcpListener> for Tcp {
    fn from(listener: TcpListener) -> Self {
        Self(listener)
    }
}

impl Transport for Tcp {
    type Stream = TcpStream;
    type Incoming = TcpStream;

    async fn dial(&self, _: NodeId, address: &str) -> io::Result<TcpStream> {
        self.handshake(TcpStream::connect(address).await?).await
    }

    async fn accept(&self) -> io::Result<TcpStream> {
        Ok(self.0.accept().await?.0)
    }

    async fn handshake(&self, stream: TcpStream) -> io::Result<TcpStream> {
        // The node batches its messages itself, and each round trip is part of a commit.
        stream.set_nodelay(true)?;
        Ok(stream)
    }
}
