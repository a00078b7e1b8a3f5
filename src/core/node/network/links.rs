//! The table of connections (*links*) to other nodes, which knows the node that each belongs to. `dials.rs` decides
//! when and where to dial. Both are pure data structures; `wiring/peers.rs` performs the side effects.
//!
//! A connection is assigned to a peer only after the handshake. If two connections to the same peer complete
//! the handshake, the newer replaces the older.
//!
//! A *guest* is a connected node that is not in this node's configuration. Guests are tolerated because this
//! node may be lagging, and may not have received the entry that added them. A *contact* is no member either, but
//! is dialled: an applicant at the leader, or the leader at an applicant.

mod dials;

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

pub(in crate::node) use self::dials::LONGEST_PAUSE;
use self::dials::{BACKOFF_MIN, Dial, delay};
use crate::codec::announcement::Announcement;
use crate::codec::peer::Facts;
use crate::node::LinkId;
use crate::raft::{DiskId, LogId, NodeId, Term};
use crate::rng::Rng;
use crate::time::Micros;

/// The maximum number of guests: connected nodes that are not members as far as this node knows.
const MAX_GUESTS: usize = 16;

/// The time after which a connection that has not completed its handshake is closed.
const HANDSHAKE_TIMEOUT: Micros = 3_000_000;

/// The maximum number of inbound connections that have not completed the handshake.
const MAX_UNIDENTIFIED: usize = 64;

/// The table of all peer connections, and the dial state of every peer.
#[derive(Debug)]
pub(in crate::node) struct Links {
    own: NodeId,
    links: BTreeMap<LinkId, Stage>,
    peers: BTreeMap<NodeId, Peer>,
    /// The peer addresses from this node's settings.
    configured: BTreeMap<NodeId, String>,
    /// The address of each connection that this node has dialled.
    addresses: BTreeMap<LinkId, String>,
    /// The address that the node at the other end of a connection has given as its own.
    own_addresses: BTreeMap<LinkId, String>,
    /// Whether this node looks for its cluster. It then needs the answers of its peers, and not their calls.
    pub(in crate::node) is_seeking: bool,
    rng: Rng,
}

/// A single run of a peer's process, as described by its handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) struct Incarnation {
    /// The id of the peer's disk.
    pub(in crate::node) disk: DiskId,
    /// The number of times that a process has started on the peer's disk.
    pub(in crate::node) boots: u64,
    /// The hash of the peer's settings.
    pub(in crate::node) settings: u128,
    /// The peer's process id and the protocol versions that its build supports.
    pub(in crate::node) announcement: Announcement,
}

/// The open connection to a peer, with the details that are needed to send messages on it.
#[derive(Debug, Clone, Copy)]
pub(in crate::node) struct Route {
    /// The id of the open connection.
    pub(in crate::node) link: LinkId,
    /// The term in which the peer was last sent a `Stamped` message, which lets it compare the timestamps of
    /// the entry before an append. `None` if the next append needs such a message.
    pub(in crate::node) stamped_term: Option<Term>,
}

impl Incarnation {
    pub(in crate::node) fn new(facts: &Facts, announcement: Announcement) -> Self {
        Self { disk: facts.disk, boots: facts.boots, settings: facts.founders, announcement }
    }
}

/// The state of a connection's handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum Stage {
    /// This node has dialled `peer` and sent its `Hello`. The handshake must end before `until`.
    Dialled { peer: NodeId, until: Micros, is_answered: bool },
    /// This leader has dialled `peer`, and an applicant has answered. The connection proves that the applicant runs at
    /// that address, and stays open at most until `until`.
    Applicant { peer: NodeId, until: Micros },
    /// Another node has connected, and must send its `Hello` before `until`.
    Incoming { until: Micros },
    /// This node has rejected `peer`, whose disk id is `witness`. The connection stays open until `until`,
    /// because the peer may reply with what this node's disk once acknowledged to it. That reply can reveal
    /// that this node was rolled back.
    Rejected { peer: NodeId, witness: DiskId, until: Micros },
    /// The handshake is complete, and the connection belongs to the given peer.
    Open(NodeId),
}

impl Stage {
    /// Returns the time at which the connection is closed, or `None` if its handshake is complete.
    #[inline]
    fn deadline(&self) -> Option<Micros> {
        match *self {
            Self::Dialled { until, .. }
            | Self::Applicant { until, .. }
            | Self::Incoming { until }
            | Self::Rejected { until, .. } => Some(until),
            Self::Open(_) => None,
        }
    }
}

