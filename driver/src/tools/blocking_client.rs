//! Blocking clients for the command line, the demo and the tests. `BlockingConnection` talks to a single node.
//! `Client` talks to a whole cluster, using the library's `Clerk` to find the leader and to retry.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate::input::Input;
use quorate::redis::client::{Action, CallKind, Clerk, ClerkError, Config, Event, LinkId};
use quorate::redis::resp::{ReplyParser, Value, write};
use quorate::time::Micros;

pub use super::connector::Connector;
use super::node_info::{self, NodeInfo};
use crate::os::clock::{Clock, micros};
use crate::os::process::random_u128;
use crate::tls::{self, Stream};

/// The size of the read buffer, in bytes.
const CHUNK: usize = 16 << 10;

/// The maximum time that a client blocks before it checks its timers again.
const MAX_WAIT: Duration = Duration::from_millis(500);

/// Replies have no size limit other than memory and the timeout. The buffer grows only as bytes arrive.
const MAX_REPLY: usize = usize::MAX;

const DOOR: &str = "it is the door of a program that embeds Quorate, and no server for Redis clients; use the commands of that program";

/// Returns whether `input` is the farewell with which a door answers a command of Redis.
fn is_from_door(input: &[u8]) -> bool {
    String::from_utf8_lossy(&input[..input.len().min(128)]).contains("a port for clients of Quorate")
}

/// A blocking connection to one node, which sends a request and waits for its reply.
#[derive(Debug)]
pub struct BlockingConnection {
    stream: Stream<TcpStream>,
    input: Input,
    parser: ReplyParser,
}

impl BlockingConnection {
    /// Connects to `address` (`host:port`). Fails if that is not done by the deadline `until`.
    pub fn connect(address: &str, until: Instant) -> io::Result<Self> {
        Self::connect_with(&Connector::default(), address, until)
    }

    /// Like [`connect`](Self::connect), but uses the TLS settings and credentials of `connector`.
    pub fn connect_with(connector: &Connector, address: &str, until: Instant) -> io::Result<Self> {
        let stream = connector.connect(address, || left(until))?;
        Ok(Self { stream, input: Input::new(CHUNK), parser: ReplyParser::new(MAX_REPLY) })
    }

    /// Sends a command and waits for its reply.
    pub fn ask<A: AsRef<[u8]>>(&mut self, command: &[A], until: Instant) -> io::Result<Value> {
        let mut bytes = Vec::new();
        write::request(&mut bytes, command);
        self.send(&bytes, until)?;
        self.reply(until)
    }

    /// Sends raw bytes, without encoding them as a command.
    pub fn send(&mut self, bytes: &[u8], until: Instant) -> io::Result<()> {
        self.stream.socket.set_write_timeout(Some(left(until)?))?;
        self.stream.write_all(bytes)
    }

    /// Waits for the next reply.
    pub fn reply(&mut self, until: Instant) -> io::Result<Value> {
        loop {
            match self.parser.next_reply(&mut self.input) {
                Ok(Some(value)) => return Ok(value),
                Ok(None) => {}
                Err(_) if is_from_door(self.input.filled()) => {
                    return Err(io::Error::new(io::ErrorKind::InvalidData, DOOR));
                }
                Err(error) => return Err(io::Error::new(io::ErrorKind::InvalidData, error)),
            }
            self.stream.socket.set_read_timeout(Some(left(until)?))?;
            // Grow the buffer by doubling. The parser knows only how much the next element needs, so growing by
            // just that amount would copy a long array once per element.
            let (filled, needed) = (self.input.filled().len(), self.parser.needed());
            let room = (filled + 1).next_power_of_two() - filled;
            match self.stream.read(self.input.space(room, needed)) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(n) => self.input.advance(n),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    return Err(io::ErrorKind::TimedOut.into());
                }
                Err(error) => return Err(error),
            }
        }
    }
}

/// Returns the time that remains before `until`, or a `TimedOut` error if the deadline has passed.
fn left(until: Instant) -> io::Result<Duration> {
    let left = until.saturating_duration_since(Instant::now());
    if left.is_zero() { Err(io::ErrorKind::TimedOut.into()) } else { Ok(left) }
}

