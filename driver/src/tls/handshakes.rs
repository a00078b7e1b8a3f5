//! New connections of a port with TLS pass through a thread of their own, which tells TLS from plain text
//! and performs the handshakes.
//!
//! A handshake costs as much as hundreds of commands, and after a failover thousands of clients connect at
//! once. The event loop does none of this work, and never sees a connection that is refused. Clients and
//! peers have a thread each, so that no peer waits behind clients.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::thread;
use std::time::Duration;

use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token, Waker};
use quorate::codec::peer::{PeerMessage, Severity};
use quorate::raft::NodeId;
use quorate::time::Micros;

use super::refusals::Refusals;
use super::{Port, Side, Stream, is_refusal, refusal};
use crate::os::clock::Clock;
use crate::os::stderr::Stderr;
use crate::os::wakeup::Wakeup;

/// The connections that may be pending beyond the limit, until the thread has dropped as many older ones.
const OVERFLOW: usize = 32;

/// This many bytes of a refused connection are read, so that closing it does not discard the refusal.
const DISCARDED: usize = 1 << 20;

const WAKER: Token = Token(0);

impl Side {
    /// How long a connection may stay pending.
    const fn timeout(self) -> Micros {
        match self {
            Self::Clients => 10_000_000,
            Self::Peers => 2_000_000,
        }
    }

    /// The answer to plain text where it is refused, in the protocol of the port.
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

/// A connection that the thread has finished with.
#[derive(Debug)]
pub(crate) struct Finished {
    /// `None` if it was refused or has ended.
    pub(crate) stream: Option<Stream>,
    pub(crate) address: SocketAddr,
    /// The peer, if this node opened the connection.
    pub(crate) dialled: Option<NodeId>,
    /// Whether it sent something and was not admitted.
    has_failed: bool,
}

/// The event loop's side. The thread starts with the first connection, and ends with this value.
#[derive(Debug)]
pub(crate) struct Handshakes {
    /// What the port speaks.
    pub(crate) port: Port,
    side: Side,
    wakeup: Arc<Wakeup>,
    refusals: Refusals,
    clock: Clock,
    thread: Option<Channels>,
    /// The connections that the thread has not returned yet.
    in_progress: usize,
    /// Handshakes that failed.
    pub(crate) failures: u64,
}

#[derive(Debug)]
struct Channels {
    /// Each new connection, with the current limit of pending ones.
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

    /// Takes an accepted connection. If more than `room` are pending, the oldest are dropped.
    pub(crate) fn accept(&mut self, socket: TcpStream, address: SocketAddr, room: usize) -> io::Result<()> {
        if self.in_progress >= room + OVERFLOW {
            return Ok(());
        }
        let stage = Stage::Silent(self.port.clone());
        self.submit(Pending { stream: Stream::plain(socket), address, dialled: None, stage }, room)
    }

    /// Takes a connection that was opened to `peer` at `host`.
    pub(crate) fn dial(&mut self, mut stream: Stream, peer: NodeId, host: &str) -> io::Result<()> {
        stream.secure(self.port.dial.as_ref().ok_or(ErrorKind::Unsupported)?.open(host)?);
        let address = stream.socket.peer_addr()?;
        self.submit(Pending { stream, address, dialled: Some(peer), stage: Stage::Handshake }, usize::MAX)
    }

    /// The next finished connection. Each one wakes the event loop.
    pub(crate) fn try_next(&mut self) -> Option<Finished> {
        let mut done = self.thread.as_ref()?.finished.try_recv().ok()?;
        self.in_progress -= 1;
        self.failures += u64::from(done.has_failed);
        // A reload may have begun to require TLS meanwhile.
        done.stream.take_if(|stream| self.port.requires_tls && !stream.is_tls());
        Some(done)
    }

    /// Logs why an established connection failed, unless the same line was logged recently.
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

/// A connection before the end of its handshake.
#[derive(Debug)]
struct Pending {
    stream: Stream,
    address: SocketAddr,
    dialled: Option<NodeId>,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    /// Its first bytes have not come.
    Silent(Port),
    Handshake,
    /// The refusal is sent. This many more bytes are read and discarded.
    Refused(usize),
}

impl Pending {
    /// Continues until the socket would block. `Ok` if the connection is admitted.
    fn advance(&mut self, side: Side) -> io::Result<()> {
        let socket = &mut self.stream.socket;
        match &mut self.stage {
            Stage::Silent(port) => {
                let mut first = [0; 3];
                let n = socket.peek(&mut first)?;
                // No command begins like a ClientHello, and as the length of a frame this exceeds any greeting.
                match (&first[..n], &port.accept) {
                    ([], _) => Err(ErrorKind::UnexpectedEof.into()),
                    ([0x16] | [0x16, 3], _) => Err(ErrorKind::WouldBlock.into()),
                    ([0x16, 3, 1..=4], Some(tls)) => {
                        self.stream.secure(tls.open("")?);
                        self.stage = Stage::Handshake;
                        self.stream.handshake()
                    }
                    _ if port.requires_tls => {
                        socket.write_all(&side.tls_only())?;
                        Err(refusal("it speaks plain text, and this port speaks TLS only"))
                    }
                    _ => Ok(()),
                }
            }
            Stage::Handshake => self.stream.handshake(),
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

/// The thread.
struct Worker {
    poll: Poll,
    /// Dropping the waker would cancel the last wake-up.
    _waker: Arc<Waker>,
    side: Side,
    clock: Clock,
    /// With their deadlines, in the order of their arrival.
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
            // It fails only if a signal interrupts it.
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
        // The oldest is dropped, so that silent connections cannot block new ones.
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
            // A probe that only connects is not worth a line.
            if matches!(pending.stage, Stage::Handshake) {
                let why =
                    "it ended the handshake without a reason; does it use TLS, and trust our certificate?";
                self.refusals.log(self.clock.mono(), &pending.failure(self.side, why));
            }
            self.finish(token, false);
        }
    }

    /// Ends the connections whose deadlines have passed, and returns the time until the next deadline.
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
            // Clients of plain text often connect long before their first command.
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
        // This fails only if the event loop has ended.
        let _ = self.results.send(Finished {
            stream: is_admitted.then_some(stream),
            address,
            dialled,
            has_failed,
        });
        self.wakeup.notify();
    }
}
