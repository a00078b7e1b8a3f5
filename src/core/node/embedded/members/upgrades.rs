//! Ends the upgrade of a database only when every member has applied it.
//!
//! The entries before an upgrade follow the rules of the older version, under which each node may run the program's own
//! code. The program may change that code once its call has returned, so no member must have such an entry left to apply.
//! A database syncs when it applies an upgrade, so a restart does not apply those entries again either.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use crate::clerk::CallError;
use crate::codec::letter::{Order, Receipt};
use crate::node::embedded::{Action, Embedded};
use crate::raft::{NodeId, Version};
use crate::replica::{Outcome, RaiseRefused, Refused, StateMachine};
use crate::time::Micros;

/// A call whose `version` is in the log.
pub(super) struct OpenUpgrade<T> {
    pub(super) tag: T,
    pub(super) version: Version,
    /// Whether the version was in the log before this call.
    pub(super) is_repeated: bool,
    pub(super) deadline: Micros,
}

impl<S: StateMachine, T> Embedded<S, T> {
    /// Returns whether an upgrade waits for all members. Nodes in lockstep send no health reports.
    pub(crate) fn awaits_upgrades(&self) -> bool {
        self.node.situation.has_database && !self.is_lockstep()
    }

    /// Returns the version that all members must apply before `order` ends with `receipt`.
    pub(super) fn version_to_apply(&self, order: &Order, receipt: Receipt) -> Option<Version> {
        let (Order::Raise(wanted), true) = (order, self.awaits_upgrades()) else { return None };
        match receipt {
            Receipt::Raised(version) | Receipt::Refused(Refused::Raise(RaiseRefused::Newest(version))) => {
                Some(version)
            }
            // The leader refuses because of an absent member even if nothing is left to upgrade.
            Receipt::Refused(Refused::Raise(RaiseRefused::Absent(_))) => {
                Some(self.node.version()).filter(|it| it.covers(&self.node.can_do().common(*wanted)))
            }
            Receipt::Refused(_) | Receipt::Reconfigured(_) | Receipt::Transferred | Receipt::Undetermined => {
                None
            }
        }
    }

    /// Ends the calls whose version all members have applied, and those whose deadline is not after `now`.
    pub(super) fn end_upgrades(&mut self, now: Micros) {
        for open in core::mem::take(&mut self.members.upgrades) {
            let lagging = self.members_below(open.version);
            let result = match (lagging.is_empty(), open.is_repeated) {
                (true, false) => Ok(Outcome::Raised(open.version)),
                (true, true) => Err(CallError::Refused(Refused::Raise(RaiseRefused::Newest(open.version)))),
                (false, _) if open.deadline <= now => Err(CallError::UpgradeUnfinished(name(&lagging))),
                (false, _) => {
                    self.members.upgrades.push(open);
                    continue;
                }
            };
            self.early.push(Action::Done { tag: open.tag, result });
        }
    }

    /// Returns the members that are not known to have applied `version`.
    fn members_below(&self, version: Version) -> Vec<NodeId> {
        let (node, own) = (&self.node, self.node.situation.id());
        // Until this node has applied the upgrade, it may not know all members.
        let ids = node.network.roster().configuration.members.keys().copied().filter(|id| *id != own);
        let reported = |id| node.reports().vitals.get(&id).map(|it| Version::new(it.version, it.level));
        let others = ids.filter(|id| !reported(*id).is_some_and(|it| it.covers(&version)));
        others.chain((!node.version().covers(&version)).then_some(own)).collect()
    }
}

/// Returns, for example, `node 2 and node 3`.
fn name(members: &[NodeId]) -> String {
    Vec::from_iter(members.iter().map(|id| format!("node {id}"))).join(" and ")
}