#[derive(Debug)]
struct Peer {
    address: String,
    /// The address that the peer has last announced.
    announced: Option<String>,
    /// The number of dials that have failed, which selects the address of the next.
    failures: usize,
    /// The address for the next dial only, and the address of the last dial.
    next_address: Option<String>,
    last_address: String,
    link: Option<LinkId>,
    /// The peer's process, as described by its latest handshake.
    incarnation: Option<Incarnation>,
    /// The term in which the peer was last sent a `Stamped` message. See [`Route::stamped_term`].
    stamped_term: Option<Term>,
    dial: Dial,
    backoff: Micros,
    /// Whether the peer's host is silent, so that this member of a group need not dial.
    is_suspended: bool,
    /// Whether the peer is a guest: connected, but not in this node's configuration, which may be outdated.
    is_guest: bool,
    is_contact: bool,
    /// Whether the peer was already connected as a non-member at the previous once-a-second housekeeping.
    is_lingering: bool,
}

impl Peer {
    fn new(address: String, dial: Dial, is_guest: bool) -> Self {
        Self {
            address,
            announced: None,
            failures: 0,
            next_address: None,
            last_address: String::new(),
            link: None,
            incarnation: None,
            stamped_term: None,
            dial,
            backoff: BACKOFF_MIN,
            is_suspended: false,
            is_guest,
            is_contact: false,
            is_lingering: false,
        }
    }
}

impl Links {
    pub(in crate::node) fn new(own: NodeId, configured: BTreeMap<NodeId, String>, rng: Rng) -> Self {
        Self {
            own,
            links: BTreeMap::new(),
            peers: BTreeMap::new(),
            configured,
            addresses: BTreeMap::new(),
            own_addresses: BTreeMap::new(),
            is_seeking: false,
            rng,
        }
    }

    /// Replaces the `members` and the `contacts` with their addresses, and schedules a dial to each new peer. Returns
    /// the connections of removed members, which the caller must close.
    ///
    /// Connected guests are kept. The connection of `leader` is kept too, because a leader that was just
    /// removed may still use it to transfer its leadership.
    pub(in crate::node) fn set_peers<'a>(
        &mut self,
        members: impl Iterator<Item = (NodeId, &'a str)>,
        contacts: &'a BTreeMap<NodeId, String>,
        leader: Option<NodeId>,
        now: Micros,
    ) -> Vec<LinkId> {
        let mut old = core::mem::take(&mut self.peers);
        let contacts = contacts.iter().map(|(id, address)| ((*id, address.as_str()), true));
        for ((id, address), is_contact) in members.map(|it| (it, false)).chain(contacts) {
            if id == self.own || self.peers.contains_key(&id) {
                continue;
            }
            let dial = Dial::At(now.saturating_add(delay(self.own, id, is_contact || self.is_seeking)));
            let mut peer = old.remove(&id).unwrap_or_else(|| Peer::new(String::new(), dial, false));
            peer.is_guest = false;
            peer.is_contact = is_contact;
            if peer.address != address {
                peer.address = address.into();
                peer.failures = 0;
            }
            self.peers.insert(id, peer);
        }
        let mut gone = Vec::new();
        for (id, mut peer) in old {
            peer.is_guest |= core::mem::take(&mut peer.is_contact);
            match peer.link {
                Some(_) if peer.is_guest => drop(self.peers.insert(id, peer)),
                Some(_) if leader == Some(id) => {
                    self.peers.insert(id, peer);
                }
                Some(link) => gone.push(link),
                None => {}
            }
        }
        for link in &gone {
            self.links.remove(link);
        }
        gone
    }

    /// Registers a new connection and starts its handshake timeout. Returns `false` if the caller must close
    /// the connection: no dial to that peer was in progress, or too many inbound handshakes are pending.
    pub(in crate::node) fn opened(&mut self, link: LinkId, dialled: Option<NodeId>, now: Micros) -> bool {
        let until = now.saturating_add(HANDSHAKE_TIMEOUT);
        let is_unidentified =
            |stage: &&Stage| matches!(stage, Stage::Incoming { .. } | Stage::Rejected { .. });
        let stage = match dialled {
            Some(peer) => {
                let Some(entry) = self.peers.get(&peer).filter(|it| it.dial == Dial::InProgress) else {
                    return false;
                };
                self.addresses.retain(|link, _| self.links.contains_key(link));
                self.addresses.insert(link, entry.last_address.clone());
                Stage::Dialled { peer, until, is_answered: false }
            }
            None if self.links.values().filter(is_unidentified).count() < MAX_UNIDENTIFIED => {
                Stage::Incoming { until }
            }
            None => return false,
        };
        if dialled.is_none() {
            // A driver may use the id of a closed connection again.
            self.addresses.remove(&link);
        }
        self.own_addresses.retain(|it, _| *it != link && self.links.contains_key(it));
        self.links.insert(link, stage);
        true
    }

