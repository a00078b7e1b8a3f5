//! The `Cluster` type: the nodes of a test cluster, their in-memory disks and the simulated clock.
//!
//! The cluster acts as the driver of every node. It steps a node, checks the invariants, and queues the
//! resulting disk writes and messages until the test lets them complete (`cluster/steps.rs` and
//! `cluster/driver.rs`). `cluster/members.rs` lets nodes join and leave.

#[cfg(test)]
mod copy_tests;
#[cfg(test)]
mod database_tests;
mod driver;
#[cfg(test)]
mod driver_tests;
#[cfg(feature = "testing")]
mod hosts;
mod members;
mod steps;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use self::driver::Input;
use super::calls::{CallId, Callers};
use super::checker::Checker;
use super::network::{Network, Route};
use super::{Flight, Message, Recorded};
use crate::node::embedded::{self, Embedded, Health};
use crate::node::{Actions, Addresses, Config, Fault, Job, LinkId, Node, Options, RequestId};
use crate::raft::{ConfigError, DiskId, NodeId};
use crate::replica::{Durable, Outcome, StateMachine, Supervisor, TaskDone};
use crate::rng::Rng;
use crate::storage::testing::MemoryDisk;
use crate::storage::{DiskBatch, DiskOp};
use crate::time::{Micros, Millis, Now};

/// Returns the wall-clock time at the simulated time `now`, in Unix milliseconds. A test begins on 2024-01-01.
pub(super) const fn wall(now: Micros) -> Millis {
    1_704_067_200_000 + now / 1000
}

/// The simulated time after which [`Cluster::run_until`] gives up: one minute.
const PATIENCE: Micros = 60_000_000;

/// Returns the options of a test cluster: those of a driver, without the timers that would add steps to a test.
fn default_options() -> Options {
    Options::embedded().gathering(0).scrub_interval(None)
}

/// A simulated host. The disk and the configuration survive when the node's process ends.
struct Machine<S: StateMachine> {
    config: Config,
    has_left: bool,
    /// Whether a `leave` has begun. It may take effect although its node crashes.
    may_leave: bool,
    disk: MemoryDisk,
    is_stalled: bool,
    process: Option<Process<S>>,
    fault: Option<Fault>,
    notes: Vec<String>,
    /// The node's answers to the requests that the test has passed to it directly, without a clerk.
    outcomes: BTreeMap<RequestId, Outcome>,
}

struct Process<S: StateMachine> {
    embedded: Embedded<Recorded<S>, CallId>,
    /// The node's own id for each of its links, by the network's id.
    links: BTreeMap<LinkId, LinkId>,
    batches: Vec<DiskBatch>,
    jobs: Vec<Job<Recorded<S>>>,
    /// The results of the tasks in progress, each with the time at which the node gets it.
    tasks: Vec<(Micros, Box<TaskDone<Recorded<S>>>)>,
    position: super::checker::Position,
}

/// The function that creates a node at each of its starts.
type Start<S> = Box<dyn FnMut(Config, Now, &mut Actions<S>) -> Result<Node<S>, ConfigError> + Send>;

/// An in-memory cluster of complete nodes, with their disks, their clerks and the network between them. See
/// [the module](super).
///
/// All times are simulated, and in microseconds.
///
/// # Panics
///
/// Every step checks these properties. If a property is violated, the panic message names it:
///
/// | name | what holds |
/// | --- | --- |
/// | Raft invariant | the Raft core's own invariants, and equal [digests](StateMachine::digest) |
/// | election safety | a term has at most one leader |
/// | state machine safety | all nodes apply the same command at an index, even after a crash; none uses a lent state |
/// | determinism | all nodes give the same reply to a command, even after they have loaded a snapshot |
/// | snapshot | the state can be saved; for typed commands, this is tried long before a snapshot is due |
/// | exactly once | no command runs more often than it was called, and a refused call never runs |
/// | linearizability | each call sees all calls that had ended before it began |
///
/// A method also panics if it is given a node or a message that the cluster does not have.
pub struct Cluster<S: StateMachine> {
    pub(super) now: Micros,
    machines: BTreeMap<NodeId, Machine<S>>,
    pub(super) network: Network,
    /// Queued connection events (opened, closed, dial failed). Each is delivered to its node right after the
    /// step that caused it.
    notices: VecDeque<(NodeId, Input<S>)>,
    /// The number of starts of all nodes, which gives each process its own session.
    starts: u64,
    pub(super) callers: Callers,
    pub(super) checker: Checker,
    /// The number of bytes that trial snapshots may still take, which keeps them cheap for a large state. `None`
    /// until the test makes a typed call.
    pub(super) trial_bytes: Option<i64>,
    options: Options,
    supervisor: Supervisor,
    start: Start<Recorded<S>>,
    /// Is told which node runs next. A scenario selects that node's build by it.
    enter: fn(NodeId),
}

