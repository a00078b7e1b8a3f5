//! Manages all connections ("links") between a node and its peers.
//!
//! The node's own task reads and writes the open streams, so frames never pass through a channel. This is cheap
//! because a cluster has few connections, and polling an idle connection needs no system call. Only connection
//! attempts and handshakes run in separate tasks, because they can spend a long time in the transport's code.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use std::{fmt, io};

use quorate_core::codec::frame::Frame;
use quorate_core::node::{Event, LinkId};
use quorate_core::raft::NodeId;
use quorate_core::replica::StateMachine;
use quorate_core::time::Micros;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::Transport;
use crate::link::{Ended, Link, Stage};

/// The maximum number of open connections plus pending handshakes. Further incoming connections are dropped.
const MAX_LINKS: usize = 256;

/// The limit on a connection's unsent output, in bytes, on top of two frames of the maximum size. A connection
/// that exceeds it is closed. Raft's flow control stays far below this limit, so reaching it means that the
/// peer has stopped reading.
const MAX_OUTPUT: usize = 64 << 20;

/// The timeout for connecting to a peer, and for the handshake of an incoming connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The delay before `accept` is retried after an error, such as too many open files.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

const GREETING_TIMEOUT: Micros = 5_000_000;
const CLOSING_TIMEOUT: Micros = 1_000_000;

/// The minimum interval between two logged warnings about the same unreachable peer.
const WARNING_INTERVAL: Micros = 60_000_000;

/// The result of establishing a connection: the peer that was dialled (`None` for an incoming connection), and
/// the stream or the error.
type Connected<T> = (Option<NodeId>, io::Result<<T as Transport>::Stream>);

pub(crate) struct Links<T: Transport> {
    transport: Arc<T>,
    /// The future that accepts the next incoming connection, or `None` until the node starts listening.
    accepting: Option<Pin<Box<dyn Future<Output = T::Incoming> + Send>>>,
    connecting: JoinSet<Connected<T>>,
    probes: JoinSet<()>,
    open: Vec<Link<T::Stream>>,
    last_id: LinkId,
    max_frame: usize,
    /// For each peer, when a failed connection was last logged. The key `None` stands for incoming connections.
    warned: BTreeMap<Option<NodeId>, Micros>,
}

impl<T: Transport> fmt::Debug for Links<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Links").field("open", &self.open.len()).finish_non_exhaustive()
    }
}

impl<T: Transport> Links<T> {
    pub(crate) fn new(transport: T, max_frame: usize) -> Self {
        Self {
            transport: Arc::new(transport),
            accepting: None,
            connecting: JoinSet::new(),
            probes: JoinSet::new(),
            open: Vec::new(),
            last_id: 0,
            max_frame,
            warned: BTreeMap::new(),
        }
    }

    pub(crate) const fn is_listening(&self) -> bool {
        self.accepting.is_some()
    }

    /// Starts accepting the next incoming connection. `read` polls the resulting future.
    pub(crate) fn listen(&mut self) {
        let transport = Arc::clone(&self.transport);
        self.accepting = Some(Box::pin(async move {
            loop {
                match transport.accept().await {
                    Ok(incoming) => return incoming,
                    Err(error) => tracing::warn!(%error, "cannot accept a connection"),
                }
                sleep(ACCEPT_BACKOFF).await;
            }
        }));
    }

    pub(crate) fn dial(&mut self, peer: NodeId, address: String) {
        let transport = Arc::clone(&self.transport);
        self.connect(Some(peer), async move { transport.dial(peer, &address).await });
    }

    /// Checks whether `peer` is reachable at `address` by opening a connection and dropping it. Sends the
    /// result to `caller`.
    pub(crate) fn probe(&mut self, peer: NodeId, address: String, caller: oneshot::Sender<bool>) {
        let transport = Arc::clone(&self.transport);
        while self.probes.try_join_next().is_some() {}
        self.probes.spawn(async move {
            let connected = timeout(CONNECT_TIMEOUT, transport.dial(peer, &address)).await;
            let _ = caller.send(matches!(connected, Ok(Ok(_))));
        });
    }

