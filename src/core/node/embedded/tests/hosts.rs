//! A driver in memory for a few embedded nodes. The test cluster offers only calls, whereas these tests need every
//! method of a node.

use alloc::collections::{BTreeMap, BTreeSet};
use core::cell::Cell;
use core::ops::{Index, IndexMut};

use super::*;
use crate::node::Fault;

thread_local! {
    /// The node that runs. A test's state can so behave like another build on one node.
    pub(super) static RUNNING: Cell<u64> = const { Cell::new(0) };
    static STARTS: Cell<u128> = const { Cell::new(0) };
}

/// Returns another number for each start of a node in this test.
pub(super) fn random() -> u128 {
    STARTS.set(STARTS.get() + 1);
    STARTS.get() << 100 | STARTS.get()
}

pub(super) fn address(id: u64) -> String {
    format!("node:{id}")
}

pub(super) struct Hosts<S: StateMachine = Tape> {
    pub(super) now: Micros,
    nodes: BTreeMap<u64, (Embedded<S>, MemoryDisk)>,
    /// The other end of each link.
    wires: BTreeMap<(u64, LinkId), (u64, LinkId)>,
    /// The nodes whose output is held back, although their links stay open.
    pub(super) muted: BTreeSet<u64>,
    /// The nodes that accept no connection, although they can open some.
    pub(super) unreachable: BTreeSet<u64>,
    /// The nodes whose log writes never end.
    pub(super) stalled: BTreeSet<u64>,
    /// The changes that the nodes have given to their watchers.
    pub(super) changes: Vec<Journaled>,
    /// The results of the calls of all nodes, by their tags.
    pub(super) done: BTreeMap<u64, Ending>,
    pub(super) ended: BTreeMap<u64, Result<(), Fault>>,
}

impl<S: StateMachine> Index<u64> for Hosts<S> {
    type Output = Embedded<S>;

    fn index(&self, id: u64) -> &Self::Output {
        &self.nodes[&id].0
    }
}

impl<S: StateMachine> IndexMut<u64> for Hosts<S> {
    fn index_mut(&mut self, id: u64) -> &mut Self::Output {
        &mut self.nodes.get_mut(&id).unwrap().0
    }
}

/// Returns the settings of the founder `id` of `size` nodes. Node 1 has the shortest election timeout. Without self-repair, founders do not listen first.
pub(super) fn founder(id: u64, size: u64) -> Config {
    let mut config =
        Config::new(id, (1..=size).chain([id]).map(|id| (id, address(id))), random()).named("shop");
    config.options = config.options.self_repair(false).may_found(true);
    config.node.raft.election_timeout = if id == 1 { 300_000 } else { 900_000 };
    config
}

/// Returns the settings of a node that knows no peer, and waits until a cluster adds it.
pub(super) fn waiting(id: u64) -> Config {
    let mut config = founder(id, 0);
    config.options = config.options.may_found(false);
    config
}

/// Like `founder`, but with self-repair, as in a driver.
pub(super) fn repairing(id: u64, size: u64) -> Config {
    let mut config = founder(id, size);
    config.options = config.options.self_repair(true);
    config
}

impl Hosts {
    pub(super) fn of(size: u64) -> Self {
        Self::founded(size)
    }
}

impl<S: StateMachine> Hosts<S> {
    /// Returns the nodes 1 to `size`, all ready, with node 1 as their leader.
    pub(super) fn founded(size: u64) -> Self {
        Self::started((1..=size).map(|id| founder(id, size)))
    }

    pub(super) fn none() -> Self {
        let (nodes, wires, muted, unreachable, stalled, changes, done, ended) = Default::default();
        Self { now: 0, nodes, wires, muted, unreachable, stalled, changes, done, ended }
    }

    /// Lets all links die, and tells no node.
    pub(super) fn drop_wires(&mut self) {
        self.wires.clear();
    }

    pub(super) fn started(configs: impl Iterator<Item = Config>) -> Self {
        let mut hosts = Self::none();
        configs.for_each(|config| hosts.start(config, MemoryDisk::default()));
        hosts.run_until(Self::are_ready);
        hosts.run_for(100_000);
        if !hosts[1].node.leads() {
            assert_eq!(
                hosts.call(1, Call::Other(Request::Transfer(Some(NodeId(1))))),
                Ok(Outcome::Transferred)
            );
            hosts.run_for(100_000);
        }
        hosts
    }

    pub(super) fn are_ready(&self) -> bool {
        self.nodes.values().all(|it| it.0.health().is_ready())
    }

    pub(super) fn start(&mut self, mut config: Config, disk: MemoryDisk) {
        config.node.segment_bytes = 64 << 10;
        let id = config.node.raft.id.0;
        self.ended.remove(&id);
        self.nodes.insert(id, (Embedded::new(config, Supervisor::UNGUARDED, self.clock()).unwrap(), disk));
    }

