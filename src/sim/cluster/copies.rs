//! Simulates an operator who copies a node's data directory and starts a second process on it, with the same
//! node id at another address.
//!
//! A copy has its own machine. Connections to the id reach the original, while the copy dials the other nodes
//! itself. A copy is not among the [nodes](Cluster::nodes) of the cluster, but the same checks apply to it once
//! it participates.

use super::machine::Machine;
use super::{Checked, Cluster};
use crate::raft::NodeId;
use crate::replica::StateMachine;
use crate::sim::disk::Disk;

/// The spacing of the machine ids of copies: the n-th copy of node `id` has the id `id + n * COPIES`.
const COPIES: u64 = 1000;

impl<S: StateMachine> Cluster<S> {
    /// Starts a second process for `node` on a new machine whose disk has the contents of `disk`. Returns the
    /// id of that machine.
    pub fn start_copy(&mut self, node: NodeId, disk: Disk) -> Checked<NodeId> {
        let mut names = (1..).map(|copy| NodeId(node.0 + copy * COPIES));
        let name = names.find(|name| !self.machines.contains_key(name)).unwrap_or(node);
        // Give the copy its own seed, because two real processes never generate the same random numbers.
        let seed = self.rng.next_u64();
        let weather = self.settings.usual_disk();
        let original = self.machine(node);
        let mut config = original.config.clone();
        config.raft.seed = seed;
        let mut machine = Machine::new(config, original.clock, seed);
        machine.is_enrolled = false;
        machine.disk.restore(disk);
        machine.disk.set_weather(weather);
        self.machines.insert(name, machine);
        self.launch(name)?;
        Ok(name)
    }

    /// Kills the process of the copy `name`, and erases its disk.
    pub fn end_copy(&mut self, name: NodeId) {
        if self.is_copy(name) {
            self.crash(name, super::Crash::Process);
            self.machine(name).disk.erase();
        }
    }

    /// Returns whether the machine `name` runs on a copy of another node's data directory.
    pub fn is_copy(&self, name: NodeId) -> bool {
        self.id_of(name) != name
    }

    /// Returns the node id that the process on the machine `name` uses. A copy uses the id of its original.
    pub(super) fn id_of(&self, name: NodeId) -> NodeId {
        self.machines.get(&name).map_or(name, |machine| machine.config.raft.id)
    }
}
