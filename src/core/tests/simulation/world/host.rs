//! A machine: its hardware, the settings for its next start, and the process that runs on it.

use quorate_core::internal::sim_parts::clock::Clock;
use quorate_core::internal::sim_parts::disk::EIO;
use quorate_core::internal::sim_parts::journal::{Files, INJECTED};
use quorate_core::node::Fault;
use quorate_core::node::embedded::Config;
use quorate_core::storage::DiskError;
use quorate_core::time::Micros;

use super::process::{Input, Process};
use super::threads::Drive;
use crate::program::Build;
use crate::watchers::Watchers;

/// Returns the address that a host has unless a test gives it another.
pub fn address(host: usize) -> String {
    (host + 1).to_string()
}

/// What the operator has configured.
#[derive(Clone)]
pub struct Settings {
    /// The cluster that the operator means. The node is not told, but is checked as a node of that cluster.
    pub cluster: usize,
    pub build: Build,
    pub id: u64,
    pub founders: Vec<(u64, String)>,
    pub name: &'static str,
    pub may_found: bool,
    pub self_repair: bool,
    pub is_learner: bool,
    /// The newest cluster version that the build announces.
    pub cluster_version: u16,
}

impl Settings {
    pub(super) fn config(&self, random: u128) -> Config {
        let mut config = Config::new(self.id, self.founders.clone(), random).named(self.name);
        config.is_learner = self.is_learner;
        config.options = config
            .options
            .self_repair(self.self_repair)
            .may_found(self.may_found)
            .passing_for(self.cluster_version);
        config
    }
}

pub struct Host {
    pub settings: Settings,
    /// The address at which new connections reach this host.
    pub address: String,
    pub drive: Drive,
    pub database: Files,
    pub clock: Clock,
    /// The time until which the network holds back all bytes from and to this host.
    pub cut_until: Micros,
    /// Whether the test looks at `fault`. Otherwise a halt fails the test, unless the hardware has caused it.
    pub may_halt: bool,
    pub fault: Option<Fault>,
    pub watchers: Watchers,
    pub process: Option<Box<dyn Process>>,
    /// The number of processes that have ended here.
    pub(super) life: u64,
    /// The end of the node's last step. A later time pauses the node.
    pub busy_until: Micros,
}

impl Host {
    pub(super) fn new(settings: Settings, address: String) -> Self {
        Self {
            settings,
            address,
            drive: Drive::default(),
            database: Files::default(),
            clock: Clock::default(),
            cut_until: 0,
            may_halt: false,
            fault: None,
            watchers: Watchers::default(),
            process: None,
            life: 0,
            busy_until: 0,
        }
    }

    /// Gives `input` to the node, if it runs.
    pub fn tell(&mut self, input: Input) {
        if let Some(process) = &mut self.process {
            process.tell(input);
        }
    }

    /// Returns the times of the next work of a thread and of the next step, or `Micros::MAX` for never.
    pub(super) fn next_times(&self) -> [Micros; 2] {
        let Some(process) = &self.process else { return [Micros::MAX; 2] };
        let step = process.deadline().map(|it| self.clock.when(it).max(self.busy_until));
        [process.next_work().unwrap_or(Micros::MAX), step.unwrap_or(Micros::MAX)]
    }
}

/// Returns whether `fault` is the right answer to an error that the simulation has injected. A full disk may keep a
/// node from starting, but must not halt a node that `has_served`.
pub(super) fn is_injected(fault: &Fault, has_served: bool) -> bool {
    match fault {
        Fault::Disk(DiskError::Io(_, errno)) => *errno == EIO,
        Fault::Disk(error) => error.is_full() && !has_served,
        Fault::State(text) => text.contains(INJECTED),
        _ => false,
    }
}
