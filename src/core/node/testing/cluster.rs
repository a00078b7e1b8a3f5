//! The nodes of a test cluster with their disks, and the clock.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::{fmt, mem};

use super::calls::Callers;
use super::history::History;
use super::network::{Network, Route};
use super::{Effect, Flight, Message, Party, Recorded};
use crate::node::{Action, Actions, Addresses, Config, Event, Fault, Job, Node, RequestId};
use crate::raft::{DiskId, LogIndex, Member, NodeId, Version};
use crate::replica::{Outcome, StateMachine};
use crate::rng::Rng;
use crate::storage::testing::MemoryDisk;
use crate::storage::{DiskBatch, DiskOp};
use crate::time::{Micros, Millis, Now};

/// The wall clock at the start of a test: 2024-01-01.
const WALL: Millis = 1_704_067_200_000;

/// The time that one message or fsync takes.
const TICK: Micros = 20;

/// How long [`Cluster::run_until`] waits.
const PATIENCE: Micros = 60_000_000;

/// A machine keeps its disk when its process ends.
struct Machine<S: StateMachine> {
    config: Config,
    disk: MemoryDisk,
    is_stalled: bool,
    process: Option<Process<S>>,
    fault: Option<Fault>,
    notes: Vec<String>,
    /// The answers to the requests that the test has stepped itself.
    outcomes: BTreeMap<RequestId, Outcome>,
}

struct Process<S: StateMachine> {
    node: Node<Recorded<S>>,
    batches: Vec<DiskBatch>,
    jobs: Vec<Job<Recorded<S>>>,
    wake_at: Option<Micros>,
    /// The index of the last command that its state machine has applied.
    applied: LogIndex,
}

/// Whole nodes with their disks, their clerks and the network between them. See [the module](super).
///
/// All times are simulated, and in microseconds.
///
/// # Panics
///
/// Every step checks these properties, and panics with the name of one that is broken:
///
/// | name | what holds |
/// | --- | --- |
/// | Raft invariant | the core's own invariants, and equal [digests](StateMachine::digest) |
/// | election safety | a term has at most one leader |
/// | state machine safety | all nodes apply the same command at an index, also after a crash |
/// | determinism | all nodes give the same reply to it, also after they have loaded a snapshot |
/// | exactly once | no command runs more often than it was called, and a refused call never runs |
/// | linearizability | each call sees all calls that had ended before it began |
///
/// A method also panics if it is given a node or a message that the cluster does not have.
pub struct Cluster<S: StateMachine> {
    pub(super) now: Micros,
    machines: BTreeMap<NodeId, Machine<S>>,
    pub(super) network: Network,
    /// News of links, which their nodes get right after the step that has caused it.
    notices: VecDeque<(NodeId, Event<Recorded<S>>)>,
    pub(super) callers: Callers,
    pub(super) history: History,
}

impl<S: StateMachine> fmt::Debug for Cluster<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Cluster at {} µs, with {} messages on their way", self.now, self.flights().len())?;
        for (id, machine) in &self.machines {
            match (&machine.process, &machine.fault) {
                (Some(Process { node, .. }), _) => {
                    writeln!(f, "node {id}: {:?}, {:?}", node.phase, node.role())?
                }
                (None, Some(fault)) => writeln!(f, "node {id} has halted: {fault}")?,
                (None, None) => writeln!(f, "node {id} is down")?,
            }
            let recent = &machine.notes[machine.notes.len().saturating_sub(4)..];
            recent.iter().try_for_each(|note| writeln!(f, "    {note}"))?;
        }
        Ok(())
    }
}

/// A node warns of a name that is a small number.
fn disk(id: NodeId) -> DiskId {
    DiskId(1 << 127 | u128::from(id.0))
}

fn addresses(id: NodeId) -> Addresses {
    Addresses { peer: format!("node-{id}:7200"), client: format!("node-{id}:7100") }
}

