//! A member's side of the connections of remote clients.
//!
//! Every queue is served in turns. A connection with requests joins the *line*, takes a few at its turn, and goes to the end
//! again. A step takes a bounded number of requests, and answers a bounded number of watches. So new connections, answers
//! and pulses never wait for long, however many clients are busy and however slow the program's `Access` is.
//!
//! | file | job |
//! | --- | --- |
//! | `mod.rs` | the machine, its steps and its sockets |
//! | `connection.rs` | greets a client, and ends a connection that is stalled or idle |
//! | `calls.rs` | checks requests, passes them to the node, and answers them |
//! | `orders.rs` | does the same for the orders of administrators |
//! | `watches.rs` | checks and answers watches |
//! | `panics.rs` | keeps the message of a panic from clients |
//! | `siblings.rs` | tells clients of the doors of the other members |
//! | `limits.rs` | decides when the door takes more from a connection |
//! | `counts.rs` | the metrics |

mod calls;
mod connection;
mod counts;
mod limits;
mod orders;
mod panics;
mod siblings;
mod watches;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use core::{fmt, mem};

use bytes::{Bytes, BytesMut};

use self::calls::InProgress;
use self::connection::{Connection, Stage};
pub use self::counts::DoorCounts;
use self::limits::Totals;
use self::siblings::Siblings;
use super::access::Judge;
use super::wire::Reason;
use super::{Access, Action, Endpoint, TICK};
use crate::clerk::CallError;
use crate::node::LinkId;
use crate::node::embedded::Standing;
use crate::replica::{Outcome, Supervisor};
use crate::tags::Tagged;
use crate::time::{Micros, earliest};
use crate::typed::TypedMachine;
use crate::watches::Topics;

/// The connections above the limit, which exist to be told of that limit.
const SPARE_CONNECTIONS: usize = 64;

/// The most requests that a step takes from one queue, and the most that a connection gets at one turn.
const PER_STEP: usize = 256;
const PER_TURN: usize = 16;

/// The port at which a member takes the calls of remote [clients](super::Client). See [the module](super).
///
/// A driver passes on the bytes of its sockets and the node's [answers](Self::answer), calls
/// [`step_into`](Self::step_into), and performs the actions. It steps again at the [`deadline`](Self::deadline).
pub struct Door {
    now: Micros,
    name: String,
    max_command: usize,
    max_connections: usize,
    judge: Judge,
    /// Whether the clients are the hosts of this node's group.
    is_for_hosts: bool,
    standing: Standing,
    siblings: Siblings,

    connections: BTreeMap<LinkId, Connection>,
    last_link: LinkId,
    /// The connections that have not been welcomed, or that the door has hung up on.
    strangers: BTreeSet<LinkId>,
    /// The connections with new input or output. Each knows whether it is in this list, and in the next three.
    stirred: Vec<LinkId>,
    /// The connections whose requests wait for their turn.
    line: VecDeque<LinkId>,
    /// The connections that wait for other clients' calls and replies to go.
    starved: VecDeque<LinkId>,
    /// The connections that wait for the memory to receive a long request.
    uploads: VecDeque<LinkId>,
    /// Whether a connection takes input again that it has declined before.
    has_input_left: bool,
    /// The input buffers that no connection has at present. A new buffer must be zeroed, which takes too long to do it
    /// for each request. Each tick frees them, so an idle door holds none.
    spares: Vec<BytesMut>,

    calls: Tagged<InProgress>,
    last_tag: u64,
    results: Vec<(u64, Result<Outcome, CallError>)>,
    topics: Topics,
    totals: Totals,
    counts: DoorCounts,

    tick_at: Micros,
    pulse_at: Micros,
    /// The number of ticks for which the node has known no leader.
    leaderless: u32,
    warned_at: BTreeMap<&'static str, Micros>,
    /// The actions that have not been returned yet.
    actions: Vec<Action>,
}

impl fmt::Debug for Door {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Door").field("connections", &self.connections.len()).finish_non_exhaustive()
    }
}

impl Door {
    /// Creates the door of a node with the state machine `S`. `cluster` is the name of its cluster, or empty if that has
    /// none, and `max_command` is its [`max_entry_bytes`](crate::raft::Config::max_entry_bytes). The `supervisor` catches
    /// the panics of `access`.
    pub fn new<S: TypedMachine>(
        cluster: &str,
        max_command: usize,
        access: Access<S::Command, S::Query>,
        supervisor: Supervisor,
    ) -> Self {
        Self {
            now: 0,
            name: cluster.into(),
            max_command,
            max_connections: access.max_connections,
            siblings: Siblings::new(access.allows()),
            judge: Judge::new(access, |it| S::is_for_clients(it).then(|| S::level(it)), supervisor),
            is_for_hosts: false,
            standing: Standing::default(),
            connections: BTreeMap::new(),
            last_link: 0,
            strangers: BTreeSet::new(),
            stirred: Vec::new(),
            line: VecDeque::new(),
            starved: VecDeque::new(),
            uploads: VecDeque::new(),
            has_input_left: false,
            spares: Vec::new(),
            calls: Tagged::default(),
            last_tag: 0,
            results: Vec::new(),
            topics: Topics::new(),
            totals: Totals::default(),
            counts: DoorCounts::default(),
            tick_at: 0,
            pulse_at: 0,
            leaderless: 0,
            warned_at: BTreeMap::new(),
            actions: Vec::new(),
        }
    }

