//! An in-memory driver for the node tests. Disks are byte vectors, connections are queues, and the simulated
//! clock jumps to the next timer whenever all nodes are idle.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::codec::card::{Card, Enclosure};
use crate::codec::frame::{Decoder, Frame};
use crate::codec::peer::{PeerMessage, Severity};
use crate::node::{Action, Actions, Addresses, Config, Event, Fault, Job, LinkId, Node, Phase, RequestId};
use crate::raft::{self, DiskId, NodeId, Role};
use crate::replica::testing::Tape;
use crate::replica::{Garbage, Outcome, Request, View};
use crate::rng::Rng;
use crate::storage::testing::MemoryDisk;
use crate::storage::{DiskBatch, DiskError, DiskJob, DiskOp, DiskResult, FileName};
use crate::time::{Micros, Now};

/// An in-memory disk that can simulate running out of space.
#[derive(Debug, Clone, Default)]
pub(super) struct Disk {
    pub(super) files: MemoryDisk,
    /// Whether the disk is full: only writes into space that is already allocated succeed.
    pub(super) full: bool,
    /// Whether the disk is too full for a new log segment, but still has space for a snapshot.
    pub(super) nearly_full: bool,
    /// Whether the next fsync of an incoming snapshot file fails for lack of space.
    pub(super) full_in_sync: bool,
}

impl Disk {
    pub(super) fn perform(&mut self, op: DiskOp) -> DiskResult {
        self.files.full = self.full || self.nearly_full;
        match op {
            DiskOp::WriteAt { file, offset, ref data }
                if self.full
                    && self.has(file)
                    && offset as usize + data.concat().len() > self.files.bytes(file).len() =>
            {
                Err(DiskError::NoSpace(file))
            }
            DiskOp::Sync { file: FileName::Incoming { .. } } if core::mem::take(&mut self.full_in_sync) => {
                self.files.full_in_sync = Some(0);
                self.files.perform(op)
            }
            _ => self.files.perform(op),
        }
    }

    pub(super) fn has(&self, file: FileName) -> bool {
        self.files.names().any(|name| name == file)
    }

    pub(super) fn remove(&mut self, file: FileName) {
        for op in [DiskOp::Remove { file }, DiskOp::SyncDirectory] {
            self.perform(op).unwrap();
        }
    }

    pub(super) fn contents(&self) -> Vec<(FileName, Vec<u8>)> {
        self.files.names().map(|file| (file, self.files.bytes(file))).collect()
    }
}

/// A simulated host. Its disk survives crashes and restarts of the node.
pub(super) struct Machine {
    pub(super) node: Option<Node<Tape>>,
    pub(super) disk: Disk,
    pub(super) config: Config,
    pub(super) replies: BTreeMap<RequestId, Vec<Outcome>>,
    pub(super) halted: Option<Fault>,
    pub(super) stopped: bool,
    pub(super) notes: Vec<String>,
    pub(super) dismissed: Vec<u64>,
    pub(super) invalidated: Vec<(u64, Option<Vec<Bytes>>)>,
    /// Whether the node is told at startup to stream large replies in chunks.
    pub(super) takes_chunks: bool,
    /// The number of state views (the sources of streamed replies) that the node has handed to the driver to be
    /// freed.
    pub(super) discarded_views: usize,
    /// While this is set, no log write completes.
    pub(super) disk_stalls: bool,
    /// Whether a log write has failed for lack of space and is being retried.
    pub(super) log_waits: bool,
    /// While this is set, no background disk job (such as saving a snapshot) runs.
    pub(super) jobs_stall: bool,
    /// Whether background jobs run newest first instead of oldest first.
    pub(super) jobs_from_the_end: bool,
    /// The names of the completed background jobs, in order of completion.
    pub(super) jobs_done: Vec<&'static str>,
    /// The long-running scripts that the node has handed to the driver. The test decides when they run.
    pub(super) scripts: Vec<crate::replica::LongScript<Tape>>,
    /// The heavy work that the node has handed to the driver. The test decides when it runs.
    pub(super) tasks: Vec<crate::replica::Task<Tape>>,
    log: VecDeque<DiskBatch>,
    jobs: VecDeque<Job<Tape>>,
    inbox: Vec<Event<Tape>>,
    wake: Option<Micros>,
}

