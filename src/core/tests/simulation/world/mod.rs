//! Any number of hosts and clusters in simulated time. Both are numbered from 0.
//!
//! A host, its address, the id of its node and its cluster are four separate things, as they are among containers.
//! Each step of a node is checked against the history of the cluster that its operator means.
//!
//! | file | job |
//! | --- | --- |
//! | `mod.rs` | starts and ends processes, advances the time, and checks each step |
//! | `host.rs` | one machine and its settings |
//! | `process.rs`, `threads.rs` | a node of any build, and its driver |
//! | `readers.rs` | the program's threads that read its model themselves |
//! | `remote.rs` | remote clients, the doors of the nodes, and the connections between them |
//! | `network.rs` | addresses and connections |
//! | `agenda.rs` | the queue of future events |

mod agenda;
mod host;
mod network;
mod process;
mod readers;
mod remote;
mod threads;

use bytes::Bytes;
use quorate_core::internal::methods::*;
use quorate_core::internal::sim_parts::disk::Disk;
use quorate_core::internal::sim_parts::journal::{Files, Readers, Style};
use quorate_core::internal::sim_parts::safety::{Safety, Step};
use quorate_core::node::{Fault, Phase};
use quorate_core::raft::{Configuration, NodeId, Role};
use quorate_core::rng::Rng;
use quorate_core::time::Micros;

pub use self::host::{Host, Settings, address};
use self::network::Network;
use self::process::Output;
pub use self::process::{Ask, Input, Process};
pub use self::remote::{DENIED, FIRST_CLIENT, Remote};
use crate::answers::Answers;
use crate::calls::Calls;
use crate::program::{self, Build};
use crate::{MS, SECOND};

pub struct World {
    pub now: Micros,
    pub rng: Rng,
    pub hosts: Vec<Host>,
    pub network: Network,
    pub calls: Calls,
    pub answers: Answers,
    pub remote: Remote,
    /// Whether snapshots come after 4 KiB of log, so that a short run installs some, and needs new segments. Long
    /// effects then also need fragments.
    pub has_small_files: bool,
    /// Whether nodes may warn that their states differ. Otherwise that fails the test.
    pub may_differ: bool,
    /// Whether each start of a node gets the same random number, which is a mistake of its driver.
    pub repeats_random: bool,
    pub max_sessions: Option<usize>,
    /// The time after which an unused session expires, in place of an hour.
    pub session_ttl_ms: Option<u64>,
    /// Whether reads run on their callers' threads.
    pub has_readers: bool,
    /// The number of steps since any node has had an output.
    silent_steps: u64,
    /// The history of each cluster.
    clusters: Vec<Safety>,
}

impl World {
    /// Returns a world without hosts.
    pub fn empty(seed: u64) -> Self {
        program::reset();
        Self {
            now: 0,
            rng: Rng::new(seed),
            hosts: Vec::new(),
            network: Network::new(),
            calls: Calls::default(),
            answers: Answers::default(),
            remote: Remote::default(),
            has_small_files: false,
            may_differ: false,
            repeats_random: false,
            max_sessions: None,
            session_ttl_ms: None,
            has_readers: false,
            silent_steps: 0,
            clusters: Vec::new(),
        }
    }

    /// Returns a world in which three models have formed a cluster.
    pub fn new(seed: u64, set_up: impl FnOnce(&mut Self)) -> Self {
        let mut world = Self::empty(seed);
        world.add_cluster(3, Build::Model);
        set_up(&mut world);
        world.form();
        world
    }

    /// Adds the founders of a new cluster, with the default settings and with ids from 1 on. Returns their hosts.
    pub fn add_cluster(&mut self, count: usize, build: Build) -> Vec<usize> {
        let founders =
            Vec::from_iter((1..).zip((self.hosts.len()..).map(|it| self.first_address(it))).take(count));
        let cluster = self.add_history();
        let settings = |(id, _)| Settings {
            cluster,
            build,
            id,
            founders: founders.clone(),
            name: "shop",
            may_found: true,
            self_repair: true,
            is_learner: false,
            cluster_version: quorate_core::raft::CLUSTER_VERSION,
        };
        founders.iter().cloned().map(|it| self.add_host(settings(it))).collect()
    }

    /// Returns the number of a new cluster, which has no hosts yet.
    pub fn add_history(&mut self) -> usize {
        self.clusters.push(Safety::default());
        self.clusters.len() - 1
    }

    pub fn add_host(&mut self, settings: Settings) -> usize {
        let host = self.hosts.len();
        self.hosts.push(Host::new(settings, self.first_address(host)));
        self.hosts[host].clock.origin = self.rng.below(1_000 * SECOND);
        self.wipe(host);
        host
    }

    /// Starts all hosts, and waits until each knows a leader.
    pub fn form(&mut self) {
        self.start_all();
        self.run_until(|it| it.processes().all(|node| node.role().leader.is_some()));
        self.run_for(SECOND);
    }

    pub fn any_host(&mut self) -> usize {
        self.rng.below(self.hosts.len() as u64) as usize
    }

