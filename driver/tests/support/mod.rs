//! Shared helpers that run a cluster of real `quorate` processes for the driver's integration tests.
//!
//! The tests run side by side, on machines that may be very busy. A test therefore waits for a condition
//! instead of sleeping, and its timeouts are so long that only a failure reaches them.
//!
//! * `ports`: local ports that no other test uses.
//! * `processes`: child processes, and the rule that keeps them from disturbing other tests.
//! * `skip`: reports a test that lacks a prerequisite.

#![allow(dead_code, unused_imports, reason = "each test program uses its part")]

pub(crate) mod ports;
mod processes;
mod skip;

use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::Once;
use std::thread;
use std::time::{Duration, Instant};

pub(crate) use processes::{Alone, command, small_disk, works, write_script};
use quorate::internal::methods::*;
use quorate::redis::client::ClerkError;
use quorate::redis::resp::Value;
use quorate_driver::blocking_client::{BlockingConnection, Client};
use quorate_driver::fleet::{Fleet, Logs, Place};
use quorate_driver::node_info::NodeInfo;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
pub(crate) use skip::skip;
use tempfile::TempDir;

/// The timeout for anything that a test waits for. Only a failing test reaches it.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// [`PATIENCE`] as a flag, for subcommands such as `status` and `health` that give up early by default.
pub(crate) const PATIENT: &str = "--timeout-ms=60000";

/// The election timeout of a test's nodes. A busy machine stalls a process for longer than the server's default
/// of 150 ms, and the resulting election would fail a test that relies on who leads.
pub(crate) const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// A longer election timeout, for tests whose own load keeps an unoptimized node busy for long steps.
pub(crate) const SLOW_ELECTIONS: &str = "--election-timeout-ms=2000";

/// The server's default election timeout, for tests that pass however often the leader changes.
pub(crate) const QUICK_ELECTIONS: &str = "--election-timeout-ms=150";

/// Segments are preallocated, so small ones keep the nodes from writing many zeros.
const SMALL_SEGMENTS: &str = "--segment-bytes=1MiB";

pub(crate) const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");

/// Returns ids, unused local ports, and data directories under `directory` for `nodes` nodes.
pub(crate) fn places(directory: &Path, nodes: u64) -> Vec<Place> {
    let place = |id| Place {
        id,
        client: ports::address(),
        peer: ports::address(),
        directory: directory.join(format!("node-{id}")),
    };
    (1..=nodes).map(place).collect()
}

/// Returns the flags of a node whose timeouts a busy machine does not reach.
pub(crate) fn calm_flags() -> Vec<String> {
    vec![
        SMALL_SEGMENTS.into(),
        format!("--election-timeout-ms={}", ELECTION_TIMEOUT.as_millis()),
        format!("--request-timeout-ms={}", PATIENCE.as_millis()),
    ]
}

/// Polls `find` until it returns a value, or returns `None` after [`PATIENCE`]. The pauses grow, so that a long
/// wait leaves the processors to the nodes.
pub(crate) fn poll<T>(mut find: impl FnMut() -> Option<T>) -> Option<T> {
    let (until, mut pause) = (Instant::now() + PATIENCE, Duration::from_millis(2));
    loop {
        let found = find();
        if found.is_some() || Instant::now() > until {
            return found;
        }
        thread::sleep(pause);
        pause = (2 * pause).min(Duration::from_millis(100));
    }
}

/// Raises the limit of open files. Several tests open hundreds of connections, and together they would exceed
/// the usual limit of 1,024.
fn allow_many_files() {
    static RAISED: Once = Once::new();
    RAISED.call_once(|| {
        let limit = getrlimit(Resource::Nofile);
        let wanted = limit.maximum.unwrap_or(u64::MAX).min(8192);
        setrlimit(Resource::Nofile, Rlimit { current: limit.current.map(|now| now.max(wanted)), ..limit })
            .unwrap();
    });
}