    /// Ends the process of the node `id`, and returns its disk.
    pub(super) fn crash(&mut self, id: u64) -> MemoryDisk {
        let (_, disk) = self.nodes.remove(&id).unwrap();
        let links: Vec<_> = self.wires.keys().copied().filter(|it| it.0 == id).collect();
        links.into_iter().for_each(|end| self.unplug(end));
        disk
    }

    pub(super) fn disk(&mut self, id: u64) -> &mut MemoryDisk {
        &mut self.nodes.get_mut(&id).unwrap().1
    }

    pub(super) fn clock(&self) -> Now {
        Now::new(self.now, 1_000_000 + self.now / 1000)
    }

    /// Runs one step of the node `id`, and performs its actions.
    pub(super) fn step(&mut self, id: u64) {
        let now = self.clock();
        RUNNING.set(id);
        self[id].wake();
        for action in self[id].step(now) {
            self.perform(id, action);
        }
        let wires = self.wires.iter().filter(|it| it.0.0 == id && !self.muted.contains(&id));
        for (link, (peer, other)) in wires.map(|(own, other)| (own.1, *other)).collect::<Vec<_>>() {
            let bytes: Vec<u8> = self[id].output(link).flatten().copied().collect();
            if !bytes.is_empty() {
                self[id].written(link, bytes.len());
                self[peer].receive(other, &bytes);
            }
        }
    }

    fn perform(&mut self, id: u64, action: Action<S>) {
        let (machine, disk) = self.nodes.get_mut(&id).unwrap();
        match action {
            Action::Node(node::Action::Log(_)) if self.stalled.contains(&id) => {}
            Action::Node(node::Action::Log(batch)) => {
                machine.report(Event::DiskDone { batch: batch.id, result: disk.write_batch(&batch) });
            }
            Action::Node(node::Action::Job(job)) => machine.report(Event::JobDone(disk.finish(job))),
            Action::Run(task) => machine.report(Event::TaskDone(task.run())),
            Action::Done { tag, result } => {
                assert!(self.done.insert(tag, result).is_none(), "{tag} ends twice")
            }
            Action::Connect { link, address, .. } => {
                self.connect((id, link), address["node:".len()..].parse().unwrap())
            }
            Action::Changed(changes) => self.changes.extend(changes),
            Action::Close(link) => self.unplug((id, link)),
            Action::Ended(end) => assert!(self.ended.insert(id, end).is_none(), "node {id} ends twice"),
            _ => {}
        }
    }

    fn connect(&mut self, (id, link): (u64, LinkId), peer: u64) {
        let listener = self
            .nodes
            .get_mut(&peer)
            .filter(|_| !self.ended.contains_key(&peer) && !self.unreachable.contains(&peer));
        let Some(other) = listener.and_then(|it| it.0.accept()) else {
            return self[id].closed(link, "refused");
        };
        self.wires.extend([((id, link), (peer, other)), ((peer, other), (id, link))]);
        self[peer].connected(other);
        self[id].connected(link);
    }

    fn unplug(&mut self, end: (u64, LinkId)) {
        if let Some((peer, link)) = self.wires.remove(&end) {
            self.wires.remove(&(peer, link));
            self[peer].closed(link, "reset");
        }
    }

    /// Steps the nodes at their deadlines, until `time` has passed.
    pub(super) fn run_for(&mut self, time: Micros) {
        let end = self.now + time;
        for _ in 0..100_000 {
            let next = self.nodes.iter().filter_map(|(id, it)| Some((it.0.deadline()?, *id))).min();
            let Some((at, id)) = next.filter(|it| it.0 <= end) else {
                self.now = end;
                return;
            };
            self.now = self.now.max(at);
            self.step(id);
        }
        panic!("the nodes never come to rest");
    }

    #[track_caller]
    pub(super) fn run_until(&mut self, is_reached: impl Fn(&Self) -> bool) {
        let end = self.now + 3 * TIMEOUT;
        self.run_for(0);
        while !is_reached(self) {
            assert!(self.now < end, "the awaited state is not reached");
            self.run_for(20_000);
        }
    }

    /// Waits for the end of the call `tag`, and returns its result.
    #[track_caller]
    pub(super) fn finish(&mut self, tag: u64) -> Ending {
        self.run_until(|hosts| hosts.done.contains_key(&tag));
        self.done.remove(&tag).unwrap()
    }

    /// Returns the result of the call `tag`, if that ends without any time passing.
    pub(super) fn at_once(&mut self, tag: u64) -> Option<Ending> {
        self.run_for(0);
        self.done.remove(&tag)
    }

    #[track_caller]
    pub(super) fn call(&mut self, id: u64, call: Call) -> Ending {
        self[id].call(0, call);
        self.finish(0)
    }
}
