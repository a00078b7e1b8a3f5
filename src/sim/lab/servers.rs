//! The harness of the lab's Raft tests. It runs a simulated cluster, and lets a test advance time and
//! disconnect, crash and restart servers.

use std::collections::{BTreeMap, BTreeSet};

use super::agreement::Agreement;
use super::oracle::Oracle;
use super::tester::Tester;
use super::{LabReport, LabTest, pace};
use crate::node::Event;
use crate::raft::{NodeId, Role, Term};
use crate::rng::Rng;
use crate::sim::cluster::{Checked, Cluster, Crash, Settings, Violation};
use crate::time::Micros;

/// A millisecond, expressed in microseconds.
pub(super) const MS: Micros = 1_000;

/// The "election timeout" by which the lab's tests measure their waits: one second. The servers' real election
/// timeout is shorter.
pub(super) const ET: Micros = 1_000 * MS;

/// The interval at which the harness checks the servers' applied commands.
const TICK: Micros = MS;

/// The number of commands between two snapshots, in tests that use snapshots.
const SNAPSHOT_EVERY: usize = 10;

/// The simulated cluster of a Raft test, together with the state of the test harness.
#[derive(Debug)]
pub(super) struct Servers {
    pub(super) sim: Cluster<Tester>,
    /// The random generator for the fault schedule: which server is disconnected, and how long each wait lasts.
    pub(super) rng: Rng,
    /// The random generator for the contents of commands.
    pub(super) workload: Rng,
    pub(super) oracle: Oracle,
    connected: BTreeSet<NodeId>,
    seed: u64,
    /// Whether the harness tells the servers to take snapshots.
    takes_snapshots: bool,
    /// The commands that are being submitted in the background, concurrently with the test script.
    pub(super) background: Vec<Agreement>,
    /// The size of each crashed server's Raft state at the time of its crash, in bytes.
    left_behind: BTreeMap<NodeId, usize>,
    /// The number of commands submitted so far. Each command begins with this counter, which makes it unique.
    pub(super) offers: u32,
}

impl Servers {
    /// Starts a cluster of empty servers that are all connected to each other.
    pub(super) fn new(test: &LabTest, seed: u64) -> Checked<Self> {
        let mut settings = Settings::new(seed, test.servers);
        pace::of_servers(test, &mut settings);
        let mut sim = Cluster::new(settings);
        pace::set_weather(test, test.unreliable, &mut sim.network);
        pace::speed_disks(&mut sim);
        sim.start_all()?;
        Ok(Self {
            connected: sim.nodes().into_iter().collect(),
            sim,
            rng: Rng::stream(seed, 300),
            workload: Rng::stream(seed, 301),
            oracle: Oracle::default(),
            seed,
            takes_snapshots: test.snapshots,
            background: Vec::new(),
            left_behind: BTreeMap::new(),
            offers: 0,
        })
    }

    /// Advances simulated time by `micros` microseconds, while checking the servers and driving the background
    /// submissions.
    pub(super) fn sleep(&mut self, micros: Micros) -> Checked<()> {
        let end = self.sim.now() + micros;
        while self.sim.now() < end {
            self.tick(TICK.min(end - self.sim.now()))?;
            self.pursue_agreements()?;
        }
        Ok(())
    }

    /// Advances simulated time by `micros` microseconds in one step, and then checks the servers.
    pub(super) fn tick(&mut self, micros: Micros) -> Checked<()> {
        self.sim.run_for(micros)?;
        self.look()
    }

    /// Checks each server's newly applied commands against the committed commands, and triggers any snapshots
    /// that are due.
    fn look(&mut self) -> Checked<()> {
        self.oracle.learn(self.sim.committed());
        for node in self.sim.nodes() {
            let Some(replica) = self.sim.replica(node) else { continue };
            let checked = self.oracle.check(node, replica);
            checked.map_err(|what| self.violation(format!("{node:?}: {what}")))?;
            if self.takes_snapshots && self.wants_snapshot(node) {
                self.sim.tell(node, Event::TakeSnapshot);
            }
        }
        Ok(())
    }

    /// Returns whether `node` is due for a snapshot: it has applied a command whose number ends in 9 (9, 19,
    /// 29, …), and no snapshot covers that command yet.
    fn wants_snapshot(&self, node: NodeId) -> bool {
        let due = (self.oracle.applied(node) + 1) / SNAPSHOT_EVERY * SNAPSHOT_EVERY;
        let Some(replica) = self.sim.replica(node).filter(|_| due > 0) else { return false };
        let covered = replica.raft().status().snapshot.map_or(0, |snapshot| snapshot.last.index);
        self.oracle.count_upto(covered) + 1 < due
    }

