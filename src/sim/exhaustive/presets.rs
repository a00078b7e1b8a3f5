//! Ready-made bounds for the model checker. The state counts in the comments apply to the current Raft core
//! with these settings.

use super::bounds::{Bounds, Budget, Start};

const NONE: Budget = Budget::NONE;

impl Bounds {
    /// Returns bounds for two nodes with the default settings: two election timeouts, one proposal, one crash
    /// and one snapshot. The exploration takes seconds.
    pub const fn two_nodes() -> Self {
        Self {
            budget: Budget { timeouts: 2, proposals: 1, crashes: 1, snapshots: 1, ..NONE },
            ..Self::new(2)
        }
    }

    /// Returns bounds for three nodes with an established leader: one election timeout, one proposal and one
    /// crash. The exploration takes seconds.
    ///
    /// PreVote and CheckQuorum are off, because safety must not depend on them and they would make some states
    /// unreachable.
    pub const fn three_nodes() -> Self {
        let budget = Budget { timeouts: 1, proposals: 1, crashes: 1, ..NONE };
        Self { budget, start: Start::Established, ..Self::new(3).with_elections(false, false) }
    }

    /// Returns bounds for three nodes with an established leader, two election timeouts and one crash. The
    /// exploration visits about 12 million states and takes about a minute.
    pub const fn three_nodes_long() -> Self {
        Self { budget: Budget { timeouts: 2, crashes: 1, ..NONE }, ..Self::three_nodes() }
    }

    /// Returns a suite of small named explorations that together reach every part of the core. The suite takes
    /// about 15 seconds.
    pub const fn suite() -> [(&'static str, Self); 8] {
        let led = Self { start: Start::Established, ..Self::new(3) };
        let plain = led.with_elections(false, false);
        let rivals = Budget { timeouts: 2, ..NONE };
        let repeated = Budget { timeouts: 2, proposals: 1, repeats: 1, ..NONE };
        let read = Budget { timeouts: 1, reads: 1, repeats: 1, ..NONE };
        let snapshot = Budget { timeouts: 1, crashes: 1, snapshots: 1, ..NONE };
        let write = Budget { timeouts: 1, proposals: 1, ..NONE };
        let passed = Self { start: Start::SnapshotComes, budget: Budget { timeouts: 1, ..NONE }, ..plain };
        [
            ("two nodes", Self::two_nodes()),
            ("two nodes, a message comes twice", Self { budget: repeated, ..Self::new(2) }),
            ("three nodes, rival candidates", Self { budget: rivals, start: Start::Founded, ..plain }),
            ("three nodes, a crash around a write", Self::three_nodes()),
            ("three nodes, a read", Self { budget: read, ..plain }),
            ("three nodes, a snapshot is sent", Self { budget: snapshot, ..plain }),
            ("three nodes, a snapshot that the next leader knows nothing of", passed),
            ("three nodes, PreVote and CheckQuorum", Self { budget: write, ..led }),
        ]
    }

    /// Returns a suite of larger named explorations. The suite visits 25 million states, and takes about three
    /// minutes and a gigabyte of memory.
    pub const fn long_suite() -> [(&'static str, Self); 5] {
        let plain = Self::three_nodes();
        let write = Budget { timeouts: 1, proposals: 1, ..NONE };
        let campaigns = Budget { timeouts: 2, ..write };
        [
            ("two campaigns and a crash", Self::three_nodes_long()),
            ("a read around a write and a campaign", Self { budget: Budget { reads: 1, ..write }, ..plain }),
            (
                "a snapshot around a write and a campaign",
                Self { budget: Budget { snapshots: 1, ..write }, ..plain },
            ),
            ("two campaigns around a write, up to 20 steps", Self { budget: campaigns, depth: 20, ..plain }),
            (
                "a heartbeat around a write and a campaign, up to 22 steps",
                Self { budget: Budget { beats: 1, ..write }, depth: 22, ..plain },
            ),
        ]
    }
}
