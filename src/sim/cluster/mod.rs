//! A simulated cluster of real nodes. A single queue holds every event, disk operation, frame and timer, and
//! one seed determines everything.
//!
//! The cluster acts as the I/O driver of each node: it passes batches of events to the node, performs the
//! node's actions, and wakes the node at the time that it requested. The cluster makes no decisions for a node,
//! but all decisions for the environment: how long an operation takes, which frames arrive, and what remains on
//! a disk after a power failure.
//!
//! A *machine* is a host with a disk and clocks. Each start of a process on a machine is a new *life* of that
//! machine. Lives are numbered, so that events for a process that has crashed can be dropped.
//!
//! | file | contents |
//! | --- | --- |
//! | `settings.rs` | the settings of a cluster |
//! | `machine.rs` | one host, with its disk, clocks and process |
//! | `processes.rs` | starts and crashes processes, and replaces disks |
//! | `perform.rs` | steps nodes and performs their actions |
//! | `driver.rs` | the options of the nodes, and a driver's work beyond the basic contract |
//! | `tasks.rs` | background tasks for heavy commands |
//! | `state_jobs.rs` | the jobs of a state on disk |
//! | `connections.rs` | connections between nodes |
//! | `clients.rs` | simulated clients and their connections |
//! | `gateways.rs` | the server side of client connections |
//! | `pipeline.rs` | a client that pipelines commands and never retries |
//! | `copies.rs` | processes that run on a copy of a node's data directory |
//! | `refounding.rs` | restores a new cluster from a backup or a data directory |
//! | `server_faults.rs` | memory pressure and graceful shutdown |
//! | `watch.rs` | calls the checkers after each step and for each frame |
//! | `promises.rs` | checks that votes and acknowledgements are durable |
//! | `bounds.rs` | checks the limits on memory and work |
//! | `counting.rs` | counts events for the coverage report |
//! | `observe.rs` | reports events to the trace |

mod bounds;
mod clients;
mod connections;
mod copies;
mod counting;
mod driver;
mod gateways;
mod machine;
mod observe;
mod perform;
mod pipeline;
mod processes;
mod promises;
mod refounding;
mod server_faults;
mod settings;
mod state_jobs;
mod tasks;
mod watch;

pub use clients::{ClerkId, Finished};
#[doc(inline)]
pub use ledger::Committed;
pub use machine::{Crash, Machine, Moment};
pub(crate) use majority::short_half;
pub use pipeline::Ask;
pub(in crate::sim) use refounding::Remnant;
pub(crate) use safety::Breach;
pub use settings::Settings;
pub(super) use tasks::Tasks;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use quorate_core::internal::sim_parts::safety;
use quorate_core::internal::sim_parts::safety::{Safety, ledger, majority};

use self::clients::{Client, Wire};
use self::gateways::Gateway;
use self::promises::Promises;
use super::disk::Counts;
use super::network::Network;
use super::queue::Queue;
use super::tally::Tally;
use super::trace::{MessageId, Trace, What};
use crate::codec::frame::Decoder;

use crate::node::{Event, Fault, LinkId, Node, Options, RequestId, Status};
use crate::raft::{Configuration, NodeId, Role};
use crate::replica::{Outcome, Replica, Request, StateMachine};
use crate::rng::Rng;
use crate::sim::check::Times;
use crate::time::Micros;

/// The maximum size in bytes of a frame between nodes. Nodes never produce longer frames.
const MAX_FRAME: usize = 64 << 20;