    /// Keeps the number of sockets at or below `most`, whatever the `Access` allows.
    pub(crate) fn limit_sockets(&mut self, most: usize) {
        self.max_connections = self.max_connections.min(most.saturating_sub(SPARE_CONNECTIONS).max(1));
    }

    /// Makes this the door for the calls at the hosts of a group. Those have the sessions and the keys of the node's own
    /// callers. Their connections cost little to open, so the door closes idle ones soon, and then needs no ticks.
    pub(crate) fn for_hosts(self) -> Self {
        Self { is_for_hosts: true, ..self }
    }

    /// Takes the node's result of the [`Action::Call`] with this `tag`.
    pub fn answer(&mut self, tag: u64, result: Result<Outcome, CallError>) {
        self.results.push((tag, result));
    }

    /// Handles all input since the last step, and appends the resulting actions to `out`. `now` is the time of a
    /// monotonic clock in microseconds, and `standing` is that of the node after its latest step.
    pub fn step_into(&mut self, now: Micros, standing: Standing, out: &mut Vec<Action>) {
        self.now = self.now.max(now);
        self.has_input_left = false;
        if mem::replace(&mut self.standing, standing).cluster != standing.cluster {
            self.hang_up_on_clients("the node has left its cluster");
        }
        self.take_results();
        if self.tick_at <= self.now {
            self.tick_at = self.now.saturating_add(TICK);
            self.spares.clear();
            self.tick();
            self.topics.tick(self.now);
        }
        self.tend_stirred();
        // The connections that have waited for memory come before the others.
        self.serve(Self::next_starved);
        self.serve(|door| door.line.pop_front());
        self.poll_watches();
        self.tend_stirred();
        out.append(&mut self.actions);
    }

    /// Returns the time in microseconds at which the door needs its next step, or `None` if only input can make it go on.
    ///
    /// Watches learn of a change sooner if the door also steps whenever the node's standing has changed.
    pub fn deadline(&self) -> Option<Micros> {
        let has_input = !(self.stirred.is_empty() && self.results.is_empty() && self.actions.is_empty());
        let has_turns = !self.line.is_empty() || self.can_serve_waiting() || self.topics.has_news();
        if has_input || has_turns || self.has_input_left {
            return Some(self.now);
        }
        let needs_ticks = !(self.connections.is_empty() && self.topics.is_empty());
        earliest([needs_ticks.then_some(self.tick_at), self.topics.wake_at(self.now)])
    }

    /// Returns whether a step should follow as soon as the node has applied another entry.
    pub(crate) fn awaits_change(&self) -> bool {
        self.topics.awaits_change(self.now)
    }

    pub(crate) fn counts(&self) -> DoorCounts {
        let mut counts = self.counts;
        counts.clients = (self.connections.len() - self.strangers.len()) as u64;
        counts.watches = self.topics.watchers() as u64;
        counts
    }

    /// Ends the door, because its node has ended. Appends the last actions to `out`, of which [`Action::Ended`] is the last.
    pub fn stop(&mut self, out: &mut Vec<Action>) {
        self.take_results();
        self.hang_up_on(|_| true, "the node has stopped");
        out.append(&mut self.actions);
        out.push(Action::Ended);
    }

    /// Returns the bytes of the replies and the requests that the door holds.
    pub(crate) fn memory(&self) -> usize {
        let buffers = self.connections.values().map(|it| it.pipe.held() + it.pipe.decoder.unfinished());
        buffers.sum::<usize>() + self.topics.bytes()
    }

    fn stir(&mut self, link: LinkId) {
        if let Some(connection) = self.connections.get_mut(&link)
            && !mem::replace(&mut connection.is_stirred, true)
        {
            self.stirred.push(link);
        }
    }

    /// Runs `work` on the connection of `link`, and stirs it. Does nothing if that has ended.
    fn with_connection(&mut self, link: LinkId, work: impl FnOnce(&mut Self, &mut Connection)) {
        // The map leaves the door meanwhile, so that the door's other methods can work on both.
        let mut connections = mem::take(&mut self.connections);
        if let Some(connection) = connections.get_mut(&link) {
            if !mem::replace(&mut connection.is_stirred, true) {
                self.stirred.push(link);
            }
            work(self, connection);
        }
        self.connections = connections;
    }

