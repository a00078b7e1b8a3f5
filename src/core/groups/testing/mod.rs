//! Hosts in memory, for tests of several groups together.
//!
//! [`Hosts`] runs the same machines as the drivers do, on simulated disks and a simulated network. Time passes only while a
//! method runs, and the same calls always give the same results.
//!
//! ```
//! use quorate_core::groups::{Kinds, testing::Hosts};
//! use quorate_core::{Kv, KvCalls};
//!
//! let mut hosts = Hosts::new(3, Kinds::new().model::<Kv>("kv"));
//! hosts.create::<Kv>("orders")?.put("7", "paid")?;
//! hosts.create::<Kv>("stock")?.put("apples", "9")?;
//!
//! hosts.crash(1);
//! assert_eq!(hosts.at(2).group::<Kv>("orders").get("7")?.unwrap(), "paid");
//! assert_eq!(hosts.group::<Kv>("stock").get("7")?, None);
//! # Ok::<(), quorate_core::clerk::CallError>(())
//! ```
//!
//! After each step, the hosts check that no group is founded twice, and that no folder is deleted without a record.
//!
//! | file | job |
//! | --- | --- |
//! | `mod.rs` | the faults, and the passing of time |
//! | `calls.rs` | the calls and the orders |
//! | `machine.rs` | one host's driver and its disks |

mod calls;
mod machine;

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

pub use self::calls::{Group, Ticket};
pub use self::machine::Volume;
use self::machine::{Input, Machine};
use super::{Kinds, MemberId, Overview};
use crate::clerk::CallError;
use crate::node::LinkId;
use crate::node::embedded::Health;
use crate::raft::NodeId;
use crate::replica::Outcome;
use crate::rng::Rng;
use crate::time::Micros;

/// The simulated time after which [`Hosts::run_until`] gives up.
const PATIENCE: Micros = 120_000_000;

/// The time of a message, and the longest time of a disk's work.
const DELAY: Micros = 200;
const DISK_TIME: Micros = 1_500;

/// One end of a connection: a host, the number of its process, and its link.
type End = (NodeId, u64, LinkId);

/// A cluster of hosts in memory. See [the module](self).
pub struct Hosts {
    now: Micros,
    rng: Rng,
    kinds: Kinds,
    machines: BTreeMap<NodeId, Machine>,
    /// What reaches which process when, in the order in which it was sent.
    agenda: BTreeMap<(Micros, u64), (NodeId, u64, Input)>,
    last_event: u64,
    /// The other end of each connection.
    ends: BTreeMap<End, End>,
    /// The host at which calls are made.
    current: NodeId,
    /// The calls in progress with their hosts, and the results of the others.
    open: BTreeMap<u64, NodeId>,
    results: BTreeMap<u64, Result<Outcome, CallError>>,
    last_call: u64,
    /// The cluster that each group has founded, by the name and the number of the group.
    founded: BTreeMap<String, u128>,
    /// The name and the number of each member's group.
    names: BTreeMap<MemberId, String>,
    log: Vec<String>,
}

impl fmt::Debug for Hosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hosts").field("now", &self.now).finish_non_exhaustive()
    }
}

impl Hosts {
    /// Founds a cluster of `count` hosts, whose ids count from 1, and runs it until all are ready.
    ///
    /// # Panics
    ///
    /// Two kinds have the same name or type, or a model cannot be saved.
    pub fn new(count: u64, kinds: impl Into<Kinds>) -> Self {
        Self::seeded(count, kinds, 0)
    }

    /// Like [`new`](Self::new), with a `seed` for the timing of the disks and the elections.
    ///
    /// # Panics
    ///
    /// As for `new`.
    pub fn seeded(count: u64, kinds: impl Into<Kinds>, seed: u64) -> Self {
        let (machines, agenda, ends, open, results, founded, names, log) = Default::default();
        let (rng, kinds, current) = (Rng::new(seed), kinds.into(), NodeId(1));
        let mut hosts = Self {
            now: 0,
            rng,
            kinds,
            machines,
            agenda,
            last_event: 0,
            ends,
            current,
            open,
            results,
            last_call: 0,
            founded,
            names,
            log,
        };
        hosts.machines.extend((1..=count).map(|id| (NodeId(id), Machine::default())));
        (1..=count).for_each(|id| hosts.boot(NodeId(id), true));
        hosts.run_until(Self::is_ready);
        hosts
    }

    fn machine(&mut self, id: u64) -> &mut Machine {
        self.machines.get_mut(&NodeId(id)).unwrap_or_else(|| panic!("there is no host {id}"))
    }

    /// Starts a further host, which joins by itself, and returns its id.
    pub fn add_host(&mut self) -> u64 {
        let id = self.machines.len() as u64 + 1;
        self.machines.insert(NodeId(id), Machine::default());
        self.start(id);
        id
    }

    /// Starts a host that is down. Does nothing if it runs.
    pub fn start(&mut self, id: u64) {
        if !self.is_up(id) {
            self.boot(NodeId(id), false);
        }
    }

    /// Gives these `kinds` to each host that starts from now on, as a release does.
    pub fn release(&mut self, kinds: impl Into<Kinds>) {
        self.kinds = kinds.into();
    }

    /// Returns whether the process of a host runs.
    pub fn is_up(&self, id: u64) -> bool {
        self.machines.get(&NodeId(id)).is_some_and(|it| it.host.is_some())
    }

