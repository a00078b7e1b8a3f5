//! A cluster with one steady writer, and the checks that all scenarios of this module share.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::internal::request_of;
use crate::kv::{Call, KvStore, parse};
use crate::node::{Counters, Node, Options, RequestId};
use crate::raft::{Configuration, NodeId, Status};
use crate::replica::{Outcome, Request};
use crate::rng::Rng;
use crate::sim::{Answer, Checked, Cluster, Settings};
use crate::storage::FileName;
use crate::time::Micros;

pub(super) const MS: Micros = 1_000;
pub(super) const SECOND: Micros = 1_000_000;

/// The time within which a node must be back, once nothing stands in its way.
pub(super) const PATIENCE: Micros = 30 * SECOND;

/// The length of each written value, in bytes.
pub(super) const VALUE: u64 = 1_000;

pub(super) type Sim = Cluster<KvStore>;

/// A running cluster, and a client that sends a `SET` to the leader at a fixed interval.
pub(super) struct World {
    pub(super) cluster: Sim,
    pub(super) rng: Rng,
    /// The checker's name in the violations of this scenario.
    checker: &'static str,
    /// The number of different keys, which determines the size of the state.
    pub(super) keys: u64,
    /// The time between two writes, or `None` while the client rests.
    pub(super) interval: Option<Micros>,
    next_write_at: Micros,
    sent: u64,
    asked: Vec<(RequestId, Bytes)>,
    pub(super) acknowledged: Vec<Bytes>,
}

impl World {
    /// Starts a cluster whose nodes get `options`, and waits until it has the newest cluster version.
    pub(super) fn new(
        checker: &'static str,
        settings: Settings,
        options: &[fn(Options) -> Options],
    ) -> Checked<Self> {
        let mut cluster = Sim::new(settings);
        cluster.options.extend(options);
        Self::of(checker, cluster)
    }

    /// Like `new`, for a `cluster` that has not been started yet.
    pub(super) fn of(checker: &'static str, mut cluster: Sim) -> Checked<Self> {
        let rng = Rng::stream(cluster.settings.seed, 500);
        cluster.start_all()?;
        let (asked, acknowledged) = (Vec::new(), Vec::new());
        let mut world = Self {
            cluster,
            rng,
            checker,
            keys: 20,
            interval: None,
            next_write_at: 0,
            sent: 0,
            asked,
            acknowledged,
        };
        world.wait_for("the cluster does not form", |sim| {
            sim.nodes().iter().all(|node| {
                sim.replica(*node).is_some_and(|it| it.version().cluster >= crate::raft::OLDEST_SERVED)
            })
        })?;
        Ok(world)
    }

    /// Returns a violation with the text `what` unless `holds` is true.
    pub(super) fn require(&self, holds: bool, what: impl FnOnce() -> String) -> Checked<()> {
        if holds {
            return Ok(());
        }
        let state = |node: NodeId| match (self.cluster.status(node), raft(&self.cluster, node)) {
            (_, Some(it)) => format!(
                "{node} {:?} in term {}, applied {} of {}",
                it.role, it.term, it.applied, it.last.index
            ),
            (Some(status), None) => format!("{node} {:?}", status.phase),
            (None, None) => format!("{node} down ({:?})", self.cluster.fault(node)),
        };
        let states: Vec<String> = self.cluster.nodes().into_iter().map(state).collect();
        Err(self.cluster.violation(NodeId(0), format!("{}: {}: {}", self.checker, what(), states.join("; "))))
    }