/// A blocking client for a whole cluster, built on the library's [`Clerk`]. The client finds the leader,
/// retries after failures, and runs each write exactly once.
#[derive(Debug)]
pub struct Client {
    clerk: Clerk,
    config: Config,
    clock: Clock,
    links: BTreeMap<LinkId, Stream<TcpStream>>,
    connector: Connector,
    tls_error: Option<String>,
    wake_at: Option<Micros>,
    connect_timeout: Duration,
    actions: Vec<Action>,
    done: Option<Result<Value, ClerkError>>,
}

impl Client {
    /// Creates a client that starts from the addresses in `nodes` (`host:port`). Each call takes at most
    /// `timeout`.
    ///
    /// # Errors
    ///
    /// Fails if the operating system cannot provide the random numbers that the clerk needs for its unique
    /// name.
    pub fn new(nodes: Vec<String>, timeout: Duration) -> io::Result<Self> {
        let mut config = Config::new(nodes, random_u128()?);
        (config.call_timeout, config.max_reply) = (micros(timeout), MAX_REPLY);
        Ok(Self {
            connect_timeout: Duration::from_micros(config.connect_timeout),
            clerk: Clerk::new(config.clone()),
            config,
            clock: Clock::start(),
            links: BTreeMap::new(),
            connector: Connector::default(),
            tls_error: None,
            wake_at: None,
            actions: Vec::new(),
            done: None,
        })
    }

    /// Makes the client use the TLS settings and credentials of `connector` for its connections.
    pub fn with_connector(self, connector: Connector) -> Self {
        Self { connector, ..self }
    }

    /// See [`Clerk::lacks_session`].
    pub(crate) fn lacks_session(&self) -> bool {
        self.clerk.lacks_session()
    }

    /// Returns the TLS error that occurred during the last call, if any. After a TLS failure the clerk tries
    /// other nodes, so the call's own error reports only a timeout.
    pub fn tls_error(&self) -> Option<&str> {
        self.tls_error.as_deref()
    }

    /// Runs a read-only command, and waits for its reply. An error reply becomes an `Err`.
    pub fn read<A: AsRef<[u8]>>(&mut self, command: &[A]) -> Result<Value, ClerkError> {
        self.call(CallKind::Read, command)
    }

    /// Runs a command exactly once, and waits for its reply. An error reply becomes an `Err`.
    pub fn write<A: AsRef<[u8]>>(&mut self, command: &[A]) -> Result<Value, ClerkError> {
        let mut result = self.call(CallKind::Write, command);
        // Follow several redirects, because the slot may have moved again from the group that a redirect names.
        for _ in 0..8 {
            if !matches!(&result, Err(ClerkError::Command(text)) if self.change_group(text).is_some()) {
                break;
            }
            result = self.call(CallKind::Write, command);
        }
        result
    }

    /// Handles the redirect `ELSEWHERE slot address` by switching to the group that owns the slot. Returns
    /// `None` for any other error. The write has definitely not run, so it can be retried, but it needs a new
    /// session in that group.
    fn change_group(&mut self, error: &[u8]) -> Option<()> {
        let (slot, address) = str::from_utf8(error.strip_prefix(b"ELSEWHERE ")?).ok()?.split_once(' ')?;
        let slot = slot.parse().ok()?;
        let info =
            self.read(&["INFO", "quorate"]).ok().and_then(|it| node_info::text(&it).ok()).unwrap_or_default();
        let group = NodeInfo::parse(&info)
            .groups()
            .into_iter()
            .find(|it| it.ranges().any(|range| range.contains(&slot)));
        let named = quorate::internal::address::bracketed(address);
        (self.config.endpoints, self.config.seed) =
            (group.map_or(vec![named], |it| it.nodes), random_u128().ok()?);
        self.close_session();
        (self.clerk, self.links, self.wake_at) = (Clerk::new(self.config.clone()), BTreeMap::new(), None);
        Some(())
    }

    /// Closes the session that the client's writes have used, if there is one. Call this at the end of a
    /// short-lived program. Otherwise the session occupies memory in the cluster until it expires.
    pub fn finish(mut self) {
        self.close_session();
    }

