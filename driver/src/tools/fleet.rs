//! Runs nodes as real processes on this machine, for `quorate dev`, `quorate demo` and the tests.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::net::TcpListener;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

/// The id, addresses and data directory of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    /// The node's id.
    pub id: u64,
    /// The `host:port` on which the node accepts clients.
    pub client: String,
    /// The `host:port` on which the node accepts other nodes.
    pub peer: String,
    /// The node's data directory.
    pub directory: PathBuf,
}

/// The destination of the nodes' standard error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Logs {
    /// The nodes write to this process's standard error.
    Inherit,
    /// Each node writes to a file `node-N.log` next to its data directory.
    Files,
}

/// The reason why a node failed to start.
#[derive(Debug)]
#[non_exhaustive]
pub enum FleetError {
    /// The process could not be started.
    Spawn(io::Error),
    /// The process of the node with this id exited before it was ready.
    Ended(u64, Option<ExitStatus>),
    /// The node with this id did not become ready before the deadline.
    Late(u64),
}

impl fmt::Display for FleetError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Spawn(error) => write!(f, "a node's process could not be started: {error}"),
            Self::Ended(id, Some(status)) => write!(f, "node {id} ended before it was ready: {status}"),
            Self::Ended(id, None) => write!(f, "node {id} ended before it was ready"),
            Self::Late(id) => write!(f, "node {id} was not ready in time"),
        }
    }
}

impl std::error::Error for FleetError {}

/// The name of a fleet's cluster, unless its flags give another. Its nodes listen only on this machine.
const NAME: &str = "local";

/// The child process of a running node.
#[derive(Debug)]
struct Running {
    child: Child,
    /// Receives the lines that the process prints on standard output.
    lines: Receiver<String>,
}

/// A cluster of nodes that run as child processes. Dropping this value kills all running processes.
#[derive(Debug)]
pub struct Fleet {
    executable: PathBuf,
    places: Vec<Place>,
    flags: Vec<String>,
    own_flags: BTreeMap<u64, Vec<String>>,
    /// The executables of the nodes that run a different build than `executable`, by node id.
    own_executables: BTreeMap<u64, PathBuf>,
    /// The nodes that were added later, each with the other nodes that its `--cluster` lists. `None` stands for all. The
    /// founders list only each other.
    joining: BTreeMap<u64, Option<BTreeSet<u64>>>,
    logs: Logs,
    running: BTreeMap<u64, Running>,
}

impl Fleet {
    /// Describes a cluster with one node for each of `places`, whose processes will run `executable serve` with
    /// `flags`. Does not start any process.
    pub fn new(executable: &Path, places: Vec<Place>, flags: Vec<String>, logs: Logs) -> Self {
        Self {
            executable: executable.to_owned(),
            places,
            flags,
            own_flags: BTreeMap::new(),
            own_executables: BTreeMap::new(),
            joining: BTreeMap::new(),
            logs,
            running: BTreeMap::new(),
        }
    }

    /// Sets the executable for later starts of node `id`.
    pub fn set_executable(&mut self, id: u64, executable: &Path) {
        self.own_executables.insert(id, executable.to_owned());
    }

    /// Sets additional flags for later starts of node `id`. They are passed after the flags common to all
    /// nodes.
    pub fn set_flags(&mut self, id: u64, flags: Vec<String>) {
        self.own_flags.insert(id, flags);
    }

    /// Adds a node, or changes an existing node, so that it joins the cluster of all other nodes, and never founds one.
    pub fn join(&mut self, place: Place) {
        self.add(place, None);
    }

    /// Like `join`, but the node knows only the nodes in `others`.
    pub fn join_by(&mut self, place: Place, others: &[u64]) {
        self.add(place, Some(others.iter().copied().collect()));
    }

    fn add(&mut self, place: Place, known: Option<BTreeSet<u64>>) {
        self.joining.insert(place.id, known);
        if self.place(place.id).is_none() {
            self.places.push(place);
        }
    }

    /// Changes the addresses and the data directory of a node. The node's data must already be in the new
    /// directory.
    pub fn relocate(&mut self, place: Place) {
        self.places.retain(|old| old.id != place.id);
        self.places.push(place);
        self.places.sort_by_key(|place| place.id);
    }

