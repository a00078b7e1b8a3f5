//! The limits of an exploration, and its results.

use std::collections::BTreeMap;

/// How often each event may happen, over all nodes. Messages and disk writes need no budget:
/// whatever was sent or issued may be delivered or completed at any time, or never.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Budget {
    /// A node hears nothing for two election timeouts. It campaigns or, if it leads, steps down.
    pub timeouts: u8,
    /// A leader's heartbeat is due.
    pub beats: u8,
    /// A leader gets a command to propose.
    pub proposals: u8,
    /// A leader gets a linearizable read.
    pub reads: u8,
    /// A node crashes and restarts. Of its unfinished writes, any number of leading pieces is on
    /// disk.
    pub crashes: u8,
    /// A message is delivered and stays in the network, to be delivered again.
    pub repeats: u8,
    /// A node saves a snapshot of everything it applied, and compacts its log up to there.
    pub snapshots: u8,
}

impl Budget {
    /// Nothing happens.
    pub const NONE: Self =
        Self { timeouts: 0, beats: 0, proposals: 0, reads: 0, crashes: 0, repeats: 0, snapshots: 0 };
}

/// Where an exploration starts. The way there uses neither budget nor depth.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// Just after the foundation.
    Founded,
    /// The first node leads term 1, and nothing is in progress.
    Established,
    /// A leader has committed an entry and sent a snapshot of it to the last node, which has not
    /// installed it yet. The other nodes have the entry, but do not know that it is committed.
    /// Needs at least three nodes.
    SnapshotComes,
}

/// What is explored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bounds {
    /// The number of nodes, all of them voters: 1 to [`MOST_NODES`].
    pub nodes: usize,
    /// [`Config::pre_vote`](crate::raft::Config::pre_vote) of every node.
    pub pre_vote: bool,
    /// [`Config::check_quorum`](crate::raft::Config::check_quorum) of every node.
    pub check_quorum: bool,
    /// Where it begins.
    pub start: Start,
    /// What may happen at most.
    pub budget: Budget,
    /// The maximum number of steps from the start. States at this depth are checked, but not
    /// continued.
    pub depth: u32,
    /// The maximum number of states. Each takes about 50 bytes, and those of the two last depths
    /// 250 more.
    pub states: usize,
    /// Treats situations as equal if they differ only by an exchange of nodes.
    pub symmetry: bool,
}

/// The maximum number of nodes.
pub const MOST_NODES: usize = 5;

impl Bounds {
    /// `nodes` nodes with the core's default settings and an empty budget.
    pub const fn new(nodes: usize) -> Self {
        Self {
            nodes,
            pre_vote: true,
            check_quorum: true,
            start: Start::Founded,
            budget: Budget::NONE,
            depth: u32::MAX,
            states: 20_000_000,
            symmetry: true,
        }
    }

    /// The same with other values of the two settings that change elections.
    pub const fn with_elections(self, pre_vote: bool, check_quorum: bool) -> Self {
        Self { pre_vote, check_quorum, ..self }
    }
}

/// Progress of an exploration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// Steps from the start to the states that are being continued.
    pub depth: u32,
    /// Different states found.
    pub states: usize,
    /// Steps taken, whether they lead to new or to known states.
    pub transitions: u64,
    /// States that were found but not continued yet.
    pub waiting: usize,
}

/// What an exploration found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exploration {
    /// Different states.
    pub states: usize,
    /// Steps taken between them.
    pub transitions: u64,
    /// The largest number of steps that are needed to reach one of them.
    pub depth: u32,
    /// Whether everything within the budget was explored. If not, a limit ended the exploration.
    pub complete: bool,
    /// The number of different states of a single node.
    pub node_states: usize,
    /// The number of different steps of a single node. This is how often a core was called.
    pub node_steps: usize,
    /// The number of states in which each event had happened. It shows what was explored.
    pub reached: BTreeMap<&'static str, u64>,
    /// The first violation, if there is one.
    pub violation: Option<Counterexample>,
}

/// A shortest path to a violation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Counterexample {
    /// What does not hold.
    pub broken: String,
    /// Each step in words. The last one breaks the invariant.
    pub path: Vec<String>,
}