/// A cluster of real processes in a temporary directory. Dropping the cluster kills its processes.
pub(crate) struct Cluster {
    pub(crate) fleet: Fleet,
    pub(crate) directory: TempDir,
}

impl Cluster {
    /// Configures a cluster of `nodes` nodes with the given `flags`, without starting the nodes.
    pub(crate) fn planned(nodes: u64, flags: &[&str]) -> Self {
        Self::with_flags(nodes, vec![SMALL_SEGMENTS.into()], flags)
    }

    /// Like [`planned`](Self::planned), with timeouts that a busy machine does not reach. `flags` can override
    /// them.
    pub(crate) fn calm(nodes: u64, flags: &[&str]) -> Self {
        let mut all = calm_flags();
        // A single node cannot lose an election, so a long timeout would only delay its start.
        all.extend((nodes == 1).then(|| QUICK_ELECTIONS.into()));
        Self::with_flags(nodes, all, flags)
    }

    fn with_flags(nodes: u64, mut all: Vec<String>, flags: &[&str]) -> Self {
        allow_many_files();
        let directory = tempfile::tempdir().unwrap();
        let places = places(directory.path(), nodes);
        all.extend(flags.iter().map(|flag| (*flag).to_owned()));
        Self { fleet: Fleet::new(Path::new(QUORATE), places, all, Logs::Files), directory }
    }

    /// Starts a [calm](Self::calm) cluster of `nodes` nodes with the given `flags`, and waits until it has a
    /// leader.
    pub(crate) fn start(nodes: u64, flags: &[&str]) -> Self {
        let mut cluster = Self::calm(nodes, flags);
        cluster.fleet.start_all(Instant::now() + PATIENCE).unwrap();
        cluster.leader();
        cluster
    }

    pub(crate) fn ids(&self) -> Vec<u64> {
        self.fleet.places().iter().map(|place| place.id).collect()
    }

    pub(crate) fn address(&self, id: u64) -> &str {
        &self.fleet.place(id).unwrap().client
    }

    pub(crate) fn data(&self, id: u64) -> PathBuf {
        self.fleet.place(id).unwrap().directory.clone()
    }

    /// Returns the log output (not the Raft log) that node `id` has written so far.
    pub(crate) fn log(&self, id: u64) -> String {
        std::fs::read_to_string(self.fleet.log_file(id).unwrap()).unwrap_or_default()
    }

    pub(crate) fn info(&self, id: u64) -> Option<NodeInfo> {
        NodeInfo::fetch(self.address(id), Instant::now() + PATIENCE).ok()
    }

    /// Polls `find` until it returns a value. On timeout, panics with `what` and the log output of all nodes.
    pub(crate) fn wait_for<T>(&self, what: &str, find: impl FnMut() -> Option<T>) -> T {
        poll(find).unwrap_or_else(|| {
            let logs: Vec<_> = self.ids().iter().map(|id| self.log(*id)).collect();
            panic!("waited too long for {what}\n{}", logs.join("\n"));
        })
    }

    /// Waits until all running nodes agree on a running leader, and returns the leader's id.
    pub(crate) fn leader(&self) -> u64 {
        self.wait_for("a leader that all follow", || {
            let running: Vec<_> = self.ids().into_iter().filter(|id| self.fleet.pid(*id).is_some()).collect();
            let led = |id: &u64| self.info(*id).filter(|info| info.leader().is_some());
            let infos: Vec<_> = running.iter().map(led).collect::<Option<_>>()?;
            let leader = infos.first()?.leader()?;
            let agreed = infos.iter().all(|info| info.leader() == Some(leader));
            let leads = infos.iter().any(|info| info.leads() && info.number("node_id") == Some(leader));
            (agreed && leads).then_some(leader)
        })
    }

    /// Waits for a leader, and returns the id of some other running node.
    pub(crate) fn follower(&self) -> u64 {
        let leader = self.leader();
        self.ids().into_iter().find(|id| *id != leader && self.fleet.pid(*id).is_some()).unwrap()
    }

