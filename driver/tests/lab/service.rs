//! Runs the servers of one test as real processes behind the fault-injecting proxy, and creates their clients.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_driver::blocking_client::Client;
use quorate_driver::fleet::{Fleet, Logs, Place};
use quorate_driver::node_info::NodeInfo;
use tempfile::TempDir;

use crate::history::{Book, Clerk};
use crate::network::Network;
use crate::network::fate::Party;
use crate::pace::Pace;
use crate::support::{PATIENCE, QUORATE, places, poll};

/// The timeout of one client call. The MIT lab allows the same time for a whole test.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);

/// The server processes of one test, with ids from 1, together with the proxy network and the history of client
/// calls.
pub(crate) struct Service {
    pub(crate) network: Arc<Network>,
    pub(crate) book: Arc<Book>,
    pub(crate) pace: &'static Pace,
    fleet: Fleet,
    doors: BTreeMap<(u64, u64), String>,
    _directory: TempDir,
}

impl Service {
    /// Starts `servers` server processes as one cluster. `max_state` is the log size in bytes at which a server
    /// takes a snapshot (the MIT lab's `maxraftstate`). `None` disables snapshots.
    pub(crate) fn start(servers: u64, max_state: Option<u64>, seed: u64) -> Self {
        let pace = Pace::chosen();
        let directory = tempfile::tempdir().unwrap();
        let network = Network::start(seed);
        let real = places(directory.path(), servers);
        let door = |place: &Place| network.door_for_peers(place.id, &place.peer);
        let behind_doors = real.iter().map(|place| Place { peer: door(place), ..place.clone() }).collect();
        let mut fleet = Fleet::new(Path::new(QUORATE), behind_doors, flags(max_state, pace), Logs::Files);
        for place in &real {
            fleet.set_flags(place.id, vec![format!("--listen-peer={}", place.peer)]);
        }
        fleet.start_all(Instant::now() + PATIENCE).unwrap();
        let (network, book, doors) = (Arc::new(network), Arc::new(Book::new()), BTreeMap::new());
        Self { network, book, pace, fleet, doors, _directory: directory }
    }

    pub(crate) fn ids(&self) -> Vec<u64> {
        self.fleet.places().iter().map(|place| place.id).collect()
    }

    /// Creates a client that connects to all servers through the proxy. Clients with the same `number` share
    /// their proxy ports, and so are partitioned together.
    pub(crate) fn clerk(&mut self, number: u64) -> Clerk {
        let mut endpoints = Vec::new();
        for place in self.fleet.places() {
            let open = || self.network.door(Party::Clerk(number), place.id, &place.client);
            endpoints.push(self.doors.entry((number, place.id)).or_insert_with(open).clone());
        }
        let client = Client::new(endpoints, CALL_TIMEOUT).unwrap();
        Clerk::new(client, number, Arc::clone(&self.book))
    }

    /// Kills all servers at once.
    pub(crate) fn kill_all(&mut self) {
        for id in self.ids() {
            self.fleet.kill(id);
        }
    }

    /// Restarts all servers from their data directories.
    pub(crate) fn restart_all(&mut self) {
        self.fleet.start_all(Instant::now() + PATIENCE).unwrap();
    }

    /// Fetches `INFO` from server `id` directly, bypassing the proxy.
    pub(crate) fn info(&self, id: u64) -> Option<NodeInfo> {
        let address = &self.fleet.place(id)?.client;
        NodeInfo::fetch(address, Instant::now() + PATIENCE).ok()
    }

    /// Waits until some server is leader, and returns the id of the leader with the highest term.
    pub(crate) fn leader(&self) -> u64 {
        self.wait_for("a leader", || {
            let leaders = self.ids().into_iter().filter_map(|id| {
                let info = self.info(id).filter(NodeInfo::leads)?;
                Some((info.number("term")?, id))
            });
            leaders.max().map(|(_, id)| id)
        })
    }

