//! The port at which a host serves remote clients. It has a thread or a task of its own, so that their sockets and their TLS
//! cannot delay the members. It only carries bytes: the host reads the greeting, and the door of a member does the rest.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};
use std::task::Waker;
use std::{fmt, io, mem};

use quorate_core::bytes::{Buf, Bytes};
use quorate_core::groups::GroupAccess;
use quorate_core::node::LinkId;
use quorate_core::remote::Endpoint;
use quorate_core::time::Micros;

use super::Host;
use super::handle::Shared;
use super::visitors::Visitors;
use crate::driver::{Guest, Sockets};
use crate::exposure::Exposure;
use crate::lock;
use crate::remote::DoorHost;

/// The bytes of a connection that may be on their way between the door and the runner, in each direction.
pub(super) const WINDOW: usize = 128 << 10;

/// The most connections. They may also take an eighth of the process's file descriptors at most.
const MAX_CONNECTIONS: usize = 10_000;

/// The time that a client gets to read the last bytes of its connection.
const LINGER: Micros = 5_000_000;

/// The least time between two warnings.
const WARNING_INTERVAL: Micros = 60_000_000;

/// What the door and the runner tell each other of a connection.
pub(super) enum News {
    Arrived,
    Bytes(Bytes),
    /// This many of the other side's bytes have been passed on.
    Credit(usize),
    Ended,
}

/// The news for the door, and whether the host has ended.
pub(super) struct Letterbox(Mutex<(Vec<(LinkId, News)>, bool)>, Waker);

impl Letterbox {
    pub(super) fn post(&self, news: &mut Vec<(LinkId, News)>) {
        if !news.is_empty() {
            lock(&self.0).0.append(news);
            self.1.wake_by_ref();
        }
    }

    pub(super) fn close(&self) {
        lock(&self.0).1 = true;
        self.1.wake_by_ref();
    }
}

/// Dropping the door lets `Host::shutdown` return.
pub struct HostDoor {
    host: Arc<Shared>,
    letterbox: Arc<Letterbox>,
    connections: BTreeMap<LinkId, Connection>,
    max_connections: usize,
    last_link: LinkId,
    /// The connections to which the host has sent nothing yet.
    strangers: BTreeSet<LinkId>,
    /// The connections that the host has ended, each with the time at which its last bytes are given up.
    ending: BTreeMap<LinkId, Micros>,
    /// The sockets to close at the next step, and what to tell the runner then.
    to_close: Vec<LinkId>,
    news: Vec<(LinkId, News)>,
    /// Whether a connection takes input again that it has declined before.
    has_input_left: bool,
    buffer: Vec<u8>,
    now: Micros,
    warned_at: Option<Micros>,
}

#[derive(Default)]
struct Connection {
    /// The number of bytes that the runner has not passed on.
    untaken: usize,
    output: VecDeque<Bytes>,
}

impl fmt::Debug for HostDoor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HostDoor").field("connections", &self.connections.len()).finish_non_exhaustive()
    }
}

impl HostDoor {
    /// `waker` is woken whenever a turn is needed.
    ///
    /// # Errors
    ///
    /// The host has a door already, or may not have `port`, or `access` does not fit its kinds.
    pub fn new<D>(host: &Host<D>, access: GroupAccess, port: Exposure, waker: Waker) -> io::Result<Self> {
        let host = Arc::clone(&host.0.0);
        host.prepare_door(&access, port).map_err(|why| {
            // A program that ignores the result would otherwise run without its door, and without a word.
            tracing::error!("no clients are served: {why}");
            crate::remote::invalid(format!("no clients are served: {why}"))
        })?;
        let letterbox = Arc::new(Letterbox(Mutex::default(), waker));
        let visitors = Visitors::new(Arc::clone(&letterbox));
        let address =
            if let Exposure::Tcp { address, has_tls } = port { Some((address, has_tls)) } else { None };
        host.mailbox.tell(move |runner| {
            runner.machine.serve(access, address);
            runner.visitors = Some(visitors);
        });
        let (connections, strangers, ending, to_close, news) = Default::default();
        Ok(Self {
            host,
            letterbox,
            connections,
            max_connections: MAX_CONNECTIONS.min(quorate_files::internal::max_open_files() / 8),
            last_link: 0,
            strangers,
            ending,
            to_close,
            news,
            has_input_left: false,
            buffer: vec![0; WINDOW / 2],
            now: 0,
            warned_at: None,
        })
    }

    /// Returns the span of the door's log lines.
    pub fn span(&self) -> tracing::Span {
        self.host.span()
    }

