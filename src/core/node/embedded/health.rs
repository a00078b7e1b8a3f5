//! The health of an embedded node: the decisions of `node/health/`, together with the age of the state.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use super::local::INTERVAL;
use super::{Embedded, Stage};
use crate::codec::vitals::DoorPort;
use crate::node::health::DoorDirectory;
use crate::node::lifecycle::upgrade;
use crate::node::metrics::{self, Page};
use crate::node::options::Advice;
use crate::node::{Diagnosis, Event, Vitals};
use crate::raft::{LogIndex, NodeId, Version};
use crate::replica::{Catalog, StateMachine};
use crate::time::{Micros, Millis};

/// The number of reports in a row that must show trouble in the cluster before it counts as lasting.
const LASTING: u32 = 2;

/// Schedules the node's health reports.
#[derive(Debug, Default)]
pub(super) struct Pulse {
    next_at: Micros,
    /// The number of reports since the cluster was last without trouble.
    troubled: u32,
    /// The version that the node had applied at the last look.
    version: Version,
}

impl Pulse {
    /// Makes the next step report, because the node's readiness has changed.
    pub(super) const fn hasten(&mut self) {
        self.next_at = 0;
    }

    /// Makes the next step report if the applied `version` is new, because an upgrade may wait for that report.
    pub(super) fn follow_version(&mut self, version: Version) {
        if core::mem::replace(&mut self.version, version) != version {
            self.hasten();
        }
    }
}

/// What a [door](crate::remote::Door) must know about its node. See [`Embedded::standing`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Standing {
    pub(crate) cluster: Option<u128>,
    pub(crate) has_leader: bool,
    pub(crate) version: Version,
    pub(crate) applied: LogIndex,
    /// The reason why calls would wait for long, although the node knows a leader.
    pub(crate) hindrance: Option<&'static str>,
}

/// The condition of one node. Its `Display` is the text for a readiness probe: `ready` or `not ready: WHY`, and a line
/// for each warning.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// The reason why the node should get no requests, or `None` if it [is ready](Self::is_ready).
    pub not_ready: Option<String>,
    /// The highest version among the migrations that the node's database has run.
    #[doc(hidden)]
    pub migration: Option<String>,
    /// The reason why the node must keep running, or `None` if it [can stop](Self::can_stop).
    pub needed: Option<String>,
    /// The number of entries that this node knows to be committed, and has not applied.
    pub lag: u64,
    /// An upper bound on how stale the state is. It has every write that was acknowledged this long ago. A healthy node
    /// stays within about a second. `None` until the node has caught up for the first time.
    pub age: Option<Duration>,
    /// The time since this node has heard from a leader, or has been the leader. `None` if it has known no leader.
    pub last_contact: Option<Duration>,
    /// The number of snapshots that could not be saved or installed since the start.
    pub failed_snapshots: u64,
    /// Whether a peer's state differs from this node's, or its replay has given other results than before.
    pub has_diverged: bool,
    /// A sentence for each lasting problem that needs an operator, such as a member that is down or has a full disk.
    /// Warnings do not make a node unready.
    pub warnings: Vec<String>,
}

impl Health {
    /// Returns whether the node is a member that reaches a leader, has caught up, and has a working disk and state. A node that
    /// joins or repairs itself must also have its vote, so a rolling restart may go on to the next node.
    pub const fn is_ready(&self) -> bool {
        self.not_ready.is_none()
    }