    pub fn processes(&self) -> impl Iterator<Item = &dyn Process> {
        self.hosts.iter().filter_map(|host| host.process.as_deref())
    }

    #[track_caller]
    pub fn node(&self, host: usize) -> &dyn Process {
        self.hosts[host].process.as_deref().expect("the node runs")
    }

    pub fn leads(&self, host: usize) -> bool {
        self.hosts[host].process.as_ref().is_some_and(|it| it.role().role == Role::Leader)
    }

    pub fn is_ready(&self, host: usize) -> bool {
        self.hosts[host].process.as_ref().is_some_and(|it| it.health().is_ready())
    }

    /// Returns the highest index that any node of `cluster` has committed, and the membership there.
    pub fn committed(&self, cluster: usize) -> (u64, &Configuration) {
        let history = &self.clusters[cluster];
        (history.last_committed(), history.configuration().expect("the cluster has formed"))
    }

    /// Returns a line about each host, for the message of a failure.
    pub fn report(&self) -> String {
        let line = |(at, host): (usize, &Host)| match &host.process {
            Some(node) => format!("\nhost {at}: {:?}, {}", node.role(), node.health()),
            None => format!("\nhost {at}: down"),
        };
        self.hosts.iter().enumerate().map(line).collect()
    }

    pub fn log(&self, host: usize, text: impl std::fmt::Display) {
        println!("{} ms, host {host}: {text}", self.now / MS);
    }

    /// Starts the node of `host`, unless it runs.
    pub fn start(&mut self, host: usize) {
        let Host { process: process @ None, settings, database, clock, .. } = &mut self.hosts[host] else {
            return;
        };
        let random = u128::from(self.rng.next_u64()) << 64 | u128::from(self.rng.next_u64());
        let mut config =
            settings.config(if self.repeats_random { u128::from(settings.id) << 100 } else { random });
        config.node.max_sessions = self.max_sessions.unwrap_or(config.node.max_sessions);
        config.node.session_ttl_ms = self.session_ttl_ms.unwrap_or(config.node.session_ttl_ms);
        // Longer segments would only add the time for zeroing them.
        config.node.segment_bytes = 256 << 10;
        if self.has_small_files {
            config.node.segment_bytes = 32 << 10;
            config.node.snapshot_log_bytes = Some(4 << 10);
            config.node.raft.trailing_bytes = 0;
            config.options = config.options.prefer_snapshots(true);
            if settings.build == Build::Rehearsed {
                config.node.raft.max_entry_bytes = 2 << 10;
            }
        }
        *process = Some(process::start(settings.build, config, database, clock.read(self.now)));
        self.publish_door(host);
    }

    pub fn start_all(&mut self) {
        (0..self.hosts.len()).for_each(|host| self.start(host));
    }

    /// Ends the process of `host`. The operating system keeps all that the process has written.
    pub fn kill(&mut self, host: usize) {
        let Some(mut process) = self.hosts[host].process.take() else { return };
        for output in process.abort(&mut self.rng) {
            self.perform(host, output, true);
        }
        for link in self.network.links_of(host) {
            self.send(host, link, Bytes::new());
        }
        self.close_door(host);
        self.hosts[host].watchers.end();
        self.hosts[host].life += 1;
        self.clusters[self.hosts[host].settings.cluster].process_ended(NodeId(host as u64));
    }

    /// Cuts the power of `host` within its disk operations. Its disk and its database each lose a random part of
    /// what they have not synced.
    pub fn crash(&mut self, host: usize) {
        let Host { process, drive, database, .. } = &mut self.hosts[host];
        for op in process.iter().flat_map(|it| it.operations()) {
            drive.disk.interrupt(op, &mut self.rng);
        }
        drive.disk.crash(&mut self.rng);
        database.lock().cut_power(&mut self.rng);
        self.kill(host);
    }

    /// Kills `host`, and gives it an empty disk, and an empty database of a random make.
    pub fn wipe(&mut self, host: usize) {
        self.kill(host);
        let host = &mut self.hosts[host];
        host.drive.disk.erase();
        host.database = Files::default();
        let mut database = host.database.lock();
        database.style = [Style::Atomic, Style::Gradual, Style::Renamed][self.rng.below(3) as usize];
        // A live reader would show half of a gradual import, which the contract of readers forbids.
        let choices = if database.style == Style::Gradual { 2 } else { 3 };
        database.readers =
            [None, Some(Readers::Frozen), Some(Readers::Live)][self.rng.below(choices) as usize];
        database.is_shared = database.readers == Some(Readers::Live);
    }

    /// Kills `host`, and gives it a `copy` that was made of the disk of `original`, and may be out of date.
    pub fn restore(&mut self, host: usize, original: usize, copy: Disk) {
        self.kill(host);
        self.hosts[host].drive.disk.restore(copy);
        self.clusters[self.hosts[original].settings.cluster].disk_changed(NodeId(original as u64));
    }

    #[track_caller]
    pub fn run_until(&mut self, holds: impl Fn(&Self) -> bool) {
        let end = self.now + 120 * SECOND;
        while !holds(self) {
            assert!(self.now < end, "liveness: the wait does not end{}", self.report());
            self.run_for(10 * MS);
        }
    }