impl<S: StateMachine> Cluster<S> {
    /// A new cluster of the nodes 1 to `size`. Node 1 leads, and no message is on its way.
    pub fn of(size: u64) -> Self {
        Self::with(size, |_| {})
    }

    /// Like [`of`](Self::of), but `configure` may change the settings of each node.
    ///
    /// The settings are the defaults, except for small files. A snapshot is taken after 64 KiB of log, so a
    /// longer test also covers the snapshots of its state machine.
    pub fn with(size: u64, mut configure: impl FnMut(&mut Config)) -> Self {
        assert!(size > 0, "a cluster needs a node");
        let founders: BTreeMap<_, _> = (1..=size).map(NodeId).map(|id| (id, addresses(id))).collect();
        let mut cluster = Self {
            now: 0,
            machines: BTreeMap::new(),
            network: Network::default(),
            notices: VecDeque::new(),
            callers: Callers::default(),
            history: History::default(),
        };
        for &id in founders.keys() {
            let mut config = Config::new(id, founders.clone(), disk(id), 1);
            (config.segment_bytes, config.snapshot_log_bytes) = (64 << 10, Some(64 << 10));
            config.raft.trailing_bytes = 0;
            configure(&mut config);
            cluster.add_machine(config);
        }
        cluster.elect_the_first_node();
        cluster
    }

    /// Only the timers of node 1 fire until it leads, so that tests can name the leader.
    fn elect_the_first_node(&mut self) {
        let first = NodeId(1);
        loop {
            self.settle();
            assert!(self.now < PATIENCE, "the cluster does not form:\n{self:?}");
            if self.node(first).leads() {
                break;
            }
            let is_formed = self.running().all(Node::is_running);
            let ids: Vec<_> = self.ids().filter(|&id| id == first || !is_formed).collect();
            let due = ids.iter().filter_map(|&id| Some((self.wake_at(id)?, id))).min();
            self.wake(due.map_or(first, |(_, id)| id));
        }
        self.run_until(|cluster| cluster.running().all(|node| node.version() != Version::FIRST));
        self.settle();
    }

    fn add_machine(&mut self, config: Config) {
        let id = config.raft.id;
        let machine = Machine {
            config,
            disk: MemoryDisk::default(),
            is_stalled: false,
            process: None,
            fault: None,
            notes: Vec::new(),
            outcomes: BTreeMap::new(),
        };
        assert!(self.machines.insert(id, machine).is_none(), "the cluster has a node {id} already");
        self.callers.set_nodes(self.machines.keys().copied());
        self.start(id);
    }

    /// Starts another node with an empty disk. Pass the result to
    /// [`MemberChange::AddLearner`](crate::raft::MemberChange::AddLearner) to make it a member.
    pub fn join(&mut self, id: NodeId) -> Member {
        let mut config = self.machine(NodeId(1)).config.clone();
        (config.raft.id, config.fresh_disk) = (id, disk(id));
        let Addresses { peer, client } = addresses(id);
        let member = Member { disk: config.fresh_disk, peer_address: peer, client_address: client };
        self.add_machine(config);
        member
    }

    #[track_caller]
    fn machine(&self, id: NodeId) -> &Machine<S> {
        self.machines.get(&id).unwrap_or_else(|| panic!("the cluster has no node {id}"))
    }

    #[track_caller]
    fn machine_mut(&mut self, id: NodeId) -> &mut Machine<S> {
        self.machines.get_mut(&id).unwrap_or_else(|| panic!("the cluster has no node {id}"))
    }

    pub(super) fn running(&self) -> impl Iterator<Item = &Node<Recorded<S>>> {
        self.machines.values().filter_map(|machine| Some(&machine.process.as_ref()?.node))
    }

    fn clock(&self) -> Now {
        Now::new(self.now, WALL + self.now / 1000)
    }
}