impl<S: StateMachine> fmt::Debug for Cluster<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Cluster at {} µs, with {} messages on their way", self.now, self.flights().len())?;
        for (id, machine) in &self.machines {
            match (&machine.process, &machine.fault) {
                (Some(Process { embedded, .. }), _) => writeln!(
                    f,
                    "node {id}: {:?}, {:?}",
                    embedded.node().situation.phase,
                    embedded.node().role()
                )?,
                (None, Some(fault)) => writeln!(f, "node {id} has halted: {fault}")?,
                (None, None) => writeln!(f, "node {id} is down")?,
            }
            let recent = &machine.notes[machine.notes.len().saturating_sub(4)..];
            recent.iter().try_for_each(|note| writeln!(f, "    {note}"))?;
        }
        Ok(())
    }
}

/// Returns the disk id of node `id`. The top bit is set because a node logs a warning if its disk id is a small
/// number.
fn disk(id: NodeId) -> DiskId {
    DiskId(1 << 127 | u128::from(id.0))
}

fn addresses(id: NodeId) -> Addresses {
    Addresses { peer: format!("node-{id}:7200"), client: format!("node-{id}:7100") }
}

impl<S: StateMachine> Cluster<S> {
    /// Creates a cluster of the nodes 1 to `size`. On return, node 1 is the leader and no message is in flight.
    pub fn of(size: u64) -> Self {
        Self::with(size, |_| {})
    }

    /// Like [`of`](Self::of), but `configure` may change the settings of each node.
    ///
    /// The settings are the defaults, except for small files. A snapshot is taken after 64 KiB of log, so a
    /// longer test also covers the snapshots of its state machine.
    pub fn with(size: u64, configure: impl FnMut(&mut Config)) -> Self {
        Self::with_options(size, default_options(), configure)
    }

    /// Like [`with`](Self::with), but the nodes have the given `options`. The drivers use [`Options::embedded`]; see
    /// also [`like_drivers`](Self::like_drivers). Heavy work and chunked replies are always turned off.
    pub fn with_options(size: u64, options: Options, configure: impl FnMut(&mut Config)) -> Self {
        Self::started_by(Box::new(Node::new), drop, size, options, configure)
    }

    /// Like [`with`](Self::with), but for a state [on disk](Durable). `open` is called at each start of a node. It
    /// must open the same database again for the same node, and a new database for a new node.
    ///
    /// A [crash](Self::crash) drops the state without a further call, and the database keeps whatever its own
    /// storage keeps then. The state's work completes with the node's disk work, so a [stalled
    /// disk](Self::stall_disk) stalls it too. The migrations that `#[calls]` has embedded run at once.
    pub fn on_disk(
        size: u64,
        configure: impl FnMut(&mut Config),
        mut open: impl FnMut(NodeId) -> S + Send + 'static,
    ) -> Self
    where
        S: Durable,
    {
        let start = move |config: Config, now, out: &mut Actions<_>| {
            let state = Recorded::new(open(config.raft.id));
            Node::open(config, state, now, out)
        };
        let mut cluster = Self::started_by(Box::new(start), drop, size, default_options(), configure);
        let state = cluster.leader().map(|id| cluster.state(id));
        for command in state.map(|it| migrations_of(it, S::LEVEL)).unwrap_or_default() {
            cluster.call(crate::clerk::Call::Write(command)).expect("the cluster takes its migrations");
        }
        cluster
    }

    /// Lets the nodes also do what a driver's nodes do in the background, which [`health`](Self::health) needs.
    ///
    /// Each node then confirms once a second that its state is fresh. It lends a state in memory to a
    /// [task](crate::replica::Task) for a snapshot, and for the first command or query of each kind. A follower applies
    /// a large batch in a step of its own, and calls are [gathered](Options::gathering) if the options say so.
    ///
    /// This adds steps and messages that a test should not count. Some wait for a timer, so call
    /// [`run_for`](Self::run_for) in place of [`settle`](Self::settle). A panic of a query still reaches the test.
    #[must_use]
    pub fn like_drivers(mut self) -> Self {
        self.supervise(Supervisor::UNGUARDED);
        self.settle();
        self
    }

    /// Gives this supervisor to the running nodes, and to all that start later.
    pub(super) fn supervise(&mut self, supervisor: Supervisor) {
        self.supervisor = supervisor;
        for id in self.ids() {
            if let Some(process) = &mut self.machine_mut(id).process {
                process.embedded.supervise(supervisor);
                self.step_events(id, Vec::new());
            }
        }
    }