    fn close_session(&mut self) {
        if let Some(session) = self.clerk.session() {
            // Ignore a failure: the session eventually expires on its own.
            let _ = self.read(&["SESSION", "CLOSE", &session.to_string()]);
        }
    }

    fn call<A: AsRef<[u8]>>(&mut self, kind: CallKind, command: &[A]) -> Result<Value, ClerkError> {
        let now = self.clock.now().mono;
        (self.done, self.tls_error) = (None, None);
        self.clerk.call(now, kind, command, &mut self.actions);
        loop {
            self.perform();
            if let Some(result) = self.done.take() {
                return result;
            }
            let event = self.wait();
            self.clerk.step(self.clock.now().mono, event, &mut self.actions);
        }
    }

    /// Performs the clerk's actions, and feeds their results back to the clerk, until no actions remain.
    fn perform(&mut self) {
        while !self.actions.is_empty() {
            let mut answers = Vec::new();
            for action in std::mem::take(&mut self.actions) {
                match action {
                    Action::Connect { link, endpoint } => answers.extend(self.connect(link, &endpoint)),
                    Action::Send { link, bytes } => {
                        let sent = self.links.get_mut(&link).map(|stream| stream.write_all(&bytes));
                        if let Some(Err(error)) = sent {
                            answers.push(self.disconnected(link, Some(error)));
                        }
                    }
                    Action::Close { link } => drop(self.links.remove(&link)),
                    Action::Done { result, .. } => self.done = Some(result),
                    Action::WakeAt(at) => self.wake_at = Some(at),
                    // Ignore an unknown action from a newer version of the library. At worst, the call times
                    // out.
                    _ => {}
                }
            }
            for answer in answers {
                self.clerk.step(self.clock.now().mono, answer, &mut self.actions);
            }
        }
    }

    fn connect(&mut self, link: LinkId, endpoint: &str) -> Vec<Event> {
        match self.connector.connect(endpoint, || Ok(self.connect_timeout)) {
            Ok(stream) => {
                self.links.insert(link, stream);
                vec![Event::Connected { link }]
            }
            // Pass a rejected login to the clerk as the connection's first reply, because the clerk knows which
            // errors are worth a retry.
            Err(error) if error.kind() == io::ErrorKind::Other => {
                let bytes = format!("-{error}\r\n").into();
                vec![Event::Connected { link }, Event::Received { link, bytes }, Event::Disconnected { link }]
            }
            Err(error) => vec![self.disconnected(link, Some(error))],
        }
    }

    fn disconnected(&mut self, link: LinkId, error: Option<io::Error>) -> Event {
        self.links.remove(&link);
        self.tls_error =
            error.filter(tls::is_refusal).map(|error| error.to_string()).or(self.tls_error.take());
        Event::Disconnected { link }
    }

    /// Waits until bytes arrive or the clerk's next timer expires, and returns the corresponding event.
    fn wait(&mut self) -> Event {
        let now = self.clock.now().mono;
        let left = self.wake_at.map_or(MAX_WAIT, |at| Duration::from_micros(at.saturating_sub(now)));
        if left.is_zero() {
            self.wake_at = None;
            return Event::Wake;
        }
        // The clerk talks to only one node at a time, so read from the newest connection.
        let Some((link, stream)) = self.links.iter_mut().next_back() else {
            std::thread::sleep(left.min(MAX_WAIT));
            return Event::Wake;
        };
        let (link, mut chunk) = (*link, [0; CHUNK]);
        let read =
            stream.socket.set_read_timeout(Some(left.min(MAX_WAIT))).and_then(|()| stream.read(&mut chunk));
        match read {
            Ok(n @ 1..) => Event::Received { link, bytes: Bytes::copy_from_slice(&chunk[..n]) },
            Err(error) if is_pause(&error) => Event::Wake,
            ended => self.disconnected(link, ended.err()),
        }
    }
}

/// Returns whether `error` only means that no data has arrived yet.
fn is_pause(error: &io::Error) -> bool {
    use io::ErrorKind::{Interrupted, TimedOut, WouldBlock};
    matches!(error.kind(), WouldBlock | TimedOut | Interrupted)
}
