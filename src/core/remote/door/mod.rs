//! A member's side of the connections of remote clients.
//!
//! | file | job |
//! | --- | --- |
//! | `mod.rs` | the machine, its steps and its sockets |
//! | `connection.rs` | greets a client, and ends a connection that is stalled or idle |
//! | `calls.rs` | checks requests, passes them to the node, and answers them |
//! | `watches.rs` | holds reads until their replies change |
//! | `limits.rs` | decides when the door takes more from a connection |

mod calls;
mod connection;
mod limits;
mod watches;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use core::{fmt, mem};

use bytes::Bytes;

use self::calls::InProgress;
use self::connection::{Connection, Stage};
use self::limits::Totals;
use self::watches::Watches;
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

/// The connections above the limit, which exist to be told of that limit.
const SPARE_CONNECTIONS: usize = 64;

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
    standing: Standing,

    connections: BTreeMap<LinkId, Connection>,
    last_link: LinkId,
    /// The connections that have not been welcomed, or that the door has hung up on.
    strangers: BTreeSet<LinkId>,
    /// The connections that the next step serves. Each knows whether it is in this list, and in the next two.
    stirred: Vec<LinkId>,
    /// The connections that wait for other clients' calls and replies to go.
    starved: VecDeque<LinkId>,
    /// The connections that wait for the memory to receive a long request.
    uploads: VecDeque<LinkId>,
    /// Whether a connection takes input again that it has declined before.
    has_input_left: bool,

    calls: Tagged<InProgress>,
    last_tag: u64,
    results: Vec<(u64, Result<Outcome, CallError>)>,
    watches: Watches,
    totals: Totals,

    ticks: u32,
    tick_at: Micros,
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
            judge: Judge::new(access, S::level, supervisor),
            standing: Standing::default(),
            connections: BTreeMap::new(),
            last_link: 0,
            strangers: BTreeSet::new(),
            stirred: Vec::new(),
            starved: VecDeque::new(),
            uploads: VecDeque::new(),
            has_input_left: false,
            calls: Tagged::default(),
            last_tag: 0,
            results: Vec::new(),
            watches: Watches::default(),
            totals: Totals::default(),
            ticks: 0,
            tick_at: 0,
            leaderless: 0,
            warned_at: BTreeMap::new(),
            actions: Vec::new(),
        }
    }

    /// Keeps the number of sockets at or below `most`, whatever the `Access` allows.
    pub(crate) fn limit_sockets(&mut self, most: usize) {
        self.max_connections = self.max_connections.min(most.saturating_sub(SPARE_CONNECTIONS).max(1));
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
            self.tick();
        }
        self.tend_watches();
        // The connections that have waited come before those that bring new requests.
        self.serve_starved();
        while !self.stirred.is_empty() || self.grant_uploads() {
            for link in mem::take(&mut self.stirred) {
                self.serve(link);
            }
        }
        out.append(&mut self.actions);
    }

    /// Returns the time in microseconds at which the door needs its next step, or `None` if only input can make it go on.
    pub fn deadline(&self) -> Option<Micros> {
        let has_input = !(self.stirred.is_empty() && self.results.is_empty() && self.actions.is_empty());
        if has_input || self.has_input_left || self.can_serve_waiting() {
            return Some(self.now);
        }
        earliest([(!self.connections.is_empty()).then_some(self.tick_at), self.watches.wake_at()])
    }

    /// Ends the door, because its node has ended. Appends the last actions to `out`, of which [`Action::Ended`] is the last.
    pub fn stop(&mut self, out: &mut Vec<Action>) {
        self.take_results();
        self.hang_up_on_clients("the node has stopped");
        out.append(&mut self.actions);
        out.push(Action::Ended);
    }

    /// Returns the bytes of the replies and the requests that the door holds.
    pub(crate) fn memory(&self) -> usize {
        let buffers = self.connections.values().map(|it| it.pipe.held() + it.pipe.decoder.unfinished());
        buffers.sum::<usize>() + self.totals.watches
    }

    fn stir(&mut self, link: LinkId) {
        if let Some(connection) = self.connections.get_mut(&link)
            && !mem::replace(&mut connection.is_stirred, true)
        {
            self.stirred.push(link);
        }
    }

    /// Takes what a connection has brought as far as the limits allow, and lets its output go.
    fn serve(&mut self, link: LinkId) {
        // The connection leaves the map meanwhile, so that the door's other methods can work on both.
        let Some(mut connection) = self.connections.remove(&link) else { return };
        connection.is_stirred = false;
        if matches!(connection.stage, Stage::Greeting) {
            self.greet(&mut connection);
        }
        self.take_requests(&mut connection);
        self.ask_for_upload(&mut connection);
        connection.pipe.decoder.release();
        if connection.has_declined_input && connection.wants_input() {
            (connection.has_declined_input, self.has_input_left) = (false, true);
        }
        if connection.pipe.flush() {
            self.actions.push(Action::Write(link));
        }
        self.connections.insert(link, connection);
    }

    fn hang_up_on_clients(&mut self, why: &str) {
        let mut connections = mem::take(&mut self.connections);
        for connection in connections.values_mut().filter(|it| matches!(it.stage, Stage::Open { .. })) {
            self.hang_up(connection, Reason::Unavailable, why.into());
        }
        self.connections = connections;
    }

    fn forget(&mut self, link: LinkId) {
        let Some(mut connection) = self.connections.remove(&link) else { return };
        self.strangers.remove(&link);
        self.release(&mut connection);
        self.totals.output -= connection.pipe.held();
        self.actions.push(Action::Close(link));
    }
}

impl Endpoint for Door {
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
        // The step frees the buffer again if nothing comes.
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
