//! A single node, taken out of a running cluster. The test plays its peer, its disk and its clock, and sees all that
//! one step emits. This suits rules about a single answer, an exact time or an exact size.

use core::mem;

use bytes::Bytes;

use super::world::{Disk, World, config};
use crate::codec::forward::{Answered, Forwarded};
use crate::codec::frame::FRAME_HEADER;
use crate::codec::peer::PeerMessage;
use crate::node::{Action, Actions, Config, Event, Fault, Job, LinkId, Node, RequestId};
use crate::raft::NodeId;
use crate::redis::pubsub::Delivery;
use crate::replica::testing::Tape;
use crate::replica::tests::durable::database;
use crate::replica::{Outcome, Refused, Request};
use crate::storage::testing::MemoryDisk;
use crate::storage::{DiskBatch, DiskError, DiskJob};
use crate::time::{Micros, Now};

/// The default election timeout, heartbeat interval and request timeout.
pub(in crate::node) const ELECTION: Micros = 300_000;
pub(in crate::node) const HEARTBEAT: Micros = 50_000;
pub(in crate::node) const TIMEOUT: Micros = 5_000_000;

const START: Now = Now::new(1_000_000, 1_700_000_000_000);

pub(in crate::node) struct Lone {
    pub(in crate::node) node: Node<Tape>,
    pub(in crate::node) disk: MemoryDisk,
    /// The peer that the test plays, and the node's link to it.
    pub(in crate::node) peer: NodeId,
    pub(in crate::node) link: LinkId,
    /// The jobs and the log writes that the test has not completed yet.
    pub(in crate::node) jobs: Vec<Job<Tape>>,
    batches: Vec<DiskBatch>,
}

/// What a node has emitted.
#[derive(Debug, Default)]
pub(in crate::node) struct Output {
    /// The replies to clients, each with the number of its request.
    pub(in crate::node) replies: Vec<(u64, Outcome)>,
    /// The messages to the peer. The next two fields take the forwarded requests and their answers.
    pub(in crate::node) sent: Vec<PeerMessage>,
    pub(in crate::node) forwards: Vec<Forwarded>,
    pub(in crate::node) answers: Vec<(u64, Outcome)>,
    pub(in crate::node) log_writes: usize,
    pub(in crate::node) jobs: Vec<&'static str>,
    pub(in crate::node) notes: Vec<String>,
    /// The Pub/Sub messages, each with its receivers.
    pub(in crate::node) deliveries: Vec<(Vec<u64>, Delivery)>,
    pub(in crate::node) dismissed: Vec<u64>,
    pub(in crate::node) invalidated: Vec<(u64, Option<Vec<Bytes>>)>,
    pub(in crate::node) discards: usize,
    pub(in crate::node) wake_at: Option<Micros>,
    pub(in crate::node) end: Option<Result<(), Fault>>,
}

impl Output {
    pub(in crate::node) fn forwarded(&self) -> Vec<Request> {
        self.forwards.iter().map(|it| it.request.clone()).collect()
    }

    pub(in crate::node) fn count_notes(&self, text: &str) -> usize {
        self.notes.iter().filter(|note| note.contains(text)).count()
    }
}

pub(in crate::node) fn write(command: &'static str) -> Request {
    Request::Write(command.into())
}

pub(in crate::node) fn write_of_len(len: usize) -> Request {
    Request::Write(vec![0; len].into())
}

pub(in crate::node) fn read() -> Request {
    Request::Read("count".into())
}

/// Returns a blocking command that never becomes ready.
pub(in crate::node) fn block() -> Request {
    Request::Block { command: "never".into(), is_query: false, waited: 0 }
}

pub(in crate::node) fn reply(text: &'static str) -> Outcome {
    Outcome::Reply(text.into())
}

pub(in crate::node) fn refused(why: Refused) -> Outcome {
    Outcome::Refused(why)
}

/// Returns a request of the pipeline on connection 1.
pub(in crate::node) fn piped(number: u64, request: Request) -> Event<Tape> {
    Event::Request { id: RequestId { connection: 1, number }, epoch: 0, deadline: None, request }
}

/// The ways to get a node.
impl Lone {
    /// Returns the only member of a cluster, without any pending disk work.
    pub(in crate::node) fn only() -> Self {
        Self::starting(1, MemoryDisk::default()).upgraded()
    }

    /// Runs the only founder until its cluster has the newest version.
    pub(in crate::node) fn upgraded(mut self) -> Self {
        while self.node.floor.is_below() {
            self.settle();
            self.after(HEARTBEAT);
        }
        self.settle();
        self
    }

