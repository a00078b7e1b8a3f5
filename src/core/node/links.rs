//! The table of connections to other nodes: when to open them, and which connection belongs to
//! which node. A pure data structure without side effects.
//!
//! Of two nodes, the one with the higher id opens the connection. The other one also does so after
//! a while, because it may be the only one that knows both addresses. After a failure, a node tries
//! again soon, and then less and less often, with jitter. A connection belongs to a node only after
//! the handshake. If there are two, the newest counts.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use super::LinkId;
use crate::codec::announcement::{Announcement, LINK_LEVEL};
use crate::codec::peer::Facts;
use crate::raft::{DiskId, NodeId, Term};
use crate::rng::Rng;
use crate::time::Micros;

/// The first wait before dialling again.
const BACKOFF_MIN: Micros = 50_000;

/// How much later the node with the lower id dials.
const LOWER_ID_DELAY: Micros = 1_000_000;

/// The most guests: connected nodes that are not members as far as this node knows.
const MAX_GUESTS: usize = 16;

/// The longest wait before dialling again.
const BACKOFF_MAX: Micros = 1_000_000;

/// How long a handshake may take.
const HANDSHAKE_TIMEOUT: Micros = 3_000_000;

/// The most inbound connections that have not completed the handshake.
const MAX_UNIDENTIFIED: usize = 64;

/// All connections, and all peers.
#[derive(Debug)]
pub(super) struct Links {
    own: NodeId,
    links: BTreeMap<LinkId, Stage>,
    peers: BTreeMap<NodeId, Peer>,
    /// The addresses in this node's settings. Dials alternate between these and the addresses in
    /// the membership.
    configured: BTreeMap<NodeId, String>,
    rng: Rng,
}

/// The process behind a peer's connection, as its handshake describes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Incarnation {
    /// The disk.
    pub(super) disk: DiskId,
    /// How often a process has started on it.
    pub(super) boots: u64,
    /// What the process announces about its build.
    pub(super) announcement: Announcement,
}

/// The open connection to a peer, and what a sender needs to know about it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Route {
    /// The connection.
    pub(super) link: LinkId,
    /// The link level that both sides support.
    pub(super) level: u16,
    /// The term in which the peer was last sent the stamp of the entry before an append.
    pub(super) stamped_term: Option<Term>,
}

impl Incarnation {
    pub(super) fn new(facts: &Facts, announcement: Announcement) -> Self {
        Self { disk: facts.disk, boots: facts.boots, announcement }
    }
}

/// The progress of a connection's handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// This node dialled and sent its greeting. `is_disputed` if it dialled the address in the membership,
    /// and its settings name another one.
    Dialled { peer: NodeId, until: Micros, is_disputed: bool },
    /// The other node opened the connection and has to send its greeting.
    Incoming { until: Micros },
    /// The other node was rejected. It may still report what this node's disk has promised to
    /// `witness`, its own disk.
    Rejected { peer: NodeId, witness: DiskId, until: Micros },
    /// The handshake is done.
    Open(NodeId),
}

#[derive(Debug)]
struct Peer {
    address: String,
    /// Whether the next dial uses the address in the settings, because the other one failed.
    uses_configured_address: bool,
    /// Whether the last dial went to another address than the one in the settings.
    is_dial_disputed: bool,
    link: Option<LinkId>,
    /// The process of the latest handshake.
    incarnation: Option<Incarnation>,
    /// See [`Route::stamped_term`].
    stamped_term: Option<Term>,
    /// When its handshake first named a shorter log than it had acknowledged. A completed handshake
    /// clears this.
    suspected: Option<Micros>,
    dial: Dial,
    backoff: Micros,
    /// Whether it is not a member as far as this node knows. This node may be behind.
    is_guest: bool,
    /// Whether it was already a guest at the last housekeeping.
    is_lingering: bool,
}

