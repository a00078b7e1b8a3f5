//! Whether the cluster still accepts this node: which peers reject it, and when that makes it halt.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;

use super::{Actions, Fault, Node, Phase};
use crate::codec::peer::Severity;
use crate::raft::{LogIndex, NodeId};
use crate::replica::StateMachine;
use crate::time::Micros;

/// The rejections that peers have sent since they last accepted this node.
#[derive(Debug, Default)]
pub(super) struct PeerRejections {
    /// Peers that reject this node's identity.
    rejected_by: BTreeSet<NodeId>,
    /// Peers of release 0.1.0 that have said once that this node's disk was rolled back.
    suspected_by: BTreeSet<NodeId>,
    /// Peers for which this node is not a member.
    unknown_to: BTreeSet<NodeId>,
    /// Since when peers say that this node was removed, while no leader disagrees.
    removed_since: Option<Micros>,
}

impl PeerRejections {
    /// A handshake with `peer` has succeeded, so its earlier rejections no longer count.
    pub(super) fn accepted_by(&mut self, peer: NodeId) {
        self.rejected_by.remove(&peer);
        self.suspected_by.remove(&peer);
        self.unknown_to.remove(&peer);
    }

    /// Forgets the rejections of all nodes but `peers`.
    pub(super) fn retain(&mut self, peers: &BTreeSet<NodeId>) {
        self.rejected_by.retain(|peer| peers.contains(peer));
        self.suspected_by.retain(|peer| peers.contains(peer));
        self.unknown_to.retain(|peer| peers.contains(peer));
    }

    /// A leader is known, which contradicts the peers that say that this node was removed.
    pub(super) fn leader_found(&mut self) {
        self.removed_since = None;
    }

    /// Whether this node is not a member for more than half of its `peers`.
    fn is_unknown_to_most(&self, peers: usize) -> bool {
        2 * self.unknown_to.len() > peers
    }
}

impl<S: StateMachine> Node<S> {
    /// A peer rejects this node. Decides whether this node halts.
    ///
    /// A peer that is behind may be wrong about disks and clusters, so a majority of the peers has
    /// to agree. One peer is enough if it has committed at least as much as this node, whose
    /// committed configuration names this disk: there is only one log, so that peer is not behind.
    ///
    /// The same holds if the peer says that this node is not a member. But this node may have been
    /// added again, so a leader gets two election timeouts to make contact.
    ///
    /// A proof about this very disk counts by itself. The exception is a peer of release 0.1.0
    /// (`is_legacy`), which compares a possibly delayed handshake with what it has learned since.
    /// Only its second rejection in a row counts.
    #[cold]
    pub(super) fn rejected(
        &mut self,
        peer: NodeId,
        text: String,
        severity: Severity,
        is_legacy: bool,
        out: &mut Actions<S>,
    ) {
        let warning = match severity {
            // Every member answers a new node so, and one line is enough.
            Severity::Stranger(_) if self.member.is_none() && self.founding.is_joining() => {
                format!(
                    "this node is not a member yet; to add it: quorate member add {}=PEER/CLIENT",
                    self.config.raft.id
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
                        self.fault = Some(self.removal_fault());
                    }
                }
                false
            }
            Severity::Replaced(index) if self.member.is_some() => self.was_member_before(index),
            Severity::Identity | Severity::Replaced(_) => {
                self.rejections.rejected_by.insert(peer);
                2 * self.rejections.rejected_by.len() > self.links.peers().count()
            }
            Severity::Proof => !is_legacy || !self.rejections.suspected_by.insert(peer),
        };
        if fenced {
            self.fault = Some(Fault::Fenced(text));
        }
    }

    /// Whether more peers accept this node than call it a stranger. The latter may not know yet that it was added again.
    fn is_accepted_by_more(&self) -> bool {
        planted!("lagging-peer-halts-a-member" => return false);
        let unknown_to = &self.rejections.unknown_to;
        let accepts = |peer: &NodeId| self.links.link_of(*peer).is_some() && !unknown_to.contains(peer);
        self.links.peers().filter(accepts).count() > unknown_to.len()
    }

    /// Whether this node has seen its removal in the log, and most peers confirm it. Then it was
    /// not added again, because most of them would know that.
    fn is_removal_confirmed(&self) -> bool {
        let was_removed = self.member.as_ref().is_some_and(|member| member.replica.raft().was_removed());
        was_removed && self.rejections.is_unknown_to_most(self.links.peers().count())
    }

    /// Whether a configuration that is committed at or before `index` names this disk as a member.
    fn was_member_before(&self, index: LogIndex) -> bool {
        let Some(member) = &self.member else { return false };
        let commit = member.replica.raft().status().commit;
        commit <= index && self.is_member_at(commit)
    }

    /// Whether the configuration in force at `commit`, which is committed, names this disk.
    pub(super) fn is_member_at(&self, commit: LogIndex) -> bool {
        let Some(member) = &self.member else { return false };
        let raft = member.replica.raft();
        raft.configurations(commit).next().is_some_and(|c| c.names(self.config.raft.id, raft.disk()))
    }

    /// Whether this node or most of its peers consider it a non-member. Then no leader will contact
    /// it.
    pub(super) fn is_outsider(&self) -> bool {
        let Some(member) = &self.member else {
            return self.phase == Phase::Forming && self.founding.is_joining();
        };
        let known = member.replica.raft().acquaintances();
        let is_absent = !known.is_empty() && !known.contains_key(&self.config.raft.id);
        is_absent || self.rejections.is_unknown_to_most(self.links.peers().count())
    }

    /// Halts this node once its removal is committed: members no longer send to it or listen to it.
    pub(super) fn check_removed(&mut self) {
        let Some(raft) = self.member.as_ref().map(|member| member.replica.raft()) else { return };
        if raft.is_removed() {
            self.fault = Some(self.removal_fault());
        }
    }

    /// The fault with which a removed node halts.
    fn removal_fault(&self) -> Fault {
        Fault::Fenced(format!(
            "node {} was removed from the cluster; to bring it back, start it with an empty directory and --join, then add \
             it again",
            self.config.raft.id
        ))
    }
}
