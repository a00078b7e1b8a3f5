//! Notices a *rival*: a node with this cluster's name that belongs to another cluster (rule 8).
//!
//! Each restore makes a cluster with a new id. So a rival is left over from before a restore, or has restored a backup
//! too. Both clusters would take writes, and neither can tell which of them the operator means.
//!
//! A restored node therefore makes an *inquiry* before it first serves. It dials its listed peers, listens for calls,
//! and waits for as long as it hears a rival. Each node accepts connections before it dials. So of two restored nodes
//! that list and reach each other, at least one hears the other in time.
//!
//! A listed address that accepts connections and shows no card is a *suspect*, and holds the node too. It may be a rival
//! that is paused, reads its directory, has another credential, or is far away.
//!
//! A node that has served only warns of a rival, because a mistake elsewhere must not stop a cluster that is in use.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;

use super::choice::EVIDENCE_LASTS;
use crate::codec::card::Card;
use crate::raft::{MAX_MEMBERS, NodeId};
use crate::time::{Micros, earliest};

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Rival {
    address: String,
    until: Micros,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Inquiry {
    /// The listed addresses at which no dial has ended yet.
    unasked: BTreeSet<String>,
    /// The time until which each suspect counts, by its address.
    suspects: BTreeMap<String, Micros>,
    listens_until: Option<Micros>,
}

/// The rivals that a member has heard lately, and the inquiry of a restored node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(in crate::node) struct Rivals {
    heard: BTreeMap<NodeId, Rival>,
    inquiry: Option<Inquiry>,
}

impl Rivals {
    pub(super) fn begin_inquiry(&mut self, unasked: BTreeSet<String>, listens_until: Option<Micros>) {
        planted!("restored-node-asks-nobody" => return);
        self.inquiry = Some(Inquiry { unasked, suspects: BTreeMap::new(), listens_until });
        self.conclude();
    }

    /// Records the `card` of a node that has called, or has answered at the address `dialled`.
    pub(super) fn hear(&mut self, card: &Card, is_rival: bool, dialled: Option<&str>, now: Micros) {
        let address = dialled.unwrap_or(&card.address);
        self.acquit(address);
        if !is_rival {
            // A member of this cluster may have the same id as a rival.
            self.heard.retain(|id, it| (*id, it.address.as_str()) != (card.node, address));
        } else if self.heard.len() < MAX_MEMBERS || self.heard.contains_key(&card.node) {
            let rival = Rival { address: address.into(), until: now.saturating_add(EVIDENCE_LASTS) };
            self.heard.insert(card.node, rival);
        }
        match dialled {
            Some(address) => self.end_dial(address),
            None => self.conclude(),
        }
    }

    /// Records that something has accepted a connection at the listed `address`.
    pub(super) fn suspect(&mut self, address: &str, now: Micros) {
        if let Some(inquiry) = &mut self.inquiry {
            inquiry.suspects.insert(address.into(), now.saturating_add(EVIDENCE_LASTS));
        }
    }

    /// Records that the node at `address` has said who it is.
    pub(super) fn acquit(&mut self, address: &str) {
        if let Some(inquiry) = &mut self.inquiry {
            inquiry.suspects.remove(address);
        }
    }

    /// Records that a dial to `address` has ended. A rival that fails to answer once may only be restarting, so it
    /// still counts.
    pub(super) fn end_dial(&mut self, address: &str) {
        if let Some(inquiry) = &mut self.inquiry {
            inquiry.unasked.remove(address);
        }
        self.conclude();
    }

    pub(super) fn elapse(&mut self, now: Micros) {
        self.heard.retain(|_, it| it.until > now);
        if let Some(inquiry) = &mut self.inquiry {
            inquiry.listens_until.take_if(|at| *at <= now);
            inquiry.suspects.retain(|_, until| *until > now);
        }
        self.conclude();
    }

    fn conclude(&mut self) {
        let is_alone = self.heard.is_empty() || planted!("restored-node-serves-beside-a-rival");
        self.inquiry.take_if(|it| {
            is_alone && it.unasked.is_empty() && it.suspects.is_empty() && it.listens_until.is_none()
        });
    }

    /// Returns whether this restored node may not serve yet.
    pub(in crate::node) const fn holds_node(&self) -> bool {
        self.inquiry.is_some()
    }

    pub(in crate::node) fn is_any_heard(&self) -> bool {
        !self.heard.is_empty()
    }

    /// Returns the time at which the inquiry may end without further news.
    pub(super) fn wake_at(&self) -> Option<Micros> {
        let inquiry = self.inquiry.as_ref()?;
        let evidence = self.heard.values().map(|it| it.until).chain(inquiry.suspects.values().copied());
        earliest([inquiry.listens_until, evidence.min()])
    }

    /// Returns whether the inquiry still listens for calls.
    #[cfg(test)]
    pub(super) fn is_listening(&self) -> bool {
        self.inquiry.as_ref().is_some_and(|it| it.listens_until.is_some())
    }

    /// Says why this restored node does not serve yet, as a reason for a readiness probe.
    pub(in crate::node) fn why_held(&self) -> Option<String> {
        let inquiry = self.inquiry.as_ref()?;
        let suspect = inquiry.suspects.keys().next().filter(|_| inquiry.listens_until.is_none());
        Some(match (self.first(), suspect) {
            (Some(rival), _) => format!(
                "it was restored, and waits because {rival} runs another cluster with the same name. To keep that \
                 cluster, stop this node, move its data away, and start it again. To keep this node's data, stop every \
                 node of that cluster, move their data away, and start them again. If that cluster was restored later \
                 than this node, first restore this node again, so that fencing tokens keep growing"
            ),
            (None, Some(address)) => format!(
                "it was restored, and waits because its peer at {address:?} accepts connections without saying which \
                 cluster it runs. If that is a node from before the restore, stop it. Otherwise give it this node's \
                 build and credential"
            ),
            (None, None) => {
                "it was restored, and asks its listed peers whether they run another cluster".into()
            }
        })
    }

    /// Returns a warning about a rival, as the rest of a sentence that begins with this node.
    pub(in crate::node) fn warning(&self) -> Option<String> {
        let rival = self.first().filter(|_| self.inquiry.is_none())?;
        Some(format!(
            "has met {rival}, which runs another cluster with the same name, as after a restore. Writes to one \
             cluster do not reach the other. Decide which has the right data, stop the nodes of the other, and keep \
             their directories"
        ))
    }

    fn first(&self) -> Option<String> {
        self.heard.first_key_value().map(|(id, it)| format!("node {id} at {:?}", it.address))
    }
}
