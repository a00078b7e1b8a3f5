//! The streams of a node, a door or a client.
//!
//! The machine's own task reads and writes the open streams, so frames never pass through a channel. Each stream has a
//! waker that names it, so that a turn polls only those that are ready. Only attempts to connect and handshakes have tasks
//! of their own, because they can spend a long time in the transport's code.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker, ready};
use std::time::Duration;

use quorate_core::node::LinkId;
use quorate_core::raft::NodeId;
use quorate_core::remote::Endpoint;
use quorate_handle::driver::Sockets;
use quorate_handle::internal::connection::{FirstBytes, Refusals, Security};
use quorate_handle::internal::streams;
use quorate_handle::internal::streams::Agenda;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::{AbortHandle, JoinSet};

use crate::Transport;
use crate::stream::{Secured, or_would_block};

/// The delay before `accept` is called again after an error, such as too many open files.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

pub(crate) struct Links<T: Transport> {
    transport: Arc<T>,
    /// What this side puts around the streams of the transport.
    security: Security,
    /// The future that accepts the next incoming connection, or `None` until the node listens.
    accepting: Option<Pin<Box<dyn Future<Output = T::Incoming> + Send>>>,
    connecting: JoinSet<(LinkId, io::Result<Secured<T::Stream>>)>,
    attempts: BTreeMap<LinkId, AbortHandle>,
    open: BTreeMap<LinkId, Link<Secured<T::Stream>>>,
    agenda: Agenda,
    woken: Arc<Woken>,
    /// The dials whose streams are open, and whose TLS handshakes have begun.
    reached: Arc<Woken>,
    refusals: Refusals,
    /// What to tell the user if the other side uses TLS, and this side does not.
    lacks_tls: &'static str,
}

/// The links whose streams have become ready, and the waker that asks for another turn.
struct Woken {
    links: Mutex<Vec<LinkId>>,
    task: Waker,
}

impl Woken {
    fn links(&self) -> MutexGuard<'_, Vec<LinkId>> {
        self.links.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct LinkWaker(LinkId, Arc<Woken>);

impl Wake for LinkWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.1.links().push(self.0);
        self.1.task.wake_by_ref();
    }
}

struct Link<T> {
    stream: T,
    waker: Waker,
    first_bytes: FirstBytes,
    /// The number of bytes that the stream has taken but not flushed. Some streams, such as TLS, have a buffer.
    unflushed: Option<usize>,
}

impl<T: AsyncWrite + Unpin + 'static> Link<T> {
    /// Bytes count as written only when they are flushed, because the node may close the link right afterwards.
    fn poll_write(&mut self, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let cx = &mut Context::from_waker(&self.waker);
        if self.unflushed.is_none() {
            self.unflushed = Some(ready!(Pin::new(&mut self.stream).poll_write_vectored(cx, slices))?);
        }
        Pin::new(&mut self.stream).poll_flush(cx).map_ok(|()| self.unflushed.take().unwrap_or(0))
    }
}

impl<T: Transport> Links<T> {
    pub(crate) fn new(transport: T, security: Security, lacks_tls: &'static str, task: Waker) -> Self {
        let (accepting, connecting, attempts, open, agenda, refusals) = Default::default();
        let [woken, reached] =
            [task.clone(), task].map(|task| Arc::new(Woken { links: Mutex::default(), task }));
        Self {
            transport: Arc::new(transport),
            security,
            accepting,
            connecting,
            attempts,
            open,
            agenda,
            woken,
            reached,
            refusals,
            lacks_tls,
        }
    }

    fn begin(
        &mut self,
        link: LinkId,
        attempt: impl Future<Output = io::Result<Secured<T::Stream>>> + Send + 'static,
    ) {
        self.attempts.insert(link, self.connecting.spawn(async move { (link, attempt.await) }));
        self.woken.task.wake_by_ref();
    }

    /// Passes the new connections and the bytes that have arrived to `machine`.
    pub(crate) fn read<E: Endpoint>(&mut self, cx: &mut Context<'_>, machine: &mut E) {
        for _ in 0..E::ACCEPTS_PER_STEP {
            let Some(Poll::Ready(incoming)) = self.accepting.as_mut().map(|it| it.as_mut().poll(cx)) else {
                break;
            };
            self.listen();
            if let Some(link) = machine.accept() {
                let (transport, security) = (Arc::clone(&self.transport), self.security.clone());
                self.begin(link, async move {
                    Secured::open(transport.handshake(incoming).await?, &security, None).await
                });
            }
        }
        if !self.connecting.is_empty() {
            self.reached.links().drain(..).for_each(|link| machine.reached(link));
        }
        while !self.connecting.is_empty()
            && let Poll::Ready(Some(joined)) = self.connecting.poll_join_next(cx)
        {
            match joined {
                Ok((link, Ok(stream))) => {
                    let waker = Arc::new(LinkWaker(link, Arc::clone(&self.woken))).into();
                    let first_bytes = FirstBytes::new(self.lacks_tls);
                    streams::connected(machine, link, stream.lacks_credential());
                    self.open.insert(link, Link { stream, waker, first_bytes, unflushed: None });
                    self.agenda.note_ready(link);
                }
                Ok((link, Err(error))) => {
                    self.refusals.log(&error);
                    streams::fail(machine, link, &error);
                }
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                Err(_) => {}
            }
        }
        self.woken.links().drain(..).for_each(|link| self.agenda.note_ready(link));
        self.agenda.read(|id| {
            let Some(link) = self.open.get_mut(&id) else { return false };
            streams::read(machine, id, |space| {
                let mut space = ReadBuf::new(space);
                let poll =
                    Pin::new(&mut link.stream).poll_read(&mut Context::from_waker(&link.waker), &mut space);
                or_would_block(poll.map(|read| {
                    let read = read.and_then(|()| link.first_bytes.check(space.filled()));
                    read.inspect_err(|error| self.refusals.log(error))
                }))
            })
        });
    }

    pub(crate) fn write(&mut self, machine: &mut impl Endpoint) {
        self.agenda.write(|id| {
            if let Some(link) = self.open.get_mut(&id) {
                streams::write(machine, id, |slices| or_would_block(link.poll_write(slices)));
            }
        });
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
        self.woken.task.wake_by_ref();
    }

    fn connect(&mut self, link: LinkId, peer: NodeId, address: String) {
        let (transport, security) = (Arc::clone(&self.transport), self.security.clone());
        let reached = Waker::from(Arc::new(LinkWaker(link, Arc::clone(&self.reached))));
        self.begin(link, async move {
            let stream = transport.dial(peer, &address).await?;
            reached.wake();
            Secured::open(stream, &security, Some(&address)).await
        });
    }

    fn flush(&mut self, link: LinkId) {
        self.agenda.note_output(link);
    }

    fn close(&mut self, link: LinkId) {
        self.attempts.remove(&link).inspect(AbortHandle::abort);
        if let Some(mut link) = self.open.remove(&link) {
            let _ = Pin::new(&mut link.stream).poll_shutdown(&mut Context::from_waker(Waker::noop()));
        }
    }
}
