//! The table of connections (*links*) to other nodes: when to dial, and which connection belongs to which node.
//! This is a pure data structure; `peers.rs` performs the side effects.
//!
//! Each pair of nodes needs one connection, and the node with the higher id dials it. The node with the lower
//! id dials too, after a delay, because its peer may not know its address. A failed dial is retried with
//! exponential backoff and jitter.
//!
//! A connection is assigned to a peer only after the handshake. If two connections to the same peer complete
//! the handshake, the newer replaces the older.
//!
//! A *guest* is a connected node that is not in this node's configuration. Guests are tolerated because this
//! node may be lagging, and may not have received the entry that added them.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use super::LinkId;
use crate::codec::announcement::{Announcement, LINK_LEVEL};
use crate::codec::peer::Facts;
use crate::raft::{DiskId, NodeId, Term};
use crate::rng::Rng;
use crate::time::Micros;

/// The initial backoff before a failed dial is retried.
const BACKOFF_MIN: Micros = 50_000;

/// The extra delay before a node dials a peer with a higher id. Normally that peer dials first.
const LOWER_ID_DELAY: Micros = 1_000_000;

/// The maximum number of guests: connected nodes that are not members as far as this node knows.
const MAX_GUESTS: usize = 16;

/// The maximum backoff before a failed dial is retried.
const BACKOFF_MAX: Micros = 1_000_000;

/// The time after which a connection that has not completed its handshake is closed.
const HANDSHAKE_TIMEOUT: Micros = 3_000_000;

/// The maximum number of inbound connections that have not completed the handshake.
const MAX_UNIDENTIFIED: usize = 64;

/// The table of all peer connections, and the dial state of every peer.
#[derive(Debug)]
pub(super) struct Links {
    own: NodeId,
    links: BTreeMap<LinkId, Stage>,
    peers: BTreeMap<NodeId, Peer>,
    /// The peer addresses from this node's settings. After each failure, dialling alternates between a peer's
    /// address here and its address in the replicated membership.
    configured: BTreeMap<NodeId, String>,
    rng: Rng,
}

/// A single run of a peer's process, as described by its handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Incarnation {
    /// The id of the peer's disk.
    pub(super) disk: DiskId,
    /// The number of times that a process has started on the peer's disk.
    pub(super) boots: u64,
    /// The peer's process id and the protocol versions that its build supports.
    pub(super) announcement: Announcement,
}

/// The open connection to a peer, with the details that are needed to send messages on it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Route {
    /// The id of the open connection.
    pub(super) link: LinkId,
    /// The link level (the feature level of the peer protocol) that both nodes support.
    pub(super) level: u16,
    /// The term in which the peer was last sent a `Stamped` message, which lets it compare the timestamps of
    /// the entry before an append. `None` if the next append needs such a message.
    pub(super) stamped_term: Option<Term>,
}

impl Incarnation {
    pub(super) fn new(facts: &Facts, announcement: Announcement) -> Self {
        Self { disk: facts.disk, boots: facts.boots, announcement }
    }
}

/// The state of a connection's handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// This node has dialled `peer` and sent its `Hello`, and waits for the answer until `until`. `is_disputed`
    /// is true if it dialled the peer's address from the membership although its own settings name a different
    /// address.
    Dialled { peer: NodeId, until: Micros, is_disputed: bool },
    /// Another node has connected, and must send its `Hello` before `until`.
    Incoming { until: Micros },
    /// This node has rejected `peer`, whose disk id is `witness`. The connection stays open until `until`,
    /// because the peer may reply with what this node's disk once acknowledged to it. That reply can reveal
    /// that this node was rolled back.
    Rejected { peer: NodeId, witness: DiskId, until: Micros },
    /// The handshake is complete, and the connection belongs to the given peer.
    Open(NodeId),
}

#[derive(Debug)]
struct Peer {
    address: String,
    /// Whether the next dial uses the address from the settings instead of the address from the membership.
    /// Toggles after each failure.
    uses_configured_address: bool,
    /// Whether the last dial went to an address that differs from the peer's address in this node's settings.
    is_dial_disputed: bool,
    link: Option<LinkId>,
    /// The peer's process, as described by its latest handshake.
    incarnation: Option<Incarnation>,
    /// The term in which the peer was last sent a `Stamped` message. See [`Route::stamped_term`].
    stamped_term: Option<Term>,
    /// The time at which the peer's handshake first reported a shorter log than the peer had acknowledged
    /// earlier, which suggests a rollback. A successful handshake clears the suspicion.
    suspected: Option<Micros>,
    dial: Dial,
    backoff: Micros,
    /// Whether the peer is a guest: connected, but not in this node's configuration, which may be outdated.
    is_guest: bool,
    /// Whether the peer was already connected as a non-member at the previous once-a-second housekeeping.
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
    /// No dial is scheduled, because the peer is connected, or is a non-member that has to dial this node
    /// itself.
    Idle,
    At(Micros),
    InProgress,
}

impl Links {
    pub(super) fn new(own: NodeId, configured: BTreeMap<NodeId, String>, rng: Rng) -> Self {
        Self { own, links: BTreeMap::new(), peers: BTreeMap::new(), configured, rng }
    }

