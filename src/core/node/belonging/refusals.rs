//! Decides when the refusals of peers halt a node.
//!
//! A node that was removed, or whose disk was replaced, should halt with a clear message instead of dialling for
//! ever. But a peer may refuse a valid member because its own membership is outdated, or because it is of another
//! cluster that has got the address.

use alloc::collections::BTreeSet;

use super::choice::has_same_name;
use super::standing::{LISTENING, Log, Standing};
use crate::codec::card::{Card, Memory};
use crate::codec::peer::Severity;
use crate::raft::NodeId;
use crate::time::Micros;

/// The peers that have refused this node since their last successful handshake with it, grouped by reason.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Refusals {
    /// The peers that refuse this node's cluster id or disk id.
    of_identity: BTreeSet<NodeId>,
    /// The peers that say that this node is not a member.
    unknown_to: BTreeSet<NodeId>,
    /// The time since which the refusals would halt this node, unless its cluster makes contact.
    doomed_since: Option<Micros>,
}

/// A refusal, and the state of the links when it arrives.
#[derive(Debug, Clone, Copy)]
pub(in crate::node) struct Refusal<'a> {
    pub(in crate::node) card: &'a Card,
    pub(in crate::node) severity: Severity,
    /// The address at which this node has dialled the sender.
    pub(in crate::node) dialled: Option<&'a str>,
    /// The number of other members, or of other founders while there are no members.
    pub(in crate::node) peers: usize,
    pub(in crate::node) connected: &'a [NodeId],
    /// The time that a leader needs to make contact.
    pub(in crate::node) patience: Micros,
}

/// What follows from a refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum Consequence {
    None,
    /// This empty node has learned that it replaces a lost disk.
    Repair,
    /// Halt with the text of the refusal.
    Fenced,
    /// Halt, because the node was removed.
    Removed,
    /// Halt or start over, because a newer disk has this node's id.
    Replaced,
    /// Halt, because a newer disk has this node's id at another address. Starting over would take the id back.
    Superseded,
}

impl Standing {
    /// Handles a refusal of this node. `log` is `None` while the directory is empty.
    pub(in crate::node) fn refused(
        &mut self,
        refusal: &Refusal<'_>,
        log: Option<&Log<'_>>,
        now: Micros,
    ) -> Consequence {
        let Refusal { card, severity, .. } = *refusal;
        if severity == Severity::Retry {
            self.refusals.of_identity.remove(&card.node);
        }
        match log {
            _ if !has_same_name(&self.settings, &card.name) => Consequence::None,
            None => self.refused_while_empty(refusal),
            Some(log) if severity == Severity::Identity => self.refused_as_foreign(refusal, log, now),
            Some(log) if self.means(card) => self.refused_as_member(refusal, log, now),
            Some(_) => Consequence::None,
        }
    }

    /// Any cluster's refusal keeps a founder from founding, but only that of its own cluster halts it (rule 3). A
    /// lagging peer may be mistaken, so most peers must agree that the node has lost its disk.
    fn refused_while_empty(&mut self, refusal: &Refusal<'_>) -> Consequence {
        let Refusal { card, severity, peers, .. } = *refusal;
        if matches!(severity, Severity::Stranger(_) | Severity::Replaced(_)) {
            self.give_up_founding();
        }
        let is_answer = self.is_listed(refusal) && card.cluster.is_none_or(|it| self.tolerates(it));
        if !is_answer && !self.means(card) {
            return Consequence::None;
        }
        match severity {
            Severity::Replaced(_) if self.settings.repairs => Consequence::Repair,
            Severity::Retry if self.settings.repairs && self.means(card) => match card.memory {
                Memory::Stranger => Consequence::None,
                Memory::Member | Memory::Founder | Memory::Met(_) => Consequence::Repair,
            },
            Severity::Retry | Severity::Stranger(_) => Consequence::None,
            Severity::Identity | Severity::Replaced(_) => {
                self.refusals.of_identity.insert(card.node);
                fenced_if(2 * self.refusals.of_identity.len() > peers)
            }
            Severity::Proof => Consequence::Fenced,
        }
    }

