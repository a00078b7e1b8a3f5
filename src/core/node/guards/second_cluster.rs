//! Keeps a node that has lost its directory from founding a second cluster.
//!
//! An empty founder cannot tell its first start from a start after the loss of its disk. Only the old members know,
//! and they keep dialling it. The rule is therefore: **a node that a cluster calls as its member does not found
//! another.**
//!
//! 1. While its directory is empty, a node accepts the call of any member of any cluster (`handshake.rs`). If the
//!    caller knows this node's id with another disk, the node gives up founding.
//! 2. A sole founder needs nobody else, so it has usually founded before the first call. A node that repairs itself
//!    therefore listens for a while first. Any other founder is *on probation* for ten minutes. If a member of
//!    another cluster *claims* it in that time, it halts for good (`verdict.rs`).
//! 3. No wait covers every partition. So a node can be told never to found, and warns while it is not told so
//!    although its cluster has other members than the founders.
//!
//! A claim is a message of its own, because a handshake does not say whom the caller has wanted to reach. A
//! restored or recovered cluster starts from a snapshot, and so is never on probation.
//!
//! # What happens to a wiped founder that may found
//!
//! The old members call a missing member at least every two seconds, not counting the time that a connection
//! attempt takes to fail. What happens depends on when the first call arrives:
//!
//! | the first call arrives | the wiped founder | what is lost |
//! | --- | --- | --- |
//! | before it has founded | founds nothing, and is refused or repaired | nothing |
//! | within ten minutes after it has founded | halts with exit code 4, keeps its files, and halts at each later start | the writes that it has acknowledged until then are only in those files |
//! | later | goes on as a second cluster | each cluster lacks the writes of the other |
//!
//! A founder with `self-repair` listens for 2.5 seconds before it founds, so the first row applies unless the
//! network is partitioned. Without `self-repair`, a sole founder founds at once. It then serves an empty
//! state until the call arrives: reads miss the old data, and a lock can be granted twice.
//!
//! The third row also applies within the ten minutes if the new cluster has got other members, or if its node
//! has restarted after a write. The old members then log that they are refused, and halt if most of their
//! peers belong to the new cluster. `quorate status` reports two clusters if it reaches both.
//!
//! The calls end once the node has been removed. A removed founder that is started empty with its old
//! settings therefore founds a second cluster, which `member replace` reports.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use crate::codec::peer::{Facts, PeerMessage};
use crate::node::network::links::{LONGEST_PAUSE, Stage};
use crate::node::{Actions, LinkId, Node};
use crate::raft::{Configuration, EntryKind, NodeId, Recovered};
use crate::replica::StateMachine;
use crate::storage::{ClusterId, FileName};
use crate::time::Micros;

/// The time for which an empty founder that repairs itself waits for a call of its old cluster.
const LISTENING: Micros = LONGEST_PAUSE + 500_000;

/// The time for which a new cluster yields to an older one. It is limited, so that a wrong address in another
/// cluster cannot stop a cluster that is in use.
const PROBATION: Micros = 600_000_000;

/// The lowest link level of a build that sends claims.
const SENDS_CLAIMS: u16 = 5;

/// What protects this node from founding a second cluster.
#[derive(Debug, Default)]
pub(in crate::node) struct Caution {
    /// The time before which this founder does not found.
    pub(in crate::node) listens_until: Option<Micros>,
    probation_until: Micros,
    /// The members with which the cluster on probation was founded. The settings may have changed since.
    first_members: Vec<NodeId>,
    has_warned: bool,
}

impl<S: StateMachine> Node<S> {
    /// Decides whether and when this node may found, after it has found its directory empty.
    pub(in crate::node) fn restrain_founding(&mut self, out: &mut Actions<S>) {
        if self.founding.is_joining() {
            return;
        }
        if !self.options.may_found {
            self.founding.wait_to_be_added();
            out.warn(format!(
                "the directory is empty, so this node waits until a cluster adds or replaces it; only for the first \
                 start of a new cluster, use {}",
                self.options.advice.may_found(true)
            ));
        } else if self.options.repairs_itself && !planted!("repairing-founder-does-not-listen") {
            self.caution.listens_until = Some(self.now.mono.saturating_add(LISTENING));
        }
    }

