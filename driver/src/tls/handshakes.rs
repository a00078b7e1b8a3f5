//! Performs TLS handshakes outside the event loop. Every new connection on a port with TLS first goes to a
//! separate thread, which detects whether it uses TLS or plaintext, and completes the handshake.
//!
//! A handshake costs as much as hundreds of commands, and after a failover thousands of clients connect at
//! once. The event loop does none of this work, and never has to serve a refused connection. Clients and peers
//! have one thread each, so that a peer never waits behind clients. A caller that has given up while it waited
//! costs no handshake, or clients that time out and call again would keep the thread from ever catching up.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::thread;
use std::time::Duration;

use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token, Waker};
use quorate::internal::peer::{PeerMessage, Severity};
use quorate::raft::NodeId;
use quorate::time::Micros;

use super::refusals::Refusals;
use super::{Port, Side, Stream, is_refusal, refusal};
use crate::os::clock::Clock;
use crate::os::stderr::Stderr;
use crate::os::wakeup::Wakeup;

/// The number of pending connections that may exceed the limit while the handshake thread has yet to drop the
/// same number of older connections.
const OVERFLOW: usize = 32;

/// The maximum bytes that are read and discarded from a refused connection. Closing a socket with unread input
/// would reset it, and the other side could lose the error message.
const DISCARDED: usize = 1 << 20;

const WAKER: Token = Token(0);

impl Side {
    /// Returns the time within which a new connection must complete its handshake, in microseconds.
    const fn timeout(self) -> Micros {
        match self {
            Self::Clients => 10_000_000,
            Self::Peers => 2_000_000,
        }
    }

    /// Returns the error message for a plaintext connection to a port that requires TLS, encoded in that port's
    /// protocol.
    fn tls_only(self) -> Vec<u8> {
        match self {
            Self::Clients => b"-ERR this port speaks TLS only\r\n".to_vec(),
            Self::Peers => {
                let text = "this port speaks TLS only: give --peer-tls-cert-file, with --peer-tls-mode dial or require";
                let refuse = PeerMessage::Refuse { text: text.into(), severity: Severity::Retry };
                refuse.seal(|_| bytes::Bytes::new()).0.concat()
            }
        }
    }
}

/// A connection that the handshake thread returns to the event loop.
#[derive(Debug)]
pub(crate) struct Finished {
    /// The established stream, or `None` if the connection was refused or has closed.
    pub(crate) stream: Option<Stream>,
    pub(crate) address: SocketAddr,
    /// The id of the peer, if this is an outgoing connection.
    pub(crate) dialled: Option<NodeId>,
    /// Whether this counts as a failed handshake: the connection was rejected after TLS or a refusal had begun,
    /// as opposed to closing in silence.
    has_failed: bool,
}

/// The event loop's handle to a handshake thread. The thread starts with the first connection, and ends when
/// this value is dropped.
#[derive(Debug)]
pub(crate) struct Handshakes {
    /// The current TLS configuration of the port.
    pub(crate) port: Port,
    side: Side,
    wakeup: Arc<Wakeup>,
    refusals: Refusals,
    clock: Clock,
    thread: Option<Channels>,
    /// The number of connections that the handshake thread has not returned yet.
    in_progress: usize,
    /// The number of handshakes that have failed since startup.
    pub(crate) failures: u64,
}

#[derive(Debug)]
struct Channels {
    /// Sends each new connection to the handshake thread, with the current limit on pending connections.
    arrivals: Sender<(Pending, usize)>,
    finished: Receiver<Finished>,
    waker: Arc<Waker>,
}

impl Handshakes {
    pub(crate) fn new(side: Side, wakeup: Arc<Wakeup>, stderr: Stderr) -> Self {
        Self {
            port: Port::default(),
            side,
            wakeup,
            refusals: Refusals::new(stderr),
            clock: Clock::start(),
            thread: None,
            in_progress: 0,
            failures: 0,
        }
    }

    /// Passes an accepted connection to the handshake thread. If more than `room` connections are pending, the
    /// thread drops the oldest.
    pub(crate) fn accept(&mut self, socket: TcpStream, address: SocketAddr, room: usize) -> io::Result<()> {
        if self.in_progress >= room + OVERFLOW {
            return Ok(());
        }
        let stage = Stage::Silent(self.port.clone());
        self.submit(Pending { stream: Stream::plain(socket), address, dialled: None, stage }, room)
    }