    /// Returns the ids of all servers.
    pub(super) fn all(&self) -> Vec<NodeId> {
        self.sim.nodes()
    }

    /// Returns the server whose id is `places` higher than `node`, wrapping around after the last server.
    pub(super) fn after(&self, node: NodeId, places: u64) -> NodeId {
        let n = self.sim.nodes().len() as u64;
        NodeId((node.0 - 1 + places) % n + 1)
    }

    /// Returns the id of a randomly chosen server.
    pub(super) fn random(&mut self) -> NodeId {
        NodeId(1 + self.rng.below(self.sim.nodes().len() as u64))
    }

    /// Returns a random number as a string, for use as a command's value.
    pub(super) fn number(&mut self) -> String {
        format!("{}", self.workload.below(1 << 30))
    }

    /// Returns whether `node` is connected to the network.
    pub(super) fn is_connected(&self, node: NodeId) -> bool {
        self.connected.contains(&node)
    }

    /// Returns the number of connected servers.
    pub(super) fn connected(&self) -> usize {
        self.connected.len()
    }

    /// Disconnects `node` from all other servers. Its process keeps running.
    pub(super) fn disconnect(&mut self, node: NodeId) {
        self.connected.remove(&node);
        self.cut_off_the_disconnected();
    }

    /// Reconnects `node` to all other connected servers.
    pub(super) fn connect(&mut self, node: NodeId) {
        self.connected.insert(node);
        self.cut_off_the_disconnected();
    }

    fn cut_off_the_disconnected(&mut self) {
        let nodes = self.sim.nodes();
        self.sim.network.heal();
        for &node in nodes.iter().filter(|node| !self.connected.contains(node)) {
            self.sim.network.partition(&[node], nodes.iter().copied());
        }
    }

    /// Returns whether the process of `node` is running.
    pub(super) fn is_up(&self, node: NodeId) -> bool {
        self.sim.is_up(node)
    }

    /// Kills the process of `node`, if it is running, and disconnects the server.
    pub(super) fn crash(&mut self, node: NodeId) {
        let bytes = self.state_bytes(node);
        self.left_behind.insert(node, bytes);
        self.sim.crash(node, Crash::Process);
        self.disconnect(node);
    }

    /// Restarts `node` from its disk, killing its process first if necessary. The server stays disconnected.
    pub(super) fn restart(&mut self, node: NodeId) -> Checked<()> {
        self.crash(node);
        self.oracle.restarted(node);
        self.sim.start(node)
    }

    /// [Restarts](Self::restart) `node` and reconnects it.
    pub(super) fn restart_connected(&mut self, node: NodeId) -> Checked<()> {
        self.restart(node)?;
        self.connect(node);
        Ok(())
    }

    /// Returns the term of `node` and whether it considers itself the leader, or `None` if it is not running.
    pub(super) fn role(&self, node: NodeId) -> Option<(Term, bool)> {
        let status = self.sim.replica(node)?.raft().status();
        Some((status.term, status.role == Role::Leader))
    }

    /// Returns the size of the Raft state of `node` in bytes, as the lab's persister would count it: the term,
    /// the vote, and the encoded entries after the snapshot.
    ///
    /// This is the logical size. The size on disk would not be comparable, because our records are padded to
    /// blocks and our segments are preallocated, unlike the lab's in-memory persister. The lab's limit concerns
    /// what remains after compaction, and that is counted in full.
    pub(super) fn state_bytes(&self, node: NodeId) -> usize {
        const TERM_AND_VOTE: usize = 16;
        match self.sim.replica(node) {
            Some(replica) => TERM_AND_VOTE + replica.raft().status().log_bytes,
            None => self.left_behind.get(&node).copied().unwrap_or(0),
        }
    }

    /// Returns the statistics of the test so far.
    pub(super) fn report(&self) -> LabReport {
        LabReport::of(&self.sim, self.oracle.count() as u64)
    }

    /// Returns a test failure with the message `what`, at the current simulated time.
    pub(super) fn violation(&self, what: String) -> Violation {
        Violation { seed: self.seed, at: self.sim.now(), node: NodeId(0), what }
    }

    /// Fails the test with the message from `what`, unless `holds` is true.
    pub(super) fn require(&self, holds: bool, what: impl FnOnce() -> String) -> Checked<()> {
        if holds { Ok(()) } else { Err(self.violation(what())) }
    }
}
