//! A cluster of journals with its clients, and the checks that all scenarios share.

use std::collections::BTreeMap;

use super::clients::Clients;
use super::journal::{Files, Journal, Style};
use crate::node::Counters;
use crate::raft::{Change, Config, MemberChange, NodeId};
use crate::replica::{Outcome, Request};
use crate::rng::Rng;
use crate::sim::{Answer, Checked, Cluster, Crash, Settings};
use crate::storage::FileName;
use crate::time::Micros;

pub(super) const MS: Micros = 1_000;
pub(super) const SECOND: Micros = 1_000_000;

/// The time within which a node must be back, once nothing stands in its way.
const PATIENCE: Micros = 20 * SECOND;

/// The length of log that each node keeps behind its checkpoint, in bytes. The clients write about as much in half
/// a second.
const LOG_BYTES: u64 = 32 << 10;

pub(super) type Sim = Cluster<Journal>;

/// A running cluster, the databases of its nodes, and clients that send a request every few milliseconds.
pub(super) struct World {
    pub(super) cluster: Sim,
    pub(super) rng: Rng,
    pub(super) files: BTreeMap<NodeId, Files>,
    pub(super) clients: Clients,
    /// The nodes that get requests. The clients rest while there is none.
    pub(super) targets: Vec<NodeId>,
    next_turn: Micros,
}

impl World {
    /// Starts `nodes` nodes and waits for the newest cluster version. One further machine can join later. The seed
    /// determines the style of all imports.
    pub(super) fn new(seed: u64, nodes: u64) -> Checked<Self> {
        Self::with(seed, nodes, |_| ())
    }

    /// Like `new`, but `configure` may change the settings of Raft.
    pub(super) fn with(seed: u64, nodes: u64, configure: fn(&mut Config)) -> Checked<Self> {
        let mut settings = Settings { spares: 1, stalls: 0, ..Settings::new(seed, nodes) };
        (settings.node.snapshot_log_bytes, settings.node.segment_bytes) = (Some(LOG_BYTES), 16 << 10);
        let raft = &mut settings.node.raft;
        (raft.snapshot_chunk_bytes, raft.max_append_bytes, raft.max_inflight_bytes) =
            (1 << 10, 4 << 10, 8 << 10);
        configure(raft);
        let cluster = Sim::new(settings);
        let files: BTreeMap<_, _> =
            cluster.machines().into_iter().map(|node| (node, Files::default())).collect();
        files.values().for_each(|it| {
            it.lock().style = [Style::Atomic, Style::Gradual, Style::Renamed][seed as usize % 3]
        });
        let (rng, clients) = (Rng::stream(seed, 600), Clients::default());
        let mut world = Self { cluster, rng, files, clients, targets: Vec::new(), next_turn: 0 };
        world.cluster.nodes().into_iter().try_for_each(|node| world.start(node))?;
        world.wait_for("the cluster does not form", |sim| {
            sim.nodes().iter().all(|node| {
                sim.replica(*node).is_some_and(|it| it.version().cluster >= crate::raft::OLDEST_SERVED)
            })
        })?;
        world.targets = world.cluster.nodes();
        Ok(world)
    }

    /// Opens the database of `node` and starts its process, unless that is running.
    pub(super) fn start(&mut self, node: NodeId) -> Checked<()> {
        match self.cluster.is_up(node) {
            true => Ok(()),
            false => self.cluster.start_on_disk(node, Journal::open(self.files[&node].clone())),
        }
    }

    /// Kills the process of `node` if it is running. A power cut also takes unsynced writes from its database and
    /// from its log.
    pub(super) fn crash(&mut self, node: NodeId, crash: Crash) {
        self.cluster.crash(node, Crash::Process);
        if crash == Crash::Power {
            self.cluster.machine(node).disk.crash(&mut self.rng);
            self.files[&node].lock().cut_power(&mut self.rng);
        }
    }

    /// Returns a violation with the text `what` unless `holds` is true.
    pub(super) fn require(&self, holds: bool, what: impl FnOnce() -> String) -> Checked<()> {
        if holds {
            return Ok(());
        }
        let state = |node: NodeId| match self.cluster.replica(node).map(|it| it.status()) {
            Some(it) => format!(
                "{node} {:?} in term {}, applied {} of {}",
                it.role, it.term, it.applied, it.last.index
            ),
            None => format!("{node} without a replica ({:?})", self.cluster.fault(node)),
        };
        let states: Vec<String> = self.cluster.nodes().into_iter().map(state).collect();
        Err(self.cluster.violation(NodeId(0), format!("on disk: {}: {}", what(), states.join("; "))))
    }

    /// Checks whether `node` has a warning that contains `text`.
    pub(super) fn require_warning(&mut self, node: NodeId, text: &str, is_expected: bool) -> Checked<()> {
        let warnings = self.cluster.machine(node).node().map(|it| it.warnings()).unwrap_or_default();
        self.require(warnings.iter().any(|it| it.contains(text)) == is_expected, || {
            format!("node {node} has the warnings {warnings:?}")
        })
    }

