//! The transport with mutual TLS. It runs the same non-blocking connection as `quorate-mio` on tokio's sockets.

use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use quorate_core::raft::NodeId;
use quorate_handle::Tls;
use quorate_handle::connection::{Connection, Remote, Security};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::transport::{Tcp, Transport};

/// TCP with mutual TLS, which [`Tcp::with_tls`] returns.
///
/// Its streams are made for a node: each write must begin with the bytes that the previous write has not taken.
#[derive(Debug)]
pub struct TlsTcp(Secured<Tcp>);

impl Tcp {
    /// Uses TLS for all connections, and refuses those without it. Other nodes must show a certificate, and the clients of a
    /// [port for clients](crate::serve) need none. Needs the feature `tls`.
    #[must_use]
    pub fn with_tls(self, tls: Tls) -> TlsTcp {
        TlsTcp(Secured { inner: self, security: Security::Peers(tls) })
    }
}

impl TlsTcp {
    /// Returns the address that the listener is bound to.
    ///
    /// # Errors
    ///
    /// Returns the operating system's error.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.inner.local_addr()
    }
}

impl Transport for TlsTcp {
    type Stream = TlsStream;
    type Incoming = TcpStream;

    async fn dial(&self, peer: NodeId, address: &str) -> io::Result<TlsStream> {
        self.0.dial(peer, address).await
    }

    fn check_own_address(&self, address: &str) -> io::Result<()> {
        self.0.security.check_address(address)
    }

    fn admit_clients(&mut self) {
        self.0.security = self.0.security.clone().for_door();
    }

    async fn accept(&self) -> io::Result<TcpStream> {
        self.0.accept().await
    }

    async fn handshake(&self, incoming: TcpStream) -> io::Result<TlsStream> {
        self.0.handshake(incoming).await
    }
}

/// TLS on the TCP of a node or a client.
#[derive(Debug)]
pub(crate) struct Secured<T> {
    pub(crate) inner: T,
    pub(crate) security: Security,
}

impl<T: Sync> Secured<T> {
    async fn secure(&self, tcp: TcpStream, remote: Remote) -> io::Result<TlsStream> {
        let socket = Socket { tcp, waker: Waker::noop().clone(), is_handshaking: true };
        let mut stream = TlsStream(self.security.open(socket, remote)?);
        poll_fn(|cx| stream.poll(cx, Connection::handshake)).await?;
        stream.0.stream.socket.is_handshaking = false;
        Ok(stream)
    }
}

impl<T: Transport<Stream = TcpStream, Incoming = TcpStream>> Transport for Secured<T> {
    type Stream = TlsStream;
    type Incoming = TcpStream;

    async fn dial(&self, peer: NodeId, address: &str) -> io::Result<TlsStream> {
        self.secure(self.inner.dial(peer, address).await?, Remote::Dialled(address.into())).await
    }

    async fn accept(&self) -> io::Result<TcpStream> {
        self.inner.accept().await
    }

    async fn handshake(&self, incoming: TcpStream) -> io::Result<TlsStream> {
        let remote = Remote::Accepted(incoming.peer_addr()?.ip());
        self.secure(self.inner.handshake(incoming).await?, remote).await
    }
}

/// A socket of tokio as a non-blocking socket. After `WouldBlock`, it wakes `waker` when it is ready.
#[derive(Debug)]
struct Socket {
    tcp: TcpStream,
    waker: Waker,
    is_handshaking: bool,
}

impl Socket {
    fn attempt<T>(
        &mut self,
        poll: impl FnOnce(Pin<&mut TcpStream>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> io::Result<T> {
        match poll(Pin::new(&mut self.tcp), &mut Context::from_waker(&self.waker)) {
            Poll::Ready(result) => result,
            Poll::Pending => Err(ErrorKind::WouldBlock.into()),
        }
    }
}

impl Read for Socket {
    fn read(&mut self, space: &mut [u8]) -> io::Result<usize> {
        // After a short `poll_read`, tokio takes the socket for empty until its next poll of the system. The
        // handshake would then miss that its caller has already closed the connection.
        if self.is_handshaking {
            match self.tcp.try_read(space) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                result => return result,
            }
        }
        let mut space = ReadBuf::new(space);
        self.attempt(|tcp, cx| tcp.poll_read(cx, &mut space)).map(|()| space.filled().len())
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.attempt(|tcp, cx| crate::transport::poll_send(&tcp, cx, slices))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A connection of [`TlsTcp`].
#[derive(Debug)]
pub struct TlsStream(Connection<Socket>);

impl TlsStream {
    fn poll<T>(
        &mut self,
        cx: &Context<'_>,
        attempt: impl FnOnce(&mut Connection<Socket>) -> io::Result<T>,
    ) -> Poll<io::Result<T>> {
        self.0.stream.socket.waker.clone_from(cx.waker());
        match attempt(&mut self.0) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Poll::Pending,
            result => Poll::Ready(result),
        }
    }
}

impl AsyncRead for TlsStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        space: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll(cx, |it| it.read(space.initialize_unfilled())).map_ok(|len| space.advance(len))
    }
}

impl AsyncWrite for TlsStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll(cx, |it| it.write(slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Bytes that were reported as written are already in the socket.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// Sends no `close_notify`, because a node detects a truncated frame by itself.
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.stream.socket.tcp).poll_shutdown(cx)
    }
}
