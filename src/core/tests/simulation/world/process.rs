//! One running program: an embedded node and its driver's threads. The trait `Process` hides the types of the
//! state, so that the hosts of one world can run different builds.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::clerk::{Call, CallError};
use quorate_core::contract::Monitor;
use quorate_core::internal::embed;
use quorate_core::internal::methods::*;
use quorate_core::internal::sim_parts::journal::Files;
use quorate_core::internal::{DoorDirectory, DoorPort};
use quorate_core::node::embedded::Standing;
use quorate_core::node::embedded::{Action, Config, Embedded, Freshness, Health};
use quorate_core::node::{self, Event, Fault, LinkId, Status};
use quorate_core::raft::{self, ConfigError, NodeId, Raft, RoleChange};
use quorate_core::replica::{Journaled, Outcome};
use quorate_core::rng::Rng;
use quorate_core::storage::DiskOp;
use quorate_core::time::{Micros, Now};
use quorate_core::typed::{OnDisk, Typed};

use super::readers::Readers;
use super::threads::{Drive, Threads};
use crate::program::coordinator::Coordinator;
use crate::program::releases::RELEASES;
use crate::program::{Build, Command, Ledger, NextCommand, Query, SUPERVISOR, State, Table, Writes, timed};

/// The time that a step takes without the user's code.
const STEP: Micros = 50;

/// The calls of a program, which end with an `Output::Done`. Each stands for the method of `Embedded` with its name.
pub enum Ask {
    Call(Call),
    ReadLocal(Bytes, Freshness),
    /// A read on its caller's thread. Without a freshness, it is linearizable.
    Reader(Query, Option<Freshness>),
    AddLearner(NodeId, String),
    Leave,
    SetPriority(NodeId, u8),
    Snapshot,
    AlignStates,
    AlignTime,
    Skip(u64),
}

/// The input that gets no `Output::Done`.
pub enum Input {
    AbandonWrite,
    Stop,
    TakeSnapshot,
    /// The closure learns whether it has reached the state.
    Inspect(Box<dyn FnOnce(bool) + Send>),
    /// The closure learns whether the backup has begun.
    Backup(Box<dyn FnOnce(bool) + Send>),
    /// The closure gets the first state and its index.
    Watch(Box<dyn FnOnce(Writes, u64) + Send>),
    Unwatch,
    Connected(LinkId),
    Refused(LinkId),
    /// No bytes stand for the end of the stream.
    Bytes(LinkId, Bytes),
}

/// The actions that reach beyond the process.
pub enum Output {
    Done(usize, Result<Outcome, CallError>),
    Connect(LinkId, String),
    /// No bytes stand for the end of the stream.
    Bytes(LinkId, Bytes),
    Changed(Vec<Journaled>),
    Log(String),
    Ended(Result<(), Fault>),
}

pub trait Process {
    fn ask(&mut self, tag: usize, ask: Ask);
    fn tell(&mut self, input: Input);
    fn accept(&mut self) -> Option<LinkId>;

    /// Returns when the node needs its next step, on the clock of its host.
    fn deadline(&self) -> Option<Micros>;
    /// Steps the node at the world's time `now`, when its own clocks show `reading`. Returns when the step ends.
    fn step(&mut self, now: Micros, reading: Now, rng: &mut Rng) -> (Micros, Vec<Output>);
    /// Ends all calls, because the process ends.
    fn abort(&mut self, rng: &mut Rng) -> Vec<Output>;

    /// Returns when another thread of the process has `work`, in the world's time.
    fn next_work(&self) -> Option<Micros>;
    fn work(&mut self, now: Micros, reading: Now, drive: &mut Drive, rng: &mut Rng) -> Option<Output>;
    /// Returns the disk operations in progress.
    fn operations(&self) -> Vec<&DiskOp>;

    fn role(&self) -> RoleChange;
    fn status(&self) -> Status;
    fn health(&self) -> Health;
    fn standing(&self) -> Standing;
    fn publish_door(&mut self, port: DoorPort);
    fn new_door_directory(&self, known: Option<&DoorDirectory>) -> Option<DoorDirectory>;
    /// Returns the node's Raft, its status and the digest of its state, once it is a member.
    fn consensus(&self) -> Option<(&Raft, raft::Status, u128)>;
    /// Returns the state, unless there is none or another thread has it.
    fn writes(&self) -> Option<Writes>;
    fn fees(&self) -> Option<u64>;
    fn fees_by_write(&self) -> Option<BTreeMap<usize, u64>>;
}

