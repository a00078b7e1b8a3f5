//! A cluster of real nodes. One queue contains every event, disk operation, frame and timer, and
//! one seed determines everything.
//!
//! The cluster does for each node what a driver does: it passes it batches of events, performs its
//! actions, and wakes it at the time that it asked for. It makes no decision for a node, but all
//! decisions for the environment: how long an operation takes, which frames arrive, what remains on
//! a disk after a power failure.

mod bounds;
mod clients;
mod connections;
mod copies;
mod counting;
mod gateways;
mod lanes;
mod ledger;
mod machine;
mod majority;
mod observe;
mod perform;
mod pipeline;
mod processes;
mod promises;
mod refounding;
mod safety;
mod server_faults;
mod settings;
mod tasks;
mod watch;

pub use clients::{ClerkId, Finished};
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

use self::clients::{Client, Wire};
use self::gateways::Gateway;
use self::promises::Promises;
use self::safety::Safety;
use super::disk::Counts;
use super::network::Network;
use super::queue::Queue;
use super::tally::Tally;
use super::trace::{MessageId, Trace, What};
use crate::codec::frame::Decoder;

use crate::node::{Event, Fault, LinkId, Node, RequestId, Status};
use crate::raft::{Configuration, NodeId, Role};
use crate::replica::{Outcome, Replica, Request, StateMachine};
use crate::rng::Rng;
use crate::sim::check::Times;
use crate::time::Micros;

/// Longest frame that nodes exchange; they never make longer ones themselves.
const MAX_FRAME: usize = 64 << 20;

/// Something that is going to happen.
#[derive(Debug)]
enum Happening<S: StateMachine> {
    /// The next stage of a planned stop may begin.
    Stops { node: NodeId, life: u64 },
    /// A node looks at its inbox.
    Turn { node: NodeId, life: u64 },
    /// A node may have to wake up.
    Wake { node: NodeId, life: u64 },
    /// A paused process continues, unless it was paused again.
    Resumes { node: NodeId },
    /// The current operation in the log queue ends.
    LogOp { node: NodeId, life: u64 },
    /// The current operation in the job queue ends.
    JobOp { node: NodeId, life: u64 },
    /// A connection is established at this end.
    Opened { link: LinkId, dialled: Option<NodeId> },
    /// A frame's payload arrives at this end.
    Frame { link: LinkId, payload: Bytes, message: MessageId },
    /// This end learns that its connection is closed.
    Closed { link: LinkId },
    /// A process ends during the current disk operation.
    CrashWithin { node: NodeId, life: u64, crash: Crash },
    /// An event between a clerk and a gateway.
    Wire(Wire),
    /// An event for a node that does not come from another node.
    Outside { node: NodeId, life: u64, event: Event<S> },
}

/// The result of a request, as its client sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The node answered.
    Outcome(Outcome),
    /// The node ended, so the client does not know the outcome.
    ConnectionLost,
}

/// A promise that was broken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The run.
    pub seed: u64,
    /// When it happened, in microseconds of simulated time.
    pub at: Micros,
    /// By which node.
    pub node: NodeId,
    /// The broken promise and what happened instead.
    pub what: String,
}

impl Violation {
    /// The name of the checker that reported it: the text before the first colon.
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

/// The result of a step of the simulation.
pub type Checked<T> = Result<T, Violation>;

/// Nodes, their machines, and the network between them.
#[derive(Debug)]
pub struct Cluster<S: StateMachine> {
    settings: Settings,
    now: Micros,
    queue: Queue<Happening<S>>,
    /// The network. Set its weather and partitions here.
    pub network: Network,
    machines: BTreeMap<NodeId, Machine<S>>,
    tally: Tally,
    safety: Safety,
    promises: Promises,
    /// The log time of leaders.
    times: Times,
    /// For nodes that are started from now on.
    entry_cost: Option<u64>,
    pub(super) tasks: Option<Tasks>,
    /// What makes a node a [whole server](Self::serve_all).
    equip: Option<fn(&mut Node<S>)>,
    /// What has arrived at [sockets](Self::open_socket).
    received: Vec<(ClerkId, Option<Bytes>)>,
    /// Everything that happened.
    pub trace: Trace,
    /// Takes every frame that is sent. One for all of them: each has space of its own to fill.
    frames: Decoder,
    pending: BTreeMap<RequestId, NodeId>,
    answers: BTreeMap<RequestId, Answer>,
    last_request: u64,
    clients: Vec<Client>,
    finished: Vec<Finished>,
    gateways: BTreeMap<u64, Gateway>,

    /// Connections that may still be answered by a node that has not heard of their end.
    ended_gateways: BTreeSet<u64>,
    /// For what the world decides; nodes and disks have their own.
    rng: Rng,
}

impl<S: StateMachine> Cluster<S> {
    /// A cluster of empty machines. Call [`start`](Self::start) for each.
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

    /// Simulated time since the start, in microseconds.
    pub fn now(&self) -> Micros {
        self.now
    }

    /// All nodes in ascending order: the machines that belong to the cluster, or did and are still
    /// running.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.machines.iter().filter(|(_, machine)| machine.is_enrolled).map(|(&id, _)| id).collect()
    }

    /// All machines, including spare ones.
    pub fn machines(&self) -> Vec<NodeId> {
        self.machines.keys().copied().filter(|&id| !self.is_copy(id)).collect()
    }

    /// The number of nodes that founded the cluster.
    pub fn founders(&self) -> u64 {
        self.settings.nodes
    }

