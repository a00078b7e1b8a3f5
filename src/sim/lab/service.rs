//! The harness of the lab's key-value tests (part 3). It runs a simulated cluster with clients ("clerks" in the
//! lab), and checks their history for linearizability.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::servers::MS;
use super::{LabReport, LabTest, pace};
use crate::kv::KvStore;
use crate::raft::NodeId;
use crate::redis::client::{CallId, CallKind};
use crate::redis::resp::Value;
use crate::rng::Rng;
use crate::sim::check::{HistoryOf, KvModel, OpId, Verdict, linearizable};
use crate::sim::cluster::{Checked, ClerkId, Cluster, Crash, Settings, Violation};
use crate::storage::FileName;
use crate::time::Micros;

/// The maximum number of steps that the linearizability checker may take for one key. It stands in for the
/// lab's time limit of one second.
const BUDGET: u64 = 2_000_000;

/// The time within which a call must complete once all faults are repaired.
pub(super) const PATIENCE: Micros = 30_000 * MS;

/// A key-value operation that a client performs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Call {
    Get(String),
    Put(String, String),
    Append(String, String),
}

impl Call {
    fn words(&self) -> Vec<Bytes> {
        let words: &[&str] = match self {
            Self::Get(key) => &["GET", key],
            Self::Put(key, value) => &["SET", key, value],
            Self::Append(key, value) => &["APPEND", key, value],
        };
        words.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
    }

    fn kind(&self) -> CallKind {
        if matches!(self, Self::Get(_)) { CallKind::Read } else { CallKind::Write }
    }
}

/// A completed call of a client.
#[derive(Debug)]
pub(super) struct Ended {
    pub(super) clerk: ClerkId,
    /// The server's reply to the call.
    pub(super) reply: Value,
}

impl Ended {
    /// Returns whether this call is a `Get` that returned `value`. A missing key counts as the empty string.
    pub(super) fn is(&self, value: &str) -> bool {
        match &self.reply {
            Value::Bulk(bytes) => bytes == value.as_bytes(),
            reply => *reply == Value::Null && value.is_empty(),
        }
    }

    /// Returns the value that a `Get` read, or the empty string if the key was missing.
    pub(super) fn value(&self) -> String {
        match &self.reply {
            Value::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
            _ => String::new(),
        }
    }
}

/// The simulated key-value cluster of a test, with its clients and their history.
#[derive(Debug)]
pub(super) struct Service {
    pub(super) sim: Cluster<KvStore>,
    /// The random generator that picks the sides and the duration of each partition.
    pub(super) rng: Rng,
    seed: u64,
    max_state: Option<u64>,
    /// The recorded calls and replies, for the linearizability check at the end of the test.
    history: HistoryOf<KvModel>,
    open: BTreeMap<(ClerkId, CallId), Option<OpId>>,
    calls: u64,
}

impl Service {
    /// Starts a cluster of empty servers that are all connected to each other.
    pub(super) fn new(test: &LabTest, seed: u64) -> Checked<Self> {
        let mut settings = Settings::new(seed, test.servers);
        pace::of_service(test, &mut settings);
        let mut sim = Cluster::new(settings);
        pace::set_weather(test, test.unreliable, &mut sim.network);
        pace::speed_disks(&mut sim);
        sim.start_all()?;
        Ok(Self {
            sim,
            rng: Rng::stream(seed, 300),
            seed,
            max_state: test.max_state,
            history: HistoryOf::<KvModel>::new(),
            open: BTreeMap::new(),
            calls: 0,
        })
    }

    /// Creates a client that can reach every server.
    pub(super) fn clerk(&mut self) -> ClerkId {
        let mut config = self.sim.clerk_config();
        pace::of_clerk(&mut config);
        self.sim.clerk_with(config)
    }

    /// Creates a client that can reach only the given `servers`.
    pub(super) fn clerk_of(&mut self, servers: &[NodeId]) -> ClerkId {
        let clerk = self.clerk();
        self.sim.confine(clerk, Some(servers.iter().copied().collect()));
        clerk
    }

    /// Starts a call without waiting for it. If `shared` is set, the call is recorded in the history that is
    /// checked for linearizability at the end.
    pub(super) fn begin(&mut self, clerk: ClerkId, call: &Call, shared: bool) -> CallId {
        let words = call.words();
        let arguments: Vec<&[u8]> = words.iter().map(|word| &word[..]).collect();
        let id = self.sim.call(clerk, call.kind(), &arguments);
        let now = self.sim.now();
        let written = shared.then(|| self.history.ask(clerk as u64, now, words.into()));
        self.open.insert((clerk, id), written);
        id
    }

    /// Advances time until at least one call completes, or for at most `bound` microseconds. Returns the
    /// completed calls.
    pub(super) fn next_ended(&mut self, bound: Micros) -> Checked<Vec<Ended>> {
        self.sim.run_until(bound, |sim| sim.has_finished())?;
        let finished = self.sim.take_finished();
        let mut ended = Vec::with_capacity(finished.len());
        for call in finished {
            let clerk = call.clerk;
            self.sim.take_result(clerk, call.call);
            let written = self.open.remove(&(clerk, call.call)).flatten();
            let reply =
                call.result.map_err(|error| self.violation(format!("a clerk's call failed: {error}")))?;
            self.calls += 1;
            if let Some(id) = written {
                self.history.replied(id, self.sim.now(), reply.clone());
            }
            ended.push(Ended { clerk, reply });
        }
        Ok(ended)
    }

