//! Runs the jobs of a state on disk beside the other disk jobs, as the separate threads of a real driver do.

use super::{Cluster, Happening};
use crate::node::{Event, Job};
use crate::raft::NodeId;
use crate::replica::StateMachine;
use crate::time::Micros;

/// The time that the work on a machine's state on disk takes, in microseconds.
#[derive(Debug, Clone, Copy)]
pub(in crate::sim) struct StateTimes {
    /// The least duration of a batch. Up to a millisecond is added at random.
    pub(in crate::sim) batch: Micros,
    /// The duration of a copy for a follower. With `None`, a copy is an ordinary disk job, which a crash can
    /// interrupt between any two operations.
    pub(in crate::sim) copy: Option<Micros>,
    /// The number of coming jobs on readers that are slow, and their duration. Others take up to a millisecond.
    pub(in crate::sim) queries: (u64, Micros),
}

impl StateTimes {
    pub(super) const BRISK: Self = Self { batch: 50, copy: None, queries: (0, 0) };
}

impl<S: StateMachine> Cluster<S> {
    /// Starts `job`. A batch does its work at once and reports its end later, so that a crash can fall between its
    /// commit and its replies.
    pub(super) fn start_job(&mut self, node: NodeId, mut job: Job<S>) {
        let (now, machine) = (self.now, self.machine(node));
        let time = match (job.name(), machine.state_times) {
            ("batch", StateTimes { batch, .. }) => batch + machine.rng.below(1_000),
            ("queries", StateTimes { queries: (0, _), .. }) => machine.rng.below(1_000),
            ("queries", StateTimes { queries: (_, time), .. }) => {
                machine.state_times.queries.0 -= 1;
                time
            }
            ("copy database", StateTimes { copy: Some(time), .. }) => time,
            _ => return machine.process.as_mut().map_or((), |it| it.jobs.push(job)),
        };
        machine.disk.run(&mut job, &mut machine.rng);
        let life = machine.lives;
        self.queue.push(now + time, Happening::Outside { node, life, event: Event::JobDone(job) });
    }
}