    /// Puts this node on probation if `recovered` is the log of a new cluster that has no command yet.
    pub(in crate::node) fn begin_probation(&mut self, recovered: &Recovered) {
        let count = |kind| recovered.entries.iter().filter(|entry| entry.kind == kind).count();
        if let Some(first) = recovered.entries.iter().next().filter(|it| it.id.index == 1)
            && recovered.snapshot.is_none()
            && (count(EntryKind::Configuration), count(EntryKind::Command)) == (1, 0)
            && let Ok(Configuration { members, .. }) = Configuration::from_cbor(&first.data)
            && members.contains_key(&self.config.raft.id)
        {
            self.caution.first_members = members.into_keys().collect();
            self.caution.probation_until = self.now.mono.saturating_add(PROBATION);
        }
    }

    /// Returns whether a claim by node `caller` of `cluster` would halt this node.
    ///
    /// A caller with the id of one of this node's own members is more likely a member with the wrong directory. And
    /// an operator who has changed the membership has accepted the new cluster.
    fn yields_to(&self, caller: NodeId, cluster: Option<ClusterId>) -> bool {
        let (members, own) = (&self.roster.configuration.members, self.identity.and_then(|it| it.cluster));
        self.now.mono < self.caution.probation_until
            && cluster.is_some_and(|it| Some(it) != own)
            && !members.contains_key(&caller)
            && members.keys().eq(&self.caution.first_members)
            && !planted!("claimed-founder-goes-on")
    }

    /// Handles the `Hello` of a node that this node has to reject, and whose build has the given `link_level`.
    /// Returns whether the caller may claim this node, so that the rejection must not count against it.
    pub(in crate::node) fn await_claim(
        &mut self,
        link: LinkId,
        facts: &Facts,
        link_level: u16,
        out: &mut Actions<S>,
    ) -> bool {
        let is_awaited = self.yields_to(facts.node, facts.cluster) && self.links.await_witness(link, facts);
        if is_awaited && link_level < SENDS_CLAIMS {
            self.condemn(FileName::Claimed { by: facts.node.0 }, out);
        }
        is_awaited
    }

    /// Tells the node that has rejected this node's call on `link` that it is a member of this node's cluster.
    pub(in crate::node) fn claim_member(&mut self, link: LinkId, link_level: u16, out: &mut Actions<S>) {
        let Some(Stage::Dialled { peer, is_disputed: false, .. }) = self.links.stage(link) else { return };
        let is_missed =
            self.roster.configuration.members.contains_key(&peer) && self.links.link_of(peer).is_none();
        if let Some(cluster) =
            self.identity.and_then(|it| it.cluster).filter(|_| is_missed && link_level >= SENDS_CLAIMS)
        {
            self.send_on(link, &PeerMessage::Claim { node: peer, cluster }, out);
        }
    }

    /// Handles the statement of `caller` that it has dialled this address to reach the member `node` of `cluster`.
    pub(in crate::node) fn claimed(
        &mut self,
        caller: NodeId,
        node: NodeId,
        cluster: ClusterId,
        out: &mut Actions<S>,
    ) {
        if node == self.config.raft.id && self.yields_to(caller, Some(cluster)) {
            self.condemn(FileName::Claimed { by: caller.0 }, out);
        }
    }

    /// If this node's settings could found a cluster without some of its present members, says so as the rest of a
    /// sentence that begins with this node.
    pub(in crate::node) fn founding_risk(&self) -> Option<String> {
        let (founders, members) = (&self.config.founders, &self.roster.configuration.members);
        let others: Vec<_> =
            members.keys().filter(|id| !founders.contains_key(id)).map(NodeId::to_string).collect();
        let may_found = self.options.may_found && founders.contains_key(&self.config.raft.id);
        (may_found && !others.is_empty()).then(|| {
            format!(
                "could found a second cluster without node {} if it loses its directory; restart it with {}",
                others.join(", "),
                self.options.advice.may_found(false)
            )
        })
    }

    /// Logs the [risk](Self::founding_risk) of founding a second cluster, once in the life of the process.
    pub(in crate::node) fn warn_of_founding(&mut self, out: &mut Actions<S>) {
        if !self.caution.has_warned
            && let Some(risk) = self.founding_risk()
        {
            self.caution.has_warned = true;
            out.warn(format!("this node {risk}"));
        }
    }
}