/// Looking at the cluster.
impl<S: StateMachine> Cluster<S> {
    /// The monotonic clock of all nodes.
    pub const fn now(&self) -> Micros {
        self.now
    }

    /// The ids of all nodes, whether they run or not.
    pub fn ids(&self) -> impl Iterator<Item = NodeId> + use<S> {
        self.machines.keys().copied().collect::<Vec<_>>().into_iter()
    }

    /// The running leader with the highest term, if there is one.
    pub fn leader(&self) -> Option<NodeId> {
        self.running()
            .filter(|node| node.leads())
            .max_by_key(|node| node.term)
            .map(|node| node.config.raft.id)
    }

    /// Whether a node runs: it has not crashed, stopped or halted.
    pub fn is_up(&self, id: NodeId) -> bool {
        self.machine(id).process.is_some()
    }

    /// A node, which must be running.
    #[track_caller]
    pub fn node(&self, id: NodeId) -> &Node<Recorded<S>> {
        let process = self.machine(id).process.as_ref();
        &process.unwrap_or_else(|| panic!("node {id} is not running:\n{self:?}")).node
    }

    /// The state of a node, which must be running and have read its disk. A follower may be behind the leader.
    #[track_caller]
    pub fn state(&self, id: NodeId) -> &S {
        self.node(id)
            .replica()
            .unwrap_or_else(|| panic!("node {id} has no state yet: call settle first"))
            .state()
    }

    /// Why a node has halted since its last start.
    pub fn fault(&self, id: NodeId) -> Option<&Fault> {
        self.machine(id).fault.as_ref()
    }

    /// All lines that a node has logged.
    pub fn notes(&self, id: NodeId) -> &[String] {
        &self.machine(id).notes
    }

    /// When a node wants its next [`Event::Wake`].
    pub fn wake_at(&self, id: NodeId) -> Option<Micros> {
        self.machine(id).process.as_ref()?.wake_at
    }

    /// The answer to a request that the test has [stepped](Self::step) itself, once it is there.
    pub fn outcome(&self, id: NodeId, request: RequestId) -> Option<&Outcome> {
        self.machine(id).outcomes.get(&request)
    }

    /// The messages on their way, the oldest first. Other methods name a message by its position here.
    pub fn flights(&self) -> &[Flight] {
        &self.network.flights
    }
}

/// Faults.
impl<S: StateMachine> Cluster<S> {
    /// Cuts the power of a node. Its disk keeps only what was synced. Messages that it has sent still arrive.
    pub fn crash(&mut self, id: NodeId) {
        self.end_process(id);
        self.machine_mut(id).disk.lose_unsynced();
    }

    /// Like [`crash`](Self::crash), but any parts of the writes that were not synced may reach the disk.
    pub fn crash_torn(&mut self, id: NodeId, seed: u64) {
        let process = self.end_process(id);
        let disk = &mut self.machine_mut(id).disk;
        // A later batch begins only after the fsync of the first.
        let first = process.and_then(|it| it.batches.into_iter().next());
        let is_write = |op: &DiskOp| !matches!(op, DiskOp::Sync { .. } | DiskOp::SyncDirectory);
        for op in first.into_iter().flat_map(|batch| batch.ops).take_while(is_write) {
            let _ = disk.perform(op);
        }
        disk.crash(&mut Rng::new(seed));
    }

    fn end_process(&mut self, id: NodeId) -> Option<Process<S>> {
        self.network.close_all(id);
        self.notices.retain(|(to, _)| *to != id);
        self.machine_mut(id).process.take()
    }

    /// Starts a node from its disk, unless it runs. It reads the disk at its next [`sync`](Self::sync).
    pub fn start(&mut self, id: NodeId) {
        let (now, mut actions) = (self.clock(), Actions::new());
        let machine = self.machine_mut(id);
        if machine.process.is_some() {
            return;
        }
        let node = Node::new(machine.config.clone(), now, &mut actions);
        let mut node = node.unwrap_or_else(|error| panic!("the settings of node {id} cannot work: {error}"));
        node.close_silent_links();
        machine.process =
            Some(Process { node, batches: Vec::new(), jobs: Vec::new(), wake_at: None, applied: 0 });
        machine.fault = None;
        self.perform(id, actions);
    }

