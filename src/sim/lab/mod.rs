//! The tests of the MIT lab (6.824, later 6.5840), in simulated time with the real node, gateway
//! and clerk.
//!
//! Each test of the lab's Raft and key-value parts has its original name here, with the same
//! servers, clients, durations, network, crashes, partitions and assertions ([`catalogue`]). The
//! tests were written anew from a description of the lab and contain none of its code. They follow
//! the edition of 2022, to which the reference figures belong, and include the tests of 2020 to
//! 2023 that it omits.
//!
//! # How the lab's environment is simulated
//!
//! | in the lab | here |
//! | --- | --- |
//! | a call between servers | two messages of the cores, each of which may be lost; a failed call is silence |
//! | the unreliable network | requests delayed by 0 to 26 ms, one request in ten lost, one reply in ten lost |
//! | long reordering | two replies in three are late by 200 to 2,199 ms, most of them a little |
//! | calls to a dead server take up to 7 s | a core waits for no call, so nothing takes long |
//! | `disconnect`, `connect` | both directions between a server and all others are cut, and restored |
//! | `crash`, `start` | the process is killed at any point of its disk operations; the next one recovers from the disk |
//! | `Start(command)` | a request to a node that does not forward; it is accepted when the command is in the node's log |
//! | `applyCh` | the state machine's list of commands, compared with the committed ones after each millisecond; the cluster's own checks run after every step |
//! | a log index | the number of a client's command: a leader's no-op is an entry without a number |
//! | `Snapshot(index)` | [`Event::TakeSnapshot`](crate::node::Event::TakeSnapshot) when the server has applied a command whose number ends in 9 |
//! | size of the Raft state | term, vote, and the encoded entries after the snapshot |
//! | size of the snapshot | length of the snapshot file |
//! | a clerk | the clerk, over RESP, with the gateway of a node; a lost request or reply breaks their connection |
//! | `Get`, `Put`, `Append` | `GET`, `SET`, `APPEND` |
//! | RPCs | requests between nodes and writes of clerks; replies are not counted, as the lab counts calls |
//!
//! The lab's simulated network and disks take no time. Here each test has delays with which a
//! client completes about as many operations per second as the servers behind the reference
//! figures, or more.

mod agreement;
mod catalogue;
mod checks;
mod compaction;
mod election;
mod kv;
mod oracle;
mod pace;
mod persistence;
mod replication;
mod servers;
mod service;
mod tester;
mod workload;

pub use catalogue::catalogue;

use super::cluster::{Checked, Cluster, Violation};
use super::network::{Kind, Kinds};
use crate::raft::NodeId;
use crate::replica::StateMachine;
use crate::time::Micros;

/// A test of the lab ends within so much time.
const LONGEST: Micros = 120_000_000;

/// Reference figures of one run of a lab test.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Figures {
    /// Duration in seconds, if known.
    pub seconds: Option<f64>,
    /// Calls of servers and clerks.
    pub rpcs: u64,
    /// Size of these calls in bytes, if known.
    pub bytes: Option<u64>,
    /// Commands or clerks' calls.
    pub operations: u64,
}

/// A test of the lab.
#[derive(Debug, Clone, Copy)]
pub struct LabTest {
    /// Its original name, in this project's spelling.
    pub name: &'static str,
    /// What the lab prints.
    pub title: &'static str,
    /// The part of the lab: `2A` to `2D`, `3A`, `3B`.
    pub part: &'static str,
    /// Servers.
    pub servers: u64,
    /// The number of concurrent clients, or 0 if the test itself is the client.
    pub clients: u64,
    /// Whether the network delays and loses messages.
    pub unreliable: bool,
    /// Whether servers crash and restart.
    pub crash: bool,
    /// Whether the network is partitioned at random.
    pub partitions: bool,
    /// Whether clients use the same random keys.
    pub random_keys: bool,
    /// The lab's `maxraftstate` in bytes. `None` for no snapshots.
    pub max_state: Option<u64>,
    /// Whether the tester of a Raft test takes snapshots.
    pub snapshots: bool,
    /// The longest delay of a message on the reliable network, in microseconds. The shortest is
    /// half of it.
    pub delay: Micros,
    /// What the seeds printed.
    pub seed_figures: Option<Figures>,
    script: fn(&LabTest, u64) -> Checked<LabReport>,
}

