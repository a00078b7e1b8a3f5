//! Starts a copy of a node's data directory as a separate process, either while the original runs or after it
//! has stopped. Checks that only one of the two processes keeps running.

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

/// The time, from the start of the second process, within which either the copy or the original must have
/// halted.
const ENDS_WITHIN: Micros = 6 * SECOND;

/// How long the handshake message (hello) of a new peer connection is delayed.
const HELD: Micros = 10 * SECOND;

/// A process that was started on a copy of a node's data directory.
#[derive(Debug, Clone, Copy)]
pub(super) struct Copy {
    original: NodeId,
    /// The id under which the simulator tracks the copy's machine.
    name: NodeId,
    /// The id of the disk that was copied.
    of: DiskId,
}

/// Returns whether all peers that the copy knows of have left the cluster. Such a copy is harmless: no member
/// can reject it, but it has no leader and serves no requests.
fn is_stranded<S: StateMachine>(copy: NodeId, cluster: &Cluster<S>) -> bool {
    cluster.status(copy).zip(cluster.committed_configuration()).is_some_and(|(status, current)| {
        let knows_a_member =
            status.members.keys().any(|id| *id != status.id && current.members.contains_key(id));
        !knows_a_member && status.raft.is_some_and(|raft| raft.leader.is_none())
    })
}

impl Nemesis {
    /// Starts a copy of `node`'s data directory on another machine. Depending on `set_back.way`, the healthy
    /// original either keeps running, or is killed first and restarted a few seconds later.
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
            // Half of the time, use the current disk, as when an operator moves a node. Otherwise use the older
            // image, as when a backup is restored elsewhere.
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

    /// Called before `node` restarts. If a copy has taken its place in the meantime, allows the cluster to
    /// reject the original. Peers may do so as soon as they have heard from the copy, even if the copy has not
    /// acknowledged anything yet.
    pub(super) fn meets_its_copy<S: StateMachine>(&mut self, node: NodeId, cluster: &mut Cluster<S>) {
        let has_gone_on = |copy: &Copy| cluster.is_up(copy.name) || cluster.may_have_forgotten(node);
        let is_replaced = self.copies.iter().any(|copy| copy.original == node && has_gone_on(copy));
        if is_replaced && !cluster.is_up(node) {
            cluster.machine(node).provoked.insert(Halt::FENCED);
            self.suspect(node, cluster);
        }
    }

    /// Stops all copies, without checking whether they were rejected.
    pub(super) fn end_copies<S: StateMachine>(&mut self, cluster: &mut Cluster<S>) {
        for copy in core::mem::take(&mut self.copies) {
            cluster.end_copy(copy.name);
        }
    }

    /// Returns whether a copy of a data directory is active. The operator leaves the cluster alone during that
    /// time.
    pub(super) fn is_copied(&self) -> bool {
        !self.copies.is_empty()
    }

    /// Checks that each copy and its original are not both still running, then stops the copy.
    pub(super) fn end_copy<S: StateMachine>(&mut self, cluster: &mut Cluster<S>) -> Checked<()> {
        for Copy { original, name, of } in core::mem::take(&mut self.copies) {
            let is_refused = !cluster.is_up(name);
            // Compare the disk id too: the original may have been rejected and then replaced by a node with a
            // new disk.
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

    /// Breaks the connection between `node` and a random peer, and delays the handshake (hello) on the next
    /// connection. The hello then describes an outdated disk state, which must not be mistaken for a rollback.
    pub(super) fn hold_hello<S: StateMachine>(&mut self, node: NodeId, cluster: &mut Cluster<S>) {
        let others: Vec<NodeId> = cluster.nodes().into_iter().filter(|other| *other != node).collect();
        let Some(&other) = others.get(self.rng.below(others.len() as u64) as usize) else { return };
        cluster.hold_hello(node, other, HELD);
        cluster.befell(node, met::LATE_HELLO);
    }
}