    /// Returns the leader of three nodes. The test plays a follower.
    pub(in crate::node) fn leader() -> Self {
        let (mut world, leader, follower) = super::failovers::cluster();
        Self::taken(&mut world, leader, follower)
    }

    /// Returns a follower among three nodes. The test plays the leader.
    pub(in crate::node) fn follower() -> Self {
        let (mut world, leader, follower) = super::failovers::cluster();
        Self::taken(&mut world, follower, leader)
    }

    /// Like `follower`, but with the given ids.
    pub(in crate::node) fn follower_of(id: u64, leader: u64) -> Self {
        let (mut world, first, _) = super::failovers::cluster();
        world.ask(first, Request::Transfer(Some(NodeId(leader))));
        world.run_for(100_000);
        Self::taken(&mut world, id, leader)
    }

    /// Like `follower`, but in a cluster that was never upgraded.
    pub(in crate::node) fn old_follower() -> Self {
        let mut world = super::upgrade::first_version();
        world.run_for(100_000);
        let (leader, follower) = (world.leader(), world.follower());
        Self::taken(&mut world, follower, leader)
    }

    /// Returns node 1 of `members` founders, which has not read `disk` yet.
    pub(in crate::node) fn starting(members: u64, disk: MemoryDisk) -> Self {
        Self::with(config(1, members), disk)
    }

    pub(in crate::node) fn with(config: Config, disk: MemoryDisk) -> Self {
        let mut actions = Actions::new();
        let node = Node::new(config, START, &mut actions).unwrap();
        Self::created(node, actions, disk)
    }

    /// Returns the only founder of a cluster, whose state is the database of the test's thread.
    pub(in crate::node) fn on_disk() -> Self {
        let mut actions = Actions::new();
        let node = Node::open(config(1, 1), database::open(), START, &mut actions).unwrap();
        Self::created(node, actions, MemoryDisk::default())
    }

    fn created(mut node: Node<Tape>, actions: Actions<Tape>, disk: MemoryDisk) -> Self {
        node.situation.options.may_found = Some(true);
        let mut lone = Self { node, disk, peer: NodeId(0), link: 0, jobs: Vec::new(), batches: Vec::new() };
        lone.perform(actions);
        lone
    }

    fn taken(world: &mut World, id: u64, peer: u64) -> Self {
        let (link, machine) = (world.link(id, peer), world.machine(id));
        let (node, Disk { files: disk, .. }) = (machine.node.take().unwrap(), mem::take(&mut machine.disk));
        Self { node, disk, peer: NodeId(peer), link, jobs: Vec::new(), batches: Vec::new() }
    }
}

/// The ways to act on the node.
impl Lone {
    pub(in crate::node) fn now(&self) -> Micros {
        self.node.situation.now.mono
    }

    /// Calls methods of the node outside a step.
    pub(in crate::node) fn call(&mut self, call: impl FnOnce(&mut Node<Tape>)) -> Output {
        call(&mut self.node);
        let actions = self.node.take_actions();
        self.perform(actions)
    }

    pub(in crate::node) fn steps(&mut self, events: Vec<Event<Tape>>) -> Output {
        self.step_at(self.node.situation.now, events)
    }

    pub(in crate::node) fn step_at(&mut self, now: Now, events: Vec<Event<Tape>>) -> Output {
        let mut actions = Actions::new();
        self.node.step_into(now, events, &mut actions);
        self.perform(actions)
    }

    pub(in crate::node) fn step(&mut self, event: Event<Tape>) -> Output {
        self.steps(vec![event])
    }

    /// Submits `request` on a connection of its own.
    pub(in crate::node) fn ask(&mut self, number: u64, request: Request) -> Output {
        self.step(Event::request(number, request))
    }

    /// Lets `time` pass, and wakes the node.
    pub(in crate::node) fn after(&mut self, time: Micros) -> Output {
        self.node.situation.now.mono += time;
        self.step(Event::Wake)
    }

    /// Lets `time` pass, and runs only the timers of requests. The node thus keeps its role and its leader.
    pub(in crate::node) fn expire_after(&mut self, time: Micros) -> Output {
        self.node.situation.now.mono += time;
        self.call(|node| {
            node.expire_requests();
            if node.requests.has_queued() {
                node.dispatch();
            }
        })
    }

    pub(in crate::node) fn receive(&mut self, message: &PeerMessage) -> Output {
        let frame = Bytes::from(message.seal(|_| Bytes::new()).0.concat()).slice(FRAME_HEADER..);
        self.step(Event::LinkFrame { link: self.link, frame })
    }

    /// Answers a request that the node has forwarded.
    pub(in crate::node) fn answer(&mut self, id: u64, outcome: Outcome) -> Output {
        self.receive(&PeerMessage::ForwardReply(vec![Answered { id, outcome }]))
    }

