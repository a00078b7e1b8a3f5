//! Copies of a node's directory that are started as separate processes, while the original runs or
//! after it has ended. Only one of the two may continue.

use super::nemesis::Deed;
use super::set_back::{SetBack, Way};
use super::{Nemesis, duration};
use crate::node::Fault as Halt;
use crate::raft::{DiskId, NodeId};
use crate::replica::StateMachine;
use crate::sim::census::met;
use crate::sim::cluster::{Checked, Cluster, Crash};
use crate::sim::disk::Disk;
use crate::time::Micros;

const SECOND: Micros = 1_000_000;

/// How long after the start of the later process one of the two must have ended.
const ENDS_WITHIN: Micros = 6 * SECOND;

/// How long a hello is held.
const HELD: Micros = 10 * SECOND;

/// A copy that was started.
#[derive(Debug, Clone, Copy)]
pub(super) struct Copy {
    original: NodeId,
    /// The name of its machine.
    name: NodeId,
    /// The disk of which it is one.
    of: DiskId,
}

/// Whether all peers that a copy knows have left the cluster. Nobody can refuse it, and it serves nothing.
fn is_stranded<S: StateMachine>(copy: NodeId, cluster: &Cluster<S>) -> bool {
    cluster.status(copy).zip(cluster.committed_configuration()).is_some_and(|(status, current)| {
        let knows_a_member =
            status.members.keys().any(|id| *id != status.id && current.members.contains_key(id));
        !knows_a_member && status.raft.is_some_and(|raft| raft.leader.is_none())
    })
}

impl Nemesis {
    /// A copy of a directory is started: beside the original, which is well, or in another place after its end. In that case
    /// somebody starts the original again later.
    pub(super) fn copy<S: StateMachine>(
        &mut self,
        set_back: &SetBack,
        node: NodeId,
        mut image: Disk,
        cluster: &mut Cluster<S>,
    ) -> Checked<()> {
        let is_beside = set_back.way == Way::Beside;
        if !cluster.is_undisturbed(node) || !self.is_with_all(node, cluster) || !self.copies.is_empty() {
            return Ok(());
        }
        let mut ends_at = cluster.now() + ENDS_WITHIN;
        if !is_beside {
            cluster.crash(node, Crash::Process);
            // Somebody moves a node, or restores its backup elsewhere.
            if self.rng.chance(1, 2) {
                image = cluster.machine(node).disk.clone();
            }
            let pause = duration(&mut self.rng, SECOND, 4 * SECOND);
            self.start_after(node, pause, cluster);
            ends_at += pause;
        }
        let name = cluster.start_copy(node, image)?;
        cluster.machine(name).provoked.insert(Halt::FENCED);
        let of = cluster.machine(node).config.fresh_disk;
        self.copies.push(Copy { original: node, name, of });
        self.agenda.push(ends_at, Deed::EndCopy);
        cluster.befell(node, if is_beside { met::COPY_BESIDE } else { met::COPY_AFTER });
        Ok(())
    }

    /// The original is started again after its end: if a copy has taken its place meanwhile, it may be refused. That the members
    /// have heard of the copy is enough, though it has promised nothing yet.
    pub(super) fn meets_its_copy<S: StateMachine>(&mut self, node: NodeId, cluster: &mut Cluster<S>) {
        let has_gone_on = |copy: &Copy| cluster.is_up(copy.name) || cluster.may_have_forgotten(node);
        let is_replaced = self.copies.iter().any(|copy| copy.original == node && has_gone_on(copy));
        if is_replaced && !cluster.is_up(node) {
            cluster.machine(node).provoked.insert(Halt::FENCED);
            self.suspect(node, cluster);
        }
    }

    /// All copies end, whatever has become of them.
    pub(super) fn end_copies<S: StateMachine>(&mut self, cluster: &mut Cluster<S>) {
        for copy in core::mem::take(&mut self.copies) {
            cluster.end_copy(copy.name);
        }
    }

    /// Whether a copy runs: then nobody touches the members.
    pub(super) fn is_copied(&self) -> bool {
        !self.copies.is_empty()
    }

    /// By now one process is left of the two.
    pub(super) fn end_copy<S: StateMachine>(&mut self, cluster: &mut Cluster<S>) -> Checked<()> {
        for Copy { original, name, of } in core::mem::take(&mut self.copies) {
            let is_refused = !cluster.is_up(name);
            // An original that was refused may have been replaced since: then it has another disk.
            let goes_on = cluster.is_up(original) && cluster.machine(original).config.fresh_disk == of;
            if !is_refused && goes_on && !is_stranded(name, cluster) {
                let what = "copy: it goes on beside its original, and nobody refuses it";
                return Err(cluster.violation(original, format!("{what}: {:?}", cluster.status(name))));
            }
            cluster.count(if is_refused { met::COPY_REFUSED } else { met::COPY_REPLACED });
            cluster.end_copy(name);
        }
        Ok(())
    }

    /// The connection between a node and another one breaks, and the hello on the next one is late: who is judged by it has gone
    /// on since.
    pub(super) fn hold_hello<S: StateMachine>(&mut self, node: NodeId, cluster: &mut Cluster<S>) {
        let others: Vec<NodeId> = cluster.nodes().into_iter().filter(|other| *other != node).collect();
        let Some(&other) = others.get(self.rng.below(others.len() as u64) as usize) else { return };
        cluster.hold_hello(node, other, HELD);
        cluster.befell(node, met::LATE_HELLO);
    }
}
