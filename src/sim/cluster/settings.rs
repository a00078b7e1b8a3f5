//! The settings of a simulated cluster: its size, node configuration, disks, clocks and checks.

use std::collections::BTreeMap;

use crate::node::{self, Addresses, Fault};
use crate::raft::{self, DiskId, NodeId};
use crate::rng::Rng;
use crate::sim::clock::Clock;
use crate::sim::disk::{DiskWeather, Pace};
use crate::sim::network::{Care, Kind};

/// The settings of a simulated cluster. The same settings always produce the same run.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The seed from which every random decision of the run is derived.
    pub seed: u64,
    /// The number of nodes. Their ids start at 1.
    pub nodes: u64,
    /// The number of additional machines that may join the cluster.
    pub spares: u64,
    /// The configuration template for all nodes. The id, disk id, seed and founders are filled in for each
    /// node.
    pub node: node::Config,
    /// The number of disk operations per thousand that stall, each for up to 30 milliseconds.
    pub stalls: u64,
    /// Whether the clocks differ in rate, by up to 200 ppm, and in Unix time, by up to 2 seconds.
    pub clocks_differ: bool,
    /// The sampling rate of the durability check, per thousand votes, acknowledgements and commits. For each
    /// sample, the disk is checked as if the power had just failed.
    pub probed: u64,
    /// Whether the safety checkers run after every step. Turn this off only in tests that roll back the whole
    /// cluster, where no node could remember the lost state.
    pub watched: bool,
    /// Decides from a frame's payload whether the network may lose, duplicate and reorder the frame. By
    /// default, it may do so with [Raft messages](Kind::care).
    pub care: fn(payload: &[u8]) -> Care,
    /// Returns whether a halt with the given fault is expected. Any other halt is a violation.
    pub tolerated: fn(&Fault) -> bool,
}

/// Returns the peer address and the client address of the node `id`.
pub(super) fn addresses(id: NodeId) -> Addresses {
    Addresses { peer: format!("n{id}:7200"), client: format!("n{id}:7100") }
}

impl Settings {
    /// Returns settings under which a small cluster quickly reaches rare situations: log segments of 64 KiB,
    /// and a snapshot after every 32 KiB of log.
    pub fn new(seed: u64, nodes: u64) -> Self {
        let raft = raft::Config { trailing_bytes: 4 << 10, ..raft::Config::new(NodeId(1), 0) };
        let node = node::Config {
            raft,
            segment_bytes: 64 << 10,
            snapshot_log_bytes: Some(32 << 10),
            max_sessions: 1000,
            ..node::Config::new(NodeId(1), BTreeMap::new(), DiskId(0), 0).named("simulated")
        };
        Self {
            seed,
            nodes,
            spares: 0,
            node,
            stalls: 2,
            probed: 20,
            watched: true,
            clocks_differ: true,
            care: |payload| Kind::of(payload).care(),
            tolerated: |_| false,
        }
    }

    /// Returns the node configuration of each machine, including the spare machines.
    pub(super) fn configs(&self) -> impl Iterator<Item = node::Config> + '_ {
        let founders: BTreeMap<_, _> =
            (1..=self.nodes).map(|id| (NodeId(id), addresses(NodeId(id)))).collect();
        (1..=self.nodes + self.spares).map(move |id| {
            let mut rng = Rng::stream(self.seed, 200 + id);
            let fresh_disk = DiskId(u128::from(rng.next_u64()) << 64 | u128::from(rng.next_u64()));
            let raft = raft::Config { id: NodeId(id), seed: self.seed, ..self.node.raft.clone() };
            node::Config { raft, founders: founders.clone(), fresh_disk, ..self.node.clone() }
        })
    }

    /// Returns the behaviour of a disk without injected faults: it is fast, apart from occasional stalls.
    pub(super) fn usual_disk(&self) -> DiskWeather {
        let stalls = self.stalls.try_into().unwrap_or(u32::MAX);
        DiskWeather { pace: Pace { stalls, ..Pace::BRISK }, ..DiskWeather::CALM }
    }

    pub(super) fn clock(&self, rng: &mut Rng) -> Clock {
        if !self.clocks_differ {
            return Clock::default();
        }
        Clock {
            origin: rng.below(1 << 40),
            drift_ppm: rng.below(401) as i32 - 200,
            wall_ahead_ms: rng.below(4001) as i64 - 2000,
            ..Clock::default()
        }
    }
}
