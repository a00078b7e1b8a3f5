//! Damages, wipes and swaps the disks of nodes, normally only while a majority of disks stays intact. Checks
//! that every node whose disk is damaged or is not its own refuses to start or to participate.

use std::collections::{BTreeMap, BTreeSet};

use super::nemesis::Deed;
use super::{Fault, Nemesis, Who};
use crate::internal::methods::*;
use crate::node::{Fault as Halt, Phase};
use crate::raft::{Configuration, NodeId};
use crate::replica::StateMachine;
use crate::sim::census::met;
use crate::sim::cluster::{Checked, Cluster, Crash, short_half};
use crate::sim::disk::{DiskFault, Expectation};
use crate::storage::FileName;
use crate::time::Micros;

const SECOND: Micros = 1_000_000;

/// The time that a node with an invalid disk may take to halt after all faults have ended. The node may first
/// need to hear from a majority.
const REFUSAL: Micros = 10 * SECOND;

/// Tracks the nodes whose disk is damaged, wiped, rolled back or swapped.
#[derive(Debug)]
pub struct Disks {
    lost: BTreeMap<NodeId, Loss>,
    /// The nodes that currently have another node's disk, and therefore must refuse to start.
    strangers: BTreeSet<NodeId>,
    /// Whether this run may destroy the disks of more than a minority of nodes.
    reckless: bool,
}

/// The loss of a node's disk: the fault that caused it, and the error that the node must report.
#[derive(Debug)]
struct Loss {
    fault: DiskFault,
    expected: Expectation,
    /// Whether the node is being replaced, that is, given an empty disk and added to the cluster again.
    is_replaced: bool,
}

impl Disks {
    pub(super) fn new(reckless: bool) -> Self {
        Self { lost: BTreeMap::new(), strangers: BTreeSet::new(), reckless }
    }

    /// Returns whether `node` has its own disk and that disk is valid.
    pub fn is_own(&self, node: NodeId) -> bool {
        !self.lost.contains_key(&node) && !self.strangers.contains(&node)
    }

    /// Returns the nodes whose disk has lost data.
    pub fn lost(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.lost.keys().copied()
    }

    /// Records that `node` was rejected because its disk was rolled back, and that it is being replaced.
    pub(super) fn is_refused(&mut self, node: NodeId) {
        let fault = DiskFault::RolledBack;
        self.lost.insert(node, Loss { fault, expected: fault.expected(), is_replaced: true });
    }

    /// Records that `node` has been replaced and has a valid disk again.
    pub(super) fn is_replaced(&mut self, node: NodeId) {
        self.lost.remove(&node);
    }

    /// Returns the nodes whose disk has lost data or is swapped with another node's.
    fn away(&self) -> BTreeSet<NodeId> {
        self.lost.keys().chain(&self.strangers).copied().collect()
    }

    /// Returns whether a majority of the voters in `configuration` still have valid disks.
    pub fn leave_a_majority(&self, configuration: &Configuration) -> bool {
        can_spare(configuration, &self.lost().collect())
    }

    /// Checks at the end of a run that each node without a valid disk halted with the expected error.
    ///
    /// # Errors
    ///
    /// Returns the first node that did not, with a description of what it did instead.
    pub fn judge<S: StateMachine>(&self, cluster: &Cluster<S>) -> Result<(), (NodeId, String)> {
        let committed = cluster.committed_configuration();
        let is_member =
            |node: NodeId| committed.is_none_or(|committed| committed.members.contains_key(&node));
        let is_majority_left = committed.is_none_or(|committed| self.leave_a_majority(committed));
        for (&node, loss) in &self.lost {
            if loss.is_replaced && is_majority_left {
                return Err((node, String::from("refusal: the node was refused, and cannot be replaced")));
            }
            let fault = cluster.fault(node).cloned();
            // A node whose machine was taken out of the cluster had only one start in which to report the loss.
            // An unrelated crash or disk error may have ended that start first.
            if !cluster.nodes().contains(&node)
                && fault.as_ref().is_none_or(|fault| fault.exit_code() == Halt::DISK)
            {
                continue;
            }
            // Only peers can detect a wiped or rolled-back disk. A wiped disk needs a majority of the peers in
            // the node's settings, and a rollback needs one peer that remembers the newer state. If those peers
            // are gone, the node may keep running without an error. A wiped node must still not act as a
            // member.
            let may_be_silent = match loss.fault {
                DiskFault::Wiped if cluster.replica(node).is_none() => {
                    let told: Vec<NodeId> = cluster.told(node).filter(|other| *other != node).collect();
                    let tell = told.iter().filter(|other| self.is_own(**other) && is_member(**other)).count();
                    !is_member(node) || 2 * tell <= told.len()
                }
                DiskFault::RolledBack => !is_member(node) || !is_majority_left,
                _ => false,
            };
            if fault.is_none() && may_be_silent {
                continue;
            }
            loss.expected.met_by(fault.as_ref()).map_err(|what| (node, format!("refusal: {what}")))?;
        }
        Ok(())
    }