    pub fn run_for(&mut self, time: Micros) {
        self.run_at_most(time, |_| false);
    }

    /// Runs for `time`, but stops at once after an event that makes `stops` true.
    pub fn run_at_most(&mut self, time: Micros, stops: impl Fn(&Self) -> bool) {
        let end = self.now + time;
        let mut times = Vec::from_iter(self.hosts.iter().map(Host::next_times));
        while self.now < end && !stops(self) {
            let packet_at = self.network.next_at().unwrap_or(Micros::MAX);
            let remote_at = self.remote.next_at();
            let first = times.iter().fold(packet_at.min(remote_at), |first, it| first.min(it[0]).min(it[1]));
            self.now = first.clamp(self.now, end);
            // Input comes first, so that a step takes all that has arrived.
            if packet_at <= self.now {
                for host in self.deliver().into_iter().flatten() {
                    times[host] = self.hosts[host].next_times();
                }
            } else if remote_at <= self.now {
                self.step_remote();
                times = self.hosts.iter().map(Host::next_times).collect();
            } else if let Some(host) = times.iter().position(|it| it[0].min(it[1]) <= self.now) {
                program::RUNNING.set(self.hosts[host].settings.build);
                program::RUNNING_HOST.set(host);
                if times[host][0] <= self.now {
                    let Host { process, drive, clock, .. } = &mut self.hosts[host];
                    let (process, reading) = (process.as_mut().expect("the node runs"), clock.read(self.now));
                    let worked = program::catch(|| process.work(self.now, reading, drive, &mut self.rng));
                    if let Some(output) = worked.expect("no panic may end a node") {
                        self.perform(host, output, false);
                    }
                } else {
                    self.step(host);
                }
                times[host] = self.hosts[host].next_times();
            }
        }
    }

    fn step(&mut self, host: usize) {
        let Host { process: Some(process), clock, busy_until, .. } = &mut self.hosts[host] else { return };
        let stepped = program::catch(|| process.step(self.now, clock.read(self.now), &mut self.rng));
        let (end, outputs) = stepped.expect("no panic may end a node");
        *busy_until = end;
        self.silent_steps = if outputs.is_empty() { self.silent_steps + 1 } else { 0 };
        assert!(self.silent_steps < 1_000, "host {host} asks for step after step, and does nothing");
        let has_failures = outputs.iter().any(|it| matches!(it, Output::Done(_, Err(_))));
        let is_ending = has_failures && matches!(process.status().phase, Phase::Stopping | Phase::Halted);
        self.check_safety(host);
        for output in outputs {
            self.perform(host, output, is_ending);
        }
        self.check_overwrites();
    }

    fn check_safety(&mut self, host: usize) {
        let Host { process, settings, .. } = &self.hosts[host];
        let (history, node) = (&mut self.clusters[settings.cluster], NodeId(host as u64));
        match process.as_ref().and_then(|it| it.consensus()) {
            Some((raft, status, digest)) => {
                // During a repair, a database keeps its old content until an import replaces it.
                let digest = if status.applied == 0 { 0 } else { digest };
                if let Err(what) = history.check(&Step { node, raft, status: &status, digest, now: self.now })
                {
                    panic!("{what}, at host {host} after {} ms", self.now / MS);
                }
            }
            // A node that repairs itself starts again within its process.
            None if !history.is_new(node) => history.process_ended(node),
            None => {}
        }
    }

    fn perform(&mut self, host: usize, output: Output, is_ending: bool) {
        match output {
            Output::Done(tag, result) if tag >= remote::FIRST_TAG => self.remote.answer(host, tag, result),
            Output::Done(tag, result) => self.end_call(host, tag, result, is_ending),
            Output::Connect(link, address) => self.dial(host, link, &address),
            Output::Bytes(link, bytes) => self.send(host, link, bytes),
            Output::Changed(changes) => self.hosts[host].publish(changes),
            Output::Log(text) => {
                self.log(host, &text);
                let alarms = ["differs from", "other results", "other replies", "takes no writes"];
                let is_alarm = alarms.iter().any(|it| text.contains(it));
                let is_reworded = matches!(self.hosts[host].settings.build, Build::Release(_))
                    && text.contains("other replies");
                assert!(self.may_differ || !is_alarm || is_reworded, "false alarm: {text}");
                let is_meant = |it: &Host| {
                    text.contains(&format!("leader overwrites the state of node {},", it.settings.id))
                };
                if is_alarm && let Some(other) = self.hosts.iter().position(is_meant) {
                    self.answers.overwrites.push([host, other]);
                }
            }
            Output::Ended(Ok(())) => self.kill(host),
            Output::Ended(Err(fault)) => self.halt(host, fault),
        }
    }

    fn halt(&mut self, host: usize, fault: Fault) {
        self.log(host, format_args!("halts: {fault}"));
        if !host::is_injected(&fault, self.node(host).health().age.is_some()) {
            assert!(self.hosts[host].may_halt, "halt: host {host} has no cause for it: {fault}");
            self.hosts[host].fault = Some(fault);
        }
        self.kill(host);
    }
}
