//! Runs the Raft and key-value tests of the MIT distributed systems lab (6.824, later 6.5840) against the real
//! node, gateway and client ("clerk"), in simulated time.
//!
//! Each test keeps its original name, and has the same servers, clients, durations, network, crashes,
//! partitions and assertions ([`catalogue`]). The tests were written from a description of the lab, and contain
//! none of its code. They follow the 2022 edition, from which the reference figures come, and add the tests of
//! the other editions from 2020 to 2023 that it lacks.
//!
//! # How the lab's environment is simulated
//!
//! | in the lab | here |
//! | --- | --- |
//! | a call between servers | a request and a reply between Raft cores, each of which may be lost; a failed call simply gets no reply |
//! | the unreliable network | requests delayed by 0 to 26 ms, one request in ten lost, one reply in ten lost |
//! | long reordering | two replies in three are late by 200 to 2,199 ms, most of them a little |
//! | calls to a dead server take up to 7 s | not modelled: a Raft core never blocks on a call |
//! | `disconnect`, `connect` | both directions between a server and all others are cut, and restored |
//! | `crash`, `start` | the process is killed at any point of its disk operations; the next one recovers from the disk |
//! | `Start(command)` | a request to a node that does not forward; it is accepted when the command is in the node's log |
//! | `applyCh` | the state machine's list of commands, compared with the committed ones after each millisecond; the cluster's own checks run after every step |
//! | a log index | the number of a client's command: a leader's no-op is an entry without a number |
//! | `Snapshot(index)` | [`Event::TakeSnapshot`](crate::node::Event::TakeSnapshot) when the server has applied a command whose number ends in 9 |
//! | size of the Raft state | term, vote, and the encoded entries after the snapshot |
//! | size of the snapshot | length of the snapshot file |
//! | a clerk | Quorate's retrying client, over RESP, connected to a node's gateway; a lost request or reply breaks their connection |
//! | `Get`, `Put`, `Append` | `GET`, `SET`, `APPEND` |
//! | RPCs | requests between nodes and writes of clerks; replies are not counted, as the lab counts calls |
//!
//! The lab's simulated network and disks take no time. Here, each test's delays are chosen so that a client
//! completes at least about as many operations per second as in the reference figures.
//!
//! # The files
//!
//! | files | purpose |
//! | --- | --- |
//! | `catalogue` | the table of all tests and their parameters |
//! | `election`, `replication`, `persistence`, `compaction` | the Raft tests of parts 2A, 2B, 2C and 2D |
//! | `servers`, `agreement`, `checks` | their harness: the cluster, submitting commands, and assertions |
//! | `tester`, `oracle` | their state machine; the check of what each server applies |
//! | `workload`, `kv` | the key-value tests of parts 3A and 3B: the generic test, and the others |
//! | `service` | the harness of the key-value tests |
//! | `pace` | timeouts, disk speed and network conditions |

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

/// The time limit of a lab test, in simulated microseconds (120 s).
const LONGEST: Micros = 120_000_000;

/// The statistics that the original MIT lab printed for one run of a test, for comparison with ours.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Figures {
    /// The duration of the run in seconds, if known.
    pub seconds: Option<f64>,
    /// The number of RPCs that servers and clients sent.
    pub rpcs: u64,
    /// The total size of those RPCs in bytes, if known.
    pub bytes: Option<u64>,
    /// The number of committed commands, or of client calls in a key-value test.
    pub operations: u64,
}

/// A test of the MIT lab, with its parameters and the script that runs it.
#[derive(Debug, Clone, Copy)]
pub struct LabTest {
    /// The test's original name in snake case, such as `basic_agree_2b`.
    pub name: &'static str,
    /// The description that the original lab prints for this test.
    pub title: &'static str,
    /// The part of the lab that the test belongs to: `2A` to `2D`, `3A` or `3B`.
    pub part: &'static str,
    /// The number of servers in the cluster.
    pub servers: u64,
    /// The number of concurrent clients, or 0 if the test script sends the requests itself.
    pub clients: u64,
    /// Whether the network delays and loses messages.
    pub unreliable: bool,
    /// Whether servers crash and restart.
    pub crash: bool,
    /// Whether the network is partitioned at random.
    pub partitions: bool,
    /// Whether the clients share a set of keys and pick them at random, instead of each using its own key.
    pub random_keys: bool,
    /// The size of the Raft state, in bytes, at which a server takes a snapshot (the lab's `maxraftstate`).
    /// `None` disables snapshots.
    pub max_state: Option<u64>,
    /// Whether the harness of a Raft test tells the servers to take snapshots.
    pub snapshots: bool,
    /// The maximum delay of a message on the reliable network, in microseconds. The minimum is half of this
    /// value.
    pub delay: Micros,
    /// The reference statistics from a run of the original lab, if any are known.
    pub seed_figures: Option<Figures>,
    script: fn(&LabTest, u64) -> Checked<LabReport>,
}

impl LabTest {
    /// Runs the test once. The same seed always produces the same run.
    ///
    /// # Errors
    ///
    /// Returns the first failed assertion of the test, or the first violation that the simulator's own
    /// invariant checks find.
    pub fn run(&self, seed: u64) -> Result<LabReport, Violation> {
        let report = (self.script)(self, seed)?;
        if report.time <= LONGEST {
            return Ok(report);
        }
        let what = format!("the test took {} s, and may take 120", report.time / 1_000_000);
        Err(Violation { seed, at: report.time, node: NodeId(0), what })
    }
}

/// The statistics of one run of a lab test.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LabReport {
    /// The duration of the run, in simulated microseconds.
    pub time: Micros,
    /// The number of servers in the cluster.
    pub peers: u64,
    /// The number of requests that servers and clients sent.
    pub rpcs: u64,
    /// The number of bytes sent between servers, and between clients and servers.
    pub bytes: u64,
    /// The number of committed commands, or of client calls in a key-value test.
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

    /// Returns the difference between this report and an `earlier` report of the same run.
    fn since(&self, earlier: &Self) -> Self {
        Self {
            time: self.time - earlier.time,
            peers: self.peers,
            rpcs: self.rpcs - earlier.rpcs,
            bytes: self.bytes - earlier.bytes,
            operations: self.operations - earlier.operations,
        }
    }

    /// Adds the statistics of another run of the same test to this report.
    pub fn add(&mut self, other: &Self) {
        self.time += other.time;
        self.peers = other.peers;
        self.rpcs += other.rpcs;
        self.bytes += other.bytes;
        self.operations += other.operations;
    }
}

/// Returns the header line of the table whose rows [`summary`] formats.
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

/// Formats one table row with a test's average statistics. `sum` is the total of the reports of `seeds` runs.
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
