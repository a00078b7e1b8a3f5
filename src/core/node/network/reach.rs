//! Decides whether a node that has lost its leader can expect to get a leader soon, and so whether its requests
//! should wait or be refused.
//!
//! Such a node asks all peers once per election timeout whether they have a leader:
//!
//! | answers of the peers | conclusion | queued requests |
//! | --- | --- | --- |
//! | a majority answers, and has no leader | an election is under way | wait until their deadlines |
//! | less than a majority answers | no election can succeed on this side of a partition | are refused after four election timeouts |
//! | a peer keeps hearing from a leader | only this node cannot reach the leader: it is *stranded* | are refused at once |
//!
//! A stranded node does not serve through another follower, because without the log it would miss published
//! messages and changes of users.

use alloc::collections::BTreeMap;
use alloc::format;

use crate::codec::peer::PeerMessage;
use crate::node::{Actions, LinkId, Node};
use crate::raft::{self, NodeId, Role};
use crate::replica::StateMachine;
use crate::time::Micros;

/// The number of election timeouts for which requests wait while this node reaches no majority. A failover
/// needs one timeout to notice the loss of the leader and one to elect the next, and this value doubles that as
/// a margin.
const PATIENCE: u64 = 4;

/// The number of election timeouts for which a peer's answer stays valid.
///
/// A node also counts as stranded only after its peers have reported a leader for this long. A shorter report
/// proves nothing, because peers still report a failed leader for one election timeout.
const MEMORY: u64 = 3;

/// What a node without a reachable leader has learned by asking its peers.
#[derive(Debug, Default)]
pub(in crate::node) struct Search {
    /// The time at which this node lost its leader, or its connection to the leader.
    since: Micros,
    /// The time at which this node next asks its peers whether they have a leader.
    asks_at: Micros,
    /// The time of each peer's last answer.
    answers: BTreeMap<NodeId, Micros>,
    /// The times of the first and the last answer in an uninterrupted series of answers that reported a leader.
    sightings: Option<(Micros, Micros)>,
}

impl Search {
    #[inline]
    pub(in crate::node) fn wake_at(&self) -> Micros {
        self.asks_at
    }
}

impl<S: StateMachine> Node<S> {
    /// Returns whether other nodes have a leader that this node cannot reach. Such a node refuses requests at
    /// once, and its clients should use another node. Never true during an ordinary failover.
    #[inline]
    pub fn is_stranded(&self) -> bool {
        let sightings = self.search.as_ref().and_then(|search| search.sightings);
        sightings.is_some_and(|(first, last)| last - first >= self.memory())
    }

    /// Returns whether this member has been unable to reach a leader for the request timeout or for eight
    /// election timeouts, whichever is longer. Its clients should then look for another node.
    #[inline]
    pub fn is_cut_off(&self) -> bool {
        let long = || self.config.request_timeout.max(self.patience().saturating_mul(2));
        self.search.as_ref().is_some_and(|search| self.now.mono - search.since >= long())
    }

    /// Returns whether this node is running and has a leader or can expect a leader soon, so that its clients
    /// will get replies.
    pub fn can_serve(&self) -> bool {
        let is_hopeless = self.hopeless_since().is_some_and(|since| self.now.mono - since >= self.patience());
        self.is_running() && !is_hopeless && !self.is_stranded()
    }

    /// Returns the time for which a peer's answer stays valid.
    fn memory(&self) -> Micros {
        self.config.raft.election_timeout.saturating_mul(MEMORY)
    }

    /// Returns how long a queued request waits for a leader while this node cannot reach a majority.
    pub(in crate::node) fn patience(&self) -> Micros {
        self.config.raft.election_timeout.saturating_mul(PATIENCE)
    }

    /// Returns the time at which this node lost its leader, if it cannot reach a majority either, so that no
    /// election can succeed. Returns `None` if it has a leader or a majority has answered recently, and time 0
    /// if the replica has not started.
    pub(in crate::node) fn hopeless_since(&self) -> Option<Micros> {
        let Some(replica) = self.replica() else { return Some(0) };
        let search = self.search.as_ref()?;
        let is_recent = |at: &Micros| self.now.mono - at < self.memory();
        let answers = |id| id == self.config.raft.id || search.answers.get(&id).is_some_and(is_recent);
        (!raft::is_majority(replica.raft().configuration(), answers)).then_some(search.since)
    }

    /// Starts the search for a leader if this member cannot reach any, and ends the search if it can. Called
    /// whenever the leader or a connection changes.
    #[cold]
    pub(in crate::node) fn check_reach(&mut self) {
        let has_leader =
            self.role == Role::Leader || self.leader.is_some_and(|id| self.links.link_of(id).is_some());
        if has_leader || self.member.is_none() {
            self.search = None;
        } else if self.search.is_none() {
            // Wait one election timeout before asking the peers, because most lost connections are restored
            // sooner.
            let asks_at = self.now.mono.saturating_add(self.config.raft.election_timeout);
            self.search = Some(Search { since: self.now.mono, asks_at, ..Search::default() });
        }
    }

    /// Asks all peers whether they have a leader, if this node is searching and the next round is due. Also
    /// drops outdated answers, and has the queued requests checked for expiry.
    pub(in crate::node) fn seek_leader(&mut self, out: &mut Actions<S>) {
        let (now, memory) = (self.now.mono, self.memory());
        let Some(search) = self.search.as_mut().filter(|search| search.asks_at <= now) else { return };
        search.asks_at = now.saturating_add(self.config.raft.election_timeout);
        search.sightings.take_if(|(_, last)| now - *last >= memory);
        search.answers.retain(|_, at| now - *at < memory);
        self.requests.wake_by(now);
        self.broadcast(&PeerMessage::Seeking, out);
    }

    /// Answers a peer that is searching for a leader, by telling it whether this node is the leader or is in
    /// contact with the leader.
    #[cold]
    pub(in crate::node) fn answer_seeker(&mut self, link: LinkId, out: &mut Actions<S>) {
        let hears = self.replica().is_some_and(|replica| replica.raft().hears_leader(self.now.mono));
        self.send_on(link, &PeerMessage::Sighting { has_leader: hears && self.search.is_none() }, out);
    }

    /// Records a peer's answer to the question whether it has a leader. Logs a warning when the answers show
    /// that only this node cannot reach the leader.
    #[cold]
    pub(in crate::node) fn sighted(&mut self, peer: NodeId, has_leader: bool, out: &mut Actions<S>) {
        let (now, was_stranded) = (self.now.mono, self.is_stranded());
        let Some(search) = &mut self.search else { return };
        search.answers.insert(peer, now);
        match &mut search.sightings {
            Some((_, last)) if has_leader => *last = now,
            None if has_leader => {
                search.sightings = Some((now, now));
                // A peer has a leader, so the leader is running. Dial it now instead of waiting for the
                // backoff.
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