/// An endpoint of a connection between two machines.
struct End {
    owner: u64,
    other: LinkId,
    decoder: Decoder,
}

pub(super) struct World {
    pub(super) now: Micros,
    pub(super) machines: BTreeMap<u64, Machine>,
    ends: BTreeMap<LinkId, End>,
    next_link: LinkId,
    /// The (sender, receiver) pairs that are partitioned: dials fail, and frames are dropped.
    pub(super) cut: BTreeSet<(u64, u64)>,
    /// The addresses that belong to a different cluster. A node that dials such an address has its handshake
    /// rejected.
    pub(super) foreign: BTreeSet<String>,
    next_request: u64,
    /// The connections whose outgoing frames are held back in `kept` until they are [released](Self::release).
    pub(super) held: BTreeSet<LinkId>,
    pub(super) kept: Vec<(u64, Event<Tape>)>,
    /// If set, randomizes the order in which the machines are stepped in each round.
    pub(super) rng: Option<Rng>,
    /// If set, a running hash of all actions of all nodes, for checking that runs are deterministic.
    pub(super) trace: Option<u64>,
}

pub(super) fn addresses(id: u64) -> Addresses {
    Addresses { peer: format!("peer:{id}"), client: format!("client:{id}") }
}

pub(super) fn config(id: u64, members: u64) -> Config {
    Config {
        raft: raft::Config::new(NodeId(id), 42),
        founders: (1..=members).map(|id| (NodeId(id), addresses(id))).collect(),
        fresh_disk: DiskId(1000 + u128::from(id)),
        segment_bytes: 256 << 10,
        snapshot_log_bytes: None,
        snapshot_growth_percent: 0,
        max_sessions: 16,
        session_ttl_ms: 60_000,
        ..Config::new(NodeId(id), BTreeMap::new(), DiskId(0), 42).named("shop")
    }
}

impl World {
    /// Creates the machines 1 to `members`, without starting their nodes.
    pub(super) fn new(members: u64) -> Self {
        let machines = (1..=members).map(|id| (id, Machine::new(config(id, members)))).collect();
        let (ends, cut, foreign) = (BTreeMap::new(), BTreeSet::new(), BTreeSet::new());
        let (held, kept) = (BTreeSet::new(), Vec::new());
        let (now, next_link, next_request, rng, trace) = (1_000_000, 1, 1, None, None);
        Self { now, machines, ends, next_link, cut, foreign, next_request, held, kept, rng, trace }
    }

    /// Adds a machine, without starting its node.
    pub(super) fn add(&mut self, id: u64, config: Config) {
        self.machines.insert(id, Machine::new(config));
    }

    /// Creates and starts a cluster, and runs it until all nodes agree on a leader.
    pub(super) fn running(members: u64) -> Self {
        let mut world = Self::new(members);
        (1..=members).for_each(|id| world.start(id));
        world.settle();
        world
    }

    /// Runs until there is a leader that every running node knows, and all of them serve.
    pub(super) fn settle(&mut self) {
        self.run_until(30_000_000, |world| {
            let running = || world.machines.values().filter_map(|m| m.node.as_ref());
            let leader = running()
                .find(|node| node.situation.role == Role::Leader)
                .map(|node| (node.situation.term, node.situation.config.raft.id));
            leader.is_some_and(|(term, id)| {
                running().all(|n| {
                    n.situation.term == term && n.situation.leader == Some(id) && !n.floor.is_below()
                })
            })
        });
    }

    fn clock(&self) -> Now {
        Now::new(self.now, 1_700_000_000_000 + self.now / 1000)
    }