/// A scheduled event of the simulation. `life` identifies a process of the node, and the event is dropped if
/// that process has ended.
#[derive(Debug)]
enum Happening<S: StateMachine> {
    /// A node's graceful shutdown checks whether its next stage can begin.
    Stops { node: NodeId, life: u64 },
    /// A node processes the events in its inbox.
    Turn { node: NodeId, life: u64 },
    /// A node's wake-up timer may be due.
    Wake { node: NodeId, life: u64 },
    /// A suspended process resumes, unless its suspension was extended.
    Resumes { node: NodeId },
    /// The current disk operation of the node's log queue completes.
    LogOp { node: NodeId, life: u64 },
    /// The current disk operation of the node's job queue completes.
    JobOp { node: NodeId, life: u64 },
    /// The connection end `link` becomes established.
    Opened { link: LinkId, dialled: Option<NodeId> },
    /// The payload of a frame arrives at the connection end `link`.
    Frame { link: LinkId, payload: Bytes, message: MessageId },
    /// The first bytes of a long frame arrive at the connection end `link`.
    Progress { link: LinkId },
    /// The connection end `link` learns that its connection is closed.
    Closed { link: LinkId },
    /// A process crashes in the middle of its current disk operation.
    CrashWithin { node: NodeId, life: u64, crash: Crash },
    /// An event on a connection between a client and a node.
    Wire(Wire),
    /// An event for a node that does not come from a peer, such as a client request.
    Outside { node: NodeId, life: u64, event: Event<S> },
}

/// The result of a request, as its client sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The node answered with this outcome.
    Outcome(Outcome),
    /// The node's process was down or ended, so the client does not know the outcome.
    ConnectionLost,
}

/// A violation of a guarantee or an invariant, found by one of the simulator's checkers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The seed that reproduces the run.
    pub seed: u64,
    /// The time of the violation, in microseconds of simulated time.
    pub at: Micros,
    /// The node at which the violation was detected.
    pub node: NodeId,
    /// A description of what was violated and what happened instead. It usually begins with the checker's name
    /// and a colon.
    pub what: String,
}

impl Violation {
    /// Returns the name of the checker that reported the violation: the text of `what` before the first colon.
    pub fn checker(&self) -> &str {
        self.what.split(':').next().unwrap_or_default()
    }
}

impl core::fmt::Display for Violation {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "seed {}, at {} us, {:?}: {}", self.seed, self.at, self.node, self.what)
    }
}

impl core::error::Error for Violation {}

/// The result of a simulation call, which fails if a checker finds a violation.
pub type Checked<T> = Result<T, Violation>;

/// A simulated cluster: the nodes, their machines, and the network between them.
#[derive(Debug)]
pub struct Cluster<S: StateMachine> {
    pub(super) settings: Settings,
    now: Micros,
    queue: Queue<Happening<S>>,
    /// The simulated network. Use it to set fault rates and partitions.
    pub network: Network,
    machines: BTreeMap<NodeId, Machine<S>>,
    tally: Tally,
    safety: Safety,
    promises: Promises,
    /// Samples of the leaders' log time, for the replay check.
    times: Times,
    /// The argument of `Options::entry_cost` for newly started nodes, or `None` to keep that of the preset.
    entry_cost: Option<u64>,
    pub(super) tasks: Option<Tasks>,
    /// The setup function that turns each new node into a [complete server](Self::serve_all), if any.
    equip: Option<fn(&mut Node<S>)>,
    /// The options with which each node starts.
    pub(super) preset: Options,
    pub(super) long_scripts: Option<driver::RunScript<S>>,
    /// The time until which a write of the log may find its disk full.
    pub(super) log_fills_until: Micros,
    /// The chunks that have arrived of the replies to requests without a connection.
    chunks: BTreeMap<RequestId, Vec<u8>>,
    /// The changes that are made to the preset for each new node, for example to turn on scrubs.
    pub(super) options: Vec<fn(Options) -> Options>,
    /// Whether each new node has too little memory for two states.
    pub(super) has_memory_for_one_state: bool,
    /// The data that has arrived at [raw client sockets](Self::open_socket) and has not been read yet. `None`
    /// marks the end of a connection.
    received: Vec<(ClerkId, Option<Bytes>)>,
    /// The record of everything that has happened in the run.
    pub trace: Trace,
    /// Decodes every frame that a node sends. All connections share this decoder, because each decoder
    /// allocates its own buffer.
    frames: Decoder,
    pending: BTreeMap<RequestId, NodeId>,
    answers: BTreeMap<RequestId, Answer>,
    last_request: u64,
    clients: Vec<Client>,
    finished: Vec<Finished>,
    gateways: BTreeMap<u64, Gateway>,

