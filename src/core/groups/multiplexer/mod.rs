//! Carries the links of all groups over *shared connections*, and notices hosts that fall silent.
//!
//! A host dials each other host once. On that connection it opens *streams*, which behave like TCP connections: ordered bytes,
//! a window, and an end. A member's link is such a stream, so a node needs no other protocol than it has on its own.
//! Only the side that has dialled opens streams. Two hosts thus have two connections, and never have to agree on one.
//!
//! Each side sends at least one frame in each tick. A connection that is silent for six ticks ends, and so do all its
//! streams. That is the only failure detector of the sleeping groups. Ticks are counted instead of the time, so that a process
//! that was paused does not blame the others.
//!
//! | file | job |
//! | --- | --- |
//! | `mod.rs` | dials, greets and ends connections |
//! | `streams.rs` | the streams |
//! | `frames.rs` | the bytes on a connection |

mod frames;
mod streams;
#[cfg(test)]
mod tests;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::{fmt, mem};

use bytes::Bytes;

use self::frames::Frame;
pub(super) use self::frames::Target;
use self::streams::Stream;
pub use self::streams::StreamId;
use crate::codec::frame::Decoder;
use crate::node::LinkId;
use crate::remote::pipe::Pipe;
use crate::remote::wire::Message;
use crate::remote::{Action, Endpoint};
use crate::time::Micros;

/// The ticks in an election timeout, and the ticks without a frame after which a connection ends.
const TICKS_PER_TIMEOUT: u64 = 4;
const SILENCE: u32 = 6;

/// The ticks after which another attempt to connect may begin, and those after which an attempt is given up. A slow name
/// server needs patience, while a silent address needs another try.
const PATIENCE: u32 = 4;
const LIFETIME: u32 = 80;

/// The most bytes of a stream in one frame, and the longest frame.
const MAX_DATA: usize = 64 << 10;
const MAX_FRAME: usize = MAX_DATA + 64;

/// The unwritten bytes of a connection from which long writes wait.
const CONGESTED: usize = 256 << 10;

/// The bytes that one connection may bring into a step.
const INPUT_PER_STEP: usize = 1 << 20;

/// The number of connections from which no further one is accepted.
const MAX_CONNECTIONS: usize = 512;

/// The least time between two warnings about the same address.
const WARNING_INTERVAL: Micros = 60_000_000;

const NO_HOST: &str = "it is no host of groups; is this the port at which the host meets its peers?";

struct Connection {
    pipe: Pipe,
    /// The address that this host has dialled, or `None` if the other side has dialled.
    address: Option<String>,
    /// Whether the other side has said hello.
    is_open: bool,
    /// The ticks since the attempt has begun, or since the last bytes of an open connection.
    silent: u32,
    has_sent: bool,
    received: usize,
    /// The ids of the streams, by their numbers on this connection.
    streams: BTreeMap<u64, StreamId>,
    /// The streams that wait for the end of a congestion.
    blocked: BTreeSet<StreamId>,
}

/// The way to one address.
#[derive(Default)]
struct Route {
    open: Option<LinkId>,
    /// The streams that wait for the outcome of the next attempt.
    waiting: Vec<(StreamId, Target)>,
    /// Whether the connection is kept without any stream.
    is_kept: bool,
}

/// The shared connections of a host. `O` names the owner of a stream.
pub(super) struct Multiplexer<O> {
    cluster: String,
    now: Micros,
    tick: Micros,
    tick_at: Micros,
    connections: BTreeMap<LinkId, Connection>,
    last_link: LinkId,
    routes: BTreeMap<String, Route>,
    streams: BTreeMap<StreamId, Stream<O>>,
    last_stream: StreamId,
    ready: VecDeque<StreamId>,
    incoming: Vec<(StreamId, Target)>,
    /// The connections with frames since the last flush.
    unflushed: Vec<LinkId>,
    /// Whether a connection to an address has opened or ended since [`take_changes`](Self::take_changes).
    has_changed: bool,
    /// Whether a connection has brought all that one step allows.
    has_input_left: bool,
    warned_at: BTreeMap<Option<String>, Micros>,
    actions: Vec<Action>,
}

impl<O: Copy> Multiplexer<O> {
    pub(super) fn new(cluster: &str, election_timeout: Micros) -> Self {
        Self {
            cluster: cluster.into(),
            now: 0,
            tick: election_timeout / TICKS_PER_TIMEOUT,
            tick_at: 0,
            connections: BTreeMap::new(),
            last_link: 0,
            routes: BTreeMap::new(),
            streams: BTreeMap::new(),
            last_stream: 0,
            ready: VecDeque::new(),
            incoming: Vec::new(),
            unflushed: Vec::new(),
            has_changed: false,
            has_input_left: false,
            warned_at: BTreeMap::new(),
            actions: Vec::new(),
        }
    }