    pub(super) fn start(&mut self, id: u64) {
        let now = self.clock();
        let machine = self.machines.get_mut(&id).expect("it exists");
        assert!(machine.node.is_none(), "it runs already");
        let mut out = Actions::new();
        let mut node = Node::new(machine.config.clone(), now, &mut out).expect("the settings work");
        // These tests count snapshots by bytes of log, and turn tasks and chunks on where they handle them. They
        // look at the halts that self-repair would prevent.
        let options = crate::node::Options::server().entry_cost(None).heavy_work(None).self_repair(false);
        node.set_options(
            options.chunked_replies(machine.takes_chunks).prefer_snapshots(true).may_found(true),
        );
        machine.node = Some(node);
        self.perform(id, out);
    }

    /// Simulates a power failure: the node stops, its connections close, and data that was not fsynced is lost.
    pub(super) fn crash(&mut self, id: u64) {
        let machine = self.machines.get_mut(&id).expect("it exists");
        let config = machine.config.clone();
        let mut disk = core::mem::take(&mut machine.disk);
        disk.files.lose_unsynced();
        let replies = core::mem::take(&mut machine.replies);
        *machine = Machine { disk, replies, ..Machine::new(config) };
        let ends: Vec<LinkId> =
            self.ends.iter().filter(|(_, end)| end.owner == id).map(|(link, _)| *link).collect();
        ends.into_iter().for_each(|link| self.close(link));
    }

    pub(super) fn node(&self, id: u64) -> &Node<Tape> {
        self.machines[&id].node.as_ref().expect("it runs")
    }

    pub(super) fn machine(&mut self, id: u64) -> &mut Machine {
        self.machines.get_mut(&id).expect("it exists")
    }

    pub(super) fn leader(&self) -> u64 {
        let leads = |m: &&Machine| m.node.as_ref().is_some_and(|node| node.situation.role == Role::Leader);
        let node =
            |m: &Machine| m.node.as_ref().map(|node| (node.situation.term, node.situation.config.raft.id.0));
        self.machines.values().filter(leads).filter_map(node).max().expect("somebody leads").1
    }

    pub(super) fn follower(&self) -> u64 {
        let leader = self.leader();
        *self.machines.keys().find(|id| **id != leader).expect("there are others")
    }

    pub(super) fn tell(&mut self, id: u64, event: Event<Tape>) {
        self.machine(id).inbox.push(event);
    }

    /// Submits `request` to node `id` on client connection 1, and returns the request's id.
    pub(super) fn ask(&mut self, id: u64, request: Request) -> RequestId {
        self.ask_in(id, 1, 0, request)
    }

    pub(super) fn ask_in(&mut self, id: u64, connection: u64, epoch: u32, request: Request) -> RequestId {
        let name = RequestId { connection, number: self.next_request };
        self.next_request += 1;
        self.tell(id, Event::Request { id: name, epoch, deadline: None, request });
        name
    }

    pub(super) fn write(&mut self, id: u64, command: &'static [u8]) -> RequestId {
        self.ask(id, Request::Write(Bytes::from_static(command)))
    }

    /// Submits a write to node `id`, runs the cluster until the write is answered, and returns the outcome.
    pub(super) fn write_through(&mut self, id: u64, command: &'static [u8]) -> Outcome {
        let name = self.write(id, command);
        self.answer(id, name)
    }

    /// Runs the cluster until node `id` has answered the request `name`, and returns the outcome.
    pub(super) fn answer(&mut self, id: u64, name: RequestId) -> Outcome {
        self.run_until(20_000_000, |world| world.machines[&id].replies.contains_key(&name));
        self.machines[&id].replies[&name][0].clone()
    }

    pub(super) fn query(&mut self, id: u64, query: &'static [u8]) -> Outcome {
        let name = self.ask(id, Request::Read(Bytes::from_static(query)));
        self.answer(id, name)
    }

    /// Breaks all connections between two machines.
    pub(super) fn break_links(&mut self, a: u64, b: u64) {
        let between =
            |end: &End| end.owner == a && self.ends.get(&end.other).is_some_and(|other| other.owner == b);
        let links: Vec<LinkId> =
            self.ends.iter().filter(|(_, end)| between(end)).map(|(link, _)| *link).collect();
        links.into_iter().for_each(|link| self.close(link));
    }