    fn connect(
        &mut self,
        dialled: Option<NodeId>,
        connecting: impl Future<Output = io::Result<T::Stream>> + Send + 'static,
    ) {
        self.connecting.spawn(async move {
            let result = timeout(CONNECT_TIMEOUT, connecting).await;
            (dialled, result.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())))
        });
    }

    /// Accepts new connections, and reads from all open connections into `events`. `now` may be up to a second
    /// out of date.
    pub(crate) fn read<S: StateMachine>(
        &mut self,
        cx: &mut Context<'_>,
        now: Micros,
        events: &mut Vec<Event<S>>,
    ) {
        if let Some(Poll::Ready(incoming)) = self.accepting.as_mut().map(|it| it.as_mut().poll(cx)) {
            self.listen();
            cx.waker().wake_by_ref();
            if self.open.len() + self.connecting.len() < MAX_LINKS {
                let transport = Arc::clone(&self.transport);
                self.connect(None, async move { transport.handshake(incoming).await });
            }
        }
        self.take_connected(cx, now, events);
        self.retain(events, |link, events| link.read(cx, events));
    }

    fn take_connected<S: StateMachine>(
        &mut self,
        cx: &mut Context<'_>,
        now: Micros,
        events: &mut Vec<Event<S>>,
    ) {
        while !self.connecting.is_empty()
            && let Poll::Ready(Some(joined)) = self.connecting.poll_join_next(cx)
        {
            match joined {
                Ok((dialled, Ok(stream))) => {
                    self.last_id += 1;
                    self.open.push(Link::new(self.last_id, stream, self.max_frame, now + GREETING_TIMEOUT));
                    self.warned.remove(&dialled);
                    events.push(Event::LinkOpened { link: self.last_id, dialled });
                }
                Ok((dialled, Err(error))) => {
                    self.warn(now, dialled, &error);
                    events.extend(dialled.map(|peer| Event::DialFailed { peer }));
                }
                // Propagate a panic of the transport. The node waits for the result of every connection
                // attempt, so it could not continue without this result.
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                Err(_) => {}
            }
        }
    }

    fn warn(&mut self, now: Micros, dialled: Option<NodeId>, error: &io::Error) {
        if self.warned.get(&dialled).is_some_and(|&at| now < at + WARNING_INTERVAL) {
            return;
        }
        self.warned.insert(dialled, now);
        match dialled {
            Some(peer) => tracing::warn!(%error, "cannot connect to node {peer}; trying again"),
            None => tracing::warn!(%error, "the handshake of an incoming connection has failed"),
        }
    }

    /// Queues a frame on the connection `id`. Drops the frame if that connection is closed or closing.
    pub(crate) fn send(&mut self, id: LinkId, frame: Frame) {
        if let Some(link) = self.find(id) {
            link.queue(frame);
        }
    }

    /// Closes the connection `id` once its queued output has been written.
    pub(crate) fn close(&mut self, id: LinkId, now: Micros) {
        if let Some(link) = self.find(id) {
            link.stage = Stage::Closing(now + CLOSING_TIMEOUT);
        }
    }

    fn find(&mut self, id: LinkId) -> Option<&mut Link<T::Stream>> {
        self.open.iter_mut().find(|link| link.id == id && !matches!(link.stage, Stage::Closing(_)))
    }

    /// Writes the queued frames of all connections. Closes any connection that has timed out or has too much
    /// unsent output.
    pub(crate) fn write<S: StateMachine>(
        &mut self,
        cx: &mut Context<'_>,
        now: Micros,
        events: &mut Vec<Event<S>>,
    ) {
        let max_output = MAX_OUTPUT.saturating_add(self.max_frame.saturating_mul(2));
        self.retain(events, |link, _| {
            link.write(cx)?;
            let is_late = matches!(link.stage, Stage::Greeting(by) | Stage::Closing(by) if by <= now);
            if is_late || link.output_bytes > max_output { Err(Ended(None)) } else { Ok(()) }
        });
    }

    /// Calls `work` for each connection. If `work` returns `Ended`, removes the connection and pushes a
    /// `LinkClosed` event.
    fn retain<S: StateMachine>(
        &mut self,
        events: &mut Vec<Event<S>>,
        mut work: impl FnMut(&mut Link<T::Stream>, &mut Vec<Event<S>>) -> Result<(), Ended>,
    ) {
        self.open.retain_mut(|link| {
            let Err(Ended(error)) = work(link, events) else { return true };
            events.push(Event::LinkClosed { link: link.id, error });
            false
        });
    }

    /// Closes all connections and aborts pending connection attempts. The transport is dropped before this
    /// returns, so its port is free again.
    pub(crate) async fn shut_down(mut self) {
        self.connecting.shutdown().await;
        self.probes.shutdown().await;
    }
}
