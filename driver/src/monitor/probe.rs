//! Whether a node is alive, and whether it is ready for clients and for the restart of the next node.

use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use quorate::gateway::Health;
use quorate::node::Phase;
use quorate::replica::{Outcome, Request};

use crate::disk::log_lane::SyncTimes;
use crate::handle::{Facts, Handle};
use crate::tls::TlsReloader;

/// How long the event loop has for an answer. Kubernetes gives a probe one second.
const ANSWER: Duration = Duration::from_millis(450);

/// Looks at a node from another thread.
#[derive(Debug)]
pub(crate) struct Probe {
    handle: Handle,
    pub(super) syncs: Arc<SyncTimes>,
    pub(super) tls_reloader: Weak<TlsReloader>,
    pub(super) directory: PathBuf,
    /// Whether the node has passed a barrier since its start.
    has_caught_up: AtomicBool,
}

/// One line of an answer.
#[derive(Debug)]
pub(crate) struct Check {
    pub(crate) is_ok: bool,
    text: String,
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

fn check(is_ok: bool, text: impl fmt::Display) -> Check {
    Check { is_ok, text: format!("{} {text}", if is_ok { "ok" } else { "not ok" }) }
}

impl Probe {
    pub(crate) fn new(
        handle: Handle,
        syncs: Arc<SyncTimes>,
        tls_reloader: Weak<TlsReloader>,
        directory: PathBuf,
    ) -> Self {
        Self { handle, syncs, tls_reloader, directory, has_caught_up: AtomicBool::new(false) }
    }

    /// `None` if the event loop does not answer in time.
    pub(crate) fn facts(&self) -> Option<Facts> {
        self.handle.status().wait_at_most(ANSWER)
    }

    /// Never depends on a leader or a disk, because a restart cures neither.
    pub(crate) fn liveness(facts: Option<&Facts>) -> Check {
        check(facts.is_some(), if facts.is_some() { "loop answers" } else { "loop does not answer" })
    }

    pub(crate) fn readiness(&self, facts: Option<&Facts>) -> Vec<Check> {
        let disk = match self.syncs.stalled() {
            _ if facts.is_some_and(|it| it.process.disk_full) => check(false, "disk full"),
            Some(time) => check(false, format!("disk a sync takes {} s", time.as_secs())),
            None => check(true, "disk"),
        };
        let Some(Facts { node, process, .. }) = facts else {
            return vec![check(false, "loop does not answer"), disk];
        };
        let (members, leader) = (&node.roster.configuration, node.raft.as_ref().and_then(|raft| raft.leader));
        let mut checks = vec![
            check(node.phase == Phase::Running, format!("phase {:?}", node.phase).to_lowercase()),
            check(members.members.contains_key(&node.id), format!("member {}", members.role(node.id))),
            match leader {
                _ if process.stranded => check(false, "leader reached by other nodes only"),
                Some(id) => check(true, format!("leader node {id}")),
                None => check(false, "leader none known"),
            },
            disk,
        ];
        if process.shard_table().is_some_and(quorate::shard::Table::has_left) {
            checks.push(check(false, "group has left the sharded cluster"));
        }
        let passes = || {
            matches!(self.handle.request(Request::Barrier).wait_at_most(ANSWER), Some(Outcome::Applied(_)))
        };
        if !self.has_caught_up.load(Ordering::Relaxed) && checks.iter().all(|check| check.is_ok) && passes() {
            self.has_caught_up.store(true, Ordering::Relaxed);
        }
        checks.push(match node.raft.as_ref().map_or(0, |raft| raft.commit.saturating_sub(raft.applied)) {
            _ if self.has_caught_up.load(Ordering::Relaxed) && !process.loading => check(true, "caught-up"),
            0 => check(false, "caught-up not confirmed by a leader"),
            behind => check(false, format!("caught-up {behind} entries behind")),
        });
        // All nodes share such a refusal. If all were taken out of service, nobody could read or delete.
        checks.push(match Health::of(node, process).refusal {
            Some((_, why)) => Check { is_ok: true, text: format!("warning writes are refused: {why}") },
            None => check(true, "writes are accepted"),
        });
        checks
    }
}
