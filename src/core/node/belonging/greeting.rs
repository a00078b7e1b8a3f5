//! Decides whether to accept a peer, from its handshake and from what this node knows.
//!
//! | the peer has | result |
//! | --- | --- |
//! | another name | rejected, without any consequence |
//! | dialled another node's id | rejected, so that it keeps its link to this node |
//! | another cluster id | rejected, with a message that names both clusters (`storage_rows` 18) |
//! | a node id that this node knows with another disk id | rejected, with instructions (`storage_rows` 19) |
//! | another list of founders, before the cluster is formed | rejected |
//! | lost its data, while this node is an empty founder | rejected, so that the two found no new cluster |
//! | an unknown node id or disk id, but this cluster's id and a log that is not behind this node's | accepted, but its votes and acknowledgements are ignored |
//! | a cluster id, while this node's directory is empty | accepted, unless the node means another cluster |
//! | a node id that is not a member | rejected; it may be added later |
//!
//! Each rejection has a severity, which tells the rejected node whether to halt (`refusals.rs`). A removed node may
//! still be running, and its rejections about membership never halt a node.
//!
//! This file does not detect disks that were rolled back. Each node checks that for its own disk, in
//! `guards/promises.rs`.

use alloc::format;
use alloc::string::String;

use super::choice::has_same_name;
use super::standing::Standing;
use crate::codec::card::Card;
use crate::codec::peer::{Facts, Severity};
use crate::raft::{DiskId, LogIndex, NodeId};

/// What this node's log says about a peer.
#[derive(Debug)]
pub(in crate::node) struct Known {
    /// This node's commit index.
    pub(in crate::node) commit: LogIndex,
    /// Whether this node is the leader or follows a leader. If so, its commit index is close to current.
    pub(in crate::node) has_leader: bool,
    /// Whether a rejection by this node may halt the peer. `false` if this node was removed and may have missed
    /// later additions, or if its directory may have been rolled back to a time before the peer was added.
    pub(in crate::node) is_authoritative: bool,
    /// The peer's membership: `None` if it is not a member, `Some(None)` if it is a member whose disk id is not
    /// known yet, and otherwise its known disk id.
    pub(in crate::node) member: Option<Option<DiskId>>,
}

/// The rejection of a peer: a message for the operator, and a severity that tells the peer whether to retry or
/// to halt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::node) struct Rejection {
    pub(in crate::node) text: String,
    pub(in crate::node) severity: Severity,
}

/// This is only ever true under a planted bug, which has to pass both checks.
fn welcomes_others() -> bool {
    planted!("other-cluster-is-welcome")
}

fn reject(severity: Severity, text: String) -> Result<(), Rejection> {
    Err(Rejection { text, severity })
}

impl Standing {
    /// Checks that the sender of `card` has reached the node and the cluster that it means. Nothing else that it says
    /// counts before this check has passed.
    pub(in crate::node) fn check_card(&self, card: &Card, has_leader: bool) -> Result<(), Rejection> {
        let (settings, id, own) = (&self.settings, card.node, self.settings.id);
        if !has_same_name(settings, &card.name) {
            let text = format!(
                "node {id} belongs to the cluster {:?}, and node {own} to the cluster {:?}, so they stay apart; check the \
                 lists of peers, and the names in {}",
                card.name,
                settings.name,
                settings.advice.naming()
            );
            return reject(Severity::Retry, text);
        }
        if let Some((wanted, _)) = card.dialled.as_ref().filter(|it| it.0 != own) {
            return reject(Severity::Retry, format!("the address of node {wanted} belongs to node {own}"));
        }
        match (self.cluster, card.cluster.or(card.seeks)) {
            _ if welcomes_others() => {}
            (Some(ours), Some(theirs)) if ours != theirs => {
                // Neither node can tell which of the two is in the wrong place. Only a cluster with a leader may
                // suggest that it is the other (rule 5).
                let may_halt = card.cluster.is_some() && has_leader;
                let text = format!(
                    "node {id} belongs to cluster {theirs:032x}, node {own} to cluster {ours:032x}: the data directory \
                     or the address of one of them is another cluster's; start each with its own"
                );
                return reject(
                    if may_halt && id != own { Severity::Identity } else { Severity::Retry },
                    text,
                );
            }
            (None, _) if card.cluster.is_some_and(|it| !self.tolerates(it)) => {
                let text =
                    format!("the files or the peers of node {own} belong to another cluster than node {id}");
                return reject(Severity::Retry, text);
            }
            _ => {}
        }
        if id == own {
            let text = format!("node id {id} is used twice: give each node its own {}", settings.advice.id());
            return reject(Severity::Retry, text);
        }
        Ok(())
    }

