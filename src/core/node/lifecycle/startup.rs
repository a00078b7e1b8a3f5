//! Starts a node: recovers its data directory or forms a new cluster, and then starts the replica.
//!
//! Each stage is a disk job, and the handler of its result starts the next stage. This file has what the node keeps
//! between those jobs.
//!
//! | file | purpose |
//! | --- | --- |
//! | `recovery.rs` | reads the directory, and loads the state of an existing one |
//! | `formation.rs` | makes an empty directory part of a cluster |
//! | `member.rs` | starts the replica, in which both paths end |

mod formation;
mod member;
mod recovery;

use alloc::boxed::Box;

use crate::codec::peer::Facts;
use crate::node::repair::DatabaseRepair;
use crate::node::{Node, Phase};
use crate::raft::{LogIndex, Recovered};
use crate::replica::{Handed, Replayed, ReplicaRestorer, Restored, Runner, StateMachine};
use crate::storage::{EarlyLoad, Mend};

/// The state to which the recovered entries are applied: the loaded snapshot, if any, or the result of
/// replaying the beginning of a long log on top of it.
#[allow(clippy::large_enum_variant, reason = "a node has one such value, during its start")]
enum State<S: StateMachine> {
    Snapshot(Option<Restored<S>>),
    Replayed(Replayed<S>),
}

/// The intermediate results that a node keeps between the disk jobs of its startup, and the settings for the
/// replica that it will create.
pub(in crate::node) struct Startup<S: StateMachine> {
    /// The finished job that loaded the newest snapshot in parallel with recovery. Kept until recovery says
    /// which snapshot is needed.
    early: Option<EarlyLoad<ReplicaRestorer<S>>>,
    /// The result of recovery and the pending repair job. Kept while the snapshot is loaded and the beginning
    /// of the log is replayed.
    loading: Option<(Recovered, Mend)>,
    /// The recovered log and the loaded state from which the replica will start. Kept while the repair job
    /// runs.
    repairing: Option<(Recovered, State<S>)>,
    /// The initial Raft state that the running formation job writes to an empty directory. `None` if no such
    /// job is running.
    forming: Option<Recovered>,
    /// The state on disk that was given to [`Node::open`], once its records have been read.
    pub(in crate::node) database: Option<Box<Handed<S>>>,
    pub(in crate::node) database_repair: DatabaseRepair<S>,
    /// The script runner given to [`Node::run_scripts`], which is moved into the replica when it starts.
    pub(in crate::node) runner: Option<Box<dyn Runner<S>>>,
    /// The index of the snapshot from which the replica started, or 0. The `applied` counter counts entries
    /// from here.
    pub(in crate::node) applied_at_start: LogIndex,
    /// Whether this process has founded the cluster.
    pub(in crate::node) has_founded: bool,
    /// Whether the directory was restored or recovered, and had not served before this start.
    is_restored: bool,
}

impl<S: StateMachine> Startup<S> {
    pub(in crate::node) fn new() -> Self {
        Self {
            early: None,
            loading: None,
            repairing: None,
            forming: None,
            database: None,
            database_repair: DatabaseRepair::new(),
            runner: None,
            applied_at_start: 0,
            has_founded: false,
            is_restored: false,
        }
    }

    /// Returns whether a job is making the empty directory part of a cluster.
    pub(in crate::node) const fn is_forming(&self) -> bool {
        self.forming.is_some()
    }
}

impl<S: StateMachine> Node<S> {
    fn is_founder(&self) -> bool {
        !self.founding().is_joining()
    }

    /// Moves on to `phase`, unless startup is already over: a running, stopping or halted node keeps its phase.
    fn enter(&mut self, phase: Phase) {
        if matches!(self.phase, Phase::Recovering | Phase::Forming) {
            self.phase = phase;
        }
    }

    /// Returns what this node says about itself in a handshake, or `None` if its startup has not got far enough
    /// to accept connections.
    pub(in crate::node) fn facts(&self) -> Option<Facts> {
        let identity = self.identity?;
        let last = match (&self.member, identity.cluster) {
            // Accept no connection until the stored acknowledged state has been checked, or a rollback of this
            // disk could go unnoticed.
            (Some(_), _) if !self.promises.is_open() => return None,
            (Some(member), _) => {
                let raft = member.replica.raft().status();
                // While a snapshot replaces the log, `persisted` is too low: it counts neither the old entries,
                // which are still on disk, nor the snapshot, which covers every acknowledged entry. Use the
                // commit index as a lower bound, so that the peer does not suspect a rollback.
                raft.persisted.max(raft.commit)
            }
            (None, None) => 0,
            (None, Some(_)) => return None,
        };
        Some(Facts {
            node: identity.node,
            disk: identity.disk,
            cluster: identity.cluster,
            boots: identity.boots,
            last,
            founders: self.founding().hash(),
            complete: self.founding().is_complete,
        })
    }
}