    /// Returns the addresses and data directories of all nodes.
    pub fn places(&self) -> &[Place] {
        &self.places
    }

    /// Returns the addresses and the data directory of node `id`.
    pub fn place(&self, id: u64) -> Option<&Place> {
        self.places.iter().find(|place| place.id == id)
    }

    /// Returns the client addresses of all nodes.
    pub fn clients(&self) -> Vec<String> {
        self.places.iter().map(|place| place.client.clone()).collect()
    }

    /// Returns the path to which node `id` logs when the fleet uses [`Logs::Files`].
    pub fn log_file(&self, id: u64) -> Option<PathBuf> {
        self.place(id).map(|place| place.directory.with_extension("log"))
    }

    /// Builds the command line that runs the node at `place`. It is used by [`start`](Self::start), and can be
    /// shown to a user.
    pub fn command(&self, place: &Place) -> Command {
        let known = self.joining.get(&place.id);
        let joins = known.is_some();
        let is_known = |p: &Place| known.and_then(Option::as_ref).is_none_or(|known| known.contains(&p.id));
        let founds = |p: &&Place| {
            if joins { p.id == place.id || is_known(p) } else { !self.joining.contains_key(&p.id) }
        };
        let member = |p: &Place| format!("{}={}/{}", p.id, p.peer, p.client);
        let cluster: Vec<_> = self.places.iter().filter(founds).map(member).collect();
        let mut command = Command::new(self.own_executables.get(&place.id).unwrap_or(&self.executable));
        command.arg("serve").args(["--id", &place.id.to_string()]);
        command.arg("--data-dir").arg(&place.directory);
        command.args(["--cluster-name", NAME, "--cluster", &cluster.join(",")]);
        if joins {
            command.args(["--may-found", "no"]);
        }
        command.args(&self.flags);
        command.args(self.own_flags.get(&place.id).into_iter().flatten());
        command
    }

    /// Starts node `id`. Does nothing if the node is already running.
    pub fn start(&mut self, id: u64) -> Result<(), FleetError> {
        if self.running.contains_key(&id) {
            return Ok(());
        }
        let missing = || FleetError::Spawn(io::ErrorKind::NotFound.into());
        let place = self.place(id).ok_or_else(missing)?;
        let mut command = self.command(place);
        command.arg("--exit-with-parent").stdin(Stdio::piped()).stdout(Stdio::piped());
        // Put the node in its own process group, so that Ctrl-C reaches only the parent, which then stops its
        // nodes.
        command.process_group(0);
        if self.logs == Logs::Files {
            let file = self.log_file(id).ok_or_else(missing)?;
            command.stderr(append(&file).map_err(FleetError::Spawn)?);
        }
        let mut child = command.spawn().map_err(FleetError::Spawn)?;
        let stdout = child.stdout.take();
        let (line, lines) = channel();
        thread::spawn(move || {
            // Read the pipe to its end, so that the node never blocks on a full pipe.
            for text in stdout.into_iter().flat_map(|out| BufReader::new(out).lines()).map_while(Result::ok) {
                let _ = line.send(text);
            }
        });
        self.running.insert(id, Running { child, lines });
        Ok(())
    }

    /// Waits until node `id` accepts connections.
    pub fn wait_ready(&mut self, id: u64, until: Instant) -> Result<(), FleetError> {
        let Some(running) = self.running.get_mut(&id) else { return Err(FleetError::Ended(id, None)) };
        loop {
            match running.lines.recv_timeout(until.saturating_duration_since(Instant::now())) {
                Ok(line) if line.starts_with("ready ") => return Ok(()),
                Ok(_) => {}
                Err(RecvTimeoutError::Timeout) => return Err(FleetError::Late(id)),
                Err(RecvTimeoutError::Disconnected) => {
                    let status = running.child.wait().ok();
                    self.running.remove(&id);
                    return Err(FleetError::Ended(id, status));
                }
            }
        }
    }

