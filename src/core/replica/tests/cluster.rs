//! An in-memory cluster for the replica tests. Messages travel through a queue, disks and snapshot files are
//! plain values, and time advances only when a test says so.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use crate::raft::testing::Disk;
use crate::raft::{
    self, Configuration, DiskId, Member, Message, NodeId, Recovered, Role, SnapshotId, SnapshotMeta,
};
use crate::replica::testing::Tape;
use crate::replica::{
    Action, Actions, Config, Event, Outcome, Replica, ReplicaRestorer, Request, Restorer, Tag, Task, View,
};
use crate::rng::Rng;
use crate::time::{Micros, Now};

/// The timeout of every test request, in microseconds.
pub(super) const TIMEOUT: Micros = 5_000_000;

/// A simulated node. Its disk and snapshot files survive when its replica is killed.
#[derive(Debug)]
pub(super) struct Machine {
    pub(super) replica: Option<Replica<Tape>>,
    disk: Disk,
    files: BTreeMap<SnapshotId, Bytes>,
    inbox: Vec<Event<Tape>>,
    incoming: BTreeMap<SnapshotId, Vec<u8>>,
    wake: Option<Micros>,
    /// Whether the disk completes writes. While this is `false`, writes are neither stored nor confirmed.
    pub(super) disk_answers: bool,
    /// The names of selected actions that the replica has emitted, such as `"persist"` and `"save"`, in order.
    pub(super) seen: Vec<&'static str>,
    /// The background tasks that the replica has started. They run only when the test calls `finish_tasks`.
    tasks: Vec<Task<Tape>>,
}

pub(super) struct Cluster {
    config: fn(u64) -> Config,
    pub(super) nodes: BTreeMap<u64, Machine>,
    pub(super) now: Micros,
    /// The number of milliseconds by which the wall clocks of all nodes are ahead.
    pub(super) ahead: u64,
    queue: VecDeque<(u64, u64, Message)>,
    /// Duplicated messages, which are delivered a second time when the test next advances the clock.
    late: Vec<(u64, u64, Message)>,
    cut: BTreeSet<u64>,
    /// If set, this random generator drops some messages, and delivers others a second time after a delay.
    pub(super) chaos: Option<Rng>,
    pub(super) ends: BTreeMap<Tag, Vec<Outcome>>,
    last_tag: Tag,
}

/// Returns the default test settings for the node `id`, with automatic snapshots disabled.
pub(super) fn config(id: u64) -> Config {
    let mut raft = raft::Config::new(NodeId(id), 7);
    raft.trailing_bytes = 0;
    Config { snapshot_log_bytes: None, ..Config::new(raft) }
}

impl Cluster {
    pub(super) fn new(size: u64, config: fn(u64) -> Config) -> Self {
        let member = |id: u64| Member {
            disk: DiskId(u128::from(id) << 64 | 5),
            peer_address: format!("peer-{id}"),
            client_address: format!("client-{id}"),
        };
        let founders = (1..=size).map(|id| (NodeId(id), member(id))).collect();
        let founding = Configuration::of_voters(founders);
        let mut cluster = Self {
            config,
            nodes: BTreeMap::new(),
            now: 1_000_000,
            ahead: 0,
            queue: VecDeque::new(),
            late: Vec::new(),
            cut: BTreeSet::new(),
            chaos: None,
            ends: BTreeMap::new(),
            last_tag: 0,
        };
        for id in 1..=size {
            let formed = Recovered::formed(member(id).disk, &founding);
            let machine = Machine {
                replica: None,
                disk: Disk::new(&formed),
                files: BTreeMap::new(),
                inbox: Vec::new(),
                incoming: BTreeMap::new(),
                wake: None,
                disk_answers: true,
                seen: Vec::new(),
                tasks: Vec::new(),
            };
            cluster.nodes.insert(id, machine);
            cluster.start(id);
        }
        cluster
    }

    /// Starts or restarts the node `id` from the contents of its disk.
    pub(super) fn start(&mut self, id: u64) {
        let now = Now::new(self.now, self.ahead + self.now / 1_000);
        let node = self.nodes.get_mut(&id).expect("a node");
        let recovered = node.disk.recover();
        let restored = recovered.snapshot.as_ref().map(|meta| {
            let mut restorer = ReplicaRestorer::new();
            restorer.push(&node.files[&meta.id]).expect("own snapshot");
            restorer.finish().expect("own snapshot")
        });
        let replica = Replica::new((self.config)(id), recovered, restored, now).expect("good settings");
        node.replica = Some(replica);
        node.inbox.clear();
        node.incoming.clear();
        self.step(id, Vec::new());
    }

    /// Simulates a crash of the node `id`. Requests that are waiting at that node never get an outcome.
    pub(super) fn kill(&mut self, id: u64) {
        self.nodes.get_mut(&id).expect("a node").replica = None;
    }