    fn forget(&mut self, link: LinkId) {
        if self.connections.remove(&link).is_some() {
            self.strangers.remove(&link);
            self.ending.remove(&link);
            self.news.push((link, News::Ended));
        }
        self.to_close.push(link);
    }

    fn take(&mut self, link: LinkId, news: News, sockets: &mut impl Sockets) {
        let Some(connection) = self.connections.get_mut(&link) else { return };
        match news {
            News::Bytes(bytes) => {
                connection.output.push_back(bytes);
                self.strangers.remove(&link);
                sockets.flush(link);
            }
            News::Credit(len) => {
                self.has_input_left |= connection.untaken >= WINDOW;
                connection.untaken -= len;
            }
            News::Ended if connection.output.is_empty() => self.forget(link),
            News::Ended => _ = self.ending.insert(link, self.now + LINGER),
            News::Arrived => {}
        }
    }
}

impl Endpoint for HostDoor {
    /// The clients of a host that has died all come at once.
    const ACCEPTS_PER_STEP: usize = 256;

    /// At the limit, the new connection takes the place of the oldest that has not been answered. So connections that stay
    /// silent keep nobody out.
    fn accept(&mut self) -> Option<LinkId> {
        if self.connections.len() >= self.max_connections {
            if self.warned_at.is_none_or(|at| self.now - at >= WARNING_INTERVAL) {
                self.warned_at = Some(self.now);
                tracing::warn!(
                    "the host has its limit of {} clients, an eighth of `ulimit -n`",
                    self.max_connections
                );
            }
            self.forget(*self.strangers.first()?);
        }
        self.last_link += 1;
        self.connections.insert(self.last_link, Connection::default());
        self.strangers.insert(self.last_link);
        self.news.push((self.last_link, News::Arrived));
        Some(self.last_link)
    }

    fn connected(&mut self, link: LinkId) {
        if !self.connections.contains_key(&link) {
            self.to_close.push(link);
        }
    }

    fn closed(&mut self, link: LinkId, _: impl fmt::Display) {
        self.forget(link);
    }

    fn input(&mut self, link: LinkId) -> Option<&mut [u8]> {
        self.connections.get(&link).filter(|it| it.untaken < WINDOW).map(|_| &mut self.buffer[..])
    }

    fn received(&mut self, link: LinkId, len: usize) {
        match self.connections.get_mut(&link) {
            Some(connection) if len > 0 => {
                connection.untaken += len;
                self.news.push((link, News::Bytes(Bytes::copy_from_slice(&self.buffer[..len]))));
            }
            _ => self.forget(link),
        }
    }

    fn output(&self, link: LinkId) -> impl Iterator<Item = &Bytes> {
        self.connections.get(&link).into_iter().flat_map(|it| &it.output)
    }

    fn written(&mut self, link: LinkId, len: usize) {
        let Some(Connection { output, .. }) = self.connections.get_mut(&link) else { return };
        let mut left = len;
        while let Some(first) = output.pop_front_if(|it| it.len() <= left) {
            left -= first.len();
        }
        match output.front_mut() {
            Some(first) => first.advance(left),
            None if self.ending.contains_key(&link) => return self.forget(link),
            None => {}
        }
        self.news.push((link, News::Credit(len)));
    }
}

impl Guest for HostDoor {
    type Machine = Self;

    const NAME: &str = DoorHost::NAME;
    const LACKS_TLS: &str = DoorHost::LACKS_TLS;

    fn machine(&mut self) -> &mut Self {
        self
    }

    fn step(&mut self, now: Micros, sockets: &mut impl Sockets) -> bool {
        (self.now, self.has_input_left) = (now, false);
        let mut letters = lock(&self.letterbox.0);
        let (news, has_ended) = (mem::take(&mut letters.0), letters.1);
        drop(letters);
        news.into_iter().for_each(|(link, news)| self.take(link, news, sockets));
        for (link, _) in Vec::from_iter(self.ending.extract_if(.., |_, until| *until <= now)) {
            self.forget(link);
        }
        self.to_close.drain(..).for_each(|link| sockets.close(link));
        if !self.news.is_empty() {
            let news = mem::take(&mut self.news);
            self.host.mailbox.tell(|runner| {
                if let Some(visitors) = &mut runner.visitors {
                    news.into_iter().for_each(|(link, news)| visitors.take(link, news, &mut runner.machine));
                }
            });
        }
        !has_ended
    }

    fn deadline(&self) -> Option<Micros> {
        let has_work = self.has_input_left || !self.news.is_empty() || !self.to_close.is_empty();
        has_work.then_some(self.now).or_else(|| self.ending.values().copied().min())
    }
}

impl Drop for HostDoor {
    fn drop(&mut self) {
        self.host.board.post(|it| it.doors -= 1);
    }
}
