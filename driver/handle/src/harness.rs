//! What surrounds an embedded node, apart from its sockets: its disk, its worker, and all that it shares with its handles.
//!
//! The harness does not own its node, because a [host of groups](crate::groups) keeps the nodes within one pure machine.

use std::panic::{self, AssertUnwindSafe};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Waker;

use quorate_core::internal::methods::*;
use quorate_core::internal::{self, Blueprint, Confirmation, DoorDirectory, Erased};
use quorate_core::node::Event;
use quorate_core::node::embedded::{self, Action};
use quorate_core::replica::{Supervisor, Task};
use quorate_core::time::{Micros, Now};
use quorate_files::internal::Pools;

use crate::age::{Age, Readings};
use crate::board::Board;
use crate::doors::{Answer, Doors};
use crate::driver::{Caller, Driver, Machine, Work};
use crate::exposure::{Exposure, Permit};
use crate::mailbox::{Mailbox, Report, Request};
use crate::shared::{Publisher, Readable, Shared};
use crate::storage::Disk;
use crate::watch::Watchers;
use crate::worker::Worker;
use crate::{Config, Failure, StartError, Storage};

/// Where a node keeps its data, and where its peers reach it.
#[derive(Debug)]
pub struct Site {
    pub storage: Storage,
    /// The directory of a state on disk.
    pub database: Option<PathBuf>,
    pub port: Exposure,
}

/// What a node needs of its [`Driver`], without that type.
#[derive(Debug, Clone)]
pub(crate) struct Runtime {
    pub(crate) supervisor: Supervisor,
    clock: fn() -> Micros,
    offload: fn(Work) -> Option<Work>,
    /// The threads that the node shares with others. Without them it starts its own.
    pub(crate) pools: Option<Pools>,
}

impl Runtime {
    pub(crate) fn of<D: Driver>(supervisor: Supervisor) -> Self {
        Self { supervisor, clock: D::clock, offload: D::offload, pools: None }
    }
}

pub(crate) struct Harness {
    disk: Disk,
    worker: Worker,
    offload: fn(Work) -> Option<Work>,
    /// The confirmation that the readers know, and the readings of their clocks at the last `collect`.
    confirmation: Option<Confirmation>,
    readings: Option<Readings>,
    /// The directory that the doors know.
    directory: Option<DoorDirectory>,
    /// Whether the step has had changes, and nobody has watched them.
    is_unwatched: bool,
    // These four are empty between turns, and are kept for their allocations.
    requests: Vec<Request>,
    reports: Vec<Report>,
    events: Vec<Event<Erased>>,
    answers: Vec<(u32, Answer)>,
    /// This comes last, because dropping it reports that everything else is released.
    pub(crate) publisher: Publisher,
}

impl Harness {
    /// Creates a node whose `state` has been checked, and starts its disk. `adapt` has the last word on its settings.
    pub(crate) fn start(
        mut config: Config,
        Site { storage, database, port }: Site,
        state: Blueprint<Erased>,
        (runtime, now): (&Runtime, Now),
        waker: Waker,
        adapt: impl FnOnce(&mut embedded::Config),
    ) -> Result<(Self, Machine), StartError> {
        let watchers = Arc::new(Watchers::new(config.watch_bytes, waker.clone()));
        let (history, wall_clock) = (config.history, config.wall_clock);
        let doors = Doors::new(config.node.name.clone(), config.node.raft.max_entry_bytes);
        let log =
            if let Storage::Files(files) = &storage { Some(files.directory().to_owned()) } else { None };
        let mut permit =
            Permit::new(config.is_insecure, log.into_iter().chain(database), config.may_lose_data);
        config.may_found &= permit.check_peers(port, &config.node, &storage).map_err(StartError::Config)?;
        let (id, mut config) = (config.node.raft.id, config.for_one_start().map_err(StartError::System)?);
        adapt(&mut config);
        let mut machine = internal::embed(config, state, runtime.supervisor, now)
            .map_err(|error| StartError::Config(error.to_string()))?;
        machine.advise(quorate_files::internal::advice());
        let (disk, role) =
            (Disk::start(storage, history, runtime.pools.as_ref(), &waker)?, machine.node().role());
        let mailbox = Mailbox::new(machine.room(), waker);
        let shared = Arc::new(Shared {
            id,
            mailbox,
            board: Board::new(role),
            doors,
            permit,
            level: AtomicU64::new(0),
            backed_up_at: AtomicU64::new(0),
            watchers,
            database: machine.node().gauges().shared_database().cloned(),
            gate: OnceLock::new(),
            readable: Readable::default(),
            age: Age::new(runtime.clock),
            wall_clock,
        });
        let (requests, reports, events, answers) = Default::default();
        let harness = Self {
            disk,
            worker: Worker::new(runtime.pools.as_ref().map(|it| it.states.clone())),
            offload: runtime.offload,
            confirmation: None,
            readings: None,
            directory: None,
            is_unwatched: false,
            requests,
            reports,
            events,
            answers,
            publisher: Publisher { shared, role, on_role: None },
        };
        Ok((harness, machine))
    }

    pub(crate) const fn shared(&self) -> &Arc<Shared> {
        &self.publisher.shared
    }