    /// Drops all messages to and from the node `id`, until `heal` is called.
    pub(super) fn isolate(&mut self, id: u64) {
        self.cut.insert(id);
    }

    pub(super) fn heal(&mut self) {
        self.cut.clear();
    }

    pub(super) fn replica(&self, id: u64) -> &Replica<Tape> {
        self.nodes[&id].replica.as_ref().expect("running")
    }

    pub(super) fn entries_on_disk(&self, id: u64) -> usize {
        self.nodes[&id].disk.entries.len()
    }

    /// Steps the node `id` with a batch of events, checks the Raft invariants, and performs the resulting
    /// actions.
    pub(super) fn step(&mut self, id: u64, events: Vec<Event<Tape>>) {
        let now = Now::new(self.now, self.ahead + self.now / 1_000);
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let Some(replica) = &mut node.replica else { return };
        let mut out = Actions::new();
        replica.step_into(now, events, &mut out);
        replica.raft().check_invariants().expect("invariants hold");
        for action in out.drain() {
            self.perform(id, action);
        }
    }

    fn perform(&mut self, id: u64, action: Action<Tape>) {
        let node = self.nodes.get_mut(&id).expect("a node");
        match action {
            Action::Persist(persist) => {
                node.seen.push("persist");
                if node.disk_answers {
                    node.disk.write(&persist);
                    node.inbox.push(Event::Persisted { id: persist.id });
                }
            }
            Action::Send { to, message } => self.queue.push_back((id, to.0, message)),
            Action::Reply { tag, outcome } => self.ends.entry(tag).or_default().push(outcome),
            Action::SaveSnapshot { point, mut view } => {
                node.seen.push("save");
                let mut bytes = Vec::new();
                while view.read(100, &mut bytes) {}
                let meta = SnapshotMeta {
                    id: SnapshotId { last: point.last, checksum: xxh3_64(&bytes) },
                    len: bytes.len() as u64,
                    stamp: point.stamp,
                    configuration: point.configuration,
                };
                node.files.insert(meta.id, bytes.into());
                node.inbox.push(Event::SnapshotSaved { snapshot: Box::new(meta) });
            }
            Action::SendSnapshotChunk { to, term, snapshot, offset, len } => {
                if let Some(file) = node.files.get(&snapshot.id) {
                    let end = (offset + len).min(file.len() as u64);
                    let data = file.slice(offset as usize..end as usize);
                    let message = Message::SnapshotChunk { term, snapshot, offset, data };
                    self.queue.push_back((id, to.0, message));
                }
            }
            Action::WriteSnapshotChunk { snapshot, offset, data } => {
                let snapshot = snapshot.id;
                let file = node.incoming.entry(snapshot).or_default();
                file.truncate(offset as usize);
                file.extend_from_slice(&data);
                node.inbox.push(Event::SnapshotChunkWritten { snapshot, written: file.len() as u64 });
            }
            Action::InstallSnapshot { snapshot, mut restorer } => {
                let file = node.incoming.remove(&snapshot.id).expect("received");
                assert_eq!((xxh3_64(&file), file.len() as u64), (snapshot.id.checksum, snapshot.len));
                file.chunks(33).for_each(|chunk| restorer.push(chunk).expect("a leader's snapshot"));
                let restored = restorer.finish().expect("a leader's snapshot");
                node.files.insert(snapshot.id, file.into());
                node.inbox
                    .push(Event::SnapshotInstalled { snapshot: snapshot.id, restored: restored.into() });
                node.seen.push("install");
            }
            Action::DropSnapshot { snapshot } => {
                node.incoming.remove(&snapshot);
            }
            Action::ReadEntries { .. } => unreachable!("this cluster offers no stored log"),
            Action::WakeAt(at) => node.wake = Some(at),
            Action::Discard(_) => node.seen.push("discard"),
            Action::ConfigurationChanged => node.seen.push("configuration"),
            Action::RoleChanged(_)
            | Action::ClockCorrected(_)
            | Action::HandingOver { .. }
            | Action::Yielding { .. }
            | Action::CheckSnapshot { .. } => {}
            Action::RunTask(task) => node.tasks.push(*task),
            Action::RunScript(_) => panic!("node {id} has no runner"),
            Action::LongReply { .. } => panic!("node {id} was not asked for chunks"),
            Action::Halt(fault) => panic!("node {id} halted: {fault}"),
        }
    }

    /// Runs the pending background tasks of all nodes, and delivers their results and all messages that follow.
    pub(super) fn finish_tasks(&mut self) {
        for node in self.nodes.values_mut() {
            node.inbox.extend(node.tasks.drain(..).map(|task| Event::TaskDone(task.run())));
        }
        self.settle();
    }

    /// Delivers messages and disk completions until none is left, without advancing the clock.
    pub(super) fn settle(&mut self) {
        self.settle_until(|_| false);
    }

