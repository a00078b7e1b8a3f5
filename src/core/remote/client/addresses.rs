//! Decides when an address is dialled, and tells the caller why none serves.
//!
//! An attempt waits for a new connection for at most a second, and then goes to the next address. The dial goes on
//! meanwhile, because a slow name server needs patience, while another dial may begin, because a silent address needs
//! another try. No attempt waits for an address that has been silent.
//!
//! One address may stand for many nodes, as that of a balancer does. So a client that leaves a node also *retires* its
//! connection: later attempts dial the address again. The old connection stays until no call waits for it, so a slow call
//! cuts no other call short.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::links::Link;
use super::{Client, Stage};
use crate::clerk::{AttemptId, CallError, Event};
use crate::node::LinkId;
use crate::raft::NodeId;
use crate::remote::wire::Question;
use crate::remote::{Action, SECOND, TICK};
use crate::replica::Refused;
use crate::time::Micros;

/// The ticks for which attempts wait for a new connection, and those after which it is given up.
const PATIENCE: u32 = SECOND;
const LIFETIME: u32 = 20 * SECOND;

/// The pause before an address is dialled again, and the same if it has refused the client for good.
const PAUSE: Micros = 100_000;
pub(super) const LONG_PAUSE: Micros = 1_000_000;

pub(super) struct Address {
    pub(super) text: String,
    /// Whether only a door has named this address, and not the settings.
    pub(super) is_learned: bool,
    /// The connection on which the door has welcomed this client.
    pub(super) open: Option<LinkId>,
    /// The attempts that wait for a connection, or `None` if they go to the next address.
    waiting: Option<Vec<Question>>,
    pub(super) dial_at: Micros,
    pub(super) failure: Option<Failure>,
}

/// The reason why a connection has ended, or was not made.
pub(super) enum Failure {
    Silent(String),
    Passing(String),
    /// The next connection would be refused too.
    Lasting(CallError),
}

impl Address {
    const fn new(text: String) -> Self {
        Self { text, is_learned: false, open: None, waiting: None, dial_at: 0, failure: None }
    }

    const fn refusal(&self) -> Option<&CallError> {
        if let Some(Failure::Lasting(error)) = &self.failure { Some(error) } else { None }
    }
}

impl<T> Client<T> {
    /// Replaces the given addresses. Those that stay keep their connections.
    pub(super) fn set_addresses(&mut self, texts: Vec<String>) {
        let have_changed = core::mem::replace(&mut self.given, texts) != self.given;
        self.list_addresses();
        if have_changed {
            self.learned().into_iter().for_each(|at| self.start_over(at));
        }
    }

    /// Brings the table of addresses in line with the given and the known addresses.
    pub(super) fn list_addresses(&mut self) {
        let learned = self.known.iter().flat_map(|it| it.addresses(!self.greeting.token.is_empty()));
        let mut listed = Vec::new();
        for text in self.given.iter().map(String::as_str).chain(learned.map(|it| it.1)) {
            let known = self.addresses.iter().find(|(_, it)| it.text == text).map(|(at, _)| *at);
            let at = known.unwrap_or(NodeId(self.addresses.last_key_value().map_or(0, |(at, _)| at.0 + 1)));
            let address = self.addresses.entry(at).or_insert_with(|| Address::new(text.into()));
            address.is_learned = !self.given.contains(&address.text);
            listed.push(at);
        }
        for at in Vec::from_iter(self.addresses.keys().copied().filter(|it| !listed.contains(it))) {
            self.start_over(at);
            self.addresses.remove(&at);
        }
        self.offer_addresses();
    }

    /// Gives the clerk the addresses for its attempts: the given addresses in their order, and a learned address that
    /// is open.
    fn offer_addresses(&mut self) {
        let place = |address: &Address| self.given.iter().position(|it| *it == address.text);
        let mut offered =
            Vec::from_iter(self.addresses.iter().filter(|(_, it)| !it.is_learned || it.open.is_some()));
        offered.sort_by_key(|(_, it)| place(it).unwrap_or(usize::MAX));
        self.clerk.set_nodes(offered.into_iter().map(|(at, _)| *at));
    }

    /// Retires the connections to the address `at`, and forgets what they have shown.
    pub(super) fn start_over(&mut self, at: NodeId) {
        self.links.values_mut().filter(|it| it.address == Some(at)).for_each(|it| it.address = None);
        let Some(address) = self.addresses.get_mut(&at) else { return };
        (address.open, address.dial_at, address.failure) = (None, 0, None);
        let waiting = address.waiting.take().unwrap_or_default();
        self.events.extend(waiting.iter().map(|it| Event::Unsent { attempt: it.id }));
        self.is_stirred = true;
        self.offer_addresses();
    }

    pub(super) fn dial(&mut self, at: NodeId) {
        self.last_link += 1;
        self.links.insert(self.last_link, Link::new(at));
        self.actions
            .push(Action::Connect { link: self.last_link, address: self.addresses[&at].text.clone() });
    }

    pub(super) fn close_retired_links(&mut self) {
        self.links.retain(|&id, link| {
            let stays =
                link.address.is_some() || link.sent.iter().any(|it| self.clerk.call_of(it.0).is_some());
            self.actions.extend((!stays).then_some(Action::Close(id)));
            stays
        });
    }