    /// Passes the input of the handles and of the disk to `machine`. Read the clock for its next step afterwards.
    ///
    /// This resumes the panics of the node's other threads.
    #[inline]
    pub(crate) fn collect(&mut self, machine: &mut Machine) {
        // This comes before the requests, because one of those may begin a new watch.
        if std::mem::take(&mut self.is_unwatched) {
            machine.unwatch();
        }
        let mut payloads = self.publisher.shared.mailbox.take(&mut self.requests);
        for request in self.requests.drain(..) {
            match request {
                Request::Short(form, len, caller) => {
                    machine.call(Caller::Handle(caller), form.call(payloads.split_to(len.into())))
                }
                Request::Call(call, caller) => machine.call(caller, *call),
                Request::Readers(round) => {
                    let count = round.len();
                    machine.join_barrier(Caller::Readers(round), count);
                }
                Request::Other(input) => input(machine),
                Request::Report(report) => self.reports.push(report),
            }
        }
        self.disk.collect(machine.node(), &mut self.events);
        self.report_events(machine);
        let shared = &self.publisher.shared;
        self.readings =
            (shared.gate.get().is_some() || shared.database.is_some()).then(|| shared.age.read_clocks());
    }

    /// Passes the results of the disk to `machine`, and returns whether there were any.
    #[inline]
    pub(crate) fn report_events(&mut self, machine: &mut Machine) -> bool {
        let has_events = !self.events.is_empty();
        self.events.drain(..).for_each(|event| machine.report(event));
        has_events
    }

    /// Publishes the outcome of the step at `now`. This runs before the results of that step are delivered, so that a caller
    /// sees the effects of its own call. `comes_back` says that [`collect`](Self::collect) follows without a wake-up.
    #[inline]
    pub(crate) fn publish(&mut self, machine: &Machine, now: Micros, comes_back: bool) {
        let (node, publisher) = (machine.node(), &mut self.publisher);
        publisher.shared.level.store(node.version().machine, Ordering::Release);
        if publisher.shared.database.is_some() {
            publisher.shared.readable.set(machine.readable_database());
        }
        publisher.shared.mailbox.set_room(Some(machine.room()), comes_back);
        if let Some(directory) = machine.new_door_directory(self.directory.as_ref()) {
            publisher.shared.doors.publish_directory(self.directory.insert(directory));
        }
        if publisher.role != node.role() {
            publisher.set_role(node.role());
        }
        if let Some(readings) = self.readings.filter(|_| self.confirmation != machine.confirmation()) {
            self.confirmation = machine.confirmation();
            self.publisher.shared.age.set(self.confirmation, readings, now);
        }
    }

    /// Performs `action`, or returns it if it concerns the sockets, the operator's log or the node's end.
    #[inline]
    pub(crate) fn perform(&mut self, action: Action<Erased, Caller>) -> Option<Action<Erased, Caller>> {
        match action {
            // The caller may have dropped its future.
            Action::Done { tag, result } => match tag {
                Caller::Handle(channel) => drop(channel.send(result.into())),
                Caller::Readers(round) => round.end(result),
                Caller::Door(door, tag) => self.answers.push((door, (tag, result))),
                Caller::Host(..) => unreachable!("a host of groups takes the results of its own calls"),
            },
            Action::Node(action) => self.events.extend(self.disk.perform(action)),
            Action::Run(task) => self.run(task),
            Action::Changed(changes) => {
                self.is_unwatched |= !self.publisher.shared.watchers.publish(changes);
            }
            other => return Some(other),
        }
        None
    }

    fn run(&mut self, task: Box<Task<Erased>>) {
        let (shared, span) = (Arc::clone(&self.publisher.shared), tracing::Span::current());
        let work = move || match span
            .in_scope(|| panic::catch_unwind(AssertUnwindSafe(|| quorate_files::internal::run_task(*task))))
        {
            Ok(done) => shared.mailbox.tell(|machine| machine.report(Event::TaskDone(done))),
            Err(cause) => shared.mailbox.tell(|_| panic::resume_unwind(cause)),
        };
        (self.offload)(Box::new(work)).into_iter().for_each(|work| self.worker.run(work));
    }

    /// Tells the doors the outcome of a step, once its actions are performed.
    #[inline]
    pub(crate) fn answer_doors(&mut self, machine: &Machine) {
        self.publisher.shared.doors.publish(machine.standing(), self.answers.drain(..));
    }

    /// Wakes the watchers, and writes the reports that the handles have asked for.
    #[inline]
    pub(crate) fn end_turn(&mut self, machine: &Machine) {
        self.publisher.shared.watchers.wake_some();
        self.reports.drain(..).for_each(|report| report(machine, self.disk.lanes()));
    }

    /// Tells the handles that `machine` has come to this `end`.
    pub(crate) fn end(&mut self, machine: &Machine, end: Result<(), Failure>) {
        self.publisher.shared.board.post(|it| it.is_removed = machine.is_removed());
        self.publisher.end(end);
        self.reports.clear();
    }

    pub(crate) const fn has_threads(&self) -> bool {
        matches!(self.disk, Disk::Threads(_)) || self.worker.has_started()
    }

    /// Waits for the other threads, drops the state, and lets `Handle::shutdown` return.
    pub(crate) fn release(self, machine: Machine) {
        self.disk.join();
        self.worker.join();
        drop(machine);
    }
}
