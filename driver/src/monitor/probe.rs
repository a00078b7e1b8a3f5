//! The liveness and readiness checks of a node. A node is ready if it can serve clients, and if a rolling
//! restart may proceed to the next node.

use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use quorate::gateway::Health;
use quorate::node::Phase;
use quorate::replica::{Outcome, Request};

use crate::acl_file::AclReloader;
use crate::handle::{Facts, Handle};
use crate::tls::TlsReloader;
use quorate_files::internal::log_lane::SyncTimes;

/// How long a probe waits for the event loop to respond. Kubernetes times a probe out after one second, and a
/// readiness check may wait twice.
const ANSWER: Duration = Duration::from_millis(450);

/// Checks the health of a node from another thread.
#[derive(Debug)]
pub(crate) struct Probe {
    handle: Handle,
    pub(super) syncs: Arc<SyncTimes>,
    pub(super) tls_reloader: Weak<TlsReloader>,
    pub(super) acl_reloader: Weak<AclReloader>,
    pub(super) directory: PathBuf,
    /// The node's number of repairs when a barrier request last succeeded, which proves that the node had caught
    /// up with the leader. `u64::MAX` before the first success. After a repair, the node must catch up again.
    caught_up_after: AtomicU64,
}

/// The result of one health check, shown as one line of the probe's response.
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
        acl_reloader: Weak<AclReloader>,
        directory: PathBuf,
    ) -> Self {
        Self {
            handle,
            syncs,
            tls_reloader,
            acl_reloader,
            directory,
            caught_up_after: AtomicU64::new(u64::MAX),
        }
    }

    /// Fetches the node's status. Returns `None` if the event loop does not respond in time.
    pub(crate) fn facts(&self) -> Option<Facts> {
        self.handle.status().wait_at_most(ANSWER)
    }

    /// Checks only that the event loop responds. Liveness does not depend on the leader or the disk, because
    /// restarting the node would fix neither.
    pub(crate) fn liveness(facts: Option<&Facts>) -> Check {
        check(facts.is_some(), if facts.is_some() { "loop answers" } else { "loop does not answer" })
    }

    /// Checks that the cluster keeps its majority without this node.
    pub(crate) fn dispensability(facts: Option<&Facts>) -> Check {
        match facts.map(|it| Health::of(&it.node, &it.process).needed) {
            None => Self::liveness(None),
            Some(Some(why)) => check(false, format!("can-stop {why}")),
            Some(None) => check(true, "can-stop"),
        }
    }

    pub(crate) fn readiness(&self, facts: Option<&Facts>) -> Vec<Check> {
        let disk = match self.syncs.stalled() {
            _ if facts.is_some_and(|it| it.process.disk_full && !it.lacks_files) => check(false, "disk full"),
            Some(time) => check(false, format!("disk a sync takes {} s", time.as_secs())),
            None => check(true, "disk"),
        };
        let Some(Facts { node, process, not_ready, .. }) = facts else {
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
        if let Some(why) = not_ready.as_ref().filter(|_| checks.iter().all(|check| check.is_ok)) {
            checks.push(check(false, format!("node {why}")));
        }
        let passes = || {
            matches!(self.handle.request(Request::Barrier).wait_at_most(ANSWER), Some(Outcome::Applied(_)))
        };
        let has_caught_up = || self.caught_up_after.load(Ordering::Relaxed) == node.counters.repairs;
        if !has_caught_up() && checks.iter().all(|check| check.is_ok) && passes() {
            self.caught_up_after.store(node.counters.repairs, Ordering::Relaxed);
        }
        checks.push(match node.raft.as_ref().map_or(0, |raft| raft.commit.saturating_sub(raft.applied)) {
            _ if has_caught_up() && !process.loading => check(true, "caught-up"),
            0 => check(false, "caught-up not confirmed by a leader"),
            behind => check(false, format!("caught-up {behind} entries behind")),
        });
        // Refused writes are only a warning, because all nodes refuse them at the same time. If that made every
        // node unready, clients could not read or delete data either.
        checks.push(match Health::of(node, process).refusal {
            Some((_, why)) => Check { is_ok: true, text: format!("warning writes are refused: {why}") },
            None => check(true, "writes are accepted"),
        });
        checks
    }
}
