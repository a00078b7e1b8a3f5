//! Whether a node that has lost its leader may expect one. It asks its peers once in each election timeout.
//!
//! | the peers | so | requests |
//! | --- | --- | --- |
//! | a majority answers, and has no leader | an election is under way | wait until their deadlines |
//! | too few answer | none can succeed here | are refused after four election timeouts |
//! | one keeps hearing a leader | this node is *stranded* | are refused at once |

use alloc::collections::BTreeMap;
use alloc::format;

use super::{Actions, LinkId, Node};
use crate::codec::peer::PeerMessage;
use crate::raft::{self, NodeId, Role};
use crate::replica::StateMachine;
use crate::time::Micros;

/// Without a majority, requests wait for this many election timeouts: one to notice the loss of the leader, one to
/// elect the next, and as much again.
const PATIENCE: u64 = 4;

/// A peer's answer counts for this many election timeouts. A node is stranded when peers have heard a leader for as
/// long, because one that has failed is still heard for one timeout.
const MEMORY: u64 = 3;

/// What a node without a leader knows of its peers.
#[derive(Debug, Default)]
pub(super) struct Search {
    /// Since when it has had no leader, or no link to it.
    since: Micros,
    /// When it asks its peers again.
    asks_at: Micros,
    /// When each of them last answered.
    answers: BTreeMap<NodeId, Micros>,
    /// The first and the last of an unbroken series of answers that had a leader.
    sightings: Option<(Micros, Micros)>,
}

impl Search {
    #[inline]
    pub(super) fn wake_at(&self) -> Micros {
        self.asks_at
    }
}

impl<S: StateMachine> Node<S> {
    /// Whether this node cannot reach a leader that other nodes can. It refuses requests at once, and its clients
    /// should use another node. Never true during an ordinary failover.
    #[inline]
    pub fn is_stranded(&self) -> bool {
        let sightings = self.search.as_ref().and_then(|search| search.sightings);
        sightings.is_some_and(|(first, last)| last - first >= self.memory())
    }

    /// Whether this member has reached no leader for a request timeout, and for at least eight election timeouts.
    /// Its clients should look for another node.
    #[inline]
    pub fn is_cut_off(&self) -> bool {
        let long = || self.config.request_timeout.max(self.patience().saturating_mul(2));
        self.search.as_ref().is_some_and(|search| self.now.mono - search.since >= long())
    }

    /// Whether this node has a leader or may expect one, so that its clients get their replies.
    pub fn can_serve(&self) -> bool {
        let is_hopeless = self.hopeless_since().is_some_and(|since| self.now.mono - since >= self.patience());
        self.is_running() && !is_hopeless && !self.is_stranded()
    }

    fn memory(&self) -> Micros {
        self.config.raft.election_timeout.saturating_mul(MEMORY)
    }

    /// How long a request waits for a leader that is not to be expected.
    pub(super) fn patience(&self) -> Micros {
        self.config.raft.election_timeout.saturating_mul(PATIENCE)
    }

    /// Since when this node has had no leader, if it does not reach a majority either.
    pub(super) fn hopeless_since(&self) -> Option<Micros> {
        let Some(replica) = self.replica() else { return Some(0) };
        let search = self.search.as_ref()?;
        let is_recent = |at: &Micros| self.now.mono - at < self.memory();
        let answers = |id| id == self.config.raft.id || search.answers.get(&id).is_some_and(is_recent);
        (!raft::is_majority(replica.raft().configuration(), answers)).then_some(search.since)
    }

    /// Begins or ends the search. Called when the leader or a link has changed.
    #[cold]
    pub(super) fn check_reach(&mut self) {
        let has_leader =
            self.role == Role::Leader || self.leader.is_some_and(|id| self.links.link_of(id).is_some());
        if has_leader || self.member.is_none() {
            self.search = None;
        } else if self.search.is_none() {
            // Most links come back sooner.
            let asks_at = self.now.mono.saturating_add(self.config.raft.election_timeout);
            self.search = Some(Search { since: self.now.mono, asks_at, ..Search::default() });
        }
    }

    /// Asks the peers, if that is due.
    pub(super) fn seek_leader(&mut self, out: &mut Actions<S>) {
        let (now, memory) = (self.now.mono, self.memory());
        let Some(search) = self.search.as_mut().filter(|search| search.asks_at <= now) else { return };
        search.asks_at = now.saturating_add(self.config.raft.election_timeout);
        search.sightings.take_if(|(_, last)| now - *last >= memory);
        search.answers.retain(|_, at| now - *at < memory);
        self.requests.wake_by(now);
        self.broadcast(&PeerMessage::Seeking, out);
    }

    /// A peer has no leader.
    #[cold]
    pub(super) fn answer_seeker(&mut self, link: LinkId, out: &mut Actions<S>) {
        let hears = self.replica().is_some_and(|replica| replica.raft().hears_leader(self.now.mono));
        self.send_on(link, &PeerMessage::Sighting { has_leader: hears && self.search.is_none() }, out);
    }

    /// A peer has answered.
    #[cold]
    pub(super) fn sighted(&mut self, peer: NodeId, has_leader: bool, out: &mut Actions<S>) {
        let (now, was_stranded) = (self.now.mono, self.is_stranded());
        let Some(search) = &mut self.search else { return };
        search.answers.insert(peer, now);
        match &mut search.sightings {
            Some((_, last)) if has_leader => *last = now,
            None if has_leader => {
                search.sightings = Some((now, now));
                // The leader is up, so the link to it need not wait for its back-off.
                self.links.redial_now(now);
            }
            _ => {}
        }
        if self.is_stranded() && !was_stranded {
            out.warn(format!(
                "node {peer} has a leader that this node cannot reach: check the network between them; until then \
                 this node refuses commands"
            ));
        }
    }
}