impl LabTest {
    /// Runs the test once. The same seed gives the same run.
    ///
    /// # Errors
    ///
    /// The first failed assertion of the test, or of the cluster's own checks.
    pub fn run(&self, seed: u64) -> Result<LabReport, Violation> {
        let report = (self.script)(self, seed)?;
        if report.time <= LONGEST {
            return Ok(report);
        }
        let what = format!("the test took {} s, and may take 120", report.time / 1_000_000);
        Err(Violation { seed, at: report.time, node: NodeId(0), what })
    }
}

/// The figures of a run, in simulated time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LabReport {
    /// Duration in microseconds.
    pub time: Micros,
    /// Servers.
    pub peers: u64,
    /// Requests of servers and clerks.
    pub rpcs: u64,
    /// Bytes between servers, and between clerks and servers.
    pub bytes: u64,
    /// Committed commands, or calls of clerks.
    pub operations: u64,
}

impl LabReport {
    fn of<S: StateMachine>(cluster: &Cluster<S>, operations: u64) -> Self {
        const REQUESTS: Kinds = Kinds::CORE_REQUESTS.with(Kind::Forward);
        let counts = cluster.network.counts();
        Self {
            time: cluster.now(),
            peers: cluster.nodes().len() as u64,
            rpcs: counts.sent(REQUESTS).frames + counts.requests.frames,
            bytes: counts.sent(Kinds::ALL).bytes + counts.requests.bytes + counts.replies.bytes,
            operations,
        }
    }

    /// What was added since this earlier report of the same run.
    fn since(&self, earlier: &Self) -> Self {
        Self {
            time: self.time - earlier.time,
            peers: self.peers,
            rpcs: self.rpcs - earlier.rpcs,
            bytes: self.bytes - earlier.bytes,
            operations: self.operations - earlier.operations,
        }
    }

    /// Adds the figures of another run of the same test.
    pub fn add(&mut self, other: &Self) {
        self.time += other.time;
        self.peers = other.peers;
        self.rpcs += other.rpcs;
        self.bytes += other.bytes;
        self.operations += other.operations;
    }
}

/// The head of the table whose lines [`summary`] returns.
pub fn summary_head() -> String {
    format!(
        "{:<52} {:>6} {:>7} {:>9} {:>9} {:>11} {:>10}",
        "test (means of all seeds; in brackets the seed runs')",
        "seeds",
        "peers",
        "time",
        "rpcs",
        "bytes",
        "ops"
    )
}

/// One line with the averages of a test. `sum` is the sum of the reports of this many seeds.
pub fn summary(test: &LabTest, seeds: u64, sum: &LabReport) -> String {
    let runs = seeds.max(1);
    let seconds = sum.time as f64 / runs as f64 / 1e6;
    let known = test.seed_figures.map_or(String::new(), |known| {
        let bytes = known.bytes.map_or(String::new(), |bytes| format!(", {bytes} B"));
        let seconds = known.seconds.map_or(String::new(), |seconds| format!("{seconds} s, "));
        format!("  ({seconds}{} rpcs{bytes}, {} ops)", known.rpcs, known.operations)
    });
    format!(
        "{:<52} {seeds:>6} {:>7} {seconds:>7.1} s {:>9} {:>11} {:>10}{known}",
        format!("{} {}", test.part, test.name),
        sum.peers,
        sum.rpcs / runs,
        sum.bytes / runs,
        sum.operations / runs,
    )
}