    /// Keeps a connection to each of these `addresses` from now on, and to others only while they have streams.
    pub(super) fn keep<'a>(&mut self, addresses: impl Iterator<Item = &'a str>) {
        self.routes.values_mut().for_each(|it| it.is_kept = false);
        for address in addresses {
            self.routes.entry(address.into()).or_default().is_kept = true;
            self.dial(address);
        }
    }

    pub(super) fn connection_to(&self, address: &str) -> Option<LinkId> {
        self.routes.get(address)?.open
    }

    /// Returns whether a connection to an address has opened or ended since the last call.
    pub(super) const fn take_changes(&mut self) -> bool {
        mem::replace(&mut self.has_changed, false)
    }

    fn await_connection(&mut self, address: &str, stream: StreamId, target: Target) {
        self.routes.entry(address.into()).or_default().waiting.push((stream, target));
        self.dial(address);
    }

    /// Begins an attempt, unless `address` has a connection or a recent attempt.
    fn dial(&mut self, address: &str) {
        let suffices =
            |it: &Connection| it.address.as_deref() == Some(address) && (it.is_open || it.silent < PATIENCE);
        if !self.connections.values().any(suffices) {
            let link = self.add_connection(Some(address.into()));
            self.actions.push(Action::Connect { link, address: address.into() });
        }
    }

    fn dial_all(&mut self) {
        let down = self.routes.iter().filter(|(_, it)| it.open.is_none());
        Vec::from_iter(down.map(|(address, _)| address.clone()))
            .iter()
            .for_each(|address| self.dial(address));
    }

    fn add_connection(&mut self, address: Option<String>) -> LinkId {
        self.last_link += 1;
        let connection = Connection {
            pipe: Pipe::with(Decoder::new(MAX_FRAME)),
            address,
            is_open: false,
            silent: 0,
            has_sent: false,
            received: 0,
            streams: BTreeMap::new(),
            blocked: BTreeSet::new(),
        };
        self.connections.insert(self.last_link, connection);
        self.last_link
    }

    fn send(&mut self, link: LinkId, message: impl Message) {
        let Some(connection) = self.connections.get_mut(&link) else { return };
        connection.pipe.send(message);
        connection.has_sent = true;
        if !self.unflushed.contains(&link) {
            self.unflushed.push(link);
        }
    }

    fn take_hello(&mut self, link: LinkId, cluster: &str) -> Result<(), String> {
        if cluster != self.cluster {
            return Err(format!(
                "its cluster has the name {cluster:?}, and that of this host {:?}",
                self.cluster
            ));
        }
        let Some(connection) = self.connections.get_mut(&link) else { return Ok(()) };
        (connection.is_open, connection.silent) = (true, 0);
        let Some(address) = connection.address.clone() else {
            // The caller may be a host that has just come back.
            self.dial_all();
            return Ok(());
        };
        let rivals =
            self.connections.extract_if(.., |id, it| *id != link && it.address.as_ref() == Some(&address));
        self.actions.extend(rivals.map(|(id, _)| Action::Close(id)));
        self.warned_at.remove(&Some(address.clone()));
        self.has_changed = true;
        let route = self.routes.entry(address).or_default();
        route.open = Some(link);
        for (stream, target) in mem::take(&mut route.waiting) {
            self.send_open(link, stream, target);
        }
        Ok(())
    }

    fn decode(&mut self, link: LinkId) -> Result<(), String> {
        while let Some(connection) = self.connections.get_mut(&link) {
            let frame = match connection.pipe.decoder.next_frame() {
                Ok(None) => break,
                Ok(Some(bytes)) => Frame::decode(bytes),
                Err(_) => None,
            };
            match (frame, connection.is_open) {
                (Some(Frame::Hello(cluster)), false) => self.take_hello(link, &cluster)?,
                (_, false) => return Err(NO_HOST.into()),
                (frame, true) => {
                    if !frame.is_some_and(|it| self.take_frame(link, it)) {
                        return Err("it has sent a malformed frame".into());
                    }
                }
            }
        }
        Ok(())
    }

    /// Ends a connection and its streams. Returns its address if this host has dialled it.
    fn drop_connection(&mut self, link: LinkId, why: &str) -> Option<String> {
        let connection = self.connections.remove(&link)?;
        self.actions.push(Action::Close(link));
        let mut ended = Vec::from_iter(connection.streams.into_values());
        if let Some(route) = connection.address.as_ref().and_then(|it| self.routes.get_mut(it)) {
            self.has_changed |= route.open.take_if(|it| *it == link).is_some();
            ended.extend(route.waiting.drain(..).map(|it| it.0));
        }
        ended.into_iter().for_each(|stream| self.end_stream(stream, why));
        connection.address
    }

    /// Warns of a connection to `address`, or of an incoming connection.
    fn warn(&mut self, address: Option<String>, why: &str) {
        self.warned_at.retain(|_, at| self.now < at.saturating_add(WARNING_INTERVAL));
        if !self.warned_at.contains_key(&address) {
            self.actions.push(Action::Warn(match &address {
                Some(address) => format!("no connection to the host at {address:?}; trying again: {why}"),
                None => format!("dropped an incoming connection: {why}"),
            }));
            self.warned_at.insert(address, self.now);
        }
    }

    /// Begins a step. Returns whether a tick has passed.
    pub(super) fn begin_step(&mut self, now: Micros) -> bool {
        (self.now, self.has_input_left) = (now, false);
        for connection in self.connections.values_mut() {
            self.has_input_left |= mem::take(&mut connection.received) >= INPUT_PER_STEP;
        }
        let is_due = self.tick_at <= now;
        if is_due {
            self.tick_at = now.saturating_add(self.tick);
            self.run_tick();
        }
        is_due
    }

    fn run_tick(&mut self) {
        for link in Vec::from_iter(self.connections.keys().copied()) {
            let Some(connection) = self.connections.get_mut(&link) else { continue };
            connection.silent += 1;
            let is_attempt = connection.address.is_some() && !connection.is_open;
            if connection.silent >= if is_attempt { LIFETIME } else { SILENCE } {
                self.closed(link, "it does not answer");
            } else if connection.is_open && !mem::take(&mut connection.has_sent) {
                self.send(link, Frame::Heartbeat);
                self.connections.entry(link).and_modify(|it| it.has_sent = false);
            }
        }
        let mut unused = Vec::new();
        self.routes.retain(|_, route| {
            route.waiting.retain(|(stream, _)| self.streams.contains_key(stream));
            let has_streams =
                route.open.and_then(|it| self.connections.get(&it)).is_some_and(|it| !it.streams.is_empty());
            let stays = route.is_kept || has_streams || !route.waiting.is_empty();
            unused.extend(route.open.filter(|_| !stays));
            stays
        });
        unused.into_iter().for_each(|link| _ = self.drop_connection(link, ""));
        self.dial_all();
    }

    /// Ends a step, and returns the actions for the sockets.
    pub(super) fn end_step(&mut self) -> impl Iterator<Item = Action> {
        for link in self.unflushed.drain(..) {
            if self.connections.get_mut(&link).is_some_and(|it| it.pipe.flush()) {
                self.actions.push(Action::Write(link));
            }
        }
        self.actions.drain(..)
    }

    /// Returns the time of the next step.
    pub(super) fn deadline(&self) -> Micros {
        let has_news =
            self.has_changed || self.has_input_left || !self.ready.is_empty() || !self.incoming.is_empty();
        if has_news || !self.unflushed.is_empty() || !self.actions.is_empty() {
            self.now
        } else {
            self.tick_at
        }
    }
}