    /// Replaces the set of peers and their addresses, and schedules a dial to each new peer. Returns the
    /// connections of removed peers, which the caller must close.
    ///
    /// Connected guests are kept. The connection of `leader` is kept too, because a leader that was just
    /// removed may still use it to transfer its leadership.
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

    /// Returns the peers whose dial time has come, each with the address to dial, and marks their dials as in
    /// progress.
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

    /// Registers a new connection and starts its handshake timeout. Returns `false` if the caller must close
    /// the connection: no dial to that peer was in progress, or too many inbound handshakes are pending.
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

    /// Adds `peer` as a guest (a connected non-member), unless it is already in the table. Returns `false` if
    /// the limit of guests is reached.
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

    /// Keeps an inbound connection open after its handshake was rejected, so that the peer can still reply to
    /// the rejection. Returns `false`, and changes nothing, if `link` is not an inbound connection in its
    /// handshake.
    pub(super) fn await_witness(&mut self, link: LinkId, facts: &Facts) -> bool {
        let Some(&Stage::Incoming { until }) = self.links.get(&link) else { return false };
        self.links.insert(link, Stage::Rejected { peer: facts.node, witness: facts.disk, until });
        true
    }

    /// Returns the connections of the guests (connected non-members) that were already guests at the previous
    /// call.
    pub(super) fn lingering_guests(&mut self) -> Vec<(NodeId, LinkId)> {
        let guests = self.peers.iter_mut().filter(|(_, peer)| peer.is_guest);
        let lasting = guests.filter_map(|(&id, peer)| {
            let is_lingering = core::mem::replace(&mut peer.is_lingering, true);
            is_lingering.then_some((id, peer.link?))
        });
        lasting.collect()
    }

    /// Returns the peers that are members as far as this node knows, which excludes guests.
    pub(super) fn members(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.peers.iter().filter(|(_, peer)| !peer.is_guest).map(|(&id, _)| id)
    }

    /// Assigns `link` to `peer` after a successful handshake, and resets the peer's backoff. Returns the peer's
    /// previous connection, if any, which the caller must close.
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

    /// Removes a closed connection, and schedules the next dial if the peer must be reconnected. Returns the
    /// peer's id if the connection had completed its handshake.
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

    /// Records that the dial to `peer` has failed, and schedules a retry.
    pub(super) fn dial_failed(&mut self, peer: NodeId, now: Micros) {
        if self.peers.get(&peer).is_some_and(|p| p.dial == Dial::InProgress) {
            self.retry(peer, now);
        }
    }

    /// Schedules the next dial to `peer` after a random 50 to 100 % of its backoff, and doubles the backoff.
    /// The next dial uses the peer's other address, if the settings and the membership differ.
    fn retry(&mut self, peer: NodeId, now: Micros) {
        let late = if self.own > peer { 0 } else { LOWER_ID_DELAY };
        let Some(entry) = self.peers.get_mut(&peer) else { return };
        entry.uses_configured_address = !entry.uses_configured_address;
        let wait = late + entry.backoff / 2 + self.rng.below(entry.backoff / 2 + 1);
        entry.dial = Dial::At(now.saturating_add(wait));
        entry.backoff = (entry.backoff * 2).min(BACKOFF_MAX);
    }

    /// Resets all backoffs and makes every scheduled dial due at once. Called when peers that have rejected
    /// this node, or were unreachable, may accept it now.
    pub(super) fn redial_now(&mut self, now: Micros) {
        for peer in self.peers.values_mut() {
            peer.backoff = BACKOFF_MIN;
            if let Dial::At(at) = &mut peer.dial {
                *at = now;
            }
        }
    }

    /// Returns the connections whose handshake has timed out. The caller must close them.
    pub(super) fn overdue(&self, now: Micros) -> Vec<LinkId> {
        let late = |stage: &Stage| match stage {
            Stage::Dialled { until, .. } | Stage::Incoming { until } | Stage::Rejected { until, .. } => {
                *until <= now
            }
            Stage::Open(_) => false,
        };
        self.links.iter().filter(|(_, stage)| late(stage)).map(|(link, _)| *link).collect()
    }

    /// Returns the earliest time at which a dial is [`due`](Self::due) or a handshake is
    /// [`overdue`](Self::overdue).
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

    /// Returns the established connection to `peer`, if there is any.
    pub(super) fn link_of(&self, peer: NodeId) -> Option<LinkId> {
        self.peers.get(&peer)?.link
    }

    /// Returns the peer that `link` belongs to, or `None` if its handshake is not complete.
    pub(super) fn peer_of(&self, link: LinkId) -> Option<NodeId> {
        match self.links.get(&link)? {
            Stage::Open(peer) => Some(*peer),
            Stage::Dialled { .. } | Stage::Incoming { .. } | Stage::Rejected { .. } => None,
        }
    }

