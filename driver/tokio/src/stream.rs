//! Runs the non-blocking connection of `quorate-mio`, with its optional TLS, on any stream of tokio.

use std::any::Any;
use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use quorate_handle::internal::connection::{Connection, Remote, Security};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// A stream of tokio as a non-blocking socket. After `WouldBlock`, it wakes `waker` when it is ready.
#[derive(Debug)]
struct Socket<T> {
    stream: T,
    waker: Waker,
    is_handshaking: bool,
}

fn as_tcp(stream: &dyn Any) -> Option<&TcpStream> {
    stream.downcast_ref()
}

/// Turns the poll of a stream into the result of a non-blocking socket.
pub(crate) fn or_would_block<T>(poll: Poll<io::Result<T>>) -> io::Result<T> {
    match poll {
        // These kinds would make the caller try again, although the stream has failed.
        Poll::Ready(Err(error)) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
            Err(io::Error::other(error))
        }
        Poll::Ready(result) => result,
        Poll::Pending => Err(ErrorKind::WouldBlock.into()),
    }
}

impl<T: AsyncRead + Unpin + 'static> Read for Socket<T> {
    fn read(&mut self, space: &mut [u8]) -> io::Result<usize> {
        // After a short `poll_read`, tokio takes the socket for empty until its next poll of the system. The
        // handshake would then miss that its caller has already closed the connection.
        if let Some(tcp) = as_tcp(&self.stream).filter(|_| self.is_handshaking) {
            match tcp.try_read(space) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                result => return result,
            }
        }
        let (mut space, cx) = (ReadBuf::new(space), &mut Context::from_waker(&self.waker));
        or_would_block(Pin::new(&mut self.stream).poll_read(cx, &mut space)).map(|()| space.filled().len())
    }
}

impl<T: AsyncWrite + Unpin + 'static> Write for Socket<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let cx = &mut Context::from_waker(&self.waker);
        or_would_block(match as_tcp(&self.stream) {
            Some(tcp) => crate::transport::poll_send(tcp, cx, slices),
            None => Pin::new(&mut self.stream).poll_write_vectored(cx, slices),
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A stream with optional TLS. Each write must begin with the bytes that the previous write has not taken.
#[derive(Debug)]
pub struct Secured<T>(Connection<Socket<T>>);

impl<T: AsyncRead + AsyncWrite + Unpin + 'static> Secured<T> {
    /// Performs the handshake that `security` asks for, if any. `dialled` is `None` for an accepted stream.
    pub(crate) async fn open(stream: T, security: &Security, dialled: Option<&str>) -> io::Result<Self> {
        let remote = match dialled {
            Some(address) => Remote::Dialled(address.into()),
            None => Remote::Accepted(as_tcp(&stream).and_then(|it| it.peer_addr().ok()).map(|it| it.ip())),
        };
        let socket = Socket { stream, waker: Waker::noop().clone(), is_handshaking: true };
        let mut secured = Self(security.open(socket, remote)?);
        if !security.is_plain() {
            poll_fn(|cx| {
                let handshake = secured.poll(cx, Connection::handshake)?;
                // A stream with a buffer of its own would otherwise keep the last message of this side.
                ready!(Pin::new(&mut secured).poll_flush(cx))?;
                handshake.map(io::Result::Ok)
            })
            .await?;
        }
        secured.0.socket().is_handshaking = false;
        Ok(secured)
    }

    /// Returns whether the caller has used no TLS, although this side has offered it.
    pub(crate) const fn lacks_credential(&self) -> bool {
        self.0.lacks_credential()
    }

    fn poll<R>(
        &mut self,
        cx: &Context<'_>,
        attempt: impl FnOnce(&mut Connection<Socket<T>>) -> io::Result<R>,
    ) -> Poll<io::Result<R>> {
        self.0.socket().waker.clone_from(cx.waker());
        match attempt(&mut self.0) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Poll::Pending,
            result => Poll::Ready(result),
        }
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin + 'static> AsyncRead for Secured<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        space: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll(cx, |it| it.read(space.initialize_unfilled())).map_ok(|len| space.advance(len))
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin + 'static> AsyncWrite for Secured<T> {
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

    /// Bytes that were reported as written have left TLS, so only the stream below can hold any.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.socket().stream).poll_flush(cx)
    }

    /// Sends no `close_notify`, because a node detects a truncated frame by itself.
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.socket().stream).poll_shutdown(cx)
    }
}
