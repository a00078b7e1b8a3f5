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
use crate::os::wakeup::Bell;

/// Connections that may be in the doorway beyond its room: the thread has yet to drop as many older ones.
const OVERFLOW: usize = 32;

/// So many bytes of a refused connection are read, so that closing it does not destroy the refusal.
const DISCARDED: usize = 1 << 20;

const WAKER: Token = Token(0);

impl Side {
    /// How long a connection may stay in the doorway.
    const fn patience(self) -> Micros {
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

/// A connection that has left the doorway.
#[derive(Debug)]
pub(crate) struct Passage {
    /// `None` if it was refused or has ended.
    pub(crate) stream: Option<Stream>,
    pub(crate) address: SocketAddr,
    /// The peer, if this node opened the connection.
    pub(crate) dialled: Option<NodeId>,
    /// Whether it said something, and did not pass.
    has_failed: bool,
}

/// The event loop's side. The thread starts with the first connection, and ends with this value.
#[derive(Debug)]
pub(crate) struct Doorway {
    /// What the port speaks.
    pub(crate) port: Port,
    side: Side,
    bell: Arc<Bell>,
    refusals: Refusals,
    clock: Clock,
    thread: Option<Channels>,
    /// Connections that have entered and not left.
    inside: usize,
    /// Handshakes that failed.
    pub(crate) failures: u64,
}

#[derive(Debug)]
struct Channels {
    /// Each visitor, with the number of connections for which there is room.
    arrivals: Sender<(Visitor, usize)>,
    passages: Receiver<Passage>,
    waker: Arc<Waker>,
}

impl Doorway {
    pub(crate) fn new(side: Side, bell: Arc<Bell>, stderr: Stderr) -> Self {
        Self {
            port: Port::default(),
            side,
            bell,
            refusals: Refusals::new(stderr),
            clock: Clock::start(),
            thread: None,
            inside: 0,
            failures: 0,
        }
    }

    /// Takes an accepted connection. If more than `room` are in the doorway, the oldest are dropped.
    pub(crate) fn accept(&mut self, socket: TcpStream, address: SocketAddr, room: usize) -> io::Result<()> {
        if self.inside >= room + OVERFLOW {
            return Ok(());
        }
        let stage = Stage::Silent(self.port.clone());
        self.enter(Visitor { stream: Stream::plain(socket), address, dialled: None, stage }, room)
    }

    /// Takes a connection that was opened to `peer` at `host`.
    pub(crate) fn dial(&mut self, mut stream: Stream, peer: NodeId, host: &str) -> io::Result<()> {
        stream.secure(self.port.dial.as_ref().ok_or(ErrorKind::Unsupported)?.open(host)?);
        let address = stream.socket.peer_addr()?;
        self.enter(Visitor { stream, address, dialled: Some(peer), stage: Stage::Handshake }, usize::MAX)
    }

    /// The next connection that has left. Each rings the bell.
    pub(crate) fn try_next(&mut self) -> Option<Passage> {
        let mut passage = self.thread.as_ref()?.passages.try_recv().ok()?;
        self.inside -= 1;
        self.failures += u64::from(passage.has_failed);
        // It may have entered before a reload.
        passage.stream.take_if(|stream| self.port.requires_tls && !stream.is_tls());
        Some(passage)
    }

    /// Logs why a connection failed outside the doorway, unless that was logged a short time ago.
    pub(crate) fn log(&mut self, line: &str) {
        self.refusals.log(self.clock.mono(), line);
    }

    pub(crate) fn stderr(&self) -> &Stderr {
        &self.refusals.stderr
    }

    fn enter(&mut self, visitor: Visitor, room: usize) -> io::Result<()> {
        let thread = self.thread.take().map_or_else(|| self.start(), Ok)?;
        let thread = self.thread.insert(thread);
        thread
            .arrivals
            .send((visitor, room))
            .map_err(|_| io::Error::other("the thread for handshakes has ended"))?;
        self.inside += 1;
        thread.waker.wake()
    }

    fn start(&self) -> io::Result<Channels> {
        let poll = Poll::new()?;
        let waker = Arc::new(Waker::new(poll.registry(), WAKER)?);
        let ((arrivals, arrived), (passed, passages)) = (channel(), channel());
        let porter = Porter {
            poll,
            _waker: Arc::clone(&waker),
            side: self.side,
            clock: self.clock,
            visitors: BTreeMap::new(),
            last: WAKER,
            passed,
            bell: Arc::clone(&self.bell),
            refusals: Refusals::new(self.refusals.stderr.clone()),
        };
        thread::Builder::new().name("handshakes".into()).spawn(move || porter.run(&arrived))?;
        Ok(Channels { arrivals, passages, waker })
    }
}

impl Drop for Doorway {
    fn drop(&mut self) {
        if let Some(Channels { arrivals, waker, .. }) = self.thread.take() {
            drop(arrivals);
            let _ = waker.wake();
        }
    }
}

/// A connection in the doorway.
#[derive(Debug)]
struct Visitor {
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
    /// It was told why. So many more of its bytes are read and dropped.
    Refused(usize),
}

impl Visitor {
    /// Goes on as far as the socket allows. `Ok` if the connection may pass.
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
struct Porter {
    poll: Poll,
    /// Closing it would take back the last wake-up.
    _waker: Arc<Waker>,
    side: Side,
    clock: Clock,
    /// With their deadlines, in the order of their arrival.
    visitors: BTreeMap<Token, (Visitor, Micros)>,
    last: Token,
    passed: Sender<Passage>,
    bell: Arc<Bell>,
    refusals: Refusals,
}

impl Porter {
    fn run(mut self, arrived: &Receiver<(Visitor, usize)>) {
        let mut events = Events::with_capacity(64);
        loop {
            let timeout = self.expire();
            // It fails only if a signal interrupts it.
            let _ = self.poll.poll(&mut events, timeout);
            events.iter().for_each(|event| self.advance(event.token()));
            loop {
                match arrived.try_recv() {
                    Ok((visitor, room)) => self.admit(visitor, room),
                    Err(TryRecvError::Empty) => break,
                    Err(TryRecvError::Disconnected) => return,
                }
            }
        }
    }

    fn admit(&mut self, mut visitor: Visitor, room: usize) {
        // The oldest goes, so that strangers who say nothing keep nobody out.
        if self.visitors.len() >= room
            && let Some((&oldest, _)) = self.visitors.iter().find(|(_, (old, _))| old.dialled.is_none())
        {
            self.give_up(oldest);
        }
        self.last = Token(self.last.0.checked_add(1).unwrap_or(1));
        let interest = Interest::READABLE | Interest::WRITABLE;
        let registered = self.poll.registry().register(&mut visitor.stream.socket, self.last, interest);
        self.visitors.insert(self.last, (visitor, self.clock.mono() + self.side.patience()));
        if registered.is_err() {
            self.leave(self.last, false);
        }
    }

    fn advance(&mut self, token: Token) {
        let Some((visitor, _)) = self.visitors.get_mut(&token) else { return };
        let Err(error) = visitor.advance(self.side) else { return self.leave(token, true) };
        if is_refusal(&error) {
            self.refusals.log(self.clock.mono(), &visitor.failure(self.side, error));
            let _ = visitor.stream.socket.shutdown(Shutdown::Write);
            visitor.stage = Stage::Refused(DISCARDED);
            self.advance(token);
        } else if error.kind() != ErrorKind::WouldBlock {
            // A probe that only connects is not worth a line.
            if matches!(visitor.stage, Stage::Handshake) {
                let why =
                    "it ended the handshake without a reason; does it use TLS, and trust our certificate?";
                self.refusals.log(self.clock.mono(), &visitor.failure(self.side, why));
            }
            self.leave(token, false);
        }
    }

    /// Gives up those whose time is over, and returns the time that the next one has.
    fn expire(&mut self) -> Option<Duration> {
        loop {
            let (&token, (_, deadline)) = self.visitors.first_key_value()?;
            match deadline.saturating_sub(self.clock.mono()) {
                0 => self.give_up(token),
                left => return Some(Duration::from_micros(left)),
            }
        }
    }

    fn give_up(&mut self, token: Token) {
        let Some((visitor, _)) = self.visitors.get(&token) else { return };
        let passes = match &visitor.stage {
            // Clients of plain text often connect long before their first command.
            Stage::Silent(port) => !port.requires_tls,
            Stage::Handshake => {
                let why = "it did not complete the handshake in time; does it use TLS?";
                self.refusals.log(self.clock.mono(), &visitor.failure(self.side, why));
                false
            }
            Stage::Refused(_) => false,
        };
        self.leave(token, passes);
    }

    fn leave(&mut self, token: Token, passes: bool) {
        let Some((Visitor { mut stream, address, dialled, stage }, _)) = self.visitors.remove(&token) else {
            return;
        };
        let passes = self.poll.registry().deregister(&mut stream.socket).is_ok() && passes;
        let has_failed = !passes && !matches!(stage, Stage::Silent(_));
        // A loop that is gone needs no connections.
        let _ = self.passed.send(Passage { stream: passes.then_some(stream), address, dialled, has_failed });
        self.bell.ring();
    }
}