    /// One machine, to set faults of its disk and clocks.
    ///
    /// # Panics
    /// If the machine does not exist.
    pub fn machine(&mut self, node: NodeId) -> &mut Machine<S> {
        self.machines.get_mut(&node).expect("a machine of this cluster")
    }

    /// The status that a running node reports.
    pub fn status(&self, node: NodeId) -> Option<Status> {
        Some(self.machines.get(&node)?.node()?.status())
    }

    /// Whether a node's process runs.
    pub fn is_up(&self, node: NodeId) -> bool {
        self.machines.get(&node).is_some_and(Machine::is_up)
    }

    /// The replica of a running node, if it is a member.
    pub fn replica(&self, node: NodeId) -> Option<&Replica<S>> {
        self.machines.get(&node)?.node()?.replica()
    }

    /// The running leader with the highest term.
    pub fn leader(&self) -> Option<NodeId> {
        let nodes = self.machines.keys().filter(|&&node| !self.is_copy(node));
        let terms = nodes.filter_map(|&node| {
            let raft = self.replica(node)?.raft().status();
            (raft.role == Role::Leader).then_some((raft.term, node))
        });
        terms.max().map(|(_, node)| node)
    }

    /// The latest configuration known to be committed. `None` before there is one.
    pub fn committed_configuration(&self) -> Option<&Configuration> {
        self.safety.configuration()
    }

    /// The configurations that may form majorities: the committed one, and later ones that some
    /// node has had.
    pub fn configurations(&self) -> impl Iterator<Item = &Configuration> {
        self.safety.configurations()
    }

    /// Why a node's last process halted, if it did.
    pub fn fault(&self, node: NodeId) -> Option<&Fault> {
        self.machines.get(&node)?.fault.as_ref()
    }

    /// The nodes listed in the settings of a machine.
    pub fn told(&self, node: NodeId) -> impl Iterator<Item = NodeId> {
        let machine = self.machines.get(&node);
        machine.into_iter().flat_map(|machine| machine.config.founders.keys().copied())
    }

    /// Sends a request to a node on a new connection.
    pub fn request(&mut self, node: NodeId, request: Request) -> RequestId {
        let connection = self.last_request + 1;
        self.request_on(node, connection, 0, request)
    }

    /// Sends a request on this connection. All requests of a connection must go to the same
    /// process.
    pub fn request_on(&mut self, node: NodeId, connection: u64, epoch: u32, request: Request) -> RequestId {
        let delay = 20 + self.rng.below(100);
        self.ask(node, connection, epoch, delay, None, request)
    }

    /// Passes a request to a node immediately, with a deadline in microseconds.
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

    /// The answer to a request, once it has arrived.
    pub fn take_answer(&mut self, request: RequestId) -> Option<Answer> {
        self.answers.remove(&request)
    }

    /// When the next event happens, if there is one.
    pub fn next_at(&self) -> Option<Micros> {
        self.queue.next_at()
    }

    /// Advances time. Nothing may happen before `at`.
    pub fn pass_to(&mut self, at: Micros) {
        assert!(self.queue.next_at().is_none_or(|next| next >= at));
        self.now = self.now.max(at);
    }

    /// Counts an action of the test.
    pub fn count(&mut self, what: &'static str) {
        self.tally.add(what);
    }

    /// Counts a fault of a machine that may leave no other trace.
    pub fn befell(&mut self, node: NodeId, what: &'static str) {
        self.tally.add(what);
        let text = what.strip_prefix("fault: ").unwrap_or(what);
        self.trace.event(self.now, node, || What::Fault { text: text.into() });
    }

    /// Gives a machine's disk free space again, and ends its faults.
    pub fn relieve_disk(&mut self, node: NodeId) {
        let usual = self.settings.usual_disk();
        let disk = &mut self.machine(node).disk;
        disk.set_capacity(None);
        disk.set_weather(usual);
    }

    /// The counts of all disks together.
    pub fn disk_counts(&self) -> Counts {
        let mut sum = Counts::default();
        self.machines.values().for_each(|machine| sum.add(machine.disk.counts()));
        sum
    }

    /// Whether answers wait to be taken.
    pub(super) fn has_answers(&self) -> bool {
        !self.answers.is_empty()
    }

    /// How often each event happened, by name.
    pub fn tally(&self) -> &Tally {
        &self.tally
    }

    /// Processes the next event. Returns `false` if there is none.
    pub fn step(&mut self) -> Checked<bool> {
        self.observe_world();
        let Some((at, happening)) = self.queue.pop() else { return Ok(false) };
        self.now = at;
        self.happen(happening)?;
        Ok(true)
    }

    /// Runs until `predicate` holds (`true`) or `bound` microseconds have passed (`false`).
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

    /// Runs for this many microseconds.
    pub fn run_for(&mut self, micros: Micros) -> Checked<()> {
        self.run_until(micros, |_| false).map(|_| ())
    }

    /// Runs until the request is answered. It is a violation if that takes more than a minute.
    pub fn answer(&mut self, request: RequestId) -> Checked<Answer> {
        let node = self.pending.get(&request).copied();
        if !self.run_until(60_000_000, |cluster| cluster.answers.contains_key(&request))? {
            let node = node.unwrap_or(NodeId(0));
            return Err(self.violation(node, format!("{request:?} waits for ever")));
        }
        Ok(self.take_answer(request).unwrap_or(Answer::ConnectionLost))
    }

    /// Runs until a node leads and all running nodes follow it.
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
        // Asking every node after every event would cost more than the events.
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
