//! Compares the states themselves, by their fingerprints.
//!
//! The leader names the last index of its log. That letter reaches a follower before any later entry does, so each node
//! can take a view of its state at exactly that index (`replica/samples.rs`). A job hashes the view, and the node tells
//! all its peers. Nothing enters the log, and an idle cluster hashes nothing twice.
//!
//! A large state in plain collections has no cheap view, and applies nothing while it is hashed. Followers go on storing
//! entries meanwhile, but a leader would hold up all writes. So such a leader *sits out*, and lets the followers compare
//! their states. It takes part if anything has differed, if the cluster is idle, and at least once an hour.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use super::comparison::Comparison;
use super::{Divergence, Kind, POSITIONS};
use crate::codec::letter::{Claim, Content, Letter};
use crate::codec::peer::PeerMessage;
use crate::node::context::{Context, Situation};
use crate::raft::{LogIndex, NodeId};
use crate::replica::{Fingerprint, Sample, StateMachine};
use crate::time::Micros;

/// The time between two comparisons, as a multiple of the time that the last has taken. For example, a state that takes
/// 100 ms is compared every 50 s.
const REST: u64 = 500;

/// The same after a peer has restarted, because it may run a new build.
const SHORT_REST: u64 = 20;

/// One stall of the machine must not put the next comparison off for hours.
const LONGEST_REST: Micros = 600_000_000;

/// The time without a new entry from which a cluster counts as idle.
const IDLE: Micros = 10_000_000;

/// The longest time for which a leader sits out.
const LONGEST_ABSENCE: Micros = 3_600_000_000;

#[derive(Debug, Default)]
pub(super) struct States {
    /// Each node's claim, for the newest indexes.
    claims: BTreeMap<LogIndex, BTreeMap<NodeId, Claim>>,
    /// When the last comparison ended, and how long a fingerprint has taken.
    compared_at: Micros,
    cost: Micros,
    /// When this node last finished a fingerprint.
    hashed_at: Micros,
    /// The last index of the log, and the time since which this leader has seen it.
    last: (LogIndex, Micros),
    pub(super) is_urgent: bool,
    /// Whether anything has differed since this node last hashed its state.
    is_suspect: bool,
    /// The time before which a database is not hashed again, because it has given up its last fingerprint.
    pub(super) retry_at: Micros,
}

impl States {
    pub(super) fn forget(&mut self, peer: NodeId) {
        self.claims.values_mut().for_each(|claims| _ = claims.remove(&peer));
    }

    /// Forgets the claims of `node` about the states before `index`.
    pub(super) fn forget_before(&mut self, node: NodeId, index: LogIndex) {
        self.claims.range_mut(..index).for_each(|(_, claims)| _ = claims.remove(&node));
    }

    pub(super) fn claim(&self, index: LogIndex, node: NodeId) -> Option<&Fingerprint> {
        Some(&self.claims.get(&index)?.get(&node)?.fingerprint)
    }

    /// Names a field in which the state of this node, `own`, differs from that of `peer`, while their claims are kept.
    pub(super) fn differing_field(&self, index: LogIndex, own: NodeId, peer: NodeId) -> Option<String> {
        self.claim(index, own)?.differing_field(self.claim(index, peer)?)
    }

    /// Asks for a comparison soon, in which the leader takes part.
    pub(super) const fn suspect(&mut self) {
        self.is_urgent = true;
        self.is_suspect = true;
    }

    /// Returns whether a leader whose log ends at `index` takes part even if that holds up writes.
    fn needs_leader(&mut self, index: LogIndex, now: Micros) -> bool {
        if self.last.0 != index {
            self.last = (index, now);
        }
        self.is_suspect || now - self.last.1 >= IDLE || now - self.hashed_at >= LONGEST_ABSENCE
    }
}

impl Divergence {
    /// Returns whether this node can hash its state.
    pub(super) fn has_fingerprints(&self, node: &Situation) -> bool {
        node.program.is_some() && (!node.has_database || node.has_shared_database)
    }

