//! The driver of each embedded node, with the network and the disks. Hosts are numbered from 0. Their
//! addresses count from 1, and so do their node ids unless a `Plan` says otherwise.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::calls::Calls;
use super::ledger::{CLONE_COST, Ledger, SUPERVISOR, timed};
use super::members::Plan;
use super::watchers::Watchers;
use super::{MS, SECOND};
use quorate_core::node::embedded::{Action, Config, Embedded};
use quorate_core::node::{self, Event, LinkId};
use quorate_core::raft::Configuration;
use quorate_core::rng::Rng;
use quorate_core::storage::testing::MemoryDisk;
use quorate_core::time::{Micros, Now};
use quorate_core::typed::Typed;

type State = Typed<Ledger>;
pub(super) type Machine = Embedded<State, usize>;

/// The time that a step takes without the user's code.
const STEP: Micros = 50;

#[derive(Default)]
pub(super) struct Host {
    pub(super) machine: Option<Machine>,
    /// The number of processes that have ended here.
    life: u64,
    pub(super) disk: MemoryDisk,
    /// `None` for one of three founders, which must never halt.
    pub(super) plan: Option<Plan>,
    /// The fault with which the last process has halted.
    pub(super) fault: Option<node::Fault>,
    pub(super) watchers: Watchers,
    /// The other end of each link, and the time at which the last bytes arrive there.
    links: BTreeMap<LinkId, (End, Micros)>,
    busy_until: Micros,
    pub(super) disk_free_at: Micros,
    /// The time until which the network holds back all bytes from and to this host.
    pub(super) cut_until: Micros,
}

#[derive(Clone, Copy)]
struct End {
    host: usize,
    life: u64,
    link: LinkId,
}

enum Happening {
    Disk(node::Action<State>),
    Report(Event<State>),
    Connect(LinkId, usize),
    /// No bytes stand for the end of the stream.
    Bytes(LinkId, Bytes),
}

pub(super) struct World {
    pub(super) now: Micros,
    pub(super) rng: Rng,
    pub(super) hosts: Vec<Host>,
    pub(super) calls: Calls,
    /// The highest index that any node has committed, with the membership there.
    pub(super) committed: (u64, Configuration),
    /// The time that bytes take in one direction.
    pub(super) delay: Micros,
    /// The time that the lookup of a name takes.
    pub(super) lookup: Micros,
    /// The number of the next attempts to connect that never end.
    pub(super) silent_attempts: usize,
    /// Whether snapshots come after 4 KiB of log, so that a short run installs some.
    pub(super) has_small_files: bool,
    /// The happenings with their hosts and lives, by their time and their serial number.
    queue: BTreeMap<(Micros, u64), (usize, u64, Happening)>,
    serial: u64,
}

impl World {
    /// Returns a world whose cluster has formed.
    pub(super) fn new(seed: u64, set_up: impl FnOnce(&mut Self)) -> Self {
        let hosts = (0..3).map(|_| Host::default()).collect();
        let (now, calls, committed, lookup, silent_attempts, has_small_files, queue, serial) =
            Default::default();
        let (rng, delay) = (Rng::new(seed), 100);
        let mut world = Self {
            now,
            rng,
            hosts,
            calls,
            committed,
            delay,
            lookup,
            silent_attempts,
            has_small_files,
            queue,
            serial,
        };
        CLONE_COST.set(0);
        set_up(&mut world);
        (0..world.hosts.len()).for_each(|host| world.start(host));
        world.run_until(|it| it.nodes().all(|node| node.leader().is_some()));
        world.run_for(SECOND);
        world
    }

    pub(super) fn machine(&mut self, host: usize) -> Option<&mut Machine> {
        self.hosts[host].machine.as_mut()
    }

