//! A client that is no member: a clerk, and the connections that carry its attempts.
//!
//! | file | job |
//! | --- | --- |
//! | `mod.rs` | the machine, its calls and its steps |
//! | `config.rs` | the settings |
//! | `addresses.rs` | decides when an address is dialled, and remembers why it has failed |
//! | `learned.rs` | does the same for the addresses that doors have listed |
//! | `links.rs` | the messages on one connection |

mod addresses;
mod config;
mod learned;
mod links;

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::{fmt, mem};

use bytes::Buf;

use self::addresses::{Address, Failure};
pub use self::config::Config;
use self::links::Link;
use super::known_doors::KnownDoors;
use super::wire::{self, Ask, Greeting, Question};
use super::{Action, SECOND, TICK};
use crate::clerk::runs::{Load, READS, WRITES};
use crate::clerk::{self, Call, CallError, Clerk, Event};
use crate::node::LinkId;
use crate::node::embedded::gathering::Gathering;
use crate::raft::{ConfigError, NodeId};
use crate::replica::{Key, Request};
use crate::time::{Micros, earliest};
use crate::watches;

/// The longest time for which requests wait for those of other callers.
const GATHERING: Micros = 1_000;

/// The time that a client takes at most to close its session.
const CLOSING: Micros = 1_000_000;

/// The calls of a process that is no member of the cluster. See [the module](super).
///
/// A driver passes on the calls and the bytes of its sockets, calls [`step_into`](Self::step_into), and performs the
/// actions. It steps again at the [`deadline`](Self::deadline). `T` is the type of the tags by which it matches results to
/// calls.
pub struct Client<T = u64> {
    now: Micros,
    stage: Stage,
    greeting: Greeting,
    /// The id of the cluster that has welcomed this client first.
    cluster: Option<u128>,

    clerk: Clerk<T>,
    events: Vec<Event<T>>,
    clerk_actions: Vec<clerk::Action<T>>,
    clerk_wake: Option<Micros>,

    level_of: fn(&[u8]) -> u64,
    /// The addresses of the settings, and those that doors have listed.
    given: Vec<String>,
    known: Option<KnownDoors>,
    /// The addresses of both kinds, by the numbers under which the clerk knows them.
    addresses: BTreeMap<NodeId, Address>,
    links: BTreeMap<LinkId, Link>,
    last_link: LinkId,
    /// The ticks for which a door may be silent while it owes an answer.
    silence: u32,
    /// The time for which a door may owe an answer before the client looks for another node.
    patience: Micros,
    tick_at: Option<Micros>,
    /// Whether input for the links waits for a step.
    is_stirred: bool,

    gathering: Gathering,
    /// Counts the requests other than watches, of which `open` have not been flushed.
    load: Load,
    answered: usize,
    /// The actions that have not been returned yet.
    actions: Vec<Action<T>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Serving,
    /// The session is being closed until this time, which the next step sets.
    Closing(Option<Micros>),
    Ended,
}

impl<T> fmt::Debug for Client<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("stage", &self.stage).finish_non_exhaustive()
    }
}

impl<T> Client<T> {
    /// Creates a client, which connects at its first call. **Draw `random` from the operating system for each client.** Two
    /// clients with the same number would share a session, and get each other's replies.
    ///
    /// # Errors
    ///
    /// A setting is outside the bounds that [`Config`] gives.
    pub fn new(config: Config, random: u128) -> Result<Self, ConfigError> {
        config.validate()?;
        let mut client = Self {
            now: 0,
            stage: Stage::Serving,
            cluster: None,
            clerk: Clerk::new(config.clerk(random)),
            events: Vec::new(),
            clerk_actions: Vec::new(),
            clerk_wake: None,
            links: BTreeMap::new(),
            last_link: 0,
            silence: u32::try_from(config.call_timeout / 5 / TICK).unwrap_or(u32::MAX).max(2 * SECOND),
            patience: (config.call_timeout / 2).max(1_000_000),
            tick_at: None,
            is_stirred: false,
            gathering: Gathering::default(),
            load: Load::default(),
            answered: 0,
            actions: Vec::new(),
            level_of: config.level_of,
            given: Vec::new(),
            known: config.protection.map(KnownDoors::new),
            addresses: BTreeMap::new(),
            greeting: Greeting {
                version: wire::VERSION,
                cluster: config.cluster,
                token: config.token,
                is_admin: false,
            },
        };
        client.set_addresses(config.addresses);
        Ok(client)
    }

