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

use super::Network;
use crate::codec::peer::PeerMessage;
use crate::node::context::Situation;
use crate::node::outbox::Outbox;
use crate::raft::{self, NodeId, Raft};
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
pub(super) struct Search {
    /// The time at which this node lost its leader, or its connection to the leader.
    since: Micros,
    /// The time at which this node next asks its peers whether they have a leader.
    asks_at: Micros,
    /// The time of each peer's last answer.
    answers: BTreeMap<NodeId, Micros>,
    /// The times of the first and the last answer in an uninterrupted series of answers that reported a leader.
    sightings: Option<(Micros, Micros)>,
}

impl Situation {
    /// Returns how long a queued request waits for a leader while this node cannot reach a majority.
    pub(in crate::node) fn patience(&self) -> Micros {
        self.config.raft.election_timeout.saturating_mul(PATIENCE)
    }
}

/// Returns the time for which a peer's answer stays valid.
fn memory(node: &Situation) -> Micros {
    node.config.raft.election_timeout.saturating_mul(MEMORY)
}

impl Network {
    /// Returns whether this member knows no leader, or has no connection to it.
    pub(in crate::node) const fn is_searching(&self) -> bool {
        self.search.is_some()
    }

    /// Returns the time at which the peers are next asked for a leader.
    #[inline]
    pub(in crate::node) fn asks_at(&self) -> Option<Micros> {
        self.search.as_ref().map(|it| it.asks_at)
    }

    /// Returns whether other nodes have a leader that this node cannot reach. Such a node refuses requests at
    /// once, and its clients should use another node. Never true during an ordinary failover.
    #[inline]
    pub(in crate::node) fn is_stranded(&self, node: &Situation) -> bool {
        let sightings = self.search.as_ref().and_then(|search| search.sightings);
        sightings.is_some_and(|(first, last)| last - first >= memory(node))
    }

    /// Returns whether this member has been unable to reach a leader for the request timeout or for eight
    /// election timeouts, whichever is longer. Its clients should then look for another node.
    #[inline]
    pub(in crate::node) fn is_cut_off(&self, node: &Situation) -> bool {
        let long = || node.config.request_timeout.max(node.patience().saturating_mul(2));
        self.search.as_ref().is_some_and(|search| node.now.mono - search.since >= long())
    }

    /// Returns the time at which this node lost its leader, if it cannot reach a majority either, so that no
    /// election can succeed. Returns `None` if it has a leader or a majority has answered recently, and time 0
    /// if the replica has not started.
    pub(in crate::node) fn hopeless_since(&self, node: &Situation, raft: Option<&Raft>) -> Option<Micros> {
        let Some(raft) = raft else { return Some(0) };
        let search = self.search.as_ref()?;
        let is_recent = |at: &Micros| node.now.mono - at < memory(node);
        let answers = |id| id == node.id() || search.answers.get(&id).is_some_and(is_recent);
        (!raft::is_majority(raft.configuration(), answers)).then_some(search.since)
    }

    /// Starts the search for a leader if this member cannot reach any, and ends the search if it can. Called
    /// whenever the leader or a connection changes.
    #[cold]
    pub(in crate::node) fn check_reach(&mut self, node: &Situation, is_member: bool) {
        let has_leader = node.leads() || node.leader.is_some_and(|id| self.links.link_of(id).is_some());
        if has_leader || !is_member {
            self.search = None;
        } else if self.search.is_none() {
            // Wait one election timeout before asking the peers, because most lost connections are restored
            // sooner.
            let asks_at = node.now.mono.saturating_add(node.config.raft.election_timeout);
            self.search = Some(Search { since: node.now.mono, asks_at, ..Search::default() });
        }
    }

    /// Asks all peers whether they have a leader, if this node is searching and the next round is due. Also
    /// drops outdated answers. Returns whether it has asked.
    pub(in crate::node) fn seek_leader<S: StateMachine>(
        &mut self,
        node: &Situation,
        out: &mut Outbox<S>,
    ) -> bool {
        let (now, memory) = (node.now.mono, memory(node));
        let Some(search) = self.search.as_mut().filter(|search| search.asks_at <= now) else { return false };
        search.asks_at = now.saturating_add(node.config.raft.election_timeout);
        search.sightings.take_if(|(_, last)| now - *last >= memory);
        search.answers.retain(|_, at| now - *at < memory);
        out.broadcast(&self.links, &PeerMessage::Seeking);
        true
    }

    /// Returns the answer to a peer that is searching for a leader: whether this node is the leader or is in contact with it.
    #[cold]
    pub(in crate::node) fn sighting(&self, now: Micros, raft: Option<&Raft>) -> PeerMessage {
        PeerMessage::Sighting {
            has_leader: raft.is_some_and(|it| it.hears_leader(now)) && self.search.is_none(),
        }
    }

    /// Records a peer's answer to the question whether it has a leader. Logs a warning when the answers show
    /// that only this node cannot reach the leader.
    #[cold]
    pub(in crate::node) fn sighted<S: StateMachine>(
        &mut self,
        peer: NodeId,
        has_leader: bool,
        node: &Situation,
        out: &mut Outbox<S>,
    ) {
        let (now, was_stranded) = (node.now.mono, self.is_stranded(node));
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
        if self.is_stranded(node) && !was_stranded {
            out.warn(format!(
                "node {peer} has a leader that this node cannot reach: check the network between them; until then \
                 this node refuses commands"
            ));
        }
    }
}
