//! Starts a node: recovers its data directory or forms a new cluster, and then starts the replica.
//!
//! Each stage is a disk job, and the handler of its result starts the next stage. This file has what the node keeps
//! between those jobs.
//!
//! | file | purpose |
//! | --- | --- |
//! | `recovery.rs` | reads the directory, and loads the state of an existing one |
//! | `formation.rs` | makes an empty directory part of a cluster |
//! | `member.rs` | creates the replica, in which both paths end |

mod formation;
mod member;
mod recovery;

use alloc::boxed::Box;

use crate::node::outbox::Outbox;
use crate::node::{Action, Garbage};
use crate::raft::{LogIndex, Recovered};
use crate::replica::{Handed, Replayed, Replica, ReplicaRestorer, Restored, Runner, StateMachine};
use crate::storage::{EarlyLoad, RepairLog};

/// The state to which the recovered entries are applied: the loaded snapshot, if any, or the result of
/// replaying the beginning of a long log on top of it.
#[allow(clippy::large_enum_variant, reason = "a node has one such value, during its start")]
pub(in crate::node) enum State<S: StateMachine> {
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
    loading: Option<(Recovered, RepairLog)>,
    /// The recovered log and the loaded state from which the replica will start. Kept while the repair job
    /// runs.
    repairing: Option<(Recovered, State<S>)>,
    /// The initial Raft state that the running formation job writes to an empty directory. `None` if no such
    /// job is running.
    forming: Option<Recovered>,
    /// The state on disk that was given to `Node::open`, once its records have been read.
    database: Option<Box<Handed<S>>>,
    /// Wraps the replica's state on disk for another start.
    hand: Option<fn(S) -> Handed<S>>,
    /// The script runner given to `Node::run_scripts`, which is moved into the replica when it starts.
    runner: Option<Box<dyn Runner<S>>>,
    /// The index of the snapshot from which the replica started, or 0. The `applied` counter counts entries
    /// from here.
    applied_at_start: LogIndex,
}

impl<S: StateMachine> Startup<S> {
    pub(in crate::node) fn new() -> Self {
        Self {
            early: None,
            loading: None,
            repairing: None,
            forming: None,
            database: None,
            hand: None,
            runner: None,
            applied_at_start: 0,
        }
    }

    /// Returns the start of a node that begins again in place, with the runner and the database of its `replica`.
    pub(in crate::node) fn remains(
        &mut self,
        replica: Option<Replica<S>>,
        has_database: bool,
        out: &mut Outbox<S>,
    ) -> Self {
        let mut next = Self { runner: self.runner.take(), database: self.database.take(), ..Self::new() };
        if let Some(mut replica) = replica {
            next.runner = replica.take_runner();
            next.hand = self.hand;
            if has_database {
                next.keep_database(replica.into_database());
            } else {
                out.push(Action::Discard(Garbage::Leftovers(Box::new(replica.into_state()))));
            }
        }
        next
    }

    pub(in crate::node) fn set_runner(&mut self, runner: Box<dyn Runner<S>>) {
        self.runner = Some(runner);
    }

    pub(in crate::node) fn take_runner(&mut self) -> Option<Box<dyn Runner<S>>> {
        self.runner.take()
    }

    /// Returns the state on disk, from the time when its records have been read until the replica starts.
    pub(in crate::node) fn database(&self) -> Option<&Handed<S>> {
        self.database.as_deref()
    }

    pub(in crate::node) const fn applied_at_start(&self) -> LogIndex {
        self.applied_at_start
    }

    /// Returns whether a job is making the empty directory part of a cluster.
    pub(in crate::node) const fn is_forming(&self) -> bool {
        self.forming.is_some()
    }
}