    /// Cuts the power of a host. Its disks may lose or tear whatever was not fsynced, and its calls end as undetermined.
    pub fn crash(&mut self, id: u64) {
        self.machine(id);
        self.end_process(NodeId(id), true);
    }

    /// Shuts a host down, and runs until it has ended.
    pub fn stop(&mut self, id: u64) {
        self.machine(id).host.iter_mut().for_each(|it| it.stop());
        self.run_until(|it| !it.is_up(id));
    }

    /// Returns a copy of the host's disk, as a crash would leave it.
    pub fn copy_volume(&mut self, id: u64) -> Volume {
        let mut volume = self.machine(id).volume.clone();
        volume.crash(&mut self.rng);
        volume
    }

    /// Crashes a host, and gives it another disk. `Volume::default()` is an empty one.
    pub fn replace_volume(&mut self, id: u64, volume: Volume) {
        self.crash(id);
        self.machine(id).volume = volume;
    }

    /// Holds back all bytes from and to a host, or lets them go on.
    pub fn set_isolated(&mut self, id: u64, is_isolated: bool) {
        self.machine(id).is_isolated = is_isolated;
        let held = Vec::from_iter(
            self.machines.iter_mut().flat_map(|(id, it)| it.held.drain(..).map(|held| (*id, held))),
        );
        held.into_iter().for_each(|(to, (from, life, input))| self.transmit(from, (to, life), input));
    }

    /// Lets a host stand still for `time`, as a suspended process does.
    pub fn pause(&mut self, id: u64, time: Duration) {
        self.machine(id).paused_until = self.now + time.as_micros() as Micros;
    }

    /// Returns the health of a host, or `None` if it is down.
    pub fn health(&self, id: u64) -> Option<Health> {
        self.machines.get(&NodeId(id))?.host.as_ref()?.health()
    }

    /// Returns whether all hosts that run are ready.
    pub fn is_ready(&self) -> bool {
        self.machines
            .values()
            .filter_map(|it| it.host.as_ref())
            .all(|it| it.health().is_some_and(|it| it.is_ready()))
    }

    /// Returns the hosts and the groups, as the [current](Self::at) host knows them.
    ///
    /// # Panics
    ///
    /// That host is down.
    pub fn overview(&self) -> Overview {
        self.machines[&self.current].host.as_ref().expect("the current host is down").overview()
    }

    /// Returns the hosts whose members lead `group`. There can be several while a leader has not heard of its successor.
    pub fn leaders(&self, group: &str) -> Vec<u64> {
        let leads = |it: &Machine| {
            it.host.iter().flat_map(|it| it.members()).any(|it| it.1 == group && it.2.node().leads())
        };
        self.machines.iter().filter(|it| leads(it.1)).map(|it| it.0.0).collect()
    }

    /// Returns the number of steps that the members of groups have made at all hosts.
    pub fn steps(&self) -> u64 {
        self.machines.values().map(|it| it.steps).sum()
    }

    /// Returns the simulated time since the founding began.
    pub const fn elapsed(&self) -> Duration {
        Duration::from_micros(self.now)
    }

    /// Returns all that the hosts have logged.
    pub fn log(&self) -> &[String] {
        &self.log
    }

    /// Adds a line to the [`log`](Self::log).
    pub fn note(&mut self, text: impl fmt::Display) {
        self.log.push(format!("{} ms: {text}", self.now / 1_000));
    }

    /// Lets `time` pass.
    pub fn run_for(&mut self, time: Duration) {
        let until = self.now + time.as_micros() as Micros;
        while self.advance(until) {}
    }

    /// Runs until `is_done` holds, which is asked once for each simulated 50 ms.
    ///
    /// # Panics
    ///
    /// That has not happened within two simulated minutes.
    #[track_caller]
    pub fn run_until(&mut self, mut is_done: impl FnMut(&Self) -> bool) {
        let until = self.now + PATIENCE;
        while !is_done(self) {
            let describe = || {
                Vec::from_iter(
                    self.machines
                        .keys()
                        .map(|id| self.health(id.0).map_or("down".into(), |it| format!("{it}"))),
                )
            };
            assert!(self.now < until, "the hosts have not got there within two minutes: {:#?}", describe());
            self.run_for(Duration::from_millis(50));
        }
    }

    /// Runs the next moment at which anything happens. Returns `false` if that would be after `until`.
    fn advance(&mut self, until: Micros) -> bool {
        let steps = self.machines.values().filter_map(Machine::deadline);
        let next = steps.chain(self.agenda.keys().next().map(|it| it.0)).min().filter(|at| *at <= until);
        self.now = self.now.max(next.unwrap_or(until));
        while let Some(entry) = self.agenda.first_entry().filter(|it| it.key().0 <= self.now) {
            let (id, life, input) = entry.remove();
            self.deliver(id, life, input);
        }
        for id in Vec::from_iter(self.machines.keys().copied()) {
            if self.machines[&id].deadline().is_some_and(|at| at <= self.now) {
                self.step(id);
            }
        }
        next.is_some()
    }

    fn schedule(&mut self, at: Micros, (id, life): (NodeId, u64), input: Input) {
        self.last_event += 1;
        self.agenda.insert((at, self.last_event), (id, life, input));
    }

    /// Sends `input` over the network, unless one of the two hosts is isolated.
    fn transmit(&mut self, from: NodeId, (to, life): (NodeId, u64), input: Input) {
        if self.machines[&from].is_isolated || self.machines[&to].is_isolated {
            self.machine(to.0).held.push((from, life, input));
        } else {
            self.schedule(self.now + DELAY, (to, life), input);
        }
    }
}