    /// A member has the wrong directory if another cluster with a leader answers at most of the addresses that its
    /// settings list, and its own cluster does not call it either (rule 5). Stored addresses prove nothing.
    fn refused_as_foreign(&mut self, refusal: &Refusal<'_>, log: &Log<'_>, now: Micros) -> Consequence {
        if self.is_listed(refusal) {
            self.refusals.of_identity.insert(refusal.card.node);
        }
        // A restored node waits instead, because the old nodes may be about to stop (rule 8).
        let is_alone = !log.has_leader && refusal.connected.is_empty() && !self.rivals.holds_node();
        let is_outvoted = 2 * self.refusals.of_identity.len() > refusal.peers;
        fenced_if(is_alone && is_outvoted && self.has_waited(LISTENING, now))
    }

    /// There is only one committed log. So one peer is enough if it has committed at least as much as this node, and
    /// this node is a member as far as it knows.
    fn refused_as_member(&mut self, refusal: &Refusal<'_>, log: &Log<'_>, now: Micros) -> Consequence {
        let is_member = self.is_member(log);
        match refusal.severity {
            Severity::Replaced(index) if is_member && log.commit <= index => {
                let is_here = ["", self.settings.announced()].contains(&refusal.card.stored.as_str());
                if is_here || planted!("replaced-machine-starts-over") {
                    Consequence::Replaced
                } else {
                    Consequence::Superseded
                }
            }
            Severity::Retry | Severity::Identity | Severity::Replaced(_) => Consequence::None,
            Severity::Proof => Consequence::Fenced,
            Severity::Stranger(index) => {
                self.refusals.unknown_to.insert(refusal.card.node);
                let is_confirmed = log.was_removed && self.is_unknown_to_most(refusal.peers);
                let is_removed = (is_member && log.commit <= index) || is_confirmed;
                // The node may have been added again since. Then a leader makes contact, or more peers accept the node
                // than refuse it.
                let unknown_to = &self.refusals.unknown_to;
                let accepting = refusal.connected.iter().filter(|it| !unknown_to.contains(it)).count();
                let is_accepted = accepting > unknown_to.len() && !planted!("lagging-peer-halts-a-member");
                if is_removed && !log.has_leader && self.has_waited(refusal.patience, now) && !is_accepted {
                    Consequence::Removed
                } else {
                    Consequence::None
                }
            }
        }
    }

    fn is_listed(&self, refusal: &Refusal<'_>) -> bool {
        refusal.dialled.is_some_and(|address| self.settings.lists(refusal.card.node, address))
    }

    fn has_waited(&mut self, time: Micros, now: Micros) -> bool {
        now.saturating_sub(*self.refusals.doomed_since.get_or_insert(now)) >= time
    }

    /// Returns whether more than half of this member's `peers` say that it is not a member.
    pub(in crate::node) fn is_unknown_to_most(&self, peers: usize) -> bool {
        2 * self.refusals.unknown_to.len() > peers
    }

    /// Forgets the refusals of the peers for which `is_void` holds, because they have accepted this node or have left.
    pub(in crate::node) fn forget_refusals(&mut self, is_void: impl Fn(NodeId) -> bool) {
        let Refusals { of_identity, unknown_to, .. } = &mut self.refusals;
        for peers in [of_identity, unknown_to] {
            peers.retain(|it| !is_void(*it));
        }
    }

    /// Records that a leader is in contact with this node, which contradicts the peers that refuse it.
    pub(in crate::node) fn leader_found(&mut self) {
        self.refusals.doomed_since = None;
    }
}

const fn fenced_if(is_proved: bool) -> Consequence {
    if is_proved { Consequence::Fenced } else { Consequence::None }
}