    /// Gives turns to the connections that `next` names, until the step has taken enough requests.
    fn serve(&mut self, next: impl Fn(&mut Self) -> Option<LinkId>) {
        let mut taken = 0;
        while (taken < PER_STEP || planted!("door-serves-all-at-once"))
            && let Some(link) = next(self)
        {
            self.with_connection(link, |door, connection| {
                connection.is_in_line = false;
                taken += door.take_requests(connection, PER_TURN);
                door.join_line(connection);
            });
        }
    }

    fn join_line(&mut self, connection: &mut Connection) {
        if !connection.is_in_line && connection.has_requests() && self.has_room(connection) {
            connection.is_in_line = true;
            self.line.push_back(connection.link);
        }
    }

    /// Greets the stirred connections or puts them in line, and lets their output go.
    fn tend_stirred(&mut self) {
        while !self.stirred.is_empty() || self.grant_uploads() {
            let mut connections = mem::take(&mut self.connections);
            let count = connections.len();
            for link in mem::take(&mut self.stirred) {
                let Some(connection) = connections.get_mut(&link) else { continue };
                connection.is_stirred = false;
                if matches!(connection.stage, Stage::Greeting) {
                    self.greet(connection, count - self.strangers.len());
                }
                self.join_line(connection);
                self.ask_for_upload(connection);
                connection.pipe.decoder.input().give_back(&mut self.spares, count);
                if connection.has_declined_input && connection.wants_input() {
                    (connection.has_declined_input, self.has_input_left) = (false, true);
                }
                if connection.pipe.flush() {
                    self.actions.push(Action::Write(link));
                }
            }
            self.connections = connections;
        }
    }

    /// Sends the clients to other nodes. An administrator means this very node, and stays.
    fn hang_up_on_clients(&mut self, why: &str) {
        self.hang_up_on(|it| !it.is_admin, why);
    }

    fn hang_up_on(&mut self, is_meant: fn(&Connection) -> bool, why: &str) {
        let mut connections = mem::take(&mut self.connections);
        for connection in
            connections.values_mut().filter(|it| matches!(it.stage, Stage::Open { .. }) && is_meant(it))
        {
            self.hang_up(connection, Reason::Unavailable, why.into());
        }
        self.connections = connections;
    }

    fn forget(&mut self, link: LinkId) {
        let Some(mut connection) = self.connections.remove(&link) else { return };
        self.spares.truncate(self.connections.len());
        self.strangers.remove(&link);
        self.release(&mut connection);
        self.totals.output -= connection.pipe.held();
        self.actions.push(Action::Close(link));
    }
}

impl Endpoint for Door {
    /// The clients of a node that has died all come at once.
    const ACCEPTS_PER_STEP: usize = 256;

    /// At the limit, the new connection takes the place of the oldest one that is not a client's. So connections that stay
    /// silent keep nobody out.
    fn accept(&mut self) -> Option<LinkId> {
        if self.connections.len() >= self.max_connections.saturating_add(SPARE_CONNECTIONS) {
            self.forget(*self.strangers.first()?);
        }
        self.last_link += 1;
        self.strangers.insert(self.last_link);
        self.connections.insert(self.last_link, Connection::new(self.last_link));
        Some(self.last_link)
    }

    fn connected(&mut self, link: LinkId) {
        if !self.connections.contains_key(&link) {
            self.actions.push(Action::Close(link));
        }
    }

    fn closed(&mut self, link: LinkId, _: impl fmt::Display) {
        self.forget(link);
    }

    fn input(&mut self, link: LinkId) -> Option<&mut [u8]> {
        let connection = self.connections.get_mut(&link)?;
        connection.has_declined_input = !connection.wants_input();
        if connection.has_declined_input {
            return None;
        }
        connection.pipe.decoder.input().lend(&mut self.spares);
        // The step takes the buffer back if nothing comes.
        if !mem::replace(&mut connection.is_stirred, true) {
            self.stirred.push(link);
        }
        Some(connection.pipe.space())
    }

    fn received(&mut self, link: LinkId, len: usize) {
        match self.connections.get_mut(&link) {
            Some(connection) if len > 0 => connection.received(len),
            _ => self.forget(link),
        }
    }

    fn output(&self, link: LinkId) -> impl Iterator<Item = &Bytes> {
        self.connections.get(&link).into_iter().flat_map(|it| it.pipe.output())
    }

    fn written(&mut self, link: LinkId, len: usize) {
        let Some(connection) = self.connections.get_mut(&link) else { return };
        self.totals.output -= connection.written(len);
        if connection.has_requests() {
            self.stir(link);
        }
    }
}