    /// Checks the `facts` of a peer against the membership. `applies` says whether the peer asks to be replaced.
    pub(in crate::node) fn check_peer(
        &self,
        known: &Known,
        facts: &Facts,
        applies: bool,
    ) -> Result<(), Rejection> {
        if welcomes_others() && facts.cluster.is_some() && facts.cluster != self.cluster {
            return Ok(());
        }
        let of_members = |severity| if known.is_authoritative { severity } else { Severity::Retry };
        let (id, own, advice) = (facts.node, self.settings.id, self.settings.advice);
        // An unknown peer of this cluster whose log is not behind ours may have been added by an entry that we have
        // not received yet. Accept such a peer, because it may be the new leader. Its replies are ignored until our
        // configuration lists it with its disk id.
        //
        // An empty node accepts any member. That member may bring the news that this node was added, or that it is a
        // member already and has lost its directory.
        let is_joining = self.founding.is_joining();
        let is_open = self.cluster.is_none() && (is_joining || !planted!("founder-hears-only-founders"));
        let is_of_cluster = facts.cluster.is_some() && (facts.cluster == self.cluster || is_open);
        // While we have a leader, our commit index is current, so the peer's log must reach beyond it to count as
        // newer. A peer whose log ends exactly at our commit index is usually a removed node that has received its
        // own removal and keeps dialling.
        let may_be_newer = is_of_cluster && facts.last >= known.commit + u64::from(known.has_leader);
        let Some(disk) = known.member else {
            if may_be_newer {
                return Ok(());
            }
            let adding = advice.adding(id);
            let text = format!(
                "node {id} is not a member of this cluster as node {own} knows it; unless it joins by itself, to add it: {adding}"
            );
            return reject(of_members(Severity::Stranger(known.commit)), text);
        };
        if let Some(disk) = disk.filter(|it| *it != facts.disk && !planted!("wiped-disk-is-welcome")) {
            if may_be_newer && known.commit > 0 {
                return Ok(());
            }
            return reject(
                // With nothing committed yet, we know the peer's disk id only from its earlier handshake. Send the
                // weaker `Identity`, which halts the peer only if a majority of its peers agree.
                if known.commit > 0 {
                    of_members(Severity::Replaced(known.commit))
                } else {
                    Severity::Identity
                },
                format!(
                    "node {id} is known with disk {disk}, this directory has disk {}: its data was lost or replaced; {}",
                    facts.disk,
                    self.remedy_for_loss(id)
                ),
            );
        }
        if self.cluster.is_none() && facts.cluster.is_none() {
            self.check_founder(facts, applies)
        } else {
            Ok(())
        }
    }

    /// Says what to do for node `id`, which has lost its data. Removing a node would undo its self-repair.
    fn remedy_for_loss(&self, id: NodeId) -> String {
        let settings = &self.settings;
        if settings.repairs {
            return "it repairs itself, which needs no command; if it has self-repair off, turn that on"
                .into();
        }
        format!(
            "unless its log says that it repairs itself, restore its directory (the original, never an older copy), or \
             remove node {id} and add it again with its new disk: {}",
            settings.advice.replace_and_start(id)
        )
    }

    /// Checks that another empty node is one with which this node may found (rule 4).
    fn check_founder(&self, facts: &Facts, applies: bool) -> Result<(), Rejection> {
        let (id, own, advice) = (facts.node, self.settings.id, self.settings.advice);
        let text = if applies && !self.founding.is_joining() {
            format!(
                "node {id} has lost its data and waits for its old cluster, so no new cluster is founded; if that \
                 cluster has no majority left, stop all nodes and {}",
                advice.recover("run 'quorate recover'")
            )
        } else if facts.founders == self.founding.hash() {
            return Ok(());
        } else if facts.founders == !self.founding.hash() {
            // A founder inverts its hash when it gives up founding.
            format!(
                "node {id} and node {own} do not found a cluster, because one of them waits to join an \
                 existing cluster; see its log"
            )
        } else {
            format!(
                "node {id} and node {own} were started with different lists of peers; use the same list for both"
            )
        };
        reject(Severity::Retry, text)
    }
}

#[cfg(test)]
mod tests;
