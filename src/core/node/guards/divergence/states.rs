//! Compares the states themselves, by their fingerprints.
//!
//! The leader names the last index of its log. That letter reaches a follower before any later entry does, so each node
//! can take a view of its state at exactly that index (`replica/samples.rs`). A job hashes the view, and the node tells
//! all its peers. Nothing enters the log, and an idle cluster hashes nothing twice.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::{Kind, POSITIONS};
use crate::codec::letter::{Content, Letter};
use crate::codec::peer::PeerMessage;
use crate::node::{Actions, Node};
use crate::raft::{LogIndex, NodeId, is_majority};
use crate::replica::{Fingerprint, Sample, StateMachine};
use crate::time::Micros;

/// The time between two comparisons, as a multiple of the time that the last has taken. For example, a state that takes
/// 100 ms is compared every 50 s.
const REST: u64 = 500;

/// The same after a peer has restarted, because it may run a new build.
const SHORT_REST: u64 = 20;

/// One stall of the machine must not put the next comparison off for hours.
const LONGEST_REST: Micros = 600_000_000;

#[derive(Debug, Default)]
pub(super) struct States {
    /// For the newest indexes, each node's fingerprint, and whether its replay has given other results.
    claims: BTreeMap<LogIndex, BTreeMap<NodeId, (Fingerprint, bool)>>,
    /// When this node last finished a fingerprint, and how long that took.
    hashed_at: Micros,
    cost: Micros,
    pub(super) is_urgent: bool,
    /// The time before which a database is not hashed again, because it has given up its last fingerprint.
    retry_at: Micros,
}

impl States {
    pub(super) fn forget(&mut self, peer: NodeId) {
        self.claims.values_mut().for_each(|claims| _ = claims.remove(&peer));
    }

    pub(super) fn claim(&self, index: LogIndex, node: NodeId) -> Option<Fingerprint> {
        Some(self.claims.get(&index)?.get(&node)?.0)
    }
}

impl<S: StateMachine> Node<S> {
    /// Returns whether this node can hash its state.
    pub(super) fn has_fingerprints(&self) -> bool {
        S::PROGRAM.is_some() && (!self.has_database() || self.shared_database().is_some())
    }

    /// Starts the next comparison if this node leads, and has rested. Runs once a second.
    pub(in crate::node) fn ask_for_fingerprints(&mut self, out: &mut Actions<S>) {
        let may_ask = self.leads()
            && self.is_running()
            && self.has_fingerprints()
            && !planted!("states-are-not-compared");
        let Some(replica) = self.replica().filter(|it| may_ask && !it.has_copy()) else { return };
        let (index, own, states) =
            (replica.status().last.index, self.config.raft.id, &self.divergence.states);
        let rest = states.cost.saturating_mul(if states.is_urgent { SHORT_REST } else { REST });
        // The cost of a database is an estimate, which no stall raises. It can be an hour.
        let longest = if self.has_database() { Micros::MAX } else { LONGEST_REST };
        let has_rested = self.now.mono - states.hashed_at >= rest.min(longest);
        let mut nodes = self.links.open().map(|(peer, _)| peer).chain([own]);
        let is_complete = nodes.all(|it| states.claim(index, it).is_some());
        drop(nodes);
        if !is_complete
            && states.retry_at <= self.now.mono
            && (has_rested || states.claim(index, own).is_some())
        {
            self.divergence.states.is_urgent = false;
            self.tell_all(Content::Compare(index), out);
            self.fingerprint_at(index, out);
        }
    }

    pub(super) fn tell_all(&mut self, content: Content, out: &mut Actions<S>) {
        self.broadcast(&PeerMessage::Letter(Box::new(Letter(content))), out);
    }

    /// Tells all peers the fingerprint of the state at `index`, now or when it is known.
    pub(in crate::node) fn fingerprint_at(&mut self, index: LogIndex, out: &mut Actions<S>) {
        if let Some(fingerprint) = self.divergence.states.claim(index, self.config.raft.id) {
            self.announce_fingerprint(index, fingerprint, out);
        } else if self.has_fingerprints()
            && self.divergence.states.retry_at <= self.now.mono
            && let Some(member) = &mut self.member
        {
            member.replica.ask_for_sample(index);
            self.timers.is_replica_due = true;
        }
    }

    /// Repeats this node's newest fingerprint, because a peer has connected. In an idle cluster, two followers would
    /// otherwise keep an old warning about each other.
    pub(in crate::node) fn repeat_fingerprint(&mut self, out: &mut Actions<S>) {
        let mut claims = self.divergence.states.claims.iter().rev();
        if let Some((index, (fingerprint, _))) =
            claims.find_map(|(at, all)| Some((*at, *all.get(&self.config.raft.id)?)))
        {
            self.announce_fingerprint(index, fingerprint, out);
        }
    }

    /// Handles the end of the job that has hashed `sample`.
    pub(in crate::node) fn sample_hashed(&mut self, sample: &Sample, out: &mut Actions<S>) {
        let Some(member) = &mut self.member else { return };
        member.replica.sample_done(sample);
        if sample.fingerprint.is_none() && self.has_database() {
            self.divergence.states.retry_at = self.now.mono.saturating_add(LONGEST_REST);
            return;
        }
        let (fingerprint, states) = (sample.fingerprint.unwrap_or_default(), &mut self.divergence.states);
        states.hashed_at = self.now.mono;
        states.cost = sample.pause.max(fingerprint.work) / 1_000;
        self.announce_fingerprint(sample.index, fingerprint, out);
    }

    fn announce_fingerprint(&mut self, index: LogIndex, fingerprint: Fingerprint, out: &mut Actions<S>) {
        let has_changed = self.replica().is_some_and(|it| it.recheck.changed().is_some());
        self.tell_all(Content::Fingerprint { index, fingerprint, has_changed }, out);
        self.fingerprint_claimed(self.config.raft.id, index, (fingerprint, has_changed), out);
    }

    /// Records the `claim` of `node`, which may be this node, and compares this node's state at `index` with all others.
    pub(in crate::node) fn fingerprint_claimed(
        &mut self,
        node: NodeId,
        index: LogIndex,
        claim: (Fingerprint, bool),
        out: &mut Actions<S>,
    ) {
        let (own, states) = (self.config.raft.id, &mut self.divergence.states);
        let claims = states.claims.entry(index).or_default();
        claims.insert(node, claim);
        let claims = claims.clone();
        if states.claims.len() > POSITIONS {
            states.claims.pop_first();
        }
        let Some((ours, _)) = claims.get(&own) else { return };
        let mut witnesses = Vec::new();
        for (&peer, (theirs, has_changed)) in &claims {
            self.note_comparison(Kind::State, peer, index, theirs.agrees_with(ours), out);
            if theirs.agrees_with(ours) && !has_changed && peer != own {
                witnesses.push(peer);
            }
        }
        // Whatever the replay has changed is gone, or was only the wording of a reply.
        if let Some(member) = &mut self.member
            && member.replica.recheck.changed().is_some_and(|it| it.last <= index)
            && is_majority(&self.roster.configuration, |it| witnesses.contains(&it))
        {
            member.replica.accept_state();
        }
        self.store_results(out);
    }
}