    /// The ids of closed client connections. A node that has not yet seen the close may still send replies to
    /// them.
    ended_gateways: BTreeSet<u64>,
    /// The random number generator for the environment's decisions. Nodes and disks have their own generators.
    rng: Rng,
}

impl<S: StateMachine> Cluster<S> {
    /// Creates a cluster of machines with empty disks. No process runs until [`start`](Self::start) is called
    /// for its machine.
    pub fn new(settings: Settings) -> Self {
        let seed = settings.seed;
        let mut rng = Rng::stream(seed, 1);
        let machines = settings.configs().map(|config| {
            let clock = settings.clock(&mut rng);
            let mut machine = Machine::new(config, clock, seed);
            machine.disk.set_weather(settings.usual_disk());
            (machine.config.raft.id, machine)
        });
        let machines = machines.collect();
        Self {
            settings,
            now: 0,
            queue: Queue::default(),
            network: Network::new(Rng::stream(seed, 2).next_u64()),
            machines,
            tally: Tally::default(),
            safety: Safety::default(),
            promises: Promises::default(),
            times: Times::default(),
            entry_cost: None,
            equip: None,
            preset: driver::server(),
            long_scripts: None,
            log_fills_until: 0,
            chunks: BTreeMap::new(),
            options: Vec::new(),
            has_memory_for_one_state: false,
            tasks: None,
            received: Vec::new(),
            trace: Trace::default(),
            frames: Decoder::new(MAX_FRAME),
            pending: BTreeMap::new(),
            answers: BTreeMap::new(),
            last_request: 0,
            clients: Vec::new(),
            finished: Vec::new(),
            gateways: BTreeMap::new(),

            ended_gateways: BTreeSet::new(),
            rng,
        }
    }

    /// Returns the simulated time since the start, in microseconds.
    pub fn now(&self) -> Micros {
        self.now
    }