    /// Forwards a request to the node. All such requests are of one connection.
    pub(in crate::node) fn forward(&mut self, id: u64, request: Request) -> Output {
        let (term, is_write) = (self.node.situation.term, request.is_write());
        let requests = vec![Forwarded { id, connection: 1, epoch: 0, budget: TIMEOUT, request }];
        self.receive(&match is_write {
            true => PeerMessage::Submit { term, process: 5, requests },
            false => PeerMessage::Forward { term, requests },
        })
    }

    /// Runs the oldest pending job with this `name`, and returns it without telling the node.
    #[track_caller]
    pub(in crate::node) fn run_job(&mut self, name: &str) -> Job<Tape> {
        let position = self.jobs.iter().position(|job| job.name() == name);
        self.disk.finish(self.jobs.remove(position.expect("such a job is pending")))
    }

    #[track_caller]
    pub(in crate::node) fn finish_job(&mut self, name: &str) -> Output {
        let job = self.run_job(name);
        self.step(Event::JobDone(job))
    }

    /// Lets each operation of the oldest pending job with this `name` fail, and tells the node.
    #[track_caller]
    pub(in crate::node) fn fail_job(&mut self, name: &str, error: &DiskError) -> Output {
        let position = self.jobs.iter().position(|job| job.name() == name);
        let (mut job, mut last) = (self.jobs.remove(position.expect("such a job is pending")), None);
        while job.next(last).is_some() {
            last = Some(Err(error.clone()));
        }
        self.step(Event::JobDone(job))
    }

    pub(in crate::node) fn hang_up(&mut self) -> Output {
        self.step(Event::LinkClosed { link: self.link, error: None })
    }

    /// Completes the pending log writes.
    pub(in crate::node) fn sync(&mut self) -> Output {
        let events = self.write_log();
        self.steps(events)
    }

    fn write_log(&mut self) -> Vec<Event<Tape>> {
        let done = |it: DiskBatch| Event::DiskDone { batch: it.id, result: self.disk.write_batch(&it) };
        self.batches.drain(..).map(done).collect()
    }

    /// Completes the pending log writes and jobs, and all that follow from them. No time passes.
    pub(in crate::node) fn settle(&mut self) -> Output {
        let mut output = Output::default();
        while !self.batches.is_empty() || !self.jobs.is_empty() {
            let mut events = self.write_log();
            events.extend(self.jobs.drain(..).map(|job| Event::JobDone(self.disk.finish(job))));
            let mut actions = Actions::new();
            self.node.step_into(self.node.situation.now, events, &mut actions);
            self.perform_into(actions, &mut output);
        }
        output
    }

    fn perform(&mut self, actions: Actions<Tape>) -> Output {
        let mut output = Output::default();
        self.perform_into(actions, &mut output);
        output
    }

    fn perform_into(&mut self, actions: Actions<Tape>, output: &mut Output) {
        for action in actions {
            match action {
                Action::Log(batch) => {
                    output.log_writes += 1;
                    self.batches.push(batch);
                }
                Action::Job(job) => {
                    output.jobs.push(job.name());
                    self.jobs.push(job);
                }
                Action::Send { link, frame } if link == self.link => {
                    let payload = Bytes::from(frame.0.concat()).slice(FRAME_HEADER..);
                    match PeerMessage::open(&payload).unwrap().0 {
                        PeerMessage::Submit { requests, .. } | PeerMessage::Forward { requests, .. } => {
                            output.forwards.extend(requests);
                        }
                        PeerMessage::ForwardReply(answers) => {
                            output.answers.extend(answers.into_iter().map(|it| (it.id, it.outcome)));
                        }
                        message => output.sent.push(message),
                    }
                }
                Action::Reply { request, outcome } => output.replies.push((request.number, outcome)),
                Action::Note(note) | Action::Warn(note) => output.notes.push(note.0),
                Action::Deliver { to, delivery } => {
                    output.deliveries.push((to.iter().copied().collect(), *delivery));
                }
                Action::Dismiss { connection } => output.dismissed.push(connection),
                Action::Invalidate { connection, keys } => output.invalidated.push((connection, keys)),
                Action::WakeAt(at) => output.wake_at = Some(at),
                Action::Stopped => output.end = Some(Ok(())),
                Action::Halt(fault) => output.end = Some(Err(fault)),
                Action::Send { .. }
                | Action::RunScript(_)
                | Action::RunTask(_)
                | Action::Dial { .. }
                | Action::CloseLink { .. } => {}
                Action::Discard(_) => output.discards += 1,
            }
        }
    }
}
