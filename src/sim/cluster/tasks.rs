//! Makes random entries and queries heavy, and lets their tasks take any time.

use super::{Cluster, Happening};
use crate::node::Event;
use crate::raft::NodeId;
use crate::replica::{StateMachine, Task};
use crate::time::Micros;

/// The threshold of a server, in nanoseconds.
const HEAVY: u64 = 6_000_000;

/// How nodes [defer heavy work](crate::node::Node::defer_heavy_work).
#[derive(Debug, Clone, Copy)]
pub(in crate::sim) struct Tasks {
    /// In so many of a thousand steps, everything is heavy.
    pub(in crate::sim) per_mille: u64,
    /// The longest time of a task. Most take far less.
    pub(in crate::sim) longest: Micros,
    /// The tasks of this node take this time instead.
    pub(in crate::sim) slow: Option<(NodeId, Micros)>,
}

impl<S: StateMachine> Cluster<S> {
    /// The threshold for a node's next step.
    pub(super) fn draw_threshold(&mut self) -> Option<u64> {
        Some(if self.rng.chance(self.tasks?.per_mille, 1000) { 0 } else { HEAVY })
    }

    pub(super) fn run_task(&mut self, node: NodeId, task: Task<S>) {
        let Some(Tasks { longest, slow, .. }) = self.tasks else { return };
        let usual = self.rng.below(longest) >> self.rng.below(16);
        let (time, life) =
            (slow.filter(|(it, _)| *it == node).map_or(usual, |(_, time)| time), self.life(node));
        self.queue
            .push(self.now + time, Happening::Outside { node, life, event: Event::TaskDone(task.run()) });
    }
}