pub fn start(build: Build, config: Config, database: &Files, now: Now) -> Box<dyn Process> {
    match build {
        Build::Model | Build::WrongModel | Build::RandomModel => {
            running::<Typed<Ledger<Command, 0>>>(Embedded::new(config, SUPERVISOR, now))
        }
        Build::NextModel => running::<Typed<Ledger<NextCommand, 1>>>(Embedded::new(config, SUPERVISOR, now)),
        Build::Coordinator => running::<Typed<Coordinator>>(Embedded::new(config, SUPERVISOR, now)),
        Build::Release(number) => running(embed(config, (RELEASES[number].blueprint)(), SUPERVISOR, now)),
        Build::Database | Build::Rehearsed => {
            let table = Table::open(database, build == Build::Rehearsed);
            running(Embedded::open(config, OnDisk::from(table), SUPERVISOR, now))
        }
    }
}

fn running<S: State>(machine: Result<Embedded<S, usize>, ConfigError>) -> Box<dyn Process> {
    // Faults make the disk hang, which is no mistake of this driver.
    let monitor = Monitor::new().timeout(Micros::MAX);
    Box::new(Running {
        machine: machine.expect("valid settings"),
        threads: Threads::new(),
        readers: Readers::new(),
        monitor,
    })
}

struct Running<S: State> {
    machine: Embedded<S, usize>,
    threads: Threads<S>,
    readers: Readers,
    monitor: Monitor,
}

impl<S: State> Running<S> {
    fn perform(&mut self, now: Micros, actions: Vec<Action<S, usize>>, rng: &mut Rng) -> Vec<Output> {
        let mut out = Vec::new();
        for action in actions {
            match action {
                Action::Done { tag, result } => out.extend(self.readers.take_result(now, tag, result, rng)),
                Action::Node(node::Action::Log(batch)) => self.threads.write(now, batch),
                Action::Node(node::Action::Job(job)) => self.threads.begin_job(now, job),
                Action::Node(node::Action::Discard(_)) | Action::Listen => {}
                Action::Run(task) => self.threads.run_task(now, *task),
                Action::Connect { link, address, .. } => out.push(Output::Connect(link, address)),
                Action::Write { link, .. } => self.write(link, rng, &mut out),
                Action::Close(link) => out.push(Output::Bytes(link, Bytes::new())),
                Action::Changed(changes) => out.push(Output::Changed(changes)),
                Action::Note(text) | Action::Warn(text) => out.push(Output::Log(text)),
                Action::Ended(end) => out.push(Output::Ended(end)),
                _ => panic!("the simulated driver does not know an action"),
            }
        }
        out
    }

    /// Writes the output of a link in chunks of random lengths.
    fn write(&mut self, link: LinkId, rng: &mut Rng, out: &mut Vec<Output>) {
        while let Some(mut bytes) = { self.machine.output(link).next().cloned() } {
            bytes.truncate(1 + rng.below(4 * bytes.len() as u64) as usize);
            self.machine.written(link, bytes.len());
            out.push(Output::Bytes(link, bytes));
        }
    }

    fn read(&mut self, link: LinkId, bytes: &[u8]) {
        match self.machine.input(link).and_then(|it| it.get_mut(..bytes.len())) {
            Some(space) => {
                space.copy_from_slice(bytes);
                self.machine.received(link, bytes.len());
            }
            None if bytes.is_empty() => self.machine.received(link, 0),
            None => self.machine.receive(link, bytes),
        }
    }
}