    /// Holds back all messages from one node to another, until [`heal`](Self::heal).
    pub fn cut(&mut self, from: NodeId, to: NodeId) {
        self.network.cut.insert((from, to));
    }

    /// [Cuts](Self::cut) a node off from all other nodes, in both directions. Clerks still reach it.
    pub fn isolate(&mut self, id: NodeId) {
        let others = self.ids().filter(|&other| other != id);
        self.network.cut.extend(others.flat_map(|other| [(id, other), (other, id)]));
    }

    /// Ends all partitions.
    pub fn heal(&mut self) {
        self.network.cut.clear();
    }

    /// Lets the disk of a node hang, or continue. Only [`sync`](Self::sync) completes its work meanwhile.
    pub fn stall_disk(&mut self, id: NodeId, is_stalled: bool) {
        self.machine_mut(id).is_stalled = is_stalled;
    }

    /// Loses the message at this position of [`flights`](Self::flights).
    ///
    /// Raft's messages and those of clerks can be lost one by one. All others rely on their connection, as
    /// they would on TCP. Losing one of them breaks the connection, with all messages on it.
    #[track_caller]
    pub fn lose(&mut self, position: usize) {
        let flight = self.network.flights.remove(position);
        if let (Message::Peer(_) | Message::Hangup, Route::Link(link, _)) = (flight.message, flight.route) {
            let owners = self.network.reset(link);
            self.notices.extend(owners.into_iter().map(|id| (id, Event::LinkClosed { link, error: None })));
            self.step_notices();
        }
    }

    /// Delays the message at this position of [`flights`](Self::flights) by `time`. Later messages on its
    /// connection wait behind it.
    #[track_caller]
    pub fn delay(&mut self, position: usize, time: Micros) {
        self.network.flights[position].not_before = self.now.saturating_add(time);
    }
}

/// Single steps. Each returns the actions of the node, and returns none if the node is down.
impl<S: StateMachine> Cluster<S> {
    /// Steps one event at a node, such as a [request](Event::request), [`Event::TakeSnapshot`] or
    /// [`Event::Stop`]. The messages and disk writes that result are queued, and wait for the test.
    pub fn step(&mut self, id: NodeId, event: Event<Recorded<S>>) -> Vec<Effect> {
        if let Event::Request { request, .. } = &event {
            self.history.note_request(request);
        }
        self.step_events(id, [event].into())
    }

    /// Delivers the message at this position of [`flights`](Self::flights), even through a partition. Earlier
    /// messages on the same connection arrive before it, and their actions are returned too.
    #[track_caller]
    pub fn deliver(&mut self, position: usize) -> Vec<Effect> {
        let flight = self.network.flights.remove(position);
        let on_stream =
            |earlier: &mut Flight| flight.stream().is_some() && earlier.stream() == flight.stream();
        let earlier: Vec<_> = self.network.flights.extract_if(..position, on_stream).collect();
        earlier.into_iter().chain([flight]).flat_map(|flight| self.arrive(flight)).collect()
    }

    fn arrive(&mut self, flight: Flight) -> Vec<Effect> {
        let (id, event) = match (flight.to, &flight.route) {
            (Party::Node(id), &Route::Link(link, _)) if !self.network.is_open(id, link) => return Vec::new(),
            (Party::Node(id), &Route::Link(link, _)) if flight.message == Message::Hangup => {
                self.network.close(id, link);
                (id, Event::LinkClosed { link, error: None })
            }
            (Party::Node(id), Route::Link(link, frame)) => {
                (id, Event::LinkFrame { link: *link, frame: frame.clone() })
            }
            _ => return self.arrive_for_call(flight),
        };
        self.step_events(id, [event].into())
    }

