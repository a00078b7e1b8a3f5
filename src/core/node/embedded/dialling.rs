//! Opens connections to peers, although some attempts take long and some never end.
//!
//! No single timeout fits. A name server that is down delays each lookup by 5 s, and only patience helps. A silent
//! address never answers, and only another attempt helps. So a *dial* of the node counts as failed after a second, and
//! the node soon dials again, while the *attempt* goes on for 20 s. The first attempt that succeeds serves the current
//! or the next dial of that peer, and ends the other attempts at its address. That dial may be for another of the peer's
//! addresses, because the node tries them in turn.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{Action, Embedded};
use crate::node::network::links::Links;
use crate::node::{Event, LinkId};
use crate::raft::{MAX_MEMBERS, NodeId};
use crate::replica::StateMachine;
use crate::time::Micros;

/// The time after which another attempt may begin.
pub(super) const PATIENCE: Micros = 1_000_000;

/// The time after which an attempt is given up.
pub(super) const LIFETIME: Micros = 20_000_000;

/// The time for which a late connection waits for the next dial. The peer closes a silent connection after 3 s.
const SHELF_LIFE: Micros = 2_500_000;

/// The least time between two warnings about the same peer.
const WARNING_INTERVAL: Micros = 60_000_000;

#[derive(Debug, Default)]
pub(super) struct Dials {
    /// The address of each dial for whose result the node waits, and its timeout once its attempt has begun.
    awaited: BTreeMap<NodeId, (String, Option<Micros>)>,
    attempts: Vec<Attempt>,
    /// When a failed connection to each peer was last logged. `None` stands for incoming connections.
    warned: BTreeMap<Option<NodeId>, Micros>,
    /// Whether the node is a member of a group, whose host reports a lost connection once for all members.
    is_hosted: bool,
}

#[derive(Debug)]
struct Attempt {
    link: LinkId,
    peer: NodeId,
    address: String,
    /// The time at which the attempt or its connection is dropped. `None` between its success and the next step.
    until: Option<Micros>,
    is_connected: bool,
}

impl Dials {
    pub(super) fn new(is_hosted: bool) -> Self {
        Self { is_hosted, ..Self::default() }
    }

    pub(super) fn begin(&mut self, peer: NodeId, address: String) {
        self.awaited.insert(peer, (address, None));
    }

    pub(super) fn wake_at(&self) -> Option<Micros> {
        self.awaited
            .values()
            .filter_map(|it| it.1)
            .chain(self.attempts.iter().filter_map(|it| it.until))
            .min()
    }

    fn awaits(&self, attempt: &Attempt) -> bool {
        self.awaited.get(&attempt.peer).is_some_and(|(address, _)| *address == attempt.address)
    }

    /// Returns whether `attempt` has a connection that can serve the dial of its peer. A dial of another address first
    /// begins its own attempt. Otherwise the late connections to a wrong address could keep the right one from its turn.
    fn can_use(&self, attempt: &Attempt, links: &Links) -> bool {
        let has_begun = self.awaited.get(&attempt.peer).is_some_and(|(_, timeout)| timeout.is_some());
        let is_alternative = has_begun
            && links.knows_address(attempt.peer, &attempt.address)
            && !planted!("late-connection-needs-the-same-address");
        attempt.is_connected && (self.awaits(attempt) || is_alternative)
    }

    pub(super) fn warn<S: StateMachine, T>(
        &mut self,
        now: Micros,
        peer: Option<NodeId>,
        why: &str,
    ) -> Option<Action<S, T>> {
        self.warned.retain(|_, at| now < at.saturating_add(WARNING_INTERVAL));
        if self.is_hosted || self.warned.contains_key(&peer) || self.warned.len() > MAX_MEMBERS {
            return None;
        }
        self.warned.insert(peer, now);
        Some(Action::Warn(match peer {
            Some(peer) => format!("cannot connect to node {peer}; trying again: {why}"),
            None => format!("the handshake of an incoming connection has failed: {why}"),
        }))
    }
}

impl<S: StateMachine, T> Embedded<S, T> {
    /// Begins an attempt, and returns the action that carries it out.
    fn attempt(&mut self, peer: NodeId, address: String) -> Action<S, T> {
        let lifetime = if planted!("slow-connection-is-given-up") { 3 * PATIENCE } else { LIFETIME };
        let (link, until) = (self.links.next_id(), Some(self.now.mono.saturating_add(lifetime)));
        self.dials.attempts.push(Attempt {
            link,
            peer,
            address: address.clone(),
            until,
            is_connected: false,
        });
        Action::Connect { link, peer, address }
    }

    /// Reports that the other side has accepted the connection of an [`Action::Connect`], whose TLS handshake is still to
    /// come. A restored node then waits for that peer even if the handshake fails. Without TLS, this call is not needed.
    pub fn reached(&mut self, link: LinkId) {
        if let Some(attempt) = self.dials.attempts.iter().find(|it| it.link == link) {
            self.node.reach(&attempt.address);
        }
    }

    pub(super) fn attempt_succeeded(&mut self, link: LinkId) {
        let Some(attempt) = self.dials.attempts.iter_mut().find(|it| it.link == link) else {
            return self.early.push(Action::Close(link));
        };
        (attempt.until, attempt.is_connected, self.is_stirred) = (None, true, true);
        self.serve_dials();
    }

    pub(super) fn attempt_failed(&mut self, link: LinkId, why: &str) {
        let Some(at) = self.dials.attempts.iter().position(|it| it.link == link) else { return };
        let attempt = self.dials.attempts.remove(at);
        self.early.push(Action::Close(link));
        if self.dials.awaits(&attempt) {
            self.fail_dial(attempt.peer, why);
        }
    }

    fn fail_dial(&mut self, peer: NodeId, why: &str) {
        self.dials.awaited.remove(&peer);
        self.events.push(Event::DialFailed { peer });
        self.early.extend(self.dials.warn(self.now.mono, Some(peer), why));
    }

    /// Gives the node each connection for which it waits.
    fn serve_dials(&mut self) {
        while let Some(at) =
            self.dials.attempts.iter().position(|it| self.dials.can_use(it, &self.node.network.links))
        {
            let Attempt { link, peer, address, .. } = self.dials.attempts.remove(at);
            self.node.network.links.redirect(peer, &address);
            self.dials.awaited.remove(&peer);
            self.dials.warned.remove(&Some(peer));
            self.events.push(self.links.open(link, Some(peer)));
            let others = self.dials.attempts.extract_if(.., |it| it.peer == peer && it.address == address);
            self.early.extend(others.map(|it| Action::Close(it.link)));
        }
    }

    /// Begins the attempts of new dials, and runs the timeouts.
    pub(super) fn tend_dials(&mut self, out: &mut Vec<Action<S, T>>) {
        let now = self.now.mono;
        let is_over = |it: &mut Attempt| *it.until.get_or_insert(now.saturating_add(SHELF_LIFE)) <= now;
        out.extend(self.dials.attempts.extract_if(.., is_over).map(|it| Action::Close(it.link)));
        self.serve_dials();
        while let Some((&peer, (address, timeout))) =
            self.dials.awaited.iter_mut().find(|(_, it)| it.1.is_none_or(|at| at <= now))
        {
            let address = address.clone();
            match timeout.replace(now.saturating_add(PATIENCE)) {
                None => out.push(self.attempt(peer, address)),
                Some(_) => self.fail_dial(peer, &format!("no answer from {address:?} within a second")),
            }
        }
        self.serve_dials();
        out.append(&mut self.early);
    }
}