    /// Partitions machine `id` from all others if `cut` is true, and ends that partition otherwise.
    pub(super) fn isolate(&mut self, id: u64, cut: bool) {
        for other in self.machines.keys().copied().filter(|other| *other != id).collect::<Vec<_>>() {
            for pair in [(id, other), (other, id)] {
                if cut {
                    self.cut.insert(pair)
                } else {
                    self.cut.remove(&pair)
                };
            }
            if cut {
                self.break_links(id, other);
            }
        }
    }

    /// Opens an inbound connection to node `id` that belongs to no machine, and returns its link id. Tests send
    /// frames on it with `inject`.
    pub(super) fn connect(&mut self, id: u64) -> LinkId {
        let link = self.next_link;
        self.next_link += 1;
        self.tell(id, Event::LinkOpened { link, dialled: None });
        link
    }

    /// Encodes `message` and delivers it to node `id`, as if it had arrived on `link`.
    pub(super) fn inject(&mut self, id: u64, link: LinkId, message: &PeerMessage) {
        self.deliver(id, link, &message.seal(|_| Bytes::new()));
    }

    /// Like `inject`, for a message of the handshake from the node with `card`.
    pub(super) fn inject_handshake(&mut self, id: u64, link: LinkId, card: Card, message: &PeerMessage) {
        let enclosure = Enclosure { card, application: None, decision: None };
        self.deliver(id, link, &self.node(id).seal_handshake(message, &enclosure));
    }

    /// Lets `peer` send the `refusal` on its connection to node `id`.
    pub(super) fn refuse(&mut self, id: u64, peer: u64, refusal: &PeerMessage) {
        self.inject_handshake(
            id,
            self.link(id, peer),
            self.node(peer).belonging.card(NodeId(id), self.node(peer).scene()),
            refusal,
        );
    }

    fn deliver(&mut self, id: u64, link: LinkId, frame: &Frame) {
        let bytes: Vec<u8> = frame.0.iter().flatten().copied().skip(8).collect();
        self.tell(id, Event::LinkFrame { link, frame: Bytes::from(bytes) });
    }

    /// Returns the id of the connection that node `id` uses to reach `peer`.
    pub(super) fn link(&self, id: u64, peer: u64) -> LinkId {
        self.node(id).network.links.link_of(NodeId(peer)).expect("they are connected")
    }

    /// Returns the open connections that `from` has dialled to `to`.
    pub(super) fn dialled(&self, from: u64, to: u64) -> Vec<LinkId> {
        // `dial` gives the dialling end the smaller of a connection's two link ids.
        let leads = |end: &End| end.owner == from && self.ends.get(&end.other).is_some_and(|e| e.owner == to);
        self.ends
            .iter()
            .filter(|(link, end)| **link < end.other && leads(end))
            .map(|(link, _)| *link)
            .collect()
    }

    /// Delivers all frames that were held back, and stops holding frames.
    pub(super) fn release(&mut self) {
        self.held.clear();
        for (id, event) in core::mem::take(&mut self.kept) {
            self.tell(id, event);
        }
    }

    fn close(&mut self, link: LinkId) {
        let Some(end) = self.ends.remove(&link) else { return };
        self.tell(end.owner, Event::LinkClosed { link, error: None });
        self.close(end.other);
    }

    fn dial(&mut self, from: u64, peer: NodeId) {
        let up = self.machines.get(&peer.0).is_some_and(|m| m.node.is_some() && m.halted.is_none());
        if !up || self.cut.contains(&(from, peer.0)) {
            return self.tell(from, Event::DialFailed { peer });
        }
        let (ours, theirs) = (self.next_link, self.next_link + 1);
        self.next_link += 2;
        let limit = self.machines[&from].config.max_frame_bytes();
        self.ends.insert(ours, End { owner: from, other: theirs, decoder: Decoder::new(limit) });
        self.ends.insert(theirs, End { owner: peer.0, other: ours, decoder: Decoder::new(limit) });
        self.tell(peer.0, Event::LinkOpened { link: theirs, dialled: None });
        self.tell(from, Event::LinkOpened { link: ours, dialled: Some(peer) });
    }

