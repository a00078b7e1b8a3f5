//! The `Transport` trait, through which nodes open connections to each other, and its implementation for plain
//! TCP.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::sync::OnceLock;
use std::task::{Context, Poll, ready};

use quorate_core::raft::NodeId;
use quorate_handle::driver::on_thread;
use quorate_handle::internal::Exposure;
use quorate_handle::internal::streams::{Port, Rotation, SockRef};
use quorate_handle::internal::{port, streams};
use tokio::io::{AsyncRead, AsyncWrite, Interest};
use tokio::net::{TcpListener, TcpStream, ToSocketAddrs};

/// Opens the byte streams between nodes. Use [`Tcp`], or implement this trait for QUIC or a gRPC stream.
///
/// A stream must deliver its bytes in order, or fail. The node handles everything else: framing, checksums,
/// heartbeats, timeouts and reconnecting. Each pair of nodes uses one stream for both directions.
///
/// **The transport is responsible for authentication,** unless the node has `Config::secret` or `Config::tls`, which put
/// TLS around any transport. Otherwise anyone who can open a stream can read and change the state.
///
/// A node cannot tell how far your transport reaches. It takes itself for a test if all its peers are on loopback, or if its
/// disk is a [`MemoryDisk`](crate::memory::Disk). Any other new cluster waits for
/// [`Handle::found`](quorate_handle::Handle::found).
pub trait Transport: Send + Sync + 'static {
    /// A connection to another node.
    type Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static;
    /// An incoming connection before its handshake.
    type Incoming: Send + 'static;

    /// Connects to `peer`. `address` is the string from the [`Config`](crate::Config) or from
    /// [`add_learner`](crate::Handle::add_learner), and the transport is free to interpret it. `peer` is 0 for
    /// the addresses of a [client](crate::connect_over).
    ///
    /// The node calls this again after an error, and also if a second passes without a result. It drops the future when
    /// another attempt has succeeded, or after 20 seconds.
    fn dial(&self, peer: NodeId, address: &str) -> impl Future<Output = io::Result<Self::Stream>> + Send;

    /// Waits for the next incoming connection. After an error, the node calls this again following a short
    /// delay.
    fn accept(&self) -> impl Future<Output = io::Result<Self::Incoming>> + Send;

    /// Performs the handshake of an incoming connection, with a timeout of three seconds. Each handshake runs
    /// in its own task, so a slow peer does not delay the others.
    fn handshake(&self, incoming: Self::Incoming) -> impl Future<Output = io::Result<Self::Stream>> + Send;

    /// Checks at the start that other nodes can dial this node at `address`, as far as the transport can tell without the
    /// network. For example, a certificate must be valid for the host.
    ///
    /// # Errors
    ///
    /// After an error, a node of a [named cluster](crate::Config::cluster) does not start, and any other node warns.
    fn check_own_address(&self, address: &str) -> io::Result<()> {
        _ = address;
        Ok(())
    }

    /// Tells the transport that it is a [port for clients](crate::serve), which show a token and have no certificate of a
    /// member. This is called before the first `accept`.
    fn admit_clients(&mut self) {}

    /// Returns who can reach a transport of this crate.
    #[doc(hidden)]
    fn exposure(&self) -> Exposure {
        Exposure::Unknown
    }
}

/// The transport over TCP.
///
/// A port that other machines can reach is refused unless it has a credential: `Config::secret` or `Config::tls` for nodes,
/// and `with_tls` for clients with tokens. [`Config::insecure`](crate::Config::insecure) waives that.
///
/// Addresses have the form `host:port`. A host name is resolved again for each connection.
#[derive(Debug)]
pub struct Tcp {
    listener: TcpListener,
    rotation: Rotation,
    /// Filled when a node begins to accept. `None` for a listener that the program has passed in, which may outlive the node.
    port: Option<OnceLock<Option<Port>>>,
}

impl Tcp {
    /// Binds a listener at `address`, to which the other nodes connect.
    ///
    /// # Errors
    ///
    /// The address is already in use, or does not belong to this machine.
    pub async fn bind(address: impl ToSocketAddrs) -> io::Result<Self> {
        let listener = TcpListener::from_std(port::open(tokio::net::lookup_host(address).await?)?)?;
        Ok(Self { port: Some(OnceLock::new()), ..listener.into() })
    }

    /// Returns the address that the listener is bound to. Useful after binding to port 0.
    ///
    /// # Errors
    ///
    /// Returns the operating system's error.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

impl From<TcpListener> for Tcp {
    fn from(listener: TcpListener) -> Self {
        Self { listener, rotation: Rotation::default(), port: None }
    }
}

impl Transport for Tcp {
    type Stream = TcpStream;
    type Incoming = TcpStream;

    async fn dial(&self, _: NodeId, address: &str) -> io::Result<TcpStream> {
        dial(address, &self.rotation).await
    }

    async fn accept(&self) -> io::Result<TcpStream> {
        if let Some(port) = &self.port {
            port.get_or_init(|| Port::of(&SockRef::from(&self.listener)).ok());
        }
        Ok(self.listener.accept().await?.0)
    }

    async fn handshake(&self, stream: TcpStream) -> io::Result<TcpStream> {
        without_delay(stream)
    }

    fn exposure(&self) -> Exposure {
        // A port whose address is unknown may be at any address.
        let address = self.local_addr().unwrap_or(([0; 4], 0).into());
        Exposure::Tcp { address, has_tls: false }
    }
}

/// Disables Nagle's algorithm. Messages are batched already, and any added delay would increase the commit latency.
fn without_delay(stream: TcpStream) -> io::Result<TcpStream> {
    stream.set_nodelay(true)?;
    Ok(stream)
}

pub(crate) async fn dial(address: &str, rotation: &Rotation) -> io::Result<TcpStream> {
    let addresses = if let Ok(numeric) = address.parse() {
        vec![numeric]
    } else {
        let name = address.to_owned();
        let resolve = move || std::net::ToSocketAddrs::to_socket_addrs(&name);
        rotation.order(address, on_thread::<crate::Tokio, _>("quorate-dial", resolve).await?)
    };
    without_delay(TcpStream::connect(&addresses[..]).await?)
}

/// Like `poll_write_vectored`, but raises no SIGPIPE.
pub(crate) fn poll_send(
    tcp: &TcpStream,
    cx: &mut Context<'_>,
    slices: &[IoSlice<'_>],
) -> Poll<io::Result<usize>> {
    loop {
        ready!(tcp.poll_write_ready(cx))?;
        match tcp.try_io(Interest::WRITABLE, || streams::send(&SockRef::from(tcp), slices)) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            result => return Poll::Ready(result),
        }
    }
}