    pub(super) fn started_by(
        start: Start<Recorded<S>>,
        enter: fn(NodeId),
        size: u64,
        options: Options,
        mut configure: impl FnMut(&mut Config),
    ) -> Self {
        assert!(size > 0, "a cluster needs a node");
        let founders: BTreeMap<_, _> = (1..=size).map(NodeId).map(|id| (id, addresses(id))).collect();
        let mut cluster = Self {
            now: 0,
            machines: BTreeMap::new(),
            network: Network::default(),
            notices: VecDeque::new(),
            starts: 0,
            callers: Callers::default(),
            checker: Checker::default(),
            trial_bytes: None,
            options,
            supervisor: Supervisor::LOCKSTEP,
            start,
            enter,
        };
        for &id in founders.keys() {
            let mut config = Config::new(id, founders.clone(), disk(id), 1).named("test");
            (config.segment_bytes, config.snapshot_log_bytes) = (64 << 10, Some(64 << 10));
            config.raft.trailing_bytes = 0;
            configure(&mut config);
            cluster.add_machine(config);
        }
        cluster.elect_the_first_node();
        cluster
    }

    /// Runs the cluster until node 1 is the leader. Once the cluster has formed, only the timers of node 1
    /// fire, so that no other node starts an election and tests can rely on who leads.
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
        self.run_until(|cluster| cluster.running().all(|node| !node.floor.is_below()));
        self.settle();
    }

    fn add_machine(&mut self, config: Config) {
        let id = config.raft.id;
        let machine = Machine {
            config,
            has_left: false,
            may_leave: false,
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

    #[track_caller]
    fn machine(&self, id: NodeId) -> &Machine<S> {
        self.machines.get(&id).unwrap_or_else(|| panic!("the cluster has no node {id}"))
    }

    #[track_caller]
    fn machine_mut(&mut self, id: NodeId) -> &mut Machine<S> {
        self.machines.get_mut(&id).unwrap_or_else(|| panic!("the cluster has no node {id}"))
    }

    #[track_caller]
    fn process(&self, id: NodeId) -> &Process<S> {
        let process = self.machine(id).process.as_ref();
        process.unwrap_or_else(|| panic!("node {id} is not running:\n{self:?}"))
    }

    pub(super) fn has(&self, id: NodeId) -> bool {
        self.machines.contains_key(&id)
    }

    pub(super) fn assert_none_has_halted(&self) {
        let mut remaining = self.machines.iter().filter(|(_, it)| !it.has_left);
        if let Some((id, fault)) = remaining.find_map(|(id, it)| Some((id, it.fault.as_ref()?))) {
            self.checker.fail(format!("halt: node {id} has halted: {fault}"));
        }
    }

    pub(super) fn running(&self) -> impl Iterator<Item = &Node<Recorded<S>>> {
        self.machines.values().filter_map(|machine| Some(machine.process.as_ref()?.embedded.node()))
    }

    fn clock(&self) -> Now {
        Now::new(self.now, wall(self.now))
    }
}

/// Methods that inspect the cluster without changing it.
impl<S: StateMachine> Cluster<S> {
    /// Returns the simulated monotonic time, which all nodes share.
    pub const fn now(&self) -> Micros {
        self.now
    }

    /// Returns the ids of all nodes, including those that are down.
    pub fn ids(&self) -> impl Iterator<Item = NodeId> + use<S> {
        self.machines.keys().copied().collect::<Vec<_>>().into_iter()
    }

    /// Returns the running leader with the highest term, or `None` if no running node is a leader.
    pub fn leader(&self) -> Option<NodeId> {
        self.running()
            .filter(|node| node.leads())
            .max_by_key(|node| node.situation.term)
            .map(|node| node.situation.config.raft.id)
    }

    /// Returns whether the node is running, meaning that it has not crashed, stopped or halted.
    pub fn is_up(&self, id: NodeId) -> bool {
        self.machine(id).process.is_some()
    }

    /// Returns the node with this id. Panics if the node is not running.
    #[track_caller]
    pub fn node(&self, id: NodeId) -> &Node<Recorded<S>> {
        self.process(id).embedded.node()
    }

    /// Returns the condition of a node as of its last step, as a driver's `Handle::health` does. Only a driver times
    /// its disk, so a [stalled disk](Self::stall_disk) is not named as such.
    ///
    /// # Panics
    ///
    /// If the node is not running, or if the cluster was created without [`like_drivers`](Self::like_drivers).
    #[track_caller]
    pub fn health(&self, id: NodeId) -> Health {
        assert!(
            !self.supervisor.is_lockstep(),
            "these nodes do not check their health: create the cluster as in `Cluster::of(3).like_drivers()`"
        );
        self.process(id).embedded.health()
    }

    /// Returns the state machine of a node. A follower's state may lag behind the leader's. Panics if the node
    /// is not running, has not yet recovered from its disk, or has lent a state on disk to a job.
    #[track_caller]
    pub fn state(&self, id: NodeId) -> &S {
        self.process(id).state().unwrap_or_else(|| panic!("node {id} has no state yet: call settle first"))
    }

    /// Returns the fault that halted the node, or `None` if the node has not halted since its last start.
    pub fn fault(&self, id: NodeId) -> Option<&Fault> {
        self.machine(id).fault.as_ref()
    }

    /// Returns all log messages that the node has emitted.
    pub fn notes(&self, id: NodeId) -> &[String] {
        &self.machine(id).notes
    }

    /// Returns the time at which the node has asked for its next [`Event::Wake`](crate::node::Event::Wake).
    pub fn wake_at(&self, id: NodeId) -> Option<Micros> {
        self.machine(id).process.as_ref()?.wake_at()
    }

    /// Returns the node's answer to a request that the test submitted with [`step`](Self::step), or `None` if
    /// the node has not answered yet.
    pub fn outcome(&self, id: NodeId, request: RequestId) -> Option<&Outcome> {
        self.machine(id).outcomes.get(&request)
    }

    /// Returns the messages in flight, oldest first. Other methods identify a message by its position in this
    /// slice.
    pub fn flights(&self) -> &[Flight] {
        &self.network.flights
    }
}

/// Methods that inject faults.
impl<S: StateMachine> Cluster<S> {
    /// Simulates a power failure of a node. The node's disk keeps only the data that was fsynced. Messages that
    /// the node has already sent still arrive.
    pub fn crash(&mut self, id: NodeId) {
        self.end_process(id);
        self.machine_mut(id).disk.lose_unsynced();
    }

    /// Like [`crash`](Self::crash), but with torn writes: random parts of the data that was not yet fsynced may
    /// reach the disk.
    pub fn crash_torn(&mut self, id: NodeId, seed: u64) {
        let process = self.end_process(id);
        let disk = &mut self.machine_mut(id).disk;
        // Only the first pending batch can be partly written, because a later batch begins only after the fsync
        // of the first.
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
        let (mut process, mut ends) = (self.machine_mut(id).process.take()?, Vec::new());
        process.embedded.abort(&mut ends);
        self.perform(id, ends);
        Some(process)
    }

    /// Starts a node from its disk. Does nothing if the node is already running. The node reads its disk at the
    /// next call of [`sync`](Self::sync).
    pub fn start(&mut self, id: NodeId) {
        if self.is_up(id) {
            return;
        }
        self.starts += 1;
        (self.enter)(id);
        let (now, node) = (self.clock(), self.machine(id).config.clone());
        let mut config = embedded::Config::of_node(node.clone(), u128::from(self.starts) << 64);
        (config.node, config.options) = (node, self.options.clone().prefer_snapshots(true));
        // The addresses of these nodes stand for other machines, but no test has an operator who founds its cluster.
        config.options.may_found.get_or_insert(true);
        let embedded = Embedded::created_by(&mut self.start, config, self.supervisor, now)
            .unwrap_or_else(|error| panic!("the settings of node {id} cannot work: {error}"));
        let (machine, (links, batches, jobs, tasks, position)) = (self.machine_mut(id), Default::default());
        (machine.process, machine.fault) =
            (Some(Process { embedded, links, batches, jobs, tasks, position }), None);
        self.step_events(id, Vec::new());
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

    /// Ends all network partitions.
    pub fn heal(&mut self) {
        self.network.cut.clear();
    }

    /// Stalls the disk of a node, or lets it continue. While the disk is stalled, its pending work completes
    /// only through an explicit call of [`sync`](Self::sync).
    pub fn stall_disk(&mut self, id: NodeId, is_stalled: bool) {
        self.machine_mut(id).is_stalled = is_stalled;
    }

    /// Drops the message at this position of [`flights`](Self::flights).
    ///
    /// Raft messages and clerk messages can be lost individually. All other messages rely on their connection
    /// being reliable, as TCP is, so dropping such a message resets the connection and loses everything in
    /// flight on it.
    #[track_caller]
    pub fn lose(&mut self, position: usize) {
        let flight = self.network.take(position);
        if let (Message::Peer(_) | Message::Hangup, Route::Link(link, _)) = (flight.message, flight.route) {
            let owners = self.network.reset(link);
            self.notices.extend(owners.into_iter().map(|id| (id, Input::Closed(link))));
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

/// Returns the commands that a real node would send to bring `database` up to date at this feature `level`.
fn migrations_of(database: &impl Durable, level: u64) -> Vec<bytes::Bytes> {
    let shared = database.shared_database();
    let Some(setup) = shared.as_ref().and_then(|it| it.setup()) else { return Vec::new() };
    let version = crate::raft::Version::new(crate::raft::CLUSTER_VERSION, level);
    let due = setup.due(version).unwrap_or_else(|why| panic!("setup: {why}"));
    due.into_iter().filter_map(|at| setup.command(at, version)).collect()
}
