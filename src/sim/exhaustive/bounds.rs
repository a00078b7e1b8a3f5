//! The input and output types of the model checker: the limits of an exploration, its progress reports and its
//! result.

use std::collections::BTreeMap;

/// The maximum number of times that each kind of event may happen along one path, summed over all nodes.
/// Message deliveries and disk completions need no budget: any pending message or write may complete at any
/// time, or never.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Budget {
    /// The maximum number of election timeouts. On a timeout, a follower or candidate campaigns, and a leader
    /// steps down.
    pub timeouts: u8,
    /// The maximum number of times that a leader's heartbeat timer fires.
    pub beats: u8,
    /// The maximum number of commands proposed to a leader.
    pub proposals: u8,
    /// The maximum number of linearizable reads requested from a leader.
    pub reads: u8,
    /// The maximum number of times that a node crashes and restarts. Any prefix of its pending writes may
    /// survive a crash.
    pub crashes: u8,
    /// The maximum number of duplicated messages. A duplicated message is delivered but stays in the network.
    pub repeats: u8,
    /// The maximum number of times that a node snapshots its applied state and compacts its log up to that
    /// point.
    pub snapshots: u8,
    /// The maximum number of times that a command panics at its leader. If this is not 0, a leader runs each command
    /// before it commits it, and that takes a step.
    pub panics: u8,
}

impl Budget {
    /// A budget that allows none of the events.
    pub const NONE: Self = Self {
        timeouts: 0,
        beats: 0,
        proposals: 0,
        reads: 0,
        crashes: 0,
        repeats: 0,
        snapshots: 0,
        panics: 0,
    };
}

/// The initial state of an exploration. The steps that lead to it do not count against the budget or the depth
/// limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// The cluster has just been created, and no election has taken place.
    Founded,
    /// The first node is the leader of term 1, and no messages or writes are pending.
    Established,
    /// A leader has committed an entry and sent a snapshot that covers it to the last node, which has not
    /// installed the snapshot yet. The other followers have the entry, but do not know that it is committed.
    /// Requires at least three nodes.
    SnapshotComes,
}

/// The cluster settings and the limits of an exploration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bounds {
    /// The number of nodes: 1 to [`MOST_NODES`].
    pub nodes: usize,
    /// How many of the nodes, counted from the last, have no vote. Learners turn the symmetry reduction off.
    pub learners: usize,
    /// The value of [`Config::pre_vote`](crate::raft::Config::pre_vote) on every node.
    pub pre_vote: bool,
    /// The value of [`Config::check_quorum`](crate::raft::Config::check_quorum) on every node.
    pub check_quorum: bool,
    /// The initial state of the exploration.
    pub start: Start,
    /// The maximum number of timeouts, proposals, crashes and other events along one path.
    pub budget: Budget,
    /// The maximum number of steps from the initial state. States at this depth are checked, but not expanded.
    pub depth: u32,
    /// The maximum number of states to visit. Each state takes about 50 bytes of memory, and those at the two
    /// deepest levels take 250 bytes more.
    pub states: usize,
    /// Whether to treat two states as equal if they differ only by a permutation of node ids (symmetry
    /// reduction).
    pub symmetry: bool,
}

/// The maximum number of nodes that the model checker supports.
pub const MOST_NODES: usize = 5;

impl Bounds {
    /// Returns bounds for a cluster of `nodes` nodes, with the core's default settings and an empty budget.
    pub const fn new(nodes: usize) -> Self {
        Self {
            nodes,
            learners: 0,
            pre_vote: true,
            check_quorum: true,
            start: Start::Founded,
            budget: Budget::NONE,
            depth: u32::MAX,
            states: 20_000_000,
            symmetry: true,
        }
    }

    /// Returns these bounds with PreVote and CheckQuorum turned on or off as given.
    pub const fn with_elections(self, pre_vote: bool, check_quorum: bool) -> Self {
        Self { pre_vote, check_quorum, ..self }
    }
}

/// A progress report of a running exploration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// The depth, in steps from the initial state, of the states that are being expanded.
    pub depth: u32,
    /// The number of distinct states found so far.
    pub states: usize,
    /// The number of steps taken so far, including those that led to an already visited state.
    pub transitions: u64,
    /// The number of states that have been found but not expanded yet.
    pub waiting: usize,
}

/// The result of an exploration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exploration {
    /// The number of distinct cluster states that were visited.
    pub states: usize,
    /// The number of steps taken, including those that led to an already visited state.
    pub transitions: u64,
    /// The greatest distance, in steps, from the initial state to a visited state.
    pub depth: u32,
    /// Whether every state within the budget was explored. `false` if a limit, the progress callback or a
    /// violation ended the search early.
    pub complete: bool,
    /// The number of distinct states of individual nodes.
    pub node_states: usize,
    /// The number of distinct steps of individual nodes, which is how often a Raft core was actually called.
    pub node_steps: usize,
    /// Coverage counters: for each notable event, such as "commit", the number of distinct node steps in which
    /// it happened.
    pub reached: BTreeMap<&'static str, u64>,
    /// The first violation, if there is one.
    pub violation: Option<Counterexample>,
}

/// A shortest sequence of steps that leads to a violation of an invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Counterexample {
    /// A description of the violated invariant.
    pub broken: String,
    /// A description of each step. The last step violates the invariant.
    pub path: Vec<String>,
}
