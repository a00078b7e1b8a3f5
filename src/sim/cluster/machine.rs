//! A simulated host of a cluster. Its disk and clocks survive a crash, but its process does not.

use std::collections::BTreeSet;

use super::Happening;
use super::counting::{Failures, Shown};
use super::state_jobs::StateTimes;
use crate::gateway;
use crate::internal::methods::*;
use crate::node::{self, Actions, Event, Fault, Node, Status};
use crate::replica::StateMachine;
use crate::rng::Rng;
use crate::sim::clock::Clock;
use crate::sim::disk::Disk;
use crate::time::{Micros, Now};
use quorate_core::internal::sim_parts::lanes::{JobLane, LogLane};

/// The number of recent log messages that are kept for each machine.
const NOTES: usize = 200;

/// The ways in which a process can crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Crash {
    /// The process is killed. Everything that it wrote survives, whether it was fsynced or not.
    Process,
    /// The power fails. Data that was not fsynced may be lost.
    Power,
}

/// Rare events in a node after which a crash can be scheduled. Randomly timed crashes would seldom hit them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Moment {
    /// The node truncates log entries that conflict with the leader's log.
    Cut,
    /// The node installs a snapshot from its leader.
    Install,
}

impl Moment {
    /// Returns the name of the counter for crashes that are scheduled right after this event.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Cut => "fault: crash as entries are cut off",
            Self::Install => "fault: crash as a snapshot is installed",
        }
    }
}

/// A simulated host: a disk, clocks, and at most one running node process.
#[derive(Debug)]
pub struct Machine<S: StateMachine> {
    /// The machine's disk. Use it to inject disk faults.
    pub disk: Disk,
    /// The machine's clocks. A change takes effect at the node's next step. While a process runs, its monotonic
    /// clock must not go backwards.
    pub clock: Clock,
    /// The node configuration with which the next process starts.
    pub config: node::Config,
    /// Whether the machine is one of the cluster's nodes, as opposed to a spare machine or a copy.
    pub(super) is_enrolled: bool,
    /// Whether the safety checkers inspect this machine.
    pub(super) is_watched: bool,
    /// The simulated time until which the process is suspended. Its events are delayed until then.
    pub paused_until: Micros,
    /// The simulated time until which the disk hangs: no newly started operation completes earlier.
    pub(in crate::sim) disk_hangs_until: Micros,
    /// Like `disk_hangs_until`, but only for the operations of jobs. The log is written as usual.
    pub(in crate::sim) jobs_hang_until: Micros,
    /// The durations of the jobs of a state on disk.
    pub(in crate::sim) state_times: StateTimes,
    /// The simulated time by which all started disk operations will have completed.
    pub(in crate::sim) disk_busy_until: Micros,
    /// The events that are delayed until the suspended process resumes, in order.
    pub(super) postponed: Vec<Happening<S>>,
    /// The duration of steps and disk operations on this machine, in percent of the normal duration.
    pub slowness: u64,
    /// Schedules a crash in the middle of a future disk operation. Holds the number of operations to skip
    /// first, and the kind of crash.
    pub crash_within: Option<(u64, Crash)>,
    /// Schedules a crash like `crash_within`, but starts counting disk operations only when the given `Moment`
    /// next occurs.
    pub crash_at: Option<(Moment, u64, Crash)>,
    /// The exit codes with which this node is expected to halt, because of injected faults. Any other halt is a
    /// violation.
    pub provoked: BTreeSet<u8>,
    /// The fault with which the last process halted, if it halted.
    pub fault: Option<Fault>,
    /// The most recent messages that the node logged.
    pub notes: Vec<String>,
    /// The disk's failure counts at the start of the current process.
    pub(super) failures_before: Failures,
    pub(super) process: Option<Process<S>>,
    /// The number of processes started on this machine, which also identifies the current process (its `life`).
    pub(in crate::sim) lives: u64,
    pub(super) rng: Rng,
}

/// A running node, together with the state that its driver keeps for it.
#[derive(Debug)]
pub(super) struct Process<S: StateMachine> {
    pub(super) node: Node<S>,
    /// The state that all client connections of the process share.
    pub(super) shared: gateway::Process,
    /// The generation of the ACL users for which the connections were last woken.
    pub(super) users_seen: u64,
    pub(super) client_memory: gateway::ClientMemory,
    /// The connections that have commands to run, and whether their next turn is scheduled.
    pub(super) runs: gateway::RunQueue,
    pub(super) is_turn_due: bool,
    /// The graceful shutdown in progress, if any, and whether the node has reported that it has stopped.
    pub(super) stop: Option<(gateway::Stop, bool)>,
    /// The node's work counters before its last step, from which the work of that step is computed.
    pub(super) work_before: [crate::internal::Work; 3],
    pub(super) inbox: Vec<Event<S>>,
    pub(super) log: LogLane,
    pub(super) log_busy: bool,
    pub(super) jobs: JobLane<S>,
    pub(super) jobs_busy: bool,
    /// The time at which the node asked to be woken, on its own monotonic clock.
    pub(super) wake: Option<Micros>,
    /// The simulated time of the earliest scheduled event that checks whether `wake` is due.
    pub(super) wake_planned: Option<Micros>,
    pub(super) turn_planned: bool,
    /// The simulated time of a server's next health report.
    pub(super) pulse_at: Micros,
    /// The last leader that the node has known.
    pub(super) leader_seen: Option<crate::raft::NodeId>,
    /// The node's role, commit index and snapshot after its last step, for counting events.
    pub(super) shown: Option<Shown>,
    /// The cached status of the node. Each step clears it, and the next connection that needs it fills it
    /// again.
    status: Option<Status>,
}

