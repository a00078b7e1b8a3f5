//! Counts the faults that hit a cluster and the cluster's reactions, as far as they are visible from outside
//! the nodes. The event names are in [`met`].

use super::{Cluster, Machine, Moment};
use crate::internal::methods::*;
use crate::node::Fault;
use crate::raft::{Configuration, LogIndex, NodeId, Role, SnapshotId, Status};
use crate::replica::{Outcome, Refused, Replica, SessionError, StateMachine};
use crate::sim::census::met;
use crate::sim::disk::{Counts, Disk};
use crate::sim::tally::Tally;
use crate::storage::{DiskOp, DiskResult, FileName};
use crate::time::Micros;

/// The duration in microseconds above which an fsync is counted as slow.
const SLOW_SYNC: Micros = 10_000;

/// The parts of a node's Raft status after its last step. Comparing them with the next step reveals events such
/// as elections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Shown {
    role: Role,
    commit: LogIndex,
    snapshot: Option<SnapshotId>,
}

impl Shown {
    fn of(status: &Status) -> Self {
        let Status { role, commit, snapshot, .. } = *status;
        Self { role, commit, snapshot }
    }
}

impl<S: StateMachine> Cluster<S> {
    /// Counts a restart of `node`, and any unusual state in which the new process finds its disk.
    pub(super) fn count_start(&mut self, node: NodeId) {
        let nodes = self.machines.len();
        let Some(machine) = self.machines.get(&node).filter(|machine| machine.lives > 0) else { return };
        let tally = &mut self.tally;
        tally.add(met::STARTED_AGAIN);
        if nodes == 1 {
            tally.add(met::SINGLE_START);
        }
        if machine.disk.has_cache_only() {
            tally.add(met::CACHE_ONLY);
        }
        let Some(survey) = machine.disk.survey() else { return };
        if survey.vote.is_empty() {
            tally.add(met::ONE_VOTE_COPY);
        }
        if survey.records.last().is_some_and(|record| record.proven) {
            tally.add(met::QUIET_TAIL);
        }
        let named = survey.snapshot.map(|snapshot| snapshot.file);
        if snapshots(&machine.disk).any(|file| named.is_none_or(|named| file > named)) {
            tally.add(met::UNNAMED_SNAPSHOT);
        }
    }

    /// Counts what changed in a step of `node`, such as its role or snapshot. `is_cut` says that the step
    /// truncated entries that conflict with the leader's log.
    ///
    /// Returns the rare event that the step contained, if any, so that the caller can time a crash to it.
    pub(super) fn count_step(&mut self, node: NodeId, status: &Status, is_cut: bool) -> Option<Moment> {
        let nodes = self.machines.len();
        let now = Shown::of(status);
        let process = self.machines.get_mut(&node)?.process.as_mut()?;
        let before = process.shown.replace(now);
        if before == Some(now) && !is_cut {
            return None;
        }
        let tally = &mut self.tally;
        let mut moment = None;
        if is_cut {
            tally.add(met::TRUNCATED);
            moment = Some(Moment::Cut);
        }
        let Some(before) = before else {
            if now.snapshot.is_some() {
                tally.add(met::FROM_SNAPSHOT);
            }
            return None;
        };
        match (before.role == Role::Leader, now.role == Role::Leader) {
            (false, true) => tally.add(met::LEADER),
            (true, false) => tally.add(met::DEPOSED),
            _ => {}
        }
        if nodes == 1 && now.commit > before.commit {
            tally.add(met::SINGLE_COMMIT);
        }
        if let Some(snapshot) = now.snapshot.filter(|_| now.snapshot != before.snapshot) {
            let is_taken = snapshot.last.index <= before.commit;
            let raft = self.machines.get(&node)?.node()?.replica().map(Replica::raft);
            let configuration = raft.and_then(|raft| raft.configurations(snapshot.last.index).next());
            if configuration.is_some_and(Configuration::is_joint) {
                tally.add(met::JOINT_SNAPSHOT);
            }
            tally.add(if is_taken { met::SNAPSHOT_TAKEN } else { met::SNAPSHOT_INSTALLED });
            moment = if is_taken { moment } else { Some(Moment::Install) };
        }
        moment
    }

    /// Counts a disk operation as a slow fsync if it is an fsync and its duration `takes` exceeds `SLOW_SYNC`.
    pub(super) fn count_duration(&mut self, is_sync: bool, takes: Micros) {
        if is_sync && takes > SLOW_SYNC {
            self.tally.add(met::SLOW_SYNC);
        }
    }