    /// Passes an outgoing connection to the handshake thread. The certificate of `peer` must be valid for
    /// `host`.
    pub(crate) fn dial(&mut self, mut stream: Stream, peer: NodeId, host: &str) -> io::Result<()> {
        stream.secure(self.port.dial.as_ref().ok_or(ErrorKind::Unsupported)?.open(host)?);
        let address = stream.socket.peer_addr()?;
        self.submit(Pending { stream, address, dialled: Some(peer), stage: Stage::Handshake }, usize::MAX)
    }

    /// Returns the next connection that the handshake thread has finished, if any. The thread wakes the event
    /// loop for each.
    pub(crate) fn try_next(&mut self) -> Option<Finished> {
        let mut done = self.thread.as_ref()?.finished.try_recv().ok()?;
        self.in_progress -= 1;
        self.failures += u64::from(done.has_failed);
        // Drop a plaintext connection if a reload has made TLS mandatory while the connection was pending.
        done.stream.take_if(|stream| self.port.requires_tls && !stream.is_tls());
        Some(done)
    }

    /// Logs a warning about a failed or closed connection, unless the same line was logged recently.
    pub(crate) fn log(&mut self, line: &str) {
        self.refusals.log(self.clock.mono(), line);
    }

    pub(crate) fn stderr(&self) -> &Stderr {
        &self.refusals.stderr
    }

    fn submit(&mut self, pending: Pending, room: usize) -> io::Result<()> {
        let thread = self.thread.take().map_or_else(|| self.start(), Ok)?;
        let thread = self.thread.insert(thread);
        thread
            .arrivals
            .send((pending, room))
            .map_err(|_| io::Error::other("the thread for handshakes has ended"))?;
        self.in_progress += 1;
        thread.waker.wake()
    }

    fn start(&self) -> io::Result<Channels> {
        let poll = Poll::new()?;
        let waker = Arc::new(Waker::new(poll.registry(), WAKER)?);
        let ((arrivals, arrived), (results, finished)) = (channel(), channel());
        let worker = Worker {
            poll,
            _waker: Arc::clone(&waker),
            side: self.side,
            clock: self.clock,
            connections: BTreeMap::new(),
            last: WAKER,
            results,
            wakeup: Arc::clone(&self.wakeup),
            refusals: Refusals::new(self.refusals.stderr.clone()),
        };
        thread::Builder::new().name("handshakes".into()).spawn(move || worker.run(&arrived))?;
        Ok(Channels { arrivals, finished, waker })
    }
}

impl Drop for Handshakes {
    fn drop(&mut self) {
        if let Some(Channels { arrivals, waker, .. }) = self.thread.take() {
            drop(arrivals);
            let _ = waker.wake();
        }
    }
}

/// A connection whose handshake has not finished.
#[derive(Debug)]
struct Pending {
    stream: Stream,
    address: SocketAddr,
    dialled: Option<NodeId>,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    /// Waiting for the first bytes, which show whether the other side uses TLS.
    Silent(Port),
    Handshake,
    /// The refusal has been sent. Holds the number of further input bytes to read and discard before closing.
    Refused(usize),
}

impl Pending {
    /// Advances the connection until its socket would block. Returns `Ok` once the connection is admitted.
    fn advance(&mut self, side: Side) -> io::Result<()> {
        let socket = &mut self.stream.socket;
        match &mut self.stage {
            Stage::Silent(port) => {
                let mut first = [0; 3];
                let n = socket.peek(&mut first)?;
                // Detect a TLS ClientHello by its first three bytes. No Redis command begins with them, and
                // read as a frame length they would exceed any first message of a peer.
                match (&first[..n], &port.accept) {
                    ([], _) => Err(ErrorKind::UnexpectedEof.into()),
                    ([0x16] | [0x16, 3], _) => Err(ErrorKind::WouldBlock.into()),
                    ([0x16, 3, 1..=4], Some(tls)) => {
                        self.stream.secure(tls.open("")?);
                        self.stage = Stage::Handshake;
                        self.stream.handshake_unless_abandoned()
                    }
                    _ if port.requires_tls => {
                        socket.write_all(&side.tls_only())?;
                        Err(refusal("it speaks plain text, and this port speaks TLS only"))
                    }
                    _ => Ok(()),
                }
            }
            Stage::Handshake => self.stream.handshake_unless_abandoned(),
            Stage::Refused(left) => loop {
                match socket.read(&mut [0; 4096])? {
                    n @ 1.. if n < *left => *left -= n,
                    _ => return Err(ErrorKind::UnexpectedEof.into()),
                }
            },
        }
    }

    fn failure(&self, side: Side, why: impl std::fmt::Display) -> String {
        match (self.dialled, side) {
            (Some(peer), _) => format!("no TLS connection to node {peer} at {}: {why}", self.address),
            (None, Side::Peers) => format!("no TLS connection with a node at {}: {why}", self.address.ip()),
            (None, Side::Clients) => {
                format!("no TLS connection with a client at {}: {why}", self.address.ip())
            }
        }
    }
}