    /// Returns the coverage counter's name for each node that had to refuse to run and is not being replaced.
    pub fn refused(&self) -> impl Iterator<Item = &'static str> {
        let lost = self.lost.values().filter(|loss| !loss.is_replaced);
        lost.filter_map(|loss| loss.fault.refusal())
    }

    /// Returns the time that nodes with an invalid disk may take to halt after all faults have ended.
    pub const fn patience(&self) -> Micros {
        REFUSAL
    }
}

/// Returns whether `configuration` still has a majority without the nodes in `out`. A joint configuration needs
/// a majority in both halves.
pub(super) fn can_spare(configuration: &Configuration, out: &BTreeSet<NodeId>) -> bool {
    short_half(configuration, |id| !out.contains(&id)).is_none()
}

impl Nemesis {
    /// Returns the node that `who` selects, if the cluster can afford to lose its disk. Once the cluster has
    /// formed, it can lose a minority of its disks, or more in a `reckless` run.
    pub(super) fn expendable<S: StateMachine>(&self, who: Who, cluster: &Cluster<S>) -> Option<NodeId> {
        self.pick(who, cluster).filter(|node| self.can_do_without(*node, cluster))
    }

    fn can_do_without<S: StateMachine>(&self, node: NodeId, cluster: &Cluster<S>) -> bool {
        let mut out = self.disks.away();
        out.extend(self.set_backs.suspects());
        out.insert(node);
        let spare = cluster.configurations().all(|configuration| can_spare(configuration, &out));
        let several = cluster.committed_configuration().is_some_and(|c| c.voters.len() > 2);
        // A second committed entry proves that the cluster has formed, because no node campaigns until every
        // founder has stored the first entry.
        let is_formed = cluster.committed().len() > 1;
        is_formed && (spare || (self.disks.reckless && several))
    }

    /// Injects a disk fault at the node that `who` selects, and records the exit code that the node may halt
    /// with. A fault that loses data is skipped if the cluster cannot afford to lose that disk.
    pub(super) fn strike<S: StateMachine>(
        &mut self,
        fault: DiskFault,
        who: Who,
        lasts: Micros,
        cluster: &mut Cluster<S>,
    ) -> Checked<()> {
        let name = Fault::Disk { who, fault, lasts }.name();
        let is_loss = matches!(fault.expected(), Expectation::Refuses { .. });
        let node = if is_loss { self.expendable(who, cluster) } else { self.pick(who, cluster) };
        let Some(node) = node else { return Ok(()) };
        if fault.while_down() {
            cluster.crash(node, Crash::Process);
        }
        let rng = &mut self.rng;
        let Some(expected) = cluster.machine(node).disk.strike(fault, rng) else {
            return Ok(());
        };
        cluster.befell(node, name);
        match &expected {
            Expectation::Survives => {
                if fault == DiskFault::Full {
                    // A full disk can still halt a restart: recovery needs free space to save the torn tail
                    // that it cuts off the log.
                    cluster.machine(node).provoked.insert(Halt::DISK);
                }
                self.agenda.push(cluster.now() + lasts, Deed::EndDisk(node));
            }
            Expectation::Halts { exit_code, .. } => {
                cluster.machine(node).provoked.insert(*exit_code);
            }
            Expectation::Refuses { exit_code, .. } => {
                // Cancel any scheduled I/O errors, so that the start fails because of this damage and not for
                // another reason.
                cluster.machine(node).disk.disarm();
                cluster.machine(node).provoked.insert(*exit_code);
                cluster.start(node)?;
                self.disks.lost.insert(node, Loss { fault, expected, is_replaced: false });
            }
        }
        Ok(())
    }

