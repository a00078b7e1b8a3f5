//! Shared helpers that run a cluster of real `quorate` processes for the driver's integration tests.

#![allow(dead_code, reason = "each test program uses its part")]

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use quorate::client::ClerkError;
use quorate::codec::resp::Value;
use quorate_driver::blocking_client::{BlockingConnection, Client};
use quorate_driver::fleet::{Fleet, Logs, Place, free_base, local_places};
use quorate_driver::node_info::NodeInfo;
use tempfile::TempDir;

/// The timeout for anything that a test waits for. Only a failing test reaches it.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// A lock that makes the tests run one at a time. Concurrent tests would compete for the processors. Also, a
/// newly forked child briefly holds all file descriptors of its parent, including another test's listening
/// sockets, directory locks, and scripts that the other test is about to execute.
static GATE: Mutex<()> = Mutex::new(());

fn take_turn() -> MutexGuard<'static, ()> {
    GATE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The offset of the next block of ports to try. The ports lie below the ephemeral range that the system uses
/// for outgoing connections.
static NEXT_PORT: AtomicU16 = AtomicU16::new(0);

pub(crate) const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");

/// Returns ids, free local ports, and data directories under `directory` for `nodes` nodes.
pub(crate) fn places(directory: &Path, nodes: u64) -> Vec<Place> {
    let offset = NEXT_PORT.fetch_add(10, Ordering::Relaxed) % 90;
    let process = u16::try_from(std::process::id() % 40).unwrap();
    let base = free_base(nodes, 20_000 + 200 * process + offset).expect("free ports");
    local_places(directory, nodes, base)
}

/// Returns shell commands that mount a tmpfs of `mib` MiB on a node's data directory, for the lifetime of the
/// node's process. Put the commands at the start of the script that launches the node. Returns `None` if this
/// user may not mount file systems.
///
/// Call this function before creating a `Cluster`, because both take the global test lock.
pub(crate) fn small_disk(mib: u64) -> Option<String> {
    let _turn = take_turn();
    let spaces = ["--user", "--map-root-user", "--mount"];
    if !Command::new("unshare").args(spaces).arg("true").status().is_ok_and(|status| status.success()) {
        eprintln!("not tested: this user may not mount small disks (unshare --user --mount)");
        return None;
    }
    Some(format!(
        r#"
[ "$SMALL" ] || SMALL=1 exec unshare --user --map-root-user --mount "$0" "$@"
for word; do [ "$before" = --data-dir ] && data="$word"; before="$word"; done
mkdir -p "$data" && mount -t tmpfs -o size={mib}m tmpfs "$data" || exit 99"#
    ))
}

/// A temporary directory for a test that has no [`Cluster`]. Like a cluster, it holds the global test lock, so
/// a test that creates both will deadlock.
pub(crate) struct Alone {
    directory: TempDir,
    _turn: MutexGuard<'static, ()>,
}

impl Alone {
    pub(crate) fn new() -> Self {
        Self { _turn: take_turn(), directory: tempfile::tempdir().unwrap() }
    }

    pub(crate) fn path(&self) -> &Path {
        self.directory.path()
    }
}

/// A cluster of real processes in a temporary directory. Dropping the cluster kills its processes.
pub(crate) struct Cluster {
    pub(crate) fleet: Fleet,
    pub(crate) directory: TempDir,
    _turn: MutexGuard<'static, ()>,
}

impl Cluster {
    /// Configures a cluster of `nodes` nodes with the given `flags`, without starting the nodes.
    pub(crate) fn planned(nodes: u64, flags: &[&str]) -> Self {
        let turn = take_turn();
        let directory = tempfile::tempdir().unwrap();
        let places = places(directory.path(), nodes);
        let mut all = vec!["--segment-bytes=1MiB".to_owned()];
        all.extend(flags.iter().map(|flag| (*flag).to_owned()));
        Self { fleet: Fleet::new(Path::new(QUORATE), places, all, Logs::Files), directory, _turn: turn }
    }

    /// Starts a cluster of `nodes` nodes with the given `flags`, and waits until it has a leader.
    pub(crate) fn start(nodes: u64, flags: &[&str]) -> Self {
        let mut cluster = Self::planned(nodes, flags);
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
        NodeInfo::fetch(self.address(id), Instant::now() + Duration::from_secs(2)).ok()
    }

    /// Polls `find` until it returns a value. On timeout, panics with `what` and the log output of all nodes.
    pub(crate) fn wait_for<T>(&self, what: &str, mut find: impl FnMut() -> Option<T>) -> T {
        let until = Instant::now() + PATIENCE;
        loop {
            if let Some(found) = find() {
                return found;
            }
            if Instant::now() > until {
                let logs: Vec<_> = self.ids().iter().map(|id| self.log(*id)).collect();
                panic!("waited too long for {what}\n{}", logs.join("\n"));
            }
            thread::sleep(Duration::from_millis(10));
        }
    }

    /// Waits until all running nodes agree on a running leader, and returns the leader's id.
    pub(crate) fn leader(&self) -> u64 {
        self.wait_for("a leader that all follow", || {
            let running: Vec<_> = self.ids().into_iter().filter(|id| self.fleet.pid(*id).is_some()).collect();
            let infos: Vec<_> = running.iter().map(|id| self.info(*id)).collect::<Option<_>>()?;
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
        Command::new(QUORATE).args(words).args(["--connect", &clients]).output().unwrap()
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