    /// Returns each connected peer with its established connection.
    pub(super) fn open(&self) -> impl Iterator<Item = (NodeId, LinkId)> + '_ {
        self.peers.iter().filter_map(|(id, peer)| Some((*id, peer.link?)))
    }

    /// Returns the established connections on which both nodes support at least the protocol feature level
    /// `level`.
    pub(super) fn open_at(&self, level: u16) -> impl Iterator<Item = (NodeId, LinkId)> + '_ {
        let speaks = move |id: &NodeId| self.route_to(*id).is_some_and(|route| route.level >= level);
        self.open().filter(move |(id, _)| speaks(id))
    }

    /// Returns the ids of all peers, connected or not, including guests.
    pub(super) fn peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.peers.keys().copied()
    }

    /// Returns the address that the membership lists for `peer`.
    pub(super) fn address_of(&self, peer: NodeId) -> Option<&str> {
        self.peers.get(&peer).map(|peer| peer.address.as_str())
    }

    /// Returns the process that `peer` described in its latest handshake, even if that connection has since
    /// closed.
    pub(super) fn incarnation(&self, peer: NodeId) -> Option<Incarnation> {
        self.peers.get(&peer)?.incarnation
    }

    /// Records the process that `peer` has described in its handshake. Returns `true` if it differs from the
    /// previously recorded process, which means that the peer has restarted.
    pub(super) fn set_incarnation(&mut self, peer: NodeId, incarnation: Incarnation) -> bool {
        let Some(peer) = self.peers.get_mut(&peer) else { return false };
        let before = peer.incarnation.replace(incarnation);
        let identity = |incarnation: Incarnation| {
            (incarnation.disk, incarnation.boots, incarnation.announcement.process)
        };
        before.is_some_and(|before| identity(before) != identity(incarnation))
    }

    /// Returns the connection to `peer` with its negotiated feature level, or `None` if the peer is not
    /// connected.
    #[inline]
    pub(super) fn route_to(&self, peer: NodeId) -> Option<Route> {
        let peer = self.peers.get(&peer)?;
        let level =
            peer.incarnation.map_or(0, |incarnation| incarnation.announcement.link_level.min(LINK_LEVEL));
        Some(Route { link: peer.link?, level, stamped_term: peer.stamped_term })
    }

    /// Records that `peer` was sent a `Stamped` message in `term`. Pass `None` after the peer has rejected an
    /// append: the logs will then be matched at another position, so the next append needs a new `Stamped`
    /// message.
    pub(super) fn set_stamped_term(&mut self, peer: NodeId, term: Option<Term>) {
        if let Some(peer) = self.peers.get_mut(&peer) {
            peer.stamped_term = term;
        }
    }

    /// Records that the handshake of `peer` on `link` reports a shorter log than the peer has acknowledged.
    /// Returns `true` if that proves a rollback.
    ///
    /// A single handshake proves nothing, because it may have been delayed and be older than the
    /// acknowledgement. But if this node dialled `link` after it first suspected the peer, the handshake is
    /// certainly newer than the acknowledgement.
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
    fn node_delays_connecting_to_peers_with_higher_ids() {
        assert_eq!(dialled(&mut links(2, &[1, 2, 3]), 0), [1]);
        let mut lowest = links(1, &[2, 3]);
        assert_eq!(dialled(&mut lowest, LOWER_ID_DELAY - 1), []);
        assert_eq!(dialled(&mut lowest, LOWER_ID_DELAY), [2, 3]);
    }

    #[test]
    fn node_limits_the_number_of_connections_from_non_members() {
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
    fn failed_dial_is_retried_with_exponential_backoff() {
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
    fn redial_now_dials_immediately_and_resets_the_backoff() {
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
    fn handshake_resets_the_backoff_and_replaces_the_older_connection() {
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
    fn pending_inbound_handshakes_are_limited_and_time_out() {
        let mut links = links(1, &[2]);
        assert!((0..MAX_UNIDENTIFIED as u64).all(|link| links.opened(link, None, 0)));
        assert!(!links.opened(99, None, 0));
        assert_eq!(links.wake_at(), Some(LOWER_ID_DELAY));
        assert_eq!(links.overdue(HANDSHAKE_TIMEOUT).len(), MAX_UNIDENTIFIED);
    }

    #[test]
    fn connection_to_a_removed_member_is_closed() {
        let mut links = links(1, &[2, 3]);
        assert!(links.opened(7, None, 0));
        links.establish(7, NodeId(2));
        assert_eq!(links.set_peers([(NodeId(3), "h:1")].into_iter(), None, 0), [7]);
        assert_eq!(links.peer_of(7), None);
        assert!(!links.opened(8, Some(NodeId(2)), 0), "nobody dialled that");
    }

    /// Regression test: when the leader was removed, the target of its leadership transfer closed the
    /// connection on which the transfer request was about to arrive.
    #[test]
    fn connection_to_a_removed_leader_stays_open_while_it_leads() {
        let mut links = links(1, &[2, 3]);
        assert!(links.opened(7, None, 0));
        links.establish(7, NodeId(2));
        let members = || [(NodeId(3), "h:1")].into_iter();
        assert_eq!(links.set_peers(members(), Some(NodeId(2)), 0), []);
        assert_eq!(links.peer_of(7), Some(NodeId(2)));
        assert_eq!(links.set_peers(members(), None, 0), [7]);
    }
}