impl Peer {
    fn new(address: String, dial: Dial, is_guest: bool) -> Self {
        Self {
            address,
            uses_configured_address: false,
            is_dial_disputed: false,
            link: None,
            incarnation: None,
            stamped_term: None,
            suspected: None,
            dial,
            backoff: BACKOFF_MIN,
            is_guest,
            is_lingering: false,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Dial {
    /// Connected, or not a member: the other node opens connections.
    Idle,
    At(Micros),
    InProgress,
}

impl Links {
    pub(super) fn new(own: NodeId, configured: BTreeMap<NodeId, String>, rng: Rng) -> Self {
        Self { own, links: BTreeMap::new(), peers: BTreeMap::new(), configured, rng }
    }

    /// Replaces the peers and their addresses. Returns the connections of former peers, which the
    /// caller closes. The connection of `leader` stays: a removed leader may be about to transfer
    /// its leadership.
    pub(super) fn set_peers<'a>(
        &mut self,
        peers: impl Iterator<Item = (NodeId, &'a str)>,
        leader: Option<NodeId>,
        now: Micros,
    ) -> Vec<LinkId> {
        let own = self.own;
        let mut old = core::mem::take(&mut self.peers);
        for (id, address) in peers.filter(|(id, _)| *id != own) {
            let dial = Dial::At(if own > id { now } else { now.saturating_add(LOWER_ID_DELAY) });
            let mut peer = old.remove(&id).unwrap_or_else(|| Peer::new(String::new(), dial, false));
            peer.is_guest = false;
            if peer.address != address {
                peer.address = address.into();
            }
            self.peers.insert(id, peer);
        }
        let mut gone = Vec::new();
        for (id, peer) in old {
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

    /// The peers that are to be dialled now, with their addresses.
    pub(super) fn due(&mut self, now: Micros) -> Vec<(NodeId, String)> {
        let mut due = Vec::new();
        for (id, peer) in &mut self.peers {
            if matches!(peer.dial, Dial::At(at) if at <= now) {
                peer.dial = Dial::InProgress;
                let configured = self.configured.get(id);
                let address = configured.filter(|_| peer.uses_configured_address).unwrap_or(&peer.address);
                peer.is_dial_disputed = configured.is_some_and(|it| it != address);
                due.push((*id, address.clone()));
            }
        }
        due
    }

    /// Registers a new connection. Returns `false` if it is unexpected or over the limit, and must
    /// be closed.
    pub(super) fn opened(&mut self, link: LinkId, dialled: Option<NodeId>, now: Micros) -> bool {
        let until = now.saturating_add(HANDSHAKE_TIMEOUT);
        let is_unidentified =
            |stage: &&Stage| matches!(stage, Stage::Incoming { .. } | Stage::Rejected { .. });
        let stage = match dialled {
            Some(peer) if self.peers.get(&peer).is_some_and(|p| p.dial == Dial::InProgress) => {
                let is_disputed = self.peers.get(&peer).is_some_and(|it| it.is_dial_disputed);
                Stage::Dialled { peer, until, is_disputed }
            }
            Some(_) => return false,
            None if self.links.values().filter(is_unidentified).count() < MAX_UNIDENTIFIED => {
                Stage::Incoming { until }
            }
            None => return false,
        };
        self.links.insert(link, stage);
        true
    }

    /// Adds `peer` as a guest unless it is known already. Returns `false` if there are too many
    /// guests.
    pub(super) fn admit_guest(&mut self, peer: NodeId) -> bool {
        if self.peers.contains_key(&peer) {
            return true;
        }
        let guests = self.peers.values().filter(|peer| peer.is_guest).count();
        if guests < MAX_GUESTS {
            self.peers.insert(peer, Peer::new(String::new(), Dial::Idle, true));
        }
        guests < MAX_GUESTS
    }

    /// Keeps an inbound connection open for the reply to its rejection. Returns `false` for any
    /// other connection.
    pub(super) fn await_witness(&mut self, link: LinkId, facts: &Facts) -> bool {
        let Some(&Stage::Incoming { until }) = self.links.get(&link) else { return false };
        self.links.insert(link, Stage::Rejected { peer: facts.node, witness: facts.disk, until });
        true
    }

    /// The connections of guests that were already there at the previous call.
    pub(super) fn lingering_guests(&mut self) -> Vec<(NodeId, LinkId)> {
        let guests = self.peers.iter_mut().filter(|(_, peer)| peer.is_guest);
        let lasting = guests.filter_map(|(&id, peer)| {
            let is_lingering = core::mem::replace(&mut peer.is_lingering, true);
            is_lingering.then_some((id, peer.link?))
        });
        lasting.collect()
    }

    /// Members, as far as this node knows.
    pub(super) fn members(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.peers.iter().filter(|(_, peer)| !peer.is_guest).map(|(&id, _)| id)
    }

    /// Assigns `link` to `peer` after the handshake. Returns the peer's older connection, which the
    /// caller closes.
    pub(super) fn establish(&mut self, link: LinkId, peer: NodeId) -> Option<LinkId> {
        let entry = self.peers.get_mut(&peer)?;
        self.links.insert(link, Stage::Open(peer));
        entry.backoff = BACKOFF_MIN;
        entry.dial = Dial::Idle;
        (entry.stamped_term, entry.suspected) = (None, None);
        let older = entry.link.replace(link)?;
        self.links.remove(&older);
        Some(older)
    }

    /// Removes a connection, and schedules the next dial if one is needed. Returns the peer if the
    /// handshake was done.
    pub(super) fn closed(&mut self, link: LinkId, now: Micros) -> Option<NodeId> {
        match self.links.remove(&link)? {
            Stage::Incoming { .. } | Stage::Rejected { .. } => None,
            Stage::Dialled { peer, .. } => {
                if !planted!("failed-handshake-is-not-redialled") {
                    self.retry(peer, now);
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

    /// A dial failed.
    pub(super) fn dial_failed(&mut self, peer: NodeId, now: Micros) {
        if self.peers.get(&peer).is_some_and(|p| p.dial == Dial::InProgress) {
            self.retry(peer, now);
        }
    }

    fn retry(&mut self, peer: NodeId, now: Micros) {
        let late = if self.own > peer { 0 } else { LOWER_ID_DELAY };
        let Some(entry) = self.peers.get_mut(&peer) else { return };
        entry.uses_configured_address = !entry.uses_configured_address;
        let wait = late + entry.backoff / 2 + self.rng.below(entry.backoff / 2 + 1);
        entry.dial = Dial::At(now.saturating_add(wait));
        entry.backoff = (entry.backoff * 2).min(BACKOFF_MAX);
    }

    /// Ends every back-off, because peers that rejected this node may accept it now.
    pub(super) fn redial_now(&mut self, now: Micros) {
        for peer in self.peers.values_mut() {
            peer.backoff = BACKOFF_MIN;
            if let Dial::At(at) = &mut peer.dial {
                *at = now;
            }
        }
    }

    /// Connections whose handshake has taken too long, to be closed.
    pub(super) fn overdue(&self, now: Micros) -> Vec<LinkId> {
        let late = |stage: &Stage| match stage {
            Stage::Dialled { until, .. } | Stage::Incoming { until } | Stage::Rejected { until, .. } => {
                *until <= now
            }
            Stage::Open(_) => false,
        };
        self.links.iter().filter(|(_, stage)| late(stage)).map(|(link, _)| *link).collect()
    }

    /// When [`due`](Self::due) or [`overdue`](Self::overdue) will next return something.
    pub(super) fn wake_at(&self) -> Option<Micros> {
        let dials = self.peers.values().filter_map(|peer| match peer.dial {
            Dial::At(at) => Some(at),
            Dial::Idle | Dial::InProgress => None,
        });
        let handshakes = self.links.values().filter_map(|stage| match stage {
            Stage::Dialled { until, .. } | Stage::Incoming { until } | Stage::Rejected { until, .. } => {
                Some(*until)
            }
            Stage::Open(_) => None,
        });
        dials.chain(handshakes).min()
    }

    pub(super) fn stage(&self, link: LinkId) -> Option<Stage> {
        self.links.get(&link).copied()
    }

    /// The working connection of a peer.
    pub(super) fn link_of(&self, peer: NodeId) -> Option<LinkId> {
        self.peers.get(&peer)?.link
    }

    /// The peer of a connection whose handshake is done.
    pub(super) fn peer_of(&self, link: LinkId) -> Option<NodeId> {
        match self.links.get(&link)? {
            Stage::Open(peer) => Some(*peer),
            Stage::Dialled { .. } | Stage::Incoming { .. } | Stage::Rejected { .. } => None,
        }
    }

    /// Peers with a working connection, and that connection.
    pub(super) fn open(&self) -> impl Iterator<Item = (NodeId, LinkId)> + '_ {
        self.peers.iter().filter_map(|(id, peer)| Some((*id, peer.link?)))
    }

    /// The open connections on which both sides support at least `level`.
    pub(super) fn open_at(&self, level: u16) -> impl Iterator<Item = (NodeId, LinkId)> + '_ {
        let speaks = move |id: &NodeId| self.route_to(*id).is_some_and(|route| route.level >= level);
        self.open().filter(move |(id, _)| speaks(id))
    }

    /// All peers.
    pub(super) fn peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.peers.keys().copied()
    }

    /// The address of a peer in the membership.
    pub(super) fn address_of(&self, peer: NodeId) -> Option<&str> {
        self.peers.get(&peer).map(|peer| peer.address.as_str())
    }

    /// The process of a peer's latest handshake, even if its connection is closed.
    pub(super) fn incarnation(&self, peer: NodeId) -> Option<Incarnation> {
        self.peers.get(&peer)?.incarnation
    }

    /// Records the process behind a peer's connection. Returns `true` if it replaces another one.
    pub(super) fn set_incarnation(&mut self, peer: NodeId, incarnation: Incarnation) -> bool {
        let Some(peer) = self.peers.get_mut(&peer) else { return false };
        let before = peer.incarnation.replace(incarnation);
        let identity = |incarnation: Incarnation| {
            (incarnation.disk, incarnation.boots, incarnation.announcement.process)
        };
        before.is_some_and(|before| identity(before) != identity(incarnation))
    }

    /// The route to a peer, if it is connected.
    #[inline]
    pub(super) fn route_to(&self, peer: NodeId) -> Option<Route> {
        let peer = self.peers.get(&peer)?;
        let level =
            peer.incarnation.map_or(0, |incarnation| incarnation.announcement.link_level.min(LINK_LEVEL));
        Some(Route { link: peer.link?, level, stamped_term: peer.stamped_term })
    }

    /// Records that a peer was sent a stamp in `term`. `None` makes the next append send one again,
    /// because the logs will be matched at another position.
    pub(super) fn set_stamped_term(&mut self, peer: NodeId, term: Option<Term>) {
        if let Some(peer) = self.peers.get_mut(&peer) {
            peer.stamped_term = term;
        }
    }

    /// Records that a peer's handshake on `link` contradicts its promise. Returns `true` if the
    /// peer was already suspected when this node dialled `link`. Then the handshake is newer than
    /// the promise.
    pub(super) fn suspect(&mut self, peer: NodeId, link: LinkId, now: Micros) -> bool {
        let dialled = match self.links.get(&link) {
            Some(Stage::Dialled { until, .. }) => Some(until.saturating_sub(HANDSHAKE_TIMEOUT)),
            _ => None,
        };
        let Some(peer) = self.peers.get_mut(&peer) else { return false };
        let since = *peer.suspected.get_or_insert(now);
        dialled.is_some_and(|dialled| dialled > since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn links(own: u64, others: &[u64]) -> Links {
        let mut links = Links::new(NodeId(own), BTreeMap::new(), Rng::new(1));
        links.set_peers(others.iter().map(|id| (NodeId(*id), "h:1")), None, 0);
        links
    }

    fn dialled(links: &mut Links, now: Micros) -> Vec<u64> {
        links.due(now).into_iter().map(|(id, _)| id.0).collect()
    }

    #[test]
    fn the_higher_id_dials_the_lower_and_the_lower_only_later() {
        assert_eq!(dialled(&mut links(2, &[1, 2, 3]), 0), [1]);
        let mut lowest = links(1, &[2, 3]);
        assert_eq!(dialled(&mut lowest, LOWER_ID_DELAY - 1), []);
        assert_eq!(dialled(&mut lowest, LOWER_ID_DELAY), [2, 3]);
    }

    #[test]
    fn guests_are_bounded_and_forgotten_with_their_connection() {
        let mut links = links(1, &[2]);
        assert!((10..10 + MAX_GUESTS as u64).all(|id| links.admit_guest(NodeId(id))));
        assert!(!links.admit_guest(NodeId(99)) && links.admit_guest(NodeId(2)));
        assert!(links.opened(7, None, 0));
        links.establish(7, NodeId(10));
        assert_eq!(links.set_peers([(NodeId(3), "h:1")].into_iter(), None, 0), [], "guests stay");
        assert_eq!(links.peer_of(7), Some(NodeId(10)));
        assert_eq!(links.closed(7, 0), Some(NodeId(10)));
        assert!(!links.peers().any(|id| id == NodeId(10)));
    }

    #[test]
    fn a_failed_dial_is_tried_again_ever_more_rarely() {
        let mut links = links(2, &[1]);
        let mut now = 0;
        let mut waits = Vec::new();
        for _ in 0..8 {
            assert_eq!(dialled(&mut links, now), [1]);
            assert_eq!(dialled(&mut links, now + 10_000_000), [], "one dial at a time");
            links.dial_failed(NodeId(1), now);
            let at = links.wake_at().expect("it is tried again");
            waits.push(at - now);
            now = at;
        }
        assert!((BACKOFF_MIN / 2..=BACKOFF_MIN).contains(&waits[0]), "{waits:?}");
        assert!((BACKOFF_MAX / 2..=BACKOFF_MAX).contains(&waits[7]), "{waits:?}");
        assert!(links.opened(9, None, now));
    }

    #[test]
    fn dial_falls_back_to_the_configured_address() {
        let configured = BTreeMap::from([(NodeId(1), "new:1".into())]);
        let mut links = Links::new(NodeId(3), configured, Rng::new(1));
        links.set_peers([(NodeId(1), "old:1"), (NodeId(2), "h:2")].into_iter(), None, 0);
        let mut looked = Vec::new();
        for _ in 0..4 {
            let now = links.wake_at().expect("it is tried again");
            looked.extend(links.due(now).into_iter().filter(|(id, _)| *id == NodeId(1)));
            links.dial_failed(NodeId(1), now);
            links.dial_failed(NodeId(2), now);
        }
        let addresses: Vec<&str> = looked.iter().map(|(_, address)| address.as_str()).collect();
        assert_eq!(addresses[..2], ["old:1", "new:1"]);
    }

    #[test]
    fn a_node_that_has_become_a_member_dials_at_once() {
        let mut links = links(2, &[1]);
        for _ in 0..8 {
            let now = links.wake_at().expect("it is tried again");
            links.due(now);
            links.dial_failed(NodeId(1), now);
        }
        links.redial_now(7);
        assert_eq!(dialled(&mut links, 7), [1]);
        links.dial_failed(NodeId(1), 7);
        assert!(links.wake_at().is_some_and(|at| at <= 7 + BACKOFF_MIN));
    }

    #[test]
    fn a_handshake_resets_the_back_off_and_the_newest_connection_counts() {
        let mut links = links(2, &[1]);
        dialled(&mut links, 0);
        assert!(links.opened(5, Some(NodeId(1)), 0));
        assert_eq!(links.peer_of(5), None);
        assert_eq!(links.establish(5, NodeId(1)), None);
        assert!(links.opened(6, None, 0));
        assert_eq!(links.establish(6, NodeId(1)), Some(5));
        assert_eq!((links.link_of(NodeId(1)), links.stage(5)), (Some(6), None));
        assert_eq!(links.closed(5, 0), None);
        assert_eq!(links.closed(6, 0), Some(NodeId(1)));
        assert!(links.wake_at().is_some_and(|at| at <= BACKOFF_MIN));
    }

    #[test]
    fn strangers_are_bounded_and_have_a_deadline() {
        let mut links = links(1, &[2]);
        assert!((0..MAX_UNIDENTIFIED as u64).all(|link| links.opened(link, None, 0)));
        assert!(!links.opened(99, None, 0));
        assert_eq!(links.wake_at(), Some(LOWER_ID_DELAY));
        assert_eq!(links.overdue(HANDSHAKE_TIMEOUT).len(), MAX_UNIDENTIFIED);
    }

    #[test]
    fn a_connection_of_a_former_member_is_closed() {
        let mut links = links(1, &[2, 3]);
        assert!(links.opened(7, None, 0));
        links.establish(7, NodeId(2));
        assert_eq!(links.set_peers([(NodeId(3), "h:1")].into_iter(), None, 0), [7]);
        assert_eq!(links.peer_of(7), None);
        assert!(!links.opened(8, Some(NodeId(2)), 0), "nobody dialled that");
    }

    /// Counterexample: the transfer target closed the connection on which the transfer was to
    /// arrive.
    #[test]
    fn a_removed_leader_is_heard_until_another_one_leads() {
        let mut links = links(1, &[2, 3]);
        assert!(links.opened(7, None, 0));
        links.establish(7, NodeId(2));
        let members = || [(NodeId(3), "h:1")].into_iter();
        assert_eq!(links.set_peers(members(), Some(NodeId(2)), 0), []);
        assert_eq!(links.peer_of(7), Some(NodeId(2)));
        assert_eq!(links.set_peers(members(), None, 0), [7]);
    }
}
