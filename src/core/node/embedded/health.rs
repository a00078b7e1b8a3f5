//! Says whether an embedded node should get requests, and why not.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use super::local::INTERVAL;
use super::{Embedded, Stage};
use crate::node::belonging::Lack;
use crate::node::metrics::{self, Page};
use crate::node::{Phase, Vitals};
use crate::replica::StateMachine;

/// The condition of one node. Its `Display` is the text for a readiness probe: `ready` or `not ready: WHY`, and a line
/// for each warning.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// The reason why the node should get no requests, or `None` if it [is ready](Self::is_ready).
    pub not_ready: Option<String>,
    /// The number of entries that this node knows to be committed, and has not applied.
    pub lag: u64,
    /// An upper bound on how stale the state is. It has every write that was acknowledged this long ago. A healthy node
    /// stays within about a second. `None` until the node has caught up for the first time.
    pub age: Option<Duration>,
    /// The time since this node has heard from a leader, or has been the leader. `None` if it has known no leader.
    pub last_contact: Option<Duration>,
    /// The number of snapshots that could not be saved or installed since the start.
    pub failed_snapshots: u64,
    /// Whether a peer's state or replies differ from this node's, or its replay has given other results than before.
    pub has_diverged: bool,
    /// A sentence for each lasting problem that needs an operator. Warnings do not make a node unready.
    pub warnings: Vec<String>,
}

impl Health {
    /// Returns whether the node is a member that reaches a leader, has caught up, and has a working disk. A node that
    /// joins or repairs itself must also have its vote, so a rolling restart may go on to the next node.
    pub const fn is_ready(&self) -> bool {
        self.not_ready.is_none()
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.not_ready {
            Some(why) => write!(f, "not ready: {why}")?,
            None => f.write_str("ready")?,
        }
        self.warnings.iter().try_for_each(|text| write!(f, "\nwarning: {text}"))
    }
}

impl<S: StateMachine, T> Embedded<S, T> {
    /// Returns the node's condition as of its last step.
    pub fn health(&self) -> Health {
        let (node, since) = (&self.node, |at| Duration::from_micros(self.now.mono.saturating_sub(at)));
        let moved = node.outdated_address().map(|at| format!("the cluster knows this node at {at:?}; if it has moved, and the leader does not store that, call \
                 Handle::change_members with MemberChange::Readdress"));
        let repair = node.led_repair().map(|it| format!("node {} is being repaired: {}", it.node, it.stage));
        Health {
            not_ready: self.why_not_ready(),
            lag: node.replica().map_or(0, |it| it.status().commit.saturating_sub(self.applied())),
            age: self.local.confirmed_at.map(since),
            last_contact: self.contact_at.map(since),
            failed_snapshots: node.counters.snapshots_failed,
            has_diverged: node.differences().next().is_some(),
            warnings: node.warnings().into_iter().chain(moved).chain(repair).collect(),
        }
    }

    fn why_not_ready(&self) -> Option<String> {
        let (node, id) = (&self.node, self.node.config.raft.id);
        if self.stage == Stage::Serving && !node.is_recovering() {
            if let Some(repair) = node.own_repair() {
                let (stage, obstacle) = (repair.stage, node.obstacle());
                return Some(format!(
                    "it has lost its data, and needs a majority without it: {stage}; {obstacle}"
                ));
            }
            let is_firm = node.belonging.enrolment.wish.is_firm();
            match node.lack() {
                Some(Lack::Address) => return Some(format!("it has moved: {}", node.obstacle())),
                Some(Lack::Membership | Lack::Role) if is_firm => {
                    return Some(format!("it joins its cluster: {}", node.obstacle()));
                }
                _ if node.replica().is_none() && node.founding().is_joining() => {
                    return Some(format!("it waits until a cluster adds it: {}", node.obstacle()));
                }
                Some(Lack::Membership | Lack::Role) | None => {}
            }
        }
        let is_stale = |at: u64| self.now.mono - at > self.call_timeout.saturating_add(INTERVAL);
        Some(String::from(match node.phase {
            _ if self.stage == Stage::Leaving => "it leaves its cluster",
            _ if self.stage != Stage::Serving => "it stops",
            Phase::Stopping | Phase::Halted => "it stops",
            Phase::Recovering => "it reads its directory",
            Phase::Forming => {
                "it waits until all founders run at their listed addresses with the same name, and no older cluster calls it"
            }
            Phase::Running if node.is_outsider() => "it is not a member, as far as it knows",
            Phase::Running if node.is_stranded() => "only other nodes reach the leader",
            Phase::Running if node.search.is_some() => {
                "it reaches no leader; are more than half of the members up?"
            }
            Phase::Running if node.looks_full() => "its disk is full",
            Phase::Running if node.database_stall().is_some() => "its database has stalled",
            Phase::Running if self.local.confirmed_at.is_none_or(is_stale) => {
                "it has not caught up with the leader"
            }
            Phase::Running if node.replica().is_some_and(|it| it.recheck.awaited_state().is_some()) => {
                "it compares its state with that from before its restart"
            }
            Phase::Running if node.has_seat(id) => "it waits for its vote",
            Phase::Running => return None,
        }))
    }

    /// Returns the node's metrics in the text format of Prometheus, under the names that the server uses. Pass the
    /// result of [`health`](Self::health), in which a driver may have noted a stalled disk.
    pub fn metrics(&self, health: &Health) -> String {
        let (node, mut page) = (&self.node, Page::default());
        let mut vitals =
            Vitals { repair: node.own_repair().or_else(|| node.led_repair()), ..Vitals::default() };
        node.report_scrubs(&mut vitals);
        page.ready(health.is_ready());
        page.node(&node.status(), &vitals, node.looks_full());
        let reasons = [("no-leader", node.leader().is_none()), ("disk-full", node.is_disk_full())];
        page.refusals(reasons.map(|(reason, holds)| (reason, holds.into())));
        let bytes = node.replica().map_or(0, |it| it.usage().bytes.unwrap_or(it.raft().snapshot_len()));
        page.one("quorate_data_bytes", "The size of the state, or of its last snapshot.", bytes);
        for (name, help, time) in [
            (
                "quorate_state_age_seconds",
                "The state has every write that was acknowledged this long ago.",
                health.age,
            ),
            (
                "quorate_last_contact_seconds",
                "The time since this node has heard from a leader.",
                health.last_contact,
            ),
        ] {
            time.into_iter().for_each(|it| page.one(name, help, metrics::seconds(it.as_micros() as u64)));
        }
        page.text
    }
}
