//! When a node dials a peer, and at which address.
//!
//! Each pair of nodes needs one connection, and the node with the higher id dials it. The node with the lower
//! id dials too, after a delay, because its peer may not know its address. A failed dial is retried with
//! exponential backoff and jitter.
//!
//! An address is only a hint. After each failure, the next dial takes the next of the peer's addresses: that in the
//! membership, that in this node's settings, and that which the peer has last announced.

use alloc::string::String;
use alloc::vec::Vec;

use super::{Links, Peer};
use crate::node::LinkId;
use crate::raft::NodeId;
use crate::time::Micros;

/// The initial backoff before a failed dial is retried.
pub(super) const BACKOFF_MIN: Micros = 50_000;

/// The maximum backoff before a failed dial is retried.
pub(super) const BACKOFF_MAX: Micros = 1_000_000;

/// The extra delay before a node dials a peer with a higher id. Normally that peer dials first.
pub(super) const LOWER_ID_DELAY: Micros = 1_000_000;

/// The time between two dials to a silent host, in case nobody reports that it is back.
const SUSPENSION: Micros = 60_000_000;

/// The longest time between a failed dial and the next.
pub(in crate::node) const LONGEST_PAUSE: Micros = LOWER_ID_DELAY + BACKOFF_MAX;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dial {
    /// No dial is scheduled, because the peer is connected, or is a non-member that has to dial this node
    /// itself.
    Idle,
    At(Micros),
    InProgress,
}

/// Returns how long node `own` leaves it to `peer` to dial first.
pub(super) fn delay(own: NodeId, peer: NodeId, is_eager: bool) -> Micros {
    if own > peer || is_eager { 0 } else { LOWER_ID_DELAY }
}

impl Peer {
    /// Returns the stored, the `configured` and the announced address, each only once.
    fn addresses<'a>(&'a self, configured: Option<&'a String>) -> Vec<&'a str> {
        let mut known = Vec::from([self.address.as_str()]);
        for address in configured.into_iter().chain(&self.announced) {
            if !known.contains(&address.as_str()) {
                known.push(address);
            }
        }
        known
    }
}

impl Links {
    /// Returns the peers whose dial time has come, each with the address to dial, and marks their dials as in
    /// progress.
    pub(in crate::node) fn due(&mut self, now: Micros) -> Vec<(NodeId, String)> {
        let mut due = Vec::new();
        for (id, peer) in &mut self.peers {
            if matches!(peer.dial, Dial::At(at) if at <= now) {
                peer.dial = Dial::InProgress;
                let known = peer.addresses(self.configured.get(id));
                let in_turn = known[peer.failures % known.len()].into();
                peer.last_address = peer.next_address.take().unwrap_or(in_turn);
                due.push((*id, peer.last_address.clone()));
            }
        }
        due
    }

    /// Dials `peer` once at `address`, even if it is connected. A dial that is in progress ends first.
    pub(in crate::node) fn dial_at(&mut self, peer: NodeId, address: &str, now: Micros) {
        let Some(entry) = self.peers.get_mut(&peer) else { return };
        if entry.dial != Dial::InProgress {
            entry.dial = Dial::At(now);
        }
        entry.next_address = Some(address.into());
    }

    /// Records that the dial in progress reaches `peer` at `address`, which may not be the address that was asked for.
    pub(in crate::node) fn redirect(&mut self, peer: NodeId, address: &str) {
        if let Some(entry) = self.peers.get_mut(&peer) {
            entry.last_address = address.into();
        }
    }