    /// Polls `find` until it returns a value. On timeout, panics with the servers' log output.
    pub(crate) fn wait_for<T>(&self, what: &str, find: impl Fn() -> Option<T>) -> T {
        poll(find).unwrap_or_else(|| panic!("waited too long for {what}\n{}", self.logs()))
    }

    /// Returns the concatenated log output of all servers.
    pub(crate) fn logs(&self) -> String {
        let log = |id| fs::read_to_string(self.fleet.log_file(id)?).ok();
        self.ids().into_iter().filter_map(log).collect()
    }

    /// Asserts that each server's Raft log is at most `8 * max_state` bytes, or, if `max_state` is `None`, that
    /// no server has a snapshot. The size check waits, because snapshots are saved in the background and the
    /// last may still be in progress.
    pub(crate) fn check_sizes(&self, max_state: Option<u64>) {
        for id in self.ids() {
            match max_state {
                Some(max) => {
                    let what = format!("server {id} to keep at most 8 times {max} bytes of log");
                    self.wait_for(&what, || self.log_bytes(id).filter(|bytes| *bytes <= 8 * max));
                }
                None => assert_eq!(self.snapshot(id), None, "server {id} may take no snapshot"),
            };
        }
    }

    /// Returns the size of what the MIT lab calls the Raft state: the log entries after the snapshot, plus the
    /// snapshot's metadata. Segment files are preallocated, so this counts their contents instead of their
    /// length.
    fn log_bytes(&self, id: u64) -> Option<u64> {
        let envelope = self.snapshot(id).map_or(0, |snapshot| snapshot.envelope);
        Some(self.info(id)?.number("log_held_bytes")? + envelope)
    }

    /// Reads the latest snapshot file of server `id` and returns its sizes, or `None` if there is no snapshot.
    pub(crate) fn snapshot(&self, id: u64) -> Option<Snapshot> {
        let directory = &self.fleet.place(id)?.directory;
        let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
        let is_snapshot = |path: &PathBuf| {
            path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"snapshot-"))
        };
        // Snapshot file names sort by log position, so the greatest is the latest. The read fails if a newer
        // snapshot has just replaced that file.
        let bytes = fs::read(paths.filter(is_snapshot).max()?).ok()?;
        Some(Snapshot::of(&bytes))
    }
}

/// The sizes of the two parts of a snapshot file, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Snapshot {
    /// The size of the key-value state and the client sessions. This corresponds to the snapshot in the MIT
    /// lab.
    pub(crate) state: u64,
    /// The size of the metadata: log position, clocks, members with their addresses, and checksums. The MIT lab
    /// counts such data as Raft state.
    pub(crate) envelope: u64,
}

impl Snapshot {
    /// Splits the size of a snapshot file into state and metadata. The metadata is a 128-byte header, the CBOR
    /// that follows it (whose length is at bytes 24 to 32 of the header), and a 128-byte trailer.
    fn of(file: &[u8]) -> Self {
        const BLOCK: u64 = 128;
        let cbor = file.get(24..32).and_then(|bytes| bytes.try_into().ok()).map_or(0, u64::from_le_bytes);
        let envelope = 2 * BLOCK + cbor;
        let state = (file.len() as u64).checked_sub(envelope).expect("a whole snapshot");
        Self { state, envelope }
    }
}

fn flags(max_state: Option<u64>, pace: &Pace) -> Vec<String> {
    let compact = max_state.map_or("none".to_owned(), |bytes| bytes.to_string());
    vec![
        "--segment-bytes=1MiB".to_owned(),
        format!("--snapshot-log-bytes={compact}"),
        "--snapshot-growth-percent=0".to_owned(),
        "--trailing-log-bytes=0".to_owned(),
        format!("--election-timeout-ms={}", pace.election_ms),
        format!("--heartbeat-ms={}", pace.heartbeat_ms),
    ]
}
