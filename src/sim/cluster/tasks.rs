//! Simulates heavy commands, which a node hands to a background task. Random entries and queries are treated as
//! heavy, and their tasks take a random time.

use super::{Cluster, Happening};
use crate::node::Event;
use crate::raft::NodeId;
use crate::replica::{StateMachine, Task};
use crate::time::Micros;

/// The estimated work in nanoseconds from which a real server treats a command as heavy.
const HEAVY: u64 = 6_000_000;

/// The settings for how simulated nodes [defer heavy work](crate::node::Options::heavy_work) to background
/// tasks.
#[derive(Debug, Clone, Copy)]
pub(in crate::sim) struct Tasks {
    /// The number of steps per thousand in which every entry and query is treated as heavy.
    pub(in crate::sim) per_mille: u64,
    /// The maximum duration of a task, in microseconds. Most tasks take far less.
    pub(in crate::sim) longest: Micros,
    /// A node whose tasks all take the given fixed time instead of a random time.
    pub(in crate::sim) slow: Option<(NodeId, Micros)>,
}

impl<S: StateMachine> Cluster<S> {
    /// Returns a random heavy-work threshold for a node's next step: either 0, which makes every command heavy,
    /// or `HEAVY`. Returns `None` if the node keeps the threshold of its options.
    pub(super) fn draw_threshold(&mut self) -> Option<u64> {
        Some(if self.rng.chance(self.tasks?.per_mille, 1000) { 0 } else { HEAVY })
    }

    pub(super) fn run_task(&mut self, node: NodeId, task: Task<S>) {
        let (longest, slow) = self.tasks.map_or((HEAVY / 1_000, None), |it| (it.longest, it.slow));
        let usual = self.rng.below(longest) >> self.rng.below(16);
        let (time, life) =
            (slow.filter(|(it, _)| *it == node).map_or(usual, |(_, time)| time), self.life(node));
        self.queue
            .push(self.now + time, Happening::Outside { node, life, event: Event::TaskDone(task.run()) });
    }
}