    /// Returns whether a dial to `peer` or its handshake is in progress.
    pub(in crate::node) fn is_dialling(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|it| it.dial == Dial::InProgress || it.next_address.is_some())
    }

    /// Records that the dial to `peer` has failed, and schedules a retry. Returns the address that was dialled.
    pub(in crate::node) fn dial_failed(&mut self, peer: NodeId, now: Micros) -> Option<String> {
        let address = self.peers.get(&peer).filter(|it| it.dial == Dial::InProgress)?.last_address.clone();
        self.fail(peer, now);
        Some(address)
    }

    pub(super) fn fail(&mut self, peer: NodeId, now: Micros) {
        let Some(entry) = self.peers.get_mut(&peer) else { return };
        if entry.link.is_some() {
            // The dial has crossed the peer's own, or has only checked an address.
            entry.dial = Dial::Idle;
            entry.next_address = None;
        } else if entry.next_address.is_some() {
            entry.dial = Dial::At(now);
        } else {
            entry.failures = entry.failures.wrapping_add(1);
            self.retry(peer, now);
        }
    }

    /// Schedules the next dial to `peer` after a random 50 to 100 % of its backoff, and doubles the backoff.
    pub(super) fn retry(&mut self, peer: NodeId, now: Micros) {
        let Some(entry) = self.peers.get_mut(&peer) else { return };
        let late = if entry.is_suspended {
            SUSPENSION
        } else {
            delay(self.own, peer, entry.is_contact || self.is_seeking)
        };
        let wait = late + entry.backoff / 2 + self.rng.below(entry.backoff / 2 + 1);
        entry.dial = Dial::At(now.saturating_add(wait));
        entry.backoff = (entry.backoff * 2).min(BACKOFF_MAX);
    }

    /// Puts off the dials to `peer` that follow the present one, because its host is silent.
    pub(in crate::node) fn suspend_dials(&mut self, peer: NodeId) {
        if let Some(entry) = self.peers.get_mut(&peer) {
            entry.is_suspended = true;
        }
    }

    /// Dials `peer` as if it were new, because its host is back. Returns `false` if no dial was put off.
    pub(in crate::node) fn resume_dials(&mut self, peer: NodeId, now: Micros) -> bool {
        let Some(entry) = self.peers.get_mut(&peer).filter(|it| it.is_suspended) else { return false };
        (entry.is_suspended, entry.backoff) = (false, BACKOFF_MIN);
        if let Dial::At(at) = &mut entry.dial {
            *at = now.saturating_add(delay(self.own, peer, entry.is_contact || self.is_seeking));
        }
        true
    }

    /// Resets all backoffs and makes every scheduled dial due at once. Called when peers that have rejected
    /// this node, or were unreachable, may accept it now.
    pub(in crate::node) fn redial_now(&mut self, now: Micros) {
        for peer in self.peers.values_mut() {
            peer.backoff = BACKOFF_MIN;
            if let Dial::At(at) = &mut peer.dial {
                *at = now;
            }
        }
    }

    /// Records the `address` that `peer` has announced. A new address is dialled at once, unless the peer is connected.
    pub(in crate::node) fn announce(&mut self, peer: NodeId, address: &str, now: Micros) {
        let Some(entry) = self.peers.get_mut(&peer) else { return };
        let is_new =
            entry.announced.replace(address.into()).as_deref() != Some(address) && entry.address != address;
        if is_new && entry.link.is_none() {
            self.dial_at(peer, address, now);
        }
    }

    /// Records the `address` that the node at the other end of `link` gives as its own.
    pub(in crate::node) fn note_own_address(&mut self, link: LinkId, address: &str) {
        self.own_addresses.insert(link, address.into());
    }

    /// Returns the address at which this node has dialled `link`, or `None` if the other node has dialled.
    pub(in crate::node) fn dialled_address(&self, link: LinkId) -> Option<&str> {
        self.addresses.get(&link).filter(|_| self.links.contains_key(&link)).map(String::as_str)
    }

    /// Returns the address at which `peer` is most likely found.
    ///
    /// Any node with the peer's id can announce an address, such as a former member that still runs. So an announcement
    /// counts least while the peer is connected.
    pub(in crate::node) fn best_address(&self, peer: NodeId) -> Option<&str> {
        let entry = self.peers.get(&peer)?;
        let (stored, announced) =
            (Some(&entry.address).filter(|it| !it.is_empty()), entry.announced.as_ref());
        let best = match entry.link {
            Some(link) => {
                self.addresses.get(&link).or(self.own_addresses.get(&link)).or(stored).or(announced)
            }
            None => announced.or(stored),
        };
        best.map(String::as_str).filter(|it| !it.is_empty())
    }

    pub(in crate::node) fn knows_address(&self, peer: NodeId, address: &str) -> bool {
        self.peers.get(&peer).is_some_and(|it| it.addresses(self.configured.get(&peer)).contains(&address))
    }
}
