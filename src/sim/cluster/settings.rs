//! What a cluster is made of.

use std::collections::BTreeMap;

use crate::node::{self, Addresses, Fault};
use crate::raft::{self, DiskId, NodeId};
use crate::rng::Rng;
use crate::sim::clock::Clock;
use crate::sim::disk::{DiskWeather, Pace};
use crate::sim::network::{Care, Kind};

/// Settings of a cluster. The same settings lead to the same run.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Decides everything.
    pub seed: u64,
    /// The number of nodes. Their ids start at 1.
    pub nodes: u64,
    /// The number of additional machines that may join the cluster.
    pub spares: u64,
    /// The settings of all nodes. Identity, seed and founders are set for each node.
    pub node: node::Config,
    /// How many of a thousand disk operations stall, for up to 30 milliseconds.
    pub stalls: u64,
    /// Whether the clocks differ in rate, by up to 200 ppm, and in Unix time, by up to 2 seconds.
    pub clocks_differ: bool,
    /// For how many of a thousand frames with a promise the disk is checked as after a power
    /// failure.
    pub probed: u64,
    /// Whether every step is checked. Off only for tests that set back a whole cluster, of which
    /// nobody could remember anything.
    pub watched: bool,
    /// Which frames between nodes may be lost, duplicated and reordered: [messages between
    /// cores](Kind::care).
    pub care: fn(payload: &[u8]) -> Care,
    /// Which halts are expected. Any other halt is a violation.
    pub tolerated: fn(&Fault) -> bool,
}

/// Where a node is reached.
pub(super) fn addresses(id: NodeId) -> Addresses {
    Addresses { peer: format!("n{id}:7200"), client: format!("n{id}:7100") }
}

impl Settings {
    /// Settings that soon lead a small cluster to rare situations: segments of 64 KiB, and a
    /// snapshot after every 32 KiB of log.
    pub fn new(seed: u64, nodes: u64) -> Self {
        let raft = raft::Config { trailing_bytes: 4 << 10, ..raft::Config::new(NodeId(1), 0) };
        let node = node::Config {
            raft,
            segment_bytes: 64 << 10,
            snapshot_log_bytes: Some(32 << 10),
            max_sessions: 1000,
            ..node::Config::new(NodeId(1), BTreeMap::new(), DiskId(0), 0)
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

    /// The configuration of each node.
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

    /// How disks are where nothing befalls them.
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