impl<S: State> Process for Running<S> {
    fn ask(&mut self, tag: usize, ask: Ask) {
        match ask {
            Ask::Call(call) => self.machine.call(tag, call),
            Ask::ReadLocal(query, freshness) => self.machine.read_local(tag, query, freshness),
            Ask::Reader(query, freshness) => self.readers.begin(&mut self.machine, tag, query, freshness),
            Ask::AddLearner(id, address) => self.machine.add_learner(tag, id, address),
            Ask::SetPriority(id, priority) => self.machine.set_priority(tag, id, priority),
            Ask::Leave => self.machine.leave(tag),
            Ask::Snapshot => self.machine.snapshot(tag),
            Ask::AlignStates => self.machine.align_states(tag),
            Ask::AlignTime => self.machine.align_time(tag),
            Ask::Skip(index) => self.machine.skip_command(tag, index),
        }
    }

    fn tell(&mut self, input: Input) {
        match input {
            Input::AbandonWrite => self.machine.abandon_write(),
            Input::Stop => self.machine.stop(),
            Input::TakeSnapshot => self.machine.report(Event::TakeSnapshot),
            Input::Inspect(look) => self.machine.inspect(|state| look(state.is_ok())),
            Input::Backup(then) => self.machine.backup(|backup| then(backup.is_ok())),
            Input::Watch(look) => self.machine.watch(|seen| {
                if let Ok((state, index)) = seen {
                    look(state.writes(), index);
                }
            }),
            Input::Unwatch => self.machine.unwatch(),
            Input::Connected(link) => self.machine.connected(link),
            Input::Refused(link) => self.machine.closed(link, "refused"),
            Input::Bytes(link, bytes) => self.read(link, &bytes),
        }
    }

    fn accept(&mut self) -> Option<LinkId> {
        self.machine.accept()
    }

    fn deadline(&self) -> Option<Micros> {
        self.machine.deadline()
    }

    fn step(&mut self, now: Micros, reading: Now, rng: &mut Rng) -> (Micros, Vec<Output>) {
        self.machine.wake();
        if let Err(violation) = self.monitor.before_embedded_step(reading, &self.machine) {
            panic!("{violation}");
        }
        self.readers.before_step(now);
        let (actions, time) = timed(|| self.machine.step(reading));
        self.readers.after_step(&self.machine);
        self.monitor.after_step(&actions);
        let end = now + STEP + time;
        (end, self.perform(end, actions, rng))
    }

    fn abort(&mut self, rng: &mut Rng) -> Vec<Output> {
        let mut actions = Vec::new();
        self.machine.abort(&mut actions);
        let mut out = self.perform(0, actions, rng);
        out.extend(self.readers.abort());
        out
    }

    fn next_work(&self) -> Option<Micros> {
        self.threads.next_at().into_iter().chain(self.readers.next_at()).min()
    }

    fn work(&mut self, now: Micros, reading: Now, drive: &mut Drive, rng: &mut Rng) -> Option<Output> {
        if self.readers.next_at().is_some_and(|at| at <= now) {
            return self.readers.work(&mut self.machine, now, reading.mono);
        }
        if let Some(event) = self.threads.work(now, drive, rng) {
            self.machine.report(event);
        }
        None
    }

    fn operations(&self) -> Vec<&DiskOp> {
        self.threads.operations().collect()
    }

    fn role(&self) -> RoleChange {
        self.machine.node().role()
    }

    fn status(&self) -> Status {
        self.machine.node().status()
    }

    fn health(&self) -> Health {
        self.machine.health()
    }

    fn standing(&self) -> Standing {
        self.machine.standing()
    }

    fn publish_door(&mut self, port: DoorPort) {
        self.machine.publish_door(port);
    }

    fn new_door_directory(&self, known: Option<&DoorDirectory>) -> Option<DoorDirectory> {
        self.machine.new_door_directory(known)
    }

    fn consensus(&self) -> Option<(&Raft, raft::Status, u128)> {
        self.machine.node().replica().map(|it| (it.raft(), it.status(), it.digest()))
    }

    fn writes(&self) -> Option<Writes> {
        self.machine.node().replica().filter(|it| !it.is_state_lent()).map(|it| it.state().writes())
    }

    fn fees(&self) -> Option<u64> {
        self.machine.node().replica().filter(|it| !it.is_state_lent()).map(|it| it.state().fees())
    }

    fn fees_by_write(&self) -> Option<BTreeMap<usize, u64>> {
        self.machine.node().replica().filter(|it| !it.is_state_lent()).map(|it| it.state().fees_by_write())
    }
}