    /// Adds `peer` as a guest (a connected non-member), unless it is already in the table. Returns `false` if
    /// the limit of guests is reached.
    pub(in crate::node) fn admit_guest(&mut self, peer: NodeId) -> bool {
        if self.peers.contains_key(&peer) {
            return true;
        }
        let guests = self.peers.values().filter(|peer| peer.is_guest).count();
        if guests < MAX_GUESTS {
            self.peers.insert(peer, Peer::new(String::new(), Dial::Idle, true));
        }
        guests < MAX_GUESTS
    }

    /// Keeps a connection open after its handshake was rejected, so that the peer's record of this node's disk
    /// can still arrive. A caller sends that record in reply to the rejection, and a peer that was dialled has sent it
    /// after its `Welcome`. Returns `false`, and changes nothing, if `link` is not in its handshake.
    pub(in crate::node) fn await_witness(&mut self, link: LinkId, facts: &Facts, now: Micros) -> bool {
        let until = match self.links.get(&link) {
            Some(&Stage::Incoming { until }) => until,
            Some(&Stage::Dialled { until, .. }) => {
                // The dial has ended, so the next one need not wait for this connection.
                self.closed(link, now);
                until
            }
            Some(Stage::Applicant { .. } | Stage::Rejected { .. } | Stage::Open(_)) | None => return false,
        };
        self.links.insert(link, Stage::Rejected { peer: facts.node, witness: facts.disk, until });
        true
    }

    /// Keeps `link` open as proof that an applicant runs at its address. Returns `false`, and changes nothing, unless
    /// this node has dialled.
    pub(in crate::node) fn hold_applicant(&mut self, link: LinkId) -> bool {
        let Some(&Stage::Dialled { peer, until, .. }) = self.links.get(&link) else { return false };
        self.links.insert(link, Stage::Applicant { peer, until });
        true
    }

    /// Records that the `Hello` on `link` has been answered.
    pub(in crate::node) fn mark_answered(&mut self, link: LinkId) {
        if let Some(Stage::Dialled { is_answered, .. }) = self.links.get_mut(&link) {
            *is_answered = true;
        }
    }