    /// Returns the ids of the cluster's nodes in ascending order. This includes removed members that are still
    /// running, but no spare machines.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.machines.iter().filter(|(_, machine)| machine.is_enrolled).map(|(&id, _)| id).collect()
    }

    /// Returns the ids of all machines, including spare machines but excluding copies of nodes.
    pub fn machines(&self) -> Vec<NodeId> {
        self.machines.keys().copied().filter(|&id| !self.is_copy(id)).collect()
    }

    /// Returns the number of nodes that founded the cluster.
    pub fn founders(&self) -> u64 {
        self.settings.nodes
    }

    /// Returns the machine of `node`, for example to inject disk or clock faults.
    ///
    /// # Panics
    ///
    /// Panics if the machine does not exist.
    pub fn machine(&mut self, node: NodeId) -> &mut Machine<S> {
        self.machines.get_mut(&node).expect("a machine of this cluster")
    }

    /// Returns the status of `node`, or `None` if its process is not running.
    pub fn status(&self, node: NodeId) -> Option<Status> {
        Some(self.machines.get(&node)?.node()?.status())
    }

    /// Returns whether the process of `node` is running.
    pub fn is_up(&self, node: NodeId) -> bool {
        self.machines.get(&node).is_some_and(Machine::is_up)
    }

    /// Returns the replica of `node`, if the node is running and is a member.
    pub fn replica(&self, node: NodeId) -> Option<&Replica<S>> {
        self.machines.get(&node)?.node()?.replica()
    }

    /// Returns the running leader with the highest term, if there is any leader.
    pub fn leader(&self) -> Option<NodeId> {
        let nodes = self.machines.keys().filter(|&&node| !self.is_copy(node));
        let terms = nodes.filter_map(|&node| {
            let raft = self.replica(node)?.raft().status();
            (raft.role == Role::Leader).then_some((raft.term, node))
        });
        terms.max().map(|(_, node)| node)
    }

    /// Returns the latest configuration that is known to be committed, or `None` before the first commit.
    pub fn committed_configuration(&self) -> Option<&Configuration> {
        self.safety.configuration()
    }

    /// Returns the configurations in which a quorum may currently form: the committed configuration, and any
    /// later configuration that was in some node's log.
    pub fn configurations(&self) -> impl Iterator<Item = &Configuration> {
        self.safety.configurations()
    }

    /// Returns the fault with which the last process of `node` halted, if it halted.
    pub fn fault(&self, node: NodeId) -> Option<&Fault> {
        self.machines.get(&node)?.fault.as_ref()
    }

    /// Returns the ids of the founding nodes that are listed in the settings of `node`.
    pub fn told(&self, node: NodeId) -> impl Iterator<Item = NodeId> {
        let machine = self.machines.get(&node);
        machine.into_iter().flat_map(|machine| machine.config.founders.keys().copied())
    }

    /// Sends a request to a node on a new connection.
    pub fn request(&mut self, node: NodeId, request: Request) -> RequestId {
        let connection = self.last_request + 1;
        self.request_on(node, connection, 0, request)
    }

    /// Sends a request to `node` on the client connection `connection`, with the pipeline epoch `epoch`. All
    /// requests of a connection must go to the same process.
    pub fn request_on(&mut self, node: NodeId, connection: u64, epoch: u32, request: Request) -> RequestId {
        let delay = 20 + self.rng.below(100);
        self.ask(node, connection, epoch, delay, None, request)
    }

    /// Passes a request to `node` without network delay. The request's deadline is `within` microseconds from
    /// now.
    pub fn request_within(&mut self, node: NodeId, within: Micros, request: Request) -> RequestId {
        let clock = self.machine(node).clock;
        let deadline = clock.read(self.now).mono + within;
        let connection = self.last_request + 1;
        self.ask(node, connection, 0, 0, Some(deadline), request)
    }

    pub(super) fn ask(
        &mut self,
        node: NodeId,
        connection: u64,
        epoch: u32,
        delay: Micros,
        deadline: Option<Micros>,
        request: Request,
    ) -> RequestId {
        self.last_request += 1;
        let id = RequestId { connection, number: self.last_request };
        self.observe_request(node, id, &request);
        let machine = self.machine(node);
        if !machine.is_up() {
            self.observe_answer(id, &Answer::ConnectionLost);
            self.answers.insert(id, Answer::ConnectionLost);
            return id;
        }
        let life = machine.lives;
        self.pending.insert(id, node);
        let event = Event::Request { id, epoch, deadline, request };
        self.queue.push(self.now + delay, Happening::Outside { node, life, event });
        id
    }

    /// Passes an event to a running node, such as [`Event::Stop`] or [`Event::ConnectionClosed`].
    pub fn tell(&mut self, node: NodeId, event: Event<S>) {
        let life = self.machine(node).lives;
        self.queue.push(self.now, Happening::Outside { node, life, event });
    }

    /// Removes and returns the answer to `request`, or returns `None` if it has not arrived yet.
    pub fn take_answer(&mut self, request: RequestId) -> Option<Answer> {
        self.answers.remove(&request)
    }

    /// Returns the time of the next scheduled event, if there is one.
    pub fn next_at(&self) -> Option<Micros> {
        self.queue.next_at()
    }

    /// Advances simulated time to `at`. Panics if an event is scheduled before `at`.
    pub fn pass_to(&mut self, at: Micros) {
        assert!(self.queue.next_at().is_none_or(|next| next >= at));
        self.now = self.now.max(at);
    }

    /// Increments the event counter named `what`, so that a test can count its own actions.
    pub fn count(&mut self, what: &'static str) {
        self.tally.add(what);
    }

    /// Records the injected fault `what` of `node` in the event counters and in the trace. Use this for faults
    /// that might otherwise leave no record.
    pub fn befell(&mut self, node: NodeId, what: &'static str) {
        self.tally.add(what);
        let text = what.strip_prefix("fault: ").unwrap_or(what);
        self.trace.event(self.now, node, || What::Fault { text: text.into() });
    }

    /// Removes the capacity limit of the disk of `node`, and stops injecting faults into that disk.
    pub fn relieve_disk(&mut self, node: NodeId) {
        let usual = self.settings.usual_disk();
        let disk = &mut self.machine(node).disk;
        disk.set_capacity(None);
        disk.set_weather(usual);
    }

    /// Returns the sum of the counters of all disks.
    pub fn disk_counts(&self) -> Counts {
        let mut sum = Counts::default();
        self.machines.values().for_each(|machine| sum.add(machine.disk.counts()));
        sum
    }

    /// Returns whether any answers have arrived that have not been taken yet.
    pub(super) fn has_answers(&self) -> bool {
        !self.answers.is_empty()
    }

    /// Returns the event counters of the run.
    pub fn tally(&self) -> &Tally {
        &self.tally
    }

    /// Processes the next scheduled event. Returns `false` if no event is scheduled.
    pub fn step(&mut self) -> Checked<bool> {
        self.observe_world();
        let Some((at, happening)) = self.queue.pop() else { return Ok(false) };
        self.now = at;
        self.happen(happening)?;
        Ok(true)
    }

    /// Runs the simulation until `predicate` holds, for at most `bound` microseconds. Returns whether the
    /// predicate holds.
    pub fn run_until(
        &mut self,
        bound: Micros,
        mut predicate: impl FnMut(&mut Self) -> bool,
    ) -> Checked<bool> {
        let end = self.now.saturating_add(bound);
        loop {
            if predicate(self) {
                return Ok(true);
            }
            if self.queue.next_at().is_none_or(|next| next > end) {
                self.now = end;
                return Ok(false);
            }
            self.step()?;
        }
    }

    /// Runs the simulation for `micros` microseconds.
    pub fn run_for(&mut self, micros: Micros) -> Checked<()> {
        self.run_until(micros, |_| false).map(|_| ())
    }

    /// Runs the simulation until `request` is answered. Reports a violation if that takes more than a simulated
    /// minute.
    pub fn answer(&mut self, request: RequestId) -> Checked<Answer> {
        let node = self.pending.get(&request).copied();
        if !self.run_until(60_000_000, |cluster| cluster.answers.contains_key(&request))? {
            let node = node.unwrap_or(NodeId(0));
            return Err(self.violation(node, format!("{request:?} waits for ever")));
        }
        Ok(self.take_answer(request).unwrap_or(Answer::ConnectionLost))
    }

    /// Runs the simulation until all running nodes follow the same leader, and returns that leader. Returns
    /// `None` if that does not happen within `bound` microseconds.
    pub fn settle(&mut self, bound: Micros) -> Checked<Option<NodeId>> {
        let agreed = |cluster: &Self| {
            let leader = cluster.leader()?;
            let follows = |machine: &Machine<S>| {
                let replica = machine.node().map(|node| node.replica());
                replica.is_none_or(|replica| {
                    replica.and_then(|replica| replica.raft().status().leader) == Some(leader)
                })
            };
            cluster.machines.values().all(follows).then_some(leader)
        };
        // Poll every 5 ms. Checking every node after every event would cost more than processing the events.
        let end = self.now + bound;
        while self.now < end {
            if let Some(leader) = agreed(self) {
                return Ok(Some(leader));
            }
            self.run_for(5_000)?;
        }
        Ok(agreed(self))
    }

    pub(super) fn violation(&self, node: NodeId, what: String) -> Violation {
        Violation { seed: self.settings.seed, at: self.now, node, what }
    }
}