impl<O: Copy> Endpoint for Multiplexer<O> {
    fn accept(&mut self) -> Option<LinkId> {
        (self.connections.len() < MAX_CONNECTIONS).then(|| self.add_connection(None))
    }

    fn connected(&mut self, link: LinkId) {
        if self.connections.contains_key(&link) {
            self.send(link, Frame::Hello(self.cluster.clone()));
        } else {
            self.actions.push(Action::Close(link));
        }
    }

    fn closed(&mut self, link: LinkId, why: impl fmt::Display) {
        let why = why.to_string();
        if let Some(address) = self.drop_connection(link, &why).filter(|it| self.routes.contains_key(it)) {
            self.warn(Some(address), &why);
        }
    }

    fn input(&mut self, link: LinkId) -> Option<&mut [u8]> {
        self.connections.get_mut(&link).filter(|it| it.received < INPUT_PER_STEP).map(|it| it.pipe.space())
    }

    fn received(&mut self, link: LinkId, len: usize) {
        let Some(connection) = self.connections.get_mut(&link) else { return };
        if len == 0 {
            return self.closed(link, "it has closed the connection");
        }
        connection.pipe.decoder.advance(len);
        connection.received += len;
        if connection.is_open {
            connection.silent = 0;
        }
        if let Err(why) = self.decode(link) {
            let address = self.drop_connection(link, &why);
            self.warn(address, &why);
        }
    }

    fn output(&self, link: LinkId) -> impl Iterator<Item = &Bytes> {
        self.connections.get(&link).into_iter().flat_map(|it| it.pipe.output())
    }

    fn written(&mut self, link: LinkId, len: usize) {
        let Some(connection) = self.connections.get_mut(&link) else { return };
        connection.pipe.written(len);
        if connection.pipe.held() < CONGESTED {
            mem::take(&mut connection.blocked).into_iter().for_each(|stream| self.note_ready(stream));
        }
    }
}