    pub(super) fn wipe<S: StateMachine>(&mut self, who: Who, cluster: &mut Cluster<S>) -> Checked<()> {
        let Some(node) = self.expendable(who, cluster) else { return Ok(()) };
        if self.would_found_again(node, cluster) {
            return Ok(());
        }
        cluster.wipe(node);
        cluster.machine(node).disk.disarm();
        cluster.machine(node).provoked.insert(Halt::FENCED);
        cluster.start(node)?;
        let fault = DiskFault::Wiped;
        self.disks.lost.insert(node, Loss { fault, expected: fault.expected(), is_replaced: false });
        cluster.count(Fault::Wipe { who }.name());
        Ok(())
    }

    /// Returns whether `node` would create a new cluster if its disk were wiped. That happens if it is
    /// configured as a founder and no other founder with a valid disk remains to tell it that the cluster
    /// already exists.
    fn would_found_again<S: StateMachine>(&self, node: NodeId, cluster: &Cluster<S>) -> bool {
        let is_founder = |id: NodeId| cluster.told(id).any(|founder| founder == id);
        let knows = |id: NodeId| id != node && self.disks.is_own(id) && is_founder(id);
        is_founder(node) && !cluster.told(node).any(knows)
    }

    /// Swaps the data directories of two nodes. Each must refuse to start with an error that names the
    /// directory's owner (case 18 in `storage/mod.rs`).
    pub(super) fn swap<S: StateMachine>(
        &mut self,
        one: Who,
        other: Who,
        lasts: Micros,
        cluster: &mut Cluster<S>,
    ) -> Checked<()> {
        let (Some(a), Some(b)) = (self.expendable(one, cluster), self.expendable(other, cluster)) else {
            return Ok(());
        };
        // A freshly wiped directory has no durable identity file yet, so a node could not tell that it belongs
        // to another node.
        let mut is_named = |node| cluster.machine(node).disk.is_synced(FileName::Identity);
        if a == b || !is_named(a) || !is_named(b) {
            return Ok(());
        }
        cluster.swap_disks(a, b);
        for node in [a, b] {
            self.disks.strangers.insert(node);
            let machine = cluster.machine(node);
            machine.disk.disarm();
            machine.provoked.insert(Halt::DIRECTORY);
            // Resume the node if it is suspended, or it could not detect the wrong directory.
            cluster.resume(node);
            cluster.start(node)?;
        }
        self.agenda.push(cluster.now() + lasts, Deed::SwapBack(a, b));
        cluster.count("fault: exchanged disks");
        Ok(())
    }

    /// Swaps the disks back, or retries in a second if either node is still recovering. A slow machine can take
    /// seconds to find out that it has the wrong directory.
    pub(super) fn swap_back_when_read<S: StateMachine>(
        &mut self,
        a: NodeId,
        b: NodeId,
        cluster: &mut Cluster<S>,
    ) -> Checked<()> {
        let reads = |node| {
            cluster.fault(node).is_none()
                && cluster.status(node).is_some_and(|it| it.phase == Phase::Recovering)
        };
        if reads(a) || reads(b) {
            self.agenda.push(cluster.now() + SECOND, Deed::SwapBack(a, b));
            return Ok(());
        }
        self.swap_back(a, b, cluster)
    }

    pub(super) fn swap_back<S: StateMachine>(
        &mut self,
        a: NodeId,
        b: NodeId,
        cluster: &mut Cluster<S>,
    ) -> Checked<()> {
        for node in [a, b] {
            let fault = cluster.fault(node).cloned();
            let says = [String::from("node")].into();
            let expected = Expectation::Refuses { exit_code: Halt::DIRECTORY, says };
            if let Err(what) = expected.met_by(fault.as_ref()) {
                return Err(cluster.violation(node, format!("refusal: another node's directory: {what}")));
            }
            cluster.count(met::WRONG_DIRECTORY);
            cluster.crash(node, Crash::Process);
            self.disks.strangers.remove(&node);
            cluster.machine(node).provoked.remove(&Halt::DIRECTORY);
        }
        cluster.swap_disks(a, b);
        for node in [a, b] {
            self.start(node, cluster)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::nemesis::tests::{befalls, formed};
    use super::*;

    #[test]
    fn fault_injector_wipes_at_most_a_minority_of_disks() {
        for (nodes, most) in [(1, 0), (3, 1), (5, 2)] {
            let mut cluster = formed(nodes);
            let faults: Vec<_> = (0..nodes).map(|n| Fault::Wipe { who: Who::Node(n) }).collect();
            // With seed 2 the nemesis is not `reckless`, so it keeps a majority of disks intact.
            let nemesis = befalls(&mut cluster, 2, &faults);
            assert!(!nemesis.disks.reckless);
            assert_eq!(nemesis.disks.lost().count(), most, "of {nodes}");
        }
    }
}