    /// Counts the reason for which `node` halted. Returns `false` if the node reports a disk fault although no
    /// disk operation has failed since it started.
    pub(super) fn count_halt(&mut self, node: NodeId, fault: &Fault) -> bool {
        let Some(machine) = self.machines.get(&node) else { return true };
        let is_removed = || machine.node()?.replica().map(|replica| replica.raft().is_removed());
        if matches!(fault, Fault::Fenced(_)) && is_removed() == Some(true) {
            self.tally.add(met::REMOVED);
        }
        if !matches!(fault, Fault::Disk(_)) {
            return true;
        }
        let (before, now) = (machine.failures_before, Failures::of(machine.disk.counts()));
        if now.reads > before.reads {
            self.tally.add(met::FAILED_READ);
        } else if now.changes > before.changes {
            self.tally.add(met::FAILED_SYNC);
        } else if now.full > before.full {
            self.tally.add(met::NO_ROOM_TO_START);
        }
        now != before
    }

    /// Counts a node's answer to a request, if the answer is one of the failures that the coverage report
    /// tracks.
    pub(super) fn count_outcome(&mut self, outcome: &Outcome) {
        self.tally.add(match outcome {
            Outcome::Undetermined => met::UNDETERMINED,
            Outcome::Refused(Refused::DiskFull) => met::NO_ROOM,
            Outcome::Refused(Refused::Busy) => met::BUSY,
            Outcome::Refused(Refused::NoLeader) => met::NO_LEADER,
            Outcome::Session(SessionError::Expired) => met::EXPIRED,
            _ => return,
        });
    }
}

/// Counts a completed disk operation if it sets aside a torn log tail or recycles a segment.
pub(super) fn operation(op: &DiskOp, result: &DiskResult, tally: &mut Tally) {
    match op {
        _ if result.is_err() => {}
        DiskOp::Rename { to: FileName::Cut { .. }, .. } => tally.add(met::TORN_TAIL),
        DiskOp::Rename { from: FileName::Segment(_), to: FileName::Spare(_) } => tally.add(met::RECYCLED),
        _ => {}
    }
}

/// The numbers of failed operations of a disk, by kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Failures {
    reads: u64,
    changes: u64,
    full: u64,
}

impl Failures {
    pub(super) fn of(counts: &Counts) -> Self {
        let changes = counts.failed_writes + counts.failed_syncs + counts.failed_names;
        Self { reads: counts.failed_reads, changes, full: counts.full }
    }
}

impl<S: StateMachine> Machine<S> {
    /// Prepares the machine for a new process. Records the disk's failure counts, so that earlier failures
    /// cannot justify a halt of the new process.
    pub(super) fn begin_life(&mut self) {
        self.lives += 1;
        self.fault = None;
        self.crash_within = None;
        self.failures_before = Failures::of(self.disk.counts());
    }
}

fn snapshots(disk: &Disk) -> impl Iterator<Item = FileName> {
    disk.list().into_iter().map(|(file, _)| file).filter(|file| matches!(file, FileName::Snapshot { .. }))
}

#[cfg(test)]
mod tests {
    use super::super::{Crash, Settings};
    use super::*;
    use crate::kv::KvStore;

    #[test]
    fn elections_restarts_and_power_failures_of_a_single_node_are_counted() {
        let mut cluster: Cluster<KvStore> = Cluster::new(Settings::new(3, 1));
        for _ in 0..2 {
            cluster.start_all().expect("starts");
            assert_eq!(cluster.settle(5_000_000).expect("keeps its promises"), Some(NodeId(1)));
            cluster.run_for(100_000).expect("goes on");
            cluster.crash(NodeId(1), Crash::Power);
        }
        let of = |what| cluster.tally().of(what);
        let counts = [met::LEADER, met::STARTED_AGAIN, met::SINGLE_START, met::POWER_FAILED].map(of);
        assert_eq!(counts, [2, 1, 1, 2]);
        assert!(of(met::SINGLE_COMMIT) >= 2);
    }

    #[test]
    fn checker_rejects_a_disk_fault_report_if_no_disk_operation_failed() {
        let mut cluster: Cluster<KvStore> = Cluster::new(Settings::new(3, 1));
        cluster.start_all().expect("starts");
        let fault = Fault::Disk(crate::storage::DiskError::NotFound(FileName::Vote));
        assert!(!cluster.count_halt(NodeId(1), &fault));
        assert!(
            cluster.count_halt(NodeId(1), &Fault::Directory("another's".into())),
            "that is another matter"
        );
        cluster.machine(NodeId(1)).disk.fail_after(crate::sim::disk::OpKind::Read, 0);
        let mut rng = crate::rng::Rng::new(1);
        let failed = cluster.machine(NodeId(1)).disk.perform(&DiskOp::List, &mut rng);
        assert!(failed.is_err() && cluster.count_halt(NodeId(1), &fault));
        assert_eq!(cluster.tally().of(met::FAILED_READ), 1);
    }
}