    /// Starts all nodes and waits until each accepts connections.
    pub fn start_all(&mut self, until: Instant) -> Result<(), FleetError> {
        let ids: Vec<_> = self.places.iter().map(|place| place.id).collect();
        ids.iter().try_for_each(|id| self.start(*id))?;
        ids.iter().try_for_each(|id| self.wait_ready(*id, until))
    }

    /// Kills node `id` with SIGKILL.
    pub fn kill(&mut self, id: u64) {
        if let Some(mut running) = self.running.remove(&id) {
            // Killing fails only if the process has already exited.
            let _ = running.child.kill();
            let _ = running.child.wait();
        }
    }

    /// Stops node `id` with SIGTERM, and returns its exit status. If the node is still running after
    /// `patience`, kills it and returns `None`.
    pub fn stop(&mut self, id: u64, patience: Duration) -> Option<ExitStatus> {
        self.signal(id, Signal::TERM);
        let status = self.wait(id, patience);
        self.kill(id);
        status
    }

    /// Sends a signal to node `id`.
    pub fn signal(&self, id: u64, signal: Signal) {
        let pid = self.running.get(&id).and_then(|r| Pid::from_raw(i32::try_from(r.child.id()).ok()?));
        if let Some(pid) = pid {
            // The child has not been reaped yet, so its process id cannot have been reused.
            let _ = kill_process(pid, signal);
        }
    }

    /// Waits up to `patience` for node `id` to exit, and returns its exit status.
    pub fn wait(&mut self, id: u64, patience: Duration) -> Option<ExitStatus> {
        let until = Instant::now() + patience;
        loop {
            if let Some(status) = self.ended(id) {
                return Some(status);
            }
            if Instant::now() >= until || !self.running.contains_key(&id) {
                return None;
            }
            thread::sleep(Duration::from_millis(5));
        }
    }

    /// Returns the exit status of node `id` if it has exited. Each exit is reported only once.
    pub fn ended(&mut self, id: u64) -> Option<ExitStatus> {
        let status = self.running.get_mut(&id)?.child.try_wait().ok().flatten()?;
        self.running.remove(&id);
        Some(status)
    }

    /// Returns the process id of node `id`, if it is running.
    pub fn pid(&self, id: u64) -> Option<u32> {
        self.running.get(&id).map(|running| running.child.id())
    }

    /// Sends SIGTERM to all nodes at once, and kills those that are still running after `patience`.
    pub fn stop_all(&mut self, patience: Duration) {
        let until = Instant::now() + patience;
        let ids: Vec<_> = self.running.keys().copied().collect();
        for id in &ids {
            self.signal(*id, Signal::TERM);
        }
        for id in ids {
            self.wait(id, until.saturating_duration_since(Instant::now()));
            self.kill(id);
        }
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        let ids: Vec<_> = self.running.keys().copied().collect();
        for id in ids {
            self.kill(id);
        }
    }
}

/// Returns loopback addresses and data directories under `root` for a cluster of `nodes` nodes. Client ports
/// start at `base`, and peer ports at `base` + 100.
pub fn local_places(root: &Path, nodes: u64, base: u16) -> Vec<Place> {
    let port = |n: u64| u16::try_from(n).ok().and_then(|n| base.checked_add(n)).unwrap_or(0);
    let place = |n: u64| Place {
        id: n + 1,
        client: format!("127.0.0.1:{}", port(n)),
        peer: format!("127.0.0.1:{}", port(n + 100)),
        directory: root.join(format!("node-{}", n + 1)),
    };
    (0..nodes).map(place).collect()
}

/// Returns the first base port for which all ports of [`local_places`] are currently free. Tries `first`, and
/// then steps up by `nodes`.
pub fn free_base(nodes: u64, first: u16) -> Option<u16> {
    let step = u16::try_from(nodes).ok()?.max(1);
    let free = |base: &u16| {
        let places = local_places(Path::new(""), nodes, *base);
        places.iter().flat_map(|p| [&p.client, &p.peer]).all(|address| TcpListener::bind(address).is_ok())
    };
    (0..100).map_while(|i| first.checked_add(step.checked_mul(i)?)).find(free)
}

fn append(path: &Path) -> io::Result<File> {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }
    fs::OpenOptions::new().create(true).append(true).open(path)
}