    /// Advances time by `micros` microseconds, and fails the test if any call completes meanwhile.
    pub(super) fn sleep(&mut self, micros: Micros) -> Checked<()> {
        let ended = self.next_ended(micros)?;
        self.require(ended.is_empty(), || format!("calls ended too early: {ended:?}"))
    }

    /// Performs a call, records it in the history, and waits for its reply. No other call may complete
    /// meanwhile.
    pub(super) fn call(&mut self, clerk: ClerkId, call: &Call) -> Checked<Ended> {
        self.call_beside(clerk, call, true)
    }

    /// Like `call`, but records the call in the history only if `shared` is set.
    pub(super) fn call_beside(&mut self, clerk: ClerkId, call: &Call, shared: bool) -> Checked<Ended> {
        self.begin(clerk, call, shared);
        self.await_clerk(clerk)
    }

    /// Waits for the pending call of `clerk` to complete. Fails the test if it times out, or if another
    /// client's call completes first.
    pub(super) fn await_clerk(&mut self, clerk: ClerkId) -> Checked<Ended> {
        let ended = self.next_ended(PATIENCE)?.into_iter().find(|ended| ended.clerk == clerk);
        ended.ok_or_else(|| self.violation("a call does not end although nothing is broken".into()))
    }

    pub(super) fn put(&mut self, clerk: ClerkId, key: &str, value: &str) -> Checked<()> {
        self.call(clerk, &Call::Put(key.into(), value.into())).map(drop)
    }

    pub(super) fn get(&mut self, clerk: ClerkId, key: &str) -> Checked<String> {
        Ok(self.call(clerk, &Call::Get(key.into()))?.value())
    }

    /// Reads `key`, and fails the test unless it has the given `value`. This is the lab's `check`.
    pub(super) fn expect(&mut self, clerk: ClerkId, key: &str, value: &str) -> Checked<()> {
        let got = self.get(clerk, key)?;
        self.require(got == value, || format!("{key} is {got:?} instead of {value:?}"))
    }

    /// Partitions the network into `side` and all other servers, replacing any earlier partition.
    pub(super) fn partition(&mut self, side: &BTreeSet<NodeId>) {
        let side: Vec<NodeId> = side.iter().copied().collect();
        let nodes = self.sim.nodes();
        self.sim.network.heal();
        self.sim.network.partition(&side, nodes);
    }

    /// Kills the processes of all servers. The caller restarts them later.
    pub(super) fn shut_down_all(&mut self) {
        for node in self.sim.nodes() {
            self.sim.crash(node, Crash::Process);
        }
    }

    /// Checks the lab's size limits on every server. With snapshots enabled, the Raft state may be at most 8
    /// times `maxraftstate`. With snapshots disabled, there must be no snapshot.
    pub(super) fn check_sizes(&mut self) -> Checked<()> {
        for node in self.sim.nodes() {
            match self.max_state {
                Some(most) => {
                    let bytes = self.state_bytes(node);
                    self.require(bytes <= 8 * most, || {
                        format!("{node:?} keeps {bytes} bytes of Raft state")
                    })?;
                }
                None => {
                    let bytes = self.snapshot_bytes(node);
                    self.require(bytes == 0, || format!("{node:?} has a snapshot of {bytes} bytes"))?;
                }
            }
        }
        Ok(())
    }

    /// Returns the size of the Raft state of `node` in bytes: 16 for the term and vote, plus the encoded
    /// entries after the snapshot.
    fn state_bytes(&self, node: NodeId) -> u64 {
        let log = self.sim.replica(node).map_or(0, |replica| replica.raft().status().log_bytes);
        16 + log as u64
    }

    /// Returns the payload size of the largest snapshot on `node`, in bytes. The payload is the key-value state
    /// and the client sessions, which is what the lab's servers pass to Raft as a snapshot.
    ///
    /// The rest of the file is excluded, because the lab would count it as Raft state, and it does not grow
    /// with the data: the log position, the clocks, the members with their addresses, and the checksums.
    pub(super) fn snapshot_bytes(&mut self, node: NodeId) -> u64 {
        /// The size of a snapshot file's header block, and of its trailer block. The header bytes at `CBOR_LEN`
        /// give the length of the CBOR metadata between the header and the state.
        const BLOCK: u64 = 128;
        const CBOR_LEN: core::ops::Range<usize> = 24..32;
        let disk = &self.sim.machine(node).disk;
        let snapshots = disk.list().into_iter().filter(|(name, _)| matches!(name, FileName::Snapshot { .. }));
        let state = |(name, len): (FileName, u64)| {
            let bytes = disk.read(name).unwrap_or_default();
            let cbor = bytes.get(CBOR_LEN).and_then(|bytes| bytes.try_into().ok());
            len.saturating_sub(2 * BLOCK + cbor.map_or(0, u64::from_le_bytes))
        };
        snapshots.map(state).max().unwrap_or(0)
    }

    /// Checks that the recorded calls are linearizable for each key. As in the lab, the check passes if the
    /// search runs out of budget without a result.
    pub(super) fn check_history(&self) -> Checked<()> {
        match linearizable(&KvModel::default(), &self.history, BUDGET) {
            Verdict::Ok { .. } | Verdict::Undecided { .. } => Ok(()),
            Verdict::Illegal(illegal) => Err(self.violation(format!("{illegal}"))),
        }
    }

    /// Returns the statistics of the test so far.
    pub(super) fn report(&self) -> LabReport {
        LabReport::of(&self.sim, self.calls)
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