    /// Delivers messages like `settle`, but stops between two rounds of messages as soon as `is_done` returns
    /// `true`.
    fn settle_until(&mut self, is_done: fn(&Self) -> bool) {
        for _ in 0..10_000 {
            if is_done(self) {
                return;
            }
            while let Some((from, to, message)) = self.queue.pop_front() {
                if self.cut.contains(&from) || self.cut.contains(&to) {
                    continue;
                }
                match self.chaos.as_mut().map_or(9, |rng| rng.below(10)) {
                    0 => continue,
                    1 => self.late.push((from, to, message.clone())),
                    _ => {}
                }
                if let Some(node) = self.nodes.get_mut(&to) {
                    node.inbox.push(Event::Receive { from: NodeId(from), message });
                }
            }
            let busy: Vec<u64> =
                self.nodes.iter().filter(|(_, node)| !node.inbox.is_empty()).map(|(&id, _)| id).collect();
            if busy.is_empty() {
                return;
            }
            for id in busy {
                let events = core::mem::take(&mut self.nodes.get_mut(&id).expect("a node").inbox);
                self.step(id, events);
            }
        }
        panic!("the cluster never comes to rest");
    }

    /// Advances the clock by `time`, and wakes each node at the times that it has requested.
    pub(super) fn advance(&mut self, time: Micros) {
        self.advance_until(time, |_| false);
    }

    /// Advances the clock like `advance`, but stops delivering messages once `is_done` returns `true`.
    pub(super) fn advance_until(&mut self, time: Micros, is_done: fn(&Self) -> bool) {
        let end = self.now + time;
        self.queue.extend(self.late.drain(..));
        self.settle_until(is_done);
        loop {
            let running = self.nodes.iter().filter(|(_, node)| node.replica.is_some());
            let next = running.filter_map(|(&id, node)| Some((node.wake?, id))).min();
            let Some((at, id)) = next.filter(|&(at, _)| at <= end) else { break };
            self.now = self.now.max(at);
            self.nodes.get_mut(&id).expect("a node").wake = None;
            self.step(id, [Event::Wake].into());
            self.settle_until(is_done);
        }
        self.now = end;
    }

    /// Returns the id of the leader with the highest term, ignoring isolated nodes.
    pub(super) fn leader(&self) -> Option<u64> {
        let status = |id: u64| self.nodes[&id].replica.as_ref().map(|replica| replica.raft().status());
        let reached = self.nodes.keys().copied().filter(|id| !self.cut.contains(id));
        let leaders = reached.filter_map(|id| status(id).filter(|s| s.role == Role::Leader));
        leaders.max_by_key(|s| s.term).map(|s| s.id.0)
    }

    /// Advances the clock until a node is the leader and has had time to commit an entry of its term. Returns
    /// that node's id.
    pub(super) fn elect(&mut self) -> u64 {
        for _ in 0..1_000 {
            self.advance(10_000);
            if let Some(leader) = self.leader() {
                self.advance(100_000);
                if self.leader() == Some(leader) {
                    return leader;
                }
            }
        }
        panic!("nobody was elected");
    }

    pub(super) fn event(&mut self, request: Request) -> (Tag, Event<Tape>) {
        self.last_tag += 1;
        let tag = self.last_tag;
        (tag, Event::Request { tag, client: 1, deadline: self.now + TIMEOUT, request })
    }

    /// Submits `request` to the node `id`, and returns its tag. No messages are delivered yet.
    pub(super) fn request(&mut self, id: u64, request: Request) -> Tag {
        let (tag, event) = self.event(request);
        self.step(id, [event].into());
        tag
    }

    /// Returns the outcome of the request `tag`, or `None` if it is still in progress. Panics if the request
    /// has ended more than once.
    pub(super) fn end(&self, tag: Tag) -> Option<&Outcome> {
        let ends = self.ends.get(&tag)?;
        assert_eq!(ends.len(), 1, "request {tag} ended {ends:?}");
        ends.first()
    }

    /// Submits `request` to the node `id`, delivers all messages, and returns the outcome. Panics if the
    /// request has not ended by then.
    pub(super) fn ask(&mut self, id: u64, request: Request) -> Outcome {
        let tag = self.request(id, request);
        self.settle();
        self.end(tag).cloned().unwrap_or_else(|| panic!("request {tag} has not ended"))
    }
}

pub(super) fn write(command: &'static str) -> Request {
    Request::Write(Bytes::from_static(command.as_bytes()))
}

pub(super) fn once(session: u64, seq: u64, ack: u64, command: &str) -> Request {
    Request::Once { session, seq, ack, command: Bytes::copy_from_slice(command.as_bytes()) }
}

pub(super) fn open(nonce: &'static str) -> Request {
    Request::OpenSession { nonce: Bytes::from_static(nonce.as_bytes()) }
}

pub(super) fn read() -> Request {
    Request::Read(Bytes::from_static(b"all"))
}

pub(super) fn reply(bytes: &str) -> Outcome {
    Outcome::Reply(Bytes::copy_from_slice(bytes.as_bytes()))
}