    /// Takes the addresses and the token of `config`, and ignores its other settings. Calls in progress go on.
    ///
    /// # Errors
    ///
    /// A setting is outside the bounds that [`Config`] gives. Nothing is changed.
    pub fn reconfigure(&mut self, config: Config) -> Result<(), ConfigError> {
        config.validate()?;
        if self.greeting.token != config.token {
            self.greeting.token = config.token;
            Vec::from_iter(self.addresses.keys().copied()).into_iter().for_each(|at| self.start_over(at));
        }
        self.set_addresses(config.addresses);
        Ok(())
    }

    /// Starts a write or a read, which ends with exactly one [`Action::Done`] that returns `tag`. A [`Call::Other`] is
    /// denied unless it is a keyed write, because a client cannot change the cluster.
    pub fn call(&mut self, tag: T, call: Call) {
        if let Call::Other(request) = &call
            && !matches!(request, Request::Once { session, .. } if Key::is_marked(*session))
        {
            let denial = CallError::Denied("a client makes only writes and reads".into());
            return self.actions.push(Action::Done { tag, result: Err(denial) });
        }
        self.events.push(Event::Call { tag, call });
    }

    /// Starts a linearizable read that waits until the reply to `query` differs from `last`. If that does not happen within
    /// a quarter of the timeout, the call ends with an empty reply.
    pub fn watch(&mut self, tag: T, query: &[u8], last: &[u8]) {
        // The clerk repeats a `ReadLocal` as it repeats a read, but keeps it out of its windows, which a call that waits on
        // purpose would shrink. So that request carries a watch as far as `ask_of`.
        let carried = [&watches::hash(last).to_le_bytes(), query].concat();
        self.events.push(Event::Call { tag, call: Call::Other(Request::ReadLocal(carried.into())) });
    }

    /// Reports that a caller has stopped waiting for a write. See [`clerk::Event::Abandoned`].
    pub fn abandon_write(&mut self) {
        self.events.push(Event::Abandoned);
    }

    /// Refuses new calls, and closes the session once no write is in flight. [`Action::Ended`] follows within a second.
    pub fn close(&mut self) {
        if self.stage == Stage::Serving {
            self.stage = Stage::Closing(None);
            self.events.push(Event::Close);
            self.give_up_watches();
        }
    }

    /// Handles all input since the last step, and appends the resulting actions to `out`. `now` is the time of a
    /// monotonic clock, in microseconds.
    pub fn step_into(&mut self, now: Micros, out: &mut Vec<Action<T>>) {
        self.now = self.now.max(now);
        self.is_stirred = false;
        self.renew_input();
        if self.tick_at.take_if(|at| *at <= self.now).is_some() {
            self.tick();
        }
        if self.clerk_wake.take_if(|at| *at <= self.now).is_some() {
            self.events.push(Event::Wake);
        }
        self.step_clerk();
        self.close_retired_links();
        self.flush();
        if self.tick_at.is_none() && self.links.values().any(Link::is_awaited) {
            self.tick_at = Some(self.now.saturating_add(TICK));
        }
        if let Stage::Closing(until) = &mut self.stage
            && (self.clerk.pending() == 0
                || *until.get_or_insert(self.now.saturating_add(CLOSING)) <= self.now)
        {
            self.end();
        }
        out.append(&mut self.actions);
    }