    /// Completes the log writes and disk jobs that a node has asked for so far.
    pub fn sync(&mut self, id: NodeId) -> Vec<Effect> {
        let Machine { disk, process: Some(process), .. } = self.machine_mut(id) else { return Vec::new() };
        let written = mem::take(&mut process.batches).into_iter();
        let mut events: Vec<_> = written
            .map(|batch| Event::DiskDone { batch: batch.id, result: disk.write_batch(&batch) })
            .collect();
        events.extend(mem::take(&mut process.jobs).into_iter().map(|job| Event::JobDone(disk.finish(job))));
        self.step_events(id, events)
    }

    /// Moves the clock to the node's [next timer](Self::wake_at), and wakes only that node.
    pub fn wake(&mut self, id: NodeId) -> Vec<Effect> {
        let due = self.machine_mut(id).process.as_mut().and_then(|process| process.wake_at.take());
        self.now = self.now.max(due.unwrap_or(0));
        self.step_events(id, [Event::Wake].into())
    }

    pub(super) fn step_events(&mut self, id: NodeId, events: Vec<Event<Recorded<S>>>) -> Vec<Effect> {
        let effects = self.step_and_check(id, events);
        self.step_notices();
        effects
    }

    fn step_notices(&mut self) {
        while let Some((id, event)) = self.notices.pop_front() {
            self.step_and_check(id, [event].into());
        }
    }

    fn step_and_check(&mut self, id: NodeId, events: Vec<Event<Recorded<S>>>) -> Vec<Effect> {
        let (now, mut actions) = (self.clock(), Actions::new());
        let machine = self.machines.get_mut(&id).unwrap_or_else(|| panic!("the cluster has no node {id}"));
        let Some(Process { node, applied, .. }) = &mut machine.process else { return Vec::new() };
        node.step_into(now, events, &mut actions);
        if node.leads() {
            self.history.note_leader(id, node.term);
        }
        if let Some(replica) = node.replica() {
            if let Err(fault) = replica.raft().check_invariants() {
                panic!("Raft invariant: node {id}: {fault}");
            }
            for record in replica.state().take_records() {
                self.history.check(id, applied, record);
            }
        }
        self.perform(id, actions)
    }

    fn perform(&mut self, id: NodeId, actions: Actions<Recorded<S>>) -> Vec<Effect> {
        actions.into_iter().filter_map(|action| self.perform_one(id, action)).collect()
    }

    fn perform_one(&mut self, id: NodeId, action: Action<Recorded<S>>) -> Option<Effect> {
        let machine = self.machines.get_mut(&id)?;
        let process = machine.process.as_mut()?;
        match action {
            Action::Log(batch) => {
                process.batches.push(batch);
                Some(Effect::WriteLog)
            }
            Action::Job(job) => {
                let name = job.name();
                process.jobs.push(job);
                Some(Effect::RunJob(name))
            }
            Action::Dial { peer, .. } => {
                self.dial(id, peer);
                Some(Effect::Dial(peer))
            }
            Action::Send { link, frame } => {
                self.network.send(id, link, &frame).map(|(to, message)| Effect::Send(to, message))
            }
            Action::CloseLink { link } => {
                let peer = self.network.close(id, link)?;
                self.notices.push_back((id, Event::LinkClosed { link, error: None }));
                Some(Effect::Close(peer))
            }
            Action::Reply { request, outcome } => {
                if !self.callers.send_answer(id, request, &outcome, &mut self.network) {
                    machine.outcomes.insert(request, outcome.clone());
                }
                Some(Effect::Reply(request, outcome))
            }
            Action::WakeAt(at) => {
                process.wake_at = Some(at);
                None
            }
            Action::Note(note) | Action::Warn(note) => {
                machine.notes.push(note.0);
                None
            }
            Action::Stopped => {
                self.end_process(id);
                Some(Effect::Stopped)
            }
            Action::Halt(fault) => {
                assert!(fault.exit_code() != Fault::BROKEN, "Raft invariant: node {id}: {fault}");
                machine.fault = Some(fault.clone());
                self.end_process(id);
                Some(Effect::Halt(fault))
            }
            // The nodes of a test cluster have no scripts, tasks or subscribers.
            Action::Discard(_)
            | Action::RunScript(_)
            | Action::RunTask(_)
            | Action::Deliver { .. }
            | Action::Dismiss { .. }
            | Action::Invalidate { .. } => None,
        }
    }