    fn dial_foreign(&mut self, from: u64, peer: NodeId) {
        let link = self.next_link;
        self.next_link += 1;
        self.tell(from, Event::LinkOpened { link, dialled: Some(peer) });
        let text = "it belongs to another cluster".into();
        let leader = Some((peer, addresses(peer.0).peer));
        let card = Card { cluster: Some(0xabc), leader, ..Card::blank(peer) };
        self.inject_handshake(from, link, card, &PeerMessage::Refuse { text, severity: Severity::Identity });
    }

    fn send(&mut self, from: u64, link: LinkId, frame: &Frame) {
        let Some(other) = self.ends.get(&link).map(|end| end.other) else { return };
        let Some(end) = self.ends.get_mut(&other) else { return };
        if self.cut.contains(&(from, end.owner)) {
            return;
        }
        for chunk in &frame.0 {
            end.decoder.space(chunk.len())[..chunk.len()].copy_from_slice(chunk);
            end.decoder.advance(chunk.len());
        }
        let owner = end.owner;
        while let Some(frame) = end.decoder.next_frame().expect("our own frames are whole") {
            let event = Event::LinkFrame { link: other, frame };
            if self.held.contains(&link) {
                self.kept.push((owner, event));
            } else {
                self.machines.get_mut(&owner).expect("it exists").inbox.push(event);
            }
        }
    }

    fn perform(&mut self, id: u64, mut actions: Actions<Tape>) {
        for action in actions.drain().collect::<Vec<_>>() {
            if let Some(trace) = &mut self.trace {
                *trace = xxh3_64_with_seed(format!("{id} {action:?}").as_bytes(), *trace);
            }
            match action {
                Action::Log(batch) => self.machine(id).log.push_back(batch),
                Action::Job(job) => self.machine(id).jobs.push_back(job),
                Action::RunTask(task) => self.machine(id).tasks.push(*task),
                Action::RunScript(script) => self.machine(id).scripts.push(*script),
                Action::Dial { peer, address } if self.foreign.contains(&address) => {
                    self.dial_foreign(id, peer)
                }
                Action::Dial { peer, .. } => self.dial(id, peer),
                Action::Send { link, frame } => self.send(id, link, &frame),
                Action::CloseLink { link } => self.close(link),
                Action::Reply { request, outcome } => {
                    self.machine(id).replies.entry(request).or_default().push(outcome);
                }
                Action::WakeAt(at) => self.machine(id).wake = Some(at),
                Action::Deliver { .. } => unreachable!("nobody publishes"),
                Action::Invalidate { connection, keys } => {
                    self.machine(id).invalidated.push((connection, keys))
                }
                Action::Dismiss { connection } => self.machine(id).dismissed.push(connection),
                Action::Note(note) | Action::Warn(note) => self.machine(id).notes.push(note.0),
                Action::Stopped => self.machine(id).stopped = true,
                Action::Halt(fault) => self.machine(id).halted = Some(fault),
                Action::Discard(Garbage::Leftovers(it)) if it.is::<Box<dyn View>>() => {
                    self.machine(id).discarded_views += 1;
                }
                Action::Discard(_) => {}
            }
        }
    }

