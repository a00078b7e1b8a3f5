//! A listening socket. It accepts a limited number of connections per turn, and pauses when the
//! process has no free file descriptors.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use mio::net::{TcpListener, TcpStream};
use mio::{Interest, Registry, Token};
use quorate::time::Micros;
use rustix::net::sockopt;

/// Most connections taken in one turn of the loop.
const MAX_PER_TURN: usize = 64;

/// How long to pause after a failed accept, in microseconds.
const PAUSE: Micros = 100_000;

/// A silent connection is probed by the kernel after this time, so that a vanished host is noticed.
pub(crate) const KEEPALIVE: Duration = Duration::from_secs(60);

/// The address of every client of a Unix socket.
pub(crate) const LOCAL: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

#[derive(Debug)]
pub(crate) enum Socket {
    Tcp(TcpListener),
    Unix(super::unix::UnixSocket),
}

impl Socket {
    fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        match self {
            Self::Tcp(socket) => socket.accept(),
            Self::Unix(socket) => Ok((socket.accept()?, LOCAL)),
        }
    }
}

/// The result of an accept.
pub(crate) enum Accepted {
    /// A new connection.
    Stream(TcpStream, SocketAddr),
    /// No connection waits, or the limit of this turn is reached.
    Enough,
    /// A connection waits, but cannot be accepted now.
    Failed(io::Error),
}

/// A listening socket.
#[derive(Debug)]
pub(crate) struct Listener {
    socket: Socket,
    /// More connections may wait.
    ready: bool,
    /// The end of the pause after a failed accept.
    paused_until: Option<Micros>,
    left: usize,
    /// For new connections. `None` for no probes.
    pub(crate) keepalive: Option<Duration>,
}

impl Listener {
    /// How the clients of a Unix socket are shown, as in Redis.
    pub(crate) fn unix_address(&self) -> Option<String> {
        let Socket::Unix(socket) = &self.socket else { return None };
        Some(format!("{}:0", socket.path.to_string_lossy().replace(char::is_whitespace, "_")))
    }

    pub(crate) fn new(mut socket: Socket, registry: &Registry, token: Token) -> io::Result<Self> {
        match &mut socket {
            Socket::Tcp(it) => registry.register(it, token, Interest::READABLE)?,
            Socket::Unix(it) => registry.register(&mut it.listener, token, Interest::READABLE)?,
        }
        Ok(Self { socket, ready: true, paused_until: None, left: MAX_PER_TURN, keepalive: Some(KEEPALIVE) })
    }

    /// Records that the poll has reported waiting connections.
    pub(crate) fn set_ready(&mut self) {
        self.ready = true;
    }

    /// Whether the next turn should accept without a new event of the poll.
    pub(crate) fn is_ready(&self) -> bool {
        self.ready && self.paused_until.is_none()
    }

    /// When the pause ends, if there is one.
    pub(crate) fn wake_at(&self) -> Option<Micros> {
        self.paused_until
    }

    /// Begins a turn.
    pub(crate) fn turn(&mut self, now: Micros) {
        self.left = MAX_PER_TURN;
        if self.paused_until.is_some_and(|until| until <= now) {
            self.paused_until = None;
        }
    }

    /// Takes the next connection.
    pub(crate) fn accept(&mut self, now: Micros) -> Accepted {
        while self.is_ready() && self.left > 0 {
            match self.socket.accept() {
                Ok((stream, from)) => {
                    self.left -= 1;
                    prepare_with(&stream, self.keepalive);
                    return Accepted::Stream(stream, from);
                }
                Err(error) => match error.kind() {
                    io::ErrorKind::WouldBlock => self.ready = false,
                    // This connection ended before it was accepted. The next one may succeed.
                    io::ErrorKind::Interrupted | io::ErrorKind::ConnectionAborted => self.left -= 1,
                    _ => {
                        self.paused_until = Some(now + PAUSE);
                        return Accepted::Failed(error);
                    }
                },
            }
        }
        Accepted::Enough
    }
}

/// Sets the options of every connection: `TCP_NODELAY` and keepalive probes.
pub(crate) fn prepare(stream: &TcpStream) {
    prepare_with(stream, Some(KEEPALIVE));
}

fn prepare_with(stream: &TcpStream, keepalive: Option<Duration>) {
    // The connection works without these options, so errors are ignored.
    let _ = stream.set_nodelay(true);
    let _ = sockopt::set_socket_keepalive(stream, keepalive.is_some());
    #[cfg(not(target_os = "openbsd"))]
    if let Some(idle) = keepalive {
        // As in Redis, a vanished host is dropped after twice that time. The kernel's own probes take 11 minutes.
        let _ = sockopt::set_tcp_keepidle(stream, idle);
        let _ = sockopt::set_tcp_keepintvl(stream, Duration::from_secs((idle.as_secs() / 3).max(1)));
        let _ = sockopt::set_tcp_keepcnt(stream, 3);
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_silent_host_is_dropped_after_twice_the_keepalive_time() {
        let listener = TcpListener::bind(LOCAL).unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        for (seconds, dropped_after) in [(1, 4), (3, 6), (60, 120)] {
            prepare_with(&stream, Some(Duration::from_secs(seconds)));
            let probing = sockopt::tcp_keepintvl(&stream).unwrap() * sockopt::tcp_keepcnt(&stream).unwrap();
            assert_eq!((sockopt::tcp_keepidle(&stream).unwrap() + probing).as_secs(), dropped_after);
        }
    }
}
