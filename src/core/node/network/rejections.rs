//! Tracks which peers reject this node's handshake, and decides when those rejections halt the node.
//!
//! A node that was removed, or whose disk was replaced, should halt with a clear message instead of dialling
//! for ever. But a peer may reject a valid member just because the peer's own configuration is outdated. The
//! rules in `Node::rejected` tell the two cases apart.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;

use crate::codec::peer::Severity;
use crate::node::options::Advice;
use crate::node::{Actions, Fault, Node, Phase};
use crate::raft::{LogIndex, NodeId};
use crate::replica::StateMachine;
use crate::time::Micros;

/// The peers that have rejected this node since their last successful handshake with it, grouped by reason.
#[derive(Debug, Default)]
pub(in crate::node) struct PeerRejections {
    /// The peers that reject this node's cluster id or disk id.
    rejected_by: BTreeSet<NodeId>,
    /// The peers of release 0.1.0 that have claimed once that this node's disk was rolled back. A second claim
    /// in a row halts this node.
    suspected_by: BTreeSet<NodeId>,
    /// The peers that say that this node is not a member.
    unknown_to: BTreeSet<NodeId>,
    /// The time at which peers first said that this node was removed. Reset whenever this node finds a leader.
    removed_since: Option<Micros>,
    /// Whether the node halts because it was removed.
    pub(in crate::node) is_removed: bool,
}

impl PeerRejections {
    /// Forgets the earlier rejections by `peer`, because a handshake with it has succeeded.
    pub(in crate::node) fn accepted_by(&mut self, peer: NodeId) {
        self.rejected_by.remove(&peer);
        self.suspected_by.remove(&peer);
        self.unknown_to.remove(&peer);
    }

    /// Forgets the rejections by all nodes that are not in `peers`.
    pub(in crate::node) fn retain(&mut self, peers: &BTreeSet<NodeId>) {
        self.rejected_by.retain(|peer| peers.contains(peer));
        self.suspected_by.retain(|peer| peers.contains(peer));
        self.unknown_to.retain(|peer| peers.contains(peer));
    }

    /// Resets the removal timer. A leader is in contact with this node, which contradicts the peers that say
    /// that it was removed.
    pub(in crate::node) fn leader_found(&mut self) {
        self.removed_since = None;
    }

    /// Returns whether more than half of this node's peers say that it is not a member. `peers` is the total
    /// number of peers.
    fn is_unknown_to_most(&self, peers: usize) -> bool {
        2 * self.unknown_to.len() > peers
    }
}

impl<S: StateMachine> Node<S> {
    /// Handles a rejection of this node by `peer`: logs it, and halts this node if the evidence is strong
    /// enough. The rule depends on `severity`:
    ///
    /// * `Retry` never halts the node.
    /// * `Identity` (wrong cluster or disk): a lagging peer may be mistaken, so a majority of the peers must
    ///   agree.
    /// * `Replaced` (this node's id belongs to another disk): one peer is enough if it has committed at least
    ///   as much as this node, and this node's committed configuration names its own disk. There is only one
    ///   committed log, so that peer knows the newer configuration. A node that is not a member yet needs a
    ///   majority, as for `Identity`, but gives up founding at once. A node that repairs itself asks to be replaced instead of halting.
    /// * `Stranger` (not a member): the same test as for `Replaced` applies, or else this node has seen its own
    ///   removal and most peers confirm it. But the node may have been added again since, so it first waits two
    ///   election timeouts for a leader to make contact. It also keeps running while more peers accept it than
    ///   reject it.
    /// * `Proof` (evidence about this very disk) halts the node at once. The exception is a peer of release
    ///   0.1.0 (`is_legacy`), which may compare a delayed handshake with newer knowledge. Only its second
    ///   rejection in a row counts.
    #[cold]
    pub(in crate::node) fn rejected(
        &mut self,
        peer: NodeId,
        text: String,
        severity: Severity,
        is_legacy: bool,
        out: &mut Actions<S>,
    ) {
        // An older build advises the server's commands, also to a node within a program.
        let remedy = Advice::Methods.replace_and_start(self.config.raft.id);
        let text = match (severity, self.options.advice) {
            (Severity::Replaced(_), Advice::Methods) if !text.ends_with(&remedy) => {
                format!("{text}; in a program, {remedy}")
            }
            _ => text,
        };
        let warning = match severity {
            // Every member rejects a node that has not been added yet. Use the same text for all of them, so
            // that it is logged only once.
            Severity::Stranger(_) if self.member.is_none() && self.founding.is_joining() => {
                format!(
                    "this node is not a member yet; to add it: {}",
                    self.options.advice.adding(self.config.raft.id)
                )
            }
            // The peer's text advises a restore or a replacement by hand, which would only disturb the repair.
            Severity::Replaced(_) if self.member.is_none() && self.options.repairs_itself => {
                format!(
                    "node {peer} knows this node with another disk; self-repair needs no command for that"
                )
            }
            _ => format!("node {peer} refuses this node: {text}"),
        };
        self.notices.warn_once(warning, out);
        let fenced = match severity {
            Severity::Retry => false,
            Severity::Stranger(index) => {
                self.rejections.unknown_to.insert(peer);
                self.give_up_founding(out);
                if (self.was_member_before(index) || self.is_removal_confirmed()) && self.leader.is_none() {
                    let since = *self.rejections.removed_since.get_or_insert(self.now.mono);
                    if self.now.mono.saturating_sub(since) >= 2 * self.config.raft.election_timeout
                        && !self.is_accepted_by_more()
                    {
                        self.halt_as_removed();
                    }
                }
                false
            }
            Severity::Replaced(index) if self.member.is_some() => {
                let is_outdated = self.was_member_before(index);
                if is_outdated && !self.promises.began_alone {
                    self.note_loss(format!("node {peer} knows this node with a newer disk"));
                }
                is_outdated
            }
            Severity::Replaced(_) if self.apply_as_empty(out) => false,
            Severity::Identity | Severity::Replaced(_) => {
                if severity != Severity::Identity {
                    self.give_up_founding(out);
                }
                self.rejections.rejected_by.insert(peer);
                2 * self.rejections.rejected_by.len() > self.links.peers().count()
            }
            Severity::Proof => !is_legacy || !self.rejections.suspected_by.insert(peer),
        };
        if fenced {
            self.fault = Some(Fault::Fenced(text));
        }
    }