    pub(super) fn any_host(&mut self) -> usize {
        self.rng.below(self.hosts.len() as u64) as usize
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = &node::Node<State>> {
        self.hosts.iter().filter_map(|host| host.machine.as_ref().map(Machine::node))
    }

    fn clock(&self) -> Now {
        Now::new(self.now, 1_700_000_000_000 + self.now / MS)
    }

    /// Starts the node of `host`, unless it runs.
    pub(super) fn start(&mut self, host: usize) {
        let random = u128::from(self.rng.next_u64()) << 64 | u128::from(self.rng.next_u64());
        let founder = || Config::new(host as u64 + 1, (1..=3).map(|id| (id, id)), random);
        let (mut config, now) =
            (self.hosts[host].plan.as_ref().map_or_else(founder, |it| it.config(random)), self.clock());
        // Longer segments would only add the time for zeroing them.
        config.node.segment_bytes = 256 << 10;
        if self.has_small_files {
            (config.node.snapshot_log_bytes, config.node.raft.trailing_bytes) = (Some(4 << 10), 0);
            config.options = config.options.prefer_snapshots(true);
        }
        self.hosts[host]
            .machine
            .get_or_insert_with(|| Machine::new(config, SUPERVISOR, now).expect("valid settings"));
    }

    /// Ends the process of `host`, and tears what its disk has not synced.
    pub(super) fn crash(&mut self, host: usize) {
        let (Some(mut machine), mut ends) = (self.hosts[host].machine.take(), Vec::new()) else { return };
        machine.abort(&mut ends);
        ends.extend(self.hosts[host].links.keys().map(|link| Action::Close(*link)));
        ends.into_iter().for_each(|action| self.perform(host, action, true));
        self.hosts[host].watchers.end();
        self.hosts[host].life += 1;
        self.hosts[host].disk.crash(&mut self.rng);
    }

    /// Puts bytes that are no frame on one link of `host`.
    pub(super) fn garble(&mut self, host: usize) {
        if let Some(&link) = self.hosts[host].links.keys().next() {
            self.send(host, link, Bytes::from_static(b"GET / HTTP/1.1\r\n"));
        }
    }

    #[track_caller]
    pub(super) fn run_until(&mut self, holds: impl Fn(&Self) -> bool) {
        let end = self.now + 120 * SECOND;
        while !holds(self) {
            assert!(self.now < end, "liveness: {:#?}", Vec::from_iter(self.nodes()));
            self.run_for(10 * MS);
        }
    }

    pub(super) fn run_for(&mut self, time: Micros) {
        let end = self.now + time;
        while self.now < end {
            let due = |host: &Host| Some(host.machine.as_ref()?.deadline()?.max(host.busy_until));
            let step = (0..self.hosts.len()).filter_map(|host| Some((due(&self.hosts[host])?, host))).min();
            let next = self.queue.keys().next().map_or(end, |key| key.0.min(end));
            self.now = self.now.max(step.map_or(next, |(at, _)| at.min(next)));
            if let Some(first) = self.queue.first_entry().filter(|it| it.key().0 <= self.now) {
                let (host, life, happening) = first.remove();
                if life == self.hosts[host].life {
                    self.happen(host, happening);
                }
            } else if let Some((_, host)) = step.filter(|(at, _)| *at <= self.now) {
                self.step(host);
            }
        }
    }

    fn schedule(&mut self, at: Micros, host: usize, life: u64, happening: Happening) {
        self.serial += 1;
        self.queue.insert((at, self.serial), (host, life, happening));
    }

    fn step(&mut self, host: usize) {
        let now = self.clock();
        let Some(machine) = &mut self.hosts[host].machine else { return };
        machine.wake();
        let (actions, time) = timed(|| machine.step(now));
        let is_ending = matches!(machine.node().status().phase, node::Phase::Stopping | node::Phase::Halted);
        if let Some(raft) = machine.node().replica().map(|it| it.raft())
            && let commit = raft.status().commit
            && commit > self.committed.0
        {
            self.committed = (commit, raft.configurations(commit).next().expect("a membership").clone());
        }
        self.hosts[host].busy_until = self.now + STEP + time;
        actions.into_iter().for_each(|action| self.perform(host, action, is_ending));
    }

    fn perform(&mut self, host: usize, action: Action<State, usize>, is_ending: bool) {
        let Host { life, busy_until, disk_free_at, .. } = self.hosts[host];
        match action {
            Action::Done { tag, result } => self.end_call(host, tag, result, is_ending),
            Action::Node(node::Action::Discard(_)) => {}
            Action::Node(work) => {
                // Work that waits together shares one fsync.
                let at = disk_free_at.max(busy_until + 200 + self.rng.below(800));
                self.hosts[host].disk_free_at = at;
                self.schedule(at, host, life, Happening::Disk(work));
            }
            Action::Run(task) => {
                let (done, time) = timed(|| task.run());
                self.schedule(busy_until + time, host, life, Happening::Report(Event::TaskDone(done)));
            }
            Action::Connect { .. } if self.silent_attempts > 0 => self.silent_attempts -= 1,
            Action::Connect { link, address, .. } => {
                let peer = address.parse::<usize>().expect("an address") - 1;
                let at = self.arrival(host, peer) + self.lookup + self.delay;
                self.schedule(at, host, life, Happening::Connect(link, peer));
            }
            Action::Changed(changes) => self.hosts[host].publish(changes),
            Action::Note(text) | Action::Warn(text) => println!("{} ms, host {host}: {text}", self.now / MS),
            Action::Write { link, .. } => self.write(host, link),
            Action::Close(link) => {
                self.send(host, link, Bytes::new());
                self.hosts[host].links.remove(&link);
            }
            Action::Ended(end) => {
                assert!(end.is_ok() || self.hosts[host].plan.is_some(), "host {host} has halted: {end:?}");
                self.hosts[host].fault = end.err();
                self.crash(host);
            }
            _ => {}
        }
    }

    /// Writes the output of a link in chunks of random lengths.
    fn write(&mut self, host: usize, link: LinkId) {
        while let Some(machine) = &mut self.hosts[host].machine
            && let Some(mut bytes) = { machine.output(link).next().cloned() }
        {
            bytes.truncate(1 + self.rng.below(4 * bytes.len() as u64) as usize);
            machine.written(link, bytes.len());
            self.send(host, link, bytes);
        }
    }

    fn arrival(&self, from: usize, to: usize) -> Micros {
        let [from, to] = [&self.hosts[from], &self.hosts[to]];
        self.now.max(from.busy_until).max(from.cut_until).max(to.cut_until) + self.delay
    }

    fn send(&mut self, host: usize, link: LinkId, bytes: Bytes) {
        let Some(&(end, last)) = self.hosts[host].links.get(&link) else { return };
        let at = last.max(self.arrival(host, end.host) + self.rng.below(100));
        self.hosts[host].links.insert(link, (end, at));
        self.schedule(at, end.host, end.life, Happening::Bytes(end.link, bytes));
    }

    fn happen(&mut self, host: usize, happening: Happening) {
        let Host { machine: Some(machine), disk, .. } = &mut self.hosts[host] else { return };
        match happening {
            Happening::Disk(node::Action::Log(batch)) => {
                machine.report(Event::DiskDone { batch: batch.id, result: disk.write_batch(&batch) });
            }
            Happening::Disk(node::Action::Job(job)) => machine.report(Event::JobDone(disk.finish(job))),
            Happening::Disk(other) => panic!("no work for the disk: {other:?}"),
            Happening::Report(event) => machine.report(event),
            Happening::Bytes(link, bytes) => {
                match machine.input(link).and_then(|it| it.get_mut(..bytes.len())) {
                    Some(space) => {
                        space.copy_from_slice(&bytes);
                        machine.received(link, bytes.len());
                    }
                    None if bytes.is_empty() => machine.received(link, 0),
                    None => machine.receive(link, &bytes),
                }
            }
            Happening::Connect(link, peer) => self.connect(host, link, peer),
        }
    }

    fn connect(&mut self, host: usize, link: LinkId, peer: usize) {
        let Some(accepted) = self.machine(peer).and_then(Machine::accept) else {
            return self.machine(host).into_iter().for_each(|it| it.closed(link, "refused"));
        };
        let [near, far] = [(host, link), (peer, accepted)].map(|(host, link)| End {
            host,
            life: self.hosts[host].life,
            link,
        });
        for (own, other) in [(near, far), (far, near)] {
            self.hosts[own.host].links.insert(own.link, (other, self.now));
            self.machine(own.host).into_iter().for_each(|it| it.connected(own.link));
        }
    }
}