    /// Returns all connections, whether or not their handshake is complete.
    pub(in crate::node) fn all(&self) -> impl Iterator<Item = LinkId> + '_ {
        self.links.keys().copied()
    }

    /// Returns the connections of the guests (connected non-members) that were already guests at the previous
    /// call.
    pub(in crate::node) fn lingering_guests(&mut self) -> Vec<(NodeId, LinkId)> {
        let guests = self.peers.iter_mut().filter(|(_, peer)| peer.is_guest);
        let lasting = guests.filter_map(|(&id, peer)| {
            let is_lingering = core::mem::replace(&mut peer.is_lingering, true);
            is_lingering.then_some((id, peer.link?))
        });
        lasting.collect()
    }

    /// Returns the peers that are members as far as this node knows, which excludes guests and contacts.
    pub(in crate::node) fn members(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.peers.iter().filter(|(_, peer)| !peer.is_guest && !peer.is_contact).map(|(&id, _)| id)
    }

    /// Assigns `link` to `peer` after a successful handshake, and resets the peer's backoff. Returns the peer's
    /// previous connection, if any, which the caller must close.
    pub(in crate::node) fn establish(&mut self, link: LinkId, peer: NodeId) -> Option<LinkId> {
        let entry = self.peers.get_mut(&peer)?;
        self.links.insert(link, Stage::Open(peer));
        entry.backoff = BACKOFF_MIN;
        entry.is_suspended = false;
        entry.dial = Dial::Idle;
        entry.next_address = None;
        entry.stamped_term = None;
        let older = entry.link.replace(link)?;
        self.links.remove(&older);
        Some(older)
    }

    /// Removes a closed connection, and schedules the next dial if the peer must be reconnected. Returns the
    /// peer's id if the connection had completed its handshake.
    pub(in crate::node) fn closed(&mut self, link: LinkId, now: Micros) -> Option<NodeId> {
        match self.links.remove(&link)? {
            Stage::Incoming { .. } | Stage::Rejected { .. } => None,
            Stage::Dialled { peer, .. } | Stage::Applicant { peer, .. } => {
                if !planted!("failed-handshake-is-not-redialled") {
                    self.fail(peer, now);
                }
                None
            }
            Stage::Open(peer) => {
                if let Some(entry) = self.peers.get_mut(&peer) {
                    entry.link = None;
                }
                if self.peers.get(&peer).is_some_and(|entry| entry.is_guest) {
                    self.peers.remove(&peer);
                }
                self.retry(peer, now);
                Some(peer)
            }
        }
    }

    /// Returns the connections whose handshake has timed out. The caller must close them.
    pub(in crate::node) fn overdue(&self, now: Micros) -> Vec<LinkId> {
        let late = |stage: &Stage| stage.deadline().is_some_and(|until| until <= now);
        self.links.iter().filter(|(_, stage)| late(stage)).map(|(link, _)| *link).collect()
    }

    /// Returns the earliest time at which a dial is [`due`](Self::due) or a handshake is
    /// [`overdue`](Self::overdue).
    pub(in crate::node) fn wake_at(&self) -> Option<Micros> {
        let dials = self.peers.values().filter_map(|peer| match peer.dial {
            Dial::At(at) => Some(at),
            Dial::Idle | Dial::InProgress => None,
        });
        let handshakes = self.links.values().filter_map(Stage::deadline);
        dials.chain(handshakes).min()
    }

    pub(in crate::node) fn stage(&self, link: LinkId) -> Option<Stage> {
        self.links.get(&link).copied()
    }

    /// Returns the established connection to `peer`, if there is any.
    pub(in crate::node) fn link_of(&self, peer: NodeId) -> Option<LinkId> {
        self.peers.get(&peer)?.link
    }

    /// Returns the peer that `link` belongs to, or `None` if its handshake is not complete.
    pub(in crate::node) fn peer_of(&self, link: LinkId) -> Option<NodeId> {
        match self.links.get(&link)? {
            Stage::Open(peer) => Some(*peer),
            Stage::Dialled { .. }
            | Stage::Applicant { .. }
            | Stage::Incoming { .. }
            | Stage::Rejected { .. } => None,
        }
    }

    /// Returns each connected peer with its established connection.
    pub(in crate::node) fn open(&self) -> impl Iterator<Item = (NodeId, LinkId)> + '_ {
        self.peers.iter().filter_map(|(id, peer)| Some((*id, peer.link?)))
    }

    /// Returns the ids of all peers, connected or not, including guests.
    pub(in crate::node) fn peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.peers.keys().copied()
    }

    /// Returns the address that the membership lists for `peer`.
    pub(in crate::node) fn address_of(&self, peer: NodeId) -> Option<&str> {
        self.peers.get(&peer).map(|peer| peer.address.as_str())
    }

    /// Returns the process that `peer` described in its latest handshake, even if that connection has since
    /// closed.
    pub(in crate::node) fn incarnation(&self, peer: NodeId) -> Option<Incarnation> {
        self.peers.get(&peer)?.incarnation
    }

    /// Records the process that `peer` has described in its handshake. Returns `true` if it differs from the
    /// previously recorded process, which means that the peer has restarted.
    pub(in crate::node) fn set_incarnation(&mut self, peer: NodeId, incarnation: Incarnation) -> bool {
        let Some(peer) = self.peers.get_mut(&peer) else { return false };
        let before = peer.incarnation.replace(incarnation);
        let identity = |incarnation: Incarnation| {
            (incarnation.disk, incarnation.boots, incarnation.announcement.process)
        };
        before.is_some_and(|before| identity(before) != identity(incarnation))
    }

    /// Records that `peer` has applied the change `id` of the catalog since its handshake.
    pub(in crate::node) fn note_amendment(&mut self, peer: NodeId, id: LogId) {
        if let Some(incarnation) = self.peers.get_mut(&peer).and_then(|it| it.incarnation.as_mut()) {
            incarnation.announcement.amendment = Some(id);
        }
    }

    /// Returns the connection to `peer`, or `None` if the peer is not connected.
    #[inline]
    pub(in crate::node) fn route_to(&self, peer: NodeId) -> Option<Route> {
        let peer = self.peers.get(&peer)?;
        Some(Route { link: peer.link?, stamped_term: peer.stamped_term })
    }

    /// Records that `peer` was sent a `Stamped` message in `term`. Pass `None` after the peer has rejected an
    /// append: the logs will then be matched at another position, so the next append needs a new `Stamped`
    /// message.
    pub(in crate::node) fn set_stamped_term(&mut self, peer: NodeId, term: Option<Term>) {
        if let Some(peer) = self.peers.get_mut(&peer) {
            peer.stamped_term = term;
        }
    }
}

#[cfg(test)]
mod tests;