    /// Returns whether more peers are connected to this node than reject it as a non-member. The rejecting
    /// peers may then just be lagging, and not know yet that this node was added again.
    fn is_accepted_by_more(&self) -> bool {
        planted!("lagging-peer-halts-a-member" => return false);
        let unknown_to = &self.rejections.unknown_to;
        let accepts = |peer: &NodeId| self.links.link_of(*peer).is_some() && !unknown_to.contains(peer);
        self.links.peers().filter(accepts).count() > unknown_to.len()
    }

    /// Returns whether this node has seen its own removal in the log, and most peers reject it as a non-member.
    /// If it had been added again since, most peers would know that.
    fn is_removal_confirmed(&self) -> bool {
        let was_removed = self.member.as_ref().is_some_and(|member| member.replica.raft().was_removed());
        was_removed && self.rejections.is_unknown_to_most(self.links.peers().count())
    }

    /// Returns whether this node is a member in its committed configuration, and its commit index is at most
    /// `index`. A peer that rejects this node as of commit index `index` then knows the newer configuration.
    fn was_member_before(&self, index: LogIndex) -> bool {
        let Some(member) = &self.member else { return false };
        let commit = member.replica.raft().status().commit;
        commit <= index && self.is_member_at(commit)
    }

    /// Returns whether the configuration at the committed index `commit` lists this node with its current disk
    /// id.
    pub(in crate::node) fn is_member_at(&self, commit: LogIndex) -> bool {
        let Some(member) = &self.member else { return false };
        let raft = member.replica.raft();
        raft.configurations(commit).next().is_some_and(|c| c.names(self.config.raft.id, raft.disk()))
    }

    /// Returns whether this node is not a member, according to its own configuration or to most of its peers.
    /// No leader will contact such a node, so its requests need not wait for a leader.
    pub(in crate::node) fn is_outsider(&self) -> bool {
        let Some(member) = &self.member else {
            return self.phase == Phase::Forming && self.founding.is_joining();
        };
        let known = member.replica.raft().acquaintances();
        let is_absent = !known.is_empty() && !known.contains_key(&self.config.raft.id);
        is_absent || self.rejections.is_unknown_to_most(self.links.peers().count())
    }

    /// Halts this node if the Raft core reports that its removal is final. The members would neither send to it
    /// nor listen to it.
    pub(in crate::node) fn check_removed(&mut self) {
        let Some(raft) = self.member.as_ref().map(|member| member.replica.raft()) else { return };
        if raft.is_removed() {
            self.halt_as_removed();
        }
    }

    /// Halts this node with a message that explains how to add it again.
    pub(in crate::node) fn halt_as_removed(&mut self) {
        if self.defer_halt_for_successor() {
            return;
        }
        self.rejections.is_removed = true;
        self.fault = Some(Fault::Fenced(format!(
            "node {} was removed from the cluster; to bring it back, start it with an empty directory and {}, then add \
             it again",
            self.config.raft.id,
            self.options.advice.joining()
        )));
    }
}