    /// Runs the cluster and the clients for at most `time`, until `is_done` holds. Returns whether it holds.
    pub(super) fn run_until(
        &mut self,
        time: Micros,
        mut is_done: impl FnMut(&mut Sim) -> bool,
    ) -> Checked<bool> {
        let end = self.cluster.now() + time;
        while self.cluster.now() < end {
            if self.next_turn <= self.cluster.now() {
                self.next_turn = self.cluster.now() + 1 + self.rng.below(8 * MS);
                let heard = self.clients.listen(&mut self.cluster, &mut self.rng);
                self.require(heard.is_ok(), || heard.err().unwrap_or_default())?;
                if !self.targets.is_empty() {
                    let node = self.targets[self.rng.below(self.targets.len() as u64) as usize];
                    self.clients.act(&mut self.cluster, node, &mut self.rng);
                }
            }
            if self.cluster.run_until(self.next_turn.min(end) - self.cluster.now(), &mut is_done)? {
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

    /// Waits until `node` has applied all but the last few committed entries.
    pub(super) fn catch_up(&mut self, node: NodeId) -> Checked<()> {
        let is_level = |sim: &mut Sim| {
            let applied = sim.replica(node).filter(|it| !it.is_state_lent()).map(|it| it.applied().index);
            applied.is_some_and(|index| index + 5 >= sim.committed().len() as u64)
        };
        self.wait_for(&format!("node {node} does not catch up"), is_level)
    }

    /// Waits for a leader. Returns it, and a random one of the other nodes.
    pub(super) fn roles(&mut self) -> Checked<(NodeId, NodeId)> {
        self.wait_for("no leader is elected", |sim| sim.leader().is_some())?;
        let (leader, mut others) = (self.cluster.leader().unwrap_or(NodeId(0)), self.cluster.nodes());
        others.retain(|node| *node != leader);
        Ok((leader, others[self.rng.below(others.len() as u64) as usize]))
    }

    /// Keeps a follower down for so long that it needs a snapshot. Returns the leader and that follower.
    pub(super) fn leave_a_follower_behind(&mut self) -> Checked<(NodeId, NodeId)> {
        self.run_for(SECOND / 2)?;
        let (leader, follower) = self.roles()?;
        self.crash(follower, Crash::Process);
        self.targets.retain(|node| *node != follower);
        self.run_for(5 * SECOND / 2)?;
        Ok((leader, follower))
    }

    /// Changes the membership by `change`, at the leader.
    pub(super) fn change(&mut self, change: MemberChange) -> Checked<()> {
        let (leader, _) = self.roles()?;
        let request = self.cluster.request(leader, Request::Reconfigure(Change::one(change.clone())));
        let answer = self.cluster.answer(request)?;
        self.require(matches!(answer, Answer::Outcome(Outcome::Reconfigured(_))), || {
            format!("{change:?} ends with {answer:?}")
        })
    }

    /// Starts `node` with the other nodes as its founders, and adds it as a learner.
    pub(super) fn add(&mut self, node: NodeId) -> Checked<()> {
        self.cluster.machine(node).config.founders.remove(&node);
        self.start(node)?;
        self.run_for(SECOND / 2)?;
        let member = self.cluster.member(node);
        self.change(MemberChange::AddLearner { id: node, member })
    }

    pub(super) fn counters(&self, node: NodeId) -> Counters {
        self.cluster.status(node).map(|it| it.counters).unwrap_or_default()
    }

    /// Returns the number of the files of `node` that satisfy `is_wanted`.
    pub(super) fn count_files(&mut self, node: NodeId, is_wanted: fn(&FileName) -> bool) -> usize {
        self.cluster.machine(node).disk.list().iter().filter(|(file, _)| is_wanted(file)).count()
    }

    /// Stops the clients. Checks that all databases become equal, that they agree with every reply, and that all
    /// nodes start again after a power cut.
    pub(super) fn finish(mut self) -> Checked<()> {
        self.targets.clear();
        self.run_for(SECOND / 2)?;
        self.settle()?;
        for node in self.cluster.nodes() {
            self.crash(node, Crash::Power);
            self.start(node)?;
        }
        self.settle()
    }

    fn settle(&mut self) -> Checked<()> {
        self.wait_for("the nodes do not reach the same index", |sim| {
            let last = sim.committed().len() as u64;
            let is_idle = |node: &NodeId| {
                sim.replica(*node).is_some_and(|it| it.applied().index == last && !it.is_state_lent())
            };
            sim.nodes().iter().all(is_idle)
        })?;
        let contents: Vec<_> =
            self.cluster.nodes().iter().map(|node| self.files[node].lock().content().clone()).collect();
        for content in &contents {
            // The record 0 names its node, and the record 1 may be missing while the catalog is empty.
            let has_same_sessions = content.records.range(2..).eq(contents[0].records.range(2..));
            self.require(content.ids == contents[0].ids && has_same_sessions, || {
                "the databases differ".into()
            })?;
        }
        let verdict = self.clients.judge(&contents[0].ids);
        self.require(verdict.is_ok(), || verdict.err().unwrap_or_default())
    }
}