    /// Sends an attempt to the address `at`.
    pub(super) fn send(&mut self, at: NodeId, question: Question) {
        if let Some(id) = self.addresses.get(&at).and_then(|it| it.open) {
            let oldest = self.links.get(&id).and_then(|it| it.sent.first());
            if oldest.is_none_or(|(_, (_, sent_at))| self.now - sent_at <= self.patience) {
                return self.write(id, question);
            }
            self.leave(at);
        }
        let Some(address) = self.addresses.get_mut(&at) else { return };
        let is_due = address.dial_at <= self.now && self.stage != Stage::Ended && !address.is_learned;
        if is_due {
            address.dial_at = self.now.saturating_add(u64::from(PATIENCE) * TICK);
            if !matches!(address.failure, Some(Failure::Silent(_))) {
                address.waiting.get_or_insert_default();
            }
        }
        match &mut address.waiting {
            Some(waiting) => waiting.push(question),
            None => self.give_back(at, question.id),
        }
        if is_due {
            self.dial(at);
        }
    }

    /// Tells the clerk that an attempt was not sent. Its call fails at once if every given address refuses the client,
    /// and no learned address serves it.
    fn give_back(&mut self, at: NodeId, attempt: AttemptId) {
        let has_failed =
            |it: &Address| if it.is_learned { it.failure.is_some() } else { it.refusal().is_some() };
        let is_hopeless = self.addresses.values().all(has_failed) && !self.addresses[&at].is_learned;
        self.events.push(match self.addresses[&at].refusal().filter(|_| is_hopeless) {
            Some(error) => Event::Rejected { attempt, error: error.clone() },
            None => Event::Unsent { attempt },
        });
        self.dial_learned();
    }

    /// Makes `link` the connection of its address, and sends the attempts that have waited for it.
    pub(super) fn open(&mut self, link: LinkId, at: NodeId) {
        let is_learned = |at| self.addresses.get(&at).is_some_and(|it| it.is_learned);
        self.links.retain(|&id, it| {
            // One learned address is enough. Otherwise the clients of a lost node would each take a place at every
            // other door.
            let is_rival = id != link
                && it.address.is_some_and(|other| other == at || (is_learned(other) && is_learned(at)));
            self.actions.extend(is_rival.then_some(Action::Close(id)));
            !is_rival
        });
        let Some(address) = self.addresses.get_mut(&at) else { return };
        (address.open, address.failure) = (Some(link), None);
        for question in address.waiting.take().unwrap_or_default() {
            self.write(link, question);
        }
        self.offer_addresses();
    }

    /// Ends `link`, whose attempts may have reached their node.
    pub(super) fn drop_link(&mut self, id: LinkId, failure: Failure) {
        let Some(link) = self.links.remove(&id) else { return };
        self.actions.push(Action::Close(id));
        self.events.extend(link.sent.iter().map(|(attempt, _)| Event::Lost { attempt }));
        let Some(address) = link.address.and_then(|at| self.addresses.get_mut(&at)) else { return };
        let pause = if matches!(failure, Failure::Lasting(_)) { LONG_PAUSE } else { PAUSE };
        (address.open, address.dial_at) = (None, self.now.saturating_add(pause));
        self.fail_address(link.address, failure);
        self.offer_addresses();
    }

    fn fail_address(&mut self, at: Option<NodeId>, failure: Failure) {
        let Some((at, address)) = at.and_then(|at| Some((at, self.addresses.get_mut(&at)?))) else { return };
        address.failure = Some(failure);
        for question in address.waiting.take().unwrap_or_default() {
            self.give_back(at, question.id);
        }
    }

    /// Gives up the connections that have been silent for too long.
    pub(super) fn tick(&mut self) {
        let mut late = Vec::new();
        for (&id, link) in self.links.iter_mut().filter(|(_, it)| it.is_awaited()) {
            link.silent += 1;
            match (link.is_open(), link.silent) {
                (true, ticks) if ticks > self.silence => late.push((id, link.address, true)),
                (false, ticks @ (PATIENCE | LIFETIME)) => late.push((id, link.address, ticks == LIFETIME)),
                _ => {}
            }
        }
        for (link, at, is_over) in late {
            let failure = Failure::Silent("it does not answer".into());
            if is_over { self.drop_link(link, failure) } else { self.fail_address(at, failure) }
        }
    }

    /// Replaces the clerk's error for a call that no node has run, if the addresses tell more.
    pub(super) fn explain(&self, error: CallError) -> CallError {
        let is_timeout = matches!(error, CallError::TimedOut | CallError::Refused(Refused::TimedOut));
        if self.stage != Stage::Serving && (is_timeout || error == CallError::Refused(Refused::Busy)) {
            return CallError::Refused(Refused::Stopping);
        } else if !is_timeout {
            return error;
        } else if self.links.values().any(Link::is_open) {
            return CallError::TimedOut;
        }
        // One address of another cluster proves nothing while the client's own nodes are only down.
        let refusals = || self.addresses.values().filter(|it| !it.is_learned).map(Address::refusal);
        let is_telling =
            |it: &&CallError| !matches!(it, CallError::OtherCluster(_)) || refusals().all(|it| it.is_some());
        if let Some(refusal) = refusals().flatten().find(is_telling) {
            return refusal.clone();
        }
        let line = |address: &Address| match &address.failure {
            Some(Failure::Silent(why) | Failure::Passing(why)) => format!("{}: {why}", address.text),
            Some(Failure::Lasting(CallError::OtherCluster(why))) => why.clone(),
            Some(Failure::Lasting(error)) => format!("{}: {error}", address.text),
            None => format!("{}: no answer yet", address.text),
        };
        let tried = self.addresses.values().filter(|it| !it.is_learned || it.failure.is_some());
        CallError::Unreachable(Vec::from_iter(tried.map(line)).join("; "))
    }
}