    /// Starts a comparison as soon as the leader has rested, because replies or digests have differed.
    pub(super) fn suspect_states<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let is_new = !self.states.is_suspect;
        self.states.suspect();
        if is_new {
            self.ask_for_fingerprints(cx);
        }
    }

    /// Returns whether a comparison of states can follow a difference of replies.
    pub(super) fn can_compare_states(&self, node: &Situation) -> bool {
        self.has_fingerprints(node) && self.states.retry_at <= node.now.mono
    }

    /// Starts the next comparison if this node leads, and has rested. Runs once a second.
    pub(in crate::node) fn ask_for_fingerprints<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let may_ask = cx.node.leads()
            && cx.node.is_running()
            && self.has_fingerprints(cx.node)
            && !planted!("states-are-not-compared");
        let Some(replica) = cx.replica().filter(|it| may_ask && !it.has_copy()) else { return };
        let (index, own, now) = (replica.first_open_index(), cx.node.id(), cx.node.now.mono);
        let is_quick = replica.is_quick_to_compare() || replica.is_doubted() || self.is_split();
        let takes_part = self.states.needs_leader(index, now) || is_quick;
        let states = &self.states;
        let rest =
            states.cost.saturating_mul(if states.is_urgent || self.is_split() { SHORT_REST } else { REST });
        // The cost of a database is an estimate, which no stall raises. It can be an hour.
        let longest = if cx.node.has_database { Micros::MAX } else { LONGEST_REST };
        let has_rested = now - states.compared_at >= rest.min(longest);
        let mut nodes = cx.links.open().map(|(peer, _)| peer).chain(takes_part.then_some(own));
        let is_complete = nodes.all(|it| states.claim(index, it).is_some());
        drop(nodes);
        if !is_complete && states.retry_at <= now && (has_rested || states.claim(index, own).is_some()) {
            self.states.is_urgent = false;
            self.tell_all(Content::Compare(index), cx);
            if takes_part {
                self.fingerprint_at(index, cx);
            }
        }
    }

    pub(super) fn tell_all<S: StateMachine>(&mut self, content: Content, cx: &mut Context<'_, S>) {
        cx.out.broadcast(cx.links, &PeerMessage::Letter(Box::new(Letter(content))));
    }

    /// Tells all peers the fingerprint of the state at `index`, now or when it is known.
    pub(in crate::node) fn fingerprint_at<S: StateMachine>(
        &mut self,
        index: LogIndex,
        cx: &mut Context<'_, S>,
    ) {
        if let Some(fingerprint) = self.states.claim(index, cx.node.id()).cloned() {
            self.announce_claim(index, fingerprint, cx);
        } else if self.has_fingerprints(cx.node)
            && self.states.retry_at <= cx.node.now.mono
            && let Some(member) = &mut cx.member
        {
            member.replica.ask_for_sample(index);
            cx.out.is_replica_due = true;
        }
    }

    /// Repeats this node's newest fingerprint, because a peer has connected. In an idle cluster, two followers would
    /// otherwise keep an old warning about each other.
    pub(in crate::node) fn repeat_fingerprint<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let mut claims = self.states.claims.iter().rev();
        if let Some((index, claim)) =
            claims.find_map(|(at, all)| Some((*at, all.get(&cx.node.id())?.clone())))
        {
            self.announce_claim(index, claim.fingerprint, cx);
        }
    }

    /// Handles the end of the job that has hashed `sample`.
    pub(in crate::node) fn sample_hashed<S: StateMachine>(
        &mut self,
        sample: &Sample,
        cx: &mut Context<'_, S>,
    ) {
        let Some(member) = &mut cx.member else { return };
        member.replica.sample_done(sample);
        if sample.fingerprint.is_none() && cx.node.has_database {
            self.states.retry_at = cx.node.now.mono.saturating_add(LONGEST_REST);
            return;
        }
        let (fingerprint, states) = (sample.fingerprint.clone().unwrap_or_default(), &mut self.states);
        states.hashed_at = cx.node.now.mono;
        states.compared_at = cx.node.now.mono;
        states.cost = sample.pause.max(fingerprint.work) / 1_000;
        states.is_suspect = false;
        // A view from before a repair says nothing about the state that the node has now.
        if sample.index >= self.replaced_at {
            self.announce_claim(sample.index, fingerprint, cx);
        }
    }

    fn own_claim<S: StateMachine>(&self, fingerprint: Fingerprint, cx: &Context<'_, S>) -> Claim {
        self.trust.claim(fingerprint, cx.replica().is_some_and(|it| it.recheck.changed().is_some()))
    }

    fn announce_claim<S: StateMachine>(
        &mut self,
        index: LogIndex,
        fingerprint: Fingerprint,
        cx: &mut Context<'_, S>,
    ) {
        let claim = self.own_claim(fingerprint, cx);
        self.tell_all(claim.clone().into_letter(index), cx);
        self.fingerprint_claimed(cx.node.id(), index, claim, cx);
    }

    /// Records the `claim` of `node`, which may be this node, and compares this node's state at `index` with all others.
    pub(in crate::node) fn fingerprint_claimed<S: StateMachine>(
        &mut self,
        node: NodeId,
        index: LogIndex,
        claim: Claim,
        cx: &mut Context<'_, S>,
    ) {
        let (own, leads, states) = (cx.node.id(), cx.node.leads(), &mut self.states);
        let claims = states.claims.entry(index).or_default();
        let is_new = claims.insert(node, claim.clone()).is_none();
        let claims = claims.clone();
        if states.claims.len() > POSITIONS {
            states.claims.pop_first();
        }
        let Some(ours) = claims.get(&own) else {
            if leads && is_new {
                states.compared_at = cx.node.now.mono;
                states.cost = states.cost.max(claim.fingerprint.work / 1_000);
                if claim.is_withheld() || claims.values().any(|it| !it.agrees_with(&claim)) {
                    states.suspect();
                }
            }
            return;
        };
        // The node may have answered a write since its claim. It must not give up its state by that outdated claim.
        if self.own_claim(ours.fingerprint.clone(), cx) == *ours {
            self.judge_claims(index, &claims, ours, cx);
        }
        if self.own_claim(ours.fingerprint.clone(), cx) != *ours {
            self.announce_claim(index, ours.fingerprint.clone(), cx);
        }
    }

    /// Draws the conclusions from the `claims` about `index`, of which `ours` is this node's.
    fn judge_claims<S: StateMachine>(
        &mut self,
        index: LogIndex,
        claims: &BTreeMap<NodeId, Claim>,
        ours: &Claim,
        cx: &mut Context<'_, S>,
    ) {
        for (&peer, theirs) in claims {
            self.note_comparison(Kind::State, peer, index, theirs.agrees_with(ours), cx);
        }
        let members = &cx.network.roster().configuration;
        let peers = cx.links.open().map(|(id, _)| id);
        let pending = &Vec::from_iter(peers.filter(|id| members.is_voter(*id) && !claims.contains_key(id)));
        let (own, leader, term) = (cx.node.id(), cx.node.leader, cx.node.term);
        let comparison = Comparison { index, claims, members, own, leader, term, pending };
        // The replay has corrected this node's state, or whatever it has changed is gone.
        if let Some(member) = &mut cx.member
            && member.replica.recheck.changed().is_some_and(|it| it.last <= index)
            && comparison.reference().is_some_and(|it| it.agrees_with(ours))
        {
            member.replica.accept_state();
        }
        // Below the floor, a node of the previous release neither repairs a doubted state nor ends a doubt.
        if !cx.floor.is_below() {
            self.trust.judge(&comparison);
        }
        self.follow_trust(cx);
    }
}
