//! A listening socket that accepts a limited number of connections per turn of the event loop, and backs off
//! when the process runs out of file descriptors.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use mio::net::{TcpListener, TcpStream};
use mio::{Interest, Registry, Token};
use quorate::time::Micros;
use rustix::net::sockopt;

/// The maximum number of connections accepted in one turn of the event loop.
const MAX_PER_TURN: usize = 64;

/// The backoff after a failed `accept`, in microseconds.
const PAUSE: Micros = 100_000;

/// The default idle time after which the kernel sends TCP keepalive probes, to detect a host that has
/// disappeared.
pub(crate) const KEEPALIVE: Duration = Duration::from_secs(60);

/// The placeholder address for clients of a Unix socket, which have no IP address.
pub(crate) const LOCAL: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// Returns the IPv4 form of an address such as `[::ffff:10.0.0.1]:80`, as which a listener on `[::]` sees the ends of
/// an IPv4 connection. Operators and `CLIENT KILL` know a client by its IPv4 address.
pub(crate) fn canonical(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

#[derive(Debug)]
pub(crate) enum Socket {
    Tcp(TcpListener),
    Unix(super::unix::UnixSocket),
}

impl Socket {
    fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        match self {
            Self::Tcp(socket) => socket.accept().map(|(stream, from)| (stream, canonical(from))),
            Self::Unix(socket) => Ok((socket.accept()?, LOCAL)),
        }
    }
}

/// The result of `Listener::accept`.
pub(crate) enum Accepted {
    /// A new connection.
    Stream(TcpStream, SocketAddr),
    /// No connection is waiting, or the limit for this turn of the event loop has been reached.
    Enough,
    /// A connection is waiting but cannot be accepted, for example for lack of file descriptors.
    Failed(io::Error),
}

/// A listening socket.
#[derive(Debug)]
pub(crate) struct Listener {
    socket: Socket,
    /// Whether more connections may be waiting in the backlog.
    ready: bool,
    /// The time at which the backoff after a failed `accept` ends.
    paused_until: Option<Micros>,
    left: usize,
    /// The TCP keepalive time for new connections. `None` disables keepalive.
    pub(crate) keepalive: Option<Duration>,
}

impl Listener {
    /// Returns the address to display for clients of a Unix socket: `path:0`, as in Redis. Returns `None` for a
    /// TCP listener.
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

    /// Returns whether the next turn of the event loop should call `accept` even without a new event from the
    /// poll.
    pub(crate) fn is_ready(&self) -> bool {
        self.ready && self.paused_until.is_none()
    }

    /// Returns the time at which the current backoff ends, if there is one.
    pub(crate) fn wake_at(&self) -> Option<Micros> {
        self.paused_until
    }

    /// Starts a new turn of the event loop: resets the accept limit, and ends the backoff if it has expired.
    pub(crate) fn turn(&mut self, now: Micros) {
        self.left = MAX_PER_TURN;
        if self.paused_until.is_some_and(|until| until <= now) {
            self.paused_until = None;
        }
    }

    /// Accepts the next connection.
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
                    // The call was interrupted, or the client disconnected before it was accepted. Try the next
                    // connection.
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

/// Sets the socket options that every connection uses: `TCP_NODELAY` and TCP keepalive.
pub(crate) fn prepare(stream: &TcpStream) {
    prepare_with(stream, Some(KEEPALIVE));
}

fn prepare_with(stream: &TcpStream, keepalive: Option<Duration>) {
    // The connection works without these options, so errors are ignored.
    let _ = stream.set_nodelay(true);
    let _ = sockopt::set_socket_keepalive(stream, keepalive.is_some());
    #[cfg(not(target_os = "openbsd"))]
    if let Some(idle) = keepalive {
        // As in Redis, send three probes at intervals of `idle / 3`, so that a dead host is dropped after twice
        // `idle`. With the kernel's defaults, probing would take 11 minutes.
        let _ = sockopt::set_tcp_keepidle(stream, idle);
        let _ = sockopt::set_tcp_keepintvl(stream, Duration::from_secs((idle.as_secs() / 3).max(1)));
        let _ = sockopt::set_tcp_keepcnt(stream, 3);
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn tcp_keepalive_drops_a_dead_host_after_twice_the_idle_time() {
        let listener = TcpListener::bind(LOCAL).unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        for (seconds, dropped_after) in [(1, 4), (3, 6), (60, 120)] {
            prepare_with(&stream, Some(Duration::from_secs(seconds)));
            let probing = sockopt::tcp_keepintvl(&stream).unwrap() * sockopt::tcp_keepcnt(&stream).unwrap();
            assert_eq!((sockopt::tcp_keepidle(&stream).unwrap() + probing).as_secs(), dropped_after);
        }
    }
}