    fn dial(&mut self, from: NodeId, peer: NodeId) {
        // Like the ready drivers, a node accepts connections only after it has read its disk.
        let process = self.machines.get(&peer).and_then(|machine| machine.process.as_ref());
        let listens = process.is_some_and(|it| !it.node.is_recovering());
        match listens.then(|| self.network.connect(from, peer)).flatten() {
            Some(link) => self.notices.extend([
                (peer, Event::LinkOpened { link, dialled: None }),
                (from, Event::LinkOpened { link, dialled: Some(peer) }),
            ]),
            None => self.notices.push_back((from, Event::DialFailed { peer })),
        }
    }
}

/// Letting the cluster run.
impl<S: StateMachine> Cluster<S> {
    /// Completes disk work and delivers messages until none is left. No timer fires.
    pub fn settle(&mut self) {
        while self.do_some_work() {}
    }

    /// Runs the cluster with its timers for `time`.
    pub fn run_for(&mut self, time: Micros) {
        let end = self.now.saturating_add(time);
        while self.now < end {
            self.advance(end);
        }
    }

    /// Runs the cluster until `is_reached` returns true. It is asked before every step.
    ///
    /// # Panics
    ///
    /// If that takes more than a simulated minute. The message has the last log lines of each node.
    #[track_caller]
    pub fn run_until(&mut self, mut is_reached: impl FnMut(&Self) -> bool) {
        let end = self.now.saturating_add(PATIENCE);
        while !is_reached(self) {
            assert!(self.now < end, "it has not happened within a minute:\n{self:?}");
            self.advance(end);
        }
    }

    /// Does the next thing that is due. If nothing is, moves the clock to the next timer, but not beyond `end`.
    pub(super) fn advance(&mut self, end: Micros) {
        let nodes = self
            .machines
            .iter()
            .filter_map(|(&id, it)| Some((it.process.as_ref()?.wake_at?, Party::Node(id))));
        let timer = nodes.chain(self.callers.timers()).min();
        match timer {
            Some((at, party)) if at <= self.now => {
                match party {
                    Party::Node(id) => _ = self.wake(id),
                    Party::Clerk(id) => self.wake_clerk(id),
                }
                // A state machine with a deadline in the past would otherwise stop the clock.
                self.now += 1;
                self.do_some_work();
            }
            _ if self.do_some_work() => {}
            _ => {
                let next = timer.map(|(at, _)| at).into_iter().chain(self.network.next_release(self.now));
                self.now = next.fold(end, Micros::min).max(self.now);
            }
        }
    }

    /// Syncs one disk or delivers one message. Returns whether there was any.
    fn do_some_work(&mut self) -> bool {
        let has_work = |process: &Process<S>| !process.batches.is_empty() || !process.jobs.is_empty();
        let is_busy =
            |machine: &Machine<S>| !machine.is_stalled && machine.process.as_ref().is_some_and(has_work);
        if let Some((&id, _)) = self.machines.iter().find(|(_, machine)| is_busy(machine)) {
            self.now += TICK;
            self.sync(id);
        } else if let Some(position) = self.network.next(self.now) {
            self.now += TICK;
            self.deliver(position);
        } else {
            return false;
        }
        true
    }
}