    /// Completes the pending log writes and one background job of machine `id`, then steps its node with all
    /// queued events. Returns whether the node was stepped.
    fn turn(&mut self, id: u64) -> bool {
        let clock = self.clock();
        let machine = self.machine(id);
        if machine.node.is_none() {
            machine.inbox.clear();
            return false;
        }
        machine.write_log();
        if !machine.jobs_stall
            && let Some(mut job) =
                if machine.jobs_from_the_end { machine.jobs.pop_back() } else { machine.jobs.pop_front() }
        {
            // Do not record the jobs that read and write the peers' acknowledged state. They run independently
            // of the jobs whose order the tests check.
            if !job.name().ends_with("promises") {
                machine.jobs_done.push(job.name());
            }
            let mut last = None;
            while let Some(op) = job.next(last.take()) {
                last = Some(machine.disk.perform(op));
            }
            machine.inbox.push(Event::JobDone(job));
        }
        if machine.wake.is_some_and(|at| at <= clock.mono) {
            machine.wake = None;
            machine.inbox.push(Event::Wake);
        }
        let Some(node) = machine.node.as_mut().filter(|_| !machine.inbox.is_empty()) else { return false };
        let mut out = Actions::new();
        node.step_into(clock, machine.inbox.drain(..), &mut out);
        if let Some(member) = &node.member {
            member.replica.raft().check_invariants().expect("the core's invariants hold");
        }
        self.perform(id, out);
        true
    }

    /// Gives every machine one turn. The clock then advances by 20 µs, or jumps to the next timer if all
    /// machines were idle.
    pub(super) fn round(&mut self) {
        let mut ids: Vec<u64> = self.machines.keys().copied().collect();
        if let Some(rng) = &mut self.rng {
            let by = rng.below(ids.len() as u64) as usize;
            ids.rotate_left(by);
        }
        let mut busy = false;
        for id in ids {
            busy |= self.turn(id);
        }
        let wake = self.machines.values().filter(|m| m.node.is_some()).filter_map(|m| m.wake).min();
        self.now = match wake {
            Some(at) if !busy => self.now.max(at),
            _ => self.now + 20,
        };
    }

    pub(super) fn run_for(&mut self, time: Micros) {
        let end = self.now + time;
        while self.now < end {
            self.round();
        }
    }

    #[track_caller]
    pub(super) fn run_until(&mut self, time: Micros, done: impl Fn(&Self) -> bool) {
        let end = self.now + time;
        while !done(self) {
            assert!(self.now < end, "it did not happen in {time} µs:\n{}", self.report());
            self.round();
        }
    }

    fn report(&self) -> String {
        let mut report = String::new();
        for (id, machine) in &self.machines {
            let phase = machine.node.as_ref().map(|node| {
                (node.situation.phase, node.situation.role, node.situation.term, node.situation.leader)
            });
            report += &format!("node {id}: {phase:?} {:?}\n", machine.halted);
            for note in machine.notes.iter().rev().take(8).rev() {
                report += &format!("    {note}\n");
            }
        }
        report
    }
}

impl Machine {
    fn new(config: Config) -> Self {
        Self {
            node: None,
            disk: Disk::default(),
            config,
            replies: BTreeMap::new(),
            halted: None,
            stopped: false,
            notes: Vec::new(),
            dismissed: Vec::new(),
            invalidated: Vec::new(),
            takes_chunks: true,
            discarded_views: 0,
            disk_stalls: false,
            log_waits: false,
            jobs_stall: false,
            jobs_from_the_end: false,
            jobs_done: Vec::new(),
            scripts: Vec::new(),
            tasks: Vec::new(),
            log: VecDeque::new(),
            jobs: VecDeque::new(),
            inbox: Vec::new(),
            wake: None,
        }
    }

    /// Performs the pending log writes. Like the real driver, this retries a write that fails for lack of
    /// space, and tells the node when the disk becomes full and when it has space again.
    fn write_log(&mut self) {
        while let Some(batch) = self.log.front_mut().filter(|_| !self.disk_stalls) {
            let mut result = Ok(());
            while let (Ok(()), Some(op)) = (&result, batch.ops.first()) {
                result = self.disk.perform(op.clone()).map(|_| drop(batch.ops.remove(0)));
            }
            let is_full = result.as_ref().is_err_and(DiskError::is_full);
            if core::mem::replace(&mut self.log_waits, is_full) != is_full {
                self.inbox.push(Event::DiskRoom(!is_full));
            }
            if is_full {
                return;
            }
            self.inbox.push(Event::DiskDone { batch: batch.id, result });
            self.log.pop_front();
        }
    }

    pub(super) fn phase(&self) -> Option<Phase> {
        self.node.as_ref().map(|node| node.situation.phase)
    }
}
