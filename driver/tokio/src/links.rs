//! The streams between a node and its peers.
//!
//! The node's own task reads and writes the open streams, so frames never pass through a channel. That is cheap,
//! because a cluster has few connections, and polling an idle stream needs no system call. Only attempts to connect and
//! handshakes have tasks of their own, because they can spend a long time in the transport's code.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use quorate_core::node::LinkId;
use quorate_core::raft::NodeId;
use quorate_core::replica::StateMachine;
use quorate_handle::connection::{FirstBytes, Refusals};
use quorate_handle::driver::{Machine, Sockets};
use quorate_handle::streams;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::{AbortHandle, JoinSet};

use crate::Transport;

/// The delay before `accept` is called again after an error, such as too many open files.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

pub(crate) struct Links<T: Transport> {
    transport: Arc<T>,
    /// The future that accepts the next incoming connection, or `None` until the node listens.
    accepting: Option<Pin<Box<dyn Future<Output = T::Incoming> + Send>>>,
    connecting: JoinSet<(LinkId, io::Result<T::Stream>)>,
    attempts: BTreeMap<LinkId, AbortHandle>,
    open: BTreeMap<LinkId, Link<T::Stream>>,
    refusals: Refusals,
    /// Asks for another turn, in which a new future is polled for the first time.
    waker: Waker,
}

struct Link<T> {
    stream: T,
    first_bytes: FirstBytes,
    /// The number of bytes that the stream has taken but not flushed. Some streams, such as TLS, have a buffer.
    unflushed: Option<usize>,
}

impl<T: AsyncWrite + Unpin + 'static> Link<T> {
    /// Bytes count as written only when they are flushed, because the node may close the link right afterwards.
    fn poll_write(&mut self, cx: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        if let Some(tcp) = (&self.stream as &dyn std::any::Any).downcast_ref() {
            return crate::transport::poll_send(tcp, cx, slices);
        }
        if self.unflushed.is_none() {
            self.unflushed = Some(ready!(Pin::new(&mut self.stream).poll_write_vectored(cx, slices))?);
        }
        Pin::new(&mut self.stream).poll_flush(cx).map_ok(|()| self.unflushed.take().unwrap_or(0))
    }
}

fn or_would_block<T>(poll: Poll<io::Result<T>>) -> io::Result<T> {
    match poll {
        Poll::Ready(result) => result.map_err(io::Error::other),
        Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
    }
}

impl<T: Transport> Links<T> {
    pub(crate) fn new(transport: T, waker: Waker) -> Self {
        let (accepting, connecting, attempts, open, refusals) = Default::default();
        Self { transport: Arc::new(transport), accepting, connecting, attempts, open, refusals, waker }
    }

    fn begin(&mut self, link: LinkId, attempt: impl Future<Output = io::Result<T::Stream>> + Send + 'static) {
        self.attempts.insert(link, self.connecting.spawn(async move { (link, attempt.await) }));
        self.waker.wake_by_ref();
    }

    /// Passes the new connections and the bytes that have arrived to `machine`.
    pub(crate) fn read<S: StateMachine>(&mut self, cx: &mut Context<'_>, machine: &mut Machine<S>) {
        if let Some(Poll::Ready(incoming)) = self.accepting.as_mut().map(|it| it.as_mut().poll(cx)) {
            self.listen();
            if let Some(link) = machine.accept() {
                let transport = Arc::clone(&self.transport);
                self.begin(link, async move { transport.handshake(incoming).await });
            }
        }
        while !self.connecting.is_empty()
            && let Poll::Ready(Some(joined)) = self.connecting.poll_join_next(cx)
        {
            match joined {
                Ok((link, Ok(stream))) => {
                    self.open
                        .insert(link, Link { stream, first_bytes: FirstBytes::default(), unflushed: None });
                    machine.connected(link);
                }
                Ok((link, Err(error))) => {
                    self.refusals.log(&error);
                    machine.closed(link, error);
                }
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                Err(_) => {}
            }
        }
        for (&id, link) in &mut self.open {
            streams::read(machine, id, |space| {
                let mut space = ReadBuf::new(space);
                let poll = Pin::new(&mut link.stream).poll_read(cx, &mut space);
                or_would_block(poll.map(|read| {
                    let read = read.and_then(|()| link.first_bytes.check(space.filled()));
                    read.inspect_err(|error| self.refusals.log(error))
                }))
            });
        }
    }

    pub(crate) fn write<S: StateMachine>(&mut self, cx: &mut Context<'_>, machine: &mut Machine<S>) {
        for (&id, link) in &mut self.open {
            streams::write(machine, id, |slices| or_would_block(link.poll_write(cx, slices)));
        }
    }

    /// Drops all streams and attempts, and then the transport, whose port is free afterwards.
    pub(crate) async fn shut_down(mut self) {
        self.connecting.shutdown().await;
    }
}

impl<T: Transport> Sockets for Links<T> {
    fn listen(&mut self) {
        let transport = Arc::clone(&self.transport);
        self.accepting = Some(Box::pin(async move {
            loop {
                match transport.accept().await {
                    Ok(incoming) => return incoming,
                    Err(error) => tracing::warn!(%error, "cannot accept a connection"),
                }
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
        }));
        self.waker.wake_by_ref();
    }

    fn connect(&mut self, link: LinkId, peer: NodeId, address: String) {
        let transport = Arc::clone(&self.transport);
        self.begin(link, async move { transport.dial(peer, &address).await });
    }

    fn close(&mut self, link: LinkId) {
        self.attempts.remove(&link).inspect(AbortHandle::abort);
        if let Some(mut link) = self.open.remove(&link) {
            let _ = Pin::new(&mut link.stream).poll_shutdown(&mut Context::from_waker(Waker::noop()));
        }
    }
}