    /// Returns the time in microseconds at which the client needs its next step, or `None` if only input can make it go on.
    pub fn deadline(&self) -> Option<Micros> {
        if self.is_stirred || !(self.events.is_empty() && self.actions.is_empty()) {
            return Some(self.now);
        }
        let closing = match self.stage {
            Stage::Serving => None,
            Stage::Closing(until) => until,
            Stage::Ended => return None,
        };
        earliest([self.clerk_wake, self.tick_at, self.gathering.wake_at, closing]).map(|at| at.max(self.now))
    }

    /// Returns whether the [`deadline`](Self::deadline) is now because the client expects further calls. A driver should let
    /// the callers run before the next step, and need not be woken by them.
    pub fn is_gathering(&self) -> bool {
        self.gathering.wake_at == Some(0)
    }

    pub(crate) fn has_calls(&self) -> bool {
        self.clerk.pending() > 0 || !self.events.is_empty()
    }

    /// Dials at the next call, whatever the addresses have shown so far.
    pub(crate) fn forget_failures(&mut self) {
        let failed = self.addresses.iter().filter(|(_, it)| matches!(it.failure, Some(Failure::Lasting(_))));
        Vec::from_iter(failed.map(|(at, _)| *at)).into_iter().for_each(|at| self.start_over(at));
    }

    fn step_clerk(&mut self) {
        // An attempt that cannot be sent comes straight back as another event.
        while !self.events.is_empty() {
            self.clerk.step_into(self.now, self.events.drain(..), &mut self.clerk_actions);
            let mut actions = mem::take(&mut self.clerk_actions);
            for action in actions.drain(..) {
                match action {
                    clerk::Action::Send { to, attempt, timeout, request } => {
                        self.send(to, Question { id: attempt, ask: ask_of(request, timeout) });
                    }
                    clerk::Action::Done { tag, result } => {
                        let result = result.map_err(|error| self.explain(error));
                        self.actions.push(Action::Done { tag, result });
                    }
                    clerk::Action::WakeAt(at) => self.clerk_wake = Some(at),
                }
            }
            self.clerk_actions = actions;
        }
    }

    /// Lets the new requests go, unless more are about to follow. Those that leave together share an fsync.
    fn flush(&mut self) {
        self.load.round_trip = self.clerk.load(WRITES).round_trip.min(self.clerk.load(READS).round_trip);
        self.load.flying =
            self.links.values().map(|it| it.calls).sum::<usize>().saturating_sub(self.load.open);
        let longest = if self.stage == Stage::Serving { GATHERING } else { 0 };
        if !self.gathering.holds(self.now, self.load, longest) {
            self.load.open = 0;
            let links = self.links.iter_mut().filter_map(|(id, link)| link.pipe.flush().then_some(*id));
            self.actions.extend(links.map(Action::Write));
        }
        self.gathering.note(self.now, mem::take(&mut self.answered), self.load);
    }

    /// Fails the calls that are left, as undetermined if they may have run.
    fn end(&mut self) {
        self.stage = Stage::Ended;
        while let Some(&link) = self.links.keys().next() {
            self.drop_link(link, Failure::Passing(String::new()));
        }
        self.step_clerk();
        self.actions.push(Action::Ended);
    }
}

/// Returns the message for an attempt of the clerk, which may take `timeout`.
fn ask_of(request: Request, timeout: Micros) -> Ask {
    match request {
        Request::OpenSession { nonce } => Ask::Open { nonce },
        Request::CloseSession { session } => Ask::Close { session },
        Request::Once { session, seq, ack, command } => Ask::Write { session, seq, ack, command },
        Request::Read(query) => Ask::Read { query },
        Request::ReadLocal(mut query) => Ask::Watch { seen: query.get_u128_le(), wait: timeout / 2, query },
        _ => unreachable!("the client gives its clerk no other call"),
    }
}