/// The state of the handshake thread.
struct Worker {
    poll: Poll,
    /// Keeps the waker alive. If it were dropped with `Handshakes`, the final wake-up that stops this thread
    /// would be cancelled.
    _waker: Arc<Waker>,
    side: Side,
    clock: Clock,
    /// The pending connections with their timeouts. Tokens increase, so the map is in arrival order.
    connections: BTreeMap<Token, (Pending, Micros)>,
    last: Token,
    results: Sender<Finished>,
    wakeup: Arc<Wakeup>,
    refusals: Refusals,
}

impl Worker {
    fn run(mut self, arrived: &Receiver<(Pending, usize)>) {
        let mut events = Events::with_capacity(64);
        loop {
            let timeout = self.expire();
            // Polling fails only if a signal interrupts it, so the error can be ignored.
            let _ = self.poll.poll(&mut events, timeout);
            events.iter().for_each(|event| self.advance(event.token()));
            loop {
                match arrived.try_recv() {
                    Ok((pending, room)) => self.admit(pending, room),
                    Err(TryRecvError::Empty) => break,
                    Err(TryRecvError::Disconnected) => return,
                }
            }
        }
    }

    fn admit(&mut self, mut pending: Pending, room: usize) {
        // At the limit, time out the oldest incoming connection, so that idle connections cannot lock out new
        // ones.
        if self.connections.len() >= room
            && let Some((&oldest, _)) = self.connections.iter().find(|(_, (old, _))| old.dialled.is_none())
        {
            self.time_out(oldest);
        }
        self.last = Token(self.last.0.checked_add(1).unwrap_or(1));
        let interest = Interest::READABLE | Interest::WRITABLE;
        let registered = self.poll.registry().register(&mut pending.stream.socket, self.last, interest);
        self.connections.insert(self.last, (pending, self.clock.mono() + self.side.timeout()));
        if registered.is_err() {
            self.finish(self.last, false);
        }
    }

    fn advance(&mut self, token: Token) {
        let Some((pending, _)) = self.connections.get_mut(&token) else { return };
        let Err(error) = pending.advance(self.side) else { return self.finish(token, true) };
        if is_refusal(&error) {
            self.refusals.log(self.clock.mono(), &pending.failure(self.side, error));
            let _ = pending.stream.socket.shutdown(Shutdown::Write);
            pending.stage = Stage::Refused(DISCARDED);
            self.advance(token);
        } else if error.kind() != ErrorKind::WouldBlock {
            // Log only an aborted handshake. A health check that connects and closes without sending anything
            // is not worth a warning.
            if matches!(pending.stage, Stage::Handshake) {
                let why =
                    "it ended the handshake without a reason; does it use TLS, and trust our certificate?";
                self.refusals.log(self.clock.mono(), &pending.failure(self.side, why));
            }
            self.finish(token, false);
        }
    }

    /// Times out the connections that have been pending for too long, and returns the time until the next
    /// timeout.
    fn expire(&mut self) -> Option<Duration> {
        loop {
            let (&token, (_, deadline)) = self.connections.first_key_value()?;
            match deadline.saturating_sub(self.clock.mono()) {
                0 => self.time_out(token),
                left => return Some(Duration::from_micros(left)),
            }
        }
    }

    fn time_out(&mut self, token: Token) {
        let Some((pending, _)) = self.connections.get(&token) else { return };
        let is_admitted = match &pending.stage {
            // Admit a silent connection as plaintext if that is allowed, because plaintext clients often
            // connect long before their first command.
            Stage::Silent(port) => !port.requires_tls,
            Stage::Handshake => {
                let why = "it did not complete the handshake in time; does it use TLS?";
                self.refusals.log(self.clock.mono(), &pending.failure(self.side, why));
                false
            }
            Stage::Refused(_) => false,
        };
        self.finish(token, is_admitted);
    }

    fn finish(&mut self, token: Token, is_admitted: bool) {
        let Some((Pending { mut stream, address, dialled, stage }, _)) = self.connections.remove(&token)
        else {
            return;
        };
        let is_admitted = self.poll.registry().deregister(&mut stream.socket).is_ok() && is_admitted;
        let has_failed = !is_admitted && !matches!(stage, Stage::Silent(_));
        // Sending fails only if the event loop has ended.
        let _ = self.results.send(Finished {
            stream: is_admitted.then_some(stream),
            address,
            dialled,
            has_failed,
        });
        self.wakeup.notify();
    }
}