    /// Returns whether the cluster keeps its majority without this node: enough other voters are ready, and reach each
    /// other. That is never so in a cluster of one or two voters, and always for a learner.
    ///
    /// A rolling restart asks this before it stops each node, one node at a time. The answer rests on reports that the
    /// members send once a second, so a voter that has lost its power may count for another three seconds.
    ///
    /// The answer is also `false` while the node [has diverged](Self::has_diverged), so that a build with other results
    /// reaches no further node. To replace that build, stop its node as soon as the other voters are ready.
    pub const fn can_stop(&self) -> bool {
        self.needed.is_none()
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

/// Returns the warning about a time that is `error_ms` ahead of the clocks.
fn describe_time_error(error_ms: Millis, advice: Advice) -> String {
    let error = match error_ms.saturating_add(500) / 1_000 {
        seconds @ ..7_200 => format!("{seconds} s"),
        seconds @ ..172_800 => format!("{} hours", (seconds + 1_800) / 3_600),
        seconds => format!("{} days", (seconds + 43_200) / 86_400),
    };
    format!(
        "the cluster's time is {error} ahead of the voters' clocks, which were set back, and runs slowly until they catch up; if \
         the clocks are right, {} to set that time back",
        advice.step("align-time --yes", "Handle::align_time")
    )
}

impl<S: StateMachine, T> Embedded<S, T> {
    /// Returns what a [door](crate::remote::Door) must know about this node. This is cheap enough for every step.
    pub fn standing(&self) -> Standing {
        Standing {
            cluster: self.node.situation.identity.and_then(|it| it.cluster),
            // The door then sends its clients to other nodes.
            has_leader: self.node.leader().is_some()
                && !self.node.scene().is_doubted()
                && !self.migrating.has_failed(),
            version: self.node.version(),
            applied: self.applied(),
            hindrance: self.hindrance(),
        }
    }

    /// Tells the other members that this node has a door at `port`.
    pub(crate) fn publish_door(&mut self, port: DoorPort) {
        self.node.watch.add_door(self.node.situation.id(), port);
        self.pulse.hasten();
    }

    /// Returns the doors of all members, unless they are as in the `known` directory. This is cheap enough for every step.
    pub(crate) fn new_door_directory(&self, known: Option<&DoorDirectory>) -> Option<DoorDirectory> {
        let node = &self.node;
        DoorDirectory::if_new(node.situation.id(), (node.network.roster(), node.watch.doors()), known)
    }

    /// Returns a connected member whose build supports more than this node's, and what that build supports.
    pub(crate) fn newer_member(&self) -> Option<(NodeId, Version)> {
        upgrade::newer_member(self.node.scene())
    }

    /// Words the advice in all further messages for a reader with these means.
    pub(crate) fn advise(&mut self, advice: Advice) {
        self.node.situation.options.advice = advice;
        self.node.belonging.advise(advice);
    }

    fn hindrance(&self) -> Option<&'static str> {
        let replica = self.node.replica().filter(|_| self.node.leader().is_some())?;
        let is_behind = |at: Micros| self.now.mono - at > 2 * INTERVAL && replica.raft().receives_snapshot();
        if replica.has_stopped_writes() {
            // No other node would do better, and this node's refusal gives the reason.
            None
        } else if replica.blockage().is_some() {
            Some("an entry of the log panics at the node; its health says what to do")
        } else if self.migrating.has_failed() {
            Some("a migration of the node's build has failed; its health says why")
        } else if replica.stall().or(replica.query_stall()).is_some() {
            Some("the node's state is held up by a slow command, query or inspection")
        } else if replica.raft().disk_stall().is_some() {
            Some("the node's disk hangs")
        } else {
            self.local.confirmed_at().is_none_or(is_behind).then_some("the node has not caught up yet")
        }
    }

    /// Returns the node's condition as of its last step.
    pub fn health(&self) -> Health {
        let (node, since) = (&self.node, |at| Duration::from_micros(self.now.mono.saturating_sub(at)));
        let advice = node.situation.options.advice;
        let moved = node.belonging.outdated_address(node.scene()).map(|at| {
            let moving = advice.moving(node.situation.id());
            format!("the cluster knows this node at {at:?}; if it has moved, and the leader does not store that, {moving}")
        });
        let repair = node
            .belonging
            .led_repair(node.scene())
            .map(|it| format!("node {} is being repaired: {}", it.node, it.stage));
        let plain = self.accepts_plain_peers.then(|| super::plain::WARNING.into());
        let upgrade = upgrade::due_upgrade(node.scene()).map(|it| {
            let upgrading = advice.upgrading();
            format!("all members support version {it}; once you need no way back to the earlier build, {upgrading}")
        });
        let time = node
            .replica()
            .and_then(|it| it.time_error(self.now.wall))
            .map(|it| describe_time_error(it, advice));
        let status = node.status_without_state();
        let diagnosis = Diagnosis::new(&status, node.reports(), node.files.looks_full(node.scene()));
        let of_cluster = if self.pulse.troubled >= LASTING { diagnosis.warnings() } else { Vec::new() };
        let difference = node.divergence.differences(node.scene()).next();
        Health {
            not_ready: self.why_not_ready(),
            migration: node.files.database_condition().and_then(|it| Some(it.migration.clone()?.1)),
            needed: diagnosis
                .why_needed()
                .or_else(|| difference.as_ref().map(|it| format!("this node {it}"))),
            lag: node.replica().map_or(0, |it| it.status().commit.saturating_sub(self.applied())),
            age: self.local.confirmed_at().map(since),
            last_contact: self.contact_at.map(since),
            failed_snapshots: node.out.counters.snapshots_failed,
            has_diverged: difference.is_some(),
            warnings: node
                .warnings()
                .into_iter()
                .chain(moved)
                .chain(repair)
                .chain(plain)
                .chain(upgrade)
                .chain(time)
                .chain(self.migrating.warning())
                .chain(self.key_warning())
                .chain(of_cluster)
                .collect(),
        }
    }

    pub(crate) fn why_not_ready(&self) -> Option<String> {
        // Every node must work off a long migration. Its readers are served from the last commit meanwhile.
        let until = self.node.replica().and_then(|it| it.applying_since()).unwrap_or(self.now.mono);
        // A member of a group sends no regular barriers, because those would keep the group awake.
        let is_stale = |at: u64| {
            !self.node.options().is_hosted()
                && until.saturating_sub(at) > self.call_timeout.saturating_add(INTERVAL)
        };
        match self.stage {
            Stage::Serving => {
                self.node.why_not_ready().or_else(|| self.migrating.obstacle().map(String::from)).or_else(
                    || {
                        self.local
                            .confirmed_at()
                            .is_none_or(is_stale)
                            .then(|| "it has not caught up with the leader".into())
                    },
                )
            }
            Stage::Leaving => Some("it leaves its cluster".into()),
            Stage::Finishing(_) | Stage::Stopping | Stage::Ended => Some("it stops".into()),
        }
    }

    #[inline]
    pub(super) fn wake_for_pulse(&self) -> Option<Micros> {
        let delay = if self.pulse.next_at == 0 { 0 } else { self.node.round_delay() };
        (self.node.is_running() && !self.is_lockstep()).then_some(self.pulse.next_at.saturating_add(delay))
    }

    /// Lets the node send its health report.
    #[cold]
    pub(super) fn take_pulse(&mut self) {
        let (node, status) = (&self.node, self.node.status_without_state());
        let is_well = Diagnosis::new(&status, node.reports(), node.files.looks_full(node.scene()))
            .warnings()
            .is_empty();
        let is_regular = self.pulse.next_at > 0;
        self.pulse.troubled = if is_well { 0 } else { self.pulse.troubled.saturating_add(is_regular.into()) };
        self.pulse.next_at = self.now.mono.saturating_add(INTERVAL);
        let own = Vitals {
            is_unready: self.why_not_ready().is_some(),
            lacks_space: self.lacks_space,
            ..Vitals::default()
        };
        self.events.push(Event::Vitals(own.into()));
    }

    /// Returns each reason for which a write may fail here, and whether it holds.
    fn refusals(&self) -> [(&'static str, bool); 7] {
        let node = &self.node;
        let refuses_growth =
            node.replica().is_some_and(|it| !it.catalog().get(Catalog::LACKS_SPACE).is_empty());
        [
            ("no-leader", node.leader().is_none()),
            ("disk-full", node.gauges().is_disk_full() || refuses_growth),
            ("not-migrated", self.migrating.refuses_any()),
            ("doubted", node.scene().is_doubted()),
            ("split", node.divergence.is_split()),
            ("entry-panics", node.replica().is_some_and(|it| it.has_stopped_writes())),
            ("keys-full", self.refuses_keys()),
        ]
    }

    pub(crate) fn data_bytes(&self) -> u64 {
        let bytes = self.node.replica().map_or(0, |it| it.usage().bytes.unwrap_or(it.raft().snapshot_len()));
        self.node.files.database_condition().and_then(|it| it.bytes).unwrap_or(bytes)
    }

    /// Returns the node's metrics in the text format of Prometheus, under the names that the server uses. Pass the
    /// result of [`health`](Self::health).
    pub fn metrics(&self, health: &Health) -> String {
        let (node, mut page) = (&self.node, Page::default());
        let mut vitals = Vitals {
            repair: node
                .rejoining
                .own_repair(&node.situation)
                .or_else(|| node.belonging.led_repair(node.scene())),
            ..Vitals::default()
        };
        node.files.report_scrubs(&mut vitals, &node.out.counters, &node.situation);
        page.ready(health.is_ready());
        page.node(&node.status(), &vitals, node.files.looks_full(node.scene()));
        page.refusals(self.refusals().map(|(reason, holds)| (reason, holds.into())));
        let condition = node.files.database_condition();
        page.one(
            "quorate_data_bytes",
            "The size of the state or the database, or of its last snapshot.",
            self.data_bytes(),
        );
        if let Some((count, version)) = condition.and_then(|it| it.migration.as_ref()) {
            let help = "The number of migrations that have run. The label is their highest version.";
            page.by("quorate_migrations", help, "last", [(version, *count)]);
        }
        self.add_key_metrics(&mut page);
        page.family("quorate_call_duration_seconds", "The time from a call at this node to its result.");
        page.calls(self.clerk.meter.iter().flat_map(|it| it.used()));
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