    /// Runs the cluster and the writer for at most `time`, until `is_done` holds. `is_done` is asked after every
    /// event. Returns whether it holds.
    pub(super) fn run_until(
        &mut self,
        time: Micros,
        mut is_done: impl FnMut(&mut Sim) -> bool,
    ) -> Checked<bool> {
        let end = self.cluster.now() + time;
        while self.cluster.now() < end {
            if self.next_write_at <= self.cluster.now() {
                self.next_write_at = self.cluster.now() + self.interval.unwrap_or(10 * MS);
                self.listen();
                self.interval.into_iter().for_each(|_| self.write());
            }
            if self.cluster.run_until(self.next_write_at.min(end) - self.cluster.now(), &mut is_done)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) fn run_for(&mut self, time: Micros) -> Checked<()> {
        self.run_until(time, |_| false).map(drop)
    }

    /// Runs until `is_done` holds, and reports the violation `otherwise` if that takes too long.
    pub(super) fn wait_for(&mut self, otherwise: &str, is_done: impl FnMut(&mut Sim) -> bool) -> Checked<()> {
        let is_done = self.run_until(PATIENCE, is_done)?;
        self.require(is_done, || otherwise.into())
    }

    /// Sends `count` writes, one in each millisecond, and waits a moment for the last replies.
    pub(super) fn write_many(&mut self, count: u64) -> Checked<()> {
        let interval = self.interval.replace(MS);
        self.run_for(count * MS)?;
        self.interval = interval;
        self.run_for(100 * MS)
    }

    fn write(&mut self) {
        if let Some(leader) = self.cluster.leader() {
            self.write_at(leader);
        }
    }

    /// Sends the next write to `node`. Each write has a different value.
    pub(super) fn write_at(&mut self, node: NodeId) {
        self.sent += 1;
        let (key, value) =
            (format!("key-{}", self.sent % self.keys), format!("{:01$}", self.sent, VALUE as usize));
        if let Ok(Call::Write(command)) = parse(&["SET".into(), key.into(), value.into()]) {
            self.asked.push((self.cluster.request(node, Request::Write(command.clone())), command));
        }
    }

    fn listen(&mut self) {
        self.asked.retain(|(request, command)| match self.cluster.take_answer(*request) {
            Some(Answer::Outcome(Outcome::Reply(_))) => {
                self.acknowledged.push(command.clone());
                false
            }
            answer => answer.is_none(),
        });
    }

    /// Sends `request` to the leader, and returns the outcome. The writer pauses meanwhile.
    pub(super) fn ask_leader(&mut self, request: Request) -> Checked<Answer> {
        let leader = self.leader()?;
        let request = self.cluster.request(leader, request);
        self.cluster.answer(request)
    }

    /// Makes `node` the leader.
    pub(super) fn lead_by(&mut self, node: NodeId) -> Checked<()> {
        for _ in 0..20 {
            if self.leader()? == node {
                break;
            }
            self.ask_leader(Request::Transfer(Some(node)))?;
            self.run_for(100 * MS)?;
        }
        self.require(self.cluster.leader() == Some(node), || format!("node {node} cannot become the leader"))
    }

    /// Waits until the cluster has a leader, and returns it.
    pub(super) fn leader(&mut self) -> Checked<NodeId> {
        self.wait_for("no leader is elected", |sim| sim.leader().is_some())?;
        Ok(self.cluster.leader().unwrap_or(NodeId(0)))
    }

    /// Returns the leader, and the other nodes in a random order.
    pub(super) fn roles(&mut self) -> Checked<(NodeId, Vec<NodeId>)> {
        let leader = self.leader()?;
        let mut others: Vec<NodeId> =
            self.cluster.nodes().into_iter().filter(|node| *node != leader).collect();
        let turn = self.rng.below(others.len() as u64) as usize;
        others.rotate_left(turn);
        Ok((leader, others))
    }

    pub(super) fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.rng.below(items.len() as u64) as usize]
    }

    pub(super) fn counters(&self, node: NodeId) -> Counters {
        self.cluster.status(node).map(|it| it.counters).unwrap_or_default()
    }

    /// Returns the committed membership.
    pub(super) fn members(&self) -> Configuration {
        self.cluster.committed_configuration().cloned().unwrap_or_default()
    }

    /// Stops the writer. Checks that all members reach the same state, and that no acknowledged write is lost.
    pub(super) fn finish(mut self) -> Checked<()> {
        self.interval = None;
        self.run_for(SECOND / 2)?;
        self.wait_for("the members do not reach the same state", |sim| {
            let members = sim.committed_configuration().into_iter().flat_map(|it| it.members.keys());
            let last = sim.committed().len() as u64;
            members.into_iter().all(|node| sim.replica(*node).is_some_and(|it| it.applied().index == last))
        })?;
        let commands =
            self.cluster.committed().iter().filter_map(|entry| request_of(entry.command.as_ref()?));
        let log: BTreeSet<Bytes> = commands
            .filter_map(|it| if let Request::Write(command) = it { Some(command) } else { None })
            .collect();
        let lost = self.acknowledged.iter().filter(|command| !log.contains(*command)).count();
        self.require(lost == 0 && !log.is_empty(), || {
            format!("{lost} acknowledged writes are not in the log")
        })
    }
}

/// Returns the Raft status of `node`, if it runs and has a replica.
pub(super) fn raft(sim: &Sim, node: NodeId) -> Option<Status> {
    Some(sim.replica(node)?.raft().status())
}

/// Returns the node on the machine `node`, if its process is running.
pub(super) fn running(sim: &mut Sim, node: NodeId) -> Option<&Node<KvStore>> {
    sim.machine(node).node()
}

/// Returns the names of the files on the disk of `node` that satisfy `is_wanted`.
pub(super) fn files(sim: &mut Sim, node: NodeId, is_wanted: fn(&FileName) -> bool) -> Vec<FileName> {
    sim.machine(node).disk.list().into_iter().map(|(file, _)| file).filter(is_wanted).collect()
}

pub(super) fn is_segment(file: &FileName) -> bool {
    matches!(file, FileName::Segment(_))
}