    /// Waits until all nodes have the same state at the same log index, and returns that index.
    pub(crate) fn converged(&self) -> u64 {
        self.wait_for("equal states", || {
            let states: Vec<_> = self.ids().iter().map(|id| self.info(*id)).collect::<Option<_>>()?;
            let states: Vec<_> = states.iter().map(|info| info.state()).collect::<Option<_>>()?;
            states.iter().all(|state| Some(state) == states.first()).then(|| states[0].0)
        })
    }

    /// Returns a client that knows the addresses of all nodes.
    pub(crate) fn client(&self) -> Client {
        Client::new(self.fleet.clients(), PATIENCE).unwrap()
    }

    /// Opens a plain connection to node `id`.
    pub(crate) fn connection(&self, id: u64) -> BlockingConnection {
        BlockingConnection::connect(self.address(id), Instant::now() + PATIENCE).unwrap()
    }

    /// Opens a connection that node `id` serves despite a low `--max-clients`. Retries, because connections
    /// that were closed a moment ago may still count against the limit.
    pub(crate) fn admitted(&self, id: u64) -> BlockingConnection {
        self.wait_for("room for a client", || {
            let mut connection = self.connection(id);
            let reply = connection.ask(&["PING"], Instant::now() + PATIENCE).ok()?;
            (reply == Value::Simple("PONG".into())).then_some(connection)
        })
    }

    /// Opens a connection to node `id` with the redis-rs client library.
    pub(crate) fn redis(&self, id: u64) -> redis::Connection {
        redis::Client::open(format!("redis://{}/", self.address(id))).unwrap().get_connection().unwrap()
    }

    /// Starts a node and waits until it accepts connections.
    pub(crate) fn restart(&mut self, id: u64) {
        self.fleet.start(id).unwrap();
        self.fleet.wait_ready(id, Instant::now() + PATIENCE).unwrap();
    }

    /// Starts node `id`, which is expected to exit with an error. Returns its exit code and its log output.
    pub(crate) fn refused(&mut self, id: u64) -> (Option<i32>, String) {
        self.fleet.start(id).unwrap();
        let status = self.fleet.wait(id, PATIENCE).expect("the node should have ended");
        (status.code(), self.log(id))
    }

    /// Runs a `quorate` command that connects to this cluster.
    pub(crate) fn run(&self, words: &[&str]) -> Output {
        let clients = self.fleet.clients().join(",");
        command().args(words).args(["--connect", &clients]).output().unwrap()
    }
}

/// Sends `command` and returns its reply, which may be an error reply. Panics on an I/O error or a timeout.
pub(crate) fn ask(connection: &mut BlockingConnection, command: &[&str]) -> Value {
    connection.ask(command, Instant::now() + PATIENCE).unwrap()
}

/// Reads the value of `key` as text. Returns `None` if the key does not exist.
pub(crate) fn get(client: &mut Client, key: &str) -> Result<Option<String>, ClerkError> {
    Ok(match client.read(&["GET", key])? {
        Value::Null => None,
        other => other.text().map(|bytes| String::from_utf8_lossy(bytes).into_owned()),
    })
}

/// Runs a `quorate` subcommand against the cluster, and asserts that it exits with code 0.
pub(crate) fn done(cluster: &Cluster, words: &[&str]) {
    let output = cluster.run(words);
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(0), "{words:?}: {said}");
}

/// Transfers leadership to node `id`, and retries until that node leads. A transfer can fail right after
/// startup or on a busy machine, because the leader may be out of contact with the node.
pub(crate) fn lead(cluster: &Cluster, id: u64) {
    cluster.wait_for("another leader", || {
        let leads = cluster.leader() == id;
        if !leads {
            cluster.run(&["transfer", &id.to_string()]);
        }
        leads.then_some(())
    });
}

/// Formats a node's id and addresses as the command line expects them: `ID=PEER/CLIENT`.
pub(crate) fn at(place: &Place) -> String {
    format!("{}={}/{}", place.id, place.peer, place.client)
}