impl<S: StateMachine> Process<S> {
    pub(super) fn new(node: Node<S>) -> Self {
        Self {
            node,
            shared: gateway::Process::default(),
            users_seen: 0,
            client_memory: gateway::ClientMemory::new(super::gateways::CLIENT_BYTES),
            runs: gateway::RunQueue::default(),
            is_turn_due: false,
            stop: None,
            work_before: Default::default(),
            inbox: Vec::new(),
            log: LogLane::default(),
            log_busy: false,
            jobs: JobLane::default(),
            jobs_busy: false,
            wake: None,
            wake_planned: None,
            turn_planned: false,
            pulse_at: 0,
            leader_seen: None,
            shown: None,
            status: None,
        }
    }

    /// Steps the node once with all of `events`.
    pub(super) fn step(&mut self, now: Now, events: Vec<Event<S>>, actions: &mut Actions<S>) {
        events.iter().for_each(crate::sim::census::node::note_event);
        self.status = None;
        self.work_before = self.node.gauges().work().map(|(_, work, _)| work);
        self.node.step_into(now, events, actions);
    }

    /// Returns the node status and the shared state that a connection may read. The status is cached, because
    /// it changes only in a step.
    pub(super) fn context(&mut self) -> (&Status, &gateway::Process) {
        (self.status.get_or_insert_with(|| self.node.status()), &self.shared)
    }
}

impl<S: StateMachine> Machine<S> {
    pub(super) fn new(config: node::Config, clock: Clock, seed: u64) -> Self {
        let is_enrolled = config.founders.contains_key(&config.raft.id);
        let rng = Rng::stream(seed, 100 + config.raft.id.0);
        Self {
            disk: Disk::new(),
            clock,
            config,
            is_enrolled,
            is_watched: true,
            paused_until: 0,
            disk_hangs_until: 0,
            jobs_hang_until: 0,
            state_times: StateTimes::BRISK,
            disk_busy_until: 0,
            postponed: Vec::new(),
            slowness: 100,
            crash_within: None,
            crash_at: None,
            provoked: BTreeSet::new(),
            fault: None,
            notes: Vec::new(),
            failures_before: Failures::default(),
            process: None,
            lives: 0,
            rng,
        }
    }

    /// Returns whether the machine's process is running.
    pub fn is_up(&self) -> bool {
        self.process.is_some()
    }

    /// Returns the node, or `None` if the process is not running.
    pub fn node(&self) -> Option<&Node<S>> {
        self.process.as_ref().map(|process| &process.node)
    }

    /// Returns whether a disk operation is in progress.
    pub(super) fn is_busy(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.log.op().is_some() || process.jobs.op().is_some())
    }

    /// Returns the time at which the process resumes, or `None` if it is not suspended at `now`.
    pub(super) fn resumes_at(&self, now: Micros) -> Option<Micros> {
        (self.paused_until > now).then_some(self.paused_until)
    }

    /// Handles the rare event `now`: if `crash_at` is waiting for that event, arms the crash and returns
    /// `true`.
    pub(super) fn meets(&mut self, now: Moment) -> bool {
        let Some((_, operations, crash)) = self.crash_at.take_if(|(moment, ..)| *moment == now) else {
            return false;
        };
        self.crash_within = Some((operations, crash));
        true
    }

    /// Counts the start of a disk operation against `crash_within`. Returns the kind of crash if the process
    /// must crash during this operation.
    pub(super) fn begins_op(&mut self) -> Option<Crash> {
        match &mut self.crash_within {
            Some((0, crash)) => {
                let crash = *crash;
                self.crash_within = None;
                Some(crash)
            }
            Some((left, _)) => {
                *left -= 1;
                None
            }
            None => None,
        }
    }

    /// Returns the running process if it is still the process numbered `life`, and `None` if that process has
    /// ended.
    pub(super) fn alive(&mut self, life: u64) -> Option<&mut Process<S>> {
        if self.lives == life { self.process.as_mut() } else { None }
    }

    /// Ends the process. Disk operations in progress take partial effect, and a power failure may also lose
    /// data that was not fsynced.
    pub(super) fn crash(&mut self, crash: Crash) {
        let Some(process) = self.process.take() else { return };
        self.disk_busy_until = 0;
        for op in [process.log.op(), process.jobs.op()].into_iter().flatten() {
            self.disk.interrupt(op, &mut self.rng);
        }
        if crash == Crash::Power {
            self.disk.crash(&mut self.rng);
        }
    }

    pub(super) fn note(&mut self, text: String) {
        if self.notes.len() == NOTES {
            self.notes.remove(0);
        }
        self.notes.push(text);
    }
}
